//! One service's replicas and its queue. Every request holds a [`Lease`] while a replica has it, so none escapes the count.

use crate::gateway::{Load, Route};
use crate::link::Link;
use crate::rejection::Rejection;
use crate::router::{Estimate, Prompt};
use crate::traffic::History;
use adapter_contract::sync::lock;
use cpi::ids::TaskId;
use http::StatusCode;
use node_config::ServiceGatewaySection;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// A replica takes this many times its `concurrency`, which carries the load while further replicas start.
const HEADROOM: u32 = 2;
const QUEUE_RETRY_AFTER_S: u64 = 2;

pub(crate) struct Service {
    pub project: String,
    pub name: String,
    /// `PROJECT/NAME`.
    pub id: String,
    /// The Unix time since which this process has served it.
    pub created_s: i64,
    pub history: Mutex<History>,
    state: Mutex<State>,
    /// Held by the first request of the queue. Tokio's mutex is fair, so the others follow in order.
    front: tokio::sync::Mutex<()>,
    /// Wakes the first request of the queue.
    changed: Notify,
}

#[derive(Default)]
struct State {
    model: Option<String>,
    active_max: u32,
    slots: Vec<Slot>,
    in_flight: u32,
    queued: u32,
    /// Since the controller, and since the history, last took them.
    peaks: [u32; 2],
    turns: u64,
    is_removed: bool,
    is_stopped: bool,
}

struct Slot {
    link: Arc<Link>,
    estimate: Estimate,
    /// A replica that has left the route stays until its requests have ended.
    is_listed: bool,
    is_draining: bool,
}

impl Slot {
    fn is_usable(&self) -> bool {
        self.is_listed && !self.link.is_down()
    }
}

impl State {
    fn note_peak(&mut self) {
        let load = self.in_flight + self.queued;
        self.peaks = self.peaks.map(|peak| peak.max(load));
    }

    fn slot(&mut self, link: &Arc<Link>) -> Option<&mut Slot> {
        self.slots.iter_mut().find(|slot| Arc::ptr_eq(&slot.link, link))
    }

    fn drop_unlisted(&mut self) {
        self.slots.retain(|slot| slot.is_listed || slot.estimate.active() > 0);
    }

    /// Fails if no replica is left and none will come.
    fn check_running(&self, name: &str) -> Result<(), Rejection> {
        if self.is_removed || (self.is_stopped && !self.slots.iter().any(|slot| slot.is_listed)) {
            let message = format!("service {name} is stopped or has failed; see `causeway service status {name}`");
            return Err(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "no_replica", message));
        }
        Ok(())
    }

    /// Gives the request to the best replica that has room.
    fn assign(&mut self, prompt: &Prompt) -> Option<(Arc<Link>, u64)> {
        let takes_draining = !self.slots.iter().any(|slot| slot.is_usable() && !slot.is_draining);
        let active_max = self.active_max;
        let has_room = |slot: &&mut Slot| {
            slot.is_usable() && slot.is_draining == takes_draining && slot.estimate.active() < active_max
        };
        let slot = self.slots.iter_mut().filter(has_room).min_by_key(|slot| slot.estimate.cost(prompt))?;
        (self.turns, self.in_flight) = (self.turns + 1, self.in_flight + 1);
        Some((Arc::clone(&slot.link), slot.estimate.assign(prompt, self.turns)))
    }
}

/// Counts a request as queued until it is dropped.
struct Queued<'a>(&'a Service);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).queued -= 1;
    }
}

impl Service {
    pub fn new(project: &str, name: &str) -> Self {
        Self {
            project: project.to_owned(),
            name: name.to_owned(),
            id: crate::service_id(project, name),
            created_s: jiff::Timestamp::now().as_second(),
            history: Mutex::default(),
            state: Mutex::default(),
            front: tokio::sync::Mutex::default(),
            changed: Notify::new(),
        }
    }

    pub fn model(&self) -> Option<String> {
        lock(&self.state).model.clone()
    }

    pub fn set(&self, route: Route, link: impl Fn(TaskId, u16) -> Link) {
        let mut state = lock(&self.state);
        (state.model, state.active_max) = (route.model, route.concurrency.max(1).saturating_mul(HEADROOM));
        state.is_stopped = route.is_stopped;
        state.slots.iter_mut().for_each(|slot| slot.is_listed = false);
        for replica in route.replicas {
            let is_same = |slot: &&mut Slot| (slot.link.task, slot.link.port) == (replica.task, replica.port);
            if let Some(slot) = state.slots.iter_mut().find(is_same) {
                (slot.is_listed, slot.is_draining) = (true, replica.draining);
            } else {
                let link = Arc::new(link(replica.task, replica.port));
                let estimate = Estimate::new(link.round_trip());
                state.slots.push(Slot { link, estimate, is_listed: true, is_draining: replica.draining });
            }
        }
        state.drop_unlisted();
        self.changed.notify_one();
    }

