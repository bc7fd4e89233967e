//! Credit notes: reductions of a run's charge that a person at the provider approves.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Why a credit note exists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CreditNoteCause {
    /// The buyer disputes the receipt.
    #[default]
    Dispute,
    /// Work that was lost had been charged in a month that is closed.
    ClosedMonth,
    /// The provider credits the runs of an incident.
    Incident,
}

/// The progress of a credit note.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CreditNoteState {
    /// The provider has yet to decide.
    #[default]
    Requested,
    /// It is issued once both regions have signed the run's final receipt.
    Approved,
    /// The provider has signed the correction.
    Issued,
    /// The provider has refused it.
    Rejected,
    /// The buyer no longer asks for it.
    Withdrawn,
}

/// A credit note.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditNoteView {
    /// Its id, which is the same at both regions.
    pub id: String,
    /// The id of the receipt that it reduces.
    pub receipt: String,
    /// Why it exists.
    pub cause: CreditNoteCause,
    /// Its progress.
    pub state: CreditNoteState,
    /// The region that pays for the run.
    pub buyer: String,
    /// The region that provided it.
    pub provider: String,
    /// The project that is charged. Only the buyer knows it.
    pub project: Option<String>,
    /// The reduction before tax, in millionths. For an incident it is an estimate until the note is issued.
    pub amount_micro: u64,
    /// ISO 4217.
    pub currency: String,
    /// The reason that was given.
    pub note: String,
    /// The provider's reply.
    pub reply: Option<String>,
    /// The user of this region who requested it.
    pub requested_by: Option<String>,
    /// The user of this region who decided on it.
    pub decided_by: Option<String>,
    /// When it was requested, in RFC 3339.
    pub created_at: String,
    /// Why the provider does not know its current state yet.
    pub undelivered: Option<String>,
}

/// A buyer's dispute of a receipt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReceiptDispute {
    /// The reason, which the provider reads.
    pub note: String,
    /// The reduction that is asked for, in millionths of the receipt's currency. Default: the whole amount.
    pub amount_micro: Option<u64>,
}

/// A provider's decision on a credit note.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreditNoteDecision {
    /// The reply, which the buyer reads. A rejection needs one.
    pub note: Option<String>,
    /// For an approval: a lower reduction than the one asked for, in millionths.
    pub amount_micro: Option<u64>,
}

/// An incident whose runs a provider credits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IncidentCredit {
    /// Its start, in RFC 3339.
    pub from: String,
    /// Its end, in RFC 3339. It must have passed.
    pub until: String,
    /// The reason, which both regions sign.
    pub note: String,
    /// Only the runs in this pool.
    pub pool: Option<String>,
    /// Only the runs that this region bought.
    pub partner: Option<String>,
    /// The part of the charge that is credited. Default: 100.
    pub percent: Option<f64>,
    /// Credit all the time of each run that the incident touched.
    #[serde(default)]
    pub whole_runs: bool,
    /// Return the credit notes without storing them.
    #[serde(default)]
    pub dry_run: bool,
}

/// The credit notes of an incident.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IncidentCreditView {
    /// One for each run that was charged during it.
    pub items: Vec<CreditNoteView>,
    /// How many of them an earlier request for the same span had created. They are not credited again.
    pub repeated: u64,
    /// The sum of `items` in each currency, in millionths.
    #[serde(default)]
    pub totals: BTreeMap<String, u64>,
}
