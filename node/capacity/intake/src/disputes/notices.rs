//! The supply notice: a node's open disputes and the facts about its pools, sent whole to each peer when they change or
//! the peer connects. It is soft state, which a receiver keeps in memory.

use super::{Claim, Claims, Disputes, one_line};
use cpi::ids::MemberId;
use node_mesh::{Codec, Endpoint, MeshHandle};
use node_supply::pools::RegionFacts;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const VERSION: u8 = 1;
const DISPUTES_MAX: usize = 1_000;
/// More pools than this never fit a capacity digest.
const POOLS_MAX: usize = 140;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const ENDPOINT: Endpoint<Notice, ()> = Endpoint::binary("supply.notice", Codec::bincode::<VERSION>(), Codec::EMPTY)
    .bytes_max(2 << 20, 2 << 20)
    .timeout(Duration::from_secs(3));

#[derive(Serialize, Deserialize)]
struct Notice {
    disputes: Claims,
    pools: RegionFacts,
}

fn notice(disputes: &Disputes) -> Notice {
    let pools = disputes.parts.pools.own_facts(POOLS_MAX);
    let table = disputes.read();
    let open = table.open.iter().take(DISPUTES_MAX);
    let claims = open.map(|(id, event)| (*id, Claim { reason: event.dispute.reason.clone(), at_ms: event.at_ms }));
    Notice { disputes: claims.collect(), pools }
}

/// Keeps all peers up to date, until it is dropped.
pub(super) async fn send(disputes: &Disputes) {
    disputes.parts.mesh.keep_updated(ENDPOINT, POLL_INTERVAL, || Some(notice(disputes))).await;
}

impl Disputes {
    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    async fn respond(&self, from: MemberId, notice: Notice) -> Result<(), String> {
        if notice.disputes.len() > DISPUTES_MAX || notice.pools.len() > POOLS_MAX {
            return Err("the notice is too long".to_owned());
        }
        let mut claims = notice.disputes;
        claims.values_mut().for_each(|claim| claim.reason = one_line(&claim.reason));
        let before = self.write().peers.insert(from, claims.clone()).unwrap_or_default();
        let mut new = claims.keys().filter(|id| !before.contains_key(id)).map(|(key, _)| *key);
        // One alert for each notice, so that a peer cannot flood them.
        if let Some(key) = new.find(|key| self.active(key).is_some_and(|it| it.owner == self.parts.registry.me())) {
            self.alert(key, format!("{} disputes this region's identifier {key}", self.parts.members.region(from)));
        }
        self.parts.pools.set_facts(from, notice.pools);
        Ok(())
    }
}

#[test]
fn golden_messages() {
    golden::binary::<Notice>("messages/supply-notice", VERSION);
}
