//! Runs the node: as the systemd service if its unit is installed, and otherwise as a background process.

use anyhow::Context as _;
use nix::unistd::{User, geteuid};
use node_api::node_file::NodeFile;
use node_cli::installed::ProxyEnvironment;
use node_cli::{CliError, Client, Exit, Output, Wanted};
use node_config::Config;
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const UNIT: &str = "causeway";
/// The log of a node that runs without systemd, in its data folder.
const LOG_FILE: &str = "node.log";
/// The unit's proxy variables, beside the configuration.
const PROXY_FILE: &str = "proxy.env";
/// How to let a process without privileges listen on port 443.
pub(super) const ALLOW_PORTS: &str = "lower the sysctl net.ipv4.ip_unprivileged_port_start";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How the node of one configuration file is run.
pub(super) struct Service {
    config: PathBuf,
    unit: Option<Unit>,
    /// The node's user, if that is not the current one.
    user: Option<User>,
}

/// The settings of the systemd unit that runs the node.
struct Unit {
    user: String,
    environment_files: Vec<PathBuf>,
    /// Whether it grants `CAP_NET_BIND_SERVICE` to its user.
    grants_privileged_ports: bool,
}

impl Unit {
    /// The unit, if one is installed that runs the node with `config`.
    fn find(config: &Path) -> Option<Self> {
        let properties = "--property=ExecStart,User,EnvironmentFiles,AmbientCapabilities";
        let shown = Command::new("systemctl").args(["show", UNIT, properties]).output().ok()?;
        let shown = String::from_utf8_lossy(&shown.stdout);
        let property = |name: &str| shown.lines().find_map(|line| line.strip_prefix(name));
        if !property("ExecStart=")?.contains(&format!(" --config {} ", config.display())) {
            return None;
        }

        // Each file has a line of its own, as in `EnvironmentFiles=/etc/causeway/proxy.env (ignore_errors=yes)`.
        let files = shown.lines().filter_map(|line| line.strip_prefix("EnvironmentFiles=")?.rsplit_once(" ("));
        let capabilities = property("AmbientCapabilities=").unwrap_or_default();
        Some(Self {
            user: property("User=").filter(|user| !user.is_empty()).unwrap_or("root").to_owned(),
            environment_files: files.map(|(path, _)| path.into()).collect(),
            grants_privileged_ports: capabilities.contains("cap_net_bind_service"),
        })
    }
}

impl Service {
    /// Looks for a systemd unit that runs `config`. `user` is the value of `--user`.
    pub(super) fn find(config: &Path, user: Option<&str>) -> Result<Self, CliError> {
        let unit = geteuid().is_root().then(|| Unit::find(config)).flatten();
        let unit_user = unit.as_ref().map(|unit| unit.user.as_str());
        let lookup = |name: &str| {
            let found = name.parse().map_or_else(|_| User::from_name(name), |uid: u32| User::from_uid(uid.into()));
            found.ok().flatten().ok_or_else(|| CliError::usage(format!("there is no user {name:?}")))
        };
        let chosen = user.map(lookup).transpose()?;
        let of_unit = unit_user.map(lookup).transpose()?;
        if let (Some(chosen), Some(of_unit)) = (&chosen, &of_unit)
            && chosen.uid != of_unit.uid
        {
            return Err(CliError::Usage {
                message: format!("{UNIT}.service runs the node as {}, not as {}", of_unit.name, chosen.name),
                hint: Some(format!("set `User={}` with `systemctl edit {UNIT}`", chosen.name)),
            });
        }
        let user = chosen.or(of_unit).filter(|user| user.uid != geteuid());
        if user.is_some() && !geteuid().is_root() {
            return Err(CliError::usage("only root can set up a node for another --user"));
        }
        Ok(Self { config: config.to_owned(), unit, user })
    }

    pub(super) fn runs_as_root(&self) -> bool {
        geteuid().is_root() && self.user.is_none()
    }

    /// If the node runs as another user who may not listen on ports such as 443, returns that user and the remedy.
    pub(super) fn lacks_privileged_ports(&self) -> Option<(&str, String)> {
        let user = self.user.as_ref()?;
        let remedy = match &self.unit {
            Some(unit) if unit.grants_privileged_ports => return None,
            Some(_) => format!("set `AmbientCapabilities=CAP_NET_BIND_SERVICE` with `systemctl edit {UNIT}`"),
            None => ALLOW_PORTS.to_owned(),
        };
        Some((&user.name, remedy))
    }

    /// Saves this command's proxy variables for the unit, unless it has some. A child process inherits them.
    pub(super) fn keep_proxy(&self, output: &Output) -> anyhow::Result<()> {
        let Some(proxy) = ProxyEnvironment::current() else { return Ok(()) };
        let variable = proxy.variable();
        let Some(unit) = &self.unit else {
            output.say(format!("the node takes its proxy from {variable}; set that whenever you start the node"));
            return Ok(());
        };

        let path = self.config.with_file_name(PROXY_FILE);
        let shown = path.display();
        if path.exists() {
            output.say(format!("keeping the existing proxy settings {shown}"));
        } else {
            proxy.write(&path)?;
            output.say(format!(
                "saved {variable} in {shown}; to change the proxy, edit that file and restart {UNIT}.service"
            ));
        }

        if !unit.environment_files.contains(&path) {
            output.say(format!(
                "warning: {UNIT}.service does not read that file; set `EnvironmentFile={shown}` with `systemctl edit {UNIT}`"
            ));
        }
        Ok(())
    }

