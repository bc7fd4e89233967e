//! Tests of admission, expulsion and key rotation.

use super::*;
use crate::command::{MemberUpdate, NewKey};
use cpi::identifier::Cpi;

#[test]
fn an_invitation_is_single_use_and_a_region_name_is_unique() {
    let mut world = World::new();
    world.admit("dalian", 2, &[]);
    assert_eq!(world.admit("jinhua", 2, &[]).1, Response::Refused(Refusal::InvitationUsed));
    assert!(matches!(world.admit("dalian", 3, &[]).1, Response::Refused(Refusal::Taken { .. })));
}

#[test]
fn an_expelled_member_changes_nothing_and_frees_its_name() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (dalian, _) = world.admit("dalian", 2, &["C91210231MA00CP027A"]);
    let expel = status_proposal(2, 0, Standing::Expelled);
    let expelled = world.decide(&[&founder], &expel);
    assert!(matches!(expelled, Response::MemberChanged { revision: 2, .. }), "{expelled:?}");
    assert_eq!(world.reader().member(MemberId(2)).unwrap().standing_reason, "because");
    let command = Command::Register { items: vec![Registration { text: DALIAN.to_owned() }], release: 1 };
    assert_eq!(world.command(&dalian, &command), Response::Refused(Refusal::SignerNotActive { member: MemberId(2) }));
    assert_eq!(world.admit("dalian", 4, &[]).1, Response::Admitted { member: MemberId(3), raft_id: 3 });
    assert_eq!(world.reader().roster().len(), 2);
    world.decide(&[&founder], &status_proposal(3, 0, Standing::Suspended));
    let own = world.decide(&[&founder], &status_proposal(1, 0, Standing::Suspended));
    assert_eq!(own, Response::Refused(Refusal::LastMember));
}

#[test]
fn a_rejoined_region_takes_over_its_expelled_members_identifiers() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (lost, _) = world.admit("dalian", 2, &["C91210231MA00CP027A"]);
    world.register(&lost, DALIAN);
    let (readmitted, _) = world.admit("dalian-new", 3, &["C91210231MA00CP027A"]);
    let early = world.register(&readmitted, DALIAN);
    assert!(matches!(early, ItemOutcome::Refused(Refusal::OwnedByOther { .. })), "{early:?}");
    world.decide(&[&founder], &status_proposal(2, 0, Standing::Expelled));
    let early = world.register(&readmitted, DALIAN);
    assert!(
        matches!(early, ItemOutcome::Refused(Refusal::OwnedByOther { .. })),
        "the wording of older replicas: {early:?}"
    );
    for version in 2..=3 {
        assert_eq!(world.command(&founder, &Command::RaiseRingVersion { version }), Response::RingVersion { version });
    }
    let again = world.register(&readmitted, DALIAN);
    assert!(matches!(again, ItemOutcome::Registered { revision: 2, .. }), "{again:?}");
    let reader = world.reader();
    let present = reader.identifier(&Cpi::parse(DALIAN).unwrap().stable_key()).unwrap();
    assert_eq!((present.owner, reader.history(&present.key).len()), (MemberId(3), 2));
    assert_eq!(reader.statistics(StatisticsDimension::All)[0].totals.identifiers, 1);
}

/// A change of the member's signing key, with a proof by `prover`.
fn rotation(world: &World, member: u64, revision: u64, new: &SigningKey, prover: &SigningKey) -> Command {
    let claim = NewKey::claim(&world.federation, MemberId(member), revision);
    let key = NewKey { key: new.verifying_key().to_bytes(), proof: prover.sign(&claim).to_bytes().to_vec() };
    Command::UpdateMember(MemberUpdate {
        expected_revision: revision,
        addresses: None,
        transport_key: None,
        signing_key: Some(key),
    })
}

/// Each replaced key stays in the member's record for a day, and a record that is too long to be read would stop every replica.
#[test]
fn a_member_has_a_bounded_number_of_keys() {
    let mut world = World::new();
    let founder = world.founder.clone();
    for version in 2..=command::KEYS_BOUND_FROM {
        assert_eq!(world.command(&founder, &Command::RaiseRingVersion { version }).refusal(), None);
    }
    let key = |seed: u8| SigningKey::from_bytes(&[seed; 32]);
    let rotate = |world: &mut World, by: &SigningKey, seed: u8| {
        let revision = world.reader().member(MemberId(1)).unwrap().revision;
        let update = rotation(world, 1, revision, &key(seed), &key(seed));
        world.command(by, &update).refusal().is_none()
    };
    assert!((100..115).all(|seed| rotate(&mut world, &founder, seed)));
    assert!(!rotate(&mut world, &founder, 115), "the limit is 16 valid keys");
    world.time += member::KEY_OVERLAP_MS;
    assert!(rotate(&mut world, &key(114), 115), "the older keys have expired");
}

/// A member's identity is independent of its keys.
#[test]
fn a_rotated_key_takes_over_and_the_old_one_expires_after_the_overlap() {
    let mut world = World::new();
    let (old, _) = world.admit("dalian", 2, &["C91210231MA00CP027A"]);
    let new = SigningKey::from_bytes(&[77; 32]);
    let revision = world.reader().member(MemberId(2)).unwrap().revision;
    let stolen = rotation(&world, 2, revision, &new, &old);
    let refusal = world.command(&old, &stolen).refusal().cloned();
    assert!(matches!(refusal, Some(Refusal::Invalid { .. })), "without a proof of the new key: {refusal:?}");
    let other = world.founder.clone();
    let taken = rotation(&world, 2, revision, &other, &other);
    assert!(world.command(&old, &taken).refusal().is_some(), "another member's key");
    let rotate = rotation(&world, 2, revision, &new, &new);
    assert_eq!(world.command(&old, &rotate).refusal(), None);
    let record = world.reader().member(MemberId(2)).unwrap();
    assert_eq!((record.member, record.revision), (MemberId(2), revision + 1), "the member id is unchanged");
    assert_eq!(record.signing_keys[0].key, new.verifying_key().to_bytes());
    // Both sign within the overlap, and both own what the member owns.
    assert!(matches!(world.register(&old, DALIAN), ItemOutcome::Registered { .. }));
    let key = Cpi::parse(DALIAN).unwrap().stable_key();
    world.time += member::KEY_OVERLAP_MS;
    let retire = Command::Retire { key, expected_revision: 1, successor: None };
    assert!(world.command(&old, &retire).refusal().is_some(), "the old key has expired");
    assert_eq!(world.command(&new, &retire).refusal(), None, "the new one owns what the old one registered");
    // No other member can adopt the old key, so its signatures stay attributed to this member.
    let thief = rotation(&world, 1, 1, &old, &old);
    assert!(world.command(&other, &thief).refusal().is_some());
}
