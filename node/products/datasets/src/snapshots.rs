//! What the snapshots of volumes, which are versions of datasets, need of the catalogue. One that no task writes is
//! kept and claimed like the output of a task that has the id of its order.

use crate::outputs::output_id;
use crate::protocol::{EGRESS_PRICE, PRICE};
use crate::rows::{COPIES, Content, DEFAULT_COPIES, StoredCopy, Version, WRITERS, Writer, Written};
use crate::spending::egress_commitment;
use crate::{Datasets, failed};
use adapter_files::folder::{FilePart, Manifest};
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::DatasetRef;
use futures::future::join_all;
use node_api::datasets::DatasetView;
use node_api::places::Restrictions;
use node_api::problem::{ApiError, Code};
use node_api::spending::CostEstimate;
use node_api::time::now_ms;
use node_api::volume_snapshots::{ARCHIVE, SnapshotOrder, SnapshotPrice, VolumeSnapshotSettings};
use node_artifacts::ArtifactStore;
use node_tasks::places::volume_restrictions;
use std::collections::BTreeMap;
use std::io::Read;

const DAY_S: u128 = 86_400;

fn fence_of(order: &SnapshotOrder) -> Fence {
    Fence { epoch: Epoch { counter: 0, member: order.home }, attempt: 0 }
}

impl Datasets {
    /// An empty version with a snapshot's restrictions. They are its volume's, and those of `settings` or else of the last.
    fn restricted_version(
        &self,
        order: &SnapshotOrder,
        settings: &VolumeSnapshotSettings,
    ) -> Result<Version, ApiError> {
        let last = self.version_views(&order.project, &order.dataset)?.pop().unwrap_or_default();
        let residency = settings.residency.clone().unwrap_or(last.residency);
        let classifications = settings.classification.clone().map_or(last.classifications, |name| vec![name]);

        let inherited = volume_restrictions(self.records(), order.volume)?;
        let all = Restrictions::new(residency, classifications).and(&inherited);
        let conflict = |error| ApiError::new(Code::Refused, format!("the volume {inherited}, and {error}"));

        let mut version = Version::new(order.id, None, "");
        version.restrict_to(all.map_err(conflict)?);
        Ok(version)
    }

    /// Checks a snapshot's restrictions, and its project's quota or funds.
    pub async fn admit_snapshot(
        &self,
        order: &SnapshotOrder,
        settings: &VolumeSnapshotSettings,
        bytes: u64,
    ) -> Result<(), ApiError> {
        self.check_admits("the snapshot", &self.restricted_version(order, settings)?, order.host)?;
        if order.host == self.me {
            self.store().project_bytes().check(&order.project)?;
        }
        self.check_funds(&order.project, order.host, bytes).await?;
        Ok(())
    }

    /// What the snapshots of a volume of `size_bytes` in `pool` of `host` cost at most.
    pub async fn price_snapshots(
        &self,
        host: MemberId,
        pool: &str,
        size_bytes: u64,
        settings: &VolumeSnapshotSettings,
    ) -> SnapshotPrice {
        let every_s = settings.every_s.filter(|seconds| *seconds > 0);
        let kept = every_s.and(settings.keep).unwrap_or(1);
        let has_second_copy = settings.copies != Some(1);
        let mut price = SnapshotPrice { size_bytes, kept, priced: true, ..SnapshotPrice::default() };

        // The copy in the home is free. If the volume is there, any other region may get the second.
        let mut sellers = vec![host];
        if host == self.me {
            sellers = self.parts.members.load().keys().copied().collect();
            sellers.retain(|member| has_second_copy && *member != self.me && self.is_reachable(*member));
        }

        let calls: Vec<_> = sellers.iter().map(|seller| self.parts.mesh.call(PRICE, *seller, &size_bytes)).collect();
        let mut highest = BTreeMap::<String, u64>::new();
        for response in join_all(calls).await {
            price.priced &= response.is_ok();
            if let Ok(period) = response {
                let hour_micro = highest.entry(period.currency).or_default();
                *hour_micro = period.price_hour_micro.max(*hour_micro);
            }
        }
        let rents =
            highest.iter().map(|(currency, micro)| CostEstimate::hourly(currency, micro.saturating_mul(kept.into())));
        price.rent = CostEstimate::sum(rents);

        if host != self.me && has_second_copy {
            let response = self.parts.mesh.call(EGRESS_PRICE, host, &(pool.to_owned(), size_bytes)).await;
            price.priced &= response.is_ok();

            if let Ok(Some(period)) = response {
                let total_micro = egress_commitment(&period).micro;
                let day_micro = every_s.map_or(0, |seconds| (u128::from(total_micro) * DAY_S).div_ceil(seconds.into()));
                let day_micro = u64::try_from(day_micro).unwrap_or(u64::MAX);

                price.first_egress = CostEstimate::sum([CostEstimate::total(&period.currency, total_micro)]);
                price.later_egress =
                    CostEstimate::sum([CostEstimate { currency: period.currency, total_micro: 0, day_micro }]);
            }
        }
        price
    }

