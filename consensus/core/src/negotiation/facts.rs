//! The facts that are stored with a task, a lease or an event once they occur.
//!
//! Each field is left out of the JSON while it has its default value, and a reader ignores fields that it does not know.
//! To add a fact, add a field. If a custodian or a provider that ignored it would act wrongly, also raise the
//! [`min_release`](crate::admission::Release) of the tasks that use it.

use super::cause::Cause;
use super::ceiling::Ceiling;
use super::charging::{ChargedRun, ChargingTerms};
use super::continuation::RunHistory;
use super::external::Pin;
use super::grant::Grant;
use super::need::Need;
use super::origin::fallback::Fallback;
use super::outage::PlannedStop;
use super::progress::RunProgress;
use super::recovery::LeasePlacement;
use super::spot::{SpotHistory, SpotTerms};
use crate::admission::RunProfile;
use crate::json::is_default;
use crate::privacy::KeySlots;
use consensus_base::time::Timestamp;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::ReasonCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a task's holder has learned or decided since the submission. It is replicated with the custody record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskFacts {
    /// The only place where the task may run.
    #[serde(skip_serializing_if = "is_default")]
    pub pin: Option<Pin>,
    /// The booking that it runs on.
    #[serde(skip_serializing_if = "is_default")]
    pub booking: Option<TaskId>,
    /// The provider of each run that failed for no fault of the task.
    #[serde(skip_serializing_if = "is_default")]
    pub failed_regions: Vec<MemberId>,
    /// How many of its runs used up no attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub evictions: u32,
    /// What its earlier runs mean for the next.
    #[serde(skip_serializing_if = "is_default")]
    pub history: RunHistory,
    /// Its spot terms and preemptions.
    #[serde(skip_serializing_if = "is_default")]
    pub spot: SpotHistory,
    /// Its latest runs that have charging terms, oldest first.
    #[serde(skip_serializing_if = "is_default")]
    pub charged_runs: Vec<ChargedRun>,
    /// Its last run whose price of egress also applies to checkpoints.
    #[serde(skip_serializing_if = "is_default")]
    pub checkpoint_egress_run: Option<Fence>,
    /// Its quote with all raises, and why that is too low, once either differs from its admission record.
    #[serde(skip_serializing_if = "is_default")]
    pub ceiling: Option<Ceiling>,
    /// What it may still spend without its origin, if anything limits that.
    #[serde(skip_serializing_if = "is_default")]
    pub grant: Option<Grant>,
    /// The servers and chips of its latest lease, from which a restored provider rebuilds that lease.
    #[serde(skip_serializing_if = "is_default")]
    pub lease_placement: Option<LeasePlacement>,
    /// The stop that the provider of the run under this fence announced, until it is back.
    #[serde(skip_serializing_if = "is_default")]
    pub provider_stop: Option<(Fence, PlannedStop)>,
    /// The digest that each of its images' names stood for in the first run with that image, and that of its URL inputs.
    #[serde(skip_serializing_if = "is_default")]
    pub image_pins: BTreeMap<String, String>,
    /// The bytes that each server needs to restore its latest checkpoint.
    #[serde(skip_serializing_if = "is_default")]
    pub resume_bytes: Option<u64>,
    /// The run that has stalled, with its provider's warning.
    #[serde(skip_serializing_if = "is_default")]
    pub stalled_run: Option<(Fence, String)>,
    /// What it does, or has done, if a resumed run fails before it makes progress.
    #[serde(skip_serializing_if = "is_default")]
    pub fallback: Option<Fallback>,
    /// How many runs it had had when it fell back.
    #[serde(skip_serializing_if = "is_default")]
    pub fallback_after_runs: Option<u32>,
    /// Its `max_runtime` in ms, if that was extended. Later runs get it too.
    #[serde(skip_serializing_if = "is_default")]
    pub extended_ms: Option<u64>,
    /// Its last run whose time limit was raised, and that limit in ms.
    #[serde(skip_serializing_if = "is_default")]
    pub raised_limit: Option<(Fence, u64)>,
    /// Its last run that ended with a cause, and that cause.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_cause: Option<(Fence, Cause)>,
    /// Who has held which share of its key, once a custodian has been replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub key_slots: KeySlots,
}

impl TaskFacts {
    /// Why the run `fence` ended, if it is the task's last ended run.
    pub fn cause_of(&self, fence: Fence) -> Cause {
        match self.ended_cause {
            Some((ended, cause)) if ended == fence => cause,
            _ if self.spot.last_preempted == Some(fence) => Cause::Preemption,
            _ => Cause::Other,
        }
    }

