//! Examples and seeded property tests.

mod observer;
mod probe;
mod rating;
mod score;

use crate::formula::DAY_MS;
use crate::{Citation, Evidence, Kind, Subject};
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

const PROVIDER: Subject = Subject::Member(MemberId(2));

/// Noon of a day.
fn day(number: u64) -> Timestamp {
    Timestamp((20_000 + number) * DAY_MS + DAY_MS / 2)
}

fn evidence(kind: Kind, count: u32, at: Timestamp, record: u64) -> Evidence {
    let citation = Citation::Record { kind: "test".into(), id: record.to_string() };
    Evidence { count, ..Evidence::new(PROVIDER, kind, at, citation, String::new()) }
}

fn seeds() -> impl Iterator<Item = (u64, ChaCha8Rng)> {
    (0..200).map(|seed| (seed, ChaCha8Rng::seed_from_u64(seed)))
}
