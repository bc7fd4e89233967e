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
use utoipa_axum::routes;

/// The service in a route with a body, so that a malformed body is reported before a missing service.
type Late = Result<Service<Intake>, ApiError>;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(pools::definitions))
        .routes(routes!(pools::definition, pools::define))
        .routes(routes!(pools::activate))
        .routes(routes!(pools::deactivate))
        .routes(routes!(pools::retire))
        .routes(routes!(pools::import))
        .routes(routes!(collection::form_schema, collection::submit_form))
        .routes(routes!(collection::submissions, collection::submit))
        .routes(routes!(collection::submission))
        .routes(routes!(collection::approve_submission))
        .routes(routes!(collection::reject_submission))
        .routes(routes!(collection::withdraw_submission))
        .routes(routes!(collection::conflicts))
        .routes(routes!(collection::precedence, collection::set_precedence))
        .routes(routes!(collection::forget))
        .routes(routes!(disputes::disputes))
        .routes(routes!(disputes::dispute_events))
        .routes(routes!(partners::list, partners::apply))
        .routes(routes!(partners::get, partners::change))
        .routes(routes!(partners::decide))
        .routes(routes!(partners::upload))
        .routes(routes!(partners::download, partners::remove_document))
}
