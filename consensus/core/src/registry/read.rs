//! Registry reads: lookups by key, text or time, paginated searches, and statistics.

use super::holders::CodeHolders;
use super::identifier::{IdentifierRecord, IdentifierState};
use super::index::Totals;
use super::kv::{KvRead, prefix_end};
use super::member::{MemberRecord, Standing};
use super::motion::{Proposal, Tally};
use super::policy::FederationPolicy;
use super::response::Refusal;
use super::row::{load, release_bytes, rows};
use super::state::{Recovery, RegistryState, Settled};
use super::summary::Summary;
use super::{holders, index, keys, motion, state};
use crate::time::Timestamp;
use cpi::dictionary::Dictionary;
use cpi::filter::{Filter, FilterField, Hint, IdentifierSource, StatusSource};
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, RegionName, StableKey};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock};

/// Maximum number of records scanned for one page, so that a selective filter still responds quickly. A page may
/// therefore be short and still have a next page.
pub const SCANNED_MAX: usize = 50_000;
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
        let tally = motion::tally(&*self.kv, &self.summary()?, proposal, voters);
        let missing = self.missing_holders(proposal, &tally.by);
        Some(holders::require(tally, &missing))
    }

    /// Counts the approvals of the signing keys `approvers` for an admission with these enterprise codes; `None` before
    /// the genesis.
    pub fn admission_tally<'a>(
        &self,
        codes: &[String],
        approvers: impl Iterator<Item = &'a [u8; 32]>,
    ) -> Option<Tally> {
        let summary = self.summary()?;
        let by = approvers.filter_map(|key| motion::active_signer(&*self.kv, &summary, key));
        let by: BTreeSet<MemberId> = by.map(|record| record.member).collect();
        let missing = self.codes_without_consent(codes, &by);
        let need = self.policy().approvals_needed(summary.active_members, summary.active_members);
        Some(holders::require(Tally { by, need }, &missing))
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
        self.kv.last(&from, &prefix_end(&from)).and_then(|(place, _)| key_of(&place))
    }

    /// All revisions, the oldest first.
    pub fn history(&self, key: &StableKey) -> Vec<IdentifierRecord> {
        let from = keys::join(keys::HISTORY, &[&key.0]);
        let mut revisions = Vec::new();
        self.kv.scan(&from, &prefix_end(&from), &mut |_, value| {
            revisions.push(
                crate::codec::decode(keys::ROW_VERSION, value, crate::codec::FRAME_BYTES_MAX)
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

    /// Identifiers that match, in a stable order under concurrent writes.
    pub fn search(&self, query: &SearchQuery, dictionary: &Dictionary) -> Page<IdentifierRecord> {
        let limit = query.limit.clamp(1, PAGE_MAX);
        let mut page = Page { items: Vec::new(), next: None, scanned: 0 };
        let after = query.after.as_deref();
        let prefix = query.prefix.as_deref().map(normal_prefix);
        let mut visit = |place: Vec<u8>, record: Option<IdentifierRecord>| {
            page.scanned += 1;
            if let Some(record) = record
                && self.matches(query, prefix.as_deref(), dictionary, &record)
                && !page.items.iter().any(|item: &IdentifierRecord| item.key == record.key)
            {
                page.items.push(record);
            }
            if page.items.len() == limit || page.scanned >= SCANNED_MAX {
                page.next = Some(place);
            }
            page.next.is_none()
        };
        let by_key = |place: &[u8]| key_of(place).and_then(|key| self.identifier(&key));
        for range in self.ranges(query, prefix.as_deref()) {
            // Resume after the cursor. Ranges that end before it yield nothing.
            let after = after.filter(|after| *after >= range.from.as_slice());
            let from = after.map_or(range.from.clone(), |after| [after, &[0]].concat());
            let mut go_on = true;
            match range.of {
                RangeKind::Records => self.kv.scan(&from, &range.until, &mut |place, value| {
                    let record = crate::codec::decode(keys::ROW_VERSION, value, crate::codec::FRAME_BYTES_MAX).ok();
                    go_on = visit(place.to_vec(), record);
                    go_on
                }),
                RangeKind::Texts => self.kv.scan(&from, &range.until, &mut |place, _| {
                    go_on = visit(place.to_vec(), by_key(place));
                    go_on
                }),
                RangeKind::Pools => {
                    // In a pool index, the cursor is the pool's entry followed by the text's entry.
                    let (begun, text) = after.map_or((None, &[][..]), |after| {
                        let (pool, text) = split_place(after);
                        (Some(pool), text)
                    });
                    self.kv.scan(begun.unwrap_or(&range.from), &range.until, &mut |pool, _| {
                        let text = if begun == Some(pool) { text } else { &[] };
                        for (from, until) in index::texts_of(index::prefix_of(pool)) {
                            let from = if text >= from.as_slice() { [text, &[0]].concat() } else { from };
                            if go_on {
                                self.kv.scan(&from, &until, &mut |place, _| {
                                    go_on = visit([pool, &[0], place].concat(), by_key(place));
                                    go_on
                                });
                            }
                        }
                        go_on
                    });
                }
            }
            if !go_on {
                break;
            }
        }
        page
    }

    fn matches(
        &self,
        query: &SearchQuery,
        prefix: Option<&str>,
        dictionary: &Dictionary,
        record: &IdentifierRecord,
    ) -> bool {
        let is_active = record.state == IdentifierState::Registered;
        let shown = query.retired || is_active;
        let state = Some(if is_active { "active" } else { "retired" });
        let owned = query.owner.is_none_or(|owner| owner == record.owner);
        let begins = prefix.is_none_or(|prefix| record.text.starts_with(prefix));
        shown
            && owned
            && begins
            && query.filter.as_ref().is_none_or(|filter| {
                Cpi::parse(&record.text).is_ok_and(|cpi| {
                    let registration = StatusSource { state, ..StatusSource::default() };
                    filter.matches(&(IdentifierSource { cpi: &cpi, dictionary }, registration))
                })
            })
    }

    /// The key ranges to scan, in order. Retired identifiers are in no index.
    fn ranges(&self, query: &SearchQuery, prefix: Option<&str>) -> Vec<Range> {
        let indexed = |dimension: u8, value: &[u8], exact: bool| {
            let end: &[u8] = if exact { &[0] } else { &[] };
            let from = keys::join(keys::INDEX, &[&[dimension], value, end]);
            let of = if dimension == index::BY_TEXT { RangeKind::Texts } else { RangeKind::Pools };
            Range { until: prefix_end(&from), from, of }
        };
        if !query.retired {
            if let Some(prefix) = prefix {
                return vec![indexed(index::BY_TEXT, prefix.as_bytes(), false)];
            }
            let hints = query.filter.as_ref().map(Filter::hints).unwrap_or_default();
            for wanted in [FilterField::Enterprise, FilterField::Chip, FilterField::Class, FilterField::Cpi] {
                for hint in hints.iter().filter(|hint| hint.field() == wanted) {
                    let dimension = match wanted {
                        FilterField::Enterprise => index::BY_ENTERPRISE,
                        FilterField::Chip => index::BY_CHIP,
                        FilterField::Class => index::BY_CLASS,
                        _ => index::BY_TEXT,
                    };
                    match hint {
                        Hint::OneOf { texts, .. } => {
                            return texts.iter().map(|text| indexed(dimension, text.as_bytes(), true)).collect();
                        }
                        Hint::Prefix { prefix, .. } => return vec![indexed(dimension, prefix.as_bytes(), false)],
                        Hint::Range { .. } => {}
                    }
                }
            }
        }
        vec![Range { from: vec![keys::IDENTIFIERS], until: vec![keys::IDENTIFIERS + 1], of: RangeKind::Records }]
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
                totals: crate::codec::decode(keys::ROW_VERSION, value, crate::codec::FRAME_BYTES_MAX)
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
                crate::codec::decode(keys::ROW_VERSION, value, 256).expect("this replica wrote the row");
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

/// A key range to scan.
struct Range {
    from: Vec<u8>,
    until: Vec<u8>,
    of: RangeKind,
}

/// The kind of rows in a key range.
enum RangeKind {
    /// Identifier records.
    Records,
    /// Text index entries.
    Texts,
    /// Pool index entries. A pool's identifiers are found in the text index, under the pool's prefix.
    Pools,
}

/// Splits a pool cursor into the pool's entry and the text's entry.
fn split_place(place: &[u8]) -> (&[u8], &[u8]) {
    let mut ends = place.iter().enumerate().filter(|(_, byte)| **byte == 0).map(|(at, _)| at);
    match ends.nth(1) {
        Some(end) => (&place[..end], &place[end + 1..]),
        None => (place, &[]),
    }
}

fn key_of(place: &[u8]) -> Option<StableKey> {
    place.len().checked_sub(16).and_then(|at| place[at..].try_into().ok()).map(StableKey)
}
