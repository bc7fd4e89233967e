//! HTTP routes of work orders and their templates.

mod orders;
mod templates;

use node_api::problem::ApiError;
use node_http::extract::Service;
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// A service in a route with a body, so that a malformed body is reported before a missing service.
type Late<T> = Result<Service<T>, ApiError>;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        orders::list => Region(Catalog),
        orders::get => Region(Catalog),
        orders::act => Region(Supply),
        orders::comment => Region(Supply),
        orders::command => Region(Supply),
        orders::access => AnyProject(Machines),
        orders::deliver => Region(Supply),
        orders::attach => Region(Supply),
        orders::download => Region(Supply),
        orders::detach => Region(Supply),
        orders::report => Region(Supply),
        templates::templates => Region(Inspect),
        templates::template => Region(Inspect),
        templates::set_template => Region(Pools),
        templates::reset_template => Region(Pools),
    ]
}
