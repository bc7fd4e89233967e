//! What billing and placement exchange about money that is running out. Billing counts it, about once a second;
//! placement starts no run that it does not cover, and shows warnings in the histories of running tasks.

use super::message::Attempt;
use super::negotiator::Negotiator;
use super::notice::Notice;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};
use std::collections::BTreeMap;

/// The money that new runs may use, in millionths: the limits, less all that is spent or committed. Whoever is not listed has no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Funds {
    /// By project and currency.
    pub projects: BTreeMap<String, BTreeMap<String, u64>>,
    /// By the region that buys here, and currency.
    pub buyers: BTreeMap<MemberId, BTreeMap<String, u64>>,
    /// What the runs of each task with a budget have cost, and whether they have all ended.
    pub spent_by_task: BTreeMap<TaskId, (u64, bool)>,
}

/// The origin's knowledge of the tasks that it holds.
#[derive(Debug, Clone, Default)]
pub struct HeldRuns {
    /// The bound runs, and whether each is known to run now: its provider is reachable, has reported its start to this
    /// incarnation and renews its lease.
    pub is_running: BTreeMap<Attempt, bool>,
    /// The tasks that have had a run, and have a budget or else wait under a quote.
    pub budgeted: Vec<TaskId>,
    /// The tasks that wait for money, each with the task that alerts name.
    pub unpaid: Vec<(TaskId, TaskId, super::ceiling::Shortfall)>,
    /// The grants that this node cannot lower, as of the last check. In millionths, by project and currency.
    pub fixed_grants: BTreeMap<(String, String), u64>,
}

impl Negotiator {
    /// Replaces the funds. Until the next call, each run that starts reduces them.
    pub fn set_funds(&mut self, funds: Funds) {
        self.origin.set_funds(funds.projects, funds.spent_by_task);
        self.provider.buyer_funds = funds.buyers;
    }

    /// What this origin knows of its runs now.
    pub fn held_runs(&self, now: Now) -> HeldRuns {
        self.origin.held_runs(now)
    }

    /// Whether an open task that this node holds has a budget of its own, or may reach its quote.
    pub fn holds_budgeted_task(&self) -> bool {
        self.origin.holds_budgeted_task()
    }

    /// Shows on the task of a run that this node holds or provides that its money runs out, or with `None` that it no
    /// longer does. The warning may be lost, and a repeated one is shown once.
    pub fn warn_of_funds(&mut self, now: Now, run: Attempt, warning: Option<String>) {
        match self.provider.holder_of(&run).filter(|holder| *holder != self.me()) {
            Some(holder) => self.out.notify(holder, Notice::Funds { run, warning }),
            None => self.origin.warn_of_funds(now, None, run, warning, &mut self.out),
        }
        self.settle(now);
    }
}
