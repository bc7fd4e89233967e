//! The listener of `gateway.listen`: HTTP and WebSocket to services without a model, at `/PROJECT/NAME/`.
//!
//! It takes only the keys of services, so that no credential for the API is ever sent to a web origin that users' code controls.

use super::{name_replica, read_body, remove_hop_headers};
use crate::call::{Call, Outcome};
use crate::forward::{Outgoing, Relayed, forward};
use crate::gateway::Gateway;
use crate::keys::Key;
use crate::rejection::Rejection;
use crate::router::Prompt;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use node_api::access::CSRF_HEADER;
use node_api::auth::bearer;
use node_telemetry::internal::spawn_task;
use std::sync::Arc;

/// The beginning of the names of the portal's cookies, which browsers send to every port of a host.
const OWN_COOKIES: &[u8] = b"causeway";

/// The router of the listener.
pub fn listener(gateway: Gateway) -> Router {
    Router::new().fallback(move |request: Request| async move {
        let Some(key) = key_of(&gateway, request.headers()) else {
            let message = "send a key of the service as a bearer token, or as the password of basic authentication";
            let rejection = Rejection::new(StatusCode::UNAUTHORIZED, "invalid_api_key", message);
            return ([(header::WWW_AUTHENTICATE, "Basic realm=\"service key\"")], rejection).into_response();
        };
        respond(&gateway, key, request).await.into_response()
    })
}

fn key_of(gateway: &Gateway, headers: &HeaderMap) -> Option<Arc<Key>> {
    let authorization = headers.get(header::AUTHORIZATION)?.as_bytes();
    let key = match bearer(authorization) {
        Some(token) => gateway.0.keys.find(token),
        None => {
            let pair = data_encoding::BASE64.decode(authorization.strip_prefix(b"Basic ")?).ok()?;
            gateway.0.keys.find(pair.rsplit(|byte| *byte == b':').next()?)
        }
    };
    key.filter(|key| gateway.service(&key.service).is_some())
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

async fn respond(gateway: &Gateway, key: Arc<Key>, request: Request) -> Result<Response, Rejection> {
    let (mut head, body) = request.into_parts();
    let prefix = format!("/{}", key.service);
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
        let rejection =
            Rejection::new(StatusCode::UNAUTHORIZED, "invalid_api_key", format!("this key is for {prefix}/"));
        return Ok(([(header::WWW_AUTHENTICATE, "Basic realm=\"service key\"")], rejection).into_response());
    };
    let mut headers = head.headers;
    let is_websocket = headers.get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"));
    let client = head.extensions.remove::<OnUpgrade>().filter(|_| is_websocket);
    remove_credentials(&mut headers);
    remove_hop_headers(&mut headers);
    headers.remove(header::EXPECT);
    if client.is_some() {
        add_upgrade(&mut headers);
    }
    let host = head.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    headers.entry(header::HOST).or_insert(host.unwrap_or(HeaderValue::from_static("localhost")));
    if let Ok(prefix) = HeaderValue::from_str(&prefix) {
        headers.insert("x-forwarded-prefix", prefix);
    }
    let (body, _reserved) = read_body(gateway, body).await?;
    let call = Call::begin(gateway, service, &key.name, Some(&key), 0)?;
    let outgoing = Outgoing { method: head.method, uri, headers, body, prompt: Prompt::default(), is_for_model: false };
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

/// Copies a WebSocket's bytes. It counts as a request in flight until it closes, or its key is revoked.
async fn tunnel(client: OnUpgrade, mut held: Relayed, key: Arc<Key>) {
    let Ok(client) = client.await else { return };
    let Some((replica, _lease)) = held.upgrade() else { return };
    held.call.outcome = Outcome::Served;
    key.revoked.run_until_cancelled(adapter_stream::splice(TokioIo::new(client), replica)).await;
}
