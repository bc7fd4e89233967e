//! `/v1/volumes`: the volumes of the project that `X-Project` names. `/v1/hosted-volumes` and `/v1/volume-quotas`: the
//! operator's side.

mod quotes;
mod restrictions;

use crate::Volumes;
use crate::quotas::Holder;
use crate::snapshots::Snapshots;
use axum::extract::State;
use axum::http::StatusCode;
use cpi::ids::TaskId;
use node_api::access::{DEFAULT_PROJECT, Permission};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::spending::EstimateView;
use node_api::volumes::{NewVolume, VolumeQuotaChange, VolumeQuotaView, VolumeSize, VolumeView};
use node_dependencies::{Kind, Removal, RemovalQuery};
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_tasks::routes::QuoteQuery;
use serde::Deserialize;
use std::collections::BTreeSet;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => AnyProject(View),
        create => AnyProject(Submit),
        volume => AnyProject(Submit),
        get => AnyProject(View),
        resize => AnyProject(Submit),
        quotes::quote_volume => AnyProject(Submit),
        quotes::quote_volume_resize => AnyProject(Submit),
        delete => AnyProject(Cancel),
        restrictions::restrictions => AnyProject(View),
        restrictions::declassify => AnyProject(View),
        list_hosted => Region(Inspect),
        delete_hosted => Region(Pools),
        list_quotas => SignedIn,
        set_project_quota => Region(Quotas),
        set_partner_quota => Region(Quotas),
    ]
}

/// Options for creating a volume.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct CreateQuery {
    /// Only returns where the volume would be and what it would cost.
    #[serde(default)]
    dry_run: bool,
    /// The `id` of this request's quote. The request is refused with `plan_changed` if it would cost more.
    quote: Option<String>,
}

/// Lists a project's lasting volumes by name.
#[utoipa::path(get, path = "/v1/volumes", tag = "volumes",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<VolumeView>)))]
async fn list(
    State(state): State<AppState>,
    Service(snapshots): Service<Snapshots>,
    creator: Creator,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<VolumeView>>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("volumes\n{project}"))?;
    snapshots.volumes.refresh(project).await?;

    let mut page = page.cut(snapshots.volumes.list(project)?, |volume| volume.name.clone());
    page.items = page.items.into_iter().map(|volume| snapshots.with_protection(volume)).collect();
    Ok(Json(page))
}

/// Creates a lasting volume. It and its automatic snapshots are charged until it is deleted.
#[utoipa::path(post, path = "/v1/volumes", tag = "volumes", request_body = NewVolume,
    params(CreateQuery),
    responses(
        (status = 201, description = "Created", body = VolumeView),
        (status = 200, description = "The result of a dry run", body = VolumeView)))]
async fn create(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Query(query): Query<CreateQuery>,
    Json(new): Json<NewVolume>,
) -> Result<(StatusCode, Json<VolumeView>), ApiError> {
    let (owner, Service(snapshots)) = (creator.owner(&state, Permission::Submit)?, snapshots?);
    let quote = QuoteQuery { quote: query.quote };
    if let Some(terms) = quote.terms(quotes::creation(&owner, &new))? {
        terms.check_ceiling(&quotes::of_creation(&snapshots, &owner, &new).await?.estimate)?;
    }

    if query.dry_run {
        return Ok((StatusCode::OK, Json(snapshots.preview_volume(&owner, &new).await?)));
    }
    Ok((StatusCode::CREATED, Json(snapshots.create_volume(&owner, &new).await?)))
}

/// Returns a volume, after asking its region for its state and use.
#[utoipa::path(get, path = "/v1/volumes/{volume}", tag = "volumes",
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`")),
    responses((status = 200, description = "The volume", body = VolumeView)))]
async fn get(
    State(state): State<AppState>,
    Service(snapshots): Service<Snapshots>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<Json<VolumeView>, ApiError> {
    let volume = snapshots.volumes.get(creator.owner(&state, Permission::View)?.project, &name).await?;
    Ok(Json(snapshots.with_protection(volume)))
}

/// Grows a volume, which then has its pool's current price.
#[utoipa::path(patch, path = "/v1/volumes/{volume}", tag = "volumes", request_body = VolumeSize,
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`"), QuoteQuery),
    responses((status = 200, description = "The volume", body = VolumeView)))]
async fn resize(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(size): Json<VolumeSize>,
) -> Result<Json<VolumeView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let Service(snapshots) = snapshots?;
    if let Some(terms) = query.terms(quotes::growth(&owner, &name, size.size_bytes))? {
        terms.check_ceiling(&quotes::of_growth(&snapshots, &owner, &name, size.size_bytes).await?.estimate)?;
    }

    let volume = snapshots.volumes.resize_for(Some(owner.user), owner.project, &name, size.size_bytes).await?;
    Ok(Json(snapshots.with_protection(volume)))
}

