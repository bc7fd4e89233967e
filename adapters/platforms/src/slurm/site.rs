//! The site's settings: how to get a token, which accelerators it has, and what its jobs need.
//!
//! They are keys of the same `config` table as those of [`SlurmConfig`].

use super::commands::CommandSettings;
use super::config::{DOWNLOAD, SlurmConfig};
use super::profile::Profile;
use super::token::TokenSource;
use adapter_contract::Fabric;
use adapter_contract::chips::ChipNames;
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The default of `poll_ms` with `commands`. Sites ask that their commands are not called every few seconds.
const COMMAND_POLL_MS: u64 = 15_000;

/// How jobs run a task's image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ImageRuntime {
    Apptainer,
    Pyxis,
}

/// The network that the operator has chosen for guests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SiteNetwork {
    Host,
}

/// The signal that Slurm sends to every process of a job before its time limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum LimitSignal {
    /// Also ends the launchers and data loaders that a program needs in order to save.
    Term,
    /// Only the runner reacts, and stops the processes in order.
    Urg,
}

/// Job options that a pool or an origin region can override. See [`JobOptions::schema`].
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct JobOptions {
    pub account: Option<String>,
    pub qos: Option<String>,
    pub resume_qos: Option<String>,
    pub wckey: Option<String>,
    pub constraint: Option<String>,
    pub licenses: Option<String>,
    pub exclusive: Option<bool>,
    pub max_time_minutes: Option<u64>,
    pub preamble: Option<String>,
    /// The Unix user, if it is not the main account. Never set at the top level.
    pub user: Option<String>,
}

/// See [`Site::schema`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Site {
    pub allow_root: bool,
    pub token_file: Option<PathBuf>,
    pub token_command: Option<Vec<String>>,
    pub tokens: BTreeMap<String, TokenSource>,
    pub commands: Option<CommandSettings>,
    pub private_jobs: bool,
    pub chip_names: ChipNames,
    pub proxy: Option<String>,
    pub images: Option<ImageRuntime>,
    pub apptainer: String,
    pub image_args: Vec<String>,
    pub pin_images: bool,
    pub registry_auth_file: Option<PathBuf>,
    pub volumes_dir: Option<String>,
    pub readable: Vec<PathBuf>,
    pub network: Option<SiteNetwork>,
    pub fabric: Fabric,
    pub limit_signal: Option<LimitSignal>,
    pub list_timeout_ms: u64,
    pub pools: BTreeMap<String, JobOptions>,
    pub origins: BTreeMap<String, JobOptions>,
    /// The options at the top level of the table.
    #[serde(skip)]
    pub defaults: JobOptions,
}

fn invalid(why: impl std::fmt::Display) -> AdapterError {
    AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}"))
}

fn text(what: &str) -> Value {
    json!({ "type": "string", "description": what })
}

/// Removes the keys that `schema` lists from `table`, and parses them.
fn take<T: serde::de::DeserializeOwned>(table: &mut Value, schema: &Value) -> Result<T, AdapterError> {
    let mut taken = Map::new();
    for key in schema.as_object().into_iter().flat_map(Map::keys) {
        let Some(value) = table.as_object_mut().and_then(|table| table.remove(key)) else { continue };
        // Parse each key alone first, so that an error names it.
        T::deserialize(&json!({ key: value })).map_err(|error| invalid(format!("{key}: {error}")))?;
        taken.insert(key.clone(), value);
    }
    serde_json::from_value(Value::Object(taken)).map_err(invalid)
}

impl JobOptions {
    /// The JSON Schema of each key.
    pub fn schema() -> Value {
        json!({
            "account": text("Account of each job."),
            "qos": text("Quality of service of each job."),
            "resume_qos": text("Quality of service of a job that resumes a task from its checkpoint. One of higher priority keeps the task from queueing behind later jobs."),
            "wckey": text("Workload characterization key of each job."),
            "constraint": text("Node features that each job requires, as for sbatch --constraint."),
            "licenses": text("Licences that each job requires, as for sbatch --licenses."),
            "exclusive": { "type": "boolean", "description": "Whether each job gets whole nodes." },
            "max_time_minutes": { "type": "integer", "minimum": 1,
                "description": "The longest time limit to request, for limits that the plugin cannot read." },
            "preamble": text("Shell code that a bash login shell runs before the runner, such as module load cuda. Exported variables reach the task.")
        })
    }

