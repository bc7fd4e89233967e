//! The operations driver: one task that owns the state machine, persists each record before calling the backend, and
//! feeds the results back.

use super::callback::{Callbacks, Rounds};
use super::ended::Ended;
use super::rows::{OperationRows, OperationRowsError};
use super::{reservation_key, sight};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_contract::resources::{
    PowerAction, ProvisionRequest, ReserveRequest, Resource, ResourceState, ResourceTag,
};
use adapter_contract::vault::Vault;
use consensus_base::shared::Shared;
use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_core::operation::{
    Action, Input, Observation, OperationConfig, OperationRecord, Operations, QuestionId, StuckRelease, Verb,
};
use consensus_store::StoreError;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use node_alerts::Alerts;
use node_runs::backends::Backends;
use node_telemetry::background;
use node_telemetry::spawn::spawn_task;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Capacity of the driver's queue.
const WAITING_MAX: usize = 1_024;
/// How many changes a slow subscriber may fall behind.
const EVENTS_KEPT: usize = 4_096;
/// Maximum number of ended operations that are retained.
const ENDED_MAX: usize = 10_000;

/// Why an operation was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BeginError {
    /// The state machine refused it.
    #[error("{0}")]
    Refused(Reason),
    /// A different operation already has this id.
    #[error("the key was used for another operation")]
    Mismatch(Box<OperationRecord>),
    /// The node is shutting down, or its disk failed.
    #[error("the node is shutting down")]
    Stopped,
}

/// Dependencies and settings of the operations driver.
pub struct OperationParts {
    /// Persistent operation records.
    pub rows: OperationRows,
    /// The backends that operations are sent to.
    pub backends: Backends,
    /// Holds the secrets for callbacks.
    pub vault: Arc<Vault>,
    /// Has the outbox of webhooks.
    pub alerts: Alerts,
    /// Timeouts and retry settings.
    pub config: OperationConfig,
    /// Stops the driver.
    pub stop: CancellationToken,
}

type Answer = Result<OperationRecord, BeginError>;

enum DriverMessage {
    Begin(Box<OperationRecord>, oneshot::Sender<Answer>),
    Input(Input),
    StuckReleases(oneshot::Sender<Vec<StuckRelease>>),
    Failed(StoreError),
}

/// Sends requests to the operations driver. Cheap to clone.
#[derive(Clone)]
pub struct OperationHandle {
    queue: Shared<mpsc::Sender<DriverMessage>>,
    events: Shared<broadcast::Sender<Arc<OperationRecord>>>,
    rows: OperationRows,
    callbacks: Shared<Arc<Callbacks>>,
    /// All operations, ordered by start time.
    index: Arc<Mutex<BTreeSet<(Timestamp, TaskId)>>>,
    refusals: Refusals,
}

/// For each open operation, the error of its last call if that will be repeated.
type Refusals = Arc<Mutex<BTreeMap<TaskId, Reason>>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OperationHandle {
    /// Starts an operation and returns once it is on disk. Repeating the same id and request returns the existing
    /// operation.
    pub async fn begin(&self, record: OperationRecord) -> Result<OperationRecord, BeginError> {
        let (answer, waiting) = oneshot::channel();
        self.queue.send(DriverMessage::Begin(Box::new(record), answer)).await.map_err(|_| BeginError::Stopped)?;
        waiting.await.map_err(|_| BeginError::Stopped)?
    }

    /// Triggers a poll of a resource that may have changed.
    pub async fn hint(&self, resource: TaskId) {
        let _ = self.queue.send(DriverMessage::Input(Input::Hint(resource))).await;
    }

    /// Handles a callback from the platform of `adapter` by scheduling polls of its open operations. Returns false and
    /// does nothing if `token` is not that adapter's.
    #[must_use]
    pub fn call_back(&self, adapter: &str, token: &[u8]) -> bool {
        self.callbacks.take(adapter, token)
    }

    /// Reads an operation.
    pub fn get(&self, id: TaskId) -> Result<Option<OperationRecord>, OperationRowsError> {
        self.rows.get(id)
    }

    /// Why the platform has not accepted an open operation so far.
    pub fn refusal(&self, id: TaskId) -> Option<Reason> {
        lock(&self.refusals).get(&id).cloned()
    }

    /// The open releases that their platforms refuse, or that are overdue. `None` if the driver has stopped.
    pub async fn stuck_releases(&self) -> Option<Vec<StuckRelease>> {
        let (reply, response) = oneshot::channel();
        self.queue.send(DriverMessage::StuckReleases(reply)).await.ok()?;
        response.await.ok()
    }

    /// The project of a machine or reservation.
    pub fn project_of(&self, resource: TaskId) -> Result<Option<String>, OperationRowsError> {
        self.rows.project_of(resource)
    }

    /// Returns up to `limit` operations older than `before`, newest first.
    pub fn list(
        &self,
        before: Option<(Timestamp, TaskId)>,
        limit: usize,
    ) -> Result<Vec<OperationRecord>, OperationRowsError> {
        let ids: Vec<TaskId> = {
            let index = lock(&self.index);
            let all = before.map_or_else(|| index.range(..), |before| index.range(..before));
            all.rev().take(limit).map(|(_, id)| *id).collect()
        };
        let mut found = Vec::with_capacity(ids.len());
        for id in ids {
            found.extend(self.rows.get(id)?);
        }
        Ok(found)
    }

    /// Number of retained operations.
    pub fn count(&self) -> usize {
        lock(&self.index).len()
    }

    /// Subscribes to operation changes, each sent once it is on disk.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<OperationRecord>> {
        self.events.subscribe()
    }
}

