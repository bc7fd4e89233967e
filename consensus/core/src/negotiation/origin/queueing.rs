//! Queue positions and start estimates of waiting tasks.
//!
//! Providers give estimates when they decline, which `enlisting` makes them do for the first tasks of each project.

use super::Origin;
use super::hindsight::WaitCalibrator;
use super::task::{Expected, Phase, Task};
use crate::negotiation::cause::Cause;
use crate::negotiation::counter::Counter;
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::message::{Decline, TARGETS_MAX};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::region::Region;
use crate::negotiation::target::Target;
use consensus_base::time::{Monotonic, Now};
use cpi::dictionary::Dictionary;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;

/// A waiting task's position and expected start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuePlace {
    /// Number of its project's tasks ahead of it.
    pub before: usize,
    /// The earliest start estimate from a region, if any.
    pub expected: Option<Expected>,
}

impl Task {
    /// Calibrates a region's start estimate and stores it if it is earlier than the current one, comes from the same
    /// region, or the current one has passed.
    pub(crate) fn note_start(
        &mut self,
        now: Monotonic,
        member: MemberId,
        counter: Option<&Counter>,
        cause: Cause,
        hindsight: &mut WaitCalibrator,
    ) {
        let Some(Counter::Later { position, low_ms, high_ms }) = counter else { return };
        if !matches!(self.phase, Phase::Ready | Phase::Waiting | Phase::Placing(_)) {
            // Late reply: the task is no longer waiting.
            return;
        }
        if *high_ms == 0 {
            // The region has no estimate.
            return;
        }
        let (low_ms, high_ms) = match cause {
            Cause::Promised => (*low_ms.min(high_ms), *high_ms),
            _ => hindsight.record_estimate(now, self.id(), *low_ms, *high_ms),
        };
        let estimate = Expected { member, position: *position, low: now.plus_ms(low_ms), high: now.plus_ms(high_ms) };
        if self.expected.is_none_or(|known| known.member == member || estimate.low < known.low || known.high < now) {
            self.expected = Some(estimate);
        }
    }
}

/// The targets in a region that the task allows, and that would fit it if they were empty.
pub(super) fn places(region: &Region, task: &Task, dictionary: &Dictionary) -> Vec<Target> {
    let need = &task.need;
    let Some(digest) = &region.digest else { return Vec::new() };
    let mut places = Vec::new();
    for (variant, way) in need.variants.iter().enumerate() {
        for pool in digest.pools.iter().filter(|pool| !pool.cordoned && !pool.down) {
            if places.len() >= TARGETS_MAX || !region.admits(&pool.name, &task.wishes, dictionary) {
                continue;
            }
            let fitting = pool.classes.iter().filter(|class| {
                let quantity = way.at(class.chip.as_ref(), class.volumes);
                !way.lacks_volumes(class.volumes)
                    && task.scores.pin().is_none_or(|pin| pin.admits(&pool.name, &class.name))
                    && region.missing_features(pool, class, task.features) == JobFeatures::NONE
                    && !way.lacks_gangs(class.gangs)
                    && !need.lacks_stop(class.stops_on_lapse)
                    && (way.ranks == 1 || region.has_servers(pool, class, way.ranks))
                    && quantity
                        .filter(|need| region.missing_price(pool, need).is_none())
                        .is_some_and(|need| class.per_server.fits(&need) && !region.keeps_off(pool, class, &need))
            });
            places.extend(fitting.map(|class| Target {
                variant: variant as u16,
                pool: pool.name.clone(),
                class: class.name.clone(),
            }));
        }
    }
    places.truncate(TARGETS_MAX);
    places
}

impl Origin {
    /// A task's queue position; `None` if it is not queued.
    pub fn queue_place(&self, id: TaskId) -> Option<QueuePlace> {
        let task = self.tasks.get(&id)?;
        let rank = task.rank();
        let before = match task.phase {
            Phase::Ready => self.ready.before(rank).count(),
            Phase::Waiting => {
                let held = self.projects.all[rank.2].held.values().find(|held| held.contains(&rank));
                held.map_or_else(|| self.waiting.before(rank).count(), |held| held.range(..rank).count())
            }
            _ => return None,
        };
        Some(QueuePlace { before, expected: task.expected })
    }
}

impl Task {
    /// Keeps the current figures of the region that is expected to start a waiting task.
    pub(crate) fn note_lack(&mut self, from: MemberId, region: &str, reason: &Reason) {
        let is_waiting = matches!(self.phase, Phase::Ready | Phase::Waiting | Phase::Placing(_));
        let is_shown = self.expected.is_none_or(|expected| expected.member == from)
            && self.shown.is_none_or(is_full)
            && self.stopped_by.as_ref().is_none_or(|shown| is_full(shown.code));
        if is_waiting && is_shown && is_full(reason.code) {
            self.stopped_by = Some(Reason::new(reason.code, format!("{region}/{}", reason.detail)));
        }
    }

    /// Shows a region's own reason for declining a waiting task, replacing the one inferred from digests.
    pub(crate) fn show_decline(&mut self, now: Now, me: MemberId, from: MemberId, decline: &Decline, out: &mut Outbox) {
        let code = decline.reason.code;
        if is_full(code) && self.shown != Some(code) && self.shown.is_some_and(is_full) {
            self.shown = Some(code);
            let reason = Some(decline.reason.clone());
            let (actor, state) = (Actor::Origin(me), TaskState::Pending);
            self.record_event(now, actor, EventKind::Waiting, state, reason, Some(from), None, String::new());
            out.persist(self.take_records());
        }
    }
}

/// Whether the code means only that capacity is currently in use.
pub(crate) fn is_full(code: ReasonCode) -> bool {
    matches!(code, ReasonCode::NoCapacityNow | ReasonCode::Fragmented | ReasonCode::ChipsHeld)
}
