//! Forwards a loopback port into another network namespace, so that a test's clients reach a node's API there.

use super::namespace::within;
use anyhow::Context as _;
use std::net::Ipv4Addr;
use std::path::Path;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Dropping it closes the port and its connections.
pub struct PortForward {
    _stop: DropGuard,
}

impl PortForward {
    pub(super) fn start(namespace: &Path, port: u16) -> anyhow::Result<Self> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = listener.with_context(|| format!("listening on port {port}"))?;
        listener.set_nonblocking(true)?;

        let stop = CancellationToken::new();
        let serving = stop.clone().run_until_cancelled_owned(serve(listener, port));

        // The listener stays in the caller's namespace, and the new thread connects in the other one.
        within(namespace, || {
            let runtime = Builder::new_current_thread().enable_io().build()?;
            std::thread::spawn(move || {
                if let Some(Err(error)) = runtime.block_on(serving) {
                    eprintln!("cannot forward port {port}: {error}");
                }
            });
            Ok(Self { _stop: stop.drop_guard() })
        })
    }
}

async fn serve(listener: std::net::TcpListener, port: u16) -> std::io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (client, _) = listener.accept().await?;
        tokio::spawn(splice(client, port));
    }
}

async fn splice(mut client: TcpStream, port: u16) -> std::io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