/// Deletes a volume, its files and its automatic snapshots. Refused while an open task, a service or a workspace uses it.
#[utoipa::path(delete, path = "/v1/volumes/{volume}", tag = "volumes",
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`"), RemovalQuery),
    responses((status = 204, description = "Done")))]
async fn delete(
    removal: Removal,
    Query(query): Query<RemovalQuery>,
    State(state): State<AppState>,
    Service(snapshots): Service<Snapshots>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let project = creator.owner(&state, Permission::Cancel)?.project;
    snapshots.make_way(project, &name).await?;
    removal.prepare(Kind::Volume.in_project(project, &name), query.mode()).await?;

    snapshots.delete_volume(project, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Lists the volumes that this region keeps, for its own projects and for other regions.
#[utoipa::path(get, path = "/v1/hosted-volumes", tag = "volumes",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<VolumeView>)))]
async fn list_hosted(
    Service(volumes): Service<Volumes>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<VolumeView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "hosted-volumes")?;
    Ok(Json(page.cut(volumes.hosting.views()?, |volume| volume.id.clone())))
}

/// Deletes a volume that this region keeps, whoever owns it, unless a run uses it.
#[utoipa::path(delete, path = "/v1/hosted-volumes/{volume}", tag = "volumes",
    params(("volume" = String, Path, description = "The volume's id"), RemovalQuery),
    responses((status = 204, description = "Done")))]
async fn delete_hosted(
    removal: Removal,
    Query(query): Query<RemovalQuery>,
    Service(volumes): Service<Volumes>,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    let missing =
        || ApiError::not_found(format!("hosted volume {id:?}")).hint("`causeway volume list --hosted` shows the ids.");
    let volume: TaskId = id.parse().map_err(|_| missing())?;
    removal.prepare(Kind::Volume.named(volume), query.mode()).await?;

    let deleted = volumes.hosting.delete(None, volume).await;
    let status = deleted.map_err(|reason| ApiError::new(Code::Conflict, reason.detail))?;
    if status.size_bytes == 0 { Err(missing()) } else { Ok(StatusCode::NO_CONTENT) }
}

impl Volumes {
    fn quota_view(&self, holder: &Holder) -> Result<VolumeQuotaView, ApiError> {
        let (name, sizes) = match holder {
            Holder::Project(name) => (name.clone(), self.sizes_of(name)?),
            Holder::Partner(member) => (self.parts.members.region(*member), self.hosting.sizes_of(*member)?),
        };
        let mut view = VolumeQuotaView::default();
        (view.kind, view.name) = (holder.kind().to_owned(), name);
        view.used_bytes = sizes.into_iter().fold(0, u64::saturating_add);
        view.limit_bytes = holder.limit(&self.parts.records)?;
        Ok(view)
    }

    async fn set_quota(&self, holder: Holder, change: VolumeQuotaChange) -> Result<Json<VolumeQuotaView>, ApiError> {
        holder.set_limit(&self.parts.records, change.limit_bytes).await?;
        Ok(Json(self.quota_view(&holder)?))
    }
}

/// Lists the use and the limit of each project and partner region that has volumes or a limit, and that the caller may see.
#[utoipa::path(get, path = "/v1/volume-quotas", tag = "volumes",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<VolumeQuotaView>)))]
async fn list_quotas(
    Service(volumes): Service<Volumes>,
    caller: Caller,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<VolumeQuotaView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "volume-quotas")?;
    let mut holders = BTreeSet::from_iter(Holder::all(&volumes.parts.records)?);
    holders.extend(volumes.all()?.into_iter().map(|((project, _), _)| Holder::Project(project)));
    let guests = volumes.hosting.all()?.into_iter().map(|(_, hosted)| hosted.owner);
    holders.extend(guests.filter(|owner| *owner != volumes.parts.mesh.me()).map(Holder::Partner));
    let region = caller.rights().region;
    holders.retain(|holder| match holder {
        _ if region.has(Permission::Quotas) => true,
        Holder::Project(name) => caller.may(Permission::View, name),
        Holder::Partner(_) => region.has(Permission::Inspect),
    });
    let mut views: Vec<_> = holders.iter().map(|holder| volumes.quota_view(holder)).collect::<Result<_, _>>()?;
    let key = |view: &VolumeQuotaView| format!("{}/{}", view.kind, view.name);
    views.sort_by_cached_key(key);
    Ok(Json(page.cut(views, key)))
}

/// Limits the total size of a project's volumes in all regions. There is no limit by default.
#[utoipa::path(put, path = "/v1/volume-quotas/projects/{project}", tag = "volumes", request_body = VolumeQuotaChange,
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 200, description = "The new quota", body = VolumeQuotaView)))]
async fn set_project_quota(
    State(state): State<AppState>,
    volumes: Result<Service<Volumes>, ApiError>,
    Path(project): Path<String>,
    Json(change): Json<VolumeQuotaChange>,
) -> Result<Json<VolumeQuotaView>, ApiError> {
    let Service(volumes) = volumes?;
    if project != DEFAULT_PROJECT && !state.authority().is_some_and(|all| all.has_project(&project)) {
        return Err(ApiError::not_found(format!("project {project:?}")));
    }
    volumes.set_quota(Holder::Project(project), change).await
}

/// Limits the total size of the volumes that a partner region keeps here. The default is 100 GiB.
#[utoipa::path(put, path = "/v1/volume-quotas/partners/{region}", tag = "volumes", request_body = VolumeQuotaChange,
    params(("region" = String, Path, description = "The region's name")),
    responses((status = 200, description = "The new quota", body = VolumeQuotaView)))]
async fn set_partner_quota(
    volumes: Result<Service<Volumes>, ApiError>,
    Path(region): Path<String>,
    Json(change): Json<VolumeQuotaChange>,
) -> Result<Json<VolumeQuotaView>, ApiError> {
    let Service(volumes) = volumes?;
    let member = volumes.member_named(&region).filter(|member| *member != volumes.parts.mesh.me());
    let member = member.ok_or_else(|| ApiError::not_found(format!("partner region {region:?}")))?;
    volumes.set_quota(Holder::Partner(member), change).await
}

/// Returns what a new volume and its automatic snapshots cost each day, and whether the project's limits and rule for approvals allow it.
#[utoipa::path(post, path = "/v1/volumes:estimate", tag = "estimates", request_body = NewVolume,
    responses((status = 200, description = "The estimate", body = EstimateView)))]
async fn volume(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Json(new): Json<NewVolume>,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let Service(snapshots) = snapshots?;

    let spend = snapshots.price_volume(&owner, &new).await?;
    Ok(Json(snapshots.volumes.parts.negotiation.estimate(&spend).await))
}
