//! Tests of the proposals that the registry keeps, and of votes against gossiped ones.

use super::assembly::{cap_change, needs};
use super::*;
use crate::governance::{Action, ELECTORATE_FROM, NOTICE_MS_DEFAULT};

#[test]
fn a_change_passes_with_a_majority_and_closes_its_rivals() {
    let mut world = World::assembly(5);
    world.propose(1, &cap_change(2));
    world.propose(5, &cap_change(4));
    world.cast(&[2, 2], cap_change(2).id(), true);
    assert_eq!(world.reader().rules_revision(), 1);

    assert_eq!(world.propose(3, &cap_change(2)), Response::PolicySet { revision: 2 });
    assert_eq!(world.reader().rules().admission_cap, Some(2));
    assert!(world.reader().ballots().is_empty());
    assert!(matches!(world.propose(5, &cap_change(4)).refusal(), Some(Refusal::RevisionMismatch { .. })));
}

#[test]
fn a_ballot_passes_when_the_electorate_shrinks() {
    for is_by_dormancy in [true, false] {
        let mut world = World::assembly(6);
        world.propose(1, &cap_change(2));
        world.cast(&[2, 3], cap_change(2).id(), true);
        assert_eq!(world.reader().rules_revision(), 1);

        if is_by_dormancy {
            world.attest_absence(&[1, 2, 3], &[6]);
        } else {
            world.decide_by(&[6], &status_proposal(6, 0, Standing::Expelled));
        }
        assert_eq!(world.reader().rules_revision(), 2);
    }
}

#[test]
fn a_ballot_expires_with_its_votes() {
    let mut world = World::assembly(5);
    let change = cap_change(2);
    world.propose(1, &change);
    world.cast(&[2], change.id(), true);

    world.pass_time(NOTICE_MS_DEFAULT);
    let late = world.govern(3, Action::Vote { id: change.id(), in_favour: true });
    assert!(matches!(late.refusal(), Some(Refusal::NotFound { .. })), "{late:?}");

    world.propose(3, &change);
    assert_eq!(world.reader().ballot(&change.id()).unwrap().in_favour.len(), 1);
}

#[test]
fn a_change_is_withdrawn_by_its_last_supporter_and_an_invalid_one_is_refused() {
    let mut world = World::assembly(5);
    world.propose(1, &cap_change(2));
    world.cast(&[1], cap_change(2).id(), false);

    assert!(matches!(world.propose(1, &cap_change(0)).refusal(), Some(Refusal::Invalid { .. })));
    assert!(world.reader().ballots().is_empty());
}

#[test]
fn a_vote_against_withdraws_a_gossiped_vote() {
    let mut world = World::assembly(5);
    let suspend = status_proposal(5, 0, Standing::Suspended);

    world.cast(&[3], suspend.digest(), false);
    assert_eq!(world.decide_by(&[1, 2, 3], &suspend), needs(2, 3));

    world.cast(&[3], suspend.digest(), true);
    assert_eq!(world.decide_by(&[1, 2, 3], &suspend).refusal(), None);
}

#[test]
fn a_late_vote_against_does_not_lapse_with_the_first() {
    let mut world = World::assembly(5);
    let suspend = status_proposal(5, 0, Standing::Suspended);
    world.cast(&[4], suspend.digest(), false);

    world.pass_time(NOTICE_MS_DEFAULT - 60_000);
    world.cast(&[3], suspend.digest(), false);

    world.pass_time(120_000);
    assert_eq!(world.decide_by(&[1, 2, 3], &suspend), needs(2, 3));
}

#[test]
fn raising_the_ring_version_from_6_changes_no_threshold() {
    let mut world = World::assembly_at(command::GOVERNANCE_FROM, 5);
    let thresholds = |world: &World| {
        let reader = world.reader();
        let electorate = reader.electorate().unwrap();
        (electorate.size(), electorate.need(), electorate.admission_need(), reader.policy(), reader.rules())
    };
    let before = thresholds(&world);

    for version in command::GOVERNANCE_FROM + 1..=command::RING_VERSION_MAX {
        let founder = world.founder.clone();
        assert_eq!(world.command(&founder, &Command::RaiseRingVersion { version }), Response::RingVersion { version });
        assert_eq!(thresholds(&world), before, "ring version {version}");
    }
}

#[test]
fn ring_version_7_refuses_governance_and_stores_none_of_its_rows() {
    let mut world = World::assembly_at(ELECTORATE_FROM - 1, 3);
    let refusal = "field command: expected one that the ring version supports";

    assert_eq!(world.propose(1, &cap_change(2)).refusal().unwrap().to_string(), refusal);
    assert_eq!(world.govern(1, Action::Return).refusal().unwrap().to_string(), refusal);
    assert_eq!(world.join(4, &[2]).refusal(), None);

    let tables = [keys::RULES[0], keys::ELECTORS, keys::BALLOTS, keys::PUBLICATIONS];
    assert!(world.kv.0.keys().all(|key| !tables.contains(&key[0])));
}
