//! Searches identifiers by prefix and filter.
//!
//! A search scans ranges of the text index and evaluates the filter on each text, so the indexes only decide how much
//! is read. The prefix and clauses on `cpi` or `key` bound the ranges, and the [`Catalog`] narrows them to the pools that
//! may match. Retired identifiers are in no index: a search that includes them scans the records in key order, as does
//! a listing without criteria.

mod catalog;
mod ranges;
mod select;
mod table;

pub use catalog::Catalog;

use super::identifier::{IdentifierRecord, IdentifierState};
use super::kv::KvRead;
use super::read::{PAGE_MAX, Page, SCANNED_MAX, SearchQuery, normal_prefix};
use super::row::load;
use super::{index, keys};
use consensus_base::codec;
use cpi::dictionary::Dictionary;
use cpi::filter::{Condition, FilterField, IdentifierSource, StatusSource};
use cpi::identifier::Cpi;
use cpi::ids::StableKey;
use ranges::KeyRange;
use select::Candidates;
use std::collections::BTreeMap;

/// The status of pools, by the keys of the identifiers that describe them.
pub type Statuses<'a> = BTreeMap<StableKey, StatusSource<'a>>;

/// One search of one store.
pub(super) struct Search<'a> {
    kv: &'a dyn KvRead,
    query: &'a SearchQuery,
    prefix: Option<String>,
    dictionary: &'a Dictionary,
    statuses: &'a Statuses<'a>,
}

impl<'a> Search<'a> {
    pub fn new(
        kv: &'a dyn KvRead,
        query: &'a SearchQuery,
        dictionary: &'a Dictionary,
        statuses: &'a Statuses<'a>,
    ) -> Self {
        Self { kv, query, prefix: query.prefix.as_deref().map(normal_prefix), dictionary, statuses }
    }

    pub fn page(&self) -> Page<IdentifierRecord> {
        let (query, after) = (self.query, self.query.after.as_deref());
        let mut items: Vec<IdentifierRecord> = Vec::new();
        let mut offer = |record: Option<IdentifierRecord>| {
            // A concurrent revision can move an identifier into a range that is scanned later.
            let is_new = |record: &IdentifierRecord| items.iter().all(|item| item.key != record.key);
            let record = record.filter(|record| self.matches_record(record) && is_new(record));
            items.extend(record);
            items.len() < query.limit.clamp(1, PAGE_MAX)
        };
        let is_listing = query.prefix.is_none() && query.filter.is_none();
        // A cursor of release 0.1.0 may point into the records for any query.
        let (scanned, next) =
            if query.retired || is_listing || after.is_some_and(|key| key.starts_with(&[keys::IDENTIFIERS])) {
                let records = vec![keys::IDENTIFIERS]..vec![keys::IDENTIFIERS + 1];
                self.scan(Candidates { ranges: Vec::from([records]), resume: None }, after, |_, value| {
                    offer(codec::decode(keys::ROW_VERSION, value, codec::FRAME_BYTES_MAX).ok())
                })
            } else {
                self.scan(self.candidates(after), after, |entry, _| match index::split_text_entry(entry) {
                    Some((text, key)) if self.matches_text(text, &key, "active") => offer(self.record(&key)),
                    _ => true,
                })
            };
        Page { items, next, scanned }
    }

    /// See [`super::RegistryReader::for_each_match`].
    pub fn for_each(&self, scanned_max: usize, visit: &mut dyn FnMut(&Cpi)) -> bool {
        let (mut after, mut total) = (None::<Vec<u8>>, 0);
        loop {
            let (scanned, next) = self.scan(self.candidates(after.as_deref()), after.as_deref(), |entry, _| {
                if let Some((text, key)) = index::split_text_entry(entry)
                    && let Ok(cpi) = Cpi::parse(text)
                    && self.matches_filter(&cpi, &key, "active")
                {
                    visit(&cpi);
                }
                true
            });
            total += scanned;
            if total > scanned_max || next.is_none() {
                return total <= scanned_max;
            }
            after = next;
        }
    }

