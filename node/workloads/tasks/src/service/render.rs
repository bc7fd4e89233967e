//! Renders tasks and events for the API.

use super::environments::submission_time;
use super::outputs::{file_view, missing, outputs_view};
use crate::negotiation::TaskEntry;
use crate::negotiation::copies::{has_large_inputs, uploaded_inputs};
use adapter_files::log::is_stream;
use adapter_files::sealed::has_tokens;
use consensus_core::negotiation::{Actor, EndedRun, EventKind, FileRef, TaskEvent, TaskState, read_document};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobOptions;
use node_api::access::Owner;
use node_api::tasks::{EventView, PlaceView, ReasonView, RunView, TaskView, UsageView};
use node_api::time::rfc3339;
use node_membership::known::KnownMembers;

/// Renders a task as seen at member `me`, without its carbon footprint.
pub fn task_view(task: &TaskEntry, me: MemberId, members: &KnownMembers) -> TaskView {
    let (record, custody, summary) = (&task.record, &task.custody, &task.summary);
    let document = read_document(&record.document);
    let submitted = document.as_ref().ok().and_then(|spec| submission_time(record.task, spec));
    let (name, declared, job) = document.map(|it| (it.spec.name, it.spec.outputs, it.job)).unwrap_or_default();
    let returned = declared.iter().enumerate().filter(|(index, _)| !job.is_dataset_output(*index));
    let returned = returned.filter(|_| !record.admission.privacy.is_outline());
    let returned: Vec<_> = returned.map(|(_, output)| output.clone()).collect();
    let place = custody.binding.as_ref().map(|binding| PlaceView {
        region: members.region(binding.provider),
        member: binding.provider.to_string(),
        pool: binding.target.pool.to_string(),
        class: binding.target.class.to_string(),
        variant: binding.target.variant,
        price_hour_micro: binding.price_hour_micro,
        currency: binding.currency.to_string(),
    });
    // A result is shown once enough custodians hold its digest.
    let end = custody.end.as_ref().filter(|_| summary.state.is_ended());
    let outcome = end.and_then(|end| end.outcome.as_ref());
    // All custodians copy small inputs. The origin receives every confirmation; other nodes know only their own copy.
    let is_large = has_large_inputs(record);
    let is_copied = match me == custody.origin {
        _ if is_large => task.copies.iter().any(|member| *member != custody.origin),
        true => custody.custodians.iter().all(|member| *member == me || task.copies.contains(member)),
        false => task.copies.contains(&me),
    };
    let inputs = match uploaded_inputs(record) {
        Some(files) if files.is_empty() => "none",
        Some(_) if is_large && !crate::copies::wants_second_copy(&record.document) => "origin_only",
        Some(_) if custody.custodians.len() > 1 && is_copied => "copied",
        Some(_) if custody.custodians.len() > 1 => "unconfirmed",
        _ => "origin_only",
    };
    // While a lost custodian is being replaced, the previous set must still agree to every change.
    let custodians = custody.former.as_ref().unwrap_or(&custody.custodians);
    let owner = Owner::parse(&record.principal);
    let qualified = |name: &str| match custody.origin == me {
        true => name.to_owned(),
        false => format!("{name}@{}", members.region(custody.origin)),
    };
    TaskView {
        id: record.task.to_string(),
        short_id: super::names::short_id(record.task),
        name,
        state: summary.state.as_str().to_owned(),
        reason: shown_reason(summary.state, summary.reason.as_ref())
            .map(|reason| with_volumes(reason, &job))
            .map(|reason| with_budget(reason, task)),
        principal: qualified(owner.user),
        project: qualified(owner.project),
        origin: members.region(custody.origin),
        custodians: custodians.iter().map(|m| members.region(*m)).collect(),
        holder: members.region(custody.holder()),
        inputs_kept: inputs.to_owned(),
        place,
        fence: (custody.fence.attempt > 0).then(|| custody.fence.to_string()),
        runs: custody.runs,
        ended_runs: task.ended_runs().iter().map(|run| run_view(run, members)).collect(),
        durability: task.durability.as_str().to_owned(),
        cancel_requested: custody.cancel.is_some(),
        submitted_at: rfc3339(submitted.unwrap_or(record.submitted)),
        started_at: summary.started.map(rfc3339),
        ended_at: summary.ended.map(rfc3339),
        decided_ms: summary.decided_ms,
        exit_code: outcome.and_then(|o| o.exit_code),
        signal: outcome.and_then(|o| o.signal),
        usage: outcome.map(|o| UsageView {
            wall_ms: o.wall_ms,
            cpu_ms: o.cpu_ms,
            memory_peak_bytes: o.memory_peak_bytes,
        }),
        carbon: None,
        artifacts: outcome.map_or_else(Vec::new, |o| outputs_view(&declared, &job.uploads, o)),
        missing_outputs: outcome.filter(|o| o.is_success()).map_or_else(Vec::new, |o| missing(&returned, &o.outputs)),
        array: None,
        element: None,
        checkpoint: None,
        ticket: None,
    }
}

