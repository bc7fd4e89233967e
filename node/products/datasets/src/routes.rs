//! `/v1/datasets`, for the project that `X-Project` names.

mod appending;
mod cache;
mod copies;
mod shares;

use crate::catalogue::{Entry, reference};
use crate::rows::{Content, VERSIONS, Version};
use crate::transfer::manifest_of;
use crate::{Datasets, failed, random_id};
use appending::{Added, CopyTerms};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use cpi::ids::{ContentDigest, MemberId};
use cpi::task::job::DatasetRef;
use node_api::access::{Owner, Permission};
use node_api::datasets::{DatasetView, NewDataset};
use node_api::page::{Page, PageRequest};
use node_api::places::{Declassification, Restrictions};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::quotes::{QuoteView, QuotedAction};
use node_api::spending::EstimateView;
use node_api::storage::PurgeView;
use node_artifacts::names::{REQUEST_WAIT, prove_sha256};
use node_artifacts::projects::may_read;
use node_dependencies::{Kind, Mode, Removal};
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_runs::backends::Backends;
use node_tasks::places::{authorize_lifting, remaining};
use node_tasks::routes::QuoteQuery;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// The most entries in a list of pools.
const LIST_MAX: usize = 64;
const COPIES_MAX: u8 = 3;

type Served = Result<Service<Arc<Datasets>>, ApiError>;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => AnyProject(View),
        get => AnyProject(View),
        put => AnyProject(Submit),
        delete => AnyProject(Cancel),
        fetch => AnyProject(Outputs),
        copy => AnyProject(Submit),
        quote_copy => AnyProject(Submit),
        estimate => AnyProject(View),
        copies::quote_upload => AnyProject(Submit),
        copies::quote_copies => AnyProject(View),
        copies::confirm_copies => AnyProject(Submit),
        delete_copy => AnyProject(Cancel),
        restrictions => AnyProject(View),
        declassify => AnyProject(View),
        shares::share => AnyProject(Submit),
        shares::revoke => AnyProject(Submit),
        shares::offers => AnyProject(View),
        shares::accept => AnyProject(Submit),
        cache::cache => Region(Inspect),
        cache::set_cache => Region(Adapters),
        cache::drop_guest => Region(Adapters),
        cache::hand_over => Region(Backup),
        cache::recover => Region(Backup),
    ]
}

fn parse(text: &str) -> Result<DatasetRef, ApiError> {
    text.parse().map_err(|why: String| ApiError::parameter("dataset", why))
}

