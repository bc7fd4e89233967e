//! Scenarios and a seeded property test of the coordinator.

use super::RankReport::{Connected, Ended, Ending, Frozen, Ready, Running, Silent};
use super::*;
use crate::policy::Policy;
use cpi::reason::ReasonCode::{Cancelled, ExitNonzero, NoCapacityNow, Oom, RunLost, TimeLimit};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const HOUR: u64 = 3_600_000;
const POLICY: Policy = Policy {
    gather_ms: HOUR,
    lost_ms: 20_000,
    delivery_ms: HOUR,
    grace_ms: None,
    freezes_after_ms: Some(30_000),
    has_checkpoint: true,
};

fn submitted(ranks: u32, policy: Policy) -> Coordinator {
    Coordinator::new(0, Journal::new(policy, (0..ranks).map(|rank| Some(format!("n{rank}"))).collect()))
}

fn running(ranks: u32, policy: Policy) -> Coordinator {
    let mut gang = submitted(ranks, policy);
    for report in [Connected, Ready, Running] {
        all(&mut gang, 0, &report);
    }
    gang
}

fn all(gang: &mut Coordinator, now: u64, report: &RankReport) {
    for rank in 0..gang.ranks.len() as u32 {
        gang.handle_rank(now, rank, report.clone());
    }
}

fn failed(code: ReasonCode) -> RankReport {
    Ended(Some(Verdict::of(code.into())))
}

fn signalled() -> Option<Verdict> {
    Some(Verdict::new(EndCause::Eviction, RunLost.into()))
}

fn job_ended(code: ReasonCode) -> JobState {
    JobState::Ended(JobEnd { reason: Some(code.into()), ..JobEnd::default() })
}

fn stage_at(gang: &mut Coordinator, now: u64) -> Stage {
    gang.handle_timeout(now);
    gang.stage()
}

#[track_caller]
fn outcome(gang: &Coordinator) -> (EndCause, ReasonCode, Option<u32>) {
    assert_eq!(gang.stage(), Stage::Over);
    let verdict = gang.verdict().unwrap();
    (verdict.cause, verdict.reason.code, verdict.rank)
}

#[test]
fn only_the_first_barrier_has_a_timeout() {
    let mut gang = submitted(2, POLICY);
    gang.handle_rank(5 * HOUR, 0, Connected);
    assert!(!gang.is_gathered());

    let mut incomplete = gang.clone();
    incomplete.handle_timeout(6 * HOUR);
    assert_eq!(outcome(&incomplete), (EndCause::Outage, NoCapacityNow, None));

    gang.handle_rank(6 * HOUR - 1, 1, Connected);
    gang.handle_rank(7 * HOUR, 0, Ready);
    assert!(gang.is_gathered() && !gang.may_start());
    gang.handle_rank(30 * HOUR, 1, Ready);
    assert!(gang.may_start());
}

#[test]
fn survivors_that_hang_are_killed_half_a_minute_after_a_machine_falls_silent() {
    let mut gang = running(2, POLICY);
    gang.handle_rank(HOUR, 1, Silent);
    gang.handle_timeout(HOUR + 19_999);
    assert_eq!(gang.stop_order(0), None);

    gang.handle_timeout(HOUR + 20_000);
    assert_eq!(gang.stop_order(0), Some(10_000));
    gang.handle_rank(HOUR + 30_000, 0, failed(Cancelled));
    assert_eq!(gang.verdict().unwrap().reason.detail, "rank 1: its machine has not responded for 20 s (on n1)");
}

#[test]
fn the_elapsed_time_ends_when_a_lost_machine_fell_silent() {
    let mut gang = running(2, POLICY);
    for report in [Silent, Connected, Running] {
        gang.handle_rank(HOUR, 1, report);
    }
    gang.handle_rank(2 * HOUR, 1, Silent);
    gang.cancel(2 * HOUR + 1_000, 5_000);
    assert_eq!(gang.journal().wall_ms(3 * HOUR), 3 * HOUR, "it may still return");

    let mut rebooted = gang.clone();
    rebooted.handle_rank(2 * HOUR + 9_000, 1, Connected);
    rebooted.handle_rank(2 * HOUR + 9_000, 1, failed(RunLost));
    gang.handle_timeout(3 * HOUR);

    for journal in [gang.journal(), rebooted.journal()] {
        assert_eq!([0, HOUR, 3 * HOUR].map(|measured_ms| journal.wall_ms(measured_ms)), [2 * HOUR, HOUR, 2 * HOUR]);
    }
}

