//! The beginning of every stream: a request, and its acceptance or refusal. Each is a big-endian `u32` length and JSON.

use crate::splice;
use adapter_contract::attach::{AttachError, Refusal, RunStream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const MESSAGE_BYTES_MAX: usize = 16 << 10;
/// How long a run may take to accept a stream. One that is paused for a checkpoint does not respond.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// A message with its length.
pub fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(message).map_err(io::Error::other)?;
    if json.len() > MESSAGE_BYTES_MAX {
        return Err(io::Error::other("the request is longer than 16 KiB"));
    }
    Ok([&(json.len() as u32).to_be_bytes()[..], &json[..]].concat())
}

async fn read_message(stream: &mut RunStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await? as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other("a handshake message is longer than 16 KiB"));
    }
    let mut json = vec![0; length];
    stream.read_exact(&mut json).await?;
    Ok(json)
}

pub(crate) async fn read_response(mut stream: RunStream) -> Result<RunStream, AttachError> {
    let json = read_message(&mut stream).await?;
    let response: Result<(), AttachError> = serde_json::from_slice(&json).map_err(io::Error::other)?;
    response.map(|()| stream)
}

pub(crate) fn timed_out() -> AttachError {
    Refusal::Unavailable.because(format!("the run did not respond within {} s", TIMEOUT.as_secs()))
}

/// Sends `request`, and returns the stream once the other side has accepted it.
pub async fn request<Q: Serialize + Sync>(mut stream: RunStream, request: &Q) -> Result<RunStream, AttachError> {
    stream.write_all(&encode(request)?).await?;
    tokio::time::timeout(TIMEOUT, read_response(stream)).await.map_err(|_| timed_out())?
}

/// Reads a request, and connects `stream` to the one that `open` returns for it, until both have ended.
pub async fn relay<Q, F>(mut stream: RunStream, open: impl FnOnce(Q) -> F)
where
    Q: DeserializeOwned,
    F: Future<Output = Result<RunStream, AttachError>>,
{
    let Ok(Ok(json)) = tokio::time::timeout(TIMEOUT, read_message(&mut stream)).await else { return };
    let opening = serde_json::from_slice::<Q>(&json).ok().map(open);
    let opened = match opening {
        Some(opening) => opening.await,
        None => Err(Refusal::Unsupported.because("the provider's release does not know this kind of stream")),
    };
    let Ok(response) = encode(&opened.as_ref().map(|_| ())) else { return };
    if stream.write_all(&response).await.is_err() {
        return;
    }
    let _ = match opened {
        Ok(run) => splice(stream, run).await,
        Err(_) => stream.shutdown().await,
    };
}
