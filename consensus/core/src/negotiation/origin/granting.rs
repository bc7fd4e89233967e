//! The origin's part in grants: divides the hard limits among its tasks, and stores each share with its task.
//!
//! Money moves from one task to another in two steps. A lowered grant counts with its old amount until the custodians
//! have stored the new one, and a later check grants the difference. A grant that this node cannot change, because
//! another custodian may hold the task or its run goes on out of reach, is set aside before the division.

use super::Origin;
use super::fair_queue::ProjectId;
use super::granted::by_limit;
use super::task::{Phase, Task};
use crate::admission::TaskKind;
use crate::custody::Custodian;
use crate::negotiation::ceiling::MINOR_MICRO;
use crate::negotiation::cost::{amount_in_words, price_of};
use crate::negotiation::grant::{Demand, Grant, HardLimit, OpenRun, divide};
use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::outbox::Outbox;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;

/// Billing and the holder count a run's time separately. A difference of up to this changes no grant.
const TOLERANCE_MS: u64 = 2_000;
/// For this long after a start, the stored grants of tasks that have not resumed stop no run. They may be spent already,
/// and then count twice.
const RESUME_MS: u64 = 30_000;

/// A hard limit as of billing's last check. Amounts are millionths.
#[derive(Debug)]
struct SharedLimit {
    limit: HardLimit,
    /// The grants that this node cannot change.
    fixed_micro: u64,
    /// What no task has been granted.
    free_micro: u64,
    /// What new runs may use.
    startable_micro: u64,
}

impl SharedLimit {
    fn applies_to(&self, array: Option<TaskId>, currency: &str) -> bool {
        self.limit.currency == currency && (self.limit.array.is_none() || self.limit.array == array)
    }
}

/// The origin's state for granting. Billing's next check rebuilds it after a restart.
#[derive(Debug, Default)]
pub(super) struct Grants {
    /// Those of arrays come first.
    limits: BTreeMap<ProjectId, Vec<SharedLimit>>,
    /// For each grant that was lowered: the revision that the custodians have yet to store, and the difference.
    lowered: BTreeMap<TaskId, (u64, u64)>,
    /// What is set aside for each grant that this node cannot change.
    fixed: BTreeMap<TaskId, u64>,
    first_check: Option<Monotonic>,
}

/// A task whose grant this node can change.
struct Claimant {
    id: TaskId,
    array: Option<TaskId>,
    currency: String,
    /// Its `most_micro` falls to the task's least share as the limits are divided.
    demand: Demand,
    /// What it asked for at first.
    asked_micro: u64,
    /// The title of the limit that its demand was last cut to.
    limit: String,
    is_shared: bool,
    /// What its grant leaves now.
    granted_micro: u64,
    is_stopping: bool,
}

impl Task {
    fn array(&self) -> Option<TaskId> {
        if let TaskKind::Element { array, .. } = self.admission.kind { Some(array) } else { None }
    }

    /// What the lower of its own quote and budget leaves, with that limit's title.
    fn own_limit(&self, currency: &str) -> Option<(u64, String)> {
        let budget = self.wishes.budget.as_ref();
        let ceiling = self.ceiling.as_ref().filter(|it| it.quote.is_priced && !it.yields_to(budget));
        let of_quote = ceiling
            .map(|it| (self.quote_left_micro(currency), format!("the task (its quote of {})", it.in_words(currency))));

        let of_budget = budget.filter(|budget| budget.currency == currency).map(|budget| {
            let limit_micro = budget.amount_minor.saturating_mul(MINOR_MICRO);
            (limit_micro.saturating_sub(self.spent.0), format!("the task ({})", amount_in_words(limit_micro, currency)))
        });
        of_quote.into_iter().chain(of_budget).min()
    }

    /// Its bound run and that run's hourly price, unless the run is free or over.
    fn priced_run(&self, runs: &BTreeMap<Attempt, OpenRun>) -> Option<(u64, OpenRun)> {
        let is_open = matches!(self.phase, Phase::Binding(..) | Phase::Bound(_));
        let binding = self.custody.binding.as_ref().filter(|binding| is_open && binding.price_hour_micro > 0)?;

        // Billing learns of a new run a moment after its binding.
        let known = runs.get(&Attempt { task: self.id(), fence: binding.fence }).copied();
        Some((binding.price_hour_micro, known.unwrap_or_else(|| self.new_run(binding.price_hour_micro, 0))))
    }

