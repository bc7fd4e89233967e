//! Tests of the admission cap, probation and objections.

use super::assembly::{cap_change, needs};
use super::*;
use crate::governance::{NOTICE_MS_DEFAULT, VotingStatus};

#[test]
fn an_admission_needs_a_majority_but_at_most_the_cap() {
    let mut small = World::assembly(3);
    assert_eq!(small.join(4, &[]), needs(1, 2));
    assert_eq!(small.join(4, &[2]).refusal(), None);
    assert_eq!(small.voting_status(4), VotingStatus::Counted);

    let mut large = World::assembly(9);
    assert_eq!(large.join(10, &[2]), needs(2, 3));
    assert_eq!(large.join(10, &[2, 3]).refusal(), None);
    assert_eq!(large.voting_status(10), VotingStatus::Probation);

    assert_eq!(large.join(11, &[2, 3, 4, 5]).refusal(), None);
    assert_eq!(large.voting_status(11), VotingStatus::Counted);
}

#[test]
fn a_probation_ends_when_a_majority_votes_for_the_admission() {
    let mut world = World::assembly(9);
    let join = world.join_on_probation(10);

    world.cast(&[4, 10], join, true);
    assert_eq!(world.voting_status(10), VotingStatus::Probation);

    world.cast(&[5], join, true);
    assert_eq!(world.voting_status(10), VotingStatus::Counted);
    assert_eq!(world.reader().ballot(&join), None);
}

#[test]
fn a_probation_ends_when_a_majority_attests_the_notice_period_whatever_the_leaders_clock() {
    let mut world = World::assembly(6);
    world.join_on_probation(7);

    world.pass_time(100 * NOTICE_MS_DEFAULT);
    world.attest_probation(&[1, 2, 3, 7], &[7]);
    assert_eq!(world.voting_status(7), VotingStatus::Probation, "half is not enough");

    world.attest_probation(&[4], &[7]);
    assert_eq!(world.voting_status(7), VotingStatus::Counted);
}

#[test]
fn an_objection_before_the_admission_makes_it_need_the_majority() {
    let mut world = World::assembly(7);

    // Signatures are deterministic, so a trial reveals the id of the join.
    let before = world.kv.clone();
    let join = world.join_on_probation(8);
    world.kv = before;

    world.cast(&[7], join, false);
    assert_eq!(world.join(8, &[2, 3]), needs(3, 4));
    assert_eq!(world.join(8, &[2, 3, 7]), needs(3, 4), "the objector's approval is withdrawn");
    assert_eq!(world.join(8, &[2, 3, 4]).refusal(), None);
    assert_eq!(world.voting_status(8), VotingStatus::Counted);
}

#[test]
fn an_objection_after_the_admission_keeps_the_probation_until_a_majority_votes() {
    let mut world = World::assembly(7);
    let join = world.join_on_probation(8);
    world.cast(&[7], join, false);

    world.pass_time(100 * NOTICE_MS_DEFAULT);
    world.attest_probation(&[1, 2, 3, 4, 5, 6], &[8]);
    assert_eq!(world.voting_status(8), VotingStatus::Probation);

    world.attest_absence(&[1, 2, 3, 4], &[7]);
    world.attest_probation(&[1, 2, 3, 4], &[8]);
    assert_eq!(world.voting_status(8), VotingStatus::Probation, "a dormant member's objection remains");

    world.cast(&[4], join, true);
    assert_eq!(world.voting_status(8), VotingStatus::Counted);
}

#[test]
fn puppets_neither_vote_nor_count() {
    let mut world = World::assembly(7);
    let joins = [8, 9, 10, 11, 12].map(|puppet| world.join_on_probation(puppet));
    let cabal = [1, 2, 3, 8, 9, 10, 11, 12];

    assert_eq!(world.decide_by(&cabal, &status_proposal(7, 0, Standing::Expelled)), needs(3, 4));
    assert_eq!(world.join(13, &[8, 9, 10]), needs(1, 3));

    world.propose(8, &cap_change(1));
    world.cast(&cabal, cap_change(1).id(), true);
    assert_eq!(world.reader().rules_revision(), 1);

    world.cast(&cabal, joins[0], true);
    world.attest_probation(&cabal, &[8, 9, 10, 11, 12]);
    world.attest_absence(&cabal, &[4, 5, 6, 7]);
    assert_eq!(world.counted(), 7);

    // Nor do they raise the threshold of the others.
    assert_eq!(world.decide_by(&[4, 5, 6, 7], &status_proposal(8, 0, Standing::Expelled)).refusal(), None);
    assert_eq!(world.reader().ballot(&joins[0]), None);
}
