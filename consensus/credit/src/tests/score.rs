//! The formula and the ledger.

use super::{PROVIDER, day, evidence, seeds};
use crate::formula::{Effect, HORIZON_DAYS, NEWCOMER, SCORE_MAX};
use crate::{Entry, Evidence, Kind, Ledger, Points, Subject};
use consensus_base::codec;
use cpi::ids::MemberId;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;

fn history(rng: &mut ChaCha8Rng) -> Vec<Evidence> {
    let one = |record| {
        let count = 1 << rng.random_range(0..10);
        evidence(Kind::ALL[rng.random_range(0..Kind::ALL.len())], count, day(rng.random_range(0..30)), record)
    };
    (0..30).map(one).collect()
}

/// Records the evidence on day 30, as a driver would.
fn ledger_of(history: &[Evidence]) -> (Ledger, Vec<Entry>) {
    let (mut ledger, mut stored) = (Ledger::default(), BTreeSet::new());
    let entries = history.iter().filter_map(|one| ledger.record(day(30), one.clone(), !stored.insert(one.id)));
    let entries = entries.collect();
    (ledger, entries)
}

#[test]
fn the_published_example_is_right() {
    let (ledger, _) = ledger_of(&[
        evidence(Kind::AwardHonoured, 200, day(30), 1),
        evidence(Kind::RunFailed, 5, day(30), 2),
        evidence(Kind::AwardHonoured, 8, day(23), 3),
        evidence(Kind::PaymentOverdue, 1, day(16), 4),
    ]);
    let points = ledger.points(day(30), &PROVIDER);
    assert_eq!(points, Points { good_milli: 14_000, bad_milli: 7_000 });
    assert_eq!(crate::rating::median(vec![585, 800, 780, 0, 500]), 585);
    assert_eq!([points.score(NEWCOMER), points.score(585)], [585, 626]);
}

#[test]
fn order_and_repetition_do_not_matter() {
    for (seed, mut rng) in seeds() {
        let once = history(&mut rng);
        let mut twice = [once.clone(), once.clone()].concat();
        twice.shuffle(&mut rng);
        assert_eq!(ledger_of(&once).0, ledger_of(&twice).0, "seed {seed}");
    }
}

#[test]
fn entries_explain_the_score_and_move_it_the_right_way() {
    for (seed, mut rng) in seeds() {
        let (ledger, entries) = ledger_of(&history(&mut rng));
        let mut score = NEWCOMER;
        for Entry { evidence, score_before, score_after, .. } in entries {
            assert_eq!(score_before, score, "seed {seed}");
            let is_good = evidence.kind.points().0 == Effect::Good;
            assert!(if is_good { score_after >= score } else { score_after <= score }, "seed {seed}");
            score = score_after;
        }
        assert_eq!(ledger.own_score(day(30), &PROVIDER), score, "seed {seed}");
    }
}

#[test]
fn void_evidence_counts_as_never_recorded() {
    for (seed, mut rng) in seeds() {
        let history = history(&mut rng);
        let (mut ledger, mut entries) = ledger_of(&history);
        for entry in &mut entries[..10] {
            assert!(ledger.void(entry) && !ledger.void(entry));
        }
        let without = ledger_of(&history[10..]).0;
        assert_eq!(ledger.points(day(33), &PROVIDER), without.points(day(33), &PROVIDER), "seed {seed}");
    }
}

#[test]
fn old_evidence_fades_and_then_no_longer_counts() {
    let (mut ledger, _) = ledger_of(&[evidence(Kind::ProbeShortfall, 1, day(30), 1)]);
    let scores = [0, 7, 14, 28, HORIZON_DAYS].map(|age| ledger.own_score(day(30 + age), &PROVIDER));
    assert_eq!(scores, [142, 222, 307, 432, NEWCOMER]);
    assert_eq!(ledger.record(day(HORIZON_DAYS), evidence(Kind::RunFailed, 1, day(0), 2), false), None);
}

#[test]
fn years_of_heavy_use_take_bounded_space_and_do_not_hide_a_shortfall() {
    let mut ledger = Ledger::default();
    for number in 0..1000 {
        ledger.record(day(number), evidence(Kind::AwardHonoured, u32::MAX, day(number), number), false);
        ledger.record(day(number), evidence(Kind::RunFailed, 1000, day(number), number), false);
    }
    assert!(codec::encode(1, &ledger).unwrap().len() < 1000);
    let entry = ledger.record(day(999), evidence(Kind::ProbeShortfall, 1, day(999), 0), false).unwrap();
    assert!((900..=SCORE_MAX).contains(&entry.score_before) && entry.score_after < 700, "{entry:?}");
}

#[test]
fn a_new_name_starts_no_higher_than_the_one_that_left() {
    let newcomer = Subject::Member(MemberId(3));
    for (seed, mut rng) in seeds() {
        let (mut ledger, _) = ledger_of(&history(&mut rng));
        let old = ledger.own_score(day(30), &PROVIDER);
        assert_eq!(ledger.clone().admit(day(30), &newcomer, |_| true), None, "nobody has left");
        assert_eq!(ledger.clone().admit(day(30), &Subject::Partner("p".into()), |_| false), None);
        let probation = ledger.admit(day(30), &newcomer, |subject| *subject == newcomer);
        // The daily limit on penalties stops the score at 45.
        assert!(ledger.own_score(day(30), &newcomer) <= old.clamp(45, NEWCOMER), "seed {seed}");
        assert_eq!(ledger.admit(day(30), &newcomer, |_| false), None, "a subject is admitted once");
        if let Some(mut entry) = probation {
            ledger.void(&mut entry);
        }
        assert_eq!(ledger.own_score(day(30), &newcomer), NEWCOMER);
    }
}
