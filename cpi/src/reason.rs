//! Reason codes. Every decline, pending state, failure and termination of a task carries one.
//!
//! Codes are stable strings. Each has a precedence (the lowest is shown first if several apply), a human-readable
//! description and a next step; `docs/reference/reasons.md` explains each. No other module defines reason codes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The party that must act before the task can proceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// The submitter's document or program.
    Submitter,
    /// The region that was asked or that ran the task.
    Provider,
    /// The federation: membership, registry, policy.
    Federation,
    /// The network between regions.
    Network,
    /// Nobody: a normal state.
    None,
}

macro_rules! reasons {
    ($($variant:ident, $code:literal, $precedence:literal, $fault:ident, $retryable:literal, $sentence:literal, $next:literal;)*) => {
        /// A reason code. Binary records and messages store its position in this list, so new codes are appended and
        /// existing ones never move.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        pub enum ReasonCode {
            $(#[doc = $sentence] #[serde(rename = $code)] $variant,)*
        }

        impl ReasonCode {
            /// All codes, in the order in which they were added.
            pub const ALL: &'static [ReasonCode] = &[$(ReasonCode::$variant,)*];

            /// The stable text, snake_case.
            pub fn code(self) -> &'static str {
                match self { $(Self::$variant => $code,)* }
            }

            /// 0 to 99. If several reasons apply, the lowest is shown first.
            pub fn precedence(self) -> u8 {
                match self { $(Self::$variant => $precedence,)* }
            }

            /// The party that must act.
            pub fn fault(self) -> Fault {
                match self { $(Self::$variant => Fault::$fault,)* }
            }

            /// Whether a later retry can succeed without anyone changing anything.
            pub fn is_retryable(self) -> bool {
                match self { $(Self::$variant => $retryable,)* }
            }

            /// A one-sentence, human-readable description.
            pub fn sentence(self) -> &'static str {
                match self { $(Self::$variant => $sentence,)* }
            }

            /// What to do next.
            pub fn next_step(self) -> &'static str {
                match self { $(Self::$variant => $next,)* }
            }
        }
    };
}