    /// These options, with the account and the QOS that the site's profile has found.
    pub fn with_profile(&self, profile: &Profile) -> Self {
        let found = Self { account: profile.account.clone(), qos: profile.qos.clone(), ..Self::default() };
        self.clone().or(found)
    }

    pub fn with_qos(&self, qos: &str) -> Self {
        Self { qos: Some(qos.to_owned()), ..self.clone() }
    }

    /// These options, with `fallback` for those that are not set.
    fn or(self, fallback: Self) -> Self {
        Self {
            account: self.account.or(fallback.account),
            qos: self.qos.or(fallback.qos),
            resume_qos: self.resume_qos.or(fallback.resume_qos),
            wckey: self.wckey.or(fallback.wckey),
            constraint: self.constraint.or(fallback.constraint),
            licenses: self.licenses.or(fallback.licenses),
            exclusive: self.exclusive.or(fallback.exclusive),
            max_time_minutes: self.max_time_minutes.or(fallback.max_time_minutes),
            preamble: self.preamble.or(fallback.preamble),
            user: self.user.or(fallback.user),
        }
    }
}

impl Default for Site {
    fn default() -> Self {
        Self {
            allow_root: false,
            token_file: None,
            token_command: None,
            tokens: BTreeMap::new(),
            commands: None,
            private_jobs: false,
            chip_names: ChipNames::new(),
            proxy: None,
            images: None,
            apptainer: "apptainer".to_owned(),
            image_args: Vec::new(),
            pin_images: true,
            registry_auth_file: None,
            volumes_dir: None,
            readable: Vec::new(),
            network: None,
            fabric: Fabric::default(),
            limit_signal: None,
            list_timeout_ms: 120_000,
            pools: BTreeMap::new(),
            origins: BTreeMap::new(),
            defaults: JobOptions::default(),
        }
    }
}

impl Site {
    /// The JSON Schema of each key, without those of [`JobOptions`].
    pub fn schema() -> Value {
        let words = |what: &str| json!({ "type": "array", "items": { "type": "string" }, "description": what });
        let overrides = |what: &str| {
            let mut keys = JobOptions::schema();
            keys["user"] = text("Unix user of each job.");
            let options = json!({ "type": "object", "additionalProperties": false, "properties": keys });
            json!({ "type": "object", "additionalProperties": options, "description": what })
        };
        json!({
            "allow_root": { "type": "boolean", "default": false, "description": "Confirms that tasks may run as root." },
            "token_file": { "type": "string", "x-privileged": true, "description": "File with the token, read for each request." },
            "token_command": { "type": "array", "items": { "type": "string" }, "x-privileged": true,
                "description": "Program and arguments that print a token or SLURM_JWT=TOKEN. Run again before the token expires." },
            "tokens": { "type": "object", "x-privileged": true, "additionalProperties": { "type": "object" },
                "description": "By the user of an origin or pool: one of credential, file and command. Without it, the main token must be SlurmUser's." },
            "commands": CommandSettings::schema(),
            "private_jobs": { "type": "boolean", "default": false,
                "description": "Lists jobs as each user, for slurmrestd on a cluster with PrivateData=jobs." },
            "chip_names": { "type": "object",
                "additionalProperties": { "type": "object", "additionalProperties": { "type": "string" } },
                "description": "By pool or \"*\": the chip model that a GRES type, a node feature or a GRES name means." },
            "proxy": text("HTTP proxy through which jobs reach the runner gateway: http://host:port."),
            "images": { "type": "string", "enum": ["apptainer", "pyxis"],
                "description": "How jobs run images. Without it, tasks with an image are declined." },
            "apptainer": text("The apptainer or singularity program on the cluster's nodes. Default apptainer, looked up in PATH."),
            "image_args": words("More options for apptainer exec, or for srun with Pyxis."),
            "pin_images": { "type": "boolean", "default": true,
                "description": "Whether the plugin asks an image's registry for its digest, so that all ranks and runs of a task get the same image." },
            "registry_auth_file": { "type": "string", "x-privileged": true,
                "description": "File with registries' logins, as docker login or apptainer registry login writes it. With it, pin_images covers private images." },
            "volumes_dir": text("An existing folder of the jobs' user on a file system that all nodes share. It holds projects' lasting volumes and tasks' shared folders; without it, the cluster keeps none."),
            "readable": words("Files and folders of the site that other regions' tasks may read, beyond the system and what the preamble loads."),
            "network": { "type": "string", "enum": ["host"],
                "description": "Lets other regions' tasks use the node's network although they share the node, where they can reach each other's ports." },
            "fabric": { "type": "object", "description": "The interfaces, variables and files for NCCL and HCCL: see docs/operate/accelerators.md." },
            "limit_signal": { "type": "string", "enum": ["URG", "TERM"],
                "description": "The signal before a job's time limit. URG spares launchers and data loaders. Default URG if jobs download the runner." },
            "list_timeout_ms": { "type": "integer", "minimum": 1000, "maximum": 3_600_000, "default": 120_000,
                "description": "Timeout for listing all jobs of a large cluster, in the background." },
            "pools": overrides("Job options by pool. They override those at the top level."),
            "origins": overrides("Job options by the region that submitted the task. They override those of the pool.")
        })
    }

