//! Who calls `/openai/v1`, and which service a request of theirs is for.

use crate::call::Call;
use crate::gateway::Gateway;
use crate::keys::Key;
use crate::rejection::Rejection;
use crate::service::Service;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use futures::future::join_all;
use node_api::access::{PROJECT_HEADER, Permission};
use node_api::auth::bearer;
use node_api::problem::Code;
use node_http::caller::Caller;
use node_http::state::AppState;
use std::sync::Arc;
use std::time::Duration;

/// Where Anthropic's clients send their key.
pub(super) const KEY_HEADER: &str = "x-api-key";
/// An unknown name makes the gateway ask the engines again, unless their lists are newer than this.
const LIST_AGE_MAX: Duration = Duration::from_secs(2);

/// The service's key in `Authorization: Bearer` or `X-Api-Key`.
pub(super) fn key_in(gateway: &Gateway, headers: &HeaderMap) -> Option<Arc<Key>> {
    let token = headers.get(header::AUTHORIZATION).and_then(|value| bearer(value.as_bytes()));
    let mut secrets = token.into_iter().chain(headers.get(KEY_HEADER).map(HeaderValue::as_bytes));
    secrets.find_map(|secret| gateway.0.keys.find(secret))
}

/// A service, and the name under which its engine gets a request.
pub(super) struct Found {
    pub service: Arc<Service>,
    pub model: String,
}

pub(super) enum Client {
    Key(Arc<Key>),
    /// With the project that it names, if any.
    User(Caller, Option<String>),
}

fn only_one(mut services: Vec<Arc<Service>>, problem: &str) -> Result<Option<Arc<Service>>, Rejection> {
    if services.len() > 1 {
        let ids: Vec<&str> = services.iter().map(|service| service.id.as_str()).collect();
        return Err(Rejection::invalid(format!("{problem}; name one of them: {}", ids.join(", "))));
    }
    Ok(services.pop())
}

fn no_model(message: String) -> Rejection {
    Rejection::new(StatusCode::NOT_FOUND, "model_not_found", message)
}

impl Client {
    pub fn identify(state: &AppState, gateway: &Gateway, request: &mut Request) -> Result<Self, Rejection> {
        if let Some(key) = key_in(gateway, request.headers()) {
            key.check_expiry()?;
            return Ok(Self::Key(key));
        }

        let token = request.headers().get(KEY_HEADER).map(|token| [&b"Bearer "[..], token.as_bytes()].concat());
        if let Some(token) = token.and_then(|token| HeaderValue::from_bytes(&token).ok()) {
            request.headers_mut().entry(header::AUTHORIZATION).or_insert(token);
        }

        let caller = node_http::authenticate::identify(state, request).map_err(|error| {
            let code = if error.code == Code::Unauthenticated { "invalid_api_key" } else { error.code.text() };
            let status = StatusCode::from_u16(error.code.status()).unwrap_or(StatusCode::UNAUTHORIZED);
            Rejection { retry_after_s: error.retry_after_s, ..Rejection::new(status, code, error.detail) }
        })?;

        let headers = request.headers();
        let project = headers.get(PROJECT_HEADER).or_else(|| headers.get("openai-project"));
        let project = project.and_then(|value| value.to_str().ok()).filter(|name| !name.is_empty());
        Ok(Self::User(caller, project.map(str::to_owned)))
    }

    /// The services with a model that it may call.
    pub fn services(&self, gateway: &Gateway) -> Vec<Arc<Service>> {
        let mut services: Vec<Arc<Service>> = match self {
            Self::Key(key) => gateway.service(&key.service).into_iter().collect(),
            Self::User(caller, project) => {
                let mut all = gateway.services();
                all.retain(|service| project.as_ref().is_none_or(|project| *project == service.project));
                all.retain(|service| caller.may(Permission::Submit, &service.project));
                all
            }
        };
        services.retain(|service| service.model().is_some());
        services
    }

    /// Brings the lists of its services' models up to date.
    pub async fn list_models(&self, gateway: &Gateway) {
        let services = self.services(gateway);
        let mut listings = Vec::new();
        for service in &services {
            listings.push(service.list_models(LIST_AGE_MAX));
        }
        join_all(listings).await;
    }

    /// Finds a service by a model that it declares, or else by its own name, or else by a model that its engines list.
    fn find_known(&self, gateway: &Gateway, name: &str) -> Result<Option<Found>, Rejection> {
        let services = self.services(gateway);
        let find = |matches: &dyn Fn(&Service) -> bool| {
            let found: Vec<Arc<Service>> = services.iter().filter(|service| matches(service)).cloned().collect();
            let problem =
                if found.len() > 1 { format!("several services have the model {name:?}") } else { String::new() };
            only_one(found, &problem)
        };

        if let Some(service) = find(&|service| service.declares(name))? {
            return Ok(Some(Found { service, model: name.to_owned() }));
        }
        if let Some(service) = find(&|service| service.name == name || service.id == name)? {
            let model = if service.lists(name) { name.to_owned() } else { service.model().unwrap_or_default() };
            return Ok(Some(Found { service, model }));
        }
        Ok(find(&|service| service.lists(name))?.map(|service| Found { service, model: name.to_owned() }))
    }

    pub async fn find(&self, gateway: &Gateway, name: &str) -> Result<Found, Rejection> {
        if let Some(found) = self.find_known(gateway, name)? {
            return Ok(found);
        }

        // An adapter may just have been loaded.
        Box::pin(self.list_models(gateway)).await;
        let found = self.find_known(gateway, name)?;
        found.ok_or_else(|| no_model(format!("the model {name:?} does not exist, or this key may not use it")))
    }

    /// The service for a request without a model: the one that keeps the response which it `follows`, or the only one.
    pub fn find_unnamed(&self, gateway: &Gateway, follows: Option<&str>) -> Result<Arc<Service>, Rejection> {
        let services = self.services(gateway);
        let keeper = follows.and_then(|id| services.iter().find(|service| service.home_of(id).is_some()).cloned());
        if let Some(service) = keeper {
            return Ok(service);
        }

        let only = only_one(services, "the request has no `model`, and this token may call several services")?;
        only.ok_or_else(|| no_model("this key may use no model".to_owned()))
    }

    pub fn begin_call(&self, gateway: &Gateway, service: Arc<Service>, estimate: u64) -> Result<Call, Rejection> {
        match self {
            Self::Key(key) => Call::begin(gateway, service, &key.name, Some(key), estimate),
            Self::User(caller, _) => Call::begin(gateway, service, &format!("user:{}", caller.user()), None, estimate),
        }
    }
}
