//! Runs periodic work for single machines, so that a slow platform or region delays no other machine.

use cpi::ids::TaskId;
use cpi::reason::Reason;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use node_telemetry::background::{self, Ticks};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub(crate) const TICK: Duration = Duration::from_secs(1);

/// One kind of work.
pub(crate) struct Job<S> {
    pub name: &'static str,
    pub concurrency: usize,
    /// The machines for which it is due.
    pub due: fn(&S) -> Vec<TaskId>,
    pub work: for<'a> fn(&'a S, TaskId) -> BoxFuture<'a, Result<(), Reason>>,
}

impl<S: Send + Sync + 'static> Job<S> {
    /// Runs until `stop`. The work for one machine never overlaps with itself.
    pub fn spawn(self, state: S, stop: &CancellationToken) {
        let ticks = Ticks::new(TICK, stop);
        background::spawn(self.name, stop.clone().run_until_cancelled_owned(self.run(state, ticks)));
    }

    async fn run(self, state: S, mut ticks: Ticks) {
        let mut queue = VecDeque::new();
        let mut claimed = BTreeSet::new();
        let mut running = FuturesUnordered::new();

        loop {
            tokio::select! {
                is_on = ticks.next() => {
                    if !is_on {
                        return;
                    }
                    queue.extend((self.due)(&state).into_iter().filter(|id| claimed.insert(*id)));
                }
                Some((id, result)) = running.next() => {
                    claimed.remove(&id);
                    if let Err::<(), Reason>(reason) = result {
                        tracing::warn!(job = self.name, machine = %id, %reason, "failed to maintain a machine; will retry");
                    }
                }
            }

            while running.len() < self.concurrency
                && let Some(id) = queue.pop_front()
            {
                let work = (self.work)(&state, id);
                running.push(async move { (id, work.await) });
            }
        }
    }
}
