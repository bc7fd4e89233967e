//! The spans of a task's origin. They are derived from the stored history, so a restart loses none that were open.

use crate::Tracer;
use crate::otlp::Span;
use crate::span::{ATTEMPT, ROOT, TaskTrace};
use consensus_core::negotiation::{EventKind, TaskEvent, TaskState};
use cpi::ids::MemberId;
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

/// Maximum number of events that are read of one task. The spans of later ones are left out.
const HISTORY_MAX: usize = 4_096;

/// Whether the spans that have ended so far are exported at this event.
fn is_milestone(event: &TaskEvent) -> bool {
    matches!(event.kind, EventKind::Bound | EventKind::AttemptEnded | EventKind::Ended)
}

impl Tracer {
    /// Emits the spans of the tasks that this node decides for, until `stop`. `region` names a member.
    pub async fn follow(
        self: Arc<Self>,
        negotiation: NegotiationHandle,
        region: impl Fn(MemberId) -> String + Send + Sync + 'static,
        stop: CancellationToken,
    ) {
        let mut events = negotiation.read_model().watch();
        while let Some(next) = stop.run_until_cancelled(events.recv()).await {
            let event = match next {
                Ok((_, event)) => event,
                Err(RecvError::Lagged(missed)) => {
                    // An estimate: a task has about as many spans as events.
                    self.counts.dropped.inc_by(missed);
                    continue;
                }
                Err(RecvError::Closed) => return,
            };
            if !is_milestone(&event) || negotiation.read_model().is_kept(event.task) {
                continue;
            }
            let Some(trace) = self.trace_of(event.task) else { continue };
            let (read_model, task) = (Arc::clone(negotiation.read_model()), event.task);
            let Ok(Ok(history)) = spawn_blocking(move || read_model.events(task, 0, HISTORY_MAX)).await else {
                self.counts.dropped.inc();
                continue;
            };
            spans_at(&trace, &history, &event, &region).into_iter().for_each(|span| self.emit(span));
        }
    }
}

/// Returns the spans that ended after the previous milestone, up to and including `milestone`.
fn spans_at(
    trace: &TaskTrace,
    history: &[TaskEvent],
    milestone: &TaskEvent,
    region: &dyn Fn(MemberId) -> String,
) -> Vec<Span> {
    let first = history.first().unwrap_or(milestone);
    let mut walk = Walk { trace, region, first, placing: Some(first), request: None, bound: None, run_ended: None };
    let mut spans = Vec::new();
    for event in history.iter().filter(|event| event.seq < milestone.seq) {
        walk.step(event, &mut spans);
        if is_milestone(event) {
            spans.clear();
        }
    }
    walk.step(milestone, &mut spans);
    spans
}

/// A pass over a history. It holds the event that began each open span.
struct Walk<'a> {
    trace: &'a TaskTrace,
    region: &'a dyn Fn(MemberId) -> String,
    first: &'a TaskEvent,
    placing: Option<&'a TaskEvent>,
    /// The latest ask or award.
    request: Option<&'a TaskEvent>,
    bound: Option<&'a TaskEvent>,
    run_ended: Option<&'a TaskEvent>,
}

impl<'a> Walk<'a> {
    fn step(&mut self, event: &'a TaskEvent, spans: &mut Vec<Span>) {
        match event.kind {
            EventKind::Asked | EventKind::Awarded => self.request = Some(event),
            EventKind::Offered => spans.extend(self.response(event, "offered")),
            EventKind::Declined => spans.extend(self.response(event, "declined")),
            EventKind::TimedOut => spans.extend(self.response(event, "timed_out")),
            EventKind::Accepted => spans.extend(self.response(event, "accepted")),
            EventKind::Bound => {
                spans.extend(self.end_placement(event));
                self.bound.get_or_insert(event);
            }
            EventKind::RunEnded => self.run_ended = Some(event),
            EventKind::Collected => spans.extend(self.end_collection(event)),
            EventKind::AttemptEnded => {
                spans.extend(self.end_attempt(event).map(|span| span.failed_for(event.reason.as_ref())));
                self.placing.get_or_insert(event);
            }
            EventKind::Ended => {
                let failure = event.reason.as_ref().filter(|_| event.state == TaskState::Failed);
                let root = self.trace.span(ROOT, "", self.first.at.0, event.at.0);
                let root = root.with("causeway.task.state", Some(event.state.as_str()));
                let ended = [self.end_placement(event), self.end_attempt(event), Some(root)];
                spans.extend(ended.into_iter().flatten().map(|span| span.failed_for(failure)));
            }
            _ => {}
        }
    }

