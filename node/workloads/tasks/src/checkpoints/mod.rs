//! Stores a run's checkpoints in two tiers, and restores the latest one for the next attempt.
//!
//! Each save goes to the provider's store at once (`save`, `local`). One other region gets the newest whenever the
//! previous copy is complete (`remote`, `custodian`). The decisions are in `protocol`. At a custodian, checkpoints are
//! part of the task's pin, so they count towards its project's quota and expire with its results.
//!
//! ```text
//! backend -> provider's store -- Offer --> one custodian fetches it, all record it -> saved: an event, and the bill
//! next run -- Latest --> a majority of the custodians -> fetch from one that stores it, or from the last provider
//! ```

mod custodian;
mod delivery;
mod fallback;
mod history;
mod local;
mod protocol;
mod remote;
mod restore;
mod resume;
mod save;
#[cfg(test)]
mod tests;

pub(crate) use history::{CheckpointHistory, RunStarts};
pub(crate) use protocol::{CheckpointRecord, CopyStatus, position};
pub(crate) use resume::{DIGEST_VARIABLE as RESUMED_DIGEST_VARIABLE, ResumeSource};

use crate::records::copies::{COPIES, CopyState};
use crate::records::{TaskRecords, TaskRecordsError};
use crate::run_peers::{RunPeers, VERSION};
use adapter_files::sealed::is_encrypted_name;
use async_trait::async_trait;
use consensus_core::negotiation::{Attempt, RunNote};
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use node_api::problem::{ApiError, Code};
use node_api::tasks::checkpoint::TaskCheckpointView;
use node_api::time::rfc3339;
use node_artifacts::{ArtifactFetcher, TaskKeys as _};
use node_membership::known::KnownMembers;
use node_mesh::{Codec, Endpoint};
use node_runs::channel::RunLease;
use node_runs::custodians::{Checkpoint, CheckpointTransfer, SavingRun};
use node_telemetry::spawn::spawn_blocking;
use protocol::{CustodianSet, Reach, Restore, Stage};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

const ENDPOINT: Endpoint<Request, Reply> =
    Endpoint::binary("runs.checkpoints", Codec::bincode::<VERSION>(), Codec::bincode::<VERSION>())
        .bytes_max(2 << 20, 2 << 20);
/// From the bound run to each custodian.
const OFFER: Endpoint<Offer, OfferReply> = Endpoint::new("runs.checkpoint_offer");
/// How long a search waits for further custodians after a majority has responded. One of them may have a later
/// checkpoint that was not saved yet.
const STRAGGLER_WAIT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Offer {
    run: Attempt,
    checkpoint: Checkpoint,
    stage: Stage,
    reach: Reach,
    /// Whether the recipient is to store it, and not only record it.
    wants_copy: bool,
    /// The other region that stores it.
    stored_at: Option<MemberId>,
    /// The newest checkpoint in the provider's store.
    newest: Checkpoint,
}

impl Offer {
    /// Asks the recipient to store `checkpoint`.
    fn of_copy(run: Attempt, checkpoint: Checkpoint, stage: Stage) -> Self {
        Self {
            run,
            checkpoint,
            stage,
            reach: Reach::OtherRegion,
            wants_copy: true,
            stored_at: None,
            newest: checkpoint,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct OfferReply {
    /// `None` if it has only recorded the offer.
    status: Option<CopyStatus>,
    custodians: CustodianSet,
    /// From the origin: the bytes of the run's checkpoints that it agrees to pay for.
    charged_bytes: u64,
}

/// The encoding is positional, so add variants only at the end.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Never sent. It fixes the numbers of the other variants.
    Reserved,
    /// Requests the latest checkpoint. Sent by the run bound under `fence`, or by a custodian if `fence` is `None`. The
    /// response is a `(CheckpointRecord, CustodianSet)`.
    Latest { task: TaskId, fence: Option<Fence> },
    /// From the bound run: add this to the task's history. The response is a `bool`: whether the recipient did.
    Note { run: Attempt, note: RunNote },
}

/// Encoded without its variant, which the caller knows from its request.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Reply {
    Latest(Box<(CheckpointRecord, CustodianSet)>),
    Note(bool),
}

/// Both sides of the protocol. Clones share the state.
#[derive(Clone)]
pub struct TaskCheckpoints {
    peers: RunPeers,
    fetcher: ArtifactFetcher,
    transfers: Arc<custodian::Transfers>,
    /// Held from the check of a binding until the dependent read or write of a record is complete.
    records_lock: Arc<tokio::sync::Mutex<()>>,
    /// Held while a [`CopyState`] changes.
    copies_lock: Arc<tokio::sync::Mutex<()>>,
}

impl TaskCheckpoints {
    /// Creates the service, which moves archives with `fetcher`.
    pub fn new(peers: RunPeers, fetcher: ArtifactFetcher) -> Self {
        Self { peers, fetcher, transfers: Arc::default(), records_lock: Arc::default(), copies_lock: Arc::default() }
    }

    pub(crate) fn fetcher(&self) -> &ArtifactFetcher {
        &self.fetcher
    }

    /// Changes what is known of a task's copies, and returns the earlier state. Durable on return.
    pub(crate) async fn change_copies(
        &self,
        task: TaskId,
        change: impl FnOnce(&mut CopyState),
    ) -> Result<CopyState, TaskRecordsError> {
        let _lock = self.copies_lock.lock().await;
        let before = self.records().copy_state(task)?;

        let mut state = before;
        change(&mut state);
        if state != before {
            COPIES.store(self.records().records(), &task, &state).await?;
        }
        Ok(before)
    }

