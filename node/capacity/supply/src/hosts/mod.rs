//! Hosts: the workers, and the node's own machine if it has `local` pools. Takes their faulty parts out of service, and
//! moves runs for a drain or a shutdown.
//!
//! - `host` derives one host's faults from its reports, and `table` holds and stores all hosts.
//! - `driver` polls the reports and acts on them.
//! - `review` examines the host of a run that ended, and `streaks` counts its failures.
//! - `check` has it run its operator's own check.
//! - `drains` keeps the deadlines of drains, which apply to every backend, and `departures` warns origins of them.
//! - `chips` names single chips, and `history` stores their faults and runs.
//! - `admin` lists, excludes and returns; `metrics` counts.

mod admin;
mod check;
mod chips;
mod departures;
mod drains;
mod driver;
mod history;
mod host;
mod metrics;
mod review;
mod streaks;
mod table;

pub use chips::{HostChip, HostPlace, chip_uid, host_address};
pub(crate) use drains::{Scope, deadline_of};
pub use history::RunChips;
pub(crate) use table::HostTable;

use crate::plugins::Plugins;
use adapter_contract::contract::{Adapter, RunKey};
use consensus_core::negotiation::{Attempt, HostInput, LeaseRecord, WithheldChips};
use cpi::reason::{Reason, ReasonCode};
use node_api::hosts::{HostFault, HostState, NODE_HOST};
use node_api::problem::{ApiError, Code};
use node_tasks::negotiation::{HandleError, NegotiationHandle};
use node_telemetry::background;
use node_telemetry::metrics::Metrics;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const LOCAL: &str = "local";
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);

/// The service behind `/v1/hosts` and the deadlines of drains.
pub struct Hosts {
    plugins: Arc<Plugins>,
    table: Arc<HostTable>,
    negotiation: NegotiationHandle,
    streaks: Mutex<streaks::Streaks>,
    /// What the negotiator was last sent.
    withheld: tokio::sync::Mutex<(WithheldChips, BTreeMap<Attempt, u32>)>,
}

/// A host's connection and its place in the pools, at one moment.
pub(crate) struct Machine {
    pub name: String,
    pub adapter: Arc<dyn Adapter>,
    pub pools: Vec<String>,
    /// A worker's class and number. The node's machine is every server of its pools.
    pub server: Option<(String, u32)>,
    pub offline_for: Option<Duration>,
    /// Why a connected worker is not ready.
    pub problem: Option<String>,
    pub is_drained: bool,
}

impl Machine {
    fn has(&self, lease: &LeaseRecord) -> bool {
        self.server
            .as_ref()
            .is_none_or(|(class, server)| *class == lease.target.class && lease.servers().any(|it| it == *server))
            && self.pools.iter().any(|pool| *pool == lease.target.pool)
    }
}

fn key_of(lease: &LeaseRecord) -> RunKey {
    RunKey { task: lease.attempt.task, fence: lease.attempt.fence }
}

/// The reason with which a run ends because of `fault`.
fn reason_of(fault: &HostFault) -> Reason {
    let is_planned = matches!(fault.state, HostState::ShuttingDown | HostState::Excluded);
    Reason::new(if is_planned { ReasonCode::PoolCordoned } else { ReasonCode::RunLost }, fault.to_string())
}

pub(crate) fn unstored(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::DiskFull, format!("failed to store the change: {error}"))
}

impl Hosts {
    /// Watches the hosts and the drains until `stop` is cancelled.
    pub fn start(
        plugins: Arc<Plugins>,
        negotiation: NegotiationHandle,
        metrics: &Metrics,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let table = Arc::clone(&plugins.workers().hosts);
        let hosts =
            Arc::new(Self { plugins, table, negotiation, streaks: Mutex::default(), withheld: Default::default() });
        let weak = Arc::downgrade(&hosts);
        metrics::register(metrics, weak.clone());
        hosts.plugins.backends().send_verdicts_to(review::verdict_sink(hosts.negotiation.clone()));
        hosts.plugins.backends().check_room_with(review::room_check(hosts.negotiation.clone()));
        hosts.plugins.backends().review_with(Arc::new(move |ending| {
            let hosts = weak.upgrade();
            Box::pin(async move {
                if let Some(hosts) = hosts
                    && let Err(error) = hosts.review(ending).await
                {
                    tracing::warn!(error = error.detail, "failed to examine the machine of an ended run");
                }
            })
        }));
        let records = hosts.table.records.clone();
        background::every("run_chips_sweep", SWEEP_INTERVAL, stop, records, |records| async move {
            history::sweep(&records).await
        });
        background::spawn("hosts", stop.clone().run_until_cancelled_owned(driver::run(Arc::clone(&hosts))));
        hosts
    }