reasons! {
    InvalidTask, "invalid_task", 1, Submitter, false, "The task document is not valid.", "Run `causeway task validate FILE` to find the invalid field.";
    NotPermitted, "not_permitted", 2, Federation, false, "The caller or its region is not permitted to do this.", "Ask a federation administrator for permission.";
    MemberSuspended, "member_suspended", 3, Federation, false, "The region's membership is suspended or has ended.", "See `causeway member list`; an administrator can resume a suspended member.";
    ResidencyViolated, "residency_violated", 4, Submitter, false, "The region is outside the task's permitted residency.", "Widen `placement.residency`, or wait for a region inside it.";
    RegionExcluded, "region_excluded", 5, Submitter, false, "The task's placement excludes this region.", "Change `placement.regions`, `cities` or `exclude_regions`.";
    FilterMismatch, "filter_mismatch", 6, Submitter, false, "No identifier of the region matches the task's filter.", "Test the filter with `causeway id search`.";
    ChipUnavailable, "chip_unavailable", 7, Submitter, false, "The region has no chip of the requested model or kind.", "Request another model or a chip kind, or add a variant.";
    ShapeTooLarge, "shape_too_large", 8, Submitter, false, "No server in the region is large enough, even when empty.", "Request fewer resources per task, or split the task.";
    BackendUnsupported, "backend_unsupported", 9, Provider, false, "The pool's backend cannot run this kind of task.", "Choose another pool or another way to run the task; `causeway adapter list -o wide` shows what each backend supports.";
    PolicyRefused, "policy_refused", 10, Provider, false, "The region's policy refuses this task.", "Contact the region's operator, or choose other regions.";
    BudgetExceeded, "budget_exceeded", 11, Submitter, false, "A budget of the task or of its project does not allow the cost.", "Raise the budget or the quote that the detail names, or add a budget in the price's currency.";
    QuotaExceeded, "quota_exceeded", 12, Provider, true, "A quota has no room for the request.", "Wait for other tasks to end or stored data to expire, or ask the region's operator to raise the quota.";
    DeadlineTooSoon, "deadline_too_soon", 13, Submitter, false, "The task cannot start before its deadline.", "Set a later `deadline`.";
    PoolCordoned, "pool_cordoned", 20, Provider, true, "The pool accepts no new work.", "Wait, or ask its operator: it is cordoned, inactive or unpriced, or its partner is suspended or expired.";
    RegionDraining, "region_draining", 21, Provider, true, "The region is being drained.", "Other regions are tried automatically.";
    NoCapacityNow, "no_capacity_now", 22, Provider, true, "All suitable servers are currently in use.", "The task waits and retries; `task explain` shows its position.";
    Fragmented, "fragmented", 23, Provider, true, "There is enough free capacity in total, but not on any one server.", "Request fewer resources per server, or wait.";
    ChipsHeld, "chips_held", 24, Provider, true, "The last suitable capacity is on hold for another task.", "Holds expire within seconds; the task retries automatically.";
    Contended, "contended", 25, Provider, true, "The requested resources are contended, so the region requires an offer before it commits.", "No action needed: the origin requests an offer instead.";
    Busy, "busy", 26, Provider, true, "The region is overloaded and is rejecting new requests.", "No action needed: the request is retried after the delay that the region specified.";
    StagingFull, "staging_full", 27, Provider, true, "The region has no space to stage the inputs.", "Send smaller inputs, or wait.";
    AdapterDown, "adapter_down", 28, Provider, true, "The pool's backend is not responding.", "The operator can diagnose it with `causeway doctor`.";
    HoldLost, "hold_lost", 30, Provider, true, "The offered capacity is no longer available.", "The next offer is tried automatically.";
    OfferExpired, "offer_expired", 31, None, true, "The offer or plan was used after its hold expired.", "Create a new plan.";
    PlanChanged, "plan_changed", 32, None, false, "The placement would differ from the plan.", "Review the difference, then plan again or run without the plan.";
    Fenced, "fenced", 33, None, false, "A newer attempt of the task supersedes this one.", "No action needed: the newer attempt takes over.";
    PeerUnreachable, "peer_unreachable", 40, Network, true, "The region is unreachable.", "The request is retried when the region reconnects; see `causeway member list`.";
    PeerTimeout, "peer_timeout", 41, Network, true, "The region did not respond in time.", "The request is retried later.";
    OriginUnreachable, "origin_unreachable", 42, Network, true, "The region that accepted the task cannot be reached.", "An accepted task goes on when the region is back. Repeat a refused submission then, with the same idempotency key.";
    NoQuorum, "no_quorum", 43, Federation, true, "The registry has no quorum at the moment.", "Accepted writes are kept and are committed when the quorum is restored.";
    NoCandidates, "no_candidates", 44, Federation, true, "No region in the federation can run the task.", "`task explain` lists every region with its reason.";
    WaitingForInputs, "waiting_for_inputs", 50, None, true, "Inputs are being transferred to the region.", "No action needed: `task events` shows the progress.";
    InputLost, "input_lost", 51, Submitter, false, "An input is no longer available from any region.", "Submit the task again with its inputs.";
    InputCorrupt, "input_corrupt", 52, Network, true, "An input did not match its digest.", "The input is fetched again automatically.";
    StartFailed, "start_failed", 60, Submitter, false, "The command could not be started.", "Correct what the detail names, such as a command that is missing or not executable; see `task logs`.";
    ExitNonzero, "exit_nonzero", 61, Submitter, false, "The program exited with a non-zero code.", "See `task logs`.";
    KilledBySignal, "killed_by_signal", 62, Submitter, false, "The program was killed by a signal.", "See `task logs`.";
    Oom, "oom", 63, Submitter, false, "The program used more memory than it requested.", "Raise `resources.memory`.";
    TimeLimit, "time_limit", 64, Submitter, false, "The program ran longer than its `max_runtime`.", "Raise `max_runtime`. If a pool's time limit came first, save a checkpoint within that limit.";
    OutputMissing, "output_missing", 65, Submitter, false, "A declared output was not written.", "Check `outputs` against what the program writes.";
    Cancelled, "cancelled", 70, None, false, "The task was cancelled.", "No action needed.";
    DeadlinePassed, "deadline_passed", 71, None, false, "The deadline passed before the task finished.", "Set a later `deadline`; `task explain` shows what delayed the task.";
    RunLost, "run_lost", 72, Provider, true, "The region or its run was lost.", "The task is retried automatically while it has attempts left.";
    AttemptsExhausted, "attempts_exhausted", 73, Provider, false, "All attempts were used up.", "`task events` shows why each attempt ended.";
    DiskFull, "disk_full", 80, Provider, true, "The node's disk is full or not writable.", "The region's operator must free disk space; it takes no new work until then.";
    Internal, "internal", 99, Provider, true, "An internal error occurred.", "Send the trace id to the region's operator.";
    Queued, "queued", 53, None, true, "The task is queued at the region that accepted it.", "No action needed: `task explain` shows how many tasks are ahead of it.";
    ImageMissing, "image_missing", 54, Submitter, false, "The container image could not be pulled.", "Check the image's name and tag; a private registry needs `image_pull_secret`.";
    ObjectMissing, "object_missing", 55, Submitter, false, "The URL of an input or output does not exist, or access to it was denied.", "Check the URL and, for s3://, the project's credentials in `causeway secret list`. https:// sends no token: write a gated model as hf://OWNER/NAME.";
    SecretMissing, "secret_missing", 56, Submitter, false, "A secret that the task needs is not available.", "Store it with `causeway secret set NAME`, then submit the task again.";
    TransferFailed, "transfer_failed", 57, Network, true, "A transfer from or to a URL failed.", "Check that the region's runs can reach the server.";
    WaitingForTasks, "waiting_for_tasks", 58, None, true, "The task waits for the tasks in its `after`.", "No action needed: it starts when they have succeeded.";
    DependencyFailed, "dependency_failed", 66, Submitter, false, "A task in `after` did not succeed.", "Fix that task, then submit both again.";
    UnsafePath, "unsafe_path", 67, Submitter, false, "A link or an archive entry points outside the run's folder.", "Replace the link with a copy, or with a relative link inside the folder.";
}

