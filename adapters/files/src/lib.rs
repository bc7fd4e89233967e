//! The files of a run, shared by the CLI, the node, the `local` backend and the runner: folders, archives, URL transfers
//! and logs.

pub mod archive;
#[cfg(target_os = "linux")]
pub mod cache;
#[cfg(target_os = "linux")]
pub mod checkpoint;
pub mod chunks;
#[doc(hidden)]
pub mod delivery;
#[doc(hidden)]
pub mod engine;
pub mod folder;
pub mod limits;
pub mod log;
pub mod mirror;
pub mod outputs;
pub mod ranks;
#[doc(hidden)]
pub mod registry;
pub mod remote;
#[doc(hidden)]
pub mod space;
pub mod start;
#[doc(hidden)]
pub mod store;
pub mod volume;