struct Driver {
    machine: Operations,
    clock: Instant,
    rows: OperationRows,
    backends: Backends,
    queue: mpsc::Sender<DriverMessage>,
    events: broadcast::Sender<Arc<OperationRecord>>,
    index: Arc<Mutex<BTreeSet<(Timestamp, TaskId)>>>,
    refusals: Refusals,
    /// Requests waiting for their operation to become durable, by id.
    waiting: BTreeMap<TaskId, Vec<(OperationRecord, oneshot::Sender<Answer>)>>,
    alerts: Alerts,
    ended: Ended,
    rounds: Rounds,
    /// The target machine of each call or poll in flight.
    asked: BTreeMap<QuestionId, TaskId>,
}

/// Restores the stored operations and starts the driver. Blocks on disk IO.
pub fn start(parts: OperationParts) -> Result<(OperationHandle, tokio::task::JoinHandle<()>), OperationRowsError> {
    let OperationParts { rows, backends, vault, alerts, config, stop } = parts;
    let (queue, queue_in) = mpsc::channel(WAITING_MAX);
    let (events, _) = broadcast::channel(EVENTS_KEPT);
    let (mut all, mut index, mut ended) = (Vec::new(), BTreeSet::new(), Ended::default());
    rows.each(|record| {
        index.insert((record.begun, record.id));
        if let Some(at) = record.ended {
            ended.insert(at, record.id, record.request.len());
        }
        all.push(record);
    })?;
    all.sort_by_key(|record| (record.begun, record.id));
    let callbacks = Arc::new(Callbacks::new(vault));
    for record in &all {
        rows.queue_webhook(&alerts, record)?;
    }
    let index = Arc::new(Mutex::new(index));
    let handle = OperationHandle {
        queue: Shared::new(queue.clone()),
        events: Shared::new(events.clone()),
        rows: rows.clone(),
        callbacks: Shared::new(Arc::clone(&callbacks)),
        index: Arc::clone(&index),
        refusals: Refusals::default(),
    };
    let mut driver = Driver {
        machine: Operations::new(config, rand::random::<u64>() >> 1),
        clock: Instant::now(),
        rows,
        backends,
        queue,
        events,
        index,
        refusals: Arc::clone(&handle.refusals),
        waiting: BTreeMap::new(),
        alerts,
        ended,
        rounds: Rounds::new(callbacks),
        asked: BTreeMap::new(),
    };
    let now = driver.now();
    driver.machine.set_manual(crate::plugins::MANUAL);
    driver.machine.restore(now, all);
    driver.perform();
    let task = background::spawn_critical("operations", driver.run(queue_in, stop));
    Ok((handle, task))
}

impl Driver {
    fn now(&self) -> Now {
        Now { mono: Monotonic(self.clock.elapsed().as_millis() as u64), wall: node_api::time::now() }
    }

