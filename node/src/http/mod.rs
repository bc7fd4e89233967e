//! The node's HTTP API: the routers of all features, merged behind the shared middleware.

#[cfg(test)]
mod tests;

pub use crate::compat::http::*;

pub(crate) use axum::http::Extensions;

use axum::Router;
use utoipa_axum::router::OpenApiRouter;

/// The routes of all features, with their OpenAPI descriptions. A new feature adds its router here.
fn api() -> OpenApiRouter<AppState> {
    node_http::system::router()
        .merge(node_registry::routes::router())
        .merge(node_membership::routes::router())
        .merge(node_supply::routes::router())
        .merge(node_intake::routes::router())
        .merge(node_orders::routes::router())
        .merge(node_mail::routes::router())
        .merge(node_tasks::routes::router())
        .merge(node_secrets::routes::router())
        .merge(node_scheduling::routes::router())
        .merge(node_artifacts::routes::router())
        .merge(node_alerts::routes::router())
        .merge(node_access::routes::router())
        .merge(node_backup::routes::router())
        .merge(node_audit::routes::router())
        .merge(node_billing::routes::router())
        .merge(node_credit::routes::router())
        .merge(node_reports::routes::router())
        .merge(node_http::watch::router())
}

/// The OpenAPI document, as `/v1/openapi.json` serves it.
pub fn document() -> serde_json::Value {
    node_http::document::complete(api().into_openapi())
}

/// The whole API and the portal as a tower service.
pub fn router(state: AppState) -> Router {
    node_portal::routes::add_to(node_http::server::router(api(), state.clone()), state)
}

/// Serves the API on the configured address until [`HttpServer::stop`].
///
/// # Errors
/// The address cannot be bound, or it is not a loopback address and TLS is not set up.
pub async fn serve(state: AppState) -> Result<HttpServer, ServeError> {
    node_http::server::serve(state.limits().clone(), router(state)).await
}

/// Like [`serve`], and makes the services in `extensions` available to handlers.
pub(crate) async fn serve_with(state: AppState, extensions: Extensions) -> Result<HttpServer, ServeError> {
    state.set_extensions(extensions);
    serve(state).await
}
