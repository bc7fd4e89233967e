//! Delivers a task's key and whole document to the region that is bound to run it.
//!
//! The origin sends both. If the origin is silent, each other custodian sends its pieces, and the encrypted document. Each
//! decides by its own record that the region is bound, and by the outline that the task may run there.

use super::keys::{KeyRing, RUN_DOCUMENTS, RunKeys, admits};
use super::records::{ProviderPart, decrypt_json};
use super::shares::{PIECES, Pieces, collect_pieces, give_pieces};
use crate::negotiation::TaskEntry;
use crate::run_peers::{RunPeers, RunStatus, not_bound};
use async_trait::async_trait;
use bytes::Bytes;
use consensus_core::negotiation::{Attempt, read_document};
use consensus_core::privacy::{KeySlot, Privacy, with_run_terms};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use node_artifacts::{ArtifactStore, SealKey};
use node_mesh::{CallError, Endpoint};
use node_runs::channel::RunLease;
use node_runs::custodians::DocumentSource;
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// From a provider with a lease to the custodians.
const DOCUMENT: Endpoint<Attempt, Release> =
    Endpoint::new("runs.document").bytes_max(1 << 10, 1 << 20).timeout(Duration::from_secs(10));
/// From a custodian to the origin. The response is whether that has the task, and so can release its key itself.
const HAS_TASK: Endpoint<TaskId, bool> = Endpoint::new("tasks.has_task").timeout(Duration::from_secs(3));

/// A request follows the acceptance of a lease, and waits this long for its binding.
const BINDING_WAIT: Duration = Duration::from_secs(2);
/// How long a provider asks only an origin that holds its task.
const ORIGIN_FIRST_FOR: Duration = Duration::from_secs(3);
/// How long an attempt waits for the key. It covers a planned stop.
const WAIT_MAX: Duration = Duration::from_secs(40 * 60);
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(2);
const COLLECT_EVERY: Duration = Duration::from_secs(1);
const FORGET_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Default, Serialize, Deserialize)]
struct Release {
    /// All three from the origin, two from another custodian, and none while the origin can be asked.
    pieces: Pieces,
    /// The token of the document, if there are pieces.
    document: Option<String>,
    /// The origin and the current custodians, which the lease may not name.
    members: BTreeSet<MemberId>,
}

/// What a provider has collected.
#[derive(Default)]
struct Collected {
    pieces: Pieces,
    documents: Vec<String>,
}

impl Collected {
    fn add(&mut self, release: Release) -> Option<(SealKey, ProviderPart)> {
        self.pieces.extend(release.pieces);
        self.documents.extend(release.document);
        if self.pieces.len() < KeySlot::ALL.len() {
            return None;
        }

        let key = SealKey::combine(&self.pieces.values().cloned().collect::<Vec<_>>());
        let part = self.documents.iter().rev().find_map(|token| decrypt_json(&key, token))?;
        Some((key, part))
    }
}

/// Both sides of the protocol.
#[derive(Clone)]
pub struct DocumentDelivery {
    peers: RunPeers,
}

impl DocumentDelivery {
    /// Serves the other members' calls, and keeps this node's keys in order until `stop`.
    pub fn start(peers: RunPeers, store: ArtifactStore, stop: &CancellationToken) -> Self {
        let this = Self { peers: peers.clone() };
        store.set_task_keys(Arc::clone(peers.negotiation.read_model()) as _);

        let mesh = &peers.mesh;
        mesh.serve(DOCUMENT, this.clone(), Self::release);
        mesh.serve(PIECES, peers.clone(), give_pieces);
        mesh.serve(HAS_TASK, peers.clone(), |peers, from, task| async move {
            let entry = peers.negotiation.read_model().private_task(task);
            Ok(entry.is_some_and(|(_, entry)| entry.custody.is_seated(from) && !entry.is_unverified()))
        });

        background::every("key_shares", COLLECT_EVERY, stop, peers, collect_pieces);
        background::every("run_keys", FORGET_EVERY, stop, (this.clone(), store), |(this, store)| async move {
            spawn_blocking(move || this.forget_unused(&store)).await.map_err(|error| error.to_string())?
        });
        this
    }

    fn keys(&self) -> &KeyRing {
        self.peers.negotiation.read_model().keys().expect("the negotiation has opened the keys")
    }

    /// Blocking.
    fn forget_unused(&self, store: &ArtifactStore) -> Result<(), String> {
        let records = self.peers.negotiation.read_model().records();
        let is_needed = |task| store.has_pins(task) || !records.leases_of(task).is_ok_and(|leases| leases.is_empty());
        self.keys().forget_runs(&is_needed).map_err(|error| error.to_string())
    }

    async fn bound_task(&self, provider: MemberId, run: Attempt) -> Result<TaskEntry, String> {
        let began = Instant::now();
        let mut pause = PAUSE_MIN;

        loop {
            let task = self.peers.task(run.task);
            match task.as_ref().map_or(RunStatus::Unknown, |task| RunStatus::of(&task.custody, provider, run.fence)) {
                RunStatus::Bound => return task,
                RunStatus::Unknown if began.elapsed() < BINDING_WAIT => tokio::time::sleep(pause).await,
                _ => return Err(not_bound()),
            }
            pause = (began.elapsed() / 4).max(PAUSE_MIN);
        }
    }

