//! Tasks that continue after a fault, a shortage, a stall or a pool's time limit.

use super::net::Net;
use super::{submission, task_id};
use crate::negotiation::*;
use consensus_gang::{EndCause, Verdict};
use cpi::reason::ReasonCode::{self, DiskFull, ExitNonzero, RunLost, TimeLimit};
use cpi::task::job::JobFeatures;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// One region, which runs its own tasks.
struct Rack {
    net: Net,
    restrictions: Restrictions,
}

impl Rack {
    fn new(servers: u32) -> Self {
        // The tests skip minutes at a time.
        let config = NegotiationConfig { lease_ttl_ms: HOUR_MS, digest_age_ms_max: HOUR_MS, ..Default::default() };
        let job_features = [("p".to_owned(), JobFeatures::CHECKPOINTS.with(JobFeatures::STALL_TIMEOUT))].into();
        let restrictions = Restrictions { job_features, ..Restrictions::default() };

        let mut rack = Self { net: Net::of(&[(servers, 0)], config), restrictions };
        rack.change_pool(|pool| pool.gangs = true);
        rack.close(&[]);
        rack
    }

    fn pass(&mut self, steps: u64, step_ms: u64) {
        for _ in 0..steps {
            self.net.settle();
            self.net.update(0, |machine, now| {
                let listing = machine.listing(now.mono.0 + 2, HOUR_MS);
                machine.handle_catalogue(now, crate::catalogue::Update::Listed(listing));
            });
            self.net.settle();
            self.net.wait(step_ms);
            self.net.settle();
        }
    }

    fn feed(&mut self, input: Input) {
        self.net.feed(0, input);
        self.pass(4, 250);
    }

    fn change_pool(&mut self, change: impl FnOnce(&mut OwnPool)) {
        change(&mut self.net.nodes[0].pools[0]);
        self.feed(Input::Pools(self.net.nodes[0].pools.clone()));
    }

    fn close(&mut self, servers: &[u32]) {
        let class = ("p".to_owned(), "s".to_owned());
        self.restrictions.closed_servers.insert(class, servers.iter().copied().collect());
        self.feed(Input::Restrict(self.restrictions.clone()));
    }

    /// Submits a two-week task that fills its servers and has a checkpoint, unless `fields` differ.
    fn submit(&mut self, n: u64, fields: Value) {
        self.feed(Input::Submit(Box::new(Self::submission_of(n, fields))));
    }

    /// Like [`Self::submit`], with a quote that has a price.
    fn submit_quoted(&mut self, n: u64, fields: Value) {
        let mut submission = Self::submission_of(n, fields);
        let mut admission = submission.inferred_admission();
        let totals = [("CNY".to_owned(), 1_000_000_000_000)].into();
        admission.quote = Some(crate::admission::Quote { totals, is_priced: true });

        submission.admission = Some(Box::new(admission));
        self.feed(Input::Submit(Box::new(submission)));
    }

    fn submission_of(n: u64, fields: Value) -> Submission {
        let mut document = json!({
            "name": "train", "command": ["train"], "resources": { "cpu": "8" }, "max_runtime": "14d",
            "checkpoint": { "path": "saved", "every": "30m" },
        });
        document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());

        let document = bytes::Bytes::from(document.to_string());
        let spec = read_document(&document).unwrap().spec;
        Submission { document, ..submission(n, &spec) }
    }

    fn lease(&self, n: u64) -> Option<&LeaseRecord> {
        let mut leases = self.net.nodes[0].disk.leases.values();
        leases.find(|lease| lease.attempt.task == task_id(n) && lease.phase == LeasePhase::Started)
    }

    fn servers(&self, n: u64) -> Vec<u32> {
        let servers: BTreeSet<u32> = self.lease(n).into_iter().flat_map(LeaseRecord::servers).collect();
        servers.into_iter().collect()
    }

    fn save(&mut self, n: u64) {
        let run = self.lease(n).expect("it runs").attempt;
        self.net.update(0, |machine, now| {
            machine.note_own_checkpoint(now, run);
            machine.note_checkpoint(now, run);
        });
    }

    fn end(&mut self, n: u64, verdict: Verdict, wall_ms: u64) {
        let run = self.lease(n).expect("it runs").attempt;
        let outcome = RunOutcome { reason: Some(verdict.reason.clone()), wall_ms, ..RunOutcome::default() };
        self.net.feed_host(0, HostInput::Judged(run, verdict));
        self.feed(Input::Run(run, RunNotice::Ended(Box::new(outcome))));
    }

    fn fail(&mut self, n: u64, code: ReasonCode, wall_ms: u64) {
        self.end(n, Verdict::of(code.into()), wall_ms);
    }

    fn failure(&self, n: u64) -> Option<ReasonCode> {
        self.net.end(0, task_id(n)).flatten()
    }
}

