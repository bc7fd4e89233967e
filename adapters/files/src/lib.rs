//! The files of a run, shared by the CLI, the node, the `local` backend and the runner: folders, archives, URL transfers
//! and logs.

pub mod archive;
#[cfg(target_os = "linux")]
pub mod cache;
#[cfg(target_os = "linux")]
pub mod checkpoint;
pub mod chunks;
pub mod folder;
pub mod limits;
pub mod log;
pub mod mirror;
pub mod outputs;
pub mod ranks;
pub mod remote;
pub mod start;
pub mod volume;
