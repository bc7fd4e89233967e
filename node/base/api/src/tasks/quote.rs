//! A task's quote, which limits what it is charged, and requests to raise it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A total in one currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuoteTotal {
    /// ISO 4217 currency code.
    pub currency: String,
    /// In millionths, without tax. For an array, this is for each element.
    pub total_micro: u64,
}

/// The most that a task, or each element of an array, is charged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskQuoteView {
    /// False if the task has no quote: it is a replica or the region's own upkeep, or an earlier release admitted it.
    pub enforced: bool,
    /// False until a price is known. The first run that has one then sets the total.
    pub priced: bool,
    /// With all raises. In any other currency, the task was quoted as free.
    pub totals: Vec<QuoteTotal>,
    /// The total that would be enough, while the task waits for a higher quote or is about to be stopped.
    pub needed: Option<QuoteTotal>,
}

/// A request to raise a quote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RaiseQuote {
    /// The new total. Default: the quote's `needed`, or no change if nothing is needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<QuoteTotal>,
}
