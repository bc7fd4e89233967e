//! HTTP and WebSocket to services without a model: at `/PROJECT/NAME/` of `gateway.listen`, and below `/gateway` of the API.
//!
//! Both take only the keys of services, so that no credential for the API is ever sent to a web origin that users' code
//! controls. The API shares the portal's origin. It takes no key that a browser would send by itself, so it shows no page.

use super::client::{KEY_HEADER, key_in};
use super::cors::{self, Origin};
use super::{name_replica, read_body, remove_hop_headers};
use crate::call::{Call, Outcome};
use crate::forward::{Outgoing, forward};
use crate::gateway::Gateway;
use crate::keys::Key;
use crate::rejection::Rejection;
use crate::relay::Relayed;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use node_api::access::CSRF_HEADER;
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;
use std::time::Duration;

pub(super) const API_PREFIX: &str = "/gateway";
/// The beginning of the names of the portal's cookies, which browsers send to every port of a host.
const OWN_COOKIES: &[u8] = b"causeway";
/// The beginnings of the names of headers with which a response changes how a browser treats its whole origin.
const ORIGIN_HEADERS: [&str; 9] = [
    "set-cookie",
    "access-control-",
    "www-authenticate",
    "clear-site-data",
    "service-worker-",
    "strict-transport-",
    "alt-svc",
    "nel",
    "report",
];

/// Where a request has arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Listener,
    Api,
}

