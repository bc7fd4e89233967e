//! Enforces projects' quotas: refuses submissions, and holds tasks back until their project has room.
//!
//! A held task has no retry timer. It is released when its project's use falls or its quota changes, in queue order for
//! each limit, so that small tasks cannot keep a large one out.

use super::Origin;
use super::fair_queue::{ProjectId, Rank};
use super::projects::{Project, class_at, project_of, size_at, size_range};
use super::task::Task;
use crate::negotiation::amount::most;
use crate::negotiation::decision::Ranked;
use crate::negotiation::input::Submission;
use crate::negotiation::need::Need;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::quota::{Limit, Quota, Usage};
use consensus_base::time::Now;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;

/// The limit that keeps a task from starting.
#[derive(Debug, Clone, Copy)]
struct Obstacle {
    limit: Limit,
    needed: Usage,
    /// The task would exceed the limit even alone.
    is_oversized: bool,
}

impl Obstacle {
    /// The key in `Project::held`.
    fn queue(&self) -> Option<Limit> {
        (!self.is_oversized).then_some(self.limit)
    }
}

/// The smallest size of each variant.
fn sizes(need: &Need) -> impl Iterator<Item = Quantity> {
    need.variants.iter().map(|way| size_range(way)[0])
}

impl Task {
    /// What a run of `size` counts with. A booking's servers are counted already.
    pub(super) fn counted(&self, size: Quantity) -> Quantity {
        if self.is_booked() { Quantity::default() } else { size }
    }

    /// The quota limit, if any, that blocks it.
    fn obstacle(&self, project: &Project) -> Option<Obstacle> {
        project.obstacle(Some(self.rank()), sizes(&self.need).map(|size| self.counted(size)))
    }

    /// Why its project's budgets hold it back. A booking is charged whether or not its tasks run.
    fn lacks_budget(&self, project: &Project) -> Option<Reason> {
        project.exhausted().filter(|_| !self.is_booked())
    }
}

impl Project {
    /// The quota limit, if any, that blocks a task that could run with any of `sizes`. A task without a `rank` queues
    /// behind all held tasks.
    fn obstacle(&self, rank: Option<Rank>, sizes: impl Iterator<Item = Quantity>) -> Option<Obstacle> {
        let (quota, used) = (&self.account.quota, &self.account.usage);
        if !quota.limits_runs() {
            return None;
        }
        let is_behind = |limit| {
            let first = self.held.get(&Some(limit)).and_then(|held| held.first());
            first.is_some_and(|first| rank.is_none_or(|rank| *first < rank))
        };
        let mut found: Option<Obstacle> = None;
        for needed in sizes.map(|size| Usage::of_run(&size)) {
            let stops =
                |limit: &Limit| quota.refuses(*limit, used, &needed) || (needed.get(*limit) > 0 && is_behind(*limit));
            let oversized = quota.exceeded(&Usage::default(), &needed);
            let limit = oversized.or_else(|| Limit::ALL.into_iter().find(stops))?;
            if found.is_none_or(|found| found.is_oversized && oversized.is_none()) {
                found = Some(Obstacle { limit, needed, is_oversized: oversized.is_some() });
            }
        }
        found
    }

    fn reason(&self, Obstacle { limit, needed, is_oversized }: Obstacle) -> Reason {
        let (quota, used) = (&self.account.quota, &self.account.usage);
        let detail = quota.describe(format_args!("project {}", self.name), limit, used, &needed);
        let remark = match (is_oversized, quota.refuses(limit, used, &needed)) {
            (true, _) => ", so it cannot run unless the quota is raised",
            (_, false) => ", and an earlier task waits for the rest",
            _ => "",
        };
        Reason::new(ReasonCode::QuotaExceeded, detail + remark)
    }

    /// Why the project's budget or quota refuses a new task, if it does. With `at_once`, the task must also be able to
    /// start now.
    fn refusal(&self, sizes: impl Iterator<Item = Quantity>, at_once: bool) -> Option<Reason> {
        self.exhausted().or_else(|| self.quota_refusal(sizes, at_once))
    }

    /// Like [`Self::refusal`], without the budget.
    fn quota_refusal(&self, sizes: impl Iterator<Item = Quantity>, at_once: bool) -> Option<Reason> {
        let needed = Usage { open_tasks: 1, ..Usage::default() };
        let open = self.account.quota.exceeded(&self.account.usage, &needed);
        let open = open.map(|limit| Obstacle { limit, needed, is_oversized: false });
        let obstacle = self.obstacle(None, sizes).filter(|obstacle| at_once || obstacle.is_oversized);
        open.or(obstacle).map(|obstacle| self.reason(obstacle))
    }

    /// Takes a task out of `held`.
    pub(super) fn unhold(&mut self, rank: &Rank) {
        self.held.retain(|_, held| {
            held.remove(rank);
            !held.is_empty()
        });
    }
}

impl Origin {
    /// Replaces a project's quota and checks its held tasks again. Runs are never stopped.
    pub fn set_quota(&mut self, name: &str, quota: Quota) {
        let id = self.projects.intern(name);
        self.projects.all[id].account.quota = Quota { stored_bytes: None, ..quota };
        self.recheck_held(id);
        self.reorder(id);
    }

    /// Makes all held tasks of a project ready.
    pub(super) fn recheck_held(&mut self, id: ProjectId) {
        for rank in std::mem::take(&mut self.projects.all[id].held).into_values().flatten() {
            self.make_ready(rank);
        }
    }

