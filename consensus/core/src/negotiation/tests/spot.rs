//! Spot capacity, with the ways in which preemption has gone wrong in other schedulers.

use super::net::Net;
use super::{submission, task_id};
use crate::catalogue::{PoolDetails, Update};
use crate::negotiation::*;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use cpi::task::TaskDocument;
use serde_json::{Value, json};

const NOTICE_MS: u64 = 20_000;

/// One region with servers of 8 cores, at 0.2 per core-hour and 60 % less as spot.
pub(super) struct Market {
    pub net: Net,
    details: PoolDetails,
    listings: u64,
    /// Whether runs get their inputs at once.
    stages: bool,
}

impl Market {
    pub fn new(servers: u32, min_runtime_ms: u64) -> Self {
        let mut net = Net::of(&[(servers, 0)], NegotiationConfig::default());
        net.stopping = Some(Default::default());
        let details = PoolDetails { spot: SpotTerms::new(600, NOTICE_MS, min_runtime_ms).ok(), ..Default::default() };
        let mut market = Self { net, details, listings: 0, stages: true };
        market.announce();
        market
    }

    fn announce(&mut self) {
        let details = [("p".to_owned(), self.details.clone())].into();
        self.net.update(0, |machine, _| machine.set_pool_details(details));
        self.pass(0);
    }

    /// Lets time pass in steps of a second.
    pub fn pass(&mut self, seconds: u64) {
        for step in 0..=seconds {
            self.net.wait(if step == 0 { 10 } else { 1_000 });
            self.net.settle();
            let prepared = self.net.nodes[0].runs.iter().filter(|(_, started)| self.stages && !**started);
            for run in prepared.map(|(run, _)| *run).collect::<Vec<_>>() {
                self.net.feed(0, Input::Run(run, RunNotice::Staged));
            }
            self.net.settle();
            self.listings += 1;
            let listing = self.net.provider(0).listing(self.listings, 60_000);
            self.net.update(0, |machine, now| machine.handle_catalogue(now, Update::Listed(listing)));
        }
    }

    pub fn submit(&mut self, n: u64, cores: u32, fields: Value) {
        let mut document = json!({ "name": "story", "command": ["/bin/true"], "resources": { "cpu": cores } });
        document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let task: TaskDocument = serde_json::from_value(document).unwrap();
        let document = serde_json::to_vec(&task).unwrap().into();
        self.net.feed(0, Input::Submit(Box::new(Submission { document, ..submission(n, &task) })));
        self.pass(1);
    }

    fn spot(&mut self, n: u64, cores: u32) {
        self.submit(n, cores, json!({ "capacity": "spot" }));
    }

    pub fn run_of(&self, n: u64) -> Option<Attempt> {
        self.net.nodes[0].runs.iter().find(|(run, started)| run.task == task_id(n) && **started).map(|(run, _)| *run)
    }

    /// The tasks whose programs run, including those that have had their notice.
    pub fn running(&self) -> Vec<u64> {
        (1..100).filter(|n| self.run_of(*n).is_some()).collect()
    }

    fn noticed(&self) -> Vec<u64> {
        (1..100).filter(|n| self.net.stopping.iter().flatten().any(|run| run.task == task_id(*n))).collect()
    }

    /// Ends the runs that have had their notice.
    fn obey(&mut self) {
        for run in self.net.stopping.replace(Default::default()).unwrap() {
            self.net.nodes[0].runs.remove(&run);
            let outcome =
                RunOutcome { reason: Some(ReasonCode::Cancelled.into()), wall_ms: 10, ..RunOutcome::default() };
            self.net.feed(0, Input::Run(run, RunNotice::Ended(Box::new(outcome))));
        }
        self.pass(2);
    }

    fn finish(&mut self, n: u64) {
        let run = self.run_of(n).unwrap();
        self.net.end_run(0, run);
        self.pass(3);
    }

    pub fn price(&self, n: u64) -> u64 {
        self.net.nodes[0].disk.custody[&task_id(n)].binding.as_ref().unwrap().price_hour_micro
    }

    fn history(&self, n: u64) -> SpotHistory {
        self.net.nodes[0].disk.custody[&task_id(n)].facts.spot
    }
}

