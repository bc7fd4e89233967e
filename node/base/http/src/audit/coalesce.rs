//! Bounds the records of refused calls, so that a flood cannot push real history out of the log.
//!
//! A token bucket pays for records. Calls that it cannot pay for, or that exceed one source's share of a window, are
//! counted and written as summaries.

use node_api::audit::{AuditEntry, AuditOutcome};
use serde_json::json;
use std::collections::BTreeMap;

/// Sources that are counted separately in one window. Further ones are counted together.
const SOURCES_MAX: usize = 1024;
/// Sources that a merged summary names.
const NAMED_MAX: usize = 8;

/// Principal, address and outcome.
type SourceKey = (String, Option<String>, Option<AuditOutcome>);

#[derive(Debug, Default)]
struct Source {
    recorded: u32,
    /// The last counted call, with the count.
    summary: Option<AuditEntry>,
}

#[derive(Debug)]
pub(super) struct Coalescer {
    tokens: u32,
    burst: u32,
    /// Tokens added per window.
    refill: u32,
    /// Individual records per source and window.
    share: u32,
    sources: BTreeMap<SourceKey, Source>,
}

impl Coalescer {
    /// For callers without valid credentials.
    pub fn anonymous() -> Self {
        Self { tokens: 300, burst: 300, refill: 1, share: 30, sources: BTreeMap::new() }
    }

    pub fn authenticated() -> Self {
        Self { tokens: 3000, burst: 3000, refill: 30, share: 300, sources: BTreeMap::new() }
    }

    /// Returns the entry if it gets a record of its own, and counts it otherwise.
    pub fn admit(&mut self, entry: AuditEntry) -> Option<AuditEntry> {
        let key = (entry.principal.clone(), entry.address.clone(), entry.outcome);
        let is_tracked = self.sources.len() < SOURCES_MAX || self.sources.contains_key(&key);
        let source =
            self.sources.entry(if is_tracked { key } else { (String::new(), None, entry.outcome) }).or_default();
        if self.tokens > 0 && source.recorded < self.share {
            self.tokens -= 1;
            source.recorded += 1;
            return Some(entry);
        }
        let count = Some(source.summary.as_ref().and_then(|summary| summary.count).unwrap_or(0) + 1);
        source.summary = Some(if is_tracked { AuditEntry { count, ..entry } } else { without_source(&entry, count) });
        None
    }

    /// Takes the counts: one record per source while tokens last, the busiest first, then one per outcome.
    pub fn summaries(&mut self) -> Vec<AuditEntry> {
        let mut all: Vec<AuditEntry> = self.sources.values_mut().filter_map(|source| source.summary.take()).collect();
        all.sort_by_key(|summary| std::cmp::Reverse(summary.count));
        let rest = all.split_off(all.len().min(self.tokens as usize));
        self.tokens -= all.len() as u32;
        let mut by_outcome: BTreeMap<_, Vec<AuditEntry>> = BTreeMap::new();
        rest.into_iter().for_each(|summary| by_outcome.entry(summary.outcome).or_default().push(summary));
        all.extend(by_outcome.into_values().map(merge));
        all
    }

    /// Ends a window, and returns its summaries.
    pub fn end_window(&mut self) -> Vec<AuditEntry> {
        self.tokens = (self.tokens + self.refill).min(self.burst);
        let summaries = self.summaries();
        self.sources.clear();
        summaries
    }
}

fn without_source(entry: &AuditEntry, count: Option<u64>) -> AuditEntry {
    AuditEntry { time: entry.time, status: entry.status, outcome: entry.outcome, count, ..AuditEntry::default() }
}

fn merge(mut summaries: Vec<AuditEntry>) -> AuditEntry {
    if summaries.len() == 1 {
        return summaries.remove(0);
    }
    let mut merged = without_source(&summaries[0], summaries.iter().map(|summary| summary.count).sum());
    let name = |one: &AuditEntry| json!({ "principal": one.principal, "address": one.address, "count": one.count });
    merged.detail.insert("sources".to_owned(), summaries.iter().take(NAMED_MAX).map(name).collect());
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(address: u32) -> AuditEntry {
        let address = Some(std::net::Ipv4Addr::from(address).to_string());
        AuditEntry { address, outcome: Some(AuditOutcome::Denied), ..AuditEntry::default() }
    }

    #[test]
    fn a_flood_from_many_addresses_is_counted_exactly_in_few_records() {
        let (mut coalescer, mut records) = (Coalescer::anonymous(), Vec::new());
        for window in 0..60 {
            records.extend((0..3000).filter_map(|call| coalescer.admit(denial(window * 3000 + call))));
            assert!(coalescer.sources.len() <= SOURCES_MAX + 1);
            records.extend(coalescer.end_window());
        }
        assert_eq!(records.iter().map(|record| record.count.unwrap_or(1)).sum::<u64>(), 60 * 3000);
        assert_eq!(records.len(), 300 + 2 * 60);
    }

    #[test]
    fn one_busy_source_does_not_hide_another() {
        let mut coalescer = Coalescer::anonymous();
        assert_eq!((0..10_000).filter_map(|_| coalescer.admit(denial(1))).count(), 30);
        assert_eq!(coalescer.admit(denial(2)), Some(denial(2)));
        assert_eq!(coalescer.end_window(), [AuditEntry { count: Some(9970), ..denial(1) }]);
    }
}