fn wrong(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

fn missing(project: &str, dataset: &DatasetRef) -> ApiError {
    ApiError::not_found(format!("dataset {dataset} in project {project}")).hint("`causeway data list` shows the names.")
}

fn check_pools(backends: &Backends, field: &str, pools: &[String]) -> Result<(), ApiError> {
    let known = backends.pools();
    match pools.iter().find(|name| known.iter().all(|pool| pool.name != **name)) {
        Some(name) => Err(wrong(field, format!("this region has no pool {name:?}"))),
        None => Ok(()),
    }
}

impl Datasets {
    async fn entry(&self, project: &str, text: &str) -> Result<Entry, ApiError> {
        let dataset = parse(text)?;
        self.find(project, &dataset).await?.ok_or_else(|| missing(project, &dataset))
    }

    pub(crate) fn member(&self, region: &str) -> Result<MemberId, ApiError> {
        let named = self.parts.members.load().keys().copied().find(|member| self.region(*member) == region);
        named.or_else(|| region.parse().ok()).ok_or_else(|| ApiError::not_found(format!("region {region:?}")))
    }

    /// Checks that the caller may read a folder's manifest and parts.
    async fn uploaded(&self, state: &AppState, caller: &Caller, content: Content) -> Result<(), ApiError> {
        let absent =
            |digest: ContentDigest| ApiError::new(Code::Conflict, format!("{digest} is not here: upload it first"));
        prove_sha256(state, caller, content.digest, REQUEST_WAIT).await?;
        if !may_read(state, caller, &content.digest).await? || !self.store().has(&content.digest) {
            return Err(absent(content.digest));
        }
        let manifest = self.with_store(move |store| manifest_of(store, content, "dataset")).await;
        let manifest = manifest.map_err(|reason| wrong("digest", reason.detail))?;
        let parts: Vec<ContentDigest> = manifest.parts().map(|(digest, _)| digest).collect();
        for digest in parts {
            prove_sha256(state, caller, digest, REQUEST_WAIT).await?;
            if !may_read(state, caller, &digest).await? {
                return Err(absent(digest));
            }
            if self.store().is_named_by_manifest(&digest) {
                let refusal = wrong("digest", format!("{digest} is the stored name of a folder that a run saved"));
                return Err(refusal.hint("Use `from`, or the digest in `GET /v1/tasks/{id}/artifacts`."));
            }
        }
        Ok(())
    }

    /// The next version as `new` describes it. It has content only if that is a task's outputs.
    async fn next_version(
        &self,
        owner: &Owner<'_>,
        dataset: &DatasetRef,
        new: &NewDataset,
    ) -> Result<Version, ApiError> {
        if dataset.version.is_some() {
            return Err(ApiError::parameter(
                "dataset",
                "give only the name: a version never changes, and the next is added",
            ));
        }

        let mut version = Version::new(random_id(), None, owner.user);
        let latest = self.find(owner.project, dataset).await?.map_or_else(|| version.clone(), |(_, latest)| latest);
        version.files = new.files;
        version.copies = latest.inherited_copies();
        version.residency = new.residency.clone().unwrap_or(latest.residency);
        version.classifications = new.classifications.clone().unwrap_or(latest.classifications);

        if let Some((field, expected)) = version.restrictions().problem() {
            return Err(wrong(field, expected));
        }
        if new.copies.is_some_and(|copies| !(1..=COPIES_MAX).contains(&copies) || new.site_folder.is_some()) {
            return Err(wrong("copies", format!("expected 1 to {COPIES_MAX}, and none for a folder of the site")));
        }
        if new
            .up_to
            .as_ref()
            .is_some_and(|costs| costs.len() > LIST_MAX || costs.iter().any(|it| it.currency.len() > 8))
        {
            return Err(wrong("up_to", "expected the `costs` of a quote"));
        }

        appending::placement_of(new)?;
        if new.partial && new.from.is_none() {
            return Err(wrong("partial", "is only for the outputs of a task"));
        }

        if let Some(from) = &new.from {
            version = self.of_result(*owner, from, new.partial, version).await?;
        }
        version.copies = new.copies.unwrap_or(version.copies);

        self.check_home(owner.project, &dataset.name, &version)?;
        Ok(version)
    }

    /// Refuses a new version that this region, its home, may not store.
    fn check_home(&self, project: &str, name: &str, version: &Version) -> Result<(), ApiError> {
        self.tasks()?.check_origin_under(project, name, &[version.restrictions()])?;

        // What remains is a classification for which no region is cleared.
        let hint = "Change the restrictions, or upload in another region.";
        self.check_admits(name, version, self.me).map_err(|error| error.hint(hint))
    }

    /// The version that consists of a task's outputs. The restrictions of `stated` add to the task's.
    async fn of_result(
        &self,
        owner: Owner<'_>,
        from: &str,
        is_partial: bool,
        stated: Version,
    ) -> Result<Version, ApiError> {
        let source =
            from.strip_prefix("task:").ok_or_else(|| wrong("from", "expected task:TASK/OUTPUT or task:TASK"))?;
        let (task, output) = source.split_once('/').unwrap_or((source, ""));
        let folder = self.tasks()?.result_folder(owner, task, output, is_partial).await;
        let hint = "`causeway task artifacts TASK` lists the outputs of a task that has ended.";
        let mut version = Version::of_result(folder.map_err(|error| ApiError::from(error).hint(hint))?);

        let outside =
            || wrong("residency", format!("the task's outputs must stay in {}", version.residency.join(", ")));
        version.residency = cpi::residency::common_areas(&version.residency, &stated.residency).ok_or_else(outside)?;
        version.classifications.extend(stated.classifications);
        version.classifications.sort();
        version.classifications.dedup();
        version.created_by = stated.created_by;
        Ok(version)
    }

    /// Checks a folder of the site, and returns it with the pools that see it.
    fn site(&self, backends: &Backends, text: &str, mut pools: Vec<String>) -> Result<(String, Vec<String>), ApiError> {
        let folder = self.outside_data_dir("site_folder", text)?;
        check_pools(backends, "pools", &pools)?;
        let local = backends.pools_of("local");
        if pools.is_empty() {
            pools.clone_from(&local);
        }
        if pools.is_empty() || pools.len() > LIST_MAX {
            return Err(wrong("pools", format!("name 1 to {LIST_MAX} pools whose machines see the folder")));
        }
        if pools.iter().any(|pool| local.contains(pool)) && !folder.is_dir() {
            return Err(wrong("site_folder", "is not a folder on the node's machine"));
        }
        let is_closed = folder.metadata().is_ok_and(|meta| meta.mode() & 0o055 == 0);
        if is_closed && pools.iter().all(|pool| local.contains(pool)) {
            return Err(wrong(
                "site_folder",
                "only its owner may read it, and runs have other user ids; see `chmod -R o+rX`",
            ));
        }
        // Other machines may not have the same links.
        Ok((
            if pools.iter().all(|pool| local.contains(pool)) { folder.display().to_string() } else { text.into() },
            pools,
        ))
    }
}

/// Selects datasets.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    /// Lists all versions of this dataset, instead of the latest version of each.
    name: Option<String>,
    /// `false` leaves out the datasets of built environments.
    builds: Option<bool>,
    /// The page size.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// The previous page's `next_page_token`.
    page_token: Option<String>,
}

