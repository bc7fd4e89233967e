//! Spot capacity and deferred starts in a [`World`]: pools with spot terms, runs that take time to stop and that save
//! checkpoints, and a log of all runs.
//!
//! `harvest` fills a job trace's idle chips with spot runs, and `shifting` moves tasks to cheap or clean hours.

pub(crate) mod harvest;
pub(crate) mod shifting;

use crate::executor::RunPhase;
use crate::node::Node;
use crate::queue::Event;
use crate::testing::submission;
use crate::trace::number;
use crate::wan::Wan;
use crate::world::World;
use consensus_core::catalogue::{PoolDetails, Update};
use consensus_core::negotiation::Cause;
use consensus_core::negotiation::{Attempt, NegotiationConfig, Negotiator, SpotTerms, Submission};
use cpi::task::TaskDocument;
use std::collections::{BTreeMap, BTreeSet};

const HOUR_MS: u64 = 3_600_000;

/// One run, from the start of its program.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stint {
    pub node: usize,
    /// The task's number.
    pub task: u64,
    pub is_spot: bool,
    pub began_ms: u64,
    /// When it ended, and how much of its time went into a result or a checkpoint.
    pub end: Option<(u64, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct Market {
    /// The terms of every pool.
    pub spot: Option<SpotTerms>,
    /// How long a cancelled run takes to stop.
    pub stop_ms: u64,
    /// How long a spot run takes to begin its work, and the interval between its checkpoints.
    pub checkpoints: Option<(u64, u64)>,
    /// Whether listings reach all regions at once, which is much faster to simulate than their exchange.
    pub shares_listings: bool,
    pub stints: Vec<Stint>,
    /// The positions in `stints` of the runs that have not ended.
    pub running: BTreeMap<Attempt, usize>,
    stopping: BTreeSet<Attempt>,
    pub preemptions: u64,
    /// Preemptions that broke the signed terms.
    pub breaches: Vec<String>,
}

impl Market {
    pub fn new(spot: Option<SpotTerms>, stop_ms: u64) -> Self {
        Self { spot, stop_ms, ..Self::default() }
    }

    /// Gives a starting node's pools their terms.
    pub fn prepare(&self, node: &Node, machine: &mut Negotiator) {
        let details = PoolDetails { spot: self.spot, ..Default::default() };
        machine.set_pool_details(node.pools.iter().map(|pool| (pool.spec.name.clone(), details.clone())).collect());
    }
}

/// A submission of a task with the top-level `fields`.
pub(crate) fn submission_of(number: u64, mut fields: serde_json::Value) -> Submission {
    (fields["name"], fields["command"]) = ("task".into(), serde_json::json!(["/bin/true"]));
    let task: TaskDocument = serde_json::from_value(fields).expect("a valid task");
    Submission { document: serde_json::to_vec(&task).expect("a task is JSON").into(), ..submission(number, &task) }
}

/// A world without faults for a simulation of weeks.
fn long_world(nodes: Vec<Node>, mut market: Market, ends_ms: u64) -> World {
    let mut config = NegotiationConfig { backoff_ms_max: 300_000, ..NegotiationConfig::default() };
    config.provider.runtime_ms_max = 90 * 24 * HOUR_MS;
    (config.provider.leases_per_origin_max, config.provider.holds_per_origin_max) = (100_000, 1_000);
    let mut world = World::asleep(1, Wan::uniform(nodes.len(), 20), config, nodes);
    market.shares_listings = true;
    (world.market, world.oracle, world.forgetful) = (Some(market), false, true);
    (world.pace.ttl_ms, world.invariants.every) = (ends_ms, 256);
    world.keep_no_trace();
    world.abridge(ends_ms * 1000);
    world.wake_all();
    world
}

impl World {
    fn market(&self) -> &Market {
        self.market.as_ref().expect("the world has a market")
    }

    pub(crate) fn shares_listings(&self) -> bool {
        self.market.as_ref().is_some_and(|market| market.shares_listings)
    }

    pub(crate) fn share_listing(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(machine) = &node.machine else { return };
        node.digests += 1;
        (node.published_changes, node.published_us) = (machine.provider().changes(), self.now_us);
        let listing = machine.listing(node.digests, self.pace.ttl_ms);
        for other in self.peers_of(index) {
            self.update(other, |machine, now| machine.handle_catalogue(now, Update::Listed(listing.clone())));
        }
    }

    /// The spot terms of a run's lease, and whether it is preempted.
    fn spot_state(&self, node: usize, attempt: Attempt) -> (Option<SpotTerms>, bool) {
        let lease = self.nodes[node].disk.lease(attempt);
        lease.map_or((None, false), |lease| (lease.facts.spot, lease.facts.cause == Cause::Preemption))
    }

    pub(crate) fn begin_stint(&mut self, node: usize, attempt: Attempt) {
        let is_spot = self.market.is_some() && self.spot_state(node, attempt).0.is_some();
        let Some(market) = &mut self.market else { return };
        market.running.insert(attempt, market.stints.len());
        market.stints.push(Stint { node, task: number(attempt.task), is_spot, began_ms: self.now_ms, end: None });
        if let Some((start_ms, every_ms)) = market.checkpoints.filter(|_| is_spot) {
            self.after_ms(start_ms + every_ms, Event::Checkpoint { node, attempt });
        }
    }

    pub(crate) fn save_periodic_checkpoint(&mut self, node: usize, attempt: Attempt) {
        let market = self.market();
        if let Some((_, every_ms)) = market.checkpoints.filter(|_| market.running.contains_key(&attempt)) {
            self.update(node, |machine, now| machine.note_own_checkpoint(now, attempt));
            self.after_ms(every_ms, Event::Checkpoint { node, attempt });
        }
    }

    /// Handles an order to cancel a run. Returns true if the run ends later.
    pub(crate) fn delays_stop(&mut self, node: usize, attempt: Attempt) -> bool {
        if self.market.is_none() || self.nodes[node].runs.get(&attempt).is_none_or(|run| run.phase != RunPhase::Running)
        {
            return false;
        }
        let (terms, is_preempted) = self.spot_state(node, attempt);
        let Some(market) = &mut self.market else { return false };
        let Some(stint) = market.running.get(&attempt).map(|at| market.stints[*at]) else { return false };
        if market.stopping.insert(attempt) {
            market.preemptions += u64::from(is_preempted);
            let ran_ms = self.now_ms - stint.began_ms;
            if is_preempted && terms.is_none_or(|terms| ran_ms < terms.min_runtime_ms) {
                let task = attempt.task;
                market.breaches.push(format!("spot_terms: {task} was preempted after {ran_ms} ms under {terms:?}"));
            }
            let stop_ms = market.stop_ms;
            self.after_ms(stop_ms, Event::Stop { node, attempt });
        }
        true
    }

    /// Logs the end of a run. A spot task later continues from its last checkpoint.
    pub(crate) fn end_stint(&mut self, node: usize, attempt: Attempt) {
        let Some(market) = &mut self.market else { return };
        market.stopping.remove(&attempt);
        let Some(at) = market.running.remove(&attempt) else { return };
        let is_done =
            self.nodes[node].runs.get(&attempt).is_some_and(|it| it.phase == RunPhase::Ended { cancelled: false });
        let stint = &mut market.stints[at];
        let (start_ms, every_ms) = market.checkpoints.filter(|_| stint.is_spot).unwrap_or((0, u64::MAX));
        let worked_ms = (self.now_ms - stint.began_ms).saturating_sub(start_ms);
        let kept_ms = if is_done { worked_ms } else { worked_ms / every_ms * every_ms };
        stint.end = Some((self.now_ms, kept_ms));
        if let Some(job) = self.jobs.get_mut(stint.task as usize).filter(|_| !is_done && kept_ms > 0) {
            job.run_ms = job.run_ms.saturating_sub(kept_ms).max(1);
        }
    }
}
