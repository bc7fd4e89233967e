//! The decisions of checkpoint replication, sans-IO: quorum writes and reads of a pointer, with the archive copied first.
//!
//! A run offers a checkpoint to all custodians, and asks one of them, the *keeper*, to store it. It is *saved* once
//! another region stores it and a majority knows of it. The next run reads from a majority that has seen its binding, so
//! it learns of every saved checkpoint, and no earlier run can save another.

use consensus_core::custody::{CustodyRecord, Quorum};
use cpi::ids::{Epoch, Fence, MemberId};
use node_runs::custodians::Checkpoint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A keeper is replaced after this many failed requests in a row, and one more for each GiB of the checkpoint: a large
/// copy is worth waiting for the restart of a node.
const KEEPER_FAILURES_MIN: u64 = 3;
const KEEPER_FAILURES_MAX: u64 = 300;

/// What orders checkpoints. One checkpoint may have two digests, its manifest's and its archive's.
pub(crate) fn position(checkpoint: impl Into<Option<Checkpoint>>) -> Option<(Fence, u64)> {
    checkpoint.into().map(|checkpoint| (checkpoint.fence, checkpoint.sequence))
}

/// Replaces `known` if `checkpoint` is later.
pub(crate) fn advance(known: &mut Option<Checkpoint>, checkpoint: Checkpoint) {
    if position(checkpoint) > position(*known) {
        *known = Some(checkpoint);
    }
}

/// Where a checkpoint must be stored before the custodians record it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reach {
    OtherRegion,
    /// At the provider, because the run has ended. The custodians complete the copy.
    HandedOver,
    /// At the provider, because the owner has turned copies off.
    Provider,
}

/// How far a checkpoint has got. The provider sends it with each offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// Only the provider has the archive.
    Offered,
    /// Another region has it, so custodians record the checkpoint even if they cannot store it.
    Copied,
    /// A majority has recorded it.
    Saved,
}

/// A task's custodians according to one of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CustodianSet {
    /// The version of the custody record. The highest one counts.
    pub version: (Epoch, u64),
    pub current: Vec<MemberId>,
    /// The previous custodians, during a change.
    pub former: Vec<MemberId>,
}

impl CustodianSet {
    pub fn of(custody: &CustodyRecord) -> Self {
        let former = custody.former.clone().unwrap_or_default();
        Self { version: custody.version(), current: custody.custodians.clone(), former }
    }

    /// The custodians in a lease. Any response replaces them.
    pub fn assumed(current: Vec<MemberId>) -> Self {
        Self { version: (Epoch { counter: 0, member: MemberId(0) }, 0), current, former: Vec::new() }
    }

    pub fn members(&self) -> Vec<MemberId> {
        let former = self.former.iter().filter(|member| !self.current.contains(member));
        self.current.iter().chain(former).copied().collect()
    }

    /// Takes `other` if it is newer.
    pub fn update(&mut self, other: Self) {
        if other.version > self.version {
            *self = other;
        }
    }

    fn is_majority(&self, members: impl IntoIterator<Item = MemberId>) -> bool {
        let mut quorum = Quorum::joint(&self.current, &self.former);
        members.into_iter().any(|member| quorum.synced_by(member))
    }
}

/// What one custodian has of a task's checkpoints. Each field only increases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct CheckpointRecord {
    /// The one whose archive is stored here.
    pub stored: Option<Checkpoint>,
    /// The latest that is known to be stored somewhere.
    pub latest: Option<Checkpoint>,
    /// The latest that is known to be saved.
    pub saved: Option<Checkpoint>,
    /// Whether the stored archive is also an input of the task, and must outlive the checkpoint.
    pub is_shared: bool,
}

impl CheckpointRecord {
    /// Records an offer from the bound run.
    pub fn offered(&mut self, checkpoint: Checkpoint, stage: Stage) {
        if stage >= Stage::Copied {
            advance(&mut self.latest, checkpoint);
        }
        if stage == Stage::Saved {
            advance(&mut self.saved, checkpoint);
        }
    }

