//! Tests of ring version 6: holders of enterprise codes, majorities, revocation, locations and key rotation.

use super::*;
use crate::command::{GOVERNANCE_FROM, NewKey};

const CODE: &str = "C91210231MA00CP027A";
const OTHER: &str = "C91330702MA00CP035X";

/// Beijing (m1), Dalian (m2, which holds `CODE`) and Jinhua (m3), at `ring_version`.
fn three(ring_version: u32) -> (World, [SigningKey; 3]) {
    let mut world = World::new();
    let founder = world.founder.clone();
    for version in 2..=ring_version {
        assert_eq!(world.command(&founder, &Command::RaiseRingVersion { version }), Response::RingVersion { version });
    }
    let keys = [founder, world.admit("dalian", 2, &[CODE]).0, world.admit("jinhua", 3, &[]).0];
    (world, keys)
}

fn needs(have: u32, need: u32) -> Response {
    Response::Refused(Refusal::NeedsApprovals { have, need })
}

fn codes(world: &World, member: u64, codes: &[&str]) -> Proposal {
    let record = world.reader().member(MemberId(member)).unwrap();
    let enterprises = codes.iter().map(|code| (*code).to_owned()).collect();
    Proposal::Enterprises { member: record.member, expected_revision: record.revision, enterprises }
}

fn majority() -> Proposal {
    let policy = FederationPolicy { admission_approvals: FederationPolicy::MAJORITY, ..FederationPolicy::default() };
    Proposal::Policy { expected_revision: 0, policy }
}

fn location(member: u64) -> Proposal {
    Proposal::Location { member: MemberId(member), expected_revision: 1, city: "UDEFRA".into(), country: "DE".into() }
}

#[test]
fn an_admission_with_a_code_in_use_needs_a_holder() {
    let (mut world, [_, dalian, jinhua]) = three(GOVERNANCE_FROM);
    assert_eq!(world.admit("fourth", 4, &[OTHER, CODE]).1, needs(1, 2));
    assert_eq!(world.admit_with("fourth", 4, &[CODE], &[&jinhua]).1, needs(2, 3), "more votes do not replace it");
    let (fourth, admitted) = world.admit_with("fourth", 4, &[CODE], &[&dalian]);
    assert_eq!(admitted.refusal(), None);
    assert_eq!(world.admit_with("fifth", 5, &[CODE], &[&fourth]).1.refusal(), None, "any holder may agree");
    assert_eq!(world.admit("sixth", 6, &["C91110108MA00CP019A"]).1.refusal(), None, "the inviter's own code");
}

#[test]
fn a_vote_that_grants_a_code_in_use_needs_a_holder() {
    let (mut world, [founder, dalian, jinhua]) = three(GOVERNANCE_FROM);
    let grant = codes(&world, 3, &[CODE]);
    assert_eq!(world.decide(&[&founder, &jinhua], &grant), needs(1, 2));
    assert_eq!(world.decide(&[&dalian], &grant).refusal(), None);
    let keep = codes(&world, 2, &[CODE, OTHER]);
    assert_eq!(world.decide(&[&founder], &keep).refusal(), None, "a member keeps its own code without consent");
}

#[test]
fn a_suspension_does_not_free_a_code_but_an_expulsion_does() {
    let (mut world, [founder, ..]) = three(GOVERNANCE_FROM);
    assert_eq!(world.decide(&[&founder], &status_proposal(2, 0, Standing::Suspended)).refusal(), None);
    assert_eq!(world.admit("fourth", 4, &[CODE]).1, needs(1, 2));
    assert_eq!(world.decide(&[&founder], &status_proposal(2, 1, Standing::Expelled)).refusal(), None);
    assert_eq!(world.admit("fourth", 4, &[CODE]).1.refusal(), None);
}

#[test]
fn a_code_that_is_removed_without_its_holders_vote_stays_reserved() {
    let (mut world, [founder, dalian, _]) = three(GOVERNANCE_FROM);
    assert_eq!(world.decide(&[&founder], &codes(&world, 2, &[OTHER])).refusal(), None);
    assert_eq!(world.admit("fourth", 4, &[CODE]).1, needs(1, 2));
    assert_eq!(world.decide(&[&founder], &codes(&world, 3, &[CODE])), needs(1, 2));
    assert_eq!(world.decide(&[&founder], &codes(&world, 2, &[CODE])).refusal(), None, "it can be given back");
    assert_eq!(world.decide(&[&dalian, &founder], &codes(&world, 2, &[OTHER])).refusal(), None);
    assert_eq!(world.admit("fourth", 4, &[CODE]).1.refusal(), None, "its holder gave it up");
}

#[test]
fn a_majority_follows_the_number_of_active_members() {
    let (mut world, [founder, dalian, jinhua]) = three(GOVERNANCE_FROM);
    assert_eq!(world.decide(&[&founder], &majority()), Response::PolicySet { revision: 1 });
    assert_eq!(world.admit("fourth", 4, &[]).1, needs(1, 2));
    assert_eq!(world.decide(&[&jinhua], &status_proposal(1, 0, Standing::Suspended)), needs(1, 2));
    assert_eq!(world.admit_with("fourth", 4, &[], &[&dalian]).1.refusal(), None);
    assert_eq!(world.admit_with("fifth", 5, &[], &[&dalian]).1, needs(2, 3));
    let suspend = status_proposal(4, 0, Standing::Suspended);
    assert_eq!(world.decide(&[&founder, &dalian], &suspend), needs(2, 3));
    assert_eq!(world.decide(&[&founder, &dalian, &jinhua], &suspend).refusal(), None);
    assert_eq!(world.admit_with("fifth", 5, &[], &[&dalian]).1.refusal(), None, "two of three active members");
}

