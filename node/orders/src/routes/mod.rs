//! HTTP routes of work orders and their templates.

mod orders;
mod templates;

use node_api::problem::ApiError;
use node_http::extract::Service;
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// A service in a route with a body, so that a malformed body is reported before a missing service.
type Late<T> = Result<Service<T>, ApiError>;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(orders::list))
        .routes(routes!(orders::get))
        .routes(routes!(orders::act))
        .routes(routes!(orders::comment))
        .routes(routes!(orders::command))
        .routes(routes!(orders::access, orders::deliver))
        .routes(routes!(orders::attach))
        .routes(routes!(orders::download, orders::detach))
        .routes(routes!(orders::report))
        .routes(routes!(templates::templates))
        .routes(routes!(templates::template, templates::set_template, templates::reset_template))
}
