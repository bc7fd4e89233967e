//! The quotes of a new workspace, of a start and of an extension. Each of these requests is held to its quote by quoting it
//! again.

use crate::Workspaces;
use crate::routes::{check, check_name_is_free, home_of, key_of, place_volume, placing_fields};
use crate::service::Key;
use crate::task::{document_of, validated};
use axum::extract::State;
use cpi::task::TaskDocument;
use node_api::access::{Owner, Permission};
use node_api::problem::ApiError;
use node_api::quotes::{QuoteView, QuotedAction, RecurringCharge, RecurringKind};
use node_api::spending::{CostEstimate, EstimateView, SpendKind};
use node_api::volumes::NewVolume;
use node_api::workspaces::{ExtendWorkspace, NewWorkspace, StartWorkspace, WorkspaceState};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Service};
use node_http::state::AppState;
use node_tasks::routes::DocumentBody;
use node_tasks::spending::Spend;
use node_volumes::snapshots::Snapshots;
use serde_json::json;

pub(crate) fn creation(owner: &Owner<'_>, new: &NewWorkspace) -> QuotedAction {
    QuotedAction::new(owner, "create-workspace", new)
}

/// The document counts, because another user may change it between the quote and the start.
pub(crate) fn start(owner: &Owner<'_>, task: &TaskDocument) -> QuotedAction {
    QuotedAction::new(owner, "start-workspace", task)
}

pub(crate) fn extension(owner: &Owner<'_>, key: &Key, wanted: &ExtendWorkspace) -> QuotedAction {
    QuotedAction::new(owner, "extend-workspace", &(key, wanted))
}

impl Workspaces {
    /// Quotes the first start and the home of a workspace. `home` is the volume, or why no pool would take it.
    pub(crate) async fn quote_creation(
        &self,
        state: &AppState,
        snapshots: &Snapshots,
        owner: &Owner<'_>,
        new: &NewWorkspace,
        home: Result<&NewVolume, &ApiError>,
    ) -> Result<QuoteView, ApiError> {
        let unplaced = home_of(new);
        let priced = snapshots.price_and_place_volume(owner, home.unwrap_or(&unplaced)).await;

        // A workspace runs where its home is.
        let (mut fields, _) = placing_fields(self, owner, new, &document_of(new))?;
        if let (Ok(_), Ok((_, volume))) = (home, &priced) {
            fields["placement"]["regions"] = json!([volume.region]);
        }
        let task = DocumentBody::json(&fields).parse(state)?;
        let (mut estimate, mut offer) = self.tasks.quote_runs(owner, SpendKind::Workspace, &task, 1).await?;

        let mut recurring = Vec::new();
        let home_refusal = match priced {
            Ok((spend, volume)) => {
                if offer.take_if(|offer| offer.region != volume.region || !volume.pools.contains(&offer.pool)).is_some()
                {
                    estimate.expected.clear();
                }

                let of_home = self.tasks.spending().estimate(&spend).await;
                recurring.extend(RecurringCharge::of(RecurringKind::Home, &spend.costs));
                estimate.costs = CostEstimate::sum(estimate.costs.into_iter().chain(spend.costs));
                estimate.needs_approval |= of_home.needs_approval;
                of_home.refusal
            }
            Err(error) => Some(error.detail),
        };

        let unplaced_because = home.err().map(|error| error.detail.clone());
        estimate.refusal = unplaced_because.or(estimate.refusal).or(home_refusal);
        Ok(QuoteView::new(creation(owner, new), estimate, offer, recurring))
    }

    /// Quotes one start up to its time limit. The home is charged with or without it.
    pub(crate) async fn quote_start(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        task: &TaskDocument,
    ) -> Result<QuoteView, ApiError> {
        // For one that runs, only the idle time begins again.
        if self.get(key)?.state == WorkspaceState::Running {
            let free = Spend::of(owner, SpendKind::Workspace, &key.1).view();
            return Ok(QuoteView::new(start(owner, task), free, None, Vec::new()));
        }

        let (estimate, offer) = self.tasks.quote_runs(owner, SpendKind::Workspace, task, 1).await?;
        Ok(QuoteView::new(start(owner, task), estimate, offer, Vec::new()))
    }

    pub(crate) async fn quote_extension(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        wanted: &ExtendWorkspace,
    ) -> Result<QuoteView, ApiError> {
        let (id, _, promised_ms) = self.running_start(key)?;
        let limit_ms = promised_ms.saturating_add(wanted.by_s.saturating_mul(1000));
        crate::limit::check_limit(limit_ms)?;

        let (estimate, offer) = self.tasks.quote_longer_start(owner, id, promised_ms, limit_ms).await?;
        Ok(QuoteView::new(extension(owner, key, wanted), estimate, Some(offer), Vec::new()))
    }
}

/// Quotes a new workspace: one start up to its time limit, and its home with its snapshots each day. Its inputs need not be
/// uploaded.
#[utoipa::path(post, path = "/v1/workspaces:quote", tag = "quotes", request_body = NewWorkspace,
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(crate) async fn quote_workspace(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Json(new): Json<NewWorkspace>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let Service(workspaces) = workspaces?;
    let Service(snapshots) = snapshots?;

    check_name_is_free(&workspaces, &creator, &owner, &new.name).await?;
    quote_new(&state, &workspaces, &snapshots, &owner, &new).await.map(Json)
}

async fn quote_new(
    state: &AppState,
    workspaces: &Workspaces,
    snapshots: &Snapshots,
    owner: &Owner<'_>,
    new: &NewWorkspace,
) -> Result<QuoteView, ApiError> {
    check(new)?;
    let document = document_of(new);
    let task = validated(state, &new.name, &document, false)?;
    workspaces.tasks.check_origin(owner.project, &task).await?;

    let home = place_volume(state, workspaces, owner, new, &document, None).await;
    workspaces.quote_creation(state, snapshots, owner, new, home.as_ref()).await
}

/// Returns the amounts of a new workspace's quote.
#[utoipa::path(post, path = "/v1/workspaces:estimate", tag = "estimates", request_body = NewWorkspace,
    responses((status = 200, description = "The estimate", body = EstimateView)))]
pub(crate) async fn workspace(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Json(new): Json<NewWorkspace>,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let Service(workspaces) = workspaces?;
    let Service(snapshots) = snapshots?;

    Ok(Json(quote_new(&state, &workspaces, &snapshots, &owner, &new).await?.estimate))
}

/// Quotes one start of a workspace, up to its time limit.
#[utoipa::path(post, path = "/v1/workspaces/{workspace}/start:quote", tag = "quotes", request_body = StartWorkspace,
    params(("workspace" = String, Path, description = "The workspace's name")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(crate) async fn quote_workspace_start(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(options): Json<StartWorkspace>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let Service(workspaces) = workspaces?;
    let key = key_of(&owner, name);

    let task = validated(&state, &key.1, &workspaces.row(&key)?.document, options.without_chips)?;
    Ok(Json(workspaces.quote_start(&owner, &key, &task).await?))
}

/// Quotes more time for a running workspace. The amounts are those that it adds.
#[utoipa::path(post, path = "/v1/workspaces/{workspace}/extend:quote", tag = "quotes", request_body = ExtendWorkspace,
    params(("workspace" = String, Path, description = "The workspace's name")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(crate) async fn quote_workspace_extension(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(wanted): Json<ExtendWorkspace>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let Service(workspaces) = workspaces?;

    Ok(Json(workspaces.quote_extension(&owner, &key_of(&owner, name), &wanted).await?))
}
