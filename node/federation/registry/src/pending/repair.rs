//! Push-pull anti-entropy for pending statements.

use super::driver::PendingDriver;
use consensus_registry::pending::{ClaimRefused, PendingLimits, RepairItem, RepairRequest, RepairResponse};
use cpi::ids::MemberId;
use governor::{DefaultKeyedRateLimiter, Quota};
use node_mesh::{CallError, Codec, Endpoint, MeshHandle};
use node_telemetry::spawn::spawn_blocking;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

/// A malformed request is `None`, so that it can be counted against its sender.
const ENDPOINT: Endpoint<Option<RepairRequest>, RepairResponse> =
    Endpoint::binary("registry.repair", REQUEST, RESPONSE).bytes_max(2 << 20, 2 << 20).timeout(Duration::from_secs(10));
const REQUEST: Codec<Option<RepairRequest>> = Codec::new(
    |it| Ok(it.iter().flat_map(RepairRequest::to_bytes).collect()),
    |it| Ok(RepairRequest::from_bytes(it).ok()),
);
const RESPONSE: Codec<RepairResponse> = Codec::new(|it| Ok(it.to_bytes()), |it| Ok(RepairResponse::from_bytes(it)?));
/// Maximum rounds per repair; the next repair handles the rest.
const ROUNDS_MAX: usize = 70;
/// Rate and burst of repair requests per peer.
const REQUESTS_PER_SECOND: u32 = 20;
const REQUESTS_BURST: u32 = 300;
/// Maximum ids per request: the capacity of the table.
const IDS_MAX: usize = 16_384;

/// Why a repair ended early.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("unexpected response type")]
    Answer,
    #[error("the peer sent an invalid statement: {0}")]
    Wrong(#[from] ClaimRefused),
}

impl PendingDriver {
    /// Compares tables with one peer and exchanges the statements that either side lacks.
    pub(super) async fn repair_with(&self, member: MemberId) {
        match self.rounds(member).await {
            Ok(0) => {}
            Ok(new) => tracing::info!(%member, new, "pending statements were exchanged with a peer"),
            Err(error) => tracing::debug!(%member, %error, "a repair of pending statements ended early"),
        }
    }

    async fn rounds(&self, member: MemberId) -> Result<u32, RepairError> {
        let mut all = 0;
        for _ in 0..ROUNDS_MAX {
            let sum = self.table().sum();
            if self.ask(member, RepairRequest::Compare { sum }).await? == RepairResponse::Same {
                break;
            }
            let ids = self.table().ids().collect();
            let RepairResponse::Missing { items, wanted } = self.ask(member, RepairRequest::Have { ids }).await? else {
                return Err(RepairError::Answer);
            };
            let mut new = self.accept_blocking(member, items).await?;
            let give = self.table().items(self.now(), &wanted);
            if !give.is_empty() {
                let RepairResponse::Taken { new: there } =
                    self.ask(member, RepairRequest::Give { items: give }).await?
                else {
                    return Err(RepairError::Answer);
                };
                new += there;
            }
            all += new;
            if new == 0 {
                break;
            }
        }
        Ok(all)
    }

    async fn ask(&self, member: MemberId, request: RepairRequest) -> Result<RepairResponse, RepairError> {
        Ok(self.mesh().call(ENDPOINT, member, &Some(request)).await?)
    }

    /// Verifies and adds `items` on a blocking thread.
    async fn accept_blocking(&self, from: MemberId, items: Vec<RepairItem>) -> Result<u32, ClaimRefused> {
        let driver = self.clone();
        let taken = spawn_blocking(move || driver.take_all(from, items)).await;
        // The task is cancelled only at shutdown.
        taken.unwrap_or(Ok(0))
    }
}

/// Handles repair requests from peers.
pub struct PendingRepair {
    driver: PendingDriver,
    budget: DefaultKeyedRateLimiter<MemberId>,
}

impl PendingRepair {
    /// Creates a rate-limited handler for the given driver.
    pub fn new(driver: PendingDriver) -> Self {
        let rate = |n| NonZeroU32::new(n).expect("a positive constant");
        let quota = Quota::per_second(rate(REQUESTS_PER_SECOND)).allow_burst(rate(REQUESTS_BURST));
        Self { driver, budget: DefaultKeyedRateLimiter::keyed(quota) }
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    pub(super) async fn respond(
        &self,
        from: MemberId,
        request: Option<RepairRequest>,
    ) -> Result<RepairResponse, String> {
        if self.budget.check_key(&from).is_err() {
            return Err("too many repair requests: ask later".to_owned());
        }
        let request = request.ok_or_else(|| {
            self.driver.count(from, &ClaimRefused::Malformed);
            "malformed repair request"
        })?;
        Ok(match request {
            RepairRequest::Compare { sum } if sum == self.driver.table().sum() => RepairResponse::Same,
            RepairRequest::Compare { .. } => RepairResponse::Differ,
            RepairRequest::Have { ids } if ids.len() <= IDS_MAX => self.driver.table().missing(self.driver.now(), &ids),
            RepairRequest::Have { .. } => return Err(format!("expected at most {IDS_MAX} ids")),
            RepairRequest::Give { items } if items.len() > PendingLimits::default().statements_max => {
                return Err("more statements than the pending table can hold".to_owned());
            }
            RepairRequest::Give { items } => {
                let new = self.driver.accept_blocking(from, items).await.map_err(|refused| refused.to_string())?;
                RepairResponse::Taken { new }
            }
        })
    }
}
