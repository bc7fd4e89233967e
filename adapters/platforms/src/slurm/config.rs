//! Configuration of the `slurm` backend.

use super::array::ELEMENTS_MAX;
use super::site::{JobOptions, Site};
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The value of `runner` with which jobs download the runner from the gateway.
pub(super) const DOWNLOAD: &str = "download";

/// The basic configuration. [`SlurmBackend`](super::SlurmBackend) accepts more keys, which [`Self::schema`] lists.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlurmConfig {
    /// `unix:/path/of/a/socket`, `https://host:port`, or `http://host:port` with `insecure`.
    pub url: String,
    /// Allows plain HTTP.
    #[serde(default)]
    pub insecure: bool,
    /// PEM file with the CA certificates to trust for `https`, instead of the system's.
    #[serde(default)]
    pub ca_file: Option<PathBuf>,
    /// The user that jobs run as. Sent together with the token.
    #[serde(default = "root")]
    pub user: String,
    /// Name of the vault secret with the token from `scontrol token`. Omit it for a socket that needs none.
    #[serde(default)]
    pub credential: Option<String>,
    /// Path of `causeway-runner` on the cluster's nodes, or `download`.
    #[serde(default = "runner")]
    pub runner: String,
    /// The program that starts the runner on each node of a multi-node job: a path, or a name looked up in
    /// `/usr/local/bin`, `/usr/bin` and `/bin`.
    #[serde(default = "srun")]
    pub srun: String,
    /// Parent of the run directories on the cluster's nodes.
    #[serde(default = "tmp")]
    pub run_dir: String,
    /// Path of a job's own output file on the cluster's nodes. Slurm expands patterns such as `%j`.
    #[serde(default = "null")]
    pub job_output: String,
    /// Distinguishes this node's jobs from those of other Causeway nodes with the same user. Defaults to the node's
    /// owner ID.
    #[serde(default)]
    pub owner: Option<String>,
    /// The account for every job, if set.
    #[serde(default)]
    pub account: Option<String>,
    /// The quality of service for every job, if set.
    #[serde(default)]
    pub qos: Option<String>,
    /// Maps a pool to its partition if their names differ.
    #[serde(default)]
    pub partitions: BTreeMap<String, String>,
    /// Maps a pool to the Slurm reservation that its jobs run in. The pool then has only that reservation's nodes.
    #[serde(default)]
    pub reservations: BTreeMap<String, String>,
    /// Maximum number of runs of the same shape to submit as one job array, from 1 (no arrays) to 24. Above 1, a
    /// submission waits up to 50 ms for others.
    #[serde(default = "one")]
    pub array_max: usize,
    /// Interval for polling jobs and nodes, in ms; 100 to 60,000.
    #[serde(default = "poll_ms")]
    pub poll_ms: u64,
    /// Scratch space of a node whose TmpDisk is not configured.
    #[serde(default = "scratch_bytes")]
    pub scratch_bytes: u64,
    /// Dictionary code of the CPU model for discovered classes.
    #[serde(default)]
    pub cpu_model: String,
    /// Directory of rule files that replace the built-in rules. Reloaded on change.
    #[serde(default)]
    pub rules_dir: Option<PathBuf>,
}

fn root() -> String {
    "root".to_owned()
}

fn runner() -> String {
    "/usr/local/bin/causeway-runner".to_owned()
}

fn srun() -> String {
    "srun".to_owned()
}

fn tmp() -> String {
    "/tmp".to_owned()
}

fn null() -> String {
    "/dev/null".to_owned()
}

fn one() -> usize {
    1
}

fn poll_ms() -> u64 {
    1000
}

pub(super) fn scratch_bytes() -> u64 {
    64 << 30
}

