//! Secondary indexes and statistics, updated with each identifier change. Uses integer arithmetic only.
//!
//! Many identifiers may name chips of one pool and share its prefix. Capacity, servers and chips are counted once per
//! distinct prefix, so that registering a pool chip by chip does not multiply them. Enterprise, city, class, chips and
//! capacity are part of the prefix, so they are indexed once per pool. Searches use the text index and the in-memory
//! catalog instead of these pool entries, which are still written because they are part of the replica hash.

use super::keys;
use super::kv::KvWrite;
use consensus_base::codec;
use cpi::identifier::{Cpi, Relayed};
use cpi::ids::StableKey;
use cpi::measures::Precision;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Index by text, for prefix searches.
pub(super) const BY_TEXT: u8 = b'p';
/// Index by enterprise.
pub(super) const BY_ENTERPRISE: u8 = b'e';
/// Index by city.
pub(super) const BY_CITY: u8 = b'c';
/// Index by resource type.
pub(super) const BY_CLASS: u8 = b'k';
/// Index by chip model.
pub(super) const BY_CHIP: u8 = b'm';
/// Index by precision and capacity in GFLOPS.
const BY_CAPACITY: u8 = b'a';
/// Number of identifiers per pool prefix.
const PREFIX_COUNT: u8 = b'g';

/// Statistics over all identifiers.
pub(super) const ALL: u8 = b'*';
/// Statistics by service type.
pub(super) const BY_SERVICE: u8 = b's';

/// Totals under one value of a dimension.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Identifiers registered.
    pub identifiers: u64,
    /// Distinct pools (prefixes).
    pub pools: u64,
    /// Servers of those pools.
    pub servers: u64,
    /// Processor cores of those servers.
    pub cores: u64,
    /// Accelerator chips by model.
    pub chips: BTreeMap<String, u64>,
    /// Stated capacity in GFLOPS by precision code. Never added across precisions.
    pub gflops: BTreeMap<String, u64>,
}

impl Totals {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn change(&mut self, by: &Self, add: bool) {
        let number = |mine: &mut u64, theirs: u64| {
            *mine = if add { mine.saturating_add(theirs) } else { mine.saturating_sub(theirs) };
        };
        number(&mut self.identifiers, by.identifiers);
        number(&mut self.pools, by.pools);
        number(&mut self.servers, by.servers);
        number(&mut self.cores, by.cores);
        for (mine, theirs) in [(&mut self.chips, &by.chips), (&mut self.gflops, &by.gflops)] {
            for (name, count) in theirs {
                number(mine.entry(name.clone()).or_default(), *count);
            }
            mine.retain(|_, count| *count > 0);
        }
    }
}

/// The key of a text index entry.
fn text_entry(text: &str, key: &StableKey) -> Vec<u8> {
    keys::join(keys::INDEX, &[&[BY_TEXT], text.as_bytes(), &[0], &key.0])
}

/// The key of a pool index entry. `value` must not contain a zero byte.
fn pool_entry(dimension: u8, value: &[u8], prefix: &str) -> Vec<u8> {
    keys::join(keys::INDEX, &[&[dimension], value, &[0], prefix.as_bytes()])
}

/// The smallest key of the text index whose text is at least `text`.
pub(super) fn text_key(text: &str) -> Vec<u8> {
    keys::join(keys::INDEX, &[&[BY_TEXT], text.as_bytes()])
}

/// The inverse of [`text_key`] for the bound of a range. The end of the text index becomes a text above all others.
pub(super) fn text_bound(key: &[u8]) -> &[u8] {
    key.strip_prefix(&[keys::INDEX, BY_TEXT]).unwrap_or(&[u8::MAX])
}

/// The text and the stable key in a text index entry; `None` for any other key.
pub(super) fn split_text_entry(entry: &[u8]) -> Option<(&str, StableKey)> {
    let (text, key) = entry.strip_prefix(&[keys::INDEX, BY_TEXT])?.split_last_chunk()?;
    Some((std::str::from_utf8(text.strip_suffix(&[0])?).ok()?, StableKey(*key)))
}

/// The pool prefix in the key of a pool's counter; `None` for any other key.
pub(super) fn counted_prefix(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.strip_prefix(&[keys::INDEX, PREFIX_COUNT])?).ok()
}

/// The value part of a capacity entry: sorts by precision, then capacity.
fn capacity_value(precision: Precision, gflops: u64) -> Vec<u8> {
    // Hexadecimal, because a binary number could contain zero bytes.
    format!("{}{gflops:016x}", precision.code()).into_bytes()
}

/// The key of a statistic.
pub(super) fn statistic(dimension: u8, value: &str) -> Vec<u8> {
    keys::join(keys::STATISTICS, &[&[dimension], value.as_bytes()])
}

/// The dimensions and values under which a pool is indexed.
fn values(cpi: &Cpi) -> Vec<(u8, Vec<u8>)> {
    let mut values = vec![
        (BY_ENTERPRISE, cpi.enterprise().as_bytes().to_vec()),
        (BY_CITY, cpi.city().as_bytes().to_vec()),
        (BY_CLASS, cpi.resource_type().as_bytes().to_vec()),
    ];
    values.extend(cpi.chips().map(|(model, _)| (BY_CHIP, model.as_bytes().to_vec())));
    if let Some((gflops, precision)) = cpi.capacity().stated() {
        values.push((BY_CAPACITY, capacity_value(precision, gflops)));
    }
    values
}

