//! Negotiation messages between an origin and a provider. They carry durations, never instants.
//!
//! Offers, declines, acceptances and ends are *statements*, which the driver signs (see [`super::frame`]). An origin's
//! messages commit only the origin and are authenticated by the mesh connection.
//!
//! Statements are encoded as bincode, so a new field in one needs a new version of that encoding. The other messages are
//! JSON, and can gain a field that has a default.

use super::cause::Cause;
use super::charging::ChargingTerms;
use super::contents::CONTENTS_MAX;
use super::continuation::KeptServers;
use super::counter::{Counter, ROUNDS_MAX};
use super::features::AskDetails;
use super::need::{ChipNeed, DOCUMENT_BYTES_MAX, Need, VARIANTS_MAX};
use super::outcome::RunOutcome;
use super::recovery::LeasePlacement;
use super::spot::SpotTerms;
use super::target::Target;
use crate::admission::{Release, RunProfile};
use crate::json::{self, is_default};
use crate::privacy::TEXT_BYTES_MAX;
use bytes::Bytes;
use cpi::ids::{ContentDigest, Epoch, Fence, LeaseId, MemberId, OfferId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, Quantity};
use cpi::task::MEMORY_BYTES_MIN;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// Maximum number of targets in one ask.
pub const TARGETS_MAX: usize = 16;

/// The kind of response that an ask requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AskMode {
    /// An offer that reserves nothing.
    Quote,
    /// An offer that reserves capacity. The provider clamps the duration.
    Hold {
        /// Duration of the hold, in ms from receipt.
        ttl_ms: u64,
    },
    /// Commit immediately if the limits are met.
    CommitIf,
}

/// Bounds within which a provider may commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Limits {
    /// Maximum price per hour, in millionths of the provider's currency.
    pub price_hour_micro_max: Option<u64>,
    /// Latest acceptable start, in ms from receipt.
    pub start_in_ms_max: Option<u64>,
}

/// Origin to provider: a request for an offer or a commitment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub fence: Fence,
    /// The resources required.
    pub need: Need,
    /// Placements in the region, best first; the provider takes the first that fits.
    pub targets: Vec<Target>,
    /// Limits on price and start time.
    pub limits: Limits,
    /// The kind of response requested.
    pub mode: AskMode,
    /// How long the origin waits for the answer, from sending; older asks are dropped.
    pub ttl_ms: u64,
    /// Bargaining round: 1, plus one for each counter-offer that the origin replied to.
    pub round: u8,
    /// The task document as JSON text, if the provider may commit.
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "json::optional_text")]
    pub document: Option<Bytes>,
    /// Members that may adopt the task and take over the lease; empty if the ask commits nothing.
    pub custodians: Vec<MemberId>,
    /// What the provider needs to know beyond `need`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub details: AskDetails,
}

/// Provider to origin: the terms on which it can run the task. Signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub fence: Fence,
    /// The offer.
    pub offer: OfferId,
    /// The member that asked. The offer is valid only for that member.
    pub origin: MemberId,
    /// Content digest of the need that it answers.
    pub need: ContentDigest,
    /// The placement offered.
    pub target: Target,
    /// The capacity held or quoted.
    pub quantity: Quantity,
    /// Per hour, in millionths of the currency.
    pub price_hour_micro: u64,
    /// ISO 4217.
    pub currency: SmolStr,
    /// Expected start, in ms from the award.
    pub start_in_ms: u64,
    /// How certain the capacity is.
    pub firmness: Firmness,
    /// Duration of the hold, in ms from receipt of the ask; 0 for a quote.
    pub hold_ms: u64,
    /// Thousandths of chips that the placement makes unusable for the average recent request. Negative if the task uses
    /// capacity that was already unusable.
    pub fragmentation_milli: i64,
    /// Grams of CO2 per kWh, if known.
    pub carbon_g_per_kwh: Option<u32>,
    /// The provider's incarnation. An award that names an older one is checked again.
    pub incarnation: u64,
    /// The terms by which the run is charged. Without them, an interrupted run is free.
    #[serde(with = "super::charging::whole")]
    pub charging: Option<ChargingTerms>,
    /// The terms on which the run may be preempted. Without them, the capacity is guaranteed.
    pub spot: Option<SpotTerms>,
}

/// Provider to origin: an explicit refusal of an ask or of a late award. Signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decline {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub fence: Fence,
    /// The member that asked.
    pub origin: MemberId,
    /// The reason for refusal.
    pub reason: Reason,
    /// Suggested delay before asking again, in ms; 0 if a retry under the same conditions cannot succeed.
    pub retry_after_ms: u64,
    /// Current free capacity of the requested targets.
    pub status: Vec<ClassUpdate>,
    /// A counter-offer, if any.
    pub counter: Option<Counter>,
    /// What the reason code alone does not show.
    pub cause: Cause,
}

