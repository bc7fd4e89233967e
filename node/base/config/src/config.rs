//! The configuration as a whole.

use crate::adapters::AdaptersSection;
use crate::apps::AppsSection;
use crate::backup::BackupSection;
use crate::bookings::BookingsSection;
use crate::guests::GuestsSection;
use crate::pool::Pool;
use crate::sessions::SessionsSection;
use crate::storage::StorageSection;
use crate::{
    AlertsSection, ArtifactsConfig, AuditSection, BillingSection, DataConfig, HttpConfig, IdentifiersSection,
    LogConfig, MailSection, MeshConfig, ModelsSection, NegotiationSection, NodeSection, OidcSection, OrdersSection,
    PortalSection, ProbesSection, ProxySection, RateLimitsSection, RegionConfig, RegistryConfig, ServiceGatewaySection,
    StandbySection, TicketsSection, TracesSection, TransfersSection,
};
use cpi::resource::PoolSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The complete configuration of a node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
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
    /// How long logins last.
    pub sessions: SessionsSection,
    /// How long the users of other regions can be traced.
    pub guests: GuestsSection,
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
    pub adapters: AdaptersSection,
    /// Inputs and outputs of tasks.
    pub artifacts: ArtifactsConfig,
    /// Metering, receipts and the ledger.
    pub billing: BillingSection,
    /// The terms on which other regions book servers.
    pub bookings: BookingsSection,
    /// The node's own log.
    pub log: LogConfig,
    /// OpenTelemetry traces.
    pub traces: TracesSection,
    /// The audit log.
    pub audit: AuditSection,
    /// Automatic identifiers for the pools.
    pub identifiers: IdentifiersSection,
    /// Transfers of files between regions.
    pub transfers: TransfersSection,
    /// The storage engine.
    pub storage: StorageSection,
    /// Model hubs.
    pub models: ModelsSection,
    /// Mirrors of package indexes.
    pub environments: crate::environments::EnvironmentsSection,
    /// Requests to services.
    pub gateway: ServiceGatewaySection,
    /// The region's second node.
    pub standby: StandbySection,
    /// Scheduled backups and the escrow.
    pub backup: BackupSection,
    /// JupyterLab and TensorBoard in the portal.
    pub apps: AppsSection,
    /// The resource pools that this region shares.
    pub pools: Vec<Pool>,
    /// The file that a running node read this from, which its runs must not see.
    #[serde(skip)]
    pub source_file: Option<PathBuf>,
}

impl Config {
    /// The names of the pools for which `condition` holds.
    pub fn pool_names(&self, condition: fn(&Pool) -> bool) -> BTreeSet<String> {
        self.pools.iter().filter(|pool| condition(pool)).map(|pool| pool.name.clone()).collect()
    }

    /// The pools as plugins and peers see them.
    pub fn pool_specs(&self) -> Vec<PoolSpec> {
        self.pools.iter().map(Pool::spec).collect()
    }

    /// A configuration file with all values.
    pub fn to_toml(&self) -> String {
        self.to_table().to_string()
    }

    pub(crate) fn to_table(&self) -> toml::Table {
        toml::Table::try_from(self).expect("a configuration has only plain fields")
    }
}
