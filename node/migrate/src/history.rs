//! The row that says when the records were migrated.

use consensus_base::time::Timestamp;
use consensus_store::{Records, StoreError};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

pub(crate) const LAST: Table<(), Migration> = Table::versioned::<1>(tables::MIGRATION).under(b"last");

/// A conversion of the records. A standby's copy and later backups have the same row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The format that the records had. It is 5 for every release up to 0.5.0.
    pub from_format: u32,
    /// When the conversion began.
    pub at: Timestamp,
}

/// `None` if the records were created in the current format.
pub fn last_migration(records: &Records) -> Result<Option<Migration>, StoreError> {
    LAST.get(records, &())
}

node_storage::stored_tables!(json: LAST);
