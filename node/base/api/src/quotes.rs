//! Quotes: what one exact request costs, and an id that holds the request to that price.
//!
//! Each route that starts paid work has a twin, `...:quote`, which takes the same body and returns a [`QuoteView`]. Its
//! id is the encoded [`QuoteTerms`], so the node stores nothing, and a quote survives a long upload or a restart. The
//! id is not signed: it only limits what its sender pays, and budgets and approvals apply to the request itself.

use crate::access::Owner;
use crate::spending::{CostEstimate, EstimateView, amount_in_words, costs_in_words};
use crate::tasks::PlanView;
use consensus_base::codec;
use cpi::ids::{ContentDigest, PlanId};
use cpi::reason::{Reason, ReasonCode};
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use utoipa::ToSchema;

const ID_VERSION: u8 = 1;
/// Enough for the totals in every currency of a federation.
const ID_BYTES_MAX: usize = 4096;

/// The price of one exact request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuoteView {
    /// Send it as the parameter `quote` of the same request. That then starts at no higher price, or is refused.
    pub id: String,
    /// Its `costs` are the ceiling, and `expected` is at the price of the offer.
    #[serde(flatten)]
    pub estimate: EstimateView,
    /// Null if no region has room now.
    pub offer: Option<QuotedOffer>,
    /// What is charged until it is stopped or deleted.
    pub recurring: Vec<RecurringCharge>,
    /// For a task: every offer and every refusal.
    pub plan: Option<Box<PlanView>>,
}

/// Where the work would start now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotedOffer {
    pub region: String,
    pub pool: String,
    /// In millionths, for one task, element, replica or machine, or for a whole booking.
    pub hour_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// For how long the capacity is held; 0 if it is not. The user's next quote or submission ends the hold.
    pub held_for_s: u64,
}

impl QuotedOffer {
    /// The chosen offer of a plan.
    pub fn chosen_in(plan: &PlanView) -> Option<Self> {
        let offer = plan.offers.iter().find(|offer| offer.chosen)?;

        Some(Self {
            region: offer.region.clone(),
            pool: offer.pool.clone(),
            hour_micro: offer.price_hour_micro,
            currency: offer.currency.clone(),
            held_for_s: plan.held_for_s,
        })
    }

    /// Whether this hourly price is known to be no higher than the offer's. Exchange rates are unknown.
    pub fn covers(&self, currency: &str, hour_micro: u64) -> bool {
        hour_micro == 0 || (currency == self.currency && hour_micro <= self.hour_micro)
    }

    /// As in `3.00 CNY an hour in dalian`.
    pub fn in_words(&self) -> String {
        let region = self.region.escape_debug();
        match self.hour_micro {
            0 => format!("no charge in {region}"),
            micro => format!("{} an hour in {region}", amount_in_words(micro, &self.currency)),
        }
    }
}

/// What a recurring charge is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RecurringKind {
    /// A workspace's home and its snapshots.
    Home,
    /// A service's replicas at their largest number.
    Replicas,
    /// A machine while it runs.
    Machine,
    /// A volume and its automatic snapshots.
    Volume,
    /// The datasets that a task writes. Their rent depends on their size, so it has no amount.
    Datasets,
}

/// A charge that has no end of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecurringCharge {
    pub kind: RecurringKind,
    /// The most for each day. The quote's `costs` include it.
    pub costs: Vec<CostEstimate>,
}

impl RecurringCharge {
    /// The charge for the part of `costs` that recurs; `None` if there is no such part.
    pub fn of(kind: RecurringKind, costs: &[CostEstimate]) -> Option<Self> {
        let costs = CostEstimate::sum(costs.iter().map(|cost| CostEstimate { total_micro: 0, ..cost.clone() }));
        (!costs.is_empty()).then_some(Self { kind, costs })
    }
}

/// A digest of who asks for what.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotedAction([u8; 16]);

