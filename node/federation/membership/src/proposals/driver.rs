//! The proposal driver: casts this member's votes, accepts those of others, and performs the vote table's actions.

use consensus_base::envelope::{Federation, StatementKind};
use consensus_base::shared::Shared;
use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_raft::{RegistryHandle, Role};
use consensus_registry::membership::{
    OpenProposal, VoteAction, VoteId, VoteRefused, VoteTable, VoteTaken, now_for_votes,
};
use consensus_registry::motion::VOTE_LIFETIME_MS;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Command, Proposal, Response, SignedVote, Standing, Tally, Vote};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, MemberId};
use node_identity::{Signer, SignerError};
use node_mesh::{GossipVerdict, MeshHandle, PeerEvent, Topic};
use node_registry::governor::Governor;
use node_storage::{Table, tables};
use node_telemetry::metrics::{Metrics, RefusedReason};
use rand::seq::IndexedRandom as _;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Each signed vote with the time of its arrival. Peers resend a missing one.
const VOTES: Table<[u8; 16], (Timestamp, Vec<u8>)> = Table::bincode::<1>(tables::VOTES).skipping_damaged();
/// Maximum vote rows read at startup.
const ROWS_MAX: usize = 8_192;
/// Interval between anti-entropy exchanges with a random peer.
const REPAIR_EVERY: Duration = Duration::from_secs(15);
/// Delay between a new connection and an anti-entropy exchange with that peer.
const REPAIR_AFTER_CONNECT: Duration = Duration::from_millis(300);
/// Timer interval while proposals are open.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for a decision to commit before reporting that there is no quorum.
const PROPOSE_WAIT: Duration = Duration::from_secs(10);

/// Members suspended or expelled by enough votes, whether or not the registry has committed that yet.
pub type MemberStatuses = watch::Receiver<Arc<BTreeMap<MemberId, Standing>>>;

/// Dependencies of the proposal driver.
pub struct ProposalParts {
    /// Handle to the replicated registry.
    pub registry: RegistryHandle,
    /// Handle to the peer-to-peer mesh.
    pub mesh: MeshHandle,
    /// Signs this member's votes.
    pub signer: Signer,
    /// Store in which votes are persisted.
    pub records: Records,
    /// Metrics that count refused votes.
    pub metrics: Arc<Metrics>,
}

/// Why a vote could not be cast.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// The vote table refused the vote.
    #[error("the vote does not count: {0}")]
    Refused(#[from] VoteRefused),
    /// The registry needs this member for its quorum. An expelled member is disconnected immediately, so the expulsion
    /// could never commit.
    #[error(
        "the registry has no quorum without this member: suspend it first, and expel it once `causeway registry status` shows \
         that other members are voters; if it is permanently lost, use `causeway registry recover`"
    )]
    Needed,
    /// The vote could not be persisted, so it was not sent.
    #[error("the vote cannot be written to disk: {0}")]
    Disk(String),
    /// The decision cannot be signed.
    #[error(transparent)]
    Sign(#[from] SignerError),
    /// The decision was not committed to the registry.
    #[error("the registry did not accept the decision: {0}")]
    Rejected(String),
}

/// The state of a proposal after a vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// More votes are needed.
    Waits(Tally),
    /// The proposal has enough votes but is not committed yet. A suspension or expulsion already applies here and at
    /// every member that has the votes.
    Decided(Tally),
    /// The decision is committed to the registry.
    Applied(Response),
}

/// Drives voting on proposals. Clones share state.
#[derive(Clone)]
pub struct ProposalDriver(Shared<Inner>);

struct Inner {
    parts: ProposalParts,
    table: Mutex<VoteTable>,
    statuses: watch::Sender<Arc<BTreeMap<MemberId, Standing>>>,
    /// Set once the members have proven that this one was expelled.
    is_expelled: AtomicBool,
    wake: Notify,
    began: Instant,
}