impl Rack {
    /// The run of task `n` has restored a checkpoint that dates from time 1, and has a predecessor.
    fn resume(&mut self, n: u64) -> Attempt {
        let run = self.lease(n).expect("it runs").attempt;
        let at = consensus_base::time::Timestamp(1);
        let previous = EarlierCheckpoint {
            fence: run.fence,
            sequence: 0,
            provider: run.fence.epoch.member,
            digest: cpi::ids::ContentDigest([0; 32]),
            size_bytes: 1,
            at: consensus_base::time::Timestamp(0),
        };
        let fallback = Fallback { run: run.fence, sequence: 1, at, previous: Some(previous), failure: None };
        self.net.update(0, |machine, now| machine.note_fallback(now, run, fallback.clone()));
        run
    }

    fn store(&mut self, run: Attempt, at: u64) {
        let mark = CheckpointMark::new(2, consensus_base::time::Timestamp(at));
        self.net.update(0, |machine, now| machine.note_stored_checkpoint(now, run, mark));
    }
}

#[test]
fn a_resumed_run_that_fails_without_progress_is_followed_by_one_more() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({}));
    let run = rack.resume(1);

    // Only its logs have changed.
    rack.store(run, 1);
    rack.fail(1, ExitNonzero, MINUTE_MS);
    rack.pass(10, 1000);
    assert_eq!(rack.failure(1), None);

    rack.resume(1);
    rack.fail(1, ExitNonzero, MINUTE_MS);
    assert_eq!(rack.failure(1), Some(ExitNonzero));
}

#[test]
fn a_task_never_falls_back_to_the_beginning() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({}));
    let run = rack.lease(1).unwrap().attempt;
    let at = consensus_base::time::Timestamp(1);
    let stored = Fallback { run: run.fence, sequence: 1, at, previous: None, failure: None };
    rack.net.update(0, |machine, now| machine.note_fallback(now, run, stored.clone()));

    rack.fail(1, ExitNonzero, MINUTE_MS);
    assert_eq!(rack.failure(1), Some(ExitNonzero));
}

#[test]
fn a_task_does_not_fall_back_after_progress_or_without_retries() {
    for (attempts, saved_at, wall_ms) in [(1, None, MINUTE_MS), (3, Some(2), MINUTE_MS), (3, None, HOUR_MS)] {
        let mut rack = Rack::new(1);
        rack.submit(1, json!({ "retry": { "max_attempts": attempts } }));
        let run = rack.resume(1);
        if let Some(at) = saved_at {
            rack.store(run, at);
        }

        rack.fail(1, ExitNonzero, wall_ms);
        assert_eq!(rack.failure(1), Some(ExitNonzero), "{attempts} attempts, saved at {saved_at:?}, {wall_ms} ms");
    }
}

/// Task 1 had servers 0 to 2 and has lost the last, task 2 has server 3, and task 3 waits with the highest priority.
fn interrupted_gang() -> Rack {
    let mut rack = Rack::new(4);
    rack.submit(1, json!({ "ranks": 3 }));
    rack.submit(2, json!({}));
    rack.submit(3, json!({ "priority": 100, "max_runtime": "1m" }));
    rack.close(&[2]);
    rack.fail(1, RunLost, HOUR_MS);
    rack.pass(30, MINUTE_MS);
    assert!(rack.lease(1).is_none() && rack.lease(3).is_none());
    rack
}

#[test]
fn a_gang_keeps_its_servers_until_the_lost_one_returns_or_another_is_free() {
    let mut rack = interrupted_gang();
    rack.close(&[]);
    assert_eq!(rack.servers(1), [0, 1, 2]);

    let mut rack = interrupted_gang();
    rack.fail(2, ExitNonzero, 1);
    assert_eq!(rack.servers(1), [0, 1, 3]);
}

