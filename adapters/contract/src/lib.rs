//! The contract between a node and its backends: the [`contract::Adapter`] trait, its request and resource types, and the vault
//! that holds backends' credentials.

pub mod attach;
pub mod bootstrap;
pub mod chips;
#[doc(hidden)]
pub mod chunks;
mod confinement;
pub mod contract;
#[doc(hidden)]
pub mod dictionary;
mod ending;
mod fabric;
pub mod gang;
pub mod host;
mod image;
pub mod job;
pub mod limits;
#[doc(hidden)]
pub mod platform;
mod plugin;
pub mod resources;
#[doc(hidden)]
pub mod role;
pub mod run_key;
mod shared_folder;
pub mod sync;
pub mod ticket;
pub mod usage;
pub mod vault;
pub mod volume;

/// Plumbing between Causeway's crates. This is no API: use these items through `adapter-host`.
#[doc(hidden)]
pub mod internal {
    pub use crate::confinement::{CONFINED_CHIPS_VARIABLE, CONFINEMENT_FEATURE};
    pub use crate::ending::{gang_policy, judged_end, steady_ms};
    pub use crate::fabric::{CHOSEN_ADDRESS_VARIABLE, FABRIC_FILES, FABRIC_PREFIX, Fabric, INTERFACES_VARIABLE};
    pub use crate::image::{is_image_digest, is_manifest_refusal, pinned_image};
    pub use crate::plugin::{Limits, PLUGINS_MAX, SwapError, UnknownPlugin, is_name};
    pub use crate::shared_folder::{
        SHARED_ABANDONED_DAYS, SHARED_DIR_VARIABLE, SHARED_FOLDER_VARIABLE, SHARED_PREFIX, check_shared_folder,
        has_shared_folder, shared_name, shares_checkpoint,
    };
}
