//! Admission control: a node accepts tasks only as fast as it decides them. See docs/operate/monitoring.md.
//!
//! A submission needs a [`Slot`], which it holds until its task is placed or found to wait. Without a free slot it
//! queues, projects taking turns, and it is refused if the queue is full. `limiter` has the policy.

mod limiter;
#[cfg(test)]
mod tests;

use limiter::{Lane, Limiter, SlotId};
use node_api::problem::ApiError;
use node_telemetry::metrics::{Metrics, Outcome};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};

/// How often expired slots are reclaimed while anyone waits.
const RECLAIM_EVERY: Duration = Duration::from_millis(50);

/// The queue for slots is full.
#[derive(Debug)]
pub struct Overloaded;

impl From<Overloaded> for ApiError {
    fn from(_: Overloaded) -> Self {
        node_http::refusals::overloaded()
    }
}

/// Receives a slot, or is dropped to refuse.
type Waiter = oneshot::Sender<Slot>;

/// Grants slots. Cheap to clone.
#[derive(Clone, Default)]
pub struct Admission(Arc<Shared>);

#[derive(Default)]
struct Shared {
    limiter: Mutex<Limiter<Waiter>>,
    has_waiters: Notify,
    refused: AtomicU64,
}

/// The right to have one task or plan in negotiation. Dropping it frees the slot.
pub struct Slot {
    admission: Admission,
    id: SlotId,
    delay: Option<Duration>,
}

impl Slot {
    /// Frees the slot of a task that was bound to a region after `delay`, not counting round trips.
    pub fn placed(mut self, delay: Duration) {
        self.delay = Some(delay);
    }

    /// Frees the slot of a task that was not placed in its first attempt. It may have waited for a silent region, so a
    /// long `delay` is no sign of overload.
    pub fn not_placed(mut self, delay: Duration) {
        self.delay = (delay <= limiter::TARGET).then_some(delay);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut limiter = self.admission.lock();
        limiter.release(self.id, self.delay);
        self.admission.dispatch(limiter);
    }
}

impl Admission {
    /// Waits for a slot for a request of `project`.
    pub async fn admit(&self, project: &str) -> Result<Slot, Overloaded> {
        self.enqueue(Lane::Requests(project.to_owned())).await.map_err(|_| Overloaded)
    }

    /// Waits for a slot for an array element or dependent task of `project`, however long the queue is.
    pub async fn admit_element(&self, project: &str) -> Slot {
        self.enqueue(Lane::Elements(project.to_owned())).await.expect("elements are never refused")
    }

    fn lock(&self) -> MutexGuard<'_, Limiter<Waiter>> {
        self.0.limiter.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enqueue(&self, lane: Lane) -> oneshot::Receiver<Slot> {
        let (waiter, slot) = oneshot::channel();
        let mut limiter = self.lock();
        if limiter.enqueue(lane, waiter).is_some() {
            self.0.refused.fetch_add(1, Ordering::Relaxed);
        }
        if self.dispatch(limiter) {
            self.0.has_waiters.notify_one();
        }
        slot
    }

    /// Hands out the free slots. Returns whether anyone still waits.
    fn dispatch(&self, mut limiter: MutexGuard<'_, Limiter<Waiter>>) -> bool {
        let now = Instant::now();
        let granted: Vec<_> = std::iter::from_fn(|| limiter.grant(now, |waiter| !waiter.is_closed())).collect();
        let has_waiters = limiter.waiting() > 0;
        // If a caller has just left, its slot is dropped here, which takes the lock.
        drop(limiter);
        for (id, waiter) in granted {
            let _ = waiter.send(Slot { admission: self.clone(), id, delay: None });
        }
        has_waiters
    }

    /// The number of slots that count against the limit.
    #[cfg(test)]
    pub fn in_use(&self) -> usize {
        self.lock().in_use()
    }

    /// Passes expired slots on to waiters. Never returns.
    pub async fn reclaim(self) {
        loop {
            self.0.has_waiters.notified().await;
            while self.dispatch(self.lock()) {
                tokio::time::sleep(RECLAIM_EVERY).await;
            }
        }
    }

    /// Registers the metrics.
    pub fn register(&self, metrics: &Metrics) {
        let outcomes = Family::<Outcome, Counter>::default();
        let (limit, waiting) = (Gauge::<i64>::default(), Gauge::<i64>::default());
        metrics.with_registry(|registry| {
            registry.register("admissions", "Submissions and plans, admitted or refused as overload", outcomes.clone());
            registry.register("admission_limit", "Tasks that may await their first decision at once", limit.clone());
            registry.register("admission_waiting", "Submissions and plans that wait for admission", waiting.clone());
        });
        let admission = self.clone();
        metrics.on_scrape(move |_| {
            let (limiter, refused) = (admission.lock(), admission.0.refused.load(Ordering::Relaxed));
            limit.set(limiter.limit() as i64);
            waiting.set(limiter.waiting() as i64);
            for (outcome, count) in [("admitted", limiter.granted()), ("refused", refused)] {
                outcomes.get_or_create(&Outcome { outcome }).inner().store(count, Ordering::Relaxed);
            }
        });
    }
}
