//! HTTP probes of a remote plugin, for its supervisor: `/livez`, and `/readyz` while a node uses the plugin.

use super::ServePluginError;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::TcpListener;

/// The variable with the address at which to serve the probes, as `IP:PORT`.
const PROBES_VARIABLE: &str = "CAUSEWAY_PLUGIN_PROBES";

/// Serves the probes in the background, if the environment asks for them.
pub(super) async fn serve(is_ready: Arc<AtomicBool>) -> Result<(), ServePluginError> {
    let Some(address) = std::env::var(PROBES_VARIABLE).ok().filter(|address| !address.is_empty()) else {
        return Ok(());
    };
    let listener = TcpListener::bind(address.as_str()).await.map_err(|error| {
        ServePluginError::Setup(io::Error::new(error.kind(), format!("{PROBES_VARIABLE}={address}: {error}")))
    })?;
    let router: axum::Router = axum::Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(readiness))
        .with_state(is_ready);
    tokio::spawn(async move { axum::serve(listener, router).await });
    Ok(())
}

async fn readiness(State(is_ready): State<Arc<AtomicBool>>) -> (StatusCode, &'static str) {
    if is_ready.load(Ordering::Relaxed) {
        (StatusCode::OK, "connected\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no node has accepted this plugin\n")
    }
}
