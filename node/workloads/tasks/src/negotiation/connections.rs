//! Reports new connections to the negotiator, so that leases are renewed as soon as an outage ends.

use super::NegotiationHandle;
use node_mesh::{MeshHandle, PeerEvent};
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

/// Follows the mesh's events until `stop` is cancelled.
pub async fn watch(mesh: MeshHandle, negotiation: NegotiationHandle, stop: CancellationToken) {
    let mut events = mesh.events();

    while let Some(event) = stop.run_until_cancelled(events.recv()).await {
        let members = match event {
            Ok(PeerEvent::Connected(member)) => vec![member],
            Ok(PeerEvent::Disconnected(_)) => continue,
            Err(RecvError::Lagged(_)) => mesh.peers().iter().map(|peer| peer.member).collect(),
            Err(RecvError::Closed) => return,
        };

        for member in members {
            // If the driver is too busy for this, the periodic renewal follows.
            let _ = negotiation.update(move |machine, now| machine.handle_connection(now, member)).await;
        }
    }
}