/// The current free capacity of a server class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassUpdate {
    /// Pool.
    pub pool: String,
    /// Class.
    pub class: String,
    /// Total free capacity.
    pub free: Quantity,
    /// The most that one task can get on a single server.
    pub largest_fit: Quantity,
}

/// Origin to provider: the offer is taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Award {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub fence: Fence,
    /// The offer.
    pub offer: OfferId,
    /// The offer's incarnation.
    pub incarnation: u64,
    /// The offered placement, so that a provider that lost the hold can check it again.
    pub target: Target,
    /// The resources required, for the same purpose.
    pub need: Need,
    /// Limits, with the offered price as the maximum.
    pub limits: Limits,
    /// The task document as JSON text.
    #[serde(serialize_with = "json::text")]
    pub document: Bytes,
    /// Members that may adopt the task and take over the lease.
    pub custodians: Vec<MemberId>,
    /// What the provider may know of the task's admission record.
    #[serde(default, skip_serializing_if = "is_default")]
    pub profile: RunProfile,
    /// The oldest release that may run the task.
    pub min_release: Release,
}

/// Holder to provider: the run is bound, and further reports go to the sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adopt {
    /// The bound attempt.
    pub attempt: Attempt,
    /// The sender's epoch. An epoch higher than the lease's takes the lease over.
    pub epoch: Epoch,
    /// The task's current custodians.
    pub custodians: Vec<MemberId>,
    /// Whether to stop the run.
    pub stop: bool,
    /// In a repeated order to stop the run, how long ago its task was cancelled, in ms.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cancelled_ms_ago: u64,
}

/// Provider to origin: committed. Signed, sent once the lease is on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub fence: Fence,
    /// The member that asked.
    pub origin: MemberId,
    /// The lease.
    pub lease: LeaseId,
    /// Digest of the need.
    pub need: ContentDigest,
    /// The placement leased.
    pub target: Target,
    /// The capacity leased.
    pub quantity: Quantity,
    /// Per hour, in millionths of the currency.
    pub price_hour_micro: u64,
    /// ISO 4217.
    pub currency: SmolStr,
    /// How certain the capacity is.
    pub firmness: Firmness,
    /// The lease's time to live; renewed by the provider.
    pub lease_ttl_ms: u64,
    /// The provider's incarnation.
    pub incarnation: u64,
    /// The terms by which the run is charged. Without them, an interrupted run is free.
    #[serde(with = "super::charging::whole")]
    pub charging: Option<ChargingTerms>,
    /// The terms on which the run may be preempted. Without them, the capacity is guaranteed.
    pub spot: Option<SpotTerms>,
    /// The lease's servers and chips. The task's holder keeps them for a provider that loses its records.
    pub placement: Option<LeasePlacement>,
}

pub use cpi::run::RunId as Attempt;

/// A provider's report of a run's progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The inputs are staged.
    Staged,
    /// The program is running.
    Started {
        /// Milliseconds from the start to this message.
        since_ms: u64,
    },
    /// The run is frozen.
    Frozen {
        /// Whether its lease is valid, so that the cause is in the provider's region.
        is_local: bool,
    },
    /// What the run is doing besides its command, such as pulling an image.
    Activity {
        /// For the task's history.
        text: String,
        /// Why the run waits on its platform, if it does.
        #[serde(default, skip_serializing_if = "is_default")]
        platform_wait: Option<ReasonCode>,
        /// Whether the run has been preempted, and its notice has begun.
        #[serde(default, skip_serializing_if = "is_default")]
        is_preempted: bool,
    },
}

/// Provider to origin: the run ended. Signed, persisted before sending, and retransmitted until acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub fence: Fence,
    /// The member that asked.
    pub origin: MemberId,
    /// How it ended.
    pub outcome: RunOutcome,
    /// What the outcome's reason code alone does not show.
    pub cause: Cause,
    /// The servers that are kept for the task's next run.
    pub kept_servers: Option<KeptServers>,
}

/// Provider to origin: a request to renew the leases of live runs. One message per node pair and period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew {
    /// Sequence number, echoed in the reply. The provider measures the renewed lease from when it sent this round.
    pub round: u64,
    /// The provider's incarnation.
    pub incarnation: u64,
    /// The runs to renew, at most `RENEW_ITEMS_MAX`.
    pub runs: Vec<Attempt>,
    /// Whether this is the whole list of the provider's runs for this origin.
    pub complete: bool,
}

