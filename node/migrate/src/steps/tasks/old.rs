//! The rows of releases up to 0.5.0, field by field in their order, and their conversions.
//!
//! The nested types are those of today, whose bincode has not changed. The recorded samples in `tests` show if one does;
//! its old shape must then be copied here.

use super::tags::{self, Tags, UnconvertibleTag};
use bytes::Bytes;
use consensus_base::time::Timestamp;
use consensus_core::admission::{
    self, Evidence, Guest, Quote, Release, RunKind, RunProfile, TaskKind, TaskNeeds, TaskOwner, TaskRestrictions,
};
use consensus_core::custody::{Binding, CancelMark, CustodyRecord, EndMark};
use consensus_core::negotiation::recovery::TaskCopy;
use consensus_core::negotiation::{
    self, Actor, Answer, Attempt, BUDGET_PRINCIPAL, Canceller, Cause, ChargingTerms, CreditTerm, EventFacts, EventKind,
    External, KeptServers, LeaseFacts, LeasePhase, LeaseRecord, Line, Need, Pin, Refused, RunHistory, RunOutcome,
    Seats, Target, TaskEvent, TaskFacts, TaskRecord, TaskState, Terms,
};
use cpi::ids::{ContentDigest, Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, Quantity};
use cpi::task::job::JobFeatures;
use cpi::units::DurationText;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Serialize, Deserialize)]
pub struct Task {
    task: TaskId,
    principal: String,
    idempotency_key: Option<String>,
    document: Bytes,
    need: Need,
    submitted: Timestamp,
}

#[derive(Deserialize)]
struct Admission {
    kind: TaskKind,
    owner: TaskOwner,
    guest: Option<Guest>,
    needs: Needs,
    restrictions: TaskRestrictions,
    quote: Option<Quote>,
}

#[derive(Deserialize)]
struct Needs {
    features: JobFeatures,
    stop_ms: u64,
    result_bytes: u64,
    is_flexible: bool,
    has_scratch_volumes: bool,
    booking: Option<String>,
    pin: Option<Pin>,
    has_fixed_site: bool,
    host: Option<u64>,
    confined_chips: Option<Vec<String>>,
}

impl Needs {
    fn convert(self) -> TaskNeeds {
        TaskNeeds {
            features: self.features,
            stop_ms: self.stop_ms,
            result_bytes: self.result_bytes,
            is_flexible: self.is_flexible,
            has_scratch_volumes: self.has_scratch_volumes,
            booking: self.booking,
            pin: self.pin,
            has_fixed_site: self.has_fixed_site,
            host: self.host,
            confined_chips: self.confined_chips,
            ..TaskNeeds::default()
        }
    }
}

#[derive(Deserialize)]
struct Profile {
    kind: RunKind,
    needs: Needs,
    guest: Option<Guest>,
}

#[derive(Default, Deserialize)]
struct History {
    provider: Option<MemberId>,
    has_started: bool,
    saved_by: Option<Fence>,
    setbacks: u32,
    unsaved_runs: u32,
    free_runs: u32,
    used_ms: u64,
    kept: Option<(MemberId, Timestamp, KeptServers)>,
}

impl From<History> for RunHistory {
    fn from(old: History) -> Self {
        let History { provider, has_started, saved_by, setbacks, unsaved_runs, free_runs, used_ms, kept } = old;
        Self { provider, has_started, saved_by, setbacks, unsaved_runs, free_runs, used_ms, kept, ..Self::default() }
    }
}

fn run_profile(tags: &Tags) -> Result<Option<RunProfile>, UnconvertibleTag> {
    let profile = tags.get(tags::RUN_PROFILE)?;
    Ok(profile.map(|Profile { kind, needs, guest }| RunProfile {
        kind,
        needs: needs.convert(),
        guest,
        ..RunProfile::default()
    }))
}

impl Task {
    pub fn convert(self, tags: &Tags) -> Result<TaskRecord, UnconvertibleTag> {
        let admission = self.admission(tags)?;
        Ok(TaskRecord {
            task: self.task,
            principal: self.principal,
            idempotency_key: self.idempotency_key,
            document: self.document,
            need: self.need,
            submitted: self.submitted,
            admission,
            proof: tags.get(tags::SUBMISSION_MAC)?,
        })
    }

