//! An origin's view of all regions: location and membership status from the registry, capacity digests, round-trip
//! times and the capacity claimed by its own asks. Everything except membership status is a hint.

use super::credit::Credit;
use super::demand::Demand;
use super::digest::Digest;
use super::region::Region;
use crate::admission::Release;
use crate::catalogue::Listing;
use consensus_base::time::Monotonic;
use cpi::dictionary::Dictionary;
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, StableKey};
use cpi::resource::RegionPlace;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;

/// Maximum number of members tracked.
pub const REGIONS_MAX: usize = 16_384;
/// Maximum number of capacity digests stored, including this region's. Only the nearest regions' are kept, which bounds
/// the cost of ranking a task in a large federation.
pub const DIGESTS_MAX: usize = 512;

/// All regions, by member.
#[derive(Debug, Clone)]
pub struct Directory {
    regions: BTreeMap<MemberId, Region>,
    /// Members whose digests are stored.
    with_digest: BTreeSet<MemberId>,
    /// The release of each member, if it is known. It may be known before the member is admitted.
    releases: BTreeMap<MemberId, Release>,
    dictionary: Arc<Dictionary>,
    me: MemberId,
    demand: Demand,
    credit: Credit,
}

impl Directory {
    /// An empty directory for `me`. Filters resolve codes in `dictionary`.
    pub fn new(me: MemberId, dictionary: Arc<Dictionary>) -> Self {
        Self {
            regions: BTreeMap::new(),
            with_digest: BTreeSet::new(),
            releases: BTreeMap::new(),
            dictionary,
            me,
            demand: Demand::default(),
            credit: Credit::default(),
        }
    }

    /// Recent demand in the federation.
    pub fn demand(&self) -> &Demand {
        &self.demand
    }

    /// Mutable access to the demand counts.
    pub fn demand_mut(&mut self) -> &mut Demand {
        &mut self.demand
    }

    /// The current dictionary.
    pub fn dictionary(&self) -> &Dictionary {
        &self.dictionary
    }

    /// Replaces the dictionary.
    pub fn set_dictionary(&mut self, dictionary: Arc<Dictionary>) {
        self.dictionary = dictionary;
    }

    /// Every region.
    pub fn iter(&self) -> impl Iterator<Item = (&MemberId, &Region)> {
        self.regions.iter()
    }

    /// One region.
    pub fn get(&self, member: MemberId) -> Option<&Region> {
        self.regions.get(&member)
    }

    /// The name of a member's region, or the member's id if the name is unknown.
    pub fn name(&self, member: MemberId) -> String {
        self.get(member).map_or_else(|| member.to_string(), |region| region.place.region.to_string())
    }

    /// Mutable access to one region.
    pub fn get_mut(&mut self, member: MemberId) -> Option<&mut Region> {
        self.regions.get_mut(&member)
    }

    /// The number of regions.
    pub fn len(&self) -> usize {
        self.regions.len()
    }

    /// Whether no region is known.
    pub fn is_empty(&self) -> bool {
        self.regions.is_empty()
    }

    /// Records a member's location and status. New members beyond `REGIONS_MAX` are ignored.
    pub fn admit(&mut self, member: MemberId, place: RegionPlace, active: bool) {
        if let Some(region) = self.regions.get_mut(&member) {
            region.place = place;
            region.active = active;
        } else if self.regions.len() < REGIONS_MAX {
            let release = self.releases.get(&member).copied().unwrap_or(Release::CURRENT);
            self.regions.insert(member, Region::new(place, active, release));
            self.apply_credit(member..=member);
        }
    }

    pub(super) fn set_release(&mut self, member: MemberId, release: Release) {
        self.releases.insert(member, release);
        if let Some(region) = self.regions.get_mut(&member) {
            region.release = release;
        }
    }

    /// Replaces the credit scores and their policy.
    pub(super) fn set_credit(&mut self, credit: Credit) {
        self.credit = credit;
        self.apply_credit(..);
    }

    fn apply_credit(&mut self, members: impl RangeBounds<MemberId>) {
        let term_of = self.credit.terms();
        for (member, region) in self.regions.range_mut(members) {
            if *member == self.me {
                region.excluded_pools = self.credit.excluded_pools();
            } else {
                region.credit = term_of(*member);
                region.credit_shortfall = region.credit.and_then(|credit| self.credit.shortfall(credit.score));
            }
        }
    }

    /// Forgets a member.
    pub fn remove(&mut self, member: MemberId) {
        self.forget_digest(member);
        self.regions.remove(&member);
        self.releases.remove(&member);
    }

    fn forget_digest(&mut self, member: MemberId) {
        let digest = self.regions.get_mut(&member).and_then(|region| {
            region.listed = None;
            region.digest.take()
        });
        if let Some(digest) = digest.filter(|_| member != self.me) {
            self.demand.replace(&digest.shapes, &[]);
        }
        self.with_digest.remove(&member);
    }

