//! The volumes that this region keeps, for its own projects and for other regions.

use crate::protocol::{Order, Request, Status};
use crate::quotas::Holder;
use crate::rent::Rent;
use crate::{SIZES, Turns, VolumeParts, failed};
use adapter_contract::contract::AdapterError;
use adapter_contract::volume::{VolumeAction, VolumeReport, VolumeRequest};
use consensus_base::shared::Shared;
use consensus_base::time::Timestamp;
use consensus_billing::rental::Rental;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use node_api::time::{now, rfc3339};
use node_api::volumes::{VolumeState, VolumeView};
use node_storage::gate::{self, Action};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use tokio::sync::Mutex;

pub(crate) const HOSTED_VOLUMES: Table<TaskId, Hosted> = Table::versioned::<1>(tables::HOSTED_VOLUMES);
/// How long a deleted volume is remembered, so that its owner learns of the deletion.
const REMEMBERED_MS: u64 = 30 * 86_400_000;
/// How long the volume of a former member is kept.
const ABANDONED_MS: u64 = 30 * 86_400_000;
/// The pause between attempts to delete a volume's files.
const DELETE_EVERY_MS: u64 = 30_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hosted {
    /// The region that pays.
    pub owner: MemberId,
    /// Its folder, as the backend reported it.
    pub source: String,
    pub status: Status,
    pub backend: String,
    rent: Rent,
    created_at: Timestamp,
    /// When the backend was last asked to delete it.
    deleted_at: Timestamp,
    /// When its owner was found to have left the federation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    abandoned_at: Option<Timestamp>,
}

pub(crate) struct Hosting {
    parts: Shared<VolumeParts>,
    turns: Turns,
    /// Held from the check of a quota until the volume that passed it is stored.
    admitting: Mutex<()>,
}

impl Hosting {
    pub fn new(parts: Shared<VolumeParts>) -> Self {
        Self { parts, turns: Turns::new(), admitting: Mutex::default() }
    }

    pub async fn respond(&self, from: MemberId, request: Request) -> Result<Status, Reason> {
        match request {
            Request::Check(order) => match self.find(Some(from), order.id)? {
                Some(hosted) => self.resized(from, &hosted.status, order.size_bytes).await,
                None => Ok(self.admit(from, &order).await?.status),
            },
            Request::Keep(order) => self.keep(from, &order).await,
            Request::Delete(id) => self.delete(Some(from), id).await,
        }
    }

    fn region(&self) -> String {
        self.parts.members.region(self.parts.mesh.me())
    }

    pub fn all(&self) -> Result<Vec<(TaskId, Hosted)>, Reason> {
        HOSTED_VOLUMES.rows(&self.parts.records).collect::<Result<_, _>>().map_err(failed)
    }

    /// Reads a volume on behalf of its owner, or of this region's operator.
    pub fn find(&self, from: Option<MemberId>, id: TaskId) -> Result<Option<Hosted>, Reason> {
        match HOSTED_VOLUMES.get(&self.parts.records, &id).map_err(failed)? {
            Some(hosted) if from.is_some_and(|from| from != hosted.owner) => {
                Err(Reason::new(ReasonCode::NotPermitted, "the volume belongs to another region"))
            }
            found => Ok(found),
        }
    }

    pub fn sizes_of(&self, owner: MemberId) -> Result<Vec<u64>, Reason> {
        let kept = self.all()?.into_iter().filter(|(_, hosted)| hosted.owner == owner && hosted.status.is_kept());
        Ok(kept.map(|(_, hosted)| hosted.status.size_bytes).collect())
    }

    pub fn views(&self) -> Result<Vec<VolumeView>, Reason> {
        let view = |(id, hosted): (TaskId, Hosted)| {
            let mut view = hosted.status.view(id);
            (view.origin, view.region) = (self.parts.members.region(hosted.owner), self.region());
            view.created_at = rfc3339(hosted.created_at);
            view
        };
        Ok(self
            .all()?
            .into_iter()
            .filter(|(_, hosted)| hosted.status.state != VolumeState::Deleted)
            .map(view)
            .collect())
    }

    /// Checks the size, the policy and the quota for a volume that grows to `size_bytes`. Returns `status` with that size
    /// and its price.
    async fn resized(&self, owner: MemberId, status: &Status, size_bytes: u64) -> Result<Status, Reason> {
        if !SIZES.contains(&size_bytes) {
            return Err(Reason::new(ReasonCode::InvalidTask, "a volume has 1 MiB to 1 PiB"));
        }
        let pool = status.pool.clone();
        let priced = move |machine: &consensus_core::negotiation::Negotiator| {
            machine.provider().volume_price(owner, &pool, size_bytes, now())
        };
        let (price_hour_micro, currency) = self.parts.negotiation.inspect(priced).await.map_err(busy)??;
        if owner != self.parts.mesh.me() {
            let (name, more) = (self.parts.members.region(owner), size_bytes.saturating_sub(status.size_bytes));
            Holder::Partner(owner).check(&self.parts.records, &self.sizes_of(owner)?, more, (&name, &self.region()))?;
        }
        Ok(Status { size_bytes, price_hour_micro, currency, ..status.clone() })
    }