impl Place {
    fn prefix(self) -> &'static str {
        if self == Self::Api { API_PREFIX } else { "" }
    }

    fn unauthorized(self, message: impl Into<String>) -> Response {
        let mut response = Rejection::new(StatusCode::UNAUTHORIZED, "invalid_api_key", message).into_response();
        if self == Self::Listener {
            let challenge = HeaderValue::from_static("Basic realm=\"service key\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

/// The router of the listener.
pub fn listener(gateway: Gateway) -> Router {
    Router::new().fallback(move |request: Request| async move { serve(&gateway, Place::Listener, request).await })
}

pub(super) async fn serve(gateway: &Gateway, place: Place, request: Request) -> Response {
    let origin = Origin::of(&request).filter(|origin| {
        let mut names = request.uri().path().strip_prefix(place.prefix()).unwrap_or_default().split('/').skip(1);
        let id = crate::service_id(names.next().unwrap_or_default(), names.next().unwrap_or_default());
        gateway.service(&id).is_some_and(|service| service.allows_origin(origin.name()))
    });

    let preflight = cors::preflight(&request).filter(|_| origin.is_some());
    let key = key_of(gateway, place, request.headers());
    let mut response = match (preflight, key) {
        (Some(response), _) => response,
        (None, Some(key)) => respond(gateway, place, key, request).await.into_response(),
        (None, None) if place == Place::Api => place.unauthorized("send a key of the service as a bearer token"),
        (None, None) => place
            .unauthorized("send a key of the service as a bearer token, or as the password of basic authentication"),
    };

    if let Some(origin) = origin {
        origin.allow(response.headers_mut());
    }
    response
}

fn key_of(gateway: &Gateway, place: Place, headers: &HeaderMap) -> Option<Arc<Key>> {
    let as_password = || {
        let authorization = headers.get(header::AUTHORIZATION).filter(|_| place == Place::Listener)?;
        let pair = data_encoding::BASE64.decode(authorization.as_bytes().strip_prefix(b"Basic ")?).ok()?;
        gateway.0.keys.find(pair.rsplit(|byte| *byte == b':').next()?)
    };
    key_in(gateway, headers).or_else(as_password).filter(|key| gateway.service(&key.service).is_some())
}

/// Where a redirect leads below `prefix`, if it points into the replica and lacks the prefix.
fn relocated(location: &str, prefix: &str, own_hosts: &[&str]) -> Option<String> {
    let absolute = location.strip_prefix("http://").or_else(|| location.strip_prefix("https://"));
    let target = match absolute.or_else(|| location.strip_prefix("//")) {
        Some(rest) => {
            let (host, target) = rest.split_at(rest.find('/')?);
            own_hosts.contains(&host).then_some(target)?
        }
        None => location.starts_with('/').then_some(location)?,
    };

    let has_prefix = target.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']));
    Some(if has_prefix { target.to_owned() } else { format!("{prefix}{target}") })
}

fn keep_redirect_inside(headers: &mut HeaderMap, prefix: &str, host: &HeaderValue, port: u16) {
    let Some(location) = headers.get(header::LOCATION).and_then(|value| value.to_str().ok()) else { return };
    let local = [format!("localhost:{port}"), format!("127.0.0.1:{port}")];

    let moved = relocated(location, prefix, &[host.to_str().unwrap_or_default(), &local[0], &local[1]]);
    if let Some(moved) = moved.and_then(|moved| HeaderValue::try_from(moved).ok()) {
        headers.insert(header::LOCATION, moved);
    }
}

/// Leaves a response nothing with which it could act on the portal's origin.
fn confine(headers: &mut HeaderMap) {
    let is_for_origin = |name: &&HeaderName| ORIGIN_HEADERS.iter().any(|start| name.as_str().starts_with(start));
    let removed: Vec<HeaderName> = headers.keys().filter(is_for_origin).cloned().collect();
    for name in removed {
        headers.remove(name);
    }

    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // A browser must not show from its cache what it could not have asked for.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
}

fn is_own_cookie(pair: &[u8]) -> bool {
    let name = pair.split(|byte| *byte == b'=').next().unwrap_or_default();
    name.windows(OWN_COOKIES.len()).any(|part| part == OWN_COOKIES)
}

fn remove_credentials(headers: &mut HeaderMap) {
    let pairs = headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let kept: Vec<&[u8]> = pairs.map(<[u8]>::trim_ascii).filter(|pair| !is_own_cookie(pair)).collect();
    let cookies = HeaderValue::from_bytes(&kept.join(&b"; "[..])).ok().filter(|line| !line.is_empty());
    for name in [header::AUTHORIZATION, header::PROXY_AUTHORIZATION, header::COOKIE] {
        headers.remove(name);
    }
    headers.remove(CSRF_HEADER);
    headers.extend(cookies.map(|line| (header::COOKIE, line)));
}

async fn respond(gateway: &Gateway, place: Place, key: Arc<Key>, request: Request) -> Result<Response, Rejection> {
    if let Err(expired) = key.check_expiry() {
        return Ok(place.unauthorized(expired.message));
    }

    let (mut head, body) = request.into_parts();
    let prefix = format!("{}/{}", place.prefix(), key.service);
    let service = gateway.service(&key.service).filter(|service| service.model().is_none()).ok_or_else(|| {
        Rejection::new(
            StatusCode::NOT_FOUND,
            "unknown_url",
            "this key is for a model, which is at the API's /openai/v1",
        )
    })?;
    if head.uri.path() == prefix {
        return Ok(Redirect::temporary(&format!("{prefix}/")).into_response());
    }
    let target = head.uri.path_and_query().and_then(|target| target.as_str().strip_prefix(prefix.as_str()));
    let Some(uri) = target.filter(|rest| rest.starts_with('/')).and_then(|rest| rest.parse::<Uri>().ok()) else {
        // With 401, a browser asks for the key of the other service.
        return Ok(place.unauthorized(format!("this key is for {prefix}/")));
    };
    let mut headers = head.headers;
    let is_websocket = headers.get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"));
    let client = head.extensions.remove::<OnUpgrade>().filter(|_| is_websocket);
    remove_credentials(&mut headers);
    if headers.get(KEY_HEADER).is_some_and(|secret| gateway.0.keys.find(secret.as_bytes()).is_some()) {
        headers.remove(KEY_HEADER);
    }
    remove_hop_headers(&mut headers);
    headers.remove(header::EXPECT);
    if client.is_some() {
        add_upgrade(&mut headers);
    }
    let host = head.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    let host = headers.entry(header::HOST).or_insert(host.unwrap_or(HeaderValue::from_static("localhost"))).clone();
    if let Ok(prefix) = HeaderValue::from_str(&prefix) {
        headers.insert("x-forwarded-prefix", prefix);
    }
    let (body, _reserved) = read_body(gateway, body).await?;
    let call = Call::begin(gateway, service, &key.name, Some(&key), 0)?;
    let outgoing = Outgoing { method: head.method, uri, headers, body, ..Outgoing::default() };
    let (head, mut body) = forward(call, outgoing).await?.into_parts();
    let mut headers = head.headers;
    remove_hop_headers(&mut headers);
    name_replica(&mut headers, &body);
    let cookies = headers.get_all(header::SET_COOKIE).iter().filter(|line| !is_own_cookie(line.as_bytes()));
    let cookies: Vec<HeaderValue> = cookies.cloned().collect();
    headers.remove(header::SET_COOKIE);
    for line in cookies {
        headers.append(header::SET_COOKIE, line);
    }

    keep_redirect_inside(&mut headers, &prefix, &host, body.link().map_or(0, |link| link.port));
    if place == Place::Api {
        confine(&mut headers);
    }

    let body = if head.status == StatusCode::SWITCHING_PROTOCOLS {
        let Some(client) = client else {
            return Err(body.call.reject(Rejection::replica_failed("the replica switched protocols unasked")));
        };
        add_upgrade(&mut headers);
        spawn_task(tunnel(client, body, key));
        Body::empty()
    } else {
        body.finish_if_empty();
        Body::new(body)
    };
    let mut response = Response::new(body);
    (*response.status_mut(), *response.headers_mut()) = (head.status, headers);
    Ok(response)
}

fn add_upgrade(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
}

/// Copies a WebSocket's bytes. It counts as a request in flight until it closes, or its key ends.
async fn tunnel(client: OnUpgrade, mut held: Relayed, key: Arc<Key>) {
    let Ok(client) = client.await else { return };
    let Some((replica, _lease)) = held.upgrade() else { return };
    held.call.outcome = Outcome::Served;

    let copying = key.revoked.run_until_cancelled(adapter_stream::splice(TokioIo::new(client), replica));
    let _ = tokio::time::timeout(key.time_left().unwrap_or(Duration::MAX), copying).await;
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_redirect_into_the_replica_stays_below_the_prefix() {
        for (location, expected) in [
            ("/sub/?a=b", Some("/p/s/sub/?a=b")),
            ("/p/s/sub/", Some("/p/s/sub/")),
            ("/p/site", Some("/p/s/p/site")),
            ("http://node:7482/sub/", Some("/p/s/sub/")),
            ("https://other.example/sub/", None),
            ("//other.example/", None),
            ("sub/", None),
        ] {
            assert_eq!(super::relocated(location, "/p/s", &["node:7482"]).as_deref(), expected);
        }
    }
}
