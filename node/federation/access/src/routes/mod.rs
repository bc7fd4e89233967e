//! HTTP routes of access control. Each handler passes the caller to the service, which applies the rules of delegation.

mod grants;
mod groups;
mod invitations;
mod links;
mod projects;
mod roles;
mod scheme;
mod sessions;
mod sso;
mod tokens;
mod users;

use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        projects::list => SignedIn,
        projects::create => Region(Users),
        projects::get => SignedIn,
        projects::remove => Region(Users),
        users::list => Region(Directory),
        users::create => Region(Users),
        users::get => SignedIn,
        users::change => Region(Users),
        users::remove => Region(Users),
        users::set_password => SignedIn,
        groups::list => Region(Directory),
        groups::create => Region(Users),
        groups::get => Region(Directory),
        groups::remove => Region(Users),
        groups::add_member => Region(Users),
        groups::remove_member => Region(Users),
        roles::list => SignedIn,
        roles::create => Region(Users),
        roles::get => SignedIn,
        roles::change => Region(Users),
        roles::remove => Region(Users),
        grants::list => SignedIn,
        grants::create => AnyProject(Grant),
        grants::revoke => AnyProject(Grant),
        invitations::list_invitations => AnyProject(Grant),
        invitations::invite => AnyProject(Grant),
        invitations::revoke_invitation => AnyProject(Grant),
        invitations::inspect_invitation => Open,
        invitations::accept_invitation => SignedIn,
        invitations::register => Open,
        tokens::list => SignedIn,
        tokens::create => SignedIn,
        tokens::get => SignedIn,
        tokens::revoke => SignedIn,
        tokens::revoke_by_text => SignedIn,
        sessions::create => Open,
        sessions::end => SignedIn,
        sessions::whoami => SignedIn,
        links::create_link => SignedIn,
        links::redeem => Open,
        sso::methods => Open,
        sso::login => Open,
        sso::callback => Open,
        sso::begin_device => Open,
        sso::poll_device => Open,
    ]
}