impl QuotedAction {
    /// `verb` names the route, and `request` has its parameters and its body.
    pub fn new(owner: &Owner<'_>, verb: &str, request: &impl Serialize) -> Self {
        let text = serde_json::to_vec(&(owner.user, owner.project, verb, request)).expect("a request is plain data");
        let digest = ContentDigest::of(&text);
        Self(std::array::from_fn(|at| digest.0[at]))
    }
}

impl QuoteView {
    pub fn new(
        action: QuotedAction,
        estimate: EstimateView,
        offer: Option<QuotedOffer>,
        recurring: Vec<RecurringCharge>,
    ) -> Self {
        Self::with_plan(action, estimate, offer, recurring, None)
    }

    /// The quote of a task. If `offer` is held, that is by `plan`.
    pub fn with_plan(
        action: QuotedAction,
        estimate: EstimateView,
        offer: Option<QuotedOffer>,
        recurring: Vec<RecurringCharge>,
        plan: Option<PlanView>,
    ) -> Self {
        let held_plan = plan.as_ref().filter(|_| offer.as_ref().is_some_and(|offer| offer.held_for_s > 0));
        let terms = QuoteTerms {
            action,
            ceiling: estimate.priced.then(|| estimate.task_costs.as_ref().unwrap_or(&estimate.costs).clone()),
            offer: offer.clone(),
            held_plan: held_plan.and_then(|plan| plan.id.parse::<PlanId>().ok()).map(|plan| plan.0),
        };

        let id = BASE64URL_NOPAD.encode(&codec::encode(ID_VERSION, &terms).expect("terms are plain data"));
        Self { id, estimate, offer, recurring, plan: plan.map(Box::new) }
    }
}

/// What a quote's id holds its request to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuoteTerms {
    action: QuotedAction,
    /// For a task, without the build of its environment. `None` if no price was known.
    pub ceiling: Option<Vec<CostEstimate>>,
    pub offer: Option<QuotedOffer>,
    held_plan: Option<[u8; 16]>,
}

/// The text is not the id of a quote.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the `id` of a quote")]
pub struct ParseQuoteError;

impl FromStr for QuoteTerms {
    type Err = ParseQuoteError;

    fn from_str(id: &str) -> Result<Self, Self::Err> {
        let bytes = BASE64URL_NOPAD.decode(id.as_bytes()).map_err(|_| ParseQuoteError)?;
        codec::decode(ID_VERSION, &bytes, ID_BYTES_MAX).map_err(|_| ParseQuoteError)
    }
}

fn changed(detail: impl Into<String>) -> Reason {
    Reason::new(ReasonCode::PlanChanged, detail)
}

impl QuoteTerms {
    /// The plan that held the offer when it was quoted.
    pub fn held_plan(&self) -> Option<PlanId> {
        self.held_plan.map(PlanId)
    }

    /// Refuses another request than the one that was quoted.
    pub fn check_action(&self, action: QuotedAction) -> Result<(), Reason> {
        match self.action == action {
            true => Ok(()),
            false => Err(changed("the quote is for another request, user or project; get a quote for this one")),
        }
    }

    /// Refuses the request if `current`, its quote of this moment, has a higher ceiling or a more expensive offer.
    pub fn check(&self, current: &QuoteView) -> Result<(), Reason> {
        self.check_ceiling(&current.estimate)?;
        current.offer.as_ref().map_or(Ok(()), |offer| self.check_offer(offer))
    }

    /// Refuses a total or a daily charge that is above the quoted one.
    pub fn check_ceiling(&self, current: &EstimateView) -> Result<(), Reason> {
        let Some(ceiling) = &self.ceiling else { return Ok(()) };
        let costs = current.task_costs.as_ref().unwrap_or(&current.costs);

        let is_covered = |cost: &CostEstimate| {
            let most = ceiling.iter().find(|most| most.currency == cost.currency);
            most.is_some_and(|most| cost.total_micro <= most.total_micro && cost.day_micro <= most.day_micro)
        };
        if current.priced && costs.iter().all(is_covered) {
            return Ok(());
        }

        let quoted = if ceiling.is_empty() { "no charge".to_owned() } else { costs_in_words(ceiling) };
        let now = if current.priced { costs_in_words(costs) } else { "no price is known".to_owned() };
        Err(changed(format!("the price has changed since the quote (quoted: {quoted}; now: {now})")))
    }

