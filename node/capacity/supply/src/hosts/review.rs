//! Examines the host of a run that has ended, before the end is reported. If the host is at fault, the task is placed
//! again instead of failing.

use super::host::part_for;
use super::streaks::Failure;
use super::{Hosts, LOCAL, Machine, key_of, reason_of};
use adapter_contract::host::{HostRequest, Severity};
use adapter_contract::sync::lock;
use consensus_core::negotiation::{Attempt, HostInput, LeaseRecord};
use cpi::reason::{Reason, ReasonCode};
use node_api::access::Owner;
use node_api::hosts::{HostState, NODE_HOST};
use node_api::problem::ApiError;
use node_runs::review::RunEnding;
use std::time::Instant;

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
        let reviews: Vec<_> = names.into_iter().map(|name| self.review_host(name, &ending, is_gang)).collect();
        futures::future::join_all(reviews).await.into_iter().collect()
    }

    async fn review_host(&self, name: String, ending: &RunEnding, is_gang: bool) -> Result<(), ApiError> {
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
        let count = || if is_gang { None } else { self.count_failure(&machine, &lease, admitted, failure) };
        let Some(reason) = cause.or_else(count) else {
            return Ok(());
        };
        self.table.with(&name, |host| host.note_task(key));
        let announced = self.announce().await;
        self.displace(&lease, reason).await?;
        announced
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
