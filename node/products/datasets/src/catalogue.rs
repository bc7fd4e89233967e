//! The datasets of this region's projects: their versions, who may read them, and where they are stored.

use crate::destinations::Automatic;
use crate::egress::Cover;
use crate::holdings::put_removal;
use crate::protocol::{Access, CACHED, CopyStatus, GRANT, Grant, Open, Opened, ticket};
use crate::rows::{
    Content, DROPS, NUMBERS, ORDERS, OUTPUTS_BY_FILE, Order, PURCHASES, REMOVALS, StoredCopy, VERSIONS, Version,
    VersionKey, version_key,
};
use crate::{Datasets, failed};
use adapter_contract::sync::lock;
use async_trait::async_trait;
use consensus_base::time::Timestamp;
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::residency::admits;
use cpi::task::job::{DATASET_SCHEME, DatasetRef, FolderInput, PinnedDataset};
use futures::future::join_all;
use node_api::access::Owner;
use node_api::datasets::{DatasetChargeView, DatasetCopyView, DatasetView};
use node_api::places::Restrictions;
use node_api::problem::{ApiError, Code};
use node_api::time::{now_ms, rfc3339};
use node_storage::restore::take_skipped;
use node_tasks::service::datasets::{DatasetCatalogue, MergedOutputs, ResultFolder, StoredVersion};
use node_tasks::service::pipelines::OutputsByFile;
use std::collections::BTreeSet;

/// Maximum number of versions in a project, over all its datasets.
const VERSIONS_MAX: usize = 10_000;

/// A row of the catalogue.
pub(crate) type Entry = (VersionKey, Version);

pub(crate) fn reference((_, (name, number)): &VersionKey) -> String {
    format!("{name}@{number}")
}

fn conflict(detail: String) -> ApiError {
    ApiError::new(Code::Conflict, detail)
}

impl Datasets {
    /// The versions that `dataset` names, oldest first: one, or all of them.
    pub(crate) fn versions(&self, project: &str, dataset: &DatasetRef) -> Result<Vec<Entry>, Reason> {
        let (first, last) = (dataset.version.unwrap_or(0), dataset.version.unwrap_or(u32::MAX));
        let rows = VERSIONS.rows(self.records()).from(&version_key(project, &dataset.name, first));
        rows.through(&version_key(project, &dataset.name, last)).collect::<Result<_, _>>().map_err(failed)
    }

    /// The last of [`Self::versions`], without reading the others.
    fn latest(&self, project: &str, dataset: &DatasetRef) -> Result<Option<Entry>, Reason> {
        let first = version_key(project, &dataset.name, dataset.version.unwrap_or(0));
        let last = version_key(project, &dataset.name, dataset.version.unwrap_or(u32::MAX));
        VERSIONS.rows(self.records()).from(&first).through(&last).descending().next().transpose().map_err(failed)
    }

    /// Whether a project has [`VERSIONS_MAX`] versions. They are counted only once, and again near that limit. The caller
    /// holds the lock.
    fn is_full(&self, project: &str) -> bool {
        if lock(&self.version_counts).get(project).is_some_and(|count| *count < VERSIONS_MAX) {
            return false;
        }

        let count = VERSIONS.rows(self.records()).within(project).count();
        lock(&self.version_counts).insert(project.to_owned(), count);
        count >= VERSIONS_MAX
    }

    /// The version that `dataset` names, or the latest.
    pub(crate) async fn find(&self, project: &str, dataset: &DatasetRef) -> Result<Option<Entry>, Reason> {
        let found = self.latest(project, dataset)?;
        match dataset.version {
            Some(_) if found.is_some() => return Ok(found),
            Some(_) => drop(self.settle().await?),
            None => self.settle_latest(project, &dataset.name).await?,
        }
        self.latest(project, dataset)
    }

    /// Adds the next version to `batch`, and returns its key. The caller holds the lock.
    pub(crate) fn append(
        &self,
        batch: &mut RecordBatch,
        project: &str,
        name: &str,
        version: &Version,
    ) -> Result<VersionKey, Reason> {
        let names = (project.to_owned(), name.to_owned());
        let skipped = take_skipped(self.records(), batch, &format!("dataset {project} {name}")).map_err(failed)?;
        let number = NUMBERS.get(self.records(), &names).map_err(failed)?.unwrap_or(0) + skipped + 1;
        let key = version_key(project, name, number);
        NUMBERS.put(batch, &names, &number);
        VERSIONS.put(batch, &key, version);

        lock(&self.version_counts).entry(names.0).and_modify(|count| *count += 1);
        Ok(key)
    }

