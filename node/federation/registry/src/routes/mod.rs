//! HTTP routes of identifiers, the dictionary and the registry's status.

mod dictionary;
pub mod identifiers;
mod problems;
mod register_many;
mod resolve;
mod status;

use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        identifiers::register => Region(Identifiers),
        identifiers::search => Region(Catalog),
        identifiers::get => Region(Catalog),
        identifiers::revise => Region(Identifiers),
        identifiers::retire => Region(Identifiers),
        identifiers::history => Region(Catalog),
        identifiers::statistics => Region(Catalog),
        resolve::resolve => Region(Catalog),
        resolve::decode => Region(Catalog),
        resolve::encode => Region(Catalog),
        dictionary::get => Region(Catalog),
        dictionary::releases => Region(Catalog),
        dictionary::publish => Region(Dictionary),
        dictionary::document => Region(Catalog),
        dictionary::release_changes => Region(Catalog),
        dictionary::change => Region(Dictionary),
        status::status => Region(Catalog),
        status::snapshot => Region(Backup),
        register_many::register_many => Region(Identifiers),
    ]
}