#[test]
fn kept_servers_are_released_at_a_cancellation_and_after_a_day() {
    let mut rack = interrupted_gang();
    rack.feed(Input::Cancel { task: task_id(1), principal: "tester".to_owned() });
    assert!(rack.lease(3).is_some());

    let mut rack = interrupted_gang();
    rack.pass(23 * 30, 2 * MINUTE_MS);
    assert!(rack.lease(3).is_none());
    rack.pass(30, 2 * MINUTE_MS);
    assert!(rack.lease(3).is_some() && rack.failure(1).is_none());
}

#[test]
fn a_gang_that_fails_for_good_keeps_nothing() {
    let mut rack = Rack::new(2);
    rack.submit(1, json!({ "ranks": 2 }));
    rack.submit(2, json!({}));
    rack.fail(1, ExitNonzero, 1);
    assert!(rack.lease(2).is_some());
}

#[test]
fn kept_servers_outlast_a_restart_of_the_node() {
    let mut rack = interrupted_gang();
    rack.net.crash(0);
    rack.net.start(0);
    rack.close(&[2]);
    rack.pass(30, MINUTE_MS);
    assert!(rack.lease(3).is_none());

    rack.close(&[]);
    assert_eq!(rack.servers(1), [0, 1, 2]);
}

#[test]
fn a_restarted_provider_keeps_servers_without_the_origin_and_then_deletes_their_row() {
    let stored = |rack: &Rack| rack.net.nodes[0].disk.gangs.len();
    let mut rack = interrupted_gang();
    assert_eq!(stored(&rack), 1);

    // Without the task, no origin claims the servers.
    rack.net.crash(0);
    rack.net.nodes[0].disk.custody.remove(&task_id(1));
    rack.net.nodes[0].disk.tasks.remove(&task_id(1));
    rack.net.start(0);
    rack.close(&[2]);
    rack.pass(10, MINUTE_MS);
    assert!(rack.lease(3).is_none());

    rack.pass(10, MINUTE_MS);
    assert!(rack.lease(3).is_some());
    assert_eq!(stored(&rack), 0);
}

#[test]
fn a_thaw_explains_a_failure_after_a_restart() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({}));
    let run = rack.lease(1).unwrap().attempt;
    rack.net.feed_host(0, HostInput::Thawed(run));
    rack.net.settle();
    rack.net.crash(0);
    rack.net.start(0);

    for cause in [EndCause::Freeze, EndCause::Program] {
        rack.pass(10, MINUTE_MS);
        let provider = rack.net.provider(0).provider();
        assert_eq!(provider.judge_with_thaw(rack.net.now(), run, Verdict::of(ExitNonzero.into())).cause, cause);
    }
}

#[test]
fn only_another_pool_counts_as_room_elsewhere() {
    let mut rack = Rack::new(2);
    rack.submit(1, json!({}));
    let run = rack.lease(1).unwrap().attempt;
    assert!(!rack.net.provider(0).has_room_elsewhere(rack.net.now(), run));

    let mut other = rack.net.nodes[0].pools[0].clone();
    other.spec.name = "q".to_owned();
    rack.net.nodes[0].pools.push(other);
    rack.feed(Input::Pools(rack.net.nodes[0].pools.clone()));
    rack.restrictions.job_features.insert("q".to_owned(), JobFeatures::CHECKPOINTS);
    rack.close(&[]);
    assert!(rack.net.provider(0).has_room_elsewhere(rack.net.now(), run));
}

#[test]
fn two_gangs_that_each_lack_a_server_do_not_block_each_other() {
    let mut rack = Rack::new(4);
    rack.submit(1, json!({ "ranks": 2 }));
    rack.submit(2, json!({ "ranks": 2 }));
    rack.close(&[0, 2]);
    rack.fail(2, RunLost, HOUR_MS);
    rack.fail(1, RunLost, HOUR_MS);
    rack.pass(20, MINUTE_MS);
    assert_eq!(rack.servers(2), [1, 3]);
}

