//! What an operation on a machine or a reservation commits its project to.

use crate::operations::service::{OperationService, RESERVED_S_MAX, operation_id};
use axum::extract::State;
use consensus_base::time::Timestamp;
use cpi::ids::TaskId;
use cpi::resource::Quantity;
use node_api::access::{Owner, Permission};
use node_api::operations::BeginOperation;
use node_api::problem::{ApiError, FieldError};
use node_api::quotes::{QuoteTerms, QuoteView, QuotedAction, RecurringCharge, RecurringKind};
use node_api::spending::{Commitment, SpendKind};
use node_http::caller::Creator;
use node_http::extract::Json;
use node_http::state::AppState;
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::spending::{Reservation, Spend};
use std::sync::Arc;

/// Refuses `request` if its quote or a hard limit does not cover it, or if it lacks an approval. A repetition is not counted again.
pub(super) async fn reserve(
    state: &AppState,
    principal: &str,
    key: Option<&str>,
    request: &BeginOperation,
    terms: Option<QuoteTerms>,
) -> Result<Reservation, ApiError> {
    let Some(negotiation) = state.extension::<NegotiationHandle>() else { return Ok(Reservation::default()) };
    if let (Some(service), Some(key)) = (state.extension::<Arc<OperationService>>(), key)
        && service.handle.get(operation_id(principal, key))?.is_some()
    {
        return Ok(Reservation::default());
    }

    let machine = request.resource.as_deref().and_then(|text| text.parse::<TaskId>().ok());
    match (request.verb.as_str(), machine, request.need) {
        ("provision" | "reserve", _, Some(need)) => {
            let owner = Owner::parse(principal);
            let spend = price_new(negotiation, &owner, request, need).await?;
            if let Some(terms) = terms {
                terms.check_ceiling(&negotiation.estimate(&spend).await)?;
            }

            if negotiation.funds_of(owner.project).is_empty() && !negotiation.requires_approvals(owner.project) {
                return Ok(Reservation::default());
            }
            Ok(negotiation.reserve(&spend).await?)
        }
        ("modify", Some(machine), Some(need)) => Ok(negotiation.reserve_growth(machine, Some(need)).await?),
        ("start", Some(machine), _) => Ok(negotiation.reserve_growth(machine, None).await?),
        _ => Ok(Reservation::default()),
    }
}

pub(super) fn action_of(owner: &Owner<'_>, request: &BeginOperation) -> QuotedAction {
    QuotedAction::new(owner, "begin-operation", request)
}

/// Quotes an operation that provisions a machine or reserves capacity.
#[utoipa::path(post, path = "/v1/operations:quote", tag = "quotes", request_body = BeginOperation,
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub async fn quote_operation(
    State(state): State<AppState>,
    creator: Creator,
    Json(request): Json<BeginOperation>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    if !["provision", "reserve"].contains(&request.verb.as_str()) {
        return Err(ApiError::field(FieldError::new("verb", "only `provision` and `reserve` have a quote")));
    }

    // This checks the request, and begins nothing.
    state.service::<Arc<OperationService>>()?.record(&owner.to_string(), None, request.clone())?;

    let negotiation = state.service::<NegotiationHandle>()?;
    let spend = price_new(negotiation, &owner, &request, request.need.unwrap_or_default()).await?;
    let recurring = RecurringCharge::of(RecurringKind::Machine, &spend.costs).into_iter().collect();
    Ok(Json(QuoteView::new(action_of(&owner, &request), negotiation.estimate(&spend).await, None, recurring)))
}

/// A machine is priced by the day, and a reservation for its length.
async fn price_new(
    negotiation: &NegotiationHandle,
    owner: &Owner<'_>,
    request: &BeginOperation,
    need: Quantity,
) -> Result<Spend, ApiError> {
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
        (Some(prices), None) => spend.rent(&prices.currency, prices.hour_micro(&need)),
        (Some(prices), Some(seconds)) => {
            // A longer one is refused as invalid afterwards.
            let from = node_api::time::now();
            let until = Timestamp(from.0 + seconds.min(RESERVED_S_MAX) * 1000);
            spend.commit(Commitment::hourly(&prices.currency, prices.hour_micro(&need), from, until));
        }
    }
    Ok(spend)
}