    fn keeps_volumes(&self, backend: &str) -> bool {
        self.parts.backends.get(backend).is_some_and(|it| it.job_features().contains(JobFeatures::LASTING_VOLUMES))
    }

    /// The names of the pools that can keep volumes.
    pub fn pools_with_volumes(&self) -> Vec<String> {
        let pools = self.parts.backends.pools().into_iter();
        pools.filter(|pool| self.keeps_volumes(&pool.backend)).map(|pool| pool.name).collect()
    }

    /// The same, with the largest servers first, because a volume's tasks must fit where it is.
    pub async fn pools_by_size(&self) -> Result<Vec<String>, Reason> {
        let mut pools = self.pools_with_volumes();
        let sorted = self.parts.negotiation.inspect(move |machine| {
            pools.sort_by_cached_key(|name| {
                let specs = machine.provider().capacity().specs().filter(|spec| spec.name == *name);
                let servers = specs.flat_map(|spec| &spec.classes).map(|class| &class.per_server);
                Reverse(servers.map(|server| (server.chip_milli, server.memory_bytes)).max())
            });
            pools
        });
        sorted.await.map_err(busy)
    }

    /// Finds the first pool that would keep a new volume. Stores nothing.
    async fn admit(&self, owner: MemberId, order: &Order) -> Result<Hosted, Reason> {
        let region = self.region();
        let mut pools = self.parts.backends.pools();
        pools.retain(|pool| self.keeps_volumes(&pool.backend));
        let able = pools.iter().take(12).map(|pool| pool.name.as_str()).collect::<Vec<_>>().join(", ");
        let mut refusal = None;
        for pool in pools.iter().filter(|pool| order.pool.as_ref().is_none_or(|name| *name == pool.name)) {
            match self.admit_in(owner, order, (&pool.backend, &pool.name)).await {
                Ok(hosted) => return Ok(hosted),
                Err(reason) => refusal = refusal.or(Some(reason)),
            }
        }
        let detail = match &order.pool {
            Some(pool) if !able.is_empty() => format!("{region} keeps no volumes in pool {pool}, only in: {able}"),
            _ => format!("no pool of {region} keeps lasting volumes"),
        };
        Err(refusal.unwrap_or_else(|| Reason::new(ReasonCode::BackendUnsupported, detail)))
    }

    async fn admit_in(&self, owner: MemberId, order: &Order, (backend, pool): (&str, &str)) -> Result<Hosted, Reason> {
        let status = Status { pool: pool.to_owned(), host: order.host.clone(), ..Status::default() };
        let mut hosted = Hosted {
            owner,
            source: String::new(),
            status: self.resized(owner, &status, order.size_bytes).await?,
            backend: backend.to_owned(),
            rent: Rent::default(),
            created_at: now(),
            deleted_at: Timestamp(0),
            abandoned_at: None,
        };
        // A volume that has had a period was lost from this node's records, and its backend may still have it.
        let action = if order.periods == 0 { VolumeAction::Check } else { VolumeAction::Inspect };
        let report = self.manage(order.id, &hosted, action).await.map_err(|error| error.reason)?;
        if order.periods == 0 && order.host.is_some() && report.host.is_none() {
            return Err(Reason::new(
                ReasonCode::BackendUnsupported,
                format!("pool {pool} has no workers to choose from"),
            ));
        }
        self.locate(&mut hosted, &report);
        Ok(hosted)
    }

    /// The existing pools whose runs can use a volume.
    pub fn pools_of(&self, hosted: &Hosted) -> Vec<String> {
        let mut pools = self.parts.backends.pools_of(&hosted.backend);
        pools.retain(|pool| hosted.status.host.is_none() || *pool == hosted.status.pool);
        pools
    }

    async fn manage(&self, id: TaskId, hosted: &Hosted, action: VolumeAction) -> Result<VolumeReport, AdapterError> {
        let is_removed = self.pools_of(hosted).is_empty();
        if is_removed && action == VolumeAction::Inspect {
            // No task can use it, so it counts as lost and is not charged.
            return Ok(VolumeReport::default());
        }
        let missing =
            || AdapterError::passing(ReasonCode::AdapterDown, format!("backend {} is not running", hosted.backend));
        let adapter = self.parts.backends.get(&hosted.backend).ok_or_else(missing)?;
        let mut request = VolumeRequest::new(id, action, hosted.status.size_bytes, hosted.status.pool.clone());
        request.host.clone_from(&hosted.status.host);
        adapter.manage_volume(request).await
    }