    pub fn checkpoints_mut(&mut self) -> impl Iterator<Item = &mut Checkpoint> {
        [&mut self.stored, &mut self.latest, &mut self.saved].into_iter().flatten()
    }

    /// Whether `checkpoint` is newer than the stored one.
    pub fn wants(&self, checkpoint: Checkpoint) -> bool {
        position(self.stored) < position(checkpoint)
    }

    /// Records that the archive of a wanted checkpoint has arrived.
    pub fn store(&mut self, checkpoint: Checkpoint) {
        self.stored = Some(checkpoint);
        if position(checkpoint) >= position(self.latest) {
            self.latest = Some(checkpoint);
        }
    }
}

/// A custodian's response to an offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CopyStatus {
    /// It stores this checkpoint, or a later one.
    Stored,
    /// It is fetching the archive. Offer again.
    Fetching,
    /// It has recorded the offer, but cannot store the archive.
    Refused(String),
    /// The run is superseded, and nothing was recorded.
    Superseded,
}

/// The provider's side of copying one checkpoint.
#[derive(Debug, Clone)]
pub(crate) struct Replication {
    pub checkpoint: Checkpoint,
    pub custodians: CustodianSet,
    pub reach: Reach,
    me: MemberId,
    /// Each custodian's last response, and the stage that it responded to. Without a status, it has only recorded the offer.
    responses: BTreeMap<MemberId, (Stage, Option<CopyStatus>)>,
    /// How many requests in a row have failed.
    failures: BTreeMap<MemberId, u64>,
}

impl Replication {
    pub fn new(me: MemberId, checkpoint: Checkpoint, custodians: CustodianSet) -> Self {
        let reach = Reach::OtherRegion;
        Self { checkpoint, custodians, reach, me, responses: BTreeMap::new(), failures: BTreeMap::new() }
    }

    /// Begins again with `checkpoint`, and remembers which custodians are unreachable.
    pub fn restart(&mut self, checkpoint: Checkpoint) {
        self.checkpoint = checkpoint;
        self.responses.clear();
    }

    /// Applies the result of an offer at `stage`; `None` if it failed.
    pub fn handle(&mut self, from: MemberId, stage: Stage, response: Option<(Option<CopyStatus>, CustodianSet)>) {
        let Some((status, custodians)) = response else {
            *self.failures.entry(from).or_default() += 1;
            return;
        };

        let refusal = self.status(from).filter(|known| matches!(known, CopyStatus::Refused(_))).cloned();
        self.responses.insert(from, (stage, status.or(refusal)));
        self.failures.remove(&from);
        self.custodians.update(custodians);
    }

    fn status(&self, member: MemberId) -> Option<&CopyStatus> {
        self.responses.get(&member)?.1.as_ref()
    }

    /// Another region that stores the checkpoint.
    pub fn stored_at(&self) -> Option<MemberId> {
        let mut others = self.responses.keys().copied().filter(|member| *member != self.me);
        others.find(|member| self.status(*member) == Some(&CopyStatus::Stored))
    }

    /// The custodian that is to fetch it: one that has begun, or else the first that can. That is normally the origin.
    fn keeper(&self) -> Option<MemberId> {
        if self.reach == Reach::Provider || self.stored_at().is_some() {
            return None;
        }

        let failures_max = KEEPER_FAILURES_MAX.min(KEEPER_FAILURES_MIN + (self.checkpoint.size_bytes >> 30));
        let is_able = |member: &MemberId| {
            *member != self.me
                && self.failures.get(member).is_none_or(|count| *count < failures_max)
                && matches!(self.status(*member), None | Some(CopyStatus::Fetching))
        };
        self.custodians.members().into_iter().filter(is_able).min_by_key(|member| self.status(*member).is_none())
    }

    /// Whether the next offer asks `member` to store the checkpoint.
    pub fn wants_copy_at(&self, member: MemberId) -> bool {
        member == self.me || self.keeper() == Some(member)
    }