    /// Whether a region's digest can be stored. At the limit, evicts the farthest region's digest if `member` is
    /// nearer.
    fn make_room(&mut self, member: MemberId) -> bool {
        if self.with_digest.len() < DIGESTS_MAX || self.with_digest.contains(&member) {
            return true;
        }
        // A disconnected region cannot be asked, so it counts as farthest.
        let far = |member: MemberId| self.regions.get(&member).and_then(|region| region.rtt_ms).unwrap_or(u32::MAX);
        let others = self.with_digest.iter().copied().filter(|known| *known != self.me);
        let farthest = others.max_by_key(|known| far(*known));
        let Some(farthest) = farthest.filter(|known| member == self.me || far(member) < far(*known)) else {
            return false;
        };
        self.forget_digest(farthest);
        true
    }

    /// Stores a digest if it is newer and the region is among the nearest. Returns whether capacity may have increased.
    pub fn learn(&mut self, digest: Arc<Digest>, now: Monotonic) -> bool {
        self.store(digest, None, now)
    }

    /// Like [`Self::learn`], for a region that has a catalogue.
    pub(super) fn list(&mut self, listing: Listing, now: Monotonic) -> bool {
        self.store(Arc::clone(&listing.digest), Some(listing), now)
    }

    fn store(&mut self, digest: Arc<Digest>, listing: Option<Listing>, now: Monotonic) -> bool {
        let Some(region) = self.regions.get(&digest.member) else { return false };
        // A bare digest has fewer facts, so it never replaces a listing of the same incarnation.
        let version = (digest.incarnation, listing.is_some(), digest.sequence);
        let newer =
            region.digest.as_ref().is_none_or(|old| (old.incarnation, region.listed.is_some(), old.sequence) < version);
        if !newer || !self.make_room(digest.member) {
            return false;
        }
        let Some(region) = self.regions.get_mut(&digest.member) else { return false };
        if region.digest.as_ref().is_none_or(|old| old.incarnation < digest.incarnation) {
            // The region restarted, so the cause of its timeouts may be gone.
            region.breaker.record_response();
        }
        if digest.member != self.me {
            let before = region.digest.as_ref().map_or(&[][..], |old| &old.shapes[..]);
            self.demand.replace(before, &digest.shapes);
        }
        let mut grew = region.digest.as_ref().is_none_or(|old| has_grown(old, &digest));
        if region.digest.is_none() {
            self.with_digest.insert(digest.member);
        }
        match listing {
            Some(listing) => grew |= region.list(listing),
            None => region.listed = None,
        }
        region.is_fetching = false;
        region.digest = Some(digest);
        region.digest_at = now;
        grew
    }

    /// Stores the full identifiers behind a member's stable keys.
    pub fn describe(&mut self, member: MemberId, identifiers: Vec<(StableKey, Cpi)>) {
        if let Some(region) = self.regions.get_mut(&member) {
            region.describe(identifiers);
        }
    }
}

/// Whether `new` may offer capacity that `old` did not.
fn has_grown(old: &Digest, new: &Digest) -> bool {
    if old.draining != new.draining || old.pools.len() != new.pools.len() {
        return true;
    }
    let fitting = |digest: &Digest| digest.shapes.iter().filter(|entry| entry.best.is_some()).count();
    if fitting(new) > fitting(old) && !old.shapes.is_empty() {
        return true;
    }
    old.pools.iter().zip(&new.pools).any(|(a, b)| {
        a.name != b.name
            || a.cordoned != b.cordoned
            || a.down != b.down
            || a.classes.len() != b.classes.len()
            || a.classes.iter().zip(&b.classes).any(|(x, y)| x.name != y.name || !x.largest_fit.fits(&y.largest_fit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(member: u64) -> Arc<Digest> {
        Arc::new(Digest {
            member: MemberId(member),
            incarnation: 1,
            sequence: 1,
            ttl_ms: 1_000,
            draining: false,
            pools: Vec::new(),
            shapes: Vec::new(),
        })
    }

    #[test]
    fn only_the_nearest_digests_are_kept() {
        let mut directory = Directory::new(MemberId(0), Dictionary::first());
        let place = RegionPlace { region: "r1".parse().unwrap(), city: "G110100".to_owned(), country: "CN".to_owned() };
        let all = DIGESTS_MAX as u64 + 2;
        for member in 0..all {
            directory.admit(MemberId(member), place.clone(), true);
            // Higher ids are nearer; member 1 is disconnected.
            directory.get_mut(MemberId(member)).unwrap().rtt_ms = (member != 1).then_some((all - member) as u32);
        }
        for member in (0..all).chain([1, 2]) {
            directory.learn(digest(member), Monotonic(0));
        }
        let kept: Vec<u64> = directory.iter().filter(|(_, r)| r.digest.is_some()).map(|(member, _)| member.0).collect();
        let expected: Vec<u64> = [0].into_iter().chain(3..all).collect();
        assert_eq!(kept, expected, "this region itself, and all but the farthest two");
        assert_eq!(directory.name(MemberId(9)), "r1");
        directory.remove(MemberId(9));
        assert_eq!(directory.name(MemberId(9)), "m9", "the region's name is forgotten");
        directory.learn(digest(2), Monotonic(0));
        assert!(directory.get(MemberId(2)).unwrap().digest.is_some(), "there is room again");
    }
}
