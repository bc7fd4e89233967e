//! Keeps other members' deposits. A member reaches only its own.
//!
//! They are not synced: a depositor repeats its deposit whenever it connects.

use super::pieces::{Index, Piece};
use super::{BYTES_MAX, DEPOSIT, Deposit, EscrowError, FETCH, FIND, Found, PAGE_BYTES, PIECES_MAX};
use adapter_contract::sync::lock;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, MemberId};
use node_mesh::MeshHandle;
use node_storage::{Table, tables};
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

const INDEXES: Table<MemberId, Index> = Table::versioned::<1>(tables::ESCROW).under(b"index/");
const PIECES: Table<(MemberId, ContentDigest), Vec<u8>> = Table::plain(tables::ESCROW).under(b"piece/");
const SIZES: Table<(MemberId, ContentDigest), u64> = Table::plain(tables::ESCROW).under(b"size/");

/// The deposits at this node. Clones share them.
#[derive(Clone)]
pub struct Holder {
    records: Records,
    /// Serialises changes.
    changing: Arc<Mutex<()>>,
}

impl Holder {
    /// Serves the other members.
    pub fn start(records: Records, mesh: &MeshHandle) -> Self {
        let this = Self { records, changing: Arc::default() };

        mesh.serve(DEPOSIT, this.clone(), |this, from, deposit| respond(move || this.accept(from, &deposit)));
        mesh.serve(FIND, this.clone(), |this, from, ()| respond(move || this.find(from)));
        mesh.serve(FETCH, this.clone(), |this, from, digests: Vec<ContentDigest>| {
            respond(move || this.fetch(from, &digests))
        });
        this
    }

    /// Deletes the deposit of a member that has left.
    pub fn forget(&self, member: MemberId) -> Result<(), StoreError> {
        let _changing = lock(&self.changing);
        if SIZES.rows(&self.records).within(&member).next().is_none() {
            return Ok(());
        }

        let mut batch = RecordBatch::default();
        INDEXES.delete(&mut batch, &member);
        PIECES.delete_within(&mut batch, &member);
        SIZES.delete_within(&mut batch, &member);
        self.records.write_unsynced(batch)
    }

    fn accept(&self, from: MemberId, deposit: &Deposit) -> Result<Vec<ContentDigest>, EscrowError> {
        let _changing = lock(&self.changing);

        let mut wanted: BTreeSet<ContentDigest> = deposit.index.pieces.iter().copied().collect();
        let mut sizes = BTreeMap::new();
        for row in SIZES.rows(&self.records).within(&from) {
            let ((_, digest), size) = row?;
            sizes.insert(digest, size);
        }

        let mut batch = RecordBatch::default();
        for piece in &deposit.pieces {
            let digest = piece.digest();
            let size = piece.0.len() as u64;
            if wanted.contains(&digest) && sizes.insert(digest, size).is_none() {
                PIECES.put(&mut batch, &(from, digest), &piece.0.to_vec());
                SIZES.put(&mut batch, &(from, digest), &size);
            }
        }

        let bytes: u64 = wanted.iter().filter_map(|digest| sizes.get(digest)).sum();
        if bytes > BYTES_MAX as u64 || deposit.index.pieces.len() > PIECES_MAX {
            return Err(EscrowError::TooLarge);
        }

        // The last deposit stays whole until this one is.
        let missing: Vec<_> = wanted.iter().copied().filter(|digest| !sizes.contains_key(digest)).collect();
        if missing.is_empty() {
            INDEXES.put(&mut batch, &from, &deposit.index);
        } else if let Some(last) = INDEXES.get(&self.records, &from)? {
            wanted.extend(last.pieces);
        }
        for unused in sizes.into_keys().filter(|digest| !wanted.contains(digest)) {
            PIECES.delete(&mut batch, &(from, unused));
            SIZES.delete(&mut batch, &(from, unused));
        }

        self.records.write_unsynced(batch)?;
        Ok(missing)
    }

    fn find(&self, from: MemberId) -> Result<Option<Found>, EscrowError> {
        Ok(INDEXES.get(&self.records, &from)?.map(|index| Found { index, is_latest: false }))
    }

    fn fetch(&self, from: MemberId, digests: &[ContentDigest]) -> Result<Vec<Piece>, EscrowError> {
        let mut pieces = Vec::new();
        let mut bytes = 0;
        for digest in digests {
            let piece = PIECES.get(&self.records, &(from, *digest))?.ok_or(EscrowError::Damaged)?;
            bytes += piece.len();
            pieces.push(Piece(piece.into()));
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(pieces)
    }
}

async fn respond<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, EscrowError> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(work).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

node_storage::stored_tables!(json: INDEXES; binary: PIECES, SIZES);
