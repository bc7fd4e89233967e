//! Runs. Each has its own server, which powers off when the run ends and is deleted when the run is removed.

mod cache;
mod console;
mod ending;
mod script;
#[cfg(test)]
mod tests;

pub(super) use cache::RunCache;

use super::adapter::OpenStackAdapter;
use super::create::NewServer;
use super::firewall::Ingress;
use super::nova::{KIND, NovaServer, ServerTag, TAG};
use super::sizing::Disk;
use adapter_contract::attach::{AttachError, Refusal};
use adapter_contract::contract::{
    AdapterError, LogChunk, LogStream, RunKey, RunRequest, RunState, RunStatus, without_program,
};
use adapter_contract::resources::VolumeNeed;
use adapter_contract::run_key::{self, name_of};
use adapter_contract::ticket::RunnerTicket;
use cpi::reason::{Reason, ReasonCode};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use std::collections::BTreeSet;

/// Value of the `causeway.kind` metadata for runs.
pub(super) const RUN: &str = "run";
/// Metadata key for the reason code of a stop request.
const STOP: &str = "causeway.stop";
/// Metadata key for the time limit, in ms.
const LIMIT: &str = "causeway.limit_ms";
/// How long after the time limit the adapter powers the server off. Includes the time that the server takes to boot.
const LIMIT_GRACE: SignedDuration = SignedDuration::from_mins(5);
/// A cancellation waits for a server to be built until the server is this old, and then deletes it.
const BUILD_WAIT: SignedDuration = SignedDuration::from_mins(1);
/// The most notes on single runs in the adapter's health.
const NOTES_MAX: usize = 5;

/// The result of polling all runs.
#[derive(Default)]
pub(super) struct Poll {
    pub(super) runs: Vec<RunStatus>,
    /// Why runs could not be checked. They are listed with their last known state.
    pub(super) notes: Vec<String>,
}

fn tag_of(key: RunKey) -> ServerTag {
    ServerTag { tag: format!("causeway-{}", name_of(&key)), lookup: format!("causeway-{}", key.task) }
}

/// Parses the run key from a server's tag. Returns `None` if it is not a Causeway run tag.
fn key_of(server: &NovaServer) -> Option<RunKey> {
    run_key::key_of(server.metadata.get(TAG)?.strip_prefix("causeway-")?)
}

