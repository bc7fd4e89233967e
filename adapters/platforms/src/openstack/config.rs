//! Configuration of the `openstack` backend.

use super::parts::aliases;
use adapter_contract::chips::ChipNames;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

/// The backend's kind.
pub(super) const KIND: &str = "openstack";

/// The built-in conversion rules.
const RULES: &str = include_str!("../../../../configs/rules/openstack.toml");

/// The site tag shared by all nodes that have neither a `site` nor an owner ID. Also the name of the default pool if
/// `site` is unset.
pub(super) const DEFAULT_SITE: &str = "causeway";

/// Settings of one cloud (or one region of it).
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Config {
    /// Keystone URL, for example `https://keystone.example:5000/v3`.
    pub(super) url: String,
    /// The name of the vault secret, which is a JSON [`Credential`](super::keystone::Credential).
    pub(super) credential: String,
    /// Region in the service catalogue. Required if there are several.
    #[serde(default)]
    pub(super) region: Option<String>,
    /// The endpoint interface to select from the catalogue.
    #[serde(default)]
    pub(super) interface: Interface,
    /// PEM certificates to trust instead of the system's.
    #[serde(default)]
    pub(super) ca_file: Option<PathBuf>,
    /// The same as text.
    #[serde(default)]
    pub(super) ca_pem: Option<String>,
    /// Allows plain HTTP.
    #[serde(default)]
    pub(super) insecure: bool,
    /// Distinguishes the servers of nodes that share a project. Defaults to the node's owner ID.
    #[serde(default)]
    pub(super) site: Option<String>,
    /// Default image (name or ID) for machines and runs.
    #[serde(default)]
    pub(super) image: Option<String>,
    /// Network (name or id), `auto` or `none`.
    #[serde(default = "network")]
    pub(super) network: String,
    /// The addresses from which the node reaches machines. Defaults to those of the plugin's machine.
    #[serde(default)]
    pub(super) node_addresses: Option<Vec<IpAddr>>,
    /// Security groups (names or IDs) for all servers, in place of the plugin's own.
    #[serde(default)]
    pub(super) security_groups: Option<Vec<String>>,
    /// Path of `causeway-runner` in the image, or `download`. If set, runs report to the node's runner gateway, which
    /// enables inputs, outputs and leases. Otherwise results come from the console only.
    #[serde(default)]
    pub(super) runner: Option<String>,
    /// The folder on the root disk in which a run gets its own.
    #[serde(default = "run_dir")]
    pub(super) run_dir: String,
    /// Where the image mounts the ephemeral disk. Used for a run whose storage fits only there.
    #[serde(default = "ephemeral_dir")]
    pub(super) ephemeral_dir: String,
    /// Names or IDs of the flavours that may be used; all if empty. A name may end in `*`.
    #[serde(default)]
    pub(super) flavours: Vec<String>,
    /// When servers boot from a Cinder volume.
    #[serde(default)]
    pub(super) boot_volume: BootVolume,
    /// Cinder volume type of boot volumes. Defaults to Cinder's default type.
    #[serde(default)]
    pub(super) boot_volume_type: Option<String>,
    /// Passthrough devices that Placement does not list: `ALIAS:COUNT` by host name, which may end in `*`.
    #[serde(default)]
    pub(super) pci_hosts: BTreeMap<String, String>,
    /// The models of accelerators, by pool and by alias, resource class or trait.
    #[serde(default)]
    pub(super) chip_names: ChipNames,
    /// Provides scratch volumes through Cinder. Needs `runner`.
    #[serde(default)]
    pub(super) volumes: Option<VolumesConfig>,
    /// Availability zone for new servers; hosts in other zones are not offered. By default the platform chooses.
    #[serde(default)]
    pub(super) availability_zone: Option<String>,
    /// Dictionary code of the hosts' processors.
    #[serde(default = "cpu_model")]
    pub(super) cpu_model: String,
    /// Polling interval, in ms.
    #[serde(default = "poll_ms")]
    pub(super) poll_ms: u64,
    /// Timeout for one request, in ms.
    #[serde(default = "request_ms")]
    pub(super) request_ms: u64,
    /// Directory of rule files that replace the built-in rules. Reloaded on change.
    #[serde(default)]
    pub(super) rules_dir: Option<PathBuf>,
}

