//! Elastic pools: pools of workers that provision machines when tasks wait, and release them when they are idle.
//!
//! The negotiator sees such a pool at its maximum size, with the missing servers closed, and counts the machines that
//! the tasks in its calendar need. Machines are made and deleted by the durable operations on machines.
//!
//! `controller` decides, `driver` observes and acts, `offline` handles lost machines, `state` is what is stored,
//! `settings` checks changes, `boot` writes the script with which a machine joins, `dependants` declares what the
//! machines need, and `view` shows it all. This file is the service that the routes call.

mod boot;
mod controller;
mod dependants;
mod driver;
mod offline;
mod settings;
mod state;
mod view;

use crate::hosts::unstored;
use crate::operations::service::OperationService;
use crate::plugins::Plugins;
use crate::workers::{Hardware, Vacancies, Workers};
use adapter_contract::sync::lock;
use consensus_base::shared::Shared;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::ContentDigest;
use node_api::alerts::NewAlert;
use node_api::elastic::{ChangeElastic, ElasticPool};
use node_api::problem::{ApiError, Code};
use node_api::workers::WORKERS_BACKEND;
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::metrics::Metrics;
use state::{POOLS, Phase, Pool};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// What the service depends on.
pub struct ElasticParts {
    /// Holds the pools' state.
    pub records: Records,
    /// Makes and deletes machines.
    pub operations: Arc<OperationService>,
    /// Knows the tasks that wait.
    pub negotiation: NegotiationHandle,
    /// Raises an alert.
    pub alert: Box<dyn Fn(NewAlert) + Send + Sync>,
}

/// This region's elastic pools.
pub struct Elastic {
    parts: Shared<ElasticParts>,
    /// The stored rows. A round and a change each hold the lock throughout.
    pools: tokio::sync::Mutex<BTreeMap<String, Pool>>,
    views: Mutex<BTreeMap<String, ElasticPool>>,
    counters: view::Counters,
    /// Wakes the driver, which sleeps while there is no pool.
    changed: tokio::sync::Notify,
}

/// Tells the workers of the stored pools, so that the negotiator starts with their classes.
pub(crate) fn restore(records: &Records, workers: &Workers) -> Result<(), StoreError> {
    for row in POOLS.rows(records) {
        let (name, pool) = row?;
        workers.set_vacancies(&name, Some(vacancies(&pool)));
    }
    Ok(())
}

/// Keeps all pools from starting machines, after a restore without the escrow. Call it before [`Elastic::open`]. Blocking.
pub fn hold_all(records: &Records) -> Result<(), StoreError> {
    let mut batch = RecordBatch::default();
    for row in POOLS.rows(records) {
        let (name, pool) = row?;
        POOLS.put(&mut batch, &name, &Pool { is_held: true, ..pool });
    }
    records.commit_blocking(batch)
}

fn vacancies(pool: &Pool) -> Vacancies {
    let secret = |phase: Phase| match phase {
        Phase::Booting { secret } => Some(ContentDigest::of(&secret)),
        _ => None,
    };
    Vacancies {
        hardware: Hardware { capacity: pool.template.worker_size(), chip: pool.template.chip.clone() },
        max: if pool.is_ending { 0 } else { pool.max },
        abilities: pool.abilities,
        machines: pool.machines.iter().map(|(name, machine)| (name.clone(), secret(machine.phase))).collect(),
    }
}

fn not_elastic(pool: &str) -> ApiError {
    let hint = "Make it one with `causeway pool elastic NAME --from POOL --max N`.";
    ApiError::not_found(format!("elastic pool {pool:?}")).hint(hint)
}

impl Elastic {
    /// Loads the pools. [`Self::run`] then drives them.
    pub fn open(parts: ElasticParts, metrics: &Metrics) -> Result<Arc<Self>, StoreError> {
        let pools: BTreeMap<String, Pool> = POOLS.rows(&parts.records).collect::<Result<_, _>>()?;
        let views = pools.iter().map(|(name, pool)| (name.clone(), view::of(name, pool, &Default::default())));
        let views = Mutex::new(views.collect());
        let elastic = Arc::new(Self {
            parts: Shared::new(parts),
            pools: tokio::sync::Mutex::new(pools),
            views,
            counters: Default::default(),
            changed: Default::default(),
        });
        view::register(metrics, &elastic);
        Ok(elastic)
    }

    fn plugins(&self) -> &Plugins {
        &self.parts.operations.plugins
    }

    pub(crate) fn list(&self) -> Vec<ElasticPool> {
        lock(&self.views).values().cloned().collect()
    }

    pub(crate) fn get(&self, name: &str) -> Result<ElasticPool, ApiError> {
        lock(&self.views).get(name).cloned().ok_or_else(|| not_elastic(name))
    }

    /// Makes a pool of workers elastic, or changes its settings. Durable on return.
    pub(crate) async fn change(&self, name: &str, change: ChangeElastic) -> Result<ElasticPool, ApiError> {
        let (mut pools, workers) = (self.pools.lock().await, self.plugins().workers());
        // Fails if the node does not listen for workers.
        workers.token(None, [0; 32])?;
        let pool = settings::changed(pools.get(name), &change, workers.room_for(name), self.plugins())?;
        // Checked last, so that a client adds the pool only for settings that are valid.
        if !self.plugins().is_worker_pool(name) {
            let detail = format!("there is no pool {name:?} with the backend `{WORKERS_BACKEND}`");
            let hint = format!("Add one with `causeway pool add NAME --backend {WORKERS_BACKEND}`.");
            return Err(ApiError::new(Code::NotFound, detail).hint(hint));
        }
        self.replace(&mut pools, name, pool).await
    }

    /// Starts no more machines, and releases each of the pool's once it is unused. Durable on return.
    pub(crate) async fn end(&self, name: &str) -> Result<ElasticPool, ApiError> {
        let mut pools = self.pools.lock().await;
        let pool = Pool { is_ending: true, ..pools.get(name).cloned().ok_or_else(|| not_elastic(name))? };
        self.replace(&mut pools, name, pool).await
    }

    async fn replace(
        &self,
        pools: &mut BTreeMap<String, Pool>,
        name: &str,
        pool: Pool,
    ) -> Result<ElasticPool, ApiError> {
        self.store(name, Some(&pool)).await.map_err(unstored)?;
        let mut view = view::of(name, &pool, &Default::default());
        pools.insert(name.to_owned(), pool);
        self.changed.notify_one();
        if let Ok(before) = self.get(name) {
            (view.machines, view.waiting_tasks) = (before.machines, before.waiting_tasks);
        }
        lock(&self.views).insert(name.to_owned(), view.clone());
        self.plugins().announce_workers().await?;
        Ok(view)
    }

    /// Writes or deletes a pool's row, and only then lets its new machines join.
    async fn store(&self, name: &str, pool: Option<&Pool>) -> Result<(), StoreError> {
        POOLS.write(&self.parts.records, name, pool).await?;
        self.plugins().workers().set_vacancies(name, pool.map(vacancies));
        Ok(())
    }
}
