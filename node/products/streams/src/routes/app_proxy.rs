//! The reverse proxy from an app's host name into its run, for HTTP and WebSocket.

use crate::apps::Apps;
use crate::apps::links::{HOST_PREFIX, Link, SIGN_IN_PATH};
use adapter_contract::attach::{RunStream, Target};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, Version, header};
use axum::response::{IntoResponse as _, Response};
use futures::FutureExt as _;
use futures::future::Either;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use node_http::state::AppState;
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tower::{Service as _, service_fn};

/// Serves the host names of apps, and passes all other requests to `api`.
pub fn serve_apps(api: Router, state: AppState) -> Router {
    let api: Router = api.with_state(());
    Router::new().fallback_service(service_fn(move |request: Request| {
        let label = host_of(&request).and_then(|host| host.split('.').next());
        match label.filter(|label| label.starts_with(HOST_PREFIX)).zip(state.extension::<Apps>()) {
            Some((label, apps)) => {
                let link = apps.links.find(label);
                Either::Left(respond(apps.clone(), link, request).map(Ok).boxed())
            }
            // A router is always ready.
            None => Either::Right(api.clone().call(request)),
        }
    }))
}

fn host_of(request: &Request) -> Option<&str> {
    request.uri().host().or_else(|| request.headers().get(header::HOST)?.to_str().ok())
}

async fn respond(apps: Apps, link: Option<Arc<Link>>, mut request: Request) -> Response {
    let Some(link) = link else {
        return (StatusCode::GONE, "This link has expired. Open the app again from the portal.\n").into_response();
    };
    let refused = (StatusCode::FORBIDDEN, "This browser is not signed in. Open the app again from the portal.\n");

    if request.uri().path() == SIGN_IN_PATH {
        let Some(cookie) = link.sign_in(request.uri().query().unwrap_or_default()) else {
            return refused.into_response();
        };
        let headers = [(header::SET_COOKIE, cookie), (header::LOCATION, link.destination.first_page.clone())];
        return (StatusCode::SEE_OTHER, headers).into_response();
    }

    if !admit(&link, request.headers_mut()) {
        return refused.into_response();
    }

    let forwarded = async {
        let permit = Arc::clone(&link.streams).acquire_owned().await.expect("the semaphore is never closed");
        let to = &link.destination;
        let stream = apps.streams.enter(to.task, to.rank, Target::Port { port: to.port }, &to.user).await;
        let stream = stream.map_err(|error| error.message)?;
        forward(&link, stream, permit, request).await.map_err(|error| error.to_string())
    };
    forwarded.await.unwrap_or_else(|cause| {
        let headers = [(header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
        (StatusCode::BAD_GATEWAY, headers, format!("The app cannot be reached: {cause}\n")).into_response()
    })
}

/// Checks the link's cookie and the request's origin, and rewrites the headers as if the app were visited on loopback.
fn admit(link: &Link, headers: &mut HeaderMap) -> bool {
    // The apps of other runs are on the same site, so browsers send the cookie with their requests too.
    if headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes() != link.origin.as_bytes()) {
        return false;
    }

    let own_prefix = format!("{}=", link.cookie_name());
    let lines = headers.get_all(header::COOKIE).iter();
    let cookies: Vec<&[u8]> =
        lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii).collect();
    if !cookies.iter().filter_map(|cookie| cookie.strip_prefix(own_prefix.as_bytes())).any(|value| link.accepts(value))
    {
        return false;
    }

    let others: Vec<&[u8]> = cookies.into_iter().filter(|cookie| !cookie.starts_with(own_prefix.as_bytes())).collect();
    let others = HeaderValue::from_bytes(&others.join(&b"; "[..])).ok().filter(|line| !line.is_empty());
    headers.remove(header::COOKIE);
    headers.extend(others.map(|line| (header::COOKIE, line)));

    // Jupyter refuses other hosts than loopback, and compares the host with these two headers.
    let host = format!("localhost:{}", link.destination.port);
    for name in [header::ORIGIN, header::REFERER] {
        let path = headers.get(&name).and_then(|value| value.to_str().ok()?.strip_prefix(&link.origin));
        if let Some(Ok(value)) = path.map(|path| HeaderValue::from_str(&format!("http://{host}{path}"))) {
            headers.insert(name, value);
        }
    }
    headers.insert(header::HOST, HeaderValue::from_str(&host).expect("it has only letters, digits and a colon"));
    true
}

/// Sends one request on `stream`. The response's body, or the WebSocket, ends early if the link is closed.
async fn forward(
    link: &Link,
    stream: RunStream,
    permit: OwnedSemaphorePermit,
    mut request: Request,
) -> Result<Response, hyper::Error> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let permit = Arc::new(permit);

    let connection = connection.with_upgrades().map(drop).boxed();
    let closed = link.closed.clone();
    let connection_permit = Arc::clone(&permit);
    spawn_task(async move {
        closed.run_until_cancelled(connection).await;
        drop(connection_permit);
    });

    // A request of HTTP/2 has an absolute URI.
    let target = request.uri().path_and_query().cloned();
    *request.uri_mut() = target.map_or_else(Uri::default, Uri::from);
    *request.version_mut() = Version::HTTP_11;
    let browser = request.extensions_mut().remove::<OnUpgrade>();

    let mut response = sender.send_request(request).await?;
    if let Some(browser) = browser.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
        let app = hyper::upgrade::on(&mut response);
        let closed = link.closed.clone();
        spawn_task(async move {
            if let Ok((browser, app)) = tokio::try_join!(browser, app) {
                closed.run_until_cancelled(adapter_stream::splice(TokioIo::new(browser), TokioIo::new(app))).await;
            }
            drop(permit);
        });
    }
    Ok(response.map(Body::new))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apps::links::Links;
    use crate::apps::links::tests::{never, open};

    fn headers(lines: &[(header::HeaderName, &str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
    }

    #[tokio::test]
    async fn only_the_signed_in_browser_is_admitted_and_the_run_never_gets_its_cookie() {
        let links = Links::default();
        let (_, link, code) = open(&links, "ada", never());
        let (_, other, other_code) = open(&links, "ada", never());
        let cookie_of = |link: &Link, code| link.sign_in(code).unwrap().split(';').next().unwrap().to_owned();
        let cookie = cookie_of(&link, &code);

        assert!(!admit(&link, &mut headers(&[])));
        assert!(!admit(&link, &mut headers(&[(header::COOKIE, &cookie_of(&other, &other_code))])));
        assert!(!admit(&link, &mut headers(&[(header::COOKIE, &cookie), (header::ORIGIN, &other.origin)])));

        let mut sent = headers(&[
            (header::COOKIE, &format!("_xsrf=1; {cookie}")),
            (header::COOKIE, "theme=dark"),
            (header::ORIGIN, &link.origin),
            (header::REFERER, &format!("{}/lab", link.origin)),
        ]);
        assert!(admit(&link, &mut sent));
        let expected = headers(&[
            (header::COOKIE, "_xsrf=1; theme=dark"),
            (header::ORIGIN, "http://localhost:8888"),
            (header::REFERER, "http://localhost:8888/lab"),
            (header::HOST, "localhost:8888"),
        ]);
        assert_eq!(sent, expected);
    }
}
