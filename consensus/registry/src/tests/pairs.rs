//! Tests of the registry as the witness of a pair.

use super::*;
use crate::command::NewKey;
use crate::pair::{NodeId, Record, Request};
use crate::witness::{PAIRS_FROM, PairChange};

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);
const CLAIM: PairChange =
    PairChange::Record(Request::Claim { lineage: FIRST, generation: 1, revision: 2, node: SECOND });

fn witness() -> World {
    let mut world = World::new();
    for version in 2..=PAIRS_FROM {
        assert!(change(&mut world, &CLAIM).refusal().is_some(), "accepted before ring version {version}");
        world.command(&world.founder.clone(), &Command::RaiseRingVersion { version });
    }
    world
}

fn change(world: &mut World, change: &PairChange) -> Response {
    world.submit(change.seal(world.federation, &world.founder))
}

fn set(revision: u64) -> PairChange {
    PairChange::Record(Request::Set(Record { revision, ..Record::first(FIRST, 1, FIRST) }))
}

fn install(world: &World, generation: u64, node: NodeId) -> PairChange {
    let key = SigningKey::from_bytes(&[50 + generation as u8; 32]);
    let proof = key.sign(&NewKey::claim(&world.federation, MemberId(1), generation)).to_vec();
    PairChange::Install {
        record: Record::first(FIRST, generation, node),
        transport_key: NewKey { key: key.verifying_key().to_bytes(), proof },
        staged_key: None,
        addresses: vec![format!("/ip4/127.0.0.1/tcp/{generation}")],
    }
}

#[test]
fn of_a_claim_and_a_later_revision_the_first_wins() {
    for (changes, active) in [([set(2), CLAIM, set(3)], SECOND), ([set(3), set(2), CLAIM], FIRST)] {
        let mut world = witness();
        for one in &changes {
            assert_eq!(change(&mut world, one).refusal(), None);
        }
        assert_eq!(world.reader().pair(MemberId(1)).unwrap().active, active);
    }
}

#[test]
fn a_new_generation_gets_one_raft_id_and_the_only_transport_key() {
    let mut world = witness();
    let (second, third) = (install(&world, 2, SECOND), install(&world, 3, FIRST));
    let installed = change(&mut world, &second);
    assert_eq!(installed, Response::MemberChanged { member: MemberId(1), revision: 2, raft_id: 2 });
    assert_eq!(change(&mut world, &second), installed);
    let member = world.reader().member(MemberId(1)).unwrap();
    let key = SigningKey::from_bytes(&[52; 32]).verifying_key().to_bytes();
    assert_eq!(member.transport_keys, [KeySpan { key, until: None }]);
    assert_eq!(member.addresses, ["/ip4/127.0.0.1/tcp/2"]);

    let rival = install(&world, 2, NodeId(3));
    assert!(change(&mut world, &rival).refusal().is_some());
    assert_eq!(change(&mut world, &third), Response::MemberChanged { member: MemberId(1), revision: 3, raft_id: 3 });
    assert_eq!(change(&mut world, &second), Response::Refused(Refusal::RevisionMismatch { expected: 2, found: 3 }));
}

#[test]
fn other_trailing_bytes_stay_a_refusal() {
    let world = World::new();
    let mut body = Envelope::from_bytes(&CLAIM.seal(world.federation, &world.founder)).unwrap().body;
    body.push(0);
    let envelope = Envelope::seal(StatementKind::RegistryCommand, world.federation, &world.founder, 0, body);
    assert!(Statement::open(envelope.to_bytes(), &world.federation).unwrap_err().is_a_refusal());
}
