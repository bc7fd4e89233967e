//! Decides which requests belong to the portal, and serves its page and assets.

use crate::files::{File, PAGE, manual};
use crate::moved;
use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use node_config::PortalSection;
use node_http::middleware::OPEN_PATHS;
use node_http::state::AppState;
use tower::ServiceExt as _;

/// The folder of files whose names contain a hash of their content.
const ASSETS: &str = "/assets/";
/// The manual: `docs/jobs/run.md` below it is a page's source, and `docs/jobs/run` the portal's view of it.
const MANUAL: &str = "/manual/";
const NONCE_PLACEHOLDER: &str = "__CSP_NONCE__";
/// The content security policy, without the sources of styles.
const POLICY: &str = "default-src 'none'; script-src 'self'; img-src 'self' data:; font-src 'self'; connect-src 'self'; \
    base-uri 'none'; object-src 'none'; frame-ancestors 'none'; form-action 'self'";

/// Adds the portal to the finished `api`, whose own routes are served as before. The portal is on if an enabled
/// [`PortalSection`] is installed in `state`.
pub fn add_to(api: Router, state: AppState) -> Router {
    // A fallback set after the middleware is not wrapped by it. The clone keeps the API's original, wrapped fallback.
    api.clone().fallback(move |request: Request| {
        let is_enabled = state.extension::<PortalSection>().is_some_and(|portal| portal.enabled);
        let response = is_enabled.then(|| respond(request.method(), request.uri().path(), request.headers())).flatten();
        let api = api.clone();
        async move {
            match response {
                Some(response) => response,
                None => api.oneshot(request).await.into_response(),
            }
        }
    })
}

/// Returns `None` for a request that the API must handle.
fn respond(method: &Method, path: &str, headers: &HeaderMap) -> Option<Response> {
    if !matches!(*method, Method::GET | Method::HEAD) || is_api(path) {
        return None;
    }
    let is_page = path == "/" || path == PAGE;
    let mut response = match File::find(path).filter(|_| !is_page) {
        Some(file) => asset(file, accepts(headers, header::ACCEPT_ENCODING, "gzip")),
        None if path.starts_with(ASSETS) => not_found(),
        None if path.starts_with(MANUAL) => manual_file(&path[MANUAL.len()..], headers)?,
        None if is_page || accepts(headers, header::ACCEPT, "text/html") => page(File::find(PAGE)?),
        // Browsers ask for icons and the like by themselves, which must not be recorded as a denial.
        None if path == "/favicon.ico" || headers.contains_key("sec-fetch-dest") => not_found(),
        None => return None,
    };
    let headers = response.headers_mut();
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Some(response)
}

fn is_api(path: &str) -> bool {
    let is_below = |root: &&str| path.strip_prefix(*root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    OPEN_PATHS.iter().chain(&["/v1"]).any(is_below)
}

/// Whether a header such as `Accept` names `wanted` without `q=0`.
fn accepts(headers: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|entry| {
        let mut parts = entry.split(';').map(str::trim);
        let is_refusal = |part: &str| part.strip_prefix("q=").is_some_and(|quality| quality.parse() == Ok(0.0_f32));
        parts.next().is_some_and(|value| value.eq_ignore_ascii_case(wanted)) && !parts.any(is_refusal)
    })
}

/// The application's page. Its component library adds styles at run time, under a nonce that is new for each response.
fn page(file: &File) -> Response {
    let Some(html) = file.plain() else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };
    let nonce = data_encoding::BASE64URL_NOPAD.encode(&rand::random::<[u8; 18]>());
    let policy = format!("{POLICY}; style-src 'self' 'nonce-{nonce}'");
    let headers = [
        (header::CONTENT_TYPE, file.media_type()),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, &policy),
    ];
    (headers, String::from_utf8_lossy(html).replace(NONCE_PLACEHOLDER, &nonce)).into_response()
}

fn asset(file: &'static File, as_gzip: bool) -> Response {
    let Some(content) = (if as_gzip { Some(file.compressed) } else { file.plain() }) else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let caching = if file.path.starts_with(ASSETS) { "public, max-age=31536000, immutable" } else { "no-cache" };
    let headers = [
        (header::CONTENT_TYPE, file.media_type()),
        (header::CACHE_CONTROL, caching),
        (header::VARY, "accept-encoding"),
    ];
    (headers, as_gzip.then_some([(header::CONTENT_ENCODING, "gzip")]), content).into_response()
}

/// Serves a file of the manual. For a page's address, a browser gets the application, and other clients the source.
fn manual_file(path: &str, headers: &HeaderMap) -> Option<Response> {
    if let Some(address) = moved::new_address(path) {
        // Browsers would remember a permanent redirect, and the page may move again.
        let location = [(header::LOCATION, format!("{MANUAL}{address}"))];
        return Some((StatusCode::TEMPORARY_REDIRECT, location).into_response());
    }

    let file = manual(path);
    if file.is_none() && accepts(headers, header::ACCEPT, "text/html") {
        return Some(page(File::find(PAGE)?));
    }
    let Some((media_type, content)) = file.or_else(|| manual(&format!("{path}.md"))) else { return Some(not_found()) };
    Some(([(header::CONTENT_TYPE, media_type), (header::CACHE_CONTROL, "no-cache")], content).into_response())
}

fn not_found() -> Response {
    (StatusCode::NOT_FOUND, [(header::CACHE_CONTROL, "no-store")], "there is no such file\n").into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_segments_are_api_paths() {
        assert!(["/v1", "/v1/", "/v1/nothing", "/metrics", "/readyz/x"].into_iter().all(is_api));
        assert!(!["/", "/v10", "/versions", "/tasks/v1"].into_iter().any(is_api));
    }

    #[test]
    fn the_old_address_of_a_page_redirects_to_its_section() {
        let location = |path: &str| {
            let response = respond(&Method::GET, &format!("/manual/docs/{path}"), &HeaderMap::new())?;
            let location = response.headers().get(header::LOCATION)?.to_str().ok()?;
            assert_eq!(response.status(), StatusCode::TEMPORARY_REDIRECT);
            location.strip_prefix("/manual/docs/").map(str::to_owned)
        };

        assert_eq!(location("reasons/oom").as_deref(), Some("reference/reasons#oom"));
        assert_eq!(location("reasons/oom.md").as_deref(), Some("reference/reasons.md#oom"));
        assert_eq!(location("task").as_deref(), Some("reference/task"));
        for path in ["README", "reference/task", "reference/task.md", "reasons/nothing"] {
            assert_eq!(location(path), None, "{path}");
        }
    }

    #[test]
    fn a_quality_of_zero_refuses_an_encoding() {
        let takes_gzip = |value| {
            let headers = HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static(value))]);
            accepts(&headers, header::ACCEPT_ENCODING, "gzip")
        };
        assert!(["gzip", "br, GZIP;q=0.5", "deflate,gzip"].into_iter().all(takes_gzip));
        assert!(!["", "identity", "gzip;q=0", "br, gzip; q=0.000"].into_iter().any(takes_gzip));
    }
}