    /// Changes a version, unless it has been deleted. `change` may add to the same write.
    pub(crate) async fn update(
        &self,
        key: &VersionKey,
        change: impl FnOnce(&mut Version, &mut RecordBatch),
    ) -> Result<bool, Reason> {
        let (mut batch, _lock) = (RecordBatch::default(), self.catalogue_lock.lock().await);
        let Some(mut version) = VERSIONS.get(self.records(), key).map_err(failed)? else { return Ok(false) };
        change(&mut version, &mut batch);
        VERSIONS.put(&mut batch, key, &version);
        self.records().commit(batch).await.map(|()| true).map_err(failed)
    }

    /// Refuses a region that is outside a version's residency, or not cleared for it.
    pub(crate) fn check_admits(&self, name: &str, version: &Version, member: MemberId) -> Result<(), ApiError> {
        let hint = "Only `causeway data declassify` lifts restrictions, and it needs the role declassifier.";
        let refused = |why: String| ApiError::new(Code::Refused, why).hint(hint);
        let residency = self.tasks()?.residency_for(&version.residency, &version.classifications);
        let residency = residency.map_err(|error| refused(format!("{name}: {}", error.message)))?;
        let members = self.parts.members.load();
        if members.get(&member).is_some_and(|it| admits(&residency, member, &it.place.country, &it.place.city)) {
            return Ok(());
        }
        Err(refused(format!("{name} {}, so it cannot be in {}", version.restrictions(), self.region(member))))
    }

    /// Adds a version whose content is in the store. If it equals the latest, returns that with its own settings, and false.
    pub(crate) async fn add(
        &self,
        project: &str,
        dataset: &DatasetRef,
        new: Version,
    ) -> Result<(Entry, bool), ApiError> {
        let _lock = self.catalogue_lock.lock().await;
        self.add_locked(project, dataset, new).await
    }

    /// Like [`Self::add`], for a version that was made from `base`. Returns `None` if that is no longer the latest.
    pub(crate) async fn add_after(
        &self,
        project: &str,
        dataset: &DatasetRef,
        base: Option<&Entry>,
        new: Version,
    ) -> Result<Option<(Entry, bool)>, ApiError> {
        let _lock = self.catalogue_lock.lock().await;
        let latest = self.latest(project, dataset)?;
        if latest.as_ref().map(|(key, _)| key) != base.map(|(key, _)| key) {
            return Ok(None);
        }
        self.add_locked(project, dataset, new).await.map(Some)
    }

    async fn add_locked(
        &self,
        project: &str,
        dataset: &DatasetRef,
        mut new: Version,
    ) -> Result<(Entry, bool), ApiError> {
        let facts = |it: &Version| {
            (it.content, it.site_folder.clone(), it.pools.clone(), it.residency.clone(), it.classifications.clone())
        };
        let same =
            self.latest(project, dataset)?.filter(|(_, latest)| latest.loan.is_none() && facts(latest) == facts(&new));
        if same.is_none() && self.is_full(project) {
            let detail =
                format!("project {project} already has {VERSIONS_MAX} versions of datasets, which is the limit");
            return Err(conflict(detail).hint("Remove some with `causeway data delete`."));
        }
        let known = same.map(|(key, latest)| {
            new = latest;
            key
        });
        if let Some(content) = new.content {
            let copy = StoredCopy::new(content, format!("{DATASET_SCHEME}{dataset}"), Some(project.to_owned()));
            if !self.add_copy(self.me, new.id, copy).await? {
                return Err(conflict(format!("a part of {} is not here: upload it first", content.digest)));
            }
        }
        let was_lost = known.is_some() && !new.stored_in.contains(&self.me);
        new.note_stored(self.me);
        let (mut batch, is_new) = (RecordBatch::default(), known.is_none());
        let key = known.map_or_else(|| self.append(&mut batch, project, &dataset.name, &new), Ok)?;
        VERSIONS.put(&mut batch, &key, &new);
        DROPS.delete(&mut batch, &(self.me, new.id));
        REMOVALS.delete(&mut batch, &(self.me, new.id));
        ORDERS.delete(&mut batch, &(new.id, self.me));
        let has_restored = self.restore_lost(&mut batch, project, dataset, &new).await?;
        self.records().commit(batch).await.map_err(failed)?;

        if is_new {
            self.check_new_version(&key, new.id);
        }
        if has_restored || was_lost {
            self.check_copies_in(self.me);
        }
        Ok(((key, new), is_new))
    }