    fn new_run(&self, price_hour_micro: u64, egress_micro: u64) -> OpenRun {
        let cost = |ms: u64| price_of(price_hour_micro, ms).saturating_add(egress_micro);
        OpenRun {
            rest_micro: cost(self.time.total_ms()),
            stop_micro: cost(self.time.stop_ms),
            claim_micro: cost(self.time.start_ms()),
            ..OpenRun::default()
        }
    }

    /// The currency of its grant: that of its latest priced run, or else of a limit that it is quoted in.
    fn grant_currency(&self, limits: &[SharedLimit]) -> Option<String> {
        if let Some(binding) = self.custody.binding.as_ref().filter(|binding| binding.price_hour_micro > 0) {
            return Some(binding.currency.to_string());
        }
        if let Some(grant) = self.grant() {
            return Some(grant.currency.clone());
        }

        let is_quoted = |currency: &str| self.ceiling.as_ref().is_some_and(|it| it.quote.totals.contains_key(currency));
        let own = limits.iter().filter(|shared| shared.applies_to(self.array(), &shared.limit.currency));
        own.map(|shared| &shared.limit.currency).min_by_key(|currency| !is_quoted(currency)).cloned()
    }

    /// What it asks for in `currency`. `None` if nothing limits it there.
    fn claim(
        &self,
        now: Timestamp,
        limits: &[SharedLimit],
        currency: &str,
        run: Option<(u64, OpenRun)>,
    ) -> Option<Claimant> {
        let array = self.array();
        let shared = limits.iter().find(|shared| shared.applies_to(array, currency));
        let (asked_micro, limit) = match self.own_limit(currency) {
            Some(own) => own,
            None => (run.map_or(0, |(_, run)| run.rest_micro), shared?.limit.title.clone()),
        };

        let grant = self.grant().filter(|grant| grant.currency == currency);
        Some(Claimant {
            id: self.id(),
            array,
            currency: currency.to_owned(),
            demand: Demand { most_micro: asked_micro, run },
            asked_micro,
            limit,
            is_shared: shared.is_some(),
            granted_micro: grant.map_or(0, |grant| grant.left_at(now)),
            is_stopping: self.is_stopping(),
        })
    }

    /// Sets its grant to `left_micro`. The caller persists the task.
    fn store_grant(&mut self, now: Timestamp, claimant: &Claimant, left_micro: u64) {
        let mut grant = self.grant().filter(|it| it.currency == claimant.currency).cloned().unwrap_or_default();
        grant.deduct(now);

        grant.currency.clone_from(&claimant.currency);
        grant.limit.clone_from(&claimant.limit);
        grant.left_micro = left_micro;
        grant.is_shared = claimant.is_shared;
        grant.array = claimant.array;
        grant.covers_run = claimant.is_covered_by(left_micro);
        if let Some((price_hour_micro, run)) = claimant.demand.run {
            grant.price_hour_micro = price_hour_micro;
            grant.stop_micro = run.stop_micro;
        }

        self.custody.facts_mut().grant = Some(grant);
    }
}

impl Claimant {
    fn tolerance_micro(&self) -> u64 {
        self.demand.run.map_or(0, |(price, _)| price_of(price, TOLERANCE_MS))
    }

    fn is_covered_by(&self, micro: u64) -> bool {
        self.demand.run.is_some_and(|(_, run)| micro.saturating_add(self.tolerance_micro()) >= run.rest_micro)
    }

    /// As much of its share as its grant and the free money of `limits` provide. Without a run that is all or nothing.
    fn available_micro(&self, limits: &[SharedLimit]) -> u64 {
        let own = limits.iter().filter(|shared| shared.applies_to(self.array, &self.currency));
        let free_micro = own.map(|shared| shared.free_micro).min().unwrap_or(u64::MAX);

        let micro = self.demand.most_micro.min(self.granted_micro.saturating_add(free_micro));
        if self.demand.run.is_none() && micro < self.demand.most_micro { self.granted_micro } else { micro }
    }

