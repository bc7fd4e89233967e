//! Evidence: one fact about a member or partner, with the records that prove it.

use consensus_base::time::Timestamp;
use cpi::ids::{ContentDigest, MemberId};
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::fmt;

/// A start is late if it takes a quarter longer than promised, plus this allowance, in ms.
const START_GRACE_MS: u64 = 120_000;

/// Who is scored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// Another member of the federation.
    Member(MemberId),
    /// A supplier that this region sponsors, by name.
    Partner(SmolStr),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(member) => write!(f, "member {member}"),
            Self::Partner(name) => write!(f, "partner {name}"),
        }
    }
}

/// What happened. Records store the position in this list, so append new kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// An award was carried out successfully.
    AwardHonoured,
    /// An award was declined, ignored or withdrawn.
    AwardDropped,
    /// Work started much later than promised.
    LateStart,
    /// A run failed or was lost through the provider's fault.
    RunFailed,
    /// This region disputed one of the subject's receipts.
    ReceiptDisputed,
    /// A payment is overdue.
    PaymentOverdue,
    /// A probe found the claimed capacity.
    ProbePassed,
    /// A probe or another check found less than was claimed.
    ProbeShortfall,
    /// The subject joined soon after another left with a low score. The count is the number of points.
    Probation,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 9] = [
        Self::AwardHonoured,
        Self::AwardDropped,
        Self::LateStart,
        Self::RunFailed,
        Self::ReceiptDisputed,
        Self::PaymentOverdue,
        Self::ProbePassed,
        Self::ProbeShortfall,
        Self::Probation,
    ];

    /// The stable name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AwardHonoured => "award_honoured",
            Self::AwardDropped => "award_dropped",
            Self::LateStart => "late_start",
            Self::RunFailed => "run_failed",
            Self::ReceiptDisputed => "receipt_disputed",
            Self::PaymentOverdue => "payment_overdue",
            Self::ProbePassed => "probe_passed",
            Self::ProbeShortfall => "probe_shortfall",
            Self::Probation => "probation",
        }
    }
}

/// Identifies evidence by what it is about, so that a fact which is observed twice counts once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EvidenceId(pub [u8; 16]);

impl fmt::Display for EvidenceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// A record that supports evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Citation {
    /// A run: its task's events, or its lease.
    Run(RunId),
    /// Any other record.
    Record {
        /// Its type, such as `receipt`, `statement` or `order`.
        kind: SmolStr,
        /// Its id in the API.
        id: String,
    },
}

impl fmt::Display for Citation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run(run) => write!(f, "task {} attempt {}", run.task, run.fence),
            Self::Record { kind, id } => write!(f, "{kind} {id}"),
        }
    }
}

/// A fact about a subject, or several of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// Derived from the subject, the kind and the first citation.
    pub id: EvidenceId,
    /// Who it is about.
    pub subject: Subject,
    /// What happened.
    pub kind: Kind,
    /// How often.
    pub count: u32,
    /// When, by this node's clock.
    pub at: Timestamp,
    /// The supporting records.
    pub citations: Vec<Citation>,
    /// A human-readable line. May be empty.
    pub detail: String,
}

impl Evidence {
    /// One occurrence of `kind`, proved by `citation`.
    pub fn new(subject: Subject, kind: Kind, at: Timestamp, citation: Citation, detail: String) -> Self {
        let digest = ContentDigest::of(format!("{subject}\0{}\0{citation}", kind.as_str()).as_bytes());
        let id = EvidenceId(std::array::from_fn(|at| digest.0[at]));
        Self { id, subject, kind, count: 1, at, citations: vec![citation], detail }
    }

    /// Evidence of a late start, if `waited_ms` exceeds `promised_ms` by more than the tolerance.
    pub fn of_start(
        subject: Subject,
        at: Timestamp,
        citation: Citation,
        promised_ms: u64,
        waited_ms: u64,
    ) -> Option<Self> {
        let allowed_ms = promised_ms.saturating_add(promised_ms / 4).saturating_add(START_GRACE_MS);
        (waited_ms > allowed_ms).then(|| {
            let detail = format!("waited {} s; {} s were promised", waited_ms / 1000, promised_ms / 1000);
            Self::new(subject, Kind::LateStart, at, citation, detail)
        })
    }
}
