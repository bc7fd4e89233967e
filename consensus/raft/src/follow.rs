//! Pull-based replication for followers, the members that are neither Raft voters nor learners. They pull committed
//! entries from any replica with spare capacity, so the leader's work per write does not grow with the federation.
//!
//! ```text
//! follower --Pull{after}-->       replica: long-polls, then returns entries and its newest beacon
//! follower --PullSnapshot-->      replica: if it has purged the entries after `after`
//! follower --PullPiece-->         replica: one snapshot chunk at a time
//! ```
//! A follower trusts a source as far as a learner trusts its leader. Entries are signed by their issuers and verified
//! locally, the leader is authenticated by its beacon, and the beacon's hash is compared with the local state.
//! Snapshots and Raft membership changes are unsigned, so they are accepted only from voters and learners: the replica
//! hash is stored inside a snapshot, so a forged snapshot can match the beacon. Each replica serves a few followers and
//! turns the rest away, and followers are totally ordered, so they form a tree.
//!
//! A replica that is far behind may not know the leader or its key. It then takes entries on its source's word, and
//! reports itself as fresh only once it has applied enough to verify a beacon.

use crate::handle::{Inner, RegistryHandle};
use crate::pace::{Pace, transfer_time_max};
use crate::snapshots::{Incoming, PIECE_BYTES, read_piece};
use crate::sources::Sources;
use crate::transport::{RaftClass, TransportError};
use crate::types::{LogId, Vote};
use crate::wire;
use crate::wire::{PeerRequest, PeerResponse, WireLogId, WireVote};
use bytes::Bytes;
use consensus_base::envelope::ENVELOPE_BYTES_MAX;
use consensus_base::shared::WeakShared;
use consensus_registry::Standing;
use consensus_registry::freshness::beacon::Beacon;
use consensus_registry::freshness::moment::Moment;
use cpi::ids::{ContentDigest, MemberId};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::AppendError;
use openraft::storage::Snapshot;
use openraft::{EntryPayload, ServerState};
use std::sync::PoisonError;
use std::time::{Duration, Instant};

/// Maximum number of followers that one replica serves.
const FOLLOWERS_MAX: usize = 8;
/// A follower loses its slot after this long without a request.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a pull waits for new entries (long poll).
const WAIT: Duration = Duration::from_secs(2);
/// Timeout for a pull request, without the transfer time.
const PULL_TIMEOUT: Duration = Duration::from_secs(8);
/// A source whose newest beacon is older than this may be partitioned, or part of a cycle of followers.
const STALE: Duration = Duration::from_secs(4);
/// Delay between attempts if no source is available.
const PAUSE: Duration = Duration::from_millis(300);
/// Interval at which a voter or learner checks whether it must pull.
const PULL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A voter or learner also pulls after this long without a leader: it may have been removed without being notified.
const SILENCE: Duration = Duration::from_secs(10);
/// Maximum size of the entries in one response, in bytes.
const ENTRIES_BYTES_MAX: usize = 1 << 20;

