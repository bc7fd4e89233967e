//! Invariants checked during a simulation, one per file. Tests prove that each can fail by injecting a bug; see
//! [`crate::bug`].

mod acknowledged_kept;
mod all_end;
mod duplicates_stop;
mod fences_grow;
mod fresh_is_fresh;
mod holds_end;
mod no_overcommit;
mod one_binding;
mod one_key_slot;
mod one_owner;
mod one_result;
mod queues_bounded;
mod reasons_given;
mod reservations_hold;
mod start_after_bind;

use consensus_core::negotiation::{Attempt, Message, Negotiator, Record};
use cpi::ids::{MemberId, StableKey, TaskId};
use cpi::resource::Quantity;

/// An observation that the simulator reports to the invariants.
pub enum Fact<'a> {
    /// A state machine took a step.
    Step {
        /// Index of the region.
        node: usize,
        /// The state machine after the step.
        machine: &'a Negotiator,
        /// Number of queued inputs.
        backlog: usize,
        /// Number of writes not yet synced.
        unsynced: usize,
    },
    /// A record was written but is not durable yet.
    Told {
        /// Index of the region.
        node: usize,
        /// The record written.
        record: &'a Record,
    },
    /// A record became durable.
    Synced {
        /// Index of the region.
        node: usize,
        /// The record synced.
        record: &'a Record,
    },
    /// A state machine emitted a message.
    Said {
        /// Index of the sender.
        node: usize,
        /// The recipient.
        to: MemberId,
        /// The message emitted.
        message: &'a Message,
    },
    /// A submission was acknowledged as durable.
    Acknowledged {
        /// Index of the acknowledging region.
        node: usize,
        /// The acknowledged task.
        task: TaskId,
        /// Number of disks that have the task, according to the response.
        disks: usize,
    },
    /// A run started.
    RunStarted {
        /// Index of the provider.
        node: usize,
        /// The task and fence of the run.
        attempt: Attempt,
        /// Whether a majority of custodians have synced the binding to this provider.
        bound: bool,
        /// The resources that the run uses.
        taken: Quantity,
        /// Total capacity of the run's server class.
        total: Quantity,
        /// Pool and class by name.
        place: (&'a str, &'a str),
    },
    /// The number of active runs of a task, reported after each start and renewal.
    Active {
        /// The task observed.
        task: TaskId,
        /// Number of its runs that are making progress.
        runs: usize,
    },
    /// A run stopped permanently.
    RunStopped {
        /// Index of the provider.
        node: usize,
        /// The task and fence of the run.
        attempt: Attempt,
    },
    /// A network partition began.
    Parted,
    /// Partitions were healed, or a node restarted.
    Healed,
    /// A registry replica served a read.
    Read {
        /// Index of the replica.
        node: usize,
        /// The time up to which it claims to be current, in ms.
        as_of_ms: u64,
        /// How many entries it has applied.
        applied: u64,
        /// How many entries were committed by that moment.
        committed: u64,
    },
    /// A registry replica reported the owner of an identifier.
    Owned {
        /// Index of the replica.
        node: usize,
        /// The identifier's stable key.
        key: StableKey,
        /// The owner according to this replica.
        owner: MemberId,
    },
    /// The scenario has ended, and the system has had time to recover from all faults.
    Over {
        /// Acknowledged tasks that have not ended.
        open: &'a [TaskId],
        /// Acknowledged tasks that are on no disk.
        lost: &'a [TaskId],
        /// Unsettled leases. In registry scenarios: lagging replicas plus pending claims and votes.
        leases: usize,
    },
}

/// A property that must always hold.
pub trait Invariant {
    /// The name that prefixes its violations.
    fn name(&self) -> &'static str;

    /// Updates the invariant's state with a fact and checks it.
    ///
    /// # Errors
    /// A description of the violation.
    fn observe(&mut self, now_ms: u64, fact: &Fact<'_>) -> Result<(), String>;
}

/// Maximum number of violations recorded.
const KEPT_MAX: usize = 100;

/// All invariants, and the violations found so far.
pub struct Invariants {
    all: Vec<Box<dyn Invariant>>,
    violations: Vec<String>,
    /// Check every nth `Step` fact. 1 checks every step; 0 disables all checks.
    pub every: u64,
    seen: u64,
}

impl Default for Invariants {
    fn default() -> Self {
        Self {
            all: vec![
                Box::new(no_overcommit::NoOvercommit::default()),
                Box::new(one_binding::OneBinding::default()),
                Box::new(one_key_slot::OneKeySlot::default()),
                Box::new(one_result::OneResult::default()),
                Box::new(duplicates_stop::DuplicatesStop::default()),
                Box::new(acknowledged_kept::AcknowledgedKept::default()),
                Box::new(holds_end::HoldsEnd::default()),
                Box::new(reasons_given::ReasonsGiven),
                Box::new(reservations_hold::ReservationsHold),
                Box::new(fences_grow::FencesGrow::default()),
                Box::new(fresh_is_fresh::FreshIsFresh),
                Box::new(one_owner::OneOwner::default()),
                Box::new(queues_bounded::QueuesBounded::default()),
                Box::new(all_end::AllEnd),
                Box::new(start_after_bind::StartAfterBind),
            ],
            violations: Vec::new(),
            every: 1,
            seen: 0,
        }
    }
}

impl Invariants {
    /// The names of all invariants.
    pub fn names(&self) -> Vec<&'static str> {
        self.all.iter().map(|invariant| invariant.name()).collect()
    }

    /// Passes a fact to every invariant and records violations.
    pub fn observe(&mut self, now_ms: u64, fact: &Fact<'_>) {
        if self.every == 0 {
            return;
        }
        if matches!(fact, Fact::Step { .. }) {
            self.seen += 1;
            if !self.seen.is_multiple_of(self.every) {
                return;
            }
        }
        for invariant in &mut self.all {
            if let Err(what) = invariant.observe(now_ms, fact)
                && self.violations.len() < KEPT_MAX
            {
                self.violations.push(format!("{}: {what}", invariant.name()));
            }
        }
    }

    /// The recorded violations, each prefixed with its invariant's name.
    pub fn violations(&self) -> &[String] {
        &self.violations
    }
}
