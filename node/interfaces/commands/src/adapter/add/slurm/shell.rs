//! Runs the scripts that examine a cluster, on this machine or through a shared SSH connection.
//!
//! The connection is opened here, where ssh can ask for a second factor, and the plugin then finds it by its control
//! path. A script goes to `/bin/sh` on standard input, so the account's own shell parses none of it.

use crate::exit::{CliError, Exit};
use std::io::Write as _;
use std::process::{Command, Stdio};

/// The plugin's `PATH`.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Jobs run as the login's user, so they must get no agent, display or port of the operator's.
const SESSION_OPTIONS: [&str; 5] = ["-T", "-a", "-x", "-oRemoteCommand=none", "-oClearAllForwardings=yes"];
/// Defines `say KEY VALUE`. The prefix tells its lines from those of the account's login scripts.
const SAY_FUNCTION: &str = r#"say() { printf '\ncauseway:%s=%s\n' "$1" "$(printf '%s\n' "$2" | tail -n 1)"; }"#;

/// What a script has reported with `say`.
#[derive(Debug, Default)]
pub(super) struct Report(Vec<(String, String)>);

impl Report {
    fn parse(output: &str) -> Self {
        let pairs = output.lines().filter_map(|line| line.strip_prefix("causeway:")?.split_once('='));
        Self(pairs.map(|(key, value)| (key.to_owned(), value.trim().to_owned())).collect())
    }

    /// The values of `key` that are not empty.
    pub fn all(&self, key: &str) -> Vec<&str> {
        let found = self.0.iter().filter(|(name, value)| name == key && !value.is_empty());
        found.map(|(_, value)| value.as_str()).collect()
    }

    pub fn last(&self, key: &str) -> Option<&str> {
        self.all(key).pop()
    }
}

/// An SSH destination, and the shared connections that this command has opened to it.
///
/// Those are closed on drop, unless [`Self::keep`] was called.
#[derive(Debug)]
pub(super) struct Login {
    destination: String,
    /// ssh's options, with the control path.
    options: Vec<String>,
    /// The user of each opened connection. `None` is the destination's own.
    opened: Vec<Option<String>>,
}

impl Login {
    pub fn new(destination: &str, options: &[String], control_path: &str) -> Self {
        let mut options = options.to_vec();
        options.extend(["-o".to_owned(), format!("ControlPath={control_path}")]);
        Self { destination: destination.to_owned(), options, opened: Vec::new() }
    }

    /// `first` overrides the login's options, because ssh takes the first value of each.
    fn ssh(&self, user: Option<&str>, first: &[&str]) -> Command {
        let mut command = Command::new("ssh");
        command.args(first).args(SESSION_OPTIONS).args(&self.options);
        command.args(user.into_iter().flat_map(|user| ["-l", user]));
        command.arg("--").arg(&self.destination);
        command
    }

    /// The host name and port after ssh's configuration is applied.
    pub fn endpoint(&self) -> Option<(String, u16)> {
        let output = self.ssh(None, &["-G"]).stdin(Stdio::null()).output().ok()?;
        let settings = String::from_utf8(output.stdout).ok()?;
        let value = |key: &str| settings.lines().find_map(|line| line.strip_prefix(key));
        Some((value("hostname ")?.to_owned(), value("port ")?.parse().ok()?))
    }

    /// Opens the shared connection of `user`, unless it is open. ssh may ask questions on the terminal.
    pub fn open(&mut self, user: Option<&str>) -> Result<(), CliError> {
        if succeeds(&mut self.ssh(user, &["-O", "check"])) {
            return Ok(());
        }

        let options = [
            "-oControlMaster=auto",
            "-oControlPersist=yes",
            "-oConnectTimeout=30",
            "-oServerAliveInterval=30",
            "-oServerAliveCountMax=20",
        ];
        let status = self.ssh(user, &options).arg("true").stdin(Stdio::null()).stdout(Stdio::null()).status();
        let status = status.map_err(|error| CliError::Failed {
            message: format!("cannot run ssh: {error}\nhint: install OpenSSH's client"),
            exit: Exit::Failed,
        })?;
        self.opened.push(user.map(str::to_owned));
        if status.success() {
            return Ok(());
        }

        let as_user = user.map(|user| format!(" as {user}")).unwrap_or_default();
        let message = format!(
            "ssh could not log in to {}{as_user}\nhint: ssh's own message is above. Check the user, the host and its \
             port, which ~/.ssh/config or --ssh-config FILE can set, like a key or jump host. In a terminal, ssh can \
             also ask about the host's key or for a second factor",
            self.destination
        );
        Err(CliError::Failed { message, exit: Exit::Unavailable })
    }

    /// Whether the plugin, which has no terminal and no agent, can open a new connection.
    pub fn works_unattended(&self) -> bool {
        let options = ["-oControlPath=none", "-oBatchMode=yes", "-oConnectTimeout=30"];
        succeeds(self.ssh(None, &options).arg("true").env_clear().env("PATH", PATH))
    }

    /// Leaves the connections open for the plugin.
    pub fn keep(&mut self) {
        self.opened.clear();
    }
}

impl Drop for Login {
    fn drop(&mut self) {
        for user in &self.opened {
            succeeds(&mut self.ssh(user.as_deref(), &["-O", "exit"]));
        }
    }
}

fn succeeds(command: &mut Command) -> bool {
    let status = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

/// Where a script runs, and as whom.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shell<'a> {
    /// `None` for this machine.
    pub login: Option<&'a Login>,
    /// Another user than the login's or this process's own.
    pub user: Option<&'a str>,
    /// Whether `sudo` becomes `user`, rather than a login of that user.
    pub sudo: bool,
}

impl Shell<'_> {
    /// Runs a script with the environment that the plugin has. An error is the last line of its errors.
    pub fn run(self, script: &str) -> Result<Report, String> {
        let sudo = self.user.filter(|_| self.sudo).map(|user| ["sudo", "-n", "-H", "-u", user]);
        let mut command = match self.login {
            Some(login) => login.ssh(self.user.filter(|_| !self.sudo), &["-oControlMaster=no", "-oBatchMode=yes"]),
            None => Command::new("/usr/bin/env"),
        };
        command.args(sudo.into_iter().flatten()).arg("/bin/sh").env_clear().env("PATH", PATH).current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let mut child = command.spawn().map_err(|error| error.to_string())?;
        if let Some(mut input) = child.stdin.take() {
            // The braces keep the script's commands from reading the rest of it. If the write fails, the status says why.
            let _ = writeln!(input, "{SAY_FUNCTION}\n{{\n{script}\n}} </dev/null");
        }

        let output = child.wait_with_output().map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(Report::parse(&String::from_utf8_lossy(&output.stdout)));
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        let last_line = errors.lines().rfind(|line| !line.trim().is_empty());
        Err(last_line.map_or_else(|| output.status.to_string(), |line| line.trim().to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::text::shell_quote;

    const HERE: Shell<'static> = Shell { login: None, user: None, sudo: false };

    #[test]
    fn a_report_leaves_out_other_output_and_keeps_text_as_text() {
        let text = "it's $(id) `id` \\ a=b";
        let report =
            HERE.run(&format!("printf 'Welcome'; cat; say a {}; say a ''; say b 1; say b 2", shell_quote(text)));

        let report = report.unwrap();
        assert_eq!(report.last("a"), Some(text));
        assert_eq!(report.all("b"), ["1", "2"]);
    }

    #[test]
    fn a_failed_script_is_explained_by_its_last_error() {
        assert_eq!(HERE.run("echo first >&2; echo last >&2; exit 1").unwrap_err(), "last");
    }
}
