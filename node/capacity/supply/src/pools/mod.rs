//! The pool service: lists local and remote pools, shows local runs, and handles cordon, uncordon, drain and price or
//! carbon signals.

mod facts;
mod guests;
mod prices;
pub mod watch;

pub use facts::{PoolFacts, RegionFacts};
pub use prices::{how_to_price, is_given_away, price_warnings};

use crate::plugins::Plugins;
use consensus_core::negotiation::{Input, LeasePhase, Signal};
use cpi::ids::MemberId;
use cpi::resource::{ChipKind, ComputeClass, Firmness};
use node_api::pools::{AccessMode, ClassView, InventoryView, PoolSignal, PoolView, RunView};
use node_api::problem::{ApiError, Code, FieldError};
use node_membership::known::KnownMembers;
use node_tasks::negotiation::{HandleError, NegotiationHandle, PoolState};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Maximum price in a signal, in millionths of the currency unit.
pub(crate) const PRICE_MICRO_MAX: u64 = 1_000_000_000_000_000;

/// Why a pool operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PoolError {
    /// This region has no pool with that name.
    #[error("this region has no pool {pool}; the pools are {}", first_names(known))]
    NotFound {
        /// The requested name.
        pool: String,
        /// Names of this region's pools.
        known: Vec<String>,
    },
    /// A price is implausibly high.
    #[error("expected at most {PRICE_MICRO_MAX} millionths")]
    Price {
        /// The field with that price.
        field: &'static str,
    },
    /// The negotiation driver is busy or has stopped.
    #[error(transparent)]
    Driver(#[from] HandleError),
}

fn first_names(names: &[String]) -> String {
    let (first, rest) = names.split_at(names.len().min(20));
    if rest.is_empty() { first.join(", ") } else { format!("{} and {} more", first.join(", "), rest.len()) }
}

/// Lists and manages pools on top of the negotiation driver.
#[derive(Clone)]
pub struct PoolService {
    me: MemberId,
    pub(crate) negotiation: NegotiationHandle,
    members: KnownMembers,
    plugins: Option<Arc<Plugins>>,
    /// The facts in other regions' catalogues.
    listed: Arc<Mutex<BTreeMap<MemberId, Arc<RegionFacts>>>>,
    /// What other regions last sent in a supply notice, which holds only their first pools.
    facts: Arc<Mutex<BTreeMap<MemberId, Arc<RegionFacts>>>>,
}

impl PoolService {
    /// Creates the service for member `me`.
    pub fn new(me: MemberId, negotiation: NegotiationHandle, members: KnownMembers) -> Self {
        Self { me, negotiation, members, plugins: None, listed: Arc::default(), facts: Arc::default() }
    }

    /// Lists all known pools, or only this region's.
    ///
    /// # Errors
    /// [`PoolError::Driver`].
    pub async fn list(&self, own_only: bool) -> Result<Vec<PoolView>, PoolError> {
        let pools = if own_only { self.negotiation.own_pools().await? } else { self.negotiation.pools().await? };
        let facts = self.facts();
        let access_mode = |pool: &PoolState| Some(facts.get(&pool.member)?.get(pool.digest.name.as_str())?.access_mode);
        Ok(pools.iter().map(|p| self.view(p, access_mode(p))).collect())
    }

    /// Returns a local pool and its runs.
    pub async fn inventory(&self, pool: &str) -> Result<InventoryView, PoolError> {
        let view = self.own(pool).await?;
        let runs = self.negotiation.runs().await?;
        let runs = runs.into_iter().filter(|run| run.pool == pool).map(|run| RunView {
            task: run.attempt.task.to_string(),
            fence: run.attempt.fence.to_string(),
            origin: self.members.region(run.origin),
            phase: phase_name(run.phase).to_owned(),
            class: run.class,
            server: run.server,
            quantity: run.quantity.into(),
        });
        Ok(InventoryView { pool: view, runs: runs.collect() })
    }

    /// Why the hard budgets of `project` allow no further machine or reservation, in `pool` if that is known.
    pub(crate) async fn budget_refusal(
        &self,
        project: String,
        pool: Option<String>,
    ) -> Result<Option<cpi::reason::Reason>, HandleError> {
        let refusal = self.negotiation.inspect(move |machine| {
            let spec = machine.provider().capacity().specs().find(|spec| Some(&spec.name) == pool.as_ref());
            let currency = spec.map_or("", |spec| &spec.price.currency);
            machine.budget_refusal(&project, currency, u64::from(!currency.is_empty()))
        });
        refusal.await
    }

    pub(crate) async fn own(&self, pool: &str) -> Result<PoolView, PoolError> {
        let pools = self.list(true).await?;
        let known = || pools.iter().map(|p| p.name.clone()).collect();
        let found = pools.iter().find(|p| p.name == pool).cloned();
        found.ok_or_else(|| PoolError::NotFound { pool: pool.to_owned(), known: known() })
    }

