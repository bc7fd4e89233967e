//! A scheduler that never waits: gangs have adjacent servers, and a spare takes the place of a lost one at once.

use super::cluster::JobKind;
use super::{Order, RunEnd, SERVERS, Scheduler};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Default)]
pub(super) struct Ideal {
    servers: BTreeMap<u64, Vec<u32>>,
    /// The gangs to start, each with its size.
    ready: VecDeque<(u64, usize)>,
}

impl Scheduler for Ideal {
    fn advance(&mut self, _: u64) {}

    fn next_timeout_ms(&self) -> Option<u64> {
        None
    }

    /// One-server jobs would delay no gang, so they are not run.
    fn submit(&mut self, job: u64, kind: JobKind) {
        if kind.ranks > 1 {
            self.ready.push_back((job, kind.ranks as usize));
        }
    }

    fn close(&mut self, _: BTreeSet<u32>) {}

    fn end_run(&mut self, job: u64, end: RunEnd) {
        if end.findings.is_empty() {
            self.servers.remove(&job);
        } else {
            self.ready.push_back((job, self.servers[&job].len()));
        }
    }

    fn poll_order(&mut self) -> Option<Order> {
        let (job, ranks) = self.ready.pop_front()?;
        let used: BTreeSet<u32> = self.servers.values().flatten().copied().collect();
        let first_free = || (0..SERVERS).filter(|server| !used.contains(server)).take(ranks).collect();

        Some(Order::Start { job, servers: self.servers.entry(job).or_insert_with(first_free).clone() })
    }
}