    fn machines(&self) -> Vec<Machine> {
        let backends = self.plugins.backends();
        let own = backends.get(LOCAL).map(|adapter| Machine {
            name: NODE_HOST.to_owned(),
            adapter,
            pools: backends.pools_of(LOCAL),
            server: None,
            offline_for: None,
            problem: None,
            is_drained: false,
        });
        own.into_iter().chain(self.plugins.workers().machines()).collect()
    }

    async fn leases(&self) -> Result<Vec<Arc<LeaseRecord>>, HandleError> {
        self.negotiation
            .inspect(|machine| machine.provider().leases().map(|lease| Arc::clone(&lease.record)).collect())
            .await
    }

    async fn send(&self, input: HostInput) -> Result<(), HandleError> {
        self.negotiation.update(move |machine, now| machine.handle_host(now, input)).await
    }

    /// Stops a run so that its task is placed again, unless it has ended or is being stopped.
    async fn displace(&self, lease: &LeaseRecord, reason: Reason) -> Result<(), HandleError> {
        if lease.outcome.is_some() {
            return Ok(());
        }
        let Attempt { task, fence } = lease.attempt;
        tracing::info!(task_id = %task, %fence, why = reason.detail, "moving a run");
        self.send(HostInput::Displace(lease.attempt, reason)).await
    }

    /// Reports closed hosts and faulty chips to the negotiator. Call it before moving a run, which must not come back.
    async fn announce(&self) -> Result<(), ApiError> {
        let mut sent = self.withheld.lock().await;
        let withheld = self.withheld_chips();
        if withheld != sent.0 {
            self.send(HostInput::Withhold(withheld.clone())).await?;
            sent.0 = withheld;
        }
        let mut in_use = BTreeMap::new();
        self.table.for_each(|host| {
            for RunKey { task, fence } in host.runs_on_faulty_chips() {
                *in_use.entry(Attempt { task, fence }).or_insert(0) += 1;
            }
        });
        if in_use != sent.1 {
            self.send(HostInput::FaultyInUse(in_use.clone())).await?;
            sent.1 = in_use;
        }
        self.plugins.announce_workers().await
    }

    fn withheld_chips(&self) -> WithheldChips {
        let mut withheld = WithheldChips::new();
        if self.table.faults().iter().all(|fault| fault.chip.is_none()) {
            return withheld;
        }

        let pools = self.plugins.own_pools();
        for machine in self.machines() {
            if self.table.faults_of(&machine.name).iter().all(|fault| fault.chip.is_none()) {
                continue;
            }
            // The chips that its earlier servers offer, by model.
            let mut offered = BTreeMap::<&str, u32>::new();
            for pool in pools.iter().map(|own| &own.spec).filter(|pool| machine.pools.contains(&pool.name)) {
                for (class, chip) in pool.classes.iter().filter_map(|class| Some((class, class.chip.as_ref()?))) {
                    let servers = match &machine.server {
                        Some((name, server)) if *name == class.name => *server..server + 1,
                        Some(_) => continue,
                        None => 0..class.servers,
                    };
                    let shortage = |offered| self.table.with(&machine.name, |host| host.shortage(&chip.model, offered));
                    let offered = offered.entry(&chip.model).or_default();
                    for server in servers {
                        let before = shortage(*offered);
                        *offered = offered.saturating_add(class.per_server.chip_milli.div_ceil(1000) as u32);
                        if let count @ 1.. = shortage(*offered).saturating_sub(before) {
                            withheld.entry((pool.name.clone(), class.name.clone())).or_default().insert(server, count);
                        }
                    }
                }
            }
        }
        withheld
    }
}
