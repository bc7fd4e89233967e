//! One connection to the gateway, from Hello until it is lost or the result is acknowledged.

mod inputs;

use super::Setting;
use super::arrivals;
use super::checkpoints::Outgoing;
use super::dial::{self, CONNECT_WITHIN};
use super::job::{Job, JobControl, JobState};
use super::phase::{self, Phase};
use super::rank_report::RankReports;
use super::spool::{Spool, read_piece};
use super::transfers::{Progress, Transfer};
use crate::jobs::RUNNER_FEATURES;
use crate::{MESSAGE_BYTES_MAX, PIECE_BYTES_MAX, RUN_PROTOCOL, proto};
use adapter_contract::job::RunOptions;
use adapter_files::log::Part;
use adapter_protocol::wire::read_role;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use futures::future::OptionFuture;
use inputs::Fetched;
use proto::desk_says::Says as FromGateway;
use proto::runner_says::Says as ToGateway;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tonic::transport::{Channel, Uri};
use tonic::{Request, Status, Streaming};

/// How long a runner that the platform terminates waits for the gateway to read its last messages.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);
/// Capacity of the outgoing message queue.
const QUEUE: usize = 4;

/// An outcome after which the runner does not reconnect.
pub(super) enum SessionEnd {
    /// The gateway has persisted the result.
    Reported,
    /// Another runner owns the run, or the run has ended.
    NotWanted(String),
    /// The platform terminated the job, and a gateway without a coordinator takes the reason from there.
    ByPlatform,
}

/// A connection that was lost or never established.
pub(super) struct Lost {
    pub why: String,
    /// The gateway had accepted the connection.
    pub spoke: bool,
}

/// An order whose inputs have arrived, and whose folder is being filled. This continues across connections.
pub(super) struct Preparation {
    order: proto::Order,
    options: RunOptions,
    /// `None` once the folder is filled.
    transfer: Option<Transfer>,
    began: Instant,
}

/// Makes one connection to the gateway and serves it.
pub(super) async fn attend(
    setting: &Setting,
    preparation: &mut Option<Preparation>,
    job: &mut Option<Job>,
) -> Result<SessionEnd, Lost> {
    let mut gateway = dial::connect(setting).await.map_err(|why| Lost { why, spoke: false })?;
    let (url, channel) = (gateway.url.clone(), gateway.channel.clone());
    tokio::select! {
        ended = serve(setting, &url, channel, preparation, job) => ended,
        why = gateway.replaced(setting) => Err(Lost { why, spoke: true }),
    }
}

/// Dropping this future is like losing the connection.
async fn serve(
    setting: &Setting,
    url: &str,
    channel: Channel,
    preparation: &mut Option<Preparation>,
    job: &mut Option<Job>,
) -> Result<SessionEnd, Lost> {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let not_yet = |why: String| Lost { why, spoke: false };
    let opening = open(setting, url, channel.clone(), preparation.is_some() || job.is_some(), &sender, receiver);
    let opened = tokio::time::timeout(CONNECT_WITHIN, opening).await;
    let timed_out = |_| not_yet(format!("timed out connecting to the gateway at {url}"));
    let mut inbound = opened.map_err(timed_out)?.map_err(not_yet)?;
    let mut spoke = false;
    let welcome = loop {
        let not_yet = move |why: String| Lost { why, spoke };
        let received = tokio::time::timeout(CONNECT_WITHIN, receive(&mut inbound)).await;
        match received.map_err(|_| not_yet("timed out waiting for Welcome".to_owned()))?.map_err(not_yet)? {
            FromGateway::Welcome(welcome) => break welcome,
            FromGateway::NotWanted(refusal) => return Ok(SessionEnd::NotWanted(refusal.why)),
            FromGateway::Wait(_) => spoke = true,
            _ => return Err(not_yet("expected Welcome".to_owned())),
        }
    };
    let _tunnel = tokio::time::timeout(CONNECT_WITHIN, super::tunnel::serve(setting, channel)).await;
    let sent = [welcome.stdout_kept, welcome.stderr_kept, welcome.index_kept.unwrap_or(0)];
    let mut session = Session {
        setting,
        sender,
        inbound,
        sent,
        progress: &setting.progress,
        outgoing: None,
        checkpoint_sent: welcome.checkpoint_kept,
        checkpoint_kept: welcome.checkpoint_kept,
        reported: None,
        rank_reports: RankReports::default(),
    };
    session.resume(welcome, preparation, job).await.map_err(|why| Lost { why, spoke: true })
}