fn nameplate(cpi: &Cpi) -> Totals {
    let servers = u64::from(cpi.servers());
    let mut totals = Totals {
        pools: 1,
        servers,
        cores: servers.saturating_mul(u64::from(cpi.cores())),
        chips: cpi.chips().map(|(model, count)| (model.to_owned(), u64::from(count))).collect(),
        ..Totals::default()
    };
    if let Some((gflops, precision)) = cpi.capacity().stated() {
        totals.gflops.insert(precision.code().to_owned(), gflops);
    }
    totals
}

/// The pools that one command changes, by prefix. Each pool's rows are read and written once per command.
#[derive(Debug, Default)]
pub(super) struct Sums(BTreeMap<String, Pool>);

/// The number of identifiers with one prefix, before the command and now.
#[derive(Debug)]
struct Pool {
    before: u64,
    now: u64,
    /// Any identifier of the pool; all counted attributes are in the shared prefix.
    cpi: Cpi,
}

impl Pool {
    fn totals(&self) -> Totals {
        let mut totals = Totals { identifiers: self.now.abs_diff(self.before), ..Totals::default() };
        if self.before == 0 || self.now == 0 {
            totals.change(&nameplate(&self.cpi), true);
        }
        totals
    }

    /// The keys of the statistics that include this pool.
    fn statistics(&self) -> Vec<Vec<u8>> {
        let cpi = &self.cpi;
        let mut places = vec![
            statistic(ALL, ""),
            statistic(BY_ENTERPRISE, cpi.enterprise()),
            statistic(BY_CITY, cpi.city()),
            statistic(BY_CLASS, cpi.resource_type()),
            statistic(BY_SERVICE, cpi.service_type()),
        ];
        places.extend(cpi.chips().map(|(model, _)| statistic(BY_CHIP, model)));
        places
    }
}

fn counter(prefix: &str) -> Vec<u8> {
    keys::join(keys::INDEX, &[&[PREFIX_COUNT], prefix.as_bytes()])
}

impl Sums {
    fn pool(&mut self, kv: &dyn KvWrite, cpi: &Cpi) -> &mut Pool {
        let prefix = cpi.prefix();
        if !self.0.contains_key(prefix) {
            let before: u64 = read(kv, &counter(prefix)).unwrap_or(0);
            self.0.insert(prefix.to_owned(), Pool { before, now: before, cpi: cpi.clone() });
        }
        self.0.get_mut(prefix).expect("the row was inserted above")
    }

    /// Writes the changed counters, index entries and statistics.
    pub fn write(self, kv: &mut dyn KvWrite) {
        let mut sums: BTreeMap<Vec<u8>, Totals> = BTreeMap::new();
        for (prefix, pool) in self.0.iter().filter(|(_, pool)| pool.now != pool.before) {
            match pool.now {
                0 => kv.delete(counter(prefix)),
                now => kv.put(counter(prefix), codec::encode(keys::ROW_VERSION, &now).expect("a number")),
            }
            if pool.before == 0 || pool.now == 0 {
                for (dimension, value) in values(&pool.cpi) {
                    let entry = pool_entry(dimension, &value, prefix);
                    if pool.now == 0 { kv.delete(entry) } else { kv.put(entry, Vec::new()) }
                }
            }
            let totals = pool.totals();
            for place in pool.statistics() {
                let sum = sums.entry(place).or_insert_with_key(|key| read(kv, key).unwrap_or_default());
                sum.change(&totals, pool.now > pool.before);
            }
        }
        for (key, sum) in sums {
            if sum.is_empty() {
                kv.delete(key);
            } else {
                kv.put(key, codec::encode(keys::ROW_VERSION, &sum).expect("plain fields"));
            }
        }
    }
}

fn read<T: serde::de::DeserializeOwned>(kv: &dyn KvWrite, key: &[u8]) -> Option<T> {
    let bytes = kv.get(key)?;
    Some(codec::decode(keys::ROW_VERSION, &bytes, codec::FRAME_BYTES_MAX).expect("this replica wrote the row"))
}

/// Adds an identifier to the indexes and statistics. One that cannot be decoded is indexed only by its text.
pub(super) fn add(kv: &mut dyn KvWrite, sums: &mut Sums, key: &StableKey, identifier: &Relayed) {
    kv.put(text_entry(identifier.as_str(), key), Vec::new());
    if let Relayed::Known(cpi) = identifier {
        sums.pool(kv, cpi).now += 1;
    }
}

/// Removes an identifier from the indexes and statistics.
pub(super) fn remove(kv: &mut dyn KvWrite, sums: &mut Sums, key: &StableKey, identifier: &Relayed) {
    kv.delete(text_entry(identifier.as_str(), key));
    if let Relayed::Known(cpi) = identifier {
        let pool = sums.pool(kv, cpi);
        pool.now = pool.now.saturating_sub(1);
    }
}
