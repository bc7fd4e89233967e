//! The two released halves of a configuration.

use crate::config::Config;
use crate::paths::paths;
use crate::{
    AdaptersConfig, AlertsSection, ArtifactsConfig, AuditSection, BillingSection, ConfigProblem, DataConfig,
    HttpConfig, IdentifiersSection, LogConfig, MailSection, MeshConfig, NegotiationSection, Network, NodeSection,
    OidcSection, OrdersSection, PluginSection, PortalSection, ProbesSection, ProxySection, RateLimitsSection,
    RegionConfig, RegistryConfig, TicketsSection, TracesSection,
};
use adapter_machine::{LocalConfig as LocalBackend, LocalOptions};
use cpi::resource::PoolSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// The configuration of a node, without [`AddedKeys`].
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
    /// The `network` key of the pools that set one, by pool name. The loader reads it from `[[pools]]`.
    #[serde(skip)]
    pub pool_networks: std::collections::BTreeMap<String, Network>,
    /// The `chip_names` key of the pools that set one, by pool name. The loader reads it from `[[pools]]`.
    #[serde(skip)]
    pub pool_chip_names: adapter_contract::chips::ChipNames,
    /// The file that a running node read this from, which its runs must not see.
    #[serde(skip)]
    pub source_file: Option<PathBuf>,
}

/// The values of the keys that [`NodeConfig`] has no field for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddedKeys {
    /// The `local` pools that run tasks with `user: root`.
    pub allow_root: BTreeSet<String>,
    /// `[transfers]`.
    pub transfers: crate::TransfersSection,
    pub(crate) storage: crate::storage::StorageSection,
    /// `[models]`.
    pub models: crate::ModelsSection,
    pub(crate) environments: crate::environments::EnvironmentsSection,
    pub(crate) pool_software: std::collections::BTreeMap<String, crate::pool::SoftwareSettings>,
    /// `[gateway]`.
    pub gateway: crate::ServiceGatewaySection,
    /// `[standby]`.
    pub standby: crate::StandbySection,
    /// The pools whose servers with chips take only tasks with chips.
    pub require_chips: BTreeSet<String>,
    /// `[adapters.local.devices]`.
    pub local_devices: adapter_machine::DeviceOptions,
}

paths!(NodeConfig);

impl NodeConfig {
    /// The pools that `backend` drives.
    pub fn pools_of(&self, backend: &str) -> Vec<PoolSpec> {
        self.pools.iter().filter(|pool| pool.backend == backend).cloned().collect()
    }

    /// Builds the `local` backend's settings. `supervisor_exe` is the path of the running executable.
    pub fn local_backend(&self, supervisor_exe: &Path) -> LocalBackend {
        Config::from_released(self).local_backend(supervisor_exe)
    }

    /// Builds the `local` backend's further settings.
    pub fn local_options(&self) -> LocalOptions {
        let mut options = Config::from_released(self).local_options();
        // These may name pools that are added later.
        options.networks.clone_from(&self.pool_networks);
        options
    }

    /// Returns a warning for each pool whose network needs a program or device that this machine lacks. With
    /// `require_isolation`, also warns of a pool that sets no network.
    pub fn network_warnings(&self) -> Vec<String> {
        Config::from_released(self).network_warnings()
    }

    /// A plugin's configuration, with the `chip_names` of its pools added.
    pub fn plugin_config(&self, plugin: &PluginSection) -> serde_json::Value {
        Config::from_released(self).plugin_config(plugin)
    }

    /// Whether the configuration uses codes that release 1 lacks and the newest built-in release has.
    pub fn needs_latest_dictionary(&self) -> bool {
        Config::from_released(self).needs_latest_dictionary()
    }

    /// A configuration file with all values, including the pools' keys that `Serialize` leaves out.
    pub fn to_toml(&self) -> String {
        self.to_toml_with(&AddedKeys::default())
    }

    /// Like [`Self::to_toml`], with the keys that have no field here.
    pub fn to_toml_with(&self, added: &AddedKeys) -> String {
        let mut file = Config::from_released(self).with_added_keys(added).to_table();
        let released = Table::try_from(self).expect("a configuration has only plain fields");
        remove_added_defaults(&mut file, &Config::default().to_table(), &released);
        file.to_string()
    }
}

/// Removes the keys that `released` lacks if they have their defaults, because `NodeConfig` cannot deserialise them.
fn remove_added_defaults(file: &mut Table, defaults: &Table, released: &Table) {
    for (key, default) in defaults {
        match (file.get_mut(key), default, released.get(key)) {
            (Some(Value::Table(file)), Value::Table(defaults), Some(Value::Table(released))) => {
                remove_added_defaults(file, defaults, released);
            }
            (Some(value), _, None) if *value == *default => drop(file.remove(key)),
            _ => {}
        }
    }
}

/// Returns every problem in `config`; empty if it is valid.
pub fn validate(config: &NodeConfig) -> Vec<ConfigProblem> {
    crate::validate::validate(&Config::from_released(config))
}
