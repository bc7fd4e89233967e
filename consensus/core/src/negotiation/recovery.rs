//! Rebuilds tasks and leases from peers' copies, after a node was restored from a backup. The results are ordinary
//! records, from which the negotiator starts as it does after a crash.

use super::capacity::Seats;
use super::{Attempt, ChargedRun, LeasePhase, LeaseRecord, Need, TaskEvent, TaskRecord, TaskState, read_document};
use super::{LeaseFacts, TaskFacts};
use crate::admission::{Admission, Evidence, RunProfile, TaskOwner};
use crate::custody::{self, Binding, CustodyRecord};
use bytes::Bytes;
use consensus_base::time::Timestamp;
use cpi::dictionary::Dictionary;
use cpi::ids::{ContentDigest, LeaseId, MemberId, TaskId};
use cpi::resource::{Firmness, Quantity};
use cpi::task::OnPartition;
use ed25519_dalek::SigningKey;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The owner of a recovered task whose submitter cannot be verified. No project can have this name, so the task gets
/// no project's secrets or files.
pub const UNVERIFIED_OWNER: &str = "unknown/_restored";
/// Stands in for the document of an ended lease, which its provider has dropped.
const NO_DOCUMENT: &[u8] = br#"{"name":"restored","command":["false"],"retry":{"max_attempts":1}}"#;

/// The part of a lease that its task's binding lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasePlacement {
    lease: LeaseId,
    server: u32,
    seats: Seats,
    quantity: Quantity,
    firmness: Firmness,
}

impl From<&LeaseRecord> for LeasePlacement {
    fn from(record: &LeaseRecord) -> Self {
        let LeaseRecord { lease, server, quantity, firmness, .. } = *record;
        Self { lease, server, seats: record.seats.clone(), quantity, firmness }
    }
}

/// The proof by which an origin recognizes its own submission: a MAC of the id, the owner and the document.
pub fn submission_proof(key: &SigningKey, task: TaskId, principal: &str, document: &[u8]) -> ContentDigest {
    // The input has a fixed length, so a prefixed key is enough.
    let [principal, document] = [principal.as_bytes(), document].map(ContentDigest::of);
    let input = [&b"causeway/submission/1\0"[..], key.as_bytes(), &task.0, &principal.0, &document.0].concat();
    ContentDigest::of(&input)
}

/// What one member stores about a task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskCopy {
    /// The task as submitted.
    pub record: TaskRecord,
    /// Its state.
    pub custody: CustodyRecord,
    /// In a copy for a provider, the profile that stands in for the admission record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<RunProfile>,
    /// Its latest events.
    pub events: Vec<TaskEvent>,
    /// Whether a provider derived it from a lease.
    pub is_from_lease: bool,
}

impl TaskCopy {
    /// A custodian's copy, without events.
    pub fn new(record: TaskRecord, custody: CustodyRecord) -> Self {
        Self { record, custody, profile: None, events: Vec::new(), is_from_lease: false }
    }

    /// What `provider` knows of a task from a lease that its origin holds. It is the only copy if the task has no other
    /// custodian. The task's classification is unknown, so it may run only at this provider.
    pub fn of_lease(provider: MemberId, lease: &LeaseRecord, dictionary: &Dictionary) -> Option<Self> {
        let (Attempt { task, fence }, origin) = (lease.attempt, lease.origin);
        if lease.phase == LeasePhase::Accepted || lease.custodians.first().is_some_and(|first| *first != origin) {
            return None;
        }
        let document = if lease.document.is_empty() { Bytes::from_static(NO_DOCUMENT) } else { lease.document.clone() };
        let need = Need::of_document(&read_document(&document).ok()?, dictionary);
        let need = Need { residency: vec![format!("@{provider}")], ..need };
        let submitted = Timestamp((u128::from_be_bytes(task.0) >> 80) as u64);
        let binding = Binding {
            fence,
            provider,
            lease: lease.lease,
            target: lease.target.clone(),
            price_hour_micro: lease.price_hour_micro,
            currency: lease.currency.clone(),
            at: submitted,
        };
        let charged_runs =
            lease.facts.charging.iter().map(|terms| ChargedRun::new(binding.clone(), terms.clone())).collect();
        let custodians = if lease.custodians.is_empty() { vec![origin] } else { lease.custodians.clone() };
        let custody = CustodyRecord {
            promised: lease.epoch,
            written: lease.epoch,
            state: TaskState::Staging,
            fence,
            runs: 1,
            binding: Some(Arc::new(binding)),
            facts: Arc::new(TaskFacts { charged_runs, ..TaskFacts::default() }),
            ..CustodyRecord::submitted(task, custodians, origin)
        };

        let evidence = Evidence {
            principal: UNVERIFIED_OWNER,
            idempotency_key: None,
            document: &document,
            need: &need,
            is_pinned: false,
            profile: Some(&lease.facts.profile),
        };
        let admission = evidence.admission();
        let record = TaskRecord {
            task,
            principal: UNVERIFIED_OWNER.to_owned(),
            idempotency_key: None,
            document,
            need,
            submitted,
            admission,
            proof: None,
        };
        Some(Self { is_from_lease: true, ..Self::new(record, custody) })
    }

