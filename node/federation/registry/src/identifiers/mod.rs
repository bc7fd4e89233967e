//! Resolves, searches and counts identifiers on the local replica. Writes are in `writes`.

mod addresses;
pub mod derived;
mod error;
mod json;
mod render;
mod sums;
mod writes;

use crate::dictionary::DictionaryService;
use crate::interface::Registry;
use crate::refused::RefusedClaim;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::PoolDigest;
use consensus_registry::read::{PAGE_MAX, Page, SCANNED_MAX, normal_prefix};
use consensus_registry::{
    IdentifierRecord, IdentifierState, RegistryReader, SearchQuery, StatisticsDimension, Statuses, keys,
};
use cpi::filter::{Filter, IdentifierSource};
use cpi::identifier::{Cpi, Relayed};
use cpi::ids::StableKey;
use cpi::resolve::{Status, describe_keyed};
pub use error::IdentifierError;
use node_api::disputes::IdentifierDispute;
pub use node_api::identifiers::RegistrationAck;
use node_api::identifiers::{IdentifierView, ResolvedView, RevisionView, StatisticsRow};
use node_api::page::{Page as ApiPage, PageRequest};
use node_api::problem::ApiError;
use node_api::time::rfc3339;
use render::{pending_view, refused_view, region_of, view};
use std::sync::Arc;
pub use writes::{Registered, WrittenIdentifier};

/// The criteria of an identifier search.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Search {
    /// Prefix of the text.
    pub prefix: Option<String>,
    /// Filter expression.
    pub filter: Option<String>,
    /// `active` (default), `retired`, `pending` or `all`.
    pub state: Option<String>,
}

/// Provides the status of an identifier's pool from capacity digests.
pub trait StatusSource: Send + Sync {
    /// The present status of the pool that this identifier describes.
    fn status_of(&self, key: &StableKey) -> Option<Status>;

    /// All known pools, for searches by status.
    fn pools(&self) -> Arc<[ReportedPool]> {
        Arc::default()
    }
}

/// A pool as its region last reported it.
#[derive(Debug, Clone)]
pub struct ReportedPool {
    /// The id of the member that owns the pool, for example `m7`.
    pub member: String,
    /// That member's region.
    pub region: String,
    /// The pool's entry in the capacity digest.
    pub digest: PoolDigest,
}

/// The values of the filter's status fields for the identifiers that describe `pools`.
fn statuses(pools: &[ReportedPool]) -> Statuses<'_> {
    let mut statuses = Statuses::new();
    for ReportedPool { member, region, digest } in pools {
        let (member, region) = (Some(member.as_str()), Some(region.as_str()));
        let status = cpi::filter::StatusSource { member, region, ..digest.status() };
        statuses.extend(digest.identifiers.iter().map(|key| (*key, status)));
    }
    statuses
}

/// Returns the open disputes of an identifier.
type DisputeLookup = dyn Fn(&IdentifierRecord) -> Vec<IdentifierDispute> + Send + Sync;

