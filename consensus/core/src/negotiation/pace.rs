//! How often a region publishes its capacity digest. Gossip delivers every digest to every member, so the interval
//! grows with the federation to bound the rate that each member receives.
//!
//! Source: the report interval of RTCP, RFC 3550, section 6.2.

/// Minimum interval per member, in ms. It caps the received rate at 167 digests per second.
const MEMBER_MS: u64 = 6;
/// How many times an unchanged digest is published per TTL, to tolerate a lost one.
const PUBLISHES_PER_TTL: u64 = 3;

/// The publishing interval and lifetime of a region's digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DigestPace {
    /// The shortest time between two digests, in ms.
    pub interval_ms: u64,
    /// How long a digest is valid, in ms.
    pub ttl_ms: u64,
}

impl Default for DigestPace {
    fn default() -> Self {
        Self { interval_ms: 2_000, ttl_ms: 30_000 }
    }
}

impl DigestPace {
    /// This pace, slowed down as needed for a federation of `members`.
    #[must_use]
    pub fn among(self, members: usize) -> Self {
        let least_ms = members as u64 * MEMBER_MS;
        Self { interval_ms: self.interval_ms.max(least_ms), ttl_ms: self.ttl_ms.max(2 * least_ms * PUBLISHES_PER_TTL) }
    }

    /// The interval at which an unchanged digest is republished, in ms.
    pub fn refresh_ms(self) -> u64 {
        self.ttl_ms / PUBLISHES_PER_TTL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn received_rate_is_bounded_and_small_federations_keep_their_pace() {
        let configured = DigestPace::default();
        assert_eq!(configured.among(333), configured);
        for members in [10, 334, 1_000, 10_000, 1_000_000] {
            let pace = configured.among(members);
            assert!(members as u64 * 1000 / pace.interval_ms <= 167, "{members}: {pace:?}");
            assert!(2 * (pace.refresh_ms() + pace.interval_ms) <= pace.ttl_ms, "one may be lost: {pace:?}");
        }
    }
}
