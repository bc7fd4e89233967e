//! The spans of a provider: `stage`, `start` and `run`, below the origin's span of the attempt.

use crate::otlp::{KeyValue, Span};
use crate::span::{ATTEMPT, TaskTrace};
use crate::{Tracer, now_ms};
use consensus_core::negotiation::{Attempt, LeasePhase, LeaseRecord, Record, Restored, RunNotice, Target};
use node_tasks::observer::RunObserver;
use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};

/// Maximum number of runs that are followed at once.
const RUNS_MAX: usize = 65_536;

/// The sampled runs of this region, from their lease until it is settled.
pub(crate) type Runs = BTreeMap<Attempt, Run>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Stage,
    Start,
    Run,
    Ended,
}

pub(crate) struct Run {
    trace: TaskTrace,
    target: Target,
    step: Step,
    since_ms: u64,
}

impl Run {
    /// Moves on to a later step, and returns the span of the current one.
    fn advance(&mut self, attempt: Attempt, next: Step) -> Option<Span> {
        let name = match self.step {
            Step::Stage if next > Step::Stage => "stage",
            Step::Start if next > Step::Start => "start",
            Step::Run if next > Step::Run => "run",
            _ => return None,
        };
        let (fence, now) = (attempt.fence.to_string(), now_ms());
        let span = self.trace.span(name, &fence, self.since_ms, now).below(self.trace.span_id(ATTEMPT, &fence));
        (self.step, self.since_ms) = (next, now);
        Some(span.with_target(Some(&self.target)))
    }
}

impl Tracer {
    fn runs(&self) -> MutexGuard<'_, Runs> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_lease(&self, lease: &LeaseRecord) {
        let mut runs = self.runs();
        if lease.phase == LeasePhase::Ended || runs.contains_key(&lease.attempt) {
            return;
        }
        let Some(trace) = self.trace_of(lease.attempt.task) else { return };
        if runs.len() >= RUNS_MAX {
            runs.pop_first();
            self.counts.dropped.inc();
        }
        let step = if lease.phase == LeasePhase::Started { Step::Run } else { Step::Stage };
        runs.insert(lease.attempt, Run { trace, target: lease.target.clone(), step, since_ms: now_ms() });
    }
}

impl RunObserver for Tracer {
    fn restored(&self, restored: &Restored) {
        restored.leases.iter().for_each(|lease| self.note_lease(lease));
    }

    fn stored(&self, records: &[Record]) {
        for record in records {
            match record {
                Record::Lease(lease) => self.note_lease(lease),
                Record::LeaseSettled(attempt) => {
                    // A lease that was never used has no attempt at the origin, so only a run is exported.
                    let run = self.runs().remove(attempt).filter(|run| run.step == Step::Run);
                    if let Some(span) = run.and_then(|mut run| run.advance(*attempt, Step::Ended)) {
                        self.emit(span);
                    }
                }
                _ => {}
            }
        }
    }

    fn sent(&self, _run: Attempt, _bytes: u64) {}

    fn reported(&self, attempt: Attempt, notice: &RunNotice) {
        let mut runs = self.runs();
        let Some(run) = runs.get_mut(&attempt) else { return };
        let span = match notice {
            RunNotice::Staged => run.advance(attempt, Step::Start),
            RunNotice::Started => run.advance(attempt, Step::Run),
            RunNotice::Failed(reason) | RunNotice::Lost(reason) => {
                run.advance(attempt, Step::Ended).map(|span| span.failed_for(Some(reason)))
            }
            RunNotice::Ended(outcome) | RunNotice::NotStarted(outcome, _) => {
                if run.step == Step::Run {
                    // After a restart, the run's start time is known only from its outcome.
                    run.since_ms = run.since_ms.min(now_ms().saturating_sub(outcome.wall_ms));
                }
                run.advance(attempt, Step::Ended).map(|mut span| {
                    let exit_code = outcome.exit_code.map(|code| KeyValue::integer("process.exit.code", code.into()));
                    span.attributes.extend(exit_code);
                    span.failed_for(outcome.reason.as_ref())
                })
            }
            RunNotice::Frozen | RunNotice::Activity(_) | RunNotice::Waiting(_) => None,
        };
        if let Some(span) = span {
            self.emit(span);
        }
    }
}
