//! `/v1/bookings` and `/v1/booking-offers`. The project is chosen as for a submission.

use super::Bookings;
use super::buying::{self, Bought, CALLS_MAX};
use super::selling::OFFERS;
use crate::inbox::now;
use crate::rows::{detached, quoted, unstored};
use axum::extract::State;
use consensus_base::time::Timestamp;
use consensus_billing::commitment::Commitment;
use consensus_core::negotiation::{Booking, BookingOrder, BookingQuery, CancellationTerms};
use cpi::ids::{MemberId, TaskId};
use cpi::task::ChipRequest;
use cpi::task::job::is_booking_name;
use futures::StreamExt as _;
use node_api::access::{Owner, Permission};
use node_api::bookings::{BookingExtension, BookingOffers, BookingView, NewBooking};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, FieldError};
use node_api::quotes::{QuoteView, QuotedAction, QuotedOffer};
use node_api::spending::{CostEstimate, EstimateView, SpendKind};
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_mesh::CallError;
use node_tasks::routes::QuoteQuery;
use node_tasks::spending::Spend;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        offers => AnyProject(View),
        list => AnyProject(View),
        get => AnyProject(View),
        create => AnyProject(Machines),
        booking => AnyProject(Machines),
        quote_booking => AnyProject(Machines),
        extend => AnyProject(Machines),
        quote_booking_extension => AnyProject(Machines),
        cancel => AnyProject(Machines),
    ]
}

/// The shortest and the longest booking, in seconds.
const DURATION_S: std::ops::RangeInclusive<u64> = 60..=366 * 86_400;
const DURATION: &str = "expected 1 minute to 366 days";
const TIME: &str = "expected a date and time with its offset from UTC, such as 2027-03-01T08:00:00+08:00";
/// A start this far in the past, in ms, means now. An earlier one is a mistake.
const LATE_MS_MAX: u64 = 600_000;

/// The service for a route with a body, so that a malformed body is reported before a missing service.
type AfterBody = Result<Service<Bookings>, ApiError>;
type Reply = Result<Json<BookingView>, ApiError>;

/// What to look for.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct OfferQuery {
    /// A chip model or family, such as `A100`.
    chip_model: Option<String>,
    /// At least so many chips in all.
    chips: Option<u32>,
    /// At least so many servers. Default 1.
    servers: Option<u32>,
    /// The earliest start, RFC 3339. Default: now.
    from: Option<String>,
    /// The length. Default: a day.
    #[param(minimum = 60, maximum = 31_622_400)]
    duration_s: Option<u64>,
    /// Only this region.
    region: Option<String>,
}

fn time(text: &str) -> Option<Timestamp> {
    u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok().map(Timestamp)
}

fn start(text: Option<&str>) -> Result<Timestamp, &'static str> {
    let from = text.map_or(Some(now()), time).ok_or(TIME)?;
    if from.0 + LATE_MS_MAX < now().0 { Err("that time has passed") } else { Ok(from) }
}

fn wrong(field: &str, message: &str) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

/// Checks a request, and returns its start and end.
fn span_of(new: &NewBooking) -> Result<(Timestamp, Timestamp), ApiError> {
    let checks = [
        (is_booking_name(&new.name), "name", "expected 1 to 63 lower-case letters, digits and hyphens"),
        (DURATION_S.contains(&new.duration_s), "duration_s", DURATION),
        (new.servers > 0, "servers", "expected at least 1"),
        (new.pool.len() <= 128, "pool", "expected at most 128 bytes"),
        (new.class.len() <= 128, "class", "expected at most 128 bytes"),
        (new.currency.len() <= 8, "currency", "expected a code such as CNY"),
    ];
    if let Some((_, field, message)) = checks.into_iter().find(|(is_right, ..)| !is_right) {
        return Err(wrong(field, message));
    }

    let from = start(new.from.as_deref()).map_err(|why| wrong("from", why))?;
    Ok((from, Timestamp(from.0 + new.duration_s * 1000)))
}

