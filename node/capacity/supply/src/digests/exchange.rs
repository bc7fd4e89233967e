//! Carries the [catalogue protocol](consensus_core::catalogue) over the mesh, which authenticates every sender.

use crate::pools::PoolService;
use adapter_contract::sync::lock;
use bytes::Bytes;
use consensus_base::time::Monotonic;
use consensus_core::catalogue::{Catalogue, Publisher, Report, Subscriber, Supply, Update};
use consensus_core::catalogue::{FETCH_BYTES_MAX, FETCH_TIMEOUT_MS, REPORT_BYTES_MAX};
use consensus_core::negotiation::{DigestPace, Negotiator};
use cpi::ids::MemberId;
use node_mesh::{CallError, Endpoint, MeshHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Not gossip, which would cost each receiver a signature check: a member that the author cannot reach can neither fetch
/// its pages nor place tasks there, so nothing needs forwarding.
const REPORT: Endpoint<Encoded, ()> = Endpoint::new("catalogues.report").bytes_max(2 * REPORT_BYTES_MAX, 16);
const FETCH: Endpoint<Encoded, Encoded> = Endpoint::new("catalogues.fetch")
    .timeout(Duration::from_millis(FETCH_TIMEOUT_MS - 500))
    .bytes_max(FETCH_BYTES_MAX, FETCH_BYTES_MAX);
/// Maximum concurrent fetches.
const FETCHES_MAX: usize = 16;
/// Capacity of the queue of reports. A dropped one is superseded, or its author is polled.
const REPORTS_WAITING_MAX: usize = 1_024;

#[derive(Serialize, Deserialize)]
struct Encoded {
    #[serde(with = "node_mesh::base64")]
    bytes: Bytes,
}

pub(super) struct Exchange {
    mesh: MeshHandle,
    pools: Arc<PoolService>,
    clock: Instant,
    /// `None` until the first report.
    publisher: Arc<Mutex<Option<Publisher>>>,
    /// This region's supply; `None` if it must be read again.
    supply: Option<Supply>,
    subscriber: Subscriber,
    reports: mpsc::Receiver<(MemberId, Report)>,
    fetches: JoinSet<(MemberId, Result<Encoded, CallError>)>,
    /// The catalogues whose facts the pool service has.
    shown: BTreeMap<MemberId, Arc<Catalogue>>,
}

impl Exchange {
    pub fn new(mesh: MeshHandle, pools: Arc<PoolService>) -> Self {
        let (queue, reports) = mpsc::channel(REPORTS_WAITING_MAX);
        let publisher: Arc<Mutex<Option<Publisher>>> = Arc::default();
        mesh.serve(REPORT, queue, |queue, author, request: Encoded| async move {
            let report = Report::from_bytes(&request.bytes).map_err(|error| error.to_string())?;
            queue.try_send((author, report)).map_err(|error| error.to_string())
        });
        mesh.serve(FETCH, Arc::clone(&publisher), |publisher, _, request: Encoded| async move {
            let served = lock(&publisher).as_ref().unwrap_or(&Publisher::default()).serve(&request.bytes);
            served.map(|bytes| Encoded { bytes }).map_err(|error| error.to_string())
        });
        let (subscriber, fetches, shown) = Default::default();
        Self { mesh, pools, clock: Instant::now(), publisher, supply: None, subscriber, reports, fetches, shown }
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.clock.elapsed().as_millis() as u64)
    }

    /// Follows a member while it is connected.
    pub fn check_peer(&mut self, member: MemberId) {
        self.subscriber.set_connected(self.now(), member, self.mesh.is_greeted(member));
    }

    /// Makes the next [`Self::check_peer`] start a fetch.
    pub fn reconnected(&mut self, member: MemberId) {
        self.subscriber.set_connected(self.now(), member, false);
    }

    pub fn remove(&mut self, member: MemberId) {
        self.subscriber.remove(member);
        self.shown.remove(&member);
        self.pools.set_catalogue(member, None);
    }

    /// Broadcasts a report if one is due.
    pub async fn publish(&mut self, incarnation: u64, has_changed: bool, pace: DigestPace) {
        if has_changed || self.supply.is_none() {
            self.supply = self.pools.negotiation.inspect(Negotiator::supply).await.ok();
        }
        let Some(supply) = &self.supply else { return };
        let report =
            lock(&self.publisher).get_or_insert_with(|| Publisher::new(incarnation)).publish(self.now(), supply, pace);
        if let Some(Err(error)) = report.map(|bytes| self.mesh.broadcast(REPORT, &Encoded { bytes })) {
            tracing::debug!(%error, "failed to send capacity report");
        }
    }

    /// Handles reports and fetches until there is an update. Cancel-safe.
    pub async fn next(&mut self) -> Update {
        loop {
            while self.fetches.len() < FETCHES_MAX
                && let Some((member, bytes)) = self.subscriber.poll_fetch(self.now())
            {
                let mesh = self.mesh.clone();
                self.fetches.spawn(async move { (member, mesh.call(FETCH, member, &Encoded { bytes }).await) });
            }
            if let Some(update) = self.subscriber.poll_update() {
                return update;
            }
            let due = self.subscriber.poll_timeout().filter(|_| self.fetches.len() < FETCHES_MAX);
            let (member, handled) = tokio::select! {
                Some((member, report)) = self.reports.recv() => (member, self.subscriber.handle_report(self.now(), member, report)),
                Some(Ok((member, response))) = self.fetches.join_next() => match response {
                    Ok(response) => (member, self.subscriber.handle_response(self.now(), member, &response.bytes)),
                    Err(error) => {
                        tracing::debug!(%member, %error, "failed to fetch catalogue");
                        self.subscriber.handle_failure(self.now(), member);
                        continue;
                    }
                },
                () = super::driver::sleep_until(due.map(|at| self.clock + Duration::from_millis(at.0))) => continue,
            };
            if let Err(error) = handled {
                tracing::warn!(%member, %error, "received an invalid catalogue");
            }
        }
    }

    /// Passes an update to the pool service and the negotiator. If that is busy, the next report replaces the update.
    pub async fn deliver(&mut self, update: Update) {
        if let Update::Listed(listing) = &update {
            let before = self.shown.insert(listing.digest.member, Arc::clone(&listing.catalogue));
            if before.is_none_or(|before| !Arc::ptr_eq(&before, &listing.catalogue)) {
                self.pools.set_catalogue(listing.digest.member, Some(&listing.catalogue));
            }
        }
        if let Err(error) =
            self.pools.negotiation.update(move |machine, now| machine.handle_catalogue(now, update)).await
        {
            tracing::debug!(%error, "failed to send catalogue to the negotiation driver");
        }
    }
}

#[cfg(test)]
golden::calls!(REPORT, FETCH);