impl OpenStackAdapter {
    /// Starts a run. The runner reports its result if there is a `ticket`; otherwise the console does.
    pub(super) async fn submit_run(
        &self,
        request: RunRequest,
        ticket: Option<&RunnerTicket>,
    ) -> Result<RunStatus, AdapterError> {
        let unsupported = |why: &str| AdapterError::fatal(ReasonCode::BackendUnsupported, why);
        if request.image.is_some() {
            return Err(unsupported("image: container images are not supported; servers boot from the cloud's images"));
        }
        if request.command.first().is_none_or(String::is_empty) {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
        }
        if let Some(name) = request.env.keys().find(|name| !is_variable(name)) {
            let why = format!("env: {name:?}: expected letters, digits and underscores");
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, why));
        }
        let files = !request.inputs.is_empty() || request.outputs.iter().any(|output| !output.optional);
        if files && ticket.is_none() {
            return Err(unsupported("inputs, outputs: file transfer needs a runner; set config.runner"));
        }
        let config = &self.cloud.config;
        let runner = match (ticket, &config.runner) {
            (Some(ticket), Some(runner)) => Some((ticket, runner)),
            (None, None) => None,
            _ => {
                return Err(unsupported(
                    "config.runner: must be set if and only if the node provides a runner gateway ticket",
                ));
            }
        };
        let (key, tag) = (request.key, tag_of(request.key));
        let _alone = self.locks.hold(&tag.tag).await;
        if let Some(state) = self.runs.abandoned(key) {
            return Ok(RunStatus { key, state });
        }
        if let Some(there) = self.cloud.existing(&tag).await.map_err(self.refused())? {
            return self.settle(key, there).await;
        }
        // Without `config.volumes`, the runner creates directories on the server's own disk.
        let attached = if config.volumes.is_some() { request.volumes.as_slice() } else { &[] };
        let class = config.volumes.as_ref().map(|volumes| volumes.volume_type.clone()).unwrap_or_default();
        let volumes = attached
            .iter()
            .map(|volume| VolumeNeed { name: volume.name.clone(), class: class.clone(), size_bytes: volume.size_bytes })
            .collect();
        let new = NewServer {
            ingress: Ingress::Nobody,
            tag: &tag,
            kind: RUN,
            pool: &request.pool,
            class: &request.class,
            need: request.need,
            image: None,
            volumes,
            limit_ms: Some(request.max_runtime_ms.saturating_add(ticket.map_or(0, |ticket| ticket.linger_ms))),
        };
        let user_data = |disk: Disk| {
            let folder = if disk == Disk::Ephemeral { &config.ephemeral_dir } else { &config.run_dir };
            match runner {
                Some((ticket, runner)) => {
                    script::with_runner(&tag.tag, folder, runner, ticket.variables_for(&request), attached)
                }
                None => script::with_console(&tag.tag, folder, &request),
            }
        };
        let server = self.create(new, user_data).await?;
        if server.status == "ERROR" {
            // No host or no quota. Nothing ran, so reject the submission and delete the server.
            let reason = server.reason(&self.cloud);
            self.cloud.delete_server(&server.id).await.map_err(self.refused())?;
            self.forget(key);
            return Err(AdapterError { retryable: reason.code.is_retryable(), reason });
        }
        self.settle(key, server).await
    }

    /// The server of a run.
    async fn run(&self, key: RunKey) -> Result<Option<NovaServer>, AdapterError> {
        let there = self.cloud.server_with(&tag_of(key)).await.map_err(self.refused())?;
        Ok(there.filter(|server| server.metadata.get(KIND).is_some_and(|kind| kind == RUN)))
    }

    fn forget(&self, key: RunKey) {
        self.runs.forget(key);
        self.cloud.forget(&tag_of(key));
    }

    /// Why a run's server is not running yet, in Nova's words.
    pub(super) async fn why_waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        let Some(server) = self.run(key).await? else { return Ok(None) };
        Ok(match server.status.as_str() {
            "BUILD" => {
                let step = server.task_state.as_deref().unwrap_or("scheduling");
                Some(Reason::new(ReasonCode::Queued, format!("Nova is building server {}: {step}", server.id)))
            }
            // The plugin host discards this once the runner has connected.
            "ACTIVE" if self.cloud.config.runner.is_some() => {
                let why = format!(
                    "server {} is on, and its runner has not connected yet; the image needs cloud-init and a route to \
                     the runner gateway",
                    server.id
                );
                Some(Reason::new(ReasonCode::Queued, why))
            }
            "ERROR" if server.launched_at.is_none() => Some(server.reason(&self.cloud)),
            _ => None,
        })
    }

    pub(super) async fn run_status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        if let Some(state) = self.runs.abandoned(key) {
            return Ok(Some(RunStatus { key, state }));
        }
        match self.run(key).await? {
            Some(server) => self.settle_if_there(key, server).await,
            None => Ok(None),
        }
    }

    /// Like [`Self::settle`], but returns `None` if the server has been deleted since it was looked up.
    async fn settle_if_there(&self, key: RunKey, server: NovaServer) -> Result<Option<RunStatus>, AdapterError> {
        match self.settle(key, server).await {
            Ok(status) => Ok(Some(status)),
            Err(error) if error.reason.code == ReasonCode::RunLost => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns a run's status and completes pending work: a cancellation not yet carried out, an exceeded time limit or
    /// an unrecorded result. Every status query does this, so any live process can finish the work.
    async fn settle(&self, key: RunKey, server: NovaServer) -> Result<RunStatus, AdapterError> {
        let state = match server.states(&self.cloud)?.run.as_str() {
            "ended" => RunState::Ended(self.ending(key, &server).await?),
            now => {
                let stop = server.metadata.contains_key(STOP) || self.over_time(&server).await?;
                if stop && server.status != "BUILD" && server.task_state.is_none() {
                    self.switch_off(&server).await?;
                }
                match now {
                    "frozen" => RunState::Frozen,
                    "starting" => RunState::Starting,
                    _ => RunState::Running,
                }
            }
        };
        self.runs.observe(key, &server.id, &state);
        Ok(RunStatus { key, state })
    }

    /// Raises the limit after which a run's server is switched off. Idempotent.
    pub(super) async fn raise_limit(&self, key: RunKey, limit_ms: u64) -> Result<(), AttachError> {
        let server = self.run(key).await?.filter(|server| !server.metadata.contains_key(STOP));
        let server = server.ok_or_else(|| Refusal::NotRunning.because("the run has ended"))?;

        if server.number(LIMIT).is_some_and(|old_ms| limit_ms > old_ms) {
            self.set_metadata(&server, LIMIT, &limit_ms.to_string()).await?;
        }
        Ok(())
    }

    async fn over_time(&self, server: &NovaServer) -> Result<bool, AdapterError> {
        let limit = server.metadata.get(LIMIT).and_then(|limit| limit.parse::<i64>().ok());
        let Some(limit) = limit else { return Ok(false) };
        let until = SignedDuration::from_millis(limit).saturating_add(LIMIT_GRACE);
        if server.status != "ACTIVE" || Timestamp::now().duration_since(server.began()) < until {
            return Ok(false);
        }
        self.set_metadata(server, STOP, ReasonCode::TimeLimit.code()).await?;
        Ok(true)
    }

    async fn set_metadata(&self, server: &NovaServer, name: &str, value: &str) -> Result<(), AdapterError> {
        self.cloud.set_metadata(&server.id, name, value).await.map_err(self.refused())
    }

    async fn switch_off(&self, server: &NovaServer) -> Result<(), AdapterError> {
        match self.cloud.act(&server.id, &json!({ "os-stop": null })).await {
            Ok(_) => Ok(()),
            // The server is busy or gone. The next status query retries.
            Err(error) if error.is_status(409) || error.is_status(404) => Ok(()),
            Err(error) => Err(self.cloud.refusal(&error)),
        }
    }

    /// The status of every run known to belong to this node. One server's error does not affect the others.
    pub(super) async fn poll_runs(&self) -> Result<Poll, AdapterError> {
        // Take the snapshot first: runs reported during the request may be missing from the list.
        let known = self.runs.keys();
        let mut servers = self.cloud.servers_of_kind(RUN, &self.cloud.site).await.map_err(self.refused())?;
        let own: BTreeSet<RunKey> = servers.iter().filter_map(key_of).collect();
        // Servers with the shared site tag are polled too if this node has queried them, but they are not listed.
        if let Some(shared) = self.cloud.shared
            && !known.is_subset(&own)
        {
            let more = self.cloud.servers_of_kind(RUN, shared).await.map_err(self.refused())?;
            servers.extend(more.into_iter().filter(|server| key_of(server).is_some_and(|key| known.contains(&key))));
        }
        servers.sort_by_key(|server| server.created);
        let (mut poll, mut seen) = (Poll::default(), BTreeSet::new());
        for server in servers {
            let Some(key) = key_of(&server).filter(|key| seen.insert(*key)) else { continue };
            self.cloud.remember(&server);
            let status = self.settle_if_there(key, server).await;
            if own.contains(&key) {
                self.add_to_poll(&mut poll, key, status);
            }
        }
        // The list omits deleted servers, but also those of a cell that is down.
        for key in known.difference(&seen).copied() {
            match self.run_status(key).await {
                Ok(None) => self.runs.forget(key),
                status => self.add_to_poll(&mut poll, key, status),
            }
        }
        Ok(poll)
    }

    fn add_to_poll(&self, poll: &mut Poll, key: RunKey, status: Result<Option<RunStatus>, AdapterError>) {
        match status {
            Ok(status) => poll.runs.extend(status),
            Err(error) => {
                if poll.notes.len() < NOTES_MAX {
                    poll.notes.push(format!("cannot check run {}: {}", name_of(&key), error.reason.detail));
                }
                poll.runs.push(RunStatus { key, state: self.runs.state(key).unwrap_or(RunState::Running) });
            }
        }
    }

    pub(super) async fn read_log(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        if self.runs.abandoned(key).is_some() {
            return Ok(LogChunk { offset, bytes: Vec::new(), end: true });
        }
        let lost = || AdapterError::fatal(ReasonCode::RunLost, format!("run {} {} not found", key.task, key.fence));
        let server = self.run(key).await?.ok_or_else(lost)?;
        let ended = server.states(&self.cloud)?.run == "ended";
        // The console has only one stream.
        if stream == LogStream::Stderr {
            return Ok(LogChunk { offset, bytes: Vec::new(), end: ended });
        }
        let text = self.cloud.console(&server.id).await.map_err(self.refused())?;
        let chunk = console::log(&tag_of(key).tag, &text, offset, bytes_max);
        Ok(LogChunk { end: ended && chunk.end, ..chunk })
    }

    pub(super) async fn cancel_run(&self, key: RunKey) -> Result<(), AdapterError> {
        // Wait for an in-flight submission of the same key.
        let _alone = self.locks.hold(&tag_of(key).tag).await;
        let Some(mut server) = self.run(key).await? else { return Ok(()) };
        if server.states(&self.cloud)?.run == "ended" || server.metadata.contains_key(STOP) {
            return self.settle(key, server).await.map(drop);
        }
        // Nova rejects metadata while a server is building.
        if server.status == "BUILD" && Timestamp::now().duration_since(server.created) > BUILD_WAIT {
            self.cloud.delete_server(&server.id).await.map_err(self.refused())?;
            let reason = Reason::new(ReasonCode::Cancelled, "the server was deleted before Nova had built it");
            self.runs.abandon(key, &server.id, without_program(reason));
            return Ok(());
        }
        (server, _) = self.until(server, |server| server.status != "BUILD").await?;
        if server.status == "BUILD" {
            let why = "the server is still building; retry the cancellation";
            return Err(AdapterError::passing(ReasonCode::Busy, why));
        }
        if server.states(&self.cloud)?.run == "ended" {
            return self.settle(key, server).await.map(drop);
        }
        self.set_metadata(&server, STOP, ReasonCode::Cancelled.code()).await?;
        server.metadata.insert(STOP.to_owned(), ReasonCode::Cancelled.code().to_owned());
        self.settle(key, server).await.map(drop)
    }

    pub(super) async fn remove_run(&self, key: RunKey) -> Result<(), AdapterError> {
        let _alone = self.locks.hold(&tag_of(key).tag).await;
        let Some(server) = self.run(key).await? else {
            self.cloud.purge(&tag_of(key)).await.map_err(self.refused())?;
            self.forget(key);
            return Ok(());
        };
        // A runner reports the result before its server powers off.
        if self.cloud.config.runner.is_none() && server.states(&self.cloud)?.run != "ended" {
            return Err(AdapterError::fatal(ReasonCode::Internal, "cannot remove a run that has not ended"));
        }
        self.cloud.delete_server(&server.id).await.map_err(self.refused())?;
        // The key may be reused immediately, so wait until Nova shows the server as deleted or being deleted.
        self.until_gone(&server.id).await?;
        self.forget(key);
        Ok(())
    }
}

fn is_variable(name: &str) -> bool {
    let mut chars = name.chars();
    chars.next().is_some_and(|first| first.is_ascii_alphabetic() || first == '_')
        && chars.all(|c| c.is_ascii_alphanumeric() || c == '_')
}