    /// The record of the bound run, if it has charging terms.
    fn charged_run(&self) -> Option<ChargedRun> {
        self.custody
            .facts
            .charged_runs
            .iter()
            .find(|run| self.custody.binding.as_deref() == Some(&run.binding))
            .cloned()
    }

    /// What a provider may know of the task's record.
    fn profile(&self) -> RunProfile {
        self.profile.clone().unwrap_or_else(|| RunProfile::from(&self.record.admission))
    }

    /// Removes what only custodians may know.
    pub fn restrict_to_provider(&mut self) {
        self.profile = Some(self.profile());
        self.record.principal.clear();
        self.record.idempotency_key = None;
        self.record.admission = Admission::default();
        self.record.proof = None;

        let lease_placement = self.custody.facts.lease_placement.clone();
        let charged_runs = self.charged_run().into_iter().collect();
        self.custody.facts = Arc::new(TaskFacts { lease_placement, charged_runs, ..TaskFacts::default() });
        self.custody.cancel = None;
    }

    /// Checks a copy that `from` sent to `me`. A task of this origin loses its owner unless `key` proves its submission.
    pub fn checked(mut self, from: MemberId, me: MemberId, key: &SigningKey) -> Option<Self> {
        let TaskRecord { task, principal, document, .. } = &self.record;
        let may_know = match self.is_from_lease {
            true => self.custody.origin == me && self.custody.binding.as_ref()?.provider == from,
            false => self.custody.is_seated(from),
        };
        let is_one_task = self.custody.task == *task && self.events.iter().all(|event| event.task == *task);
        if !(may_know && is_one_task && custody::is_bounded(&self.custody) && custody::is_task_bounded(&self.record)) {
            return None;
        }
        let expected = submission_proof(key, *task, principal, document);
        if self.custody.origin == me && self.record.proof != Some(expected) {
            (self.record.principal, self.record.idempotency_key) = (UNVERIFIED_OWNER.to_owned(), None);
        }

        // The proof covers the principal, but not the owner in the admission record.
        if self.custody.origin == me {
            self.record.admission.owner = TaskOwner::of_principal(&self.record.principal);
        }
        Some(self)
    }

    /// Merges a checked copy into what `me` has: the newest state under the highest promise. `None` if nothing changes.
    pub fn merged(&self, from: MemberId, me: MemberId, known: Option<&Self>) -> Option<Self> {
        let Some(known) = known else {
            return (self.custody.origin == me || self.custody.is_seated(me) && !self.custody.closed)
                .then(|| self.clone());
        };
        let (ours, theirs, mut merged) = (&known.custody, &self.custody, known.clone());
        let may_change = if self.is_from_lease { ours.seats().eq([me]) } else { ours.is_seated(from) };
        if !may_change || ours.origin != theirs.origin {
            return None;
        }
        if known.record.principal == UNVERIFIED_OWNER && !self.is_from_lease && known.record != self.record {
            (merged.record, merged.events) = (self.record.clone(), self.events.clone());
        }
        if self.is_from_lease {
            if ours.end.is_none() && (theirs.fence > ours.fence || theirs.fence == ours.fence && ours.runs == 0) {
                let (binding, written) = (theirs.binding.clone(), ours.written.max(theirs.written));
                let (fence, state, runs) = (theirs.fence, theirs.state, ours.runs + 1);
                merged.custody = CustodyRecord { binding, written, fence, state, runs, ..ours.clone() };
                if let Some(run) = self.charged_run() {
                    merged.custody.facts_mut().charged_runs.push(run);
                }
            }
        } else if !ours.closed && theirs.version() > ours.version() {
            merged = Self { record: merged.record, ..self.clone() };
        }
        if !ours.closed {
            merged.custody.promised = ours.promised.max(theirs.promised);
        }
        (merged != *known).then_some(merged)
    }

