//! Runs a script in `/bin/sh` on the cluster, as one user.
//!
//! The script travels on standard input, so the login shell never parses it and no process list shows it. It is one
//! compound command, so a part of it never runs. Its output lies between two random markers, which separate it from
//! banners and prove that it is complete.

use super::ssh::Login;
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

/// Covers a slow login script and a busy controller, which Slurm's commands wait 10 s for by default.
const TIMEOUT: Duration = Duration::from_secs(30);
/// What ssh prints if the connection has as many sessions as sshd's `MaxSessions` allows.
const SESSION_REFUSED: &str = "Session open refused by peer";
const SESSION_RETRY_PAUSE: Duration = Duration::from_millis(200);
/// 10,000 nodes take about 10 MB.
const OUTPUT_BYTES_MAX: u64 = 128 << 20;

/// A user's profile may set defaults that hide jobs, change formats or make `sbatch` wait.
const CLEAN_ENVIRONMENT: &str = r#"for name in $(env | LC_ALL=C sed -n -E 's/^((SBATCH|SQUEUE|SCANCEL|SCONTROL)_[A-Z0-9_]*)=.*/\1/p'); do
  unset "$name"
done
unset SLURM_CLUSTERS SLURM_JOB_ID SLURM_JSON SLURM_YAML
export LC_ALL=C SLURM_TIME_FORMAT=%s SLURM_BITSTR_LEN=0"#;

pub(super) fn down(why: impl std::fmt::Display) -> AdapterError {
    AdapterError::passing(ReasonCode::AdapterDown, why.to_string())
}

/// The plugin's own user.
pub(super) fn own_account() -> Option<nix::unistd::User> {
    nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten()
}

/// The last line of a program's messages, which usually has the cause.
pub(super) fn last_line(text: &str) -> String {
    let line = text.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("no message");
    line.chars().filter(|c| !c.is_control()).take(200).collect()
}

/// What a script that ran to its end has left.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Output {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

#[derive(Clone)]
pub(super) struct Shell {
    /// `None` on the plugin's own machine.
    pub login: Option<Arc<Login>>,
    /// The user to become.
    pub sudo: Option<String>,
    /// The operator's code that finds Slurm.
    pub setup: String,
}

impl Shell {
    /// An error leaves it unknown whether the script has run. It may even be running still.
    pub async fn run(&self, script: &str) -> Result<Output, AdapterError> {
        let marker = format!("causeway-{:032x}", rand::random::<u128>());
        let (stdout, stderr) = match &self.login {
            Some(login) => self.send_in_session(login, script, &marker).await?,
            None => self.send(script, &marker).await?,
        };
        unframed(&stdout, &stderr, &marker)
            .ok_or_else(|| down(format!("no complete reply from Slurm's commands: {}", last_line(&stderr))))
    }

    /// Repeats a script whose session sshd refuses, because it has not run then.
    async fn send_in_session(
        &self,
        login: &Arc<Login>,
        script: &str,
        marker: &str,
    ) -> Result<(String, String), AdapterError> {
        login.connect().await?;
        let deadline = Instant::now() + TIMEOUT;

        loop {
            let permit = login.permit().await?;
            let turn = login.turn.read().await;
            let (stdout, stderr) = self.send(script, marker).await?;
            if stdout.contains(marker) || !stderr.contains(SESSION_REFUSED) {
                return Ok((stdout, stderr));
            }
            if Instant::now() >= deadline {
                return Err(down("sshd refuses another session on the connection; see its MaxSessions"));
            }

            drop(turn);
            login.withhold(permit);
            tokio::time::sleep(SESSION_RETRY_PAUSE).await;
        }
    }

    async fn send(&self, script: &str, marker: &str) -> Result<(String, String), AdapterError> {
        let exchanged = tokio::time::timeout(TIMEOUT, exchange(self.command(), self.framed(script, marker))).await;
        let exchanged = exchanged.map_err(|_| down(format!("Slurm's commands took over {} s", TIMEOUT.as_secs())))?;
        exchanged.map_err(|error| down(format!("cannot run Slurm's commands: {error}")))
    }

