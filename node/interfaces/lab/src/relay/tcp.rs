//! TCP relay: waits one round trip to simulate the handshake, then delays the data in both directions.

use super::line::Line;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum chunks in flight per direction.
const IN_FLIGHT_MAX: usize = 2048;
/// Bytes read at once.
const CHUNK_BYTES: usize = 256 << 10;
/// Pause after a failed accept, such as when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Relays the connections of one route.
pub(super) async fn relay(listener: TcpListener, target: SocketAddr, line: Arc<Line>, stop: CancellationToken) {
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let Ok((stream, _)) = accepted else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (line, stop) = (Arc::clone(&line), stop.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = line.cut() => {}
                _ = connect(stream, target, &line) => {}
            }
        });
    }
}

async fn connect(client: TcpStream, target: SocketAddr, line: &Line) -> std::io::Result<()> {
    tokio::time::sleep(line.settings().rtt).await;
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (client_read, client_write) = client.into_split();
    let (server_read, server_write) = server.into_split();
    tokio::try_join!(pipe(client_read, server_write, line), pipe(server_read, client_write, line))?;
    Ok(())
}

async fn pipe(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, line: &Line) -> std::io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel::<(Instant, Bytes)>(IN_FLIGHT_MAX);
    let read = async move {
        let mut buffer = bytes::BytesMut::new();
        loop {
            if buffer.capacity() < CHUNK_BYTES / 4 {
                buffer.reserve(CHUNK_BYTES);
            }
            if from.read_buf(&mut buffer).await? == 0 {
                return Ok::<_, std::io::Error>(());
            }
            if sender.send((line.due(), buffer.split().freeze())).await.is_err() {
                return Ok(());
            }
            // A socket that is always ready would otherwise delay the datagrams of other routes.
            tokio::task::yield_now().await;
        }
    };
    let write = async move {
        while let Some((due, chunk)) = in_flight.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&chunk).await?;
            tokio::task::yield_now().await;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write)?;
    Ok(())
}
