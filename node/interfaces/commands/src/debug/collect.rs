//! Gathers the files of a debug bundle. A part that fails is recorded with its cause, and the others go on.

use super::BundleArgs;
use super::redact::Redactor;
use crate::exit::CliError;
use crate::output::items;
use crate::{Client, Context, encode};
use adapter_contract::vault::Vault;
use futures::TryStreamExt as _;
use node_api::adapters::AdapterLog;
use node_config::{Detail, Loaded};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

/// How much of the end of a log file is included.
const LOG_BYTES_MAX: u64 = 4 << 20;
/// File, and the route whose first page it holds.
const LISTS: [(&str, &str); 5] = [
    ("members.json", "/v1/members"),
    ("pools.json", "/v1/pools"),
    ("hosts.json", "/v1/hosts"),
    ("workers.json", "/v1/workers"),
    ("alerts.json", "/v1/alerts"),
];
/// File, and its route.
const DOCUMENTS: [(&str, &str); 2] = [("registry.json", "/v1/registry"), ("task-counts.json", "/v1/tasks:counts")];

pub(super) enum Content {
    Json(Value),
    Toml(Value),
    Text(String),
}

/// The collected files, not yet redacted.
#[derive(Default)]
pub(super) struct Bundle {
    pub files: BTreeMap<String, Content>,
    /// What could not be collected, and why.
    pub missing: BTreeMap<String, String>,
    pub redactor: Redactor,
    /// Whether the configuration was read. Without it, the secrets that it holds or names cannot be recognised.
    pub has_config: bool,
}

impl Bundle {
    pub(super) async fn collect(arguments: &BundleArgs, context: &Context) -> Self {
        let mut bundle = Self::default();
        let config = find_config(arguments.config.clone(), context);
        let loaded = config.as_ref().ok();
        let context = loaded.map_or_else(|| context.clone(), |(_, loaded)| context.on(&loaded.config.data.dir));
        bundle.has_config = loaded.is_some();
        bundle.learn_secrets(loaded.map(|(_, loaded)| loaded), &context);
        let findings = crate::doctor::report(loaded.map(|(file, _)| file.as_path()), &context).await;
        bundle.files.insert("doctor.json".to_owned(), Content::Json(findings));
        let data_dir = loaded.map(|(_, loaded)| loaded.config.data.dir.clone());
        let data_dir = data_dir.or_else(|| Some(context.target().ok()?.node?.data_dir));
        bundle.add("config.toml", config.and_then(|(_, loaded)| effective(&loaded)));
        let log = match &arguments.log {
            Some(file) => tail(file).map_err(|error| format!("{}: {error}", file.display())),
            None if context.target().is_ok_and(|target| target.node.is_none()) => {
                Err("the node was selected by its address; run this on its machine, or use --log".to_owned())
            }
            // Without systemd, `setup --start` sends the log to the data folder.
            None => journal().or_else(|error| data_dir.and_then(|dir| tail(&dir.join("node.log")).ok()).ok_or(error)),
        };
        bundle.add("node.log", log.map(Content::Text));
        if let Err(error) = bundle.ask_node(&context).await {
            let what = "status, members, pools, adapters, alerts and metrics";
            bundle.missing.insert(what.to_owned(), error.to_string());
        }
        bundle
    }

    fn add(&mut self, name: &str, content: Result<Content, impl ToString>) {
        match content {
            Ok(content) => drop(self.files.insert(name.to_owned(), content)),
            Err(error) => drop(self.missing.insert(name.to_owned(), error.to_string())),
        }
    }

    /// Reads the secrets that this user can read, in order to remove them wherever they are quoted.
    fn learn_secrets(&mut self, loaded: Option<&Loaded>, context: &Context) {
        let (mut files, mut vault) = (Vec::new(), None);
        if let Ok(target) = context.target() {
            target.key.iter().for_each(|key| self.redactor.learn(key));
            vault = target.node.map(|node| (node.vault, node.vault_key));
        }
        if let Some(Loaded { config, .. }) = loaded {
            files = vec![config.api_key_file(), config.mail.password_file.clone()];
            files.push(config.oidc.client_secret_file.clone());
            let token_files = config.adapters.plugin.iter().filter_map(|one| one.config.get("token_file")?.as_str());
            files.extend(token_files.map(PathBuf::from));
            vault = Some(config.vault_files());
        }
        for file in files.iter().filter(|file| file.is_file()) {
            let text = file.to_str().and_then(|file| crate::read_text(file, 1 << 16).ok());
            self.redactor.learn(&text.unwrap_or_default());
        }
        // Opening would create a vault that is missing.
        let vault = vault.filter(|(vault, key)| vault.exists() && key.exists());
        if let Some(vault) = vault.and_then(|(vault, key)| Vault::open(&vault, &key).ok()) {
            for secret in vault.names().iter().filter_map(|name| vault.get(name)) {
                self.redactor.learn(&String::from_utf8_lossy(secret.expose()));
            }
        }
    }