    /// Creates the data folder for a node of another user, who may not be allowed to. `init` creates it otherwise.
    pub(super) fn create_data_dir(&self, path: &Path) -> anyhow::Result<()> {
        let Some(user) = &self.user else { return Ok(()) };
        let create = || {
            path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
            // A folder with other content is not given away.
            if std::fs::read_dir(path)?.flatten().all(|entry| entry.file_name() == "lost+found") {
                std::os::unix::fs::chown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
            }
            std::io::Result::Ok(())
        };
        create().with_context(|| format!("cannot create {} for {}", path.display(), user.name))
    }

    /// A command that runs this program as the node's user.
    pub(super) fn command(&self) -> std::io::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        if let Some(user) = &self.user {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw()).env("HOME", &user.dir).env_remove("XDG_RUNTIME_DIR");
        }
        Ok(command)
    }

    /// The shell command that starts the node.
    pub(super) fn start_command(&self) -> String {
        if self.unit.is_some() {
            return format!("systemctl enable --now {UNIT}");
        }
        let as_user = self.user.as_ref().map(|user| format!("runuser -u {} -- ", user.name)).unwrap_or_default();
        let path = self.config.display().to_string();
        let is_plain = path.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
        let path = if is_plain { path } else { cpi::text::shell_quote(&path) };
        format!("{as_user}causeway node --config {path}")
    }

    /// Starts the node unless it runs, and waits until it is ready.
    pub(super) async fn start(&self, config: &Config, limit: Duration, output: &Output) -> Result<Client, CliError> {
        let log = config.data.dir.join(LOG_FILE);
        let mut child = None;
        if !is_running(config) {
            if self.unit.is_some() {
                let status =
                    Command::new("systemctl").args(["enable", "--now", UNIT]).stdout(Stdio::null()).status()?;
                if !status.success() {
                    return Err(anyhow::anyhow!("`{}` failed ({status})", self.start_command()).into());
                }
                output.say(format!("started {UNIT}.service; `journalctl -u {UNIT}` shows its log"));
            } else {
                let started = self
                    .spawn(&log)
                    .with_context(|| format!("cannot start the node with the log {}", log.display()))?;
                output.say(format!(
                    "started the node as process {} with the log {}. After a reboot, start it with: {}",
                    started.id(),
                    log.display(),
                    self.start_command()
                ));
                child = Some(started);
            }
        }
        let began = Instant::now();
        loop {
            if let Some(client) = ready_client(config).await {
                return Ok(client);
            }
            if let Some(status) = child.as_mut().map(Child::try_wait).transpose()?.flatten() {
                let text = std::fs::read_to_string(&log).unwrap_or_default();
                let last = text.lines().rfind(|line| line.starts_with("error")).unwrap_or_default();
                return Err(anyhow::anyhow!("the node ended ({status}); see {}\n{last}", log.display()).into());
            }
            if began.elapsed() > limit {
                let message = "the node is set up but not ready yet; `causeway doctor` shows why".to_owned();
                return Err(CliError::Failed { message, exit: Exit::Unavailable });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts the node in its own process group, so that it outlives this command and the terminal's signals.
    fn spawn(&self, log: &Path) -> std::io::Result<Child> {
        // The folder may belong to a less privileged user, so a link in it is not followed.
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .custom_flags(nix::libc::O_NOFOLLOW)
            .open(log)?;
        let mut command = self.command()?;
        command.arg("node").arg("--config").arg(&self.config).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()
    }
}

/// Whether a node runs on the configuration's data folder.
pub(super) fn is_running(config: &Config) -> bool {
    NodeFile::read(&config.node_file()).is_ok_and(|node| node.is_alive())
}

/// A client for the configuration's node, if that is ready. `CAUSEWAY_ADDR` and `CAUSEWAY_TOKEN` do not apply.
async fn ready_client(config: &Config) -> Option<Client> {
    let wanted = Wanted { data_dir: Some(config.data.dir.clone()), ..Wanted::default() };
    let client = Client::new(node_cli::find(&wanted, Vec::new()).ok()?, Duration::from_secs(35)).ok()?;
    (client.readiness().await.ok()?["ready"] == true).then_some(client)
}

/// Runs `command` with `input` on standard input and without its standard output. Returns its exit code.
pub(super) fn run_with_input(mut command: Command, input: &str) -> std::io::Result<Option<i32>> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A child that ends before it reads reports its own error.
        let _ = stdin.write_all(input.as_bytes());
    }
    Ok(child.wait()?.code())
}
