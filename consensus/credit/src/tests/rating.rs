//! Signed ratings and their median.

use super::{day, seeds};
use crate::formula::{NEWCOMER, SCORE_MAX};
use crate::rating::{RatingError, Ratings, SignedRatings, median};
use crate::{Ledger, RatingTable};
use consensus_base::codec;
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;
use rand::RngExt as _;
use std::collections::BTreeSet;

fn ratings(rater: u64, issued: u64, scores: &[(u64, u16)]) -> Ratings {
    let scores = scores.iter().map(|(member, score)| (MemberId(*member), *score)).collect();
    Ratings { rater: MemberId(rater), issued: day(issued), scores }
}

#[test]
fn only_unchanged_ratings_of_the_keys_owner_open() {
    let (key, federation) = (SigningKey::from_bytes(&[7; 32]), [1; 32]);
    let owns = |member, found: &[u8; 32]| member == MemberId(3) && found == key.verifying_key().as_bytes();
    let list = ratings(3, 0, &[(1, 900), (2, 0)]);
    let signed = list.sign(&federation, &key);
    assert_eq!(signed.open(&federation, owns).unwrap(), list);
    assert!(matches!(signed.open(&[2; 32], owns), Err(RatingError::Signature)));
    assert!(matches!(ratings(4, 0, &[]).sign(&federation, &key).open(&federation, owns), Err(RatingError::Signature)));
    let huge: Vec<_> = (0..20_000).map(|member| (member, 500)).collect();
    assert!(matches!(ratings(3, 0, &huge).sign(&federation, &key).open(&federation, owns), Err(RatingError::Codec(_))));
    for (seed, mut rng) in seeds() {
        let mut bytes = codec::encode(1, &signed).unwrap();
        let at = rng.random_range(0..bytes.len());
        bytes[at] ^= 1 << rng.random_range(0..8);
        let changed = codec::decode::<SignedRatings>(1, &bytes, 1000);
        assert!(!changed.is_ok_and(|changed| changed.open(&federation, owns).is_ok()), "seed {seed}");
    }
}

#[test]
fn replayed_stale_and_malformed_ratings_are_not_used() {
    let mut table = RatingTable::default();
    let mut accept = |ratings| table.accept(day(10), ratings);
    assert!(accept(ratings(3, 9, &[(2, 700)])).unwrap());
    assert!(!accept(ratings(3, 9, &[(2, 1)])).unwrap() && !accept(ratings(3, 8, &[(2, 1)])).unwrap());
    assert!(matches!(accept(ratings(4, 6, &[])), Err(RatingError::Expired)));
    assert!(matches!(accept(ratings(3, 11, &[])), Err(RatingError::Future)));
    assert!(matches!(accept(ratings(3, 10, &[(3, 900)])), Err(RatingError::SelfRating)));
    assert!(matches!(accept(ratings(3, 10, &[(2, 1001)])), Err(RatingError::OutOfRange)));
    let many: Vec<_> = (10..5000).map(|member| (member, 500)).collect();
    assert!(matches!(accept(ratings(3, 10, &many)), Err(RatingError::TooMany)));
    assert_eq!([12, 13].map(|now| table.rating(day(now), MemberId(3), MemberId(2))), [Some(700), None]);
}

#[test]
fn a_third_of_the_members_cannot_move_the_median_outside_the_honest_votes() {
    for (seed, mut rng) in seeds() {
        let members: usize = rng.random_range(4..40);
        // The subject is honest and has no vote, which is the liars' best case.
        let (liars, lie) = (members / 3, [0, SCORE_MAX][rng.random_range(0..2_usize)]);
        let honest: Vec<u16> = (0..members - 1 - liars).map(|_| rng.random_range(0..=SCORE_MAX)).collect();
        let range = *honest.iter().min().unwrap()..=*honest.iter().max().unwrap();
        assert!(range.contains(&median([honest, vec![lie; liars]].concat())), "seed {seed}");
    }
}

#[test]
fn ratings_count_only_if_most_active_members_agree() {
    let members: BTreeSet<MemberId> = (1..=6).map(MemberId).collect();
    let mut table = RatingTable::default();
    let scores = [3, 4, 99, 5].map(|rater| {
        table.accept(day(0), ratings(rater, 0, &[(2, 100)])).unwrap();
        Ledger::default().member_scores(day(0), MemberId(1), &members, &table)[&MemberId(2)]
    });
    assert_eq!(scores, [NEWCOMER, NEWCOMER, NEWCOMER, 100]);
    assert!(!Ledger::default().ratings(day(0), MemberId(1), &members).contains_key(&MemberId(1)));
}
