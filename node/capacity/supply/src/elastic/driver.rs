//! The driver of the elastic pools: observes workers, operations and demand, stores each step, and then acts on it.

use super::controller::{Action, Controller, Event, MachineFacts, Observation, Progress, WorkerFacts};
use super::state::{Machine, Phase, Pool};
use super::{Elastic, view};
use crate::hosts::unstored;
use crate::operations::service::operation_id;
use crate::workers::Member;
use adapter_contract::resources::{ProvisionRequest, ResourceTag};
use adapter_contract::sync::lock;
use bytes::Bytes;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Growth, MachineDemand};
use consensus_core::operation::{OperationPhase, OperationRecord, Verb};
use cpi::ids::TaskId;
use node_api::alerts::NewAlert;
use node_api::elastic::ELASTIC_PRINCIPAL;
use node_api::problem::{ApiError, Code};
use node_api::time::now_ms;
use node_telemetry::background::Ticks;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_millis(500);
/// Idle machines are checked for lasting volumes in one of so many rounds, and always before they are released.
const VOLUME_ROUNDS: u64 = 60;
/// The platform is asked about offline machines in one of so many rounds.
const PLATFORM_ROUNDS: u64 = 20;

type Demands = BTreeMap<(String, String), MachineDemand>;

#[derive(Default)]
struct Driver {
    controllers: BTreeMap<String, Controller>,
    /// The workers that had lasting volumes at their last check.
    with_volumes: BTreeSet<String>,
    rounds: u64,
}

/// The id of the operation that belongs to a machine's phase.
fn operation_of(machine: &Machine) -> Option<TaskId> {
    let key = match machine.phase {
        Phase::Booting { .. } => format!("{} provision", machine.id),
        Phase::Releasing => format!("{} release", machine.id),
        Phase::Joined | Phase::Draining => return None,
    };
    Some(operation_id(ELASTIC_PRINCIPAL, &key))
}

