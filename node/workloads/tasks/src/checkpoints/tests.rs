//! A seeded simulation of checkpoint replication, with lost messages, full disks, lagging records and superseded runs.

use super::protocol::{CheckpointRecord, CopyStatus, CustodianSet, Reach, Replication, Restore, Stage, restore};
use crate::run_peers::RunStatus;
use consensus_base::time::Timestamp;
use consensus_core::custody::{Binding, CustodyRecord};
use consensus_core::negotiation::Target;
use cpi::ids::{ContentDigest, LeaseId, MemberId, TaskId};
use node_runs::custodians::Checkpoint;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

const CUSTODIANS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

struct Custodian {
    /// May be behind the holder's.
    custody: CustodyRecord,
    record: CheckpointRecord,
}

impl Custodian {
    /// Responds as the driver does. `transfer` is what becomes of a fetch, if the offer asks for one.
    fn offer(
        &mut self,
        checkpoint: Checkpoint,
        stage: Stage,
        transfer: Option<CopyStatus>,
    ) -> Option<(Option<CopyStatus>, CustodianSet)> {
        let status = match RunStatus::of(&self.custody, checkpoint.provider, checkpoint.fence) {
            RunStatus::Unknown => return None,
            RunStatus::Superseded => Some(CopyStatus::Superseded),
            RunStatus::Bound => {
                self.record.offered(checkpoint, stage);
                if self.record.wants(checkpoint) && transfer == Some(CopyStatus::Stored) {
                    self.record.store(checkpoint);
                }
                if self.record.wants(checkpoint) { transfer } else { Some(CopyStatus::Stored) }
            }
        };
        Some((status, CustodianSet::of(&self.custody)))
    }
}

struct World {
    rng: ChaCha8Rng,
    custody: CustodyRecord,
    custodians: BTreeMap<MemberId, Custodian>,
    /// The current checkpoint of each run. Superseded runs go on offering.
    runs: Vec<Replication>,
    /// Every checkpoint that reached [`Stage::Saved`].
    saved: Vec<Checkpoint>,
    /// Each finished search: the run's first own checkpoint, and the latest that it restored or reported as lost.
    searches: Vec<(Checkpoint, Option<Checkpoint>)>,
    waits: u32,
}

impl World {
    fn new(seed: u64) -> Self {
        let custody = CustodyRecord::submitted(TaskId([1; 16]), CUSTODIANS.to_vec(), CUSTODIANS[0]);
        let custodian = |member| (member, Custodian { custody: custody.clone(), record: CheckpointRecord::default() });
        let (rng, custodians) = (ChaCha8Rng::seed_from_u64(seed), CUSTODIANS.map(custodian).into());
        Self { rng, custody, custodians, runs: Vec::new(), saved: Vec::new(), searches: Vec::new(), waits: 0 }
    }

    fn replicate_custody(&mut self) {
        let member = CUSTODIANS[self.rng.random_range(0..3)];
        self.custodians.get_mut(&member).unwrap().custody = self.custody.clone();
    }

    /// Binds the task to a custodian or another member, which searches while the earlier runs go on.
    fn next_attempt(&mut self) {
        let (fence, provider) = (self.custody.next_fence(), MemberId(self.rng.random_range(1..=5)));
        let target = Target { pool: "main".into(), class: "any".into(), variant: 0 };
        let (lease, currency, at) = (LeaseId([0; 16]), "CNY".into(), Timestamp(0));
        self.custody.bind(Binding { fence, provider, lease, target, price_hour_micro: 0, currency, at }).unwrap();
        self.custody.revision += 1;
        let first = Checkpoint { fence, sequence: 1, provider, digest: ContentDigest([0; 32]), size_bytes: 1, at };
        loop {
            self.replicate_custody();
            self.offer();
            let mut records = BTreeMap::new();
            for (member, custodian) in &self.custodians {
                if RunStatus::of(&custodian.custody, provider, fence) == RunStatus::Bound && self.rng.random_bool(0.7) {
                    records.insert(*member, custodian.record);
                }
            }
            let has_waited = self.rng.random_bool(0.1);
            match restore(&CustodianSet::of(&self.custody), &records, has_waited) {
                Restore::NoQuorum => {}
                Restore::Wait(_) => self.waits += 1,
                Restore::Start { found, sources, lost } => {
                    assert!(lost.is_none() || has_waited, "no custodian has lost its disk");
                    assert_eq!(found.is_some(), !sources.is_empty());
                    assert!(sources.iter().all(|source| self.custodians[source].record.stored == found));
                    self.searches.push((first, found.max(lost)));
                    break;
                }
            }
        }
        self.runs.push(Replication::new(provider, first, CustodianSet::assumed(CUSTODIANS.to_vec())));
    }

    /// One of the last two runs takes its next checkpoint, or sends one offer.
    fn offer(&mut self) {
        let back = self.rng.random_range(0..2);
        let Some(run) = self.runs.iter_mut().rev().nth(back) else { return };
        let (checkpoint, stage, pending) = (run.checkpoint, run.stage(), run.pending());
        if pending.is_empty() || (run.is_replaceable() && self.rng.random_bool(0.3)) {
            let next = Checkpoint { sequence: checkpoint.sequence + 1, ..checkpoint };
            run.restart(next);
            return;
        }
        let member = pending[self.rng.random_range(0..pending.len())];
        let custodian = self.custodians.get_mut(&member).unwrap();
        let transfers = [CopyStatus::Stored, CopyStatus::Fetching, CopyStatus::Refused("full".to_owned())];
        let (before, transfer) = (custodian.record, transfers[self.rng.random_range(0..3)].clone());
        let transfer = run.wants_copy_at(member).then_some(transfer);
        let response = if self.rng.random_bool(0.85) { custodian.offer(checkpoint, stage, transfer) } else { None };
        assert!(custodian.record.stored >= before.stored && custodian.record.latest >= custodian.record.stored);
        assert!(custodian.record == before || custodian.custody.fence == checkpoint.fence, "a superseded run wrote");
        run.handle(member, stage, response.filter(|_| self.rng.random_bool(0.85)));
        if run.stage() == Stage::Saved {
            let mut others = self.custodians.iter().filter(|(member, _)| **member != checkpoint.provider);
            assert!(others.any(|(_, other)| other.record.stored >= Some(checkpoint)), "saved only at its provider");
            self.saved.push(checkpoint);
        }
    }
}

