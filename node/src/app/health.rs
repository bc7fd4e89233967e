//! Polls the node's parts for faults, and reports them to the alerts with the tasks that they affect.

use super::placement::Placement;
use consensus_core::negotiation::{LeasePhase, TaskState};
use consensus_raft::RegistryHandle;
use consensus_store::Records;
use cpi::ids::MemberId;
use node_alerts::{Alerts, Fault};
use node_api::alerts::AffectedTask;
use node_api::hosts::{HostPart, HostState};
use node_api::storage::FULL_STORE_ADVICE;
use node_api::workers::WORKERS_BACKEND;
use node_http::status::StatusHandle;
use node_mesh::MeshHandle;
use node_storage::disk::DiskSpace;
use node_tasks::negotiation::ProviderRun;
use node_telemetry::background::Supervisor;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub(super) const PERIOD: Duration = Duration::from_secs(2);
/// With less free space no alert is stored, because a failed write of the records stops the node.
const FREE_BYTES_MIN: u64 = 1 << 20;
/// The registry has no quorum if no leader has proved one for this long.
const QUORUM_AGE_MS_MAX: u64 = 15_000;
/// After a restart, a damaged row is noticed only when it is read again.
const DAMAGE_CLOSE_AFTER: Duration = Duration::from_secs(86_400);

#[derive(Clone)]
pub(super) struct HealthMonitor {
    pub alerts: Alerts,
    pub placement: Arc<Placement>,
    pub mesh: MeshHandle,
    pub registry: RegistryHandle,
    pub records: Records,
    pub disk: DiskSpace,
    pub supervisor: Supervisor,
    pub status: StatusHandle,
    /// How long a loss must last to open an alert. Twice this closes one.
    pub delay: Duration,
}

impl HealthMonitor {
    pub async fn poll(self) {
        if self.disk.free_bytes().is_ok_and(|bytes| bytes < FREE_BYTES_MIN) {
            return;
        }
        self.node();
        self.hosts();
        self.platform_servers();
        self.space().await;
        self.federation().await;
        self.adapters().await;
        self.logins();
    }

    fn report(&self, kind: &'static str, open_after: Duration, faults: impl IntoIterator<Item = Fault>) {
        self.alerts.observe(kind, (open_after, 2 * self.delay), PERIOD, faults.into_iter().collect());
    }

    /// This region's tasks that `own` selects by provider and state, and the runs here that `provided` selects.
    async fn tasks(
        &self,
        own: impl Fn(MemberId, TaskState) -> bool,
        provided: impl Fn(&ProviderRun) -> bool,
    ) -> Vec<AffectedTask> {
        let runs = self.placement.negotiation.runs().await.unwrap_or_default();
        let runs =
            runs.iter().filter(|run| run.phase != LeasePhase::Ended && provided(run)).map(|run| run.attempt.task);
        let service = self.placement.tasks.clone();
        let bound = service.bound_tasks().into_iter().filter(|(_, provider, state)| own(*provider, *state));
        service.affected(bound.map(|(id, ..)| id).chain(runs).collect::<BTreeSet<_>>().into_iter())
    }

    async fn federation(&self) {
        // A node that the members refuse reaches none of them, and has an alert of its own.
        if self.status.refusals().proven.is_some() {
            self.report("region_lost", self.delay, None);
            self.report("quorum_lost", self.delay, None);
            return;
        }

        let Ok(absent) = self.placement.negotiation.inspect(|machine| machine.absent_members()).await else { return };
        let (members, mut lost) = (self.placement.members.load(), Vec::new());
        for (&member, known) in members.iter() {
            if known.active && member != self.mesh.me() && !self.mesh.is_connected(member) && !absent.contains(&member)
            {
                let tasks = self.tasks(|provider, _| provider == member, |run| run.origin == member).await;
                let region = self.placement.members.region(member);
                let next_step =
                    "Check the network, and ask the region's operator. Its runs are waited for, then placed again.";
                lost.push(Fault::new(&region, format!("region {region} is unreachable"), next_step, tasks));
            }
        }
        let is_planned = lost.is_empty() && !absent.is_empty();
        let is_stale = self.registry.freshness().age_ms.is_none_or(|age| age > QUORUM_AGE_MS_MAX);
        let summary = "the registry has no quorum that this node can reach, so registrations and votes wait";
        let next_step = "`causeway member list` shows the unreachable voters. If they are lost for good, see docs/operate/backup.md.";
        let fault = (is_stale && !is_planned).then(|| {
            let service = self.placement.tasks.clone();
            Fault::new("registry", summary.to_owned(), next_step, service.affected(service.tasks_without_quorum()))
        });
        self.report("region_lost", self.delay, lost);
        self.report("quorum_lost", self.delay, fault);
    }

