//! The provider's own machines: moves runs off them, withholds their faulty chips, and treats one that it cannot reach
//! as a partition of that machine's runs.

use super::Provider;
use super::confined::TakenChips;
use crate::negotiation::action::RunOrder;
use crate::negotiation::message::Attempt;
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::outcome::RunOutcome;
use crate::negotiation::progress::Silence;
use crate::negotiation::record::LeasePhase;
use crate::negotiation::target::Target;
use crate::negotiation::volumes::{HostKey, host_key};
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::MemberId;
use cpi::reason::Reason;
use std::collections::{BTreeMap, BTreeSet};

/// The number of chips that are out of service on each server, by pool and class.
pub type WithheldChips = BTreeMap<(String, String), BTreeMap<u32, u32>>;

/// The pool, the class and the server number of each worker, by its name.
pub type WorkerServers = BTreeMap<String, (String, String, u32)>;

/// A change on the machines that run this region's leases.
#[derive(Debug, Clone)]
pub enum HostInput {
    /// Stops a run. Unless it succeeds first, it ends with this reason. If origins retry that, the task may return to
    /// this region, unlike after an eviction.
    Displace(Attempt, Reason),
    /// Replaces the chips that are not offered.
    Withhold(WithheldChips),
    /// Replaces the runs that hold withheld chips, each with the number of them. Those are not subtracted from the free
    /// chips until the run has ended.
    FaultyInUse(BTreeMap<Attempt, u32>),
    /// Replaces the runs whose machine cannot be reached. Their leases are not renewed, so their origins decide how
    /// long to wait.
    Unreachable(BTreeSet<Attempt>),
    /// Replaces the pool, class and server number of each worker, by its name.
    Workers(WorkerServers),
    /// The files of a run are being fetched.
    Fetching {
        /// The run.
        attempt: Attempt,
        /// How much longer that is expected to take.
        left_ms: u64,
        /// Whether the executor has given up its order to start. It then reports `Fetched`, and waits for another.
        is_waiting: bool,
    },
    /// The files of a waiting run have arrived.
    Fetched(Attempt),
    /// The program of a run has exited. Its end follows once its files are collected.
    Exited(Attempt),
    /// Why a run is ending. Its end, or its displacement, follows.
    Judged(Attempt, consensus_gang::Verdict),
    /// A run has stopped logging and saving or, without a warning, has continued. It may be lost, so repeat it.
    Silent(Attempt, Option<String>),
    /// Replaces what is stored of a run's silence. The next `Silent` reports its timeout to the holder.
    Observed(Attempt, Silence),
    /// A run has a checkpoint with its work up to this time. The time is 0 for a checkpoint that it has restored.
    Saved(Attempt, Timestamp),
    /// A run's checkpoints are numbered after this one.
    CheckpointBase(Attempt, u64),
    /// Replaces the regions that have lasting volumes on each worker, by the worker's name.
    Volumes(BTreeMap<String, BTreeSet<MemberId>>),
    /// A run continues after a freeze that was long enough to harm it.
    Thawed(Attempt),
    /// Replaces the chips that confined tasks must wait for.
    TakenChips(TakenChips),
}

#[derive(Debug, Default)]
pub(super) struct Hosts {
    pub(super) withheld: WithheldChips,
    pub(super) workers: BTreeMap<HostKey, (String, String, u32)>,
    /// The name of each worker, by its pool, class and server number.
    pub(super) names: BTreeMap<(String, String, u32), String>,
    pub(super) volume_owners: BTreeMap<String, BTreeSet<MemberId>>,
    pub(super) taken_chips: TakenChips,
    faulty_in_use: BTreeMap<Attempt, u32>,
    unreachable_since: BTreeMap<Attempt, Monotonic>,
}

impl Hosts {
    /// The number of the worker `name`, if it is in the class of `target`.
    pub fn server_of(&self, name: &str, target: &Target) -> Option<u32> {
        let (pool, class, server) = self.workers.get(&host_key(name))?;
        (*pool == target.pool && *class == target.class).then_some(*server)
    }

    /// Whether a run's machine cannot be reached.
    pub fn is_unreachable(&self, attempt: &Attempt) -> bool {
        self.unreachable_since.contains_key(attempt)
    }
}

