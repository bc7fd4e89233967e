//! Gets a socket to a member that cannot be dialled, by asking it to dial this node.
//!
//! ```text
//! over the mesh:  a random ticket                           response: whether a proxy carries the connection
//! over TCP:       FIRST_BYTE | ticket                       response: FIRST_BYTE, then the TLS handshake
//! ```
//!
//! The ticket only pairs a socket with its request. The handshake authenticates both ends, as on any direct connection.

use super::{CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT, targets};
use crate::bulk::BulkStream;
use crate::core::Core;
use crate::link::Link;
use crate::{CallError, Endpoint, MeshHandle};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

pub(super) const FIRST_BYTE: u8 = 0xCA;

const CALLBACK: Endpoint<Request, Dialled> = Endpoint::new("mesh.callback").timeout(HANDSHAKE_TIMEOUT);

type Ticket = [u8; 16];

#[derive(Serialize, Deserialize)]
struct Request {
    ticket: Ticket,
}

#[derive(Serialize, Deserialize)]
struct Dialled {
    is_proxied: bool,
}

/// The requests that wait for their sockets.
#[derive(Default)]
pub(crate) struct Callbacks(Mutex<HashMap<Ticket, oneshot::Sender<TcpStream>>>);

impl Callbacks {
    fn waiting(&self) -> MutexGuard<'_, HashMap<Ticket, oneshot::Sender<TcpStream>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn expect(&self, ticket: Ticket) -> oneshot::Receiver<TcpStream> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting();
        waiting.retain(|_, sender| !sender.is_closed());
        waiting.insert(ticket, sender);
        receiver
    }

    /// Passes an inbound socket to the request that it names, or closes it.
    pub(super) async fn deliver(&self, mut socket: TcpStream) -> io::Result<()> {
        let mut ticket = Ticket::default();
        socket.read_u8().await?;
        socket.read_exact(&mut ticket).await?;

        let request = self.waiting().remove(&ticket);
        if let Some(request) = request {
            socket.write_u8(FIRST_BYTE).await?;
            let _ = request.send(socket);
        }
        Ok(())
    }
}

/// Asks the member to dial this node. Returns the socket, and whether the member's proxy carries it.
pub(super) async fn request(core: &Arc<Core>, link: &Link) -> io::Result<(BulkStream, bool)> {
    let ticket = rand::random();
    let socket = core.callbacks.expect(ticket);

    let dialled = MeshHandle::of(core).call(CALLBACK, link.member, &Request { ticket }).await;
    let dialled = dialled.map_err(|error| match error {
        CallError::Refused { message, .. } => io::Error::other(message),
        other => io::Error::other(other),
    })?;

    Ok((BulkStream::socket(socket.await.map_err(io::Error::other)?), dialled.is_proxied))
}

pub(super) fn serve(mesh: &MeshHandle) {
    mesh.serve(CALLBACK, Arc::downgrade(&mesh.core), |core, from, request| async move {
        let (core, link) = Core::caller(&core, from)?;
        let permit = Arc::clone(&link.direct_permits).try_acquire_owned().map_err(|_| "too many connections")?;
        let connection = dial(&core, &link, request.ticket).await.map_err(|error| error.to_string())?;

        core.spawn(super::serve(Arc::clone(&core), BulkStream::socket(connection.stream), Some(permit)));
        Ok(Dialled { is_proxied: connection.is_proxied })
    });
}

/// Returns the first connection at which the ticket is known. Another host may respond at a private address.
async fn dial(core: &Core, link: &Link, ticket: Ticket) -> io::Result<adapter_dial::Connection> {
    let connect = |target: String| {
        Box::pin(async move {
            let mut connection = core.sockets.connect(&target, CONNECT_TIMEOUT).await?;
            connection.stream.write_all(&[&[FIRST_BYTE], ticket.as_slice()].concat()).await?;
            match connection.stream.read_u8().await {
                Ok(FIRST_BYTE) => Ok(connection),
                _ => Err(io::Error::other("another host responds at the announced address")),
            }
        })
    };
    let (connection, _) = futures::future::select_ok(targets(core, link)?.into_iter().map(connect)).await?;
    Ok(connection)
}

#[cfg(test)]
golden::calls!(CALLBACK);
