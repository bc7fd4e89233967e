//! The quotes for creating and growing a volume. Both include its automatic snapshots.

use crate::snapshots::Snapshots;
use axum::extract::State;
use node_api::access::{Owner, Permission};
use node_api::problem::ApiError;
use node_api::quotes::{QuoteView, QuotedAction, QuotedOffer, RecurringCharge, RecurringKind};
use node_api::spending::{CostEstimate, EstimateView};
use node_api::volumes::{NewVolume, VolumeSize};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Service};
use node_http::state::AppState;

pub(super) fn creation(owner: &Owner<'_>, new: &NewVolume) -> QuotedAction {
    QuotedAction::new(owner, "create-volume", new)
}

pub(super) fn growth(owner: &Owner<'_>, name: &str, size_bytes: u64) -> QuotedAction {
    QuotedAction::new(owner, "resize-volume", &(name, size_bytes))
}

fn quote_of(action: QuotedAction, estimate: EstimateView, offer: QuotedOffer) -> QuoteView {
    let recurring = RecurringCharge::of(RecurringKind::Volume, &estimate.costs).into_iter().collect();
    QuoteView::new(action, estimate, Some(offer), recurring)
}

pub(super) async fn of_creation(
    snapshots: &Snapshots,
    owner: &Owner<'_>,
    new: &NewVolume,
) -> Result<QuoteView, ApiError> {
    let (spend, volume) = snapshots.price_and_place_volume(owner, new).await?;
    snapshots.volumes.check_quota(owner.project, new.size_bytes)?;
    let estimate = snapshots.volumes.parts.negotiation.estimate(&spend).await;

    let offer = QuotedOffer {
        region: volume.region,
        pool: volume.pools.join(", "),
        hour_micro: volume.price_hour_micro,
        currency: volume.currency,
        held_for_s: 0,
    };
    Ok(quote_of(creation(owner, new), estimate, offer))
}

pub(super) async fn of_growth(
    snapshots: &Snapshots,
    owner: &Owner<'_>,
    name: &str,
    size_bytes: u64,
) -> Result<QuoteView, ApiError> {
    let (volume, spend, grown) = snapshots.volumes.price_growth(owner, name, size_bytes).await?;
    let volume = snapshots.with_protection(volume);

    // The quote for its snapshots grows with the volume.
    let of_snapshots = volume.protection.iter().flat_map(|protection| &protection.costs);
    let of_snapshots = of_snapshots.map(|cost| cost.scaled(size_bytes, volume.size_bytes));
    let rent = CostEstimate::hourly(&grown.currency, grown.price_hour_micro);

    let mut estimate = snapshots.volumes.parts.negotiation.estimate(&spend).await;
    estimate.costs = CostEstimate::sum(of_snapshots.chain([rent]));

    let offer = QuotedOffer {
        region: volume.region,
        pool: grown.pool,
        hour_micro: grown.price_hour_micro,
        currency: grown.currency,
        held_for_s: 0,
    };
    Ok(quote_of(growth(owner, name, size_bytes), estimate, offer))
}

/// Quotes a new volume and its automatic snapshots.
#[utoipa::path(post, path = "/v1/volumes:quote", tag = "quotes", request_body = NewVolume,
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(super) async fn quote_volume(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Json(new): Json<NewVolume>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    Ok(Json(of_creation(&snapshots?.0, &owner, &new).await?))
}

/// Quotes a volume and its automatic snapshots at a larger size, and at its pool's current price.
#[utoipa::path(post, path = "/v1/volumes/{volume}/resize:quote", tag = "quotes", request_body = VolumeSize,
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(super) async fn quote_volume_resize(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(size): Json<VolumeSize>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    Ok(Json(of_growth(&snapshots?.0, &owner, &name, size.size_bytes).await?))
}
