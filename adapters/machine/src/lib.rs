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

pub use accelerators::{
    AcceleratorOptions, Accelerators, ChipReader, ChipReading, ChipsFile, DeviceOptions, Grant, cdi_device_names,
    cgroup, tool, visibility,
};
pub use config::{LocalConfig, PluginMounts, UidRange};
pub use discover::{FoundPlugin, discover};
pub use images::{Engine, ImageOptions};
pub use links::{Links, RdmaPort, interface_addresses};
pub use network::{NFT, Network, SLIRP, program};
pub use program::{copy_and_hash, hash};
pub use sandbox::{Destination, InvalidDestination, SandboxOptions};
pub use schedule::Schedule;
pub use warning::Warning;
