//! Handles one runner's connection to the gateway, from Hello to the end of the stream.

use crate::checkpoints::{self, Draft};
use crate::gang::Gathering;
use crate::inner::{Attachment, Inner};
use crate::record::{GatewayFolder, GatewayRecord, append, length};
use crate::{PIECE_BYTES_MAX, RUN_PROTOCOL, is_token, proto};
use adapter_contract::contract::{OutputFound, RunEnd, RunKey, RunRequest, RunState, Usage, chips, without_program};
use adapter_contract::job::RunSecrets;
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use adapter_files::log::{self, Part};
use adapter_files::outputs::{archive_name, is_result_of};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use futures::stream::BoxStream;
use proto::desk_says::Says as ToRunner;
use proto::runner_says::Says as FromRunner;
use sha2::Digest as _;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status, Streaming};

/// Timeout for Hello after a stream opens.
const HELLO_WITHIN: Duration = Duration::from_secs(10);
/// Interval between Wait messages to a rank that waits for others. The runner times out after 15 s.
const WAIT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a runner waits for a restarted node to supply the secrets again.
const SECRETS_WITHIN: Duration = Duration::from_secs(300);
/// Capacity of the outgoing message queue.
const QUEUE: usize = 8;
/// The longest name of a runner's instance.
const INSTANCE_BYTES_MAX: usize = 64;

/// The gRPC service.
pub(super) struct GatewayService(pub Arc<Inner>);

type Sender = mpsc::Sender<Result<proto::DeskSays, Status>>;

fn to_message(message: ToRunner) -> Result<proto::DeskSays, Status> {
    Ok(proto::DeskSays { says: Some(message) })
}

#[tonic::async_trait]
impl proto::run_desk_server::RunDesk for GatewayService {
    type AttendStream = BoxStream<'static, Result<proto::DeskSays, Status>>;

    async fn attend(
        &self,
        request: Request<Streaming<proto::RunnerSays>>,
    ) -> Result<Response<Self::AttendStream>, Status> {
        let given =
            request.metadata().get("authorization").and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let given = given.ok_or_else(|| Status::unauthenticated("expected a bearer token"))?.to_owned();
        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(HELLO_WITHIN, inbound.message())
            .await
            .map_err(|_| Status::deadline_exceeded("expected Hello within 10 s"))??;
        let Some(FromRunner::Hello(hello)) = first.and_then(|first| first.says) else {
            return Err(Status::invalid_argument("expected Hello first"));
        };
        // An unknown run and a wrong token get the same response.
        if !is_token(&self.0.secret, &hello.run, &given) {
            return Err(Status::unauthenticated("the token is not for this run"));
        }
        if hello.protocol != RUN_PROTOCOL {
            return Err(Status::failed_precondition(format!("protocol {}: expected {RUN_PROTOCOL}", hello.protocol)));
        }
        let key = key_of(&hello.run).ok_or_else(|| Status::invalid_argument("run: expected TASK-FENCE"))?;
        if hello.instance.is_empty() || hello.instance.len() > INSTANCE_BYTES_MAX {
            return Err(Status::invalid_argument("instance: expected 1 to 64 bytes"));
        }
        static CONNECTIONS: AtomicU64 = AtomicU64::new(1);
        let number = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = mpsc::channel(QUEUE);
        match self.0.attach(&key, &hello, number) {
            Ok(attendance) => {
                let connection = Connection { gateway: Arc::clone(&self.0), key, number, sender, hello };
                tokio::spawn(connection.serve(inbound, attendance));
            }
            Err(why) => {
                let _ = sender.try_send(to_message(ToRunner::NotWanted(proto::NotWanted { why: why.to_owned() })));
            }
        }
        let outbound = futures::stream::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|message| (message, receiver))
        });
        Ok(Response::new(Box::pin(outbound)))
    }
}

struct Connection {
    gateway: Arc<Inner>,
    key: RunKey,
    number: u64,
    sender: Sender,
    /// The runner's identity and supported features.
    hello: proto::Hello,
}

