//! The calls of the Docker Engine API that plugins in containers need. podman serves the same API.
//!
//! Paths begin with the engine's own API version. The fields that are used here are the same in all of them.

use reqwest::header::{CONNECTION, UPGRADE};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Upgraded, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of an attached stream's frame that carries standard error.
const STDERR_FRAME: u8 = 2;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The image or container does not exist.
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Refused(String),
    #[error("{}", root_cause(.0))]
    Transport(#[from] reqwest::Error),
}

fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Image {
    pub id: String,
    pub repo_digests: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct State {
    #[serde(default)]
    pub running: bool,
    #[serde(default)]
    pub exit_code: i64,
    #[serde(default, rename = "OOMKilled")]
    pub oom_killed: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerId {
    id: String,
}

/// A client of one engine.
pub(super) struct Docker {
    client: Client,
    base: Url,
}

impl Docker {
    pub async fn connect(socket: &Path) -> Result<Self, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Version {
            api_version: String,
        }

        // reqwest needs a provider even without TLS. This fails only if the program has installed one already.
        adapter_dial::tls::install_provider();
        let client = Client::builder().unix_socket(socket).no_proxy().tls_certs_only([]).http1_only().build()?;
        let mut docker = Self { client, base: Url::parse("http://docker").expect("a valid URL") };

        let version: Version = fetch(docker.request(Method::GET, "version", &[])).await?;
        docker.base.set_path(&format!("v{}", version.api_version));
        Ok(docker)
    }

    pub async fn is_rootless(&self) -> Result<bool, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Info {
            security_options: Option<Vec<String>>,
        }

        let info: Info = fetch(self.request(Method::GET, "info", &[])).await?;
        Ok(info.security_options.iter().flatten().any(|option| option.contains("rootless")))
    }

    pub async fn image(&self, name: &str) -> Result<Image, Error> {
        fetch(self.request(Method::GET, &format!("images/{name}/json"), &[])).await
    }

    /// The ids of all containers, also stopped ones, that have `label`, given as `KEY=VALUE`.
    pub async fn containers(&self, label: &str) -> Result<Vec<String>, Error> {
        let filters = json!({ "label": [label] }).to_string();
        let request = self.request(Method::GET, "containers/json", &[("all", "true"), ("filters", &filters)]);

        let found: Vec<ContainerId> = fetch(request).await?;
        Ok(found.into_iter().map(|container| container.id).collect())
    }

    /// Returns the new container's id.
    pub async fn create(&self, name: &str, body: &Value) -> Result<String, Error> {
        let request = self.request(Method::POST, "containers/create", &[("name", name)]).json(body);
        fetch::<ContainerId>(request).await.map(|container| container.id)
    }

    /// Returns a connection that takes the container's standard input, and yields its output for [`demultiplex`].
    pub async fn attach(&self, id: &str) -> Result<Upgraded, Error> {
        let streams = ["stream", "stdin", "stdout", "stderr"].map(|name| (name, "true"));
        let request = self.request(Method::POST, &format!("containers/{id}/attach"), &streams);

        let response = send(request.header(CONNECTION, "Upgrade").header(UPGRADE, "tcp")).await?;
        Ok(response.upgrade().await?)
    }

    pub async fn start(&self, id: &str) -> Result<(), Error> {
        self.act(id, "start", &[]).await
    }

    /// Sends SIGTERM, and SIGKILL after `grace`.
    pub async fn stop(&self, id: &str, grace: Duration) -> Result<(), Error> {
        self.act(id, "stop", &[("t", &grace.as_secs().to_string())]).await
    }

    pub async fn kill(&self, id: &str) -> Result<(), Error> {
        self.act(id, "kill", &[("signal", "SIGKILL")]).await
    }

    /// Returns when the container has exited or the call has failed. It has no timeout.
    pub async fn wait(&self, id: &str) {
        let url = self.url(&format!("containers/{id}/wait"), &[]);

        // Docker sends the headers at once, and the body at the exit.
        if let Ok(response) = self.client.post(url).send().await {
            let _ = response.bytes().await;
        }
    }

    pub async fn state(&self, id: &str) -> Result<State, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Container {
            state: State,
        }

        let container: Container = fetch(self.request(Method::GET, &format!("containers/{id}/json"), &[])).await?;
        Ok(container.state)
    }

    /// Removes the container, even if it runs, with its anonymous volumes.
    pub async fn remove(&self, id: &str) -> Result<(), Error> {
        let request = self.request(Method::DELETE, &format!("containers/{id}"), &[("force", "true"), ("v", "true")]);
        send(request).await.map(drop)
    }

    async fn act(&self, id: &str, action: &str, query: &[(&str, &str)]) -> Result<(), Error> {
        send(self.request(Method::POST, &format!("containers/{id}/{action}"), query)).await.map(drop)
    }

    fn request(&self, method: Method, path: &str, query: &[(&str, &str)]) -> RequestBuilder {
        self.client.request(method, self.url(path, query)).timeout(REQUEST_TIMEOUT)
    }

    fn url(&self, path: &str, query: &[(&str, &str)]) -> Url {
        let mut url = self.base.clone();
        url.path_segments_mut().expect("an HTTP URL has a path").pop_if_empty().extend(path.split('/'));

        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        url
    }
}

async fn send(request: RequestBuilder) -> Result<Response, Error> {
    #[derive(Deserialize)]
    struct Refusal {
        message: String,
    }

    let response = request.send().await?;
    let status = response.status();
    if !status.is_client_error() && !status.is_server_error() {
        return Ok(response);
    }

    let message = response.json::<Refusal>().await.map_or_else(|_| status.to_string(), |refusal| refusal.message);
    Err(if status == StatusCode::NOT_FOUND { Error::NotFound(message) } else { Error::Refused(message) })
}

async fn fetch<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, Error> {
    Ok(send(request).await?.json().await?)
}

/// Splits an attached container's output until it ends. A slow reader applies backpressure to the container.
///
/// Each frame has a header of eight bytes: the stream's number, three zeros, and the payload's length, big-endian.
pub(super) async fn demultiplex<W: AsyncWrite + Unpin>(
    mut output: impl AsyncRead + Unpin,
    mut stdout: W,
    mut stderr: W,
) -> std::io::Result<()> {
    loop {
        let mut header = [0; 8];
        output.read_exact(&mut header).await?;

        let [stream, _, _, _, length @ ..] = header;
        let mut payload = (&mut output).take(u32::from_be_bytes(length).into());
        let target = if stream == STDERR_FRAME { &mut stderr } else { &mut stdout };
        tokio::io::copy(&mut payload, target).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_go_to_their_streams_and_a_cut_frame_ends_the_output() {
        let frames = b"\x01\0\0\0\0\0\0\x02ab\x02\0\0\0\0\0\0\x01!\x01\0\0\0\0\0\0\0\x01\0\0\0\xff\xff\xff\xffc";
        let mut stdout = Vec::new();
        let mut stderr = Vec::new();

        let end = demultiplex(&frames[..], &mut stdout, &mut stderr).await.unwrap_err();
        assert_eq!(end.kind(), std::io::ErrorKind::UnexpectedEof);
        assert_eq!(stdout, b"abc");
        assert_eq!(stderr, b"!");
    }
}