/// Returns the reason for a task's state. A pending task without a reason has not been considered yet, so it shows
/// `queued`.
fn shown_reason(state: TaskState, recorded: Option<&Reason>) -> Option<ReasonView> {
    match (recorded, state) {
        (Some(reason), TaskState::Finishing) if reason.code == ReasonCode::DiskFull => {
            Some(super::storage::wait_view(reason))
        }
        (Some(reason), _) => Some(reason.into()),
        (None, TaskState::Pending) => Some((&Reason::from(ReasonCode::Queued)).into()),
        (None, _) => None,
    }
}

/// A task that a budget or a balance has cancelled still has work to do.
fn with_budget(mut reason: ReasonView, task: &TaskEntry) -> ReasonView {
    let is_budget = task.custody.cancel.as_ref().is_some_and(|cancel| cancel.by.is_budget);

    if is_budget && reason.code == ReasonCode::Cancelled.code() {
        let id = super::names::short_id(task.record.task);
        reason.next_step = format!(
            "`causeway task retry {id}` continues the task, with a new quote. If a budget or a balance stopped it, \
             raise that first."
        );
    }
    reason
}

/// A lasting volume ties its task to one pool, so other regions' chips are of no use to it.
fn with_volumes(mut reason: ReasonView, job: &JobOptions) -> ReasonView {
    use ReasonCode::{BackendUnsupported, ChipUnavailable, NoCandidates, RegionExcluded, ShapeTooLarge};
    let codes = [BackendUnsupported, ChipUnavailable, NoCandidates, RegionExcluded, ShapeTooLarge];

    if let Some(volume) = job.lasting_volumes.first()
        && codes.iter().any(|code| code.code() == reason.code)
    {
        reason.next_step = format!(
            "The volume {name} ties the task to the pool that keeps it. `causeway gpus` lists the other pools, and \
             `causeway volume move {name} --in REGION --pool POOL` moves it to one.",
            name = volume.name
        );
    } else if !job.lasting_volumes.is_empty() && reason.code == ReasonCode::InputLost.code() {
        reason.next_step.push_str(" If `causeway volume list` shows its volumes as ready, their files are intact.");
    }
    reason
}

fn run_view(run: &EndedRun, members: &KnownMembers) -> RunView {
    // Only a client with the task's key can tell which encrypted files are the streams.
    let is_shown = |log: &&FileRef| is_stream(&log.path) || has_tokens(&log.path);

    RunView {
        run: run.run,
        fence: run.fence.to_string(),
        region: members.region(run.provider),
        exit_code: run.exit_code,
        signal: run.signal,
        reason: run.reason.as_ref().map(Into::into),
        ended_at: rfc3339(run.at),
        logs: run.logs.as_ref().map(|logs| logs.iter().filter(is_shown).map(file_view).collect()),
    }
}

/// Renders a task's events after sequence number `after`, inserting a `gap` entry for events that `me` never received.
/// A custodian receives only the newest events, and a replacement custodian only those since it joined.
pub fn history(after: u32, events: &[TaskEvent], me: MemberId, members: &KnownMembers) -> Vec<EventView> {
    let (mut views, mut last, mut state) = (Vec::with_capacity(events.len()), after, TaskState::Pending);
    for event in events {
        let (from, to) = (last.saturating_add(1), event.seq.saturating_sub(1));
        if from <= to {
            let lines = if from == to { format!("event {from}") } else { format!("events {from} to {to}") };
            views.push(EventView {
                index: None,
                task: event.task.to_string(),
                seq: to,
                at: rfc3339(event.at),
                actor: format!("origin:{}", members.region(me)),
                actor_region: Some(members.region(me)),
                kind: "gap".to_owned(),
                state: state.as_str().to_owned(),
                reason: None,
                fence: None,
                region: None,
                pool: None,
                detail: format!("{lines} of the task's history never reached this region"),
            });
        }
        views.push(event_view(None, event, members));
        (last, state) = (event.seq, event.state);
    }
    views
}

