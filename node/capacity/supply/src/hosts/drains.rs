//! The deadlines of drains. One stays stored for as long as its cordon, so it survives restarts and also moves a run
//! whose offer was made before the cordon.

use super::{Hosts, unstored};
use cpi::reason::{Reason, ReasonCode};
use jiff::Timestamp;
use node_api::hosts::{DEADLINE_S_MAX, DrainRequest};
use node_api::problem::{ApiError, FieldError};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

/// By [`Scope::name`].
const DRAINS: Table<String, Drain> = Table::versioned::<1>(tables::DRAINS).skipping_damaged();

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
struct Drain {
    scope: Scope,
    /// In Unix time.
    deadline_ms: i64,
}

/// The deadline of a request, if it has one.
pub(crate) fn deadline_of(request: &DrainRequest) -> Result<Option<Timestamp>, ApiError> {
    if request.deadline_s.is_some_and(|seconds| seconds > DEADLINE_S_MAX) {
        return Err(ApiError::field(FieldError::new(
            "deadline_s",
            format!("expected at most {DEADLINE_S_MAX} (90 days)"),
        )));
    }
    Ok(request.deadline_s.map(|seconds| Timestamp::now() + std::time::Duration::from_secs(seconds)))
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

    pub(super) async fn enforce_drains(&self) -> Result<(), ApiError> {
        let drains: Vec<Drain> =
            DRAINS.rows(&self.table.records).values().collect::<Result<_, _>>().map_err(unstored)?;
        if drains.is_empty() {
            return Ok(());
        }
        // Read before the cordons, so that a run which starts after an uncordon is not among them.
        let leases = self.leases().await?;
        let cordons = self.negotiation.inspect(|machine| {
            let pools = machine.provider().capacity().specs().filter(|pool| pool.cordoned);
            (machine.provider().is_draining(), pools.map(|pool| pool.name.clone()).collect::<Vec<_>>())
        });
        let ((is_draining, cordoned), machines) = (cordons.await?, self.machines());
        for Drain { scope, deadline_ms } in drains {
            let all = leases.iter();
            let runs: Option<Vec<_>> = match &scope {
                Scope::Region => is_draining.then(|| all.collect()),
                Scope::Pool(pool) => {
                    cordoned.contains(pool).then(|| all.filter(|lease| *pool == lease.target.pool).collect())
                }
                Scope::Worker(name) => {
                    let worker = machines.iter().find(|machine| machine.name == *name && machine.is_drained);
                    worker.map(|worker| all.filter(|lease| worker.has(lease)).collect())
                }
            };
            match runs {
                // It was removed, or opened by the configuration.
                None => self.clear_deadline(scope).await?,
                Some(runs) if deadline_ms <= Timestamp::now().as_millisecond() => {
                    let code = if matches!(scope, Scope::Region) {
                        ReasonCode::RegionDraining
                    } else {
                        ReasonCode::PoolCordoned
                    };
                    for lease in runs {
                        self.displace(lease, Reason::new(code, format!("{} was drained", scope.name()))).await?;
                    }
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}
