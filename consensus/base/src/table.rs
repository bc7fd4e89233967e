//! The deterministic hash map that state machines use on hot paths.

/// A hash map whose iteration order depends only on insertions and removals, so that a simulation seed replays exactly.
/// The random hasher seed is not observable; it only stops peers, who choose the keys, from forcing collisions.
pub type Table<K, V> = indexmap::IndexMap<K, V, foldhash::fast::RandomState>;
