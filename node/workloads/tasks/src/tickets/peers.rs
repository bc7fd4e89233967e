//! The requests that members send each other about tickets. A member without tickets answers each with an error.

use super::Tickets;
use cpi::ids::MemberId;
use node_mesh::{CallError, Codec, Endpoint, MeshHandle};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const VERSION: u8 = 1;
const ENDPOINT: Endpoint<Request, Reply> =
    Endpoint::binary("tickets", Codec::bincode::<VERSION>(), Codec::bincode::<VERSION>()).bytes_max(16 << 10, 16 << 10);

/// The encoding is positional, so add variants only at the end.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Origin to custodian: where it accepts tickets. The response is an `Endpoint`.
    Endpoint,
    /// Custodian to origin: whether this ticket is still valid. The response is a `bool`.
    IsValid(String),
    /// Custodian to holder: cancel this ticket's task. The response is `()`.
    Cancel(String),
}

impl Request {
    pub async fn send<T: Serialize + DeserializeOwned>(
        &self,
        mesh: &MeshHandle,
        to: MemberId,
        timeout: Duration,
    ) -> Result<T, CallError> {
        mesh.call(ENDPOINT.returning(Codec::bincode::<VERSION>()).timeout(timeout), to, self).await
    }
}

/// Encoded without its variant, which the caller knows from its request.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Reply {
    Endpoint(super::endpoints::Endpoint),
    IsValid(bool),
    Cancel(()),
}

impl Tickets {
    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    async fn respond(&self, _: MemberId, request: Request) -> Result<Reply, String> {
        match request {
            Request::Endpoint => self.endpoints.own().await.map(Reply::Endpoint),
            Request::IsValid(ticket) => Ok(Reply::IsValid(self.verify(&ticket).is_ok_and(|it| self.is_backed(&it)))),
            Request::Cancel(ticket) => self.cancel_forwarded(&ticket).await.map(Reply::Cancel).map_err(|it| it.detail),
        }
    }
}

#[test]
fn golden_messages() {
    golden::binary::<Request>("messages/ticket-request", VERSION);
    golden::binary::<super::endpoints::Endpoint>("messages/ticket-endpoint", VERSION);
}