    /// The `max_runtime` in ms of a task that was admitted with `need`.
    pub fn max_runtime_ms(&self, need: &Need) -> u64 {
        self.extended_ms.unwrap_or(need.max_runtime_ms)
    }

    /// The time limit of the run `fence` in ms, if that was raised.
    pub fn raised_limit_ms(&self, fence: Fence) -> Option<u64> {
        self.raised_limit.filter(|(raised, _)| *raised == fence).map(|(_, limit_ms)| limit_ms)
    }

    /// The provider's warning, if the run `fence` has stalled.
    pub fn stall_warning(&self, fence: Fence) -> Option<&str> {
        self.stalled_run.as_ref().filter(|(stalled, _)| *stalled == fence).map(|(_, warning)| warning.as_str())
    }

    /// The record of the run `fence`, if it has charging terms and is among the latest.
    pub fn charged_run(&self, fence: Fence) -> Option<&ChargedRun> {
        self.charged_runs.iter().find(|run| run.binding.fence == fence)
    }

    /// The fallback that the task has made.
    pub fn chosen_fallback(&self) -> Option<&Fallback> {
        self.fallback.as_ref().filter(|fallback| fallback.failure.is_some())
    }
}

/// What a provider stores about a lease beyond its placement and price.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeaseFacts {
    /// What the provider may know of the task's admission record.
    #[serde(skip_serializing_if = "is_default")]
    pub profile: RunProfile,
    /// The terms by which the run is charged. Without them, an interrupted run is free.
    #[serde(with = "super::charging::whole")]
    #[serde(skip_serializing_if = "is_default")]
    pub charging: Option<ChargingTerms>,
    /// The terms on which the run may be preempted. Without them, its capacity is guaranteed.
    #[serde(skip_serializing_if = "is_default")]
    pub spot: Option<SpotTerms>,
    /// When the program of a spot run started.
    #[serde(skip_serializing_if = "is_default")]
    pub spot_began: Option<Timestamp>,
    /// The booking that it runs on.
    #[serde(skip_serializing_if = "is_default")]
    pub booking: Option<TaskId>,
    /// For a guest's lease, the host of each rank when it was granted.
    #[serde(skip_serializing_if = "is_default")]
    pub hosts: Vec<String>,
    /// When its program was expected to start, from which its latest end follows.
    #[serde(skip_serializing_if = "is_default")]
    pub run_start: Option<Timestamp>,
    /// Its run's raised time limit, in ms.
    #[serde(skip_serializing_if = "is_default")]
    pub limit_ms: Option<u64>,
    /// When its holder last changed the time for which the run may work, and that time in ms.
    #[serde(skip_serializing_if = "is_default")]
    pub funded: Option<(Timestamp, u64)>,
    /// Whether its capacity is lent to other tasks while its files are fetched.
    #[serde(skip_serializing_if = "is_default")]
    pub is_lent: bool,
    /// The number of the task's latest checkpoint before this run.
    #[serde(skip_serializing_if = "is_default")]
    pub checkpoint_base: u64,
    /// When its run began and last saved, and how long it has been silent.
    #[serde(skip_serializing_if = "is_default")]
    pub progress: RunProgress,
    /// Set once the run has been frozen under a valid lease: whether it is frozen now.
    #[serde(skip_serializing_if = "is_default")]
    pub frozen_locally: Option<bool>,
    /// When its run last continued after a freeze that could harm it.
    #[serde(skip_serializing_if = "is_default")]
    pub thawed_at: Option<Timestamp>,
    /// When its task was cancelled, and when the first order to stop the run arrived.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_delay: Option<(Timestamp, Timestamp)>,
    /// Why its run ended or is being stopped.
    #[serde(skip_serializing_if = "is_default")]
    pub cause: Cause,
    /// The worker or the platform's host that caused its run's end.
    #[serde(skip_serializing_if = "is_default")]
    pub bad_host: Option<String>,
}

/// What an event says beyond its kind and its text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventFacts {
    /// For an `Awarded` event, the time until the start that the offer promised, in ms.
    #[serde(skip_serializing_if = "is_default")]
    pub promised_start_ms: u64,
    /// For a report of progress, why the run waits on its platform, if it does.
    #[serde(skip_serializing_if = "is_default")]
    pub platform_wait: Option<ReasonCode>,
    /// Whether it reports that the run has been preempted, and its notice has begun.
    #[serde(skip_serializing_if = "is_default")]
    pub is_preempted: bool,
    /// Whether it reports that the run has stalled, or no longer is stalled.
    #[serde(skip_serializing_if = "is_default")]
    pub is_about_stall: bool,
}
