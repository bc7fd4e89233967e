//! The node's configuration. In rising precedence: defaults, one TOML file, `CAUSEWAY_SECTION__KEY` variables, flags.
//!
//! An unknown key is an error that gives its location and the most similar known key. Values are validated once, here.
//! Other crates receive their typed section and interpret it.
//!
//! `internal::Config` has every key, and the loader, the checks and the reference know only that type. A new key is a
//! field of its section. A new section is a field of `Config` and a row of `keys::SECTIONS`. If a section was released
//! as an exhaustive struct, it first needs a successor, as `LocalSection` succeeds [`LocalConfig`]. `compat` holds the
//! types that were succeeded.

mod adapters;
mod apps;
mod audit;
mod backup;
mod billing;
mod bookings;
pub mod certificate;
mod chip_names;
mod compat;
mod config;
mod dictionary;
mod environments;
mod error;
mod gateway;
mod guard;
mod guests;
mod identifiers;
mod keys;
mod load;
mod local_devices;
mod mail;
mod models;
mod negotiation;
mod oidc;
mod paths;
mod policy;
mod pool;
mod pool_network;
mod portal;
mod print;
mod probes;
mod section;
mod sections;
mod sessions;
mod standby;
mod storage;
#[cfg(test)]
mod tests;
mod text;
mod tickets;
mod traces;
mod transfers;
mod validate;

pub use self::adapters::{
    ContainersSection, FakeConfig, GatewaySection, HostSection, Isolation, PluginSection, RemoteSection,
};
pub use adapter_machine::Network;
pub use audit::AuditSection;
pub use billing::BillingSection;
pub use compat::{
    AdaptersConfig, AddedKeys, ConfigLoader, LoadedConfig, LocalConfig, NodeConfig, Section, print, validate,
};
pub use error::{ConfigError, ConfigProblem};
pub use gateway::ServiceGatewaySection;
pub use guard::{AlertsSection, ProxySection, RateLimitsSection};
pub use identifiers::IdentifiersSection;
pub use load::ConfigInput;
pub use mail::{MailSection, MailSecurity, OrdersSection};
pub use models::ModelsSection;
pub use negotiation::{AwardMode, NegotiationSection, ScorerSection, WeightsSection};
pub use oidc::OidcSection;
pub use policy::is_guarded;
pub use portal::PortalSection;
pub use print::Detail;
pub use probes::ProbesSection;
pub use section::KeyDoc;
pub use sections::{
    ArtifactsConfig, DataConfig, HttpConfig, LogConfig, LogFormat, MeshConfig, NodeSection, RegionConfig,
    RegistryConfig,
};
pub use standby::StandbySection;
pub use text::decode_text;
pub use tickets::TicketsSection;
pub use traces::TracesSection;
pub use transfers::TransfersSection;

/// Plumbing between the node's crates.
pub mod internal {
    pub use crate::adapters::{AdaptersSection, LocalSection};
    pub use crate::backup::BackupSection;
    pub use crate::bookings::BookingsSection;
    pub use crate::config::Config;
    pub use crate::environments::EnvironmentsSection;
    pub use crate::load::{Loaded, load, load_from};
    pub use crate::pool::Pool;
    pub use crate::pool::SoftwareSettings;
    pub use crate::print::print;
    pub use crate::sessions::SessionsSection;
    pub use crate::storage::StorageSection;
}
