//! Turns this region's supply into reports and pages, and responds to fetches.

use super::supply::Supply;
use super::wire::{self, CatalogueError, FETCH_BYTES_MAX, FetchRequest, FetchResponse, Manifest, Pages, Report};
use crate::negotiation::DigestPace;
use bytes::Bytes;
use consensus_base::time::Monotonic;
use std::collections::BTreeMap;

/// More bytes of changed rows than this start a new baseline.
const CHANGES_BYTES_MAX: usize = 4 << 10;
/// The same limit for a report that only repeats the previous one.
const IDLE_CHANGES_BYTES_MAX: usize = 256;
/// The average number of pools in a page.
const PAGE_POOLS: u8 = 32;
/// A response takes no further page once it has this many bytes.
const RESPONSE_BYTES: usize = 256 << 10;

/// This region's side of the exchange.
#[derive(Debug, Default)]
pub struct Publisher {
    version: (u64, u64),
    /// The latest report, when it was made, and from what.
    latest: Option<(Bytes, Monotonic, Supply)>,
    baseline: Vec<Bytes>,
    manifest: Manifest,
    pages: Pages,
}

impl Publisher {
    /// `incarnation` must exceed every earlier one of this node.
    pub fn new(incarnation: u64) -> Self {
        Self { version: (incarnation, 0), ..Self::default() }
    }

    /// Call it every `pace.interval_ms`. Returns a report to gossip if more than the shapes changed, or a refresh is due.
    pub fn publish(&mut self, now: Monotonic, supply: &Supply, pace: DigestPace) -> Option<Bytes> {
        let comparable = self.latest.as_ref().filter(|(.., last)| last.catalogue == supply.catalogue);
        let unchanged = comparable.filter(|(.., last)| {
            (last.draining, last.disk_full, &last.pools) == (supply.draining, supply.disk_full, &supply.pools)
        });
        if unchanged.is_some_and(|(_, at, _)| now.since_ms(*at) < pace.refresh_ms()) {
            return None;
        }
        let rows: Vec<Bytes> = supply.pools.iter().map(wire::encode).chain([wire::encode(&supply.shapes)]).collect();
        let differing = rows.iter().enumerate().filter(|(position, row)| self.baseline.get(*position) != Some(*row));
        let mut changes: BTreeMap<usize, Bytes> = differing.map(|(position, row)| (position, row.clone())).collect();
        let bytes_max = if unchanged.is_some() { IDLE_CHANGES_BYTES_MAX } else { CHANGES_BYTES_MAX };
        if comparable.is_none() || changes.values().map(Bytes::len).sum::<usize>() > bytes_max {
            self.write_pages(supply, rows);
            changes.clear();
        }
        self.version.1 += 1;
        let report = wire::encode(&Report {
            version: self.version,
            ttl_ms: pace.ttl_ms,
            manifest: wire::hash(&wire::encode(&self.manifest)),
            draining: supply.draining,
            disk_full: supply.disk_full,
            changes,
        });
        self.latest = Some((report.clone(), now, supply.clone()));
        Some(report)
    }

    /// Content-defined chunking: pool names decide where pages end, so adding a pool leaves the other pages as they are.
    fn write_pages(&mut self, supply: &Supply, baseline: Vec<Bytes>) {
        let pools = &supply.catalogue.pools;
        let ends_page = |position: usize| {
            position + 1 >= pools.len() || wire::hash(pools[position].name.as_bytes())[0].is_multiple_of(PAGE_POOLS)
        };
        let entries: Vec<Bytes> = pools.iter().map(wire::encode_entry).collect();
        self.pages.clear();
        self.manifest = Manifest {
            catalogue: wire::write_table(&entries, ends_page, &mut self.pages),
            baseline: wire::write_table(&baseline, ends_page, &mut self.pages),
        };
        self.baseline = baseline;
    }

    /// Responds to a request from [`super::Subscriber::poll_fetch`].
    pub fn serve(&self, request: &[u8]) -> Result<Bytes, CatalogueError> {
        let FetchRequest { mut cached } = wire::decode(request, FETCH_BYTES_MAX)?;
        let (report, ..) = self.latest.as_ref().ok_or(CatalogueError::Unpublished)?;
        let (mut pages, mut bytes) = (Vec::new(), 0);
        for key in self.manifest.pages() {
            if bytes < RESPONSE_BYTES && cached.insert(*key) {
                bytes += self.pages[key].len();
                pages.push(self.pages[key].clone());
            }
        }
        Ok(wire::encode(&FetchResponse { report: report.clone(), manifest: wire::encode(&self.manifest), pages }))
    }
}