impl Provider {
    /// Whether a server of a pool and class is the worker `host`.
    pub(super) fn is_worker(&self, host: HostKey, (pool, class): (u16, u16), server: u32) -> bool {
        let pool = self.capacity.pool(pool);
        let is_here = |it: &(String, String, u32)| {
            it.2 == server && it.0 == pool.name && it.1 == pool.classes[usize::from(class)].name
        };
        self.hosts.workers.get(&host).is_some_and(is_here)
    }

    /// Takes the faulty chips that no run holds out of the free capacity.
    pub(super) fn withhold_chips(&mut self) {
        let mut withheld = self.hosts.withheld.clone();
        for (attempt, held) in &self.hosts.faulty_in_use {
            let Some(lease) = self.leases.get(attempt).filter(|lease| lease.slot.is_some()) else { continue };
            let record = &lease.record;
            // The rest of a shared chip would be offered, and it is not known which rank holds a gang's.
            if record.quantity.chip_milli.is_multiple_of(1000) && record.seats.others.is_empty() {
                let class = withheld.get_mut(&(record.target.pool.to_string(), record.target.class.to_string()));
                if let Some(count) = class.and_then(|servers| servers.get_mut(&record.server)) {
                    *count = count.saturating_sub(*held);
                }
            }
        }
        self.capacity.withhold_chips(&withheld);
        self.changes += 1;
    }

    /// Withholds the faulty chips that a run has just given back.
    pub(super) fn withhold_chips_of(&mut self, attempt: &Attempt) {
        if self.hosts.faulty_in_use.remove(attempt).is_some() {
            self.withhold_chips();
        }
    }

    pub(crate) fn handle_host(&mut self, now: Now, input: HostInput, out: &mut Outbox) {
        match input {
            HostInput::Displace(attempt, reason) => {
                let Some(lease) = self.leases.get_mut(&attempt) else { return };
                if lease.record.phase != LeasePhase::Ended && lease.record.outcome.is_none() {
                    // Persist first: after a restart the run must not be reported as cancelled.
                    lease.record_mut().outcome = Some(RunOutcome { reason: Some(reason), ..RunOutcome::default() });
                    lease.write(out);
                    out.run_after(lease.persist, RunOrder::Cancel(attempt));
                }
            }
            HostInput::Fetching { attempt, left_ms, is_waiting } => {
                self.note_fetching(now, attempt, left_ms, is_waiting, out);
            }
            HostInput::Fetched(attempt) => self.note_fetched(attempt, out),
            HostInput::Volumes(owners) => self.hosts.volume_owners = owners,
            HostInput::TakenChips(taken) => self.hosts.taken_chips = taken,
            HostInput::Workers(workers) => {
                self.hosts.names = workers.iter().map(|(name, server)| (server.clone(), name.clone())).collect();
                self.hosts.workers = workers.into_iter().map(|(name, server)| (host_key(&name), server)).collect();
                self.changes += 1;
            }
            HostInput::Exited(attempt) => self.spot.note_exited(&attempt),
            HostInput::Silent(attempt, warning) => {
                if let Some(holder) = self.holder_of(&attempt) {
                    let timeout_ms = self.learned_timeout_ms(&attempt);
                    out.notify(holder, Notice::Stall { run: attempt, warning, timeout_ms });
                }
            }
            HostInput::Observed(attempt, silence) => {
                self.change_progress(attempt, |progress| progress.silence = silence, out);
            }
            HostInput::Saved(attempt, at) => self.note_saved_work(attempt, at, out),
            HostInput::CheckpointBase(attempt, sequence) => {
                let Some(lease) = self.leases.get_mut(&attempt) else { return };
                lease.facts_mut().checkpoint_base = sequence;
                lease.write(out);
            }
            HostInput::Thawed(attempt) => self.note_thaw(now, attempt, out),
            HostInput::Judged(attempt, verdict) => self.note_verdict(attempt, &verdict),
            HostInput::Withhold(withheld) => {
                self.hosts.withheld = withheld;
                self.withhold_chips();
            }
            HostInput::FaultyInUse(runs) => {
                self.hosts.faulty_in_use = runs;
                self.withhold_chips();
            }
            HostInput::Unreachable(attempts) => {
                let before = std::mem::take(&mut self.hosts.unreachable_since);
                let since = |attempt| (attempt, before.get(&attempt).copied().unwrap_or(now.mono));
                self.hosts.unreachable_since = attempts.into_iter().map(since).collect();
            }
        }
    }
}