    async fn run(mut self, mut queue: mpsc::Receiver<DriverMessage>, stop: CancellationToken) {
        loop {
            let due = self.machine.poll_timeout().map(|at| self.clock + Duration::from_millis(at.0));
            let timer = async {
                match due {
                    Some(due) => tokio::time::sleep_until(due.into()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                message = queue.recv() => match message {
                    Some(DriverMessage::Begin(record, answer)) => self.begin(*record, answer),
                    Some(DriverMessage::Input(input)) => {
                        if let Input::Called(_, request_id, _) | Input::Looked(_, request_id, _) = &input {
                            self.asked.remove(request_id);
                        }
                        self.note_refusal(&input);
                        let now = self.now();
                        self.machine.handle(now, input);
                    }
                    Some(DriverMessage::StuckReleases(reply)) => {
                        let _ = reply.send(self.machine.stuck_releases(self.now()));
                    }
                    Some(DriverMessage::Failed(error)) => {
                        // Any further acknowledgement could be lost.
                        tracing::error!(%error, "failed to write operation records; stopping the node");
                        stop.cancel();
                        return;
                    }
                    None => return,
                },
                () = timer => {
                    let now = self.now();
                    self.machine.handle_timeout(now);
                }
                () = self.rounds.due() => self.follow_callbacks(),
            }
            self.perform();
        }
    }

    fn note_refusal(&self, input: &Input) {
        let is_repeated = |id: &TaskId, is_retryable: bool| {
            self.machine.open().any(|record| record.id == *id && (is_retryable || record.verb == Verb::Release))
        };
        match input {
            Input::Called(id, _, Err((is_retryable, reason))) | Input::Looked(id, _, Err((is_retryable, reason)))
                if is_repeated(id, *is_retryable) =>
            {
                lock(&self.refusals).insert(*id, reason.clone());
            }
            Input::Called(id, _, Ok(_)) | Input::Looked(id, _, Ok(Some(_))) => {
                lock(&self.refusals).remove(id);
            }
            _ => {}
        }
    }

    fn follow_callbacks(&mut self) {
        let open: Vec<_> = self.machine.open().map(|record| (record.adapter.as_str(), record.resource)).collect();
        let now = self.now();
        for resource in self.rounds.round(&open, &self.asked.values().copied().collect()) {
            self.machine.handle(now, Input::Hint(resource));
        }
    }

    fn begin(&mut self, record: OperationRecord, answer: oneshot::Sender<Answer>) {
        let id = record.id;
        if let Some(waiting) = self.waiting.get_mut(&id) {
            // The row is readable before it is durable, so wait for the write before responding.
            return waiting.push((record, answer));
        }
        let stored = match self.rows.get(id) {
            Ok(stored) => stored,
            Err(error) => {
                tracing::error!(%error, "failed to read operation record");
                return drop(answer.send(Err(BeginError::Stopped)));
            }
        };
        match stored {
            Some(stored) => drop(answer.send(same(stored, &record))),
            None => {
                self.waiting.insert(id, vec![(record.clone(), answer)]);
                let now = self.now();
                self.machine.handle(now, Input::Begin(Box::new(record)));
            }
        }
    }

    fn perform(&mut self) {
        while let Some(action) = self.machine.poll_action() {
            match action {
                Action::Persist(record) => self.persist(*record),
                Action::Call(record, request_id) => self.ask(*record, request_id, true),
                Action::Look(record, request_id) => self.ask(*record, request_id, false),
                Action::Tell(record) => self.publish(*record),
                Action::Refuse(id, reason) => {
                    for (_, answer) in self.waiting.remove(&id).into_iter().flatten() {
                        let _ = answer.send(Err(BeginError::Refused(reason.clone())));
                    }
                }
            }
        }
    }

    fn persist(&self, record: OperationRecord) {
        let (id, revision, queue) = (record.id, record.revision, self.queue.clone());
        let runtime = tokio::runtime::Handle::current();
        self.rows.put(&record, move |written| {
            let message = match written {
                Ok(()) => DriverMessage::Input(Input::Persisted(id, revision)),
                Err(error) => DriverMessage::Failed(error),
            };
            // Spawn the send, because the sync thread must not block.
            runtime.spawn(async move { queue.send(message).await });
        });
    }

    fn publish(&mut self, record: OperationRecord) {
        for (wanted, answer) in self.waiting.remove(&record.id).into_iter().flatten() {
            let _ = answer.send(same(record.clone(), &wanted));
        }
        lock(&self.index).insert((record.begun, record.id));
        if let Some(at) = record.ended {
            lock(&self.refusals).remove(&record.id);
            self.ended.insert(at, record.id, record.request.len());
            self.forget_oldest();
        }
        tracing::info!(operation = %record.id, machine = %record.resource, adapter = record.adapter, verb = ?record.verb,
            phase = ?record.phase, "operation changed");
        if let Err(error) = self.rows.queue_webhook(&self.alerts, &record) {
            tracing::warn!(operation = %record.id, %error, "failed to queue a webhook request; will retry after a restart");
        }
        // Sending fails if there are no subscribers.
        let _ = self.events.send(Arc::new(record));
    }

    fn forget_oldest(&mut self) {
        let gone = self.ended.take_beyond(ENDED_MAX);
        if !gone.is_empty() {
            lock(&self.index).retain(|(_, id)| !gone.contains(id));
            self.rows.delete(&gone);
        }
    }

    /// In the background, performs the operation if `call` is set, and otherwise polls the resource.
    fn ask(&mut self, record: OperationRecord, request_id: QuestionId, call: bool) {
        self.asked.insert(request_id, record.resource);
        let (backends, queue) = (self.backends.clone(), self.queue.clone());
        spawn_task(async move {
            let tag = ResourceTag(record.resource);
            let refusal = |error: AdapterError| (error.retryable, error.reason);
            let adapter = backends.get(&record.adapter).ok_or_else(|| {
                let why = format!("this node has no adapter {:?}", record.adapter);
                AdapterError::passing(ReasonCode::AdapterDown, why)
            });
            let input = match (adapter, call) {
                (Ok(adapter), true) => {
                    let called = carry_out(adapter.as_ref(), &record).await;
                    Input::Called(record.id, request_id, called.map_err(refusal))
                }
                (Ok(adapter), false) => {
                    let seen = adapter.resource(tag).await;
                    Input::Looked(record.id, request_id, seen.map(|one| one.map(sight)).map_err(refusal))
                }
                (Err(error), true) => Input::Called(record.id, request_id, Err(refusal(error))),
                (Err(error), false) => Input::Looked(record.id, request_id, Err(refusal(error))),
            };
            // Sending fails only if the driver has stopped.
            let _ = queue.send(DriverMessage::Input(input)).await;
        });
    }
}

/// Returns the stored operation if it matches the `wanted` request, and `Mismatch` otherwise.
fn same(stored: OperationRecord, wanted: &OperationRecord) -> Answer {
    let asked = |one: &OperationRecord| (one.adapter.clone(), one.resource, one.verb, one.request.clone());
    if asked(&stored) == asked(wanted) { Ok(stored) } else { Err(BeginError::Mismatch(Box::new(stored))) }
}

fn damaged(error: serde_json::Error) -> AdapterError {
    AdapterError::fatal(ReasonCode::Internal, format!("failed to decode the stored request: {error}"))
}

async fn carry_out(adapter: &dyn Adapter, record: &OperationRecord) -> Result<Observation, AdapterError> {
    let tag = ResourceTag(record.resource);
    let capacity = |state, has| Resource { tag, state, handle: String::new(), has, addresses: Vec::new() };
    let made = match record.verb {
        Verb::Provision => {
            let mut request: ProvisionRequest = serde_json::from_slice(&record.request).map_err(damaged)?;
            request.tag = tag;
            adapter.provision(request).await
        }
        Verb::Modify(need) => adapter.modify(tag, need).await,
        Verb::Start => adapter.power(tag, PowerAction::Start).await,
        Verb::Stop => adapter.power(tag, PowerAction::Stop).await,
        Verb::Restart => adapter.power(tag, PowerAction::Restart).await,
        Verb::Release => adapter.release(tag).await,
        Verb::Reserve => {
            let request: ReserveRequest = serde_json::from_slice(&record.request).map_err(damaged)?;
            let need = request.need;
            adapter.reserve(request).await.map(|_| capacity(ResourceState::Ready, need))
        }
        Verb::Unreserve => {
            let given_back = adapter.unreserve(reservation_key(record.resource)).await;
            given_back.map(|()| capacity(ResourceState::Released, Quantity::default()))
        }
    };
    made.map(sight)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_core::operation::OperationPhase;
    use consensus_store::Records;

    fn stop(resource: u8) -> OperationRecord {
        OperationRecord {
            id: TaskId([1; 16]),
            resource: TaskId([resource; 16]),
            adapter: "a".to_owned(),
            verb: Verb::Stop,
            request: bytes::Bytes::new(),
            principal: "p".to_owned(),
            notify: None,
            phase: OperationPhase::Waiting,
            calls: 0,
            sight: None,
            begun: Timestamp(0),
            ended: None,
            revision: 0,
        }
    }

    #[tokio::test]
    async fn reusing_a_key_for_another_machine_is_a_mismatch() {
        adapter_dial::tls::install_provider();
        let dir = tempfile::tempdir().unwrap();
        let records = Records::open(&dir.path().join("records")).unwrap();
        let parts = OperationParts {
            rows: OperationRows::new(records.clone()),
            alerts: Alerts::open(&Default::default(), records, &node_telemetry::metrics::Metrics::new()).unwrap(),
            backends: Backends::new(Vec::new()),
            vault: Arc::new(Vault::open(&dir.path().join("v"), &dir.path().join("k")).unwrap()),
            config: OperationConfig::default(),
            stop: CancellationToken::new(),
        };
        let end = parts.stop.clone().drop_guard();
        let (handle, driver) = start(parts).unwrap();
        // The second and third requests arrive while the first is being written.
        let (first, other, again) = tokio::join!(handle.begin(stop(7)), handle.begin(stop(8)), handle.begin(stop(7)));
        assert_eq!(first.unwrap().resource, TaskId([7; 16]));
        assert!(matches!(other, Err(BeginError::Mismatch(_))), "{other:?}");
        assert!(again.is_ok(), "{again:?}");
        let later = handle.begin(stop(8)).await;
        assert!(matches!(later, Err(BeginError::Mismatch(_))), "{later:?}");
        drop(end);
        driver.await.unwrap();
    }
}