    /// Notes where the backend has the volume.
    fn locate(&self, hosted: &mut Hosted, report: &VolumeReport) {
        let status = &mut hosted.status;
        if let Some((host, class)) = report.host.clone() {
            (status.host, status.class) = (Some(host), Some(class));
        }
        status.pools = match status.host {
            Some(_) => vec![status.pool.clone()],
            None => self.parts.backends.pools_of(&hosted.backend),
        };
        (status.is_shared, status.used_bytes) = (report.is_shared, report.used_bytes);
        if let Some(backend) = self.parts.backends.get(&hosted.backend) {
            status.is_read_by_task = backend.capabilities().by_runner;
        }
        hosted.source = report.source.to_string_lossy().into_owned();
    }

    /// Applies the backend's report. A volume is charged exactly while it exists.
    fn observe(&self, hosted: &mut Hosted, report: &VolumeReport, order: &Order) {
        self.locate(hosted, report);
        let next = hosted.rent.last_number().max(order.periods).saturating_add(1);
        let status = &mut hosted.status;
        status.period = report.exists.then(|| status.period.filter(|number| *number >= order.periods).unwrap_or(next));
        status.state = if report.exists { VolumeState::Ready } else { VolumeState::Lost };
        status.problem = (!report.exists).then(|| "its backend does not have it".to_owned());
    }

    /// Stores a volume, and then passes its periods to billing.
    async fn store(&self, id: TaskId, hosted: &mut Hosted) -> Result<(), Reason> {
        self.store_at(id, hosted, now()).await
    }

    /// Like [`Self::store`], for a change that counts from `at`.
    async fn store_at(&self, id: TaskId, hosted: &mut Hosted, at: Timestamp) -> Result<(), Reason> {
        let ended = hosted.rent.ended_by(&hosted.status);
        hosted.status.ended_periods.extend(ended);
        hosted.rent.follow(&hosted.status, at, at);
        HOSTED_VOLUMES.store(&self.parts.records, &id, hosted).await.map_err(failed)?;
        let is_own = hosted.owner == self.parts.mesh.me();
        if hosted.rent.report(self.parts.accounts.as_ref(), id, Rental::To(hosted.owner), is_own).await {
            HOSTED_VOLUMES.store(&self.parts.records, &id, hosted).await.map_err(failed)?;
        }
        Ok(())
    }

    fn has_pool_of(&self, order: &Order) -> bool {
        order.pool.as_ref().is_none_or(|name| self.parts.backends.pools().iter().any(|pool| pool.name == *name))
    }

    async fn keep(&self, from: MemberId, order: &Order) -> Result<Status, Reason> {
        let (id, _turn) = (order.id, self.turns.take(order.id).await);
        let mut hosted = match self.find(Some(from), id)? {
            Some(hosted) if !hosted.status.is_kept() => return Ok(hosted.status),
            Some(hosted) => hosted,
            None if order.periods > 0 && !self.has_pool_of(order) => return Ok(without_pool(order)),
            None => {
                let _admitting = self.admitting.lock().await;
                let mut hosted = self.admit(from, order).await?;
                self.store(id, &mut hosted).await?;
                hosted
            }
        };
        hosted.status.ended_periods.retain(|period| period.number > order.periods);

        if hosted.status.state == VolumeState::Ready && order.size_bytes > hosted.status.size_bytes {
            let _admitting = self.admitting.lock().await;
            hosted.status = Status { period: None, ..self.resized(from, &hosted.status, order.size_bytes).await? };
            let report = self.manage(id, &hosted, VolumeAction::Grow).await.map_err(|error| error.reason)?;
            self.observe(&mut hosted, &report, order);
            self.store(id, &mut hosted).await?;
            return Ok(hosted.status);
        }
        let is_new = hosted.status.state == VolumeState::Creating && order.periods == 0;
        match self.manage(id, &hosted, if is_new { VolumeAction::Create } else { VolumeAction::Inspect }).await {
            Ok(report) => self.observe(&mut hosted, &report, order),
            Err(error) if is_new && !error.retryable => return Err(error.reason),
            Err(error) => hosted.status.problem = Some(error.reason.detail),
        }
        self.store(id, &mut hosted).await?;
        Ok(hosted.status)
    }

    /// Ends the charge for a volume that no run uses, and begins to delete its files. `from` is `None` for the operator.
    pub async fn delete(&self, from: Option<MemberId>, id: TaskId) -> Result<Status, Reason> {
        self.delete_at(from, id, now()).await
    }