    /// Cordons or uncordons a local pool. The setting survives restarts.
    pub async fn cordon(&self, pool: &str, cordoned: bool) -> Result<PoolView, PoolError> {
        self.own(pool).await?;
        self.negotiation.cordon(pool, cordoned).await?;
        self.own(pool).await
    }

    /// Overrides a pool's carbon intensity or prices until the next signal or restart. Peers learn of it with the next
    /// capacity digest. Existing runs and offers keep their price.
    pub async fn signal(&self, pool: &str, signal: PoolSignal) -> Result<PoolView, PoolError> {
        let PoolSignal { carbon_g_per_kwh, cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro } = signal;
        for (field, price) in [
            ("cpu_core_hour_micro", cpu_core_hour_micro),
            ("memory_gib_hour_micro", memory_gib_hour_micro),
            ("chip_hour_micro", chip_hour_micro),
        ] {
            if price.is_some_and(|price| price > PRICE_MICRO_MAX) {
                return Err(PoolError::Price { field });
            }
        }
        self.own(pool).await?;
        let signal = Signal { carbon_g_per_kwh, cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro };
        self.negotiation.feed(Input::Signal { pool: pool.to_owned(), signal }).await?;
        self.own(pool).await
    }

    /// Starts or stops draining the region: it accepts no new work, and existing runs finish. The setting survives
    /// restarts.
    ///
    /// # Errors
    /// [`PoolError::Driver`].
    pub async fn drain_region(&self, draining: bool) -> Result<Vec<PoolView>, PoolError> {
        self.negotiation.drain(draining).await?;
        self.list(true).await
    }

    fn view(&self, pool: &PoolState, access_mode: Option<AccessMode>) -> PoolView {
        let digest = &pool.digest;
        PoolView {
            region: self.members.region(pool.member),
            member: pool.member.to_string(),
            name: digest.name.to_string(),
            backend: pool.backend.clone(),
            access_mode,
            class: match digest.class {
                ComputeClass::General => "GC",
                ComputeClass::Intelligent => "IC",
                ComputeClass::Super => "SC",
                ComputeClass::Edge => "EC",
                ComputeClass::Hybrid => "HC",
            }
            .to_owned(),
            firmness: match digest.firmness {
                Firmness::Held => "held",
                Firmness::Reserved => "reserved",
                Firmness::Estimate => "estimate",
            }
            .to_owned(),
            cordoned: digest.cordoned,
            draining: pool.draining,
            disk_full: digest.is_disk_full,
            down: digest.down,
            down_reason: pool.down_reason.clone(),
            currency: digest.price.currency.clone(),
            cpu_core_hour_micro: digest.price.cpu_core_hour_micro,
            memory_gib_hour_micro: digest.price.memory_gib_hour_micro,
            chip_hour_micro: digest.price.chip_hour_micro,
            carbon_g_per_kwh: digest.carbon_g_per_kwh,
            ready_in_s: digest.ready_in_ms.map(|ms| ms / 1000),
            runs: pool.runs,
            identifiers: digest.identifiers.iter().map(ToString::to_string).collect(),
            classes: digest
                .classes
                .iter()
                .map(|class| ClassView {
                    name: class.name.to_string(),
                    chip_model: class.chip.as_ref().map(|c| c.model.clone()),
                    chip_kind: class.chip.as_ref().map(|c| kind(c.kind).to_owned()),
                    servers: class.servers,
                    per_server: class.per_server.into(),
                    total: class.total().into(),
                    free: class.free.into(),
                    largest_fit: class.largest_fit.into(),
                })
                .collect(),
            age_ms: pool.age_ms,
            stale: pool.stale,
        }
    }
}

fn phase_name(phase: LeasePhase) -> &'static str {
    match phase {
        LeasePhase::Accepted => "accepted",
        LeasePhase::Bound => "bound",
        LeasePhase::Started => "started",
        LeasePhase::Ended => "ended",
    }
}

fn kind(kind: ChipKind) -> &'static str {
    match kind {
        ChipKind::Cpu => "CPU",
        ChipKind::Gpu => "GPU",
        ChipKind::Npu => "NPU",
        ChipKind::Tpu => "TPU",
        ChipKind::Dcu => "DCU",
        ChipKind::Dpu => "DPU",
        ChipKind::Fpg => "FPG",
        ChipKind::Asc => "ASC",
        ChipKind::Qpu => "QPU",
    }
}

impl From<PoolError> for ApiError {
    fn from(error: PoolError) -> Self {
        match error {
            PoolError::NotFound { .. } => Self::new(Code::NotFound, error.to_string()),
            PoolError::Price { field } => Self::field(FieldError::new(field, error.to_string())),
            PoolError::Driver(error) => error.into(),
        }
    }
}