    /// The limit of a project that would keep a new task from starting now.
    pub fn quota_obstacle(&self, project: &str, need: &Need) -> Option<Reason> {
        self.projects.all[self.projects.find(project)?].refusal(sizes(need), true)
    }

    /// Why a project cannot accept a task that starts later, if `deferred` such tasks count as open.
    pub fn admission_refusal(&self, project: &str, need: &Need, deferred: u64) -> Option<Reason> {
        let project = &self.projects.all[self.projects.find(project)?];
        let needed = Usage { open_tasks: deferred + 1, ..Usage::default() };
        let open = project.account.quota.exceeded(&project.account.usage, &needed);
        let open = open.map(|limit| project.reason(Obstacle { limit, needed, is_oversized: false }));
        open.or_else(|| project.refusal(sizes(need), false))
    }

    /// Why a submission's project cannot accept it. A planned task cannot wait, so it needs room now.
    pub(super) fn quota_refusal(&self, submission: &Submission, is_booked: bool) -> Option<Reason> {
        let project = &self.projects.all[self.projects.find(project_of(&submission.principal))?];
        if is_booked {
            return project.quota_refusal([Quantity::default()].into_iter(), false);
        }

        match submission.plan.and_then(|plan| self.plans.get(&plan)?.ready.as_ref()) {
            Some((_, offer)) => project
                .refusal([offer.quantity].into_iter(), true)
                .or_else(|| project.budget_refusal(&offer.currency, offer.price_hour_micro)),
            None => project.refusal(sizes(&submission.need), false),
        }
    }

    /// The quota or lack of capacity that a waiting task is held back by, with current figures.
    pub fn held_by(&self, id: TaskId) -> Option<Reason> {
        let task = self.tasks.get(&id).filter(|task| task.charge.size.is_none() && task.custody.end.is_none())?;
        let project = &self.projects.all[task.charge.project];
        let quota = task.obstacle(project).map(|obstacle| project.reason(obstacle));
        task.lacks_budget(project).or(quota).or_else(|| task.stopped_by.clone())
    }

    /// Holds a ready task if its project has no room for it. Returns whether it did.
    pub(super) fn hold_back(&mut self, now: Now, id: TaskId, out: &mut Outbox) -> bool {
        let Some(task) = self.tasks.get_mut(&id) else { return false };
        let rank = task.rank();
        let project = &mut self.projects.all[rank.2];
        let (queue, reason) = match (task.lacks_budget(project), task.obstacle(project)) {
            (Some(reason), _) => (None, reason),
            (None, Some(obstacle)) => (obstacle.queue(), project.reason(obstacle)),
            (None, None) => return false,
        };
        project.held.entry(queue).or_default().insert(rank);
        task.backoff_ms = self.config.backoff_ms_min;
        self.withdraw(id, out);
        self.wait(now, id, reason, None, out);
        self.waiting.remove(&rank);
        self.rearm(id);
        true
    }

    /// Makes the first task behind each limit ready, if that limit no longer stops it. Its round calls this again.
    pub(super) fn release_held(&mut self, id: ProjectId) {
        let project = &self.projects.all[id];
        let is_free = |(limit, rank): &(Limit, Rank)| {
            let obstacle = self.tasks.get(&rank.1).and_then(|task| task.obstacle(project));
            obstacle.is_none_or(|obstacle| obstacle.queue() != Some(*limit))
        };
        let first = project.held.iter().filter_map(|(limit, held)| Some(((*limit)?, *held.first()?)));
        for (_, rank) in first.filter(is_free).collect::<Vec<_>>() {
            self.projects.all[id].unhold(&rank);
            self.make_ready(rank);
        }
    }

    /// Charges a task for a round with the largest of its targets, after dropping those that its project has no room for.
    /// If no target is left, the task waits and this returns false.
    pub(super) fn charge_round(
        &mut self,
        now: Now,
        id: TaskId,
        candidates: &mut Vec<Ranked>,
        out: &mut Outbox,
    ) -> bool {
        let Some(task) = self.tasks.get(&id) else { return false };
        let project = &self.projects.all[task.charge.project];
        let mut largest = candidates.first().map(|candidate| candidate.quantity).unwrap_or_default();
        let mut obstacle = None;
        if !matches!(&task.need.variants[..], [only] if size_range(only)[0] == size_range(only)[1]) {
            largest = Quantity::default();
            candidates.retain_mut(|candidate| {
                let Some(region) = self.directory.get(candidate.member) else { return false };
                let mut first = None;
                candidate.targets.retain(|target| {
                    let Some(size) = size_at(region, &task.need, target) else { return false };
                    let stopped = project.obstacle(Some(task.rank()), [task.counted(size)].into_iter());
                    obstacle = obstacle.or(stopped);
                    if stopped.is_none() {
                        largest = most(&largest, &size);
                        first = first.or(class_at(region, target).map(|(_, prices)| (size, prices)));
                    }
                    stopped.is_none()
                });
                let Some((size, prices)) = first else { return false };
                let price = region.price_for(&candidate.targets[0].pool, task.features, prices.hour_micro(&size));
                (candidate.quantity, candidate.price_hour_micro) = (size, price);
                candidate.currency = prices.currency.into();
                true
            });
        }
        if candidates.is_empty() {
            let reason = obstacle.map_or(ReasonCode::NoCapacityNow.into(), |obstacle| project.reason(obstacle));
            self.withdraw(id, out);
            self.wait(now, id, reason, None, out);
            return false;
        }
        self.charge(id, Some(largest));
        true
    }
}