    /// Deducts a raise of its grant to `micro` from `limits`.
    fn take_free(&self, limits: &mut [SharedLimit], micro: u64) {
        for shared in limits.iter_mut().filter(|shared| shared.applies_to(self.array, &self.currency)) {
            shared.free_micro = shared.free_micro.saturating_sub(micro.saturating_sub(self.granted_micro));
        }
    }

    /// The amount to store, if `grant` is too far from the `micro` that it can have. Each change is a replicated write.
    fn change(&self, grant: Option<&Grant>, micro: u64) -> Option<u64> {
        let tolerance_micro = self.tolerance_micro();
        let is_too_high = self.granted_micro > micro.saturating_add(tolerance_micro);
        let is_too_low = self.granted_micro.saturating_add(tolerance_micro) < micro - micro / 20;

        let is_covered = self.is_covered_by(micro);
        let is_current = grant.is_some_and(|grant| {
            let is_same_cover = self.demand.run.is_none() || grant.covers_run == is_covered;
            grant.currency == self.currency && grant.is_shared == self.is_shared && is_same_cover
        });
        if is_current && !is_too_high && !is_too_low {
            return None;
        }

        // A part of a limit shrinks with all other spending, so leave a margin for that.
        let Some((_, run)) = self.demand.run.filter(|_| micro < self.asked_micro) else { return Some(micro) };
        let least_micro = if is_covered { run.rest_micro.min(micro) } else { 0 };
        Some(least_micro.max(micro - micro / 100))
    }
}

impl Grants {
    fn of(&self, project: ProjectId) -> &[SharedLimit] {
        self.limits.get(&project).map_or(&[], Vec::as_slice)
    }

    /// What is set aside of the projects' limits, by project and currency. All limits of a currency have the same amount.
    pub fn fixed_by_project(&self) -> BTreeMap<(String, String), u64> {
        let all = self.limits.values().flatten();
        let fixed = all.filter(|shared| shared.limit.array.is_none() && shared.fixed_micro > 0);
        fixed.map(|it| ((it.limit.project.clone(), it.limit.currency.clone()), it.fixed_micro)).collect()
    }

    /// Whether [`Self::shortage`] can object to any run of a task that `me` holds.
    pub fn may_limit(&self, me: MemberId, task: &Task) -> bool {
        if task.custody.origin == me { !self.of(task.charge.project).is_empty() } else { task.grant().is_some() }
    }

    /// Why a run at this price cannot start: its task's grant is too low, or at the origin a limit that it shares.
    pub fn shortage(
        &self,
        me: MemberId,
        task: &Task,
        currency: &str,
        price_hour_micro: u64,
        egress_micro: u64,
    ) -> Option<Reason> {
        let needed_micro = task.new_run(price_hour_micro, egress_micro).claim_micro;
        let (title, left_micro, note) = if task.custody.origin == me {
            // The project's funds check its limits already, unless some of their money is set aside.
            let own = self.of(task.charge.project).iter().filter(|shared| shared.applies_to(task.array(), currency));
            let unchecked = own.filter(|shared| shared.limit.array.is_some() || shared.fixed_micro > 0);
            let lowest = unchecked.min_by_key(|shared| shared.startable_micro)?;
            (&lowest.limit.title, lowest.startable_micro, "")
        } else {
            let grant = task.grant().filter(|grant| grant.is_shared || grant.currency == currency)?;

            // An overdue run is interrupted when this one is bound.
            let returned_micro = if task.overdue.is_some() { grant.unsaved_micro } else { 0 };
            let left_micro =
                if grant.currency == currency { grant.left_micro.saturating_add(returned_micro) } else { 0 };
            (&grant.limit, left_micro, "; only the task's origin can grant more, when it is back")
        };

        (left_micro < needed_micro).then(|| {
            let [left, needed] = [left_micro, needed_micro].map(|micro| amount_in_words(micro, currency));
            let detail = format!("the budget of {title} leaves {left}, and a run needs {needed} to start{note}");
            Reason::new(ReasonCode::BudgetExceeded, detail)
        })
    }

