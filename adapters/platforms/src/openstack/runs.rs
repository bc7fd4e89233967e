//! Runs. Each has its own server, which powers off when the run ends and is deleted when the run is removed. The result
//! is stored in the server's metadata as soon as it is known, because the console may lose its output later.

use super::adapter::OpenStackAdapter;
use super::cloud::CloudError;
use super::keystone::Service;
use super::machines::{USER_DATA_BYTES_MAX, unmapped};
use super::nova::{KIND, NovaServer, ServerTag, TAG};
use super::script;
use super::script::ConsoleEnd;
use adapter_contract::contract::{
    AdapterError, LogChunk, LogStream, RunEnd, RunKey, RunRequest, RunState, RunStatus, Usage,
};
use adapter_contract::run_key::{self, name_of};
use adapter_contract::ticket::RunnerTicket;
use cpi::reason::{Reason, ReasonCode};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Value of the `causeway.kind` metadata for runs.
pub(super) const RUN: &str = "run";
/// Metadata key for the [`EndNote`], as JSON.
const END: &str = "causeway.end";
/// Metadata key for the reason code of a stop request.
const STOP: &str = "causeway.stop";
/// Metadata key for the time limit, in ms.
const LIMIT: &str = "causeway.limit_ms";
/// Grace period after the time limit before the adapter powers the server off.
const LIMIT_GRACE: jiff::SignedDuration = jiff::SignedDuration::from_secs(60);
/// Maximum length of a detail, so that the whole result fits Nova's 255-character metadata limit.
const DETAIL_CHARS_MAX: usize = 120;

/// How a run ended, small enough for a server's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct EndNote {
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    exit_code: Option<i32>,
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    reason: Option<ReasonCode>,
    #[serde(rename = "d", default, skip_serializing_if = "String::is_empty")]
    detail: String,
    #[serde(rename = "w", default)]
    wall_ms: u64,
}

impl EndNote {
    fn new(exit_code: Option<i32>, reason: Option<(ReasonCode, &str)>, wall_ms: u64) -> Self {
        let detail = reason.map(|(_, detail)| detail.chars().take(DETAIL_CHARS_MAX).collect()).unwrap_or_default();
        Self { exit_code, reason: reason.map(|(code, _)| code), detail, wall_ms }
    }

    fn end(&self) -> RunEnd {
        let signal = self.exit_code.filter(|code| self.reason == Some(ReasonCode::KilledBySignal) && *code > 128);
        RunEnd {
            exit_code: self.exit_code.filter(|_| signal.is_none()),
            signal: signal.map(|code| code - 128),
            reason: self.reason.map(|code| Reason::new(code, self.detail.clone())),
            usage: Usage { wall_ms: self.wall_ms, ..Usage::default() },
            outputs: Vec::new(),
        }
    }
}

pub(super) fn tag_of(key: RunKey) -> ServerTag {
    ServerTag { tag: format!("causeway-{}", name_of(&key)), lookup: format!("causeway-{}", key.task) }
}

