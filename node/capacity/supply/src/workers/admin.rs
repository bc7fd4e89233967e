//! Lists, drains and removes workers.

use super::roster::Record;
use super::{Worker, Workers, key_of};
use crate::hosts::unstored;
use adapter_contract::sync::lock;
use adapter_host::enrolment::worker_plugin;
use consensus_core::negotiation::LeasePhase;
use node_api::hosts::{HostPart, HostState};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::workers::{WorkerNetwork, WorkerState, WorkerView};
use node_tasks::negotiation::ProviderRun;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::net::IpAddr;

impl Workers {
    pub(super) fn named(&self, name: &str) -> Result<Worker, ApiError> {
        self.get(name).ok_or_else(|| ApiError::not_found(format!("worker {name:?}")))
    }

    /// The leases whose runs have not ended.
    async fn active_leases(&self) -> Result<Vec<ProviderRun>, ApiError> {
        let mut leases = self.leases().await.map_err(|error| ApiError::new(Code::Busy, error.reason.detail))?;
        leases.retain(|lease| lease.phase != LeasePhase::Ended);
        Ok(leases)
    }

    pub(crate) fn pools_by_worker(&self) -> BTreeMap<String, String> {
        self.all().into_iter().map(|worker| (worker.record.name, worker.record.pool)).collect()
    }

    /// All workers, by name.
    pub(crate) async fn views(&self) -> Result<Vec<WorkerView>, ApiError> {
        let mut by_server = BTreeMap::<u32, Vec<ProviderRun>>::new();
        for lease in self.active_leases().await? {
            by_server.entry(lease.server).or_default().push(lease);
        }
        let view = |worker: &Worker| {
            let leases = worker.record.slot.as_ref().and_then(|slot| by_server.get(&slot.server));
            self.view_of(worker, leases.map(Vec::as_slice).unwrap_or_default())
        };
        Ok(self.all().iter().map(view).collect())
    }

    pub(crate) async fn view(&self, name: &str) -> Result<WorkerView, ApiError> {
        Ok(self.view_of(&self.named(name)?, &self.active_leases().await?))
    }

    fn view_of(&self, worker: &Worker, leases: &[ProviderRun]) -> WorkerView {
        let (record, runs) = (&worker.record, worker.leases(leases).count() as u32);
        let plugin = self.host.show(&worker_plugin(&record.name)).ok();
        let process = plugin.as_ref().and_then(|plugin| plugin.instances.first());
        let state = match process {
            None => WorkerState::Offline,
            Some(_) if record.is_drained && runs > 0 => WorkerState::Draining,
            Some(_) if record.is_drained => WorkerState::Drained,
            Some(_) if worker.is_open(&self.hosts) => WorkerState::Ready,
            Some(_) => WorkerState::NotReady,
        };
        let mut faults = self.hosts.faults_of(&record.name);
        faults.retain(|fault| {
            !matches!((fault.part, fault.state), (HostPart::Machine, HostState::Offline | HostState::Unavailable))
        });
        let mut notes: Vec<_> = faults.iter().map(ToString::to_string).collect();
        match process {
            Some(process) => notes.extend(worker.problem.iter().chain(&process.notes).cloned()),
            None => notes.extend(plugin.iter().filter_map(|plugin| plugin.reason.clone())),
        }
        let slot = record.slot.as_ref();
        WorkerView {
            name: record.name.clone(),
            pool: record.pool.clone(),
            state,
            drained: record.is_drained,
            class: slot.map(|slot| slot.class.clone()),
            server: slot.map(|slot| slot.server),
            capacity: slot.map(|slot| slot.hardware.capacity.into()),
            chip_model: slot.and_then(|slot| slot.hardware.chip.as_ref()).map(|chip| chip.model.clone()),
            runs_images: record.runs_images,
            runs,
            // The address is the last word of the place.
            address: process.and_then(|process| process.place.rsplit(' ').next()).map(str::to_owned),
            version: process.map(|process| process.version.clone()),
            joined_at: record.joined_at.clone(),
            notes,
            domain: record.domain.clone(),
            rank_address: record.rank_address.map(|address| address.to_string()),
        }
    }

    /// Durable on return.
    pub(crate) async fn set_network(&self, name: &str, network: WorkerNetwork) -> Result<(), ApiError> {
        let invalid = |field: &str, expected: &str| ApiError::field(FieldError::new(field, expected));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if network.domain.as_ref().is_some_and(|it| !(1..=63).contains(&it.len()) || !it.chars().all(is_plain)) {
            return Err(invalid("domain", "expected 1 to 63 letters, digits, `.`, `_` and `-`"));
        }
        let parse = |text: &str| text.parse::<IpAddr>().ok().filter(|it| !it.is_unspecified() && !it.is_multicast());
        let rank_address = network.rank_address.as_deref().map(parse);
        if rank_address == Some(None) {
            return Err(invalid("rank_address", "expected an IP address of the machine, without a port"));
        }
        let _one = self.writing.lock().await;
        let record =
            Record { domain: network.domain, rank_address: rank_address.flatten(), ..self.named(name)?.record };
        self.store(record).await.map_err(unstored)
    }

    /// Stops or allows new work on a worker. Durable on return.
    pub(crate) async fn set_drained(&self, name: &str, is_drained: bool) -> Result<(), ApiError> {
        let _one = self.writing.lock().await;
        self.store(Record { is_drained, ..self.named(name)?.record }).await.map_err(unstored)
    }

    /// Revokes a worker's certificate and frees its name and its slot. With `force`, its runs are given up.
    pub(crate) async fn expel(&self, name: &str, force: bool) -> Result<(), ApiError> {
        let _one = self.writing.lock().await;
        let (worker, leases) = (self.named(name)?, self.active_leases().await?);
        let runs: Vec<_> = worker.leases(&leases).map(key_of).collect();
        if !runs.is_empty() && !force {
            let hint = format!("Run `causeway worker drain {name}` first, or give up the runs with --force.");
            return Err(ApiError::new(Code::Conflict, format!("worker {name} has {} runs", runs.len())).hint(hint));
        }
        self.hosts.remove(name).await.map_err(unstored)?;
        let plugin = worker_plugin(name);
        super::WORKERS.remove(self.rows.records(), name).await.map_err(unstored)?;
        lock(&self.workers).remove(name);
        let _ = self.host.remove_worker(name, &runs).await;
        // A row that stays is removed when the name is enrolled again.
        let _ = self.remove_lineage(name).await;
        tracing::info!(worker = name, "worker removed");
        let Some(authority) = self.host.authority() else { return Ok(()) };
        let revoked = spawn_blocking(move || authority.revoke(&plugin)).await.map_err(unstored)?;
        revoked.map(drop).map_err(unstored)
    }
}
