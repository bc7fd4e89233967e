//! A service's round: applies the rules of `health` to its replicas, and runs the checks that they call for.

use super::slot::{Comparison, Slot};
use super::{Service, State};
use crate::check::Check;
use crate::health::{Checked, Surroundings};
use crate::link::Link;
use crate::table::Verdict;
use adapter_contract::sync::lock;
use cpi::ids::TaskId;
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A service has traffic, and a replica is busy, for this long after a request.
const RECENT: Duration = Duration::from_secs(10);
/// The most silence that one round adds, so that a pause of the node is not blamed on replicas.
const ROUND_TIME_MAX: Duration = Duration::from_secs(3);
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(30);

/// A check of one replica.
struct Checking {
    link: Arc<Link>,
    check: Check,
    model: String,
    timeout: Duration,
}

impl Checking {
    async fn run_at(&self, link: &Link) -> Checked {
        self.check.run(link, &self.model, self.timeout).await
    }
}

impl State {
    /// Before its first request, an engine is taken for one that chats.
    fn check(&self) -> Option<Check> {
        self.route.spec.model.as_ref()?;
        self.served_check.or((!self.has_served_inference).then_some(Check::Chat))
    }

    fn checking(&self, slot: &Slot, timeout: Duration) -> Option<Checking> {
        let model = slot.route.models.first()?.clone();
        Some(Checking { link: Arc::clone(&slot.link), check: self.check()?, model, timeout })
    }

    /// Returns the checks to run.
    fn review(&mut self, now: Instant) -> Vec<Checking> {
        let elapsed = self.refreshed_at.replace(now).map_or(Duration::ZERO, |at| (now - at).min(ROUND_TIME_MAX));
        let stall_timeout = Duration::from_secs(self.route.spec.stall_timeout_s);
        let has_check = self.check().is_some();

        let mut due = Vec::new();
        for (index, slot) in self.slots.iter_mut().enumerate().filter(|(_, slot)| slot.is_usable()) {
            let streams = slot.link.awaited();
            let is_waited_for = slot.waiting > 0;
            let owes_output = is_waited_for || streams > 0;
            if slot.link.take_progress() {
                slot.health.progressed();
            } else if owes_output {
                slot.health.waited(elapsed);
            }

            let is_on_trial = slot.route.is_on_trial && !slot.health.has_answered();
            let served = self.memory.served;
            let around = Surroundings { served, has_check, is_waited_for, streams, is_on_trial, stall_timeout };
            slot.health.review(now, around);
            if has_check && !slot.route.models.is_empty() && slot.health.begins_check(now, owes_output) {
                due.push(index);
            }
        }
        due.into_iter().filter_map(|index| self.checking(&self.slots[index], stall_timeout)).collect()
    }

    /// The checks of new versions' replicas, each with a replica of an older version that serves the same model.
    fn comparisons(&mut self) -> Vec<(Checking, Arc<Link>)> {
        let mut comparisons = Vec::new();
        for index in 0..self.slots.len() {
            let slot = &self.slots[index];
            if slot.comparison != Comparison::Due {
                continue;
            }

            let is_older = |other: &&Slot| {
                other.is_sound() && !other.route.is_on_trial && other.route.models.first() == slot.route.models.first()
            };
            let older = self.slots.iter().find(is_older).map(|older| Arc::clone(&older.link));
            let comparison = self.checking(slot, COMPARISON_TIMEOUT).zip(older);

            self.slots[index].comparison = if comparison.is_some() { Comparison::Running } else { Comparison::Done };
            comparisons.extend(comparison);
        }
        comparisons
    }
}

impl Service {
    /// Updates distances, health and the history, and lets the queue try replicas that have recovered.
    pub fn refresh(self: &Arc<Self>) {
        let round_trips: Vec<_> = self.links().into_iter().map(|link| (link.round_trip(), link)).collect();
        let mut state = lock(&self.state);
        for (round_trip, link) in round_trips {
            if let Some(slot) = state.slot(&link) {
                slot.estimate.round_trip = round_trip;
            }
        }

        let usable = state.slots.iter().filter(|slot| slot.is_sound()).count();
        lock(&self.history).sample(state.peaks[1], usable as u32);
        state.peaks[1] = state.in_flight + state.queued;

        let checks = state.review(Instant::now());
        let comparisons = state.comparisons();
        drop(state);

        for checking in checks {
            spawn_task(Arc::clone(self).check(checking));
        }
        for (checking, older) in comparisons {
            spawn_task(Arc::clone(self).compare(checking, older));
        }
        self.refresh_models();
        self.changed.notify_one();
    }

    async fn check(self: Arc<Self>, checking: Checking) {
        let outcome = checking.run_at(&checking.link).await;
        if let Some(slot) = lock(&self.state).slot(&checking.link) {
            slot.health.checked(Instant::now(), outcome);
        }
        self.changed.notify_one();
    }

    async fn compare(self: Arc<Self>, checking: Checking, older: Arc<Link>) {
        let mut fault = None;
        if let Checked::Failed(cause) | Checked::Refused(cause) = checking.run_at(&checking.link).await
            && checking.run_at(&older).await == Checked::Passed
        {
            fault = Some(cause);
        }

        if let Some(slot) = lock(&self.state).slot(&checking.link) {
            slot.comparison = Comparison::Done;
            if let Some(cause) = fault {
                slot.health.failed_comparison(Instant::now(), &cause);
            }
        }
        self.changed.notify_one();
    }

    pub fn verdicts(&self) -> BTreeMap<TaskId, Verdict> {
        let state = lock(&self.state);
        let now = Instant::now();
        let has_traffic = state.memory.last_request.is_some_and(|at| now < at + RECENT);

        let verdict = |slot: &Slot| Verdict {
            fault: slot.health.fault().map(str::to_owned),
            has_answered: slot.health.has_answered(),
            is_untried: !slot.health.has_answered() && (has_traffic || slot.comparison != Comparison::Done),
            is_busy: slot.estimate.active() > 0 || slot.health.has_served_within(RECENT, now),
        };
        state.slots.iter().map(|slot| (slot.link.task, verdict(slot))).collect()
    }
}
