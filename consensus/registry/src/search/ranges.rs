//! Sets of key ranges in the text index.

use crate::index;
use crate::kv::prefix_end;
use std::ops::Range;

/// A range of keys.
pub(super) type KeyRange = Range<Vec<u8>>;

/// The entries whose text is at least `first`, and at most `last` or starts with it.
pub(super) fn between(first: &str, last: &str) -> KeyRange {
    index::text_key(first)..prefix_end(&index::text_key(last))
}

/// The keys that are in any of `ranges`, as sorted, disjoint and non-empty ranges.
pub(super) fn union(ranges: impl IntoIterator<Item = KeyRange>) -> Vec<KeyRange> {
    let mut ranges: Vec<KeyRange> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    let mut merged: Vec<KeyRange> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match merged.last_mut() {
            Some(last) if range.end <= last.end => {}
            Some(last) if range.start <= last.end => last.end = range.end,
            _ => merged.push(range),
        }
    }
    merged
}

/// The keys that are in both ranges.
pub(super) fn overlap(a: &KeyRange, b: &KeyRange) -> Option<KeyRange> {
    let (start, end) = ((&a.start).max(&b.start), (&a.end).min(&b.end));
    (start < end).then(|| start.clone()..end.clone())
}

/// The keys that are in both sets.
pub(super) fn intersection(a: &[KeyRange], b: &[KeyRange]) -> Vec<KeyRange> {
    union(a.iter().flat_map(|a| b.iter().filter_map(move |b| overlap(a, b))))
}