    /// A task has no admission record if a release before 0.5.0 admitted it, or if it was recovered from its lease.
    fn admission(&self, tags: &Tags) -> Result<admission::Admission, UnconvertibleTag> {
        if let Some(Admission { kind, owner, guest, needs, restrictions, quote }) = tags.get(tags::ADMISSION)? {
            return Ok(admission::Admission {
                kind,
                job: None,
                owner,
                guest,
                needs: needs.convert(),
                restrictions,
                quote,
                min_release: Release::BASELINE,
                ..admission::Admission::default()
            });
        }

        let profile = run_profile(tags)?;
        let evidence = Evidence {
            principal: &self.principal,
            idempotency_key: self.idempotency_key.as_deref(),
            document: &self.document,
            need: &self.need,
            is_pinned: tags.get::<Pin>(tags::PIN)?.is_some(),
            profile: profile.as_ref(),
        };

        let (residency, classifications) = tags.get_or_default(tags::INHERITED_RESTRICTIONS)?;
        let restrictions =
            TaskRestrictions { residency, classifications, custody_residency: tags.get(tags::CUSTODY_RESIDENCY)? };
        Ok(admission::Admission { restrictions, ..evidence.admission() })
    }
}

#[derive(Serialize, Deserialize)]
pub struct Custody {
    task: TaskId,
    origin: MemberId,
    custodians: Vec<MemberId>,
    former: Option<Vec<MemberId>>,
    promised: Epoch,
    written: Epoch,
    revision: u64,
    events: u32,
    state: TaskState,
    fence: Fence,
    runs: u32,
    binding: Option<Arc<Binding>>,
    cancel: Option<(String, Timestamp)>,
    end: Option<Arc<EndMark>>,
    closed: bool,
}

impl Custody {
    pub fn convert(self, tags: &Tags) -> Result<CustodyRecord, UnconvertibleTag> {
        tags.expect_only(&[tags::OF_TASK, tags::DOCUMENT_MARKS].concat())?;

        let canceller: Option<Canceller> = tags.get(tags::CANCELLER)?;
        let cancel = self
            .cancel
            .map(|(principal, at)| CancelMark { by: canceller.unwrap_or_else(|| canceller_of(&principal)), at });

        let facts = TaskFacts {
            pin: tags.get(tags::PIN)?,
            booking: tags.get(tags::BOOKING)?,
            failed_regions: tags.get_or_default(tags::FAILED_REGIONS)?,
            evictions: tags.get_or_default(tags::EVICTIONS)?,
            history: tags.get_or_default::<History>(tags::RUN_HISTORY)?.into(),
            spot: tags.get_or_default(tags::SPOT_HISTORY)?,
            charged_runs: tags.get_or_default(tags::CHARGED_RUNS)?,
            checkpoint_egress_run: tags.get(tags::CHECKPOINT_EGRESS_RUN)?,
            ceiling: tags.get(tags::CEILING)?,
            lease_placement: tags.get(tags::LEASE_PLACEMENT)?,
            provider_stop: tags.get_or_default(tags::PROVIDER_STOP)?,
            image_pins: tags.get_or_default(tags::IMAGE_PINS)?,
            resume_bytes: tags.get(tags::RESUME_BYTES)?,
            stalled_run: tags.get_or_default(tags::STALLED_RUN)?,
            fallback: tags.get_or_default(tags::FALLBACK)?,
            fallback_after_runs: tags.get(tags::FALLBACK_AFTER_RUNS)?,
            raised_limit: tags.get(tags::RUN_LIMIT)?,
            ended_cause: tags.get(tags::ENDED_CAUSE)?,
            ..TaskFacts::default()
        };

        Ok(CustodyRecord {
            task: self.task,
            origin: self.origin,
            custodians: self.custodians,
            former: self.former,
            promised: self.promised,
            written: self.written,
            revision: self.revision,
            events: self.events,
            state: self.state,
            fence: self.fence,
            runs: self.runs,
            binding: self.binding,
            end: self.end,
            closed: self.closed,
            cancel,
            facts: Arc::new(facts),
        })
    }
}

/// Unpacks `PRINCIPAL@MEMBER`. Release 0.1.0 names no member.
fn canceller_of(text: &str) -> Canceller {
    let split = text.rsplit_once('@').and_then(|(principal, member)| Some((principal, Some(member.parse().ok()?))));
    let (principal, member) = split.unwrap_or((text, None));
    Canceller { principal: principal.to_owned(), member, is_budget: principal.starts_with(BUDGET_PRINCIPAL) }
}

#[derive(Serialize, Deserialize)]
pub struct Event {
    task: TaskId,
    seq: u32,
    pub at: Timestamp,
    actor: Actor,
    kind: EventKind,
    state: TaskState,
    reason: Option<Reason>,
    fence: Option<Fence>,
    member: Option<MemberId>,
    target: Option<Target>,
    detail: String,
}

