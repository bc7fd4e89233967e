//! Declines tasks that a pool's platform would not start: those over its limits, and those that it recently did not start.

use super::fitting::FitRequest;
use super::{Due, Provider, Refusal};
use crate::negotiation::amount::total_of;
use crate::negotiation::cause::Cause;
use crate::negotiation::document::{edit_document, read_document};
use crate::negotiation::start_failure::over_limit;
use crate::negotiation::target::Target;
use bytes::Bytes;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use cpi::units::DurationText;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

/// How long a pool declines a task after a transient start failure, in ms. It doubles with each failure. The minimum
/// exceeds the origin's default backoff, so that the next round goes to another pool.
const BACKOFF_MS: (u64, u64) = (20_000, 900_000);
/// How much longer than the backoff a lasting refusal applies, in ms. The site may have changed its rule by then.
const LASTING_MS: u64 = 300_000;
/// How long a task's failures are remembered after that, in ms.
const REMEMBERED_MS: u64 = 3_600_000;
/// An origin that does not name a pool with room for this long has excluded it, in ms. Its catalogue is far fresher.
const UNNAMED_MS_MAX: u64 = 30_000;
/// Suggested retry delay for a task that waits for another pool, or for its backoff, in ms.
const RETRY_MS: u64 = 1_000;

/// What a pool's platform cannot run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlatformLimits {
    /// The longest `max_runtime`, in ms.
    pub runtime_ms_max: Option<u64>,
    /// The most servers for one run.
    pub ranks_max: Option<u32>,
    /// Whether a task must have a command.
    pub needs_command: bool,
    /// By class, the amounts of chips that a run can have on one server, in thousandths. Other classes have any amount.
    pub chip_amounts: BTreeMap<String, BTreeSet<u64>>,
    /// Why the pool cannot isolate other regions' tasks and machines, if it cannot and the region requires that.
    pub unisolated: Option<String>,
    /// Whether runs of different owners that have a machine's network must not share that machine.
    pub separates_ports: bool,
}

impl PlatformLimits {
    /// Why `class` cannot allocate `milli` thousandths of a chip, if it cannot.
    fn refuses_chips(&self, class: &str, milli: u64) -> Option<String> {
        let amounts = self.chip_amounts.get(class).filter(|amounts| milli > 0 && !amounts.contains(&milli))?;
        let text = |milli: &u64| (*milli as f64 / 1000.0).to_string();
        let nearest = amounts.range(..milli).next_back().into_iter().chain(amounts.range(milli..).next());
        let nearest = nearest.map(text).reduce(|less, more| format!("{less} or {more}"));
        let nearest = nearest.map(|nearest| format!("; the nearest amount is {nearest}")).unwrap_or_default();
        Some(format!("class {class} cannot allocate {} chips{nearest}", text(&milli)))
    }
}

/// The recent start failures of one task.
#[derive(Debug, Default)]
pub(super) struct FailedStarts {
    /// The pools that decline the task, each with its failure and the size of that run.
    pools: BTreeMap<String, (Reason, Quantity)>,
    count: u32,
    stage: Stage,
    /// Since when another pool has had room for the task without its origin naming that pool.
    unnamed_since: Option<Monotonic>,
}

#[derive(Debug, Default)]
enum Stage {
    /// All of the pools decline the task.
    BackingOff,
    /// Those with a lasting refusal do.
    Refusing,
    #[default]
    Remembering,
}

impl Provider {
    /// Whether any pool refuses tasks without a command.
    pub(super) fn needs_commands(&self) -> bool {
        self.restrictions.limits.values().any(|limits| limits.needs_command)
    }

    /// Why `pool` cannot isolate the tasks and machines of `buyer`. The region's own need no isolation.
    pub fn why_unisolated(&self, pool: &str, buyer: MemberId) -> Option<&str> {
        self.restrictions.limits.get(pool)?.unisolated.as_deref().filter(|_| buyer != self.me)
    }

    /// Checks a target against its pool's limits and the task's recent start failures. `each` is per rank.
    pub(super) fn check_platform(
        &self,
        wanted: FitRequest<'_>,
        target: &Target,
        ranks: u32,
        each: &Quantity,
    ) -> Result<(), Refusal> {
        let pool = target.pool.as_str();
        if let Some(limits) = self.restrictions.limits.get(pool) {
            let refuse = |why: &str| Err(Refusal::new(over_limit(pool, why), 0).because(Cause::PoolLimit));
            let is_too_short = |ms: &u64| wanted.need.max_runtime_ms > *ms && !wanted.can_continue;
            if let Some(ms) = limits.runtime_ms_max.filter(is_too_short) {
                let (most, asked) = (DurationText { ms }, DurationText { ms: wanted.need.max_runtime_ms });
                let advice = "a task with a `checkpoint` continues across this limit";
                return refuse(&format!("max_runtime may be at most {most}, but the task's is {asked}; {advice}"));
            }
            if let Some(most) = limits.ranks_max.filter(|most| ranks > *most) {
                return refuse(&format!("ranks may be at most {most}, but the task has {ranks}"));
            }
            if limits.needs_command && wanted.entry_points.contains(target.variant) {
                return refuse("a task needs a command, because the pool cannot start an image's entry point");
            }
            if let Some(why) = self.why_unisolated(pool, wanted.from).filter(|_| !wanted.accepts_unisolated) {
                let advice = "To run there anyway, name its region in `placement.accept_unisolated`";
                return refuse(&format!("it cannot isolate another region's task: {why}. {advice}"));
            }
            if let Some(why) = limits.refuses_chips(&target.class, each.chip_milli) {
                return refuse(&why);
            }
        }
        let size = total_of(each, ranks);
        match self.failed_starts.get(&wanted.task).and_then(|failed| failed.pools.get(pool)) {
            // With a code that means "full", free capacity would be reserved for this task during its backoff.
            Some((reason, _)) if reason.code.is_retryable() => {
                Err(Refusal::new(Reason::new(ReasonCode::Busy, &reason.detail), RETRY_MS))
            }
            // The origin has reduced the task's default amounts.
            Some((_, failed)) if size.chip_milli > 0 && size != *failed && failed.fits(&size) => Ok(()),
            Some((reason, _)) => Err(Refusal::new(reason.clone(), 0).because(Cause::StartFailure)),
            None => Ok(()),
        }
    }