impl ProposalDriver {
    /// Creates the driver and restores the persisted votes.
    pub fn open(parts: ProposalParts) -> Result<Self, StoreError> {
        let rows = VOTES.rows(&parts.records).page(ROWS_MAX)?;
        let (statuses, _) = watch::channel(Arc::default());
        let (table, wake, began) = (Mutex::default(), Notify::new(), Instant::now());
        let is_expelled = AtomicBool::new(false);
        let driver = Self(Shared::new(Inner { parts, table, statuses, is_expelled, wake, began }));
        let (registry, now, federation) = (driver.registry().reader(), driver.now(), driver.registry().federation());
        let mut invalid = RecordBatch::default();
        for (key, (since, envelope)) in rows {
            match SignedVote::open(envelope.clone(), &federation) {
                Ok(vote) => driver.table().restore(now, vote, since, &registry),
                Err(_) if driver.own_earlier_vote(envelope).is_some() => {}
                Err(_) => VOTES.delete(&mut invalid, &key),
            }
        }
        if !invalid.is_empty() {
            tracing::warn!(rows = invalid.len(), "dropping stored votes that are no longer valid");
            drop(driver.0.parts.records.write(invalid));
        }
        driver.publish_statuses();
        Ok(driver)
    }

    /// The vote in `envelope`, if this member has cast it in the previous epoch, and it has not expired.
    fn own_earlier_vote(&self, envelope: Vec<u8>) -> Option<Vote> {
        let current = self.registry().federation();
        let previous = Federation { epoch: current.epoch.checked_sub(1)?, ..current };
        let SignedVote { key, vote, .. } = SignedVote::open(envelope, &previous).ok()?;

        let is_open = vote.until > self.now().wall && !matches!(vote.motion, Proposal::Recover { .. });
        (key == self.0.parts.signer.public_key() && is_open).then_some(vote)
    }

    /// Casts this member's open votes again, if a recovery of the registry has made their signatures invalid.
    pub async fn carry_votes_over(self) -> Result<(), StoreError> {
        let records = &self.0.parts.records;
        let rows = VOTES.rows(records).page(ROWS_MAX)?;

        for (key, (_, envelope)) in rows {
            let Some(vote) = self.own_earlier_vote(envelope) else { continue };

            // A node follows a recovery with an empty replica.
            while !self.registry().has_applied_admission() {
                tokio::time::sleep(TICK_INTERVAL).await;
            }
            if let Err(error) = self.cast(vote).await {
                tracing::debug!(%error, "a vote of the previous epoch no longer counts");
            }
            VOTES.remove(records, &key).await?;
        }
        Ok(())
    }

    pub(super) fn table(&self) -> MutexGuard<'_, VoteTable> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Now {
        let mono = u64::try_from(self.0.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        Now { mono: Monotonic(mono), wall: node_api::time::now() }
    }

    fn registry(&self) -> &RegistryHandle {
        &self.0.parts.registry
    }

    pub(crate) fn mesh(&self) -> &MeshHandle {
        &self.0.parts.mesh
    }

    /// Subscribes to the members that are suspended or expelled by votes.
    pub fn standings(&self) -> MemberStatuses {
        self.0.statuses.subscribe()
    }

    /// Returns the open proposals known to this node.
    pub fn open_proposals(&self) -> Vec<OpenProposal> {
        self.table().views(&self.registry().reader())
    }

    /// Who has voted for the proposal `id`, and when each vote expires. The oldest vote is first.
    pub(crate) fn expiries(&self, id: &[u8; 32]) -> Vec<(Timestamp, MemberId)> {
        self.table().expiries(id)
    }

    /// Signs this member's votes again on the decided proposals that the registry would refuse as out of date, after a
    /// week without a quorum or a leader with a wrong clock. They would otherwise stay enforced, but never be recorded.
    pub(crate) async fn renew_stranded_votes(&self) {
        let Some(summary) = self.registry().reader().summary() else { return };

        for open in self.open_proposals().into_iter().filter(|open| open.tally.is_enough()) {
            let me = self.mesh().me();
            let expiries = self.expiries(&open.motion.digest());
            let is_stranded = expiries.iter().any(|(until, member)| *member == me && *until <= summary.time);

            if is_stranded
                && !matches!(open.motion, Proposal::Recover { .. })
                && let Err(error) = self.vote(open.motion, &open.reason).await
            {
                tracing::debug!(%error, "failed to renew a vote; will retry");
            }
        }
    }