    async fn adapters(&self) {
        let (plugins, mut faults) = (&self.placement.plugins, Vec::new());
        let mut known = plugins.host().last_health();
        for (name, adapter) in plugins.backends().all() {
            let pools = plugins.backends().pools_of(&name);
            let cause = match known.remove(&name) {
                Some(health) => health.err(),
                // Workers have alerts of their own.
                None if pools.is_empty() || name == WORKERS_BACKEND => None,
                None => match tokio::time::timeout(PERIOD, adapter.health()).await {
                    Ok(health) => (!health.ready).then(|| health.notes.join("; ")),
                    Err(_) => Some("it does not respond".to_owned()),
                },
            };
            if let Some(cause) = cause {
                let tasks = self.tasks(|_, _| false, |run| pools.contains(&run.pool)).await;
                let next_step = format!("Run `causeway adapter show {name}`, and check its platform.");
                faults.push(Fault::new(&name, format!("adapter {name} is down: {cause:.300}"), &next_step, tasks));
            }
        }
        self.report("adapter_down", self.delay, faults);
    }

    /// If a lost login stops the whole adapter, `adapter_down` names the affected tasks.
    fn logins(&self) {
        let faults = self.placement.plugins.lost_logins().into_iter().map(|lost| {
            Fault::new(&format!("{}/{}", lost.adapter, lost.login), lost.summary, &lost.next_step, Vec::new())
        });
        self.report("login_lost", self.delay, faults);
    }

    fn platform_servers(&self) {
        let mut faults = Vec::new();
        for (name, servers) in self.placement.plugins.dead_servers() {
            let next_step = format!("Repair or drain it on the platform. `causeway adapter servers {name}` lists all.");
            for (subject, summary) in servers {
                faults.push(Fault::new(&subject, summary, &next_step, Vec::new()));
            }
        }
        self.report("server_down", self.delay, faults);
    }

    fn hosts(&self) {
        let (mut lost, mut chips, mut machines) = (Vec::new(), Vec::new(), Vec::new());
        for fault in self.placement.plugins.host_faults().into_iter().filter(|fault| !fault.planned) {
            let chip = fault.chip.as_ref().map(|id| format!(" --chip {id}")).unwrap_or_default();
            let command = format!("`causeway host return {}{chip}`", fault.host);
            let (faults, next_step) = match (fault.state, fault.part) {
                (HostState::Offline, _) => {
                    (&mut lost, "Check the machine and its network; see `causeway worker list`.".to_owned())
                }
                (_, HostPart::Chip) => (&mut chips, format!("Repair it, then run {command}.")),
                _ => (
                    &mut machines,
                    format!("Repair it. If `causeway host list` shows it as quarantined, run {command}."),
                ),
            };
            let tasks = self.placement.tasks.affected(fault.tasks.iter().filter_map(|id| id.parse().ok()));
            let colon = if fault.reason.is_empty() { "" } else { ": " };
            let summary = format!("{} is {}{colon}{:.300}", fault.subject(), fault.state.name(), fault.reason);
            faults.push(Fault::new(&fault.subject(), summary, &next_step, tasks));
        }
        self.report("worker_lost", self.delay, lost);
        self.report("chip_failed", Duration::ZERO, chips);
        self.report("machine_failed", self.delay, machines);
    }

    async fn space(&self) {
        let (store, mut full_disk, mut full_store) = (self.placement.artifacts.store.clone(), None, None);
        let Ok(status) = tokio::task::spawn_blocking(move || store.status()).await else { return };
        if let Err(error) = self.disk.check() {
            let tasks = self.tasks(|_, state| state == TaskState::Finishing, |_| true).await;
            let next_step = "Free space on the disk of the data folder. Until then the node takes no new tasks.";
            full_disk = Some(Fault::new("data folder", error.to_string(), next_step, tasks));
        }
        if let Some(cause) = status.full {
            let tasks = self.tasks(|_, state| state == TaskState::Finishing, |_| false).await;
            full_store =
                Some(Fault::new("artifacts", format!("the artifact store is full: {cause}"), FULL_STORE_ADVICE, tasks));
        }
        self.report("disk_full", Duration::ZERO, full_disk);
        self.report("store_full", Duration::ZERO, full_store);
    }

    fn node(&self) {
        let failed = self.supervisor.failures().into_iter().map(|(name, cause)| {
            let next_step = "Save `causeway debug bundle` for a bug report, then restart the node.";
            Fault::new(name, format!("the background task {name} has failed: {cause:.300}"), next_step, Vec::new())
        });
        self.report("background_task_failed", Duration::ZERO, failed);
        let tables: BTreeSet<_> =
            self.records.damaged_rows().iter().map(|row| node_storage::tables::name(row.table)).collect();
        let damaged = tables.into_iter().map(|table| {
            let next_step =
                "`causeway doctor` names the rows. Check the disk, and see docs/operate/backup.md to restore.";
            Fault::new(
                table,
                format!("the table {table} of the node's records has a damaged row"),
                next_step,
                Vec::new(),
            )
        });
        self.alerts.observe("row_damaged", (Duration::ZERO, DAMAGE_CLOSE_AFTER), PERIOD, damaged.collect());
    }
}
