//! Quotas: the limits of a project or a partner region, and the use that counts against them.

use cpi::resource::Quantity;
use cpi::units::ByteSize;
use serde::{Deserialize, Serialize};
use std::fmt::Display;

/// A booking that begins within this many ms must fit a quota together with the present runs.
pub(super) const IMMINENT_MS: u64 = 60_000;

/// The limits and the fair-share weight of a project or a partner region. `None` is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Quota {
    /// Share of contended capacity, relative to the others' weights. `None` counts as 1.
    pub weight: Option<u32>,
    /// Tasks that have not ended.
    pub open_tasks: Option<u64>,
    /// Tasks that hold capacity.
    pub running_tasks: Option<u64>,
    /// Thousandths of cores.
    pub cpu_milli: Option<u64>,
    /// Thousandths of chips.
    pub chip_milli: Option<u64>,
    /// Stored data. The negotiator counts it for partners only; the artifact store counts it for projects.
    pub stored_bytes: Option<u64>,
}

/// Amounts that count against a [`Quota`], in the units of its fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Tasks that have not ended.
    pub open_tasks: u64,
    /// Tasks that hold capacity, or are asking for it at this moment.
    pub running_tasks: u64,
    /// Thousandths of cores.
    pub cpu_milli: u64,
    /// Thousandths of chips.
    pub chip_milli: u64,
    /// Stored data.
    pub stored_bytes: u64,
}

/// One limit of a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    OpenTasks,
    RunningTasks,
    Chips,
    Cores,
    StoredBytes,
}

impl Limit {
    pub const ALL: [Self; 5] = [Self::OpenTasks, Self::RunningTasks, Self::Chips, Self::Cores, Self::StoredBytes];

    fn name(self) -> &'static str {
        match self {
            Self::OpenTasks => "open tasks",
            Self::RunningTasks => "running tasks",
            Self::Chips => "chips",
            Self::Cores => "cores",
            Self::StoredBytes => "stored bytes",
        }
    }

    fn format(self, amount: u64) -> String {
        match self {
            Self::OpenTasks | Self::RunningTasks => amount.to_string(),
            Self::Chips | Self::Cores => (amount as f64 / 1000.0).to_string(),
            Self::StoredBytes => ByteSize(amount).to_string(),
        }
    }
}

impl Usage {
    /// One run of this size.
    pub(super) fn of_run(size: &Quantity) -> Self {
        Self { running_tasks: 1, cpu_milli: size.cpu_milli, chip_milli: size.chip_milli, ..Self::default() }
    }

    /// Adds the cores and chips of `size`.
    pub(super) fn with(self, size: &Quantity) -> Self {
        let cpu_milli = self.cpu_milli.saturating_add(size.cpu_milli);
        Self { cpu_milli, chip_milli: self.chip_milli.saturating_add(size.chip_milli), ..self }
    }

    /// Subtracts the cores and chips of `size`.
    pub(super) fn without(self, size: &Quantity) -> Self {
        let cpu_milli = self.cpu_milli.saturating_sub(size.cpu_milli);
        Self { cpu_milli, chip_milli: self.chip_milli.saturating_sub(size.chip_milli), ..self }
    }

    pub(super) fn get(&self, limit: Limit) -> u64 {
        match limit {
            Limit::OpenTasks => self.open_tasks,
            Limit::RunningTasks => self.running_tasks,
            Limit::Chips => self.chip_milli,
            Limit::Cores => self.cpu_milli,
            Limit::StoredBytes => self.stored_bytes,
        }
    }
}

impl Quota {
    fn get(&self, limit: Limit) -> Option<u64> {
        match limit {
            Limit::OpenTasks => self.open_tasks,
            Limit::RunningTasks => self.running_tasks,
            Limit::Chips => self.chip_milli,
            Limit::Cores => self.cpu_milli,
            Limit::StoredBytes => self.stored_bytes,
        }
    }

    /// Whether a limit can keep a project's task from starting.
    pub(super) fn limits_runs(&self) -> bool {
        self.running_tasks.or(self.cpu_milli).or(self.chip_milli).is_some()
    }

    /// Whether `limit` has no room for `more`. A limit that is already exceeded stops only what needs its resource;
    /// every run stores results.
    pub(super) fn refuses(&self, limit: Limit, used: &Usage, more: &Usage) -> bool {
        let is_needed = more.get(limit) > 0 || limit == Limit::StoredBytes;
        is_needed && self.get(limit).is_some_and(|most| used.get(limit).saturating_add(more.get(limit)) > most)
    }

    /// The first limit that has no room for `more`.
    pub(super) fn exceeded(&self, used: &Usage, more: &Usage) -> Option<Limit> {
        Limit::ALL.into_iter().find(|limit| self.refuses(*limit, used, more))
    }

    /// Names a limit of `owner`, with its value, its use and what a task needs.
    pub(super) fn describe(&self, owner: impl Display, limit: Limit, used: &Usage, more: &Usage) -> String {
        self.describe_for(owner, limit, used, more, "task")
    }

    /// Like [`Self::describe`], for any `subject`.
    pub(super) fn describe_for(
        &self,
        owner: impl Display,
        limit: Limit,
        used: &Usage,
        more: &Usage,
        subject: &str,
    ) -> String {
        let [most, used, more] =
            [self.get(limit).unwrap_or(u64::MAX), used.get(limit), more.get(limit)].map(|amount| limit.format(amount));
        format!("the quota of {owner} on {} is {most}, with {used} in use; the {subject} needs {more}", limit.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_limit_stops_only_tasks_that_need_its_resource() {
        let quota = Quota { chip_milli: Some(1_500), ..Quota::default() };
        let run = |chip_milli| Usage::of_run(&Quantity { cpu_milli: 1_000, chip_milli, ..Quantity::default() });
        assert_eq!(quota.exceeded(&run(1_000), &run(500)), None);
        assert_eq!(quota.exceeded(&run(1_000), &run(u64::MAX)), Some(Limit::Chips));
        assert_eq!(quota.exceeded(&run(8_000), &run(0)), None);
        let cores = quota.describe("partner a", Limit::Cores, &run(0), &run(0));
        let cores = cpi::reason::Reason::new(cpi::reason::ReasonCode::QuotaExceeded, cores);
        assert_eq!(crate::negotiation::Cause::marked_by(&cores), crate::negotiation::Cause::CoreQuota);
        assert_eq!(
            quota.describe("project vision", Limit::Chips, &run(1_000), &run(2_000)),
            "the quota of project vision on chips is 1.5, with 1 in use; the task needs 2"
        );
    }
}