impl Connection {
    async fn serve(self, inbound: Streaming<proto::RunnerSays>, attendance: Attachment) {
        let stop = self.gateway.stop.clone();
        let why = tokio::select! {
            ended = self.exchange(inbound, attendance) => ended.err(),
            () = stop.cancelled() => Some(Status::unavailable("the node is shutting down")),
            () = self.sender.closed() => None,
        };
        if let Some(status) = why {
            tracing::debug!(run = %self.key.task, status = status.message(), "closing runner connection");
            let _ = self.sender.try_send(Err(status));
        }
        self.gateway.detach(&self.key, self.number);
    }

    async fn send(&self, message: ToRunner) -> Result<(), Status> {
        self.sender.send(to_message(message)).await.map_err(|_| Status::cancelled("the runner is gone"))
    }

    async fn exchange(
        &self,
        mut inbound: Streaming<proto::RunnerSays>,
        mut attendance: Attachment,
    ) -> Result<(), Status> {
        if !attendance.bound {
            // Persist the binding before sending the order, so that no other runner gets the command after a restart.
            let (gateway, key, hello) = (Arc::clone(&self.gateway), self.key, self.hello.clone());
            let bound = tokio::task::spawn_blocking(move || gateway.bind(&key, &hello)).await;
            bound.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| self.disk(&error))?;
        }
        let mut record = self.gateway.folder(&self.key).record().map_err(|error| self.disk(&error))?;
        let ranks = record.request.ranks;
        let lacks = [
            ("volumes", !self.hello.volumes && !record.request.volumes.is_empty()),
            ("ranks", !self.hello.ranks && ranks > 1),
        ];
        let features = record.features().without(JobFeatures(self.hello.job_features)).names();
        if let Some(what) = lacks.iter().find(|(_, lacks)| *lacks).map(|(what, _)| what).or(features.first()) {
            let why = format!("the job's causeway-runner is a release without {what}: install the node's release");
            self.settle(Reason::new(ReasonCode::BackendUnsupported, why.clone())).await?;
            return self.send(ToRunner::NotWanted(proto::NotWanted { why })).await;
        }
        if ranks > 1 {
            let Some(address) = self.gather(ranks, &mut attendance).await? else {
                let why = "the run ended before all its ranks connected".to_owned();
                return self.send(ToRunner::NotWanted(proto::NotWanted { why })).await;
            };
            self.number(&mut record.request, address);
        }
        if self.hello.rank > 0 {
            (record.options.uploads, record.options.checkpoint) = (Vec::new(), None);
        }
        if record.has_secrets && !self.hello.has_order {
            let Some(secrets) = self.secrets(&mut attendance).await? else {
                let why = "the run ended before its secrets were available".to_owned();
                return self.send(ToRunner::NotWanted(proto::NotWanted { why })).await;
            };
            record.options.secrets = secrets;
        }
        let folder = self.folder();
        let outputs_kept = (0..record.request.outputs.len()).map(|index| length(&folder.output(index))).collect();
        let [stdout_kept, stderr_kept, index_kept] = Part::ALL.map(|part| log::length(&folder.log(part)).unwrap_or(0));
        self.send(ToRunner::Welcome(proto::Welcome {
            order: Some(self.order(&record)),
            stdout_kept,
            stderr_kept,
            index_kept: Some(index_kept),
            outputs_kept,
            checkpoint_kept: checkpoints::latest(&folder).map_or(0, |found| found.sequence),
            lease_ttl_ms: attendance.lease_ttl_ms,
        }))
        .await?;
        // Deliver any cancellation that arrived before this connection.
        attendance.control.mark_changed();
        let (mut forwarded, mut draft) = (Forwarded::default(), None);
        loop {
            tokio::select! {
                changed = attendance.control.changed() => {
                    if changed.is_err() {
                        return self.send(ToRunner::NotWanted(proto::NotWanted { why: "the run is removed".to_owned() })).await;
                    }
                    if self.forward_controls(&mut forwarded).await? {
                        return Ok(());
                    }
                }
                message = inbound.message() => match message?.and_then(|message| message.says) {
                    Some(FromRunner::Input(wanted)) => self.give_input(&record, &wanted).await?,
                    // Only rank 0 determines the run's state.
                    Some(FromRunner::Running(_) | FromRunner::Frozen(_)) if self.hello.rank > 0 => {}
                    Some(FromRunner::Running(_)) => self.gateway.set(&self.key, RunState::Running),
                    Some(FromRunner::Frozen(_)) => self.gateway.set(&self.key, RunState::Frozen),
                    Some(FromRunner::Log(piece)) => self.keep_log(&piece)?,
                    Some(FromRunner::Output(piece)) => match self.keep_output(&record, &piece) {
                        Err(status) if status.code() == Code::ResourceExhausted => return self.refuse_outputs().await,
                        kept => kept?,
                    },
                    Some(FromRunner::Checkpoint(piece)) => draft = Some(self.extend_checkpoint(draft.take(), &piece)?),
                    Some(FromRunner::CheckpointEnd(end)) => self.keep_checkpoint(draft.take(), end).await?,
                    Some(FromRunner::Progress(progress)) => self.keep_progress(&progress.text),
                    Some(FromRunner::End(end)) => {
                        self.keep_end(&record, end).await?;
                        return self.send(ToRunner::EndKept(proto::EndKept {})).await;
                    }
                    Some(FromRunner::Hello(_)) => return Err(Status::invalid_argument("a second Hello")),
                    None => return Ok(()),
                },
            }
        }
    }

    fn folder(&self) -> GatewayFolder {
        self.gateway.folder(&self.key).rank(self.hello.rank)
    }

    /// Waits until all ranks have connected. Returns rank 0's address, or `None` if the run has ended.
    async fn gather(&self, ranks: u32, attendance: &mut Attachment) -> Result<Option<String>, Status> {
        loop {
            // Mark before checking, so that any later change ends the wait.
            attendance.control.mark_unchanged();
            match self.gateway.gathering(&self.key) {
                None => return Ok(None),
                Some(Gathering::Begun { address }) => return Ok(Some(address)),
                Some(Gathering::Waits { come, left }) if left.is_zero() => {
                    let why = format!("the platform started only {come} of {ranks} ranks in time");
                    self.settle(Reason::new(ReasonCode::NoCapacityNow, why)).await?;
                }
                Some(Gathering::Waits { left, .. }) => {
                    self.send(ToRunner::Wait(proto::Wait {})).await?;
                    // Removing the run closes this channel, and the next iteration finds the run gone.
                    let _ = tokio::time::timeout(left.min(WAIT_INTERVAL), attendance.control.changed()).await;
                }
            }
        }
    }

    /// Waits until the node has supplied the run's secrets. Returns `None` if the run has ended.
    async fn secrets(&self, attendance: &mut Attachment) -> Result<Option<RunSecrets>, Status> {
        let began = std::time::Instant::now();
        loop {
            attendance.control.mark_unchanged();
            let (secrets, is_cancelled) = match lock(&self.gateway.runs).get(&self.key) {
                Some(run) if !matches!(run.state, RunState::Ended(_)) => (run.secrets.clone(), run.cancel.is_some()),
                _ => return Ok(None),
            };
            if secrets.is_some() {
                return Ok(secrets);
            } else if is_cancelled {
                self.settle(Reason::new(ReasonCode::Cancelled, "before it began")).await?;
            } else if began.elapsed() > SECRETS_WITHIN {
                self.settle(Reason::new(ReasonCode::RunLost, "the node restarted and could not get the secrets again"))
                    .await?;
            } else {
                self.send(ToRunner::Wait(proto::Wait {})).await?;
                let _ = tokio::time::timeout(WAIT_INTERVAL, attendance.control.changed()).await;
            }
        }
    }

    fn extend_checkpoint(&self, draft: Option<Draft>, piece: &proto::CheckpointPiece) -> Result<Draft, Status> {
        let path = self.folder().0.join(format!("checkpoint-draft-{}", self.number));
        // An archive is larger than the files in it, which the runner limits.
        let bytes_max = self.gateway.config.output_bytes_max.saturating_mul(2);
        Draft::extend(draft, piece, path, bytes_max).map_err(|error| self.disk(&error))
    }

    async fn keep_checkpoint(&self, draft: Option<Draft>, end: proto::CheckpointEnd) -> Result<(), Status> {
        let draft = draft.ok_or_else(|| Status::invalid_argument("checkpoint_end: expected pieces first"))?;
        let (folder, sequence) = (self.folder(), end.sequence);
        let kept = tokio::task::spawn_blocking(move || draft.keep(&end, &folder)).await;
        kept.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| self.disk(&error))?;
        self.send(ToRunner::CheckpointKept(proto::CheckpointKept { sequence })).await
    }

    fn keep_progress(&self, text: &str) {
        if let Some(run) = lock(&self.gateway.runs).get_mut(&self.key).filter(|_| self.hello.rank == 0) {
            let line: String = text.chars().filter(|c| !c.is_control()).take(Reason::DETAIL_CHARS_MAX).collect();
            run.progress = Some(line).filter(|line| !line.is_empty());
        }
    }

    /// Specializes the request for this connection's rank.
    fn number(&self, request: &mut RunRequest, address: String) {
        let rank = self.hello.rank;
        request.env.insert("CAUSEWAY_RANK".to_owned(), rank.to_string());
        request.env.insert("CAUSEWAY_RANKS".to_owned(), request.ranks.to_string());
        if !address.is_empty() {
            request.env.insert("CAUSEWAY_RANK0_ADDRESS".to_owned(), address);
        }
        if rank > 0 {
            request.outputs.clear();
        }
    }

    /// Forwards new cancellations and renewals to the runner. Returns `true` if the run ended without this runner.
    async fn forward_controls(&self, forwarded: &mut Forwarded) -> Result<bool, Status> {
        let (ended, cancel, renewed) = match lock(&self.gateway.runs).get(&self.key) {
            Some(run) => (matches!(run.state, RunState::Ended(_)), run.cancel, run.renewed),
            None => (true, None, None),
        };
        if ended {
            let why = "the run has ended without its runner".to_owned();
            self.send(ToRunner::NotWanted(proto::NotWanted { why })).await?;
            return Ok(true);
        }
        if cancel.is_some() && cancel != forwarded.cancel {
            forwarded.cancel = cancel;
            self.send(ToRunner::Cancel(proto::Cancel { grace_ms: cancel.unwrap_or(0) })).await?;
        }
        if let Some((at, ttl_ms)) = renewed
            && forwarded.renewed != Some(at)
        {
            forwarded.renewed = Some(at);
            self.send(ToRunner::Renew(proto::Renew { ttl_ms })).await?;
        }
        Ok(false)
    }

    fn order(&self, record: &GatewayRecord) -> proto::Order {
        let (request, config) = (&record.request, &self.gateway.config);
        let mut env: BTreeMap<String, String> = request.env.clone();
        env.insert("CAUSEWAY_TASK".to_owned(), request.key.task.to_string());
        env.insert("CAUSEWAY_FENCE".to_owned(), request.key.fence.to_string());
        env.insert("CAUSEWAY_CHIPS".to_owned(), chips(request.need.chip_milli));
        proto::Order {
            command: request.command.clone(),
            env: env.into_iter().collect(),
            inputs: request
                .inputs
                .iter()
                .map(|input| proto::Input {
                    path: input.path.clone(),
                    digest: input.digest.0.to_vec(),
                    executable: input.executable,
                })
                .collect(),
            outputs: request
                .outputs
                .iter()
                .map(|output| proto::Output { path: output.path.clone(), optional: output.optional })
                .collect(),
            max_runtime_ms: request.max_runtime_ms,
            lease_ttl_ms: request.lease_ttl_ms,
            freeze_on_lapse: request.freeze_on_lapse,
            memory_bytes: request.need.memory_bytes,
            log_bytes_max: config.log_bytes_max,
            linger_ms: config.linger_ms,
            options: Some(record.options.clone().into()),
            output_bytes_max: config.output_bytes_max,
            volumes: request
                .volumes
                .iter()
                .map(|volume| proto::Volume { name: volume.name.clone(), path: volume.path.clone() })
                .collect(),
        }
    }

    /// Ends the run without a result from its runner.
    async fn settle(&self, reason: Reason) -> Result<(), Status> {
        let (gateway, key) = (Arc::clone(&self.gateway), self.key);
        let written = tokio::task::spawn_blocking(move || gateway.end(&key, without_program(reason))).await;
        written.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| unwritable(&error))
    }

    async fn give_input(&self, record: &GatewayRecord, wanted: &proto::InputWanted) -> Result<(), Status> {
        let input = record.request.inputs.get(wanted.index as usize);
        let input = input.ok_or_else(|| Status::invalid_argument("input.index: expected one of the order's inputs"))?;
        let mut file = std::fs::File::open(&input.source).map_err(|error| self.disk(&error))?;
        file.seek(io::SeekFrom::Start(wanted.offset)).map_err(|error| self.disk(&error))?;
        let mut offset = wanted.offset;
        loop {
            let mut bytes = Vec::with_capacity(PIECE_BYTES_MAX);
            let read = io::Read::by_ref(&mut file).take(PIECE_BYTES_MAX as u64).read_to_end(&mut bytes);
            let read = read.map_err(|error| self.disk(&error))?;
            let last = read < PIECE_BYTES_MAX;
            self.send(ToRunner::Input(proto::InputPiece { index: wanted.index, offset, bytes, last })).await?;
            offset += read as u64;
            if last {
                return Ok(());
            }
        }
    }

    fn keep_log(&self, piece: &proto::LogPiece) -> Result<(), Status> {
        let part = piece.stream.checked_sub(1).and_then(|number| Part::ALL.get(number as usize).copied());
        let part = part.ok_or_else(|| Status::invalid_argument("log.stream: expected 1, 2 or 3"))?;
        // An ended gang's logs are read as one concatenated stream, so none may grow after the end.
        let gang = lock(&self.gateway.runs)
            .get(&self.key)
            .filter(|run| !run.gang.is_one())
            .map(|run| Arc::clone(&run.writing));
        let _not_now = gang.as_ref().map(|writing| lock(writing));
        if gang.is_some() && self.gateway.gathering(&self.key).is_none() {
            return Err(Status::cancelled("the run has ended"));
        }
        let bytes_max = part.bytes_max(self.gateway.config.log_bytes_max);
        self.keep(&piece.bytes, || crate::logs::append(&self.folder().log(part), piece.offset, &piece.bytes, bytes_max))
    }

    fn keep_output(&self, record: &GatewayRecord, piece: &proto::OutputPiece) -> Result<(), Status> {
        let index = piece.index as usize;
        if index >= record.request.outputs.len() {
            return Err(Status::invalid_argument("output.index: expected one of the order's outputs"));
        }
        let folder = self.folder();
        let others: u64 = (0..record.request.outputs.len())
            .filter(|other| *other != index)
            .map(|other| length(&folder.output(other)))
            .sum();
        let remaining = self.gateway.config.output_bytes_max.saturating_sub(others);
        self.keep(&piece.bytes, || append(&folder.output(index), piece.offset, &piece.bytes, remaining).map(drop))
    }

    fn keep(&self, bytes: &[u8], write: impl FnOnce() -> io::Result<()>) -> Result<(), Status> {
        if bytes.len() > PIECE_BYTES_MAX {
            return Err(Status::invalid_argument("a piece has at most 256 KiB"));
        }
        write().map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => Status::out_of_range(error.to_string()),
            io::ErrorKind::FileTooLarge => Status::resource_exhausted(error.to_string()),
            _ => self.disk(&error),
        })
    }

    /// Ends the run because its outputs exceed the gateway's limit; a retry would not help.
    async fn refuse_outputs(&self) -> Result<(), Status> {
        let why = format!("outputs: more than {} bytes in all", self.gateway.config.output_bytes_max);
        let end = without_program(Reason::new(ReasonCode::OutputMissing, why.clone()));
        let (gateway, key) = (Arc::clone(&self.gateway), self.key);
        let ended = tokio::task::spawn_blocking(move || gateway.end(&key, end)).await;
        ended.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| self.disk(&error))?;
        self.send(ToRunner::NotWanted(proto::NotWanted { why })).await
    }

    async fn keep_end(&self, record: &GatewayRecord, mut end: proto::End) -> Result<(), Status> {
        name_once(&mut end.outputs);
        let (gateway, key, record) = (Arc::clone(&self.gateway), self.key, record.clone());
        let (rank, folder) = (self.hello.rank, self.folder());
        let kept = tokio::task::spawn_blocking(move || {
            let mut outputs = Vec::with_capacity(end.outputs.len());
            for reported in &end.outputs {
                let wrong =
                    || Status::invalid_argument("end.outputs: expected outputs of the order, with 32 bytes of digest");
                let output = record.request.outputs.get(reported.index as usize).ok_or_else(wrong)?;
                let digest = ContentDigest(reported.digest.as_slice().try_into().map_err(|_| wrong())?);
                let source = folder.output(reported.index as usize);
                if reported.size_bytes == 0 {
                    // No piece is sent for an empty output.
                    std::fs::File::create(&source).map_err(|error| unwritable(&error))?;
                }
                let (found, size_bytes) = hash(&source).map_err(|error| unwritable(&error))?;
                if found != digest || size_bytes != reported.size_bytes {
                    // The runner resends the output from offset 0.
                    let _ = std::fs::remove_file(&source);
                    return Err(Status::data_loss(format!(
                        "output {}: received unexpected digest {found}",
                        output.path
                    )));
                }
                if reported.executable {
                    let mode = std::fs::Permissions::from_mode(0o700);
                    std::fs::set_permissions(&source, mode).map_err(|error| unwritable(&error))?;
                }
                let path = if reported.archive { archive_name(&output.path) } else { output.path.clone() };
                outputs.push(OutputFound { path, source, digest, size_bytes });
            }
            let end = checked_end(&end, &record, outputs)?;
            gateway.end_rank(&key, rank, end).map_err(|error| unwritable(&error))
        });
        kept.await.map_err(|error| Status::internal(error.to_string()))?
    }

    fn disk(&self, error: &io::Error) -> Status {
        tracing::warn!(run = %self.key.task, %error, "runner gateway disk I/O failed");
        unwritable(error)
    }
}

