//! Lazy scans over a range of a table.

use super::{AsKey, Key, Table, key};
use consensus_store::{RecordBatch, Records, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;

type Decoded<K, V> = Result<(K, V), StoreError>;
type Cursor<'a> = Box<dyn Iterator<Item = Result<(Vec<u8>, Vec<u8>), StoreError>> + Send + 'a>;

/// An iterator that reads one row at a time. The first read fixes the range and takes a snapshot, so later writes do
/// not disturb it. Do not keep it across a long wait: the snapshot holds disk space.
#[must_use]
pub struct Rows<'a, K, V> {
    table: Table<K, V>,
    records: &'a Records,
    start: Vec<u8>,
    /// Exclusive.
    end: Vec<u8>,
    descending: bool,
    cursor: Option<Cursor<'a>>,
}

impl<'a, K: Key, V> Rows<'a, K, V> {
    pub(super) fn new(table: Table<K, V>, records: &'a Records) -> Self {
        let (start, end) = (table.prefix.to_vec(), key::end_of(table.prefix));
        Self { table, records, start, end, descending: false, cursor: None }
    }

    /// Keeps the keys from `key` upwards.
    pub fn from(self, key: &(impl AsKey<K> + ?Sized)) -> Self {
        Self { start: self.start.max(self.table.key(key)), ..self }
    }

    /// Keeps the keys above `key`.
    pub fn after(self, key: &(impl AsKey<K> + ?Sized)) -> Self {
        Self { start: self.start.max([self.table.key(key), vec![0]].concat()), ..self }
    }

    /// Keeps the keys below `key`.
    pub fn before(self, key: &(impl AsKey<K> + ?Sized)) -> Self {
        Self { end: self.end.min(self.table.key(key)), ..self }
    }

    /// Keeps the keys up to and including `key`.
    pub fn through(self, key: &(impl AsKey<K> + ?Sized)) -> Self {
        Self { end: self.end.min([self.table.key(key), vec![0]].concat()), ..self }
    }

    /// Starts at the highest key.
    pub fn descending(self) -> Self {
        Self { descending: true, ..self }
    }

    /// Omits the rows.
    pub fn keys(self) -> impl Iterator<Item = Result<K, StoreError>> {
        self.map(|row| Ok(row?.0))
    }

    /// Omits the keys.
    pub fn values(self) -> impl Iterator<Item = Result<V, StoreError>> {
        self.map(|row| Ok(row?.1))
    }

    /// Reads the next `limit` rows. Only the last page has fewer.
    pub fn page(&mut self, limit: usize) -> Result<Vec<(K, V)>, StoreError> {
        self.take(limit).collect()
    }

    /// Loads a table that its feature keeps in memory and writes with [`Table::put_changes`].
    pub fn shared(self) -> Result<BTreeMap<K, Arc<V>>, StoreError>
    where
        K: Ord,
    {
        self.map(|row| row.map(|(key, row)| (key, Arc::new(row)))).collect()
    }

    /// Adds the removal of the whole range to `batch`, unless it is empty.
    pub fn delete(mut self, batch: &mut RecordBatch) -> Result<(), StoreError> {
        if self.cursor().next().transpose()?.is_some() {
            batch.delete_range(self.table.id, &self.start, &self.end);
        }
        Ok(())
    }

    /// Reads the next row. The outer error is a failure of the database, after which no row follows. The inner one is a
    /// damaged row, whatever the table's policy for those.
    pub fn next_or_damaged(&mut self) -> Result<Option<Decoded<K, V>>, StoreError> {
        let Some((key, value)) = self.cursor().next().transpose()? else { return Ok(None) };

        let table = self.table;
        let row = key::decode(&key[table.prefix.len()..]).and_then(|key| Ok((key, table.decode(&value)?)));
        Ok(Some(row.map_err(|error| table.damaged(self.records, &key, error))))
    }

    fn cursor(&mut self) -> &mut Cursor<'a> {
        let Self { table, records, start, end, descending, cursor } = self;
        cursor.get_or_insert_with(|| Box::new(records.range(table.id, start, Some(end), *descending)))
    }
}

impl<A: Key, B: Key, V> Rows<'_, (A, B), V> {
    /// Keeps the keys that start with `first`.
    pub fn within(self, first: &(impl AsKey<A> + ?Sized)) -> Self {
        let start = key::start_of(self.table.prefix, first);
        Self { end: self.end.min(key::end_of(&start)), start: self.start.max(start), ..self }
    }
}

impl<K: Key, V> Iterator for Rows<'_, K, V> {
    type Item = Result<(K, V), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.next_or_damaged() {
                Ok(Some(Err(_))) if self.table.skips_damaged => {}
                Ok(row) => return row,
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
