//! Supervised background tasks. Each has a name, and one [`Supervisor`] sees every panic, error and early return.
//!
//! The supervisor is ambient, like tokio's runtime: [`Supervisor::scope`] sets it, and supervised tasks inherit it.
//! Without one, tasks run all the same, and their panics and errors are only logged. A failed task is not restarted,
//! because its state is unknown.

use crate::metrics::Metrics;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

tokio::task_local! {
    static CURRENT: Supervisor;
}

/// What a task may return.
pub trait Outcome: Sized {
    /// The error, if this is one.
    fn error(self) -> Option<String> {
        None
    }
}

impl Outcome for () {}
impl Outcome for Option<()> {}
impl<E: std::fmt::Display> Outcome for Result<(), E> {
    fn error(self) -> Option<String> {
        self.err().map(|error| format!("{error:#}"))
    }
}

/// Keeps the status of a node's background tasks. Cheap to clone.
#[derive(Clone, Default)]
pub struct Supervisor {
    /// The cause of each task's failure, or `None` while it is healthy.
    statuses: watch::Sender<BTreeMap<&'static str, Option<String>>>,
    /// `None` if nobody supervises, so that no return counts as early.
    stop: Option<CancellationToken>,
    tracker: TaskTracker,
}

#[derive(PartialEq)]
enum Kind {
    Lasting,
    Critical,
    Finite,
}

impl Supervisor {
    /// Supervises tasks that run until `stop` is cancelled, and spawns them on `tracker`.
    pub fn new(stop: CancellationToken, tracker: TaskTracker) -> Self {
        Self { stop: Some(stop), tracker, ..Self::default() }
    }

    /// Runs `future`, and supervises the tasks that it spawns through this module.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), future)
    }

    /// The name and cause of each failed task.
    pub fn failures(&self) -> Vec<(&'static str, String)> {
        self.statuses.borrow().iter().filter_map(|(name, cause)| Some((*name, cause.clone()?))).collect()
    }

    /// Exports the statuses as a metric.
    pub fn register(&self, metrics: &Metrics) {
        let (up, statuses) = (Family::<[(&str, &str); 1], Gauge>::default(), self.statuses.subscribe());
        metrics.with_registry(|all| all.register("background_task_up", "0 if the task has failed", up.clone()));
        metrics.on_scrape(move |_| {
            for (name, cause) in statuses.borrow().iter() {
                up.get_or_create(&[("task", *name)]).set(i64::from(cause.is_none()));
            }
        });
    }

    fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    fn set_status(&self, task: &'static str, cause: Option<String>) {
        self.statuses.send_modify(|statuses| {
            if statuses.insert(task, cause.clone()).flatten() != cause && cause.is_some() {
                tracing::error!(task, cause, "a background task failed");
            }
        });
    }
}

/// Runs `task`, and returns the cause if it fails.
fn attempt(task: impl Future<Output: Outcome> + Send + 'static) -> BoxFuture<'static, Option<String>> {
    Box::pin(AssertUnwindSafe(task).catch_unwind().map(|ended| match ended {
        Ok(outcome) => outcome.error(),
        Err(panic) => {
            let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            Some(format!("panicked: {}", message.unwrap_or("no message")))
        }
    }))
}

fn supervised(name: &'static str, kind: Kind, task: BoxFuture<'static, Option<String>>) -> impl Future<Output = ()> {
    let supervisor = Supervisor::current();
    supervisor.statuses.send_modify(|statuses| _ = statuses.entry(name).or_default());
    async move {
        let cause = supervisor.scope(task).await;
        let running = supervisor.stop.as_ref().filter(|stop| !stop.is_cancelled());
        let is_early = running.is_some() && kind != Kind::Finite;
        let Some(cause) = cause.or_else(|| is_early.then(|| "returned early".to_owned())) else { return };
        supervisor.set_status(name, Some(cause));
        if let (Kind::Critical, Some(stop)) = (kind, running) {
            stop.cancel();
        }
    }
}

fn start(name: &'static str, kind: Kind, task: BoxFuture<'static, Option<String>>) -> JoinHandle<()> {
    Supervisor::current().tracker.spawn(supervised(name, kind, task))
}

/// Spawns a task that must run until the node stops, and must return then: shutdown waits for it.
pub fn spawn(name: &'static str, task: impl Future<Output: Outcome> + Send + 'static) -> JoinHandle<()> {
    start(name, Kind::Lasting, attempt(task))
}

/// Like [`spawn`], but a failure stops the node, so that the service manager restarts it.
pub fn spawn_critical(name: &'static str, task: impl Future<Output: Outcome> + Send + 'static) -> JoinHandle<()> {
    start(name, Kind::Critical, attempt(task))
}

/// Like [`spawn`], but the task may return once its work is done.
pub fn spawn_finite(name: &'static str, task: impl Future<Output: Outcome> + Send + 'static) -> JoinHandle<()> {
    start(name, Kind::Finite, attempt(task))
}

/// Supervises a task that the caller spawns itself, because it must outlive the others at shutdown.
pub fn supervise(name: &'static str, task: impl Future<Output: Outcome> + Send + 'static) -> BoxFuture<'static, ()> {
    supervised(name, Kind::Lasting, attempt(task)).boxed()
}

