//! Connects to the entry server of a run, or asks its supervisor for more time.

use super::folder::{self, Control};
use super::known::Runs;
use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::contract::{RunKey, RunState};
use std::io::ErrorKind;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::time::Instant;

/// A supervisor whose run is ending does not confirm an extension.
const EXTEND_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Runs {
    pub(super) async fn attach(&self, key: RunKey, target: Target) -> Result<RunStream, AttachError> {
        let name = folder::name_of(&key);
        let state = match self.state_of(&name) {
            Some(RunState::Running) => None,
            Some(RunState::Starting) => Some("has not started yet"),
            Some(RunState::Frozen) => Some("is frozen, because its lease has lapsed"),
            Some(RunState::Ended(_)) | None => Some("has ended"),
        };
        if let Some(state) = state {
            return Err(Refusal::NotRunning.because(format!("the run {state}")));
        }
        if let Target::TimeLimit { limit_ms } = target {
            self.extend(&name, limit_ms).await?;
            return Ok(Box::new(tokio::io::empty()));
        }

        let path = self.wait_for_socket(&name, folder::ENTRY).await;
        let run = self.folder(&name);
        let socket = UnixStream::connect(path).await.map_err(|error| match error.kind() {
            ErrorKind::NotFound if !run.is_supervised() => Refusal::NotRunning.because("the run has ended"),
            // On a busy machine, the supervisor may not have bound its sockets yet. A very short run never gets them.
            ErrorKind::NotFound if !run.path(folder::CONTROL).exists() => {
                Refusal::NotRunning.because("the run is still starting, or is already ending; try again")
            }
            ErrorKind::NotFound => Refusal::Unsupported.because("the run has no process causeway-entry"),
            ErrorKind::ConnectionRefused => {
                Refusal::NotRunning.because("the run is ending, or its process causeway-entry was killed")
            }
            _ => AttachError::from(error),
        })?;
        adapter_stream::handshake::request(Box::new(socket), &target).await
    }

    async fn extend(&self, name: &str, limit_ms: u64) -> Result<(), AttachError> {
        self.send(name, Control::Extend { limit_ms }).await?;

        let path = format!("/proc/self/fd/{}/{name}/{}", self.runs_dir.as_raw_fd(), folder::TIME_LIMIT);
        let deadline = Instant::now() + EXTEND_TIMEOUT;
        while !folder::read_json::<u64>(Path::new(&path)).is_ok_and(|confirmed_ms| confirmed_ms >= limit_ms) {
            if Instant::now() >= deadline {
                return Err(Refusal::Unsupported.because("the run is ending"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
