//! Durable storage on RocksDB: the Raft log, the registry's state, and the node's own records.
//!
//! These are three separate databases because they fail and stall differently: a checkpoint of the state must not
//! include the sender's Raft vote, and a write stall in the state must not block log appends. The log and the records
//! use group commit: one sync thread per database issues a single `fdatasync` for all waiting writes. A failed sync is
//! never retried; the database refuses all later writes.

mod damage;
mod error;
mod format;
mod log;
mod options;
mod records;
mod replica;
mod state;
mod sync;
mod watch;

pub use damage::DamagedRow;
pub use error::StoreError;
pub use format::Format;
pub use log::{LogDb, LogMark};
pub use records::{RecordBatch, Records, Table};
pub use replica::Replica;
pub use state::{Checkpoint, CheckpointFile, StateDb, StateReader};
pub use watch::TableWatch;
