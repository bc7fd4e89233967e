//! The files of a run, shared by the CLI, the node, the `local` backend and the runner: folders, archives, URL transfers
//! and logs. For other systems than Linux, only the parts that the client needs are built.

pub mod archive;
#[cfg(target_os = "linux")]
pub mod cache;
#[cfg(target_os = "linux")]
pub mod checkpoint;
pub mod chunks;
pub mod credentials;
#[cfg(target_os = "linux")]
pub mod delivery;
#[cfg(target_os = "linux")]
pub mod engine;
pub mod folder;
#[cfg(target_os = "linux")]
pub mod inflow;
#[cfg(target_os = "linux")]
pub mod limits;
#[cfg(target_os = "linux")]
pub mod log;
#[cfg(target_os = "linux")]
pub mod mirror;
#[cfg(target_os = "linux")]
pub mod outputs;
#[cfg(not(target_os = "linux"))]
#[path = "outputs/names.rs"]
pub mod outputs;
pub mod portable;
#[cfg(target_os = "linux")]
pub mod ranks;
#[cfg(target_os = "linux")]
pub mod registry;
#[cfg(target_os = "linux")]
pub mod remote;
#[cfg(target_os = "linux")]
pub mod shared;
#[cfg(target_os = "linux")]
pub mod space;
#[cfg(target_os = "linux")]
pub mod start;
#[cfg(target_os = "linux")]
pub mod store;
#[cfg(target_os = "linux")]
pub mod volume;
#[cfg(target_os = "linux")]
mod walk;
