//! The contract between a node and its backends: the [`contract::Adapter`] trait, its request and resource types, and the vault
//! that holds backends' credentials.

pub mod attach;
pub mod bootstrap;
pub mod chips;
pub mod chunks;
mod confinement;
pub mod contract;
pub mod dictionary;
mod ending;
mod fabric;
pub mod gang;
pub mod host;
mod image;
pub mod isolation;
pub mod job;
pub mod limits;
pub mod platform;
mod plugin;
pub mod resources;
pub mod role;
pub mod run_key;
mod shared_folder;
pub mod sync;
pub mod ticket;
pub mod usage;
pub mod vault;
pub mod volume;

pub use confinement::{CONFINED_CHIPS_VARIABLE, CONFINEMENT_FEATURE};
pub use ending::{gang_policy, judged_end, steady_ms};
pub use fabric::{CHOSEN_ADDRESS_VARIABLE, FABRIC_FILES, FABRIC_PREFIX, Fabric, INTERFACES_VARIABLE};
pub use image::{is_image_digest, is_manifest_refusal, pinned_image};
pub use plugin::{Limits, PLUGINS_MAX, SwapError, UnknownPlugin, is_name};
pub use shared_folder::{
    SHARED_ABANDONED_DAYS, SHARED_DIR_VARIABLE, SHARED_FOLDER_VARIABLE, SHARED_PREFIX, check_shared_folder,
    has_shared_folder, shared_name, shares_checkpoint,
};