impl Elastic {
    /// Drives the pools until `stop` is cancelled. Start it only once lasting volumes are known.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let (mut ticks, mut driver) = (Ticks::new(PERIOD, &stop), Driver::default());
        while ticks.next().await {
            if driver.controllers.is_empty() && self.list().is_empty() {
                stop.run_until_cancelled(self.changed.notified()).await;
            }
            if let Some(Err(error)) = stop.run_until_cancelled(self.round(&mut driver)).await {
                tracing::warn!(error = error.detail, "failed to review the elastic pools; will retry");
            }
        }
    }

    async fn round(&self, driver: &mut Driver) -> Result<(), ApiError> {
        let mut pools = self.pools.lock().await;
        driver.controllers.retain(|name, _| pools.contains_key(name));
        driver.rounds += 1;
        // In this order: a worker that is drained here, and closed and unused below, cannot get work any more.
        let members = self.plugins().workers().members();
        let (now_ms, mut classes, mut growths) = (now_ms(), BTreeMap::new(), BTreeMap::new());
        for (name, pool) in pools.iter() {
            let slot_of = |worker: &String| members.get(worker).and_then(|member| member.slot.as_ref());
            for (class, _) in pool.machines.keys().filter_map(slot_of) {
                growths.insert((name.clone(), class.clone()), Growth::default());
            }
            let Some(class) = self.plugins().workers().vacant_class(name) else { continue };
            let booting = pool.machines.iter().filter(|(_, machine)| machine.is_booting());
            let mut growth = Growth {
                booting: booting.map(|(worker, _)| slot_of(worker).map(|(_, server)| *server)).collect(),
                ..Default::default()
            };
            (growth.headroom, growth.lead_ms, growth.ready_in_ms) =
                (pool.headroom(now_ms), pool.expected_lead_ms(), pool.ready_in_ms(now_ms));
            growths.insert((name.clone(), class.clone()), growth);
            classes.insert(name.clone(), (name.clone(), class));
        }
        let demands = self.parts.negotiation.update(move |machine, now| machine.plan_growth(now, growths)).await?;
        for name in pools.keys().cloned().collect::<Vec<_>>() {
            let mut pool = pools[&name].clone();
            if driver.rounds.is_multiple_of(PLATFORM_ROUNDS) {
                self.give_up_deleted(&pool, &members).await;
            }
            let demand = classes.get(&name).and_then(|class| demands.get(class)).cloned().unwrap_or_default();
            // A lasting volume is created only on a worker that exists.
            let is_wanted =
                self.plugins().workers().take_volume_request(&name) && !pool.machines.values().any(Machine::is_booting);
            let seen = Observation {
                now_ms,
                new_machines: demand.new_machines.max(u32::from(is_wanted)),
                waiting_tasks: demand.waiting_tasks,
                spare_machines: self.spare_machines((name.as_str(), &pool), &members).await?,
                is_gone: !self.plugins().is_worker_pool(&name),
                machines: self.observe(driver, (name.as_str(), &pool), &members, &demands)?,
            };
            let step = driver.controllers.entry(name.clone()).or_default().step(&mut pool, &seen, &mut rand::rng());
            for (machine, event, cause) in &step.events {
                if *event == Event::Joined && pool.machines[machine].revision == pool.revision {
                    pool.abilities = members.get(machine).map(|member| member.abilities);
                }
                self.report(&name, machine, *event, cause);
            }
            if pool.is_ending && pool.machines.is_empty() {
                self.store(&name, None).await.map_err(unstored)?;
                pools.remove(&name);
                lock(&self.views).remove(&name);
                self.plugins().announce_workers().await?;
                continue;
            }
            if pool != pools[&name] {
                self.store(&name, Some(&pool)).await.map_err(unstored)?;
                pools.insert(name.clone(), pool.clone());
            }
            let mut shown = view::of(&name, &pool, &seen);
            for machine in shown.machines.iter_mut().filter(|machine| driver.with_volumes.contains(&machine.name)) {
                machine.notes.push("it has lasting volumes".to_owned());
            }
            lock(&self.views).insert(name.clone(), shown);
            for (machine, action) in step.actions {
                if let Err(error) = self.perform(&pool, &machine, action).await {
                    tracing::warn!(pool = name, machine, ?action, error = error.detail, "action failed; will retry");
                }
            }
        }
        driver.with_volumes.retain(|name| members.contains_key(name));
        Ok(())
    }

    fn observe(
        &self,
        driver: &mut Driver,
        (name, pool): (&str, &Pool),
        members: &BTreeMap<String, Member>,
        demands: &Demands,
    ) -> Result<BTreeMap<String, MachineFacts>, ApiError> {
        let mut all = BTreeMap::new();
        for (worker, machine) in &pool.machines {
            let record = operation_of(machine).map(|id| self.parts.operations.handle.get(id)).transpose()?.flatten();
            let operation = match record.map(|record| record.phase) {
                None => Progress::NotBegun,
                Some(OperationPhase::Waiting | OperationPhase::Working) => Progress::Working,
                Some(OperationPhase::Done) => Progress::Done,
                // The code's own sentence speaks of tasks.
                Some(OperationPhase::Failed(reason)) => {
                    Progress::Failed(format!("{:.300} ({})", reason.detail, reason.code.code()))
                }
            };
            let facts = members.get(worker).map(|member| {
                let place = member.slot.as_ref().and_then(|(class, server)| {
                    demands.get(&(name.to_owned(), class.clone())).map(|demand| (demand, server))
                });
                let is_busy = member.is_busy || place.is_some_and(|(demand, server)| demand.used.contains(server));
                if machine.phase == Phase::Draining || (!is_busy && driver.rounds % VOLUME_ROUNDS == 1) {
                    match self.plugins().backends().volumes_on(worker) {
                        0 => driver.with_volumes.remove(worker),
                        _ => driver.with_volumes.insert(worker.clone()),
                    };
                }
                WorkerFacts {
                    is_connected: member.offline_for.is_none(),
                    is_drained: member.is_drained,
                    is_open: place.is_some_and(|(demand, server)| demand.open.contains(server)),
                    is_used: is_busy || driver.with_volumes.contains(worker),
                    problem: member.problem.clone(),
                }
            });
            all.insert(worker.clone(), MachineFacts { operation, worker: facts });
        }
        Ok(all)
    }

    async fn perform(&self, pool: &Pool, name: &str, action: Action) -> Result<(), ApiError> {
        let (workers, template) = (self.plugins().workers(), &pool.template);
        let Some(machine) = pool.machines.get(name) else { return Ok(()) };
        match (action, machine.phase) {
            (Action::Provision, Phase::Booting { secret }) => {
                let token = workers.token(template.address.clone(), secret)?;
                let request = ProvisionRequest {
                    tag: ResourceTag(machine.id),
                    pool: template.pool.clone(),
                    class: template.class.clone(),
                    need: template.size,
                    image: template.image.clone(),
                    user_data: template.user_data(name, &token.encode()),
                    volumes: Vec::new(),
                    is_worker: true,
                };
                let body = serde_json::to_vec(&request).map_err(|it| ApiError::new(Code::Internal, it.to_string()))?;
                return self.begin(machine, Verb::Provision, body.into()).await;
            }
            (Action::Provision, _) => return Ok(()),
            (Action::Release, _) => return self.begin(machine, Verb::Release, Bytes::new()).await,
            (Action::Drain, _) => workers.set_drained(name, true).await?,
            (Action::Uncordon, _) => workers.set_drained(name, false).await?,
            (Action::RemoveWorker, _) => workers.expel(name, false).await?,
        }
        self.plugins().announce_workers().await
    }

    /// Begins the operation of a machine's phase. Durable on return.
    async fn begin(&self, machine: &Machine, verb: Verb, request: Bytes) -> Result<(), ApiError> {
        let Some(id) = operation_of(machine) else { return Ok(()) };
        let record = OperationRecord {
            id,
            resource: machine.id,
            adapter: machine.adapter.clone(),
            verb,
            request,
            principal: ELASTIC_PRINCIPAL.to_owned(),
            notify: None,
            phase: OperationPhase::Waiting,
            calls: 0,
            sight: None,
            begun: Timestamp(0),
            ended: None,
            revision: 0,
        };
        self.parts.operations.handle.begin(record).await?;
        Ok(())
    }

    /// Logs and counts an event, and raises an alert for a failure.
    fn report(&self, pool: &str, machine: &str, event: Event, cause: &str) {
        tracing::info!(pool, machine, ?event, cause, "machine of an elastic pool changed");
        self.counters.count(pool, event);
        let (kind, what, check) = match event {
            Event::NotProvisioned => {
                ("machine_not_provisioned", "could not be provisioned", "the platform's quotas, and the image")
            }
            Event::NotJoined => (
                "machine_not_joined",
                "did not join, and is being released",
                "that the image has cloud-init and `causeway`, and that machines reach the node",
            ),
            Event::Requested | Event::Joined | Event::Released => return,
        };
        (self.parts.alert)(NewAlert {
            kind,
            subject: pool.to_owned(),
            summary: format!("machine {machine} of pool {pool} {what}: {cause}"),
            next_step: format!("Check {check}. The node keeps trying; see `causeway pool elastic {pool}`."),
            user: None,
            token: None,
            address: None,
        });
    }
}
