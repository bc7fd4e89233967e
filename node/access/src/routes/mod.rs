//! HTTP routes of access control. Each handler passes the caller to the service, which applies the rules of delegation.

mod grants;
mod groups;
mod links;
mod projects;
mod roles;
mod sessions;
mod sso;
mod tokens;
mod users;

use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(projects::list, projects::create))
        .routes(routes!(projects::get, projects::remove))
        .routes(routes!(users::list, users::create))
        .routes(routes!(users::get, users::change, users::remove))
        .routes(routes!(users::set_password))
        .routes(routes!(groups::list, groups::create))
        .routes(routes!(groups::get, groups::remove))
        .routes(routes!(groups::add_member, groups::remove_member))
        .routes(routes!(roles::list, roles::create))
        .routes(routes!(roles::get, roles::change, roles::remove))
        .routes(routes!(grants::list, grants::create))
        .routes(routes!(grants::revoke))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::get, tokens::revoke))
        .routes(routes!(tokens::revoke_by_text))
        .routes(routes!(sessions::create))
        .routes(routes!(sessions::end))
        .routes(routes!(sessions::whoami))
        .routes(routes!(links::create_link))
        .routes(routes!(links::redeem))
        .routes(routes!(sso::methods))
        .routes(routes!(sso::login))
        .routes(routes!(sso::callback))
        .routes(routes!(sso::begin_device))
        .routes(routes!(sso::poll_device))
}
