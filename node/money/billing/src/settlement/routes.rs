//! HTTP routes of statements, invoices, charges, payments and netting.

use super::detail::DetailedInvoice;
use super::statements::list_order;
use super::{Selection, Settlements, html};
use crate::inbox::Decision;
use crate::service::internal;
use axum::http::{StatusCode, header};
use axum::response::{Html, IntoResponse};
use consensus_base::time::Timestamp;
use consensus_billing::period::{Period, PeriodError};
use node_api::access::Permission::Cost;
use node_api::billing::ReceiptSide;
use node_api::billing::invoice::{ChargeView, InvoiceLanguage, InvoiceState, InvoiceView};
use node_api::billing::payment::{
    BalanceTotal, NettingProposal, NewPayment, PartnerBalance, PaymentClaim, PaymentStatus, PaymentView,
};
use node_api::billing::statement::{ClosePeriod, StatementApproval, StatementId, StatementState, StatementView};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_storage::gate::{self, Action};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        statements => Region(Cost),
        statement => Region(Cost),
        close => Region(Settle),
        approve => Region(Settle),
        invoices => Region(Cost),
        invoice => Region(Cost),
        invoice_html => Region(Cost),
        charges => AnyProject(Cost),
        balances => Region(Cost),
        balance_totals => Region(Cost),
        payments => Region(Cost),
        record_payment => Region(Settle),
        confirm_payment => Region(Settle),
        reject_payment => Region(Settle),
        netting => Region(Settle),
    ]
}

/// Declares the parameters of a list that can be limited to one partner.
macro_rules! list_query {
    ($name:ident { $($fields:tt)* }) => {
        #[derive(Debug, Deserialize, IntoParams)]
        #[into_params(parameter_in = Query)]
        #[serde(deny_unknown_fields)]
        struct $name {
            $($fields)*
            /// Only business with this region, by its name or member id.
            partner: Option<String>,
            /// Items in the page, 1 to 1000. Default 50.
            #[param(minimum = 1, maximum = 1000, default = 50)]
            limit: Option<usize>,
            /// `next_page_token` of the previous page.
            page_token: Option<String>,
        }
    };
}

list_query!(StatementQuery {
    /// Only this month, such as `2026-01`.
    period: Option<String>,
    /// Only what this region bought, or provided.
    #[param(inline)]
    side: Option<ReceiptSide>,
    /// Only statements in this state.
    #[param(inline)]
    state: Option<StatementState>,
});

list_query!(InvoiceQuery {
    /// Only this month, such as `2026-01`.
    period: Option<String>,
    /// Only what this region bought, or provided.
    #[param(inline)]
    side: Option<ReceiptSide>,
    /// Only invoices in this state.
    #[param(inline)]
    state: Option<InvoiceState>,
});

list_query!(ChargeQuery {
    /// The month, such as `2026-01`. Default: the current one.
    period: Option<String>,
    /// What this region bought, which is the default, or provided.
    #[param(inline)]
    side: Option<ReceiptSide>,
    /// Only the runs that this project pays for.
    project: Option<String>,
});

list_query!(PaymentQuery {
    /// Only payments in this state.
    #[param(inline)]
    state: Option<PaymentStatus>,
});

/// How to print an invoice.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct HtmlQuery {
    /// The language. Default: both.
    #[param(inline)]
    lang: Option<InvoiceLanguage>,
}

/// The service for a route with a body, so that a malformed body is reported before a missing service.
type AfterBody = Result<Service<Settlements>, ApiError>;

fn selection(
    service: &Settlements,
    period: Option<&str>,
    side: Option<ReceiptSide>,
    partner: Option<&str>,
) -> Result<Selection, ApiError> {
    let period = period.map(str::parse::<Period>).transpose();
    let period = period.map_err(|error| ApiError::parameter("period", error.to_string()))?;
    Ok(Selection { period, side, partner: partner.map(|name| service.member(name)).transpose()? })
}

fn statement_id(text: &str) -> Result<StatementId, ApiError> {
    match StatementId::parse(text) {
        Some((id, None)) => Ok(id),
        _ => Err(ApiError::parameter("statement", "expected provider, buyer and month, as in m2-m1-202601")),
    }
}

async fn find_invoice(service: &Settlements, number: &str) -> Result<DetailedInvoice, ApiError> {
    let Some((id, Some(currency))) = StatementId::parse(number) else {
        let message = "expected provider, buyer, month and currency, as in m2-m1-202601-CNY";
        return Err(ApiError::parameter("invoice", message));
    };
    service.detailed_invoice(id, currency.to_owned()).await
}

/// Lists each month with each partner, the latest first. It includes the months that are still open.
#[utoipa::path(get, path = "/v1/statements", tag = "settlement", params(StatementQuery),
    responses((status = 200, description = "A page", body = Page<StatementView>)))]
async fn statements(
    Service(service): Service<Settlements>,
    Query(query): Query<StatementQuery>,
) -> Result<Json<Page<StatementView>>, ApiError> {
    let selection = selection(&service, query.period.as_deref(), query.side, query.partner.as_deref())?;
    let list = format!("statements {selection:?} {:?}", query.state);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    let mut all = service.query(move |service| service.statements(&selection)).await?;
    all.retain(|view| query.state.is_none_or(|state| state == view.state));
    Ok(Json(page.cut(all, |view| list_order(&view.period, &view.id))))
}

