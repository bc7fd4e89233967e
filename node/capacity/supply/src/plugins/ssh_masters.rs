//! Closes the shared SSH connections (masters) that `causeway adapter add slurm` has opened, when its adapter is removed.
//!
//! The plugin cannot do that: it does not learn why it is stopped, and a master must outlive a restart or an upgrade.

use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

type Config = Map<String, Value>;

/// One user's master, as the arguments that select it in `ssh`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Master(Vec<String>);

/// The masters of a plugin's configuration: that of its login, and one for each user of a pool or an origin.
fn masters_of(config: &Config) -> BTreeSet<Master> {
    let Some(commands) = config.get("commands") else { return BTreeSet::new() };
    let Some(destination) = commands["ssh"].as_str() else { return BTreeSet::new() };
    let Some(control_path) = commands["control_path"].as_str() else { return BTreeSet::new() };

    let master = |user: Option<&str>| {
        let mut arguments = vec!["-S", control_path];
        arguments.extend(user.into_iter().flat_map(|user| ["-l", user]));
        arguments.extend(commands["ssh_options"].as_array().into_iter().flatten().filter_map(Value::as_str));
        arguments.extend(["--", destination]);
        Master(arguments.into_iter().map(str::to_owned).collect())
    };

    let tables = ["pools", "origins"].into_iter().filter_map(|key| config.get(key)?.as_object());
    let users = tables.flat_map(|table| table.values()).map(|options| options["user"].as_str());
    users.chain([None]).map(master).collect()
}

/// The masters of `removed` that none of the `remaining` plugins uses.
pub(super) fn unused<'a>(removed: &Config, remaining: impl Iterator<Item = &'a Config>) -> Vec<Master> {
    let used: BTreeSet<Master> = remaining.flat_map(masters_of).collect();
    masters_of(removed).into_iter().filter(|master| !used.contains(master)).collect()
}

impl Master {
    /// Asks the master to exit, through its socket. It is no error if it has gone already.
    pub async fn close(self) {
        let mut command = tokio::process::Command::new("ssh");
        command.args(["-O", "exit"]).args(&self.0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);

        if !matches!(tokio::time::timeout(EXIT_TIMEOUT, command.status()).await, Ok(Ok(_))) {
            tracing::warn!(arguments = self.0.join(" "), "failed to close the SSH connection of a removed adapter");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn config(origins: Value) -> Config {
        let commands = json!({ "ssh": "me@login", "ssh_options": ["-F", "/c"], "control_path": "/s/%r" });
        Map::from_iter([("commands".to_owned(), commands), ("origins".to_owned(), origins)])
    }

    #[test]
    fn each_users_master_is_closed_unless_another_adapter_uses_it() {
        let removed = config(json!({ "north": { "user": "guest" }, "south": { "qos": "low" } }));
        let closed = |remaining: &[Config]| -> Vec<String> {
            unused(&removed, remaining.iter()).into_iter().map(|master| master.0.join(" ")).collect()
        };

        let main = "-S /s/%r -F /c -- me@login";
        let guest = "-S /s/%r -l guest -F /c -- me@login";
        assert_eq!(closed(&[Config::new()]), [main, guest]);
        assert_eq!(closed(&[config(json!({}))]), [guest]);
    }
}