/// Spawns a task that calls `round` with a clone of `state`, at once and then every `period`. After a panic or an error
/// the task counts as failed until a round succeeds. A round in progress is dropped when `stop` is cancelled.
pub fn every<S: Clone + Send + 'static, F: Future<Output: Outcome> + Send + 'static>(
    name: &'static str,
    period: Duration,
    stop: &CancellationToken,
    state: S,
    mut round: impl FnMut(S) -> F + Send + 'static,
) {
    let mut ticks = Ticks::new(period, stop);
    let rounds = async move {
        while ticks.next().await {
            let running = attempt(round(state.clone()));
            Supervisor::current().set_status(name, running.await);
        }
    };
    spawn(name, stop.clone().run_until_cancelled_owned(rounds));
}

/// Periodic work is due on multiples of this, so that an idle node wakes once for all of it (timer coalescing).
const GRID: Duration = Duration::from_millis(500);

/// When work that repeats every `period` is due next: up to [`GRID`] early if the period is a multiple of that.
fn next_due(period: Duration) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (origin, now) = (*ORIGIN, Instant::now());
    if period < GRID || !period.as_nanos().is_multiple_of(GRID.as_nanos()) {
        return now + period;
    }
    now + period - Duration::from_nanos((now.duration_since(origin).as_nanos() % GRID.as_nanos()) as u64)
}

/// Sleeps between two rounds of periodic work. It may end up to half a second early, together with other such timers.
pub fn pause(period: Duration) -> Sleep {
    tokio::time::sleep_until(next_due(period))
}

/// A timer for a busy `select!` loop. It ticks at once, and then together with [`pause`] if `period` allows.
pub fn interval(period: Duration) -> Interval {
    let mut interval = tokio::time::interval_at(next_due(GRID) - GRID, period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}

/// Paces a loop that keeps state between its rounds, like [`pause`]. Missed ticks are not made up for.
pub struct Ticks {
    period: Duration,
    due: Instant,
    stop: CancellationToken,
}

impl Ticks {
    /// Ticks at once and then every `period`, until `stop` is cancelled.
    pub fn new(period: Duration, stop: &CancellationToken) -> Self {
        Self { period: period.max(Duration::from_millis(1)), due: Instant::now(), stop: stop.clone() }
    }

    /// Like [`Self::new`], with the first tick after one period.
    pub fn delayed(period: Duration, stop: &CancellationToken) -> Self {
        Self { due: Instant::now() + period, ..Self::new(period, stop) }
    }

    /// Waits for the next tick. Returns false once stopped. Cancel safe.
    pub async fn next(&mut self) -> bool {
        if self.stop.is_cancelled() || self.stop.run_until_cancelled(tokio::time::sleep_until(self.due)).await.is_none()
        {
            return false;
        }
        self.due = next_due(self.period);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timers_that_start_apart_are_due_together() {
        let first = next_due(GRID * 2);
        tokio::time::sleep(Duration::from_millis(7)).await;
        let (before, second, after) = (Instant::now(), next_due(GRID * 4), Instant::now());
        assert_eq!((second - first).as_nanos() % GRID.as_nanos(), 0);
        assert!(before + GRID * 3 < second && second <= after + GRID * 4);
    }

    async fn panics() {
        panic!("a bug");
    }

    #[tokio::test]
    async fn every_kind_of_failure_is_seen_and_only_a_critical_one_stops_the_node() {
        let (stop, metrics) = (CancellationToken::new(), Metrics::new());
        let supervisor = Supervisor::new(stop.clone(), TaskTracker::new());
        supervisor.register(&metrics);
        let node = async {
            let healthy = spawn("healthy", stop.clone().cancelled_owned());
            spawn_finite("parent", async { spawn("child", panics()).await }).await.unwrap();
            spawn_finite("error", async { Err("no disk") }).await.unwrap();
            assert!(!stop.is_cancelled());
            spawn_critical("driver", async {}).await.unwrap();
            healthy.await.unwrap();
        };
        supervisor.scope(node).await;
        let expected = [("child", "panicked: a bug"), ("driver", "returned early"), ("error", "no disk")];
        assert_eq!(supervisor.failures(), expected.map(|(name, cause)| (name, cause.to_owned())));
        let text = metrics.text();
        assert!(text.contains("up{task=\"child\"} 0") && text.contains("up{task=\"healthy\"} 1"), "{text}");
    }

    #[tokio::test]
    async fn a_periodic_task_is_failed_until_a_round_succeeds() {
        let (stop, repaired) = (CancellationToken::new(), CancellationToken::new());
        let supervisor = Supervisor::new(stop.clone(), TaskTracker::new());
        let round = |repaired: CancellationToken| async move { assert!(repaired.is_cancelled()) };
        supervisor.scope(async { every("sweep", Duration::ZERO, &stop, repaired.clone(), round) }).await;
        let mut statuses = supervisor.statuses.subscribe();
        statuses.wait_for(|all| all["sweep"].is_some()).await.unwrap();
        repaired.cancel();
        statuses.wait_for(|all| all["sweep"].is_none()).await.unwrap();
        stop.cancel();
        supervisor.tracker.close();
        supervisor.tracker.wait().await;
        assert_eq!(supervisor.failures(), []);
    }
}
