//! The `local` backend: runs commands as processes on this machine, each with its own supervisor process.
//!
//! ```text
//!  node process                     launcher (one per node)          supervisor (one per run)        run
//!  LocalAdapter --- folder name --> fork ------------------------->  lock, cgroup, pipes, fork --->  sandbox, exec
//!      ^   `------- control.sock: renew, cancel -------------------->  lease on the boot clock
//!      `----------- events.sock: running, frozen, ended <-----------'  exit.json
//! ```
//!
//! The launcher exists because forking a small process is far cheaper than starting a program for every run.
//! Supervisors outlive both the launcher and the node; a restarted node finds its runs by their folders and locks.
//!
//! Run folders are not synced. A run cannot survive a reboot, so a power cut that loses folder data also ends the run,
//! which is then reported as lost. The node syncs whatever it acknowledges to others (its records and artifact store).

mod adapter;
mod attach;
mod backend;
mod check;
mod chunks;
mod clock;
mod container;
mod control;
mod disk;
mod exports;
mod fills;
mod firewall;
pub mod folder;
pub mod group;
mod inputs;
mod known;
mod launcher;
pub(crate) mod memory;
mod mounts;
mod own_network;
pub mod pids;
mod prepare;
mod program;
mod rank_warning;
mod secrets;
mod shared;
mod shared_inputs;
pub mod shutdown;
mod software;
mod space;
mod submission;
pub mod supervisor;
mod uids;
mod volumes;

pub use adapter::{LocalAdapter, OpenLocalError};
pub use adapter_machine::{
    AcceleratorOptions, ChipReader, ChipReading, ChipsFile, Destination, DeviceOptions, ImageOptions, LocalConfig,
    Network, SandboxOptions, UidRange, Warning, cdi_device_names,
};
pub use backend::LocalBackend;
pub use container::unpack_image;
pub use prepare::remove_tree;