async fn open(
    setting: &Setting,
    url: &str,
    channel: Channel,
    has_order: bool,
    sender: &mpsc::Sender<proto::RunnerSays>,
    receiver: mpsc::Receiver<proto::RunnerSays>,
) -> Result<Streaming<proto::DeskSays>, String> {
    setting.channel.replace(Some(channel.clone()));
    setting.store.connected(channel.clone());
    let address = match setting.rank {
        Some(_) => own_address(setting, url).await.unwrap_or_default(),
        None => String::new(),
    };
    let hello = proto::Hello {
        protocol: RUN_PROTOCOL,
        run: setting.run.clone(),
        instance: setting.instance.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        volumes: true,
        ranks: true,
        rank: setting.rank.unwrap_or(0),
        address,
        job_features: RUNNER_FEATURES
            .with(JobFeatures::RANKS)
            .with(JobFeatures::SHARED_FOLDER)
            .with(adapter_contract::chunks::CHUNKS_FEATURE)
            .0,
        has_order,
    };
    let first = proto::RunnerSays { says: Some(ToGateway::Hello(hello)) };
    sender.send(first).await.map_err(|_| "the stream is closed".to_owned())?;
    let messages = futures::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|message| (message, receiver))
    });
    let mut request = Request::new(messages);
    let bearer = format!("Bearer {}", setting.token).parse();
    request
        .metadata_mut()
        .insert("authorization", bearer.map_err(|_| "the token is not a valid header value".to_owned())?);
    let mut client = proto::run_desk_client::RunDeskClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    Ok(client.attend(request).await.map_err(text)?.into_inner())
}

/// Returns the local address that routes to the proxy, or else to the gateway. Connecting a UDP socket sends no packet.
async fn own_address(setting: &Setting, url: &str) -> Option<String> {
    let gateway: Uri = url.parse().ok()?;
    let next_hop = match &setting.proxy {
        Some(proxy) => proxy.address().to_owned(),
        None => format!("{}:{}", gateway.host()?, gateway.port_u16().unwrap_or(443)),
    };
    let there = tokio::net::lookup_host(next_hop).await.ok()?.next()?;
    let any: IpAddr = if there.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = tokio::net::UdpSocket::bind((any, 0)).await.ok()?;
    socket.connect(there).await.ok()?;
    Some(socket.local_addr().ok()?.ip().to_string())
}

pub(super) fn text(status: Status) -> String {
    format!("gateway error: {:?}: {}", status.code(), status.message())
}

async fn receive(inbound: &mut Streaming<proto::DeskSays>) -> Result<FromGateway, String> {
    loop {
        match inbound.message().await.map_err(text)? {
            Some(message) => {
                // Ignore unknown messages from a newer gateway.
                if let Some(payload) = message.says {
                    return Ok(payload);
                }
            }
            None => return Err("the gateway closed the stream".to_owned()),
        }
    }
}

struct Session<'a> {
    setting: &'a Setting,
    sender: mpsc::Sender<proto::RunnerSays>,
    inbound: Streaming<proto::DeskSays>,
    /// The next offset to send of each part of the logs.
    sent: [u64; 3],
    reported: Option<JobState>,
    progress: &'a Progress,
    /// The checkpoint that is being sent.
    outgoing: Option<Outgoing>,
    /// Sequence numbers of the last checkpoint that was sent in full, and of the last that the gateway confirmed.
    checkpoint_sent: u64,
    checkpoint_kept: u64,
    rank_reports: RankReports,
}

