//! The simulated market: equal regions that buy from each other, with probes, ratings and the scenario's misconduct.

use super::member::{Member, PROBE_MS};
use super::{Conduct, Control, CreditScenario, Figures, HOUR_MS};
use crate::node::Node;
use crate::testing::{place, pool, submission, task};
use crate::wan::Wan;
use crate::world::{Job, World};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{
    Attempt, CreditPolicy, CreditScores, DigestPace, EventKind, Input, LeasePhase, NegotiationConfig, Pin, Record,
    RunNotice, Scores, Submission, TaskState,
};
use consensus_credit::formula::{DAY_MS, SCORE_MAX};
use consensus_credit::probe::{Resources, Verdict, judge};
use consensus_credit::rating::{PUBLISH_EVERY_MS, Ratings};
use consensus_credit::{Citation, Subject};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::run::RunId;
use cpi::task::TaskSpec;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

/// Members at any time. The last is the one under study, or the last two if they collude.
const MEMBERS: usize = 6;
const SERVERS: u32 = 2;
const SERVER_CPU_MILLI: u64 = 8_000;
const TASK_CPU_MILLI: u64 = 2_000;
/// One task is submitted in each tick. With a mean duration of an hour, they use 42 % of the cores.
const TICK_MS: u64 = 180_000;
const SCORE_EVERY_MS: u64 = 5 * TICK_MS;
const REJOIN_EVERY_MS: u64 = 12 * HOUR_MS;
/// The price of a core for an hour at a provider that undercuts the others by a tenth, in millionths.
const UNDERCUT_MICRO: u64 = 180_000;
const RATINGS_LOSS_PERCENT: u32 = 10;

struct Market {
    world: World,
    scenario: CreditScenario,
    control: Option<Control>,
    rng: ChaCha8Rng,
    /// By region, including those that have not joined yet or have left.
    members: Vec<Member>,
    active: BTreeSet<MemberId>,
    probes: BTreeSet<TaskId>,
    /// Runs whose provider has decided whether to drop them.
    decided: BTreeSet<Attempt>,
    /// By provider: the awards of the last day, and the probes of all days.
    awards: Vec<u64>,
    probes_run: Vec<u64>,
    /// When each member first found the overstated claim.
    found_ms: BTreeMap<usize, u64>,
    /// The pairs of origin and provider that `Control::BestOnly` excludes.
    shunned: BTreeSet<(usize, MemberId)>,
}

pub(super) fn run(scenario: &CreditScenario, seed: u64, control: Option<Control>, lines: bool) -> (World, Figures) {
    let mut market = Market::new(*scenario, seed, control, lines);
    let end_ms = scenario.days * DAY_MS;
    for ms in (0..end_ms).step_by(TICK_MS as usize) {
        market.run_until(ms);
        market.change_conduct(ms);
        if ms.is_multiple_of(PUBLISH_EVERY_MS) {
            market.publish_ratings();
        }
        if ms.is_multiple_of(SCORE_EVERY_MS) {
            market.update_scores();
            market.probe();
        }
        market.submit_work();
    }
    market.run_until(end_ms);
    let figures = market.figures();
    market.world.run_while(DAY_MS, World::is_quiet);
    (market.world, figures)
}

