//! Finds the files of this origin's tasks of which no region has a whole copy.
//!
//! [`run`] notices within a minute that a pinned file is no longer whole, whoever found the damage, and has the repair
//! loop check its owner. After the repair has failed, [`find`] decides what is lost. A region that does not respond may
//! have a copy, so it neither opens nor closes an alert.

use super::alerts::{CHECKPOINT_LOST, INPUTS_LOST, RESULTS_LOST, fault_of};
use super::{RepairError, Subject};
use crate::checkpoints::position;
use crate::negotiation::TaskEntry;
use crate::negotiation::copies::outputs_of;
use crate::service::TaskService;
use crate::service::inputs::named_inputs;
use consensus_core::negotiation::{TaskState, read_document};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_alerts::Fault;
use node_api::access::Owner;
use node_api::alerts::AffectedTask;
use node_runs::custodians::Checkpoint;
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(15);
/// A large store rests this many times as long as its scan took.
const REST_FACTOR: u32 = 10;
/// A checkpoint that was just replaced, or a call that failed, looks like a loss. So it is checked twice.
const CONFIRM_AFTER: Duration = Duration::from_secs(5);

const INPUTS_SUMMARY: &str = "no region has a whole copy of some inputs of waiting tasks";
const INPUTS_NEXT_STEP: &str = "Cancel the tasks and submit them again, which uploads the inputs.";

/// The pinned files that are not whole, by their pin.
type Gaps = BTreeMap<TaskId, BTreeSet<ContentDigest>>;

pub(super) async fn run(service: Arc<TaskService>) {
    let mut known = Gaps::new();
    let mut rest = INTERVAL;
    loop {
        tokio::time::sleep(rest).await;
        let began = Instant::now();

        let scanner = Arc::clone(&service);
        let before = known.clone();
        match spawn_blocking(move || scan(&scanner, &before)).await {
            Ok(gaps) => known = gaps,
            Err(error) => tracing::warn!(%error, "failed to scan for lost files"),
        }
        rest = INTERVAL.max(began.elapsed() * REST_FACTOR);
    }
}

/// Requests a check of each owner whose gaps differ from `before`. Reads no content. Blocking.
fn scan(service: &TaskService, before: &Gaps) -> Gaps {
    let me = service.parts.mesh.me();
    let read_model = service.read_model();
    let repairs = read_model.repairs();

    let mut gaps = Gaps::new();
    for pin in service.parts.store.tasks_pinned_before(u64::MAX) {
        let missing = missing_of(service, pin);
        if !missing.is_empty() {
            gaps.insert(pin, missing);
        }
    }

    // A pin belongs to a task or to a dataset. The loop ignores the id of no task.
    for pin in gaps.keys().chain(before.keys()).filter(|pin| gaps.get(*pin) != before.get(*pin)) {
        repairs.request(Subject::Task(*pin));
        repairs.request(Subject::SealedInputs(*pin));
        repairs.request(Subject::DatasetsIn(me));
    }

    // This store does not show the loss of a checkpoint that only other regions have.
    for custody in read_model.running().iter().filter(|custody| custody.origin == me) {
        let record = read_model.records().checkpoints(custody.task).unwrap_or_default();
        if position(record.stored) < position(record.latest) {
            repairs.request(Subject::Task(custody.task));
        }
    }

    repairs.request_lost();
    gaps
}

fn missing_of(service: &TaskService, pin: TaskId) -> BTreeSet<ContentDigest> {
    let store = &service.parts.store;
    let mut digests = store.artifacts_of(pin);
    digests.retain(|digest| !store.has(digest) && !store.is_discarded(pin, digest));
    digests
}

/// The losses of a task of this origin. `is_fetch_settled` means that all custodians have responded to the fetch of its
/// missing inputs and results.
pub(super) async fn find(
    service: &Arc<TaskService>,
    task: &TaskEntry,
    is_fetch_settled: bool,
) -> Result<Vec<(&'static str, Fault)>, RepairError> {
    let was_lost = |kind| service.read_model().repairs().has_fault(Subject::Task(task.record.task), kind);
    let mut faults = Vec::new();

    if (is_fetch_settled || was_lost(RESULTS_LOST))
        && lacks_outputs(service, task)?
        && !has_expired_elsewhere(service, task).await?
    {
        let next_step = "Restore a backup with its artifacts, or run the tasks again. \
            `causeway result delete TASK` gives them up.";
        faults.push((RESULTS_LOST, fault_of(task, "no region has a whole copy of some outputs", next_step)));
    }

    if (is_fetch_settled || was_lost(INPUTS_LOST)) && lacks_inputs(service, task).await? {
        faults.push((INPUTS_LOST, fault_of(task, INPUTS_SUMMARY, INPUTS_NEXT_STEP)));
    }

    if is_checkpoint_lost(service, task).await?.unwrap_or_else(|| was_lost(CHECKPOINT_LOST)) {
        let next_step = "A running task replaces it with its next save. For an ended one, `causeway task checkpoint \
            TASK --list` shows the earlier ones, and `causeway task retry TASK --at N` continues from one of them. \
            Otherwise start over with `--fresh`. `causeway result delete TASK` ends this alert.";
        faults.push((CHECKPOINT_LOST, fault_of(task, "no region has a whole copy of some checkpoints", next_step)));
    }
    Ok(faults)
}

/// The loss of a task that waits for others, or of an array. Only their origin has their inputs.
pub(super) fn find_deferred(service: &TaskService, id: TaskId) -> Option<(&'static str, Fault)> {
    if !service.read_model().deferred().contains(id) || missing_of(service, id).is_empty() {
        return None;
    }

    let view = service.get(id).ok().filter(|view| !["succeeded", "failed", "cancelled"].contains(&&*view.state))?;
    let owner = Owner::parse(&view.principal);
    let subject = format!("tasks of {} in {}", owner.user, owner.project);
    let tasks = vec![AffectedTask::new(id, Some(view.name.clone()))];

    let fault = Fault::new(&subject, INPUTS_SUMMARY.to_owned(), INPUTS_NEXT_STEP, tasks);
    Some((INPUTS_LOST, fault.owned_by(owner.project, Some(owner.user))))
}