    /// Serves [`DOCUMENT`].
    async fn release(self, from: MemberId, run: Attempt) -> Result<Release, String> {
        let task = self.bound_task(from, run).await?;
        let TaskEntry { record, custody, .. } = &task;
        let keys = self.keys();
        let mut release = Release { members: custody.seats().chain([custody.origin]).collect(), ..Release::default() };

        match &record.admission.privacy {
            Privacy::Private if task.is_run_by(from, &keys.members) && !task.is_unverified() => {
                release.pieces = KeySlot::ALL.map(|piece| (piece, keys.secret.piece(run.task, piece))).into();
                release.document = Some(keys.secret.provider_part(keys.me, record));
            }
            Privacy::Outline(encrypted) if admits(record, from, &keys.members) && self.is_orphaned(&task).await => {
                tracing::info!(task_id = %run.task, member = %from, "releasing a share of a task's key in place of its origin");
                release.pieces = keys.share(run.task).map_err(|error| error.to_string())?.pieces;
                release.document = Some(encrypted.for_provider.clone());
            }
            _ => {}
        }
        Ok(release)
    }

    /// Whether this custodian has itself found that the origin cannot release the key.
    async fn is_orphaned(&self, task: &TaskEntry) -> bool {
        let origin = task.custody.origin;
        if task.custody.holder() == origin {
            return false;
        }

        let endpoint = HAS_TASK.timeout(self.peers.timeout_for(origin));
        match self.peers.mesh.call(endpoint, origin, &task.record.task).await {
            Ok(has_task) => !has_task,
            // A flood of requests must not pass for a lost origin.
            Err(CallError::Busy { .. }) => false,
            Err(_) => true,
        }
    }

    /// Asks `members` at once, and adds those that they name.
    async fn ask(&self, run: Attempt, members: &mut BTreeSet<MemberId>) -> Option<(SealKey, ProviderPart)> {
        let call = |member: MemberId| async move {
            let response = self.peers.mesh.call(DOCUMENT, member, &run).await;
            response.inspect_err(|error| tracing::debug!(%member, %error, "request for a task's document failed")).ok()
        };
        let mut responses: FuturesUnordered<_> = members.iter().copied().map(call).collect();

        let mut collected = Collected::default();
        while let Some(response) = responses.next().await {
            let Some(release) = response else { continue };
            let known = self.peers.members.load();
            members.extend(release.members.iter().filter(|member| known.contains_key(member)));

            if let Some(opened) = collected.add(release) {
                return Some(opened);
            }
        }
        None
    }

    /// Checks the document against the lease, and stores it.
    fn accept(&self, lease: &RunLease, key: SealKey, part: ProviderPart) -> Result<Bytes, Reason> {
        let invalid = |why: &str| Reason::new(ReasonCode::InvalidTask, why);
        let Attempt { task, fence } = lease.key;
        let read_model = self.peers.negotiation.read_model();

        let document = with_run_terms(part.document.as_bytes(), &lease.document);
        let document =
            document.ok_or_else(|| invalid("the task's document does not match the outline of its lease"))?;

        let leased =
            read_model.records().leases_of(task).map_err(|it| Reason::new(ReasonCode::Internal, it.to_string()))?;
        let features = leased.iter().find(|it| it.attempt == lease.key).map(|it| it.facts.profile.needs.features);
        // A holder or this region may have changed these terms for one run, as for the notice of spot capacity.
        let of_terms = JobFeatures::GRACE_PERIOD.with(JobFeatures::SPOT);
        let needed = read_document(&document).ok().map(|spec| spec.features().without(of_terms));
        if !features.zip(needed).is_some_and(|(features, needed)| features.contains(needed)) {
            return Err(invalid("the task's document needs features that its lease lacks"));
        }

        let keys = RunKeys { origin: part.origin, key, inputs: part.inputs.into() };
        if !self.keys().add_run_keys(task, keys) {
            return Err(Reason::new(ReasonCode::PolicyRefused, "this region knows another task with the same id"));
        }

        let text = String::from_utf8_lossy(&document).into_owned();
        drop(RUN_DOCUMENTS.store(&self.keys().records, &(task, fence), &text));
        Ok(document)
    }
}

#[async_trait]
impl DocumentSource for DocumentDelivery {
    async fn fetch(&self, lease: &RunLease) -> Result<Bytes, Reason> {
        let began = Instant::now();
        let is_held_by_origin = lease.custodians.first().is_none_or(|origin| *origin == lease.origin);
        let mut members = BTreeSet::from([lease.origin]);

        while began.elapsed() < WAIT_MAX {
            if !is_held_by_origin || began.elapsed() >= ORIGIN_FIRST_FOR {
                members.extend(lease.readers());
            }
            if let Some((key, part)) = self.ask(lease.key, &mut members).await {
                return self.accept(lease, key, part);
            }
            tokio::time::sleep((began.elapsed() / 4).clamp(20 * PAUSE_MIN, PAUSE_MAX)).await;
        }

        let minutes = WAIT_MAX.as_secs() / 60;
        let detail = format!("neither the task's origin nor two custodians sent its key within {minutes} minutes");
        Err(Reason::new(ReasonCode::OriginUnreachable, detail))
    }
}

#[cfg(test)]
golden::calls!(DOCUMENT, HAS_TASK);
