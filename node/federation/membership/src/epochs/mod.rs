//! How running nodes follow a registry recovery. Members of the new epoch announce it to members of older ones, which
//! switch to it. Each member then resubmits its own entries that the recovered registry is missing.

mod announcements;
pub mod resend;
pub(crate) mod superseded;

pub use announcements::{EpochAnnouncements, announce_epoch};
pub use resend::resend;