impl fmt::Display for ReasonCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

/// A reason code with details of the occurrence. `detail` is at most [`Reason::DETAIL_CHARS_MAX`] characters.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema)]
pub struct Reason {
    /// What happened.
    pub code: ReasonCode,
    /// Human-readable details. May be empty.
    pub detail: String,
}

impl Reason {
    /// Maximum length of `detail`, in characters. The limit exists because details come from other regions.
    pub const DETAIL_CHARS_MAX: usize = 400;

    /// Creates a reason, truncating `detail` to the limit.
    pub fn new(code: ReasonCode, detail: impl Into<String>) -> Self {
        let mut detail: String = detail.into();
        if let Some((cut, _)) = detail.char_indices().nth(Self::DETAIL_CHARS_MAX) {
            detail.truncate(cut);
        }
        Self { code, detail }
    }
}

impl From<ReasonCode> for Reason {
    fn from(code: ReasonCode) -> Self {
        Self { code, detail: String::new() }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.detail.is_empty() {
            f.write_str(self.code.sentence())
        } else {
            write!(f, "{} ({})", self.code.sentence(), self.detail)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_precedences_are_unique() {
        let mut codes: Vec<ReasonCode> = ReasonCode::ALL.to_vec();
        codes.sort_unstable_by_key(|code| code.precedence());
        for pair in codes.windows(2) {
            assert!(pair[0].precedence() < pair[1].precedence(), "{} and {}", pair[0], pair[1]);
        }
        codes.sort_unstable_by_key(|code| code.code());
        codes.dedup_by_key(|code| code.code());
        assert_eq!(codes.len(), ReasonCode::ALL.len());
    }

    #[test]
    fn a_new_code_moves_no_older_one() {
        // The first release's codes are in the order of their precedence, and end with `internal`.
        let (first, later) = ReasonCode::ALL.split_at(46);
        assert!(first.is_sorted_by_key(|code| code.precedence()));
        assert_eq!(first.last(), Some(&ReasonCode::Internal));
        assert_eq!(later.first(), Some(&ReasonCode::Queued));
    }

    #[test]
    fn long_details_are_truncated() {
        assert_eq!(Reason::new(ReasonCode::Busy, "é".repeat(1000)).detail.chars().count(), Reason::DETAIL_CHARS_MAX);
    }
}
