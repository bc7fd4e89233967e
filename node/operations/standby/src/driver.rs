//! Drives the pair's state machine. Every input is applied, and its actions are performed, under one lock.

use crate::addresses::{Addresses, Local, NodeInfo};
use crate::control::{Message, Outbox};
use crate::gate::Gate;
use crate::layout::Layout;
use crate::link::Secret;
use crate::stored::Stored;
use adapter_contract::sync::lock;
use consensus_base::time::Monotonic;
use consensus_registry::pair::{
    Action, Command, CommandError, Input, Mode, Pair, Record, Request, State, Status, Timing,
};
use futures::StreamExt as _;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use node_membership::witness::{Witness, WitnessError};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// An active node whose disk takes longer for one sync leaves the region to the standby.
const SYNC_TIME_MAX: Duration = Duration::from_secs(30);

type Outcome = (Request, Result<Record, WitnessError>);

pub(crate) struct Driver {
    pub local: Local,
    pub layout: Layout,
    pub gate: Arc<Gate>,
    pub outbox: Outbox,
    pub witness: Witness,
    pub mode: watch::Sender<Mode>,
    pub addresses: watch::Sender<Addresses>,
    /// Why the node must end. The mode is then [`Mode::Standby`] for good, and nothing is confirmed.
    pub failure: OnceLock<String>,
    pub last_error: Mutex<Option<String>>,
    core: Mutex<Core>,
    requests: (mpsc::Sender<Request>, Mutex<Option<mpsc::Receiver<Request>>>),
    began: Instant,
}

pub(crate) struct Core {
    pub pair: Pair,
    pub stored: Stored,
    /// Whether `stored` has a file.
    pub is_saved: bool,
}

