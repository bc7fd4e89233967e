//! The table `commands` of the plugin's configuration.

use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;

/// See [`Self::schema`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::slurm) struct CommandSettings {
    pub ssh: Option<String>,
    pub ssh_options: Vec<String>,
    pub control_path: Option<String>,
    pub setup: String,
    pub sudo: bool,
    pub relay: Option<RelaySettings>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::slurm) struct RelaySettings {
    pub address: String,
    pub gateway: String,
    #[serde(default)]
    pub program: Option<PathBuf>,
}

fn is_host_and_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| {
        let is_plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:[]".contains(&byte));
        is_plain && !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

impl CommandSettings {
    /// The table's JSON Schema.
    pub fn schema() -> Value {
        let text = |what: &str| json!({ "type": "string", "description": what });
        let relay = json!({
            "type": "object",
            "additionalProperties": false,
            "required": ["address", "gateway"],
            "description": "Leads runners through the login node, if compute nodes cannot reach the runner gateway.",
            "properties": {
                "address": text("HOST:PORT: the login node as compute nodes reach it, and a free port."),
                "gateway": text("HOST:PORT at which the plugin's machine reaches the runner gateway."),
                "program": text("A static causeway-runner to upload to the login node. Default: runner if it is a path, or else the one next to the plugin.")
            }
        });
        json!({
            "type": "object",
            "x-privileged": true,
            "additionalProperties": false,
            "description": "Uses Slurm's commands instead of slurmrestd. Without ssh, they run on the plugin's machine.",
            "properties": {
                "ssh": text("The login, as for ssh: [USER@]HOST."),
                "ssh_options": { "type": "array", "items": { "type": "string" }, "description": "More arguments for ssh." },
                "control_path": text("ssh's ControlPath for the shared connection, with %r. Default ~/.ssh/causeway-%r@%h:%p."),
                "setup": text("Shell code to run before each command, as to set PATH or SLURM_CONF."),
                "sudo": { "type": "boolean", "default": false,
                    "description": "Becomes an origin's user with sudo, instead of logging in as that user." },
                "relay": relay
            }
        })
    }

    pub fn control_path(&self) -> &str {
        self.control_path.as_deref().unwrap_or("~/.ssh/causeway-%r@%h:%p")
    }

    /// The error begins with the key.
    pub fn check(&self) -> Result<(), String> {
        let Some(login) = &self.ssh else {
            let needs_login = !self.ssh_options.is_empty() || self.control_path.is_some() || self.relay.is_some();
            let why = "ssh: expected a login, because ssh_options, control_path or relay is set";
            return if needs_login { Err(why.to_owned()) } else { Ok(()) };
        };
        if login.is_empty() || login.starts_with('-') || login.contains(char::is_whitespace) {
            return Err(format!("ssh {login:?}: expected [USER@]HOST"));
        }

        // Otherwise one user's commands would run over another's connection. `%C` varies with the proxy, which sessions replace.
        let path = self.control_path();
        if !path.contains("%r") {
            return Err(format!("control_path {path:?}: expected a path with %r"));
        }

        let Some(relay) = &self.relay else { return Ok(()) };
        for (key, address) in [("address", &relay.address), ("gateway", &relay.gateway)] {
            if !is_host_and_port(address) {
                return Err(format!("relay.{key} {address:?}: expected HOST:PORT"));
            }
        }
        Ok(())
    }
}
