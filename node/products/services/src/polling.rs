//! What the controllers learn only by asking: whether replicas pass their probes, and whether they must leave their machines.

use crate::service::{Key, Services};
use cpi::ids::{MemberId, TaskId};
use futures::future::join_all;
use node_api::services::ServiceSpec;
use node_api::time::now_ms;
use node_gateway::table::ReplicaAddress;
use node_telemetry::spawn::spawn_task;
use std::collections::{BTreeMap, BTreeSet};

impl Services {
    /// Starts the probes that are due. None waits for another, because a busy replica may take long.
    pub(crate) async fn probe_round(self) {
        for (key, entry) in self.all.lock().await.iter_mut() {
            for number in entry.controller.due_probes(now_ms()) {
                let Some(address) = entry.address(number) else { continue };
                if !entry.probing.insert(address.task) {
                    continue;
                }

                let state = entry.controller.state();
                let spec = state.versions[&state.replicas[&number].version].spec.clone();
                spawn_task(self.clone().probe(key.clone(), number, address, spec));
            }
        }
    }

    async fn probe(self, key: Key, number: u32, address: ReplicaAddress, spec: ServiceSpec) {
        let task = address.task;
        let outcome = self.gateway.probe_as(address, &spec).await;
        if outcome.is_ok() && !spec.host_network {
            self.learn_network(&key, number, task).await;
        }

        let mut all = self.all.lock().await;
        let Some(entry) = all.get_mut(&key) else { return };
        entry.probing.remove(&task);

        let controller = &mut entry.controller;
        if controller.state().replicas.get(&number).is_none_or(|replica| replica.task != Some(task)) {
            return;
        }

        // Whether a busy replica has stalled is judged by its requests.
        let outcome = match outcome {
            Err(error) if !(error.is_late && controller.is_busy(number)) => Err(error.cause),
            _ => Ok(()),
        };
        let becomes_ready = outcome.is_ok() && !controller.state().replicas[&number].was_ready;
        controller.probed(now_ms(), number, outcome);
        let acknowledges = controller.acknowledges(now_ms(), number);

        // Whoever sees it ready must find its models at the gateway.
        if becomes_ready {
            self.publish(&key, entry, now_ms());
        }
        drop(all);

        if !acknowledges || self.tasks.try_acknowledge_work(task).await {
            return;
        }
        if let Some(entry) = self.all.lock().await.get_mut(&key) {
            entry.controller.acknowledgement_failed(number);
        }
    }

    /// Asks a replica for its network, unless that is known. Whoever sees it ready then also sees a warning.
    async fn learn_network(&self, key: &Key, number: u32, task: TaskId) {
        if self.all.lock().await.get(key).is_none_or(|entry| entry.networks.contains_key(&number)) {
            return;
        }
        let Some(network) = self.gateway.network_of(task).await else { return };

        let mut all = self.all.lock().await;
        let Some(entry) = all.get_mut(key) else { return };
        let replicas = &entry.controller.state().replicas;
        entry.networks.retain(|known, _| replicas.contains_key(known));
        if replicas.get(&number).is_some_and(|replica| replica.task == Some(task)) {
            entry.networks.insert(number, network);
        }
    }

    /// Asks each region that has replicas which of them must leave.
    pub(crate) async fn departure_round(self) {
        let mut by_provider = BTreeMap::<MemberId, BTreeSet<TaskId>>::new();
        for entry in self.all.lock().await.values() {
            for task in entry.controller.state().replicas.values().filter_map(|replica| replica.task) {
                if let Some(provider) = self.tasks.provider_of(task) {
                    by_provider.entry(provider).or_default().insert(task);
                }
            }
        }

        let mut calls = Vec::new();
        for (provider, tasks) in by_provider {
            calls.push(self.ask_provider(provider, tasks));
        }
        join_all(calls).await;
    }

    /// A region that does not respond keeps the notices that it has given.
    async fn ask_provider(&self, provider: MemberId, tasks: BTreeSet<TaskId>) {
        let Ok(departures) = self.tasks.departures(provider, &tasks).await else { return };

        for entry in self.all.lock().await.values_mut() {
            let replicas = entry.controller.state().replicas.iter();
            let placed = replicas.filter_map(|(number, replica)| Some((*number, replica.task?)));
            let asked: Vec<(u32, TaskId)> = placed.filter(|(_, task)| tasks.contains(task)).collect();

            for (number, task) in asked {
                let departure = departures.iter().find(|departure| departure.task == task);
                entry.controller.note_departure(now_ms(), number, departure);
            }
        }
    }
}