    fn records(&self) -> &TaskRecords {
        self.peers.negotiation.read_model().records()
    }

    async fn call<T: Serialize + DeserializeOwned>(&self, to: MemberId, request: Request) -> Option<T> {
        self.peers.call(to, ENDPOINT, &request).await
    }

    /// Reads the records of the custodians that respond, and updates `custodians` from the responses. Unless
    /// `waits_for_all` is set, a lost custodian delays it only briefly if the others' responses suffice.
    async fn read_records(
        &self,
        task: TaskId,
        fence: Option<Fence>,
        custodians: &mut CustodianSet,
        waits_for_all: bool,
    ) -> BTreeMap<MemberId, CheckpointRecord> {
        let ask = |member| async move {
            (member, self.call::<(CheckpointRecord, CustodianSet)>(member, Request::Latest { task, fence }).await)
        };
        let mut requests: FuturesUnordered<_> = custodians.members().into_iter().map(ask).collect();
        let mut records = BTreeMap::new();
        loop {
            let is_enough = matches!(protocol::restore(custodians, &records, false), Restore::Start { lost: None, .. });
            let next = match is_enough && !waits_for_all {
                true => tokio::time::timeout(STRAGGLER_WAIT, requests.next()).await.ok().flatten(),
                false => requests.next().await,
            };
            let Some((member, response)) = next else {
                self.resolve_names(task, &mut records);
                return records;
            };
            if let Some((record, theirs)) = response {
                records.insert(member, record);
                custodians.update(theirs);
            }
        }
    }

    /// Replaces the encrypted names in `records` of the checkpoints whose digests this node knows.
    fn resolve_names(&self, task: TaskId, records: &mut BTreeMap<MemberId, CheckpointRecord>) {
        let Some(key) = self.peers.negotiation.read_model().key(task) else { return };
        let named = records.values_mut().flat_map(CheckpointRecord::checkpoints_mut).map(|it| it.digest);
        let plain = named.map(|name| self.fetcher.store().plain_digest(task, name)).filter(|it| !is_encrypted_name(it));
        let digests: BTreeMap<_, _> = plain.map(|digest| (key.encrypted_name(&digest), digest)).collect();

        for checkpoint in records.values_mut().flat_map(CheckpointRecord::checkpoints_mut) {
            checkpoint.digest = digests.get(&checkpoint.digest).copied().unwrap_or(checkpoint.digest);
        }
    }

    /// A checkpoint under the name by which `member` may know it.
    pub(crate) fn named_for(&self, member: MemberId, task: TaskId, checkpoint: Checkpoint) -> Checkpoint {
        let digest = self.peers.negotiation.read_model().name_for(member, task, checkpoint.digest);
        Checkpoint { digest, ..checkpoint }
    }

    /// Logs a note, and sends it to each of `members` until the task's holder has it.
    async fn note(&self, run: Attempt, members: impl IntoIterator<Item = MemberId>, note: RunNote) {
        tracing::info!(task_id = %run.task, fence = %run.fence, ?note, "checkpoint event");
        for member in members {
            let mut note = note.clone();
            let (RunNote::Checkpoint(text) | RunNote::Waiting(Reason { detail: text, .. })) = &mut note;
            *text = self.peers.negotiation.read_model().text_for(member, run.task, text);

            if self.call::<bool>(member, Request::Note { run, note }).await == Some(true) {
                return;
            }
        }
    }

    /// Names a checkpoint in an event: `checkpoint 3 from dalian (95 MiB)`.
    fn describe(&self, checkpoint: &Checkpoint) -> String {
        let region = self.peers.members.region(checkpoint.provider);
        let size = match checkpoint.size_bytes {
            bytes if bytes < 1 << 20 => format!("{} KiB", bytes.div_ceil(1 << 10)),
            bytes => format!("{} MiB", bytes >> 20),
        };
        format!("checkpoint {} from {region} ({size})", checkpoint.sequence)
    }
}

#[async_trait]
impl CheckpointTransfer for TaskCheckpoints {
    async fn restore(&self, lease: &RunLease) -> Result<Option<Checkpoint>, Reason> {
        restore::restore(self, lease).await
    }

    async fn save(&self, run: SavingRun) {
        self.save_observed(run, Arc::default()).await;
    }

    async fn save_observed(&self, run: SavingRun, latest: Arc<AtomicU64>) {
        save::save(self, run, &latest).await;
    }
}

/// Renders a checkpoint for the API.
pub(crate) fn view(checkpoint: &Checkpoint, members: &KnownMembers) -> TaskCheckpointView {
    TaskCheckpointView {
        fence: checkpoint.fence.to_string(),
        sequence: checkpoint.sequence,
        region: members.region(checkpoint.provider),
        saved_at: rfc3339(checkpoint.at),
        digest: checkpoint.digest.to_string(),
        size_bytes: checkpoint.size_bytes,
    }
}

/// Makes a client repeat its request, and show `detail` meanwhile.
pub(crate) fn not_ready(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::Busy, detail).reason(ReasonCode::Busy)
}

pub(crate) fn internal(error: impl ToString) -> ApiError {
    ApiError::new(Code::Internal, error.to_string())
}

/// Runs a blocking operation of the artifact store.
async fn blocking<T: Send + 'static, E: std::fmt::Display + Send + 'static>(
    operation: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(operation).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

#[cfg(test)]
golden::calls!(OFFER);