/// The result of one pull.
#[derive(Debug, PartialEq, Eq)]
enum Pulled {
    /// New entries or a snapshot were accepted.
    Progress,
    /// The source has nothing new.
    Nothing,
    /// The source is at capacity, or is the leader.
    Full,
    /// The source's data is invalid or stale.
    Elsewhere(&'static str),
    /// The source has purged the entries that this replica needs.
    Purged,
    /// The next entry is a Raft membership change, and the source is neither voter nor learner.
    MembershipChange,
}

/// Pulls entries while this replica is neither voter nor learner. Ends when the handle is dropped.
pub(super) async fn follow(inner: WeakShared<Inner>) {
    let mut sources = Sources::default();
    // Stay with the source of a snapshot: it retains the entries after it, which others may have purged.
    let mut giver: Option<MemberId> = None;
    // A source that turns followers away, but is used until this replica has caught up, because no other has served it.
    let mut last_resort: Option<MemberId> = None;
    let pace = Pace::default();
    loop {
        let Some(inner) = inner.upgrade() else { return };
        let handle = RegistryHandle { inner };
        if handle.silence() <= SILENCE {
            sources.forget(Instant::now());
        }
        let must_pull = handle.must_pull();
        let source = if must_pull { giver.or(last_resort).or_else(|| handle.source(&sources)) } else { None };
        let Some(mut source) = source else {
            drop(handle);
            tokio::time::sleep(if must_pull { PAUSE } else { PULL_CHECK_INTERVAL }).await;
            continue;
        };
        let began = Instant::now();
        let mut pulled = handle.pull(source, WAIT, &pace).await;
        if pulled == Ok(Pulled::Full) && (last_resort == Some(source) || handle.silence() > SILENCE) {
            last_resort = Some(source);
            pulled = handle.pull(source, Duration::ZERO, &pace).await;
        }
        if let Ok(Pulled::Purged | Pulled::MembershipChange) = pulled
            && !handle.vouches(source)
            && let Some(replica) = handle.nearest_replica(&sources)
        {
            source = replica;
            pulled = handle.pull(source, Duration::ZERO, &pace).await;
        }
        if let Ok(Pulled::Purged) = pulled {
            pulled = handle.pull_snapshot(source, &pace).await;
            giver = Some(source);
        }
        giver = giver.filter(|_| matches!(pulled, Ok(Pulled::Progress)));
        let is_behind = || handle.freshness().age_ms.is_none_or(|age| Duration::from_millis(age) > STALE);
        last_resort = last_resort.filter(|_| pulled == Ok(Pulled::Progress) && is_behind());
        match pulled {
            Ok(Pulled::Progress) => {}
            // A source that responds without long-polling has no data at all, so pause before asking again.
            Ok(Pulled::Nothing) if began.elapsed() >= PAUSE => {}
            Ok(Pulled::Nothing) => tokio::time::sleep(PAUSE).await,
            Ok(Pulled::Purged | Pulled::MembershipChange | Pulled::Full) => sources.fail(source, Instant::now()),
            Ok(Pulled::Elsewhere(why)) => {
                tracing::debug!(%source, why, "source is unusable; pulling from another replica");
                sources.fail(source, Instant::now());
            }
            Err(error) => {
                tracing::debug!(%source, error, "failed to pull entries; trying another replica");
                pace.fail();
                sources.fail(source, Instant::now());
            }
        }
    }
}

impl RegistryHandle {
    /// Whether no leader replicates to this node: it is not in the Raft membership, or has had no leader contact for a
    /// long time. A voter that was offline may have been removed without being notified.
    fn must_pull(&self) -> bool {
        let raft = self.inner.raft();
        let watched = raft.metrics();
        let metrics = watched.borrow_watched();
        let membership = metrics.membership_config.membership();
        if metrics.state == ServerState::Leader {
            return false;
        }
        membership.get_node(&self.inner.raft_id).is_none() || self.silence() > SILENCE
    }

    /// Whether this replica is a voter in its local view of the membership.
    fn votes(&self) -> bool {
        let raft = self.inner.raft();
        let watched = raft.metrics();
        let metrics = watched.borrow_watched();
        metrics.membership_config.membership().voter_ids().any(|id| id == self.inner.raft_id)
    }

    fn knows_voters(&self) -> bool {
        let raft = self.inner.raft();
        let watched = raft.metrics();
        watched.borrow_watched().membership_config.membership().voter_ids().next().is_some()
    }

    /// Time since the last contact with a leader that is a known voter.
    fn silence(&self) -> Duration {
        self.inner.leader_contact.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }

    /// Whether the local state may be too old to identify the leader: it predates this replica's admission, or no known
    /// voter has led for a long time.
    fn may_not_know_leader(&self) -> bool {
        self.silence() > SILENCE || !self.has_applied_admission()
    }

    /// Records second-hand evidence that `leader` was leading at `contact`. It counts only if `leader` is a known voter;
    /// otherwise this replica would stop trusting its sources before it has pulled the new membership. Voters ignore
    /// such evidence: they are either contacted by the leader or keep pulling until they read their own removal.
    fn record_leader_contact(&self, leader: u64, contact: Option<Instant>) {
        if self.votes() {
            return;
        }
        let raft = self.inner.raft();
        let watched = raft.metrics();
        let votes = watched.borrow_watched().membership_config.membership().voter_ids().any(|id| id == leader);
        if let Some(contact) = contact.filter(|_| votes) {
            let mut last = self.inner.leader_contact.lock().unwrap_or_else(PoisonError::into_inner);
            *last = contact.max(*last);
        }
    }

