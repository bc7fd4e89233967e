//! What a volume's snapshots cost. Its automatic ones are quoted with the volume, and are held to that quote.
//! It grows with the volume.

use super::automatic::Saved;
use super::{Key, Row, Snapshots, documents, effective, rotation};
use crate::owned::Owned;
use crate::spending;
use cpi::task::job::VolumeSite;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::spending::CostEstimate;
use node_api::time::now_ms;
use node_api::volume_snapshots::{SnapshotPrice, VolumeCopies, VolumeProtection, VolumeSnapshotSettings};
use node_api::volumes::{NewVolume, VolumeView};
use node_tasks::places::Policy;
use node_tasks::spending::Spend;

/// A price follows the hours of its tariff a little, so a quote covers a hundredth more.
fn is_within(costs: &[CostEstimate], quoted: &[CostEstimate]) -> bool {
    let covers = |most: &CostEstimate, cost: &CostEstimate| {
        most.currency == cost.currency && cost.amount_micro() <= most.scaled(101, 100).amount_micro()
    };
    costs.iter().all(|cost| quoted.iter().any(|most| covers(most, cost)))
}

pub(super) fn not_covered(name: &str, what: &str) -> String {
    format!("no quote covers {what}; confirm one with `causeway volume snapshot {name} --every auto`")
}

/// A volume that its region has priced, with the price of its automatic snapshots.
struct Offer {
    owned: Owned,
    snapshots: SnapshotPrice,
}

impl Offer {
    /// Only the volume's own rent is committed. Each snapshot is checked against the project's limits when it is taken.
    fn spend(&self, owner: &Owner<'_>, name: &str) -> Spend {
        let mut spend = spending::of_new(owner, name, &self.owned.status);
        self.snapshots.day_costs().into_iter().for_each(|cost| spend.add_cost(cost));
        spend
    }
}

impl Snapshots {
    /// What the snapshots of `owned` would cost with the settings of `row`, if it had `size_bytes`.
    pub(super) async fn price_of(&self, key: &Key, row: &Row, owned: &Owned, size_bytes: u64) -> SnapshotPrice {
        let status = &owned.status;
        let mut price = self.ports.price(owned.member, &status.pool, size_bytes, &effective(&row.settings)).await;

        if status.is_read_by_task || row.automatic.needs_task {
            match self.price_task(key, owned, size_bytes).await {
                Ok(costs) => price.task = costs,
                Err(_) => price.priced = false,
            }
        }
        price
    }

    async fn price_task(&self, key: &Key, owned: &Owned, size_bytes: u64) -> Result<Vec<CostEstimate>, ApiError> {
        let settings = VolumeSnapshotSettings::default();
        let mut task = documents::snapshot(&key.1, size_bytes, &settings, true, owned.status.is_read_by_task)?;

        let mut site = VolumeSite::new(owned.id, owned.member, owned.status.pools.clone());
        site.host.clone_from(&owned.status.host);
        site.class.clone_from(&owned.status.class);
        task.job.lasting_volumes[0].site = Some(site);

        self.ports.price_task(&Owner { user: &owned.created_by, project: &key.0 }, &task).await
    }

    /// What the volume's snapshots would cost after `change`, which is not applied.
    pub(crate) async fn price(&self, key: &Key, change: VolumeSnapshotSettings) -> Result<SnapshotPrice, ApiError> {
        let mut row = self.row(key)?;
        row.settings = self.checked_change(key, row.settings, change)?;

        let owned = self.owned(key)?;
        Ok(self.price_of(key, &row, &owned, owned.status.size_bytes).await)
    }