/// Returns a statement with its lines and signatures.
#[utoipa::path(get, path = "/v1/statements/{statement}", tag = "settlement",
    params(("statement" = String, Path, description = "The statement's id")),
    responses((status = 200, description = "The statement", body = StatementView)))]
async fn statement(
    Service(service): Service<Settlements>,
    Path(statement): Path<String>,
) -> Result<Json<StatementView>, ApiError> {
    let id = statement_id(&statement)?;
    service.query(move |service| service.statement(id)).await.map(Json)
}

/// As the provider, closes a month without waiting for its grace period. If it is the current month, later usage is
/// charged in the next.
#[utoipa::path(post, path = "/v1/statements:close", tag = "settlement", request_body = ClosePeriod,
    responses((status = 204, description = "The statements will be sent within seconds")))]
async fn close(service: AfterBody, Json(request): Json<ClosePeriod>) -> Result<StatusCode, ApiError> {
    let invalid = |error: PeriodError| ApiError::field(FieldError::new("period", error.to_string()));
    let decision = Decision::Close(request.period.parse().map_err(invalid)?);
    let accounts = service?.0.accounts;
    gate::check(Action::CloseMonth)?;

    accounts.decide(decision).await.map(|()| StatusCode::NO_CONTENT)
}

/// As the buyer, countersigns a disputed statement.
#[utoipa::path(post, path = "/v1/statements/{statement}/approve", tag = "settlement", request_body = StatementApproval,
    params(("statement" = String, Path, description = "The statement's id")),
    responses((status = 204, description = "The statement is countersigned")))]
async fn approve(
    service: AfterBody,
    Path(statement): Path<String>,
    Json(request): Json<StatementApproval>,
) -> Result<StatusCode, ApiError> {
    let issued_ms =
        request.issued_at.parse::<jiff::Timestamp>().ok().and_then(|at| at.as_millisecond().try_into().ok());
    let invalid = || ApiError::field(FieldError::new("issued_at", "expected the statement's `issued_at`, in RFC 3339"));
    let (issued_at, id) = (Timestamp(issued_ms.ok_or_else(invalid)?), statement_id(&statement)?);
    let accounts = service?.0.accounts;
    if id.buyer != accounts.me {
        return Err(ApiError::new(Code::Conflict, format!("only the buyer, {}, can approve {id}", id.buyer)));
    }
    gate::check(Action::CloseMonth)?;

    accounts
        .decide(Decision::ApproveStatement(id.provider, id.period, issued_at))
        .await
        .map(|()| StatusCode::NO_CONTENT)
}

/// Lists the invoices that this region has issued and received, the latest month first.
#[utoipa::path(get, path = "/v1/invoices", tag = "settlement", params(InvoiceQuery),
    responses((status = 200, description = "A page", body = Page<InvoiceView>)))]
async fn invoices(
    Service(service): Service<Settlements>,
    Query(query): Query<InvoiceQuery>,
) -> Result<Json<Page<InvoiceView>>, ApiError> {
    let selection = selection(&service, query.period.as_deref(), query.side, query.partner.as_deref())?;
    let list = format!("invoices {selection:?} {:?}", query.state);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    let mut all = service.query(move |service| service.invoices(&selection)).await?;
    all.retain(|view| query.state.is_none_or(|state| state == view.state));
    Ok(Json(page.cut(all, |view| list_order(&view.period, &view.number))))
}

/// Returns an invoice with its lines, and with its items as they are printed.
#[utoipa::path(get, path = "/v1/invoices/{invoice}", tag = "settlement",
    params(("invoice" = String, Path, description = "The invoice's number")),
    responses((status = 200, description = "The invoice", body = DetailedInvoice)))]
async fn invoice(
    Service(service): Service<Settlements>,
    Path(invoice): Path<String>,
) -> Result<Json<DetailedInvoice>, ApiError> {
    find_invoice(&service, &invoice).await.map(Json)
}

/// Returns an invoice as a self-contained page for printing on A4.
#[utoipa::path(get, path = "/v1/invoices/{invoice}/html", tag = "settlement",
    params(("invoice" = String, Path, description = "The invoice's number"), HtmlQuery),
    responses((status = 200, description = "The page", body = String, content_type = "text/html")))]
async fn invoice_html(
    Service(service): Service<Settlements>,
    Path(invoice): Path<String>,
    Query(query): Query<HtmlQuery>,
) -> Result<impl IntoResponse, ApiError> {
    let page = html::render(&find_invoice(&service, &invoice).await?, query.lang.unwrap_or_default());
    let headers = [
        (header::CONTENT_SECURITY_POLICY, format!("{}; frame-ancestors 'none'", html::policy())),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    Ok((headers, Html(page.map_err(internal)?)))
}

/// Lists a month's charges: each run, and then adjustments, rebates and tax. A project's members see only its runs.
#[utoipa::path(get, path = "/v1/charges", tag = "settlement", params(ChargeQuery),
    responses((status = 200, description = "A page", body = Page<ChargeView>)))]