    /// Chooses a source, in order of preference: the nearest non-leading voter or learner, a follower ordered before
    /// this one, the leader, then any member. The last resort is needed because a lagging replica may not know the
    /// current membership.
    fn source(&self, sources: &Sources) -> Option<MemberId> {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let member_of = |id: &u64| membership.get_node(id).map(|peer| peer.member);
        let leader = metrics.current_leader.as_ref().and_then(member_of);
        let replicas: Vec<u64> = membership.nodes().map(|(_, peer)| peer.member).collect();
        let order = |member: u64| ContentDigest::of(&member.to_be_bytes());
        let mine = order(self.inner.member.0);
        let tier = |member: MemberId| {
            if leader == Some(member.0) {
                2
            } else if replicas.contains(&member.0) || replicas.is_empty() {
                0
            } else if order(member.0) < mine {
                1
            } else {
                // This member may be pulling from us. Such a cycle is detected by its stale beacons.
                3
            }
        };
        let others = self.inner.transport.members().into_iter().filter(|member| *member != self.inner.member);
        let reachable =
            others.filter_map(|member| Some(((tier(member), self.inner.transport.rtt_ms(member)?), member)));
        sources.best(Instant::now(), reachable)
    }

    /// Whether unsigned data from `member` is trusted, which requires a known voter or learner. As with beacons, a new
    /// replica trusts the federation that invited it, and one without leader contact for a long time trusts other
    /// members too.
    fn vouches(&self, member: MemberId) -> bool {
        let raft = self.inner.raft();
        let watched = raft.metrics();
        let metrics = watched.borrow_watched();
        let membership = metrics.membership_config.membership();
        membership.voter_ids().next().is_none()
            || membership.nodes().any(|(_, peer)| peer.member == member.0)
            || self.may_not_know_leader()
    }

    /// The nearest voter or learner; the leader only if no other is available.
    fn nearest_replica(&self, sources: &Sources) -> Option<MemberId> {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        let replicas = metrics.membership_config.membership().nodes();
        let reachable = replicas
            .map(|(id, peer)| (metrics.current_leader == Some(*id), MemberId(peer.member)))
            .filter(|(_, member)| *member != self.inner.member)
            .filter_map(|(leads, member)| Some(((leads, self.inner.transport.rtt_ms(member)?), member)));
        sources.best(Instant::now(), reachable)
    }

    /// Sends one pull request. With a zero `wait`, it is served even if the source has no free follower slot.
    async fn pull(&self, source: MemberId, wait: Duration, pace: &Pace) -> Result<Pulled, String> {
        let applied = self.inner.raft().metrics().borrow_watched().last_applied;
        let (after, wait_ms) = (applied.map(Into::into), wait.as_millis() as u32);
        let request = |bytes_max| PeerRequest::PullUpTo { after, wait_ms, bytes_max };
        let asked = Moment::now();
        match self.download(source, RaftClass::Forward, pace, request).await.map_err(|error| error.to_string())? {
            PeerResponse::Pulled { prev, entries, beacon, age_ms } => {
                let age = Duration::from_millis(age_ms) + asked.under_way_at(Moment::now(), wait);
                self.take_pulled(source, applied, prev, &entries, &beacon, age).await
            }
            PeerResponse::Purged => Ok(Pulled::Purged),
            PeerResponse::Full => Ok(Pulled::Full),
            _ => Err("unexpected response type for a pull".to_owned()),
        }
    }

    /// Decodes a relayed beacon, and returns it if entries may be accepted in its leader's term.
    ///
    /// A replica that may not know the leader accepts any signer that it does not know as expelled. This gives a source
    /// nothing that it could not get by sending an append itself (see `claims`).
    fn acceptable(&self, envelope: &[u8]) -> Option<(Beacon, [u8; 32])> {
        let (beacon, key) = Beacon::open(envelope, &self.federation())?;
        let expelled = || self.reader().member_of_key(&key).is_some_and(|signer| signer.standing == Standing::Expelled);
        let unverifiable = || (!self.knows_voters() || self.may_not_know_leader()) && !expelled();
        (self.proves(&beacon, &key) || unverifiable()).then_some((beacon, key))
    }

