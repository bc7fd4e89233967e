//! Shares of versions with the projects of other regions, for both sides.

use super::{Served, wrong};
use crate::catalogue::reference;
use axum::extract::State;
use axum::http::StatusCode;
use node_api::access::Permission;
use node_api::dataset_shares::{DatasetOfferList, NewShare, OfferAcceptance};
use node_api::datasets::DatasetView;
use node_api::problem::ApiError;
use node_api::time::now_ms;
use node_http::caller::Creator;
use node_http::extract::{Json, Path};
use node_http::state::AppState;

const DAY_S: u64 = 86_400;
const DEFAULT_DURATION_S: u64 = 90 * DAY_S;
const DURATION_S_MAX: u64 = 3653 * DAY_S;
const PROJECT_BYTES_MAX: usize = 128;

/// Lets a project of another region read a version, or changes when that ends. It needs the permission `outputs` too.
#[utoipa::path(put, path = "/v1/datasets/{dataset}/shares/{region}/{project}", tag = "datasets", request_body = NewShare,
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the version that is the latest now"),
        ("region" = String, Path, description = "The reader's region, such as `dalian`"),
        ("project" = String, Path, description = "The reader's project in that region")),
    responses((status = 200, description = "The version, with its `shares`", body = DatasetView)))]
pub(super) async fn share(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path((dataset, region, project)): Path<(String, String, String)>,
    Json(new): Json<NewShare>,
) -> Result<Json<DatasetView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;

    let duration_s = new.duration_s.unwrap_or(DEFAULT_DURATION_S);
    if !(1..=DURATION_S_MAX).contains(&duration_s) {
        return Err(wrong("duration_s", "expected a second to ten years"));
    }
    if project.len() > PROJECT_BYTES_MAX || !project.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/') {
        return Err(ApiError::parameter("project", "expected a project's name"));
    }

    let datasets = datasets?.0;
    let reader = datasets.member(&region)?;
    let entry = datasets.entry(owner.project, &dataset).await?;
    node_http::audited::note("dataset", reference(&entry.0));
    creator.caller.require(Permission::Outputs, Some(owner.project))?;

    datasets.share(&entry, (reader, &project), now_ms() + duration_s * 1000, owner.user).await?;
    Ok(Json(datasets.view(&entry)?))
}

/// Ends a share. This region sends nothing more, and the reader's region deletes its copies within 30 s.
#[utoipa::path(delete, path = "/v1/datasets/{dataset}/shares/{region}/{project}", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for all versions"),
        ("region" = String, Path, description = "The reader's region, such as `dalian`"),
        ("project" = String, Path, description = "The reader's project in that region")),
    responses((status = 204, description = "Done")))]
pub(super) async fn revoke(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path((dataset, region, project)): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let datasets = datasets?.0;
    let reader = datasets.member(&region)?;

    let mut is_found = false;
    for (key, version) in datasets.versions(owner.project, &super::parse(&dataset)?)? {
        is_found |= !version.shares.is_empty() && datasets.revoke(&key, reader, &project).await?;
    }

    let missing = ApiError::not_found(format!("share of {dataset} with {region}/{project}"));
    if is_found {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(missing.hint("`causeway data share NAME` lists its shares."))
    }
}

/// Lists the versions that projects of other regions share with this project.
#[utoipa::path(get, path = "/v1/dataset-offers", tag = "datasets",
    responses((status = 200, description = "The offers, accepted or not", body = DatasetOfferList)))]
pub(super) async fn offers(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
) -> Result<Json<DatasetOfferList>, ApiError> {
    let owner = creator.owner(&state, Permission::View)?;
    Ok(Json(datasets?.0.offers_to(owner.project).await?))
}

/// Adds an offered version to the project's datasets. Nothing is transferred or charged until it is read.
#[utoipa::path(post, path = "/v1/dataset-offers:accept", tag = "datasets", request_body = OfferAcceptance,
    responses((status = 200, description = "The version in this project", body = DatasetView)))]
pub(super) async fn accept(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Json(request): Json<OfferAcceptance>,
) -> Result<Json<DatasetView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let datasets = datasets?.0;

    let entry = datasets.accept_offer(owner, &request).await?;
    Ok(Json(datasets.view(&entry)?))
}
