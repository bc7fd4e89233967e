//! Task placement by a contract-net protocol with leases and fencing tokens, as a sans-IO state machine.
//!
//! The origin asks, and providers offer or decline. The origin awards the task to one provider, which commits a lease
//! and is bound under a fence. [`Negotiator`] implements both roles for one node.
//!
//! ```text
//! origin                                     provider
//!   Ask {need, limits, mode}            ->      policy, residency, quota, fit; in memory
//!                                       <-   Offer | Decline {reason}          signed
//!   Award {offer}                       ->      lease on disk, then
//!                                       <-   Accepted {lease}                  signed
//!   (Bind on two custodians' disks)
//!   Bound                               ->      inputs staged, then the run starts
//!   Release                             ->   to the others; holds also lapse
//!                                       <-   Progress, Renew, Ended            signed end
//!   (outputs fetched, End on two custodians' disks)
//!   EndAck                              ->      run and results forgotten
//! ```
//!
//! With `commit_if`, the provider answers the ask directly with `Accepted`. The state machine has no clock, socket,
//! disk or global randomness. It does not sign, verify or read the registry; drivers do that and pass in verified
//! inputs.

mod action;
mod amount;
mod booking;
pub(crate) mod booking_terms;
mod capacity;
mod cause;
pub mod ceiling;
mod charging;
mod class_price;
mod config;
pub(crate) mod confinement;
mod contents;
mod continuation;
mod cost;
mod counter;
mod credit;
mod decision;
mod demand;
mod digest;
mod directory;
mod document;
mod event;
mod external;
mod facts;
mod features;
mod forecast;
mod frame;
mod funds;
pub mod grant;
mod history;
mod input;
mod keeping;
mod late_members;
mod listing;
mod message;
mod need;
mod negotiator;
mod notice;
mod origin;
mod outage;
mod outbox;
mod outcome;
mod pace;
mod peer;
mod planned;
mod planned_stop;
mod policy;
mod progress;
mod provider;
mod queueing;
mod quota;
mod ranking;
mod record;
pub mod recovery;
mod region;
mod shape;
mod share;
mod spot;
mod start_failure;
mod statement_v3;
mod stay;
mod target;
mod task_price;
pub(crate) mod timers;
pub(crate) mod volumes;
mod wording;
mod work_order;

pub use action::{Action, PersistId, RunOrder};
pub use amount::{in_words, price_in_words};
pub use booking::{BookedPeriod, Booking, BookingOrder, BookingQuery};
pub use booking_terms::{BookingTerms, Cancellation, CancellationTerms};
pub use capacity::{ChipSet, Seat, Seats};
pub use cause::{Canceller, Cause};
pub use charging::{ChargedRun, ChargingTerms, CheckpointMark, RunEnding};
pub use class_price::{ClassPrice, is_priced};
pub use config::{Flaw, NegotiationConfig, ProviderPolicy, Weights};
pub use confinement::Confinement;
pub use contents::long_contents;
pub use continuation::{KeptServers, RunHistory, WaitingGang};
pub use cost::declared_result_bytes;
pub use cost::{MaxCost, RunTime, price_of};
pub use counter::{Counter, Line, ROUNDS_MAX, Side};
pub use credit::{CREDIT_NEWCOMER, CreditPolicy, CreditScores, CreditTerm};
pub use decision::{Answer, Clause, Decision, Ranked, Refused, Terms};
pub use digest::{ClassDigest, Digest, PoolDigest};
pub use directory::Directory;
pub(crate) use document::AVOID_HOSTS_VARIABLE;
pub use document::{input_bytes, read_document};
pub use event::{Actor, DETAIL_CHARS_MAX, EventKind, TaskEvent, TaskState};
pub use external::{External, Pin, Scores};
pub use facts::{EventFacts, LeaseFacts, TaskFacts};
pub use features::{AskDetails, JobNeeds};
pub use forecast::{ClassOutlook, HISTORY_HOURS, HOUR_MS, Outlook, Series};
pub use frame::{
    FRAME_BYTES_MAX, OpenFrameError, Opened, SignedStatement, StatementBatch, decode_message, encode_message,
    notice_frame, open_frame, seal_frames,
};
pub use funds::{Funds, HeldRuns};
pub use history::QueueHistory;
pub use input::{Input, PlanRequest, RunNotice, Submission};
pub use late_members::{LateRuns, NOT_UPGRADED};
pub use message::{
    Accepted, Adopt, Ask, AskMode, Attempt, Award, CURRENCY_BYTES_MAX, ClassUpdate, Decline, Ended, Limits, Message,
    MessageClass, Offer, Progress, Renew, Renewed,
};
pub use need::{ChipNeed, DOCUMENT_BYTES_MAX, Need, Preferences, VARIANTS_MAX, VariantNeed};
pub use negotiator::Negotiator;
pub use notice::Notice;
pub use origin::OriginStats;
pub use origin::extending::{ExtendedRun, TimeExtension};
pub use origin::fallback::{EarlierCheckpoint, Fallback};
pub use origin::notes::RunNote;
pub use origin::queueing::QueuePlace;
pub use origin::sizing::amounts::default_size;
pub use origin::sizing::survey::SuitableClass;
pub use origin::spending::{Allowance, BUDGET_PRINCIPAL};
pub use origin::starts::{StartComparison, StartOption};
pub use origin::task::Expected;
pub use outage::PlannedStop;
pub use outcome::{EndedRun, FileRef, RunOutcome};
pub use pace::DigestPace;
pub use peer::{Experience, Learned};
pub use planned::{Choice, PlanResult, PlannedOffer};
pub use planned_stop::StopNoted;
pub use policy::Policy;
pub use progress::{LEARNED_TIMEOUT_MS_MIN, RunProgress, Silence};
pub use provider::confined::TakenChips;
pub use provider::machines::{MachineNeed, MachineUse};
pub use provider::{ClosedServers, Growth, HostInput, MachineDemand, WithheldChips, WorkerServers};
pub use provider::{OwnPool, PlatformLimits, PriceSchedule, ProviderStats, QuoteRequest, Restrictions, Signal};
pub use queueing::{Called, QueuePolicy, QueueTerms};
pub use quota::{Quota, Usage};
pub use ranking::rank::{Ranking, rank};
pub use ranking::request::RankingRequest;
pub use ranking::verdict::verdict;
pub use record::{LeasePhase, LeaseRecord, Record, Restored, RestoredTask, RunGrant, TaskRecord, UnreadableTaskError};
pub use region::Region;
pub use shape::{BestPlace, SHAPES_MAX, Shape, ShapeDigest};
pub use spot::{SpotHistory, SpotTerms, SpotTermsError};
pub use start_failure::{is_platform_refusal, start_failure};
pub use stay::{CARBON_G_PER_KWH, CHIP_W, CORE_W, Site, Stay};
pub use target::Target;
pub use task_price::{ListPrice, TaskPrice};
pub use work_order::{ORDER_BARRED_MS, duration_in_words, order_failure};

#[cfg(test)]
mod tests;
