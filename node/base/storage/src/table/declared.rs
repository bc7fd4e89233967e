//! The list of all typed tables in the program, with which a whole record store can be checked without starting a node.
//!
//! Each feature adds its private tables with `stored_tables!`, and `inventory` gathers them when the program is loaded.

use super::{Key, Table, key};
use consensus_store::{Records, StoreError, Table as TableId};

/// Declares `Table` constants: `causeway restore --drill` decodes their rows, and a golden test pins their bytes.
#[macro_export]
macro_rules! stored_tables {
    ($($format:ident: $($table:ident),+);+) => {
        $crate::inventory::submit! {
            $crate::DeclaredTables { tables: &[$($(&$table),+),+] }
        }

        #[cfg(test)]
        golden::tables!($($format: $($table),+);+);
    };
}

/// The tables of one `stored_tables!`.
pub struct DeclaredTables {
    /// In any order.
    pub tables: &'static [&'static dyn AnyTable],
}

inventory::collect!(DeclaredTables);

/// A [`Table`] without its types.
pub trait AnyTable: Sync {
    /// The id, which several tables may share.
    fn id(&self) -> TableId;

    /// The length of the table's prefix, if these are the stored bytes of one of its keys.
    fn match_key(&self, key: &[u8]) -> Option<usize>;

    /// Returns whether the row can be decoded, and reports it as damaged if not.
    fn check_row(&self, records: &Records, key: &[u8], row: &[u8]) -> bool;
}

impl<K: Key, V> AnyTable for Table<K, V> {
    fn id(&self) -> TableId {
        self.id
    }

    fn match_key(&self, key: &[u8]) -> Option<usize> {
        key::decode::<K>(key.strip_prefix(self.prefix)?).ok().map(|_| self.prefix.len())
    }

    fn check_row(&self, records: &Records, key: &[u8], row: &[u8]) -> bool {
        self.decode(row).map_err(|error| self.damaged(records, key, error)).is_ok()
    }
}

/// What [`check_all_rows`] has read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RowCounts {
    /// All rows.
    pub read: u64,
    /// Those of no declared table, which only the database's checksums cover.
    pub untyped: u64,
}

/// Reads every row and decodes it as its table does. `Records::damaged_rows` then lists the failures. Blocking.
pub fn check_all_rows(records: &Records) -> Result<RowCounts, StoreError> {
    find_damaged_rows(records, &mut |_, _, _| Ok(()))
}

/// Receives the table, the key and the value of a damaged row.
type OnDamaged<'a> = &'a mut dyn FnMut(TableId, &[u8], &[u8]) -> Result<(), StoreError>;

/// Like [`check_all_rows`], and passes every failure to `on_damaged`. The records list only the first of each table.
pub fn find_damaged_rows(records: &Records, on_damaged: OnDamaged<'_>) -> Result<RowCounts, StoreError> {
    let declared = inventory::iter::<DeclaredTables>.into_iter().flat_map(|declared| declared.tables);
    check_rows(records, &Vec::from_iter(declared.copied()), on_damaged)
}

fn check_rows(
    records: &Records,
    declared: &[&dyn AnyTable],
    on_damaged: OnDamaged<'_>,
) -> Result<RowCounts, StoreError> {
    let mut counts = RowCounts::default();
    for id in (0..=u8::MAX).map(TableId) {
        let tables: Vec<_> = declared.iter().filter(|table| table.id() == id).collect();

        for stored in records.range(id, &[], None, false) {
            let (key, row) = stored?;
            counts.read += 1;

            // The longest prefix wins. Several features may declare the same rows, some of them as opaque bytes.
            let Some(longest) = tables.iter().filter_map(|table| table.match_key(&key)).max() else {
                counts.untyped += 1;
                continue;
            };
            let mut readers = tables.iter().filter(|table| table.match_key(&key) == Some(longest));
            if !readers.all(|table| table.check_row(records, &key, &row)) {
                on_damaged(id, &key, &row)?;
            }
        }
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables;
    use consensus_store::RecordBatch;

    const NUMBERS: Table<String, u32> = Table::versioned::<1>(tables::QUOTAS);
    const OPAQUE: Table<String, Vec<u8>> = Table::plain(tables::QUOTAS);
    const NAMES: Table<String, String> = Table::versioned::<1>(tables::QUOTAS).under(b"name/");

    #[test]
    fn each_row_is_decoded_by_the_tables_with_its_longest_prefix() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(folder.path()).unwrap();

        let mut batch = RecordBatch::default();
        NUMBERS.put(&mut batch, &"good".to_owned(), &1);
        NAMES.put(&mut batch, &"one".to_owned(), &"text".to_owned());
        batch.put(tables::QUOTAS, b"bad", b"\x01no number");
        batch.put(tables::ALERTS, b"undeclared", b"");
        records.commit_blocking(batch).unwrap();

        let counts = check_rows(&records, &[&OPAQUE, &NUMBERS, &NAMES], &mut |_, _, _| Ok(())).unwrap();
        assert_eq!(counts, RowCounts { read: 4, untyped: 1 });
        assert_eq!(Vec::from_iter(records.damaged_rows().into_iter().map(|row| row.key)), [b"bad"]);
    }
}