fn action_of(owner: &Owner<'_>, new: &NewBooking) -> QuotedAction {
    QuotedAction::new(owner, "create-booking", new)
}

fn extension_action(owner: &Owner<'_>, name: &str, extension: &BookingExtension) -> QuotedAction {
    QuotedAction::new(owner, "extend-booking", &(name, extension))
}

/// The most that a booking costs.
fn spend_of(owner: &Owner<'_>, new: &NewBooking, (from, until): (Timestamp, Timestamp)) -> Spend {
    let mut spend = Spend::of(owner, SpendKind::Booking, &new.name);
    spend.commit(Commitment::hourly(&new.currency, new.price_hour_micro_max, from, until));
    spend
}

impl Bookings {
    fn member(&self, region: &str) -> Result<MemberId, ApiError> {
        let members = self.accounts.members.load();
        let found = members.iter().find(|(_, member)| member.place.region.as_str() == region);
        found.map(|(id, _)| *id).ok_or_else(|| ApiError::not_found(format!("region {}", quoted(region))))
    }

    async fn quote_extension(
        &self,
        owner: &Owner<'_>,
        name: &str,
        extension: &BookingExtension,
    ) -> Result<QuoteView, ApiError> {
        let until = time(&extension.until).ok_or_else(|| wrong("until", TIME))?;
        let row = buying::find(&*self.bought.lock().await, owner.project, name).cloned();
        let row = row.ok_or_else(|| buying::absent(owner.project, name))?;
        let sold = row.extendable_to(until)?;

        let hour_micro = buying::extension_price(&sold, extension.price_hour_micro_max);
        let mut spend = Spend::of(owner, SpendKind::Booking, &row.name);
        spend.commit(Commitment::hourly(&row.order.currency, hour_micro, sold.until(), until));
        let estimate = self.negotiation.estimate(&spend).await;

        let region = self.accounts.members.region(row.provider);
        let offer =
            QuotedOffer { region, pool: row.order.pool, hour_micro, currency: row.order.currency, held_for_s: 0 };
        Ok(QuoteView::new(extension_action(owner, name, extension), estimate, Some(offer), Vec::new()))
    }

    /// The sale to another region with this id.
    async fn sale(&self, id: &str) -> Option<Booking> {
        let id = id.parse::<TaskId>().ok()?;
        self.sold.lock().await.get(&id)?.booking.clone().filter(|booking| booking.buyer != self.accounts.me)
    }
}

/// Asks every region that the project's policy allows for the earliest time at which it would sell such servers.
#[utoipa::path(get, path = "/v1/booking-offers", tag = "bookings", params(OfferQuery),
    responses((status = 200, description = "The offers", body = BookingOffers)))]