#[test]
fn a_spot_run_has_the_discount_and_returns_after_any_number_of_preemptions() {
    let mut market = Market::new(1, 0);
    market.submit(1, 8, json!({ "capacity": "spot", "retry": { "max_attempts": 1 } }));
    assert_eq!((market.price(1), market.history(1).terms), (640_000, market.details.spot));
    for owner in 2..40 {
        market.submit(owner, 8, json!({}));
        assert_eq!((market.running(), market.noticed()), (vec![1], vec![1]), "the owner waits for the exit");
        market.obey();
        assert_eq!((market.running(), market.price(owner)), (vec![owner], 1_600_000));
        market.finish(owner);
        assert_eq!(market.running(), [1]);
    }
    assert_eq!(market.history(1).preemptions, 38);
    market.finish(1);
    assert_eq!(market.net.end(0, task_id(1)), Some(None));
}

#[test]
fn spot_needs_a_pool_that_sells_it_and_never_preempts() {
    let mut market = Market::new(1, 0);
    market.spot(1, 8);
    market.spot(2, 1);
    market.pass(30);
    assert_eq!((market.running(), market.noticed()), (vec![1], vec![]));
    market.details.spot = None;
    market.announce();
    market.spot(3, 1);
    assert_eq!(market.net.end(0, task_id(3)), Some(Some(ReasonCode::BackendUnsupported)));
}

#[test]
fn nothing_is_preempted_for_a_plan_or_for_a_task_that_is_cancelled_while_it_stages() {
    let mut market = Market::new(1, 0);
    market.spot(1, 8);
    let Submission { document, need, wishes, .. } = submission(2, &super::task());
    let plan = cpi::ids::PlanId(task_id(2).0);
    let request = PlanRequest { plan, document, need, wishes, deadline_ms: None, hold: true, scores: Scores::NotAsked };
    market.net.feed(0, Input::Plan(Box::new(request)));
    market.pass(70);
    assert!(market.net.plans[0].offers[0].offer.start_in_ms >= NOTICE_MS, "the offer states the delay");
    market.stages = false;
    market.submit(3, 8, json!({}));
    market.pass(60);
    assert_eq!(market.net.holder(0, task_id(3)), Some(0));
    market.net.feed(0, Input::Cancel { task: task_id(3), principal: "tester".to_owned() });
    market.pass(2);
    assert_eq!(market.noticed(), [3]);
    market.obey();
    assert_eq!((market.running(), market.history(1).preemptions), (vec![1], 0));
    assert_eq!(market.net.provider(0).provider().capacity().free(0, 0).cpu_milli, 0, "the run has its room again");
}

#[test]
fn the_fewest_runs_with_the_least_unsaved_work_give_way() {
    let mut market = Market::new(1, 0);
    for n in 1..=4 {
        market.spot(n, 2);
        market.pass(10);
    }
    let saved = market.run_of(2).unwrap();
    market.net.update(0, |machine, now| machine.note_own_checkpoint(now, saved));
    market.submit(5, 4, json!({}));
    assert_eq!(market.noticed(), [2, 4]);
}

/// kueue#14543: the victim retakes the freed room, for ever.
#[test]
fn freed_room_is_kept_until_the_last_victim_has_gone() {
    let mut market = Market::new(1, 0);
    (1..=3).for_each(|n| market.spot(n, 4));
    market.submit(4, 8, json!({}));
    let slow = market.run_of(2).unwrap();
    assert!(market.net.stopping.as_mut().unwrap().remove(&slow));
    market.obey();
    market.pass(15);
    assert_eq!(market.running(), [2]);
    market.net.stopping = Some([slow].into());
    market.obey();
    assert_eq!(market.running(), [4]);
}

/// kueue#9876: users want a minimum run time.
#[test]
fn a_run_has_its_minimum_run_time_also_through_a_restart() {
    let mut market = Market::new(1, 120_000);
    market.spot(1, 8);
    market.submit(2, 8, json!({}));
    market.pass(60);
    market.net.crash(0);
    market.net.start(0);
    market.announce();
    market.pass(50);
    assert_eq!((market.running(), market.noticed()), (vec![1], vec![]));
    market.pass(10);
    assert_eq!((market.running(), market.noticed()), (vec![1], vec![1]));
    market.net.crash(0);
    market.net.start(0);
    market.announce();
    market.pass(5);
    assert_eq!(market.running(), [1]);
    market.obey();
    assert_eq!((market.running(), market.history(1).preemptions), (vec![2], 1));
}

