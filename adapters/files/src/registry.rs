//! Asks an image's registry which digest its tag stands for.

use adapter_contract::is_image_digest;
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Client, Response, StatusCode, Url};

const TOKEN_BYTES_MAX: usize = 64 << 10;
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

/// The digest, unless the registry does not give it. `login` is a value of `Authorization`, and is sent only on request.
pub async fn look_up_tag(client: &Client, scheme: &str, image: &str, login: Option<HeaderValue>) -> Option<String> {
    let (host, repository, tag) = split_image(image);
    let url = format!("{scheme}://{host}/v2/{repository}/manifests/{tag}");
    let request = || client.head(&url).header(ACCEPT, MANIFEST_TYPES);

    let mut response = request().send().await.ok()?;
    if response.status() == StatusCode::UNAUTHORIZED {
        let authorized = match token_url(&response, &repository) {
            Some(url) => request().bearer_auth(fetch_token(client, url, login).await?),
            None => request().header(AUTHORIZATION, login?),
        };
        response = authorized.send().await.ok()?;
    }

    let digest = response.headers().get("docker-content-digest")?.to_str().ok()?;
    (response.status().is_success() && is_image_digest(digest)).then(|| digest.to_owned())
}

/// The host, repository and tag of an image, by Docker's rules.
pub fn split_image(image: &str) -> (&str, String, &str) {
    let named = image.split_once('/').filter(|(host, _)| host.contains(['.', ':']) || *host == "localhost");
    let (host, rest) = named.unwrap_or(("docker.io", image));
    let (repository, tag) = rest.split_once(':').unwrap_or((rest, "latest"));
    if !matches!(host, "docker.io" | "index.docker.io") {
        return (host, repository.to_owned(), tag);
    }

    let library = if repository.contains('/') { "" } else { "library/" };
    ("registry-1.docker.io", format!("{library}{repository}"), tag)
}

/// Where the challenge `Bearer realm="URL",service="NAME"` sends a client.
fn token_url(refusal: &Response, repository: &str) -> Option<Url> {
    let challenge = refusal.headers().get(WWW_AUTHENTICATE)?.to_str().ok()?.strip_prefix("Bearer ")?;
    let parameter = |name: &str| challenge.split_once(&format!("{name}=\""))?.1.split('"').next();

    let mut url = Url::parse(parameter("realm")?).ok()?;
    url.query_pairs_mut()
        .extend_pairs(parameter("service").map(|service| ("service", service)))
        .append_pair("scope", &format!("repository:{repository}:pull"));

    // The registry gets the token, so it must not name a service that trusts this machine's address.
    (url.scheme() == "https" || url.origin() == refusal.url().origin()).then_some(url)
}

async fn fetch_token(client: &Client, url: Url, login: Option<HeaderValue>) -> Option<String> {
    let mut request = client.get(url);
    if let Some(login) = login {
        request = request.header(AUTHORIZATION, login);
    }

    let mut response = request.send().await.ok()?;
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.ok()?.filter(|_| body.len() < TOKEN_BYTES_MAX) {
        body.extend_from_slice(&piece);
    }

    let reply: serde_json::Value = serde_json::from_slice(&body).ok()?;
    reply["token"].as_str().or(reply["access_token"].as_str()).map(str::to_owned)
}