/// A write that a user requests for one of this member's identifiers.
#[derive(Debug, Clone, Copy)]
pub enum RequestedChange<'a> {
    /// The registration of an identifier whose partition marks it as derived.
    Register(&'a Cpi),
    /// The revision of an active identifier to a text.
    Revise(&'a IdentifierRecord, &'a str),
    /// The retirement of an active identifier.
    Retire(&'a IdentifierRecord),
}

type ChangeGuard = dyn Fn(RequestedChange<'_>) -> Result<(), ApiError> + Send + Sync;

/// Reads and writes identifiers.
#[derive(Clone)]
pub struct IdentifierService {
    pub(crate) registry: Arc<dyn Registry>,
    pub(crate) dictionary: DictionaryService,
    status: Option<Arc<dyn StatusSource>>,
    disputes: Option<Arc<DisputeLookup>>,
    guard: Option<Arc<ChangeGuard>>,
    encoded_pools: Arc<json::EncodedPools>,
}

impl IdentifierService {
    /// A service over this node's replica.
    pub fn new(
        registry: Arc<dyn Registry>,
        dictionary: DictionaryService,
        status: Option<Arc<dyn StatusSource>>,
    ) -> Self {
        Self { registry, dictionary, status, disputes: None, guard: None, encoded_pools: Arc::default() }
    }

    /// Makes reads of the present show the disputes that `lookup` returns.
    #[must_use]
    pub fn with_disputes(
        self,
        lookup: impl Fn(&IdentifierRecord) -> Vec<IdentifierDispute> + Send + Sync + 'static,
    ) -> Self {
        Self { disputes: Some(Arc::new(lookup)), ..self }
    }

    /// Lets `guard` refuse the writes that users request.
    #[must_use]
    pub fn with_guard(
        self,
        guard: impl Fn(RequestedChange<'_>) -> Result<(), ApiError> + Send + Sync + 'static,
    ) -> Self {
        Self { guard: Some(Arc::new(guard)), ..self }
    }

    /// Fails if a user may not revise `key` to `text`, or retire it if there is no text.
    pub(crate) fn check_change(&self, key: StableKey, text: Option<&str>) -> Result<(), ApiError> {
        let record = self.registry.reader().identifier(&key);
        let own = record.filter(|it| it.owner == self.registry.me() && it.state == IdentifierState::Registered);

        let (Some(guard), Some(record)) = (&self.guard, own) else { return Ok(()) };

        match text {
            Some(text) => guard(RequestedChange::Revise(&record, text)),
            None => guard(RequestedChange::Retire(&record)),
        }
    }

    /// Fails if a user may not register `text`.
    pub(crate) fn check_registration(&self, text: &str) -> Result<(), ApiError> {
        // Most texts have no such partition, and need not be parsed twice.
        let is_marked = [derived::CONFIGURED_PREFIX, derived::STORED_PREFIX].iter().any(|mark| text.contains(mark));
        let Some(guard) = self.guard.as_ref().filter(|_| is_marked) else { return Ok(()) };

        // The registry itself responds to an invalid text, and to a key that exists.
        match Cpi::parse(text) {
            Ok(cpi) if self.registry.reader().identifier(&cpi.stable_key()).is_none() => {
                guard(RequestedChange::Register(&cpi))
            }
            _ => Ok(()),
        }
    }

    /// The view of a record that was read as of `at_ms`, or now.
    fn view_at(&self, reader: &RegistryReader, record: &IdentifierRecord, at_ms: Option<u64>) -> IdentifierView {
        let lookup = self.disputes.as_ref().filter(|_| at_ms.is_none());
        let mut disputes = lookup.map(|lookup| lookup(record)).unwrap_or_default();

        // A further identifier describes the same servers as its primary, so it shares the primary's disputes.
        if let Some(lookup) = lookup.filter(|_| disputes.is_empty())
            && let Some(primary) = primary_of(reader, record)
        {
            disputes = lookup(&primary);
        }

        IdentifierView { disputed: disputes.iter().any(|dispute| dispute.upheld), disputes, ..view(reader, record) }
    }

    /// The underlying registry.
    pub fn registry(&self) -> &Arc<dyn Registry> {
        &self.registry
    }

    /// Returns the identifier as of `at_ms`, or its current revision.
    pub fn get(&self, key: StableKey, at_ms: Option<u64>) -> Result<IdentifierView, IdentifierError> {
        let reader = self.registry.reader();
        let refused = at_ms.is_none().then(|| self.registry.refused_of(&key)).flatten();
        match (record(&reader, key, at_ms), refused) {
            (Ok(record), refused) => Ok(IdentifierView {
                refused: refused.as_ref().map(refused_view),
                ..self.view_at(&reader, &record, at_ms)
            }),
            (Err(_), Some(refused)) if self.registry.pending_of(&key).is_empty() => {
                Ok(self.only_refused(&reader, key, &refused))
            }
            (Err(error), _) => Err(error),
        }
    }

    /// The view of a key that has only a refused registration.
    fn only_refused(&self, reader: &RegistryReader, key: StableKey, refused: &RefusedClaim) -> IdentifierView {
        IdentifierView {
            key: key.to_string(),
            cpi: refused.text.clone().unwrap_or_default(),
            state: "refused".to_owned(),
            revision: refused.expected_revision,
            owner: self.registry.me().to_string(),
            owner_region: region_of(reader, self.registry.me()),
            index: 0,
            committed_at: None,
            successor: None,
            pending: None,
            refused: Some(refused_view(refused)),
            disputed: false,
            disputes: Vec::new(),
        }
    }

    /// One identifier with its description.
    ///
    /// # Errors
    /// [`IdentifierError::NotFound`], or the stored text needs a dictionary release that is not here yet.
    pub fn resolve(&self, key: StableKey, at_ms: Option<u64>) -> Result<ResolvedView, IdentifierError> {
        self.resolve_asked(key, None, at_ms)
    }

    /// Like [`Self::resolve`], but derives the key from `text`, so the text of any revision resolves.
    ///
    /// # Errors
    /// As [`Self::key_of`] and [`Self::resolve`].
    pub fn resolve_text(&self, text: &str, at_ms: Option<u64>) -> Result<ResolvedView, IdentifierError> {
        let (key, asked) = self.parse_asked(text)?;
        self.resolve_asked(key, asked, at_ms)
    }

    /// The key of `text`, and the identifier if this release can decode it.
    pub(crate) fn parse_asked(&self, text: &str) -> Result<(StableKey, Option<Cpi>), IdentifierError> {
        match Cpi::parse(text) {
            Ok(cpi) => Ok((cpi.stable_key(), Some(cpi))),
            Err(_) => Ok((self.key_of(text)?, None)),
        }
    }

    fn resolve_asked(
        &self,
        key: StableKey,
        asked: Option<Cpi>,
        at_ms: Option<u64>,
    ) -> Result<ResolvedView, IdentifierError> {
        let (identifier, known) = self.find_asked(key, asked, at_ms)?;
        let Some((cpi, key_of_text)) = known else { return Ok(ResolvedView { identifier, description: None }) };
        let mut description = describe_keyed(&cpi, key_of_text, &self.dictionary.current())?;
        description.status = self.status_at(&key, &cpi, at_ms);
        Ok(ResolvedView { identifier, description: Some(description) })
    }

    /// Like [`Self::resolve_asked`], encoded as JSON.
    pub(crate) fn resolve_to_json(
        &self,
        key: StableKey,
        asked: Option<Cpi>,
        at_ms: Option<u64>,
    ) -> Result<Vec<u8>, IdentifierError> {
        let (identifier, known) = self.find_asked(key, asked, at_ms)?;
        let Some((cpi, key_of_text)) = known else {
            return Ok(json::encode(&ResolvedView { identifier, description: None }));
        };
        let status = self.status_at(&key, &cpi, at_ms);
        let dictionary = self.dictionary.current();
        Ok(self.encoded_pools.resolved(&identifier, (&cpi, key_of_text), status, &dictionary)?)
    }

    /// Reads the record under `key`, with its parsed text and that text's key if it can be decoded. `asked` is the
    /// caller's parsed identifier. It usually equals the registered text, which then need not be parsed and hashed again.
    fn find_asked(
        &self,
        key: StableKey,
        asked: Option<Cpi>,
        at_ms: Option<u64>,
    ) -> Result<(IdentifierView, Option<(Cpi, StableKey)>), IdentifierError> {
        let reader = self.registry.reader();
        let record = record(&reader, key, at_ms)?;
        let known = match asked.filter(|cpi| cpi.as_str() == record.text) {
            Some(cpi) => Some((cpi, key)),
            None => match Relayed::parse(&record.text)? {
                Relayed::Known(cpi) => {
                    let key_of_text = cpi.stable_key();
                    Some((cpi, key_of_text))
                }
                Relayed::Newer(_) => None,
            },
        };
        Ok((self.view_at(&reader, &record, at_ms), known))
    }

    /// Status is always current, so historical reads have none. A chip has the status of its pool.
    fn status_at(&self, key: &StableKey, cpi: &Cpi, at_ms: Option<u64>) -> Option<Status> {
        let source = self.status.as_ref().filter(|_| at_ms.is_none())?;
        source.status_of(key).or_else(|| crate::chips::parent_keys(cpi).find_map(|parent| source.status_of(&parent)))
    }

    /// Derives the key of `text`. If the text cannot be decoded, looks up the key registered for exactly this text.
    ///
    /// # Errors
    /// The text is invalid, or has a later format version and is not registered.
    pub fn key_of(&self, text: &str) -> Result<StableKey, IdentifierError> {
        match Cpi::parse(text) {
            Ok(cpi) => Ok(cpi.stable_key()),
            Err(error) => self.registry.reader().key_of_text(text).ok_or(error.into()),
        }
    }

    /// Returns a page of matches, ordered by identifier text.
    pub fn search(&self, find: &Search, request: &PageRequest) -> Result<ApiPage<IdentifierView>, IdentifierError> {
        let state = find.state.as_deref().unwrap_or("active");
        if state == "pending" {
            let place = |view: &IdentifierView| format!("{}\n{}\n{:020}", view.cpi, view.owner, view.revision);
            let mut all = self.waiting(find)?;
            all.sort_by_key(place);
            return Ok(request.cut(all, place));
        }

        let query = SearchQuery {
            prefix: find.prefix.clone(),
            filter: find.filter.as_deref().map(addresses::parse_filter).transpose()?,
            retired: matches!(state, "all" | "retired"),
            owner: None,
            limit: request.limit,
            after: request.after.clone(),
        };
        let reader = self.registry.reader();
        let pools = self.pools_for(query.filter.as_ref());
        let (dictionary, statuses) = (self.dictionary.current(), statuses(&pools));
        let search = |query: &SearchQuery| reader.search_with_status(query, &dictionary, &statuses);
        let page = if state == "retired" { retired_page(query, search) } else { search(&query) };

        let items = page.items.iter().map(|record| self.view_at(&reader, record, None)).collect();
        Ok(ApiPage { items, next_page_token: page.next.map(|place| request.token(&place)), total: None })
    }

    /// The known pools if `filter` tests their status, and none otherwise.
    fn pools_for(&self, filter: Option<&Filter>) -> Arc<[ReportedPool]> {
        let source = self.status.as_ref().filter(|_| filter.is_some_and(Filter::needs_status));
        source.map(|source| source.pools()).unwrap_or_default()
    }

    /// Returns all members' pending changes that this node knows of.
    fn waiting(&self, find: &Search) -> Result<Vec<IdentifierView>, IdentifierError> {
        let filter = find.filter.as_deref().map(addresses::parse_filter).transpose()?;
        let prefix = find.prefix.as_deref().map(normal_prefix);
        let (reader, dictionary) = (self.registry.reader(), self.dictionary.current());
        let matches = |view: &IdentifierView| {
            prefix.as_deref().is_none_or(|prefix| view.cpi.starts_with(prefix))
                && filter.as_ref().is_none_or(|filter| {
                    Cpi::parse(&view.cpi).is_ok_and(|cpi| {
                        let registration = cpi::filter::StatusSource {
                            state: Some("pending"),
                            ..cpi::filter::StatusSource::default()
                        };
                        filter.matches(&(IdentifierSource { cpi: &cpi, dictionary: &dictionary }, registration))
                    })
                })
        };
        Ok(self.registry.pending().iter().map(|claim| pending_view(&reader, claim)).filter(matches).collect())
    }

    /// Returns the committed identifier for `key`, or else a pending claim: this member's if it has one, otherwise that
    /// of the member with the lowest id.
    pub fn get_or_pending(&self, key: StableKey) -> Result<IdentifierView, IdentifierError> {
        let committed = self.get(key, None);
        if committed.is_ok() {
            return committed;
        }
        let claims = self.registry.pending_of(&key);
        let own = claims.iter().find(|claim| claim.issuer == self.registry.me());
        let claim = own.or(claims.first()).ok_or(IdentifierError::NotFound { key, at_ms: None })?;
        Ok(pending_view(&self.registry.reader(), claim))
    }

    /// All revisions, the oldest first.
    ///
    /// # Errors
    /// [`IdentifierError::NotFound`].
    pub fn history(&self, key: StableKey) -> Result<Vec<RevisionView>, IdentifierError> {
        let revisions = self.registry.reader().history(&key);
        if revisions.is_empty() {
            return Err(IdentifierError::NotFound { key, at_ms: None });
        }
        let change = |record: &IdentifierRecord| match (record.state, record.revision) {
            (IdentifierState::Retired { .. }, _) => "retired",
            (IdentifierState::Registered, 1) => "registered",
            _ => "revised",
        };
        let one = |record: IdentifierRecord| RevisionView {
            change: change(&record).to_owned(),
            revision: record.revision,
            cpi: record.text,
            index: record.index,
            committed_at: rfc3339(record.committed_at),
            owner: record.owner.to_string(),
        };
        Ok(revisions.into_iter().map(one).collect())
    }

    /// Computes exact sums, grouped by `group_by`. Without a filter and with at most one dimension, the sums are
    /// precomputed; other queries scan the identifiers.
    ///
    /// # Errors
    /// [`IdentifierError::Dimension`], `Filter`, `TooMany`.
    pub fn statistics(&self, group_by: &[String], filter: Option<&str>) -> Result<Vec<StatisticsRow>, IdentifierError> {
        let mut dimension = StatisticsDimension::All;
        for (at, name) in group_by.iter().enumerate() {
            dimension = match name.as_str() {
                _ if group_by[..at].contains(name) => {
                    return Err(IdentifierError::Dimension { dimension: name.clone() });
                }
                "class" => StatisticsDimension::Class,
                "city" => StatisticsDimension::City,
                "enterprise" => StatisticsDimension::Enterprise,
                "chip" => StatisticsDimension::Chip,
                "service" => StatisticsDimension::Service,
                _ => return Err(IdentifierError::Dimension { dimension: name.clone() }),
            };
        }
        let reader = self.registry.reader();
        if filter.is_none() && group_by.len() < 2 {
            return sums::over_all(&reader, &self.dictionary.current(), group_by, dimension);
        }
        let filter = filter.map(addresses::parse_filter).transpose()?;
        let pools = self.pools_for(filter.as_ref());
        sums::over_filter(&reader, &self.dictionary.current(), group_by, filter, &statuses(&pools))
    }
}

/// The primary identifier of an active further one.
fn primary_of(reader: &RegistryReader, record: &IdentifierRecord) -> Option<IdentifierRecord> {
    // Most texts have no partition, and need not be parsed.
    if record.state != IdentifierState::Registered || !record.text.contains("~PN") {
        return None;
    }

    let key = derived::primary_key(&Cpi::parse(&record.text).ok()?)?;
    reader.identifier(&key).filter(|primary| primary.owner == record.owner)
}

/// Collects the retired identifiers from the results of `query`, which includes them and is therefore ordered by key.
fn retired_page(
    mut query: SearchQuery,
    search: impl Fn(&SearchQuery) -> Page<IdentifierRecord>,
) -> Page<IdentifierRecord> {
    let limit = std::mem::replace(&mut query.limit, PAGE_MAX).clamp(1, PAGE_MAX);
    let (mut items, mut scanned) = (Vec::<IdentifierRecord>::new(), 0);
    loop {
        let page = search(&query);
        items.extend(page.items.into_iter().filter(|record| record.state != IdentifierState::Registered));
        scanned += page.scanned;
        if items.len() > limit {
            items.truncate(limit);
            return Page { next: items.last().map(|last| keys::identifier(&last.key)), items, scanned };
        }
        if items.len() == limit || page.next.is_none() || scanned >= SCANNED_MAX {
            return Page { items, next: page.next, scanned };
        }
        query.after = page.next;
    }
}

/// The record under `key`, at a time or now.
pub(crate) fn record(
    reader: &RegistryReader,
    key: StableKey,
    at_ms: Option<u64>,
) -> Result<IdentifierRecord, IdentifierError> {
    let found = match at_ms {
        None => reader.identifier(&key),
        Some(at) => reader.identifier_at(&key, Timestamp(at)),
    };
    found.ok_or(IdentifierError::NotFound { key, at_ms })
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_registry::kv::MemoryKv;

    #[test]
    fn pages_of_retired_identifiers_are_full_and_complete() {
        let record = |number: u128| IdentifierRecord {
            key: StableKey(number.to_be_bytes()),
            revision: 1,
            text: String::new(),
            owner: cpi::ids::MemberId(1),
            state: match number % 300 {
                0 => IdentifierState::Retired { successor: None },
                _ => IdentifierState::Registered,
            },
            release: 1,
            committed_at: Timestamp(0),
            index: 1,
            signer: [0; 32],
            statement: [0; 32],
        };
        let encode = |record: &IdentifierRecord| consensus_base::codec::encode(3, record).expect("plain fields");
        let rows = (0..3000).map(record).map(|record| (keys::identifier(&record.key), encode(&record)));
        let reader = RegistryReader::new(Arc::new(MemoryKv(rows.collect())));
        let mut query = SearchQuery { retired: true, limit: 6, ..SearchQuery::default() };
        for expected in [0..6_u128, 6..10] {
            let page = retired_page(query.clone(), |query| reader.search(query, &cpi::dictionary::Dictionary::first()));
            assert_eq!(page.items, expected.map(|at| record(at * 300)).collect::<Vec<_>>());
            query.after = page.next;
        }
        assert_eq!(query.after, None);
    }
}