/// The last cancellation and renewal forwarded on a connection.
#[derive(Default)]
struct Forwarded {
    cancel: Option<u64>,
    renewed: Option<std::time::Instant>,
}

fn unwritable(error: &io::Error) -> Status {
    Status::unavailable(format!("runner gateway disk I/O failed: {error}"))
}

/// Removes duplicates. Each listed output is hashed in full, and a runner could list one many times.
fn name_once(outputs: &mut Vec<proto::OutputFound>) {
    let mut named = BTreeSet::new();
    outputs.retain(|output| named.insert(output.index));
}

fn hash(path: &Path) -> io::Result<(ContentDigest, u64)> {
    let mut file = std::fs::File::open(path)?;
    let mut hash = sha2::Sha256::new();
    let size = io::copy(&mut file, &mut hash)?;
    Ok((ContentDigest(hash.finalize().into()), size))
}

fn checked_end(end: &proto::End, record: &GatewayRecord, outputs: Vec<OutputFound>) -> Result<RunEnd, Status> {
    let reason = match end.reason_code.as_str() {
        "" => None,
        code => {
            let known = ReasonCode::ALL.iter().find(|known| known.code() == code);
            let detail: String = end.reason_detail.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
            Some(Reason::new(*known.unwrap_or(&ReasonCode::Internal), detail))
        }
    };
    if end.exit_code.is_none() && end.signal.is_none() && reason.is_none() {
        return Err(Status::invalid_argument("end: expected an exit code, a signal or a reason"));
    }
    let missing = record
        .request
        .outputs
        .iter()
        .find(|output| !output.optional && !outputs.iter().any(|found| is_result_of(&output.path, &found.path)));
    // A missing required output fails the run, whatever the runner reports.
    let reason = reason.or_else(|| missing.map(|output| Reason::new(ReasonCode::OutputMissing, output.path.clone())));
    Ok(RunEnd {
        exit_code: end.exit_code,
        signal: end.signal,
        reason,
        usage: Usage { wall_ms: end.wall_ms, cpu_ms: end.cpu_ms, memory_peak_bytes: end.memory_peak_bytes },
        outputs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_outputs_count_once() {
        let found = |index: u32| proto::OutputFound { index, size_bytes: 1, ..Default::default() };
        let mut outputs = vec![found(1), found(0), found(1), found(1)];
        name_once(&mut outputs);
        assert_eq!(outputs, [found(1), found(0)]);
    }
}