    /// The stage to send with the next offer.
    pub fn stage(&self) -> Stage {
        let members = self.custodians.members();
        let is_kept_here = !members.contains(&self.me) || self.status(self.me) == Some(&CopyStatus::Stored);
        let is_one_enough = self.reach != Reach::OtherRegion || members == [self.me];
        let is_stored = self.stored_at().is_some() || (is_one_enough && is_kept_here);
        if !is_stored {
            return Stage::Offered;
        }

        let informed = self.responses.iter().filter(|(_, (stage, status))| match status {
            Some(CopyStatus::Stored) => true,
            None | Some(CopyStatus::Fetching | CopyStatus::Refused(_)) => *stage >= Stage::Copied,
            Some(CopyStatus::Superseded) => false,
        });
        if self.custodians.is_majority(informed.map(|(member, _)| *member)) { Stage::Saved } else { Stage::Copied }
    }

    /// The custodians that need another offer.
    pub fn pending(&self) -> Vec<MemberId> {
        let stage = self.stage();
        let keeper = self.keeper();
        let is_pending = |member: &MemberId| match self.responses.get(member) {
            None | Some((_, Some(CopyStatus::Fetching))) => true,
            Some((_, Some(CopyStatus::Superseded))) => false,
            Some((known, _)) => *known < stage || keeper == Some(*member) || self.is_unreachable(*member),
        };
        self.custodians.members().into_iter().filter(is_pending).collect()
    }

    /// Whether the last request to `member` failed.
    pub fn is_unreachable(&self, member: MemberId) -> bool {
        self.failures.contains_key(&member)
    }

    /// Whether there is no point in waiting for `member`.
    fn is_absent(&self, member: MemberId) -> bool {
        self.is_unreachable(member) && (self.keeper() != Some(member) || self.stage() == Stage::Saved)
    }

    /// Whether every reachable custodian has done what it can.
    pub fn is_settled(&self) -> bool {
        self.pending().into_iter().all(|member| self.is_absent(member))
    }

    /// Whether the next checkpoint may take this one's place. Waiting for that keeps a slow link from never completing
    /// a copy.
    pub fn is_replaceable(&self) -> bool {
        let knows = |member: &MemberId| self.responses.get(member).is_some_and(|(stage, _)| *stage == Stage::Saved);
        self.pending().iter().all(|member| self.is_absent(*member) || knows(member))
    }

    /// The custodians that cannot store the archive, with their reasons.
    pub fn refusals(&self) -> impl Iterator<Item = (MemberId, &str)> {
        self.responses.iter().filter_map(|(member, (_, status))| match status {
            Some(CopyStatus::Refused(why)) => Some((*member, why.as_str())),
            _ => None,
        })
    }
}

/// What a starting run does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Restore {
    /// Fewer than a majority responded, so a checkpoint may be unknown. Ask again.
    NoQuorum,
    /// No custodian that responded stores this checkpoint, but another may. Ask again.
    Wait(Checkpoint),
    /// Start from `found`, which one of `sources` has, or from nothing. `lost` is a later one that is not available.
    Start { found: Option<Checkpoint>, sources: Vec<MemberId>, lost: Option<Checkpoint> },
}

/// The latest checkpoint that is stored according to `records`, and where.
pub(crate) fn best_stored(records: &BTreeMap<MemberId, CheckpointRecord>) -> (Option<Checkpoint>, Vec<MemberId>) {
    let found = records.values().filter_map(|record| record.stored).max();
    let sources = records.iter().filter(|(_, record)| found.is_some() && record.stored == found);
    (found, sources.map(|(member, _)| *member).collect())
}

/// Decides from the records of the custodians that responded. Once `has_waited` is set, absent ones count as lost.
pub(crate) fn restore(
    custodians: &CustodianSet,
    records: &BTreeMap<MemberId, CheckpointRecord>,
    has_waited: bool,
) -> Restore {
    if !custodians.is_majority(records.keys().copied()) {
        return Restore::NoQuorum;
    }
    let (found, sources) = best_stored(records);
    let lost = records.values().filter_map(|record| record.latest).max();
    let lost = lost.filter(|latest| position(*latest) > position(found));
    let is_one_absent = custodians.members().iter().any(|member| !records.contains_key(member));
    match lost {
        Some(latest) if is_one_absent && !has_waited => Restore::Wait(latest),
        _ => Restore::Start { found, sources, lost },
    }
}
