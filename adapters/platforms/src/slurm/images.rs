//! Asks a registry which digest an image's tag stands for. Apptainer and Pyxis pull on each node and report no digest,
//! so a job gets its image by digest from the start.

use super::site::Site;
use adapter_contract::contract::{RunKey, RunRequest};
use adapter_contract::pinned_image;
use adapter_contract::sync::lock;
use adapter_files::registry::{look_up_tag, split_image};
use reqwest::Client;
use reqwest::header::HeaderValue;
use reqwest::redirect::Policy;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

/// Leaves time for the submission within the node's call.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);

/// The digests that runs were submitted with.
#[derive(Default)]
pub(super) struct ImageDigests {
    client: OnceLock<Option<Client>>,
    /// One for each rank, or none if the lookup failed.
    runs: Mutex<BTreeMap<RunKey, Vec<String>>>,
}

impl ImageDigests {
    /// Replaces the tag of the run's image with its digest. If the registry does not give it, the tag stays: the
    /// cluster's nodes may have a mirror or a login.
    pub async fn pin(&self, site: &Site, request: &mut RunRequest) {
        let is_enabled = site.pin_images && site.images.is_some();
        let Some(image) = request.image.clone().filter(|image| is_enabled && !image.contains('@')) else { return };

        // A repeated submission finds the job of the first.
        let is_known = lock(&self.runs).contains_key(&request.key);
        if !is_known {
            let digest = tokio::time::timeout(LOOKUP_TIMEOUT, self.look_up(site, &image)).await.ok().flatten();
            let digests = digest.map(|digest| vec![digest; request.ranks as usize]).unwrap_or_default();
            lock(&self.runs).entry(request.key).or_insert(digests);
        }

        if let Some(digest) = self.of(request.key).first() {
            request.image = Some(pinned_image(&image, digest));
        }
    }

    pub fn of(&self, key: RunKey) -> Vec<String> {
        lock(&self.runs).get(&key).cloned().unwrap_or_default()
    }

    pub fn forget(&self, key: RunKey) {
        lock(&self.runs).remove(&key);
    }

    async fn look_up(&self, site: &Site, image: &str) -> Option<String> {
        super::script::check_image(image).ok()?;
        // A task chooses the server, so it needs a certificate unless the operator has waived that for the jobs.
        let needs_tls = !site.image_args.iter().any(|word| word == "--no-https");
        let client = self.client.get_or_init(|| {
            // Fails only if the program has installed a provider already.
            adapter_dial::tls::install_provider();
            let redirects = if needs_tls { Policy::default() } else { Policy::none() };
            Client::builder().https_only(needs_tls).redirect(redirects).build().ok()
        });
        let client = client.as_ref()?;

        let login = read_login(site.registry_auth_file.clone(), split_image(image).0).await;
        look_up_tag(client, if needs_tls { "https" } else { "http" }, image, login).await
    }
}

/// The login for exactly `host`, from a file in the format of Docker's `config.json`.
async fn read_login(file: Option<PathBuf>, host: &str) -> Option<HeaderValue> {
    let file = file?;
    let read = move || -> std::io::Result<serde_json::Value> { Ok(serde_json::from_slice(&std::fs::read(file)?)?) };
    let config = tokio::task::spawn_blocking(read).await.ok()?;
    let config = config.inspect_err(|error| tracing::warn!(%error, "failed to read registry_auth_file")).ok()?;

    let (_, entry) = config["auths"].as_object()?.iter().find(|(name, _)| host_of_login(name) == host)?;
    let mut login = HeaderValue::from_str(&format!("Basic {}", entry["auth"].as_str()?)).ok()?;
    login.set_sensitive(true);
    Some(login)
}

/// A login is named by a host or, as Docker Hub's is, by a URL.
fn host_of_login(name: &str) -> &str {
    let host = name.split_once("://").and_then(|(_, rest)| rest.split('/').next()).unwrap_or(name);
    if matches!(host, "docker.io" | "index.docker.io") { "registry-1.docker.io" } else { host }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};

    /// Serves `team/app:1` to those who fetch a token, and `team/private:1` to `a:b`. Returns its address.
    fn registry(digest: String) -> std::net::SocketAddr {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();

        std::thread::spawn(move || {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let response = if head.starts_with("GET /token?service=s&scope=repository%3Ateam%2Fapp%3Apull ") {
                    "200 OK\r\n\r\n{\"token\":\"t\"}".to_owned()
                } else if head.starts_with("GET /token?") && head.contains("Basic YTpi") {
                    "200 OK\r\n\r\n{\"token\":\"p\"}".to_owned()
                } else if (head.starts_with("HEAD /v2/team/app/manifests/1 ") && head.contains("Bearer t"))
                    || (head.starts_with("HEAD /v2/team/private/manifests/1 ") && head.contains("Bearer p"))
                {
                    format!("200 OK\r\nDocker-Content-Digest: {digest}\r\n\r\n")
                } else {
                    format!("401 No\r\nWWW-Authenticate: Bearer realm=\"http://{address}/token\",service=\"s\"\r\n\r\n")
                };
                stream.write_all(format!("HTTP/1.0 {response}").as_bytes()).unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn a_public_tag_is_resolved_and_a_private_one_is_not() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let address = registry(digest.clone());
        let site = Site { image_args: vec!["--no-https".to_owned()], ..Site::default() };
        let images = ImageDigests::default();

        assert_eq!(images.look_up(&site, &format!("{address}/team/app:1")).await, Some(digest));
        assert_eq!(images.look_up(&site, &format!("{address}/team/private:1")).await, None);
        assert_eq!(split_image("python"), ("registry-1.docker.io", "library/python".to_owned(), "latest"));
    }

    #[tokio::test]
    async fn a_private_tag_is_resolved_only_with_its_own_registrys_login() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let address = registry(digest.clone()).to_string();
        let file = tempfile::NamedTempFile::new().unwrap();
        let registry_auth_file = Some(file.path().to_owned());
        let site = Site { image_args: vec!["--no-https".to_owned()], registry_auth_file, ..Site::default() };
        let images = ImageDigests::default();

        for (host, expected) in [("other.example", None), (address.as_str(), Some(digest))] {
            let logins = serde_json::json!({ "auths": { host: { "auth": "YTpi" } } });
            std::fs::write(file.path(), logins.to_string()).unwrap();
            assert_eq!(images.look_up(&site, &format!("{address}/team/private:1")).await, expected);
        }
        assert_eq!(host_of_login("https://index.docker.io/v1/"), split_image("python").0);
    }
}
