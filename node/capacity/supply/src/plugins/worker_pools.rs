//! Connects the `workers` backend to the pools that name it.

use super::manager::{Plugins, lock};
use crate::workers::Workers;
use consensus_core::negotiation::ClosedServers;
use cpi::resource::{PoolSpec, ServerClass};
use node_api::problem::{ApiError, Code};
use node_api::workers::{InviteWorker, WORKERS_BACKEND, WorkerInvitation};
use node_config::{Config, Pool};
use std::sync::Arc;

/// Whether `backend` means the built-in backend of workers. A plugin of that name takes precedence.
pub(super) fn is_workers(config: &Config, backend: &str) -> bool {
    backend == WORKERS_BACKEND && config.adapters.plugin.iter().all(|plugin| plugin.name != WORKERS_BACKEND)
}

fn worker_pools(config: &Config) -> impl Iterator<Item = &Pool> {
    config.pools.iter().filter(|pool| is_workers(config, &pool.backend))
}

impl Plugins {
    pub(crate) fn workers(&self) -> &Arc<Workers> {
        &self.workers
    }

    /// The machines, disks and chips that are out of service.
    pub fn host_faults(&self) -> Vec<node_api::hosts::HostFault> {
        self.workers.hosts.faults()
    }

    pub(crate) fn is_worker_pool(&self, name: &str) -> bool {
        worker_pools(&lock(&self.config)).any(|pool| pool.name == name)
    }

    /// Issues a token with which a machine joins one of the worker pools.
    pub(crate) fn invite_worker(&self, request: InviteWorker) -> Result<WorkerInvitation, ApiError> {
        if !self.is_worker_pool(&request.pool) {
            let detail = format!("there is no pool {:?} with the backend `{WORKERS_BACKEND}`", request.pool);
            let hint = format!("Add one with `causeway pool add NAME --backend {WORKERS_BACKEND}`.");
            return Err(ApiError::new(Code::Conflict, detail).hint(hint));
        }
        self.workers.invite(request)
    }

    /// Reports a changed worker to the negotiator now, instead of at the next poll.
    pub(crate) async fn announce_workers(&self) -> Result<(), ApiError> {
        let Some(negotiation) = self.workers.negotiation() else { return Ok(()) };
        Ok(self.send_pools(negotiation).await?)
    }

    /// Lists the backend if `config` has a pool for it.
    pub(super) fn list_workers(&self, config: &Config) {
        if worker_pools(config).next().is_some() && self.backends.get(WORKERS_BACKEND).is_none() {
            self.backends.insert(WORKERS_BACKEND, self.workers().clone());
        }
    }

    /// Takes the current classes of the worker pools, and returns the servers in them that accept no work.
    pub(super) fn refresh_worker_pools(&self, config: &Config) -> ClosedServers {
        let pools: Vec<_> = worker_pools(config).map(|pool| (pool, self.workers.classes(&pool.name))).collect();
        let (mut seen, mut closed) = (lock(&self.seen), ClosedServers::new());
        seen.worker_slots.clear();
        for (pool, classes) in pools {
            let slots = classes.iter().map(|class| ServerClass { servers: class.slots, ..class.enrolled.clone() });
            seen.worker_slots.insert(pool.name.clone(), slots.collect());
            let mut limits = adapter_contract::limits::PoolLimits::default();
            classes.iter().for_each(|class| limits.refuse_unshareable(&class.enrolled));
            seen.limits.entry(WORKERS_BACKEND.to_owned()).or_default().insert(pool.name.clone(), limits);
            let enrolled = classes.iter().map(|class| class.enrolled.clone()).collect();
            let reported = PoolSpec { classes: enrolled, ..pool.spec() };
            seen.take(WORKERS_BACKEND, std::slice::from_ref(&pool.name), vec![reported], None, false);
            closed.extend(classes.into_iter().map(|class| ((pool.name.clone(), class.enrolled.name), class.closed)));
        }
        closed
    }
}