    /// Gives a copy to the other lost versions that have the content of `new`, and returns whether there were any. The
    /// caller holds the lock.
    async fn restore_lost(
        &self,
        batch: &mut RecordBatch,
        project: &str,
        dataset: &DatasetRef,
        new: &Version,
    ) -> Result<bool, Reason> {
        let Some(content) = new.content else { return Ok(false) };
        let mut has_restored = false;
        for (key, mut version) in self.versions(project, dataset)? {
            let is_lost_twin = version.id != new.id && version.content == new.content && version.stored_in.is_empty();
            if !is_lost_twin || version.loan.is_some() || self.check_admits("", &version, self.me).is_err() {
                continue;
            }

            let copy = StoredCopy::new(content, format!("{DATASET_SCHEME}{dataset}"), Some(project.to_owned()));
            if self.add_copy(self.me, version.id, copy).await? {
                version.note_stored(self.me);
                VERSIONS.put(batch, &key, &version);
                DROPS.delete(batch, &(self.me, version.id));
                REMOVALS.delete(batch, &(self.me, version.id));
                has_restored = true;
            }
        }
        Ok(has_restored)
    }

    /// Deletes versions, and their copies everywhere.
    pub(crate) async fn delete(&self, project: &str, dataset: &DatasetRef) -> Result<bool, ApiError> {
        Ok(!self.delete_with(project, dataset, false).await?.is_empty())
    }

    /// Like [`Self::delete`], and returns the versions. A purge also removes their chunks from the engines at once.
    pub(crate) async fn delete_with(
        &self,
        project: &str,
        dataset: &DatasetRef,
        is_purge: bool,
    ) -> Result<Vec<Entry>, ApiError> {
        self.settle().await?;
        let guard = self.catalogue_lock.lock().await;
        let (versions, mut batch) = (self.versions(project, dataset)?, RecordBatch::default());
        for (key, version) in &versions {
            VERSIONS.delete(&mut batch, key);
            ORDERS.delete_within(&mut batch, &version.id);
            OUTPUTS_BY_FILE.delete(&mut batch, &version.id);
            Self::forget_loan(&mut batch, version);
            lock(&self.obstacles).remove(&version.id);
            for member in version.regions().into_iter().chain([self.me]) {
                let Some(content) = version.content_for(member) else { continue };
                DROPS.put(&mut batch, &(member, version.id), &content);
                if is_purge {
                    put_removal(&mut batch, key, version.id, member, content);
                }
            }
        }
        self.records().commit(batch).await.map_err(failed)?;
        drop(guard);

        let shares = versions.iter().flat_map(|(_, version)| &version.shares);
        let lent: Vec<_> = shares.filter_map(|share| Some((share.reader, share.copy?))).collect();
        for (reader, id) in lent {
            self.drop_lent(reader, id, is_purge).await?;
        }

        self.send_drops(Some(self.me)).await?;
        Ok(versions)
    }

    /// Orders a copy in a region. A copy that is there already is checked, and repaired.
    pub(crate) async fn order_copy(&self, entry: &Entry, member: MemberId) -> Result<(), ApiError> {
        self.place_order(entry, member, None, None).await
    }

