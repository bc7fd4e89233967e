//! The volumes of this region's projects, wherever they are kept.

use crate::hosting::Hosting;
use crate::protocol::{DELETE, MANAGE, Order, Request, Status};
use crate::quotas::Holder;
use crate::rent::Rent;
use crate::{SIZES, Turns, VolumeParts, failed, spending};
use consensus_base::shared::Shared;
use consensus_base::time::Timestamp;
use consensus_billing::rental::Rental;
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::is_volume_name;
use cpi::units::ByteSize;
use futures::StreamExt as _;
use node_api::access::Owner;
use node_api::backups::RESTORED_PROJECT;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::time::{now, rfc3339};
use node_api::volumes::{NewVolume, VolumeState, VolumeView};
use node_mesh::CallError;
use node_storage::{Table, tables};
use node_tasks::places::{Policy, forget_volume};
use node_tasks::spending::Spend;
use node_telemetry::background::{self, Ticks};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

/// A project and a name.
type Key = (String, String);

pub(crate) const VOLUMES: Table<Key, Owned> = Table::versioned::<1>(tables::VOLUMES);
const MAINTAIN_EVERY: Duration = Duration::from_secs(2);
/// The interval between calls about a volume with an unfinished change, and about any other, in ms.
const SYNC_EVERY_MS: (u64, u64) = (10_000, 600_000);
/// A list asks again about a volume after this many ms, and waits this long for the responses.
const LISTED_AGE_MS_MAX: u64 = 10_000;
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
const SYNCS_AT_ONCE: usize = 8;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Owned {
    pub id: TaskId,
    /// The region that keeps it.
    pub member: MemberId,
    /// That region's last response.
    pub status: Status,
    pub is_deleting: bool,
    /// When the deletion was first sent, unless its region has refused it since.
    #[serde(default)]
    deleted_at: Option<Timestamp>,
    wanted_bytes: u64,
    /// When the first request that is still unanswered was sent.
    asked_at: Option<Timestamp>,
    /// The same for requests that were followed by a refusal, which names no period that they may have begun.
    #[serde(default)]
    unconfirmed_since: Option<Timestamp>,
    synced_at: Timestamp,
    rent: Rent,
    pub created_by: String,
    pub created_at: Timestamp,
}

enum SyncError {
    /// The region changed nothing.
    Refused(Reason),
    /// The request is repeated in the background.
    Unanswered(Reason),
}

/// The service. Clones share it.
#[derive(Clone)]
pub struct Volumes {
    pub(crate) parts: Shared<VolumeParts>,
    pub(crate) hosting: Arc<Hosting>,
    turns: Arc<Turns>,
    /// Held from the check of a name or a quota until the volume that passed it is stored.
    admitting: Arc<Mutex<()>>,
}

