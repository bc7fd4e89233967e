//! Tests of proposals and vote counting.

use super::*;

#[test]
fn members_vote_on_each_others_enterprise_codes() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (dalian, _) = world.admit("dalian", 2, &[]);
    let codes = |member: u64| Proposal::Enterprises {
        member: MemberId(member),
        expected_revision: 1,
        enterprises: vec!["C91210231MA00CP027A".to_owned()],
    };
    let early = world.decide(&[&founder], &codes(2));
    let expected = "signed votes (the signed body is not a vote on a motion)".to_owned();
    assert_eq!(early, Response::Refused(Refusal::Invalid { field: "votes".to_owned(), expected }), "as before");
    for version in 2..=3 {
        assert_eq!(world.command(&founder, &Command::RaiseRingVersion { version }), Response::RingVersion { version });
    }
    let own = world.decide(&[&dalian], &codes(2));
    assert!(matches!(own, Response::Refused(Refusal::NeedsApprovals { have: 0, need: 1 })), "{own:?}");
    assert!(matches!(world.register(&dalian, DALIAN), ItemOutcome::Refused(Refusal::ForeignEnterprise { .. })));
    assert_eq!(world.decide(&[&founder], &codes(2)).refusal(), None);
    assert!(matches!(world.register(&dalian, DALIAN), ItemOutcome::Registered { .. }));
    assert!(world.decide(&[&founder], &codes(2)).refusal().is_some(), "votes cannot be replayed");
    // The only active member decides for itself.
    assert_eq!(world.decide(&[&founder], &status_proposal(2, 0, Standing::Suspended)).refusal(), None);
    assert_eq!(world.decide(&[&founder], &codes(1)).refusal(), None);
}

fn needs(have: u32, need: u32) -> Response {
    Response::Refused(Refusal::NeedsApprovals { have, need })
}

#[test]
fn a_policy_of_two_takes_two_members_to_expel_to_suspend_and_to_change_it() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (dalian, _) = world.admit("dalian", 2, &[]);
    let (jinhua, _) = world.admit("jinhua", 3, &[]);
    let two = Proposal::Policy {
        expected_revision: 0,
        policy: FederationPolicy { admission_approvals: 2, voters: 3, learners: 4 },
    };
    assert_eq!(world.decide(&[&founder], &two), Response::PolicySet { revision: 1 });
    // One member alone can neither revert the policy nor remove other voters.
    let one = Proposal::Policy { expected_revision: 1, policy: FederationPolicy::default() };
    assert_eq!(world.decide(&[&founder], &one), needs(1, 2));
    let suspend = status_proposal(3, 0, Standing::Suspended);
    assert_eq!(world.decide(&[&founder], &suspend), needs(1, 2));
    assert_eq!(world.decide(&[&founder, &founder], &suspend), needs(1, 2), "duplicate votes count once");
    assert_eq!(world.decide(&[&founder, &SigningKey::from_bytes(&[77; 32])], &suspend), needs(1, 2));
    // Submitting is not voting, and the affected member has no vote.
    let expel = status_proposal(2, 0, Standing::Expelled);
    assert_eq!(world.decide(&[&jinhua], &expel), needs(1, 2));
    let resume = status_proposal(2, 1, Standing::Active);
    assert!(matches!(
        world.decide(&[&founder, &jinhua], &status_proposal(2, 0, Standing::Suspended)),
        Response::MemberChanged { .. }
    ));
    assert_eq!(world.decide(&[&founder, &dalian], &resume), needs(1, 2));
    // With one member suspended, the other two must still agree. Votes on the previous status are stale.
    assert!(matches!(world.decide(&[&founder, &jinhua], &expel), Response::Refused(Refusal::RevisionMismatch { .. })));
    assert!(matches!(world.decide(&[&founder, &jinhua], &resume), Response::MemberChanged { .. }));
    let again = status_proposal(2, 2, Standing::Expelled);
    assert!(matches!(world.decide(&[&founder, &jinhua], &again), Response::MemberChanged { .. }));
    assert_eq!(world.decide(&[&founder, &jinhua], &one), Response::PolicySet { revision: 2 });
}

#[test]
fn a_member_may_leave_on_its_own_vote_and_bad_votes_are_refused() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (dalian, _) = world.admit("dalian", 2, &[]);
    world.admit("jinhua", 3, &[]);
    let three = Proposal::Policy {
        expected_revision: 0,
        policy: FederationPolicy { admission_approvals: 3, voters: 3, learners: 4 },
    };
    world.decide(&[&founder], &three);
    let of = |world: &World, key: &SigningKey, proposal: &Proposal| world.vote(key, proposal);
    let (leave, other) = (status_proposal(2, 0, Standing::Expelled), status_proposal(3, 0, Standing::Expelled));
    let mut forged = of(&world, &dalian, &leave);
    let last = forged.len() - 1;
    forged[last] ^= 1;
    let mixed = vec![of(&world, &dalian, &leave), of(&world, &founder, &other)];
    let late = Vote { motion: leave.clone(), reason: String::new(), until: Timestamp(1) };
    let late = Envelope::seal(StatementKind::Vote, world.federation, &dalian, 0, late.to_bytes()).to_bytes();
    let long = Vote { motion: leave.clone(), reason: "x".repeat(401), until: Timestamp(u64::MAX) };
    let long = Envelope::seal(StatementKind::Vote, world.federation, &dalian, 0, long.to_bytes()).to_bytes();
    for votes in [vec![], vec![forged], mixed, vec![long], vec![of(&world, &dalian, &leave); 65]] {
        let refused = world.command(&founder, &Command::Decide { votes });
        assert!(
            matches!(&refused, Response::Refused(Refusal::Invalid { field, .. }) if field == "votes"),
            "{refused:?}"
        );
    }
    assert_eq!(world.command(&founder, &Command::Decide { votes: vec![late] }), needs(0, 2));
    // The required count is capped at the number of other members.
    assert_eq!(world.decide(&[&founder], &other), needs(1, 2));
    assert!(matches!(world.decide(&[&dalian], &leave), Response::MemberChanged { .. }));
}