async fn charges(
    Service(service): Service<Settlements>,
    caller: Caller,
    Query(query): Query<ChargeQuery>,
) -> Result<Json<Page<ChargeView>>, ApiError> {
    let side = query.side.unwrap_or(ReceiptSide::Buyer);
    if side == ReceiptSide::Provider {
        caller.require(Cost, None)?;
        if query.project.is_some() {
            return Err(ApiError::parameter("project", "sales belong to no project"));
        }
    }
    let projects: Option<Vec<String>> = match query.project {
        Some(project) => caller.require(Cost, Some(&project)).map(|()| Some(vec![project]))?,
        None if caller.rights().region.has(Cost) => None,
        None => Some(caller.rights().projects.keys().filter(|name| caller.may(Cost, name)).cloned().collect()),
    };
    let selection = selection(&service, query.period.as_deref(), Some(side), query.partner.as_deref())?;
    let period = selection.period.unwrap_or_else(|| service.calendar.period_of(crate::inbox::now()));
    let selection = Selection { period: Some(period), ..selection };
    let page =
        PageRequest::new(query.limit, query.page_token.as_deref(), &format!("charges {selection:?} {projects:?}"))?;
    if side == ReceiptSide::Buyer && page.after.is_none() {
        service.refresh_discounts(move |month, _| month.period == period).await;
    }
    service.query(move |service| service.charges((period, &selection), projects.as_deref(), &page)).await.map(Json)
}

/// Lists what each partner and this region owe each other, after invoices in both directions and payments.
#[utoipa::path(get, path = "/v1/partner-balances", tag = "settlement", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<PartnerBalance>)))]
async fn balances(
    Service(service): Service<Settlements>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<PartnerBalance>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "partner balances")?;
    let all = service.query(Settlements::balances).await?;
    Ok(Json(page.cut(all, |balance| format!("{}\0{}", balance.partner, balance.currency))))
}

/// Lists what is receivable from all partners and payable to them, by currency.
#[utoipa::path(get, path = "/v1/partner-balances:totals", tag = "settlement", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<BalanceTotal>)))]
async fn balance_totals(
    Service(service): Service<Settlements>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<BalanceTotal>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "balance totals")?;
    let all = service.query(Settlements::balances).await?;
    Ok(Json(page.cut(BalanceTotal::of(&all), |total| total.currency.clone())))
}

/// Lists the recorded payments, the latest first.
#[utoipa::path(get, path = "/v1/payments", tag = "settlement", params(PaymentQuery),
    responses((status = 200, description = "A page", body = Page<PaymentView>)))]
async fn payments(
    Service(service): Service<Settlements>,
    Query(query): Query<PaymentQuery>,
) -> Result<Json<Page<PaymentView>>, ApiError> {
    let partner = query.partner.as_deref().map(|name| service.member(name)).transpose()?;
    let list = format!("payments {partner:?} {:?}", query.state);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    let mut all = service.query(move |service| service.payments(partner)).await?;
    all.retain(|(_, view)| query.state.is_none_or(|state| state == view.state));
    let Page { items, next_page_token, total } = page.cut(all, |(key, _)| key.clone());
    Ok(Json(Page { items: items.into_iter().map(|(_, view)| view).collect(), next_page_token, total }))
}

/// Records a payment that this region made or received. Repeating it changes nothing.
#[utoipa::path(post, path = "/v1/payments", tag = "settlement", request_body = NewPayment,
    responses((status = 200, description = "The payment", body = PaymentView)))]
async fn record_payment(service: AfterBody, Json(request): Json<NewPayment>) -> Result<Json<PaymentView>, ApiError> {
    service?.0.record_payment(request).await.map(Json)
}

/// As the payee, confirms a payment that the payer has recorded. This cannot be undone.
#[utoipa::path(post, path = "/v1/payments:confirm", tag = "settlement", request_body = PaymentClaim,
    responses((status = 200, description = "The payment", body = PaymentView)))]
async fn confirm_payment(service: AfterBody, Json(claim): Json<PaymentClaim>) -> Result<Json<PaymentView>, ApiError> {
    service?.0.decide_payment(claim, true).await.map(Json)
}

/// As the payee, states that a payment has not arrived. It can still be confirmed later.
#[utoipa::path(post, path = "/v1/payments:reject", tag = "settlement", request_body = PaymentClaim,
    responses((status = 200, description = "The payment", body = PaymentView)))]
async fn reject_payment(service: AfterBody, Json(claim): Json<PaymentClaim>) -> Result<Json<PaymentView>, ApiError> {
    service?.0.decide_payment(claim, false).await.map(Json)
}

/// Asks the members that take part in netting for their debts, and returns transfers that would settle them.
#[utoipa::path(get, path = "/v1/netting", tag = "settlement",
    responses((status = 200, description = "The proposal", body = NettingProposal)))]
async fn netting(Service(service): Service<Settlements>) -> Result<Json<NettingProposal>, ApiError> {
    service.propose_netting().await.map(Json)
}
