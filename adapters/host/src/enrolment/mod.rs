//! Enrolment of a worker: a machine exchanges a single-use token for a client certificate.
//!
//! The machine connects to the plugin listener with its own ALPN name and no certificate. The token pins the node's
//! CA, so the machine sends the token's secret to that node only. Each side then sends one line of JSON. The machine's
//! private key never leaves it.

mod client;
pub(crate) mod server;
mod token;

pub use client::{EnrolError, Enrolled, enrol};
pub use server::Enrolment;
pub use token::{InvalidToken, WorkerToken};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};

/// Begins the plugin name of each worker. No configured plugin can have such a name.
pub(crate) const WORKER_PREFIX: &str = "worker.";
pub(crate) const ALPN: &[u8] = b"causeway-enrol/1";
const LINE_BYTES_MAX: u64 = 16 << 10;

/// The plugin name under which a worker's certificate is issued and its connection is supervised.
pub fn worker_plugin(worker: &str) -> String {
    format!("{WORKER_PREFIX}{worker}")
}

#[derive(Serialize, Deserialize)]
struct Request {
    secret: [u8; 32],
    name: String,
    /// An uncompressed P-256 point.
    public_key: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Response {
    Accepted { pool: String, ca_pem: String, cert_pem: String },
    Refused(String),
}

async fn write_line(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line).await?;
    stream.flush().await
}

async fn read_line<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_until(b'\n', &mut line).await?;
    Ok(serde_json::from_slice(&line)?)
}
