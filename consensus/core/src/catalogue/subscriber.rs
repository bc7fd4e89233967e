//! Follows other regions' reports, and fetches the pages that they refer to.

use super::supply::{Catalogue, Listing, PoolEntry, PoolStatus, ShapeStatus, Supply};
use super::wire::{self, CatalogueError, FETCH_BYTES_MAX, FetchRequest, FetchResponse, Hash, Manifest};
use super::wire::{PAGES_BYTES_MAX, Pages, Report};
use crate::negotiation::SHAPES_MAX;
use bytes::Bytes;
use consensus_base::time::Monotonic;
use cpi::ids::MemberId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// A fetch without a response is repeated after this time, in ms.
pub const FETCH_TIMEOUT_MS: u64 = 10_000;
/// Initial and maximum backoff after a failed fetch, in ms.
const BACKOFF_MS: (u64, u64) = (100, 5_000);

/// News for [`crate::negotiation::Negotiator::handle_catalogue`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    /// A region's current supply.
    Listed(Listing),
    /// A region has published pages that are not here yet, so its last listing may lack pools.
    Fetching(MemberId),
}

/// The contents of a complete set of pages.
#[derive(Debug, Default)]
struct Snapshot {
    manifest: Option<Hash>,
    catalogue_pages: Vec<Hash>,
    catalogue: Arc<Catalogue>,
    /// The row of each of the catalogue's pools. Rows that only a newer release can read are left out.
    positions: Vec<usize>,
    baseline: Vec<Bytes>,
}

#[derive(Debug, Default)]
struct Peer {
    /// When to fetch next; `None` while disconnected.
    due: Option<Monotonic>,
    is_in_flight: bool,
    backoff_ms: u64,
    pages: Pages,
    snapshot: Snapshot,
    /// The version of the latest listing.
    listed: (u64, u64),
    /// The newest report whose pages are missing.
    pending: Option<Report>,
}

/// This node's copies of other regions' pages. After each call, drain [`Self::poll_update`] and [`Self::poll_fetch`], then
/// re-arm [`Self::poll_timeout`].
#[derive(Debug, Default)]
pub struct Subscriber {
    peers: BTreeMap<MemberId, Peer>,
    updates: VecDeque<Update>,
}

impl Subscriber {
    /// Records whether a member is connected and has a catalogue. A new connection starts a fetch.
    pub fn set_connected(&mut self, now: Monotonic, member: MemberId, is_connected: bool) {
        let peer = self.peers.entry(member).or_default();
        if peer.due.is_some() != is_connected {
            (peer.due, peer.is_in_flight, peer.backoff_ms) = (is_connected.then_some(now), false, 0);
        }
    }

    /// Forgets a member that has left.
    pub fn remove(&mut self, member: MemberId) {
        self.peers.remove(&member);
    }

    /// Applies a gossiped report.
    pub fn handle_report(&mut self, now: Monotonic, member: MemberId, report: Report) -> Result<(), CatalogueError> {
        let peer = self.peers.entry(member).or_default();
        if report.version <= peer.pending.as_ref().map_or(peer.listed, |pending| pending.version) {
            return Ok(());
        }
        let wait_ms = if peer.snapshot.manifest == Some(report.manifest) {
            self.updates.push_back(peer.list(member, &report)?);
            silence_ms(&report)
        } else {
            self.updates.push_back(Update::Fetching(member));
            peer.pending = Some(report);
            0
        };
        if !peer.is_in_flight {
            peer.fetch_in(now, wait_ms);
        }
        Ok(())
    }

    /// Applies the response to a fetch. After an error the fetch is repeated with backoff.
    pub fn handle_response(&mut self, now: Monotonic, member: MemberId, response: &[u8]) -> Result<(), CatalogueError> {
        let Some(peer) = self.peers.get_mut(&member) else { return Ok(()) };
        match peer.receive(member, response, &mut self.updates) {
            Ok(wait_ms) => {
                peer.backoff_ms = 0;
                peer.fetch_in(now, wait_ms);
                Ok(())
            }
            Err(error) => {
                self.handle_failure(now, member);
                Err(error)
            }
        }
    }

    /// Records that a fetch failed.
    pub fn handle_failure(&mut self, now: Monotonic, member: MemberId) {
        if let Some(peer) = self.peers.get_mut(&member) {
            peer.backoff_ms = (peer.backoff_ms * 2).clamp(BACKOFF_MS.0, BACKOFF_MS.1);
            peer.fetch_in(now, peer.backoff_ms);
        }
    }

    /// The most overdue request to send, and its recipient.
    pub fn poll_fetch(&mut self, now: Monotonic) -> Option<(MemberId, Bytes)> {
        let due = self.peers.iter_mut().filter(|(_, peer)| peer.due.is_some_and(|due| due <= now));
        let (member, peer) = due.min_by_key(|(_, peer)| peer.due)?;
        (peer.due, peer.is_in_flight) = (Some(now.plus_ms(FETCH_TIMEOUT_MS)), true);
        Some((*member, wire::encode(&FetchRequest { cached: peer.pages.keys().copied().collect() })))
    }