#[test]
fn a_loss_that_is_noticed_late_is_dated_at_the_end_of_the_grace_period() {
    let mut gang = running(1, POLICY);
    gang.cancel(HOUR, 5_000);
    gang.handle_rank(HOUR + 30_000, 0, Silent);

    let mut restarted = Coordinator::new(HOUR + 90_000, gang.journal().clone());
    restarted.cancel(HOUR + 90_000, 5_000);

    let mut rebooted = restarted.clone();
    rebooted.handle_rank(HOUR + 95_000, 0, Connected);
    rebooted.handle_rank(HOUR + 95_000, 0, failed(RunLost));

    for mut coordinator in [gang, restarted, rebooted] {
        coordinator.handle_timeout(2 * HOUR);
        assert_eq!(coordinator.journal().wall_ms(0), HOUR + 5_000);
    }
}

#[test]
fn a_restart_of_the_node_is_not_taken_for_the_start_of_the_run() {
    let stored = running(1, POLICY).journal().clone();
    let assumed = Journal::new(POLICY, vec![None]).gathered();

    for (journal, wall_ms) in [(stored, HOUR), (assumed, 0)] {
        let mut gang = Coordinator::new(HOUR, journal);
        for report in [Connected, Running, Silent] {
            gang.handle_rank(HOUR, 0, report);
        }
        assert_eq!(stage_at(&mut gang, 2 * HOUR), Stage::Over);
        assert_eq!(gang.journal().wall_ms(0), wall_ms);
    }
}

#[test]
fn a_run_without_checkpoints_waits_for_as_long_as_it_has_worked() {
    let mut gang = running(1, Policy { has_checkpoint: false, ..POLICY });
    gang.set_reaches_others(0, true);
    assert!(gang.renew(3 * HOUR, 30_000));
    gang.handle_rank(3 * HOUR, 0, Silent);
    assert!(!gang.renew(3 * HOUR + 10_000, 30_000));

    let stages = [3 * HOUR + 29_999, 3 * HOUR + 30_000, 6 * HOUR - 1, 6 * HOUR].map(|now| stage_at(&mut gang, now));
    assert_eq!(stages, [Stage::Running, Stage::Frozen, Stage::Frozen, Stage::Over]);
}

#[test]
fn ranks_return_one_by_one_after_an_outage_or_a_suspension() {
    for (job, back_at) in [(JobState::Active, 600_000), (JobState::Suspended, 20 * HOUR)] {
        let mut gang = running(2, POLICY);
        gang.handle_job(0, job);
        all(&mut gang, 0, &Silent);
        assert_eq!(stage_at(&mut gang, back_at), Stage::Frozen);

        gang.handle_job(back_at, JobState::Active);
        gang.handle_rank(back_at, 0, Connected);
        gang.handle_timeout(back_at + 59_000);
        gang.handle_rank(back_at + 60_000, 1, Connected);
        assert_eq!((gang.stage(), gang.verdict()), (Stage::Running, None));
    }
}

#[test]
fn a_signal_to_one_rank_stops_all_and_the_platform_says_why() {
    for (account, cause, code) in [
        (job_ended(TimeLimit), EndCause::PoolTimeLimit, TimeLimit),
        (job_ended(Cancelled), EndCause::Eviction, RunLost),
        (job_ended(ReasonCode::KilledBySignal), EndCause::Task, ReasonCode::KilledBySignal),
        (job_ended(ExitNonzero), EndCause::Eviction, RunLost),
        (JobState::Queued, EndCause::Eviction, RunLost),
        (JobState::Active, EndCause::Eviction, RunLost),
    ] {
        let mut gang = running(3, POLICY);
        gang.handle_job(0, JobState::Active);
        gang.handle_rank(1, 1, Ending(signalled()));
        gang.handle_rank(2, 2, failed(ExitNonzero));
        assert_eq!([0, 1].map(|rank| gang.stop_order(rank)), [Some(300_000), None]);

        gang.handle_rank(3, 0, failed(Cancelled));
        gang.handle_rank(3, 1, Ended(signalled()));
        assert!(gang.have_all_ended() && gang.stage() != Stage::Over);
        gang.handle_job(4, account);
        gang.handle_timeout(3 + ACCOUNT_MS);
        assert_eq!(outcome(&gang), (cause, code, Some(1)));
    }
}

