//! Tries whether a member can be dialled at an address, and puts the failures of dials into plain words.

use super::{Sockets, swarm_of};
use crate::addresses;
use futures::StreamExt as _;
use libp2p::swarm::dial_opts::DialOpts;
use libp2p::swarm::{DialError, SwarmEvent, dummy};
use libp2p::{Multiaddr, PeerId, identity};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const NO_UDP_RESPONSE: &str = "no response (a firewall may drop UDP, or the node is down)";
const OTHER_NODE: &str = "another node responds there";
const OTHER_SITE: &str = "a private address, which at this site belongs to another node";
pub(crate) const UNRESOLVED: &str = "its name does not resolve";

/// Completes a handshake with `peer` at `address`, or returns the cause of the failure.
///
/// It uses a key and a socket of its own. So the peer takes it for a non-member and keeps its control connection, and
/// no NAT takes it for a reply to that connection.
pub(crate) async fn probe(sockets: &Arc<Sockets>, peer: PeerId, address: Multiaddr) -> Result<(), String> {
    let resolved = sockets.resolve(vec![address]).await;
    if resolved.is_empty() {
        return Err(UNRESOLVED.to_owned());
    }

    let key = identity::Keypair::generate_ed25519();
    let idle = Duration::from_secs(10);
    let mut swarm =
        swarm_of(key, idle, Arc::clone(sockets), |_| dummy::Behaviour).map_err(|error| error.to_string())?;
    swarm.dial(DialOpts::peer_id(peer).addresses(resolved).build()).map_err(|error| error.to_string())?;

    loop {
        match swarm.select_next_some().await {
            SwarmEvent::ConnectionEstablished { .. } => return Ok(()),
            SwarmEvent::OutgoingConnectionError { error, .. } => {
                return Err(causes(&error).pop().map_or_else(|| error.to_string(), |(_, cause)| cause));
            }
            _ => {}
        }
    }
}

/// One clause for each address that was tried, as in `192.0.2.1:7481 over TCP: connection refused`.
pub(crate) fn describe(error: &DialError) -> String {
    let clauses: Vec<String> =
        causes(error).iter().map(|(address, cause)| format!("{}: {cause}", addresses::describe(address))).collect();
    if clauses.is_empty() { error.to_string() } else { clauses.join("; ") }
}

fn causes(error: &DialError) -> Vec<(Multiaddr, String)> {
    match error {
        DialError::Transport(failures) => {
            let cause = |error: &libp2p::TransportError<std::io::Error>| match error {
                libp2p::TransportError::Other(error) => error.to_string(),
                unsupported => unsupported.to_string(),
            };
            failures.iter().map(|(address, error)| (address.clone(), cause(error))).collect()
        }
        DialError::WrongPeerId { address, .. } | DialError::LocalPeerId { address } => {
            let is_private = addresses::socket_address(address).is_some_and(|it| addresses::is_private(it.ip()));
            let cause = if is_private && !addresses::is_loopback(address) { OTHER_SITE } else { OTHER_NODE };
            vec![(address.clone(), cause.to_owned())]
        }
        _ => Vec::new(),
    }
}
