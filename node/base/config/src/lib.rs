//! The node's configuration. In rising precedence: defaults, one TOML file, `CAUSEWAY_SECTION__KEY` variables, flags.
//!
//! An unknown key is an error that gives its location and the most similar known key. Values are validated once, here.
//! Other crates receive their typed section and interpret it.

mod adapters;
mod added_keys;
mod allow_root;
mod audit;
mod billing;
pub mod certificate;
mod chip_names;
mod dictionary;
mod error;
mod gateway;
mod guard;
mod identifiers;
mod keys;
mod load;
mod local_devices;
mod mail;
mod models;
mod negotiation;
mod oidc;
mod policy;
mod pool_keys;
mod pool_network;
mod portal;
mod print;
mod probes;
mod section;
mod sections;
mod standby;
#[cfg(test)]
mod tests;
mod text;
mod tickets;
mod traces;
mod transfers;
mod validate;

pub use self::adapters::{
    AdaptersConfig, ContainersSection, FakeConfig, GatewaySection, HostSection, Isolation, LocalConfig, PluginSection,
    RemoteSection,
};
pub use adapter_builtin::local::Network;
pub use added_keys::AddedKeys;
pub use audit::AuditSection;
pub use billing::BillingSection;
pub use error::{ConfigError, ConfigProblem};
pub use gateway::ServiceGatewaySection;
pub use guard::{AlertsSection, ProxySection, RateLimitsSection};
pub use identifiers::IdentifiersSection;
pub use load::{ConfigInput, ConfigLoader, LoadedConfig};
pub use mail::{MailSection, MailSecurity, OrdersSection};
pub use models::ModelsSection;
pub use negotiation::{AwardMode, NegotiationSection, ScorerSection, WeightsSection};
pub use oidc::OidcSection;
pub use policy::is_guarded;
pub use portal::PortalSection;
pub use print::{Detail, print};
pub use probes::ProbesSection;
pub use section::{KeyDoc, Section};
pub use sections::{
    ArtifactsConfig, DataConfig, HttpConfig, LogConfig, LogFormat, MeshConfig, NodeSection, RegionConfig,
    RegistryConfig,
};
pub use standby::StandbySection;
pub use text::decode_text;
pub use tickets::TicketsSection;
pub use traces::TracesSection;
pub use transfers::TransfersSection;
pub use validate::validate;

use cpi::resource::PoolSpec;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The complete configuration of a node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeConfig {
    /// The region's name and location.
    pub region: RegionConfig,
    /// The process.
    pub node: NodeSection,
    /// The data directory and retention.
    pub data: DataConfig,
    /// The HTTP interface.
    pub http: HttpConfig,
    /// The web portal.
    pub portal: PortalSection,
    /// Single sign-on.
    pub oidc: OidcSection,
    /// Reverse proxies in front of the HTTP interface.
    pub proxy: ProxySection,
    /// Limits on each user and client address.
    pub rate_limits: RateLimitsSection,
    /// Intrusion detection, and where alerts are sent.
    pub alerts: AlertsSection,
    /// The relay through which mail is sent.
    pub mail: MailSection,
    /// Work orders.
    pub orders: OrdersSection,
    /// Tickets for tasks.
    pub tickets: TicketsSection,
    /// Verification probes.
    pub probes: ProbesSection,
    /// The peer-to-peer network.
    pub mesh: MeshConfig,
    /// The replicated registry.
    pub registry: RegistryConfig,
    /// How tasks are placed.
    pub negotiation: NegotiationSection,
    /// The backends.
    pub adapters: AdaptersConfig,
    /// Inputs and outputs of tasks.
    pub artifacts: ArtifactsConfig,
    /// Metering, receipts and the ledger.
    pub billing: BillingSection,
    /// The node's own log.
    pub log: LogConfig,
    /// OpenTelemetry traces.
    pub traces: TracesSection,
    /// The audit log.
    pub audit: AuditSection,
    /// Automatic identifiers for the pools.
    pub identifiers: IdentifiersSection,
    /// The resource pools that this region shares.
    pub pools: Vec<PoolSpec>,
    /// The `network` key of the pools that set one, by pool name. [`ConfigLoader`] reads it from `[[pools]]`.
    #[serde(skip)]
    pub pool_networks: std::collections::BTreeMap<String, Network>,
    /// The `chip_names` key of the pools that set one, by pool name. [`ConfigLoader`] reads it from `[[pools]]`.
    #[serde(skip)]
    pub pool_chip_names: adapter_contract::chips::ChipNames,
    /// The file that a running node read this from, which its runs must not see.
    #[serde(skip)]
    pub source_file: Option<PathBuf>,
}

impl NodeConfig {
    /// The folder of keys; only its owner may enter it.
    pub fn keys_dir(&self) -> PathBuf {
        self.data.dir.join("keys")
    }

    /// The file with the API key.
    pub fn api_key_file(&self) -> PathBuf {
        self.data.dir.join("api.key")
    }

    /// The file that names the addresses of the running node.
    pub fn node_file(&self) -> PathBuf {
        self.data.dir.join("node.json")
    }

    /// The registry's directory, with `log` and `state/<generation>`.
    pub fn registry_dir(&self) -> PathBuf {
        self.data.dir.join("registry")
    }

    /// The folder of the node's durable records.
    pub fn records_dir(&self) -> PathBuf {
        self.data.dir.join("records")
    }

    /// The folder of artifacts.
    pub fn artifacts_dir(&self) -> PathBuf {
        self.data.dir.join("artifacts")
    }

    /// The file with the artifact encryption keys.
    pub fn artifacts_key_file(&self) -> PathBuf {
        self.keys_dir().join("artifacts.key")
    }

    /// The plugins' folder: copies of their programs, and their logs.
    pub fn plugins_dir(&self) -> PathBuf {
        self.data.dir.join("plugins")
    }

    /// The directory of the certificate authority for remote plugins.
    pub fn passes_dir(&self) -> PathBuf {
        self.plugins_dir().join("remote")
    }

    /// The address that remote plugins connect to, or `None` if the listener is disabled.
    pub fn plugin_address(&self) -> Option<String> {
        let remote = &self.adapters.remote;
        let address = if remote.advertise.is_empty() { &remote.listen } else { &remote.advertise };
        (!remote.listen.is_empty()).then(|| address.clone())
    }

    /// The paths of the vault and of its key file.
    pub fn vault_files(&self) -> (PathBuf, PathBuf) {
        let host = &self.adapters.host;
        let or = |set: &PathBuf, other: PathBuf| if set.as_os_str().is_empty() { other } else { set.clone() };
        (or(&host.vault, self.data.dir.join("vault")), or(&host.vault_key, self.keys_dir().join("vault.key")))
    }

    /// The folder of runs.
    pub fn runs_dir(&self) -> PathBuf {
        self.data.dir.join("runs")
    }
}
