//! Registry reads: lookups by key, text or time, paginated searches, and statistics.

use super::holders::CodeHolders;
use super::identifier::IdentifierRecord;
use super::index::Totals;
use super::kv::{KvRead, prefix_end};
use super::member::{MemberRecord, Standing};
use super::motion::{Proposal, Tally};
use super::policy::FederationPolicy;
use super::response::Refusal;
use super::row::{load, release_bytes, rows};
use super::search::{Search, Statuses};
use super::state::{Recovery, RegistryState, Settled};
use super::summary::Summary;
use super::{holders, index, keys, motion, state};
use consensus_base::time::Timestamp;
use cpi::dictionary::Dictionary;
use cpi::filter::Filter;
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, RegionName, StableKey};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock};

/// Maximum number of records scanned for one page, so that a search that no index narrows still responds quickly. A page may
/// therefore be short and still have a next page.
pub const SCANNED_MAX: usize = 20_000;
/// Maximum number of items in one page.
pub const PAGE_MAX: usize = 1000;

/// One consistent view of the registry. Cheap to clone.
#[derive(Clone)]
pub struct RegistryReader {
    kv: Arc<dyn KvRead + Send + Sync>,
    regions: Arc<RegionNames>,
}

/// Cache of each member's region. A member's region never changes, and every displayed identifier needs one.
#[derive(Debug, Default)]
pub struct RegionNames(RwLock<BTreeMap<MemberId, RegionName>>);

/// Search criteria. An identifier must match all that are given.
#[derive(Debug, Clone, Default)]
pub struct SearchQuery {
    /// A prefix of the identifier's text, `cpi:1:` included or not.
    pub prefix: Option<String>,
    /// A filter over identifier fields and measures.
    pub filter: Option<Filter>,
    /// Whether to include retired identifiers.
    pub retired: bool,
    /// Return only identifiers owned by this member.
    pub owner: Option<MemberId>,
    /// The page size, up to [`PAGE_MAX`].
    pub limit: usize,
    /// The opaque cursor from the previous page.
    pub after: Option<Vec<u8>>,
}

/// One page of results.
#[derive(Debug, Clone)]
pub struct Page<T> {
    /// The results, in a stable order.
    pub items: Vec<T>,
    /// The cursor for the next page; `None` at the end.
    pub next: Option<Vec<u8>>,
    /// Number of records scanned.
    pub scanned: usize,
}

/// A dimension by which statistics can be grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatisticsDimension {
    /// One group for all identifiers.
    All,
    /// By resource type: GC, IC, SC, EC, HC.
    Class,
    /// By city.
    City,
    /// By enterprise.
    Enterprise,
    /// By accelerator model.
    Chip,
    /// By service type (how the resource is reached: VM, BM, CT, JB and so on).
    Service,
}

/// The totals of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statistic {
    /// The group's value; empty for the `All` dimension.
    pub value: String,
    /// The group's totals.
    pub totals: Totals,
}

impl RegistryReader {
    /// Creates a reader for `kv`.
    pub fn new(kv: Arc<dyn KvRead + Send + Sync>) -> Self {
        Self::with_regions(kv, Arc::default())
    }

    /// Like [`Self::new`], but shares the region cache with other readers of the same registry.
    pub fn with_regions(kv: Arc<dyn KvRead + Send + Sync>, regions: Arc<RegionNames>) -> Self {
        Self { kv, regions }
    }

    pub(super) fn kv(&self) -> &dyn KvRead {
        &*self.kv
    }

    /// The registry's summary row; `None` before the genesis.
    pub fn summary(&self) -> Option<Summary> {
        RegistryState::summary(&*self.kv)
    }

    /// The federation's policy.
    pub fn policy(&self) -> FederationPolicy {
        load(&*self.kv, keys::POLICY).unwrap_or_default()
    }

    /// Looks up a member by id.
    pub fn member(&self, member: MemberId) -> Option<MemberRecord> {
        load(&*self.kv, &keys::member(member))
    }

    /// The record of a member's pair of nodes, if it has had a standby.
    pub fn pair(&self, member: MemberId) -> Option<crate::pair::Record> {
        load::<super::witness::PairRow>(&*self.kv, &keys::pair(member)).map(|row| row.record)
    }

    /// A member's region.
    pub fn region_of(&self, member: MemberId) -> Option<RegionName> {
        let known = self.regions.0.read().unwrap_or_else(PoisonError::into_inner).get(&member).cloned();
        if known.is_some() {
            return known;
        }
        let region = self.member(member)?.place.region;
        self.regions.0.write().unwrap_or_else(PoisonError::into_inner).insert(member, region.clone());
        Some(region)
    }

    /// The member of a region.
    pub fn member_of_region(&self, region: &RegionName) -> Option<MemberRecord> {
        load(&*self.kv, &keys::join(keys::REGIONS, &[region.as_str().as_bytes()]))
            .and_then(|member| self.member(member))
    }

