//! Examines the host of a run that has ended, before the end is reported. The judge gets the faults that are
//! found, so the task is placed again instead of failing.

use super::host::part_for;
use super::streaks::Failure;
use super::{Hosts, LOCAL, Machine, key_of, reason_of};
use adapter_contract::contract::RunKey;
use adapter_contract::host::{HostRequest, Severity};
use adapter_contract::sync::lock;
use consensus_core::negotiation::{Attempt, HostInput, LeaseRecord};
use consensus_gang::{EndCause, Verdict};
use cpi::reason::{Reason, ReasonCode};
use node_api::access::Owner;
use node_api::hosts::{HostState, NODE_HOST};
use node_api::problem::ApiError;
use node_runs::review::{RoomCheck, RunEnding, VerdictSink};
use node_tasks::negotiation::NegotiationHandle;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the end of a run waits for its host to report which chips it had.
const CHIPS_WAIT: Duration = Duration::from_secs(2);

/// Passes verdicts to the negotiator.
pub(super) fn verdict_sink(negotiation: NegotiationHandle) -> VerdictSink {
    Arc::new(move |run, verdict| {
        let negotiation = negotiation.clone();
        Box::pin(async move {
            let suspected = verdict.clone();
            let judged = negotiation.update(move |machine, now| {
                let verdict = machine.provider().judge_with_thaw(now, run, suspected);
                machine.handle_host(now, HostInput::Judged(run, verdict.clone()));
                verdict
            });

            judged.await.unwrap_or_else(|error| {
                tracing::warn!(task_id = %run.task, %error, "failed to report why a run ended");
                verdict
            })
        })
    })
}

/// If the negotiator does not respond, the run keeps its place.
pub(super) fn room_check(negotiation: NegotiationHandle) -> RoomCheck {
    Arc::new(move |run| {
        let negotiation = negotiation.clone();
        Box::pin(async move {
            negotiation.update(move |machine, now| machine.has_room_elsewhere(now, run)).await.unwrap_or(false)
        })
    })
}

impl Hosts {
    pub(super) async fn review(&self, ending: RunEnding) -> Result<(), ApiError> {
        if ending.failure.is_some() {
            // A task that preempted the run need not wait until its last checkpoint is copied.
            self.send(HostInput::Exited(Attempt { task: ending.key.task, fence: ending.key.fence })).await?;
        }
        let mut names = self.plugins.workers().names_for(ending.key);
        if names.is_empty() && self.plugins.backends().pools_of(LOCAL).contains(&ending.pool) {
            names.push(NODE_HOST.to_owned());
        }
        let is_gang = names.len() > 1;
        futures::future::join_all(names.iter().map(|name| self.release_chips(name, ending.key))).await;

        // Checking the survivors of a lost machine would only delay the next run.
        if is_gang && ending.suspected.as_ref().is_some_and(|verdict| verdict.cause == EndCause::MachineLost) {
            return self.announce().await;
        }

        let reviews: Vec<_> =
            (0..).zip(names.clone()).map(|(rank, name)| self.review_host(rank, name, &ending, is_gang)).collect();
        let reviewed = futures::future::join_all(reviews).await;

        self.check_suspects(&names, &ending).await;
        reviewed.into_iter().collect()
    }

    /// Notes that a run no longer uses its chips. A short one may have begun after its host's latest report.
    async fn release_chips(&self, name: &str, key: RunKey) {
        let is_unreported = self.table.with(name, |host| !host.chips.is_empty() && !host.recorded_runs.contains(&key));
        if is_unreported && let Ok(machine) = self.machine(name) {
            let _ = tokio::time::timeout(CHIPS_WAIT, self.poll(&machine, HostRequest::default())).await;
        }

        self.table.with(name, |host| host.ended_runs.insert(key));
    }