    /// Submits governance actions as this member.
    pub(crate) fn governor(&self) -> Governor {
        Governor::new(self.registry().clone(), self.0.parts.signer.clone())
    }

    /// The persisted votes.
    pub(crate) fn kept_votes(&self) -> Result<Vec<SignedVote>, StoreError> {
        kept_votes(&self.0.parts.records, &self.registry().federation())
    }

    /// Treats this member as expelled, although it has not received the votes.
    pub(crate) fn apply_own_expulsion(&self) {
        self.0.is_expelled.store(true, Ordering::Release);
        self.publish_statuses();
    }

    fn publish_statuses(&self) {
        let mut statuses = self.table().in_force(&self.registry().reader());
        if self.0.is_expelled.load(Ordering::Acquire) {
            statuses.insert(self.mesh().me(), Standing::Expelled);
        }

        self.0.statuses.send_if_modified(|known| {
            let differs = **known != statuses;
            if differs {
                for (member, status) in &statuses {
                    if known.get(member) != Some(status) {
                        tracing::warn!(%member, standing = status.name(), "enough members voted; applying the new member status locally");
                    }
                }
                *known = Arc::new(statuses);
            }
            differs
        });
    }

    /// Whether the registry would lose its quorum with `member`.
    pub fn needs(&self, member: MemberId) -> bool {
        is_needed(member, &self.registry().status().voters)
    }

    /// Casts this member's vote for `proposal`: persists it, gossips it, and proposes the decision to the registry if
    /// there are enough votes.
    pub async fn vote(&self, proposal: Proposal, reason: &str) -> Result<ProposalOutcome, ProposalError> {
        if let Proposal::Standing { member, standing: Standing::Expelled, .. } = proposal
            && self.registry().reader().roster().len() > 1
            && is_needed(member, &self.registry().status().voters)
        {
            return Err(ProposalError::Needed);
        }
        let from = match proposal {
            // A recovery vote's expiry is checked against the recovering node's wall clock.
            Proposal::Recover { .. } => self.now().wall,
            _ => now_for_votes(self.now().wall, &self.registry().reader()),
        };
        let until = Timestamp(from.0.saturating_add(VOTE_LIFETIME_MS));
        self.cast(Vote { motion: proposal, reason: reason.to_owned(), until }).await
    }

    async fn cast(&self, vote: Vote) -> Result<ProposalOutcome, ProposalError> {
        let proposal = vote.motion.clone();
        let id = proposal.digest();
        let envelope = self.0.parts.signer.seal(StatementKind::Vote, vote.to_bytes()).to_bytes();
        let digest = ContentDigest::of(&envelope).0;
        let key = self.0.parts.signer.public_key();
        let signed = SignedVote { key, vote, digest, envelope: envelope.clone() };
        let now = self.now();
        self.table().offer(now, signed, now.wall, &self.registry().reader())?;
        let written = self.0.parts.records.write(self.drain(&mut Vec::new())).await;
        let failed = |error: String| ProposalError::Disk(error);
        written.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
        self.publish_statuses();
        if let Err(error) = self.mesh().publish(Topic::Votes, envelope.into()) {
            tracing::debug!(%error, "failed to gossip vote; anti-entropy will deliver it");
        }
        self.0.wake.notify_one();
        let reader = self.registry().reader();
        let tally =
            || self.table().views(&reader).into_iter().find(|view| view.motion == proposal).map(|view| view.tally);
        let tally = tally().ok_or(VoteRefused::Settled)?;
        let votes = self.table().decided(&id, &reader);
        let Some(votes) = votes else { return Ok(ProposalOutcome::Waits(tally)) };
        match self.propose(votes).await {
            Ok(response) => {
                self.settle();
                Ok(ProposalOutcome::Applied(response))
            }
            Err(ProposalError::Sign(error)) => Err(error.into()),
            Err(error) => {
                tracing::info!(%error, "decision is waiting for a registry quorum");
                Ok(ProposalOutcome::Decided(tally))
            }
        }
    }