/// Lists a project's datasets by name, or the versions of one.
#[utoipa::path(get, path = "/v1/datasets", tag = "datasets", params(ListQuery),
    responses((status = 200, description = "A page", body = Page<DatasetView>)))]
async fn list(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<DatasetView>>, ApiError> {
    let (project, datasets) = (creator.owner(&state, Permission::View)?.project, datasets?.0);
    let page =
        PageRequest::new(query.limit, query.page_token.as_deref(), &format!("datasets\n{project}\n{:?}", query.name))?;
    datasets.settle().await?;
    let mut entries: Vec<Entry> = match &query.name {
        Some(name) => datasets.versions(project, &parse(name)?)?,
        None => VERSIONS.rows(datasets.records()).within(project).collect::<Result<_, _>>().map_err(failed)?,
    };
    if query.builds == Some(false) {
        entries.retain(|((_, (name, _)), _)| !node_tasks::table::is_built_dataset(name));
    }
    if query.name.is_none() {
        entries.reverse();
        entries.dedup_by(|one, other| one.0.1.0 == other.0.1.0);
        entries.reverse();
    }
    let is_latest = query.name.is_none();
    let key = |((_, (name, number)), _): &Entry| if is_latest { name.clone() } else { format!("{number:010}") };
    let Page { items, next_page_token, total } = page.cut(entries, key);
    let items = items.iter().map(|entry| datasets.view(entry)).collect::<Result<_, _>>()?;
    Ok(Json(Page { items, next_page_token, total }))
}

/// Returns a version of a dataset, with the regions that store or cache it.
#[utoipa::path(get, path = "/v1/datasets/{dataset}", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version")),
    responses((status = 200, description = "The version", body = DatasetView)))]
async fn get(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(dataset): Path<String>,
) -> Result<Json<DatasetView>, ApiError> {
    let (project, datasets) = (creator.owner(&state, Permission::View)?.project, datasets?.0);
    Ok(Json(datasets.full_view(&datasets.entry(project, &dataset).await?).await?))
}

/// Options of a new version.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct PutQuery {
    /// Only check the name, the restrictions and the quota, as before an upload. The content may be left out.
    #[serde(default)]
    dry_run: bool,
}

/// Adds the next version of a dataset, from an uploaded folder, a task's outputs or a folder of the site. If it equals
/// the latest version, that is returned instead. Its second copy is made in the background, and never fails the request.
#[utoipa::path(put, path = "/v1/datasets/{dataset}", tag = "datasets", request_body = NewDataset,
    params(("dataset" = String, Path, description = "The dataset's name, such as `corpus`"), PutQuery),
    responses(
        (status = 201, description = "Added", body = DatasetView),
        (status = 200, description = "The latest version, which is the same", body = DatasetView),
        (status = 204, description = "The dry run found nothing wrong")))]
