//! One user's login through the system's `ssh`. All commands are sessions of one shared connection, the master.
//!
//! The plugin opens the master itself if a key is enough. Otherwise an operator opens it, with a second factor. A master
//! outlives the plugin's process, and other processes may use it, so the plugin never closes one.

use super::settings::CommandSettings;
use super::shell::{down, last_line, own_account};
use adapter_contract::contract::AdapterError;
use adapter_contract::sync::lock;
use cpi::text::shell_quote;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::{OwnedSemaphorePermit, RwLock, Semaphore};

/// Concurrent commands. sshd allows ten sessions by default, and the relay and a second plugin process need some.
const SESSIONS_MAX: usize = 6;
/// How long the number of concurrent commands stays lowered after sshd has refused a session.
const LOWERED_FOR: Duration = Duration::from_secs(600);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a request to the master.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause after an attempt that did not reach the host.
const UNREACHED_PAUSE: Duration = Duration::from_secs(5);
/// The pause after a refused login. Sites ban an address that fails five times in ten minutes.
const REFUSED_PAUSE: Duration = Duration::from_secs(300);

/// Jobs run as the login's user, so they must get neither an agent nor a display.
const SESSION_OPTIONS: [&str; 5] = ["-T", "-a", "-x", "-oRemoteCommand=none", "-oClearAllForwardings=yes"];
/// Defaults of the plugin's own master. It can log in again, so it gives up a silent connection soon.
const MASTER_DEFAULTS: [&str; 4] =
    ["-oControlPersist=600", "-oConnectTimeout=20", "-oServerAliveInterval=15", "-oServerAliveCountMax=3"];
/// An operator's master is costly to replace, so it waits ten minutes.
const OPERATOR_OPTIONS: &str =
    "-o ControlMaster=auto -o ControlPersist=yes -o ServerAliveInterval=30 -o ServerAliveCountMax=20";

struct Failure {
    why: String,
    retry_at: Instant,
}

pub(super) struct Login {
    destination: String,
    /// Replaces the user of `destination`.
    user: Option<String>,
    options: Vec<String>,
    control_path: String,
    sessions: Arc<Semaphore>,
    /// How many of `sessions` are withheld, because sshd allows fewer.
    withheld: AtomicUsize,
    /// Commands share it. The relay holds it alone while it opens a session, which sshd might otherwise refuse.
    pub turn: RwLock<()>,
    /// Held while the master is opened.
    opening: tokio::sync::Mutex<()>,
    failure: Mutex<Option<Failure>>,
}

