//! Receipts, the buyer's verdicts on them, and the messages that carry them.

use crate::measure::Basis;
use crate::money::{MICRO_MAX, Money};
use crate::observation::{Award, Ending};
use crate::payment::SignedPayment;
use crate::period::{MARKS_MAX, Mark, Period};
use crate::proof::{self, Hash, Proof, Role, Signature};
use crate::rating::{Terms, Usage};
use crate::statement::SignedStatement;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::CURRENCY_BYTES_MAX;
use cpi::ids::MemberId;
use cpi::resource::Quantity;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of receipts under one signature.
pub const BATCH_MAX: usize = 256;
/// Maximum length of a correction's note, in bytes.
pub const NOTE_BYTES_MAX: usize = 400;
/// Maximum number of credit notes that a correction lists.
pub(crate) const CREDITS_MAX: usize = 40;
/// Maximum size of an encoded message: a full batch in which every verdict holds another receipt.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum length of a pool's or class's name, as in negotiation.
pub(crate) const NAME_BYTES_MAX: usize = 128;
const VERSION: u8 = 1;

/// The kind of a receipt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The run continues.
    Interim,
    /// The run has ended.
    Final,
    /// Replaces a final receipt with an amount that an operator of the provider chose, for the reason given.
    Correction(String),
    /// A correction of a run for which credit notes have been issued. It lists the newest of them, oldest first. The buyer
    /// returns it after a restore, so a provider that has lost its notes does not credit one again.
    Credited(String, Vec<Credit>),
}

/// A credit note that a correction has issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credit {
    /// The note's number among those of its task.
    pub number: u32,
    /// By how much it has reduced the charge.
    pub amount_micro: u64,
}

impl Kind {
    /// The reason for a correction.
    pub fn note(&self) -> Option<&str> {
        match self {
            Self::Interim | Self::Final => None,
            Self::Correction(note) | Self::Credited(note, _) => Some(note),
        }
    }

    /// The credit notes that have been issued for the run.
    pub fn credits(&self) -> &[Credit] {
        if let Self::Credited(_, credits) = self { credits } else { &[] }
    }
}

/// A provider's claim for one run, from the start of its lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The run.
    pub run: RunId,
    /// Counts the run's receipts from 1. A higher number replaces a lower one.
    pub sequence: u64,
    /// Interim, final or a correction.
    pub kind: Kind,
    /// The region that ran it.
    pub provider: MemberId,
    /// The region that pays.
    pub buyer: MemberId,
    /// The terms that it is rated by.
    pub terms: Terms,
    /// The capacity leased.
    pub quantity: Quantity,
    /// The inputs for computing the run's measure, if the provider knew its servers.
    pub basis: Option<Arc<Basis>>,
    /// The provider's meter.
    pub usage: Usage,
    /// The total for the run, including that of earlier receipts.
    pub amount: Money,
    /// The end of the time covered, by the provider's clock. Both ledgers date their entries by it.
    pub until: Timestamp,
    /// The month that is charged for what `earlier` does not cover.
    pub period: Period,
    /// The run's totals at the end of its earlier months, oldest first.
    pub earlier: Vec<Mark>,
}

impl Receipt {
    /// Whether the receipt covers the whole run.
    pub fn is_closing(&self) -> bool {
        self.kind != Kind::Interim
    }

    /// Whether an operator chose the amount.
    pub fn is_correction(&self) -> bool {
        self.kind.note().is_some()
    }

    pub(crate) fn hash(&self) -> Hash {
        proof::leaf(self)
    }

    pub(crate) fn is_bounded(&self) -> bool {
        self.terms.is_bounded()
            && self.amount.currency().as_str().len() <= CURRENCY_BYTES_MAX
            && self.basis.as_ref().is_none_or(|basis| basis.is_bounded())
            && self.sequence < u64::from(u32::MAX)
            && self.earlier.len() <= MARKS_MAX
            && self.earlier.iter().all(|mark| mark.amount_micro <= MICRO_MAX)
            && self.marks().is_sorted_by(|a, b| a.period < b.period)
            && self.kind.note().is_none_or(|note| note.len() <= NOTE_BYTES_MAX)
            && self.kind.credits().len() <= CREDITS_MAX
    }
}

impl Terms {
    fn is_bounded(&self) -> bool {
        self.pool.len().max(self.class.len()) <= NAME_BYTES_MAX && self.currency.as_str().len() <= CURRENCY_BYTES_MAX
    }
}

/// Why a buyer does not accept a receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ground {
    /// It did not award this run to this provider.
    UnknownRun,
    /// The lease, pool, capacity, price or currency differs from the award.
    Terms,
    /// The amount does not follow from the price and the time.
    Amount,
    /// More time is charged than the run can have taken.
    Time,
    /// The run was given up or failed through the provider's fault, so it is free.
    RunLost,
    /// A correction exceeds what the buyer accepts without an operator's approval.
    NeedsApproval,
    /// It charges a month in which the run did not take place, or one month more than the whole run.
    Period,
}

