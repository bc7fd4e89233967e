//! Tests of how a node measures absences and probations. The node is member 1.

use super::assembly::id;
use super::*;
use crate::governance::{Action, Attendance, Attestation, Contact, NOTICE_MS_DEFAULT};

fn contact(elapsed_ms: u64, away: &[u8]) -> Contact {
    Contact { elapsed_ms, has_quorum: true, away: away.iter().copied().map(id).collect(), is_outbound_only: None }
}

#[test]
fn an_absence_is_attested_after_the_notice_period_until_the_registry_has_it() {
    let mut world = World::assembly(5);
    let mut attendance = Attendance::default();

    assert_eq!(attendance.advance(id(1), &contact(NOTICE_MS_DEFAULT, &[5]), &world.reader()), None);
    assert_eq!(attendance.advance(id(1), &contact(NOTICE_MS_DEFAULT - 1, &[5]), &world.reader()), None);

    let action = attendance.advance(id(1), &contact(1, &[5]), &world.reader()).unwrap();
    assert_eq!(action, Action::Attest(Attestation { absent: [(id(5), 0)].into(), ..Attestation::default() }));

    world.govern(1, action);
    assert_eq!(attendance.advance(id(1), &contact(1, &[5]), &world.reader()), None);

    let withdrawal = attendance.advance(id(1), &contact(1, &[]), &world.reader());
    assert_eq!(withdrawal, Some(Action::Attest(Attestation::default())));
}

#[test]
fn no_time_counts_without_a_quorum() {
    let mut world = World::assembly(7);
    world.join_on_probation(8);
    let mut attendance = Attendance::default();

    let cut_off = Contact { has_quorum: false, ..contact(NOTICE_MS_DEFAULT, &[5]) };
    for _ in 0..3 {
        assert_eq!(attendance.advance(id(1), &cut_off, &world.reader()), None);
    }
    assert_eq!(attendance.away_ms(id(5)), Some(0));
    assert_eq!(attendance.probation_ms(id(8)), Some(0));
}

#[test]
fn a_connection_or_a_recorded_return_resets_an_absence() {
    let mut world = World::assembly(5);
    let mut attendance = Attendance::default();
    for away in [&[4, 5][..], &[4, 5], &[5]] {
        attendance.advance(id(1), &contact(1_000, away), &world.reader());
    }
    assert_eq!(attendance.away_ms(id(4)), None);
    assert_eq!(attendance.away_ms(id(5)), Some(2_000));

    world.govern(5, Action::Return);
    attendance.advance(id(1), &contact(1_000, &[5]), &world.reader());
    assert_eq!(attendance.away_ms(id(5)), Some(0));
}

#[test]
fn a_member_whose_absence_is_attested_returns() {
    let mut world = World::assembly(5);
    world.attest_absence(&[2], &[1]);
    assert_eq!(Attendance::default().advance(id(1), &contact(1, &[]), &world.reader()), Some(Action::Return));
}

#[test]
fn the_end_of_a_probation_is_attested_only_while_the_member_is_there() {
    let mut world = World::assembly(7);
    world.join_on_probation(8);
    let mut attendance = Attendance::default();
    for _ in 0..2 {
        assert_eq!(attendance.advance(id(1), &contact(NOTICE_MS_DEFAULT, &[8]), &world.reader()), None);
    }

    let expected = Attestation { probation_over: [id(8)].into(), ..Attestation::default() };
    assert_eq!(attendance.advance(id(1), &contact(1, &[]), &world.reader()), Some(Action::Attest(expected)));
}