async fn offers(
    State(state): State<AppState>,
    bookings: AfterBody,
    creator: Creator,
    Query(asked): Query<OfferQuery>,
) -> Result<Json<BookingOffers>, ApiError> {
    let (mut query, duration_s) = (BookingQuery::default(), asked.duration_s.unwrap_or(86_400));
    if !DURATION_S.contains(&duration_s) {
        return Err(ApiError::parameter("duration_s", DURATION));
    }
    query.from = start(asked.from.as_deref()).map_err(|why| ApiError::parameter("from", why))?;
    (query.chips, query.servers) = (asked.chips.unwrap_or(0), asked.servers.unwrap_or(1));
    query.duration_ms = duration_s * 1000;
    let bookings = bookings?.0;
    if let Some(model) = asked.chip_model {
        let chips = ChipRequest { model: Some(model.clone()), kind: None, count: Some(1), milli: None };
        let models = bookings.negotiate(move |machine, _| {
            chips.models(machine.directory().dictionary()).into_iter().map(str::to_owned).collect::<Vec<_>>()
        });
        query.chip_models = models.await?;
        query.chip_models.push(model.chars().take(128).collect());
    }
    let mut members: Vec<MemberId> = match &asked.region {
        Some(region) => vec![bookings.member(region)?],
        None => bookings.accounts.members.load().iter().filter(|(_, it)| it.active).map(|(id, _)| *id).collect(),
    };
    query.pseudonym = Some(bookings.negotiation.pseudonyms().name_of(creator.caller.user()).map_err(unstored)?);
    if let Ok(owner) = creator.owner(&state, Permission::View) {
        let policy = bookings.policy(owner.project)?;
        if asked.region.is_some() {
            members.iter().try_for_each(|member| policy.check_provider(*member))?;
        }
        members.retain(|member| policy.allows_provider(*member));
    }
    bookings.negotiation.release_holds(creator.caller.user(), None).await;
    let ask = |member: MemberId| {
        let (mesh, query) = (bookings.mesh.clone(), query.clone());
        async move { (member, mesh.call(OFFERS, member, &query).await) }
    };
    let responses: Vec<_> = futures::stream::iter(members).map(ask).buffer_unordered(CALLS_MAX).collect().await;
    let (mut result, mut found) = (BookingOffers::default(), Vec::new());
    for (member, response) in responses {
        match response {
            Ok(offers) => found.extend(offers.into_iter().filter(|offer| offer.provider == member)),
            Err(error) => {
                let region = bookings.accounts.members.region(member);
                if let CallError::Refused { message, .. } = error {
                    result.refusals.insert(region.clone(), message);
                }
                result.unreachable.push(region);
            }
        }
    }
    // The provider's clock gives the start of an offer for now.
    let on_time = query.from.max(Timestamp(now().0 + 60_000));
    found.sort_by_cached_key(|it| (it.from().max(on_time), it.currency.clone(), it.price_after(Timestamp::default())));
    for offer in found {
        let mut view = bookings.terms(&offer);
        view.delayed = offer.from() > on_time;
        result.items.push(view);
    }
    result.unreachable.sort();
    Ok(Json(result))
}

/// Lists the bookings of the projects that you may view and, with the permission `inspect`, those sold to other regions.
#[utoipa::path(get, path = "/v1/bookings", tag = "bookings", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<BookingView>)))]
async fn list(
    Service(bookings): Service<Bookings>,
    caller: Caller,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<BookingView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "bookings")?;
    let mut views = Vec::new();
    for row in bookings.bought.lock().await.values().filter(|row| caller.may(Permission::View, &row.project)) {
        views.push(bookings.purchase_view(row));
    }
    if caller.rights().region.has(Permission::Inspect) {
        for booking in bookings.sold.lock().await.values().filter_map(|row| row.booking.as_ref()) {
            views.extend((booking.buyer != bookings.accounts.me).then(|| bookings.sale_view(booking)));
        }
    }
    views.sort_by(|a: &BookingView, b| a.id.cmp(&b.id));
    Ok(Json(page.cut(views, |view| view.id.clone())))
}

/// Reads a booking.
#[utoipa::path(get, path = "/v1/bookings/{booking}", tag = "bookings",
    params(("booking" = String, Path, description = "The booking's name or id")),
    responses((status = 200, description = "The booking", body = BookingView)))]
async fn get(
    State(state): State<AppState>,
    Service(bookings): Service<Bookings>,
    creator: Creator,
    Path(name): Path<String>,
) -> Reply {
    if let Some(sale) = bookings.sale(&name).await.filter(|_| creator.caller.rights().region.has(Permission::Inspect)) {
        return Ok(Json(bookings.sale_view(&sale)));
    }
    let project = creator.owner(&state, Permission::View)?.project;
    let rows = bookings.bought.lock().await;
    let row = buying::find(&rows, project, &name).ok_or_else(|| buying::absent(project, &name))?;
    let mut view = bookings.purchase_view(row);
    view.signed_sale = bookings.signed_sale(row);
    Ok(Json(view))
}