/// Storage for scratch volumes.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct VolumesConfig {
    /// Cinder volume type. Defaults to Cinder's default type.
    pub(super) volume_type: String,
}

/// When servers boot from a Cinder volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum BootVolume {
    /// If the flavour has no root disk.
    #[default]
    Auto,
    Always,
    Never,
}

/// An endpoint interface in the service catalogue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Interface {
    #[default]
    #[serde(alias = "publicURL")]
    Public,
    #[serde(alias = "internalURL")]
    Internal,
    #[serde(alias = "adminURL")]
    Admin,
}

impl Interface {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Internal => "internal",
            Self::Admin => "admin",
        }
    }
}

/// Whether `name` equals `pattern`, or starts with the part before its final `*`.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// Not `/tmp`, which many images keep in memory.
fn run_dir() -> String {
    "/var/tmp".to_owned()
}

/// The default of cloud-init.
fn ephemeral_dir() -> String {
    "/mnt".to_owned()
}

fn network() -> String {
    "auto".to_owned()
}

fn cpu_model() -> String {
    "INX8480P".to_owned()
}

fn poll_ms() -> u64 {
    3_000
}

fn request_ms() -> u64 {
    30_000
}

impl Config {
    pub(super) fn parse(value: Value) -> Result<Self, String> {
        let mut config: Self = serde_json::from_value(value).map_err(|error| error.to_string())?;
        let name = |text: &str| {
            (1..=32).contains(&text.len())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
        };
        if config.site.as_deref().is_some_and(|site| !name(site)) {
            return Err("site: expected 1 to 32 letters, digits, hyphens and underscores".to_owned());
        }
        if !(100..=3_600_000).contains(&config.poll_ms) {
            return Err("poll_ms: expected 100 to 3600000".to_owned());
        }
        if !(100..=600_000).contains(&config.request_ms) {
            return Err("request_ms: expected 100 to 600000".to_owned());
        }
        for (key, path) in [("run_dir", &config.run_dir), ("ephemeral_dir", &config.ephemeral_dir)] {
            if !path.starts_with('/') {
                return Err(format!("{key}: expected an absolute path, found {path:?}"));
            }
        }
        for (host, devices) in &config.pci_hosts {
            aliases(devices).map_err(|error| format!("pci_hosts: {host}: {error}"))?;
        }
        if config.ca_file.is_some() && config.ca_pem.is_some() {
            return Err("ca_file, ca_pem: set only one".to_owned());
        }
        config.url.truncate(config.url.trim_end_matches('/').len());
        config.check_address("url", &config.url)?;
        Ok(config)
    }

    /// Rejects plain HTTP unless `insecure` is set. `what` names the source of the URL in the error.
    pub(super) fn check_address(&self, what: &str, url: &str) -> Result<(), String> {
        let parsed = reqwest::Url::parse(url).map_err(|error| format!("{what}: {error}"))?;
        match parsed.scheme() {
            "https" => Ok(()),
            "http" if self.insecure => Ok(()),
            "http" => Err(format!("{what}: expected https, or insecure = true for plain HTTP")),
            _ => Err(format!("{what}: expected an http or https address")),
        }
    }

    /// The built-in rules.
    pub(super) fn rules() -> Result<adapter_rules::Rules, String> {
        adapter_rules::Rules::parse(RULES).map_err(|error| error.to_string())
    }

