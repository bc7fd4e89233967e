//! The driver: feeds the guard this machine's clocks, and publishes, stores and reports its verdict.

use crate::exchange::{self, Poller};
use crate::guard::{Guard, Now};
use crate::stored::Stored;
use crate::view;
use adapter_contract::sync::lock;
use consensus_registry::MemberRecord;
use node_alerts::Alerts;
use node_api::clock::ClockState;
use node_api::time;
use node_mesh::MeshHandle;
use node_storage::gate;
use node_telemetry::background::{self, Ticks};
use node_telemetry::spawn::spawn_blocking;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

pub(crate) const TICK: Duration = Duration::from_secs(1);
const STORE_PERIOD: Duration = Duration::from_secs(60);
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// How long a doubt lasts before its alert opens, which lets a poll of the peers settle it.
const ALERT_DELAY: Duration = Duration::from_secs(4);
/// The same after an absence, when the peers must connect first.
const ABSENCE_ALERT_DELAY: Duration = Duration::from_secs(20);
const ALERT_CLOSE_DELAY: Duration = Duration::from_secs(2);

/// The parts of the node that the guard uses once they have started.
#[derive(Clone)]
pub struct ClockParts {
    /// Reaches the peers.
    pub mesh: MeshHandle,
    /// All members.
    pub members: watch::Receiver<Arc<Vec<MemberRecord>>>,
    /// Receives `clock_not_credible`.
    pub alerts: Alerts,
}

/// The clock's guard. Cheap to clone.
#[derive(Clone)]
pub struct Clock(Arc<Inner>);

struct Inner {
    data_dir: PathBuf,
    guard: Mutex<Guard>,
    /// Notified if the file should not wait for its next minute.
    changed: Notify,
    /// Held while the file is written.
    storing: tokio::sync::Mutex<()>,
}

/// What is logged and stored as soon as it changes.
#[derive(PartialEq)]
struct Verdict {
    state: ClockState,
    steps_ms: i64,
    departure_ms: Option<i64>,
}

impl Verdict {
    fn of(guard: &Guard) -> Self {
        let departure_ms = guard.departure().map(|departure| departure.size_ms);
        Self { state: guard.state(), steps_ms: guard.anchor().steps_ms, departure_ms }
    }
}

pub(crate) fn read_clocks() -> Now {
    Now { uptime_ms: time::uptime_ms() as i64, system_ms: time::system_ms() as i64 }
}

impl Clock {
    /// Sets the node's time, and closes the gate until [`Self::start`]. Call it before anything reads the time.
    pub fn open(data_dir: &Path) -> Self {
        let boot_id = std::fs::read_to_string(BOOT_ID_FILE).unwrap_or_default().trim().to_owned();
        let guard = Guard::new(Stored::load(data_dir), boot_id, read_clocks(), time::read().steps_ms);
        publish(&guard);

        Self(Arc::new(Inner {
            data_dir: data_dir.to_owned(),
            guard: Mutex::new(guard),
            changed: Notify::new(),
            storing: tokio::sync::Mutex::new(()),
        }))
    }

    /// Serves the peers, and watches the clock until `stop` is cancelled.
    pub fn start(&self, parts: ClockParts, stop: &CancellationToken) {
        // A node without peers must find the gate open from its first request.
        let members = exchange::active_members(&parts);
        self.update(|guard| guard.set_members(&members));
        exchange::serve(self.clone(), &parts.mesh);

        let poller = Poller::new(self.clone(), parts.clone());
        let stopped = stop.clone();
        background::spawn("clock_peers", async move {
            stopped.run_until_cancelled(poller.run()).await;
        });
        background::spawn("clock", self.clone().watch(parts, stop.clone()));
        background::spawn("clock_file", self.clone().keep_stored(stop.clone()));
    }

    /// Brings the guard up to date, applies `act`, and publishes the result.
    pub(crate) fn update<T>(&self, act: impl FnOnce(&mut Guard) -> T) -> T {
        let mut guard = lock(&self.0.guard);
        let before = Verdict::of(&guard);

        guard.advance(read_clocks());
        let result = act(&mut guard);
        publish(&guard);

        let after = Verdict::of(&guard);
        if after != before {
            let step_ms = after.steps_ms - before.steps_ms;
            tracing::info!(state = ?after.state, departure_ms = after.departure_ms, step_ms, "clock state changed");
            self.0.changed.notify_one();
        }
        result
    }

    async fn watch(self, parts: ClockParts, stop: CancellationToken) {
        let mut ticks = Ticks::new(TICK, &stop);

        while ticks.next().await {
            let (state, fault) = self.update(|guard| (guard.state(), view::fault(guard, &parts.mesh)));
            let delay = if state == ClockState::LongAbsence { ABSENCE_ALERT_DELAY } else { ALERT_DELAY };
            let faults = Vec::from_iter(fault.map(node_alerts::Fault::closing_promptly));
            parts.alerts.observe("clock_not_credible", (delay, ALERT_CLOSE_DELAY), TICK, faults);
        }
    }

    async fn keep_stored(self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.store().await;

            tokio::select! {
                () = stop.cancelled() => {}
                () = self.0.changed.notified() => {}
                () = background::pause(STORE_PERIOD) => {}
            }
        }
        self.store().await;
    }

    /// A failure is only logged: the node works without the file, and the next minute tries again.
    pub(crate) async fn store(&self) {
        let _storing = self.0.storing.lock().await;
        let stored = self.update(|guard| guard.stored());
        let data_dir = self.0.data_dir.clone();

        if let Ok(Err(error)) = spawn_blocking(move || stored.store(&data_dir)).await {
            tracing::warn!(%error, "failed to write clock.json; will retry");
        }
    }
}

/// The gate is never open while the anchor holds a doubted time.
fn publish(guard: &Guard) {
    let is_credible = guard.state() == ClockState::Credible;
    if !is_credible {
        gate::set_clock_credible(false);
    }

    time::set_anchor(guard.anchor());
    gate::set_clock_credible(is_credible);
}