    /// Shortens a run to its pool's time limit. Its origin continues the task afterwards. Also returns the limit
    /// that the run had, if it was shortened.
    pub(super) fn within_time_limit(&self, document: Bytes, pool: &str) -> (Bytes, Option<u64>) {
        let limit_ms = self.restrictions.limits.get(pool).and_then(|limits| limits.runtime_ms_max);
        let Some(ms) = limit_ms else { return (document, None) };
        let uncut_ms = read_document(&document).map_or(0, |task| task.max_runtime.ms);
        if uncut_ms <= ms {
            return (document, None);
        }

        let shortened = edit_document(&document, |fields| {
            fields.insert("max_runtime".to_owned(), serde_json::json!(DurationText { ms }));
        });
        (shortened, Some(uncut_ms))
    }

    /// Makes a lasting refusal transient if another pool could take the task later. The origin names only pools with
    /// free capacity, and fails a task that all its candidates refuse permanently.
    pub(super) fn unless_elsewhere(
        &mut self,
        wanted: FitRequest<'_>,
        refusal: Refusal,
        rng: &mut ChaCha8Rng,
    ) -> Refusal {
        if !refusal.cause.is_lasting(&refusal.reason) {
            return refusal;
        }
        let targets = self.capacity.specs().flat_map(|spec| {
            spec.classes.iter().flat_map(move |class| {
                (0..wanted.need.variants.len() as u16).map(move |variant| Target {
                    variant,
                    pool: spec.name.as_str().into(),
                    class: class.name.as_str().into(),
                })
            })
        });

        let mut has_room = false;
        let mut may_get_room = !self.restrictions.awaited_pools.is_empty();
        for target in targets {
            match self.fit(wanted, &target, rng) {
                Ok(_) => has_room = true,
                Err(why) => may_get_room |= why.reason.code.is_retryable(),
            }
        }

        let may_be_named = self.may_be_named(wanted.claim.now, wanted.task, has_room);
        if !may_get_room && !may_be_named {
            return refusal;
        }
        let detail = format!("{}; the region's other pools cannot take the task now", refusal.reason.detail);
        Refusal::new(Reason::new(ReasonCode::Busy, detail), RETRY_MS)
    }

    /// Whether a pool that `has_room` may yet be named. The task's filter, which only its origin applies, may exclude it.
    fn may_be_named(&mut self, now: Now, task: TaskId, has_room: bool) -> bool {
        if has_room && !self.failed_starts.contains_key(&task) {
            self.failed_starts.insert(task, FailedStarts::default());
            self.timers.arm(Due::FailedStarts(task), now.mono.plus_ms(REMEMBERED_MS));
        }

        let Some(failed) = self.failed_starts.get_mut(&task) else { return false };
        failed.unnamed_since = has_room.then(|| failed.unnamed_since.unwrap_or(now.mono));
        failed.unnamed_since.is_some_and(|since| now.mono.since_ms(since) < UNNAMED_MS_MAX)
    }

    /// Makes `pool` decline a task that it did not start.
    pub(super) fn record_start_failure(&mut self, now: Now, task: TaskId, pool: String, failure: (Reason, Quantity)) {
        let failed = self.failed_starts.entry(task).or_default();

        // An attempt with smaller amounts follows at once, and belongs to the same failure.
        if failed.pools.insert(pool, failure).is_none() {
            failed.count = failed.count.saturating_add(1);
        }
        failed.stage = Stage::BackingOff;
        failed.unnamed_since = None;

        let backoff_ms = (BACKOFF_MS.0 << (failed.count - 1).min(16)).min(BACKOFF_MS.1);
        self.timers.arm(Due::FailedStarts(task), now.mono.plus_ms(backoff_ms));
    }

    /// Ends a task's backoff, then its lasting refusals, and then forgets its failures.
    pub(super) fn expire_start_failures(&mut self, now: Now, task: TaskId) {
        let Some(failed) = self.failed_starts.get_mut(&task) else { return };
        let next_ms = match failed.stage {
            Stage::BackingOff => {
                failed.pools.retain(|_, (reason, _)| !reason.code.is_retryable());
                failed.stage = Stage::Refusing;
                LASTING_MS
            }
            Stage::Refusing => {
                failed.pools.clear();
                failed.stage = Stage::Remembering;
                REMEMBERED_MS
            }
            Stage::Remembering => return drop(self.failed_starts.remove(&task)),
        };
        self.timers.arm(Due::FailedStarts(task), now.mono.plus_ms(next_ms));
    }
}