    /// Refuses an offer that costs more than the quoted one.
    pub fn check_offer(&self, current: &QuotedOffer) -> Result<(), Reason> {
        let Some(quoted) = self.offer.as_ref().filter(|it| !it.covers(&current.currency, current.hour_micro)) else {
            return Ok(());
        };

        Err(changed(format!("the quoted offer is gone (quoted: {}; now: {})", quoted.in_words(), current.in_words())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const ANN: Owner<'static> = Owner { user: "ann", project: "vision" };

    fn action() -> QuotedAction {
        QuotedAction::new(&ANN, "create-workspace", &"lab")
    }

    fn quote(total_micro: u64, day_micro: u64, hour_micro: u64, currency: &str) -> QuoteView {
        let costs = [CostEstimate { currency: "CNY".to_owned(), total_micro, day_micro }];
        let fields =
            json!({ "kind": "workspace", "costs": costs, "priced": true, "count": 1, "needs_approval": false });
        let offer = QuotedOffer {
            region: "dalian".to_owned(),
            hour_micro,
            currency: currency.to_owned(),
            ..QuotedOffer::default()
        };

        QuoteView::new(action(), serde_json::from_value(fields).unwrap(), Some(offer), Vec::new())
    }

    #[test]
    fn a_quote_holds_only_for_its_own_request_user_and_project() {
        let terms: QuoteTerms = quote(10, 2, 1, "CNY").id.parse().unwrap();
        assert!(terms.check_action(action()).is_ok());

        let others = [
            QuotedAction::new(&ANN, "create-workspace", &"other"),
            QuotedAction::new(&ANN, "start-workspace", &"lab"),
            QuotedAction::new(&Owner { user: "bob", ..ANN }, "create-workspace", &"lab"),
            QuotedAction::new(&Owner { project: "speech", ..ANN }, "create-workspace", &"lab"),
        ];
        for other in others {
            assert_eq!(terms.check_action(other).unwrap_err().code, ReasonCode::PlanChanged);
        }
    }

    #[test]
    fn a_lower_price_is_accepted_and_a_higher_total_rent_or_rate_is_refused() {
        let terms: QuoteTerms = quote(10, 2, 1_000_000, "CNY").id.parse().unwrap();

        for cheaper in [quote(10, 2, 1_000_000, "CNY"), quote(9, 1, 5, "CNY"), quote(10, 2, 0, "EUR")] {
            assert!(terms.check(&cheaper).is_ok(), "{cheaper:?}");
        }
        for higher in [quote(11, 0, 1, "CNY"), quote(1, 3, 1, "CNY"), quote(10, 2, 1, "EUR")] {
            assert!(terms.check(&higher).is_err(), "{higher:?}");
        }

        assert_eq!(
            terms.check(&quote(10, 2, 2_000_000, "CNY")).unwrap_err().detail,
            "the quoted offer is gone (quoted: 1.00 CNY an hour in dalian; now: 2.00 CNY an hour in dalian)"
        );
    }

    #[test]
    fn a_quote_survives_json_and_a_damaged_id_is_refused() {
        let quote = quote(10, 2, 1, "CNY");
        assert_eq!(serde_json::from_value::<QuoteView>(json!(quote)).unwrap(), quote);

        for id in ["", "?", "01KB3J8Z0000000000000000AB", &quote.id[..quote.id.len() - 8]] {
            assert_eq!(id.parse::<QuoteTerms>(), Err(ParseQuoteError), "{id}");
        }
    }
}
