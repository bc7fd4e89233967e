//! Removes deleted datasets from the caches of the region and of its workers.
//!
//! A purge is stored, and repeated until no cache has the folder: a worker may be offline, or a run may still hold it.

use crate::protocol::cache_key;
use crate::rows::{Content, PURGES};
use crate::transfer::stored_artifacts;
use crate::{Datasets, failed};
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, MemberId};
use cpi::reason::Reason;
use cpi::task::job::JobFeatures;
use node_api::time::now_ms;
use node_storage::gate::{self, Action};
use std::collections::BTreeSet;

/// By then a cache has evicted the folder as idle, or its run has ended.
const REPEATED_MS: u64 = 120 * 86_400_000;

impl Datasets {
    /// Deletes what this node has cached of a version, and has the other caches follow.
    pub(crate) async fn purge(&self, home: MemberId, content: Content, is_purge: bool) -> Result<(), Reason> {
        let key = cache_key(home, &content.digest);
        PURGES.store(self.records(), &key, &now_ms()).await.map_err(failed)?;

        let cache = self.parts.cache.clone();
        let uploads = self.deleter(is_purge);
        self.with_store(move |store| {
            // The parts that a run has fetched would stay for a day. Those that anything else needs are kept.
            let fetched: Vec<ContentDigest> = stored_artifacts(store, content).ok().flatten().unwrap_or_default();
            uploads.forget(None, &fetched).map_err(|error| failed(error.detail))?;
            cache.remove(&key).map_err(failed)
        })
        .await
    }

    pub(crate) fn is_purging(&self, key: &ContentDigest) -> Result<bool, Reason> {
        PURGES.contains(self.records(), key).map_err(failed)
    }

    /// Ends the purge of content that its home has again.
    pub(crate) async fn end_purge(&self, key: &ContentDigest) -> Result<(), Reason> {
        if self.is_purging(key)? {
            PURGES.remove(self.records(), key).await.map_err(failed)?;
        }
        Ok(())
    }

    pub(crate) async fn repeat_purges(&self) -> Result<(), Reason> {
        let purges: Vec<(ContentDigest, u64)> =
            PURGES.rows(self.records()).collect::<Result<_, _>>().map_err(failed)?;
        if purges.is_empty() {
            return Ok(());
        }
        let keys: Vec<ContentDigest> = purges.iter().map(|(key, _)| *key).collect();

        let mut remaining = self.purge_own_caches(keys.clone()).await?;
        for (name, adapter) in self.parts.backends.all() {
            if !adapter.job_features().contains(JobFeatures::CACHE) {
                continue;
            }
            match adapter.purge_folders(keys.clone()).await {
                Ok(folders) => remaining.extend(folders),
                Err(error) => {
                    tracing::debug!(backend = name, %error, "failed to purge a cache; will retry");
                    remaining.extend(&keys);
                }
            }
        }

        let mut batch = RecordBatch::default();
        for (key, since_ms) in purges {
            let is_old = now_ms().saturating_sub(since_ms) > REPEATED_MS && gate::allows(Action::ExpireRecords);
            let is_done = !remaining.contains(&key) || is_old;
            if is_done && PURGES.get(self.records(), &key).map_err(failed)? == Some(since_ms) {
                PURGES.delete(&mut batch, &key);
            }
        }
        if batch.is_empty() { Ok(()) } else { self.records().commit(batch).await.map_err(failed) }
    }

    /// Returns the folders that runs still hold.
    async fn purge_own_caches(&self, keys: Vec<ContentDigest>) -> Result<BTreeSet<ContentDigest>, Reason> {
        let cache = self.parts.cache.clone();
        self.with_store(move |_| {
            for key in keys.iter().filter(|key| cache.contains(key)) {
                cache.remove(key).map_err(failed)?;
            }
            Ok(keys.into_iter().filter(|key| cache.contains(key)).collect())
        })
        .await
    }
}