    fn command(&self) -> Command {
        let mut words = self.sudo.as_deref().map_or_else(Vec::new, |user| vec!["sudo", "-n", "-H", "-u", user]);
        words.push("/bin/sh");
        match &self.login {
            Some(login) => login.session(&words),
            None => {
                let mut command = Command::new(words[0]);
                command.args(&words[1..]).current_dir("/");
                // A plugin's environment has no `HOME`.
                command.envs(own_account().map(|account| ("HOME", account.dir)));
                command
            }
        }
    }

    fn framed(&self, script: &str, marker: &str) -> String {
        let setup = &self.setup;
        format!(
            r#"{{
printf '\n{marker}\n'; printf '\n{marker}\n' >&2
(
{{ :
{setup}
}} >/dev/null
{CLEAN_ENVIRONMENT}
{script}
)
printf '\n{marker} %s\n' $?
}} </dev/null
"#
        )
    }
}

fn unframed(stdout: &str, stderr: &str, marker: &str) -> Option<Output> {
    let start = format!("\n{marker}\n");
    let (_, stdout) = stdout.split_once(&start)?;
    let (stdout, end) = stdout.split_once(&format!("\n{marker} "))?;
    let code = end.split_once('\n')?.0.parse().ok()?;

    let stderr = stderr.split_once(&start).map_or(stderr, |(_, own)| own);
    Some(Output { code, stdout: stdout.to_owned(), stderr: stderr.to_owned() })
}

/// Sends `input` to the command, and returns its standard output and standard error.
async fn exchange(mut command: Command, input: String) -> io::Result<(String, String)> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let (Some(mut stdin), Some(stdout), Some(stderr)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::Error::other("no pipe"));
    };

    let write = async move {
        // If the command has exited, its messages explain more than the broken pipe.
        let _ = stdin.write_all(input.as_bytes()).await;
        Ok::<(), io::Error>(())
    };
    let ((), stdout, stderr, _) = tokio::try_join!(write, read_text(stdout), read_text(stderr), child.wait())?;
    Ok((stdout, stderr))
}

async fn read_text(reader: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut bytes = Vec::new();
    if reader.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await? as u64 == OUTPUT_BYTES_MAX {
        return Err(io::Error::other(format!("they printed more than {OUTPUT_BYTES_MAX} bytes")));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local(setup: &str) -> Shell {
        Shell { login: None, sudo: None, setup: setup.to_owned() }
    }

    #[tokio::test]
    async fn a_script_runs_without_the_profiles_defaults() {
        let shell = local("echo loaded; export SQUEUE_STATES=running KEPT=1 # comment");
        let output = shell.run(r#"cat; printf %s "$SQUEUE_STATES$KEPT"; echo why >&2; exit 3"#).await.unwrap();
        assert_eq!(output, Output { code: 3, stdout: "1".to_owned(), stderr: "why\n".to_owned() });
    }

    #[tokio::test]
    async fn a_script_that_arrives_in_part_does_not_run() {
        let mut script = local("").framed("echo ran", "m");
        script.truncate(script.find("echo ran").unwrap() + "echo ran\n".len());
        assert_eq!(exchange(local("").command(), script).await.unwrap().0, "");
    }

    #[test]
    fn banners_are_skipped_and_a_cut_reply_is_no_reply() {
        let whole = "Welcome!\nm\n1|RUNNING\n\nm 0\n";
        let output = unframed(&format!("{whole}Goodbye"), "quota: 90 %\nm\n", "m").unwrap();
        assert_eq!((output.stdout.as_str(), output.stderr.as_str()), ("1|RUNNING\n", ""));
        for length in 0..whole.len() {
            assert_eq!(unframed(&whole[..length], "", "m"), None, "{length}");
        }
    }
}