    /// Parses and validates a whole `config` table.
    pub fn read(mut table: Value) -> Result<(SlurmConfig, Self), AdapterError> {
        let mut site: Self = take(&mut table, &Self::schema())?;
        site.defaults = take(&mut table, &JobOptions::schema())?;
        if let Some(keys) = table.as_object_mut().filter(|_| site.commands.is_some()) {
            if keys.insert("url".to_owned(), json!("")).is_some() {
                return Err(invalid("set only one of url and commands"));
            }
            keys.entry("poll_ms").or_insert(json!(COMMAND_POLL_MS));
        }

        let config = SlurmConfig::read(table)?;
        site.validate(&config)?;
        Ok((config, site))
    }

    fn validate(&self, config: &SlurmConfig) -> Result<(), AdapterError> {
        self.fabric.check().map_err(invalid)?;
        if let Some(path) = self.readable.iter().find(|path| !path.is_absolute()) {
            return Err(invalid(format!("readable {path:?}: expected an absolute path")));
        }
        let sources = [config.credential.is_some(), self.token_file.is_some(), self.token_command.is_some()];
        if sources.into_iter().filter(|is_set| *is_set).count() > 1 {
            return Err(invalid("set only one of credential, token_file and token_command"));
        }
        self.validate_accounts(config, sources.contains(&true))?;
        if self.token_command.as_ref().is_some_and(|argv| argv.first().is_none_or(String::is_empty)) {
            return Err(invalid("token_command: expected a program and its arguments"));
        }
        // The value is not quoted, because it may hold a password.
        let is_http = |url: &String| reqwest::Url::parse(url).is_ok_and(|url| url.scheme() == "http");
        if !self.proxy.as_ref().is_none_or(is_http) {
            return Err(invalid("proxy: expected http://host:port"));
        }
        if !(1000..=3_600_000).contains(&self.list_timeout_ms) {
            return Err(invalid(format!("list_timeout_ms {}: expected 1000 to 3600000", self.list_timeout_ms)));
        }
        let mut options = self.pools.values().chain(self.origins.values()).chain([&self.defaults]);
        if options.any(|options| options.max_time_minutes == Some(0)) {
            return Err(invalid("max_time_minutes 0: expected at least 1"));
        }
        if let Some(path) = self.volumes_dir.as_ref().filter(|path| !path.starts_with('/') || path.contains([',', ':']))
        {
            return Err(invalid(format!("volumes_dir {path:?}: expected an absolute path without ',' or ':'")));
        }
        for (key, path) in [("runner", &config.runner), ("run_dir", &config.run_dir)] {
            if self.images.is_some() && path.contains([',', ':']) {
                return Err(invalid(format!(
                    "{key} {path:?}: a path with ',' or ':' cannot be mounted in a container"
                )));
            }
        }
        Ok(())
    }

