//! Messages and pages. A table is a sequence of length-prefixed rows, and its pages are consecutive pieces of that.
//!
//! A pool's row of static facts is JSON, so that it can gain fields. Everything else is sent often, and is bincode.

use super::supply::PoolEntry;
use bytes::{Buf as _, Bytes};
use consensus_base::codec;
use consensus_base::codec::CodecError;
use cpi::ids::ContentDigest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const VERSION: u8 = 2;
/// Maximum size of a report, in bytes.
pub const REPORT_BYTES_MAX: usize = 16 << 10;
/// Maximum size of a fetch request or response, in bytes.
pub const FETCH_BYTES_MAX: usize = 1 << 20;
/// Maximum size of one region's pages, in bytes.
pub(super) const PAGES_BYTES_MAX: usize = 32 << 20;
const PAGE_BYTES_MAX: usize = 64 << 10;
/// A provider numbers its pools with 16 bits, and the shapes take a row.
const ROWS_MAX: usize = (1 << 16) + 1;

/// Why a peer's message was refused.
#[derive(Debug, thiserror::Error)]
pub enum CatalogueError {
    /// It cannot be decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// Its parts contradict each other.
    #[error("the report, manifest and pages do not match")]
    Mismatch,
    /// The region's pages exceed the limits.
    #[error("the catalogue has more than {PAGES_BYTES_MAX} bytes or {ROWS_MAX} rows")]
    TooLarge,
    /// A fetch arrived before the first report.
    #[error("the catalogue is not published yet")]
    Unpublished,
}

/// A region's gossiped capacity report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The incarnation, and a sequence number within it.
    pub(super) version: (u64, u64),
    pub(super) ttl_ms: u64,
    pub(super) manifest: [u8; 32],
    pub(super) draining: bool,
    pub(super) disk_full: bool,
    /// The status rows that differ from the baseline, by position.
    pub(super) changes: BTreeMap<usize, Bytes>,
}

impl Report {
    /// Decodes the result of [`super::Publisher::publish`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CatalogueError> {
        Ok(decode(bytes, REPORT_BYTES_MAX)?)
    }
}

pub(super) type Hash = [u8; 32];
pub(super) type Pages = BTreeMap<Hash, Bytes>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// A row for each pool.
    pub catalogue: Vec<Hash>,
    /// A row for each pool, then one with the shapes.
    pub baseline: Vec<Hash>,
}

impl Manifest {
    /// The catalogue comes first, so that a fetch of several rounds ends with the pages that change most.
    pub fn pages(&self) -> impl Iterator<Item = &Hash> {
        self.catalogue.iter().chain(&self.baseline)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FetchRequest {
    pub cached: BTreeSet<Hash>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FetchResponse {
    pub report: Bytes,
    pub manifest: Bytes,
    /// As many of the missing pages as fit.
    pub pages: Vec<Bytes>,
}

pub(super) fn hash(bytes: &[u8]) -> Hash {
    ContentDigest::of(bytes).0
}

pub(super) fn encode<T: Serialize>(value: &T) -> Bytes {
    codec::encode(VERSION, value).expect("catalogues have only plain fields").into()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8], bytes_max: usize) -> Result<T, CodecError> {
    codec::decode(VERSION, bytes, bytes_max)
}

pub(super) fn encode_entry(entry: &PoolEntry) -> Bytes {
    serde_json::to_vec(entry).expect("catalogues have only plain fields").into()
}

pub(super) fn decode_entry(row: &[u8]) -> Result<PoolEntry, serde_json::Error> {
    let mut entry: PoolEntry = serde_json::from_slice(row)?;
    entry.terms.coming.take_if(|rates| !rates.is_valid(&entry.classes));
    Ok(entry)
}

/// Adds a table to `pages` and returns its hashes. A page ends after each row for which `ends_page` is true.
pub(super) fn write_table(rows: &[Bytes], ends_page: impl Fn(usize) -> bool, pages: &mut Pages) -> Vec<Hash> {
    let (mut hashes, mut pending) = (Vec::new(), Vec::new());
    for (position, row) in rows.iter().enumerate() {
        pending.extend((row.len() as u32).to_be_bytes());
        pending.extend_from_slice(row);
        if position + 1 == rows.len() || ends_page(position) {
            for page in std::mem::take(&mut pending).chunks(PAGE_BYTES_MAX) {
                let key = hash(page);
                hashes.push(key);
                pages.insert(key, Bytes::copy_from_slice(page));
            }
        }
    }
    hashes
}

pub(super) fn read_table(hashes: &[Hash], pages: &Pages) -> Result<Vec<Bytes>, CatalogueError> {
    let mut table = Vec::new();
    for key in hashes {
        table.extend_from_slice(pages.get(key).ok_or(CatalogueError::Mismatch)?);
        if table.len() > PAGES_BYTES_MAX {
            return Err(CatalogueError::TooLarge);
        }
    }
    let (mut table, mut rows) = (Bytes::from(table), Vec::new());
    while !table.is_empty() {
        let length = table.try_get_u32().ok().map(|length| length as usize).filter(|length| *length <= table.len());
        rows.push(table.split_to(length.ok_or(CatalogueError::Mismatch)?));
        if rows.len() > ROWS_MAX {
            return Err(CatalogueError::TooLarge);
        }
    }
    Ok(rows)
}
