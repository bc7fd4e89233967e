//! Returns the datasets of a region that has lost its disk without a backup, and has joined again as a new member.
//!
//! No protocol can tell that member from an impostor, whom any one member could invite. So each region's operator hands
//! over what it has: a keeper its copies, a trustee its keys. The new member then adopts the copies like a restored home.

use crate::rows::{COPIES, StoredCopy};
use crate::{Datasets, failed};
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use node_api::datasets::{DatasetRecoveryView, HandOverView};
use node_api::problem::{ApiError, Code};

impl Datasets {
    /// Makes `successor` the home of what this region stores for `former`.
    pub(crate) async fn hand_over(&self, former: MemberId, successor: MemberId) -> Result<HandOverView, ApiError> {
        if !self.has_left(former) {
            let error = ApiError::new(Code::Conflict, format!("{} is still a member", self.region(former)));
            return Err(error.hint("If it has lost its data folder, expel it first."));
        }
        if successor == self.me || !self.parts.members.load().get(&successor).is_some_and(|known| known.active) {
            return Err(ApiError::new(Code::Conflict, format!("{} is no other active member", self.region(successor))));
        }

        let _lock = self.copies_lock.lock().await;
        let keys: Vec<(MemberId, TaskId)> =
            COPIES.rows(self.records()).within(&former).keys().collect::<Result<_, _>>().map_err(failed)?;

        let mut view = HandOverView::default();
        let mut batch = RecordBatch::default();
        for (_, id) in keys {
            self.end_sales(former, id).await?;
            self.close_meter((former, id), true).await?;

            let Some(copy) = self.copy(former, id)?.filter(|copy| copy.is_complete && copy.lent_from.is_none()) else {
                continue;
            };
            if self.copy(successor, id)?.is_some() {
                continue;
            }

            view.copies += 1;
            view.size_bytes += copy.content.size_bytes;
            self.forget_shares(former, &copy);

            let copy = StoredCopy { abandoned_ms: None, unclaimed: None, readers: Vec::new(), sharing: None, ..copy };
            COPIES.delete(&mut batch, &(former, id));
            COPIES.put(&mut batch, &(successor, id), &copy);
        }

        let keepers = self.hand_over_deposits(&mut batch, former, successor)?;
        view.keys_for = keepers.into_iter().map(|keeper| self.region(keeper)).collect();

        self.records().commit(batch).await.map_err(failed)?;
        tracing::warn!(%former, %successor, copies = view.copies, "handed over the datasets of a former member");
        Ok(view)
    }

    /// Adopts every copy that another region stores for this one, and that the catalogue lacks.
    pub(crate) async fn recover(&self) -> DatasetRecoveryView {
        let mut view = DatasetRecoveryView::default();
        let members: Vec<MemberId> = self.parts.members.load().keys().copied().collect();

        for member in members.into_iter().filter(|member| *member != self.me) {
            if let Err(reason) = self.adopt_copies_in(member, &mut view).await {
                tracing::warn!(%member, %reason, "failed to recover the datasets that a region stores");
                view.unreachable.push(self.region(member));
            }
        }
        view
    }
}
