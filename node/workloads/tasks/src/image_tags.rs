//! Finds out what the tags of a document's images stand for now, so that a service notices a new image under an old tag.

use adapter_files::registry::{look_up_tag, split_image};
use cpi::task::TaskDocument;
use node_secrets::Secrets;
use reqwest::Client;
use reqwest::header::HeaderValue;
use reqwest::redirect::Policy;
use std::collections::BTreeMap;
use std::time::Duration;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);

/// The digest of each image that has none in its name. It is `None` if the registry does not give it to this node.
pub async fn look_up_tags(secrets: &Secrets, project: &str, task: &TaskDocument) -> BTreeMap<String, Option<String>> {
    let images = task.image.iter().chain(task.variants.iter().filter_map(|variant| variant.image.as_ref()));
    let mut digests: BTreeMap<String, Option<String>> = images.map(|image| (image.clone(), None)).collect();
    digests.retain(|image, _| !image.contains('@'));

    let login = login(secrets, project, task);
    for (image, digest) in &mut digests {
        *digest = tokio::time::timeout(LOOKUP_TIMEOUT, look_up(image, login.clone())).await.ok().flatten();
    }
    digests
}

fn login(secrets: &Secrets, project: &str, task: &TaskDocument) -> Option<HeaderValue> {
    let secret = secrets.value(project, task.job.image_pull_secret.as_ref()?).ok()??;
    let encoded = data_encoding::BASE64.encode(secret.expose().trim_ascii());

    let mut login = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
    login.set_sensitive(true);
    Some(login)
}

async fn look_up(image: &str, login: Option<HeaderValue>) -> Option<String> {
    let secure = Client::builder().https_only(true).build().ok()?;
    if let Some(digest) = look_up_tag(&secure, "https", image, login.clone()).await {
        return Some(digest);
    }

    // As with Docker, only a registry on this machine may do without TLS.
    let host = split_image(image).0.split(':').next()?;
    if !matches!(host, "localhost" | "127.0.0.1") {
        return None;
    }

    let plain = Client::builder().redirect(Policy::none()).no_proxy().build().ok()?;
    look_up_tag(&plain, "http", image, login).await
}