/// Buys servers. If the provider does not respond, the state is `requested` and the order is repeated until it does.
/// Repeating the request while the booking is open returns it.
#[utoipa::path(post, path = "/v1/bookings", tag = "bookings", request_body = NewBooking, params(QuoteQuery),
    responses((status = 200, description = "The booking", body = BookingView)))]
async fn create(
    State(state): State<AppState>,
    bookings: AfterBody,
    creator: Creator,
    Query(query): Query<QuoteQuery>,
    Json(new): Json<NewBooking>,
) -> Reply {
    let owner = creator.owner(&state, Permission::Machines)?;
    let span = span_of(&new)?;
    let Service(bookings) = bookings?;

    // The order itself has the place and the ceiling that were quoted.
    query.terms(action_of(&owner, &new))?;
    bookings.negotiation.release_holds(owner.user, None).await;

    let (provider, has_start) = (bookings.member(&new.region)?, new.from.is_some());
    // Like a task's id, it sorts by time.
    let mut id: [u8; 16] = rand::random();
    id[..6].copy_from_slice(&now().0.to_be_bytes()[2..]);
    let place = (new.pool, new.class, new.servers);
    let mut order = BookingOrder::new(TaskId(id), place, span, (new.price_hour_micro_max, new.currency));
    order.terms_max = Some(new.cancellation.map_or(CancellationTerms::MAX, CancellationTerms::from));
    order.pseudonym = bookings.pseudonym_of(owner)?;
    let (row, user) = (Bought::new((owner.project, owner.user), &new.name, provider, order), owner.user.to_owned());
    let create = async move {
        let row = bookings.create(row, has_start).await?;
        crate::labels::note_booking(bookings.records(), row.order.id, user, &row.name).await.map_err(unstored)?;
        Ok(bookings.purchase_view(&row))
    };
    detached(create).await.map(Json)
}

/// Keeps a booking's servers until a later time, at the provider's present price.
#[utoipa::path(post, path = "/v1/bookings/{booking}/extend", tag = "bookings", request_body = BookingExtension,
    params(("booking" = String, Path, description = "The booking's name or id"), QuoteQuery),
    responses((status = 200, description = "The booking", body = BookingView)))]
async fn extend(
    State(state): State<AppState>,
    bookings: AfterBody,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(extension): Json<BookingExtension>,
) -> Reply {
    let owner = creator.owner(&state, Permission::Machines)?;
    let project = owner.project.to_owned();
    let (until, bookings) = (time(&extension.until).ok_or_else(|| wrong("until", TIME))?, bookings?.0);

    // The order then has the quoted price as its highest.
    let mut price_max = extension.price_hour_micro_max;
    if let Some(terms) = query.terms(extension_action(&owner, &name, &extension))? {
        let current = bookings.quote_extension(&owner, &name, &extension).await?;
        terms.check(&current)?;
        price_max = current.offer.map(|offer| offer.hour_micro);
    }

    let user = creator.caller.user().to_owned();
    let extend = async move {
        let row = bookings.extend((project.as_str(), name.as_str()), &user, until, price_max).await?;
        Ok(bookings.purchase_view(&row))
    };
    detached(extend).await.map(Json)
}

/// Quotes the time that an extension adds, at its highest hourly price. The provider is not asked.
#[utoipa::path(post, path = "/v1/bookings/{booking}/extend:quote", tag = "quotes", request_body = BookingExtension,
    params(("booking" = String, Path, description = "The booking's name or id")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_booking_extension(
    State(state): State<AppState>,
    bookings: AfterBody,
    creator: Creator,
    Path(name): Path<String>,
    Json(extension): Json<BookingExtension>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    Ok(Json(bookings?.0.quote_extension(&owner, &name, &extension).await?))
}

/// Ends a booking now: its runs are stopped, and the time so far is charged with the fee in its terms. With the
/// permission `pools`, the provider can end one that it has sold.
#[utoipa::path(post, path = "/v1/bookings/{booking}/cancel", tag = "bookings",
    params(("booking" = String, Path, description = "The booking's name or id")),
    responses((status = 200, description = "The booking", body = BookingView)))]
