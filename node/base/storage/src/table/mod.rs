//! Typed tables over the record store.
//!
//! A `Table<K, V>` holds no data. It is a constant, declared by a feature, that joins a table id from `tables` with the
//! encodings of its `Key` and its rows. Each call takes the shared `Records` or a `RecordBatch`, so one batch can
//! change the tables of several features atomically. `Rows` iterates in the order of the keys' bytes.
//!
//! `put` and `delete` only add to a batch, which the caller commits. `store` and `remove` write one row at once, and
//! return a future that resolves when it is on disk. Await that before acknowledging the change.
//!
//! New tables are `versioned`: a version byte, then JSON, so a new field with a default needs no new version.
//! A table reads only its own version. `node-migrate` converts the rows of earlier ones before any feature starts.
//!
//! A row that cannot be decoded is *damaged*. It stays on disk, it is reported to the operator, and the read fails with
//! `StoreError::Damaged`. Taking it for an absent row could lose money, grant access or break fencing, so only scans of
//! a table that is declared with `skipping_damaged` continue past it.

pub(crate) mod declared;
mod key;
mod rows;
#[cfg(test)]
mod tests;

pub use key::{AsKey, Key};
pub use rows::Rows;

use consensus_base::codec;
use consensus_base::codec::{CodecError, FRAME_BYTES_MAX};
use consensus_store::{RecordBatch, Records, StoreError, Table as TableId, TableWatch};
use futures::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

/// Why bytes are not a valid row.
pub type DecodeError = Box<dyn std::error::Error + Send + Sync>;
type Decode<V> = fn(&[u8]) -> Result<V, DecodeError>;

/// Rows of type `V`, ordered by the bytes of their keys.
pub struct Table<K, V> {
    id: TableId,
    prefix: &'static [u8],
    encode: fn(&V) -> Vec<u8>,
    decode: Decode<V>,
    skips_damaged: bool,
    key: PhantomData<fn() -> K>,
}

impl<K, V> Copy for Table<K, V> {}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

fn to_json(mut out: Vec<u8>, row: &impl Serialize) -> Vec<u8> {
    // Most rows fit, so the buffer need not grow step by step.
    out.reserve(1 << 10);
    serde_json::to_writer(&mut out, row).expect("a row has only plain fields");
    out
}

/// The error omits serde's message, which can quote a stored secret.
fn from_json<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, DecodeError> {
    serde_json::from_slice(bytes).map_err(|error| format!("unexpected JSON at column {}", error.column()).into())
}

impl<K: Key, V: Serialize + DeserializeOwned> Table<K, V> {
    /// The format of new tables: a version byte, then JSON. A new field with a default needs no new version.
    pub const fn versioned<const VERSION: u8>(id: TableId) -> Self {
        Self::custom(
            id,
            |row| to_json(vec![VERSION], row),
            |bytes| match bytes.split_first().ok_or(CodecError::Empty)? {
                (&found, _) if found != VERSION => Err(CodecError::Version { found, expected: VERSION }.into()),
                (_, json) => from_json(json),
            },
        )
    }

    /// A version byte, then bincode. Any change to `V` needs a new version.
    pub const fn bincode<const VERSION: u8>(id: TableId) -> Self {
        Self::custom(
            id,
            |row| codec::encode(VERSION, row).expect("a row has only plain fields"),
            |bytes| Ok(codec::decode(VERSION, bytes, FRAME_BYTES_MAX)?),
        )
    }

    /// JSON without a version, for released tables.
    pub const fn json(id: TableId) -> Self {
        Self::custom(id, |row| to_json(Vec::new(), row), from_json)
    }
}

impl<K: Key, V: Key> Table<K, V> {
    /// Rows that are encoded like keys: nothing for an index, a number, or opaque bytes.
    pub const fn plain(id: TableId) -> Self {
        Self::custom(id, |row| row.encode_after(&[]), key::decode)
    }
}

impl<K: Key, V> Table<K, V> {
    /// Rows with an encoding of their own.
    pub const fn custom(id: TableId, encode: fn(&V) -> Vec<u8>, decode: Decode<V>) -> Self {
        Self { id, prefix: &[], encode, decode, skips_damaged: false, key: PhantomData }
    }

    /// Starts every key with `prefix`, so that several tables can share an id.
    pub const fn under(self, prefix: &'static [u8]) -> Self {
        Self { prefix, ..self }
    }

    /// Watches for writes to the table, under any prefix.
    pub fn watch(&'static self, records: &Records) -> Arc<TableWatch> {
        records.watch(std::slice::from_ref(&self.id))
    }

