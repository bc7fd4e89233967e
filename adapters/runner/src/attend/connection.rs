//! Serves one runner's connection, from Welcome to the end of the stream.

use super::storage::RankStorage;
use super::{FromRunner, Sender, ToRunner, blocking, disk_failure, order, to_message};
use crate::inner::{Attachment, Inner};
use crate::record::{GatewayRecord, length};
use crate::{PIECE_BYTES_MAX, checkpoints, proto};
use adapter_contract::chunks::CHUNKS_FEATURE;
use adapter_contract::contract::{RunKey, RunState, without_program};
use adapter_contract::job::RunSecrets;
use adapter_contract::sync::lock;
use adapter_files::cache::InputReader;
use adapter_files::log::{self, Part};
use consensus_gang::RankReport;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status, Streaming};

/// Interval between Wait messages to a rank that waits for others. The runner times out after 15 s.
const WAIT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a runner waits for a restarted node to supply the secrets again.
const SECRETS_WITHIN: Duration = Duration::from_secs(300);
/// A runner gets no order without these, whatever the run uses.
const REQUIRED_FEATURES: JobFeatures =
    JobFeatures(JobFeatures::RANKS.0 | JobFeatures::SHARED_FOLDER.0 | CHUNKS_FEATURE.0);

pub(super) struct Connection {
    gateway: Arc<Inner>,
    key: RunKey,
    number: u64,
    sender: Sender,
    /// The runner's identity and supported features.
    hello: proto::Hello,
    storage: RankStorage,
}

impl Connection {
    pub fn new(gateway: Arc<Inner>, key: RunKey, number: u64, sender: Sender, hello: proto::Hello) -> Self {
        let storage = RankStorage { gateway: Arc::clone(&gateway), key, rank: hello.rank, connection: number };
        Self { gateway, key, number, sender, hello, storage }
    }

