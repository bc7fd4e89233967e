//! The capability handshake. A node that accepts the call stream sends its capabilities after the welcome, as a `u16`
//! length and the encoded set. A release without that stream has none.
//!
//! What a node learns holds for one connection, because the peer may come back as another release.

use crate::class::Channel;
use crate::core::Core;
use crate::lane::send_hello;
use crate::{MeshError, StreamClass};
use consensus_base::codec;
use consensus_core::capability::Capabilities;
use cpi::ids::MemberId;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::{PeerId, Stream};
use libp2p_stream::OpenStreamError;
use std::io;

const VERSION: u8 = 1;

pub(super) async fn send(stream: &mut Stream) -> io::Result<()> {
    let own = codec::encode(VERSION, &Capabilities::current()).map_err(io::Error::other)?;
    stream.write_all(&[&(own.len() as u16).to_be_bytes(), &own[..]].concat()).await?;
    stream.flush().await
}

async fn receive(stream: &mut Stream) -> io::Result<Capabilities> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).await?;
    let mut bytes = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut bytes).await?;
    Ok(codec::decode_head(VERSION, &bytes, bytes.len()).map_err(io::Error::other)?.0)
}

/// Opens the call stream and records the member's capabilities. Returns `None` if its release has no such stream.
pub(super) async fn open(core: &Core, member: MemberId, peer: PeerId) -> Result<Option<Stream>, MeshError> {
    let mut control = core.control_for(Channel::Calls);
    let unreachable = MeshError::Unreachable { member };
    let (stream, capabilities) = match control.open_stream(peer, Channel::Calls.protocol()).await {
        Ok(stream) => {
            let mut stream = send_hello(core, member, Channel::Calls.class(), stream, &[]).await?;
            let capabilities = receive(&mut stream).await.map_err(|_| unreachable)?;
            (Some(stream), capabilities)
        }
        Err(OpenStreamError::UnsupportedProtocol(_)) => {
            // A connection that the peer closes as a duplicate supports no protocol, so try one that all releases have.
            control.open_stream(peer, StreamClass::Logs.protocol()).await.map_err(|_| unreachable)?;
            (None, Capabilities::default())
        }
        Err(_) => return Err(unreachable),
    };
    core.capabilities.send_if_modified(|known| known.insert(member, capabilities.clone()) != Some(capabilities));
    Ok(stream)
}

pub(super) fn forget(core: &Core, member: MemberId) {
    core.capabilities.send_if_modified(|known| known.remove(&member).is_some());
}

/// Waits for the handshake on the current connection.
pub(super) async fn known(core: &Core, member: MemberId) -> Capabilities {
    let mut all = core.capabilities.subscribe();
    all.wait_for(|all| all.contains_key(&member)).await.map(|all| all[&member].clone()).unwrap_or_default()
}