/// A restored origin does not know what expired after its backup. It takes that over from the other custodians.
async fn has_expired_elsewhere(service: &TaskService, task: &TaskEntry) -> Result<bool, RepairError> {
    let id = task.record.task;
    if !matches!(node_storage::restore::last(service.read_model().records().records()), Ok(Some(_))) {
        return Ok(false);
    }

    let has_expired = service.survey(&task.custody).await?.0.iter().any(|(_, holding)| holding.has_expired);
    if has_expired {
        let store = service.parts.store.clone();
        let mut gone: Vec<ContentDigest> = outputs_of(&task.custody).iter().map(|file| file.digest).collect();
        gone.retain(|digest| !store.has(digest));
        spawn_blocking(move || store.abandon(id, &gone).and_then(|()| store.expire(id, &gone))).await??;
    }
    Ok(has_expired)
}

fn lacks_outputs(service: &TaskService, task: &TaskEntry) -> Result<bool, RepairError> {
    let id = task.record.task;
    let store = &service.parts.store;
    let is_kept = |digest: &ContentDigest| store.has(digest) && store.names(id, digest);

    let mut missing: Vec<ContentDigest> = outputs_of(&task.custody).iter().map(|file| file.digest).collect();
    missing.retain(|digest| !is_kept(digest) && !store.is_discarded(id, digest));

    // An output that was downloaded and is no longer pinned is not missed.
    Ok(missing.iter().any(|digest| store.names(id, digest)) || (!missing.is_empty() && !service.is_fetched(task)?))
}

async fn lacks_inputs(service: &Arc<TaskService>, task: &TaskEntry) -> Result<bool, RepairError> {
    let is_waiting = matches!(task.summary.state, TaskState::Pending | TaskState::Placing | TaskState::Staging);
    let Some(spec) = read_document(&task.record.document).ok().filter(|_| is_waiting) else { return Ok(false) };

    let service = Arc::clone(service);
    let lacks = move || {
        // A manifest that is lost is among the named inputs.
        let parts = service.folder_parts(&spec).unwrap_or_default();
        named_inputs(&spec).iter().chain(&parts).any(|input| !service.parts.store.has(&input.digest))
    };
    Ok(spawn_blocking(lacks).await?)
}

impl TaskService {
    /// The newest checkpoint that a task can continue from, and a later one that is lost.
    pub(crate) fn newest_checkpoint(&self, id: TaskId) -> (Option<Checkpoint>, Option<Checkpoint>) {
        let records = self.read_model().records();
        let record = records.checkpoints(id).unwrap_or_default();
        let Some(latest) = record.latest else { return (None, None) };

        // A run has had to start without it.
        if position(latest) > position(record.stored)
            && let Ok(state) = records.copy_state(id)
            && position(state.lost) == position(latest)
        {
            return (state.restored, Some(latest));
        }

        let is_reported = self.read_model().repairs().has_fault(Subject::Task(id), CHECKPOINT_LOST);
        if is_reported && !self.parts.store.has(&latest.digest) {
            let kept = self.checkpoints().ok().and_then(|checkpoints| checkpoints.kept(id).ok());
            return (kept.unwrap_or_default().first().copied(), Some(latest));
        }
        (Some(latest), None)
    }
}

/// `None` if a region that may have the latest checkpoint does not respond.
async fn is_checkpoint_lost(service: &TaskService, task: &TaskEntry) -> Result<Option<bool>, RepairError> {
    let Some(latest) = checkpoint_elsewhere(service, task)? else { return Ok(Some(false)) };
    let first = is_nowhere(service, task, latest).await?;
    if first != Some(true) {
        return Ok(first);
    }

    tokio::time::sleep(CONFIRM_AFTER).await;
    if checkpoint_elsewhere(service, task)? != Some(latest) {
        return Ok(Some(false));
    }
    is_nowhere(service, task, latest).await
}

/// The latest checkpoint, if it should exist and this region has no whole copy.
fn checkpoint_elsewhere(service: &TaskService, task: &TaskEntry) -> Result<Option<Checkpoint>, RepairError> {
    let id = task.record.task;
    let store = &service.parts.store;
    let records = service.read_model().records();
    let Some(latest) = records.checkpoints(id)?.latest else { return Ok(None) };

    let is_superseded = records.checkpoint_history(id)?.retried_as.is_some()
        || (task.summary.state == TaskState::Succeeded && !store.names(id, &latest.digest));
    let is_given_up = store.is_discarded(id, &latest.digest);
    Ok((!is_superseded && !is_given_up && !store.has(&latest.digest)).then_some(latest))
}

async fn is_nowhere(service: &TaskService, task: &TaskEntry, latest: Checkpoint) -> Result<Option<bool>, RepairError> {
    let survey = service.survey(&task.custody).await?;
    if !service.checkpoint_holders(task.record.task, latest, &survey).await?.is_empty() {
        return Ok(Some(false));
    }

    let mesh = &service.parts.mesh;
    let has_left = |member: MemberId| !service.parts.members.load().contains_key(&member);
    let has_responded = |member: MemberId| has_left(member) || survey.0.iter().any(|(it, _)| *it == member);
    let provider = latest.provider;
    let is_provider_asked = provider == mesh.me() || mesh.is_connected(provider) || has_left(provider);
    Ok((is_provider_asked && task.custody.seats().all(has_responded)).then_some(true))
}
