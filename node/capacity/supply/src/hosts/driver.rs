//! Polls every host's report, and moves the runs that a shutdown, a lost chip or a drain's deadline ends.

use super::host::MACHINE;
use super::{Hosts, Machine, key_of, reason_of, unstored};
use adapter_contract::host::{HostRequest, Severity};
use consensus_core::admission::RunKind;
use consensus_core::negotiation::{Attempt, HostInput, Input, LeasePhase, LeaseRecord, RunNotice, TakenChips};
use node_api::hosts::HostState;
use node_api::problem::ApiError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::coop::consume_budget;
use tokio_util::task::AbortOnDropHandle;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// With more hosts than this, those without a fault take turns.
const CHECKS_PER_POLL_MAX: usize = 250;
/// The time between the checks of one poll. Started together, they would queue ahead of every request to the node.
const CHECK_SPACING: Duration = Duration::from_millis(3);
/// A worker that is back within this time, as after a restart of its process or of the node, is not reported to origins.
const RECONNECT_TIME: Duration = Duration::from_secs(20);
/// A worker that is offline for longer after its shutdown counts as lost.
const REBOOT_TIME: Duration = Duration::from_secs(30 * 60);
/// How long the shutdown of the node's machine waits for origins to fetch the results of ended runs.
const FETCH_TIME: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Driver {
    checks: BTreeMap<String, AbortOnDropHandle<()>>,
    unreachable: BTreeSet<Attempt>,
    workers: BTreeMap<String, (String, String, u32)>,
    taken_chips: TakenChips,
    had_faults: bool,
    polls: usize,
    /// When the node's machine last had a run that had not ended, during a fault.
    busy_at: Option<Instant>,
}

pub(super) async fn run(hosts: Arc<Hosts>) {
    let mut driver = Driver::default();
    loop {
        let results =
            [driver.poll(&hosts).await, hosts.enforce_drains().await, hosts.table.save().await.map_err(unstored)];
        for error in results.into_iter().filter_map(Result::err) {
            tracing::warn!(error = error.detail, "failed to act on the state of the hosts; will retry");
        }
        node_telemetry::background::pause(POLL_INTERVAL).await;
    }
}

