//! `/v1/prepaid` and `/v1/vouchers`: balances, credit limits and vouchers.

use super::Key;
use super::views::Shown;
use crate::budgets::Budgets;
use crate::rows::detached;
use crate::service::internal;
use consensus_billing::prepaid::Holder;
use node_api::access::Permission::Cost;
use node_api::billing::prepaid::{CreditLimit, NewVoucher, PrepaidView, TopUp, VoucherTotal, VoucherView};
use node_api::page::{Page, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => AnyProject(Cost),
        limit => Region(Settle),
        top_up => Region(Settle),
        vouchers => AnyProject(Cost),
        voucher_totals => AnyProject(Cost),
        grant => Region(Settle),
        revoke => Region(Settle),
    ]
}

/// Filters and paging for the lists of accounts and vouchers.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct PrepaidQuery {
    /// Only those of this project.
    project: Option<String>,
    /// Only those of this region, and this region's at it.
    partner: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
}

impl Budgets {
    /// A project's account needs `cost` in it, and a region's `cost` for the whole region.
    async fn select(
        &self,
        caller: &Caller,
        query: &PrepaidQuery,
        list: &str,
    ) -> Result<(PageRequest, Vec<Shown>), ApiError> {
        let list = format!("{list} {:?} {:?}", query.project, query.partner);
        let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
        if let Some(project) = &query.project {
            caller.require(Cost, Some(project))?;
        }
        let partner = query.partner.as_deref().map(|name| self.accounts.member(name)).transpose()?;
        let shown = self.shown(|seller, account| match &account.holder {
            Holder::Project(project) => {
                caller.may(Cost, project) && partner.is_none() && query.project.as_ref().is_none_or(|it| it == project)
            }
            Holder::Region(buyer) => {
                let is_named = partner.is_none_or(|it| [seller, *buyer].contains(&it));
                caller.rights().region.has(Cost) && query.project.is_none() && is_named
            }
        });
        Ok((page, shown.await))
    }

    async fn account_view(&self, key: Key) -> Result<PrepaidView, ApiError> {
        let me = self.accounts.me;
        let mut found = self.shown(|seller, it| seller == me && it.holder == key.0 && it.currency == key.1).await;
        found.pop().map(|(view, _)| view).ok_or_else(|| internal("the account was not checked"))
    }

    async fn voucher_view(&self, id: &str) -> Result<VoucherView, ApiError> {
        let me = self.accounts.me;
        let mut all = self.shown(|seller, _| seller == me).await.into_iter().flat_map(|(_, vouchers)| vouchers);
        all.find(|voucher| voucher.id.eq_ignore_ascii_case(id)).ok_or_else(|| internal("the account was not checked"))
    }
}

/// Lists the prepaid accounts that this region keeps for buyers and projects, and its own at its sellers.
#[utoipa::path(get, path = "/v1/prepaid", tag = "prepaid", params(PrepaidQuery),
    responses((status = 200, description = "A page", body = Page<PrepaidView>)))]
async fn list(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Query(query): Query<PrepaidQuery>,
) -> Result<Json<Page<PrepaidView>>, ApiError> {
    let (page, shown) = budgets.select(&caller, &query, "prepaid").await?;
    let order = |it: &PrepaidView| format!("{} {} {} {}", it.seller, it.kind, it.holder, it.currency);
    let mut views: Vec<PrepaidView> = shown.into_iter().map(|(view, _)| view).collect();
    views.sort_by_cached_key(order);
    Ok(Json(page.cut(views, order)))
}

/// Sets or removes the credit limit of a buyer region or a project. If it is exceeded, its runs are stopped.
#[utoipa::path(post, path = "/v1/prepaid:limit", tag = "prepaid", request_body = CreditLimit,
    responses((status = 200, description = "The account", body = PrepaidView)))]
async fn limit(
    budgets: Result<Service<Budgets>, ApiError>,
    Json(request): Json<CreditLimit>,
) -> Result<Json<PrepaidView>, ApiError> {
    let budgets = budgets?.0;
    detached(async move { budgets.account_view(budgets.set_limit(request).await?).await }).await.map(Json)
}

/// Records money that a buyer region or a project has paid in.
#[utoipa::path(post, path = "/v1/prepaid:top-up", tag = "prepaid", request_body = TopUp,
    responses((status = 200, description = "The account", body = PrepaidView)))]
async fn top_up(
    budgets: Result<Service<Budgets>, ApiError>,
    Json(request): Json<TopUp>,
) -> Result<Json<PrepaidView>, ApiError> {
    let budgets = budgets?.0;
    detached(async move { budgets.account_view(budgets.top_up(request).await?).await }).await.map(Json)
}

/// Lists the vouchers that this region has granted or holds, with their use, by issuer.
#[utoipa::path(get, path = "/v1/vouchers", tag = "prepaid", params(PrepaidQuery),
    responses((status = 200, description = "A page", body = Page<VoucherView>)))]
async fn vouchers(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Query(query): Query<PrepaidQuery>,
) -> Result<Json<Page<VoucherView>>, ApiError> {
    let (page, shown) = budgets.select(&caller, &query, "vouchers").await?;
    let order = |it: &VoucherView| format!("{}\0{}\0{}", it.issuer, it.id, it.seller);
    let mut views: Vec<VoucherView> = shown.into_iter().flat_map(|(_, vouchers)| vouchers).collect();
    views.sort_by_cached_key(order);
    Ok(Json(page.cut(views, order)))
}

/// Lists the totals of the vouchers that this region has granted or holds, by issuer, seller and currency.
#[utoipa::path(get, path = "/v1/vouchers:totals", tag = "prepaid", params(PrepaidQuery),
    responses((status = 200, description = "A page", body = Page<VoucherTotal>)))]
async fn voucher_totals(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Query(query): Query<PrepaidQuery>,
) -> Result<Json<Page<VoucherTotal>>, ApiError> {
    let (page, shown) = budgets.select(&caller, &query, "voucher totals").await?;
    let totals = VoucherTotal::of(shown.iter().flat_map(|(_, vouchers)| vouchers));
    Ok(Json(page.cut(totals, |it| format!("{}\0{}\0{}", it.issuer, it.seller, it.currency))))
}

/// Grants a voucher to a buyer region or a project. Repeating it changes nothing.
#[utoipa::path(post, path = "/v1/vouchers", tag = "prepaid", request_body = NewVoucher,
    responses((status = 200, description = "The voucher", body = VoucherView)))]
async fn grant(
    budgets: Result<Service<Budgets>, ApiError>,
    Json(request): Json<NewVoucher>,
) -> Result<Json<VoucherView>, ApiError> {
    let budgets = budgets?.0;
    detached(async move { budgets.voucher_view(&budgets.grant(request).await?).await }).await.map(Json)
}

/// Ends a voucher now. What it has covered stays covered.
#[utoipa::path(post, path = "/v1/vouchers/{voucher}/revoke", tag = "prepaid",
    params(("voucher" = String, Path, description = "The voucher's number.")),
    responses((status = 200, description = "The voucher", body = VoucherView)))]
async fn revoke(Service(budgets): Service<Budgets>, Path(id): Path<String>) -> Result<Json<VoucherView>, ApiError> {
    let revoked = async move {
        budgets.revoke(&id).await?;
        budgets.voucher_view(&id).await
    };
    detached(revoked).await.map(Json)
}