    /// An order that is neither `automatic` nor a `user`'s saves the data from a region that leaves, and no hard limit
    /// refuses it.
    pub(crate) async fn place_order(
        &self,
        entry: &Entry,
        member: MemberId,
        automatic: Option<Automatic>,
        user: Option<&str>,
    ) -> Result<(), ApiError> {
        let (key, version) = entry;
        let (project, (name, number)) = key.clone();
        let never = || {
            let error = conflict(format!("{} is a folder of the site, and never leaves it", reference(key)));
            error.hint("Read it in a task, which runs where the folder is.")
        };
        version.content.ok_or_else(never)?;
        self.check_loan(key, version)?;
        if version.loan.is_some() && member != self.me {
            return Err(conflict(format!(
                "{} belongs to another region's project, and gets no copies",
                reference(key)
            )));
        }
        self.check_admits(&reference(key), version, member)?;
        if member != self.me {
            self.policy(&project)?.check_storage(member)?;
        }
        if member == self.me {
            self.store().project_bytes().check(&project)?;
        }

        let is_limited = automatic.is_some() || user.is_some();
        let reserved = if is_limited { self.reserve_copy(entry, member, user).await? } else { None };

        let automatic_ms = automatic.map(|_| now_ms());
        let hour_micro_max = automatic.and_then(|it| it.hour_micro_max);
        let order = Order { project, name, version: number, failure: None, automatic_ms, hour_micro_max };
        self.update(key, |version, batch| {
            // The owner may have deleted a copy since the loop read the version.
            let has_had_copy = version.stored_in.contains(&member) || version.lost_in.contains(&member);
            if automatic.is_some() && version.wanted_copies(self.me) < 2 && !has_had_copy {
                return;
            }
            ORDERS.put(batch, &(version.id, member), &order);
            DROPS.delete(batch, &(member, version.id));
            REMOVALS.delete(batch, &(member, version.id));
            // So that a deletion reaches an incomplete copy.
            if automatic.is_some() && version.gets_ciphertext(member, self.me) {
                version.add_keeper(member);
            } else {
                version.note_reader(member);
            }
        })
        .await?;

        lock(&self.reserved).extend(reserved.map(|reserved| ((version.id, member), reserved)));
        Ok(())
    }

    /// Deletes the copy in one region, if another region confirms that it has one. It is not made again.
    pub(crate) async fn remove_copy(&self, entry: &Entry, member: MemberId) -> Result<(), ApiError> {
        self.remove_copy_with(entry, member, false).await
    }

    /// Like [`Self::remove_copy`]. A purge also removes its chunks from that region's engine at once.
    pub(crate) async fn remove_copy_with(
        &self,
        (key, version): &Entry,
        member: MemberId,
        is_purge: bool,
    ) -> Result<(), ApiError> {
        let content =
            version.content_for(member).ok_or_else(|| conflict(format!("{} has no copies", reference(key))))?;
        let others = version.stored_in.iter().copied().filter(|other| *other != member).collect();
        let (others, _) = self.grant_all(version, others, self.me, 0).await;
        let mut is_last = false;
        self.update(key, |version, batch| {
            is_last = version.stored_in.contains(&member) && !others.iter().any(|it| version.stored_in.contains(it));
            if !is_last {
                let was_lost = version.lost_in.contains(&member);
                let wanted = version.wanted_copies(self.me);
                version.stored_in.retain(|stored| *stored != member);
                version.lost_in.retain(|lost| *lost != member);
                version.set_keeper(member, None);

                let left = u8::try_from(version.stored_in.len()).unwrap_or(u8::MAX).max(1);
                if !was_lost && left < wanted {
                    version.next_copies = Some(version.inherited_copies());
                    version.copies = left;
                }

                ORDERS.delete(batch, &(version.id, member));
                DROPS.put(batch, &(member, version.id), &content);
                if is_purge {
                    put_removal(batch, key, version.id, member, content);
                }
            }
        })
        .await?;
        if is_last {
            let detail = format!("no region but {} confirms a copy of {}", self.region(member), reference(key));
            return Err(conflict(detail).hint("Copy it to another region first, or delete the version itself."));
        }
        Ok(self.send_drops(Some(self.me)).await?)
    }

    /// Asks the regions in `asked` to let `reader` fetch their copies. Returns those that did, and whether another may do
    /// so later. `bought` is the number of the quote for egress that was bought for this, or 0.
    pub(crate) async fn grant_all(
        &self,
        version: &Version,
        mut asked: Vec<MemberId>,
        reader: MemberId,
        bought: u32,
    ) -> (Vec<MemberId>, bool) {
        let grant = Grant { id: version.id, reader, egress: Some(bought) };
        asked.retain(|member| self.parts.members.load().contains_key(member));
        let count = asked.len();
        asked.retain(|member| self.is_reachable(*member));
        let calls: Vec<_> = asked.iter().map(|member| self.parts.mesh.call(GRANT, *member, &grant)).collect();
        let replies = join_all(calls).await;
        for (member, _) in asked.iter().zip(&replies).filter(|(_, reply)| matches!(reply, Ok(false))) {
            self.check_copies_in(*member);
        }
        let may_recover = count > asked.len() || replies.iter().any(Result::is_err);
        let granted = asked.iter().zip(&replies).filter(|(_, reply)| matches!(reply, Ok(true)));
        (granted.map(|(member, _)| *member).collect(), may_recover)
    }