    /// The lease of the run that the task has at `me`. Its run is reattached or reported as lost, but never started.
    pub fn lease_at(&self, me: MemberId) -> Option<LeaseRecord> {
        let Self { record, custody, .. } = self;
        let binding = custody.binding.as_ref().filter(|binding| binding.provider == me && custody.end.is_none())?;
        let LeasePlacement { lease, server, seats, quantity, firmness } = custody.facts.lease_placement.clone()?;
        (lease == binding.lease).then(|| LeaseRecord {
            attempt: Attempt { task: custody.task, fence: binding.fence },
            lease,
            origin: custody.written.member,
            target: binding.target.clone(),
            server,
            seats,
            quantity,
            firmness,
            price_hour_micro: binding.price_hour_micro,
            currency: binding.currency.clone(),
            need: record.need.digest(),
            finish_on_partition: record.need.on_partition == OnPartition::Finish,
            custodians: custody.seats().collect(),
            epoch: custody.written,
            document: record.document.clone(),
            phase: LeasePhase::Started,
            outcome: None,
            facts: LeaseFacts {
                profile: self.profile(),
                charging: self.charged_run().map(|run| run.terms),
                limit_ms: custody.facts.raised_limit_ms(binding.fence).or(custody.facts.extended_ms),
                ..LeaseFacts::default()
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::Epoch;
    use rand::seq::SliceRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    const ME: MemberId = MemberId(1);
    const PEER: MemberId = MemberId(2);

    fn submitted(key: &SigningKey) -> TaskCopy {
        let (task, principal, document) = (TaskId([1; 16]), "ada/vision".to_owned(), Bytes::from_static(NO_DOCUMENT));
        let need = Need::of(&read_document(&document).unwrap().spec, &Dictionary::first());
        let proof = Some(submission_proof(key, task, &principal, &document));
        let admission = Admission {
            owner: TaskOwner::of_principal(&principal),
            kind: crate::admission::TaskKind::Snapshot,
            ..Admission::default()
        };
        let record = TaskRecord {
            task,
            principal,
            idempotency_key: None,
            document,
            need,
            submitted: Timestamp(1),
            admission,
            proof,
        };
        TaskCopy::new(record, CustodyRecord::submitted(task, vec![ME, PEER, MemberId(3)], ME))
    }

    #[test]
    fn only_an_unchanged_submission_keeps_its_owner() {
        let key = SigningKey::from_bytes(&[1; 32]);
        let owner = |change: fn(&mut TaskCopy)| {
            let mut copy = submitted(&key);
            change(&mut copy);
            copy.checked(PEER, ME, &key).map(|copy| copy.record.principal)
        };
        assert_eq!(owner(|_| ()).unwrap(), "ada/vision");
        assert_eq!(owner(|copy| copy.record.principal = "ada/other".into()).unwrap(), UNVERIFIED_OWNER);
        assert_eq!(owner(|copy| copy.record.document = "{}".into()).unwrap(), UNVERIFIED_OWNER);
        assert_eq!(owner(|copy| copy.record.proof = None).unwrap(), UNVERIFIED_OWNER);
        assert_eq!(owner(|copy| copy.custody.custodians = vec![ME]), None);
    }

    #[test]
    fn a_provider_gets_the_profile_and_an_unproven_record_loses_its_owner() {
        let key = SigningKey::from_bytes(&[1; 32]);
        let mut copy = submitted(&key);
        let admission = copy.record.admission.clone();

        let mut restricted = copy.clone();
        restricted.restrict_to_provider();
        assert_eq!(restricted.record.admission, Admission::default());
        assert_eq!(restricted.profile(), RunProfile::from(&admission));

        copy.record.document = "{}".into();
        let checked = copy.checked(PEER, ME, &key).unwrap();
        assert_eq!(checked.record.admission.owner.project, "_restored");
    }

    #[test]
    fn copies_merge_to_the_newest_state_and_highest_promise_in_any_order() {
        let mut copies = vec![submitted(&SigningKey::from_bytes(&[1; 32])); 4];
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(0);
        for _ in 0..200 {
            for TaskCopy { custody, .. } in &mut copies {
                custody.written = Epoch { counter: rng.random_range(1..4), member: PEER };
                custody.promised = Epoch { counter: rng.random_range(custody.written.counter..6), member: PEER };
                custody.revision = rng.random_range(0..4);
            }
            copies.shuffle(&mut rng);
            let all = copies.iter().fold(None, |known, copy| copy.merged(PEER, ME, known.as_ref()).or(known)).unwrap();
            assert_eq!(Some(all.custody.version()), copies.iter().map(|copy| copy.custody.version()).max());
            assert_eq!(Some(all.custody.promised), copies.iter().map(|copy| copy.custody.promised).max());
            assert!(copies.iter().all(|copy| copy.merged(PEER, ME, Some(&all)).is_none()));
        }
    }
}