    /// Fails unless the policy and the quote allow an automatic snapshot now. The repair loop checks its second copy.
    pub(super) async fn check_quote(&self, key: &Key, row: &Row, owned: &Owned) -> Result<(), ApiError> {
        let parts = &self.volumes.parts;
        let is_home = owned.member == parts.mesh.me();
        if is_home && !owned.status.is_read_by_task && !row.automatic.needs_task {
            return Ok(());
        }
        if !is_home {
            Policy::of(&parts.records, &parts.members, &key.0)?.check_storage(owned.member)?;
        }

        let free = SnapshotPrice { size_bytes: owned.status.size_bytes, ..SnapshotPrice::default() };
        let quoted = row.automatic.quote.as_ref().unwrap_or(&free);
        let today = self.price_of(key, row, owned, quoted.size_bytes).await;

        // At the home, the first copy is free.
        let refusal = if !is_home && !today.priced {
            format!("{} names no price for it", parts.members.region(owned.member))
        } else if !is_home && !is_within(&today.rent, &quoted.rent) {
            not_covered(&key.1, "its rent")
        } else if !is_within(&today.task, &quoted.task) {
            not_covered(&key.1, "the task that takes it")
        } else {
            return Ok(());
        };
        Err(ApiError::new(Code::Refused, refusal))
    }

    async fn offer(&self, owner: &Owner<'_>, new: &NewVolume) -> Result<Offer, ApiError> {
        let key = (owner.project.to_owned(), new.name.clone());
        let owned = self.volumes.quote(owner, new).await?;

        let snapshots = self.price_of(&key, &Row::new(owned.id), &owned, new.size_bytes).await;
        Ok(Offer { owned, snapshots })
    }

    /// What a new volume and its automatic snapshots cost.
    pub async fn price_volume(&self, owner: &Owner<'_>, new: &NewVolume) -> Result<Spend, ApiError> {
        Ok(self.offer(owner, new).await?.spend(owner, &new.name))
    }

    /// Like [`Self::price_volume`], with the volume as it would be.
    pub async fn price_and_place_volume(
        &self,
        owner: &Owner<'_>,
        new: &NewVolume,
    ) -> Result<(Spend, VolumeView), ApiError> {
        let offer = self.offer(owner, new).await?;
        let view = self.volumes.view(&(owner.project.to_owned(), new.name.clone()), &offer.owned);
        Ok((offer.spend(owner, &new.name), view))
    }

    /// Makes the checks of [`Self::create_volume`], and returns the volume that it would create.
    pub(crate) async fn preview_volume(&self, owner: &Owner<'_>, new: &NewVolume) -> Result<VolumeView, ApiError> {
        let offer = self.offer(owner, new).await?;
        self.volumes.check_quota(owner.project, new.size_bytes)?;
        self.volumes.check_funds(&offer.spend(owner, &new.name)).await?;

        let mut view = self.volumes.view(&(owner.project.to_owned(), new.name.clone()), &offer.owned);
        view.protection = Some(VolumeProtection {
            copies: VolumeCopies::Empty,
            automatic: true,
            quoted: true,
            costs: offer.snapshots.day_costs(),
            ..VolumeProtection::default()
        });
        Ok(view)
    }

    /// Creates a volume that has automatic snapshots. If its region stops responding, it is returned as `creating`.
    pub async fn create_volume(&self, owner: &Owner<'_>, new: &NewVolume) -> Result<VolumeView, ApiError> {
        let key = (owner.project.to_owned(), new.name.clone());
        let offer = self.offer(owner, new).await?;
        let spend = offer.spend(owner, &new.name);

        let _turn = self.turn(&key).await;
        if let Some(earlier) = self.stale_row(&key)? {
            self.retire(&key, earlier, rotation::KEPT_AFTER_LOSS_MS).await?;
        }
        let view = self.volumes.create_quoted(owner, &new.name, offer.owned, &spend).await?;

        let mut row = self.row(&key)?;
        row.automatic.quote = Some(offer.snapshots);
        row.automatic.saved = Some(Saved { version: None, last_task: None, at_ms: now_ms() });
        self.store(&key, &row).await?;
        Ok(self.with_protection(view))
    }
}
