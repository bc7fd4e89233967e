//! The node's own durable records (tasks, binds, leases, idempotency keys, sequences, events), as bytes by table and
//! key.

use crate::damage::{Damage, DamagedRow};
use crate::replica::{Replica, ReplicaSlot};
use crate::sync::Syncer;
use crate::watch::{TableSet, TableWatch};
use crate::{Format, StoreError, format};
use consensus_base::shared::Shared;
use rocksdb::{DB, Direction, IteratorMode, ReadOptions, WriteBatch};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::oneshot;

/// A table, identified by a one-byte key prefix. Never reuse a byte that a released version has used for another table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Table(pub u8);

/// A key without its table prefix, and its value.
pub type KeyAndValue = (Vec<u8>, Vec<u8>);

/// Changes that are written atomically.
#[derive(Default)]
pub struct RecordBatch {
    batch: WriteBatch,
    tables: TableSet,
}

impl RecordBatch {
    /// A batch as a [`Replica`] received it.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self { batch: WriteBatch::from_data(bytes), tables: TableSet::default() }
    }

    /// Sets `key` of `table`.
    pub fn put(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.tables.insert(table);
        self.batch.put(full_key(table, key), value);
    }

    /// Removes `key` from `table`, if present.
    pub fn delete(&mut self, table: Table, key: &[u8]) {
        self.tables.insert(table);
        self.batch.delete(full_key(table, key));
    }

    /// Removes all keys of `table` with `from <= key < until`.
    pub fn delete_range(&mut self, table: Table, from: &[u8], until: &[u8]) {
        self.tables.insert(table);
        self.batch.delete_range(full_key(table, from), full_key(table, until));
    }

    /// Number of changes in the batch.
    pub fn len(&self) -> usize {
        self.batch.len()
    }

    /// Whether the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }
}

fn full_key(table: Table, key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(key.len() + 1);
    full.push(table.0);
    full.extend_from_slice(key);
    full
}

/// The records database. Cheap to clone.
#[derive(Clone)]
pub struct Records {
    inner: Shared<Inner>,
}

struct Inner {
    // Declared before `db` so that the sync thread is joined first on drop.
    syncer: Syncer,
    db: Arc<DB>,
    path: PathBuf,
    format: Format,
    damage: Damage,
    replica: ReplicaSlot,
    watches: RwLock<Vec<Arc<TableWatch>>>,
}