/// Maximum number of runs in one renewal; longer lists take several messages.
pub const RENEW_ITEMS_MAX: usize = 4096;

/// Origin to provider: all runs of the round are renewed except those listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewed {
    /// The round that is answered.
    pub round: u64,
    /// Runs that are superseded, ended or unknown: stop them.
    pub superseded: Vec<Attempt>,
    /// Runs of tasks that the sender stores but does not hold. They are neither renewed nor stopped.
    pub unanswered: Vec<Attempt>,
    /// Renewed runs whose money ends before their time limit, each with how much longer it may work, in ms.
    #[serde(default, skip_serializing_if = "is_default")]
    pub funded: Vec<(Attempt, u64)>,
}

/// Maximum length of a name or code, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Maximum length of a currency, in bytes. Custodians reject bindings with a longer one, so offers must too.
pub const CURRENCY_BYTES_MAX: usize = 8;
/// Maximum number of residency areas, and of chip models per variant.
const LIST_MAX: usize = 256;
/// Maximum number of class updates in one decline.
const STATUS_MAX: usize = 16;
/// Maximum number of custodians in a message.
const CUSTODIANS_MAX: usize = 8;
/// Maximum size of an ask's details, a profile or a placement, in bytes of JSON.
const DETAILS_BYTES_MAX: usize = 64 << 10;
/// Maximum size of an outcome in bytes of JSON, so that a custody frame can carry it together with its task.
const OUTCOME_BYTES_MAX: usize = 640 << 10;

impl Target {
    fn is_bounded(&self) -> bool {
        self.pool.len() <= NAME_BYTES_MAX && self.class.len() <= NAME_BYTES_MAX
    }
}

impl Need {
    /// Whether the need is within the limits for peer input. The minimums of a task document apply here too, since a
    /// task that requests nothing would run for free.
    pub fn is_bounded(&self) -> bool {
        let asks = |base: &Quantity| base.cpu_milli >= 1 && base.memory_bytes >= MEMORY_BYTES_MIN;
        let chips = |chips: &ChipNeed| match chips {
            ChipNeed::None => true,
            ChipNeed::Milli { model, .. } => model.as_ref().is_none_or(|m| m.len() <= NAME_BYTES_MAX),
            ChipNeed::AnyOf(options) => {
                options.len() <= LIST_MAX && options.iter().all(|(model, _)| model.len() <= NAME_BYTES_MAX)
            }
        };
        (1..=VARIANTS_MAX).contains(&self.variants.len())
            && self.variants.iter().all(|v| asks(&v.base) && v.base.chip_milli == 0 && chips(&v.chips))
            && self.residency.len() <= LIST_MAX
            && self.residency.iter().all(|c| c.len() <= NAME_BYTES_MAX)
    }
}

/// A negotiation message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Origin asks.
    Ask(Box<Ask>),
    /// Provider offers.
    Offer(Box<Offer>),
    /// Provider declines.
    Decline(Box<Decline>),
    /// Origin takes the offer.
    Award(Box<Award>),
    /// Provider committed.
    Accepted(Box<Accepted>),
    /// Origin releases a hold or an unbound lease. Leaves a tombstone at the provider.
    Release(Attempt),
    /// Origin's custodians bound the provider: the run may start.
    Bound(Attempt),
    /// A custodian has become the task's holder.
    Adopt(Adopt),
    /// Origin wants the run ended.
    Cancel(Attempt),
    /// Provider reports the run's progress.
    Progress(Attempt, Progress),
    /// Provider reports the run's outcome.
    Ended(Box<Ended>),
    /// Origin has the end on its custodians' disks.
    EndAck(Attempt),
    /// Provider has no such lease.
    Gone(Attempt, Reason),
    /// Provider requests lease renewal.
    Renew(Renew),
    /// Origin answers a renewal request.
    Renewed(Renewed),
    /// Origin asks which of these artifacts the region has. The provider's driver replies, since the state machine has
    /// no disk access.
    Seek(Attempt, Vec<ContentDigest>),
    /// Provider reports which of those artifacts it has.
    Has(Attempt, Vec<(ContentDigest, bool)>),
}

/// Determines a message's stream and its priority under load shedding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MessageClass {
    /// New work: shed first.
    Question,
    /// Messages that advance or end work in progress.
    Contract,
    /// Ends and progress of runs.
    RunEvent,
}

impl Message {
    /// The message's class.
    pub fn class(&self) -> MessageClass {
        match self {
            Self::Ask(_) => MessageClass::Question,
            Self::Progress(..) | Self::Ended(_) | Self::EndAck(_) | Self::Gone(..) => MessageClass::RunEvent,
            _ => MessageClass::Contract,
        }
    }

