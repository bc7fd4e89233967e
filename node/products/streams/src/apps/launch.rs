//! Starts an app in a run, as `exec` would.

use super::links::secret;
use adapter_contract::attach::RunStream;
use adapter_stream::exec::{Frame, FrameCodec, Start};
use futures::{SinkExt as _, StreamExt as _};
use node_api::problem::{ApiError, Code};
use serde::Deserialize;
use std::io;
use std::time::Duration;
use tokio_util::codec::Framed;
use utoipa::ToSchema;

/// A first import of TensorFlow from a shared file system takes over a minute.
const START_TIMEOUT: Duration = Duration::from_secs(180);
const PRINTED_BYTES_MAX: usize = 16 << 10;
const NOT_INSTALLED: u8 = 127;

/// A web app that a run has installed.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = RunApp)]
pub(crate) enum App {
    JupyterLab,
    TensorBoard,
}

impl App {
    /// Also the name of its Python package.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::JupyterLab => "jupyterlab",
            Self::TensorBoard => "tensorboard",
        }
    }
}

/// What the scripts print.
#[derive(Deserialize)]
struct Server {
    port: u16,
    token: String,
}

/// An app that listens in the run.
pub(crate) struct Launched {
    pub port: u16,
    /// The path and query of its first page.
    pub first_page: String,
}

/// Starts `app` through the `exec` stream of a run, unless it runs already. TensorBoard shows the logs below `folder`.
pub(crate) async fn launch(exec: RunStream, app: App, folder: &str) -> Result<Launched, ApiError> {
    let name = app.name();
    let script = match app {
        App::JupyterLab => node_api::streams::JUPYTERLAB_SCRIPT,
        App::TensorBoard => include_str!("tensorboard.sh"),
    };
    let command = ["sh", "-c", script, name, folder, &secret()].map(str::to_owned);

    let failed = |cause: String| ApiError::new(Code::Unavailable, format!("{name} did not start: {cause}"));
    let (code, printed) = tokio::time::timeout(START_TIMEOUT, capture(exec, command.to_vec()))
        .await
        .map_err(|_| failed(format!("it was not ready after {} s", START_TIMEOUT.as_secs())))?
        .map_err(|error| failed(error.to_string()))?;

    if code == NOT_INSTALLED {
        let error = ApiError::new(Code::Conflict, format!("the run has no {name}"));
        return Err(
            error.hint(format!("Add it to the environment, or run `pip install --user {name}` in its terminal."))
        );
    }

    let server = serde_json::from_slice::<Server>(&printed)
        .ok()
        .filter(|server| server.token.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        .ok_or_else(|| failed(String::from_utf8_lossy(&printed).trim_end().to_owned()))?;

    let first_page = match app {
        App::JupyterLab => format!("/lab?token={}", server.token),
        App::TensorBoard => format!("/{}/", server.token),
    };
    Ok(Launched { port: server.port, first_page })
}

/// Runs a command, and returns its exit code and the beginning of its standard output.
async fn capture(exec: RunStream, command: Vec<String>) -> io::Result<(u8, Vec<u8>)> {
    let start = Start { command, ..Default::default() };

    let mut frames = Framed::new(exec, FrameCodec::default());
    frames.send(Frame::Start(start)).await?;

    let mut printed = Vec::new();
    while let Some(frame) = frames.next().await {
        match frame? {
            Frame::Stdout(bytes) if printed.len() < PRINTED_BYTES_MAX => printed.extend_from_slice(&bytes),
            Frame::Exit(code) => return Ok((code, printed)),
            _ => {}
        }
    }
    Err(io::Error::other("the run has ended"))
}
