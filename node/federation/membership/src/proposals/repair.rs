//! Push-pull anti-entropy for votes. After an exchange, both members have the votes that
//! either had.

use super::driver::ProposalDriver;
use consensus_registry::membership::{VoteRefused, VoteRepairRequest, VoteRepairResponse, VoteTaken};
use cpi::ids::MemberId;
use governor::{DefaultKeyedRateLimiter, Quota};
use node_mesh::{CallError, Codec, Endpoint, MeshHandle};
use node_telemetry::spawn::spawn_blocking;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

/// A malformed request is `None`, so that it can be counted against its sender.
const ENDPOINT: Endpoint<Option<VoteRepairRequest>, VoteRepairResponse> =
    Endpoint::binary("membership.votes", REQUEST, RESPONSE)
        .bytes_max(2 << 20, 2 << 20)
        .timeout(Duration::from_secs(10));
const REQUEST: Codec<Option<VoteRepairRequest>> = Codec::new(
    |it| Ok(it.iter().flat_map(VoteRepairRequest::to_bytes).collect()),
    |it| Ok(VoteRepairRequest::from_bytes(it).ok()),
);
const RESPONSE: Codec<VoteRepairResponse> =
    Codec::new(|it| Ok(it.to_bytes()), |it| Ok(VoteRepairResponse::from_bytes(it)?));
/// Rate limit per peer: requests per second, and burst size.
const REQUESTS_PER_SECOND: u32 = 2;
const REQUESTS_BURST: u32 = 20;

#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("unexpected response type")]
    Answer,
    #[error("the peer sent an invalid vote: {0}")]
    Wrong(#[from] VoteRefused),
}

/// The votes that `member` has, for a node without a running driver. They are not verified.
pub(crate) async fn votes_at(mesh: &MeshHandle, member: MemberId) -> Option<Vec<Vec<u8>>> {
    match mesh.call(ENDPOINT, member, &Some(VoteRepairRequest::Have { ids: Vec::new() })).await {
        Ok(VoteRepairResponse::Missing { items, .. }) => Some(items),
        _ => None,
    }
}

impl ProposalDriver {
    /// Exchanges missing votes with one peer.
    pub(super) async fn repair_with(&self, member: MemberId) {
        match self.exchange(member).await {
            Ok(0) => {}
            Ok(new) => tracing::info!(%member, new, "received missing votes from peer"),
            Err(error) => tracing::debug!(%member, %error, "vote anti-entropy failed"),
        }
    }

    async fn exchange(&self, member: MemberId) -> Result<u32, RepairError> {
        let ids = self.table().ids().collect();
        let response = self.ask(member, VoteRepairRequest::Have { ids }).await?;
        let VoteRepairResponse::Missing { items, wanted } = response else { return Err(RepairError::Answer) };
        let new = self.accept_blocking(member, items).await?;
        let items = self.table().items(&wanted);
        if !items.is_empty() {
            self.ask(member, VoteRepairRequest::Give { items }).await?;
        }
        Ok(new)
    }

    async fn ask(&self, member: MemberId, request: VoteRepairRequest) -> Result<VoteRepairResponse, RepairError> {
        Ok(self.mesh().call(ENDPOINT, member, &Some(request)).await?)
    }

    /// Verifies votes on a blocking thread and returns how many were new. Stops at the first vote that is invalid
    /// regardless of local state.
    async fn accept_blocking(&self, from: MemberId, items: Vec<Vec<u8>>) -> Result<u32, VoteRefused> {
        let driver = self.clone();
        let taken = spawn_blocking(move || {
            let mut new = 0;
            for item in items {
                match driver.take(None, item) {
                    Ok(VoteTaken::New) => new += 1,
                    Ok(VoteTaken::Known) => {}
                    Err(refused) => {
                        driver.count(from, &refused);
                        if refused.is_wrong_by_itself() {
                            return Err(refused);
                        }
                    }
                }
            }
            Ok(new)
        });
        // The blocking task is cancelled only at shutdown.
        taken.await.unwrap_or(Ok(0))
    }
}

/// Serves peers' anti-entropy requests for votes.
pub struct VoteRepair {
    driver: ProposalDriver,
    budget: DefaultKeyedRateLimiter<MemberId>,
}

impl VoteRepair {
    /// Creates a handler for the votes of the given driver.
    pub fn new(driver: ProposalDriver) -> Self {
        let rate = |n| NonZeroU32::new(n).expect("a positive constant");
        let quota = Quota::per_second(rate(REQUESTS_PER_SECOND)).allow_burst(rate(REQUESTS_BURST));
        Self { driver, budget: DefaultKeyedRateLimiter::keyed(quota) }
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    async fn respond(&self, from: MemberId, request: Option<VoteRepairRequest>) -> Result<VoteRepairResponse, String> {
        if self.budget.check_key(&from).is_err() {
            return Err("too many vote requests: try again later".to_owned());
        }
        let request = request.ok_or_else(|| {
            self.driver.count(from, &VoteRefused::Malformed);
            "malformed repair request"
        })?;
        Ok(match request {
            VoteRepairRequest::Have { ids } => self.driver.table().missing(&ids),
            VoteRepairRequest::Give { items } => {
                self.driver.accept_blocking(from, items).await.map_err(|refused| refused.to_string())?;
                VoteRepairResponse::Taken
            }
        })
    }
}