fn invalid(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

fn check_size(size_bytes: u64) -> Result<(), ApiError> {
    if SIZES.contains(&size_bytes) { Ok(()) } else { Err(invalid("size_bytes", "a volume has 1 MiB to 1 PiB")) }
}

/// The bytes that a volume gains. Fails unless it is ready, or if it would shrink.
fn growth_to(VolumeView { name, state, .. }: &VolumeView, owned: &Owned, size_bytes: u64) -> Result<u64, ApiError> {
    if *state != VolumeState::Ready {
        return Err(ApiError::new(Code::Conflict, format!("volume {name} has the state {}", state.name())));
    }

    let shrinks =
        || invalid("size_bytes", format!("volume {name} has {}, and can only grow", ByteSize(owned.wanted_bytes)));
    size_bytes.checked_sub(owned.wanted_bytes).ok_or_else(shrinks)
}

/// The hints of reason codes are about tasks.
fn refused(reason: Reason) -> ApiError {
    let hint = "`causeway volume list` and `causeway volume quota` show the project's volumes and limits.";
    let code = match reason.code {
        ReasonCode::Contended => return ApiError::new(Code::Conflict, reason.detail).hint("See `causeway ps`."),
        ReasonCode::QuotaExceeded | ReasonCode::InvalidTask => Code::Refused,
        _ => ApiError::from(reason.clone()).code,
    };
    ApiError::new(code, if reason.detail.is_empty() { reason.to_string() } else { reason.detail }).hint(hint)
}

impl Volumes {
    /// Serves other regions' calls, and finishes interrupted changes in the background until `stop`.
    pub fn start(parts: VolumeParts, stop: &CancellationToken) -> Self {
        let parts = Shared::new(parts);
        let hosting = Arc::new(Hosting::new(parts.clone()));
        parts.mesh.serve(MANAGE, Arc::clone(&hosting), |hosting, from, request| async move {
            Ok(hosting.respond(from, request).await)
        });
        parts.mesh.serve(DELETE, Arc::clone(&hosting), |hosting, from, (id, age_ms): (TaskId, u64)| async move {
            Ok(hosting.delete_at(Some(from), id, Timestamp(now().0.saturating_sub(age_ms))).await)
        });
        let volumes = Self { parts, hosting, turns: Arc::new(Turns::new()), admitting: Arc::default() };
        let (service, mut ticks) = (volumes.clone(), Ticks::delayed(MAINTAIN_EVERY, stop));
        let maintain = async move {
            let mut is_first = true;
            while ticks.next().await {
                let results = tokio::join!(service.hosting.maintain(is_first), service.maintain(is_first));
                match results.0.and(results.1) {
                    Ok(()) => is_first = false,
                    Err(reason) => tracing::warn!(%reason, "failed to maintain the volumes; will retry"),
                }
            }
        };
        background::spawn("volumes", stop.clone().run_until_cancelled_owned(maintain));
        volumes.watch_orphans(stop);
        volumes
    }

    pub(crate) fn all(&self) -> Result<Vec<(Key, Owned)>, Reason> {
        VOLUMES.rows(&self.parts.records).collect::<Result<_, _>>().map_err(failed)
    }

    fn of_project(&self, project: &str) -> Result<Vec<(Key, Owned)>, Reason> {
        VOLUMES.rows(&self.parts.records).within(project).collect::<Result<_, _>>().map_err(failed)
    }

    pub(crate) fn find(&self, project: &str, name: &str) -> Result<Option<Owned>, Reason> {
        VOLUMES.get(&self.parts.records, &(project.to_owned(), name.to_owned())).map_err(failed)
    }

    /// Reads a volume for a change.
    async fn lock(&self, (project, name): &Key) -> Result<(Owned, MutexGuard<'_, ()>), ApiError> {
        let missing = || {
            let error = ApiError::not_found(format!("volume {name:?} in project {project}"));
            error.hint("`causeway volume list` shows the names.")
        };
        let id = self.find(project, name)?.ok_or_else(missing)?.id;
        let turn = self.turns.take(id).await;
        Ok((self.find(project, name)?.filter(|owned| owned.id == id).ok_or_else(missing)?, turn))
    }

    async fn store(&self, key: &Key, owned: &Owned) -> Result<(), Reason> {
        VOLUMES.store(&self.parts.records, key, owned).await.map_err(failed)
    }

    pub(crate) fn sizes_of(&self, project: &str) -> Result<Vec<u64>, Reason> {
        let kept = self.of_project(project)?.into_iter().filter(|(_, owned)| owned.status.is_kept());
        Ok(kept.map(|(_, owned)| owned.wanted_bytes).collect())
    }

    pub(crate) fn view(&self, (project, name): &Key, owned: &Owned) -> VolumeView {
        let (members, mut view) = (&self.parts.members, owned.status.view(owned.id));
        (view.project, view.name) = (project.clone(), name.clone());
        (view.origin, view.region) = (members.region(self.parts.mesh.me()), members.region(owned.member));
        (view.created_by, view.created_at) = (owned.created_by.clone(), rfc3339(owned.created_at));
        if owned.is_deleting {
            view.state = VolumeState::Deleting;
        }
        view
    }

    /// A project's volumes by name, as they were last confirmed.
    pub fn list(&self, project: &str) -> Result<Vec<VolumeView>, ApiError> {
        Ok(self.of_project(project)?.iter().map(|(key, owned)| self.view(key, owned)).collect())
    }

    /// The region that keeps a volume.
    pub fn region_of(&self, project: &str, name: &str) -> Option<String> {
        self.find(project, name).ok()?.map(|owned| self.parts.members.region(owned.member))
    }

    /// The id of a project's volume.
    pub fn id_by_name(&self, project: &str, name: &str) -> Option<TaskId> {
        self.find(project, name).ok()?.map(|owned| owned.id)
    }

    /// Asks the regions of a project's volumes for their use, unless that is recent. Does not wait for a slow region.
    pub(crate) async fn refresh(&self, project: &str) -> Result<(), Reason> {
        let is_old =
            |owned: &Owned| owned.asked_at.is_none() && now().0.abs_diff(owned.synced_at.0) > LISTED_AGE_MS_MAX;
        let old: Vec<Key> =
            self.of_project(project)?.into_iter().filter(|(_, it)| is_old(it)).map(|(key, _)| key).collect();
        if old.is_empty() {
            return Ok(());
        }
        let this = self.clone();
        let sync = move |key: Key| {
            let this = this.clone();
            async move {
                if let Ok((mut owned, _turn)) = this.lock(&key).await
                    && is_old(&owned)
                {
                    let _ = this.sync(&key, &mut owned).await;
                }
            }
        };
        let syncs = futures::stream::iter(old).for_each_concurrent(SYNCS_AT_ONCE, sync);
        let _ = tokio::time::timeout(LIST_TIMEOUT, background::spawn_finite("volume_refresh", syncs)).await;
        Ok(())
    }

    /// Returns a volume, after asking its region for its current state.
    pub async fn get(&self, project: &str, name: &str) -> Result<VolumeView, ApiError> {
        let key = (project.to_owned(), name.to_owned());
        let (mut owned, _turn) = self.lock(&key).await?;
        // A failure is shown as its problem.
        let _ = self.sync(&key, &mut owned).await;
        Ok(self.view(&key, &owned))
    }

    /// Checks that the project's quota has room for `more` bytes.
    pub(crate) fn check_quota(&self, project: &str, more: u64) -> Result<(), ApiError> {
        let (holder, region) = (Holder::Project(project.to_owned()), self.parts.members.region(self.parts.mesh.me()));
        holder.check(&self.parts.records, &self.sizes_of(project)?, more, (project, &region)).map_err(refused)
    }

    /// Asks the region where a new volume would be, and what it would cost.
    pub(crate) async fn quote(&self, owner: &Owner<'_>, new: &NewVolume) -> Result<Owned, ApiError> {
        if !is_volume_name(&new.name) {
            return Err(invalid("name", "1 to 32 of a-z, 0-9 and -, beginning with a letter and not ending with -"));
        }
        check_size(new.size_bytes)?;
        let member = match &new.region {
            Some(region) => self.member_named(region).ok_or_else(|| {
                invalid("region", format!("there is no region {region:?}; `causeway member list` shows the names"))
            })?,
            None => self.parts.mesh.me(),
        };
        Policy::of(&self.parts.records, &self.parts.members, owner.project)?.check_provider(member)?;
        self.check_name(owner.project, &new.name)?;
        let mut id = TaskId(rand::random());
        id.0[..6].copy_from_slice(&now().0.to_be_bytes()[2..]);
        let (pool, host) = (new.pool.clone(), new.host.clone());
        let order = Order { id, size_bytes: new.size_bytes, pool, host, periods: 0 };
        // A task can use several volumes only if they are in one place.
        let is_near = |other: &Owned| {
            other.member == member
                && other.status.state == VolumeState::Ready
                && new.host.is_none()
                && new.pool.as_ref().is_none_or(|pool| *pool == other.status.pool)
        };
        let near = self.of_project(owner.project)?.into_iter().map(|(_, other)| other).find(is_near);
        let mut status = None;
        if let Some(Owned { status: Status { pool, host, .. }, .. }) = near {
            let request = Request::Check(Order { pool: Some(pool), host, ..order.clone() });
            status = self.call(member, &request).await.map_err(refused)?.ok();
        }
        let status = match status {
            Some(status) => status,
            None => self.call(member, &Request::Check(order)).await.map_err(refused)?.map_err(refused)?,
        };
        Ok(Owned {
            id,
            member,
            status,
            is_deleting: false,
            deleted_at: None,
            wanted_bytes: new.size_bytes,
            asked_at: Some(now()),
            unconfirmed_since: None,
            synced_at: now(),
            rent: Rent::default(),
            created_by: owner.user.to_owned(),
            created_at: now(),
        })
    }

    pub(crate) fn member_named(&self, region: &str) -> Option<MemberId> {
        let members = self.parts.members.load();
        members.iter().find(|(_, known)| known.place.region.as_str() == region).map(|(member, _)| *member)
    }

    fn check_name(&self, project: &str, name: &str) -> Result<(), ApiError> {
        let Some(owned) = self.find(project, name)? else { return Ok(()) };
        let rest = if owned.is_deleting { ", which is still being deleted" } else { "" };
        let error = ApiError::new(Code::Conflict, format!("project {project} already has a volume {name}{rest}"));
        Err(error.hint(format!("See `causeway volume get {name}`, or choose another name.")))
    }

    /// Creates a volume without a quote for its snapshots. An approval is for the name `shown_as`.
    pub(crate) async fn create_as(
        &self,
        owner: &Owner<'_>,
        new: NewVolume,
        shown_as: &str,
    ) -> Result<VolumeView, ApiError> {
        let owned = self.quote(owner, &new).await?;
        let spend = spending::of_new(owner, shown_as, &owned.status);
        self.create_quoted(owner, &new.name, owned, &spend).await
    }

    /// Creates the volume of a [quote](Self::quote). If its region or backend stops responding, it is `creating`.
    pub(crate) async fn create_quoted(
        &self,
        owner: &Owner<'_>,
        name: &str,
        mut owned: Owned,
        spend: &Spend,
    ) -> Result<VolumeView, ApiError> {
        let key = (owner.project.to_owned(), name.to_owned());
        let _turn = self.turns.take(owned.id).await;
        let _reservation;
        {
            let _admitting = self.admitting.lock().await;
            self.check_name(owner.project, name)?;
            self.check_quota(owner.project, owned.wanted_bytes)?;
            _reservation = self.parts.negotiation.reserve(spend).await?;
            self.store(&key, &owned).await?;
        }
        if let Some(accounts) = &self.parts.accounts {
            accounts.label_volume(owned.id, name, owner.user).await?;
        }
        if let Err(SyncError::Refused(reason)) = self.sync(&key, &mut owned).await {
            owned.is_deleting = true;
            let _ = self.sync(&key, &mut owned).await;
            return Err(refused(reason));
        }
        Ok(self.view(&key, &owned))
    }

    /// Stores a volume whose name and project a restore has lost. The next round of maintenance agrees to its rent.
    pub(crate) async fn adopt(
        &self,
        member: MemberId,
        id: TaskId,
        status: Status,
        created_at: Timestamp,
    ) -> Result<(), Reason> {
        let name = format!("volume-{:016x}", u128::from_be_bytes(id.0) as u64);
        tracing::warn!(volume = %id, %member, name, project = RESTORED_PROJECT, "adopted a volume that the backup lacks");

        let owned = Owned {
            id,
            member,
            wanted_bytes: status.size_bytes,
            status,
            is_deleting: false,
            deleted_at: None,
            asked_at: Some(created_at),
            unconfirmed_since: None,
            synced_at: Timestamp(0),
            rent: Rent::default(),
            created_by: "unknown".to_owned(),
            created_at,
        };
        self.store(&(RESTORED_PROJECT.to_owned(), name), &owned).await
    }

    /// Grows a volume, which then has its pool's current price.
    pub async fn resize(&self, project: &str, name: &str, size_bytes: u64) -> Result<VolumeView, ApiError> {
        self.resize_for(None, project, name, size_bytes).await
    }

    /// Returns a volume as it is, what growing to `size_bytes` commits, and the status that its region would then give it.
    pub(crate) async fn price_growth(
        &self,
        owner: &Owner<'_>,
        name: &str,
        size_bytes: u64,
    ) -> Result<(VolumeView, Spend, Status), ApiError> {
        check_size(size_bytes)?;
        let key = (owner.project.to_owned(), name.to_owned());
        let (owned, _turn) = self.lock(&key).await?;
        let view = self.view(&key, &owned);
        let more = growth_to(&view, &owned, size_bytes)?;
        let spend = spending::of_growth(&view, Some(owner.user), more);
        if size_bytes == owned.status.size_bytes {
            return Ok((view, spend, owned.status));
        }

        Policy::of(&self.parts.records, &self.parts.members, owner.project)?.check_provider(owned.member)?;
        self.check_quota(owner.project, more)?;

        let pool = Some(owned.status.pool.clone());
        let host = owned.status.host.clone();
        let request = Request::Check(Order { id: owned.id, size_bytes, pool, host, periods: owned.rent.last_number() });
        let grown = self.call(owned.member, &request).await.map_err(refused)?.map_err(refused)?;
        Ok((view, spend, grown))
    }

    /// Like [`Self::resize`], at the request of `user`.
    pub(crate) async fn resize_for(
        &self,
        user: Option<&str>,
        project: &str,
        name: &str,
        size_bytes: u64,
    ) -> Result<VolumeView, ApiError> {
        check_size(size_bytes)?;
        let key = (project.to_owned(), name.to_owned());
        let (mut owned, _turn) = self.lock(&key).await?;
        let view = self.view(&key, &owned);
        let more = growth_to(&view, &owned, size_bytes)?;
        let _reservation;
        if more > 0 {
            Policy::of(&self.parts.records, &self.parts.members, project)?.check_provider(owned.member)?;
            let _admitting = self.admitting.lock().await;
            self.check_quota(project, more)?;
            _reservation = self.parts.negotiation.reserve(&spending::of_growth(&view, user, more)).await?;
            (owned.wanted_bytes, owned.asked_at) = (size_bytes, owned.asked_at.or(Some(now())));
            self.store(&key, &owned).await?;
        }
        self.sync(&key, &mut owned).await.map_err(SyncError::into_api)?;
        Ok(self.view(&key, &owned))
    }

    /// Deletes a volume and its files, unless a run uses it.
    pub(crate) async fn delete(&self, project: &str, name: &str) -> Result<(), ApiError> {
        let key = (project.to_owned(), name.to_owned());
        let (mut owned, _turn) = self.lock(&key).await?;
        owned.is_deleting = true;
        let result = self.sync(&key, &mut owned).await;
        if matches!(result, Err(SyncError::Refused(_))) {
            (owned.is_deleting, owned.status.problem) = (false, None);
            self.store(&key, &owned).await?;
        }
        result.map_err(SyncError::into_api)
    }

    /// Has a volume deleted in the background, as soon as no run uses it.
    pub(crate) async fn discard(&self, key: &Key) -> Result<(), ApiError> {
        let (mut owned, _turn) = self.lock(key).await?;
        owned.is_deleting = true;
        Ok(self.store(key, &owned).await?)
    }

    /// Gives the volume `successor` the name `key`, and discards the one that had it. `batch` is written with that.
    pub(crate) async fn replace(&self, key: &Key, successor: &Key, mut batch: RecordBatch) -> Result<(), ApiError> {
        let gone = || ApiError::new(Code::Conflict, "the volume or its new copy was deleted or lost");
        let read = |key: &Key| -> Result<Owned, ApiError> {
            self.find(&key.0, &key.1)?.filter(|owned| !owned.is_deleting).ok_or_else(gone)
        };
        let ids = [read(key)?.id, read(successor)?.id];
        let _turns = self.turns.take_all(&ids).await;

        let mut old = read(key)?;
        let mut new = read(successor)?;
        if [old.id, new.id] != ids || new.status.state != VolumeState::Ready {
            return Err(gone());
        }
        if let Some(accounts) = &self.parts.accounts {
            accounts.label_volume(new.id, &key.1, &old.created_by).await?;
            accounts.label_move(old.id, new.id).await?;
        }

        new.created_by.clone_from(&old.created_by);
        new.created_at = old.created_at;
        new.wanted_bytes = new.wanted_bytes.max(old.wanted_bytes);
        old.is_deleting = true;
        // Both are due for a call to their regions.
        new.synced_at = Timestamp(0);
        old.synced_at = Timestamp(0);

        VOLUMES.put(&mut batch, key, &new);
        VOLUMES.put(&mut batch, successor, &old);
        self.parts.records.commit(batch).await.map_err(failed)?;
        Ok(())
    }

    /// The outer error means that there was no response.
    pub(crate) async fn call(&self, member: MemberId, request: &Request) -> Result<Result<Status, Reason>, Reason> {
        self.parts.mesh.call(MANAGE, member, request).await.map_err(|error| self.no_response(member, &error))
    }

    /// Sends a deletion that was made at `at`. The time since then is not charged.
    async fn send_deletion(&self, owned: &Owned, at: Timestamp) -> Result<Result<Status, Reason>, Reason> {
        let age_ms = now().0.saturating_sub(at.0);
        let response = self.parts.mesh.call(DELETE, owned.member, &(owned.id, age_ms)).await;
        response.map_err(|error| self.no_response(owned.member, &error))
    }

    fn no_response(&self, member: MemberId, error: &CallError) -> Reason {
        let region = self.parts.members.region(member);
        Reason::new(ReasonCode::PeerUnreachable, format!("{region} does not respond ({error})"))
    }

    /// Asks for the period that an unanswered creation or growth may have begun. The host forgets it with the
    /// volume, and billing never countersigns a period that it does not know.
    async fn learn_missed_period(&self, owned: &mut Owned, order: &Order, asked_at: Timestamp) {
        let size_bytes = owned.status.size_bytes;
        let is_unconfirmed = owned.status.state == VolumeState::Creating || owned.wanted_bytes > size_bytes;
        if !is_unconfirmed {
            return;
        }

        // With the confirmed size, the request starts no growth. A failure must not hold up the deletion.
        let request = Request::Keep(Order { size_bytes, ..order.clone() });
        if let Ok(Ok(status)) = self.call(owned.member, &request).await {
            owned.rent.follow(&status, asked_at, now());
            owned.status = status;
        }
    }

    /// Stores the intent, sends it to the volume's region, and stores the response. The caller holds the volume's turn.
    async fn sync(&self, key: &Key, owned: &mut Owned) -> Result<(), SyncError> {
        let was_unanswered = owned.asked_at.is_some();
        let asked_at = *owned.asked_at.get_or_insert_with(now);
        let asked_at = owned.unconfirmed_since.unwrap_or(asked_at);
        owned.deleted_at = owned.is_deleting.then(|| owned.deleted_at.unwrap_or_else(now));
        self.store(key, owned).await.map_err(SyncError::Unanswered)?;
        let (id, periods) = (owned.id, owned.rent.last_number());
        let (pool, host) = (Some(owned.status.pool.clone()), owned.status.host.clone());
        let order = Order { id, size_bytes: owned.wanted_bytes, pool, host, periods };
        let members = self.parts.members.load();
        // A region that has left the federation still has the volumes that it keeps itself.
        let is_here = owned.member == self.parts.mesh.me();
        let response = if is_here || members.contains_key(&owned.member) || members.is_empty() {
            if owned.is_deleting && was_unanswered {
                self.learn_missed_period(owned, &order, asked_at).await;
            }
            match owned.deleted_at {
                Some(at) => self.send_deletion(owned, at).await,
                None => self.call(owned.member, &Request::Keep(order)).await,
            }
        } else {
            let problem = Some("its region has left the federation".to_owned());
            Ok(Ok(Status { state: VolumeState::Lost, period: None, problem, ..owned.status.clone() }))
        };
        owned.synced_at = now();
        let result = match response {
            Ok(Ok(status)) => {
                owned.rent.follow(&status, asked_at, owned.synced_at);
                (owned.status, owned.asked_at) = (status, None);
                owned.unconfirmed_since = None;
                Ok(())
            }
            Ok(Err(reason)) => {
                (owned.wanted_bytes, owned.asked_at) = (owned.status.size_bytes, None);
                owned.unconfirmed_since = Some(asked_at);
                owned.deleted_at = None;
                owned.status.problem = Some(reason.to_string());
                Err(SyncError::Refused(reason))
            }
            Err(reason) => {
                owned.status.problem = Some(reason.detail.clone());
                Err(SyncError::Unanswered(reason))
            }
        };
        owned.rent.stop_at(owned.deleted_at);
        self.store(key, owned).await.map_err(SyncError::Unanswered)?;
        let rental = Rental::From(owned.member, key.0.clone());
        let is_reported = owned.rent.report(self.parts.accounts.as_ref(), id, rental, true).await;
        if owned.is_deleting && result.is_ok() && !owned.rent.is_due {
            let mut batch = RecordBatch::default();
            VOLUMES.delete(&mut batch, key);
            forget_volume(&mut batch, id);
            self.parts.records.commit(batch).await.map_err(|error| SyncError::Unanswered(failed(error)))?;
        } else if is_reported {
            self.store(key, owned).await.map_err(SyncError::Unanswered)?;
        }
        result
    }

    /// Calls the regions of the volumes that are due. After a start, reports every volume to billing again.
    async fn maintain(&self, is_first: bool) -> Result<(), Reason> {
        let is_due = |owned: &Owned| {
            let is_unfinished = owned.asked_at.is_some()
                || owned.is_deleting
                || owned.rent.is_due
                || owned.status.state == VolumeState::Creating;
            is_first
                || now().0.abs_diff(owned.synced_at.0) >= if is_unfinished { SYNC_EVERY_MS.0 } else { SYNC_EVERY_MS.1 }
        };
        let due: Vec<Key> = self.all()?.into_iter().filter(|(_, owned)| is_due(owned)).map(|(key, _)| key).collect();
        let sync = |key: Key| async move {
            if let Ok((mut owned, _turn)) = self.lock(&key).await {
                owned.rent.is_due |= is_first;
                let _ = self.sync(&key, &mut owned).await;
            }
        };
        futures::stream::iter(due).for_each_concurrent(SYNCS_AT_ONCE, sync).await;
        Ok(())
    }
}

impl SyncError {
    fn into_api(self) -> ApiError {
        match self {
            Self::Refused(reason) => refused(reason),
            Self::Unanswered(reason) => refused(reason).stored(),
        }
    }
}

node_storage::stored_tables!(json: VOLUMES);