impl Ground {
    /// The stable name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::UnknownRun => "unknown_run",
            Self::Terms => "terms",
            Self::Amount => "amount",
            Self::Time => "time",
            Self::RunLost => "run_lost",
            Self::NeedsApproval => "needs_approval",
            Self::Period => "period",
        }
    }
}

/// A buyer's refusal, with its own record of the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objection {
    /// What is wrong.
    pub ground: Ground,
    /// Its record of the award.
    pub award: Option<Award>,
    /// Its record of the end.
    pub ending: Option<Ending>,
}

/// A buyer's response to one receipt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The countersignature.
    Accept,
    /// Opens a dispute.
    Object(Box<Objection>),
    /// The buyer's own record is not complete yet; send the receipt again later.
    Later,
    /// The addressee awarded the run as a custodian. This member is the task's origin, and pays.
    Redirect(MemberId),
    /// Both have already signed this receipt, which the one sent does not replace. Repairs a provider that was restored
    /// from a backup.
    Outdated(Box<SignedReceipt>),
}

impl Verdict {
    pub(crate) fn hash(&self, receipt: &Hash) -> Hash {
        proof::leaf(&(receipt, self))
    }
}

/// A receipt with the proofs of who signed it. It can be verified without the rest of its batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedReceipt {
    /// The receipt.
    pub receipt: Receipt,
    /// The provider's signature.
    pub provider: Proof,
    /// The buyer's signature, if it has responded. It covers the objection, or else the acceptance.
    pub buyer: Option<Proof>,
    /// The buyer's objection.
    pub objection: Option<Box<Objection>>,
}

/// Why a signed receipt is not valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The receipt was altered, or signed for another federation.
    #[error("the provider's signature does not match the receipt")]
    Provider,
    /// The verdict was altered, or belongs to another receipt.
    #[error("the buyer's signature does not match the receipt")]
    Buyer,
}

impl SignedReceipt {
    /// Whether the buyer has countersigned.
    pub fn is_agreed(&self) -> bool {
        self.buyer.is_some() && self.objection.is_none()
    }

    /// The ground of the buyer's objection, if any.
    pub fn ground(&self) -> Option<Ground> {
        self.objection.as_ref().map(|objection| objection.ground)
    }

    /// Verifies the signatures. The caller must check who owns the keys.
    pub fn verify(&self, federation: &Hash) -> Result<(), VerifyError> {
        let hash = self.receipt.hash();
        if !self.provider.proves(Role::Provider, federation, hash) {
            return Err(VerifyError::Provider);
        }
        let verdict = self.objection.clone().map_or(Verdict::Accept, Verdict::Object);
        let is_valid = match &self.buyer {
            Some(proof) => proof.proves(Role::Buyer, federation, verdict.hash(&hash)),
            None => self.objection.is_none(),
        };
        if is_valid { Ok(()) } else { Err(VerifyError::Buyer) }
    }
}

/// Receipts for one buyer, under one signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// At most [`BATCH_MAX`] receipts.
    pub receipts: Vec<Receipt>,
    /// The provider's signature over the Merkle root of the receipts.
    pub signature: Signature,
}

/// A message between two regions' billing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Provider to buyer. Repeated until each receipt is countersigned.
    Receipts(Batch),
    /// Buyer to provider.
    Verdicts {
        /// The batch that the verdicts are for, echoed so that the provider need not remember it.
        batch: Batch,
        /// One for each receipt.
        verdicts: Vec<Verdict>,
        /// The buyer's signature over the Merkle root of the verdicts.
        signature: Signature,
    },
    /// From the provider without a response, and back from the buyer with one.
    Statement(Box<SignedStatement>),
    /// Between payer and payee, until both have signed.
    Payment(Box<SignedPayment>),
    /// Buyer to provider: the last agreed receipts of disputed runs, in case their countersignatures were lost.
    Agreed(Vec<SignedReceipt>),
}

impl Message {
    /// Encodes the message for the wire.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(VERSION, self).expect("a message has only plain fields")
    }

    /// Decodes a message without verifying it.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(VERSION, bytes, MESSAGE_BYTES_MAX)
    }

    pub(crate) fn is_bounded(&self) -> bool {
        let batch = match self {
            Self::Receipts(batch) | Self::Verdicts { batch, .. } => batch,
            Self::Statement(signed) => return signed.is_bounded(),
            Self::Agreed(all) => return all.len() <= BATCH_MAX && all.iter().all(|it| it.receipt.is_bounded()),
            Self::Payment(signed) => return signed.payment.check().is_ok(),
        };
        let is_bounded = |verdict: &Verdict| match verdict {
            Verdict::Object(objection) => objection.award.as_ref().is_none_or(|award| award.terms.is_bounded()),
            Verdict::Outdated(signed) => signed.receipt.is_bounded(),
            _ => true,
        };
        (1..=BATCH_MAX).contains(&batch.receipts.len())
            && batch.receipts.iter().all(Receipt::is_bounded)
            && match self {
                Self::Verdicts { verdicts, .. } => {
                    verdicts.len() == batch.receipts.len() && verdicts.iter().all(is_bounded)
                }
                _ => true,
            }
    }
}
