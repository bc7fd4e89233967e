//! Records the failures of a service's requests, and decides where a request may go next.

use super::{Lease, Need, Queued, Rank, Served, Service, State};
use crate::health::{SILENCE, Suspicion};
use crate::link::Link;
use crate::rejection::Rejection;
use adapter_contract::sync::lock;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time in which the replacement of a dead replica is placed, if there is room for it.
const PLACING_TIME: Duration = Duration::from_secs(15);
const SPARE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A further replica for a request, and whether the retry budget has paid for it.
pub(crate) struct Retry {
    pub lease: Lease,
    pub is_charged: bool,
}

/// What was known when a request failed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Noted {
    /// The replica is to blame if the request is served elsewhere.
    pub awaits_blame: bool,
    /// The replica worked until this request, which has never been served.
    pub may_have_broken_it: bool,
}

impl State {
    pub(super) fn note_served(&mut self, link: &Arc<Link>, served: Served) {
        // A tokenizer works in an engine whose chips have failed.
        if served.kind.is_some_and(|kind| !kind.is_inference()) {
            return;
        }

        self.memory.note_served(served.fingerprint);
        self.has_served_inference = true;
        self.served_check = served.kind.and_then(|kind| kind.check()).or(self.served_check);
        if let Some(slot) = self.slot(link) {
            slot.health.served(Instant::now());
        }
    }

    /// The best replica that has not had the request, even if it is full: the budget bounds these requests.
    fn untried(&self, need: &Need<'_>, worst: Rank) -> Option<usize> {
        let now = Instant::now();
        let untried = self.candidates(need).filter(|(_, slot)| !need.tried.contains(&slot.link.task));
        let ranked = untried.map(|(index, slot)| (slot.rank(need, now), slot.estimate.cost(need.prompt), index));
        ranked.filter(|(rank, ..)| *rank <= worst).min().map(|(.., index)| index)
    }

    fn is_out(&mut self, link: &Arc<Link>) -> bool {
        self.slot(link).is_none_or(|slot| !slot.is_sound())
    }
}

impl Service {
    /// Counts a new request, unless replicas have died of it.
    pub fn admit(&self, fingerprint: u64) -> Result<(), Rejection> {
        if lock(&self.state).memory.admit(Instant::now(), fingerprint) {
            return Ok(());
        }
        Err(Rejection::kills_replicas())
    }

    pub fn note_failure(&self, link: &Arc<Link>, fingerprint: u64, cause: &str) -> Noted {
        let mut state = lock(&self.state);
        let served = state.memory.served;
        let is_good = state.memory.is_good(fingerprint);
        let is_to_blame = state.memory.note_failure(fingerprint);
        let Some(slot) = state.slot(link) else { return Noted::default() };

        let now = Instant::now();
        let may_have_broken_it = !is_good && !slot.health.is_failing();
        slot.health.failed(now, fingerprint, cause, served);
        if is_to_blame {
            slot.health.blame(now, cause);
        }
        Noted { awaits_blame: !is_to_blame, may_have_broken_it }
    }

    pub fn note_lone_failure(&self, link: &Arc<Link>, fingerprint: u64) {
        if let Some(slot) = lock(&self.state).slot(link) {
            slot.health.failed_alone(fingerprint);
        }
    }

    pub fn note_overtaken(&self, link: &Arc<Link>) {
        if let Some(slot) = lock(&self.state).slot(link) {
            slot.health.overtaken(Instant::now());
        }
    }

    /// Records a 503. Returns whether it stands for overload, which is no failure.
    pub fn note_unavailable(&self, link: &Arc<Link>) -> bool {
        lock(&self.state).slot(link).is_some_and(|slot| slot.health.overloaded(Instant::now()))
    }

    /// Records that another replica has served what these have failed, after `charged` retries that the budget paid for.
    pub fn blame(&self, failures: &[(Arc<Link>, String)], charged: u32) {
        let mut state = lock(&self.state);
        state.memory.refund(charged);
        for (link, cause) in failures {
            if let Some(slot) = state.slot(link) {
                slot.health.blame(Instant::now(), cause);
            }
        }
    }

    /// Records that a replica has died with a request. One that was about to be stopped proves nothing.
    pub fn note_crash(&self, link: &Arc<Link>, fingerprint: u64, sent: Instant) -> Suspicion {
        let mut state = lock(&self.state);
        if state.slot(link).is_some_and(|slot| slot.route.is_draining) {
            return Suspicion::Cleared;
        }
        state.memory.note_crash(Instant::now(), fingerprint, sent)
    }

    /// Pays for a retry that goes through the queue. Returns false if the budget is spent.
    pub fn charge_retry(&self) -> bool {
        let memory = &mut lock(&self.state).memory;
        let can_retry = memory.can_retry();
        if can_retry {
            memory.charge_retry();
        }
        can_retry
    }

    /// Another replica for a request that `failed` has not served. With `spares_last`, one more must remain untried.
    pub fn retry(self: &Arc<Self>, need: &Need<'_>, failed: &Arc<Link>, spares_last: bool) -> Option<Retry> {
        let mut state = lock(&self.state);
        let is_untried = |slot: &super::Slot| slot.is_sound() && !need.tried.contains(&slot.link.task);
        if spares_last && state.candidates(need).filter(|(_, slot)| is_untried(slot)).count() < 2 {
            return None;
        }

        // Leaving a replica that is out adds no load.
        let is_charged = !state.is_out(failed);
        if is_charged && !state.memory.can_retry() {
            return None;
        }

        let index = state.untried(need, Rank::Draining)?;
        if is_charged {
            state.memory.charge_retry();
        }
        let assigned = state.assign_to(index, need.prompt);
        Some(Retry { lease: self.lease(assigned), is_charged })
    }

    /// The next replica that may keep a response whose home is not known.
    pub fn search(self: &Arc<Self>, need: &Need<'_>) -> Option<Lease> {
        let mut state = lock(&self.state);
        let index = state.untried(need, Rank::Out)?;
        let assigned = state.assign_to(index, need.prompt);
        Some(self.lease(assigned))
    }

    /// Whether a request has waited unusually long, on a replica that has sent nothing to anybody meanwhile.
    pub fn is_overdue(&self, link: &Arc<Link>, waited: Duration, is_streamed: bool) -> bool {
        let mut state = lock(&self.state);
        let usual = state.memory.first_byte_timeout(is_streamed);
        state.slot(link).is_some_and(|slot| {
            let timeout = if slot.health.fault().is_some() { SILENCE } else { usual };
            waited.min(slot.health.silence()) >= timeout
        })
    }

    /// Keeps a request that may kill replicas from the last of several, for as long as another one is on its way.
    pub async fn wait_for_spare(&self, limit: Duration) {
        lock(&self.state).queued += 1;
        let _queued = Queued(self);

        let began = Instant::now();
        while began.elapsed() < limit && self.lacks_spare(began.elapsed()) {
            tokio::time::sleep(SPARE_POLL_INTERVAL).await;
        }
    }

    fn lacks_spare(&self, waited: Duration) -> bool {
        let state = lock(&self.state);
        let is_coming = waited < PLACING_TIME || state.route.is_starting;
        is_coming && state.route.wanted > 1 && state.slots.iter().filter(|slot| slot.is_sound()).count() < 2
    }
}