async fn cancel(
    State(state): State<AppState>,
    Service(bookings): Service<Bookings>,
    creator: Creator,
    Path(name): Path<String>,
) -> Reply {
    if let Some(sale) = bookings.sale(&name).await.filter(|_| creator.caller.rights().region.has(Permission::Pools)) {
        let cancel = async move {
            let booking = bookings.end_sale(sale.id).await?;
            Ok(bookings.sale_view(&booking.unwrap_or(sale)))
        };
        return detached(cancel).await.map(Json);
    }
    let owner = creator.owner(&state, Permission::Machines)?;
    let project = owner.project.to_owned();
    let user = owner.user.to_owned();

    let cancel = async move { Ok(bookings.purchase_view(&bookings.cancel(&project, &name, Some(&user)).await?)) };
    detached(cancel).await.map(Json)
}

/// Returns the most that a booking costs, and whether the project's limits and rule for approvals allow it. The
/// provider is not asked.
#[utoipa::path(post, path = "/v1/bookings:estimate", tag = "estimates", request_body = NewBooking,
    responses((status = 200, description = "The estimate", body = EstimateView)))]
async fn booking(
    State(state): State<AppState>,
    bookings: Result<Service<Bookings>, ApiError>,
    creator: Creator,
    Json(new): Json<NewBooking>,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    let span = span_of(&new)?;
    let Service(bookings) = bookings?;

    Ok(Json(bookings.negotiation.estimate(&spend_of(&owner, &new, span)).await))
}

/// Quotes a booking. Its ceiling is at `price_hour_micro_max`. It has no offer if the provider does not sell these servers
/// for that time within that price.
#[utoipa::path(post, path = "/v1/bookings:quote", tag = "quotes", request_body = NewBooking,
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_booking(
    State(state): State<AppState>,
    bookings: AfterBody,
    creator: Creator,
    Json(new): Json<NewBooking>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Machines)?;
    let (from, until) = span_of(&new)?;
    let Service(bookings) = bookings?;

    let provider = bookings.member(&new.region)?;
    bookings.policy(owner.project)?.check_provider(provider)?;
    bookings.negotiation.release_holds(owner.user, None).await;

    let query = BookingQuery {
        servers: new.servers,
        from,
        duration_ms: until.0 - from.0,
        pseudonym: Some(bookings.negotiation.pseudonyms().name_of(owner.user).map_err(unstored)?),
        ..BookingQuery::default()
    };
    // An order to a provider that does not respond is repeated, so that is no error.
    let offers = bookings.mesh.call(OFFERS, provider, &query).await.unwrap_or_default();

    let on_time = from.max(Timestamp(now().0 + 60_000));
    let is_asked = |it: &&Booking| it.provider == provider && it.pool == new.pool && it.class == new.class;
    let terms = offers.iter().filter(is_asked).find(|it| it.from() <= on_time).map(|it| bookings.terms(it));
    let terms = terms.filter(|it| {
        it.price_hour_micro <= new.price_hour_micro_max && (it.price_hour_micro == 0 || it.currency == new.currency)
    });

    let mut estimate = bookings.negotiation.estimate(&spend_of(&owner, &new, (from, until))).await;
    estimate.expected = CostEstimate::sum(terms.iter().map(|it| CostEstimate::total(&it.currency, it.total_micro)));

    let offer = terms.map(|it| QuotedOffer {
        region: it.region,
        pool: it.pool,
        hour_micro: it.price_hour_micro,
        currency: it.currency,
        held_for_s: 0,
    });
    Ok(Json(QuoteView::new(action_of(&owner, &new), estimate, offer, Vec::new())))
}