    /// Lets `reader` fetch a version. There are no sources if no other copy is left.
    pub(crate) async fn access(
        &self,
        key: &VersionKey,
        version: &Version,
        content: Content,
        reader: MemberId,
        cover: Cover,
    ) -> Result<Access, Reason> {
        let bought = self.buy_egress(key, version, reader, cover).await?;
        let others = version.readable_in().into_iter().filter(|member| *member != reader).collect();
        let (sources, mut may_recover) = self.grant_all(version, others, reader, bought).await;

        let project = self.project_for(reader, &key.0)?;
        let mut access =
            Access { content, ticket: ticket(self.me, version.id, reader), sources, project, encrypted: None };
        if access.sources.is_empty() {
            may_recover |= self.fall_back_to_keepers((key, version), reader, &mut access).await?;
        }
        if access.sources.is_empty() && may_recover { Err(self.unreachable_copies(version)) } else { Ok(access) }
    }

    pub(crate) fn unreachable_copies(&self, version: &Version) -> Reason {
        let regions: Vec<String> = version.stored_in.iter().map(|member| self.region(*member)).collect();
        let why = format!("it is stored in {}, and no copy can be reached", regions.join(", "));
        Reason::new(ReasonCode::PeerUnreachable, why)
    }

    /// Lets a region that takes part in a task read one of the task's datasets.
    pub(crate) async fn open_for(&self, from: MemberId, open: Open) -> Result<Opened, Reason> {
        let refused = |why: &str| Ok(Opened::Refused(why.to_owned()));
        let read_model = self.parts.negotiation.read_model();
        let takes_part = read_model.may_read(from, open.task)
            && read_model.takes_part(from, open.task)
            && read_model.takes_part(open.origin, open.task);
        let found = self.tasks()?.task_with_document(open.task).map_err(failed)?;
        let Some((task, spec)) = found.filter(|(task, _)| takes_part && task.custody.origin == self.me) else {
            // This node's record may be behind.
            return Err(Reason::new(ReasonCode::Busy, "the region is not known to take part in the task"));
        };
        let is_named = spec.job.datasets.iter().any(|input| input.from == open.dataset);
        let Some(dataset) = open.dataset.parse::<DatasetRef>().ok().filter(|_| is_named) else {
            return refused("the task does not read it");
        };
        let project = Owner::parse(&task.record.principal).project;
        let Some((key, version)) = self.versions(project, &dataset)?.pop() else { return refused("it was deleted") };
        if let Err(reason) = self.check_loan(&key, &version) {
            return refused(&reason.detail);
        }
        if let Err(error) = self.check_admits("it", &version, from) {
            return refused(&error.detail);
        }
        let Some(content) = version.content else {
            return match version.site_folder.filter(|_| from == self.me) {
                Some(folder) => Ok(Opened::Site(folder, version.pools)),
                None => refused("it never leaves its region"),
            };
        };
        let is_removing = REMOVALS.contains(self.records(), &(from, version.id)).map_err(failed)?;
        let was_removed = is_removing || version.purged_in.contains(&from);
        if was_removed && from != self.me && !self.policy(project)?.allows_storage(from) {
            return refused("the project's policy has removed it from this region");
        }
        if !version.readers.contains(&from) || was_removed {
            let noted = self.update(&key, |version, batch| {
                version.note_reader(from);
                REMOVALS.delete(batch, &(from, version.id));
            });
            noted.await?;
        }
        let _reservation = match self.reserve_reading(project, &version, from).await {
            Err(reason) if reason.code == ReasonCode::BudgetExceeded => {
                return refused(&format!("its egress is not covered: {}", reason.detail));
            }
            reserved => reserved?,
        };
        let access = match self.access(&key, &version, content, from, Cover::Estimate).await {
            Err(reason) if reason.code == ReasonCode::WaitingForInputs => return Ok(Opened::Restoring(reason.detail)),
            access => access?,
        };
        // After an adoption, a region that stores the only copy asks too.
        let is_own_copy = version.readable_in().contains(&from) && open.origin != self.me;
        if access.sources.is_empty() && !is_own_copy {
            return refused("no region has a whole copy any more; upload it again with `causeway data put`");
        }
        Ok(Opened::Granted(access))
    }