    /// The member that signs with `key` now.
    pub fn member_of_key(&self, key: &[u8; 32]) -> Option<MemberRecord> {
        let member = load(&*self.kv, &keys::join(keys::SIGNERS, &[key])).and_then(|member| self.member(member))?;
        let time = self.summary()?.time;
        member.signs_with(key, time).then_some(member)
    }

    /// The member that signs with `key`, or once did.
    pub fn owner_of_key(&self, key: &[u8; 32]) -> Option<MemberId> {
        load(&*self.kv, &keys::join(keys::SIGNERS, &[key]))
    }

    /// Whether `key` was a member's signing key and no longer is.
    pub fn is_retired_key(&self, key: &[u8; 32]) -> bool {
        self.kv.get(&keys::join(keys::SIGNERS, &[key])).is_some() && self.member_of_key(key).is_none()
    }

    /// All members by id, expelled ones too.
    pub fn members(&self) -> Vec<MemberRecord> {
        rows(&*self.kv, keys::MEMBERS)
    }

    /// The recovery that began each epoch after the first, in epoch order.
    pub fn recoveries(&self) -> Vec<Recovery> {
        rows(&*self.kv, keys::RECOVERIES)
    }

    /// Checks that `recovery` has enough valid votes from the members known to this replica.
    pub fn check_recovery(&self, recovery: &Recovery) -> Result<(), Refusal> {
        let summary = self.summary().ok_or_else(|| Refusal::NotFound { what: "federation".to_owned() })?;
        recovery.check(&*self.kv, &summary)
    }

    /// Members that are not expelled.
    pub fn roster(&self) -> Vec<MemberRecord> {
        self.members().into_iter().filter(|member| member.standing != Standing::Expelled).collect()
    }

