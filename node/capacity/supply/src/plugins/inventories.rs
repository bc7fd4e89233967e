//! Schedules inventory polls of plugins. Polls of one plugin never overlap, because the older one could finish last.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The latest poll of each plugin.
#[derive(Default)]
pub(super) struct Inventories(BTreeMap<String, InventoryPoll>);

#[derive(Default)]
struct InventoryPoll {
    begun: Option<Instant>,
    /// At most one task, which is aborted on drop.
    in_flight: JoinSet<()>,
    failed: bool,
}

impl Inventories {
    /// Spawns `poll` if the previous poll of plugin `name` has finished and started at least `every` ago.
    pub(super) fn begin(&mut self, name: &str, every: Duration, poll: impl Future<Output = ()> + Send + 'static) {
        let last = self.0.entry(name.to_owned()).or_default();
        drop(last.in_flight.try_join_next());
        if last.in_flight.is_empty() && last.begun.is_none_or(|at| at.elapsed() >= every) {
            last.begun = Some(Instant::now());
            last.in_flight.spawn(poll);
        }
    }

    /// Records a poll's result. Returns true if it differs from the previous result.
    pub(super) fn ended(&mut self, name: &str, failed: bool) -> bool {
        self.0.get_mut(name).is_some_and(|last| std::mem::replace(&mut last.failed, failed) != failed)
    }

    /// Makes the next poll due as soon as none is in flight.
    pub(super) fn hasten(&mut self, name: &str) {
        if let Some(last) = self.0.get_mut(name) {
            last.begun = None;
        }
    }

    /// Forgets a removed plugin and aborts its poll.
    pub(super) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Tries to start a poll. If one starts, returns the sender that ends it.
    async fn begin(all: &mut Inventories, name: &str, every: Duration) -> Option<oneshot::Sender<()>> {
        // Let released polls finish.
        tokio::task::yield_now().await;
        let (end, ended) = oneshot::channel();
        all.begin(name, every, async { ended.await.unwrap_or_default() });
        (!end.is_closed()).then_some(end)
    }

    #[tokio::test]
    async fn a_slow_poll_delays_only_its_own_plugin() {
        let mut all = Inventories::default();
        let slow = begin(&mut all, "a", HOUR).await.unwrap();
        all.hasten("a");
        assert!(begin(&mut all, "a", Duration::ZERO).await.is_none());
        let mut other = begin(&mut all, "b", HOUR).await.unwrap();
        drop(slow);
        assert!(begin(&mut all, "a", HOUR).await.is_some(), "it was hastened");
        assert!(begin(&mut all, "a", HOUR).await.is_none(), "it is not due");
        all.remove("b");
        tokio::time::timeout(Duration::from_secs(10), other.closed()).await.expect("it ends with its plugin");
    }

    #[tokio::test]
    async fn only_changes_between_failure_and_success_are_reported() {
        let mut all = Inventories::default();
        begin(&mut all, "a", HOUR).await.unwrap();
        let news = [false, true, true, false, false].map(|failed| all.ended("a", failed));
        assert_eq!(news, [false, true, false, true, false]);
    }
}
