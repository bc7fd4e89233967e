//! Tests of dormancy and return.

use super::assembly::{id, key, needs};
use super::*;
use crate::governance::{Action, VotingStatus};

#[test]
fn half_of_the_counted_members_make_another_dormant_and_fewer_do_not() {
    for (size, half) in [(6, 3), (7, 4)] {
        let mut world = World::assembly(size);
        world.attest_absence(&(1..half).collect::<Vec<u8>>(), &[size]);
        assert_eq!(world.voting_status(size), VotingStatus::Counted);

        world.attest_absence(&[half], &[size]);
        assert_eq!(world.voting_status(size), VotingStatus::Dormant);
    }
}

#[test]
fn the_remaining_half_decides_once_the_other_is_dormant() {
    let mut world = World::assembly(6);
    let expel = status_proposal(6, 0, Standing::Expelled);
    assert_eq!(world.decide_by(&[1, 2, 3], &expel), needs(3, 4));

    world.attest_absence(&[1, 2, 3], &[4, 5, 6]);
    assert_eq!(world.decide_by(&[1, 4, 5], &expel), needs(1, 2));
    assert_eq!(world.decide_by(&[1, 2], &expel).refusal(), None);
}

#[test]
fn a_return_ends_a_dormancy_and_voids_the_attestations() {
    let mut world = World::assembly(6);
    world.attest_absence(&[1, 2], &[5, 6]);
    world.govern(6, Action::Return);

    world.attest_absence(&[1, 2, 3], &[5, 6]);
    assert!(world.reader().elector(id(6)).absent_by.is_empty(), "they name an earlier absence");
    assert_eq!(world.voting_status(5), VotingStatus::Dormant);

    world.govern(5, Action::Return);
    assert_eq!(world.counted(), 6);
}

#[test]
fn the_others_count_again_if_the_last_counted_member_leaves() {
    let mut world = World::assembly(2);
    world.attest_absence(&[1], &[2]);

    assert_eq!(world.decide_by(&[1], &status_proposal(1, 0, Standing::Expelled)).refusal(), None);
    assert_eq!(world.voting_status(2), VotingStatus::Counted);
}

/// A majority of the counted members is therefore not enough to act on before the registry has committed.
#[test]
fn a_replica_that_misses_returns_counts_among_a_smaller_electorate() {
    let mut world = World::assembly(8);
    world.attest_absence(&[1, 2, 3, 4], &[6, 7, 8]);
    let cut_off = world.reader();

    for member in [6, 7, 8] {
        world.govern(member, Action::Return);
    }

    let voters = [1, 2, 3].map(|member| key(member).verifying_key().to_bytes());
    let expel = status_proposal(4, 0, Standing::Expelled);
    assert!(cut_off.tally(&expel, voters.iter()).unwrap().is_enough());
    assert!(!world.reader().tally(&expel, voters.iter()).unwrap().is_enough());
}
