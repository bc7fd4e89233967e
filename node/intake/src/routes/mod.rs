//! HTTP routes of pool definitions and partners.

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
        .routes(routes!(partners::list, partners::apply))
        .routes(routes!(partners::get, partners::change))
        .routes(routes!(partners::decide))
        .routes(routes!(partners::upload))
        .routes(routes!(partners::download, partners::remove_document))
}
