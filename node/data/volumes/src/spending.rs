//! What a volume commits its project to, and `/v1/volumes:estimate`.

use crate::Volumes;
use crate::protocol::Status;
use axum::extract::State;
use cpi::reason::{Reason, ReasonCode};
use node_api::access::{Owner, Permission};
use node_api::problem::ApiError;
use node_api::spending::{CostEstimate, EstimateView, SpendKind};
use node_api::volumes::{NewVolume, VolumeView};
use node_http::caller::Creator;
use node_http::extract::{Json, Service};
use node_http::state::AppState;
use node_tasks::spending::{Payer, Spend};

/// A new volume at the price that its region has named.
pub(crate) fn of_new(owner: &Owner<'_>, name: &str, quoted: &Status) -> Spend {
    let mut spend = Spend::of(owner, SpendKind::Volume, name);
    spend.rent(&quoted.currency, quoted.price_hour_micro);
    spend
}

/// A growth by `more_bytes`. Only that is not committed yet, but the whole volume is approved.
pub(crate) fn of_growth(volume: &VolumeView, user: Option<&str>, more_bytes: u64) -> Spend {
    let added = u128::from(volume.price_hour_micro) * u128::from(more_bytes) / u128::from(volume.size_bytes.max(1));

    let mut spend = Spend::new(Payer::Project(volume.project.clone()), SpendKind::Volume, &volume.name);
    spend.user = user.map(str::to_owned);
    spend.rent(&volume.currency, u64::try_from(added).unwrap_or(u64::MAX));
    spend.add_cost(CostEstimate::hourly(&volume.currency, volume.price_hour_micro));
    spend
}

impl Volumes {
    /// Asks the volume's region for its price.
    #[doc(hidden)]
    pub async fn price(&self, owner: &Owner<'_>, new: &NewVolume) -> Result<Spend, ApiError> {
        Ok(of_new(owner, &new.name, &self.quote(owner, new).await?.status))
    }

    /// Fails if the project's hard limits do not cover `spend`. Nothing is reserved.
    pub(crate) async fn check_funds(&self, spend: &Spend) -> Result<(), Reason> {
        let refusal = self.parts.negotiation.estimate(spend).await.refusal;
        refusal.map_or(Ok(()), |detail| Err(Reason::new(ReasonCode::BudgetExceeded, detail)))
    }
}

/// Returns what a new volume costs each day, and whether the project's limits and rule for approvals allow it.
#[utoipa::path(post, path = "/v1/volumes:estimate", tag = "estimates", request_body = NewVolume,
    responses((status = 200, description = "The estimate", body = EstimateView)))]
pub(crate) async fn volume(
    State(state): State<AppState>,
    volumes: Result<Service<Volumes>, ApiError>,
    creator: Creator,
    Json(new): Json<NewVolume>,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let Service(volumes) = volumes?;

    let spend = volumes.price(&owner, &new).await?;
    Ok(Json(volumes.parts.negotiation.estimate(&spend).await))
}
