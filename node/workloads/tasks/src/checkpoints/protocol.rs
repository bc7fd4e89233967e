//! The decisions of checkpoint replication, sans-IO: quorum writes and reads of a pointer, with the archive copied first.
//!
//! A run offers a checkpoint to all custodians. It is *saved* once another region stores the archive and a majority
//! knows of it. The next run reads from a majority that has seen its binding, so it learns of every saved checkpoint,
//! and no earlier run can save another.

use consensus_core::custody::{CustodyRecord, Quorum};
use cpi::ids::{Epoch, MemberId};
use node_runs::custodians::Checkpoint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
            self.latest = self.latest.max(Some(checkpoint));
        }
        if stage == Stage::Saved {
            self.saved = self.saved.max(Some(checkpoint));
        }
    }

    /// Whether `checkpoint` is newer than the stored one.
    pub fn wants(&self, checkpoint: Checkpoint) -> bool {
        self.stored < Some(checkpoint)
    }

    /// Records that the archive of a wanted checkpoint has arrived.
    pub fn store(&mut self, checkpoint: Checkpoint) {
        self.stored = self.stored.max(Some(checkpoint));
        self.latest = self.latest.max(Some(checkpoint));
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
    me: MemberId,
    /// Each custodian's last response, and the stage that it responded to.
    responses: BTreeMap<MemberId, (Stage, CopyStatus)>,
    /// The custodians whose last request failed.
    unreachable: Vec<MemberId>,
}

impl Replication {
    pub fn new(me: MemberId, checkpoint: Checkpoint, custodians: CustodianSet) -> Self {
        Self { checkpoint, custodians, me, responses: BTreeMap::new(), unreachable: Vec::new() }
    }

    /// Applies the result of an offer at `stage`; `None` if it failed.
    pub fn handle(&mut self, from: MemberId, stage: Stage, response: Option<(CopyStatus, CustodianSet)>) {
        self.unreachable.retain(|member| *member != from);
        match response {
            Some((status, custodians)) => {
                self.responses.insert(from, (stage, status));
                self.custodians.update(custodians);
            }
            None => self.unreachable.push(from),
        }
    }

    /// The stage to send with the next offer.
    pub fn stage(&self) -> Stage {
        let is_alone = self.custodians.members() == [self.me];
        let mut stored = self.responses.iter().filter(|(_, (_, status))| *status == CopyStatus::Stored);
        if !stored.any(|(member, _)| *member != self.me || is_alone) {
            return Stage::Offered;
        }
        let informed = self.responses.iter().filter(|(_, (stage, status))| match status {
            CopyStatus::Stored => true,
            CopyStatus::Fetching | CopyStatus::Refused(_) => *stage >= Stage::Copied,
            CopyStatus::Superseded => false,
        });
        if self.custodians.is_majority(informed.map(|(member, _)| *member)) { Stage::Saved } else { Stage::Copied }
    }

    /// The custodians that need another offer.
    pub fn pending(&self) -> Vec<MemberId> {
        let stage = self.stage();
        let is_pending = |member: &MemberId| match self.responses.get(member) {
            None | Some((_, CopyStatus::Fetching)) => true,
            Some((_, CopyStatus::Superseded)) => false,
            Some((known, _)) => *known < stage,
        };
        self.custodians.members().into_iter().filter(is_pending).collect()
    }

    /// Whether the last request to `member` failed.
    pub fn is_unreachable(&self, member: MemberId) -> bool {
        self.unreachable.contains(&member)
    }

    /// Whether every reachable custodian has done what it can.
    pub fn is_settled(&self) -> bool {
        self.pending().into_iter().all(|member| self.is_unreachable(member))
    }

    /// Whether the next checkpoint may take this one's place. Waiting for that keeps a slow link from never completing
    /// a copy.
    pub fn is_replaceable(&self) -> bool {
        let knows = |member: &MemberId| self.responses.get(member).is_some_and(|(stage, _)| *stage == Stage::Saved);
        self.pending().iter().all(|member| self.is_unreachable(*member) || knows(member))
    }

    /// The custodians that cannot store the archive, with their reasons.
    pub fn refusals(&self) -> impl Iterator<Item = (MemberId, &str)> {
        self.responses.iter().filter_map(|(member, (_, status))| match status {
            CopyStatus::Refused(why) => Some((*member, why.as_str())),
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
    let lost = records.values().filter_map(|record| record.latest).max().filter(|latest| Some(*latest) > found);
    let is_one_absent = custodians.members().iter().any(|member| !records.contains_key(member));
    match lost {
        Some(latest) if is_one_absent && !has_waited => Restore::Wait(latest),
        _ => Restore::Start { found, sources, lost },
    }
}
