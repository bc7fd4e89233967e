//! Caches pool status from the negotiator, so that resolving an identifier can show its pool's free capacity.

use arc_swap::ArcSwap;
use cpi::ids::StableKey;
use cpi::resolve::Status;
use cpi::resource::ClassStatus;
use node_membership::known::KnownMembers;
use node_registry::identifiers::{ReportedPool, StatusSource};
use node_tasks::negotiation::NegotiationHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Refresh interval while the cache is being read.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Refresh interval while idle. The first response after a pause can be this stale, and reports its age.
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

struct StatusSnapshot {
    at: Instant,
    by_key: BTreeMap<StableKey, Status>,
    pools: Arc<[ReportedPool]>,
}

/// Cached status of the federation's pools, keyed by the identifiers that describe them. Clones share the cache.
#[derive(Clone)]
pub struct PoolWatch(Arc<Watch>);

struct Watch {
    seen: ArcSwap<StatusSnapshot>,
    /// Notified when a reader gets data that is due for a refresh.
    asked: Notify,
}

impl Default for PoolWatch {
    fn default() -> Self {
        let seen = StatusSnapshot { at: Instant::now(), by_key: BTreeMap::new(), pools: Arc::default() };
        Self(Arc::new(Watch { seen: ArcSwap::from_pointee(seen), asked: Notify::new() }))
    }
}

impl StatusSource for PoolWatch {
    fn status_of(&self, key: &StableKey) -> Option<Status> {
        let seen = self.0.seen.load();
        let since = seen.at.elapsed();
        if since >= REFRESH_INTERVAL {
            self.0.asked.notify_one();
        }
        let mut status = seen.by_key.get(key)?.clone();
        let since = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        status.age_ms = status.age_ms.saturating_add(since);
        Some(status)
    }

    fn pools(&self) -> Arc<[ReportedPool]> {
        self.0.asked.notify_one();
        Arc::clone(&self.0.seen.load().pools)
    }
}

impl PoolWatch {
    /// Refreshes the cache until `stop` is cancelled.
    pub async fn run(self, negotiation: NegotiationHandle, members: KnownMembers, stop: CancellationToken) {
        loop {
            self.look(&negotiation, &members).await;
            let next = async {
                tokio::time::sleep(REFRESH_INTERVAL).await;
                let _ = tokio::time::timeout(IDLE_REFRESH_INTERVAL - REFRESH_INTERVAL, self.0.asked.notified()).await;
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = next => {}
            }
        }
    }

    async fn look(&self, negotiation: &NegotiationHandle, members: &KnownMembers) {
        // If the driver is overloaded, keep the old data and retry later.
        let Ok(pools) = negotiation.pools().await else { return };
        let mut by_key = BTreeMap::new();
        for pool in &pools {
            let digest = &pool.digest;
            let Ok(region) = members.region(pool.member).parse() else { continue };
            let status = Status {
                region,
                pool: digest.name.to_string(),
                age_ms: pool.age_ms,
                cordoned: digest.cordoned || pool.draining,
                queue: u64::from(digest.waiting),
                classes: digest
                    .classes
                    .iter()
                    .map(|class| ClassStatus {
                        class: class.name.to_string(),
                        chip: class.chip.clone(),
                        total: class.total(),
                        free: class.free,
                        largest_fit: class.largest_fit,
                    })
                    .collect(),
            };
            by_key.extend(digest.identifiers.iter().map(|key| (*key, status.clone())));
        }
        let pools = pools.into_iter().map(|pool| ReportedPool {
            member: pool.member.to_string(),
            region: members.region(pool.member),
            digest: pool.digest,
        });
        self.0.seen.store(Arc::new(StatusSnapshot { at: Instant::now(), by_key, pools: pools.collect() }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn reading_stale_data_triggers_a_refresh() {
        let watch = PoolWatch::default();
        let asks = || {
            watch.status_of(&StableKey([7; 16]));
            watch.0.asked.notified().now_or_never().is_some()
        };
        assert!(!asks(), "fresh data triggers no refresh");
        let at = Instant::now().checked_sub(REFRESH_INTERVAL).expect("the clock has run for a second");
        watch.0.seen.store(Arc::new(StatusSnapshot { at, by_key: BTreeMap::new(), pools: Arc::default() }));
        assert!(asks());
    }
}