#[test]
fn gangs_return_after_any_series_of_reboots_although_other_tasks_wait() {
    for seed in 0..8 {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
        let mut rack = Rack::new(7);
        for (n, ranks) in [(1, 3), (2, 2), (3, 2), (4, 1), (5, 2)] {
            rack.submit(n, json!({ "ranks": ranks }));
        }

        for _ in 0..10 {
            let down: Vec<u32> = (0..7).filter(|_| rng.random_bool(0.3)).collect();
            rack.close(&down);
            for n in 1..=3 {
                if rack.servers(n).iter().any(|server| down.contains(server)) {
                    rack.fail(n, RunLost, HOUR_MS);
                }
            }
            rack.pass(rng.random_range(0..25), MINUTE_MS);
        }

        rack.close(&[]);
        rack.pass(2, MINUTE_MS);
        assert!((1..=3).all(|n| rack.lease(n).is_some()), "seed {seed}");
    }
}

#[test]
fn running_and_queued_gangs_wait_for_a_class_that_is_short_but_not_for_ever() {
    let mut rack = Rack::new(2);
    rack.submit(1, json!({ "ranks": 2 }));
    rack.submit(2, json!({ "ranks": 2, "max_runtime": "2h" }));
    rack.change_pool(|pool| pool.spec.classes[0].servers = 1);
    rack.fail(1, RunLost, HOUR_MS);

    rack.pass(110, MINUTE_MS);
    assert_eq!((rack.failure(1), rack.failure(2)), (None, None));
    rack.pass(20, MINUTE_MS);
    assert_eq!((rack.failure(1), rack.failure(2)), (None, Some(ReasonCode::ShapeTooLarge)));

    rack.change_pool(|pool| {
        pool.spec.classes[0].servers = 2;
        pool.spec.classes[0].name = "renamed".to_owned();
    });
    assert_eq!(rack.servers(1), [0, 1]);
}

#[test]
fn a_task_leaves_a_bad_server_at_once_or_waits_for_a_better_one() {
    let mut rack = Rack::new(2);
    rack.submit(1, json!({}));
    rack.fail(1, DiskFull, 0);
    assert_eq!(rack.servers(1), [1]);

    rack.submit(2, json!({}));
    rack.fail(2, DiskFull, 0);
    rack.fail(2, DiskFull, 0);
    rack.pass(10, MINUTE_MS);
    assert!(rack.lease(2).is_none());
    rack.fail(1, ExitNonzero, 1);
    assert_eq!(rack.servers(2), [1]);
}

#[test]
fn a_platform_gets_the_host_to_avoid_if_it_has_another() {
    for (servers, expected) in [(3, Some("gpu-7")), (2, None)] {
        let mut rack = Rack::new(servers);
        rack.submit(1, json!({ "ranks": 2 }));
        rack.end(1, Verdict::of(RunLost.into()).at(1, Some("gpu-7".to_owned())), HOUR_MS);

        let document = read_document(&rack.lease(1).unwrap().document).unwrap();
        assert_eq!(document.env.get("CAUSEWAY_AVOID_HOSTS").map(String::as_str), expected);
    }
}

#[test]
fn an_outage_of_two_days_is_waited_out_with_backoff() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({ "retry": { "max_attempts": 1 } }));

    let mut runs = 0;
    while rack.net.now_ms < 48 * HOUR_MS {
        if rack.lease(1).is_some() {
            runs += 1;
            rack.fail(1, DiskFull, 0);
        }
        rack.pass(1, 2 * MINUTE_MS);
    }
    assert!((150..220).contains(&runs), "{runs}");

    rack.pass(16, MINUTE_MS);
    rack.save(1);
    rack.fail(1, RunLost, MINUTE_MS);
    assert!(rack.lease(1).is_some(), "a new fault is retried at once");
}

#[test]
fn a_task_continues_across_a_pools_time_limit_until_its_own() {
    let mut rack = Rack::new(1);
    let limits = PlatformLimits { runtime_ms_max: Some(2 * HOUR_MS), ..PlatformLimits::default() };
    rack.restrictions.limits.insert("p".to_owned(), limits);
    rack.close(&[]);
    rack.submit(1, json!({ "max_runtime": "101h", "retry": { "max_attempts": 1 } }));

    let mut hours = Vec::new();
    while let Some(lease) = rack.lease(1) {
        let limit_ms = read_document(&lease.document).unwrap().max_runtime.ms;
        hours.push(limit_ms / HOUR_MS);
        rack.save(1);
        rack.fail(1, TimeLimit, limit_ms);
    }
    assert_eq!(hours, [vec![2; 50], vec![1]].concat());
    assert_eq!(rack.failure(1), Some(TimeLimit));
}