    /// Fails only if the node does not respond at all.
    async fn ask_node(&mut self, context: &Context) -> Result<(), CliError> {
        let client = context.client()?;
        let version = client.get("/version", Vec::new()).await?;
        self.files.insert("version.json".to_owned(), Content::Json(version));
        self.add("readiness.json", client.readiness().await.map(Content::Json));
        self.add("metrics.txt", metrics(&client).await.map(Content::Text));
        for (name, route) in DOCUMENTS {
            self.add(name, client.get(route, Vec::new()).await.map(Content::Json));
        }
        let page = || vec![("limit", Some("1000".to_owned()))];
        for (name, route) in LISTS {
            self.add(name, client.get(route, page()).await.map(Content::Json));
        }
        let adapters = client.get("/v1/adapters", Vec::new()).await;
        for adapter in adapters.iter().flat_map(items) {
            let name = encode(adapter["name"].as_str().unwrap_or_default());
            let route = format!("/v1/adapters/{name}");
            self.add(&format!("adapters/{name}.json"), client.get(&route, Vec::new()).await.map(Content::Json));
            // Built-in adapters have no state of a plugin, and write to the node's log.
            if adapter["state"].is_null() {
                continue;
            }
            let file = format!("adapters/{name}.log");
            if self.has_config {
                let lines = vec![("lines", Some("500".to_owned()))];
                let log = client.get_as::<AdapterLog>(&format!("{route}/logs"), lines).await;
                self.add(&file, log.map(|log| Content::Text(log.lines.join("\n") + "\n")));
            } else {
                self.missing.insert(file, "its secrets cannot be removed without the configuration".to_owned());
            }
        }
        self.add("adapters.json", adapters.map(Content::Json));
        Ok(())
    }
}

/// Loads the given configuration, or else the installed one if it belongs to the selected node.
fn find_config(given: Option<PathBuf>, context: &Context) -> Result<(PathBuf, Loaded), String> {
    const UNKNOWN: &str = "the node's configuration file is not known; use --config";
    let is_given = given.is_some();
    let file = given.or_else(|| crate::installed::config_file().filter(|file| file.exists())).ok_or(UNKNOWN)?;
    // The loader's errors quote the file, whose secrets cannot be located while it does not parse.
    let loaded = node_config::load(Some(&file), &[])
        .and_then(|loaded| loaded.with_kept_defaults())
        .map_err(|_| format!("{} cannot be loaded; `causeway config check` shows why", file.display()))?;
    let is_its_folder = |folder: &PathBuf| folder.canonicalize().ok() == loaded.config.data.dir.canonicalize().ok();
    let is_selected = match context.target() {
        Ok(target) => target.node.is_some_and(|node| is_its_folder(&node.data_dir)),
        Err(_) => context.wanted().is_any() || context.wanted().data_dir.as_ref().is_some_and(is_its_folder),
    };
    if is_given || is_selected { Ok((file, loaded)) } else { Err(UNKNOWN.to_owned()) }
}

fn effective(loaded: &Loaded) -> Result<Content, String> {
    let table = node_config::print(loaded, Detail::Plain).parse::<toml::Table>();
    table.map(|table| Content::Toml(json!(table))).map_err(|error| error.message().to_owned())
}

async fn metrics(client: &Client) -> Result<String, CliError> {
    let read = async {
        let (_, body) = client.bytes("/metrics", Vec::new()).await?;
        Ok::<_, CliError>(String::from_utf8_lossy(&body.try_collect::<Vec<_>>().await?.concat()).into_owned())
    };
    tokio::time::timeout(client.timeout(), read).await.map_err(std::io::Error::from)?
}

/// The whole lines among the last [`LOG_BYTES_MAX`] bytes of a file.
fn tail(path: &Path) -> std::io::Result<String> {
    let mut file = std::fs::File::open(path)?;
    let skipped = file.metadata()?.len().saturating_sub(LOG_BYTES_MAX);
    if skipped > 0 {
        file.seek(SeekFrom::Start(skipped))?;
    }
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(if skipped > 0 { text.split_once('\n').unwrap_or_default().1.to_owned() } else { text.into_owned() })
}

fn journal() -> Result<String, String> {
    let mut command = std::process::Command::new("journalctl");
    command.args(["--unit=causeway", "--user-unit=causeway", "--lines=10000", "--output=short-iso", "--quiet"]);
    let output = command.output().ok().filter(|output| !output.stdout.is_empty());
    let output = output.ok_or("this user sees nothing of causeway.service in the journal; use --log")?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