/// Renders an event. `index` is its position in the stream of all events, if it was read from that stream.
pub fn event_view(index: Option<u64>, event: &TaskEvent, members: &KnownMembers) -> EventView {
    let actor = match &event.actor {
        Actor::Principal(principal) => format!("principal:{}", Owner::parse(principal).user),
        Actor::Origin(member) => format!("origin:{}", members.region(*member)),
        Actor::Provider(member) => format!("region:{}", members.region(*member)),
    };
    let acted_at = match &event.actor {
        Actor::Origin(member) | Actor::Provider(member) => Some(*member),
        // Older releases recorded no member with a submission, but the task's id contains its origin.
        Actor::Principal(_) => event.member.or_else(|| {
            let origin = super::origin_of_id(event.task);
            (event.kind == EventKind::Submitted && members.load().contains_key(&origin)).then_some(origin)
        }),
    };
    let kind = serde_json::to_value(event.kind).ok().and_then(|v| v.as_str().map(str::to_owned)).unwrap_or_default();
    let kind = if event.is_progress() { "progress".to_owned() } else { kind };
    let kind = if event.is_checkpoint() { "checkpoint".to_owned() } else { kind };
    EventView {
        index,
        task: event.task.to_string(),
        seq: event.seq,
        at: rfc3339(event.at),
        actor,
        actor_region: acted_at.map(|member| members.region(member)),
        kind,
        state: event.state.as_str().to_owned(),
        reason: match (event.kind, event.state) {
            (EventKind::Waiting, TaskState::Finishing) => shown_reason(event.state, event.reason.as_ref()),
            _ => event.reason.as_ref().map(Into::into),
        },
        fence: event.fence.map(|fence| fence.to_string()),
        region: event
            .member
            .filter(|_| !matches!(event.actor, Actor::Principal(_)))
            .map(|member| members.region(member)),
        pool: event.target.as_ref().map(|target| target.pool.to_string()),
        detail: event.detail.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::time::Timestamp;
    use cpi::ids::TaskId;

    #[test]
    fn a_pending_task_always_has_a_reason() {
        let code = |state, recorded: Option<Reason>| shown_reason(state, recorded.as_ref()).map(|reason| reason.code);
        assert_eq!(code(TaskState::Pending, None).as_deref(), Some("queued"));
        let full = Reason::from(ReasonCode::NoCapacityNow);
        assert_eq!(code(TaskState::Pending, Some(full)).as_deref(), Some("no_capacity_now"));
        assert_eq!(code(TaskState::Running, None), None);
        assert_eq!(code(TaskState::Succeeded, None), None);
    }

    #[test]
    fn missing_events_show_as_a_gap_and_paging_continues_after_it() {
        let event = |seq| TaskEvent {
            task: TaskId([1; 16]),
            seq,
            at: Timestamp(u64::from(seq)),
            actor: Actor::Origin(MemberId(1)),
            kind: EventKind::Started,
            state: TaskState::Running,
            reason: None,
            fence: None,
            member: None,
            target: None,
            detail: String::new(),
            facts: Default::default(),
        };
        let shown = |after, seqs: &[u32]| -> Vec<(u32, String, String)> {
            let events: Vec<TaskEvent> = seqs.iter().copied().map(event).collect();
            let views = history(after, &events, MemberId(2), &KnownMembers::default());
            views.into_iter().map(|view| (view.seq, view.kind, view.detail)).collect()
        };
        let started = |seq| (seq, "started".to_owned(), String::new());
        let gap =
            |seq, lines| (seq, "gap".to_owned(), format!("{lines} of the task's history never reached this region"));
        assert_eq!(shown(0, &[1, 2, 3]), [started(1), started(2), started(3)]);
        assert_eq!(
            shown(0, &[3, 4, 6]),
            [gap(2, "events 1 to 2"), started(3), started(4), gap(5, "event 5"), started(6)]
        );
        assert_eq!(shown(8, &[9]), [started(9)]);
        assert_eq!(shown(4, &[]), []);
    }
}
