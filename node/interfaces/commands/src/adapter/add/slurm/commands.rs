//! Finds the settings for a cluster that is used through Slurm's commands, on this machine or through SSH.

use super::Flags;
use super::shell::{Login, Shell};
use super::survey::{Cluster, Installation};
use crate::adapter::add::access::{Access, Environment, absolute, usage};
use crate::exit::{CliError, Exit};
use reqwest::Url;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// A socket's path has at most 107 bytes. ssh appends 17 while it opens the connection, and a user's name has up to 32.
const SOCKET_FOLDER_BYTES_MAX: usize = 107 - 17 - "/cw-01234567-".len() - 32;
/// The relay's ports lie below those that Linux gives to outgoing connections.
const RELAY_PORT_MIN: u16 = 20_000;
const RELAY_PORTS: u16 = 10_000;

/// What is left to do with a login after the survey.
#[derive(Debug)]
pub(in crate::adapter::add) struct Remote {
    login: Login,
    /// `HOST:PORT` of a relay on the login node.
    relay_address: Option<String>,
    /// `None` leaves the choice to an existing adapter, and then to the test job.
    wants_relay: Option<bool>,
}

impl Remote {
    /// Applies `--relay` or `--no-relay`.
    pub fn apply(&self, config: &mut Map<String, Value>) {
        match self.wants_relay {
            Some(true) => set_relay(config, json!({ "address": self.relay_address })),
            Some(false) => set_relay(config, Value::Null),
            None => {}
        }
    }

    /// Adds a relay and returns its address, unless the operator has decided on one.
    pub fn fall_back_to_relay(&self, config: &mut Map<String, Value>) -> Option<&str> {
        let address = self.relay_address.as_deref().filter(|_| self.wants_relay.is_none())?;
        set_relay(config, json!({ "address": address }));
        Some(address)
    }

    /// Leaves the connections open for the plugin.
    pub fn keep_logins(&mut self) {
        self.login.keep();
    }
}

fn set_relay(config: &mut Map<String, Value>, relay: Value) {
    if let Some(Value::Object(commands)) = config.get_mut("commands") {
        commands.insert("relay".to_owned(), relay);
    }
}

/// Completes `HOST` with a port. That is the same each time, so that repeating the command changes nothing, and differs
/// between the nodes that share a login node.
pub(super) fn with_port(address: &str, seed: &str) -> String {
    if address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
        return address.to_owned();
    }
    let digest = Sha256::digest(seed);
    format!("{address}:{}", RELAY_PORT_MIN + u16::from_be_bytes([digest[0], digest[1]]) % RELAY_PORTS)
}

/// ssh's `ControlPath`: in the data folder, or in `~/.ssh` if that is too long for a socket. Creates its folder.
///
/// `login` tells destinations apart. ssh's own `%C` would change with this machine's name, and with the jump host.
fn control_path(login: &str, data_dir: &Path, environment: &Environment) -> Result<String, CliError> {
    // ssh splits the option at spaces, and expands `%` and `$`.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    let fits = |folder: &PathBuf| {
        folder.to_str().is_some_and(|text| text.len() <= SOCKET_FOLDER_BYTES_MAX && text.bytes().all(is_plain))
    };
    let candidates = [Some(data_dir.join("ssh")), environment.in_home(".ssh")];
    let folder = candidates.into_iter().flatten().find(fits).ok_or_else(|| {
        let hint = format!("set HOME to a folder of at most {} plain characters", SOCKET_FOLDER_BYTES_MAX - 5);
        usage("neither the data folder nor your home can hold ssh's socket", &hint)
    })?;

    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    created.map_err(|error| CliError::usage(format!("{}: {error}", folder.display())))?;

    let digest = data_encoding::HEXLOWER.encode(&Sha256::digest(login)[..4]);
    Ok(format!("{}/cw-{digest}-%r", folder.display()))
}

/// The plugin has the node's user, and can use neither another user's connection nor that user's rights.
fn ensure_node_user(data_dir: &Path) -> Result<(), CliError> {
    let owner = data_dir.metadata().map(|metadata| metadata.uid());
    match owner {
        Ok(owner) if owner != nix::unistd::geteuid().as_raw() => Err(usage(
            "Slurm's commands will run as the node's user, and you are another",
            &format!("repeat this command after `sudo -u '#{owner}'`"),
        )),
        _ => Ok(()),
    }
}

fn failed(what: &str, why: &str, hint: &str) -> CliError {
    CliError::Failed { message: format!("{what}: {why}\nhint: {hint}"), exit: Exit::Unavailable }
}