impl Market {
    fn new(scenario: CreditScenario, seed: u64, control: Option<Control>, lines: bool) -> Self {
        let names = if scenario.conduct == Conduct::Rejoins { scenario.days * DAY_MS / REJOIN_EVERY_MS } else { 1 };
        let regions = MEMBERS - 1 + names as usize;
        let nodes = (0..regions).map(|i| Node::new(MemberId(i as u64 + 1), place(i), vec![pool("cpu", SERVERS, 0)]));
        // Nothing is lost or partitioned, so frequent renewals and digests would only slow the simulation.
        let config = NegotiationConfig { lease_ttl_ms: DAY_MS, renew_every_ms: DAY_MS / 3, ..Default::default() };
        let mut world = World::asleep(seed, Wan::uniform(regions, 10), config, nodes.collect());
        world.pace = DigestPace { interval_ms: TICK_MS, ttl_ms: DAY_MS };
        world.oracle = false;
        // The fault scenarios check the capacity accounting at every step.
        world.invariants.every = 16;
        world.jobs.push(Job::default());
        world.synced_records = Some(Vec::new());
        if lines {
            world.keep_lines();
        }
        world.wake_all();
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x6372_6564_6974);
        let now = world.nodes[0].clock.now(0).wall;
        let members = world.nodes.iter().map(|node| Member::new(node.member, now, rng.random(), MEMBERS as u32 - 1));
        let members = members.collect();
        let mut market = Self {
            world,
            scenario,
            control,
            rng,
            members,
            active: BTreeSet::new(),
            probes: BTreeSet::new(),
            decided: BTreeSet::new(),
            awards: vec![0; regions],
            probes_run: vec![0; regions],
            found_ms: BTreeMap::new(),
            shunned: BTreeSet::new(),
        };
        let founders = if scenario.conduct == Conduct::Joins { MEMBERS - 1 } else { MEMBERS };
        (0..regions).for_each(|index| market.set_active(index, index < founders));
        market
    }

    fn now(&self) -> Timestamp {
        self.world.nodes[0].clock.now(self.world.now_us).wall
    }

    fn active_indices(&self) -> Vec<usize> {
        self.active.iter().map(|member| self.world.index(*member)).collect()
    }

    /// The number of members under study at any time.
    fn studied(&self) -> usize {
        if self.scenario.conduct == Conduct::Colludes { MEMBERS / 3 } else { 1 }
    }

    fn is_studied(&self, index: usize) -> bool {
        index >= MEMBERS - self.studied()
    }

    /// Adds or removes a member. Its runs continue.
    fn set_active(&mut self, index: usize, is_active: bool) {
        let (member, place) = (self.members[index].id, self.world.nodes[index].place.clone());
        if is_active {
            self.active.insert(member);
        } else {
            self.active.remove(&member);
        }
        for other in 0..self.members.len() {
            self.world.feed(other, Input::Member { member, place: place.clone(), active: is_active });
        }
    }

    fn undercut(&mut self, index: usize) {
        self.world.nodes[index].pools[0].spec.price.cpu_core_hour_micro = UNDERCUT_MICRO;
        let pools = self.world.nodes[index].pools.clone();
        self.world.feed(index, Input::Pools(pools));
    }

    fn change_conduct(&mut self, ms: u64) {
        let last = MEMBERS - 1;
        match self.scenario.conduct {
            Conduct::Overstates if ms == DAY_MS => self.undercut(last),
            Conduct::Drops if ms == 0 => self.undercut(last),
            Conduct::Rejoins if ms.is_multiple_of(REJOIN_EVERY_MS) => {
                let next = last + (ms / REJOIN_EVERY_MS) as usize;
                if next > last {
                    self.set_active(next - 1, false);
                    self.set_active(next, true);
                }
                self.undercut(next);
            }
            Conduct::Joins if ms == (self.scenario.days - 1) * DAY_MS => self.set_active(last, true),
            _ => {}
        }
    }

    fn drop_percent(&self, index: usize) -> u32 {
        match self.scenario.conduct {
            _ if !self.is_studied(index) => 0,
            Conduct::Drops | Conduct::Rejoins => 30,
            Conduct::Reforms if self.world.now_ms < 6 * HOUR_MS => 100,
            _ => 0,
        }
    }

    fn publish_ratings(&mut self) {
        let now = self.now();
        let indices = self.active_indices();
        for &from in &indices {
            let rater = self.members[from].id;
            let mut scores = self.members[from].ledger.ratings(now, rater, &self.active);
            if self.scenario.conduct == Conduct::Colludes && self.is_studied(from) {
                for (member, score) in &mut scores {
                    *score = if self.is_studied(self.world.index(*member)) { SCORE_MAX } else { 0 };
                }
            }
            for &to in indices.iter().filter(|to| **to != from) {
                if self.rng.random_range(0..100) >= RATINGS_LOSS_PERCENT {
                    let ratings = Ratings { rater, issued: now, scores: scores.clone() };
                    self.members[to].ratings.accept(now, ratings).expect("simulated ratings are well-formed");
                }
            }
        }
    }

    fn update_scores(&mut self) {
        let now = self.now();
        self.shunned.clear();
        for index in self.active_indices() {
            self.members[index].admit(now, &self.active);
            let members = self.members[index].scores(now, &self.active, self.control);
            let mut policy = CreditPolicy::default();
            match self.control {
                Some(Control::ScoresOff) => policy.weight = 0,
                Some(Control::BestOnly) => {
                    policy.min = u32::from(members.values().copied().max().unwrap_or(0)) * 4 / 5;
                    let below = members.iter().filter(|(_, score)| u32::from(**score) < policy.min);
                    self.shunned.extend(below.map(|(member, _)| (index, *member)));
                }
                _ => {}
            }
            self.world.feed(index, Input::CreditPolicy(policy));
            self.world.feed(index, Input::Credit(CreditScores { members, ..CreditScores::default() }));
        }
    }

    fn submit(&mut self, origin: usize, mut spec: TaskSpec, run_ms: u64, scores: Scores) -> TaskId {
        spec.resources.cpu.milli = TASK_CPU_MILLI;
        self.world.jobs.push(Job { run_ms, ..Job::default() });
        let submission = Submission { scores, ..submission(self.world.jobs.len() as u64 - 1, &spec) };
        let id = submission.task;
        self.world.feed(origin, Input::Submit(Box::new(submission)));
        id
    }

    /// Submits a task that its origin must buy from another region.
    fn submit_work(&mut self) {
        let indices = self.active_indices();
        let origin = indices[self.rng.random_range(0..indices.len())];
        let mut spec = task();
        spec.placement.exclude_regions.push(self.world.nodes[origin].place.region.clone());
        let run_ms = self.rng.random_range(HOUR_MS / 2..3 * HOUR_MS / 2);
        self.submit(origin, spec, run_ms, Scores::NotAsked);
    }

    /// Submits the probes that came due since the last call.
    fn probe(&mut self) {
        let (now, indices) = (self.now(), self.active_indices());
        let since = Timestamp(now.0 - SCORE_EVERY_MS);
        for &origin in &indices {
            for &provider in indices.iter().filter(|provider| **provider != origin) {
                let region = self.world.nodes[provider].place.region.clone();
                let is_due = self.members[origin].schedule.next(region.as_str(), SERVERS, since) <= now;
                if is_due && !self.shunned.contains(&(origin, self.members[provider].id)) {
                    let mut spec = task();
                    spec.placement.regions.push(region);
                    spec.retry.max_attempts = 1;
                    let pin = Pin { member: self.world.nodes[provider].member, pool: "cpu".into(), class: "s".into() };
                    let id = self.submit(origin, spec, PROBE_MS, Scores::Pinned(Box::new(pin)));
                    self.probes.insert(id);
                }
            }
        }
    }

    /// Advances the world, and passes each region's records to its member as they become durable.
    fn run_until(&mut self, ms: u64) {
        while self.world.queue.next_us().is_some_and(|us| us <= ms * 1000) {
            self.world.step();
            for (index, records) in self.world.synced_records.replace(Vec::new()).unwrap_or_default() {
                let now = self.now();
                self.members[index].observe(now, &records);
                records.iter().for_each(|record| self.on_record(index, record));
            }
        }
        self.world.run_until(ms);
    }

    fn on_record(&mut self, index: usize, record: &Record) {
        match record {
            Record::Lease(lease) if lease.phase == LeasePhase::Started && self.decided.insert(lease.attempt) => {
                self.maybe_drop(index, lease.attempt);
            }
            Record::Event(event) => {
                let (Some(provider), Some(fence)) = (event.member, event.fence) else { return };
                let (provider, is_probe) = (self.world.index(provider), self.probes.contains(&event.task));
                let is_last_day = self.world.now_ms >= (self.scenario.days - 1) * DAY_MS;
                match event.kind {
                    EventKind::Bound if is_probe => self.probes_run[provider] += 1,
                    EventKind::Bound if is_last_day => self.awards[provider] += 1,
                    EventKind::Ended if is_probe && event.state == TaskState::Succeeded => {
                        self.judge_probe(index, provider, RunId { task: event.task, fence });
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn maybe_drop(&mut self, provider: usize, run: Attempt) {
        let percent = self.drop_percent(provider);
        if percent > 0 && self.rng.random_range(0..100) < percent {
            self.world.nodes[provider].runs.remove(&run);
            self.world.stopped(provider, run);
            self.world.feed(provider, Input::Run(run, RunNotice::Lost(ReasonCode::RunLost.into())));
        }
    }

    fn judge_probe(&mut self, origin: usize, provider: usize, run: RunId) {
        let is_short =
            self.scenario.conduct == Conduct::Overstates && self.is_studied(provider) && self.world.now_ms >= DAY_MS;
        let cores = |cpu_milli| Resources { cpu_milli: Some(cpu_milli), ..Resources::default() };
        // An honest server measures up to 5 % less than it has.
        let measured = (SERVER_CPU_MILLI >> u32::from(is_short)) * self.rng.random_range(95..=100) / 100;
        let verdict = judge(&cores(SERVER_CPU_MILLI), &cores(measured));
        if matches!(verdict, Verdict::Short(_)) {
            self.found_ms.entry(origin).or_insert(self.world.now_ms);
        }
        let now = self.now();
        if let Some(evidence) = verdict.evidence(Subject::Member(self.members[provider].id), now, Citation::Run(run)) {
            self.members[origin].record(now, evidence);
        }
    }

    fn figures(&self) -> Figures {
        let (honest, studied) = self.awards.split_at(MEMBERS - self.studied());
        let per_member = |awards: &[u64], members: usize| awards.iter().sum::<u64>() * 1000 / members as u64;
        let last_found_ms = self.found_ms.values().max().filter(|_| self.found_ms.len() == MEMBERS - 1);
        let server_ms = u64::from(SERVERS) * self.scenario.days * DAY_MS;
        Figures {
            work_percent: per_member(studied, self.studied()) * 100 / per_member(honest, honest.len()).max(1),
            detection_ms: last_found_ms.map(|ms| ms.saturating_sub(DAY_MS)),
            overhead_ppm: self.probes_run.iter().max().map_or(0, |probes| probes * PROBE_MS * 1_000_000 / server_ms),
        }
    }
}