    /// Visits the candidates after the cursor until `visit` returns `false` or the scan limit is reached. Returns the
    /// number of rows and the next cursor.
    fn scan(
        &self,
        candidates: Candidates,
        after: Option<&[u8]>,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> (usize, Option<Vec<u8>>) {
        let (start, mut scanned, mut next) = (successor(after), 0, None);
        for range in &candidates.ranges {
            self.kv.scan((&range.start).max(&start), &range.end, &mut |key, value| {
                scanned += 1;
                if !visit(key, value) || scanned >= SCANNED_MAX {
                    next = Some(key.to_vec());
                }
                next.is_none()
            });
            if next.is_some() {
                break;
            }
        }
        (scanned, next.or(candidates.resume))
    }

    /// The ranges of the text index that contain the matches after the cursor.
    fn candidates(&self, after: Option<&[u8]>) -> Candidates {
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let mut remaining = ranges::between(prefix, prefix);
        remaining.start = remaining.start.max(successor(after));
        let mut domain = ranges::union([remaining]);
        let Some(filter) = &self.query.filter else { return Candidates { ranges: domain, resume: None } };
        let condition = filter.condition();
        if let Some(bounds) = self.bounds(&condition) {
            domain = ranges::intersection(&domain, &bounds);
        }
        let Some(catalog) = self.kv.catalog() else { return Candidates { ranges: domain, resume: None } };
        let mut found = catalog.candidates(self.kv, &condition, self.dictionary, &domain);
        if filter.needs_status() {
            // The catalog evaluates the filter as if no identifier had a status.
            let records = self.statuses.keys().filter_map(|key| self.record(key));
            let matching = records.filter(|record| self.matches_record(record));
            let texts = matching.map(|record| ranges::between(&record.text, &record.text));
            let reached = texts.filter(|range| found.resume.as_ref().is_none_or(|resume| range.start < *resume));
            found.ranges = ranges::union(std::mem::take(&mut found.ranges).into_iter().chain(reached));
        }
        found
    }

    /// The ranges to which clauses on `cpi` and `key` confine the matches; `None` if they may be anywhere.
    fn bounds(&self, condition: &Condition<'_>) -> Option<Vec<KeyRange>> {
        match condition {
            Condition::All(all) => {
                all.iter().filter_map(|one| self.bounds(one)).reduce(|a, b| ranges::intersection(&a, &b))
            }
            Condition::Any(any) => {
                let each: Vec<Vec<KeyRange>> = any.iter().map(|one| self.bounds(one)).collect::<Option<_>>()?;
                Some(ranges::union(each.into_iter().flatten()))
            }
            Condition::Literal(literal) => match literal.field() {
                FilterField::Cpi => {
                    let bounds = literal.text_bounds()?;
                    Some(ranges::union(bounds.into_iter().map(|(first, last)| ranges::between(first, last))))
                }
                FilterField::Key => {
                    let records =
                        literal.one_of()?.iter().filter_map(|text| self.record(&text.parse::<StableKey>().ok()?));
                    Some(ranges::union(records.map(|record| ranges::between(&record.text, &record.text))))
                }
                _ => None,
            },
        }
    }

    fn record(&self, key: &StableKey) -> Option<IdentifierRecord> {
        load(self.kv, &keys::identifier(key))
    }

    fn matches_record(&self, record: &IdentifierRecord) -> bool {
        let is_active = record.state == IdentifierState::Registered;
        (is_active || self.query.retired)
            && self.query.owner.is_none_or(|owner| owner == record.owner)
            && self.matches_text(&record.text, &record.key, if is_active { "active" } else { "retired" })
    }

    fn matches_text(&self, text: &str, key: &StableKey, state: &str) -> bool {
        self.prefix.as_deref().is_none_or(|prefix| text.starts_with(prefix))
            && (self.query.filter.is_none() || Cpi::parse(text).is_ok_and(|cpi| self.matches_filter(&cpi, key, state)))
    }

    fn matches_filter(&self, cpi: &Cpi, key: &StableKey, state: &str) -> bool {
        self.query.filter.as_ref().is_none_or(|filter| {
            let status = StatusSource { state: Some(state), ..self.statuses.get(key).copied().unwrap_or_default() };
            filter.matches(&(IdentifierSource { cpi, dictionary: self.dictionary }, status))
        })
    }
}

/// The first key after the cursor.
fn successor(after: Option<&[u8]>) -> Vec<u8> {
    after.map(|after| [after, &[0]].concat()).unwrap_or_default()
}