/// Parses the run key from a server's tag. Returns `None` if it is not a Causeway run tag.
pub(super) fn key_of(server: &NovaServer) -> Option<RunKey> {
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
        let (key, tag) = (request.key, tag_of(request.key));
        let _alone = self.locks.hold(&tag.tag).await;
        if let Some(there) = self.run(key).await? {
            return self.settle(key, there).await;
        }
        let flavour = self.flavour_for(&request.pool, &request.class, &request.need).await?;
        // Without `config.volumes`, the runner creates directories on the server's own disk.
        let attached = if self.cloud.config.volumes.is_some() { request.volumes.as_slice() } else { &[] };
        self.needs_cinder(attached.len()).await?;
        let script = match (ticket, &self.cloud.config.runner) {
            (Some(ticket), Some(runner)) => script::runner_data(&tag.tag, runner, ticket, attached),
            (None, None) => script::user_data(&tag.tag, &request),
            _ => {
                return Err(unsupported(
                    "config.runner: must be set if and only if the node provides a runner gateway ticket",
                ));
            }
        };
        let limit_ms = request.max_runtime_ms.saturating_add(ticket.map_or(0, |ticket| ticket.linger_ms));
        let user_data = BASE64.encode(script.as_bytes());
        if user_data.len() > USER_DATA_BYTES_MAX {
            let why =
                format!("command, env: {} bytes as user data, expected at most {USER_DATA_BYTES_MAX}", user_data.len());
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, why));
        }
        let class = self.cloud.config.volumes.as_ref().map_or("", |volumes| &volumes.volume_type);
        let volumes: Vec<Value> = attached
            .iter()
            .map(|volume| json!({ "name": volume.name, "class": class, "size_bytes": volume.size_bytes }))
            .collect();
        let source = json!({
            "tag": tag.tag, "lookup": tag.lookup, "site": self.cloud.site, "kind": RUN, "pool": request.pool,
            "flavour": flavour.id,
            "image": self.image(None).await?,
            "network": self.network().await?,
            "zone": self.cloud.config.availability_zone,
            "user_data_base64": user_data,
            "limit_ms": limit_ms.to_string(),
            "volumes": volumes,
        });
        let server = self.make(&tag, &source).await?;
        if server.status == "ERROR" {
            // No host or no quota. Nothing ran, so reject the submission and delete the server.
            let reason = server.reason(&self.cloud);
            self.delete_server(&server).await?;
            return Err(AdapterError { retryable: reason.code.is_retryable(), reason });
        }
        self.settle(key, server).await
    }

    /// The server of a run.
    async fn run(&self, key: RunKey) -> Result<Option<NovaServer>, AdapterError> {
        let there = self.cloud.server_with(&tag_of(key)).await.map_err(|error| self.cloud.refusal(&error))?;
        Ok(there.filter(|server| server.metadata.get(KIND).is_some_and(|kind| kind == RUN)))
    }

    async fn known(&self, key: RunKey) -> Result<NovaServer, AdapterError> {
        let lost = || AdapterError::fatal(ReasonCode::RunLost, format!("run {} {} not found", key.task, key.fence));
        self.run(key).await?.ok_or_else(lost)
    }

    async fn delete_server(&self, server: &NovaServer) -> Result<(), AdapterError> {
        let path = format!("/servers/{}", server.id);
        self.cloud.delete(Service::Compute, &path).await.map_err(|error| self.cloud.refusal(&error))
    }

    pub(super) async fn run_status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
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
    pub(super) async fn settle(&self, key: RunKey, server: NovaServer) -> Result<RunStatus, AdapterError> {
        let state = match server.states(&self.cloud).map_err(unmapped)?.run.as_str() {
            "ended" => RunState::Ended(self.ending(&server).await?),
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
        self.events.observe(key, &state);
        Ok(RunStatus { key, state })
    }

    async fn over_time(&self, server: &NovaServer) -> Result<bool, AdapterError> {
        let limit = server.metadata.get(LIMIT).and_then(|limit| limit.parse::<i64>().ok());
        let Some(limit) = limit else { return Ok(false) };
        let until = jiff::SignedDuration::from_millis(limit).saturating_add(LIMIT_GRACE);
        if server.status != "ACTIVE" || jiff::Timestamp::now().duration_since(server.began()) < until {
            return Ok(false);
        }
        self.note(server, STOP, ReasonCode::TimeLimit.code()).await?;
        Ok(true)
    }

    async fn note(&self, server: &NovaServer, name: &str, value: &str) -> Result<(), AdapterError> {
        self.cloud.note(&server.id, name, value).await.map_err(|error| self.cloud.refusal(&error))
    }

    async fn switch_off(&self, server: &NovaServer) -> Result<(), AdapterError> {
        match self.cloud.act(&server.id, &json!({ "os-stop": null })).await {
            Ok(_) => Ok(()),
            // The server is busy or gone. The next status query retries.
            Err(error) if error.is_status(409) || error.is_status(404) => Ok(()),
            Err(error) => Err(self.cloud.refusal(&error)),
        }
    }

    /// The result of a run whose server is off or in error. Computed once, then read from the metadata.
    async fn ending(&self, server: &NovaServer) -> Result<RunEnd, AdapterError> {
        let noted =
            |server: &NovaServer| server.metadata.get(END).and_then(|text| serde_json::from_str::<EndNote>(text).ok());
        if let Some(note) = noted(server) {
            return Ok(note.end());
        }
        let _alone = self.locks.hold(&format!("end {}", server.id)).await;
        // Another call may have recorded it in the meantime.
        let now = self.cloud.server(&server.id).await.map_err(|error| self.cloud.refusal(&error))?;
        let server = now.as_ref().unwrap_or(server);
        if let Some(note) = noted(server) {
            return Ok(note.end());
        }
        let note = self.conclude(server).await?;
        // Nova rejects metadata for a server in error, but its fault yields the same result every time.
        if server.status != "ERROR" {
            let text = serde_json::to_string(&note).expect("plain data");
            self.note(server, END, &text).await?;
        }
        Ok(note.end())
    }

    async fn conclude(&self, server: &NovaServer) -> Result<EndNote, AdapterError> {
        let stopped =
            server.metadata.get(STOP).and_then(|code| ReasonCode::ALL.iter().find(|known| known.code() == code));
        let wall = jiff::Timestamp::now().duration_since(server.began()).as_millis();
        let wall_ms = if server.status == "ERROR" { 0 } else { u64::try_from(wall).unwrap_or(0) };
        // A server without a host never ran.
        let console = if server.status == "ERROR" && server.host.is_none() {
            String::new()
        } else {
            match self.cloud.console(&server.id).await {
                Ok(console) => console,
                // Some drivers have no console for a powered-off server.
                Err(CloudError::Refused { status: 404 | 409 | 501, .. }) => String::new(),
                Err(error) => return Err(self.cloud.refusal(&error)),
            }
        };
        let tag = server.metadata.get(TAG).map(String::as_str).unwrap_or_default();
        let console_end = script::read_console(tag, &console).and_then(|(_, end)| end);
        Ok(match (console_end, stopped) {
            (Some(ConsoleEnd { exit_code: 0, usage, .. }), _) => EndNote::new(Some(0), None, usage.wall_ms),
            (console_end, Some(code)) => {
                let wall_ms = console_end.map_or(wall_ms, |end| end.usage.wall_ms);
                EndNote::new(None, Some((*code, "the server was powered off")), wall_ms)
            }
            (Some(end), None) if end.timed_out => {
                EndNote::new(None, Some((ReasonCode::TimeLimit, "")), end.usage.wall_ms)
            }
            (Some(end), None) => {
                let (code, detail) = match end.exit_code {
                    126 | 127 => (ReasonCode::StartFailed, format!("exit code {}", end.exit_code)),
                    code if code > 128 => (ReasonCode::KilledBySignal, format!("signal {}", code - 128)),
                    code => (ReasonCode::ExitNonzero, format!("exit code {code}")),
                };
                EndNote::new(Some(end.exit_code), Some((code, &detail)), end.usage.wall_ms)
            }
            (None, None) if server.status == "ERROR" => {
                let reason = server.reason(&self.cloud);
                EndNote::new(None, Some((reason.code, &reason.detail)), wall_ms)
            }
            (None, None) => {
                let why = "unknown ending: the server is off, and neither a runner nor the console reported a result";
                EndNote::new(None, Some((ReasonCode::RunLost, why)), wall_ms)
            }
        })
    }

    /// The status of every run known to belong to this node.
    pub(super) async fn list_runs(&self) -> Result<Vec<RunStatus>, AdapterError> {
        // Take the snapshot first: runs reported during the request may be missing from the list.
        let known = self.events.known();
        let refusal = |error: CloudError| self.cloud.refusal(&error);
        let servers = self.cloud.servers_of_kind(RUN, &self.cloud.site).await.map_err(refusal)?;
        let mut runs = Vec::new();
        let mut keys = std::collections::BTreeSet::new();
        for server in servers {
            let Some(key) = key_of(&server) else { continue };
            if keys.insert(key) {
                runs.extend(self.settle_if_there(key, server).await?);
            }
        }
        // Servers with the shared site tag are polled too if this node has queried them, but they are not listed.
        if let Some(shared) = self.cloud.shared
            && !known.is_subset(&keys)
        {
            for server in self.cloud.servers_of_kind(RUN, shared).await.map_err(refusal)? {
                let Some(key) = key_of(&server).filter(|key| known.contains(key)) else { continue };
                if keys.insert(key) {
                    self.settle_if_there(key, server).await?;
                }
            }
        }
        // Forget runs whose servers were deleted externally or during the previous poll.
        for key in known.into_iter().filter(|key| !keys.contains(key)) {
            self.events.forget(key);
        }
        Ok(runs)
    }

    pub(super) async fn read_log(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        let server = self.known(key).await?;
        let ended = server.states(&self.cloud).map_err(unmapped)?.run == "ended";
        // The console has only one stream.
        if stream == LogStream::Stderr {
            return Ok(LogChunk { offset, bytes: Vec::new(), end: ended });
        }
        let console = match self.cloud.console(&server.id).await {
            Ok(console) => console,
            Err(error) if error.is_status(404) || error.is_status(409) => String::new(),
            Err(error) => return Err(self.cloud.refusal(&error)),
        };
        let output = script::read_console(&tag_of(key).tag, &console).map(|(output, _)| output).unwrap_or_default();
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(output.len());
        let to = from.saturating_add(bytes_max).min(output.len());
        Ok(LogChunk { offset, bytes: output.as_bytes()[from..to].to_vec(), end: ended && to == output.len() })
    }

    pub(super) async fn cancel_run(&self, key: RunKey) -> Result<(), AdapterError> {
        // Wait for an in-flight submission of the same key.
        let _alone = self.locks.hold(&tag_of(key).tag).await;
        let Some(mut server) = self.run(key).await? else { return Ok(()) };
        if server.states(&self.cloud).map_err(unmapped)?.run == "ended" || server.metadata.contains_key(STOP) {
            return self.settle(key, server).await.map(drop);
        }
        // Nova rejects metadata while a server is building.
        server = self.made(server).await?;
        if server.status == "BUILD" {
            let why = "the server is still building; retry the cancellation";
            return Err(AdapterError::passing(ReasonCode::Busy, why));
        }
        if server.states(&self.cloud).map_err(unmapped)?.run == "ended" {
            return self.settle(key, server).await.map(drop);
        }
        self.note(&server, STOP, ReasonCode::Cancelled.code()).await?;
        server.metadata.insert(STOP.to_owned(), ReasonCode::Cancelled.code().to_owned());
        self.settle(key, server).await.map(drop)
    }

    pub(super) async fn remove_run(&self, key: RunKey) -> Result<(), AdapterError> {
        let _alone = self.locks.hold(&tag_of(key).tag).await;
        let Some(server) = self.run(key).await? else { return Ok(()) };
        // A runner reports the result before its server powers off.
        if self.cloud.config.runner.is_none() && server.states(&self.cloud).map_err(unmapped)?.run != "ended" {
            return Err(AdapterError::fatal(ReasonCode::Internal, "cannot remove a run that has not ended"));
        }
        self.delete_server(&server).await?;
        // The key may be reused immediately, so wait until Nova shows the server as deleted or being deleted.
        self.until_gone(&server.id).await?;
        self.events.forget(key);
        Ok(())
    }
}

fn is_variable(name: &str) -> bool {
    let mut chars = name.chars();
    chars.next().is_some_and(|first| first.is_ascii_alphabetic() || first == '_')
        && chars.all(|c| c.is_ascii_alphanumeric() || c == '_')
}
