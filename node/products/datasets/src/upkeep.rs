//! Background work: repeats a home's calls until they succeed, and evicts from the cache.

use crate::egress::Cover;
use crate::protocol::{CopyStatus, KEEP, Keep};
use crate::rows::{DROPS, ORDERS, Order, REMOVALS, RemovalState, VERSIONS, version_key};
use crate::{Datasets, failed};
use adapter_contract::sync::lock;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use futures::future::join_all;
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
/// Maximum number of copies that a home drives at once.
pub(crate) const ORDERS_AT_ONCE: usize = 16;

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

    async fn send_orders(&self) -> Result<(), Reason> {
        let mut orders: Vec<_> = ORDERS.rows(self.records()).collect::<Result<_, _>>().map_err(failed)?;
        orders.retain(|(_, order)| order.failure.is_none());
        lock(&self.ordered).retain(|key, _| orders.iter().any(|(ordered, _)| ordered == key));
        lock(&self.reserved).retain(|key, _| orders.iter().any(|(ordered, _)| ordered == key));

        // Transfers keep their places. The other orders take turns, since some may wait for an absent source for weeks.
        orders.sort_by_cached_key(|(key, _)| {
            let is_fetching = matches!(lock(&self.ordered).get(key), Some(CopyStatus::Fetching(_)));
            (!self.is_reachable(key.1), !is_fetching, rand::random::<u32>())
        });

        let first = orders.into_iter().take(ORDERS_AT_ONCE);
        let sent: Vec<_> = first.map(|((id, member), order)| self.send_order(id, member, order)).collect();
        join_all(sent).await.into_iter().collect()
    }

    async fn send_order(&self, id: TaskId, member: MemberId, order: Order) -> Result<(), Reason> {
        let key = version_key(&order.project, &order.name, order.version);
        let version = VERSIONS.get(self.records(), &key).map_err(failed)?;
        let Some((content, version)) = version.and_then(|version| Some((version.content?, version))) else {
            return ORDERS.remove(self.records(), &(id, member)).await.map_err(failed);
        };
        let was_stored = version.stored_in.contains(&member) || version.lost_in.contains(&member);
        let region = self.region(member);
        let last = lock(&self.ordered).get(&(id, member)).cloned();

        // The rules may have changed since the repair loop ordered the copy. A repair sends nothing to a new region.
        let is_excluded = order.automatic_ms.is_some() && member != self.me && {
            let policy = self.policy(&order.project)?;
            let can_tell = !was_stored && self.is_reachable(member) && self.tasks().is_ok();
            !policy.allows_storage(member) || (can_tell && !self.is_destination(&policy, &version, member))
        };
        if is_excluded {
            let withdrawn = self.update(&key, |_, batch| {
                ORDERS.delete(batch, &(id, member));
                if !was_stored {
                    DROPS.put(batch, &(member, id), &content);
                }
            });
            return withdrawn.await.map(drop);
        }

        let access = match last {
            _ if !was_stored && self.policy(&order.project)?.is_on_hold(member) => {
                Err(node_tasks::holds::explanation(&order.project))
            }
            _ if !self.is_reachable(member) => Err(format!("{region} cannot be reached")),
            // Only a new attempt needs a ticket. One that starts without fails at once, and is repeated.
            Some(CopyStatus::Fetching(_)) => {
                let project = self.project_for(member, &order.project)?;
                Ok(crate::protocol::Access { content, ticket: id, sources: Vec::new(), project })
            }
            _ => {
                // A restart has lost the order's reservation.
                let is_held = lock(&self.reserved).contains_key(&(id, member)) || !self.is_limited(&order.project);
                let cover = if is_held { Cover::Reservation } else { Cover::Estimate };
                self.access(&key, &version, content, member, cover).await.map_err(|reason| reason.detail)
            }
        };
        let status = match access {
            Err(why) => CopyStatus::Waiting(why),
            Ok(access) => {
                let is_lost = access.sources.is_empty() && access.ticket != id;
                let project = (member == self.me).then(|| order.project.clone());
                let label = format!("data:{}@{}", order.name, order.version);
                let keep = Keep { id, label, project, access, hour_micro_max: order.hour_micro_max };
                match self.parts.mesh.call(KEEP, member, &keep).await {
                    Ok(CopyStatus::Fetching(_) | CopyStatus::Waiting(_)) if is_lost => {
                        CopyStatus::Failed("no region has a whole copy any more".to_owned())
                    }
                    Ok(status) => status,
                    Err(error) => CopyStatus::Waiting(error.to_string()),
                }
            }
        };
        let failure = match status {
            CopyStatus::Complete => None,
            CopyStatus::Failed(why) => Some(why.chars().take(Reason::DETAIL_CHARS_MAX).collect()),
            status => {
                lock(&self.ordered).insert((id, member), status);
                return Ok(());
            }
        };
        lock(&self.ordered).remove(&(id, member));
        self.update(&key, |version, batch| match failure {
            // The order may have been withdrawn meanwhile.
            _ if !ORDERS.contains(self.records(), &(id, member)).unwrap_or(false) => {}
            None => {
                version.note_stored(member);
                version.copied_bytes += order.automatic_ms.map_or(0, |_| content.size_bytes);
                ORDERS.delete(batch, &(id, member));
                self.buy(batch, &key, id, member);
            }
            failure => {
                ORDERS.put(batch, &(id, member), &Order { failure, ..order });
                DROPS.set(batch, &(member, id), (!was_stored).then_some(&content));
            }
        })
        .await?;

        // After a failure, another region may take the copy.
        version.stored_in.iter().for_each(|stored| self.check_copies_in(*stored));
        Ok(())
    }
}