impl Driver {
    /// Has no effect outside this process until [`Driver::drive`] is called.
    pub fn new(local: Local, layout: Layout, stored: Stored, is_saved: bool) -> Self {
        let (sender, receiver) = mpsc::channel(16);
        let pair = Pair::new(stored.state.clone(), Timing::default(), Monotonic(0));
        Self {
            witness: Witness::new(local.config.clone()),
            local,
            layout,
            gate: Arc::new(Gate::new()),
            outbox: Outbox::new(),
            mode: watch::Sender::new(pair.status(Monotonic(0)).mode),
            addresses: watch::Sender::new(Addresses::default()),
            failure: OnceLock::new(),
            last_error: Mutex::new(None),
            core: Mutex::new(Core { pair, stored, is_saved }),
            requests: (sender, Mutex::new(Some(receiver))),
            began: Instant::now(),
        }
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.began.elapsed().as_millis() as u64)
    }

    /// For reading. Changes go through [`Driver::drive`].
    pub fn core(&self) -> MutexGuard<'_, Core> {
        lock(&self.core)
    }

    pub fn state(&self) -> State {
        self.core().pair.state().clone()
    }

    pub fn status(&self) -> Status {
        self.core().pair.status(self.now())
    }

    pub fn current_mode(&self) -> Mode {
        *self.mode.borrow()
    }

    /// The other node's address, and the pair's secret.
    pub fn peer(&self) -> Option<(String, Secret)> {
        let core = self.core();
        core.stored.peer.as_ref().map(|peer| peer.address.clone()).zip(core.stored.secret.clone())
    }

    pub fn info(&self, core: &Core) -> NodeInfo {
        self.local.info(core.stored.host.as_deref().unwrap_or("localhost"))
    }

    pub fn handle(&self, input: Input) {
        self.drive(|core, now| core.pair.handle(now, input));
    }

    pub fn command(&self, command: Command) -> Result<(), CommandError> {
        self.drive(|core, now| core.pair.command(now, command))
    }

    /// Applies `change`, and performs the machine's actions. Blocks for a sync if the state has changed.
    pub fn drive<T>(&self, change: impl FnOnce(&mut Core, Monotonic) -> T) -> T {
        let mut core = self.core();
        let result = change(&mut core, self.now());
        while let Some(action) = core.pair.poll_action() {
            if self.failure.get().is_none() {
                self.perform(&mut core, action);
            }
        }
        let (generation, own) = (if core.is_saved { core.pair.state().generation() } else { 0 }, self.info(&core));
        let nodes = core.stored.peer.as_ref().map(|peer| vec![&own, peer]).unwrap_or_default();
        let addresses = Addresses::of(generation, &nodes);
        self.addresses.send_if_modified(|known| std::mem::replace(known, addresses.clone()) != addresses);
        result
    }

    fn perform(&self, core: &mut Core, action: Action) {
        match action {
            Action::Persist(state) => {
                if core.stored.state.is_active() && !state.is_active() {
                    // Without the marker, the old records are only not kept.
                    let _ = std::fs::write(self.layout.demoted_marker(), "");
                }
                core.stored.state = state;
                self.save(core);
            }
            Action::Send(heartbeat) => self.outbox.send(Message::Heartbeat { heartbeat, node: self.info(core) }),
            // The machine repeats a request that is dropped.
            Action::Witness(request) => _ = self.requests.0.try_send(request),
            Action::Mode(mode) => {
                if core.is_saved {
                    tracing::info!(?mode, generation = core.pair.state().generation(), "the pair's mode has changed");
                }
                self.gate.set_mode(mode);
                self.mode.send_replace(mode);
            }
        }
    }

    /// Writes the pair's file, or ends the node.
    pub fn save(&self, core: &mut Core) {
        core.is_saved = true;
        if let Err(error) = core.stored.save(&self.layout) {
            self.fail(format!("failed to write the state of the pair: {error}"));
        }
    }

    /// Fails all waiting writes, and ends the node.
    pub fn fail(&self, cause: String) {
        self.failure.get_or_init(|| cause);
        self.gate.set_mode(Mode::Standby);
        self.mode.send_replace(Mode::Standby);
    }

    /// Logs a failure that will be retried, unless it repeats the last one.
    pub fn note_error(&self, error: String) {
        if lock(&self.last_error).replace(error.clone()).as_ref() != Some(&error) {
            tracing::warn!(%error, "the pair of nodes has a problem; will retry");
        }
    }

    /// Starts a thread whose end, also by a panic, ends the node.
    pub fn supervise(
        self: &Arc<Self>,
        name: &str,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let (driver, label) = (self.clone(), name.to_owned());
        let supervised = move || {
            let cause = match std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)) {
                Ok(Err(error)) => error.to_string(),
                _ => "it ended unexpectedly".to_owned(),
            };
            driver.fail(format!("the thread {label} failed: {cause}"));
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(supervised).map(drop)
    }

    /// Runs the timers and the calls to the witness, on this thread and for good.
    pub fn run(&self) -> io::Result<()> {
        let mut requests = lock(&self.requests.1).take().ok_or_else(|| io::Error::other("it is already running"))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut calls: FuturesUnordered<LocalBoxFuture<'_, Outcome>> = FuturesUnordered::new();
            let mut in_flight: Vec<Request> = Vec::new();
            loop {
                if self.gate.local_sync_time() > SYNC_TIME_MAX && self.status().automatic {
                    self.fail("this node's disk does not respond".to_owned());
                }
                let due = self.began + Duration::from_millis(self.core().pair.poll_timeout().0);
                tokio::select! {
                    () = tokio::time::sleep_until(due.into()) => self.drive(|core, now| core.pair.handle_timeout(now)),
                    Some(request) = requests.recv() => if !in_flight.contains(&request) {
                        in_flight.push(request);
                        calls.push(Box::pin(async move { (request, self.witness.send(request).await) }));
                    },
                    Some((request, outcome)) = calls.next() => {
                        in_flight.retain(|other| *other != request);
                        match outcome {
                            Ok(record) => self.handle(Input::Witnessed(record)),
                            Err(error) => self.note_error(error.to_string()),
                        }
                    }
                }
            }
        })
    }
}