    /// Stores a volume of `pool` that holds about `bytes`, as an unclaimed copy.
    pub async fn keep_snapshot(
        &self,
        order: &SnapshotOrder,
        pool: &str,
        bytes: u64,
        mut archive: Box<dyn Read + Send>,
    ) -> Result<(), Reason> {
        let dataset = order.dataset.parse::<DatasetRef>().map_err(failed)?;
        let id = output_id(order.id, fence_of(order), 0);
        if self.copy(order.home, id)?.is_some() {
            return Ok(());
        }
        self.check_guest_room(order.home, bytes)?;

        let label = format!("data:{dataset}");
        if order.is_automatic {
            self.check_spare_room(order.home, &label, bytes)?;
        }

        let put = move |store: &ArtifactStore| {
            store.put_reader(&mut *archive).map_err(|error| Reason::new(ReasonCode::DiskFull, error.to_string()))
        };
        let stored = self.with_store(put).await?;
        let size_bytes = stored.size_bytes;
        let file = FilePart { path: ARCHIVE.to_owned(), digest: stored.digest, size_bytes, executable: false };
        let manifest = Manifest::new(Vec::new(), vec![file]).to_bytes();
        let manifest = self.store().put_bytes(manifest.into()).await.map_err(failed)?;

        let content = Content { digest: manifest.digest, size_bytes: manifest.size_bytes + size_bytes };
        let project = (order.home == self.me).then(|| order.project.clone());
        let mut copy = StoredCopy::new(content, label, project);
        copy.unclaimed = Some(order.id);
        copy.egress = self.quote_egress(order.home, pool, content, size_bytes).await?;

        let is_kept = self.add_copy(order.home, id, copy).await?;
        if is_kept { Ok(()) } else { Err(failed("the snapshot is not in the store")) }
    }

    /// Refuses a snapshot that nobody has asked for if it would fill the store. It shares chunks with the earlier ones.
    fn check_spare_room(&self, home: MemberId, label: &str, bytes: u64) -> Result<(), Reason> {
        let earlier = COPIES.rows(self.records()).within(&home).values().flatten().filter(|copy| copy.label == label);
        let new_bytes = bytes.saturating_sub(earlier.map(|copy| copy.content.size_bytes).max().unwrap_or(0));

        let checked = self.store().check_room(new_bytes.saturating_add(new_bytes / 4));
        checked.map_err(|error| Reason::new(ReasonCode::DiskFull, error.to_string()))
    }

    /// Deletes a stored snapshot that its owner has not claimed.
    pub async fn discard_snapshot(&self, order: &SnapshotOrder) -> Result<(), Reason> {
        let id = output_id(order.id, fence_of(order), 0);
        match self.copy(order.home, id)?.filter(|copy| copy.unclaimed.is_some()) {
            Some(copy) => self.drop_copy(order.home, id, copy.content).await,
            None => Ok(()),
        }
    }

    /// Has the repair loop keep a second copy of `NAME@VERSION`, for at most what `quote` names for one snapshot.
    pub async fn replicate_snapshot(
        &self,
        project: &str,
        reference: &str,
        quote: &SnapshotPrice,
    ) -> Result<(), ApiError> {
        let dataset: DatasetRef = reference.parse().map_err(failed)?;
        let Some(entry) = self.versions(project, &dataset)?.pop() else { return Ok(()) };

        // The volume may have grown since.
        let size_bytes = entry.1.content.map_or(0, |content| content.size_bytes).max(quote.size_bytes);
        let rent = quote.rent.iter().map(|rent| rent.scaled(1, quote.kept.into()));
        let costs = rent.chain(quote.first_egress.iter().cloned());
        let up_to = CostEstimate::sum(costs.map(|cost| cost.scaled(size_bytes, quote.size_bytes)));

        Ok(self.set_copies(&entry, DEFAULT_COPIES, Some(up_to)).await?)
    }

    /// Adds a stored snapshot to the catalogue, unless it is there. Returns false while its host does not respond.
    pub async fn claim_snapshot(
        &self,
        order: &SnapshotOrder,
        settings: &VolumeSnapshotSettings,
        user: &str,
    ) -> Result<bool, ApiError> {
        let lock = self.outputs_lock.lock().await;
        let versions = self.version_views(&order.project, &order.dataset)?;
        if versions.iter().any(|version| version.task == Some(order.id.to_string())) {
            return Ok(true);
        }

        let Version { residency, classifications, .. } = self.restricted_version(order, settings)?;
        let written = Written {
            provider: order.host,
            fence: fence_of(order),
            project: order.project.clone(),
            user: user.to_owned(),
            outputs: vec![(0, order.dataset.clone())],
            residency,
            classifications,
            copies: settings.copies.unwrap_or(2),
        };
        let writer = Writer { submitted_ms: now_ms(), result: Some(written) };
        WRITERS.store(self.records(), &order.id, &writer).await.map_err(failed)?;
        drop(lock);

        self.has_outputs_of(order.id).await
    }

    /// The versions of a dataset, oldest first.
    pub fn version_views(&self, project: &str, name: &str) -> Result<Vec<DatasetView>, ApiError> {
        let versions = self.versions(project, &name.parse::<DatasetRef>().map_err(failed)?)?;
        Ok(versions.iter().map(|entry| self.view(entry)).collect::<Result<Vec<_>, _>>()?)
    }

    /// Whether the catalogue has all the versions that a task has written.
    pub async fn has_outputs_of(&self, task: TaskId) -> Result<bool, ApiError> {
        self.settle().await?;
        Ok(!WRITERS.contains(self.records(), &task).map_err(failed)?)
    }

    /// Deletes `NAME@VERSION` if it exists. The caller has checked that nothing reads it.
    pub async fn delete_unread(&self, project: &str, reference: &str) -> Result<(), ApiError> {
        let dataset: DatasetRef = reference.parse().map_err(failed)?;
        self.delete(project, &dataset).await.map(drop)
    }
}
