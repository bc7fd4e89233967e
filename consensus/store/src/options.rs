//! RocksDB tuning. The databases of a process share one block cache.

use crate::StoreError;
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompressionType, DBRecoveryMode, Options};
use std::path::Path;
use std::sync::LazyLock;

/// Bytes of one memtable. Larger ones flush less often and hold more memory.
const WRITE_BUFFER_BYTES: usize = 8 << 20;
/// Bytes of one memtable of the registry's state. Its keys are hashes, so each compaction of level 0 rewrites the whole
/// next level; larger memtables make those compactions rarer.
const STATE_WRITE_BUFFER_BYTES: usize = 32 << 20;
/// Bytes of the block cache, unless the registry's state is configured to have more.
const BLOCK_CACHE_BYTES: usize = 16 << 20;
/// Fraction of a memtable used for its Bloom filter: about 30 bits per key.
const MEMTABLE_FILTER_SHARE: f64 = 0.02;
/// Files kept open by one database.
const OPEN_FILES_MAX: i32 = 128;
/// A key's first byte names its table. The memtable searches for a new key's place from that of the table's previous
/// key, which is usually near. The C API has no setter for this.
const INSERT_HINTS: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.1";

static BLOCK_CACHE: LazyLock<Cache> = LazyLock::new(|| Cache::new_lru_cache(BLOCK_CACHE_BYTES));

pub(super) fn options() -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&BLOCK_CACHE);
    table.set_bloom_filter(10.0, false);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // Partition indexes and filters. For a large file, a whole index or filter exceeds the cache's per-entry limit and
    // would be reloaded from disk on every read.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_metadata_block_size(4096);
    table.set_pin_top_level_index_and_filter(true);
    let mut options = Options::default().get_options_from_string(INSERT_HINTS).expect("a valid constant");
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_write_buffer_number(3);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_max_background_jobs(2);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_bytes_per_sync(1 << 20);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    // The default mode silently drops acknowledged entries after a corrupt record. Only a torn tail may be dropped.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options
}

/// Options for the records. Every flush spans all tables, so each compaction of level 0 rewrites the whole next level,
/// which is therefore kept small. New keys cluster in each table, so small files spare most of the levels below.
pub(super) fn records() -> Options {
    let mut options = options();
    options.set_level_zero_file_num_compaction_trigger(8);
    options.set_max_bytes_for_level_base(32 << 20);
    options.set_target_file_size_base(8 << 20);
    options.set_target_file_size_multiplier(2);
    options
}

/// Number of level-0 files that triggers a compaction of the log.
const LOG_FILES_MERGED: i32 = 16;

/// Options for the Raft log. Entries are written once, read once and purged, so compression and frequent compaction
/// would cost more than they save.
pub(super) fn log() -> Options {
    let mut options = options();
    options.set_compression_type(DBCompressionType::None);
    options.set_level_zero_file_num_compaction_trigger(LOG_FILES_MERGED);
    options.set_level_zero_slowdown_writes_trigger(3 * LOG_FILES_MERGED);
    options.set_level_zero_stop_writes_trigger(4 * LOG_FILES_MERGED);
    options
}

/// Options for the registry's state, with a row cache of `bytes`; the block cache grows to as much. Most lookups before a
/// write miss, so memtables get Bloom filters too. The first two levels are compacted again soon and stay uncompressed.
pub(super) fn state(bytes: usize) -> Options {
    Cache::clone(&BLOCK_CACHE).set_capacity(bytes.max(BLOCK_CACHE_BYTES));
    let mut options = options();
    options.set_write_buffer_size(STATE_WRITE_BUFFER_BYTES);
    // Resolving an identifier reads one row; a row cache hit skips the index, filter and block lookups.
    options.set_row_cache(&Cache::new_lru_cache(bytes));
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
    options.set_compression_per_level(&[DBCompressionType::None, DBCompressionType::None, DBCompressionType::Lz4]);
    options
}

/// Opens or creates the database in `path`.
pub(super) fn open(path: &Path, options: &Options) -> Result<DB, StoreError> {
    std::fs::create_dir_all(path).map_err(|error| StoreError::folder(path, &error))?;
    DB::open(options, path).map_err(|error| open_error(path, &error))
}

pub(super) fn open_error(path: &Path, error: &rocksdb::Error) -> StoreError {
    match StoreError::rocks(path, error) {
        StoreError::Write { path, cause } => StoreError::Folder { path, cause },
        other => other,
    }
}
