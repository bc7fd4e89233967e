//! The service: one change at a time, applied to the backends, stored, and then announced.

use crate::state::{RestoreError, State, today};
use consensus_base::shared::Shared;
use consensus_core::negotiation::LeasePhase;
use consensus_store::{RecordBatch, Records};
use node_alerts::Alerts;
use node_api::problem::{ApiError, Code};
use node_dependencies::Dependencies;
use node_registry::dictionary::DictionaryService;
use node_supply::plugins::Plugins;
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::spawn::spawn_task;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio_util::sync::CancellationToken;

/// Interval for checking whether a new day has begun or a reminder is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The dependencies of [`Intake`].
pub struct IntakeParts {
    /// This region's name.
    pub region: String,
    /// The node's records.
    pub records: Records,
    /// The backends, which [`crate::restore`] has given the stored pools.
    pub plugins: Arc<Plugins>,
    /// The negotiator.
    pub negotiation: NegotiationHandle,
    /// The active dictionary.
    pub dictionary: DictionaryService,
    /// Receives reminders.
    pub alerts: Alerts,
    /// Sends reminders to partners' contacts.
    pub mailer: node_mail::Mailer,
}

/// This region's run-time pools and partners. Cheap to clone.
#[derive(Clone)]
pub struct Intake {
    pub(crate) parts: Shared<IntakeParts>,
    state: Shared<watch::Sender<Arc<State>>>,
    writing: Arc<Mutex<()>>,
    /// Held while a spreadsheet is read, which bounds the memory of all imports together.
    pub(crate) reading: Arc<Mutex<()>>,
    pub(crate) dependencies: Arc<OnceLock<Weak<Dependencies>>>,
}

/// A change in the making. No other change starts until it is committed or dropped.
pub(crate) struct Draft {
    pub(crate) state: State,
    /// Further records to write with the change.
    pub(crate) batch: RecordBatch,
    _writing: OwnedMutexGuard<()>,
}

/// Fails if `expected` is given and is not the `current` revision of `what`.
pub(crate) fn check_revision(what: &str, current: u64, expected: Option<u64>) -> Result<(), ApiError> {
    let Some(expected) = expected.filter(|expected| *expected != current) else { return Ok(()) };
    Err(conflict(format!("{what} is at revision {current}, not {expected}: it has changed since you read it")))
}

pub(crate) fn conflict(detail: String) -> ApiError {
    ApiError::new(Code::Conflict, detail)
}

impl Intake {
    /// Loads the pools and partners.
    pub fn open(parts: IntakeParts) -> Result<Self, RestoreError> {
        let state = Shared::new(watch::Sender::new(Arc::new(State::load(&parts.records, &parts.plugins)?)));
        Ok(Self {
            parts: Shared::new(parts),
            state,
            writing: Arc::default(),
            reading: Arc::default(),
            dependencies: Arc::default(),
        })
    }

    /// Closes the pools of partners as they expire and raises reminders, until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let mut applied = None;
        while !stop.is_cancelled() {
            let (day, state) = (today(), self.state());
            let is_due = state.partners.values().any(|partner| partner.due_reminder(day).is_some());
            if is_due || applied != Some(day) && !state.partners.is_empty() {
                match self.remind(day).await {
                    Ok(()) => applied = Some(day),
                    Err(error) => tracing::warn!(error = error.detail, "failed to check partners' dates; will retry"),
                }
            }
            stop.run_until_cancelled(node_telemetry::background::pause(POLL_INTERVAL)).await;
        }
    }

    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<State>> {
        self.state.subscribe()
    }

    pub(crate) async fn draft(&self) -> Draft {
        let _writing = Arc::clone(&self.writing).lock_owned().await;
        Draft { state: State::clone(&self.state()), batch: RecordBatch::default(), _writing }
    }

    /// Fails if the draft takes a pool or a server class away from a dependant, or gives a run's pool to another owner.
    pub(crate) async fn check_runs(&self, after: &State) -> Result<(), ApiError> {
        let before = self.state();
        for run in self.parts.negotiation.runs().await?.iter().filter(|run| run.phase != LeasePhase::Ended) {
            let Some(old) = before.current_pool(&run.pool).map(|pool| &pool.definition) else { continue };
            let is_kept = after.current_pool(&run.pool).map(|pool| &pool.definition).is_some_and(|new| {
                let [had, has] = [old, new].map(|pool| pool.classes.iter().any(|class| class.name == run.class));
                (&old.backend, &old.partner) == (&new.backend, &new.partner) && (has || !had)
            });
            if !is_kept {
                let detail = format!("class {} of pool {} still runs task {}", run.class, run.pool, run.attempt.task);
                return Err(conflict(detail).hint("Deactivate the pool or class, and wait until its runs have ended."));
            }
        }
        self.check_dependants(&before, after).await
    }

    /// Applies and stores a draft, even if the caller stops waiting. A failure changes nothing.
    pub(crate) async fn commit(&self, draft: Draft) -> Result<Arc<State>, ApiError> {
        let committed = spawn_task(self.clone().apply(draft)).await;
        committed.map_err(|error| ApiError::new(Code::Internal, format!("the change failed: {error}")))?
    }

    async fn apply(self, draft: Draft) -> Result<Arc<State>, ApiError> {
        let Draft { mut state, mut batch, _writing } = draft;
        let IntakeParts { plugins, records, negotiation, .. } = &*self.parts;
        crate::pools::check_networks(&state)?;
        state.find_invalid(plugins);
        state.note_owners(&self.state());
        state.put_changes(&self.state(), &mut batch);
        let (before, after) = (plugins.stored(), state.stored_pools(today()));

        // A new pool must have its attributes from its first moment, and a retired one until its last.
        let old_attributes = self.state().attributes.clone();
        let old_networks = plugins.stated_networks(&after);
        plugins.set_attributes(old_attributes.clone().into_iter().chain(state.attributes.clone()).collect());

        let is_changed = *before != after || plugins.stated_networks(&after) != old_networks;
        if is_changed && let Err(error) = plugins.set_stored(after).await {
            plugins.set_attributes(old_attributes);
            return Err(ApiError::new(Code::Refused, error.to_string()));
        }
        if let Err(error) = records.commit(batch).await {
            plugins.set_attributes(old_attributes);
            if let Err(error) = plugins.set_stored((*before).clone()).await {
                tracing::error!(%error, "failed to restore the pools after a failed write");
            }
            return Err(ApiError::new(Code::DiskFull, format!("failed to store the change: {error}")));
        }
        plugins.require_chips_by_setting(state.require_chips.clone());
        plugins.set_software_by_setting(state.software.clone());
        plugins.set_attributes(state.attributes.clone());
        let state = Arc::new(state);
        self.state.send_replace(Arc::clone(&state));
        if let Err(error) = plugins.announce_stored(negotiation).await {
            tracing::warn!(%error, "failed to send the changed pools to the negotiator; will retry");
        }
        Ok(state)
    }
}
