//! Custodian selection by consistent hashing: a task's origin and two successors on the ring of members.

use cpi::ids::MemberId;
use cpi::residency::admits;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// Number of custodians of a task with `durability: quorum`.
pub const CUSTODIANS: usize = 3;

/// A member's location and status, for custodian selection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Seat {
    /// City code.
    pub city: String,
    /// ISO 3166 country.
    pub country: String,
    /// Whether its membership is active.
    pub active: bool,
    /// Whether it can be reached now.
    pub reachable: bool,
}

/// A member's position on the ring: the first 64 bits of the SHA-256 of its big-endian id.
pub fn place(member: MemberId) -> u64 {
    let hash = Sha256::digest(member.0.to_be_bytes());
    u64::from_be_bytes(hash[..8].try_into().expect("a SHA-256 has more than 8 bytes"))
}

/// Extends `chosen` to three custodians from the active members that satisfy `residency` and are not in `avoid`.
/// Prefers reachable members, then those in a city not yet chosen, then the nearest successors of `from` on the ring.
///
/// Returns `None` if three cannot be found or none of the added members is reachable.
pub fn complete(
    from: MemberId,
    mut chosen: Vec<MemberId>,
    avoid: &[MemberId],
    residency: &[String],
    members: &BTreeMap<MemberId, Seat>,
) -> Option<Vec<MemberId>> {
    let start = place(from);
    let mut any_reachable = false;
    while chosen.len() < CUSTODIANS {
        let cities: Vec<&str> = chosen.iter().filter_map(|m| members.get(m)).map(|s| s.city.as_str()).collect();
        let fits = |(member, info): &(&MemberId, &Seat)| {
            info.active
                && !chosen.contains(member)
                && !avoid.contains(member)
                && admits(residency, **member, &info.country, &info.city)
        };
        let (member, info) = members.iter().filter(fits).min_by_key(|(member, info)| {
            (!info.reachable, cities.contains(&info.city.as_str()), place(**member).wrapping_sub(start), **member)
        })?;
        any_reachable |= info.reachable;
        let member = *member;
        chosen.push(member);
    }
    any_reachable.then_some(chosen)
}