    pub async fn serve(self, inbound: Streaming<proto::RunnerSays>, attachment: Attachment) {
        let stop = self.gateway.stop.clone();
        let why = tokio::select! {
            ended = self.exchange(inbound, attachment) => ended.err(),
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
        mut attachment: Attachment,
    ) -> Result<(), Status> {
        if !attachment.bound {
            // Persist the binding before sending the order, so that no other runner gets the command after a restart.
            let (gateway, key, hello) = (Arc::clone(&self.gateway), self.key, self.hello.clone());
            blocking(move || gateway.bind(&key, &hello)).await?.map_err(|error| disk_failure(&self.key, &error))?;
        }
        let mut record = self.gateway.folder(&self.key).record().map_err(|error| disk_failure(&self.key, &error))?;
        let ranks = record.request.ranks;
        if let Some(what) = self.lacking_feature(&record) {
            let why = format!("the job's causeway-runner is a release without {what}: install the node's release");
            self.settle(Reason::new(ReasonCode::BackendUnsupported, why.clone())).await?;
            return self.send(ToRunner::NotWanted(proto::NotWanted { why })).await;
        }

        self.report(RankReport::Connected);
        let Some(addresses) = self.gather(&mut attachment).await? else {
            let why = "the run ended before all its ranks connected".to_owned();
            return self.send(ToRunner::NotWanted(proto::NotWanted { why })).await;
        };

        if ranks > 1 {
            adapter_contract::gang::specialize(&mut record.request, self.hello.rank, addresses[0].clone());
            // No run has this name, so the key is no run's token.
            let key = crate::token(&self.gateway.secret, &format!("ranks of {}", self.hello.run));
            adapter_contract::gang::connect(&mut record.request, &addresses, &key);
        }
        if self.hello.rank > 0 {
            adapter_contract::gang::specialize_uploads(&record.request, &mut record.options, self.hello.rank);
        }
        if record.has_secrets && !self.hello.has_order {
            let Some(secrets) = self.secrets(&mut attachment).await? else {
                let why = "the run ended before its secrets were available".to_owned();
                return self.send(ToRunner::NotWanted(proto::NotWanted { why })).await;
            };
            record.options.secrets = secrets;
        }
        let folder = self.storage.folder();
        let outputs_kept = (0..record.returnable().count()).map(|index| length(&folder.output(index))).collect();
        let [stdout_kept, stderr_kept, index_kept] = Part::ALL.map(|part| log::length(&folder.log(part)).unwrap_or(0));
        self.send(ToRunner::Welcome(proto::Welcome {
            order: Some(order::build(&record, &self.gateway.config)),
            stdout_kept,
            stderr_kept,
            index_kept: Some(index_kept),
            outputs_kept,
            checkpoint_kept: checkpoints::latest(&folder).map_or(0, |found| found.sequence),
            // A command that has frozen meanwhile is reported before Renew thaws it.
            lease_ttl_ms: if self.hello.has_order { 0 } else { attachment.lease_ttl_ms },
        }))
        .await?;
        // Deliver any cancellation that arrived before this connection.
        attachment.control.mark_changed();
        let (mut forwarded, mut draft) = (Forwarded::default(), None);
        loop {
            tokio::select! {
                changed = attachment.control.changed() => {
                    if changed.is_err() {
                        return self.send(ToRunner::NotWanted(proto::NotWanted { why: "the run is removed".to_owned() })).await;
                    }
                    if self.forward_controls(&mut forwarded).await? {
                        return Ok(());
                    }
                }
                message = inbound.message() => match message?.and_then(|message| message.says) {
                    Some(FromRunner::Input(wanted)) => self.send_input(&record, &wanted).await?,
                    Some(FromRunner::Running(_)) => self.report(RankReport::Running),
                    Some(FromRunner::Frozen(_)) => self.report(RankReport::Frozen),
                    Some(FromRunner::Log(piece)) => self.storage.keep_log(&record, &piece)?,
                    Some(FromRunner::Output(piece)) => match self.storage.keep_output(&record, &piece) {
                        Err(status) if status.code() == Code::ResourceExhausted => return self.refuse_outputs().await,
                        kept => kept?,
                    },
                    Some(FromRunner::Checkpoint(piece)) => {
                        draft = Some(self.storage.extend_checkpoint(draft.take(), &piece)?);
                    }
                    Some(FromRunner::CheckpointEnd(end)) => {
                        let sequence = end.sequence;
                        self.storage.keep_checkpoint(draft.take(), end).await?;
                        self.send(ToRunner::CheckpointKept(proto::CheckpointKept { sequence })).await?;
                    }
                    Some(FromRunner::Progress(progress)) => self.storage.keep_progress(&progress),
                    Some(FromRunner::End(end)) => {
                        let has_failed = !end.reason_code.is_empty();
                        self.storage.keep_end(&record, end).await?;
                        if has_failed {
                            self.wait_for_other_ranks(&mut attachment).await;
                        }
                        return self.send(ToRunner::EndKept(proto::EndKept {})).await;
                    }
                    Some(FromRunner::Hello(_)) => return Err(Status::invalid_argument("a second Hello")),
                    None => return Ok(()),
                },
            }
        }
    }

    /// The name of something that the runner needs for this run, and lacks.
    fn lacking_feature(&self, record: &GatewayRecord) -> Option<&'static str> {
        let supported = JobFeatures(self.hello.job_features);
        let is_outdated = !self.hello.has_order && !supported.contains(REQUIRED_FEATURES);
        let lacking = record.features().without(supported).names().first().copied();
        lacking.or(is_outdated.then_some("the features of 0.5.0"))
    }

    fn report(&self, report: RankReport) {
        self.gateway.coordinate(&self.key, |gang| {
            // A later connection of the runner may have replaced this one.
            if gang.ranks.iter().any(|rank| rank.attended == Some(self.number)) {
                gang.report(self.hello.rank, report);
            }
        });
    }