async fn put(
    State(state): State<AppState>,
    datasets: Served,
    backends: Result<Service<Backends>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<PutQuery>,
    Json(new): Json<NewDataset>,
) -> Result<Response, ApiError> {
    let (owner, dataset) = (creator.owner(&state, Permission::Submit)?, parse(&name)?);
    let (project, datasets) = (owner.project, datasets?.0);
    let mut version = datasets.next_version(&owner, &dataset, &new).await?;

    let placement = appending::placement_of(&new)?;
    let states_residency = new.residency.is_some();
    let states_classifications = new.classifications.is_some();
    match (new.site_folder, new.digest, new.size_bytes) {
        (None, None, None) if new.from.is_some() && new.pools.is_empty() => {}
        _ if new.from.is_some() => return Err(wrong("from", "cannot be combined with other content or `pools`")),
        (Some(folder), None, None) => {
            creator.caller.require(Permission::Adapters, None)?;
            let (folder, pools) = datasets.site(&backends?.0, &folder, new.pools)?;
            (version.site_folder, version.pools) = (Some(folder), pools);
        }
        _ if !new.pools.is_empty() => return Err(wrong("pools", "is only for a `site_folder`")),
        (None, None, _) if query.dry_run => datasets.store().project_bytes().check(project)?,
        (None, Some(digest), Some(size_bytes)) => {
            let digest = digest.parse().map_err(|error: cpi::ids::ParseIdError| wrong("digest", error.to_string()))?;
            datasets.store().project_bytes().check(project)?;
            datasets.uploaded(&state, &creator.caller, Content { digest, size_bytes }).await?;
            version.content = Some(Content { digest, size_bytes });

            // The same bytes may be here under restrictions. What the request states in their place lifts them.
            let inherited = datasets.inherited_by(Content { digest, size_bytes }).await?;
            let mut kept = inherited.clone();
            kept.residency.retain(|_| !states_residency);
            kept.classifications.retain(|_| !states_classifications);
            if !version.restrictions().implies(&kept) {
                let both = version.restrictions().and(&kept);
                version.restrict_to(both.map_err(|conflict| wrong("residency", conflict.to_string()))?);
                datasets.check_home(project, &dataset.name, &version)?;
            }
            if !version.restrictions().implies(&inherited) {
                authorize_lifting(&state, &creator.caller, project, &inherited, &version.restrictions())?;
            }
        }
        _ => return Err(wrong("digest", "give `digest` and `size_bytes`, or else `site_folder`")),
    }
    if query.dry_run {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }

    let source = version.task.zip(new.from.as_deref());
    let terms = CopyTerms { is_ordered: new.copies.is_some(), up_to: new.up_to.clone() };
    let Added { entry, is_new, obstacle } = match placement {
        Some(placement) => datasets.add_in_place(&owner, &dataset, version, &placement, &terms).await?,
        None => {
            let obstacle = datasets.limit_copies(&owner, &dataset, &mut version, &terms).await;
            let (entry, is_new) = datasets.add(project, &dataset, version).await?;
            Added { entry, is_new, obstacle }
        }
    };

    if let Some((task, from)) = source {
        let output = from.split_once('/').map_or("", |(_, output)| output);
        if let Err(error) = datasets.tasks()?.note_promoted(task, output).await {
            tracing::warn!(task_id = %task, %error, "failed to record that outputs became a dataset");
        }
    }
    if let Some(copies) = new.copies.filter(|_| !is_new) {
        datasets.set_copies(&entry, copies, new.up_to).await?;
    }

    // The repair loop may not have seen the version yet.
    let mut view = datasets.view(&entry)?;
    if is_new && view.one_copy.is_some() && obstacle.is_some() {
        view.one_copy = obstacle;
    }
    Ok((if is_new { StatusCode::CREATED } else { StatusCode::OK }, Json(view)).into_response())
}

/// Returns what binds a version, and all that is made from it.
#[utoipa::path(get, path = "/v1/datasets/{dataset}/restrictions", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version")),
    responses((status = 200, description = "The restrictions", body = Restrictions)))]
async fn restrictions(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(dataset): Path<String>,
) -> Result<Json<Restrictions>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    let (_, version) = datasets?.0.entry(project, &dataset).await?;
    Ok(Json(version.restrictions()))
}

/// Lifts restrictions from a version. It needs the role `declassifier` or `admin`.
#[utoipa::path(post, path = "/v1/datasets/{dataset}/declassify", tag = "datasets", request_body = Declassification,
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version")),
    responses((status = 200, description = "The restrictions that remain", body = Restrictions)))]
async fn declassify(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(dataset): Path<String>,
    Json(request): Json<Declassification>,
) -> Result<Json<Restrictions>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    let datasets = datasets?.0;
    let (key, version) = datasets.entry(project, &dataset).await?;

    if version.loan.is_some() {
        return Err(ApiError::new(Code::Refused, format!("{} belongs to another region's project", reference(&key))));
    }

    let before = version.restrictions();
    let after = remaining(&before, request)?;
    node_http::audited::note("dataset", reference(&key));
    authorize_lifting(&state, &creator.caller, project, &before, &after)?;

    if !datasets.update(&key, |version, _| version.restrict_to(after.clone())).await? {
        return Err(missing(project, &parse(&dataset)?));
    }
    Ok(Json(after))
}

