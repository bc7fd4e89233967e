//! The escrow: two other members keep an encrypted copy of what `node_storage::tables` declares, and return it after a
//! restore. So objects that are newer than the backup come back with their names and owners.
//!
//! ```text
//! rows -> pieces -> depositor ==index, missing pieces==> holder ==after a restore==> retrieval -> merged rows
//! ```
//!
//! The key is random and stored in the records, so only this region's backups and its standby can read a deposit. A
//! holder can withhold a deposit or return an earlier one, but none from before the backup is applied.
//!
//! A region that can keep no deposit current sends a *withdrawal* to every member. A restore that finds no deposit, or a
//! later withdrawal, holds all projects (`node_tasks::holds`).
//!
//! A change is acknowledged once either holder has it. So a deposit is current only if every holder that it names has
//! responded. Until then it is merged, but all projects are held.
//!
//! A deposit names the format of its rows. `node-migrate` converts those of an earlier one before they are merged.

mod depositor;
mod holder;
mod pieces;
mod retrieval;
mod rows;
#[cfg(test)]
mod tests;

pub use depositor::Depositor;
pub use holder::Holder;
pub(crate) use retrieval::{Confirmed, Search};
pub(crate) use rows::note_baseline;

use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, MemberId};
use node_mesh::{CallError, Endpoint};
use node_storage::{Table, tables};
use pieces::{Index, Key, Piece};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const OWN: Table<(), Own> = Table::versioned::<1>(tables::ESCROW).under(b"own");
const HOLDERS: Table<(), Vec<MemberId>> = Table::versioned::<1>(tables::ESCROW_HOLDERS).under(b"holders");

/// Returns the pieces that the holder lacks. Once there are none, the deposit replaces the caller's last.
const DEPOSIT: Endpoint<Deposit, Vec<ContentDigest>> =
    Endpoint::new("escrow.deposit").bytes_max(2 << 20, 1 << 20).timeout(TIMEOUT);
/// Returns the caller's last complete deposit.
const FIND: Endpoint<(), Option<Found>> = Endpoint::new("escrow.find").bytes_max(1 << 10, 1 << 20);
/// Returns as many of the first pieces as fit a response.
const FETCH: Endpoint<Vec<ContentDigest>, Vec<Piece>> =
    Endpoint::new("escrow.fetch").bytes_max(1 << 20, 2 << 20).timeout(TIMEOUT);
const TIMEOUT: Duration = Duration::from_secs(15);

/// The limits of one deposit.
const BYTES_MAX: usize = 64 << 20;
const PIECES_MAX: usize = 8_192;
/// A message takes no further piece once it has this many bytes of them.
const PAGE_BYTES: usize = 512 << 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum EscrowError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Migrate(#[from] node_migrate::MigrateError),
    #[error(transparent)]
    Interrupted(#[from] tokio::task::JoinError),
    #[error("the region's objects exceed the 64 MiB of a deposit")]
    TooLarge,
    #[error("the deposit is incomplete or damaged")]
    Damaged,
}

/// This region's side of the escrow.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Own {
    key: Key,
    /// Raised before rows are read, so a deposit with a higher one than a backup's is newer than that backup.
    sequence: u64,
    /// That of a deposit which a restore has merged, while a silent holder may have a newer one. Otherwise 0.
    #[serde(default)]
    merged: u64,
}

#[derive(Serialize, Deserialize)]
struct Deposit {
    index: Index,
    pieces: Vec<Piece>,
}

#[derive(Serialize, Deserialize)]
struct Found {
    index: Index,
    /// Always false, and never read; 0.5.0 needs the field to decode the response. A holder cannot know that it has the
    /// latest deposit: the depositor may have been cut off before it was lost.
    is_latest: bool,
}

/// Whether one of `members` is a holder, as far as `records` know.
pub(crate) fn has_holder_among(records: &Records, members: &[MemberId]) -> Result<bool, StoreError> {
    Ok(HOLDERS.get(records, &())?.unwrap_or_default().iter().any(|holder| members.contains(holder)))
}

/// Begins a new history under a new key. Its deposits are never applied to a backup from another history, which may have
/// objects that this one lacks.
pub(crate) fn begin_history(records: &Records) -> Result<(), StoreError> {
    let mut batch = RecordBatch::default();
    OWN.put(&mut batch, &(), &Own { key: Key::random(), sequence: 0, merged: 0 });
    rows::forget_baseline(records, &mut batch)?;
    records.write_unsynced(batch)
}

node_storage::stored_tables!(json: OWN, HOLDERS);

#[cfg(test)]
golden::calls!(DEPOSIT, FIND, FETCH);