    /// Waits until all ranks have connected. Returns their addresses, or `None` if the run has ended.
    async fn gather(&self, attachment: &mut Attachment) -> Result<Option<Vec<String>>, Status> {
        loop {
            // Mark before checking, so that any later change ends the wait.
            attachment.control.mark_unchanged();
            let gathered = self.gateway.with_live_gang(&self.key, |gang| {
                // After a restart of the node, a new order needs the addresses of ranks that have yet to reconnect.
                let lacks_addresses = !self.hello.has_order && gang.coordinator.has_silent_rank();
                let addresses = gang.ranks.iter().map(|rank| rank.address.clone());
                (gang.coordinator.is_gathered() && !lacks_addresses).then(|| addresses.collect::<Vec<_>>())
            });
            if gathered != Some(None) {
                return Ok(gathered.flatten());
            }

            self.send(ToRunner::Wait(proto::Wait {})).await?;
            // Removing the run closes this channel, and the next iteration finds the run gone.
            let _ = tokio::time::timeout(WAIT_INTERVAL, attachment.control.changed()).await;
        }
    }

    /// Holds back a runner that would exit with an error, because its platform might then kill the others.
    async fn wait_for_other_ranks(&self, attachment: &mut Attachment) {
        while self.gateway.with_live_gang(&self.key, |gang| gang.coordinator.have_all_ended()) == Some(false)
            && attachment.control.changed().await.is_ok()
        {}
    }

    /// Waits until the node has supplied the run's secrets. Returns `None` if the run has ended.
    async fn secrets(&self, attachment: &mut Attachment) -> Result<Option<RunSecrets>, Status> {
        let began = std::time::Instant::now();
        loop {
            attachment.control.mark_unchanged();
            let (secrets, is_cancelled) = match lock(&self.gateway.runs).get(&self.key) {
                Some(run) if !matches!(run.state, RunState::Ended(_)) => {
                    (run.secrets.clone(), run.gang.coordinator.is_cancelled())
                }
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
                let _ = tokio::time::timeout(WAIT_INTERVAL, attachment.control.changed()).await;
            }
        }
    }

    /// Forwards new cancellations and renewals to the runner. Returns `true` if the run ended without this runner.
    async fn forward_controls(&self, forwarded: &mut Forwarded) -> Result<bool, Status> {
        let (ended, cancel, renewed) = match lock(&self.gateway.runs).get(&self.key) {
            Some(run) => {
                (matches!(run.state, RunState::Ended(_)), run.gang.coordinator.stop_order(self.hello.rank), run.renewed)
            }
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
            if let ttl_ms @ 1.. = ttl_ms.saturating_sub(at.elapsed().as_millis() as u64) {
                self.send(ToRunner::Renew(proto::Renew { ttl_ms })).await?;
            }
        }
        Ok(false)
    }

    /// Ends the run without a result from its runner.
    async fn settle(&self, reason: Reason) -> Result<(), Status> {
        let (gateway, key) = (Arc::clone(&self.gateway), self.key);
        blocking(move || gateway.end(&key, without_program(reason)))
            .await?
            .map_err(|error| disk_failure(&self.key, &error))
    }

    async fn send_input(&self, record: &GatewayRecord, wanted: &proto::InputWanted) -> Result<(), Status> {
        let input = record.request.inputs.get(wanted.index as usize);
        let input = input.ok_or_else(|| Status::invalid_argument("input.index: expected one of the order's inputs"))?;
        let mut reader = InputReader::open(&input.source).map_err(|error| disk_failure(&self.key, &error))?;
        let mut offset = wanted.offset;
        loop {
            let piece = reader.piece(offset, PIECE_BYTES_MAX).await;
            let (returned, bytes) = piece.map_err(|error| disk_failure(&self.key, &error))?;
            reader = returned;

            let read = bytes.len();
            let last = read < PIECE_BYTES_MAX;
            self.send(ToRunner::Input(proto::InputPiece { index: wanted.index, offset, bytes, last })).await?;
            offset += read as u64;
            if last {
                return Ok(());
            }
        }
    }

    /// Ends the run because its outputs exceed the gateway's limit; a retry would not help.
    async fn refuse_outputs(&self) -> Result<(), Status> {
        let why = format!("outputs: more than {} bytes in all", self.gateway.config.output_bytes_max);
        self.settle(Reason::new(ReasonCode::OutputMissing, why.clone())).await?;
        self.send(ToRunner::NotWanted(proto::NotWanted { why })).await
    }
}

/// The last cancellation and renewal forwarded on a connection.
#[derive(Default)]
struct Forwarded {
    cancel: Option<u64>,
    renewed: Option<std::time::Instant>,
}
