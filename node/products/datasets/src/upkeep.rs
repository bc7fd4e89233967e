//! Background work: repeats a home's calls until they succeed, and evicts from the cache.

use crate::rows::{DROPS, REMOVALS, RemovalState, VERSIONS};
use crate::{Datasets, failed};
use cpi::ids::MemberId;
use cpi::reason::Reason;
use node_telemetry::background;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const CALL_INTERVAL: Duration = Duration::from_millis(500);
const PURGE_INTERVAL: Duration = Duration::from_secs(10);
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// By this time after its start, the node has found all its runs again.
const REATTACHED_AFTER: Duration = Duration::from_secs(900);
/// A hold without a run ends after this time, which lets a cancelled run finish.
const ORPHANED_AFTER: Duration = Duration::from_secs(3 * 3600);

impl Datasets {
    pub(crate) fn start_upkeep(self: &Arc<Self>) {
        let (stop, began) = (&self.parts.stop, Instant::now());
        background::every("dataset_outputs", CALL_INTERVAL * 4, stop, self.clone(), |this| async move {
            this.settle().await.map(drop)
        });
        background::every("dataset_copies", CALL_INTERVAL, stop, self.clone(), |this| async move {
            // One task sends both, so that a deletion and an order for one region keep their sequence.
            this.send_drops(None).await?;
            this.send_orders().await
        });
        background::every("dataset_egress", CALL_INTERVAL, stop, self.clone(), |this| async move {
            this.read_meters().await
        });
        background::every("dataset_purges", PURGE_INTERVAL, stop, self.clone(), |this| async move {
            this.repeat_purges().await
        });
        background::every("dataset_removals", CALL_INTERVAL * 4, stop, self.clone(), |this| async move {
            this.confirm_purges().await
        });
        background::every("dataset_loans", crate::shares::POLL_INTERVAL, stop, self.clone(), |this| async move {
            this.poll_lenders().await
        });
        background::every("dataset_cache", SWEEP_INTERVAL, stop, self.clone(), move |this| async move {
            let (here, has_runs) = (Arc::clone(&this), began.elapsed() > REATTACHED_AFTER);
            let swept = this.with_store(move |_| {
                let applied = here.apply(&here.settings()?);
                here.parts
                    .cache
                    .sweep(ORPHANED_AFTER, |run| !has_runs || here.parts.runs.get(&run).is_some())
                    .map_err(failed)
                    .and(applied)
            });
            if let Err(reason) = swept.await {
                tracing::warn!(%reason, "failed to evict from the cache of datasets");
            }
            this.end_idle_sealings();
            this.drop_ended_loans().await?;
            this.drop_unclaimed().await
        });
    }

    /// Sends the pending deletions to the connected regions, or `only` to one.
    pub(crate) async fn send_drops(&self, only: Option<MemberId>) -> Result<(), Reason> {
        let mut drops: BTreeMap<_, _> = DROPS.rows(self.records()).collect::<Result<_, _>>().map_err(failed)?;

        // A deletion that was in flight when its purge was ordered has taken the row of both.
        for row in REMOVALS.rows(self.records()) {
            let (key, removal) = row.map_err(failed)?;
            if removal.state != RemovalState::Ordered || self.has_left(key.0) {
                continue;
            }

            let version = VERSIONS.get(self.records(), &removal.dataset).map_err(failed)?;
            if version.is_none_or(|version| !version.stored_in.contains(&key.0)) {
                drops.insert(key, removal.content);
            }
        }

        let mut failing = None;
        for ((member, id), content) in drops {
            let is_member = !self.has_left(member);
            let is_due = only.is_none_or(|only| only == member) && failing != Some(member);
            if !is_due || (is_member && !self.is_reachable(member)) {
                continue;
            }
            if member == self.me {
                // A new upload of the same content may take the copy back.
                let _lock = self.catalogue_lock.lock().await;
                let is_purge = REMOVALS.contains(self.records(), &(member, id)).map_err(failed)?;
                if is_purge || DROPS.contains(self.records(), &(member, id)).map_err(failed)? {
                    self.deliver_drop(member, id, content).await?;
                }
            } else if is_member && self.deliver_drop(member, id, content).await.is_err() {
                failing = Some(member);
                continue;
            }
            DROPS.remove(self.records(), &(member, id)).await.map_err(failed)?;
        }
        Ok(())
    }
}
