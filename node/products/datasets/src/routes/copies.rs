//! The quotes for the automatic copies of a version, and their confirmation.

use super::{Served, parse, wrong};
use crate::rows::Content;
use axum::extract::State;
use cpi::ids::ContentDigest;
use node_api::access::Permission;
use node_api::datasets::{CopyConfirmation, CopyQuote, DatasetView, NewDataset};
use node_api::problem::ApiError;
use node_http::caller::Creator;
use node_http::extract::{Json, Path};
use node_http::state::AppState;

/// Returns what the automatic copies of a dataset's next version would cost, before its upload. Give `size_bytes` or
/// `from`.
#[utoipa::path(post, path = "/v1/datasets/{dataset}/versions:estimate", tag = "datasets", request_body = NewDataset,
    params(("dataset" = String, Path, description = "The dataset's name, such as `corpus`")),
    responses((status = 200, description = "The quote", body = CopyQuote)))]
pub(super) async fn quote_upload(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(name): Path<String>,
    Json(new): Json<NewDataset>,
) -> Result<Json<CopyQuote>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let dataset = parse(&name)?;
    let datasets = datasets?.0;

    let mut version = datasets.next_version(&owner, &dataset, &new).await?;
    if version.content.is_none() && new.site_folder.is_none() {
        let size_bytes = new.size_bytes.ok_or_else(|| wrong("size_bytes", "give `size_bytes`, or else `from`"))?;
        // A price depends only on the size.
        version.content = Some(Content { digest: ContentDigest::of(&[]), size_bytes });
    }

    // The new version also has the files of the latest.
    if let Some(content) = version.content.as_mut().filter(|_| new.path.is_some()) {
        let latest = datasets.find(owner.project, &dataset).await?.and_then(|(_, latest)| latest.content);
        content.size_bytes = super::appending::size_after(latest, *content);
    }
    Ok(Json(datasets.quote_next(&owner, &dataset, version).await))
}

/// Returns what the automatic copies of a version cost at today's prices.
#[utoipa::path(get, path = "/v1/datasets/{dataset}/copies", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version")),
    responses((status = 200, description = "The quote", body = CopyQuote)))]
pub(super) async fn quote_copies(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(dataset): Path<String>,
) -> Result<Json<CopyQuote>, ApiError> {
    let owner = creator.owner(&state, Permission::View)?;
    let datasets = datasets?.0;

    let entry = datasets.entry(owner.project, &dataset).await?;
    Ok(Json(datasets.quote_stored(&entry, owner.user).await))
}

/// Confirms the quote for the automatic copies of a version, which is then kept in at least two regions.
#[utoipa::path(put, path = "/v1/datasets/{dataset}/copies", tag = "datasets", request_body = CopyConfirmation,
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version")),
    responses((status = 200, description = "Confirmed; the copies are made in the background", body = DatasetView)))]
pub(super) async fn confirm_copies(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(dataset): Path<String>,
    Json(confirmation): Json<CopyConfirmation>,
) -> Result<Json<DatasetView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let datasets = datasets?.0;

    let entry = datasets.entry(owner.project, &dataset).await?;
    datasets.confirm_copies(&entry, &confirmation.up_to, owner.user).await?;
    Ok(Json(datasets.view(&entry)?))
}