    pub(crate) fn view(&self, (key, listed): &Entry) -> Result<DatasetView, Reason> {
        // One batch moves a finished copy from the orders to the version. Read them in that order, so that it
        // is in at least one.
        let orders: Vec<_> =
            ORDERS.rows(self.records()).within(&listed.id).collect::<Result<_, _>>().map_err(failed)?;
        let current = VERSIONS.get(self.records(), key).map_err(failed)?;
        let version = current.as_ref().filter(|current| current.id == listed.id).unwrap_or(listed);

        let mut view = DatasetView::default();
        (view.project, (view.name, view.version)) = key.clone();
        view.reference = reference(key);
        if let Some(Content { digest, .. }) = version.content {
            let sha256 = self.uploads().sha256_name(&digest).map_err(|error| failed(error.detail))?;
            view.digest = Some(sha256.unwrap_or(digest).to_string());
            view.listed_digest = sha256.map(|_| digest.to_string());
        }
        (view.size_bytes, view.files) = (version.content.map(|content| content.size_bytes), version.files);
        (view.residency, view.classifications) = (version.residency.clone(), version.classifications.clone());
        (view.site_folder, view.pools) = (version.site_folder.clone(), version.pools.clone());
        let (left, stored): (Vec<MemberId>, Vec<MemberId>) =
            version.stored_in.iter().partition(|it| self.has_left(**it));
        view.stored_in = stored.iter().map(|member| self.region(*member)).collect();
        let encrypted = stored.iter().filter(|member| version.encrypted_in(**member).is_some());
        view.encrypted_in = encrypted.map(|member| self.region(*member)).collect();
        view.lost_in = version.lost_in.iter().chain(&left).map(|member| self.region(*member)).collect();
        view.copies = version.wanted_copies(self.me);
        view.up_to = version.cost_limit().filter(|_| view.copies > 1).map(<[_]>::to_vec);
        view.copied_bytes = version.copied_bytes;
        view.state = match stored.len() {
            _ if version.loan.as_ref().is_some_and(|loan| loan.is_ended) => "unshared",
            0 => "lost",
            1 if view.copies > 1 || !view.lost_in.is_empty() => {
                view.one_copy = Some(self.why_one_copy(key, version, &orders));
                "one_copy"
            }
            _ => {
                view.one_copy = self.keyless_copies(version);
                if view.one_copy.is_some() { "one_copy" } else { "stored" }
            }
        }
        .to_owned();
        view.shares = version.shares.iter().map(|share| self.share_view(key, share)).collect::<Result<_, _>>()?;
        view.shared_from = version.loan.as_ref().map(|loan| node_api::dataset_shares::DatasetOfferView {
            grant: Some(loan.signed.clone()),
            ..self.offer_view(&loan.grant)
        });
        view.task = version.task.map(|task| task.to_string());
        (view.created_at, view.created_by) = (rfc3339(Timestamp(version.created_ms)), version.created_by.clone());
        for ((id, member), order) in orders {
            let mut copy = DatasetCopyView::default();
            (copy.region, copy.failed, copy.detail) = (self.region(member), order.failure.is_some(), order.failure);
            match lock(&self.ordered).get(&(id, member)).filter(|_| !copy.failed) {
                Some(CopyStatus::Fetching(done)) => copy.done_bytes = *done,
                Some(CopyStatus::Waiting(why)) => copy.detail = Some(why.clone()),
                _ => {}
            }
            view.copying.push(copy);
        }
        for row in PURCHASES.rows(self.records()).within(&version.id) {
            let ((_, member), purchase) = row.map_err(failed)?;
            if let Some(period) = purchase.period.filter(|period| period.price_hour_micro > 0) {
                let mut charge = DatasetChargeView::default();
                (charge.region, charge.currency) = (self.region(member), period.currency);
                charge.price_hour_micro = period.price_hour_micro;
                charge.size_bytes = period.size_bytes;
                view.charges.push(charge);
            }
        }
        Ok(view)
    }

    /// Like [`Self::view`], and asks the regions that have read the version whether they still cache it.
    pub(crate) async fn full_view(&self, entry: &Entry) -> Result<DatasetView, Reason> {
        let (mut view, version) = (self.view(entry)?, &entry.1);
        let Some(Content { digest, .. }) = version.content else { return Ok(view) };
        let mut asked = [&version.readable_in()[..], &version.readers[..]].concat();
        asked.retain(|member| self.is_reachable(*member));
        asked.sort_unstable();
        asked.dedup();
        let calls: Vec<_> = asked.iter().map(|member| self.parts.mesh.call(CACHED, *member, &digest)).collect();
        let replies = join_all(calls).await;
        let cached = asked.iter().zip(&replies).filter(|(_, reply)| matches!(reply, Ok(true)));
        view.cached_in = cached.map(|(member, _)| self.region(*member)).collect();
        Ok(view)
    }
}

