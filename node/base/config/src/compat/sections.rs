//! The released `[adapters]` and `[adapters.local]`, and the released form of the reference.

use crate::adapters::LocalSection;
use crate::{
    ContainersSection, FakeConfig, GatewaySection, HostSection, Isolation, KeyDoc, PluginSection, RemoteSection,
};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The `[adapters]` table.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AdaptersConfig {
    /// Runs tasks as processes on this machine.
    pub local: LocalConfig,
    /// Scripted runs.
    pub fake: FakeConfig,
    /// The plugin host.
    pub host: HostSection,
    /// The runner gateway.
    pub desk: GatewaySection,
    /// The listener for remote plugins.
    pub remote: RemoteSection,
    /// The container engine for plugin images.
    pub containers: ContainersSection,
    /// The `[[adapters.plugin]]` entries.
    pub plugin: Vec<PluginSection>,
}

/// The `local` backend runs tasks as processes on this machine. `causeway config print` describes each key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LocalConfig {
    pub enabled: bool,
    pub isolation: Isolation,
    pub require_isolation: bool,
    pub uid_base: u32,
    pub uid_count: u32,
    pub cgroup: String,
    pub cancel_grace_ms: u64,
    pub log_bytes_max: u64,
    pub processes_max: u32,
    pub readable: Vec<PathBuf>,
    pub detect_chips: bool,
    pub chip_models: Vec<String>,
    pub chip_tools_dir: PathBuf,
    pub chip_devices_dir: PathBuf,
    pub image_engine: String,
    pub image_auth_file: PathBuf,
    pub image_registries: Vec<String>,
    pub image_cache_bytes: u64,
}

impl Default for LocalConfig {
    fn default() -> Self {
        LocalSection::default().released_fields()
    }
}

/// A section of the configuration.
pub trait Section {
    /// The section's description, one entry per line.
    const DOC: &'static [&'static str];
    /// The keys in the order in which they are printed.
    const KEYS: &'static [KeyDoc];
}

impl Section for LocalConfig {
    const DOC: &'static [&'static str] = LocalSection::REFERENCE.doc;
    const KEYS: &'static [KeyDoc] = LocalSection::REFERENCE.keys;
}

macro_rules! released_sections {
    ($($name:ident),*) => {$(
        impl Section for crate::$name {
            const DOC: &'static [&'static str] = Self::REFERENCE.doc;
            const KEYS: &'static [KeyDoc] = Self::REFERENCE.keys;
        }
    )*};
}

released_sections! {
    RegionConfig, NodeSection, DataConfig, HttpConfig, PortalSection, OidcSection, ProxySection, RateLimitsSection,
    AlertsSection, MailSection, OrdersSection, TicketsSection, ProbesSection, MeshConfig, RegistryConfig,
    NegotiationSection, WeightsSection, ScorerSection, FakeConfig, HostSection, GatewaySection, RemoteSection,
    ContainersSection, ArtifactsConfig, BillingSection, LogConfig, TracesSection, AuditSection, IdentifiersSection
}
