//! Has a host run its operator's own check after a failure that nothing else explains.

use super::{Hosts, Machine, reason_of};
use adapter_contract::host::{HostRequest, Severity};
use adapter_contract::sync::lock;
use consensus_gang::{EndCause, Verdict};
use node_runs::review::RunEnding;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The host enforces `check_timeout_ms`, which is at most an hour. This bounds the wait for one that does not.
const WAIT_MAX: Duration = Duration::from_secs(3660);
/// After a check, failures start no other for this many times its duration. Otherwise a user's broken program could
/// keep a machine out of service.
const REST_FACTOR: u32 = 4;

impl Hosts {
    /// Checks the hosts of a run, by rank, if its program failed or hung for no known cause. The judge gets those that fail.
    pub(super) async fn check_suspects(&self, names: &[String], ending: &RunEnding) {
        let cause = ending.suspected.as_ref().map(|verdict| verdict.cause);
        let is_suspect = cause == Some(EndCause::Program) || ending.has_stalled;
        if !is_suspect || !lock(&ending.host_faults).is_empty() {
            return;
        }

        let mut machines = self.machines();
        machines.retain(|machine| names.contains(&machine.name) && machine.offline_for.is_none());
        let checks: Vec<_> = machines.iter().map(|machine| self.run_check(machine)).collect();
        futures::future::join_all(checks).await;

        for (rank, name) in (0..).zip(names) {
            let reason = self.table.with(name, |host| {
                host.report.check.as_ref()?;
                host.note_task(ending.key);
                host.cause_for(ending.key, Severity::Transient).map(reason_of)
            });
            let Some(reason) = reason else { continue };

            let fault = Verdict::new(EndCause::MachineFault, reason).at(rank, Some(name.clone()));
            lock(&ending.host_faults).push(if names.len() > 1 { fault.spelled_out() } else { fault });
        }
    }

    /// Returns when the check has ended, and its result is in the host's faults. Returns at once if the host has no
    /// check, or if another run still has chips there.
    async fn run_check(&self, machine: &Machine) {
        let began = Instant::now();
        let mut request = HostRequest {
            start_check: self.table.with(&machine.name, |host| host.next_check_at.is_none_or(|at| at <= began)),
            ..Default::default()
        };

        let mut has_run = false;
        while began.elapsed() < WAIT_MAX {
            // The stored report may be that of a concurrent, earlier poll.
            let report = self.table.report(&machine.name, machine.adapter.as_ref(), std::mem::take(&mut request)).await;
            if !report.is_ok_and(|report| report.is_checking) {
                break;
            }
            has_run = true;
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        if has_run {
            let rest = began.elapsed().saturating_sub(POLL_INTERVAL) * REST_FACTOR;
            self.table.with(&machine.name, |host| host.next_check_at = Some(Instant::now() + rest));
            // A host that passed must be open before its task is placed again. The driver repeats this if it fails.
            let _ = self.announce().await;
        }
    }
}
