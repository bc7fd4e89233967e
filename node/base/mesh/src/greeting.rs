//! The handshake in which members learn each other's release. A node that accepts the call stream sends its greeting
//! after the welcome: a `u16` length, then [`crate::Retired::capabilities`] and its [`Release`].
//!
//! What a node learns holds for one connection, because the peer may come back as another release.

use crate::MeshError;
use crate::class::Channel;
use crate::core::Core;
use crate::lane::send_hello;
use consensus_base::codec::{self, CodecError};
use consensus_base::release::Release;
use cpi::ids::MemberId;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::{PeerId, Stream};
use std::io;

const VERSION: u8 = 1;

/// A greeting without a number is from this release or an earlier one.
const UNNUMBERED: Release = Release(5);

fn encode(capabilities: &[&str]) -> Result<Vec<u8>, CodecError> {
    codec::encode(VERSION, &(capabilities, Release::CURRENT.0))
}

fn decode(bytes: &[u8]) -> Result<Release, CodecError> {
    let (_, trailing_bytes): (Vec<String>, _) = codec::decode_head(VERSION, bytes, bytes.len())?;
    if trailing_bytes == 0 {
        return Ok(UNNUMBERED);
    }

    let ((_, number), _): ((Vec<String>, u16), _) = codec::decode_head(VERSION, bytes, bytes.len())?;
    Ok(Release(number))
}

pub(super) async fn send(core: &Core, stream: &mut Stream) -> io::Result<()> {
    let own = encode(core.handlers.retired.capabilities).map_err(io::Error::other)?;
    stream.write_all(&[&(own.len() as u16).to_be_bytes(), &own[..]].concat()).await?;
    stream.flush().await
}

async fn receive(stream: &mut Stream) -> io::Result<Release> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).await?;
    let mut bytes = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut bytes).await?;
    decode(&bytes).map_err(io::Error::other)
}

/// Opens the call stream and records the member's release.
pub(super) async fn open(core: &Core, member: MemberId, peer: PeerId) -> Result<Stream, MeshError> {
    let unreachable = || MeshError::Unreachable { member };
    let mut control = core.control_for(Channel::Calls);
    let stream = control.open_stream(peer, Channel::Calls.protocol()).await.map_err(|_| unreachable())?;
    let mut stream = send_hello(core, member, Channel::Calls.class(), stream, &[]).await?;

    let release = receive(&mut stream).await.map_err(|_| unreachable())?;
    core.greeted.send_if_modified(|known| known.insert(member, release) != Some(release));
    Ok(stream)
}

pub(super) fn forget(core: &Core, member: MemberId) {
    core.greeted.send_if_modified(|known| known.remove(&member).is_some());
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn both_releases_read_each_others_greeting() {
        let names = BTreeSet::from(["planned-stops".to_owned()]);
        assert_eq!(decode(&codec::encode(VERSION, &names).unwrap()).unwrap(), UNNUMBERED);

        let own = encode(&["planned-stops"]).unwrap();
        assert_eq!(decode(&own).unwrap(), Release::CURRENT);
        assert_eq!(codec::decode_head::<BTreeSet<String>>(VERSION, &own, own.len()).unwrap().0, names);
    }

    #[test]
    fn the_current_release_is_the_minor_version() {
        assert_eq!(Release::CURRENT.0.to_string(), env!("CARGO_PKG_VERSION_MINOR"));
    }
}