    fn region_of(&self, event: &TaskEvent) -> Option<String> {
        event.member.map(self.region)
    }

    /// The span from an ask or an award until one region's response.
    fn response(&self, event: &TaskEvent, outcome: &str) -> Option<Span> {
        let (request, placing) = (self.request?, self.placing?);
        let name = if request.kind == EventKind::Awarded && event.member == request.member { "award" } else { "offer" };
        let span = self.trace.span(name, &event.seq.to_string(), request.at.0, event.at.0);
        let span = span.below(self.trace.span_id("placement", &placing.seq.to_string()));
        let span = span.with("causeway.provider", self.region_of(event).as_deref());
        Some(span.with("causeway.outcome", Some(outcome)).with_reason(event.reason.as_ref()))
    }

    fn end_placement(&mut self, event: &TaskEvent) -> Option<Span> {
        let began = self.placing.take()?;
        Some(self.trace.span("placement", &began.seq.to_string(), began.at.0, event.at.0))
    }

    fn end_collection(&mut self, event: &TaskEvent) -> Option<Span> {
        let (began, fence) = (self.run_ended.take()?, self.bound?.fence?.to_string());
        Some(self.trace.span("collect", &fence, began.at.0, event.at.0).below(self.trace.span_id(ATTEMPT, &fence)))
    }

    fn end_attempt(&mut self, event: &TaskEvent) -> Option<Span> {
        let bound = self.bound.take()?;
        let fence = bound.fence?.to_string();
        let span = self.trace.span(ATTEMPT, &fence, bound.at.0, event.at.0).with("causeway.fence", Some(&fence));
        Some(span.with("causeway.provider", self.region_of(bound).as_deref()).with_target(bound.target.as_ref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::time::Timestamp;
    use consensus_core::negotiation::Actor;
    use cpi::ids::{Epoch, Fence, TaskId};
    use cpi::reason::{Reason, ReasonCode};
    use std::collections::BTreeSet;

    #[test]
    fn a_failover_gives_each_span_once_and_below_its_parent() {
        use EventKind::*;
        let (task, member) = (TaskId([1; 16]), MemberId(2));
        let first = [Submitted, Asked, Declined, Offered, Awarded, Accepted, Bound, Started, AttemptEnded];
        let second = [Asked, Accepted, Bound, Started, RunEnded, Collected, Ended];
        let attempts = first.map(|kind| (1, kind)).into_iter().chain(second.map(|kind| (2, kind)));
        let history: Vec<_> = attempts
            .zip(1_u32..)
            .map(|((attempt, kind), seq)| TaskEvent {
                task,
                seq,
                at: Timestamp(seq.into()),
                actor: Actor::Origin(member),
                kind,
                state: TaskState::Succeeded,
                reason: (kind == AttemptEnded).then(|| Reason::new(ReasonCode::AdapterDown, "private")),
                fence: Some(Fence { epoch: Epoch { counter: 1, member }, attempt }),
                member: Some(member),
                target: None,
                detail: "private".to_owned(),
                facts: Default::default(),
            })
            .collect();
        let trace = TaskTrace::of(task);
        let milestones = history.iter().filter(|event| is_milestone(event));
        let spans: Vec<_> = milestones.flat_map(|at| spans_at(&trace, &history, at, &|_| "r".to_owned())).collect();
        let names: Vec<_> = spans.iter().map(|span| span.name.as_str()).collect();
        assert_eq!(names.join(" "), "offer offer award placement attempt offer placement collect attempt task");
        let ids: BTreeSet<_> = spans.iter().map(|span| &span.span_id).collect();
        assert_eq!(ids.len(), spans.len());
        assert!(spans.iter().all(|span| span.name == ROOT || ids.contains(&span.parent_span_id)));
        assert_eq!(spans.iter().filter(|span| span.status.is_some()).count(), 1);
        assert!(!format!("{spans:?}").contains("private"));
    }
}
