//! The HTTP listener, with graceful shutdown. Plain HTTP is allowed only on loopback.

use crate::authorize::Needs;
use crate::certificate::Certificate;
use crate::state::AppState;
use crate::{document, middleware};
use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum_server::Handle;
use axum_server::accept::NoDelayAcceptor;
use axum_server::tls_rustls::RustlsAcceptor;
use node_api::auth;
use node_api::problem::{ApiError, Code};
use node_config::HttpConfig;
use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpSocket;
use tower::{Service as _, service_fn};
use utoipa_axum::router::OpenApiRouter;

/// Connections that may wait to be accepted. Beyond that the kernel drops them, and their clients retry only after a
/// second or more.
const BACKLOG: u32 = 4_096;

/// Why the HTTP server could not start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The address cannot be parsed.
    #[error("`http.listen` {listen:?} is not an address: expected IP:PORT")]
    Address {
        /// As configured.
        listen: String,
    },
    /// The address cannot be listened on.
    #[error("cannot listen on {listen} (`http.listen`)")]
    Listen {
        /// As configured.
        listen: String,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The address is not loopback, and TLS is not configured.
    #[error(
        "refusing to listen on {listen} without TLS: set `http.tls_cert` and `http.tls_key`, or listen on 127.0.0.1"
    )]
    NoTls {
        /// As configured.
        listen: SocketAddr,
    },
    /// Certificate or key cannot be used.
    #[error("the certificate or key of `http.tls_cert`, `http.tls_key` cannot be used")]
    Tls(#[source] std::io::Error),
    /// The API key's file cannot be used.
    #[error(transparent)]
    Key(#[from] auth::ApiKeyError),
}

/// A running HTTP server.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    certificate: Option<Certificate>,
    handle: Handle<SocketAddr>,
    task: tokio::task::JoinHandle<std::io::Result<()>>,
}

/// Opens a non-blocking listener.
fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)?.into_std()
}

/// Serves `router` with the settings in `limits` until [`HttpServer::stop`] is called.
pub async fn serve(limits: HttpConfig, router: Router) -> Result<HttpServer, ServeError> {
    serve_selected(limits, always(router)).await
}

fn always(router: Router) -> impl Fn() -> Router + Send + Sync {
    // Turns handlers into services once, not for each request.
    let router: Router = router.with_state(());
    move || router.clone()
}

/// Like [`serve`], but calls `select` for the router of each request. Unlike a layer, that costs nothing while unused.
pub async fn serve_selected(
    limits: HttpConfig,
    select: impl Fn() -> Router + Send + Sync + 'static,
) -> Result<HttpServer, ServeError> {
    let certificate = match limits.tls() {
        true => Some(Certificate::open(&limits.tls_cert, &limits.tls_key).await.map_err(ServeError::Tls)?),
        false => None,
    };
    start(&limits.listen, certificate, Arc::new(select))
}

/// Passes a request that one router has received to another.
pub async fn forward(mut router: Router, request: Request) -> axum::response::Response {
    let Ok(response) = router.call(request).await;
    response
}

fn start(
    text: &str,
    certificate: Option<Certificate>,
    select: Arc<dyn Fn() -> Router + Send + Sync>,
) -> Result<HttpServer, ServeError> {
    let listen: SocketAddr = text.parse().map_err(|_| ServeError::Address { listen: text.to_owned() })?;
    if !listen.ip().is_loopback() && certificate.is_none() {
        return Err(ServeError::NoTls { listen });
    }
    let io = |source| ServeError::Listen { listen: text.to_owned(), source };
    let listener = bind(listen).map_err(io)?;
    let address = listener.local_addr().map_err(io)?;
    let handle = Handle::new();
    let app = service_fn(move |peer: SocketAddr| {
        let select = Arc::clone(&select);
        std::future::ready(Ok::<_, Infallible>(service_fn(move |mut request: Request<hyper::body::Incoming>| {
            request.extensions_mut().insert(ConnectInfo(peer));
            // A router is always ready.
            select().call(request)
        })))
    });
    let mut server = axum_server::from_tcp(listener).map_err(io)?.handle(handle.clone());
    server.http_builder().http1().timer(hyper_util::rt::TokioTimer::new()).header_read_timeout(Duration::from_secs(15));
    let task = if let Some(certificate) = &certificate {
        let acceptor = RustlsAcceptor::new(certificate.config()).acceptor(NoDelayAcceptor::new());
        tokio::spawn(server.acceptor(acceptor).serve(app))
    } else {
        tokio::spawn(server.acceptor(NoDelayAcceptor::new()).serve(app))
    };
    Ok(HttpServer { address, certificate, handle, task })
}

impl HttpServer {
    /// Serves `router` on another address, with this server's certificate and its renewals.
    pub fn serve_also(&self, listen: &str, router: Router) -> Result<Self, ServeError> {
        start(listen, self.certificate.clone(), Arc::new(always(router)))
    }

    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server's base URL.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.certificate.is_some() { "https" } else { "http" }, self.address)
    }

    /// The TLS certificate, if TLS is on. The caller must run `Certificate::follow` for renewals to take effect.
    pub fn certificate(&self) -> Option<Certificate> {
        self.certificate.clone()
    }

    /// Stops accepting connections, waits up to `grace` for requests in flight, then closes the rest.
    pub async fn stop(self, grace: Duration) {
        self.handle.graceful_shutdown(Some(grace));
        let _ = self.task.await;
    }
}

/// Completes the OpenAPI document of `routes`, and puts the middleware in front of them.
pub fn router(routes: OpenApiRouter<AppState>, state: AppState) -> Router {
    let generated = routes.get_openapi().clone();
    with_middleware(routes, Box::new(move || document::complete(generated).to_string()), state)
}

/// Like [`router`], but builds no schemas: `routes` is called again when the document is first requested.
pub fn lazy_router(routes: fn() -> OpenApiRouter<AppState>, state: AppState) -> Router {
    let document = Box::new(move || document::complete(routes().into_openapi()).to_string());
    with_middleware(crate::handler::without_descriptions(routes), document, state)
}

fn with_middleware(
    routes: OpenApiRouter<AppState>,
    document: Box<dyn FnOnce() -> String + Send>,
    state: AppState,
) -> Router {
    let (router, mut generated) = routes.split_for_parts();
    state.set_routes(Needs::take(&mut generated), document);
    let middleware = axum::middleware::from_fn_with_state(state.clone(), middleware::front);
    router.fallback(no_route).layer(middleware).with_state(state)
}

async fn no_route(uri: axum::http::Uri) -> ApiError {
    ApiError::new(Code::NoRoute, format!("there is no path {}", uri.path()))
}