    /// Whether the message is within the size limits for peer input.
    pub fn is_bounded(&self) -> bool {
        let text = |text: &str| text.len() <= NAME_BYTES_MAX;
        let reason = |reason: &Reason| reason.detail.len() <= TEXT_BYTES_MAX;
        match self {
            Self::Ask(m) => {
                m.need.is_bounded()
                    && (1..=ROUNDS_MAX).contains(&m.round)
                    && json::fits(&m.details, DETAILS_BYTES_MAX)
                    && m.targets.len() <= TARGETS_MAX
                    && m.targets.iter().all(Target::is_bounded)
                    && m.document.as_ref().is_none_or(|d| d.len() <= DOCUMENT_BYTES_MAX)
                    && m.custodians.len() <= CUSTODIANS_MAX
            }
            Self::Award(m) => {
                m.need.is_bounded()
                    && m.target.is_bounded()
                    && json::fits(&m.profile, DETAILS_BYTES_MAX)
                    && m.document.len() <= DOCUMENT_BYTES_MAX
                    && m.custodians.len() <= CUSTODIANS_MAX
            }
            Self::Adopt(m) => m.custodians.len() <= CUSTODIANS_MAX,
            Self::Offer(m) => {
                m.target.is_bounded()
                    && m.currency.len() <= CURRENCY_BYTES_MAX
                    && m.charging.as_ref().is_none_or(ChargingTerms::is_bounded)
            }
            Self::Accepted(m) => {
                m.target.is_bounded()
                    && m.currency.len() <= CURRENCY_BYTES_MAX
                    && m.charging.as_ref().is_none_or(ChargingTerms::is_bounded)
                    && json::fits(&m.placement, DETAILS_BYTES_MAX)
            }
            Self::Decline(m) => {
                reason(&m.reason)
                    && m.status.len() <= STATUS_MAX
                    && m.status.iter().all(|s| text(&s.pool) && text(&s.class))
                    && match &m.counter {
                        Some(Counter::Less { target }) => target.is_bounded(),
                        _ => true,
                    }
            }
            Self::Ended(m) => {
                m.outcome.is_bounded()
                    && json::fits(&m.outcome, OUTCOME_BYTES_MAX)
                    && m.kept_servers.as_ref().is_none_or(KeptServers::is_bounded)
            }
            Self::Gone(_, why) => reason(why),
            Self::Renew(m) => m.runs.len() <= RENEW_ITEMS_MAX,
            Self::Renewed(m) => m.superseded.len() + m.unanswered.len() + m.funded.len() <= RENEW_ITEMS_MAX,
            Self::Seek(_, contents) => contents.len() <= CONTENTS_MAX,
            Self::Has(_, contents) => contents.len() <= CONTENTS_MAX,
            Self::Progress(_, Progress::Activity { text, .. }) => text.len() <= TEXT_BYTES_MAX,
            Self::Release(_) | Self::Bound(_) | Self::Cancel(_) | Self::Progress(..) | Self::EndAck(_) => true,
        }
    }

    /// Whether the sender must sign the message.
    pub fn is_statement(&self) -> bool {
        matches!(self, Self::Offer(_) | Self::Decline(_) | Self::Accepted(_) | Self::Ended(_))
    }

    /// The member that a statement is addressed to.
    pub fn addressee(&self) -> Option<MemberId> {
        match self {
            Self::Offer(m) => Some(m.origin),
            Self::Decline(m) => Some(m.origin),
            Self::Accepted(m) => Some(m.origin),
            Self::Ended(m) => Some(m.origin),
            _ => None,
        }
    }

    /// The attempt that the message concerns, if there is exactly one.
    pub fn attempt(&self) -> Option<Attempt> {
        let of = |task, fence| Some(Attempt { task, fence });
        match self {
            Self::Ask(m) => of(m.task, m.fence),
            Self::Offer(m) => of(m.task, m.fence),
            Self::Decline(m) => of(m.task, m.fence),
            Self::Award(m) => of(m.task, m.fence),
            Self::Accepted(m) => of(m.task, m.fence),
            Self::Ended(m) => of(m.task, m.fence),
            Self::Release(a)
            | Self::Bound(a)
            | Self::Cancel(a)
            | Self::Progress(a, _)
            | Self::EndAck(a)
            | Self::Gone(a, _)
            | Self::Seek(a, _)
            | Self::Has(a, _) => Some(*a),
            Self::Adopt(m) => Some(m.attempt),
            Self::Renew(_) | Self::Renewed(_) => None,
        }
    }
}
