//! The hook through which the records' writes reach a copy on another machine.

use crate::StoreError;
use std::sync::{Arc, RwLock};

/// A copy of the records. A write completes only once both the local disk and [`Replica::wait`] have confirmed it.
pub trait Replica: Send + Sync {
    /// Receives each batch in the order of the database, for [`crate::RecordBatch::from_bytes`]. Must not block.
    fn written(&self, batch: Vec<u8>);

    /// Starts syncing the batches received so far, and returns a ticket for [`Replica::wait`]. Must not block.
    fn request(&self) -> u64;

    /// Blocks until the batches before `ticket` may be acknowledged.
    ///
    /// # Errors
    /// They never may. The database then refuses all further writes.
    fn wait(&self, ticket: u64) -> Result<(), StoreError>;
}

/// Writers share the lock while it holds no replica. With one, they hold it exclusively, which orders their batches.
pub(crate) type ReplicaSlot = Arc<RwLock<Option<Arc<dyn Replica>>>>;