    /// The next update for the negotiator.
    pub fn poll_update(&mut self) -> Option<Update> {
        self.updates.pop_front()
    }

    /// When the next fetch is due.
    pub fn poll_timeout(&self) -> Option<Monotonic> {
        self.peers.values().filter_map(|peer| peer.due).min()
    }
}

/// How long after a report its author is polled, if no other arrives.
fn silence_ms(report: &Report) -> u64 {
    (report.ttl_ms / 2).clamp(BACKOFF_MS.0, 3_600_000)
}

impl Peer {
    fn fetch_in(&mut self, now: Monotonic, wait_ms: u64) {
        (self.due, self.is_in_flight) = (self.due.map(|_| now.plus_ms(wait_ms)), false);
    }

    /// Stores a response's pages, and returns the time until the next fetch.
    fn receive(
        &mut self,
        member: MemberId,
        bytes: &[u8],
        updates: &mut VecDeque<Update>,
    ) -> Result<u64, CatalogueError> {
        let response: FetchResponse = wire::decode(bytes, FETCH_BYTES_MAX)?;
        let report = Report::from_bytes(&response.report)?;
        if wire::hash(&response.manifest) != report.manifest {
            return Err(CatalogueError::Mismatch);
        }
        let idle_ms = silence_ms(&report);
        if report.version <= self.listed {
            return Ok(if self.pending.is_some() { BACKOFF_MS.0 } else { idle_ms });
        }
        let manifest: Manifest = wire::decode(&response.manifest, FETCH_BYTES_MAX)?;
        let wanted: BTreeSet<&Hash> = manifest.pages().collect();
        self.pages.retain(|key, _| wanted.contains(key));
        let before = self.pages.len();
        let received = response.pages.into_iter().map(|page| (wire::hash(&page), page));
        self.pages.extend(received.filter(|(key, _)| wanted.contains(key)));
        if self.pages.values().map(Bytes::len).sum::<usize>() > PAGES_BYTES_MAX {
            self.pages.clear();
            return Err(CatalogueError::TooLarge);
        }
        if self.pages.len() < wanted.len() {
            updates.push_back(Update::Fetching(member));
            return Ok(if self.pages.len() > before { 0 } else { BACKOFF_MS.1 });
        }
        self.snapshot.load(report.manifest, manifest, &self.pages)?;
        // Gossip may have overtaken the response.
        let newer = self.pending.take_if(|it| it.manifest == report.manifest && it.version > report.version);
        updates.push_back(self.list(member, &newer.unwrap_or(report))?);
        if self.pending.is_none() {
            return Ok(idle_ms);
        }
        updates.push_back(Update::Fetching(member));
        Ok(0)
    }

    fn list(&mut self, member: MemberId, report: &Report) -> Result<Update, CatalogueError> {
        let supply = self.snapshot.supply(report)?;
        self.listed = report.version;
        self.pending.take_if(|pending| pending.version <= report.version);
        Ok(Update::Listed(Listing::new(member, report.version, report.ttl_ms, &supply)))
    }
}

impl Snapshot {
    fn load(&mut self, key: Hash, manifest: Manifest, pages: &Pages) -> Result<(), CatalogueError> {
        let baseline = wire::read_table(&manifest.baseline, pages)?;
        if manifest.catalogue != self.catalogue_pages {
            let read = |(position, row): (usize, Bytes)| Some((position, wire::decode_entry(&row).ok()?));
            let rows = wire::read_table(&manifest.catalogue, pages)?;
            let (positions, pools) = rows.into_iter().enumerate().filter_map(read).unzip();
            (self.positions, self.catalogue) = (positions, Arc::new(Catalogue { pools }));
        }
        (self.manifest, self.catalogue_pages, self.baseline) = (Some(key), manifest.catalogue, baseline);
        Ok(())
    }

    fn supply(&self, report: &Report) -> Result<Supply, CatalogueError> {
        let row = |at: usize| report.changes.get(&at).or(self.baseline.get(at)).ok_or(CatalogueError::Mismatch);
        let status = |(position, entry): (&usize, &PoolEntry)| {
            let status: PoolStatus = wire::decode(row(*position)?, PAGES_BYTES_MAX)?;
            if status.classes.len() == entry.classes.len() { Ok(status) } else { Err(CatalogueError::Mismatch) }
        };
        let pools: Vec<_> = self.positions.iter().zip(&self.catalogue.pools).map(status).collect::<Result<_, _>>()?;
        // Shapes are only advice, and count classes across all pools, so they are wrong if one was left out.
        let mut shapes: Vec<ShapeStatus> = Vec::new();
        if pools.len() + 1 == self.baseline.len() {
            shapes = wire::decode(row(pools.len())?, wire::REPORT_BYTES_MAX).unwrap_or_default();
            shapes.truncate(SHAPES_MAX);
        }
        let catalogue = Arc::clone(&self.catalogue);
        Ok(Supply { catalogue, draining: report.draining, disk_full: report.disk_full, pools, shapes })
    }
}
