//! The networks from which each token was used and each user logged in. Stored on disk, with a cache in memory.

use super::lock;
use consensus_store::{RecordBatch, Records, StoreError};
use hashlink::LruCache;
use ipnet::IpNet;
use jiff::Timestamp;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Mutex;

const NETWORKS: Table<String, Row> = Table::json(tables::KNOWN_NETWORKS).skipping_damaged();
const CACHED_MAX: usize = 65_536;
/// Networks of one key. Beyond that, the least recently used one is forgotten.
const NETWORKS_MAX: usize = 32;
const DAY_S: i64 = 86_400;
/// How long an unused key is remembered.
const UNUSED_S: i64 = 400 * DAY_S;

#[derive(Default, Serialize, Deserialize)]
struct Row {
    /// Unix time after which the row is removed.
    until: i64,
    /// The first address of each network, most recently used last.
    networks: Vec<IpAddr>,
    /// The stored row could not be read. It is left as it is, and every network counts as new.
    #[serde(skip)]
    is_unreadable: bool,
}

pub(super) struct Familiar {
    records: Records,
    cache: Mutex<LruCache<String, Row>>,
    /// Changed rows. Writing each at once would sync the disk for every token's first use.
    unwritten: Mutex<RecordBatch>,
}

impl Familiar {
    pub fn new(records: Records) -> Self {
        Self { records, cache: Mutex::new(LruCache::new(CACHED_MAX)), unwritten: Mutex::default() }
    }

    fn with_row<T>(&self, key: &str, act: impl FnOnce(&mut Row) -> T) -> T {
        let mut cache = lock(&self.cache);
        if let Some(row) = cache.get_mut(key) {
            return act(row);
        }
        let stored = NETWORKS.get(&self.records, key);
        let stored = stored.inspect_err(|error| tracing::warn!(%error, "failed to read known networks"));
        let mut row = stored.map_or(Row { is_unreadable: true, ..Row::default() }, Option::unwrap_or_default);
        let result = act(&mut row);
        cache.insert(key.to_owned(), row);
        result
    }

    pub fn knows(&self, key: &str, network: IpNet) -> bool {
        self.with_row(key, |row| row.networks.contains(&network.addr()))
    }

    /// Records a use of `key`, which is valid until `expires`. Returns true if it was only used from other networks
    /// before. Writes only for a new network, and otherwise once a day; it does not wait for the disk.
    pub fn visit(&self, key: &str, network: IpNet, expires: Timestamp, now: Timestamp) -> bool {
        let until = expires.as_second().min(now.as_second() + UNUSED_S);
        self.with_row(key, |row| {
            let known = row.networks.iter().rposition(|known| *known == network.addr());
            let is_new = known.is_none() && (row.is_unreadable || !row.networks.is_empty());
            if let Some(at) = known.or((row.networks.len() >= NETWORKS_MAX).then_some(0)) {
                row.networks.remove(at);
            }
            row.networks.push(network.addr());
            if !row.is_unreadable && (known.is_none() || until > row.until + DAY_S) {
                row.until = until;
                let mut unwritten = lock(&self.unwritten);
                NETWORKS.put(&mut unwritten, key, row);
                // An alert is not raised again after a crash.
                if is_new {
                    drop(self.records.write(std::mem::take(&mut *unwritten)));
                }
            }
            is_new
        })
    }

    /// Stores the rows that have changed. Blocking.
    pub fn flush(&self) -> Result<(), StoreError> {
        let mut unwritten = lock(&self.unwritten);
        if unwritten.is_empty() {
            return Ok(());
        }
        // Queued under the lock, so that an older row cannot overwrite a newer one.
        let written = self.records.write(std::mem::take(&mut *unwritten));
        drop(unwritten);
        written.blocking_recv().unwrap_or(Err(StoreError::Stopped))
    }

    pub fn is_flushed(&self) -> bool {
        lock(&self.unwritten).is_empty()
    }

    /// Removes the rows of expired and long unused keys. Blocks.
    pub fn prune(&self, now: Timestamp) -> Result<(), StoreError> {
        self.flush()?;
        for row in NETWORKS.rows(&self.records) {
            let (key, row) = row?;
            if row.until < now.as_second() {
                drop(NETWORKS.remove(&self.records, &key));
                lock(&self.cache).remove(&key);
            }
        }
        Ok(())
    }
}

node_storage::stored_tables!(json: NETWORKS);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_remembered_until_the_key_expires_or_is_long_unused() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(folder.path()).unwrap();
        let day = |day: i64| Timestamp::from_second(day * DAY_S).unwrap();
        let [home, away] = ["192.0.2.0/24", "2001:db8::/48"].map(|text| text.parse::<IpNet>().unwrap());
        let familiar = Familiar::new(records.clone());
        for (key, expires) in [("short", 1), ("unused", 3_000), ("used", 3_000)] {
            assert!(!familiar.visit(key, home, day(expires), day(0)), "the first use is not new");
        }
        familiar.flush().unwrap();
        let familiar = Familiar::new(records);
        let visits = [home, away, away, home].map(|network| familiar.visit("used", network, day(3_000), day(0)));
        assert_eq!(visits, [false, true, false, false]);
        familiar.visit("used", home, day(3_000), day(300));
        for (today, known) in [(2, [false, true, true]), (500, [false, false, true])] {
            familiar.prune(day(today)).unwrap();
            assert_eq!(["short", "unused", "used"].map(|key| familiar.knows(key, home)), known);
        }
    }
}
