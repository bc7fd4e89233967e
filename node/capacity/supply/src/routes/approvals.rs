//! The approval that a new machine or reservation may need.

use consensus_core::negotiation::price_of;
use node_api::access::Owner;
use node_api::operations::BeginOperation;
use node_api::problem::ApiError;
use node_api::spending::{CostEstimate, SpendKind};
use node_http::state::AppState;
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::spending::{Reservation, Spend};

/// Refuses `request` if it lacks an approval. A machine is priced by the day, and a reservation for its length.
pub(super) async fn reserve(
    state: &AppState,
    owner: &Owner<'_>,
    request: &BeginOperation,
) -> Result<Reservation, ApiError> {
    let negotiation = state.extension::<NegotiationHandle>().filter(|it| it.requires_approvals(owner.project));
    let is_new = ["provision", "reserve"].contains(&request.verb.as_str());
    let (Some(negotiation), Some(need), true) = (negotiation, request.need, is_new) else {
        return Ok(Reservation::default());
    };

    let pool = request.pool.clone().unwrap_or_default();
    let class = request.class.clone().unwrap_or_default();
    let mut spend = Spend::of(owner, SpendKind::Machine, &format!("{pool:.128}/{class:.128}"));

    let prices = negotiation.update(move |machine, now| {
        let provider = machine.provider();
        let spec = provider.capacity().specs().find(|spec| spec.name == pool)?;
        Some(provider.open_ended_class_price(spec, &class, &need, now.wall))
    });
    match (prices.await?, request.ttl_s.filter(|_| request.verb == "reserve")) {
        (None, _) => spend.is_priced = false,
        (Some(prices), None) => spend.add_cost(CostEstimate::hourly(&prices.currency, prices.hour_micro(&need))),
        (Some(prices), Some(seconds)) => {
            let micro = price_of(prices.hour_micro(&need), seconds.saturating_mul(1000));
            spend.add_cost(CostEstimate::total(&prices.currency, micro));
        }
    }
    Ok(negotiation.reserve(&spend).await?)
}