/// Options of a deletion.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DeleteQuery {
    /// Delete it even if an open task reads it. A run that has started keeps its files.
    #[serde(default)]
    force: bool,
    /// End the dependants that can neither move nor wait. Repeat the request while it fails with `busy`.
    #[serde(default)]
    cascade: bool,
    /// Remove the chunks from the storage engines at once. Otherwise they stay for some days, for backups.
    #[serde(default)]
    purge: bool,
}

/// Options of the deletion of a copy.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct DeleteCopyQuery {
    /// Remove the chunks from the storage engines at once. Otherwise they stay for some days, for backups.
    #[serde(default)]
    purge: bool,
}

/// The response to a deletion in `members`.
async fn deletion_response(
    datasets: &Datasets,
    members: BTreeSet<MemberId>,
    is_purge: bool,
) -> Result<Response, ApiError> {
    if !is_purge {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }

    node_http::audited::note("purge", true);
    let view = datasets.tasks()?.purge_view(members).await;
    Ok(Json(view).into_response())
}

/// Deletes a dataset or one version, with its copies in all regions.
#[utoipa::path(delete, path = "/v1/datasets/{dataset}", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for all versions"), DeleteQuery),
    responses(
        (status = 200, description = "Done, with `purge`", body = PurgeView),
        (status = 204, description = "Done")))]
async fn delete(
    removal: Removal,
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(text): Path<String>,
    Query(query): Query<DeleteQuery>,
) -> Result<Response, ApiError> {
    let (project, dataset) = (creator.owner(&state, Permission::Cancel)?.project, parse(&text)?);
    if text.ends_with("@latest") {
        return Err(ApiError::parameter(
            "dataset",
            "give the version's number, or only the name to delete all versions",
        ));
    }

    removal.prepare(Kind::Dataset.in_project(project, &dataset), Mode::new(query.cascade, query.force)).await?;
    let datasets = datasets?.0;
    let deleted = datasets.delete_with(project, &dataset, query.purge).await?;
    if deleted.is_empty() {
        return Err(missing(project, &dataset));
    }

    let members = deleted.iter().flat_map(|(_, version)| version.regions()).collect();
    deletion_response(&datasets, members, query.purge).await
}

/// Options of a fetch.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct FetchQuery {
    /// A file or folder of the version. Once it can be downloaded, `archives_of_path` names the archives that it needs.
    path: Option<String>,
}

/// Makes a version's manifest and parts downloadable from `/v1/artifacts`. If only other regions store it, it is copied
/// here first.
#[utoipa::path(post, path = "/v1/datasets/{dataset}/fetch", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version"), FetchQuery),
    responses(
        (status = 200, description = "It can be downloaded", body = DatasetView),
        (status = 202, description = "It is being copied here, as `copying` shows", body = DatasetView)))]
async fn fetch(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(dataset): Path<String>,
    Query(query): Query<FetchQuery>,
) -> Result<(StatusCode, Json<DatasetView>), ApiError> {
    let (project, datasets) = (creator.owner(&state, Permission::Outputs)?.project, datasets?.0);
    let entry = datasets.entry(project, &dataset).await?;
    datasets.confirm_read(&entry, creator.caller.user(), 0).await?;

    if entry.1.stored_in.contains(&datasets.me) && datasets.verify(datasets.me, entry.1.id).await? {
        let mut view = datasets.view(&entry)?;
        view.copying.clear();

        if let Some(path) = &query.path {
            let tree = datasets.tree_of(&entry).await?;
            tree.get(path)
                .ok_or_else(|| ApiError::not_found(format!("file or folder {path:?} in {}", view.reference)))?;
            view.archives_of_path = Some(tree.archives_of(path));
        }
        return Ok((StatusCode::OK, Json(view)));
    }
    datasets.check_copies_in(datasets.me);
    datasets.place_order(&entry, datasets.me, None, Some(creator.caller.user())).await?;
    let (mut view, here) = (datasets.view(&entry)?, datasets.region(datasets.me));
    view.copying.retain(|copy| copy.region == here);
    Ok((StatusCode::ACCEPTED, Json(view)))
}

/// Stores a copy of a version in a region, until it is deleted. The version's `copying` shows the progress.
#[utoipa::path(put, path = "/v1/datasets/{dataset}/copies/{region}", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version"),
        ("region" = String, Path, description = "The region's name, such as `dalian`"), QuoteQuery),
    responses((status = 202, description = "Ordered", body = DatasetView)))]