    async fn review_host(&self, rank: u32, name: String, ending: &RunEnding, is_gang: bool) -> Result<(), ApiError> {
        let (key, admitted) = (ending.key, ending.admitted);
        let Some(failure) = &ending.failure else {
            // The latest report may be older than the run.
            if lock(&self.streaks).suspects_chips(&name) {
                let _ = self.poll(&self.machine(&name)?, HostRequest::default()).await;
            }
            let chips = self.table.with(&name, |host| host.chips_of(key));
            lock(&self.streaks).succeeded(&name, &chips);
            return Ok(());
        };
        if matches!(
            failure.code,
            ReasonCode::Cancelled | ReasonCode::TimeLimit | ReasonCode::Oom | ReasonCode::InvalidTask
        ) {
            return Ok(());
        }
        let attempt = Attempt { task: key.task, fence: key.fence };
        let lease = self.negotiation.inspect(move |machine| machine.provider().lease_record(attempt).cloned());
        let Some(lease) = lease.await?.filter(|lease| lease.outcome.is_none()) else { return Ok(()) };
        let (machine, mut request) = (self.machine(&name)?, HostRequest::default());
        if machine.offline_for.is_some() {
            return Ok(());
        }
        (request.recheck_disk, request.recheck_chips) = (true, lease.quantity.chip_milli > 0);
        self.poll(&machine, request).await?;
        let cause = self.table.with(&name, |host| {
            let got_no_chips = failure.code == ReasonCode::AdapterDown
                && lease.quantity.chip_milli > 0
                && host.chips_of(key).is_empty();
            let lacking = host.faults.iter().find(|fault| got_no_chips && fault.chip.is_some());
            host.cause_for(key, Severity::Transient).or(lacking).map(reason_of)
        });
        // Nothing shows on which machine a gang's unexplained failure began.
        let is_after_freeze = ending.suspected.as_ref().is_some_and(|verdict| verdict.cause == EndCause::Freeze);
        let count =
            || if is_gang || is_after_freeze { None } else { self.count_failure(&machine, &lease, admitted, failure) };
        let Some(reason) = cause.or_else(count) else {
            return Ok(());
        };
        self.table.with(&name, |host| host.note_task(key));

        let cause =
            if reason.code == ReasonCode::PoolCordoned { EndCause::Maintenance } else { EndCause::MachineFault };
        let fault = Verdict::new(cause, reason).at(rank, Some(name));
        lock(&ending.host_faults).push(if is_gang { fault.spelled_out() } else { fault });
        self.announce().await
    }

    /// Counts a failure that no check explains. Returns the run's new reason if a part that it used is quarantined.
    fn count_failure(&self, machine: &Machine, lease: &LeaseRecord, began: Instant, reason: &Reason) -> Option<Reason> {
        let (name, key) = (&machine.name, key_of(lease));
        let is_machines = match reason.code {
            ReasonCode::RunLost | ReasonCode::AdapterDown => true,
            ReasonCode::ExitNonzero
            | ReasonCode::KilledBySignal
            | ReasonCode::StartFailed
            | ReasonCode::DiskFull
            | ReasonCode::Internal => false,
            _ => return None,
        };
        // Unless this node has a copy of the task, its origin counts as one user.
        let task = self.negotiation.read_model().task(key.task).ok().flatten();
        let user =
            format!("{} {}", lease.origin, task.as_ref().map_or("", |task| Owner::parse(&task.record.principal).user));
        let chips = self.table.with(name, |host| host.chips_of(key));
        let blamed = lock(&self.streaks).failed(
            name,
            &chips,
            &Failure { began, ended: Instant::now(), user: &user, is_machines },
        );
        let is_open =
            |other: &Machine| other.offline_for.is_none() && !other.is_drained && !self.table.is_closed(&other.name);
        for (chip, failures) in blamed {
            // This evidence is too weak to close a region's last machine.
            if chip.is_some() || self.machines().iter().any(|other| other.name != *name && is_open(other)) {
                // Other users see this text, so it leaves out what a program printed.
                let last = if is_machines { reason.clone() } else { reason.code.into() };
                let why = format!("{failures} runs in a row failed; the last: {last}");
                self.table.with(name, |host| host.set(part_for(chip.as_deref()), HostState::Quarantined, Some(&why)));
            }
        }
        self.table
            .with(name, |host| host.faults_of(key).find(|fault| fault.state == HostState::Quarantined).map(reason_of))
    }
}
