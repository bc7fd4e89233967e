//! Tells owners about lost files, single copies, and runs whose work is not being saved.

use super::{RepairError, wants_second_copy, warning};
use crate::negotiation::TaskEntry;
use crate::records::copies::CopyState;
use crate::service::TaskService;
use consensus_core::negotiation::read_document;
use cpi::task::job::JobFeatures;
use node_alerts::{Alerts, Fault};
use node_api::access::Owner;
use node_api::alerts::AffectedTask;
use node_api::time::now_ms;
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub const DATASET_LOST: &str = "dataset_lost";
pub const ONE_COPY: &str = "one_copy";
pub(super) const RESULTS_LOST: &str = "results_lost";
pub(super) const CHECKPOINT_LOST: &str = "checkpoint_lost";
pub(super) const INPUTS_LOST: &str = "inputs_lost";
/// The kinds that mean that no copy is left. `causeway doctor` fails while one of them has not closed.
pub(super) const LOSSES: [&str; 4] = [DATASET_LOST, RESULTS_LOST, CHECKPOINT_LOST, INPUTS_LOST];
const NOT_SAVING: &str = "task_not_saving";

const INTERVAL: Duration = Duration::from_secs(15);
/// An operator may run `causeway doctor` as soon as a listing shows a loss.
const LOSS_INTERVAL: Duration = Duration::from_secs(2);
/// Longer than the first checks after a restart take.
const CLOSE_AFTER: Duration = Duration::from_secs(120);
/// The time to copy a terabyte at 50 MB/s.
const COPIED_WITHIN: Duration = Duration::from_secs(6 * 3600);
/// A backend also warns about the empty folder of a program that has yet to save. That is a fault after this time.
const UNSAVED_MS_MAX: u64 = 2 * 3_600_000;
/// A program has stopped saving once it has also let this many of its longest intervals pass.
const MISSED_SAVES_MAX: u64 = 3;

/// Starts raising the alerts.
pub fn watch(service: Arc<TaskService>, alerts: Alerts, stop: &CancellationToken) {
    let space = crate::service::retention::space::watch(Arc::clone(&service), alerts.clone(), stop.clone());
    background::spawn("store_space", space);

    let state = (service, alerts);
    if !state.0.parts.keeps_unfetched {
        let interval = warning::check_interval(state.0.parts.results_ms);
        background::every("expiry_warnings", interval, stop, state.clone(), |(service, alerts)| async move {
            if let Err(error) = warning::warn(service, &alerts).await {
                tracing::warn!(%error, "failed to warn of expiring results");
            }
        });
    }

    let started = tokio::time::Instant::now();
    background::every("loss_alerts", LOSS_INTERVAL, stop, state.clone(), move |(service, alerts)| {
        // A restart forgets the faults until the first checks have found them again.
        let close_after = if started.elapsed() < CLOSE_AFTER { CLOSE_AFTER } else { Duration::ZERO };
        for kind in LOSSES {
            let losses = service.read_model().repairs().faults(kind).into_iter().map(Fault::closing_promptly);
            alerts.observe(kind, (Duration::ZERO, close_after), LOSS_INTERVAL, losses.collect());
        }
        std::future::ready(())
    });

    background::every("copy_alerts", INTERVAL, stop, state, |(service, alerts)| async move {
        let single_copies = service.read_model().repairs().faults(ONE_COPY);
        alerts.observe(ONE_COPY, (COPIED_WITHIN, CLOSE_AFTER), INTERVAL, single_copies);
        match spawn_blocking(move || not_saving(&service)).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(faults) => alerts.observe(NOT_SAVING, (2 * INTERVAL, CLOSE_AFTER), INTERVAL, faults),
            Err(error) => tracing::warn!(%error, "failed to check the checkpoints of running tasks"),
        }
    });
}

pub(super) fn affected(task: &TaskEntry) -> AffectedTask {
    AffectedTask::new(task.record.task, read_document(&task.record.document).ok().map(|spec| spec.name.clone()))
}

/// A fault whose alert is shared by all tasks of one user in a project.
pub(super) fn fault_of(task: &TaskEntry, summary: &str, next_step: &str) -> Fault {
    let owner = Owner::parse(&task.record.principal);
    let subject = format!("tasks of {} in {}", owner.user, owner.project);
    Fault::new(&subject, summary.to_owned(), next_step, vec![affected(task)]).owned_by(owner.project, Some(owner.user))
}

