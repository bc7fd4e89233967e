//! Checks converted rows with the decoders that the features declare.

use crate::MigrateError;
use consensus_store::{Records, StoreError, Table as TableId};
use node_storage::{find_damaged_rows, tables};

/// What the converted records hold.
pub(crate) struct Checked {
    pub rows: u64,
    /// Those that cannot be decoded and have the bytes that they had before.
    pub damaged: u64,
}

/// Decodes every row of `converted`. A row that fails is logged if `stored_before` returns the same bytes for it.
/// Otherwise a step wrote it, and that is an error.
pub(crate) fn check(
    converted: &Records,
    stored_before: impl Fn(TableId, &[u8]) -> Result<Option<Vec<u8>>, StoreError>,
) -> Result<Checked, MigrateError> {
    let mut damaged = 0;
    let mut invalid = None;

    let counts = find_damaged_rows(converted, &mut |id, stored_key, row| {
        let table = tables::name(id);
        let key = stored_key.escape_ascii().to_string();

        if stored_before(id, stored_key)?.as_deref() == Some(row) {
            tracing::warn!(table, key, "kept a damaged row as it was");
            damaged += 1;
        } else {
            invalid.get_or_insert(MigrateError::InvalidRow { table, key });
        }
        Ok(())
    })?;

    invalid.map_or(Ok(Checked { rows: counts.read, damaged }), Err)
}
