//! Released types that cannot gain fields, and their functions, as conversions to and from `Config`. Add nothing here.

mod convert;
mod loader;
mod node_config;
mod sections;

pub use loader::{ConfigLoader, LoadedConfig, print};
pub use node_config::{AddedKeys, NodeConfig, validate};
pub use sections::{AdaptersConfig, LocalConfig, Section};
