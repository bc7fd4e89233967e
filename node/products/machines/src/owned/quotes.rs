//! The quotes for ordering, starting and resizing a machine.

use super::{Machines, resize_spend, start_spend};
use node_api::access::Owner;
use node_api::machines::{MachineSize, NewMachine, RentedMachine};
use node_api::problem::ApiError;
use node_api::quotes::{QuoteView, QuotedAction, QuotedOffer, RecurringCharge, RecurringKind};
use node_api::spending::{CostEstimate, SpendKind};
use node_tasks::spending::Spend;

/// The place of a machine, and its price while it runs.
pub(super) fn offer_of(machine: RentedMachine) -> QuotedOffer {
    let RentedMachine { region, pool, price_hour_micro, currency, .. } = machine;
    QuotedOffer { region, pool, hour_micro: price_hour_micro, currency, held_for_s: 0 }
}

impl Machines {
    /// Quotes the machine that [`Self::create`] would order.
    pub(crate) async fn quote(
        &self,
        action: QuotedAction,
        owner: &Owner<'_>,
        new: &NewMachine,
    ) -> Result<QuoteView, ApiError> {
        let machine = self.create(owner, new, None, true).await?;

        let mut spend = Spend::of(owner, SpendKind::Machine, &new.name);
        spend.rent(&machine.currency, machine.price_hour_micro);
        Ok(self.quote_running(action, machine, &spend).await)
    }

    /// A machine starts at the price of its order or of its last resize.
    pub(crate) async fn quote_start(
        &self,
        action: QuotedAction,
        project: &str,
        name: &str,
    ) -> Result<QuoteView, ApiError> {
        let owned = self.find(project, name)?;
        Ok(self.quote_running(action, self.view(&owned), &start_spend(&owned)).await)
    }

    /// Asks the machine's region for the price of another size.
    pub(crate) async fn quote_resize(
        &self,
        action: QuotedAction,
        owner: &Owner<'_>,
        name: &str,
        change: &MachineSize,
    ) -> Result<QuoteView, ApiError> {
        let owned = self.find(owner.project, name)?;
        let resized = self.resize(owner, name, change, None, true).await?;

        let spend = resize_spend(owner.user, &owned, &resized.currency, resized.price_hour_micro);
        let spend = spend.unwrap_or_else(|| Spend::of(owner, SpendKind::Machine, &owned.name));
        Ok(self.quote_running(action, resized, &spend).await)
    }

    /// The quote has the whole price of `machine`. Limits and approvals apply to `spend`, which the request adds.
    async fn quote_running(&self, action: QuotedAction, machine: RentedMachine, spend: &Spend) -> QuoteView {
        let mut estimate = self.parts.negotiation.estimate(spend).await;
        estimate.costs = CostEstimate::sum([CostEstimate::hourly(&machine.currency, machine.price_hour_micro)]);
        estimate.expected = estimate.costs.clone();

        let recurring = RecurringCharge::of(RecurringKind::Machine, &estimate.costs).into_iter().collect();
        QuoteView::new(action, estimate, Some(offer_of(machine)), recurring)
    }
}