    /// Whether `key` belongs to the voter that the beacon names as leader. A replica without leader contact for a long
    /// time also accepts an active member that it does not know as a voter.
    fn proves(&self, beacon: &Beacon, key: &[u8; 32]) -> bool {
        let signer = self.reader().member_of_key(key).filter(|signer| signer.standing == Standing::Active);
        let Some(signer) = signer else { return false };
        let raft = self.inner.raft();
        let watched = raft.metrics();
        let metrics = watched.borrow_watched();
        let membership = metrics.membership_config.membership();
        let votes = membership.voter_ids().any(|id| id == beacon.leader)
            && membership.get_node(&beacon.leader).is_some_and(|peer| peer.member == signer.member.0);
        votes || signer.raft_id == beacon.leader && self.silence() > SILENCE
    }

    /// Validates and appends entries that another replica reports as committed.
    async fn take_pulled(
        &self,
        source: MemberId,
        after: Option<LogId>,
        prev: Option<WireLogId>,
        entries: &[Bytes],
        beacon: &Bytes,
        age: Duration,
    ) -> Result<Pulled, String> {
        let Some((verified, key)) = self.acceptable(beacon) else {
            return Ok(Pulled::Elsewhere("unverifiable beacon"));
        };
        let vote = Vote::new_committed(verified.term, verified.leader);
        // A former leader's beacon must not keep a voter from starting an election. With entries it is accepted: on a
        // slow link, their transfer alone makes it old.
        if (age > STALE && entries.is_empty() || verified.leader == self.inner.raft_id) && self.votes() {
            return Ok(Pulled::Elsewhere("the source is stale"));
        }
        // Use the time at which the source received the beacon: an old one is no evidence of a current leader.
        let (contact, contact_awake) = (Moment::now().before(age), Instant::now().checked_sub(age));
        if prev.map(LogId::from) != after {
            return Ok(Pulled::Purged);
        }
        let mut request = wire::append_request(vote.into(), prev, entries, None).map_err(|error| error.to_string())?;
        let first = after.map_or(0, |id| id.index() + 1);
        let in_order = request.entries.iter().zip(first..).all(|(entry, index)| entry.log_id.index() == index);
        let of_this_leader =
            request.entries.iter().all(|entry| entry.log_id.committed_leader_id().term <= verified.term);
        if !in_order || !of_this_leader {
            return Ok(Pulled::Elsewhere("the entries are out of order or newer than the beacon's term"));
        }
        let changes_membership = |entry: &crate::types::Entry| matches!(entry.payload, EntryPayload::Membership(_));
        if let Some(at) = request.entries.iter().position(changes_membership).filter(|_| !self.vouches(source)) {
            if at == 0 {
                return Ok(Pulled::MembershipChange);
            }
            request.entries.truncate(at);
        }
        let has_entries = !request.entries.is_empty();
        request.leader_commit = request.entries.last().map(|entry| entry.log_id).or(after);
        let last = request.leader_commit.map_or(0, |id| id.index());
        self.verify_ahead(&request);
        let taken = self.inner.raft().append_entries(request).await.map_err(|error| error.to_string())?;
        match taken {
            Ok(_) => {}
            Err(AppendError::Conflict { .. }) => return Ok(Pulled::Purged),
            Err(AppendError::HigherVote(_)) => return Ok(Pulled::Elsewhere("the source follows a former leader")),
        }
        // Wait for the entries to be applied, because the next pull starts at the applied index.
        let mut applied = self.inner.shared.applied.subscribe();
        let _ = tokio::time::timeout(WAIT, applied.wait_for(|index| *index >= last)).await;
        // The entries may have made the beacon verifiable.
        if self.proves(&verified, &key) {
            self.record_beacon(beacon.clone(), verified, contact);
            self.record_leader_contact(verified.leader, contact_awake);
        }
        Ok(match has_entries {
            true => Pulled::Progress,
            false if age > STALE => Pulled::Elsewhere("the source is stale"),
            false => Pulled::Nothing,
        })
    }

    /// Whether this replica accepts the beacon and entries from `source`.
    #[cfg(test)]
    pub(super) async fn take_for_test(&self, source: MemberId, entries: &[Bytes], beacon: &Bytes) -> bool {
        let applied = self.inner.raft().metrics().borrow_watched().last_applied;
        let taken = self.take_pulled(source, applied, applied.map(Into::into), entries, beacon, Duration::ZERO).await;
        matches!(taken, Ok(Pulled::Progress | Pulled::Nothing))
    }

