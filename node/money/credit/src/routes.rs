//! `/v1/credit`. A partner's staff see only what concerns their partner.

use crate::Credit;
use crate::peers::Request;
use axum::http::StatusCode;
use node_api::credit::{
    AppealDecision, AppealQuery, AppealView, CreditEntry, CreditFormula, CreditHistoryQuery, CreditScore, NewAppeal,
    NewProbe, ProbeQuery, ProbeView,
};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_api::quotes::QuoteView;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_tasks::routes::QuoteQuery;
use node_telemetry::spawn::spawn_task;
use utoipa_axum::router::OpenApiRouter;

/// The service in a route with a body, so that a malformed body is reported before a missing service.
type Late = Result<Service<Credit>, ApiError>;
type Answer<T> = Result<Json<T>, ApiError>;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        formula => Region(Catalog),
        scores => Region(Catalog),
        score => Region(Catalog),
        history => Region(Catalog),
        score_at => Region(Inspect),
        history_at => Region(Inspect),
        appeals => Region(Catalog),
        file_appeal => Region(Supply),
        appeal => Region(Catalog),
        decide_appeal => Region(Partners),
        probes => Region(Catalog),
        start_probe => Region(Partners),
        quote_probe => Region(Partners),
        probe => Region(Catalog),
    ]
}

/// Cuts a page out of items that began at an RFC 3339 instant, newest first.
fn newest_first<T>(page: &PageRequest, mut all: Vec<T>, start_and_id: impl Fn(&T) -> (&str, &str)) -> Page<T> {
    let key = |item: &T| {
        let (start, id) = start_and_id(item);
        let ms = start.parse().map_or(0, |at| crate::from_jiff(at).0);
        format!("{:020}{id}", u64::MAX - ms)
    };
    all.sort_by_cached_key(key);
    page.cut(all, key)
}

/// Returns the formula and its parameters.
#[utoipa::path(get, path = "/v1/credit/formula", tag = "credit",
    responses((status = 200, description = "The formula", body = CreditFormula)))]
async fn formula(Service(credit): Service<Credit>) -> Answer<CreditFormula> {
    Ok(Json(Credit::formula(credit.minimum().await?)))
}

/// Lists this region's scores of the other members and of its partners. Partners' scores need `inspect` or `partners`.
#[utoipa::path(get, path = "/v1/credit/scores", tag = "credit", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<CreditScore>)))]
async fn scores(
    Service(credit): Service<Credit>,
    caller: Caller,
    Query(query): Query<PageQuery>,
) -> Answer<Page<CreditScore>> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "credit scores")?;
    Ok(Json(page.cut(credit.scores(&caller, credit.minimum().await?), |score| score.subject.clone())))
}

/// Returns a score with its parts. For this region itself, it shows how the other members rate it.
#[utoipa::path(get, path = "/v1/credit/scores/{scored}", tag = "credit",
    params(("scored" = String, Path, description = "A region, a member id, or `partner:NAME`")),
    responses((status = 200, description = "The score", body = CreditScore)))]
async fn score(Service(credit): Service<Credit>, caller: Caller, Path(scored): Path<String>) -> Answer<CreditScore> {
    Ok(Json(credit.score(&credit.subject(&caller, &scored)?, credit.minimum().await?)))
}

/// Lists the changes of a score, newest first. It needs `inspect` or `partners`, except for a partner's own staff.
#[utoipa::path(get, path = "/v1/credit/scores/{scored}/history", tag = "credit",
    params(("scored" = String, Path, description = "A region, a member id, or `partner:NAME`"), CreditHistoryQuery),
    responses((status = 200, description = "A page", body = Page<CreditEntry>)))]
async fn history(
    Service(credit): Service<Credit>,
    caller: Caller,
    Path(scored): Path<String>,
    Query(query): Query<CreditHistoryQuery>,
) -> Answer<Page<CreditEntry>> {
    let subject = credit.subject(&caller, &scored)?;
    if !credit.may_inspect(&caller, &subject) {
        caller.require(node_api::access::Permission::Inspect, None)?;
    }
    credit.history(subject, query, Credit::may_inspect_all(&caller)).await.map(Json)
}

/// Asks another member how it scores this region.
#[utoipa::path(get, path = "/v1/credit/holders/{member}/score", tag = "credit",
    params(("member" = String, Path, description = "The other region's name or member id")),
    responses((status = 200, description = "The score", body = CreditScore)))]
async fn score_at(Service(credit): Service<Credit>, Path(member): Path<String>) -> Answer<CreditScore> {
    credit.ask(credit.other_member(&member)?, &Request::Score).await.map(Json)
}

/// Asks another member for its entries about this region, newest first and at most 100 at once.
#[utoipa::path(get, path = "/v1/credit/holders/{member}/history", tag = "credit",
    params(("member" = String, Path, description = "The other region's name or member id"), CreditHistoryQuery),
    responses((status = 200, description = "A page", body = Page<CreditEntry>)))]
async fn history_at(
    Service(credit): Service<Credit>,
    Path(member): Path<String>,
    Query(query): Query<CreditHistoryQuery>,
) -> Answer<Page<CreditEntry>> {
    PageRequest::new(query.limit, None, "")?;
    credit.ask(credit.other_member(&member)?, &Request::History(query)).await.map(Json)
}

