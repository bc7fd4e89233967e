//! One service's replicas and its queue. Every request holds a [`Lease`] while a replica has it, so none escapes the count.

mod models;
mod retries;
mod review;
mod slot;

pub(crate) use models::Home;
pub(crate) use retries::{Noted, Retry};
pub(crate) use slot::{Need, Rank};

use crate::check::Check;
use crate::engine_api::Kind;
use crate::gateway::Load;
use crate::health::{Memory, SILENCE};
use crate::link::Link;
use crate::rejection::Rejection;
use crate::router::Prompt;
use crate::table::{ReplicaAddress, ServiceRoute};
use crate::traffic::History;
use adapter_contract::sync::lock;
use http::StatusCode;
use models::Homes;
use node_api::time::timestamp;
use node_config::ServiceGatewaySection;
use slot::Slot;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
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
    homes: Mutex<Homes>,
    /// Held while engines are asked for their models, so that waiting requests share the answers.
    listing: tokio::sync::Mutex<()>,
    /// Held by the first request of the queue. Tokio's mutex is fair, so the others follow in order.
    front: tokio::sync::Mutex<()>,
    /// Wakes the first request of the queue.
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// Without its replicas, which are in `slots`.
    route: ServiceRoute,
    slots: Vec<Slot>,
    memory: Memory,
    /// The models that the engines list, or listed when the service last had replicas.
    listed: Vec<String>,
    /// The check for the kind of request that was served last, of those that have one.
    served_check: Option<Check>,
    has_served_inference: bool,
    refreshed_at: Option<Instant>,
    in_flight: u32,
    queued: u32,
    /// Since the controller, and since the history, last took them.
    peaks: [u32; 2],
    turns: u64,
    is_removed: bool,
}

/// A replica, and the text that it must read for a request.
struct Assigned {
    link: Arc<Link>,
    unread_bytes: u64,
}

impl State {
    fn note_peak(&mut self) {
        let load = self.in_flight + self.queued;
        self.peaks = self.peaks.map(|peak| peak.max(load));
    }

    fn slot(&mut self, link: &Arc<Link>) -> Option<&mut Slot> {
        self.slots.iter_mut().find(|slot| Arc::ptr_eq(&slot.link, link))
    }

    fn drop_unrouted(&mut self) {
        self.slots.retain(|slot| slot.is_routed || slot.estimate.active() > 0);
    }

