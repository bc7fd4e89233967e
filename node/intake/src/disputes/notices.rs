//! The supply notice: a node's open disputes and the facts about its pools, sent whole to each peer when they change or
//! the peer connects. It is soft state, which a receiver keeps in memory. Nodes of release 0.1.0 refuse it.

use super::{Claim, Claims, Disputes, one_line};
use async_trait::async_trait;
use bytes::Bytes;
use consensus_core::codec;
use cpi::ids::MemberId;
use node_mesh::{FrameHandler, PeerEvent, StreamClass};
use node_registry::transport::RegistryTopic;
use node_supply::pools::RegionFacts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::TryRecvError;

const VERSION: u8 = 1;
const BYTES_MAX: usize = 2 << 20;
const DISPUTES_MAX: usize = 1_000;
/// More pools than this never fit a capacity digest.
const POOLS_MAX: usize = 140;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(3);
/// Initial and maximum delay after a failure. It doubles while a peer keeps failing.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// An unchanged notice is repeated after this time, in case a peer's restart went unnoticed.
const REPEAT_AFTER: Duration = Duration::from_secs(600);

#[derive(Serialize, Deserialize)]
struct Notice {
    disputes: Claims,
    pools: RegionFacts,
}

/// When a peer is due for the current notice, and the delay after the next failure.
type Schedule = BTreeMap<MemberId, (Instant, Duration)>;

fn frame(disputes: &Disputes) -> Bytes {
    let pools = disputes.parts.pools.own_facts(POOLS_MAX);
    let table = disputes.read();
    let open = table.open.iter().take(DISPUTES_MAX);
    let claims = open.map(|(id, event)| (*id, Claim { reason: event.dispute.reason.clone(), at_ms: event.at_ms }));
    let notice = Notice { disputes: claims.collect(), pools };
    RegistryTopic::Supply.frame(&codec::encode(VERSION, &notice).expect("a notice has only plain fields"))
}

/// Keeps all peers up to date, until it is dropped.
pub(super) async fn send(disputes: &Disputes) {
    let mesh = &disputes.parts.mesh;
    let (mut events, mut schedule, mut last) = (mesh.events(), Schedule::new(), Bytes::new());
    loop {
        loop {
            match events.try_recv() {
                Ok(PeerEvent::Connected(member)) => drop(schedule.remove(&member)),
                Ok(PeerEvent::Disconnected(_)) => {}
                Err(TryRecvError::Lagged(_)) => schedule.clear(),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        let current = frame(disputes);
        if std::mem::replace(&mut last, current.clone()) != current {
            schedule.clear();
        }
        let peers = mesh.peers().into_iter().map(|peer| peer.member);
        let due = peers.filter(|member| schedule.get(member).is_none_or(|(at, _)| *at <= Instant::now()));
        let requests = due.map(|member| {
            let sent = mesh.request(member, StreamClass::Registry, current.clone(), TIMEOUT);
            async move { (member, sent.await.is_ok()) }
        });
        let requests: Vec<_> = requests.collect();
        for (member, is_delivered) in futures::future::join_all(requests).await {
            let delay = schedule.get(&member).map_or(RETRY_DELAY.0, |(_, delay)| *delay);
            let (wait, next) =
                if is_delivered { (REPEAT_AFTER, RETRY_DELAY.0) } else { (delay, (delay * 2).min(RETRY_DELAY.1)) };
            schedule.insert(member, (Instant::now() + wait, next));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[async_trait]
impl FrameHandler for Disputes {
    async fn on_request(&self, from: MemberId, _: StreamClass, frame: Bytes) -> Result<Bytes, String> {
        let notice: Notice = codec::decode(VERSION, &frame, BYTES_MAX).map_err(|error| error.to_string())?;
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
        Ok(Bytes::new())
    }

    fn on_frame(&self, _: MemberId, _: StreamClass, _: Bytes) {}
}
