//! Crashes, lost disks and outages, and the recovery from each.

pub(crate) mod backup;
mod chaos;
mod clock;
pub(crate) mod custody;
mod damage;
mod disk;
mod drill;
mod flaws;
mod only_copies;
mod outages;
mod privacy;
mod recovery;
mod sealed_inputs;
mod standby;
mod status;
