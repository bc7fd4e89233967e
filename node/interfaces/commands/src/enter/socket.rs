//! The WebSocket of a stream into a run or a rented machine.

pub(super) use crate::system::standard;

use crate::Context;
use crate::client::{Client, encode};
use crate::exit::{CliError, Exit};
use crate::task::element::wait_until_submitted;
use bytes::BytesMut;
use futures::{SinkExt as _, StreamExt as _};
use node_api::workspaces::{WorkspaceState, WorkspaceView};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

const READ_BYTES: usize = 64 << 10;
/// The node sends a ping after 20 s without data, so it has missed three.
const SILENCE_MAX: Duration = Duration::from_secs(65);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An open stream.
pub(crate) struct Socket(WebSocketStream<reqwest::Upgraded>);

/// When [`Socket::relay`] is done.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    OutputEnds,
    BothEnd,
}

pub(super) fn lost(why: impl std::fmt::Display) -> CliError {
    CliError::Failed { message: format!("the stream was closed: {why}"), exit: Exit::Unavailable }
}

/// The error for `name`, if that is a workspace which has stopped.
async fn stopped_workspace(client: &Client, name: &str) -> Option<CliError> {
    let path = format!("/v1/workspaces/{}", encode(name));
    let workspace = client.get_as::<WorkspaceView>(&path, Vec::new()).await.ok()?;
    let why = workspace.detail.as_ref().map(|detail| format!(" ({detail})")).unwrap_or_default();
    let message = format!("workspace {name} has stopped{why}: run `causeway workspace start {name}`");
    (workspace.state == WorkspaceState::Stopped).then_some(CliError::Failed { message, exit: Exit::Conflict })
}

impl Socket {
    /// Like [`Self::open`], and waits for a task that has not started yet.
    pub async fn open_when_started(context: &Context, task: &str, rank: u32, target: &str) -> Result<Self, CliError> {
        let (client, began, path) = (context.client()?, Instant::now(), format!("/v1/tasks/{}", encode(task)));
        wait_until_submitted(context, task).await?;

        let (mut is_announced, mut was_running) = (false, false);
        loop {
            let error = match Self::open(&client, task, rank, target).await {
                Err(error) if matches!(error.exit(), Exit::Conflict | Exit::NotFound) => error,
                opened => return opened,
            };
            let view = client.get(&path, Vec::new()).await.unwrap_or_default();
            match view["state"].as_str() {
                Some(state @ ("pending" | "placing" | "staging")) if error.exit() == Exit::Conflict => {
                    if let Some(limit) = context.limit().filter(|limit| began.elapsed() > *limit) {
                        return Err(CliError::TimedOut { what: format!("waiting for task {task} to start"), limit });
                    }
                    if !std::mem::replace(&mut is_announced, true) {
                        context.output.say(format!("waiting for task {task} to start; it is {state}"));
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                // It may have started since the refusal.
                Some("running") if !was_running => was_running = true,
                _ => return Err(stopped_workspace(&client, task).await.unwrap_or(error)),
            }
        }
    }

    /// `target` is `exec`, `ssh` or a port.
    pub async fn open(client: &Client, task: &str, rank: u32, target: &str) -> Result<Self, CliError> {
        let query = vec![("target", Some(target.to_owned())), ("rank", Some(rank.to_string()))];
        Self::connect(client, &format!("/v1/tasks/{}/stream", encode(task)), query).await
    }

    /// `target` is `ssh` or a port.
    pub async fn open_machine(client: &Client, machine: &str, target: &str) -> Result<Self, CliError> {
        let path = format!("{}/stream", crate::machines::path(machine));
        Self::connect(client, &path, vec![("target", Some(target.to_owned()))]).await
    }

    async fn connect(client: &Client, path: &str, query: Vec<(&str, Option<String>)>) -> Result<Self, CliError> {
        let upgraded = client.upgrade(path, query).await?;
        let config = WebSocketConfig::default().read_buffer_size(READ_BYTES);
        Ok(Self(WebSocketStream::from_raw_socket(upgraded, Role::Client, Some(config)).await))
    }

    /// Copies `input` to the run, and the run's bytes to `output`.
    pub async fn relay(
        self,
        mut input: impl AsyncRead + Unpin,
        mut output: impl AsyncWrite + Unpin,
        until: Until,
    ) -> Result<(), CliError> {
        let (mut to_run, mut from_run) = self.0.split();
        let send = async {
            loop {
                let mut buffer = BytesMut::with_capacity(READ_BYTES);
                let count = input.read_buf(&mut buffer).await.unwrap_or(0);
                // The other direction reports a broken connection, with its reason.
                if to_run.send(Message::Binary(buffer.freeze())).await.is_err() || count == 0 {
                    break;
                }
            }
            if until == Until::OutputEnds {
                std::future::pending::<()>().await;
            }
            Ok::<(), CliError>(())
        };
        let receive = async {
            loop {
                let next = tokio::time::timeout(SILENCE_MAX, from_run.next()).await;
                match next.map_err(|_| lost("the node has not responded for a minute"))? {
                    Some(Ok(Message::Binary(bytes))) if bytes.is_empty() => break,
                    Some(Ok(Message::Binary(bytes))) => {
                        output.write_all(&bytes).await?;
                        output.flush().await?;
                    }
                    Some(Ok(Message::Close(Some(close)))) => return Err(lost(close.reason)),
                    Some(Ok(Message::Close(None))) | None => return Err(lost("the node has disconnected")),
                    Some(Ok(_)) => {}
                    Some(Err(error)) => return Err(lost(format!("the connection to the node broke ({error})"))),
                }
            }
            let _ = output.shutdown().await;
            Ok::<(), CliError>(())
        };
        match until {
            Until::BothEnd => tokio::try_join!(send, receive).map(drop)?,
            Until::OutputEnds => tokio::select! {
                sent = send => sent?,
                received = receive => received?,
            },
        }
        // The node closes once it has passed everything on.
        if until == Until::BothEnd && to_run.send(Message::Close(None)).await.is_ok() {
            while let Ok(Some(Ok(_))) = tokio::time::timeout(SILENCE_MAX, from_run.next()).await {}
        }
        Ok(())
    }
}