impl Rack {
    /// Extends task `n` to `hours`, without lengthening its run.
    fn extend(&mut self, n: u64, hours: u64) {
        let run = self.lease(n).map(|lease| ExtendedRun { fence: lease.attempt.fence, limit_ms: None });
        let extension = TimeExtension { limit_ms: hours * HOUR_MS, quote: None, run, user: "ann".to_owned() };
        self.net.update(0, |machine, now| {
            let me = machine.me();
            machine.extend_time(now, task_id(n), me, extension);
        });
        self.pass(4, 250);
    }

    fn limit_hours(&self, n: u64) -> u64 {
        read_document(&self.lease(n).expect("it runs").document).unwrap().max_runtime.ms / HOUR_MS
    }
}

#[test]
fn an_extended_task_whose_run_was_not_lengthened_continues_for_the_added_time() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({ "max_runtime": "1h", "retry": { "max_attempts": 1 } }));
    rack.extend(1, 4);

    rack.save(1);
    rack.fail(1, TimeLimit, HOUR_MS);
    assert_eq!(rack.limit_hours(1), 3);

    rack.save(1);
    rack.fail(1, TimeLimit, 3 * HOUR_MS);
    assert_eq!(rack.failure(1), Some(TimeLimit));
}

#[test]
fn a_waiting_task_keeps_its_extension_through_a_restart() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({}));
    rack.submit(2, json!({ "max_runtime": "1h" }));
    rack.extend(2, 5);

    rack.net.crash(0);
    rack.net.start(0);
    rack.close(&[]);
    rack.fail(1, ExitNonzero, 1_000);
    rack.pass(10, MINUTE_MS);
    assert_eq!(rack.limit_hours(2), 5);
}

#[test]
fn a_task_that_never_saves_within_a_pools_time_limit_is_told_so() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({ "max_runtime": "101h" }));
    for _ in 0..3 {
        rack.end(1, Verdict::new(EndCause::PoolTimeLimit, TimeLimit.into()), HOUR_MS);
    }

    let reason = rack.net.nodes[0].disk.custody[&task_id(1)].end.as_ref().unwrap().reason.clone().unwrap();
    assert_eq!(reason.code, TimeLimit);
    assert!(reason.detail.starts_with("3 runs in a row saved no new checkpoint"), "{reason}");
}

#[test]
fn a_crash_is_retried_by_default_only_after_half_an_hour_and_a_new_checkpoint() {
    let own_policy = json!({ "retry": { "max_attempts": 5 } });
    for (fields, minutes, saves, is_retried) in [
        (json!({}), 30, true, true),
        (json!({}), 29, true, false),
        (json!({}), 30, false, false),
        (own_policy, 30, true, false),
    ] {
        let mut rack = Rack::new(1);
        rack.submit(1, fields);
        rack.save(1);
        rack.fail(1, RunLost, HOUR_MS);

        if saves {
            rack.save(1);
        }
        rack.fail(1, ExitNonzero, minutes * MINUTE_MS);
        assert_eq!((rack.lease(1).is_some(), rack.failure(1)), (is_retried, (!is_retried).then_some(ExitNonzero)));
    }
}

#[test]
fn stalls_use_no_attempt_and_end_a_task_after_three_without_a_checkpoint() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({ "stall_timeout": "10m", "retry": { "max_attempts": 1 } }));

    for saves in [false, false, true, false, false, false] {
        if saves {
            rack.save(1);
        }
        rack.end(1, Verdict::new(EndCause::Stall, TimeLimit.into()), HOUR_MS);
    }
    assert_eq!(rack.failure(1), Some(TimeLimit));
}