#[test]
fn of_several_signalled_ranks_only_the_platform_names_the_first() {
    let account = Reason::new(RunLost, "the pod of rank 1 on node n1 was evicted");
    let mut gang = running(2, POLICY);
    gang.handle_job(0, JobState::Active);

    all(&mut gang, 1, &Ended(signalled()));
    gang.handle_job(2, JobState::Ended(JobEnd { reason: Some(account.clone()), ..JobEnd::default() }));

    assert_eq!(gang.verdict(), Some(Verdict::new(EndCause::Eviction, account)));
}

#[test]
fn the_platform_explains_a_runner_that_is_gone_or_never_came() {
    for (account, code) in [(Oom, Oom), (TimeLimit, TimeLimit), (ExitNonzero, RunLost)] {
        let mut gang = running(1, POLICY);
        gang.handle_rank(1, 0, Silent);
        gang.handle_job(1, job_ended(account));
        assert_eq!(outcome(&gang).1, code);
    }
    for (account, code) in [(NoCapacityNow, NoCapacityNow), (ExitNonzero, ReasonCode::StartFailed)] {
        let mut gang = submitted(1, POLICY);
        gang.handle_job(HOUR, JobState::Queued);
        gang.handle_job(HOUR, job_ended(account));
        assert_eq!(outcome(&gang).1, code);
    }
}

#[test]
fn a_forgotten_or_requeued_job_is_lost_once_its_runner_stays_silent() {
    for job in [JobState::Missing, JobState::Queued] {
        let mut gang = running(1, POLICY);
        gang.handle_rank(0, 0, Silent);
        gang.handle_job(19_999, job.clone());
        assert_eq!(gang.stage(), Stage::Running);
        gang.handle_job(20_000, job);
        assert_eq!(outcome(&gang).1, RunLost);
    }
}

#[test]
fn a_cancellation_keeps_its_grace_period_and_yields_only_to_success() {
    let mut gang = running(2, POLICY);
    gang.cancel(1, 120_000);

    let mut finished = gang.clone();
    all(&mut finished, 2, &Ended(None));
    assert_eq!((finished.stage(), finished.verdict()), (Stage::Over, None));

    gang.handle_rank(2, 1, failed(ExitNonzero));
    assert_eq!(gang.stop_order(0), Some(120_000));
    gang.handle_timeout(120_001 + HOUR);
    assert_eq!(outcome(&gang), (EndCause::Cancelled, Cancelled, None));
}

#[test]
fn a_dead_machine_is_named_whatever_the_survivors_do_and_whenever_the_node_restarts() {
    for seed in 0..300 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let ranks = random.random_range(2..9);
        let dead = random.random_range(0..ranks);
        let noticed_at = random.random_range(0..30);
        let restart_at = random.random_range(0..60);
        let mut gang = running(ranks, POLICY);
        let mut states = vec![Running; ranks as usize];

        for second in 0..300 {
            let now = HOUR + second * 1000;
            if second == restart_at {
                gang = Coordinator::new(now, gang.journal().clone());
            }
            if second == noticed_at {
                gang.handle_rank(now, dead, Silent);
            }
            for (rank, state) in (0..).zip(&mut states).filter(|(rank, _)| *rank != dead) {
                match random.random_range(0..60) {
                    _ if matches!(state, Ended(_)) => {}
                    0 => *state = failed(ExitNonzero),
                    1 => *state = Ended(signalled()),
                    2 => *state = Frozen,
                    30.. if gang.stop_order(rank).is_some() => *state = failed(Cancelled),
                    _ => {}
                }
                gang.handle_rank(now, rank, Connected);
                gang.handle_rank(now, rank, state.clone());
            }
            gang.handle_timeout(now);
        }

        assert_eq!(outcome(&gang), (EndCause::MachineLost, RunLost, Some(dead)), "seed {seed}");
        assert_eq!(gang.verdict().unwrap().host, Some(format!("n{dead}")));
    }
}