/// One fault for each task or array of this origin. Blocking.
fn not_saving(service: &TaskService) -> Result<Vec<Fault>, RepairError> {
    let read_model = service.read_model();
    let mut faults = BTreeMap::new();
    for custody in read_model.running().iter().filter(|custody| custody.origin == service.parts.mesh.me()) {
        let Some(task) = read_model.task(custody.task)? else { continue };
        let Some(why) = why_not_saving(service, &task)? else { continue };

        let id = read_model.deferred().read_parent(custody.task, |array, _| array.row.id).unwrap_or(custody.task);
        let summary = format!("the work of task {} is not being saved: {why}", affected(&task));
        let mut fault = fault_of(&task, &summary, &format!("See `causeway task status {}`.", custody.task));
        fault.subject = id.to_string();
        faults.entry(id).or_insert(fault);
    }
    Ok(faults.into_values().collect())
}

fn why_not_saving(service: &TaskService, task: &TaskEntry) -> Result<Option<String>, RepairError> {
    let id = task.record.task;
    let document = &task.record.document;
    if !task.record.admission.needs.features.contains(JobFeatures::CHECKPOINTS) {
        return Ok(None);
    }

    let records = service.read_model().records();
    if let Some(failure) = records.checkpoint_history(id)?.failure {
        return Ok(Some(failure));
    }

    let state = records.copy_state(id)?;
    let bound_ms = task.custody.binding.as_ref().map_or(0, |binding| binding.at.0);
    let newest_ms = state.newest.map_or(0, |newest| newest.at.0).max(bound_ms);
    let saved = records.checkpoints(id)?.saved;

    // A run that seldom saves is far ahead of its copy after each save.
    let skipped = state.newest.map_or(0, |it| it.sequence).saturating_sub(saved.map_or(0, |it| it.sequence));
    let lag = Duration::from_millis(newest_ms.saturating_sub(saved.map_or(0, |it| it.at.0).max(bound_ms)));
    if skipped > 2 && lag > 2 * COPIED_WITHIN && wants_second_copy(document) {
        return Ok(Some(format!("its last {} hours have not reached another region", lag.as_secs() / 3600)));
    }

    let unsaved_ms = now_ms().saturating_sub(newest_ms);
    if unsaved_ms < UNSAVED_MS_MAX {
        return Ok(None);
    }
    let warning = service.list_checkpoints(id).ok().and_then(|list| list.warning);
    Ok(warning.or_else(|| missed_saves(&state, unsaved_ms)))
}

/// A backend does not warn about a folder that is whole and no longer changes, so the task's own pace decides.
fn missed_saves(state: &CopyState, unsaved_ms: u64) -> Option<String> {
    let gap_ms = state.longest_gap_ms.filter(|gap_ms| unsaved_ms / MISSED_SAVES_MAX > *gap_ms)?;
    let hours = unsaved_ms / 3_600_000;
    let minutes = gap_ms.div_ceil(60_000);
    Some(format!("it has saved nothing for {hours} hours, and used to save at least every {minutes} minutes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::time::Timestamp;
    use cpi::ids::{ContentDigest, Epoch, Fence, MemberId};
    use node_runs::custodians::Checkpoint;

    const HOUR_MS: u64 = 3_600_000;

    fn save(attempt: u32, sequence: u64, hour: u64) -> Checkpoint {
        Checkpoint {
            fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt },
            sequence,
            provider: MemberId(1),
            digest: ContentDigest::of(b""),
            size_bytes: 0,
            at: Timestamp(hour * HOUR_MS),
        }
    }

    #[test]
    fn a_program_has_stopped_saving_after_three_of_its_longest_intervals() {
        let mut state = CopyState::default();
        state.note_newest(save(1, 1, 10));
        assert_eq!(missed_saves(&state, 100 * HOUR_MS), None);

        // Neither a repeated offer nor the wait between two runs is an interval.
        for checkpoint in [save(1, 2, 12), save(1, 3, 13), save(1, 3, 13), save(2, 4, 50)] {
            state.note_newest(checkpoint);
        }
        assert_eq!(missed_saves(&state, 6 * HOUR_MS), None);
        assert_eq!(
            missed_saves(&state, 7 * HOUR_MS).unwrap(),
            "it has saved nothing for 7 hours, and used to save at least every 120 minutes"
        );
    }
}