impl Event {
    /// The wait on a platform that the detail describes, if any.
    fn worded_platform_wait(&self) -> Option<ReasonCode> {
        let prefixes = [
            ("pending on the platform: ", ReasonCode::Queued),
            ("waiting for the platform to respond: ", ReasonCode::AdapterDown),
        ];
        prefixes.into_iter().find(|(prefix, _)| self.detail.starts_with(prefix)).map(|(_, code)| code)
    }

    pub fn convert(self, tags: &Tags) -> Result<TaskEvent, UnconvertibleTag> {
        tags.expect_only(tags::OF_EVENT)?;

        let promised_start_ms = tags.get(tags::PROMISED_START_MS)?;
        let platform_wait = tags.get(tags::PLATFORM_WAIT)?;
        let facts = EventFacts {
            promised_start_ms: promised_start_ms.unwrap_or_else(|| self.worded_promise_ms()),
            platform_wait: platform_wait.unwrap_or_else(|| self.worded_platform_wait()),
            is_preempted: tags.get_or_default(tags::PREEMPTED)?,
            is_about_stall: tags.get::<Option<(Fence, String)>>(tags::STALLED_RUN)?.is_some(),
        };

        Ok(TaskEvent {
            task: self.task,
            seq: self.seq,
            at: self.at,
            actor: self.actor,
            kind: self.kind,
            state: self.state,
            reason: self.reason,
            fence: self.fence,
            member: self.member,
            target: self.target,
            detail: self.detail,
            facts,
        })
    }

    /// Before there were tags, only the text of an award stated the promised start.
    fn worded_promise_ms(&self) -> u64 {
        let text = self.detail.strip_prefix("promised to start in ").filter(|_| self.kind == EventKind::Awarded);
        text.and_then(|text| text.parse::<DurationText>().ok()).map_or(0, |promise| promise.ms)
    }
}

#[derive(Serialize, Deserialize)]
pub struct Lease {
    attempt: Attempt,
    lease: LeaseId,
    origin: MemberId,
    target: Target,
    server: u32,
    seats: Seats,
    quantity: Quantity,
    firmness: Firmness,
    price_hour_micro: u64,
    currency: SmolStr,
    need: ContentDigest,
    finish_on_partition: bool,
    custodians: Vec<MemberId>,
    epoch: Epoch,
    document: Bytes,
    phase: LeasePhase,
    outcome: Option<RunOutcome>,
}