#[test]
fn a_run_restores_the_latest_saved_checkpoint_or_reports_its_loss() {
    let (mut restored, mut waits) = (0, 0);
    for seed in 0..300 {
        let mut world = World::new(seed);
        for _ in 0..400 {
            match world.rng.random_range(0..40) {
                0 => world.next_attempt(),
                1..=4 => world.replicate_custody(),
                _ => world.offer(),
            }
        }
        // This includes checkpoints that a superseded run completed after the search.
        for (first, found) in &world.searches {
            let latest = world.saved.iter().filter(|saved| *saved < first).max().copied();
            assert!(*found >= latest, "seed {seed}: started from {found:?} although {latest:?} was saved");
            restored += u32::from(latest.is_some());
        }
        waits += world.waits;
    }
    assert!(restored > 1000 && waits > 10, "the simulation covers too little: {restored} restores, {waits} waits");
}

#[test]
fn a_sole_custodian_that_runs_the_task_saves_to_its_own_disk() {
    let custody = CustodyRecord::submitted(TaskId([1; 16]), vec![MemberId(1)], MemberId(1));
    let (fence, digest, custodians) = (custody.fence, ContentDigest([0; 32]), CustodianSet::of(&custody));
    let checkpoint = Checkpoint { fence, sequence: 1, provider: MemberId(1), digest, size_bytes: 1, at: Timestamp(0) };
    let mut replication = Replication::new(MemberId(1), checkpoint, custodians.clone());
    replication.handle(MemberId(1), Stage::Offered, Some((Some(CopyStatus::Stored), custodians)));
    assert_eq!((replication.stage(), replication.pending()), (Stage::Saved, vec![MemberId(1)]));
}

/// The copy of a checkpoint by a provider that is no custodian.
fn replication_of(size_bytes: u64) -> Replication {
    let custody = CustodyRecord::submitted(TaskId([1; 16]), CUSTODIANS.to_vec(), CUSTODIANS[0]);
    let provider = MemberId(4);
    let digest = ContentDigest([0; 32]);
    let checkpoint = Checkpoint { fence: custody.fence, sequence: 1, provider, digest, size_bytes, at: Timestamp(0) };
    Replication::new(provider, checkpoint, CustodianSet::of(&custody))
}

/// Sends ten rounds of offers, and returns the custodians that were asked for a copy. `origin` is what becomes of the
/// origin's transfer, or `None` if it is unreachable. The others' succeed.
fn asked_for_copies(run: &mut Replication, origin: Option<CopyStatus>) -> Vec<u64> {
    let mut asked = Vec::new();
    for _ in 0..10 {
        for member in run.pending() {
            if run.wants_copy_at(member) && !asked.contains(&member.0) {
                asked.push(member.0);
            }
            let transfer = if member == CUSTODIANS[0] { origin.clone() } else { Some(CopyStatus::Stored) };
            let response = transfer.map(|status| (asked.contains(&member.0).then_some(status), run.custodians.clone()));
            run.handle(member, run.stage(), response);
        }
    }
    asked
}

#[test]
fn one_other_region_gets_the_copy_and_the_next_stands_in_for_it() {
    let full = CopyStatus::Refused("full".to_owned());
    for (origin, expected) in [(Some(CopyStatus::Stored), vec![1]), (Some(full), vec![1, 2]), (None, vec![1, 2])] {
        let mut run = replication_of(1);
        assert_eq!(asked_for_copies(&mut run, origin), expected);
        assert_eq!(run.stage(), Stage::Saved);
        assert!(run.is_replaceable());
    }
}

#[test]
fn a_terabyte_waits_for_a_restart_of_its_keeper() {
    let mut run = replication_of(1 << 40);
    assert_eq!(asked_for_copies(&mut run, None), [1]);
    assert!(!run.is_replaceable());

    assert_eq!(asked_for_copies(&mut run, Some(CopyStatus::Stored)), [1]);
    assert_eq!(run.stage(), Stage::Saved);
}

#[test]
fn a_copy_in_flight_counts_only_once_it_is_handed_over() {
    let mut run = replication_of(1);
    asked_for_copies(&mut run, Some(CopyStatus::Fetching));
    assert_eq!((run.stage(), run.is_replaceable()), (Stage::Offered, false));

    run.reach = Reach::HandedOver;
    assert_eq!(asked_for_copies(&mut run, Some(CopyStatus::Fetching)), [1]);
    assert_eq!((run.stage(), run.is_replaceable()), (Stage::Saved, true));
}

#[test]
fn with_copies_turned_off_the_custodians_only_record_it() {
    let mut run = replication_of(1);
    run.reach = Reach::Provider;
    assert!(asked_for_copies(&mut run, Some(CopyStatus::Stored)).is_empty());
    assert_eq!(run.stage(), Stage::Saved);
}