impl Records {
    /// Opens or creates the records database in `path`, in the current format.
    ///
    /// # Errors
    /// Fails if the folder is not writable, the disk is full, another process has the database open, or it has
    /// another format, or corruption other than a torn tail.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        Self::open_in(path, &Format::CURRENT)
    }

    /// Like [`Records::open`], for a caller that only copies or converts rows of `format`. No file is changed if the
    /// database has another format.
    pub fn open_in(path: &Path, format: &Format) -> Result<Self, StoreError> {
        let markers = format::markers(path)?.unwrap_or_else(|| format.markers());
        let found = format::newest(&markers);
        if found.is_later() {
            return Err(StoreError::LaterFormat { path: path.to_owned(), format: found });
        }
        if found.number != format.number {
            return Err(StoreError::OtherFormat {
                path: path.to_owned(),
                found: found.number,
                expected: format.number,
            });
        }

        let db = Arc::new(format::open(path, &markers)?);
        let replica = ReplicaSlot::default();
        let syncer = Syncer::start_replicated("records-sync", db.clone(), path.to_owned(), replica.clone())?;
        let watches = RwLock::default();
        let inner =
            Inner { syncer, db, path: path.to_owned(), format: found, damage: Damage::default(), replica, watches };
        Ok(Self { inner: Shared::new(inner) })
    }

    /// The format of the rows.
    pub fn format(&self) -> &Format {
        &self.inner.format
    }

    /// Writes `batch`. It is readable immediately, and the receiver resolves once it is on disk. Batches become durable
    /// in call order, and one sync covers all waiting batches (group commit).
    pub fn write(&self, batch: RecordBatch) -> oneshot::Receiver<Result<(), StoreError>> {
        let (done, waiting) = oneshot::channel();
        self.write_then(batch, move |result| {
            let _ = done.send(result);
        });
        waiting
    }

    /// Like [`Records::write`], but calls `durable` from the sync thread instead of using a channel. `durable` must not
    /// block.
    pub fn write_then(&self, batch: RecordBatch, durable: impl FnOnce(Result<(), StoreError>) + Send + 'static) {
        self.write_within(Duration::ZERO, batch, durable);
    }

    /// Like [`Records::write_then`], but the batch waits up to `delay` to share the sync of a later write. Meanwhile it
    /// survives a crash of the process, but not of the machine.
    pub fn write_within(
        &self,
        delay: Duration,
        batch: RecordBatch,
        durable: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        if self.inner.syncer.has_failed() {
            return durable(Err(StoreError::Stopped));
        }
        match self.write_unsynced(batch) {
            Ok(()) => self.inner.syncer.after_sync_within(delay, durable),
            Err(error) => durable(Err(error)),
        }
    }

    /// Writes `batch`, which becomes durable with the next write that is synced.
    pub fn write_unsynced(&self, batch: RecordBatch) -> Result<(), StoreError> {
        let tables = batch.tables;
        self.write_replicated(batch)?;

        for watch in self.inner.watches.read().unwrap_or_else(PoisonError::into_inner).iter() {
            watch.note(&tables);
        }
        Ok(())
    }

    /// Follows the writes to `tables` for as long as the database is open.
    pub fn watch(&self, tables: &'static [Table]) -> Arc<TableWatch> {
        let watch = Arc::new(TableWatch::new(tables));
        self.inner.watches.write().unwrap_or_else(PoisonError::into_inner).push(watch.clone());
        watch
    }

    fn write_replicated(&self, batch: RecordBatch) -> Result<(), StoreError> {
        let write = |batch: RecordBatch| self.inner.db.write(batch.batch).map_err(|error| self.failed(&error));
        let shared = self.inner.replica.read().unwrap_or_else(PoisonError::into_inner);
        let Some(replica) = shared.clone() else { return write(batch) };
        drop(shared);
        let bytes = batch.batch.data().to_vec();
        let _order = self.inner.replica.write().unwrap_or_else(PoisonError::into_inner);
        write(batch)?;
        replica.written(bytes);
        Ok(())
    }

    /// Passes all later writes to `replica`.
    pub fn replicate_to(&self, replica: Arc<dyn Replica>) {
        *self.inner.replica.write().unwrap_or_else(PoisonError::into_inner) = Some(replica);
    }

    /// Passes about `bytes_max` of existing rows to the replica, in order with the writes. Start with an empty `from`,
    /// and continue with the returned one until there is none. An empty database that has applied every batch since
    /// the first call then equals this one.
    pub fn seed_replica(&self, from: &[u8], bytes_max: usize) -> Result<Option<Vec<u8>>, StoreError> {
        let order = self.inner.replica.write().unwrap_or_else(PoisonError::into_inner);
        let (mut batch, mut next) = (WriteBatch::default(), None);
        for row in self.inner.db.iterator(IteratorMode::From(from, Direction::Forward)) {
            let (key, value) = row.map_err(|error| self.failed(&error))?;
            if batch.size_in_bytes() >= bytes_max && !batch.is_empty() {
                next = Some(key.into_vec());
                break;
            }
            batch.put(key, value);
        }
        if let Some(replica) = order.as_ref() {
            replica.written(batch.data().to_vec());
        }
        Ok(next)
    }

    /// Writes `batch` and blocks until it is on disk. For start-up and tests.
    pub fn write_blocking(&self, batch: RecordBatch) -> Result<(), StoreError> {
        if self.inner.syncer.has_failed() {
            return Err(StoreError::Stopped);
        }
        self.write_unsynced(batch)?;
        self.inner.syncer.wait()
    }

    /// Like [`Records::write`], but an empty batch costs no sync. The batch is written even if the future is dropped.
    pub fn commit(&self, batch: RecordBatch) -> impl Future<Output = Result<(), StoreError>> + Send + use<> {
        let written = (!batch.is_empty()).then(|| self.write(batch));
        async move {
            let Some(written) = written else { return Ok(()) };
            written.await.unwrap_or(Err(StoreError::Stopped))
        }
    }

    /// Like [`Records::write_blocking`], but an empty batch costs no sync.
    pub fn commit_blocking(&self, batch: RecordBatch) -> Result<(), StoreError> {
        if batch.is_empty() { Ok(()) } else { self.write_blocking(batch) }
    }

    /// Number of syncs since the database was opened.
    pub fn syncs(&self) -> u64 {
        self.inner.syncer.syncs()
    }

    /// Reads the value of `key` in `table`.
    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.inner.db.get(full_key(table, key)).map_err(|error| self.failed(&error))
    }

    /// Returns up to `limit` rows with `from <= key`, and `key < until` if given, in key order. Keys have no table
    /// prefix.
    pub fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<KeyAndValue>, StoreError> {
        self.range(table, from, until, false).take(limit).collect()
    }

    /// Returns up to `limit` rows with `key <= from`, in descending key order.
    pub fn scan_back(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<KeyAndValue>, StoreError> {
        self.range(table, &[], Some(&[from, &[0]].concat()), true).take(limit).collect()
    }

    /// Creates a consistent copy of all tables in the new folder `path`, using hard links where possible. Blocking.
    pub fn checkpoint(&self, path: &Path) -> Result<(), StoreError> {
        rocksdb::checkpoint::Checkpoint::new(&self.inner.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(path))
            .map_err(|error| StoreError::rocks(path, &error))
    }

    /// Iterates over a snapshot of the rows with `from <= key`, and `key < until` if given. An error ends the iteration.
    pub fn range<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: Option<&[u8]>,
        descending: bool,
    ) -> impl Iterator<Item = Result<KeyAndValue, StoreError>> + Send + use<'a> {
        // With bounds, RocksDB does not step over the deleted rows of neighbouring ranges.
        let mut bounds = ReadOptions::default();
        bounds.set_iterate_lower_bound(full_key(table, from));
        let next_table = table.0.checked_add(1).map(|id| vec![id]);
        if let Some(end) = until.map(|until| full_key(table, until.max(from))).or(next_table) {
            bounds.set_iterate_upper_bound(end);
        }
        let mode = if descending { IteratorMode::End } else { IteratorMode::Start };
        self.inner.db.iterator_opt(mode, bounds).map(|row| {
            row.map(|(key, value)| (key[1..].to_vec(), value.into_vec())).map_err(|error| self.failed(&error))
        })
    }

    /// Logs and lists a row that cannot be decoded, and returns the error for its reader.
    pub fn report_damage(&self, table: Table, key: &[u8], cause: String) -> StoreError {
        self.inner.damage.note(self, table, key, &cause);
        StoreError::Damaged { path: self.inner.path.clone(), cause }
    }

    /// The rows that were reported as damaged since the database was opened, and have not changed since.
    pub fn damaged_rows(&self) -> Vec<DamagedRow> {
        self.inner.damage.current(self)
    }

    fn failed(&self, error: &rocksdb::Error) -> StoreError {
        StoreError::rocks(&self.inner.path, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASKS: Table = Table(b't');
    const BINDS: Table = Table(b'u');

    #[test]
    fn acknowledged_writes_survive_a_reopen() {
        let dir = tempfile::tempdir().unwrap();
        let records = Records::open(dir.path()).unwrap();
        let mut batch = RecordBatch::default();
        batch.put(TASKS, b"b", b"2");
        batch.put(TASKS, b"a", b"1");
        batch.put(BINDS, b"a", b"other");
        assert!(records.write(batch).blocking_recv().unwrap().is_ok());
        drop(records);
        let records = Records::open(dir.path()).unwrap();
        let keys = |found: Vec<(Vec<u8>, Vec<u8>)>| found.into_iter().map(|(key, _)| key).collect::<Vec<_>>();
        assert_eq!(keys(records.scan(TASKS, b"", None, 10).unwrap()), [b"a", b"b"]);
        assert_eq!(keys(records.scan(TASKS, b"", Some(b"b"), 10).unwrap()), [b"a"]);
        assert_eq!(keys(records.scan_back(TASKS, b"z", 10).unwrap()), [b"b", b"a"]);
        assert_eq!(records.get(BINDS, b"a").unwrap().as_deref(), Some(&b"other"[..]));
    }

    #[test]
    fn a_delayed_write_shares_the_next_sync_or_gets_its_own_at_its_deadline_or_at_the_close() {
        let dir = tempfile::tempdir().unwrap();
        let records = Records::open(dir.path()).unwrap();
        let (done, durable) = std::sync::mpsc::channel();
        let write = |key: u8, delay: Duration| {
            let (mut batch, done) = (RecordBatch::default(), done.clone());
            batch.put(TASKS, &[key], b"");
            records.write_within(delay, batch, move |result| done.send((key, result.is_ok())).unwrap());
        };
        let hour = Duration::from_secs(3600);
        write(1, hour);
        assert!(records.get(TASKS, &[1]).unwrap().is_some());
        assert!(durable.recv_timeout(Duration::from_millis(50)).is_err());
        write(2, Duration::ZERO);
        assert_eq!([durable.recv().unwrap(), durable.recv().unwrap()], [(1, true), (2, true)]);
        assert_eq!(records.syncs(), 1);
        write(3, Duration::from_millis(10));
        assert_eq!((durable.recv().unwrap(), records.syncs()), ((3, true), 2));
        write(4, hour);
        drop(records);
        assert_eq!(durable.try_recv(), Ok((4, true)));
    }

    /// Applies batches at once, and refuses every sync after the first `syncs`.
    struct Follower {
        copy: Records,
        syncs: u64,
        tickets: std::sync::atomic::AtomicU64,
    }

    impl Replica for Follower {
        fn written(&self, batch: Vec<u8>) {
            self.copy.write_unsynced(RecordBatch::from_bytes(&batch)).unwrap();
        }

        fn request(&self) -> u64 {
            self.tickets.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
        }

        fn wait(&self, ticket: u64) -> Result<(), StoreError> {
            if ticket < self.syncs { Ok(()) } else { Err(StoreError::Stopped) }
        }
    }

    #[test]
    fn a_replica_that_is_seeded_during_writes_becomes_equal_and_can_refuse_a_write() {
        let dir = tempfile::tempdir().unwrap();
        let [records, copy] = ["a", "b"].map(|name| Records::open(&dir.path().join(name)).unwrap());
        let mut batch = RecordBatch::default();
        (0..200_u8).for_each(|key| batch.put(TASKS, &[key], b"old"));
        records.write_blocking(batch).unwrap();
        records.replicate_to(Arc::new(Follower { copy: copy.clone(), syncs: 1, tickets: 0.into() }));
        let (mut from, mut step) = (Some(Vec::new()), 0_u8);
        while let Some(key) = from {
            from = records.seed_replica(&key, 64).unwrap();
            let mut batch = RecordBatch::default();
            batch.put(TASKS, &[step.wrapping_mul(37)], &[step]);
            batch.delete_range(TASKS, &[step.wrapping_mul(11) % 200], &[step.wrapping_mul(11) % 200 + 2]);
            records.write_unsynced(batch).unwrap();
            step += 1;
        }
        assert!(step > 10);
        assert_eq!(copy.scan(TASKS, b"", None, 300).unwrap(), records.scan(TASKS, b"", None, 300).unwrap());
        assert!(records.write_blocking(RecordBatch::default()).is_ok());
        assert!(matches!(records.write_blocking(RecordBatch::default()), Err(StoreError::Stopped)));
    }

    #[test]
    fn a_second_process_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let _records = Records::open(dir.path()).unwrap();
        assert!(Records::open(dir.path()).is_err());
    }
}
