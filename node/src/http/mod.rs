//! The node's HTTP API: the routers of all features, merged behind the shared middleware.

pub(crate) mod starting;
#[cfg(test)]
mod tests;
pub(crate) mod watch;

pub(crate) use axum::http::{Extensions, Method};

use crate::app::features;
use axum::Router;
use node_http::server::{HttpServer, ServeError};
use node_http::state::AppState;

/// The OpenAPI document, as `/v1/openapi.json` serves it.
pub fn document() -> serde_json::Value {
    node_http::document::complete(features::routes().into_openapi())
}

/// The whole API and the portal as a tower service.
pub fn router(state: AppState) -> Router {
    let api =
        node_portal::routes::add_to(node_http::server::lazy_router(features::routes, state.clone()), state.clone());
    let api = node_gateway::routes::add_to(api, state.clone());
    node_streams::serve_apps(api, state)
}

/// Serves the API on the configured address until [`HttpServer::stop`].
///
/// # Errors
/// The address cannot be bound, or it is not a loopback address and TLS is not set up.
pub async fn serve(state: AppState) -> Result<HttpServer, ServeError> {
    node_http::server::serve(state.limits().clone(), router(state)).await
}
