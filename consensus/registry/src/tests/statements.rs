//! Tests of statement authorization, deduplication and deterministic application.

use super::*;
use cpi::identifier::Cpi;

#[test]
fn a_member_registers_under_its_own_enterprise_only() {
    let mut world = World::new();
    let founder = world.founder.clone();
    assert!(matches!(world.register(&founder, BEIJING), ItemOutcome::Registered { revision: 1, .. }));
    assert!(matches!(world.register(&founder, BEIJING), ItemOutcome::Unchanged { revision: 1, .. }));
    assert!(matches!(world.register(&founder, DALIAN), ItemOutcome::Refused(Refusal::ForeignEnterprise { .. })));
    let non_member = SigningKey::from_bytes(&[77; 32]);
    let command = Command::Register { items: vec![Registration { text: BEIJING.to_owned() }], release: 1 };
    assert_eq!(world.command(&non_member, &command), Response::Refused(Refusal::UnknownSigner));
}

#[test]
fn the_first_registration_wins_and_the_refusal_names_the_owner() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (other, response) = world.admit("dalian", 2, &["C91110108MA00CP019A"]);
    assert_eq!(response, Response::Admitted { member: MemberId(2), raft_id: 2 });
    world.register(&founder, BEIJING);
    match world.register(&other, BEIJING) {
        ItemOutcome::Refused(Refusal::OwnedByOther { owner, .. }) => assert_eq!(owner, MemberId(1)),
        outcome => panic!("{outcome:?}"),
    }
    let key = Cpi::parse(BEIJING).unwrap().stable_key();
    let retire = Command::Retire { key, expected_revision: 1, successor: None };
    assert!(matches!(world.command(&other, &retire), Response::Refused(Refusal::OwnedByOther { .. })));
}

#[test]
fn the_same_bytes_repeat_their_outcome_and_other_bytes_are_equivocation() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let register = Command::Register { items: vec![Registration { text: BEIJING.to_owned() }], release: 1 };
    let envelope = world.signed(&founder, 7, &register);
    let first = world.submit(envelope.clone());
    assert_eq!(world.submit(envelope), first);
    let other = world.signed(&founder, 7, &Command::RenewRaftId { lost: 9 });
    assert_eq!(world.submit(other), Response::Refused(Refusal::Equivocation { sequence: 7 }));
    // A lower sequence number that arrives later is not a replay.
    let late = world.signed(&founder, 3, &Command::RenewRaftId { lost: 9 });
    assert_eq!(world.submit(late), Response::MemberChanged { member: MemberId(1), revision: 1, raft_id: 1 });
}

#[test]
fn two_replicas_have_one_hash() {
    let (mut a, mut b) = (World::new(), World::new());
    for world in [&mut a, &mut b] {
        let founder = world.founder.clone();
        world.register(&founder, BEIJING);
        world.admit("dalian", 2, &[]);
    }
    assert_eq!(a.reader().summary(), b.reader().summary());
    let founder = b.founder.clone();
    b.command(&founder, &Command::RenewRaftId { lost: 1 });
    assert_ne!(a.reader().summary().unwrap().hash, b.reader().summary().unwrap().hash);
}
