//! Declares the versions of datasets and the copies of guests. Before a region leaves, last copies return to their homes.

use crate::Datasets;
use crate::catalogue::{Entry, reference};
use crate::rows::{COPIES, ORDERS, VERSIONS, WRITERS};
use async_trait::async_trait;
use consensus_store::{Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use cpi::task::job::DatasetRef;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::time::now_ms;
use node_dependencies::{Dependant, Effect, Holding, Kind, Object, Source, unreadable};
use node_membership::known::KnownMembers;
use node_mesh::Endpoint;
use node_storage::gate::{self, Action};
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;

/// Asks a home to give up the caller's copy of a version, once it has another. The response is false if the home has no
/// such version.
const EVACUATE: Endpoint<TaskId, bool> = Endpoint::new("datasets.evacuate");
/// How long the copies of a former member are kept, in case their owners ask for them.
const ABANDONED_MS: u64 = 30 * 86_400_000;
/// One request to drop a guest asks that guest this often, at this interval.
const RETURN_ROUNDS: u32 = 10;
const RETURN_INTERVAL: Duration = Duration::from_secs(1);

/// Blocking.
fn read_objects(records: &Records, members: &KnownMembers, me: MemberId) -> Result<Vec<Object>, StoreError> {
    let region = |member: &MemberId| Kind::Member.named(members.region(*member));
    let mut objects = Vec::new();

    for row in VERSIONS.rows(records) {
        let (key, version) = row?;
        let (project, (name, _)) = &key;
        let mut object = Object::owned(Kind::Dataset, Owner { user: &version.created_by, project }, reference(&key));
        object.alias = Some(name.clone());
        object.uses_any(version.pools.iter().map(|pool| Kind::Pool.named(pool)).collect(), Effect::Ends);

        // A borrowed version ends with its share, and is never moved.
        if version.loan.is_some() {
            objects.push(object);
            continue;
        }

        let remote: Vec<_> = version.stored_in.iter().filter(|member| **member != me).map(region).collect();
        if !remote.is_empty() {
            object.uses(region(&me), Effect::Evacuates);
        }
        if !version.stored_in.contains(&me) {
            object.uses_any(remote, Effect::Ends);
        }
        objects.push(object);
    }

    // Outputs that are about to become versions.
    for writer in WRITERS.rows(records).values() {
        let Some(written) = writer?.result else { continue };
        let owner = Owner { user: &written.user, project: &written.project };
        objects.extend(written.outputs.iter().map(|(_, name)| Object::owned(Kind::Dataset, owner, name)));
    }

    for row in COPIES.rows(records) {
        let ((home, id), copy) = row?;
        if home != me && copy.lent_from.is_none() && members.load().contains_key(&home) {
            let mut object = Object::guest(Kind::Dataset, members.region(home), id);
            object.uses(region(&me), Effect::Evacuates);
            objects.push(object);
        }
    }
    Ok(objects)
}

impl Datasets {
    pub(crate) fn serve_evacuations(self: &Arc<Self>) {
        self.parts.mesh.serve(EVACUATE, Arc::clone(self), |this, from, id| async move {
            this.give_up_copy(from, id).await.map_err(|error| error.detail)
        });
    }

    async fn give_up_copy(&self, member: MemberId, id: TaskId) -> Result<bool, ApiError> {
        if self.unreconciled_restore()?.is_some() {
            return Err(ApiError::new(Code::Busy, "the region was restored, and may not know all its datasets yet"));
        }

        let found = VERSIONS.rows(self.records()).find(|row| !row.as_ref().is_ok_and(|(_, version)| version.id != id));
        let Some(entry) = found.transpose().map_err(unreadable)? else { return Ok(false) };

        match self.remove_copy(&entry, member).await {
            Err(error) if error.code == Code::Conflict => self.copy_home(&entry).await?,
            Err(error) => return Err(error),
            // The owner has not asked for fewer copies, so the repair loop makes this one elsewhere.
            Ok(()) if entry.1.wanted_copies(self.me) > 1 => {
                let updated = self.update(&entry.0, |version, _| {
                    version.keep_wanting(&entry.1);
                    version.lost_in.push(member);
                });
                updated.await?;
            }
            Ok(()) => {}
        }
        Ok(true)
    }

    /// Orders a copy in this region, unless one is being made.
    pub(crate) async fn copy_home(&self, entry: &Entry) -> Result<(), ApiError> {
        let order = ORDERS.get(self.records(), &(entry.1.id, self.me)).map_err(unreadable)?;
        if order.is_none_or(|order| order.failure.is_some()) {
            self.order_copy(entry, self.me).await?;
        }
        Ok(())
    }

    /// Takes the next step towards having a version only in this region.
    async fn withdraw_copies(&self, entry: &Entry) -> Result<(), ApiError> {
        if !entry.1.stored_in.contains(&self.me) {
            return self.copy_home(entry).await;
        }
        for &member in &entry.1.stored_in {
            if member != self.me {
                self.remove_copy(entry, member).await?;
            }
        }
        Ok(())
    }

    /// Ends the charge for a copy whose home has left.
    async fn abandon_copy(&self, home: MemberId, id: TaskId) -> Result<(), ApiError> {
        let _lock = self.copies_lock.lock().await;
        let Some(mut copy) = self.copy(home, id)? else { return Ok(()) };
        self.end_sales(home, id).await?;

        copy.abandoned_ms = Some(now_ms());
        COPIES.store(self.records(), &(home, id), &copy).await.map_err(unreadable)
    }

    /// Evacuates the copies that the record lists for `home`. A former member has none there.
    pub(crate) async fn return_guest(&self, home: MemberId) -> Result<(), ApiError> {
        let region = self.region(home);
        for _ in 0..RETURN_ROUNDS {
            let mut copies = self.objects().await?;
            copies.retain(|copy| copy.origin.as_ref() == Some(&region));
            if copies.is_empty() {
                return Ok(());
            }

            for copy in copies {
                let id: TaskId = copy.id.name.parse().map_err(unreadable)?;
                let returned = self.return_to_home(id).await;
                returned.map_err(|error| error.hint("Try again later, or delete its copies anyway with --force."))?;
            }
            tokio::time::sleep(RETURN_INTERVAL).await;
        }

        let error = ApiError::new(Code::Busy, format!("{region} is still fetching the only copies of its datasets"));
        Err(error.hint("Repeat the request to continue the removal."))
    }

    async fn return_to_home(&self, id: TaskId) -> Result<(), ApiError> {
        let found = COPIES.rows(self.records()).flatten().find(|((_, stored), _)| *stored == id);
        let Some(((home, _), copy)) = found else { return Ok(()) };

        let is_known = self.parts.mesh.call(EVACUATE, home, &id).await.map_err(|error| {
            ApiError::new(Code::Conflict, format!("{} has not taken its dataset back: {error}", self.region(home)))
        })?;
        if !is_known && copy.unclaimed.is_none() {
            self.drop_copy(home, id, copy.content).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Source for Datasets {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let records = self.records().clone();
        let members = self.parts.members.clone();
        let me = self.me;
        spawn_blocking(move || read_objects(&records, &members, me)).await.map_err(unreadable)?.map_err(unreadable)
    }

    async fn holdings(&self, project: &str) -> Result<Vec<Holding>, ApiError> {
        let records = self.records().clone();
        let me = self.me;
        let project = project.to_owned();
        let read = move || crate::holdings::read(&records, me, &project);
        spawn_blocking(read).await.map_err(unreadable)?.map_err(unreadable)
    }

    async fn withdraw(&self, holding: &Holding) -> Result<(), ApiError> {
        self.withdraw_version(holding).await
    }

    async fn release(&self, dependant: &Dependant, _: &str) -> Result<(), ApiError> {
        let id = &dependant.object.id;
        let Some(project) = &id.project else { return self.return_to_home(id.name.parse().map_err(unreadable)?).await };
        let dataset: DatasetRef = id.name.parse().map_err(unreadable)?;

        if dependant.effect == Effect::Ends {
            return self.delete(project, &dataset).await.map(drop);
        }
        for entry in self.versions(project, &dataset)? {
            self.withdraw_copies(&entry).await?;
        }
        Ok(())
    }

    async fn forget_members(&self, gone: &[MemberId]) -> Result<(), ApiError> {
        for &home in gone {
            let copies: Vec<_> =
                COPIES.rows(self.records()).within(&home).collect::<Result<_, _>>().map_err(unreadable)?;
            for ((_, id), copy) in copies {
                match copy.abandoned_ms {
                    None => self.abandon_copy(home, id).await?,
                    Some(at) if now_ms().saturating_sub(at) < ABANDONED_MS => {}
                    Some(_) if !gate::allows(Action::ExpireData) => {}
                    Some(_) => self.drop_copy(home, id, copy.content).await?,
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
golden::calls!(EVACUATE);
