//! The node's configuration. In rising precedence: defaults, those that an upgrade has kept, one TOML file,
//! `CAUSEWAY_SECTION__KEY` variables, flags.
//!
//! An unknown key is an error that gives its location and the most similar known key. Values are validated once, here.
//! Other crates receive their typed section and interpret it.
//!
//! [`Config`] has every key. A new key is a field of its section. A new section is a field of `Config` and a row of
//! `keys::SECTIONS`.

mod adapters;
mod apps;
mod audit;
mod backup;
mod billing;
mod bookings;
pub mod certificate;
mod chip_names;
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
mod time_zone;
mod traces;
mod transfers;
mod validate;

pub use self::adapters::{
    AdaptersSection, ContainersSection, FakeConfig, GatewaySection, HostSection, Isolation, LocalSection,
    PluginSection, RemoteSection,
};
pub use adapter_machine::Network;
pub use audit::AuditSection;
pub use backup::{BackupArtifacts, BackupSection};
pub use billing::BillingSection;
pub use bookings::BookingsSection;
pub use config::Config;
pub use environments::EnvironmentsSection;
pub use error::{ConfigError, ConfigProblem};
pub use gateway::ServiceGatewaySection;
pub use guard::{AlertsSection, ProxySection, RateLimitsSection};
pub use identifiers::IdentifiersSection;
pub use load::{ConfigInput, Loaded, load, load_from};
pub use mail::{MailSection, MailSecurity, OrdersSection};
pub use models::ModelsSection;
pub use negotiation::{AwardMode, NegotiationSection, ScorerSection, WeightsSection};
pub use oidc::OidcSection;
pub use policy::is_guarded;
pub use pool::{Pool, SoftwareSettings};
pub use portal::PortalSection;
pub use print::{Detail, print};
pub use probes::ProbesSection;
pub use sections::{
    ArtifactsConfig, DataConfig, HttpConfig, LogConfig, LogFormat, MeshConfig, NodeSection, RegionConfig,
    RegistryConfig,
};
pub use sessions::SessionsSection;
pub use standby::StandbySection;
pub use storage::StorageSection;
pub use text::decode_text;
pub use tickets::TicketsSection;
pub use traces::TracesSection;
pub use transfers::TransfersSection;
pub use validate::validate;
