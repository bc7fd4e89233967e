//! Type-erased handlers, which keep the routes cheap to compile.

use crate::state::AppState;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::MethodRouter;
use futures::future::BoxFuture;
use std::cell::Cell;
use std::sync::Arc;
use utoipa::openapi::path::{HttpMethod, Operation, Paths};
use utoipa::openapi::{RefOr, Schema};
use utoipa_axum::PathItemExt as _;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

type Call = dyn Fn(Request, AppState) -> BoxFuture<'static, Response> + Send + Sync;
type Schemas = Vec<(String, RefOr<Schema>)>;

thread_local! {
    /// The features' functions that build routers are public and take no argument that could carry this.
    static DESCRIBES_ROUTES: Cell<bool> = const { Cell::new(true) };
}

/// Builds a router whose OpenAPI document has only paths, methods and needs. Describing a route builds every schema
/// that it refers to, which would slow down a node's start.
pub(crate) fn without_descriptions(routes: fn() -> OpenApiRouter<AppState>) -> OpenApiRouter<AppState> {
    DESCRIBES_ROUTES.set(false);
    let router = routes();
    DESCRIBES_ROUTES.set(true);
    router
}

/// A handler of any type, so that axum's services around it are compiled once and not for each route.
#[derive(Clone)]
pub struct BoxedHandler(Arc<Call>);

impl BoxedHandler {
    /// Erases the type of `handler`.
    pub fn new<T: 'static, H: Handler<T, AppState>>(handler: H) -> Self {
        Self(Arc::new(move |request, state| Box::pin(handler.clone().call(request, state))))
    }

    /// The route that serves an operation with this handler, as `utoipa_axum::routes!` would build it.
    pub fn into_route(
        self,
        path: &str,
        methods: Vec<HttpMethod>,
        describe: fn() -> (Operation, Schemas),
    ) -> UtoipaMethodRouter<AppState> {
        let mut router = MethodRouter::new();
        for method in &methods {
            router = router.on(method.to_method_filter(), self.clone());
        }

        let (operation, schemas) = if DESCRIBES_ROUTES.get() { describe() } else { Default::default() };
        let mut paths = Paths::new();
        paths.add_path_operation(path, methods, operation);
        (schemas, paths, router)
    }
}

impl Handler<(), AppState> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: AppState) -> Self::Future {
        (self.0)(request, state)
    }
}