async fn copy(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path((dataset, region)): Path<(String, String)>,
    Query(query): Query<QuoteQuery>,
) -> Result<(StatusCode, Json<DatasetView>), ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let datasets = datasets?.0;
    let (entry, member) = (datasets.entry(owner.project, &dataset).await?, datasets.member(&region)?);
    if !datasets.parts.members.load().contains_key(&member) {
        return Err(ApiError::not_found(format!("region {region:?}")));
    }
    if let Some(terms) = query.terms(copy_action(&owner, &dataset, &region))? {
        terms.check_ceiling(&estimate_copy(&datasets, &owner, &entry, member).await?)?;
    }

    datasets.place_order(&entry, member, None, Some(creator.caller.user())).await?;
    Ok((StatusCode::ACCEPTED, Json(datasets.view(&entry)?)))
}

fn copy_action(owner: &Owner<'_>, dataset: &str, region: &str) -> QuotedAction {
    QuotedAction::new(owner, "copy-dataset", &(dataset, region))
}

async fn estimate_copy(
    datasets: &Arc<Datasets>,
    owner: &Owner<'_>,
    entry: &Entry,
    member: MemberId,
) -> Result<EstimateView, ApiError> {
    datasets.check_admits(&reference(&entry.0), &entry.1, member)?;
    if member != datasets.me {
        datasets.policy(owner.project)?.check_storage(member)?;
    }

    let spend = datasets.price_copy(entry, member, Some(owner.user)).await?;
    Ok(datasets.parts.negotiation.estimate(&spend).await)
}

/// Where a copy would be stored.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DatasetCopyTarget {
    /// The region's name, such as `dalian`.
    region: String,
}

/// Quotes a copy of a version in a region: its transfer, and its rent for each day.
#[utoipa::path(post, path = "/v1/datasets/{dataset}/copy:quote", tag = "quotes", request_body = DatasetCopyTarget,
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_copy(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(dataset): Path<String>,
    Json(DatasetCopyTarget { region }): Json<DatasetCopyTarget>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let datasets = datasets?.0;
    let entry = datasets.entry(owner.project, &dataset).await?;

    let estimate = estimate_copy(&datasets, &owner, &entry, datasets.member(&region)?).await?;
    Ok(Json(QuoteView::new(copy_action(&owner, &dataset, &region), estimate, None, Vec::new())))
}

/// The target of a copy.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct EstimateQuery {
    /// The region that would store it. Default: this one, as for a download.
    region: Option<String>,
}

/// Returns what a copy or a download of a version costs, and whether the project's limits and rule for approvals allow it.
#[utoipa::path(get, path = "/v1/datasets/{dataset}/estimate", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version"), EstimateQuery),
    responses((status = 200, description = "The estimate", body = EstimateView)))]
async fn estimate(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<EstimateQuery>,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::View)?;
    let datasets = datasets?.0;
    let entry = datasets.entry(owner.project, &name).await?;

    let member = query.region.map_or(Ok(datasets.me), |region| datasets.member(&region))?;
    estimate_copy(&datasets, &owner, &entry, member).await.map(Json)
}

/// Deletes a version's copy in one region, or stops making it. The last copy cannot be deleted.
#[utoipa::path(delete, path = "/v1/datasets/{dataset}/copies/{region}", tag = "datasets",
    params(("dataset" = String, Path, description = "`NAME@VERSION`, or `NAME` for the latest version"),
        ("region" = String, Path, description = "The region's name, such as `dalian`"), DeleteCopyQuery),
    responses(
        (status = 200, description = "Done, with `purge`", body = PurgeView),
        (status = 204, description = "Done")))]
async fn delete_copy(
    State(state): State<AppState>,
    datasets: Served,
    creator: Creator,
    Path((dataset, region)): Path<(String, String)>,
    Query(query): Query<DeleteCopyQuery>,
) -> Result<Response, ApiError> {
    let (project, datasets) = (creator.owner(&state, Permission::Cancel)?.project, datasets?.0);
    let (entry, member) = (datasets.entry(project, &dataset).await?, datasets.member(&region)?);
    if !entry.1.regions().contains(&member) && !entry.1.readers.contains(&member) {
        return Err(ApiError::not_found(format!("copy of {} in {region}", reference(&entry.0))));
    }
    datasets.remove_copy_with(&entry, member, query.purge).await?;
    deletion_response(&datasets, BTreeSet::from([member]), query.purge).await
}