#[test]
fn a_learned_timeout_reaches_the_next_run_doubles_and_never_fails_the_task() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({ "max_runtime": "10h", "retry": { "max_attempts": 1 } }));
    let timeout_ms = |rack: &Rack| rack.lease(1).expect("it runs").facts.progress.silence.timeout_ms;

    let run = rack.lease(1).unwrap().attempt;
    rack.net.feed_host(0, HostInput::Observed(run, Silence { timeout_ms: 3 * HOUR_MS, ..Silence::default() }));
    rack.net.feed_host(0, HostInput::Silent(run, None));
    rack.fail(1, RunLost, HOUR_MS);
    assert_eq!(timeout_ms(&rack), 3 * HOUR_MS);

    for restarts in 1..=30 {
        rack.end(1, Verdict::new(EndCause::Stall, ReasonCode::KilledBySignal.into()), HOUR_MS);
        assert_eq!(timeout_ms(&rack), (3 * HOUR_MS) << restarts);
    }
    let stored = &rack.net.nodes[0].disk.custody[&task_id(1)].facts.history;
    assert_eq!((stored.stall_timeout_ms, stored.unsaved_runs), ((3 * HOUR_MS) << 30, 0));
}

#[test]
fn a_repeated_silence_is_restarted_only_while_the_quote_pays_for_that() {
    let mut rack = Rack::new(1);
    rack.submit_quoted(1, json!({ "max_runtime": "24h" }));
    let has_checkpoint_after = |rack: &mut Rack, saved_ms: u64| {
        let run = rack.lease(1).expect("it runs").attempt;
        rack.net.feed_host(0, HostInput::Saved(run, consensus_base::time::Timestamp(saved_ms)));
        rack.pass(1, 250);
        rack.lease(1).unwrap().facts.progress.saved_at.is_some()
    };

    // The margin of 4.8 hours pays for silences of one and two hours, and not also for one of four.
    for _ in 0..2 {
        assert!(has_checkpoint_after(&mut rack, 0));
        rack.end(1, Verdict::new(EndCause::Stall, ReasonCode::KilledBySignal.into()), HOUR_MS);
    }
    assert!(!has_checkpoint_after(&mut rack, 0));
    assert!(has_checkpoint_after(&mut rack, 1));
}

#[test]
fn a_short_task_with_a_price_may_be_silent_until_its_limit() {
    let mut rack = Rack::new(1);
    rack.submit_quoted(1, json!({ "max_runtime": "2h" }));
    assert_eq!(rack.lease(1).expect("it runs").facts.progress.silence.timeout_ms, 2 * HOUR_MS);
}

#[test]
fn a_pools_time_limit_is_an_interruption_unless_much_is_unsaved() {
    let mut rack = Rack::new(1);
    let limits = PlatformLimits { runtime_ms_max: Some(2 * HOUR_MS), ..PlatformLimits::default() };
    rack.restrictions.limits.insert("p".to_owned(), limits);
    rack.close(&[]);
    rack.submit(1, json!({ "max_runtime": "6h" }));

    for saved_minutes in [110, 60, 110] {
        let lease = rack.lease(1).expect("it runs");
        let run = lease.attempt;
        let mut saved_at = lease.facts.progress.began_at.expect("it has started");
        saved_at.0 += saved_minutes * MINUTE_MS;

        rack.net.feed_host(0, HostInput::Saved(run, saved_at));
        rack.save(1);
        rack.fail(1, TimeLimit, 2 * HOUR_MS);
    }

    let disk = &rack.net.nodes[0].disk;
    let codes: Vec<_> = disk.ended_runs.iter().map(|run| run.reason.as_ref().unwrap().code).collect();
    assert_eq!(codes, [RunLost, TimeLimit]);

    // The last run has reached the task's own limit.
    let custody = &disk.custody[&task_id(1)];
    let last = custody.end.as_ref().unwrap().outcome.as_ref().unwrap();
    assert_eq!(last.reason.as_ref().unwrap().code, TimeLimit);
    assert!(custody.facts.failed_regions.is_empty());
}

#[test]
fn a_task_that_never_saves_gets_only_three_free_runs_from_a_pools_time_limit() {
    let mut rack = Rack::new(1);
    rack.submit(1, json!({}));
    for _ in 0..3 {
        rack.end(1, Verdict::new(EndCause::PoolTimeLimit, TimeLimit.into()), MINUTE_MS);
    }

    assert_eq!(rack.net.nodes[0].disk.ended_runs[0].reason.as_ref().unwrap().code, RunLost);
    assert_eq!(rack.failure(1), Some(TimeLimit));
}
