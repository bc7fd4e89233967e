//! Tracks which large inputs a region already has, so that ranking can discount their transfer. This is only a hint: if
//! the region has deleted an input, it is fetched again.

use consensus_base::time::Monotonic;
use cpi::ids::ContentDigest;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of inputs considered per task.
pub const CONTENTS_MAX: usize = 16;
/// Smaller inputs transfer quickly on any link.
const BYTES_MIN: u64 = 1 << 20;
/// Maximum number of entries per region.
const ENTRIES_MAX: usize = 1_024;
/// Lifetime of an entry. By default regions delete unused artifacts after a day.
const ENTRY_TTL_MS: u64 = 24 * 3_600_000;

/// The inputs large enough to affect placement, with their sizes, largest first.
pub fn long_contents(all: impl IntoIterator<Item = (ContentDigest, u64)>) -> Vec<(ContentDigest, u64)> {
    let mut long: Vec<_> = all.into_iter().filter(|(_, bytes)| *bytes >= BYTES_MIN).collect();
    long.sort_by_key(|(_, bytes)| Reverse(*bytes));
    long.truncate(CONTENTS_MAX);
    long
}

/// The artifacts last seen at one region.
#[derive(Debug, Clone, Default)]
pub struct Contents {
    seen: BTreeMap<ContentDigest, Monotonic>,
    by_age: BTreeSet<(Monotonic, ContentDigest)>,
    /// For this node's own region, which has all other inputs: those that only other regions store.
    remote: BTreeSet<ContentDigest>,
}

impl Contents {
    /// Records that the region has this artifact, evicting the oldest entry if full.
    pub fn note(&mut self, digest: ContentDigest, now: Monotonic) {
        self.forget(&digest);
        self.seen.insert(digest, now);
        self.by_age.insert((now, digest));
        if self.seen.len() > ENTRIES_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.seen.remove(&oldest);
        }
    }

    /// Records that the region does not have this artifact.
    pub fn forget(&mut self, digest: &ContentDigest) {
        if let Some(at) = self.seen.remove(digest) {
            self.by_age.remove(&(at, *digest));
        }
    }

    /// The number of bytes of `inputs` that the region already has.
    pub fn bytes_of(&self, inputs: &[(ContentDigest, u64)], now: Monotonic) -> u64 {
        let is_there =
            |digest: &ContentDigest| self.seen.get(digest).is_some_and(|at| now.since_ms(*at) < ENTRY_TTL_MS);
        inputs.iter().filter(|(digest, _)| is_there(digest)).map(|(_, bytes)| *bytes).fold(0, u64::saturating_add)
    }

    /// The number of bytes of `inputs` that their origin would have to fetch.
    pub(crate) fn remote_bytes(&self, inputs: &[(ContentDigest, u64)]) -> u64 {
        let remote = inputs.iter().filter(|(digest, _)| self.remote.contains(digest));
        remote.map(|(_, bytes)| *bytes).fold(0, u64::saturating_add)
    }
}

impl super::Negotiator {
    /// Records whether an input of the tasks of `me`, this region, is stored only elsewhere. It is not persisted.
    pub fn set_remote_input(&mut self, me: cpi::ids::MemberId, digest: ContentDigest, is_remote: bool) {
        let Some(region) = self.origin.directory_mut().get_mut(me) else { return };
        let remote = &mut region.contents.remote;
        remote.remove(&digest);
        if remote.len() == ENTRIES_MAX {
            remote.pop_first();
        }
        remote.extend(is_remote.then_some(digest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(n: usize) -> ContentDigest {
        ContentDigest::of(&n.to_be_bytes())
    }

    #[test]
    fn entries_expire_and_the_oldest_is_evicted_first() {
        let (mut contents, now) = (Contents::default(), Monotonic(5));
        let inputs = [(digest(0), 100), (digest(1), 20), (digest(2), 3)];
        contents.note(digest(0), now);
        contents.note(digest(2), now);
        assert_eq!(contents.bytes_of(&inputs, now), 103);
        assert_eq!(contents.bytes_of(&inputs, now.plus_ms(ENTRY_TTL_MS)), 0);
        contents.forget(&digest(0));
        assert_eq!(contents.bytes_of(&inputs, now), 3);
        for n in 3..=ENTRIES_MAX + 2 {
            contents.note(digest(n), now.plus_ms(n as u64));
        }
        assert_eq!((contents.bytes_of(&inputs, now), contents.seen.len()), (0, ENTRIES_MAX));
        assert_eq!(contents.by_age.len(), ENTRIES_MAX);
    }

    #[test]
    fn only_the_largest_inputs_are_considered() {
        let long = long_contents((0..100).map(|n| (digest(n), (n as u64) << 18)));
        let lengths: Vec<u64> = long.iter().map(|(_, bytes)| bytes >> 18).collect();
        assert_eq!(lengths, (84..100).rev().collect::<Vec<u64>>());
        assert!(long_contents([(digest(1), BYTES_MIN - 1)]).is_empty());
    }
}