#[async_trait]
impl DatasetCatalogue for Datasets {
    async fn resolve(&self, project: &str, dataset: &DatasetRef) -> Result<Option<(u32, PinnedDataset)>, Reason> {
        let Some((key, version)) = self.find(project, dataset).await? else { return Ok(None) };
        self.check_loan(&key, &version)?;

        let (_, (_, number)) = key;
        let (me, content) = (self.me, version.content);
        if let Some(Content { digest, .. }) = content {
            let is_remote = !version.stored_in.contains(&me) && !self.holds(me, &digest);
            let noted =
                self.parts.negotiation.update(move |machine, _| machine.set_remote_input(me, digest, is_remote));
            // Without this hint the task is still placed.
            let _ = noted.await;
        }
        let mut pinned = PinnedDataset::new(me, content.map(|it| it.digest), content.map_or(0, |it| it.size_bytes));
        (pinned.residency, pinned.classifications) = (version.residency, version.classifications);
        pinned.pools = version.pools;
        Ok(Some((number, pinned)))
    }

    async fn confirm_reader(&self, owner: Owner<'_>, dataset: &DatasetRef, until_ms: u64) -> Result<(), Reason> {
        match self.versions(owner.project, dataset)?.pop() {
            Some(entry) => self.confirm_read(&entry, owner.user, until_ms).await,
            None => Ok(()),
        }
    }

    async fn settle_outputs(&self) -> Result<(), Reason> {
        self.settle().await.map(drop)
    }

    async fn add_result(&self, project: &str, dataset: &DatasetRef, folder: ResultFolder) -> Result<(), Reason> {
        let refused = |error: ApiError| Reason::new(ReasonCode::PolicyRefused, error.detail);
        let version = Version::of_result(folder);
        self.check_admits(&dataset.name, &version, self.me).map_err(refused)?;
        self.add(project, dataset, version).await.map(drop).map_err(refused)
    }

    async fn add_merged(&self, project: &str, dataset: &DatasetRef, outputs: MergedOutputs) -> Result<(), Reason> {
        self.add_outputs(project, dataset, outputs).await
    }

    async fn folder_at_home(
        &self,
        project: &str,
        version: &DatasetRef,
        buyer: Option<&str>,
    ) -> Result<FolderInput, Reason> {
        let deleted = || Reason::new(ReasonCode::InputLost, format!("the dataset {version} was deleted"));
        let entry = self.versions(project, version)?.pop().ok_or_else(deleted)?;
        self.stored_folder(&entry, buyer).await
    }

    fn outputs_by_file(&self, project: &str, version: &DatasetRef) -> Result<Option<OutputsByFile>, Reason> {
        let Some((_, version)) = self.versions(project, version)?.pop() else { return Ok(None) };
        OUTPUTS_BY_FILE.get(self.records(), &version.id).map_err(failed)
    }

    fn restrictions_of_content(
        &self,
        project: &str,
        digests: &BTreeSet<ContentDigest>,
    ) -> Result<Vec<Restrictions>, Reason> {
        self.restrictions_with(project, digests)
    }

    fn stored_versions(&self, project: &str) -> Result<Vec<StoredVersion>, Reason> {
        self.versions_with_content(project)
    }

    fn homes_of(&self, digest: &ContentDigest) -> Result<Vec<MemberId>, Reason> {
        self.guests_with(digest)
    }

    fn is_lost(&self, project: &str, dataset: &DatasetRef) -> Result<bool, Reason> {
        let latest = self.latest(project, dataset)?;
        Ok(latest.is_some_and(|(_, version)| version.stored_in.iter().all(|member| self.has_left(*member))))
    }

    async fn remove(&self, project: &str, dataset: &DatasetRef) -> Result<(), Reason> {
        self.delete(project, dataset).await.map(drop).map_err(|error| failed(error.detail))
    }

    async fn expect_outputs(&self, task: TaskId) -> Result<(), Reason> {
        self.expect(task).await
    }
}