/// kueue#534: large jobs starve.
#[test]
fn small_tasks_that_preempt_do_not_starve_a_large_one() {
    let mut market = Market::new(1, 0);
    market.submit(1, 2, json!({ "max_runtime": "10m" }));
    market.spot(2, 6);
    market.submit(3, 8, json!({}));
    market.pass(5);
    market.submit(4, 2, json!({ "max_runtime": "1h" }));
    market.pass(30);
    assert_eq!((market.running(), market.noticed()), (vec![1, 2], vec![]));
    market.finish(1);
    market.obey();
    assert_eq!(market.running(), [3]);
}

/// volcano#1772: preemption fails when a quota is the limit.
#[test]
fn an_origins_spot_runs_give_way_when_its_quota_is_the_limit() {
    let mut market = Market::new(2, 0);
    market.net.feed(0, Input::PartnerQuota(MemberId(1), Quota { cpu_milli: Some(8_000), ..Quota::default() }));
    market.spot(1, 8);
    market.submit(2, 8, json!({}));
    assert_eq!((market.running(), market.noticed()), (vec![1], vec![1]));
    market.obey();
    market.pass(30);
    assert_eq!(market.running(), [2]);
}

#[test]
fn a_gang_gives_way_whole_and_stays_within_one_domain() {
    let mut market = Market::new(3, 0);
    market.net.nodes[0].pools[0].gangs = true;
    let pools = market.net.nodes[0].pools.clone();
    market.net.feed(0, Input::Pools(pools));
    market.details.domains = [("s".to_owned(), vec![[1].into(), [0, 2].into()])].into();
    market.announce();
    market.submit(1, 8, json!({ "ranks": 3 }));
    assert_eq!(market.net.end(0, task_id(1)), Some(Some(ReasonCode::ShapeTooLarge)));
    market.submit(2, 8, json!({ "ranks": 2, "capacity": "spot" }));
    let mut servers: Vec<u32> = market.net.nodes[0].disk.leases[&market.run_of(2).unwrap()].servers().collect();
    servers.sort_unstable();
    assert_eq!(servers, [0, 2]);
    (3..=5).for_each(|n| market.submit(n, 8, json!({})));
    assert_eq!((market.running(), market.noticed()), (vec![2, 3], vec![2]));
    market.obey();
    assert_eq!(market.running(), [3, 4, 5]);
}

#[test]
fn auto_uses_spot_until_its_deadline_needs_guaranteed_capacity() {
    let mut market = Market::new(1, 0);
    market.submit(1, 8, json!({ "capacity": "auto", "max_runtime": "2m", "deadline": "6m" }));
    assert_eq!(market.price(1), 640_000);
    market.submit(2, 8, json!({}));
    market.obey();
    market.pass(120);
    market.finish(2);
    assert_eq!((market.running(), market.price(1)), (vec![1], 1_600_000));
    market.submit(3, 8, json!({}));
    assert!(market.noticed().is_empty());
}

#[test]
fn auto_runs_guaranteed_where_no_spot_is_sold() {
    let mut market = Market::new(1, 0);
    market.details.spot = None;
    market.announce();
    market.submit(1, 8, json!({ "capacity": "auto", "deadline": "1d" }));
    assert_eq!(market.price(1), 1_600_000);
    let lease = &market.net.nodes[0].disk.leases[&market.run_of(1).unwrap()];
    assert_eq!(read_document(&lease.document).unwrap().job.capacity, None, "an earlier release could run it");
}

/// The history after a preemption of a task that was resumed with these counts, which a peer may have written.
fn preempted_after(preemptions: u32, exempt: u32) -> SpotHistory {
    let mut market = Market::new(1, 0);
    market.spot(1, 8);
    market.net.crash(0);
    let history = SpotHistory { preemptions, exempt, preempted_ms: 1, ..market.history(1) };
    market.net.nodes[0].disk.custody.get_mut(&task_id(1)).unwrap().facts_mut().spot = history;
    market.net.start(0);
    market.announce();
    market.submit(2, 8, json!({}));
    market.pass(5);
    market.obey();
    market.history(1)
}

#[test]
fn the_count_of_preemptions_does_not_overflow() {
    let history = preempted_after(u32::MAX, 0);
    assert_eq!((history.preemptions, history.exempt), (u32::MAX, 1));
}

#[test]
fn the_count_of_exempt_runs_does_not_overflow() {
    let history = preempted_after(0, u32::MAX);
    assert_eq!((history.preemptions, history.exempt), (1, u32::MAX));
}
