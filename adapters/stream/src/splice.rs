//! Copies bytes between a client's stream and a run's.

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// An idle direction holds only the smallest buffer, so that thousands of streams stay cheap.
const BUFFER_BYTES: (usize, usize) = (2 << 10, 64 << 10);

/// Copies in both directions, and passes on the end of each. If the run stops reading, the rest of its output is still
/// delivered, and further input is discarded: closing with unread input would reset the stream and lose that output.
/// Any other failure ends both directions.
pub async fn splice(client: impl AsyncRead + AsyncWrite, run: impl AsyncRead + AsyncWrite) -> io::Result<()> {
    let ((mut from_client, to_client), (from_run, to_run)) = (tokio::io::split(client), tokio::io::split(run));
    let input = async {
        if copy(&mut from_client, to_run).await?.is_err() {
            tokio::io::copy(&mut from_client, &mut tokio::io::sink()).await?;
        }
        Ok::<(), io::Error>(())
    };
    let output = async { copy(from_run, to_client).await? };
    tokio::try_join!(input, output).map(drop)
}

/// The outer error is the reader's, the inner one the writer's.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<io::Result<()>> {
    let mut buffer: Vec<u8> = Vec::with_capacity(BUFFER_BYTES.0);
    loop {
        let count = from.read_buf(&mut buffer).await?;
        if count == 0 {
            return Ok(to.shutdown().await);
        }
        if let Err(error) = to.write_all(&buffer).await {
            return Ok(Err(error));
        }
        let wanted = if count < BUFFER_BYTES.0 { BUFFER_BYTES.0 } else { BUFFER_BYTES.1 };
        buffer.clear();
        if buffer.capacity() != wanted {
            buffer = Vec::with_capacity(wanted);
        }
    }
}