impl Login {
    pub fn new(settings: &CommandSettings, user: Option<&str>) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            destination: settings.ssh.clone()?,
            user: user.map(str::to_owned),
            options: settings.ssh_options.clone(),
            control_path: settings.control_path().to_owned(),
            sessions: Arc::new(Semaphore::new(SESSIONS_MAX)),
            withheld: AtomicUsize::new(0),
            turn: RwLock::default(),
            opening: tokio::sync::Mutex::default(),
            failure: Mutex::default(),
        }))
    }

    /// The arguments that select the master. ssh uses the first value of each option, including the user.
    fn identity(&self) -> Vec<String> {
        let mut arguments = vec!["-S".to_owned(), self.control_path.clone()];
        arguments.extend(self.user.iter().flat_map(|user| ["-l".to_owned(), user.clone()]));
        arguments.extend(self.options.iter().cloned());
        arguments
    }

    /// `ssh`, with options that the operator cannot override, and `defaults` that the operator can.
    fn ssh(&self, fixed: &[&str], defaults: &[&str]) -> Command {
        let mut command = Command::new("ssh");
        command.arg("-oBatchMode=yes").args(fixed).args(self.identity()).args(defaults).arg("-oLogLevel=ERROR");
        command.arg("--").arg(&self.destination);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// A session that runs `words`. The login shell parses them, and it may be csh, so none may need quoting.
    pub fn session(&self, words: &[&str]) -> Command {
        // Without its master, ssh would log in again for each command. A proxy that fails prevents that. It would
        // conflict with `-J`, so with that option the jump host is contacted.
        let has_jump = self.options.iter().any(|option| option.starts_with("-J"));
        let mut fixed = [&SESSION_OPTIONS[..], &["-oControlMaster=no"]].concat();
        fixed.extend((!has_jump).then_some("-oProxyCommand=false"));

        let mut command = self.ssh(&fixed, &[]);
        command.args(words);
        command
    }

    /// Waits until another session is allowed.
    pub async fn permit(&self) -> Result<OwnedSemaphorePermit, AdapterError> {
        Arc::clone(&self.sessions).acquire_owned().await.map_err(down)
    }

    /// Withholds the permit of a session that sshd has refused, unless it is the last. The number of permits thus settles
    /// at the site's `MaxSessions`, less the sessions of other processes.
    pub fn withhold(self: &Arc<Self>, permit: OwnedSemaphorePermit) {
        if self.withheld.fetch_add(1, Ordering::Relaxed) + 1 >= SESSIONS_MAX {
            self.withheld.fetch_sub(1, Ordering::Relaxed);
            return;
        }

        let this = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(LOWERED_FOR).await;
            this.withheld.fetch_sub(1, Ordering::Relaxed);
            drop(permit);
        });
    }

    /// Sends a request to the master, and returns what it prints.
    async fn control(&self, request: &[&str]) -> Result<String, String> {
        let mut command = self.ssh(request, &[]);
        let output = tokio::time::timeout(CONTROL_TIMEOUT, command.output()).await;
        let output = output.map_err(|_| "ssh does not respond".to_owned())?.map_err(|error| format!("ssh: {error}"))?;
        if !output.status.success() {
            return Err(last_line(&String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Forwards a loopback port of the login node to `target`, and returns it. The master reuses an equal forward.
    pub async fn forward(&self, target: &str) -> Result<u16, String> {
        let printed = self.control(&["-O", "forward", "-R", &format!("127.0.0.1:0:{target}")]).await?;
        printed.trim().parse().map_err(|_| "ssh printed no port".to_owned())
    }

    /// Opens the master, unless there is one or an attempt has just failed.
    pub async fn connect(self: &Arc<Self>) -> Result<(), AdapterError> {
        if self.control(&["-O", "check"]).await.is_ok() {
            *lock(&self.failure) = None;
            return Ok(());
        }

        // A login may take longer than the caller waits.
        tokio::spawn(Arc::clone(self).open_if_due()).await.map_err(down)?;
        self.outage().map_or(Ok(()), Err)
    }

    async fn open_if_due(self: Arc<Self>) {
        let _opening = self.opening.lock().await;
        if lock(&self.failure).as_ref().is_some_and(|failure| Instant::now() < failure.retry_at) {
            return;
        }

        let opened = tokio::time::timeout(LOGIN_TIMEOUT, self.open()).await;
        let why = opened.unwrap_or_else(|_| Err(format!("no login within {} s", LOGIN_TIMEOUT.as_secs()))).err();
        *lock(&self.failure) = why.map(|why| Failure { retry_at: Instant::now() + pause_after(&why), why });
    }

    /// Runs an empty session. It leaves a master behind, or uses one that has appeared meanwhile.
    async fn open(&self) -> Result<(), String> {
        let folder = Path::new(&self.control_path).parent();
        if let Some(folder) = folder.filter(|folder| folder.is_absolute() && !folder.to_string_lossy().contains('%')) {
            let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
            created.map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
        }

        let mut command = self.ssh(&[&SESSION_OPTIONS[..], &["-oControlMaster=auto"]].concat(), &MASTER_DEFAULTS);
        let spawned = command.arg("true").stdout(Stdio::null()).spawn();
        let mut child = spawned.map_err(|error| format!("cannot run ssh: {error}"))?;
        let status = child.wait().await.map_err(|error| format!("ssh: {error}"))?;
        // Any other status is the remote shell's, so the login has worked.
        if status.code().is_some_and(|code| code != 255) {
            return Ok(());
        }

        // A proxy command may keep the pipe open.
        let mut message = Vec::new();
        if let Some(mut stderr) = child.stderr.take() {
            let _ = tokio::time::timeout(Duration::from_secs(1), stderr.read_to_end(&mut message)).await;
        }
        Err(last_line(&String::from_utf8_lossy(&message)))
    }

    /// Why there is no master, if the last attempt failed.
    pub fn outage(&self) -> Option<AdapterError> {
        let why = lock(&self.failure).as_ref()?.why.clone();
        let host = self.destination.rsplit('@').next().unwrap_or_default();
        let name = self.user.as_ref().map_or_else(|| self.destination.clone(), |user| format!("{user}@{host}"));
        Some(down(format!("the SSH login to {name} is lost: {why}")))
    }

    /// How an operator opens the master, if there is none.
    pub fn advice(&self) -> Option<String> {
        self.outage()?;
        let local = own_account().map_or_else(|| nix::unistd::geteuid().to_string(), |account| account.name);

        let identity = self.identity().iter().map(|word| readable(word)).collect::<Vec<_>>().join(" ");
        let command = format!("ssh {identity} {OPERATOR_OPTIONS} {} true", readable(&self.destination));
        Some(format!("to log in again, run as the user {local} on the node's machine: {command}"))
    }
}

/// A shell word, quoted only if necessary.
fn readable(word: &str) -> String {
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/@%=:,".contains(&byte));
    if is_plain && !word.is_empty() { word.to_owned() } else { shell_quote(word) }
}

fn pause_after(failure: &str) -> Duration {
    let is_refused = failure.contains("Permission denied (") || failure.contains("authentication failures");
    if is_refused { REFUSED_PAUSE } else { UNREACHED_PAUSE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refused_sessions_lower_the_limit_but_never_to_none() {
        let settings = CommandSettings { ssh: Some("login".to_owned()), ..CommandSettings::default() };
        let login = Login::new(&settings, None).unwrap();

        for left in (1..SESSIONS_MAX).rev().chain([1, 1]) {
            login.withhold(login.permit().await.unwrap());
            assert_eq!(login.sessions.available_permits(), left);
        }
    }

    #[test]
    fn a_refused_login_is_retried_rarely_and_says_how_to_log_in() {
        let settings = CommandSettings {
            ssh: Some("main@login".to_owned()),
            ssh_options: vec!["-i".to_owned(), "/my key".to_owned()],
            ..CommandSettings::default()
        };
        let login = Login::new(&settings, Some("guest")).unwrap();
        assert_eq!((login.outage(), login.advice()), (None, None));

        let why = "guest@login: Permission denied (password).".to_owned();
        assert_eq!(pause_after(&why), REFUSED_PAUSE);
        assert_eq!(pause_after("ssh: connect to host login port 22: Connection refused"), UNREACHED_PAUSE);

        *lock(&login.failure) = Some(Failure { why, retry_at: Instant::now() });
        assert!(login.outage().unwrap().reason.detail.starts_with("the SSH login to guest@login is lost: "));
        let identity = "-S '~/.ssh/causeway-%r@%h:%p' -l guest -i '/my key'";
        let command = format!("ssh {identity} {OPERATOR_OPTIONS} main@login true");
        assert!(login.advice().unwrap().ends_with(&command));
    }
}
