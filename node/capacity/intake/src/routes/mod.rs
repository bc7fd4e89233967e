//! HTTP routes of pool definitions, their collection, partners and disputes.

mod collection;
mod disputes;
mod partners;
mod pools;

use crate::Intake;
use node_api::problem::ApiError;
use node_http::extract::Service;
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The service in a route with a body, so that a malformed body is reported before a missing service.
type Late = Result<Service<Intake>, ApiError>;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        pools::definitions => Region(Catalog),
        pools::definition => Region(Catalog),
        pools::define => Region(Supply),
        pools::set_settings => Region(Supply),
        pools::change_software => Region(Supply),
        pools::attributes => Region(Catalog),
        pools::change_attributes => Region(Supply),
        pools::activate => Region(Supply),
        pools::deactivate => Region(Supply),
        pools::retire => Region(Supply),
        pools::import => Region(Supply),
        collection::form_schema => Region(Catalog),
        collection::submit_form => Region(Supply),
        collection::submissions => Region(Catalog),
        collection::submit => Region(Supply),
        collection::submission => Region(Catalog),
        collection::approve_submission => Region(Pools),
        collection::reject_submission => Region(Pools),
        collection::withdraw_submission => Region(Supply),
        collection::conflicts => Region(Catalog),
        collection::precedence => Region(Catalog),
        collection::set_precedence => Region(Pools),
        collection::forget => Region(Pools),
        disputes::disputes => Region(Catalog),
        disputes::dispute_events => Region(Inspect),
        partners::list => Region(Catalog),
        partners::apply => Region(Supply),
        partners::get => Region(Catalog),
        partners::change => Region(Supply),
        partners::decide => Region(Partners),
        partners::upload => Region(Supply),
        partners::download => Region(Catalog),
        partners::remove_document => Region(Supply),
    ]
}