    async fn propose(&self, votes: Vec<Vec<u8>>) -> Result<Response, ProposalError> {
        let envelope = self.0.parts.signer.seal_command(Command::Decide { votes }.to_bytes())?.to_bytes();
        match self.registry().propose(envelope, PROPOSE_WAIT).await {
            Ok(committed) => Ok(committed.response),
            Err(ProposeError::Rejected(error)) => Err(ProposalError::Rejected(error)),
            Err(error) => Err(ProposalError::Rejected(error.to_string())),
        }
    }

    /// Validates a vote gossiped by `author` before it is forwarded.
    pub fn on_vote(&self, author: MemberId, payload: &[u8]) -> GossipVerdict {
        match self.take(Some(author), payload.to_vec()) {
            Ok(VoteTaken::New) => GossipVerdict::Accept,
            Ok(VoteTaken::Known) => GossipVerdict::Ignore,
            Err(refused) => {
                self.count(author, &refused);
                if refused.is_wrong_by_itself() { GossipVerdict::Reject } else { GossipVerdict::Ignore }
            }
        }
    }

    /// Verifies a vote from another member and adds it to the table.
    pub(super) fn take(&self, author: Option<MemberId>, envelope: Vec<u8>) -> Result<VoteTaken, VoteRefused> {
        if self.table().has(&VoteId::of(&ContentDigest::of(&envelope).0)) {
            return Ok(VoteTaken::Known);
        }
        let federation = self.registry().federation();
        let vote = SignedVote::open(envelope, &federation).map_err(|error| VoteRefused::from(&error))?;
        let registry = self.registry().reader();
        if let Some(author) = author
            && let Some(signer) = registry.member_of_key(&vote.key)
            && signer.member != author
        {
            return Err(VoteRefused::Author { signer: signer.member, author });
        }
        let now = self.now();
        let taken = self.table().offer(now, vote, now.wall, &registry)?;
        if taken == VoteTaken::New {
            // Publish immediately, so that no further frame is accepted from a member that this vote removes.
            self.publish_statuses();
            self.0.wake.notify_one();
        }
        Ok(taken)
    }

    /// Counts a refused vote. Logs a warning unless timing can explain the refusal.
    pub(super) fn count(&self, from: MemberId, refused: &VoteRefused) {
        let reason = refused.name();
        self.0.parts.metrics.registry_refused.get_or_create(&RefusedReason { reason }).inc();
        match refused {
            VoteRefused::Settled
            | VoteRefused::LastMember
            | VoteRefused::Expired
            | VoteRefused::UnknownSigner
            | VoteRefused::Format => {
                tracing::debug!(member = %from, reason, %refused, "ignored vote");
            }
            _ => tracing::warn!(member = %from, reason, %refused, "refused vote"),
        }
    }

    /// Drops the proposals that the registry has settled.
    fn settle(&self) {
        let (now, registry) = (self.now(), self.registry().reader());
        self.table().settle(now, &registry);
        self.publish_statuses();
    }

    /// Drains the table's actions. Returns the writes as a batch and appends the decisions to propose to `decisions`.
    fn drain(&self, decisions: &mut Vec<([u8; 32], Vec<Vec<u8>>)>) -> RecordBatch {
        let mut batch = RecordBatch::default();
        let mut table = self.table();
        while let Some(action) = table.poll_action() {
            match action {
                VoteAction::Keep { id, kept } => VOTES.put(&mut batch, &id.0, &(kept.since, kept.envelope)),
                VoteAction::Drop { id } => VOTES.delete(&mut batch, &id.0),
                VoteAction::Propose { motion: proposal, votes } => decisions.push((proposal, votes)),
            }
        }
        batch
    }

    fn turn(&self, proposals: &mut JoinSet<()>) {
        let (now, registry) = (self.now(), self.registry().reader());
        if !self.table().is_empty() {
            let leads = self.registry().freshness().role == Role::Leader;
            self.table().handle_timeout(now, leads, &registry);
        }
        let mut decisions = Vec::new();
        let batch = self.drain(&mut decisions);
        if !batch.is_empty() {
            self.0.parts.records.write_then(batch, |written| {
                if let Err(error) = written {
                    tracing::error!(%error, "failed to persist votes");
                }
            });
        }
        for (proposal, votes) in decisions {
            let driver = self.clone();
            proposals.spawn(async move {
                match driver.propose(votes).await {
                    Ok(response) => match response.refusal() {
                        None => tracing::info!("the registry applied a voted decision"),
                        Some(refusal) => tracing::info!(%refusal, "the registry refused a voted decision"),
                    },
                    Err(error) => tracing::debug!(%error, "failed to commit a voted decision; will retry"),
                }
                let now = driver.now();
                driver.table().returned(now, &proposal);
                driver.settle();
            });
        }
    }