    /// Refuses the queued requests.
    pub fn close(&self) {
        lock(&self.state).is_removed = true;
        self.changed.notify_one();
    }

    pub fn load(&self, resets_peak: bool) -> Load {
        let mut state = lock(&self.state);
        let mut load =
            Load { in_flight: state.in_flight, queued: state.queued, peak: state.peaks[0], ..Load::default() };
        for slot in state.slots.iter().filter(|slot| slot.estimate.active() > 0) {
            *load.replicas.entry(slot.link.task).or_default() += slot.estimate.active();
        }
        if resets_peak {
            state.peaks[0] = load.in_flight + load.queued;
        }
        load
    }

    pub fn links(&self) -> Vec<Arc<Link>> {
        lock(&self.state).slots.iter().map(|slot| Arc::clone(&slot.link)).collect()
    }

    /// Whether a request should leave a replica that is down: another one is usable, or this one has left the route.
    pub fn should_leave(&self, link: &Arc<Link>) -> bool {
        let mut state = lock(&self.state);
        state.is_removed || state.slots.iter().any(Slot::is_usable) || state.slot(link).is_none_or(|own| !own.is_listed)
    }

    /// Updates distances and the history, and lets the queue try replicas that have recovered.
    pub fn refresh(&self) {
        let round_trips: Vec<_> = self.links().into_iter().map(|link| (link.round_trip(), link)).collect();
        let mut state = lock(&self.state);
        for (round_trip, link) in round_trips {
            if let Some(slot) = state.slot(&link) {
                slot.estimate.round_trip = round_trip;
            }
        }
        let usable = state.slots.iter().filter(|slot| slot.is_usable()).count();
        lock(&self.history).sample(state.peaks[1], usable as u32);
        state.peaks[1] = state.in_flight + state.queued;
        self.changed.notify_one();
    }

    /// Waits for a replica. A retry has been admitted before, so a full queue does not refuse it. `demand` is notified if
    /// no replica is usable.
    pub async fn acquire(
        self: &Arc<Self>,
        prompt: &Prompt,
        is_retry: bool,
        config: &ServiceGatewaySection,
        demand: &Notify,
    ) -> Result<Lease, Rejection> {
        let lease = |(link, unread_bytes): (Arc<Link>, u64)| Lease { service: Arc::clone(self), link, unread_bytes };
        {
            let mut state = lock(&self.state);
            if (state.queued == 0 || is_retry)
                && let Some(assigned) = state.assign(prompt)
            {
                state.note_peak();
                return Ok(lease(assigned));
            }
            state.check_running(&self.name)?;
            if state.queued >= config.queue_max && !is_retry {
                let message = format!("service {} is busy, and {} requests are waiting", self.name, state.queued);
                return Err(Rejection::too_many("queue_full", message, QUEUE_RETRY_AFTER_S));
            }
            state.queued += 1;
            state.note_peak();
            if !state.slots.iter().any(Slot::is_usable) {
                demand.notify_one();
            }
        }
        let _queued = Queued(self);
        match tokio::time::timeout(Duration::from_secs(config.queue_timeout_s), self.wait_in_queue(prompt)).await {
            Ok(assigned) => assigned.map(lease),
            Err(_) => {
                let (name, seconds) = (&self.name, config.queue_timeout_s);
                let message = format!("no replica was free within {seconds} s; see `causeway service status {name}`");
                let rejection = Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "no_replica", message);
                Err(Rejection { retry_after_s: Some(QUEUE_RETRY_AFTER_S), ..rejection })
            }
        }
    }

    async fn wait_in_queue(&self, prompt: &Prompt) -> Result<(Arc<Link>, u64), Rejection> {
        let _front = self.front.lock().await;
        loop {
            {
                let mut state = lock(&self.state);
                state.check_running(&self.name)?;
                if let Some(assigned) = state.assign(prompt) {
                    return Ok(assigned);
                }
            }
            self.changed.notified().await;
        }
    }
}

/// A request's place on a replica.
pub(crate) struct Lease {
    service: Arc<Service>,
    pub link: Arc<Link>,
    unread_bytes: u64,
}

impl Lease {
    /// Records that the replica has read the prompt.
    pub fn note_first_byte(&mut self) {
        if let Some(slot) = lock(&self.service.state).slot(&self.link) {
            slot.estimate.has_read(std::mem::take(&mut self.unread_bytes));
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = lock(&self.service.state);
        state.in_flight -= 1;
        if let Some(slot) = state.slot(&self.link) {
            slot.estimate.has_read(self.unread_bytes);
            slot.estimate.release();
        }
        state.drop_unlisted();
        if state.queued > 0 {
            self.service.changed.notify_one();
        }
    }
}