    /// Grants a new task its whole quote if that is free, and otherwise nothing yet. The caller persists the task.
    pub fn grant_submitted(&mut self, now: Timestamp, task: &mut Task) {
        let Some(limits) = self.limits.get_mut(&task.charge.project).filter(|_| task.admission.needs.booking.is_none())
        else {
            return;
        };
        let Some(currency) = task.grant_currency(limits) else { return };
        let Some(claimant) = task.claim(now, limits, &currency, None) else { return };

        let micro = claimant.available_micro(limits);
        claimant.take_free(limits, micro);
        task.store_grant(now, &claimant, micro);
    }

    /// Sets the grant for the run that was just bound. The caller persists the task.
    pub fn grant_bound(&mut self, now: Timestamp, me: MemberId, task: &mut Task, egress_micro: u64) {
        let Some(binding) = task.custody.binding.clone() else { return };
        let price_hour_micro = binding.price_hour_micro;
        if task.grant().is_some()
            && let Some(grant) = &mut task.custody.facts_mut().grant
        {
            grant.price_hour_micro = 0;
        }
        if price_hour_micro == 0 {
            return;
        }

        let run = task.new_run(price_hour_micro, egress_micro);
        let is_adopted = task.custody.origin != me;
        if is_adopted
            && task.grant().is_some_and(|grant| grant.currency == binding.currency)
            && let Some(grant) = &mut task.custody.facts_mut().grant
        {
            grant.price_hour_micro = price_hour_micro;
            grant.stop_micro = run.stop_micro;
            grant.covers_run = grant.left_micro >= run.rest_micro;
            return;
        }

        let limits = self.limits.get_mut(&task.charge.project).map(Vec::as_mut_slice).unwrap_or_default();
        let Some(mut claimant) = task.claim(now, limits, &binding.currency, Some((price_hour_micro, run))) else {
            return;
        };
        let micro = claimant.available_micro(limits);
        let own = limits.iter().filter(|shared| shared.applies_to(claimant.array, &claimant.currency));
        if let Some(lowest) = own.min_by_key(|shared| shared.free_micro).filter(|_| micro < claimant.asked_micro) {
            claimant.limit.clone_from(&lowest.limit.title);
        }

        claimant.take_free(limits, micro);
        for shared in limits.iter_mut().filter(|shared| shared.applies_to(claimant.array, &claimant.currency)) {
            shared.startable_micro = shared.startable_micro.saturating_sub(run.claim_micro);
        }
        task.store_grant(now, &claimant, micro);
    }

    /// Notes that the custodians have stored this revision of a task.
    pub fn counted(&mut self, task: TaskId, revision: u64) {
        if self.lowered.get(&task).is_some_and(|(wanted, _)| *wanted <= revision) {
            self.lowered.remove(&task);
        }
    }

    /// Sets aside what another custodian or an unreachable provider may spend of `grant`. `before` is the last check's
    /// `fixed`: the amount never grows, although the run's unchecked cost does.
    fn set_aside(
        &mut self,
        now: Timestamp,
        id: TaskId,
        project: ProjectId,
        grant: &Grant,
        run: Option<&OpenRun>,
        before: &BTreeMap<TaskId, u64>,
    ) {
        let unchecked_micro = run.map_or(0, |run| run.unchecked_micro);
        let micro = grant.left_at(now).saturating_add(unchecked_micro).min(grant.left_micro);
        let micro = micro.saturating_add(self.lowered.get(&id).map_or(0, |(_, micro)| *micro));
        let micro = micro.min(before.get(&id).copied().unwrap_or(u64::MAX));
        self.fixed.insert(id, micro);

        let limits = self.limits.get_mut(&project).into_iter().flatten();
        for shared in limits.filter(|shared| shared.applies_to(grant.array, &grant.currency)) {
            shared.fixed_micro = shared.fixed_micro.saturating_add(micro);
        }
    }