    /// Fails if no replica is left and none will come.
    fn check_running(&self, name: &str) -> Result<(), Rejection> {
        if self.is_removed || (self.route.is_stopped && !self.slots.iter().any(|slot| slot.is_routed)) {
            let message = format!("service {name} is stopped or has failed; see `causeway service status {name}`");
            return Err(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "no_replica", message));
        }
        Ok(())
    }

    /// The usable replicas that serve the request's model, by index. If none is known to serve it, all may.
    fn candidates(&self, need: &Need<'_>) -> impl Iterator<Item = (usize, &Slot)> {
        let is_served = |model: &&str| self.slots.iter().any(|slot| slot.is_usable() && slot.serves(model));
        let model = need.model.filter(is_served);

        let usable = self.slots.iter().enumerate().filter(|(_, slot)| slot.is_usable());
        usable.filter(move |(_, slot)| model.is_none_or(|model| slot.serves(model)))
    }

    /// Gives the request to the best replica that has room.
    fn assign(&mut self, need: &Need<'_>) -> Option<Assigned> {
        let now = Instant::now();
        let active_max = self.route.spec.concurrency.max(1).saturating_mul(HEADROOM);
        let best = self.candidates(need).map(|(_, slot)| slot.rank(need, now)).min()?;

        let of_rank = self.candidates(need).filter(|(_, slot)| slot.rank(need, now) == best);
        let with_room = of_rank.filter(|(_, slot)| slot.estimate.active() < active_max);
        let (index, _) = with_room.min_by_key(|(_, slot)| slot.estimate.cost(need.prompt))?;
        Some(self.assign_to(index, need.prompt))
    }

    fn assign_to(&mut self, index: usize, prompt: &Prompt) -> Assigned {
        self.turns += 1;
        self.in_flight += 1;

        let slot = &mut self.slots[index];
        slot.waiting += 1;
        slot.health.assigned(Instant::now());
        Assigned { link: Arc::clone(&slot.link), unread_bytes: slot.estimate.assign(prompt, self.turns) }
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
            created_s: timestamp().as_second(),
            history: Mutex::default(),
            state: Mutex::default(),
            homes: Mutex::default(),
            listing: tokio::sync::Mutex::default(),
            front: tokio::sync::Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Whether pages of this web origin may call it.
    pub fn allows_origin(&self, origin: &str) -> bool {
        lock(&self.state).route.spec.cors_origins.iter().any(|allowed| allowed == "*" || allowed == origin)
    }

    pub fn set(&self, mut route: ServiceRoute, link: impl Fn(&ReplicaAddress) -> Link) {
        let mut state = lock(&self.state);
        state.slots.iter_mut().for_each(|slot| slot.is_routed = false);

        for replica in std::mem::take(&mut route.replicas) {
            let address = (replica.address.task, replica.address.port);
            if let Some(slot) = state.slots.iter_mut().find(|slot| (slot.link.task, slot.link.port) == address) {
                slot.is_routed = true;
                slot.route = replica;
            } else {
                state.slots.push(Slot::new(link(&replica.address), replica));
            }
        }

        state.route = route;
        state.drop_unrouted();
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
        state.is_removed || state.slots.iter().any(Slot::is_usable) || state.slot(link).is_none_or(|own| !own.is_routed)
    }

    fn lease(self: &Arc<Self>, Assigned { link, unread_bytes }: Assigned) -> Lease {
        Lease { service: Arc::clone(self), link, unread_bytes: Some(unread_bytes), served: None, is_awaiting: false }
    }

    /// Waits for a replica. A retry has been admitted before, so a full queue does not refuse it. `demand` is notified if
    /// no replica is usable.
    pub async fn acquire(
        self: &Arc<Self>,
        need: &Need<'_>,
        config: &ServiceGatewaySection,
        demand: &Notify,
    ) -> Result<Lease, Rejection> {
        let is_retry = !need.tried.is_empty();
        {
            let mut state = lock(&self.state);
            if (state.queued == 0 || is_retry)
                && let Some(assigned) = state.assign(need)
            {
                state.note_peak();
                return Ok(self.lease(assigned));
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
        match tokio::time::timeout(Duration::from_secs(config.queue_timeout_s), self.wait_in_queue(need)).await {
            Ok(assigned) => assigned.map(|assigned| self.lease(assigned)),
            Err(_) => {
                let (name, seconds) = (&self.name, config.queue_timeout_s);
                let message = format!("no replica was free within {seconds} s; see `causeway service status {name}`");
                let rejection = Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "no_replica", message);
                Err(Rejection { retry_after_s: Some(QUEUE_RETRY_AFTER_S), ..rejection })
            }
        }
    }

    async fn wait_in_queue(&self, need: &Need<'_>) -> Result<Assigned, Rejection> {
        let _front = self.front.lock().await;
        loop {
            {
                let mut state = lock(&self.state);
                state.check_running(&self.name)?;
                if let Some(assigned) = state.assign(need) {
                    return Ok(assigned);
                }
            }
            self.changed.notified().await;
        }
    }
}

/// A request whose response has begun well.
#[derive(Clone, Copy)]
pub(crate) struct Served {
    pub fingerprint: u64,
    /// `None` for a service without a model.
    pub kind: Option<Kind>,
    pub is_streamed: bool,
}

/// A request's place on a replica.
pub(crate) struct Lease {
    service: Arc<Service>,
    pub link: Arc<Link>,
    /// Until the first byte.
    unread_bytes: Option<u64>,
    /// It counts in the replica's favour when the lease is dropped.
    served: Option<Served>,
    /// It is counted in [`Link::awaited`].
    is_awaiting: bool,
}

impl Lease {
    /// Records that the replica has read the prompt, and after how long it began to serve the request, if it did.
    pub fn note_first_byte(&mut self, served: Option<Served>, waited: Duration) {
        let mut state = lock(&self.service.state);
        if let Some(slot) = state.slot(&self.link)
            && let Some(bytes) = self.unread_bytes.take()
        {
            slot.estimate.has_read(bytes);
            slot.waiting -= 1;

            // An engine whose model hangs may still open streams.
            if served.is_none_or(|served| !served.is_streamed) {
                slot.health.progressed();
            }
        }

        if let Some(served) = served {
            state.memory.note_first_byte(served.is_streamed, waited);
        }
        self.served = served;
    }

    /// Records whether the response waits for the replica, and not for its client. Only a model's must keep flowing.
    pub fn set_awaiting(&mut self, is_awaiting: bool) {
        let is_awaiting = is_awaiting && self.served.and_then(|served| served.kind).is_some_and(Kind::is_inference);
        if std::mem::replace(&mut self.is_awaiting, is_awaiting) != is_awaiting {
            self.link.count_awaited(is_awaiting);
        }
    }

    /// Records that the response was cut off. With a `fault`, it counts against the replica.
    pub fn note_cut(&mut self, fault: Option<&str>) {
        if let Some((served, cause)) = self.served.take().zip(fault) {
            self.service.note_failure(&self.link, served.fingerprint, cause);
            self.service.note_lone_failure(&self.link, served.fingerprint);
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let was_awaiting = self.is_awaiting;
        self.set_awaiting(false);

        let mut state = lock(&self.service.state);
        state.in_flight -= 1;
        if let Some(slot) = state.slot(&self.link) {
            if let Some(bytes) = self.unread_bytes {
                slot.estimate.has_read(bytes);
                slot.waiting -= 1;
            }
            slot.estimate.release();

            // Its client has given up on a silent replica.
            if was_awaiting && slot.health.silence() >= SILENCE {
                self.served = None;
            }
        }

        if let Some(served) = self.served {
            state.note_served(&self.link, served);
        }

        state.drop_unrouted();
        if state.queued > 0 {
            self.service.changed.notify_one();
        }
    }
}
