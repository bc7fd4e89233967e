//! The tree of known keys, and suggestions for misspelled ones.

use crate::adapters::LocalSection;
use crate::pool::Pool;
use crate::section::SectionDoc;
use serde_json::Value;
use std::collections::BTreeMap;

/// The keys allowed below a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyTree {
    /// A value, or a table with free-form keys.
    Leaf,
    /// A table of known keys.
    Table(BTreeMap<String, KeyTree>),
    /// A list whose items all have this shape.
    List(Box<KeyTree>),
}

/// The keys of one `[[adapters.plugin]]`, and of its `limits`.
pub const PLUGIN_KEYS: &[&str] =
    &["name", "path", "image", "mounts", "args", "sha256", "remote", "config", "credentials", "replicas", "limits"];
pub const LIMIT_KEYS: &[&str] = &["memory_bytes", "cpu_milli", "files"];

/// All sections by dotted name, in the order of the reference; `[[adapters.plugin]]` and `[[pools]]` follow them.
pub(crate) const SECTIONS: &[(&str, SectionDoc)] = &[
    ("region", crate::RegionConfig::REFERENCE),
    ("node", crate::NodeSection::REFERENCE),
    ("data", crate::DataConfig::REFERENCE),
    ("http", crate::HttpConfig::REFERENCE),
    ("portal", crate::PortalSection::REFERENCE),
    ("oidc", crate::OidcSection::REFERENCE),
    ("sessions", crate::sessions::SessionsSection::REFERENCE),
    ("guests", crate::guests::GuestsSection::REFERENCE),
    ("proxy", crate::ProxySection::REFERENCE),
    ("rate_limits", crate::RateLimitsSection::REFERENCE),
    ("alerts", crate::AlertsSection::REFERENCE),
    ("mail", crate::MailSection::REFERENCE),
    ("orders", crate::OrdersSection::REFERENCE),
    ("tickets", crate::TicketsSection::REFERENCE),
    ("probes", crate::ProbesSection::REFERENCE),
    ("mesh", crate::MeshConfig::REFERENCE),
    ("registry", crate::RegistryConfig::REFERENCE),
    ("negotiation", crate::NegotiationSection::REFERENCE),
    ("negotiation.weights", crate::WeightsSection::REFERENCE),
    ("negotiation.scorer", crate::ScorerSection::REFERENCE),
    ("adapters.local", LocalSection::REFERENCE),
    ("adapters.local.devices", crate::local_devices::REFERENCE),
    ("adapters.fake", crate::FakeConfig::REFERENCE),
    ("adapters.host", crate::HostSection::REFERENCE),
    ("adapters.desk", crate::GatewaySection::REFERENCE),
    ("adapters.remote", crate::RemoteSection::REFERENCE),
    ("adapters.containers", crate::ContainersSection::REFERENCE),
    ("artifacts", crate::ArtifactsConfig::REFERENCE),
    ("billing", crate::BillingSection::REFERENCE),
    ("bookings", crate::bookings::BookingsSection::REFERENCE),
    ("log", crate::LogConfig::REFERENCE),
    ("traces", crate::TracesSection::REFERENCE),
    ("audit", crate::AuditSection::REFERENCE),
    ("identifiers", crate::IdentifiersSection::REFERENCE),
    ("transfers", crate::TransfersSection::REFERENCE),
    ("storage", crate::storage::StorageSection::REFERENCE),
    ("models", crate::ModelsSection::REFERENCE),
    ("environments", crate::environments::EnvironmentsSection::REFERENCE),
    ("gateway", crate::ServiceGatewaySection::REFERENCE),
    ("standby", crate::StandbySection::REFERENCE),
    ("backup", crate::backup::BackupSection::REFERENCE),
    ("apps", crate::apps::AppsSection::REFERENCE),
];

impl KeyTree {
    /// Builds the tree of all known keys.
    pub fn known() -> Self {
        let mut root = Self::table([]);
        for (name, section) in SECTIONS {
            root.insert(name, Self::table(section.keys.iter().map(|key| key.name)));
        }

        let mut plugin = Self::table(PLUGIN_KEYS.iter().copied());
        plugin.insert("limits", Self::table(LIMIT_KEYS.iter().copied()));
        root.insert("adapters.plugin", Self::List(Box::new(plugin)));

        let schema = schemars::schema_for!(Pool).to_value();
        root.insert("pools", Self::List(Box::new(Self::of_schema(&schema, &schema))));
        root
    }

    fn table(keys: impl IntoIterator<Item = &'static str>) -> Self {
        Self::Table(keys.into_iter().map(|key| (key.to_owned(), Self::Leaf)).collect())
    }

    /// Puts `tree` at a dotted path, and creates the tables above it.
    fn insert(&mut self, path: &str, tree: Self) {
        let Self::Table(keys) = self else { return };
        match path.split_once('.') {
            Some((outer, rest)) => keys.entry(outer.to_owned()).or_insert_with(|| Self::table([])).insert(rest, tree),
            None => drop(keys.insert(path.to_owned(), tree)),
        }
    }

    /// The keys that a JSON Schema allows.
    fn of_schema(schema: &Value, root: &Value) -> Self {
        if let Some(name) = schema["$ref"].as_str().and_then(|path| path.strip_prefix("#/$defs/")) {
            return Self::of_schema(&root["$defs"][name], root);
        }
        if let Some(any) = schema["anyOf"].as_array() {
            let first = any.iter().find(|branch| branch["type"] != "null");
            return first.map_or(Self::Leaf, |branch| Self::of_schema(branch, root));
        }
        if let Some(properties) = schema["properties"].as_object() {
            let keys = properties.iter().map(|(key, below)| (key.clone(), Self::of_schema(below, root)));
            return Self::Table(keys.collect());
        }
        match &schema["items"] {
            items @ Value::Object(_) => Self::List(Box::new(Self::of_schema(items, root))),
            _ => Self::Leaf,
        }
    }

    /// Returns the known key most similar to `unknown` (Jaro-Winkler), if it is close enough to be a typo.
    pub fn nearest<'a>(unknown: &str, known: impl Iterator<Item = &'a String>) -> Option<&'a str> {
        known
            .map(|key| (strsim::jaro_winkler(unknown, key), key))
            .filter(|(likeness, _)| *likeness > 0.75)
            .max_by(|a, b| a.0.total_cmp(&b.0))
            .map(|(_, key)| key.as_str())
    }
}

/// Checks that a dotted path names a key. On failure, returns the unknown prefix and the most similar known key.
pub fn check_path(tree: &KeyTree, path: &[&str]) -> Result<(), (String, Option<String>)> {
    let mut at = tree;
    for (depth, part) in path.iter().enumerate() {
        let KeyTree::Table(keys) = at else { return Ok(()) };
        at = keys.get(*part).ok_or_else(|| {
            let nearest = KeyTree::nearest(part, keys.keys());
            let prefix = &path[..depth];
            let full = |key: &str| prefix.iter().copied().chain([key]).collect::<Vec<_>>().join(".");
            (full(part), nearest.map(full))
        })?;
    }
    Ok(())
}
