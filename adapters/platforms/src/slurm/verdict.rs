//! Decides when a run has ended although its job's state does not say so.

use super::answers::Job;
use super::script::{EXIT_DOWNLOAD, EXIT_PREAMBLE};
use super::table::is_live;
use cpi::reason::{Reason, ReasonCode};

/// Slurm may send the signal before the time limit this much earlier than requested, in seconds.
const SIGNAL_SLACK: i64 = 60;

/// The runner's exit code if it cannot reach the gateway.
const EXIT_UNREPORTED: i64 = 75;
/// The runner's exit code after SIGURG.
const EXIT_WARNED: i64 = 128 + 23;

/// Why the run of `job` is over, if the job was requeued, can never start, failed before its runner could report, or was
/// stopped ahead of its preemption or its time limit.
pub(super) fn of(job: &Job) -> Option<Reason> {
    let (state, why) = (job.job_state.as_str(), job.state_reason.as_str());
    // The gateway accepts only one runner for a run, so a second start would hold nodes for nothing.
    if matches!(state, "REQUEUED" | "REQUEUE_HOLD" | "SPECIAL_EXIT") || (job.restart_cnt > 0 && is_live(job)) {
        return Some(Reason::new(ReasonCode::RunLost, format!("Slurm requeued the job: {state} {why}")));
    }
    if state == "FAILED" && job.preempt_time > 0 {
        return Some(Reason::new(ReasonCode::RunLost, "Slurm: PREEMPTED"));
    }
    if state == "FAILED" && (job.exit_code >> 8 == EXIT_WARNED || was_signalled(job)) {
        let detail = format!("Slurm: the job reached its time limit of {} min", job.time_limit);
        return Some(Reason::new(ReasonCode::TimeLimit, detail));
    }
    let code = match state {
        "FAILED" => return site_failure(job.exit_code >> 8),
        "PENDING" => permanent(why)?,
        "RESV_DEL_HOLD" => ReasonCode::PoolCordoned,
        _ => return None,
    };
    Some(Reason::new(code, format!("Slurm cannot start the job: {why}")))
}

/// The failure of the cluster's own set-up that `exit_code` stands for. The task is not at fault, so it is placed elsewhere.
/// A task's command may exit with the same codes, but then its runner has reported, and that report takes precedence.
fn site_failure(exit_code: i64) -> Option<Reason> {
    let (code, what) = match exit_code {
        EXIT_PREAMBLE => (ReasonCode::BackendUnsupported, "the cluster's preamble failed"),
        126 | 127 => (
            ReasonCode::BackendUnsupported,
            "the compute node cannot execute the runner, srun or the container runtime",
        ),
        // These pass if the node was only restarting.
        EXIT_DOWNLOAD => (ReasonCode::AdapterDown, "the job could not download causeway-runner"),
        EXIT_UNREPORTED => (ReasonCode::AdapterDown, "the job's runner could not reach the gateway"),
        _ => return None,
    };
    Some(Reason::new(code, what))
}

fn was_signalled(job: &Job) -> bool {
    let ran = job.end_time.saturating_sub(job.start_time.max(job.suspend_time)).saturating_add(job.pre_sus_time);
    let left = job.time_limit.saturating_mul(60).saturating_sub(ran);
    job.signal_seconds > 0 && job.time_limit > 0 && left <= job.signal_seconds + SIGNAL_SLACK
}

/// The code for a pending reason that only an administrator can clear. Each is the provider's fault, so that the task is
/// placed elsewhere. Source: Slurm's `src/common/job_state_reason.c`.
fn permanent(why: &str) -> Option<ReasonCode> {
    let is_limit = why.starts_with("QOSMax") || why.starts_with("AssocMax");
    match why {
        "PartitionTimeLimit" | "PartitionNodeLimit" | "PartitionConfig" | "BadConstraints" | "MaxMemPerLimit" => {
            Some(ReasonCode::BackendUnsupported)
        }
        "InvalidAccount" | "InvalidQOS" | "AccountNotAllowed" | "QOSNotAllowed" => Some(ReasonCode::PolicyRefused),
        "ReservationDeleted" | "ReservationInvalid" => Some(ReasonCode::PoolCordoned),
        _ if why.starts_with("QOSMin") || (is_limit && (why.contains("PerJob") || why.contains("PerNode"))) => {
            Some(ReasonCode::QuotaExceeded)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(state: &str, why: &str) -> Job {
        Job { job_state: state.to_owned(), state_reason: why.to_owned(), ..Job::default() }
    }

    #[test]
    fn only_reasons_that_cannot_pass_end_a_pending_run() {
        for why in ["PartitionTimeLimit", "QOSMaxGRESPerJob", "AssocMaxGRESPerNode", "QOSMinGRES", "AccountNotAllowed"]
        {
            let reason = of(&job("PENDING", why)).unwrap();
            assert!(reason.code.fault() == cpi::reason::Fault::Provider && reason.detail.contains(why), "{reason}");
        }
        for why in ["Resources", "QOSMaxGRESPerUser", "QOSMaxJobsPerUserLimit", "AssocGrpGRES", "PartitionDown"] {
            assert_eq!(of(&job("PENDING", why)), None, "{why}");
        }
    }

    #[test]
    fn failure_of_the_clusters_set_up_is_not_the_tasks() {
        let code = |exit: i64| of(&Job { exit_code: exit << 8, ..job("FAILED", "") }).map(|reason| reason.code);
        assert_eq!([EXIT_PREAMBLE, 127].map(code), [Some(ReasonCode::BackendUnsupported); 2]);
        assert_eq!([EXIT_DOWNLOAD, EXIT_UNREPORTED].map(code), [Some(ReasonCode::AdapterDown); 2]);
        // Pyxis and Apptainer exit with these if the task's image is missing.
        assert_eq!([1, 255].map(code), [None; 2]);
    }

    #[test]
    fn the_warning_means_the_time_limit_unless_the_job_was_preempted() {
        let code =
            |preempt_time| of(&Job { preempt_time, exit_code: EXIT_WARNED << 8, ..job("FAILED", "") }).unwrap().code;
        assert_eq!([0, 100].map(code), [ReasonCode::TimeLimit, ReasonCode::RunLost]);
    }

    #[test]
    fn suspended_time_does_not_bring_the_time_limit_closer() {
        let late = Job { signal_seconds: 120, time_limit: 60, end_time: 3450, ..job("FAILED", "") };
        assert_eq!(of(&Job { suspend_time: 3000, pre_sus_time: 100, ..late }), None);
    }

    #[test]
    fn requeued_and_held_jobs_are_lost() {
        let again = Job { restart_cnt: 1, ..job("PENDING", "BeginTime") };
        for job in [again, job("REQUEUE_HOLD", "JobHeldUser"), job("SPECIAL_EXIT", "JobHeldUser")] {
            assert_eq!(of(&job).map(|reason| reason.code), Some(ReasonCode::RunLost), "{job:?}");
        }
    }

    #[test]
    fn failure_after_the_early_signal_is_a_time_limit() {
        let code = |signal_seconds, end_time| {
            of(&Job { signal_seconds, time_limit: 60, end_time, ..job("FAILED", "") }).map(|reason| reason.code)
        };
        assert_eq!([code(120, 3450), code(120, 600), code(0, 3590)], [Some(ReasonCode::TimeLimit), None, None]);
    }
}