    pub(super) fn schema() -> Value {
        let text = |description: &str| json!({ "type": "string", "description": description });
        let default = |default: String, description: &str| json!({ "type": "string", "default": default, "description": description });
        let ms = |default: u64, description: &str| json!({ "type": "integer", "minimum": 100, "default": default, "description": description });
        let table = |values: Value, description: &str| json!({ "type": "object", "additionalProperties": values, "description": description });
        let string = json!({ "type": "string" });
        let properties = BTreeMap::from([
            ("url", text("Keystone URL, for example https://keystone.example:5000/v3.")),
            (
                "credential",
                text(
                    "The credential's name in the vault: JSON with application_credential_id and \
                application_credential_secret, or username, user_domain, password, project and project_domain.",
                ),
            ),
            ("region", text("Region in the service catalogue. Required if there are several.")),
            ("interface", json!({ "enum": ["public", "internal", "admin"], "default": "public" })),
            ("ca_file", text("File with PEM certificates to trust instead of the system's.")),
            ("ca_pem", text("PEM certificates to trust instead of the system's.")),
            ("insecure", json!({ "type": "boolean", "default": false, "description": "Allows plain HTTP." })),
            (
                "site",
                text(
                    "Distinguishes the servers of nodes that share a project. Defaults to a value unique to the node.",
                ),
            ),
            ("image", text("Default image (name or id) for machines and runs.")),
            ("network", default(network(), "Network (name or id), auto or none.")),
            (
                "node_addresses",
                json!({ "type": "array", "items": string, "description": "The IP addresses that machines admit, as they see the node. Default: those of the plugin's machine." }),
            ),
            (
                "security_groups",
                json!({ "type": "array", "items": string, "description": "Security groups for all servers, in place of the plugin's own, which keep tenants apart. Empty for the project's default." }),
            ),
            (
                "runner",
                text(
                    "Path of causeway-runner in the image, or download. If set, runs report to the node's runner gateway; otherwise results come from the console.",
                ),
            ),
            ("run_dir", default(run_dir(), "The folder on the root disk in which a run gets its own.")),
            ("ephemeral_dir", default(ephemeral_dir(), "Where the image mounts the ephemeral disk.")),
            (
                "flavours",
                json!({ "type": "array", "items": string, "description": "Names or ids of the flavours that may be used; all by default. A name may end in *." }),
            ),
            (
                "boot_volume",
                json!({ "enum": ["auto", "always", "never"], "default": "auto", "description": "When servers boot from a Cinder volume; auto if the flavour has no disk." }),
            ),
            ("boot_volume_type", text("Cinder volume type of boot volumes.")),
            (
                "pci_hosts",
                table(
                    string.clone(),
                    "Passthrough devices that Placement does not list: ALIAS:COUNT by host name, which may end in *.",
                ),
            ),
            (
                "chip_names",
                table(
                    table(string, "Models by PCI alias, resource class or trait."),
                    "Accelerator models, by pool or for * (all pools).",
                ),
            ),
            (
                "volumes",
                json!({ "type": "object", "additionalProperties": false,
                "description": "Provides scratch volumes through Cinder. Needs runner, and lsblk, blkid and mkfs.ext4 in the image.",
                "properties": { "volume_type": text("Cinder volume type. Defaults to Cinder's default type.") } }),
            ),
            ("availability_zone", text("Availability zone for new servers. Hosts in other zones are not offered.")),
            ("cpu_model", default(cpu_model(), "Dictionary code of the hosts' processors.")),
            ("poll_ms", ms(poll_ms(), "Polling interval, in milliseconds.")),
            ("request_ms", ms(request_ms(), "Timeout for one request, in milliseconds.")),
            ("rules_dir", text("Directory of rule files that replace the built-in rules. Reloaded on change.")),
        ]);
        json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "type": "object",
            "additionalProperties": false,
            "required": ["url", "credential"],
            "properties": properties,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_rules_pass_their_examples() {
        Config::rules().expect("the built-in rules");
    }

    #[test]
    fn bad_settings_name_their_key() {
        for (key, value) in [("run_dir", json!("scratch")), ("pci_hosts", json!({ "gpu-1": "a100" }))] {
            let config = json!({ "url": "https://keystone.example/v3", "credential": "cloud", key: value });
            assert!(Config::parse(config).unwrap_err().starts_with(key));
        }
    }
}
