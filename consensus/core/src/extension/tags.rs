//! Every extension tag. A released tag keeps its number, its type and its meaning, and a number is never reused.

use super::{Extensions, Tag};
use crate::negotiation::continuation::{KeptServers, RunHistory, WaitingGang};
use crate::negotiation::outage::PlannedStop;
use crate::negotiation::planned_stop::StopNoted;
use crate::negotiation::{Canceller, Cause, JobNeeds, Pin};
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;

macro_rules! tags {
    ($($(#[$doc:meta])* $visibility:vis $name:ident: $value:ty = $kind:ident($number:literal);)*) => {
        $($(#[$doc])* $visibility const $name: Tag<$value> = Tag::$kind($number);)*

        /// The number of each tag, and whether it is critical.
        pub(crate) const KNOWN: &[(u16, bool)] = &[$(($name.number, $name.critical)),*];

        /// The fields that this release can read, each decoded and encoded again.
        pub fn reencode(extensions: &Extensions) -> Extensions {
            let mut readable = Extensions::default();
            $(if let Some(value) = extensions.get($name) {
                readable.set($name, &value);
            })*
            readable
        }
    };
}

tags! {
    /// On a custody write: the extensions of its events, by sequence number.
    pub(crate) EVENTS: BTreeMap<u32, Extensions> = optional(1);
    /// On a decline, an unsuccessful end and its lease: what the reason code alone does not show.
    pub(crate) CAUSE: Cause = optional(2);
    /// On a task: the provider of each run that failed for no fault of the task.
    pub(crate) FAILED_REGIONS: Vec<MemberId> = optional(3);
    /// On a task: how many of its runs used up no attempt.
    pub(crate) EVICTIONS: u32 = optional(4);
    /// On a task: the only place where it may run.
    pub PIN: Pin = optional(5);
    /// On an ask without a task document: what that document needs from a pool.
    pub(crate) JOB_NEEDS: JobNeeds = optional(6);
    /// On an `Awarded` event: the time until the start that the offer promised, in ms, unless it is 0.
    pub PROMISED_START_MS: u64 = optional(7);
    /// On a forwarded cancellation, and on its task: who requested it.
    pub(crate) CANCELLER: Canceller = optional(8);
    /// On a plan: the cause of each region's decline.
    pub(crate) DECLINE_CAUSES: BTreeMap<MemberId, Cause> = optional(9);
    /// On an activity report and its event: why the run waits on its platform, if it does.
    pub PLATFORM_WAIT: Option<ReasonCode> = optional(10);

    // Restores: from 80.
    /// On a task: proves to its origin who submitted what.
    pub(crate) SUBMISSION_MAC: cpi::ids::ContentDigest = optional(80);
    /// On an acceptance, and on its task: the lease's servers and chips.
    pub(crate) LEASE_PLACEMENT: crate::negotiation::recovery::LeasePlacement = optional(81);

    // Leases and outages: from 32.
    /// A notice: the sender's node stops and will return.
    pub(crate) STOPPING: PlannedStop = optional(32);
    /// A notice: the response to `STOPPING`.
    pub(crate) STOP_NOTED: StopNoted = optional(33);
    /// On a task: the stop that the provider of the run under this fence announced, until it is back.
    pub(crate) PROVIDER_STOP: Option<(cpi::ids::Fence, PlannedStop)> = optional(34);

    // Queues and bookings: from 250.
    /// On an ask: the facts by which the provider orders the task.
    pub(crate) QUEUE_TERMS: crate::negotiation::queueing::QueueTerms = optional(250);
    /// A notice: a listed task can start, and room is kept for it.
    pub(crate) CALLED: crate::negotiation::queueing::Called = optional(251);
    /// A notice: a listed task no longer waits.
    pub(crate) WITHDRAWN: cpi::ids::TaskId = optional(252);
    /// On a lease: when its program was expected to start, from which its latest end follows.
    pub(crate) RUN_START: consensus_base::time::Timestamp = optional(253);
    /// On a task: the name in its document's `booking`, which earlier releases cannot read.
    pub(crate) BOOKING_NAME: String = critical(254);
    /// On a task and on a lease: the booking that it runs on.
    pub BOOKING: cpi::ids::TaskId = optional(255);

    // Spot capacity and deferred starts: from 270.
    /// On an offer, an acceptance and its lease: the provider may preempt the run on these terms.
    pub(crate) SPOT: crate::negotiation::SpotTerms = optional(270);
    /// On a task: its spot terms and preemptions.
    pub(crate) SPOT_HISTORY: crate::negotiation::SpotHistory = optional(271);
    /// On a spot lease: when its program started.
    pub(crate) SPOT_BEGAN: consensus_base::time::Timestamp = optional(272);
    /// On a task: its document has `capacity`, `start` or `price_per_tonne`, which earlier releases cannot read.
    pub(crate) FLEXIBILITY_FIELDS: bool = critical(273);
    /// A notice: the work that waits for its best start at the sender, without and with chips.
    pub(crate) DEFERRED_WORK: [u64; 2] = optional(274);

    // Charging: from 96.
    /// On an offer, an acceptance and its lease: the terms by which the run is charged.
    pub(crate) CHARGING: crate::negotiation::ChargingTerms = optional(96);
    /// On a task: its latest runs that have such terms.
    pub(crate) CHARGED_RUNS: Vec<crate::negotiation::ChargedRun> = optional(97);
    /// On a repeated order to stop a run: how long ago its task was cancelled, in ms.
    pub(crate) CANCELLED_MS_AGO: u64 = optional(98);
    /// On a lease: when its task was cancelled, and when the first order to stop the run arrived.
    pub STOP_DELAY: (consensus_base::time::Timestamp, consensus_base::time::Timestamp) = optional(99);

    // Prices: from 104.
    /// On a pool's row in the catalogue: its terms of sale, unless it has none beyond its price list.
    pub(crate) POOL_TERMS: crate::catalogue::PoolTerms = optional(104);
    /// On a pool's row in the catalogue: its current and coming rates, if it has a tariff or a series of prices.
    pub(crate) COMING_RATES: crate::catalogue::coming::ComingRates = optional(770);

    // Transfers: from 220.
    /// On a lease: its room is lent while its files are fetched.
    pub(crate) LENT: bool = optional(220);

    // Images: from 136.
    /// On a task: its document has `args` or `user`, which earlier releases cannot read.
    pub(crate) IMAGE_FIELDS: bool = critical(136);
    /// On a task: the digest that each of its images' names stood for in the first run with that image.
    pub IMAGE_PINS: BTreeMap<String, String> = optional(440);

    // Environments: from 670.
    /// On a task: its document has `environment`, which earlier releases cannot read.
    pub(crate) ENVIRONMENT_FIELDS: bool = critical(670);
    /// On a pool's row in the catalogue: its default image and architecture, unless it has the defaults.
    pub(crate) POOL_SOFTWARE: crate::catalogue::software::PoolSoftware = optional(671);
    /// On a pool's row in the catalogue: the major version of CUDA, by server class, as far as it is known.
    pub(crate) POOL_CUDA: std::collections::BTreeMap<String, u8> = optional(800);

    // Datasets: from 230.
    /// On a task: its document names datasets, which earlier releases cannot read.
    pub(crate) DATASET_FIELDS: bool = critical(230);

    // Restrictions and policies: from 660.
    /// On a task: the areas and the classifications that it has inherited from what it reads.
    pub INHERITED_RESTRICTIONS: (Vec<String>, Vec<String>) = optional(660);
    /// On a task: the residency of its custodians, if that is not the one of its providers.
    pub CUSTODY_RESIDENCY: Vec<String> = critical(661);

    // Machines: from 48.

    // Models and lasting volumes: from 240.
    /// On a task: its document names models or lasting volumes, which earlier releases cannot read.
    pub(crate) VOLUME_FIELDS: bool = critical(240);
    /// On an ask without a task document: the worker that has the task's volumes.
    pub(crate) VOLUME_HOST: u64 = optional(241);

    // Services: from 340.
    /// On an activity report and its event: the run has been preempted, and its notice has begun.
    pub PREEMPTED: bool = optional(340);
    /// On an ask without a task document: the service and version of which the task is a replica.
    pub(crate) REPLICA_GROUP: u64 = optional(341);
    /// On an ask without a task document: the unique ids of the only chips that the task may get.
    pub(crate) CONFINED_CHIPS: Vec<String> = optional(349);

    // Continuing a task: from 420.
    /// On a lease: the worker or the platform's host that caused its run's end.
    pub(crate) BAD_HOST: String = optional(420);
    /// On a task: what its earlier runs mean for the next.
    pub(crate) RUN_HISTORY: RunHistory = optional(421);
    /// On an end: the servers that are kept for the task's next run.
    pub(crate) KEPT_SERVERS: KeptServers = optional(422);
    /// A notice: the task still waits for those servers.
    pub(crate) KEEP_SERVERS: KeptServers = optional(423);
    /// A notice: the servers of this run are no longer wanted.
    pub(crate) RELEASE_SERVERS: crate::negotiation::Attempt = optional(424);
    /// On a provider's row for a task: the gang that waits or, once its servers are released, `None`.
    pub(crate) WAITING_GANG: Option<WaitingGang> = optional(510);

    // Disk space: from 485.
    /// On a task: the bytes that each server needs to restore its latest checkpoint.
    pub(crate) RESUME_BYTES: u64 = optional(485);

    // Stalls and checkpoints: from 410.
    /// On a task: its document has `stall_timeout`, which earlier releases cannot read.
    pub(crate) STALL_FIELDS: bool = critical(410);
    /// On a task: its document has `checkpoint.own_shards`, which earlier releases cannot read.
    pub(crate) SHARD_FIELDS: bool = critical(465);
    /// On a task: its checkpoint has several paths or is the whole folder, which earlier releases refuse.
    pub(crate) CHECKPOINT_PATH_FIELDS: bool = critical(810);
    /// On a task: its document has `shared_folder`, which earlier releases cannot read.
    pub(crate) SHARED_FOLDER_FIELDS: bool = critical(830);
    /// A notice: a run has stopped logging and saving or, without a text, has continued.
    pub(crate) STALL_WARNING: (crate::negotiation::Attempt, Option<String>) = optional(411);
    /// On a task, and on each event that changes this: the run that has stalled, with its provider's warning.
    pub STALLED_RUN: Option<(cpi::ids::Fence, String)> = optional(412);
    /// On a lease: the number of the task's latest checkpoint before this run.
    pub CHECKPOINT_BASE: u64 = optional(413);

    // Falling back a checkpoint: from 820.
    /// On a task: what it does, or has done, if a resumed run fails before it makes progress.
    pub(crate) FALLBACK: Option<crate::negotiation::Fallback> = optional(820);
    /// On a task: how many runs it had had when it fell back.
    pub(crate) FALLBACK_AFTER_RUNS: u32 = optional(821);

    // Gangs: from 400.
    /// On a report that a run is frozen: its lease is valid, so the cause is in the provider's region. On the lease of
    /// such a run: whether it is frozen now.
    pub(crate) FROZEN_LOCALLY: bool = optional(400);
    /// On a lease: when its run last continued after a freeze that could harm it.
    pub(crate) THAWED_AT: consensus_base::time::Timestamp = optional(511);

    // Copies: from 475.
    /// On a task: its document has `copies`, which earlier releases cannot read.
    pub(crate) COPY_FIELDS: bool = critical(475);
    /// With the charging terms: the price of egress also applies to checkpoints.
    pub(crate) CHECKPOINT_EGRESS: bool = optional(476);
    /// On a task: its last run whose acceptance had that tag.
    pub CHECKPOINT_EGRESS_RUN: cpi::ids::Fence = optional(477);

    // Extending a run: from 740.
    /// On a task: its last run whose time limit was raised, and that limit in ms.
    pub RUN_LIMIT: (cpi::ids::Fence, u64) = optional(740);
    /// On a lease: its run's raised time limit, in ms.
    pub(crate) LEASE_LIMIT: u64 = optional(741);

    // Credit: from 450.
    /// On a task: its last run that ended with a cause, and that cause.
    pub(crate) ENDED_CAUSE: (cpi::ids::Fence, Cause) = optional(450);

    // Admission and quotes: from 760.
    /// On a task: what its origin decided when it admitted it.
    pub ADMISSION: crate::admission::Admission = optional(760);
    /// On a message with a task's document, and on its lease: the part of that record which a provider may know.
    pub RUN_PROFILE: crate::admission::RunProfile = optional(761);

    // Guests: from 840.
    /// On a plan, and on an ask without a task document: whose task it is.
    pub GUEST: crate::admission::Guest = optional(840);
    /// On a guest's lease: the host of each rank when it was granted.
    pub LEASE_HOSTS: Vec<String> = optional(841);

    // Pools: from 64.

    // Ceilings: from 780.
    /// On a task: its quote with all raises, and why that is too low, once either differs from its admission record.
    pub(crate) CEILING: crate::negotiation::ceiling::Ceiling = optional(780);
    /// A notice from a task's origin to the custodian that holds it.
    pub(crate) CEILING_CHANGE: (cpi::ids::TaskId, crate::negotiation::ceiling::CeilingChange) = optional(781);

    // Budgets and balances: from 112.
    /// A notice: the buyer's money for a run is running out or, without a text, no longer is.
    pub(crate) FUNDS_WARNING: (crate::negotiation::Attempt, Option<String>) = optional(112);
}