    /// Lets scans report a damaged row and continue. Only for rows whose absence cannot lose money, grant access or break
    /// fencing.
    pub const fn skipping_damaged(self) -> Self {
        Self { skips_damaged: true, ..self }
    }

    /// The stored bytes of a key, without the table's id.
    pub fn key(&self, key: &(impl AsKey<K> + ?Sized)) -> Vec<u8> {
        key.encode_after(self.prefix)
    }

    /// The table's id, then the stored bytes of a key.
    pub fn full_key(&self, key: &K) -> Vec<u8> {
        [vec![self.id.0], self.key(key)].concat()
    }

    /// The stored bytes of a row.
    pub fn encode(&self, row: &V) -> Vec<u8> {
        (self.encode)(row)
    }

    /// Decodes a row.
    pub fn decode(&self, bytes: &[u8]) -> Result<V, DecodeError> {
        (self.decode)(bytes)
    }

    /// Reports the row whose key has these stored bytes as damaged. For a caller that decodes opaque rows itself.
    pub fn damaged(&self, records: &Records, key: &[u8], cause: impl std::fmt::Display) -> StoreError {
        let (table, row) = (crate::tables::name(self.id), key.escape_ascii());
        let cause = format!("row `{row}` of table {table} is invalid or was written by a later release: {cause}");
        records.report_damage(self.id, key, cause)
    }

    /// Reads one row.
    pub fn get(&self, records: &Records, key: &(impl AsKey<K> + ?Sized)) -> Result<Option<V>, StoreError> {
        let key = self.key(key);
        let row = records.get(self.id, &key)?.map(|bytes| self.decode(&bytes));
        row.transpose().map_err(|error| self.damaged(records, &key, error))
    }

    /// Whether a row exists, even a damaged one.
    pub fn contains(&self, records: &Records, key: &(impl AsKey<K> + ?Sized)) -> Result<bool, StoreError> {
        Ok(records.get(self.id, &self.key(key))?.is_some())
    }

    /// Iterates over the rows.
    pub fn rows<'a>(&self, records: &'a Records) -> Rows<'a, K, V> {
        Rows::new(*self, records)
    }

    /// Adds a row to `batch`.
    pub fn put(&self, batch: &mut RecordBatch, key: &(impl AsKey<K> + ?Sized), row: &V) {
        self.set(batch, key, Some(row));
    }

    /// Adds the removal of a row to `batch`.
    pub fn delete(&self, batch: &mut RecordBatch, key: &(impl AsKey<K> + ?Sized)) {
        self.set(batch, key, None);
    }

    /// Adds a row or its removal to `batch`.
    pub fn set(&self, batch: &mut RecordBatch, key: &(impl AsKey<K> + ?Sized), row: Option<&V>) {
        match row {
            Some(row) => batch.put(self.id, &self.key(key), &self.encode(row)),
            None => batch.delete(self.id, &self.key(key)),
        }
    }

    /// Adds the difference between two copies of the table to `batch`. The copies share their unchanged rows.
    pub fn put_changes(&self, batch: &mut RecordBatch, before: &BTreeMap<K, Arc<V>>, after: &BTreeMap<K, Arc<V>>)
    where
        K: Ord,
    {
        before.keys().filter(|key| !after.contains_key(key)).for_each(|key| self.delete(batch, key));
        let changed = after.iter().filter(|(key, row)| !before.get(key).is_some_and(|old| Arc::ptr_eq(old, row)));
        changed.for_each(|(key, row)| self.put(batch, key, row));
    }

    /// Writes a row or removes it, at once. The future resolves when that is on disk, and may be dropped.
    pub fn write(&self, records: &Records, key: &(impl AsKey<K> + ?Sized), row: Option<&V>) -> Durable {
        let mut batch = RecordBatch::default();
        self.set(&mut batch, key, row);
        Box::pin(records.commit(batch))
    }

    /// Writes a row; see [`Self::write`].
    pub fn store(&self, records: &Records, key: &(impl AsKey<K> + ?Sized), row: &V) -> Durable {
        self.write(records, key, Some(row))
    }

    /// Removes a row; see [`Self::write`].
    pub fn remove(&self, records: &Records, key: &(impl AsKey<K> + ?Sized)) -> Durable {
        self.write(records, key, None)
    }
}

type Durable = BoxFuture<'static, Result<(), StoreError>>;

impl<A: Key, B: Key, V> Table<(A, B), V> {
    /// Adds the removal of all rows whose keys start with `first` to `batch`.
    pub fn delete_within(&self, batch: &mut RecordBatch, first: &(impl AsKey<A> + ?Sized)) {
        let start = key::start_of(self.prefix, first);
        batch.delete_range(self.id, &start, &key::end_of(&start));
    }
}