impl Flags {
    pub(super) fn find_commands(&self, environment: &Environment, data_dir: &Path) -> Result<Access, CliError> {
        ensure_node_user(data_dir)?;
        let mut commands = Map::new();
        let mut login = self.log_in(environment, data_dir, &mut commands)?;

        let sudo = self.sudo || login.is_none();
        let guests: BTreeSet<&str> = self.origin_user.iter().map(|(_, user)| user.as_str()).collect();
        if let Some(login) = login.as_mut().filter(|_| !sudo) {
            guests.iter().try_for_each(|user| login.open(Some(user)))?;
        }

        let place = self.ssh.as_deref().unwrap_or("this machine");
        let shell = Shell { login: login.as_ref(), user: None, sudo };
        let setup = match &self.setup {
            Some(setup) => setup.clone(),
            None => find_installation(shell, environment, place)?.setup(),
        };
        let cluster = Cluster::survey(shell, &setup).map_err(|why| {
            let hint = "check that `sinfo` works there; pass what it needs first, such as SLURM_CONF, with --setup";
            failed(&format!("Slurm's commands fail on {place}"), &why, hint)
        })?;
        self.check_root(cluster.is_root())?;

        let mut access = Access::of_commands(place, login.as_ref().and_then(url_of))?;
        access.description = format!("as user {}, with Slurm's commands", cluster.user());
        self.check_account(&cluster)?;
        for user in guests {
            let shell = Shell { user: Some(user), ..shell };
            self.check_guest(shell, &setup)?;
        }

        access.defaults.extend(cluster.run_dir().map(|folder| ("run_dir".to_owned(), json!(folder))));
        if !setup.is_empty() {
            commands.insert("setup".to_owned(), json!(setup));
        }
        if self.sudo {
            commands.insert("sudo".to_owned(), json!(true));
        }
        access.set("commands", commands);

        let relay_host = self.relay.clone().flatten().or_else(|| cluster.address().map(str::to_owned));
        if let Some(login) = login {
            if !login.works_unattended() {
                let warning = "the node cannot log in by itself, because that needs a second factor, a password or an \
                    agent; when this connection ends, the alert login_lost gives the command that opens another";
                access.warnings.push(warning.to_owned());
            }

            let machine = nix::unistd::gethostname().unwrap_or_default();
            let seed = format!("{} {place} {}", machine.to_string_lossy(), data_dir.display());
            let relay_address = relay_host.map(|host| with_port(&host, &seed));
            let wants_relay = (self.relay.is_some() || self.no_relay).then_some(!self.no_relay);
            access.remote = Some(Remote { login, relay_address, wants_relay });
        }
        Ok(access)
    }

    /// Opens the connection of `--ssh`, and adds its keys to `commands`.
    fn log_in(
        &self,
        environment: &Environment,
        data_dir: &Path,
        commands: &mut Map<String, Value>,
    ) -> Result<Option<Login>, CliError> {
        let Some(destination) = &self.ssh else { return Ok(None) };
        let file = self.ssh_config.as_deref().map(absolute).transpose()?;
        let options = file.map(|file| vec!["-F".to_owned(), file]).unwrap_or_default();
        let control_path = control_path(&format!("{} {destination}", options.join(" ")), data_dir, environment)?;

        let mut login = Login::new(destination, &options, &control_path);
        login.open(None)?;

        commands.insert("ssh".to_owned(), json!(destination));
        commands.insert("ssh_options".to_owned(), json!(options));
        commands.insert("control_path".to_owned(), json!(control_path));
        Ok(Some(login))
    }

    fn check_account(&self, cluster: &Cluster) -> Result<(), CliError> {
        let accounts = cluster.accounts();
        let is_unknown = |wanted: &&str| !accounts.iter().any(|account| account.eq_ignore_ascii_case(wanted));
        if let Some(account) = self.account.as_deref().filter(is_unknown).filter(|_| !accounts.is_empty()) {
            let message = format!("user {} has no account {account}", cluster.user());
            return Err(usage(message, &format!("pass one of {} with --account", accounts.join(", "))));
        }
        Ok(())
    }

    /// An origin's user must be reachable in the way that the plugin will take.
    fn check_guest(&self, shell: Shell<'_>, setup: &str) -> Result<(), CliError> {
        let user = shell.user.unwrap_or_default();
        let cluster = Cluster::survey(shell, setup).map_err(|why| {
            let hint = match shell.sudo {
                true => format!("sudoers must allow `sudo -n -u {user} /bin/sh` without a password"),
                false => "check that `sinfo` works for that user".to_owned(),
            };
            failed(&format!("Slurm's commands fail as user {user}"), &why, &hint)
        })?;
        self.check_root(cluster.is_root())
    }
}

fn find_installation(shell: Shell<'_>, environment: &Environment, place: &str) -> Result<Installation, CliError> {
    let found = if shell.login.is_some() {
        let hint = "the account needs an ordinary shell, not a forced command";
        Installation::find(shell).map_err(|why| failed(&format!("cannot run /bin/sh on {place}"), &why, hint))?
    } else {
        environment.program("sbatch").map(|sbatch| Installation::new(&sbatch, |name| environment.get(name)))
    };
    found.ok_or_else(|| {
        let hint = "name a login node with --ssh, or pass shell code that puts it in PATH with --setup";
        usage(format!("found no sbatch on {place}"), hint)
    })
}

fn url_of(login: &Login) -> Option<Url> {
    let (host, port) = login.endpoint()?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    Url::parse(&format!("ssh://{host}:{port}")).ok()
}