    /// Counts the votes of the signing keys `voters` for `proposal`; `None` before the genesis.
    ///
    /// Like [`Self::admission_tally`], it requires the votes of code holders in every ring version, so that this node
    /// submits no decision without them even while older replicas would accept it.
    pub fn tally<'a>(&self, proposal: &Proposal, voters: impl Iterator<Item = &'a [u8; 32]>) -> Option<Tally> {
        Some(motion::tally(&*self.kv, &self.summary()?, proposal, voters, true))
    }

    /// Counts the approvals of the signing keys `approvers` for an admission with these enterprise codes; `None` before
    /// the genesis.
    pub fn admission_tally<'a>(
        &self,
        codes: &[String],
        approvers: impl Iterator<Item = &'a [u8; 32]>,
    ) -> Option<Tally> {
        // No ballot has this id, so there are no votes against.
        self.join_tally(&[0; 32], codes, &approvers.copied().collect::<Vec<_>>())
    }

    /// The codes that `proposal` would grant, and of whose holders none is among `voters`.
    pub fn missing_holders(&self, proposal: &Proposal, voters: &BTreeSet<MemberId>) -> Vec<CodeHolders> {
        holders::missing_for(&*self.kv, proposal, voters)
    }

    /// The codes among `codes` that have holders, none of which is in `consenting`.
    pub fn codes_without_consent(&self, codes: &[String], consenting: &BTreeSet<MemberId>) -> Vec<CodeHolders> {
        holders::without_consent(&*self.kv, codes, consenting)
    }

    /// Whether the registry has recorded that `inviter` revoked this invitation.
    pub fn is_revoked(&self, inviter: MemberId, nonce: &[u8; 16]) -> bool {
        self.kv.get(&keys::revoked(inviter, nonce)).is_some()
    }

    /// The member that used an invitation, if it was used.
    pub fn invitation_used_by(&self, nonce: &[u8; 16]) -> Option<MemberId> {
        load(&*self.kv, &keys::join(keys::NONCES, &[nonce]))
    }

    /// The outcome of the statement that `key` signed with `sequence`.
    pub fn settled(&self, key: &[u8; 32], sequence: u64) -> Settled {
        state::settled(&*self.kv, key, sequence)
    }

    /// The current revision of an identifier, even if it is retired.
    pub fn identifier(&self, key: &StableKey) -> Option<IdentifierRecord> {
        load(&*self.kv, &keys::identifier(key))
    }

    /// The key under which exactly this text is registered, for texts that cannot be decoded.
    pub fn key_of_text(&self, text: &str) -> Option<StableKey> {
        let from = keys::join(keys::INDEX, &[&[index::BY_TEXT], text.as_bytes(), &[0]]);
        self.kv.last(&from, &prefix_end(&from)).and_then(|(entry, _)| Some(index::split_text_entry(&entry)?.1))
    }

    /// All revisions, the oldest first.
    pub fn history(&self, key: &StableKey) -> Vec<IdentifierRecord> {
        let from = keys::join(keys::HISTORY, &[&key.0]);
        let mut revisions = Vec::new();
        self.kv.scan(&from, &prefix_end(&from), &mut |_, value| {
            revisions.push(
                consensus_base::codec::decode(keys::ROW_VERSION, value, consensus_base::codec::FRAME_BYTES_MAX)
                    .expect("this replica wrote the row"),
            );
            true
        });
        // The current revision enters the history table only when it is replaced.
        revisions.extend(self.identifier(key));
        revisions
    }

    /// The revision that was current at registry time `at`.
    pub fn identifier_at(&self, key: &StableKey, at: Timestamp) -> Option<IdentifierRecord> {
        self.history(key).into_iter().rev().find(|record| record.committed_at <= at)
    }

    /// Identifiers that match. Active ones that are searched by prefix or filter are ordered by text, others by key.
    pub fn search(&self, query: &SearchQuery, dictionary: &Dictionary) -> Page<IdentifierRecord> {
        self.search_with_status(query, dictionary, &Statuses::new())
    }

    /// Like [`Self::search`], with values for the filter's status fields.
    pub fn search_with_status(
        &self,
        query: &SearchQuery,
        dictionary: &Dictionary,
        statuses: &Statuses<'_>,
    ) -> Page<IdentifierRecord> {
        Search::new(&*self.kv, query, dictionary, statuses).page()
    }

    /// Visits the active, decodable identifiers that match `filter`, in the order of their texts, without reading their
    /// records. Returns `false` if it gave up after scanning more than `scanned_max` texts.
    pub fn for_each_match(
        &self,
        filter: Option<Filter>,
        dictionary: &Dictionary,
        statuses: &Statuses<'_>,
        scanned_max: usize,
        visit: &mut dyn FnMut(&Cpi),
    ) -> bool {
        let query = SearchQuery { filter, ..SearchQuery::default() };
        Search::new(&*self.kv, &query, dictionary, statuses).for_each(scanned_max, visit)
    }

    /// Whether the next search with a filter would first have to load more than a page's worth of texts.
    pub fn is_catalog_cold(&self) -> bool {
        let is_large = |all: &Statistic| all.totals.identifiers > SCANNED_MAX as u64;
        self.kv.catalog().is_some_and(|catalog| !catalog.is_loaded())
            && self.statistics(StatisticsDimension::All).iter().any(is_large)
    }

    /// Loads the search catalog ahead of its first use. Blocks while it reads the text index.
    pub fn load_catalog(&self) {
        if let Some(catalog) = self.kv.catalog() {
            catalog.load(&*self.kv);
        }
    }

    /// Totals grouped by a dimension, sorted by group value.
    pub fn statistics(&self, by: StatisticsDimension) -> Vec<Statistic> {
        let dimension = match by {
            StatisticsDimension::All => index::ALL,
            StatisticsDimension::Class => index::BY_CLASS,
            StatisticsDimension::City => index::BY_CITY,
            StatisticsDimension::Enterprise => index::BY_ENTERPRISE,
            StatisticsDimension::Chip => index::BY_CHIP,
            StatisticsDimension::Service => index::BY_SERVICE,
        };
        let from = index::statistic(dimension, "");
        let mut groups = Vec::new();
        self.kv.scan(&from, &prefix_end(&from), &mut |key, value| {
            groups.push(Statistic {
                value: String::from_utf8_lossy(&key[from.len()..]).into_owned(),
                totals: consensus_base::codec::decode(keys::ROW_VERSION, value, consensus_base::codec::FRAME_BYTES_MAX)
                    .expect("this replica wrote the row"),
            });
            true
        });
        groups
    }

    /// The document of an activated dictionary release. Release 1 is built in and not stored.
    pub fn release(&self, release: u32) -> Option<Vec<u8>> {
        release_bytes(&*self.kv, release)
    }

    /// All activated releases after the first, as (number, SHA-256, activation time).
    pub fn releases(&self) -> Vec<(u32, [u8; 32], Timestamp)> {
        let mut releases = Vec::new();
        self.kv.scan(&[keys::RELEASES], &[keys::RELEASES + 1], &mut |key, value| {
            let stored: (u32, [u8; 32], Timestamp) =
                consensus_base::codec::decode(keys::ROW_VERSION, value, 256).expect("this replica wrote the row");
            let number = key[1..].try_into().map_or(0, u32::from_be_bytes);
            releases.push((number, stored.1, stored.2));
            true
        });
        releases
    }
}

/// Normalizes a search prefix to the stored form: adds the scheme and version if missing, and converts to upper case.
pub fn normal_prefix(prefix: &str) -> String {
    if let Some((version, rest)) = prefix.strip_prefix("cpi:").and_then(|rest| rest.split_once(':'))
        && version != "1"
    {
        // Later versions may be case-sensitive.
        return format!("cpi:{version}:{rest}");
    }
    let rest = prefix.strip_prefix("cpi:1:").unwrap_or(prefix);
    format!("cpi:1:{}", rest.to_ascii_uppercase())
}