    /// Downloads and installs a snapshot from `source`, which has purged the entries that this replica needs.
    async fn pull_snapshot(&self, source: MemberId, pace: &Pace) -> Result<Pulled, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        if !self.vouches(source) {
            return Ok(Pulled::Elsewhere("snapshots are accepted only from voters and learners"));
        }
        let offered = self.ask(source, &PeerRequest::PullSnapshot, PULL_TIMEOUT).await.map_err(|error| text(&error))?;
        let PeerResponse::Offered { name, progress, files, beacon } = offered else {
            return Ok(Pulled::Elsewhere("the source offers no snapshot"));
        };
        let Some((verified, key)) = self.acceptable(&beacon) else {
            return Ok(Pulled::Elsewhere("unverifiable beacon"));
        };
        let vote = Vote::new_committed(verified.term, verified.leader);
        tracing::info!(%source, snapshot = name, "missing entries were purged at the source; downloading a snapshot");
        // A snapshot pushed by a leader in the meantime waits for this lock.
        let mut place = self.inner.incoming.lock().await;
        *place = None;
        let begun = Incoming::begin(&self.inner.state, source, WireVote::from(vote), progress, files.clone());
        let mut incoming = begun.map_err(|error| text(&error))?;
        for (file, (_, size)) in files.iter().enumerate() {
            let (file, mut offset) = (file as u32, 0);
            while offset < *size {
                let request =
                    |bytes_max| PeerRequest::PullPieceUpTo { snapshot: name.clone(), file, offset, bytes_max };
                let response = self.download(source, RaftClass::Snapshot, pace, request).await;
                let PeerResponse::Piece(bytes) = response.map_err(|error| text(&error))? else {
                    return Err("unexpected response type for a snapshot chunk".to_owned());
                };
                if bytes.is_empty() {
                    return Err("received an empty snapshot chunk".to_owned());
                }
                incoming.write(file, offset, &bytes).map_err(|error| text(&error))?;
                offset += bytes.len() as u64;
            }
        }
        let (meta, snapshot) = incoming.finish().map_err(|error| text(&error))?;
        let installed = self.inner.raft().install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        installed.map_err(|error| text(&error))?;
        // The download time does not count as time without a leader.
        if self.proves(&verified, &key) {
            self.record_leader_contact(verified.leader, Some(Instant::now()));
        }
        Ok(Pulled::Progress)
    }

    /// Requests as many bytes of entries or of a snapshot as suit the link. `request` builds the request for a size.
    async fn download(
        &self,
        source: MemberId,
        class: RaftClass,
        pace: &Pace,
        request: impl FnOnce(u32) -> PeerRequest,
    ) -> Result<PeerResponse, TransportError> {
        let (bytes_max, began) = (pace.window().min(ENTRIES_BYTES_MAX), Instant::now());
        let frame = wire::encode_frame(&request(bytes_max as u32)).into();
        // One entry may be larger than the size that was asked for.
        let timeout = PULL_TIMEOUT + transfer_time_max(bytes_max.max(ENVELOPE_BYTES_MAX));
        let bytes = self.inner.transport.call(source, class, frame, timeout).await?;

        // The time of a small response is mostly that of the long poll.
        if bytes.len() >= bytes_max / 2 {
            pace.record(bytes.len(), began.elapsed());
        }
        wire::decode_frame(&bytes)
            .map_err(|error| TransportError::Refused { member: source, message: error.to_string() })
    }
}

impl RegistryHandle {
    /// Serves a pull from a follower that has applied everything up to `after`.
    pub(super) async fn pulled(
        &self,
        from: MemberId,
        after: Option<LogId>,
        wait: Duration,
        bytes_max: usize,
    ) -> Result<PeerResponse, String> {
        // A one-off pull, such as for a membership change, does not occupy a follower slot.
        if !wait.is_zero() && (self.leads_others() || !self.assign_slot(from, FOLLOWERS_MAX)) {
            return Ok(PeerResponse::Full);
        }
        let first = after.map_or(0, |id| id.index() + 1);
        let mut applied = self.inner.shared.applied.subscribe();
        let _ = tokio::time::timeout(wait.min(WAIT), applied.wait_for(|index| *index >= first)).await;
        let Some(applied) = self.inner.raft().metrics().borrow_watched().last_applied else {
            return Ok(PeerResponse::Full);
        };
        let until = applied.index() + 1;
        let Some((beacon, received)) = self.newest_beacon() else { return Ok(PeerResponse::Full) };
        let age_ms = received.age().as_millis() as u64;
        let since = self.inner.again.log().since(first, until, bytes_max.min(ENTRIES_BYTES_MAX));
        let Some((prev, entries)) = since.map_err(|error| error.to_string())? else {
            // If the follower is ahead, this replica may be partitioned. Send it elsewhere, not to an old snapshot.
            return Ok(if first > until { PeerResponse::Full } else { PeerResponse::Purged });
        };
        if self.inner.again.would_purge(first, until)
            && let Some(newest) = self.inner.state.checkpoints().map_err(|error| error.to_string())?.pop()
        {
            self.inner.state.keep_for_reader(&newest);
        }
        let entries = entries.into_iter().map(|entry| wire::entry_bytes(entry).into()).collect();
        Ok(PeerResponse::Pulled { prev: prev.map(Into::into), entries, beacon, age_ms })
    }