    /// Like [`Self::delete`], for a deletion that was made at `at`.
    pub async fn delete_at(&self, from: Option<MemberId>, id: TaskId, at: Timestamp) -> Result<Status, Reason> {
        let _turn = self.turns.take(id).await;
        let Some(mut hosted) = self.find(from, id)? else {
            return Ok(Status { state: VolumeState::Deleted, ..Status::default() });
        };
        if hosted.status.is_kept() {
            let user = self.parts.negotiation.inspect(move |machine| machine.provider().task_with_volume(id));
            if let Some(task) = user.await.map_err(busy)? {
                let detail = format!("task {task} uses the volume: cancel it, or wait until it has ended");
                return Err(Reason::new(ReasonCode::Contended, detail));
            }
            (hosted.status.state, hosted.status.period, hosted.status.problem) = (VolumeState::Deleting, None, None);
            self.store_at(id, &mut hosted, at).await?;
            tracing::info!(volume = %id, owner = %hosted.owner, "deleting a volume");
        }
        Ok(hosted.status)
    }

    /// Ends the charge for a volume whose region has left. Its files stay for a while, in case their owners ask for them.
    pub async fn abandon(&self, id: TaskId) -> Result<(), Reason> {
        let turn = self.turns.take(id).await;
        let Some(mut hosted) = self.find(None, id)?.filter(|hosted| hosted.status.is_kept()) else { return Ok(()) };

        match hosted.abandoned_at {
            Some(at) if now().0.saturating_sub(at.0) < ABANDONED_MS => Ok(()),
            Some(_) if !gate::allows(Action::ExpireData) => Ok(()),
            Some(_) => {
                drop(turn);
                self.delete(None, id).await.map(drop)
            }
            None => {
                hosted.abandoned_at = Some(now());
                hosted.status.state = VolumeState::Lost;
                hosted.status.period = None;
                hosted.status.problem =
                    Some("its owner has left the federation; it is deleted after 30 days".to_owned());
                self.store(id, &mut hosted).await
            }
        }
    }

    /// Repeats what is unfinished: reports to billing, and deletions. After a start, reports every volume again.
    pub async fn maintain(&self, is_first: bool) -> Result<(), Reason> {
        let is_due = |hosted: &Hosted| match hosted.status.state {
            _ if is_first || hosted.rent.is_due => true,
            VolumeState::Deleting => now().0.abs_diff(hosted.deleted_at.0) >= DELETE_EVERY_MS,
            VolumeState::Deleted if !gate::allows(Action::ExpireRecords) => false,
            VolumeState::Deleted => now().0.saturating_sub(hosted.deleted_at.0) >= REMEMBERED_MS,
            _ => false,
        };
        let due: Vec<TaskId> = self.all()?.into_iter().filter(|(_, it)| is_due(it)).map(|(id, _)| id).collect();
        for id in due {
            let _turn = self.turns.take(id).await;
            // A cascade's round may have dealt with it meanwhile.
            let Some(mut hosted) = self.find(None, id)?.filter(is_due) else { continue };
            hosted.rent.is_due |= is_first;

            // A restore brings back the files of a volume that was deleted after the backup.
            let is_local = hosted.status.host.is_none();
            if hosted.status.state == VolumeState::Deleted && is_local && std::path::Path::new(&hosted.source).is_dir()
            {
                hosted.status.state = VolumeState::Deleting;
            }
            if hosted.status.state == VolumeState::Deleted && !hosted.rent.is_due {
                HOSTED_VOLUMES.remove(&self.parts.records, &id).await.map_err(failed)?;
                continue;
            }
            if hosted.status.state == VolumeState::Deleting {
                hosted.deleted_at = now();
                match self.manage(id, &hosted, VolumeAction::Delete).await {
                    Ok(report) if report.exists => hosted.status.problem = None,
                    Ok(_) => (hosted.status.state, hosted.status.problem) = (VolumeState::Deleted, None),
                    Err(error) => hosted.status.problem = Some(error.reason.detail),
                }
            }
            self.store(id, &mut hosted).await?;
        }
        Ok(())
    }
}

/// The status of a volume that has no row here and no pool to look in. A refusal would leave it `ready` at its owner.
fn without_pool(order: &Order) -> Status {
    Status {
        state: VolumeState::Lost,
        size_bytes: order.size_bytes,
        pool: order.pool.clone().unwrap_or_default(),
        host: order.host.clone(),
        problem: Some("its pool no longer exists".to_owned()),
        ..Status::default()
    }
}

fn busy(error: node_tasks::negotiation::HandleError) -> Reason {
    Reason::new(ReasonCode::Busy, error.to_string())
}

node_storage::stored_tables!(json: HOSTED_VOLUMES);