impl Driver {
    async fn poll(&mut self, hosts: &Hosts) -> Result<(), ApiError> {
        let machines = hosts.machines();
        for machine in &machines {
            note_connection(hosts, machine);
            // With thousands of hosts, other tasks must get the thread in between.
            consume_budget().await;
        }

        self.announce_workers(hosts, &machines).await?;
        self.announce_taken_chips(hosts).await?;
        let has_faults = !hosts.table.faults().is_empty();
        if has_faults || self.had_faults {
            hosts.announce().await?;
        }
        self.had_faults = has_faults;
        let leases = if has_faults { hosts.leases().await? } else { Vec::new() };
        self.checks.retain(|_, check| !check.is_finished());
        let mut unreachable = BTreeSet::new();
        let mut by_server = BTreeMap::<Option<u32>, Vec<&LeaseRecord>>::new();
        for lease in &leases {
            // The node's own machine has no number.
            for server in lease.servers().map(Some).chain([None]).collect::<BTreeSet<_>>() {
                by_server.entry(server).or_default().push(lease);
            }
        }
        let turns = machines.len().div_ceil(CHECKS_PER_POLL_MAX);
        self.polls += 1;
        for (position, machine) in machines.iter().enumerate() {
            consume_budget().await;

            let near = by_server.get(&machine.server.as_ref().map(|(_, server)| *server));
            let own = near.into_iter().flatten().copied().filter(|lease| machine.has(lease));
            let (ended, active): (Vec<_>, Vec<_>) = own.partition(|lease| lease.phase == LeasePhase::Ended);
            for lease in &active {
                let cause = hosts.table.with(&machine.name, |host| {
                    host.note_task(key_of(lease));

                    // A replica's origin stops it once it is replaced. If that takes too long, its machine does.
                    let fault = host.cause_for(key_of(lease), Severity::Lost)?;
                    let is_spared = fault.state == HostState::ShuttingDown && machine.offline_for.is_none();
                    (!is_spared || !matches!(lease.facts.profile.kind, RunKind::Replica { .. }))
                        .then(|| reason_of(fault))
                });
                if let Some(reason) = cause {
                    hosts.displace(lease, reason).await?;
                }
                if lease.phase == LeasePhase::Started && machine.offline_for.is_some_and(|time| time > RECONNECT_TIME) {
                    unreachable.insert(lease.attempt);
                    self.show_outage(hosts, machine, lease).await?;
                }
            }
            let mut request = HostRequest { is_collecting: !active.is_empty(), ..Default::default() };
            if machine.server.is_none() {
                self.busy_at = request.is_collecting.then(Instant::now).or(self.busy_at);
                request.is_collecting |= !ended.is_empty() && self.busy_at.is_some_and(|at| at.elapsed() < FETCH_TIME);
            }
            let is_due =
                (position + self.polls).is_multiple_of(turns) || !hosts.table.faults_of(&machine.name).is_empty();
            if machine.offline_for.is_none() && is_due {
                // In the background, so that a slow worker does not delay the others. Its monitor reports failed calls.
                let (table, name, adapter) =
                    (Arc::clone(&hosts.table), machine.name.clone(), Arc::clone(&machine.adapter));
                let delay = CHECK_SPACING * (position / turns) as u32;
                let check = async move {
                    tokio::time::sleep(delay).await;
                    drop(table.check(&name, adapter.as_ref(), request).await);
                };
                self.checks.entry(machine.name.clone()).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(check)));
            }
        }
        self.unreachable = unreachable;
        Ok(())
    }

    /// Tells the provider which server each worker is, so that it can keep tasks with their volumes.
    async fn announce_workers(&mut self, hosts: &Hosts, machines: &[Machine]) -> Result<(), ApiError> {
        // Both are sorted by name, so an unchanged list is recognised without a copy.
        let current = machines.iter().filter_map(|machine| {
            let (class, server) = machine.server.as_ref()?;
            Some((&machine.name, machine.pools.first()?, class, *server))
        });
        let announced = self.workers.iter().map(|(name, (pool, class, server))| (name, pool, class, *server));
        if current.clone().eq(announced) {
            return Ok(());
        }

        let workers = current.map(|(name, pool, class, server)| (name.clone(), (pool.clone(), class.clone(), server)));
        let workers: BTreeMap<_, _> = workers.collect();
        hosts.send(HostInput::Workers(workers.clone())).await?;
        self.workers = workers;
        Ok(())
    }

    async fn announce_taken_chips(&mut self, hosts: &Hosts) -> Result<(), ApiError> {
        let taken = hosts.taken_chips();
        if taken != self.taken_chips {
            hosts.send(HostInput::TakenChips(taken.clone())).await?;
            self.taken_chips = taken;
        }
        Ok(())
    }

    /// Names the offline worker in the task's history. The run's coordinator decides how long to wait for it.
    async fn show_outage(&self, hosts: &Hosts, machine: &Machine, lease: &LeaseRecord) -> Result<(), ApiError> {
        if !self.unreachable.contains(&lease.attempt) {
            let notice = RunNotice::Activity(format!("worker {} is offline", machine.name));
            hosts.negotiation.feed(Input::Run(lease.attempt, notice)).await?;
        }
        Ok(())
    }
}

fn note_connection(hosts: &Hosts, machine: &Machine) {
    hosts.table.with(&machine.name, |host| {
        host.set(MACHINE, HostState::Offline, machine.offline_for.map(|_| "it has no connection to the node"));
        host.set_unready(machine.problem.clone().filter(|_| machine.offline_for.is_none()));
        if machine.offline_for.is_some_and(|time| time > REBOOT_TIME) {
            host.set(MACHINE, HostState::ShuttingDown, None);
        }
        let is_planned = |state| matches!(state, HostState::Excluded | HostState::ShuttingDown);
        let in_maintenance =
            machine.is_drained || host.faults.iter().any(|fault| fault.chip.is_none() && is_planned(fault.state));
        let checking = host.faults.iter().position(|fault| host.is_only_checking(fault));
        for (index, fault) in host.faults.iter_mut().enumerate() {
            fault.planned = in_maintenance || is_planned(fault.state) || checking == Some(index);
        }
    });
}