    /// Whether this replica is the leader and has other voters or learners, to which it leaves the followers.
    fn leads_others(&self) -> bool {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        metrics.state == ServerState::Leader && metrics.membership_config.membership().nodes().count() > 1
    }

    /// Assigns or renews one of `most` follower slots for `from`.
    fn assign_slot(&self, from: MemberId, most: usize) -> bool {
        let mut followers = self.inner.followers.lock().unwrap_or_else(PoisonError::into_inner);
        followers.retain(|_, asked| asked.elapsed() < FOLLOWER_TIMEOUT);
        if followers.len() >= most && !followers.contains_key(&from) {
            return false;
        }
        followers.insert(from, Instant::now());
        true
    }

    /// Offers the newest snapshot to a follower that needs purged entries.
    pub(super) async fn offered(&self, from: MemberId) -> Result<PeerResponse, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        // Twice the slots: followers of other followers come here too, since only voters and learners may serve
        // snapshots.
        let Some((beacon, _)) = self.newest_beacon().filter(|_| self.assign_slot(from, 2 * FOLLOWERS_MAX)) else {
            return Ok(PeerResponse::Full);
        };
        let Some(newest) = self.inner.state.checkpoints().map_err(|error| text(&error))?.pop() else {
            self.inner.raft().trigger().snapshot().await.map_err(|error| text(&error))?;
            return Err("a snapshot is being created; retry later".to_owned());
        };
        self.inner.state.keep_for_reader(&newest);
        let name = newest.path.file_name().and_then(|name| name.to_str()).ok_or("a snapshot without a name")?;
        let progress = crate::state_machine::progress(&newest.read().map_err(|error| text(&error))?);
        let (applied, membership) = progress.map_err(|error| text(&error))?;
        let files = newest.files().map_err(|error| text(&error))?;
        Ok(PeerResponse::Offered {
            name: name.to_owned(),
            progress: wire::WireProgress::new(applied, &membership),
            files: files.into_iter().map(|file| (file.name, file.size_bytes)).collect(),
            beacon,
        })
    }

    /// Reads one chunk of an offered snapshot.
    pub(super) fn piece(
        &self,
        from: MemberId,
        snapshot: &str,
        file: u32,
        offset: u64,
        bytes_max: usize,
    ) -> Result<PeerResponse, String> {
        let text = |error: std::io::Error| error.to_string();
        let all = self.inner.state.checkpoints().map_err(|error| error.to_string())?;
        let named =
            |checkpoint: &consensus_store::Checkpoint| checkpoint.path.file_name().is_some_and(|n| n == snapshot);
        let checkpoint = all.into_iter().find(named).ok_or("the snapshot no longer exists; request a newer one")?;
        self.inner.state.keep_for_reader(&checkpoint);
        // Keep the follower's slot: it will pull the entries after the snapshot.
        if let Some(asked) = self.inner.followers.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&from) {
            *asked = Instant::now();
        }
        let files = checkpoint.files().map_err(text)?;
        let wanted = files.get(file as usize).ok_or("no such file in the snapshot")?;
        let left = wanted.size_bytes.checked_sub(offset).ok_or("the offset is past the end of the file")?;
        let length = PIECE_BYTES.min(bytes_max).min(usize::try_from(left).unwrap_or(PIECE_BYTES));
        read_piece(&checkpoint.path.join(&wanted.name), offset, length)
            .map(|bytes| PeerResponse::Piece(bytes.into()))
            .map_err(text)
    }
}