impl Session<'_> {
    async fn send(&self, message: ToGateway) -> Result<(), String> {
        let message = proto::RunnerSays { says: Some(message) };
        self.sender.send(message).await.map_err(|_| "the stream is closed".to_owned())
    }

    /// Ends the stream and waits for the gateway to end its own, so that exiting does not drop queued messages.
    async fn close(&mut self) {
        self.sender = mpsc::channel(1).0;
        let drained = async { while receive(&mut self.inbound).await.is_ok() {} };
        let _ = tokio::time::timeout(CLOSE_WITHIN, drained).await;
    }

    async fn resume(
        &mut self,
        welcome: proto::Welcome,
        preparation: &mut Option<Preparation>,
        job: &mut Option<Job>,
    ) -> Result<SessionEnd, String> {
        let mut reported_phase = job.as_ref().map_or(Phase::Working, |job| job.phase.borrow().clone());
        let has_coordinator = phase::report(self.setting, &reported_phase).await?.is_some();

        let lease = (welcome.lease_ttl_ms > 0).then(|| Duration::from_millis(welcome.lease_ttl_ms));
        let job = match job {
            Some(job) => {
                if let Some(lease) = lease {
                    job.control(JobControl::Renew(lease));
                }
                job
            }
            None => match self.begin(welcome.order, lease, preparation).await? {
                Ok(begun) => job.insert(begun),
                Err(why) => return Ok(SessionEnd::NotWanted(why)),
            },
        };
        let mut progress = self.progress.subscribe();
        progress.mark_changed();
        loop {
            job.changed.mark_unchanged();
            if self.send_logs(job).await? {
                job.changed.mark_changed();
            }
            let ended = job.end();
            let current_phase = job.phase.borrow().clone();
            if current_phase != reported_phase {
                phase::report(self.setting, &current_phase).await?;
                reported_phase = current_phase;
            }
            // Read after the result, which follows the last checkpoint.
            let rank = *job.rank_checkpoint.borrow();
            let is_saved = self.start_checkpoint(job)?;
            if let Some(mut state) = rank {
                state.has_ended |= ended.is_some();
                self.rank_reports.update(self.setting, state, self.checkpoint_kept).await?;
            }
            if let Some(ended) = &ended
                && is_saved
                && job.logs.iter().flat_map(Spool::lengths).zip(self.sent).all(|(length, sent)| length <= sent)
            {
                if ended.notice.is_some() && !has_coordinator {
                    self.close().await;
                    return Ok(SessionEnd::ByPlatform);
                }
                for (found, source) in ended.end.outputs.iter().zip(&ended.sources) {
                    let kept = welcome.outputs_kept.get(found.index as usize).copied().unwrap_or(0);
                    self.send_output(source, found, kept).await?;
                }
                self.send(ToGateway::End(ended.end.clone())).await?;
                return self.until_kept().await;
            }
            if ended.is_none() && self.reported != Some(job.state()) {
                self.reported = Some(job.state());
                match job.state() {
                    JobState::Running => self.send(ToGateway::Running(proto::Running {})).await?,
                    JobState::Frozen => self.send(ToGateway::Frozen(proto::Frozen {})).await?,
                    JobState::Ended => {}
                }
            }
            tokio::select! {
                // One piece at a time, so that renewals and cancellations are not held up.
                () = tokio::task::yield_now(), if self.outgoing.is_some() => self.send_checkpoint_piece().await?,
                Ok(()) = progress.changed() => self.send_progress().await?,
                changed = job.changed.changed(), if ended.is_none() || is_saved => {
                    if changed.is_err() && job.end().is_none() {
                        return Err("the command's watcher stopped without reporting an exit".to_owned());
                    }
                }
                received = receive(&mut self.inbound) => match received? {
                    FromGateway::Renew(renew) => job.control(JobControl::Renew(Duration::from_millis(renew.ttl_ms))),
                    FromGateway::Cancel(cancel) => job.control(JobControl::Cancel(Duration::from_millis(cancel.grace_ms))),
                    FromGateway::NotWanted(received) => return Ok(SessionEnd::NotWanted(received.why)),
                    FromGateway::CheckpointKept(kept) => self.checkpoint_kept = kept.sequence,
                    FromGateway::Welcome(_) | FromGateway::Input(_) | FromGateway::EndKept(_) | FromGateway::Wait(_) => {}
                },
            }
        }
    }

    /// Fetches the inputs, fills the folder, waits for the other ranks and starts the command. The inner error is the
    /// gateway's rejection.
    async fn begin(
        &mut self,
        order: Option<proto::Order>,
        mut lease: Option<Duration>,
        preparation: &mut Option<Preparation>,
    ) -> Result<Result<Job, String>, String> {
        let reports = self.progress;
        if preparation.is_none() {
            let mut order = order.ok_or("received Welcome without an order")?;
            order.role = Some(read_role(order.role.take(), &mut order.env).into());

            let mut options =
                RunOptions::try_from(order.options.clone().unwrap_or_default()).map_err(|e| e.to_string())?;
            if let Err(reason) = super::sandbox::check(self.setting, &order, &options) {
                return Ok(Ok(Job::never(order, reason)));
            }
            match self.fetch(&order, &arrivals::streamed(&order, &options)).await? {
                Fetched::All => {}
                Fetched::Never(reason) => return Ok(Ok(Job::never(order, reason))),
                Fetched::NotWanted(why) => return Ok(Err(why)),
            }
            if self.setting.shared.get().is_some_and(|shared| shared.leaves_checkpoint_to_first(&options)) {
                adapter_files::checkpoint::restore_only_outputs(&mut options);
            }
            let transfer = Transfer::prepare(self.setting, &order, &options);
            *preparation = Some(Preparation { order, options, transfer: Some(transfer), began: Instant::now() });
        }
        let transfer = &mut preparation.as_mut().ok_or("the run is not being prepared")?.transfer;
        let mut progress = reports.subscribe();
        let mut barrier = std::pin::pin!(until_startable(self.setting));
        let prepared = loop {
            let is_filled = transfer.is_none();
            tokio::select! {
                Some(filled) = OptionFuture::from(transfer.as_mut().map(Transfer::finished)) => match filled {
                    Ok(()) => *transfer = None,
                    Err(reason) => break Err(reason),
                },
                passed = &mut barrier, if is_filled => break passed?,
                Ok(()) = progress.changed() => self.send_progress().await?,
                received = receive(&mut self.inbound) => match received? {
                    FromGateway::Renew(renew) => lease = Some(Duration::from_millis(renew.ttl_ms)),
                    FromGateway::Cancel(_) => {
                        let cancelled = Reason::new(ReasonCode::Cancelled, "before it began");
                        let Some(transfer) = transfer.as_mut() else { break Err(cancelled) };
                        transfer.stop(cancelled);
                    }
                    FromGateway::NotWanted(refusal) => return Ok(Err(refusal.why)),
                    _ => {}
                },
            }
        };
        let Preparation { mut order, options, began, .. } =
            preparation.take().ok_or("the run is not being prepared")?;
        if let Err(reason) = prepared {
            return Ok(Ok(Job::never(order, reason)));
        }
        if !options.downloads.is_empty() {
            // Downloads count towards the time limit, as they do for the platform.
            order.max_runtime_ms = order.max_runtime_ms.saturating_sub(began.elapsed().as_millis() as u64);
        }
        let lease = lease.map(|left| left.max(Duration::from_millis(order.lease_ttl_ms)));
        Ok(Ok(Job::start(self.setting, order, options, lease)))
    }

    async fn send_progress(&self) -> Result<(), String> {
        let text = self.progress.borrow().clone();
        let download_digest = self.setting.download_digest.get().cloned().unwrap_or_default();
        self.send(ToGateway::Progress(proto::Progress { text, download_digest })).await
    }

    /// Starts to send the latest checkpoint, unless one is in flight. Returns whether the gateway has confirmed it.
    fn start_checkpoint(&mut self, job: &Job) -> Result<bool, String> {
        let Some(latest) = job.checkpoint.borrow().clone() else { return Ok(true) };
        if self.outgoing.is_none() && latest.sequence > self.checkpoint_sent {
            self.outgoing = Some(Outgoing::open(&latest).map_err(|error| format!("the checkpoint: {error}"))?);
        }
        Ok(self.checkpoint_kept >= latest.sequence)
    }

    async fn send_checkpoint_piece(&mut self) -> Result<(), String> {
        let Some(outgoing) = &mut self.outgoing else { return Ok(()) };
        let message = outgoing.next_message().map_err(|error| format!("the checkpoint: {error}"))?;
        if matches!(message, ToGateway::CheckpointEnd(_)) {
            self.checkpoint_sent = outgoing.sequence;
            self.outgoing = None;
        }
        self.send(message).await
    }

    /// Sends a turn's worth of the logs, so that a backlog of gigabytes delays neither a checkpoint nor a cancellation.
    /// Returns whether there may be more.
    async fn send_logs(&mut self, job: &Job) -> Result<bool, String> {
        const PIECES_PER_TURN: usize = 4;

        let Some(logs) = &job.logs else { return Ok(false) };
        let lengths = logs.lengths();
        let mut is_behind = false;

        // The index goes first, so that the gateway never has bytes without their mark.
        for part in Part::ALL.into_iter().rev() {
            let number = part.number();
            let mut pieces = 0;
            while self.sent[number] < lengths[number] {
                if pieces == PIECES_PER_TURN {
                    is_behind = true;
                    break;
                }
                pieces += 1;

                let from = self.sent[number];
                let count = (lengths[number] - from).min(PIECE_BYTES_MAX as u64) as usize;
                let read = logs.read(part, from, count).map_err(|error| format!("failed to read a log: {error}"));
                let (offset, bytes) = read?;
                if bytes.is_empty() {
                    break;
                }
                self.sent[number] = offset + bytes.len() as u64;
                self.send(ToGateway::Log(proto::LogPiece { stream: number as u32 + 1, offset, bytes })).await?;
            }
            if is_behind && part == Part::Index {
                break;
            }
        }
        Ok(is_behind)
    }

    async fn send_output(&self, path: &Path, found: &proto::OutputFound, kept: u64) -> Result<(), String> {
        // If the gateway has more bytes than this file, its digest check detects the mismatch.
        let mut offset = kept.min(found.size_bytes);
        while offset < found.size_bytes {
            let bytes =
                read_piece(path, offset, PIECE_BYTES_MAX).map_err(|error| format!("{}: {error}", path.display()))?;
            if bytes.is_empty() {
                return Err(format!("{}: the file shrank during upload", path.display()));
            }
            let piece = proto::OutputPiece { index: found.index, offset, bytes };
            offset += piece.bytes.len() as u64;
            self.send(ToGateway::Output(piece)).await?;
        }
        Ok(())
    }

    async fn until_kept(&mut self) -> Result<SessionEnd, String> {
        loop {
            match receive(&mut self.inbound).await? {
                FromGateway::EndKept(_) => return Ok(SessionEnd::Reported),
                FromGateway::NotWanted(refusal) => return Ok(SessionEnd::NotWanted(refusal.why)),
                _ => {}
            }
        }
    }
}

/// Waits at the gang's barrier, and for the shared folder. The inner error is why the command cannot start.
async fn until_startable(setting: &Setting) -> Result<Result<(), Reason>, String> {
    phase::until_all_ready(setting).await?;
    Ok(match setting.shared.get() {
        Some(shared) => shared.until_startable().await,
        None => Ok(()),
    })
}