/// Replicas of release 0.1.0 apply the same entries, and every response is hashed.
#[test]
fn ring_version_5_keeps_its_rules_and_refusals() {
    let (mut world, [founder, ..]) = three(5);
    let invalid = |field: &str, expected: &str| {
        Response::Refused(Refusal::Invalid { field: field.to_owned(), expected: expected.to_owned() })
    };
    assert_eq!(world.decide(&[&founder], &majority()), invalid("admission_approvals", "1 to 64"));
    let unknown = invalid("votes", "signed votes (the signed body is not a vote on a motion)");
    assert_eq!(world.decide(&[&founder], &location(2)), unknown);
    let grant = codes(&world, 3, &[CODE]);
    let tally = world.reader().tally(&grant, [founder.verifying_key().to_bytes()].iter()).unwrap();
    assert!(!tally.is_enough(), "a node of this release would not submit it");
    assert_eq!(world.decide(&[&founder], &grant).refusal(), None);
    assert_eq!(world.admit("fourth", 4, &[CODE]).1.refusal(), None);
    assert_eq!(world.decide(&[&founder], &codes(&world, 2, &[OTHER])).refusal(), None);
    assert_eq!(world.decide(&[&founder], &codes(&world, 2, &[CODE])).refusal(), None);
    assert!(world.command(&founder, &Command::RevokeInvitation { nonce: [9; 16] }).refusal().is_some());
    assert!(world.kv.0.keys().all(|key| ![keys::RESERVED_CODES, keys::REVOKED].contains(&key[0])));
}

#[test]
fn only_its_inviter_revokes_an_invitation() {
    let (mut world, [founder, dalian, _]) = three(GOVERNANCE_FROM);
    let revoke = |seed| Command::RevokeInvitation { nonce: [seed; 16] };
    assert_eq!(world.command(&founder, &revoke(4)), Response::InvitationRevoked);
    assert!(world.admit("fourth", 4, &[]).1.refusal().is_some_and(|refusal| refusal.to_string().contains("revoked")));
    world.command(&dalian, &revoke(5));
    assert_eq!(world.admit("fifth", 5, &[]).1.refusal(), None);
    assert_eq!(world.command(&founder, &revoke(5)), Response::Refused(Refusal::InvitationUsed));
}

#[test]
fn a_location_is_corrected_by_the_other_members() {
    let (mut world, [founder, dalian, _]) = three(GOVERNANCE_FROM);
    assert_eq!(world.decide(&[&dalian], &location(2)), needs(0, 1));
    assert_eq!(world.decide(&[&founder], &location(2)).refusal(), None);
    let place = world.reader().member(MemberId(2)).unwrap().place;
    assert_eq!((place.region.as_str(), place.city.as_str(), place.country.as_str()), ("dalian", "UDEFRA", "DE"));
}

#[test]
fn old_keys_work_until_they_are_retired_and_never_again() {
    let (mut world, [_, old, _]) = three(GOVERNANCE_FROM);
    let (transport, new) = (SigningKey::from_bytes(&[50; 32]), SigningKey::from_bytes(&[51; 32]));
    let federation = world.federation;
    let add = |expected_revision, signing: &SigningKey, prover: &SigningKey| {
        let claim = NewKey::claim(&federation, MemberId(2), expected_revision);
        let proven = |key: &SigningKey, by: &SigningKey| NewKey {
            key: key.verifying_key().to_bytes(),
            proof: by.sign(&claim).to_bytes().to_vec(),
        };
        let (transport_key, signing_key) = (proven(&transport, &transport), proven(signing, prover));
        Command::AddKeys { expected_revision, transport_key, signing_key }
    };
    let retire = Command::RetireKeys { transport_key: transport.verifying_key().to_bytes() };
    assert!(world.command(&old, &retire).refusal().is_some(), "it would leave no transport key");
    assert!(world.command(&old, &add(1, &new, &old)).refusal().is_some(), "no proof of possession");
    assert_eq!(world.command(&old, &add(1, &new, &new)).refusal(), None);
    world.set_clock(Timestamp(1_000 * member::KEY_OVERLAP_MS));
    assert!(matches!(world.register(&old, DALIAN), ItemOutcome::Registered { .. }));
    let retired = world.command(&new, &retire);
    assert!(matches!(retired, Response::MemberChanged { revision: 3, .. }), "{retired:?}");
    assert_eq!(world.command(&new, &retire), retired, "a retry changes nothing");
    assert_eq!(world.command(&old, &retire), Response::Refused(Refusal::UnknownSigner));
    assert_eq!(world.decide(&[&old], &status_proposal(3, 0, Standing::Suspended)), needs(0, 1));
    assert!(matches!(world.register(&new, DALIAN), ItemOutcome::Unchanged { .. }));
    let record = world.reader().member(MemberId(2)).unwrap();
    assert_eq!(record.transport_keys, [KeySpan { key: transport.verifying_key().to_bytes(), until: None }]);
    assert!(matches!(world.command(&new, &add(3, &old, &old)), Response::Refused(Refusal::Taken { .. })));
}