impl Lease {
    pub fn convert(self, tags: &Tags) -> Result<LeaseRecord, UnconvertibleTag> {
        tags.expect_only(tags::OF_LEASE)?;

        let charging: Option<ChargingTerms> = tags.get(tags::CHARGING)?;
        let charges_checkpoints = tags.get_or_default(tags::CHECKPOINT_EGRESS)?;
        let reason = self.outcome.as_ref().and_then(|outcome| outcome.reason.as_ref());
        let cause = match tags.get_or_default(tags::CAUSE)? {
            Cause::Other => reason.map(Cause::marked_by).unwrap_or_default(),
            cause => cause,
        };
        let facts = LeaseFacts {
            funded: None,
            profile: run_profile(tags)?.unwrap_or_else(|| RunProfile::inferred(&self.document)),
            charging: charging.map(|terms| terms.with_checkpoint_egress(charges_checkpoints)),
            spot: tags.get(tags::SPOT)?,
            spot_began: tags.get(tags::SPOT_BEGAN)?,
            booking: tags.get(tags::BOOKING)?,
            hosts: tags.get_or_default(tags::LEASE_HOSTS)?,
            run_start: tags.get(tags::RUN_START)?,
            limit_ms: tags.get(tags::LEASE_LIMIT)?,
            is_lent: tags.get_or_default(tags::LENT)?,
            checkpoint_base: tags.get_or_default(tags::CHECKPOINT_BASE)?,
            progress: negotiation::RunProgress::default(),
            frozen_locally: tags.get(tags::FROZEN_LOCALLY)?,
            thawed_at: tags.get(tags::THAWED_AT)?,
            stop_delay: tags.get(tags::STOP_DELAY)?,
            cause,
            bad_host: tags.get(tags::BAD_HOST)?,
        };

        Ok(LeaseRecord {
            attempt: self.attempt,
            lease: self.lease,
            origin: self.origin,
            target: self.target,
            server: self.server,
            seats: self.seats,
            quantity: self.quantity,
            firmness: self.firmness,
            price_hour_micro: self.price_hour_micro,
            currency: self.currency,
            need: self.need,
            finish_on_partition: self.finish_on_partition,
            custodians: self.custodians,
            epoch: self.epoch,
            document: self.document,
            phase: self.phase,
            outcome: self.outcome,
            facts,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub struct Decision {
    task: TaskId,
    fence: Fence,
    at: Timestamp,
    took_ms: u64,
    candidates: Vec<Ranked>,
    refusals: Vec<Refused>,
    transcript: Vec<Line>,
}

#[derive(Serialize, Deserialize)]
struct Ranked {
    member: MemberId,
    targets: Vec<Target>,
    quantity: Quantity,
    score: u32,
    terms: [u32; 10],
    left: u8,
    price_hour_micro: u64,
    currency: SmolStr,
    rtt_ms: u32,
    firmness: Firmness,
    slots: u32,
    total_micro: u64,
    answer: Answer,
}

impl Decision {
    pub fn convert(self) -> negotiation::Decision {
        let candidates = self.candidates.into_iter().map(Ranked::convert).collect();
        negotiation::Decision {
            task: self.task,
            fence: self.fence,
            at: self.at,
            took_ms: self.took_ms,
            refusals: self.refusals,
            transcript: self.transcript,
            candidates,
        }
    }
}

impl Ranked {
    fn convert(self) -> negotiation::Ranked {
        negotiation::Ranked {
            member: self.member,
            targets: self.targets,
            quantity: self.quantity,
            score: self.score,
            left: self.left,
            price_hour_micro: self.price_hour_micro,
            currency: self.currency,
            rtt_ms: self.rtt_ms,
            firmness: self.firmness,
            slots: self.slots,
            total_micro: self.total_micro,
            answer: self.answer,
            terms: unpack_terms(self.terms),
        }
    }
}

/// The terms that were added after release 0.1.0 are in the high 16 bits of five of its words.
pub fn unpack_terms(words: [u32; 10]) -> Terms {
    let [price, start, data, latency, carbon, keep, fragmentation, affinity, waiting, failure] = words;
    let low = |word: u32| word & 0xffff;
    let high = |word: u32| (word >> 16) as u16;

    let external = match high(failure) {
        0 => External::NotAsked,
        1 => External::Missing,
        code => External::Term(u32::from(code - 2).min(1000)),
    };
    let credit =
        high(carbon).checked_sub(1).map(|score| CreditTerm { score, term: high(keep), weight: high(affinity) });

    Terms {
        price,
        start,
        data,
        latency,
        carbon: low(carbon),
        keep: low(keep),
        fragmentation,
        affinity: low(affinity),
        waiting: low(waiting),
        running: high(waiting).into(),
        failure: low(failure),
        external,
        credit,
    }
}

/// A task in the escrow, or a peer's copy that a restore has yet to merge.
#[derive(Serialize, Deserialize)]
pub struct Copy {
    record: Task,
    custody: Custody,
    pub tags: Option<BTreeMap<u16, (bool, Bytes)>>,
    events: Vec<Event>,
    is_from_lease: bool,
}

impl Copy {
    pub fn convert(self) -> Result<TaskCopy, UnconvertibleTag> {
        let tags = self.tags.into_iter().flatten().map(|(number, (is_critical, value))| (number, is_critical, value));
        let tags = Tags(tags.collect());

        // A copy for a provider has no principal, and a profile in place of the admission record.
        let profile = if self.record.principal.is_empty() { run_profile(&tags)? } else { None };
        Ok(TaskCopy {
            record: self.record.convert(&tags)?,
            custody: self.custody.convert(&tags)?,
            profile,
            events: convert_events(self.events)?,
            is_from_lease: self.is_from_lease,
        })
    }
}

fn convert_events(events: Vec<Event>) -> Result<Vec<TaskEvent>, UnconvertibleTag> {
    events.into_iter().map(|event| event.convert(&Tags::default())).collect()
}

/// An array or a waiting task, without its schedule. Only `events` changes: from a list to the JSON of a list.
#[derive(Serialize, Deserialize)]
pub struct Deferred<Events = Vec<Event>> {
    id: TaskId,
    origin: MemberId,
    principal: String,
    name: String,
    document: Bytes,
    prepared: Option<Bytes>,
    after: Vec<TaskId>,
    submitted: Timestamp,
    started: Option<Timestamp>,
    ended: Option<Timestamp>,
    failure: Option<Reason>,
    cancelled_by: Option<String>,
    events: Events,
}

impl Deferred {
    pub fn convert(self) -> Result<Deferred<String>, UnconvertibleTag> {
        let events = serde_json::to_string(&convert_events(self.events)?).expect("events have only plain fields");
        Ok(Deferred {
            id: self.id,
            origin: self.origin,
            principal: self.principal,
            name: self.name,
            document: self.document,
            prepared: self.prepared,
            after: self.after,
            submitted: self.submitted,
            started: self.started,
            ended: self.ended,
            failure: self.failure,
            cancelled_by: self.cancelled_by,
            events,
        })
    }
}