    /// Runs the driver until `stop` is cancelled. Run it once per node.
    pub async fn run(self, stop: CancellationToken) {
        let mut applied = self.registry().watch_applied();
        let mut events = self.mesh().events();
        let mut members = None;
        let mut next_repair = Instant::now() + REPAIR_EVERY;
        let mut soon: BTreeMap<MemberId, Instant> = BTreeMap::new();
        let (mut repairs, mut proposals) = (JoinSet::new(), JoinSet::new());
        loop {
            self.turn(&mut proposals);
            let waits = !self.table().is_empty();
            let first_repair = soon.values().min().copied().map_or(next_repair, |at| at.min(next_repair));
            let until = if waits { (Instant::now() + TICK_INTERVAL).min(first_repair) } else { first_repair };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(_) = proposals.join_next(), if !proposals.is_empty() => {}
                Some(_) = repairs.join_next(), if !repairs.is_empty() => {}
                () = self.0.wake.notified() => {}
                event = events.recv() => match event {
                    Ok(PeerEvent::Connected(member)) => {
                        soon.insert(member, Instant::now() + REPAIR_AFTER_CONNECT);
                    }
                    Ok(PeerEvent::Disconnected(member)) => {
                        soon.remove(&member);
                    }
                    Err(tokio::sync::broadcast::error::RecvError::Closed) => return,
                    Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => next_repair = Instant::now(),
                },
                () = tokio::time::sleep_until(until.into()) => {}
            }
            if waits && applied.has_changed().unwrap_or(true) {
                applied.mark_unchanged();
                let revision = self.registry().reader().summary().map(|s| (s.members_revision, s.policy_revision));
                if members != revision {
                    members = revision;
                    self.settle();
                }
            } else if waits {
                self.settle();
            }
            let now = Instant::now();
            let mut with: Vec<MemberId> = soon.iter().filter(|(_, at)| **at <= now).map(|(who, _)| *who).collect();
            soon.retain(|_, at| *at > now);
            if next_repair <= now {
                next_repair = now + REPAIR_EVERY;
                with.extend(self.pick_peer());
            }
            for member in with {
                let driver = self.clone();
                repairs.spawn(async move { driver.repair_with(member).await });
            }
        }
    }

    fn pick_peer(&self) -> Option<MemberId> {
        let connected: Vec<MemberId> =
            self.mesh().peers().into_iter().filter(|peer| peer.connected).map(|peer| peer.member).collect();
        connected.choose(&mut rand::rng()).copied()
    }
}

/// Whether the registry's `voters` (Raft id and member) would lack a majority without `member`.
pub(super) fn is_needed(member: MemberId, voters: &[(u64, MemberId)]) -> bool {
    let left = voters.iter().filter(|(_, voter)| *voter != member).count();
    left < voters.len() && 2 * left <= voters.len()
}

/// Reads a node's persisted votes that are valid in `federation`.
pub fn kept_votes(records: &Records, federation: &Federation) -> Result<Vec<SignedVote>, StoreError> {
    let rows = VOTES.rows(records).page(ROWS_MAX)?;
    Ok(rows.into_iter().filter_map(|(_, (_, envelope))| SignedVote::open(envelope, federation).ok()).collect())
}

/// Adds `votes` to those of a stopped node.
pub(crate) async fn keep_votes(records: &Records, now: Timestamp, votes: Vec<SignedVote>) -> Result<(), StoreError> {
    let mut batch = RecordBatch::default();
    for vote in votes {
        VOTES.put(&mut batch, &VoteId::of(&vote.digest).0, &(now, vote.envelope));
    }
    records.commit(batch).await
}

node_storage::stored_tables!(binary: VOTES);