impl SlurmConfig {
    /// The configuration's JSON Schema.
    pub fn schema() -> serde_json::Value {
        let text = |what: &str| serde_json::json!({ "type": "string", "description": what });
        let mut schema = serde_json::json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "type": "object",
            "additionalProperties": false,
            "oneOf": [{ "required": ["url"] }, { "required": ["commands"] }],
            "properties": {
                "url": text("URL of slurmrestd: unix:/path, https://host:port, or http://host:port with insecure."),
                "insecure": { "type": "boolean", "default": false, "description": "Allows plain HTTP, with a warning." },
                "ca_file": text("PEM file with the CA certificates to trust for https."),
                "user": text("The user that jobs run as with a token. Default root, with a warning unless allow_root is set."),
                "credential": text("Name of the vault secret with the token from scontrol token."),
                "runner": text("Path of causeway-runner on the cluster's nodes, or \"download\" to fetch it from the runner gateway with curl. Default /usr/local/bin/causeway-runner."),
                "srun": text("Path of srun on the cluster's nodes, for multi-node tasks and notices of preemption. Default srun, looked up in PATH."),
                "run_dir": text("Parent of the run directories on the cluster's nodes. Default /tmp."),
                "job_output": text("Path of a job's own output file. If it contains %j and the plugin can read it, it is used to explain why a runner did not report. Default /dev/null."),
                "owner": text("Distinguishes this node's jobs from others with the same user: 1 to 32 of a-z, 0-9, '-'. Defaults to a value unique to the node."),
                "partitions": { "type": "object", "additionalProperties": { "type": "string" },
                    "description": "Maps a pool to its partition if their names differ." },
                "reservations": { "type": "object", "additionalProperties": { "type": "string" },
                    "description": "Maps a pool to the Slurm reservation that its jobs run in." },
                "array_max": { "type": "integer", "minimum": 1, "maximum": ELEMENTS_MAX, "default": 1,
                    "description": "Maximum number of runs of the same shape, arriving within 50 ms, to submit as one job array. 1 disables arrays." },
                "poll_ms": { "type": "integer", "minimum": 100, "maximum": 60000, "default": 1000,
                    "description": "Interval between polls of jobs and nodes. The default with commands is 15000." },
                "scratch_bytes": { "type": "integer", "minimum": 0, "default": 68_719_476_736_u64,
                    "description": "The space in run_dir of a node without TmpDisk." },
                "cpu_model": text("Dictionary code of the processors, for discovered classes."),
                "rules_dir": text("Directory of rule files that replace the built-in rules.")
            }
        });
        for keys in [Site::schema(), JobOptions::schema()] {
            for (key, property) in keys.as_object().into_iter().flatten() {
                schema["properties"][key] = property.clone();
            }
        }
        schema
    }

    /// The partition of a pool.
    pub(super) fn partition<'a>(&'a self, pool: &'a str) -> &'a str {
        self.partitions.get(pool).map_or(pool, String::as_str)
    }

    /// Parses and validates the configuration.
    ///
    /// # Errors
    /// `invalid_task` with the field and what was expected.
    pub fn read(value: serde_json::Value) -> Result<Self, AdapterError> {
        let wrong = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}"));
        // Serde's list of the expected keys would lack those of `Site`.
        let config: Self = serde_json::from_value(value).map_err(|error| {
            wrong(error.to_string().split(", expected one of").next().unwrap_or_default().to_owned())
        })?;
        if !(100..=60_000).contains(&config.poll_ms) {
            return Err(wrong(format!("poll_ms {}: expected 100 to 60000", config.poll_ms)));
        }
        if !(1..=ELEMENTS_MAX).contains(&config.array_max) {
            return Err(wrong(format!("array_max {}: expected 1 to {ELEMENTS_MAX}", config.array_max)));
        }
        if let Some((pool, name)) =
            config.reservations.iter().find(|(_, name)| name.is_empty() || name.contains([',', '\0']))
        {
            return Err(wrong(format!("reservations.{pool} {name:?}: expected the name of one reservation")));
        }
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if let Some(owner) = &config.owner
            && (owner.is_empty() || owner.len() > 32 || !owner.chars().all(plain))
        {
            return Err(wrong(format!("owner {owner:?}: expected 1 to 32 of a-z, 0-9 and '-'")));
        }
        if config.srun.is_empty() || config.srun.contains('\0') {
            return Err(wrong(format!("srun {:?}: expected a program", config.srun)));
        }
        for (field, path) in
            [("runner", &config.runner), ("run_dir", &config.run_dir), ("job_output", &config.job_output)]
        {
            let is_download = field == "runner" && path == DOWNLOAD;
            if !(path.starts_with('/') || is_download) || path.contains('\0') {
                return Err(wrong(format!("{field} {path:?}: expected an absolute path")));
            }
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn errors_name_the_invalid_field() {
        let error_of = |value| SlurmConfig::read(value).unwrap_err().to_string();
        assert!(error_of(json!({})).contains("url"));
        assert!(error_of(json!({ "url": "unix:/s", "pol_ms": 1 })).contains("pol_ms"));
        assert!(error_of(json!({ "url": "unix:/s", "poll_ms": 1 })).contains("expected 100 to 60000"));
        assert!(error_of(json!({ "url": "unix:/s", "owner": "Me!" })).contains("owner"));
        assert!(error_of(json!({ "url": "unix:/s", "runner": "runner" })).contains("absolute"));
        assert!(error_of(json!({ "url": "unix:/s", "array_max": 25 })).contains("expected 1 to 24"));
        assert!(error_of(json!({ "url": "unix:/s", "reservations": { "p": "a,b" } })).contains("reservations.p"));
        let config = SlurmConfig::read(json!({ "url": "unix:/s" })).unwrap();
        assert_eq!(config.poll_ms, SlurmConfig::schema()["properties"]["poll_ms"]["default"].as_u64().unwrap());
    }
}