    /// Cuts the demands of a project's `claimants` to their shares. Returns the running tasks of the limits that pay only
    /// for them to stop, each with its limit's title.
    fn share(&mut self, now: Monotonic, project: ProjectId, claimants: &mut [Claimant]) -> Vec<(TaskId, String)> {
        let is_resuming = now.since_ms(*self.first_check.get_or_insert(now)) < RESUME_MS;

        let mut stopped = Vec::new();
        for shared in self.limits.get_mut(&project).into_iter().flatten() {
            let mut own: Vec<&mut Claimant> =
                claimants.iter_mut().filter(|it| shared.applies_to(it.array, &it.currency)).collect();
            let left_micro = shared.limit.left_micro.saturating_sub(shared.fixed_micro);

            let runs = || own.iter().filter_map(|it| Some((it.id, it.demand.run?.1)));
            let running = || runs().filter(|(_, run)| run.is_running);
            let usable_micro = if is_resuming { shared.limit.left_micro } else { left_micro };
            if usable_micro < running().map(|(_, run)| run.stop_micro).fold(0, u64::saturating_add) {
                stopped.extend(running().map(|(id, _)| (id, shared.limit.title.clone())));
            }

            let claimed_micro = runs().map(|(_, run)| run.claim_micro).fold(0, u64::saturating_add);
            shared.startable_micro = left_micro.saturating_sub(claimed_micro);

            let lowered_micro = |id: &TaskId| self.lowered.get(id).map_or(0, |(_, micro)| *micro);
            let granted = own.iter().map(|it| it.granted_micro.saturating_add(lowered_micro(&it.id)));
            shared.free_micro = left_micro.saturating_sub(granted.fold(0, u64::saturating_add));

            let demands: Vec<Demand> = own.iter().map(|it| it.demand).collect();
            for (claimant, share_micro) in own.iter_mut().zip(divide(left_micro, &demands)) {
                if share_micro < claimant.demand.most_micro {
                    claimant.demand.most_micro = share_micro;
                    claimant.limit.clone_from(&shared.limit.title);
                }
            }
        }
        stopped
    }
}

impl Origin {
    fn set_limits(&mut self, mut limits: Vec<HardLimit>) {
        // What an array's budget does not give its elements remains for the project's other tasks.
        limits.sort_by_key(|limit| limit.array.is_none());

        self.grants.limits.clear();
        for limit in limits {
            let project = self.projects.intern(&limit.project);
            let shared = SharedLimit { limit, fixed_micro: 0, free_micro: 0, startable_micro: 0 };
            self.grants.limits.entry(project).or_default().push(shared);
        }
    }

    /// Sets aside the grants that this node cannot change, and returns the tasks that ask for one, by project.
    fn claimants(
        &mut self,
        now: Now,
        runs: &BTreeMap<Attempt, OpenRun>,
        custodian: &Custodian,
    ) -> BTreeMap<ProjectId, Vec<Claimant>> {
        let before = std::mem::take(&mut self.grants.fixed);
        for (id, project) in self.projects.away() {
            let Some(record) = custodian.record(id).filter(|record| record.end.is_none()) else { continue };
            let Some(grant) = &record.facts.grant else { continue };

            let run = record.binding.as_ref().and_then(|it| runs.get(&Attempt { task: id, fence: it.fence }));
            self.grants.set_aside(now.wall, id, project, grant, run, &before);
        }

        let mut claimants = BTreeMap::<ProjectId, Vec<Claimant>>::new();
        for task in self.tasks.values().filter(|task| task.custody.origin == self.me && task.custody.end.is_none()) {
            let project = task.charge.project;
            let run = task.priced_run(runs);
            let is_running = run.is_some_and(|(_, run)| run.is_running);

            if let Some(grant) = task.grant().filter(|grant| grant.is_shared && !is_running) {
                let has_started = task.bound().is_some_and(|bound| bound.started);
                let goes_on = run.is_some() && has_started && task.continues_unrenewed();
                if goes_on || custodian.is_isolated(now, task.id()) {
                    let run = run.map(|(_, run)| run);
                    self.grants.set_aside(now.wall, task.id(), project, grant, run.as_ref(), &before);
                    continue;
                }
            }

            let limits = self.grants.of(project);
            let Some(currency) = task.grant_currency(limits).filter(|_| task.admission.needs.booking.is_none()) else {
                continue;
            };
            let Some(mut claimant) = task.claim(now.wall, limits, &currency, run) else { continue };
            if claimant.is_stopping {
                claimant.granted_micro = run.map_or(0, |(_, run)| run.stop_micro);
                claimant.demand.most_micro = claimant.granted_micro;
            }
            claimants.entry(project).or_default().push(claimant);
        }
        claimants
    }