/// Lists the appeals that this region has received or filed, newest first.
#[utoipa::path(get, path = "/v1/credit/appeals", tag = "credit", params(AppealQuery),
    responses((status = 200, description = "A page", body = Page<AppealView>)))]
async fn appeals(
    Service(credit): Service<Credit>,
    caller: Caller,
    Query(query): Query<AppealQuery>,
) -> Answer<Page<AppealView>> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("appeals {:?}", query.state))?;
    let mut all = credit.appeals(&caller);
    all.retain(|view| query.state.is_none_or(|state| state == view.state));
    Ok(Json(newest_first(&page, all, |view| (&view.filed_at, &view.id))))
}

/// Appeals against an entry. It needs `partners`, except for a partner's own staff. A second appeal gets 409.
#[utoipa::path(post, path = "/v1/credit/appeals", tag = "credit", request_body = NewAppeal,
    responses((status = 201, description = "The appeal", body = AppealView)))]
async fn file_appeal(
    credit: Late,
    caller: Caller,
    Json(request): Json<NewAppeal>,
) -> Result<(StatusCode, Json<AppealView>), ApiError> {
    Ok((StatusCode::CREATED, Json(credit?.0.file_appeal(&caller, request).await?)))
}

/// Returns an appeal.
#[utoipa::path(get, path = "/v1/credit/appeals/{appeal}", tag = "credit",
    params(("appeal" = String, Path, description = "The appeal's id")),
    responses((status = 200, description = "The appeal", body = AppealView)))]
async fn appeal(Service(credit): Service<Credit>, caller: Caller, Path(appeal): Path<String>) -> Answer<AppealView> {
    let found = credit.appeals(&caller).into_iter().find(|view| view.id == appeal);
    found.map(Json).ok_or_else(|| ApiError::not_found(format!("appeal {appeal:?}")))
}

/// Upholds or rejects an appeal against an entry that this region holds. A second decision gets 409.
#[utoipa::path(post, path = "/v1/credit/appeals/{appeal}/decision", tag = "credit", request_body = AppealDecision,
    params(("appeal" = String, Path, description = "The appeal's id")),
    responses((status = 200, description = "The appeal", body = AppealView)))]
async fn decide_appeal(
    credit: Late,
    caller: Caller,
    Path(appeal): Path<String>,
    Json(decision): Json<AppealDecision>,
) -> Answer<AppealView> {
    credit?.0.decide_appeal(&caller, appeal, decision).await.map(Json)
}

/// Lists this region's probes, newest first.
#[utoipa::path(get, path = "/v1/credit/probes", tag = "credit", params(ProbeQuery),
    responses((status = 200, description = "A page", body = Page<ProbeView>)))]
async fn probes(
    Service(credit): Service<Credit>,
    caller: Caller,
    Query(query): Query<ProbeQuery>,
) -> Answer<Page<ProbeView>> {
    let list = format!("probes {:?} {:?}", query.subject, query.state);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    let subject = query.subject.map(|name| credit.subject(&caller, &name)).transpose()?.map(|it| credit.name(&it));
    let mut all = credit.probes(&caller);
    all.retain(|view| {
        query.state.is_none_or(|it| it == view.state) && subject.as_ref().is_none_or(|it| *it == view.subject)
    });
    Ok(Json(newest_first(&page, all, |view| (&view.started_at, &view.id))))
}

/// Starts a probe that leases all that is free on one server. While it runs, another probe of its class gets 409.
#[utoipa::path(post, path = "/v1/credit/probes", tag = "credit", request_body = NewProbe, params(QuoteQuery),
    responses((status = 201, description = "The probe", body = ProbeView)))]
async fn start_probe(
    credit: Late,
    caller: Caller,
    Query(query): Query<QuoteQuery>,
    Json(request): Json<NewProbe>,
) -> Result<(StatusCode, Json<ProbeView>), ApiError> {
    let credit = credit?.0;
    let quote = query.terms(credit.probe_action(&caller, &request))?;

    // Spawn, so that a disconnecting caller cannot leave a task without its probe.
    let started = spawn_task(async move { credit.probe_now(&caller, &request, quote).await }).await;
    Ok((StatusCode::CREATED, Json(started.map_err(crate::internal)??)))
}

/// Quotes a probe at its longest time limit.
#[utoipa::path(post, path = "/v1/credit/probes:quote", tag = "quotes", request_body = NewProbe,
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_probe(credit: Late, caller: Caller, Json(request): Json<NewProbe>) -> Answer<QuoteView> {
    Ok(Json(credit?.0.quote_probe(&caller, &request).await?))
}

/// Returns a probe.
#[utoipa::path(get, path = "/v1/credit/probes/{probe}", tag = "credit",
    params(("probe" = String, Path, description = "The probe's id")),
    responses((status = 200, description = "The probe", body = ProbeView)))]
async fn probe(Service(credit): Service<Credit>, caller: Caller, Path(probe): Path<String>) -> Answer<ProbeView> {
    let found = credit.probes(&caller).into_iter().find(|view| view.id == probe);
    found.map(Json).ok_or_else(|| ApiError::not_found(format!("probe {probe:?}")))
}