    fn validate_accounts(&self, config: &SlurmConfig, has_token: bool) -> Result<(), AdapterError> {
        if let Some(commands) = &self.commands {
            commands.check().map_err(|why| invalid(format!("commands.{why}")))?;
            if has_token || !self.tokens.is_empty() || config.ca_file.is_some() {
                return Err(invalid("commands needs no token and no ca_file: remove them"));
            }
        }

        let users = self.users();
        for user in &users {
            let is_plain = user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte));
            if !is_plain || user.is_empty() || user.starts_with('-') {
                return Err(invalid(format!("user {user:?}: expected the name of a Unix user")));
            }
            if matches!(*user, "root" | "0") && !self.allow_root {
                return Err(invalid(format!("user {user:?}: expected an unprivileged user, or allow_root = true")));
            }
            // slurmrestd would run the job as the node's user.
            if self.commands.is_none() && !has_token && !self.tokens.contains_key(*user) {
                return Err(invalid(format!("user {user:?} needs a token: set tokens.{user}")));
            }
        }
        match self.tokens.keys().find(|user| !users.contains(user.as_str())) {
            Some(user) => Err(invalid(format!("tokens.{user}: no entry of origins or pools has this user"))),
            None => Ok(()),
        }
    }

    /// The Unix users of origins and pools.
    pub fn users(&self) -> BTreeSet<&str> {
        self.pools.values().chain(self.origins.values()).filter_map(|options| options.user.as_deref()).collect()
    }

    /// The URL of the relay on the login node, if jobs use one.
    pub fn relay_url(&self) -> Option<String> {
        Some(format!("http://{}", self.commands.as_ref()?.relay.as_ref()?.address))
    }

    /// A downloaded runner is of the node's release, but an installed one may be older.
    pub fn limit_signal(&self, config: &SlurmConfig) -> LimitSignal {
        self.limit_signal.unwrap_or(if config.runner == DOWNLOAD { LimitSignal::Urg } else { LimitSignal::Term })
    }

    /// The options of a job in `pool`, for a task that was submitted in the region `origin`.
    pub fn options(&self, pool: &str, origin: Option<&str>) -> JobOptions {
        let of_origin = origin.and_then(|origin| self.origins.get(origin)).cloned().unwrap_or_default();
        of_origin.or(self.pools.get(pool).cloned().unwrap_or_default()).or(self.defaults.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_overrides_pool_which_overrides_the_top_level() {
        let table = json!({ "url": "unix:/s", "account": "all", "qos": "normal", "wckey": "w",
            "pools": { "gpu": { "account": "gpus", "qos": "long" } }, "origins": { "north": { "account": "guests" } } });
        let (_, site) = Site::read(table).unwrap();
        let of = |pool, origin| {
            let options = site.options(pool, origin);
            [options.account, options.qos, options.wckey].map(Option::unwrap).join(" ")
        };
        assert_eq!(of("cpu", Some("south")), "all normal w");
        assert_eq!(of("gpu", None), "gpus long w");
        assert_eq!(of("gpu", Some("north")), "guests long w");
    }

    #[test]
    fn errors_name_the_invalid_key() {
        for (mut table, expected) in [
            (json!({ "credential": "a", "token_file": "/t" }), "only one of"),
            (json!({ "token_command": "scontrol token" }), "token_command: invalid type"),
            (json!({ "token_command": [] }), "token_command"),
            (json!({ "proxy": "proxy:3128" }), "proxy"),
            (json!({ "images": "docker" }), "apptainer"),
            (json!({ "images": "pyxis", "run_dir": "/a,b" }), "run_dir"),
            (json!({ "pools": { "p": { "acount": "a" } } }), "acount"),
            (json!({ "origins": { "r": { "max_time_minutes": 0 } } }), "max_time_minutes"),
            (json!({ "preambel": "" }), "preambel"),
            (json!({ "commands": {} }), "only one of url and commands"),
            (json!({ "origins": { "r": { "user": "guest" } } }), "set tokens.guest"),
            (json!({ "credential": "a", "origins": { "r": { "user": "-oX" } } }), "a Unix user"),
            (json!({ "credential": "a", "origins": { "r": { "user": "root" } } }), "allow_root"),
            (json!({ "tokens": { "gest": { "file": "/t" } } }), "tokens.gest"),
        ] {
            table["url"] = json!("unix:/s");
            let error = Site::read(table).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
