//! Passes what a member sends about paths to the code that acts on it, without a mesh. For the fuzz targets.

use super::reachability::{self, addresses_to_announce};
use super::{trial, udp};
use crate::addresses;
use crate::bulk::BulkStream;
use crate::direct::Purpose;
use node_api::paths::ReachabilityView;
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Whether the configuration may announce `address`.
pub fn is_dialable(address: &str) -> bool {
    addresses::parse("mesh.announce", address).is_ok()
}

/// What a node announces after a member's response to its dial-back request. `None` if either is not valid JSON of its type.
pub fn announced_after(configured: &[String], request: &[u8], response: &[u8]) -> Option<Vec<String>> {
    let request = serde_json::from_slice(request).ok()?;
    let response = serde_json::from_slice(response).ok()?;

    let mut view = ReachabilityView::default();
    reachability::record(&mut view, &request, &response, &addresses::parse_known(configured));
    Some(addresses_to_announce(configured, configured, &view))
}

/// The number of the UDP probe that `packet` responds to.
pub fn probe_number(nonce: [u8; 7], packet: &[u8]) -> Option<usize> {
    udp::response(nonce, packet)
}

/// Reads the header of a stream that the mesh serves itself. Returns the header that a relay would pass on, and for a
/// trial the response to `content`, after which the sender stalls.
pub async fn serve_stream(header: &[u8], content: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let purpose = Purpose::from_header(header)?;
    let mut response = Vec::new();

    if let Purpose::Trial(trial) = purpose {
        let (mut sender, receiver) = BulkStream::local_pair();
        let send = async {
            sender.write_all(content).await?;
            sender.read_to_end(&mut response).await
        };
        let _: (io::Result<usize>, io::Result<()>) = tokio::join!(send, trial::receive(trial, receiver));
    }
    Some((purpose.to_header().into(), response))
}