    /// Stores the share of `claimant`, as far as its money is free.
    fn regrant(&mut self, now: Now, project: ProjectId, claimant: &Claimant, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&claimant.id).filter(|task| !task.is_stopping()) else { return };
        let limits = self.grants.limits.get_mut(&project).map(Vec::as_mut_slice).unwrap_or_default();

        // Without a shared limit, the next binding sets the grant. A write during a round would store its events.
        let was_shared = task.grant().is_some_and(|grant| grant.is_shared);
        let is_needed = claimant.is_shared || was_shared || claimant.demand.run.is_some();
        if !is_needed || matches!(task.phase, Phase::Placing(_)) {
            return;
        }
        let Some(micro) = claimant.change(task.grant(), claimant.available_micro(limits)) else { return };

        claimant.take_free(limits, micro);
        task.store_grant(now.wall, claimant, micro);
        task.meter_grant(now.wall);
        out.persist(task.take_records());

        if claimant.is_shared && micro < claimant.granted_micro {
            let (revision, lowered_micro) = self.grants.lowered.entry(claimant.id).or_default();
            *revision = task.custody.revision;
            *lowered_micro = lowered_micro.saturating_add(claimant.granted_micro - micro);
        }
        self.send_grant(now, claimant.id, out);
    }

    /// Removes the grants of the tasks that nothing limits any more.
    fn drop_unlimited(&mut self, now: Now, out: &mut Outbox) {
        let is_unlimited = |task: &Task| {
            let Some(grant) = task.grant().filter(|grant| grant.is_shared) else { return false };
            let limits = self.grants.of(task.charge.project);
            let is_limited = limits.iter().any(|shared| shared.applies_to(grant.array, &grant.currency));
            let can_write = task.custody.end.is_none() && !matches!(task.phase, Phase::Placing(_));

            !is_limited && can_write && task.claim(now.wall, limits, &grant.currency, None).is_none()
        };
        let own = self.tasks.values().filter(|task| task.custody.origin == self.me);
        let unlimited: Vec<TaskId> = own.filter(|task| is_unlimited(task)).map(|task| task.id()).collect();

        for id in unlimited {
            let Some(task) = self.tasks.get_mut(&id) else { continue };
            task.custody.facts_mut().grant = None;
            out.persist(task.take_records());
        }
    }
}

impl Negotiator {
    /// Replaces the hard limits, divides them among this region's tasks, and stops the runs of those that are used up.
    /// Call it after each of billing's checks, and after [`Self::report_task_spending`].
    pub fn grant(&mut self, now: Now, limits: Vec<HardLimit>, runs: &BTreeMap<Attempt, OpenRun>) {
        let origin = &mut self.origin;
        let custodian = &self.keeping.custodian;
        origin.set_limits(limits);
        origin.grants.lowered.retain(|id, _| origin.tasks.contains_key(id));
        origin.drop_unlimited(now, &mut self.out);

        let mut claimants = origin.claimants(now, runs, custodian);
        for project in origin.grants.limits.keys() {
            claimants.entry(*project).or_default();
        }

        for (project, mut claimants) in claimants {
            // Runs get free money before waiting tasks do. Task ids grow with time.
            claimants.sort_by_key(|claimant| (claimant.demand.run.is_none(), claimant.id));
            for (task, title) in origin.grants.share(now.mono, project, &mut claimants) {
                origin.cancel(now, task, by_limit(origin.me, &title), &mut self.out);
            }
            for claimant in &claimants {
                origin.regrant(now, project, claimant, &mut self.out);
            }
        }
        self.settle(now);
    }
}
