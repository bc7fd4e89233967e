//! The encoding of extensions.

use super::*;
use crate::capability::Capabilities;
use crate::negotiation::{Canceller, Cause, JobNeeds, Pin};
use consensus_base::codec::{FRAME_BYTES_MAX, decode, encode};
use cpi::ids::MemberId;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

fn read(bytes: &[u8]) -> Option<Extended<u32>> {
    decode(1, bytes, FRAME_BYTES_MAX).ok()
}

#[test]
fn the_tail_has_a_fixed_layout() {
    let extensions = Extensions::of(Tag::critical(9), &true).with(Tag::optional(5), &"ab");
    assert_eq!(encode(1, &Extended::new(7_u32, extensions)).unwrap(), [1, 7, 2, 5, 0, 3, 2, b'a', b'b', 9, 1, 1, 1]);
    assert_eq!(encode(1, &Extended::from(7_u32)).unwrap(), [1, 7]);
    for malformed in [&[1, 7, 0][..], &[1, 7, 2, 5, 0, 0, 5, 0, 0], &[1, 7, 1, 5, 2, 0], &[1, 7, 1, 5, 0, 0, 0]] {
        assert_eq!(read(malformed), None, "{malformed:?}");
    }
}

#[test]
fn unknown_fields_round_trip_and_a_cut_tail_is_refused() {
    for seed in 0..200 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut extended = Extended::from(rng.next_u32());
        let released = encode(1, &extended.value).unwrap();
        for _ in 0..seed % 6 {
            let (number, value) = (rng.next_u32() as u16, vec![rng.next_u64(); rng.next_u32() as usize % 9]);
            extended.extensions.set(Tag::optional(number), &value);
            assert_eq!(extended.extensions.get(Tag::optional(number)), Some(value));
        }
        let bytes = encode(1, &extended).unwrap();
        assert!(bytes.starts_with(&released), "seed {seed}");
        assert_eq!(read(&bytes), Some(extended), "seed {seed}");
        assert!((released.len() + 1..bytes.len()).all(|cut| read(&bytes[..cut]).is_none()), "seed {seed}");
    }
}

#[test]
fn only_an_unknown_critical_field_is_not_understood() {
    let optional = Extensions::of(Tag::optional(9_000), &());
    assert!(optional.is_understood() && Capabilities::default().understands(&optional));
    let critical = optional.with(Tag::critical(9_001), &());
    assert!(!critical.is_understood() && !Capabilities::current().understands(&critical));
    let extended = Extended::new(7, critical.clone());
    assert_eq!((extended.released(), read(&encode(1, &extended).unwrap())), (None, None));
    assert!(Capabilities::current().with("tag/9001").understands(&critical));
}

#[test]
fn tag_numbers_are_unique() {
    assert_eq!(tags::KNOWN.iter().copied().collect::<BTreeMap<_, _>>().len(), tags::KNOWN.len());
}

#[test]
fn golden_bytes_of_tags() {
    fn check<T: Serialize>(tag: Tag<T>, value: T, number: u8, bytes: &[u8]) {
        let tail = encode(1, &Extended::new((), Extensions::of(tag, &value))).unwrap();
        assert_eq!(tail, [&[1, 1, number, 0, bytes.len() as u8], bytes].concat(), "tag {number}");
    }
    use Cause::*;
    for (byte, cause) in
        (0..).zip([Other, Eviction, StartFailure, OrderFailure, OrderWait, PoolLimit, RuntimeLimit, CoreQuota])
    {
        check(tags::CAUSE, cause, 2, &[byte]);
    }
    let member = MemberId(3);
    check(tags::EVENTS, [(5, Extensions::of(tags::PROMISED_START_MS, &9))].into(), 1, &[1, 5, 1, 1, 7, 0, 1, 9]);
    check(tags::FAILED_REGIONS, vec![member], 3, &[1, 3]);
    check(tags::EVICTIONS, 2, 4, &[2]);
    check(tags::PIN, Pin { member, pool: "p".into(), class: "s".into() }, 5, &[3, 1, b'p', 1, b's']);
    check(tags::JOB_NEEDS, JobNeeds { features: 4, entry_points: 1 }, 6, &[4, 1]);
    check(
        tags::CANCELLER,
        Canceller { principal: "a".into(), member: Some(member), is_budget: false },
        8,
        &[1, b'a', 1, 3, 0],
    );
    check(tags::PLATFORM_WAIT, Some(cpi::reason::ReasonCode::Queued), 10, &[1, 46]);
}
