//! Charges once for the chunks that the copies of one project share in this region.
//!
//! Each copy pays for the bytes that no earlier one has, as a part of the first price for its whole size. So a new version
//! leaves the others' rent as it is, and a deletion passes the shared chunks on to the next copy that has them.

use crate::protocol::Rent;
use crate::rows::{COPIES, Sharing, StoredCopy};
use crate::{Datasets, failed};
use adapter_contract::sync::lock;
use consensus_billing::rental::RentalPeriod;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use node_api::time::now;
use std::collections::BTreeMap;

/// The charged bytes of each version, by home and project. They are computed again after a copy has come or gone.
pub(crate) type Shares = BTreeMap<(MemberId, String), BTreeMap<TaskId, u64>>;

/// The part of `whole` that `bytes` cost.
fn part_of(whole: &RentalPeriod, bytes: u64) -> RentalPeriod {
    let size_bytes = bytes.min(whole.size_bytes);
    let micro = (u128::from(whole.price_hour_micro) * u128::from(size_bytes)).div_ceil(whole.size_bytes.max(1).into());
    let price_hour_micro = u64::try_from(micro).unwrap_or(whole.price_hour_micro);

    RentalPeriod { size_bytes, price_hour_micro, began_at: now(), ended_at: None, ..whole.clone() }
}

impl Datasets {
    /// Records what `rent` reports about a complete copy, and returns the copy. The caller holds the lock of the copies.
    pub(crate) async fn note_rented(&self, home: MemberId, rent: &Rent) -> Result<Option<StoredCopy>, Reason> {
        let Some(mut copy) = self.copy(home, rent.version)?.filter(|copy| copy.is_complete) else { return Ok(None) };
        let is_placed = copy.sharing.as_ref().is_some_and(|sharing| sharing.project == rent.project);
        if is_placed && copy.has_other_copy == rent.has_other_copy {
            return Ok(Some(copy));
        }

        if !is_placed {
            self.forget_shares(home, &copy);
            let position = self.sharers(home, &rent.project)?.last().map_or(0, |(position, ..)| position + 1);
            copy.sharing = Some(Sharing { project: rent.project.clone(), position });
            self.forget_shares(home, &copy);
        }
        copy.has_other_copy = rent.has_other_copy;

        COPIES.store(self.records(), &(home, rent.version), &copy).await.map_err(failed)?;
        Ok(Some(copy))
    }

    /// The period that would begin now for a copy with the price `whole`. Also records its share of the bytes. The caller
    /// holds the lock of the copies.
    pub(crate) async fn due_rent(
        &self,
        home: MemberId,
        rent: &Rent,
        whole: &RentalPeriod,
    ) -> Result<RentalPeriod, Reason> {
        let key = (home, rent.project.clone());
        let is_known = lock(&self.shares).contains_key(&key);
        if !is_known {
            let sharers = self.sharers(home, &rent.project)?;
            let pins: Vec<TaskId> = sharers.iter().map(|(_, _, pin)| *pin).collect();
            let added = self.with_store(move |store| Ok(store.added_bytes(&pins))).await?;

            let shares = sharers.into_iter().map(|(_, version, _)| version).zip(added).collect();
            lock(&self.shares).insert(key.clone(), shares);
        }

        let bytes = lock(&self.shares).get(&key).and_then(|shares| shares.get(&rent.version).copied());
        if let Some(copy) = self.copy(home, rent.version)?.filter(|copy| copy.added_bytes != bytes) {
            let copy = StoredCopy { added_bytes: bytes, ..copy };
            COPIES.store(self.records(), &(home, rent.version), &copy).await.map_err(failed)?;
        }
        Ok(part_of(whole, bytes.unwrap_or(whole.size_bytes)))
    }

    /// Call it when the artifacts of `copy` change. The caller holds the lock of the copies.
    pub(crate) fn forget_shares(&self, home: MemberId, copy: &StoredCopy) {
        if let Some(sharing) = &copy.sharing {
            lock(&self.shares).remove(&(home, sharing.project.clone()));
        }
    }

    /// The position, version id and pin of each rented copy of a project, in order.
    fn sharers(&self, home: MemberId, project: &str) -> Result<Vec<(u64, TaskId, TaskId)>, Reason> {
        let mut sharers = Vec::new();
        for row in COPIES.rows(self.records()).within(&home) {
            let ((_, version), copy) = row.map_err(failed)?;
            if let Some(sharing) = copy.sharing.filter(|sharing| sharing.project == project) {
                sharers.push((sharing.position, version, copy.pin));
            }
        }

        sharers.sort_unstable();
        Ok(sharers)
    }
}
