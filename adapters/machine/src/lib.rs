//! What a machine has installed (accelerators, network tools, plugin programs), and the settings of the `local` backend.
//!
//! The node's configuration needs these, but not the sandbox that applies them. `adapter-builtin` and `adapter-host`
//! export the public items.

mod accelerators;
mod config;
mod discover;
mod images;
mod links;
mod network;
mod program;
mod sandbox;
mod schedule;
mod warning;

/// Plumbing between Causeway's crates. This is no API.
#[doc(hidden)]
pub mod internal {
    pub use crate::accelerators::{
        AcceleratorOptions, Accelerators, ChipReader, ChipReading, ChipsFile, DeviceOptions, Grant, cdi_device_names,
        cgroup, tool, visibility,
    };
    pub use crate::config::{LocalConfig, LocalOptions, PluginMounts, UidRange};
    pub use crate::discover::{FoundPlugin, discover};
    pub use crate::images::{Engine, ImageOptions};
    pub use crate::links::{Links, RdmaPort};
    pub use crate::network::{NFT, Network, SLIRP, program};
    pub use crate::program::{copy_and_hash, hash};
    pub use crate::sandbox::{Destination, InvalidDestination, SandboxOptions};
    pub use crate::schedule::Schedule;
    pub use crate::warning::Warning;
}
