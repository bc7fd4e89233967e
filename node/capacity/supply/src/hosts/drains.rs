//! The deadlines of drains. One stays stored for as long as its cordon, so it survives restarts and also moves a run
//! whose offer was made before the cordon.

use super::{Hosts, Machine, unstored};
use consensus_core::negotiation::LeaseRecord;
use cpi::reason::{Reason, ReasonCode};
use jiff::Timestamp;
use node_api::hosts::{DEADLINE_S_MAX, DrainRequest};
use node_api::problem::{ApiError, FieldError};
use node_api::time::timestamp;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// By [`Scope::name`].
const DRAINS: Table<String, Drain> = Table::versioned::<1>(tables::DRAINS).skipping_damaged();
/// The deadline of a drain that waits for its runs.
const NO_DEADLINE: i64 = i64::MAX;

/// What is drained.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Scope {
    Region,
    Pool(String),
    Worker(String),
}

impl Scope {
    fn name(&self) -> String {
        match self {
            Self::Region => "the region".to_owned(),
            Self::Pool(name) => format!("pool {name}"),
            Self::Worker(name) => format!("worker {name}"),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Drain {
    scope: Scope,
    /// In Unix time.
    deadline_ms: i64,
}

/// What takes no new work.
pub(super) struct Cordons {
    has_region: bool,
    pools: Vec<String>,
}

impl Drain {
    /// The time until its deadline, if it has one.
    pub fn left_ms(&self) -> Option<u64> {
        let left_ms = self.deadline_ms.saturating_sub(timestamp().as_millisecond());
        (self.deadline_ms != NO_DEADLINE).then_some(left_ms.max(0).unsigned_abs())
    }

    /// Those of `leases` that it moves. `None` if its scope was removed, or opened by the configuration.
    pub fn runs<'a>(
        &self,
        leases: &'a [Arc<LeaseRecord>],
        cordons: &Cordons,
        machines: &[Machine],
    ) -> Option<Vec<&'a Arc<LeaseRecord>>> {
        let all = leases.iter();
        match &self.scope {
            Scope::Region => cordons.has_region.then(|| all.collect()),
            Scope::Pool(pool) => {
                cordons.pools.contains(pool).then(|| all.filter(|lease| *pool == lease.target.pool).collect())
            }
            Scope::Worker(name) => {
                let worker = machines.iter().find(|machine| machine.name == *name && machine.is_drained);
                worker.map(|worker| all.filter(|lease| worker.has(lease)).collect())
            }
        }
    }
}

/// The deadline of a request, if it has one.
pub(crate) fn deadline_of(request: &DrainRequest) -> Result<Option<Timestamp>, ApiError> {
    if request.deadline_s.is_some_and(|seconds| seconds > DEADLINE_S_MAX) {
        return Err(ApiError::field(FieldError::new(
            "deadline_s",
            format!("expected at most {DEADLINE_S_MAX} (90 days)"),
        )));
    }
    Ok(request.deadline_s.map(|seconds| timestamp() + std::time::Duration::from_secs(seconds)))
}

impl Hosts {
    /// Sets the deadline of something that is already cordoned. Durable on return.
    pub(crate) async fn set_deadline(&self, scope: Scope, deadline: Timestamp) -> Result<(), ApiError> {
        let (name, drain) = (scope.name(), Drain { scope, deadline_ms: deadline.as_millisecond() });
        DRAINS.store(&self.table.records, &name, &drain).await.map_err(unstored)
    }

    pub(crate) async fn clear_deadline(&self, scope: Scope) -> Result<(), ApiError> {
        DRAINS.remove(&self.table.records, &scope.name()).await.map_err(unstored)
    }

    /// Records that something cordoned is also drained, which moves the replicas of services. An earlier deadline stays.
    pub(crate) async fn note_drain(&self, scope: Scope) -> Result<(), ApiError> {
        let name = scope.name();
        if DRAINS.contains(&self.table.records, &name).map_err(unstored)? {
            return Ok(());
        }

        let drain = Drain { scope, deadline_ms: NO_DEADLINE };
        DRAINS.store(&self.table.records, &name, &drain).await.map_err(unstored)
    }

    /// The drains that cover `pool`, each with the ms until its deadline if it has one.
    pub fn drains_of(&self, pool: &str) -> Result<Vec<Option<u64>>, ApiError> {
        let covers = |drain: &&Drain| match &drain.scope {
            Scope::Region => true,
            Scope::Pool(name) => name == pool,
            Scope::Worker(_) => false,
        };
        Ok(self.drains()?.iter().filter(covers).map(Drain::left_ms).collect())
    }

    pub(super) fn drains(&self) -> Result<Vec<Drain>, ApiError> {
        DRAINS.rows(&self.table.records).values().collect::<Result<_, _>>().map_err(unstored)
    }

    pub(super) async fn cordons(&self) -> Result<Cordons, ApiError> {
        let cordons = self.negotiation.inspect(|machine| {
            let pools = machine.provider().capacity().specs().filter(|pool| pool.cordoned);
            Cordons {
                has_region: machine.provider().is_draining(),
                pools: pools.map(|pool| pool.name.clone()).collect(),
            }
        });
        Ok(cordons.await?)
    }

    pub(super) async fn enforce_drains(&self) -> Result<(), ApiError> {
        let drains = self.drains()?;
        if drains.is_empty() {
            return Ok(());
        }

        // Read before the cordons, so that a run which starts after an uncordon is not among them.
        let leases = self.leases().await?;
        let cordons = self.cordons().await?;
        let machines = self.machines();

        for drain in drains {
            match drain.runs(&leases, &cordons, &machines) {
                None => self.clear_deadline(drain.scope).await?,
                Some(runs) if drain.left_ms() == Some(0) => {
                    let code = match drain.scope {
                        Scope::Region => ReasonCode::RegionDraining,
                        _ => ReasonCode::PoolCordoned,
                    };
                    for lease in runs {
                        self.displace(lease, Reason::new(code, format!("{} was drained", drain.scope.name()))).await?;
                    }
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

node_storage::stored_tables!(json: DRAINS);
