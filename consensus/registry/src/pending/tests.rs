//! Tests of the pending table: claim validation, the life cycle of a claim, and anti-entropy between two tables.

use super::*;
use crate::tests::{BEIJING, DALIAN, World};
use crate::{Command, ItemOutcome, Proposal, Registration, Response, Standing, Statement};
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, StableKey};
use ed25519_dalek::SigningKey;
use proptest::prelude::*;
use std::collections::BTreeSet;

const DALIANS: &str = "C91210231MA00CP027A";
const FIRST: u64 = 1_800_000_000_000;

fn at(ms: u64) -> Now {
    Now { mono: Monotonic(ms), wall: Timestamp(FIRST + ms) }
}

fn register(texts: &[&str]) -> Command {
    let items = texts.iter().map(|text| Registration { text: (*text).to_owned() }).collect();
    Command::Register { items, release: 1 }
}

/// The `number`th of Dalian's chips.
fn chip(number: u64) -> String {
    let stem = DALIAN.rsplit_once("/U").expect("a serial number").0;
    Cpi::seal(&format!("{stem}/S{number:012}")).expect("valid").as_str().to_owned()
}

fn key_of(text: &str) -> StableKey {
    Cpi::parse(text).expect("valid").stable_key()
}

/// A federation of Beijing (member 1) and Dalian (member 2), and the tables of two members.
struct Fixture {
    world: World,
    dalian: SigningKey,
    here: PendingTable,
    there: PendingTable,
}

impl Fixture {
    fn new() -> Self {
        let mut world = World::new();
        let (dalian, admitted) = world.admit("dalian", 2, &[DALIANS]);
        assert!(matches!(admitted, Response::Admitted { .. }));
        let table = |seed| PendingTable::new(MemberId(1), PendingLimits::default(), seed);
        Self { world, dalian, here: table(1), there: table(2) }
    }

    fn statement(&self, key: &SigningKey, sequence: u64, command: &Command) -> Statement {
        Statement::open(self.world.signed(key, sequence, command), &self.world.federation).expect("signed")
    }

    fn by_dalian(&self, sequence: u64, command: &Command) -> Statement {
        self.statement(&self.dalian, sequence, command)
    }

    fn offer(&mut self, statement: Statement) -> Result<Taken, ClaimRefused> {
        self.here.offer(at(0), statement, 0, &self.world.reader())
    }

    fn actions(&mut self) -> Vec<PendingAction> {
        std::iter::from_fn(|| self.here.poll_action()).collect()
    }
}

#[test]
fn a_registration_is_pending_until_it_is_committed() {
    let mut fixture = Fixture::new();
    let statement = fixture.by_dalian(1, &register(&[DALIAN]));
    let id = StatementId::of(&statement.digest);
    assert_eq!(fixture.offer(statement.clone()), Ok(Taken::New));
    assert_eq!(fixture.offer(statement.clone()), Ok(Taken::Known));
    let kept = Kept { since: Timestamp(FIRST), envelope: statement.envelope.clone() };
    assert_eq!(fixture.actions(), [PendingAction::Keep { id, kept }], "it survives a restart of this node");
    let views = fixture.here.of_key(&key_of(DALIAN));
    assert_eq!((views.len(), views[0].issuer, views[0].change), (1, MemberId(2), Change::Register));
    assert!(fixture.world.reader().identifier(&key_of(DALIAN)).is_none(), "pending is not registered");

    fixture.world.submit(statement.envelope.clone());
    fixture.here.settle(&fixture.world.reader());
    assert!(fixture.here.is_empty() && fixture.here.of_key(&key_of(DALIAN)).is_empty());
    assert_eq!(fixture.here.bytes(), 0);
    assert_eq!(fixture.actions(), [PendingAction::Drop { id }]);
    assert_eq!(fixture.offer(statement), Ok(Taken::Known), "a committed statement does not become pending again");
}

#[test]
fn stateless_refusals_are_distinguished_from_state_dependent_ones() {
    let mut fixture = Fixture::new();
    let non_member = SigningKey::from_bytes(&[77; 32]);
    let reject = [
        fixture.by_dalian(1, &Command::RaiseRingVersion { version: 1 }),
        fixture.by_dalian(1, &register(&[])),
        fixture.by_dalian(1, &register(&["nonsense"])),
        fixture.by_dalian(1, &register(&[&DALIAN.to_lowercase()])),
        fixture.by_dalian(
            1,
            &Command::Revise { key: key_of(BEIJING), expected_revision: 1, text: DALIAN.to_owned(), release: 1 },
        ),
    ];
    for statement in reject {
        let refused = fixture.offer(statement.clone()).expect_err("refused");
        assert!(refused.is_wrong_by_itself(), "{refused}");
    }
    let ignore = [
        (fixture.statement(&non_member, 1, &register(&[DALIAN])), "unknown_signer"),
        (fixture.by_dalian(1, &register(&[BEIJING])), "foreign_enterprise"),
    ];
    for (statement, name) in ignore {
        let refused = fixture.offer(statement).expect_err("refused");
        assert!(!refused.is_wrong_by_itself(), "{refused}");
        assert_eq!(refused.name(), name);
    }
    assert!(fixture.here.is_empty());
    assert!(fixture.actions().is_empty());
}

#[test]
fn invalid_envelopes_map_to_named_refusals() {
    let fixture = Fixture::new();
    let envelope = fixture.world.signed(&fixture.dalian, 1, &register(&[DALIAN]));
    let name = |bytes: Vec<u8>, federation: &Federation| {
        ClaimRefused::from(&Statement::open(bytes, federation).expect_err("does not open")).name()
    };
    let federation = fixture.world.federation;
    let mut forged = envelope.clone();
    let last = forged.len() - 1;
    forged[last] ^= 1;
    assert_eq!(name(forged, &federation), "signature");
    assert_eq!(name(envelope[..40].to_vec(), &federation), "malformed");
    assert_eq!(name(envelope.clone(), &Federation { id: [9; 32], epoch: 0 }), "federation");
    let mut later = envelope;
    later[0] = 9;
    assert_eq!(name(later, &federation), "format");
    let offer = Envelope::seal(StatementKind::Offer, federation, &fixture.dalian, 1, Vec::new()).to_bytes();
    assert_eq!(name(offer, &federation), "kind");
}

#[test]
fn foreign_identifier_and_stale_revision_are_refused() {
    let mut fixture = Fixture::new();
    let dalian = fixture.dalian.clone();
    assert!(matches!(
        fixture.world.command(&dalian, &register(&[DALIAN])),
        Response::Registered(items) if matches!(items[0], ItemOutcome::Registered { .. })
    ));
    let (key, founder) = (key_of(DALIAN), fixture.world.founder.clone());
    let retire = |expected_revision| Command::Retire { key, expected_revision, successor: None };
    let foreign = fixture.statement(&founder, 900, &retire(1));
    assert!(matches!(fixture.offer(foreign), Err(ClaimRefused::ForeignIdentifier { owner: MemberId(2), .. })));
    let stale = fixture.by_dalian(901, &retire(0));
    assert!(matches!(fixture.offer(stale), Err(ClaimRefused::Stale { found: 1, .. })));
    let right = fixture.by_dalian(902, &retire(1));
    assert_eq!(fixture.offer(right), Ok(Taken::New));
    assert_eq!(fixture.here.of_key(&key)[0].change, Change::Retire);
    // Another statement retires the identifier first.
    fixture.world.command(&dalian, &retire(1));
    fixture.here.settle(&fixture.world.reader());
    assert!(fixture.here.is_empty());
}

#[test]
fn a_replayed_statement_and_a_reused_sequence_are_refused() {
    let mut fixture = Fixture::new();
    let first = fixture.by_dalian(7, &register(&[DALIAN]));
    let other = fixture.by_dalian(7, &register(&[&chip(1)]));
    fixture.world.submit(first.envelope.clone());
    assert_eq!(fixture.offer(first), Err(ClaimRefused::Settled));
    assert_eq!(fixture.offer(other), Err(ClaimRefused::Equivocation { sequence: 7 }));
    let one = fixture.by_dalian(8, &register(&[&chip(2)]));
    let two = fixture.by_dalian(8, &register(&[&chip(3)]));
    assert_eq!(fixture.offer(one), Ok(Taken::New));
    assert_eq!(fixture.offer(two), Err(ClaimRefused::Equivocation { sequence: 8 }), "before any of them is committed");
}

#[test]
fn two_members_may_claim_one_key_and_both_are_flagged() {
    let mut fixture = Fixture::new();
    let (rival, admitted) = fixture.world.admit("jinhua", 3, &[DALIANS]);
    assert!(matches!(admitted, Response::Admitted { .. }));
    let (mine, theirs) =
        (fixture.by_dalian(1, &register(&[DALIAN])), fixture.statement(&rival, 1, &register(&[DALIAN])));
    assert_eq!(fixture.offer(mine), Ok(Taken::New));
    assert_eq!(fixture.offer(theirs.clone()), Ok(Taken::New));
    let issuers: Vec<MemberId> = fixture.here.of_key(&key_of(DALIAN)).iter().map(|view| view.issuer).collect();
    assert_eq!(issuers, [MemberId(2), MemberId(3)]);
    fixture.world.submit(theirs.envelope);
    fixture.here.settle(&fixture.world.reader());
    assert!(fixture.here.is_empty(), "the first commit wins and the other claim is dropped");
}

#[test]
fn each_author_has_a_quota() {
    let mut fixture = Fixture::new();
    let limits = PendingLimits { author_statements_max: 3, statements_max: 4, ..PendingLimits::default() };
    fixture.here = PendingTable::new(MemberId(9), limits, 1);
    for number in 1..=3 {
        let statement = fixture.by_dalian(number, &register(&[&chip(number)]));
        assert_eq!(fixture.offer(statement), Ok(Taken::New));
    }
    let fourth = fixture.by_dalian(4, &register(&[&chip(4)]));
    assert_eq!(fixture.offer(fourth), Err(ClaimRefused::Full { of_author: true }));
    let founder = fixture.world.founder.clone();
    let other = fixture.statement(&founder, 800, &register(&[BEIJING]));
    assert_eq!(fixture.offer(other), Ok(Taken::New), "quotas are per author");
    let limits = PendingLimits { author_bytes_max: 10, ..PendingLimits::default() };
    fixture.here = PendingTable::new(MemberId(9), limits, 1);
    let large = fixture.by_dalian(5, &register(&[DALIAN]));
    assert_eq!(fixture.offer(large), Err(ClaimRefused::Full { of_author: true }));
}

#[test]
fn a_statement_expires_seven_days_after_it_first_became_pending() {
    const DAY: u64 = 24 * 3_600 * 1_000;
    let mut fixture = Fixture::new();
    let statement = fixture.by_dalian(1, &register(&[DALIAN]));
    let reader = fixture.world.reader();
    assert_eq!(fixture.here.offer(at(0), statement.clone(), 6 * DAY, &reader), Ok(Taken::New));
    let items = fixture.here.items(at(DAY / 2), &fixture.here.ids().collect::<Vec<_>>());
    assert_eq!(items[0].age_ms, 6 * DAY + DAY / 2, "a forwarded claim carries its age");
    assert_eq!(fixture.here.poll_timeout(at(0)), Some(Monotonic(DAY)));
    fixture.here.handle_timeout(at(DAY - 1), &reader, |_| false);
    assert_eq!(fixture.here.len(), 1);
    fixture.here.handle_timeout(at(DAY), &reader, |_| false);
    assert!(fixture.here.is_empty());
    assert_eq!(fixture.there.offer(at(0), statement, 7 * DAY, &reader), Err(ClaimRefused::Expired));
}

#[test]
fn the_leader_proposes_after_a_while_in_order_one_at_a_time() {
    let mut fixture = Fixture::new();
    let statements: Vec<Statement> = (1..=2).map(|n| fixture.by_dalian(n, &register(&[&chip(n)]))).collect();
    for statement in statements.iter().rev().cloned() {
        assert_eq!(fixture.offer(statement), Ok(Taken::New));
    }
    fixture.actions();
    let reader = fixture.world.reader();
    fixture.here.handle_timeout(at(60_000), &reader, |_| false);
    assert!(fixture.actions().is_empty(), "only the leader proposes");
    fixture.here.lead(at(60_000), true);
    fixture.here.handle_timeout(at(61_999), &reader, |_| false);
    assert!(fixture.actions().is_empty(), "the owner gets the first attempt");
    let propose = |at: usize| PendingAction::Propose {
        id: StatementId::of(&statements[at].digest),
        envelope: statements[at].envelope.clone(),
    };
    fixture.here.handle_timeout(at(63_000), &reader, |digest| *digest == statements[0].digest);
    assert_eq!(fixture.actions(), [propose(1)], "the owner has the first statement in flight");
    fixture.here.handle_timeout(at(70_000), &reader, |_| false);
    assert!(fixture.actions().is_empty(), "one at a time");
    fixture.here.returned(at(70_000), &StatementId::of(&statements[1].digest));
    fixture.here.handle_timeout(at(70_001), &reader, |_| false);
    assert_eq!(fixture.actions(), [propose(0)], "a failed statement backs off");
    fixture.world.submit(statements[0].envelope.clone());
    fixture.here.settle(&fixture.world.reader());
    assert_eq!(fixture.here.len(), 1);
}

#[test]
fn a_revision_waits_for_the_registration_before_it() {
    let mut fixture = Fixture::new();
    let other = Cpi::seal(&DALIAN.rsplit_once('~').expect("a check").0.replace("400G", "800G")).expect("valid");
    let text = other.as_str().to_owned();
    let (key, registered) = (key_of(&text), fixture.by_dalian(1, &register(&[DALIAN])));
    let revised = fixture.by_dalian(2, &Command::Revise { key, expected_revision: 1, text, release: 1 });
    assert_eq!(fixture.offer(revised.clone()), Ok(Taken::New), "the replaced revision may be pending elsewhere");
    fixture.actions();
    fixture.here.lead(at(0), true);
    fixture.here.handle_timeout(at(10_000), &fixture.world.reader(), |_| false);
    assert!(fixture.actions().is_empty(), "proposing it now would get a permanent refusal");
    fixture.world.submit(registered.envelope);
    fixture.here.handle_timeout(at(20_000), &fixture.world.reader(), |_| false);
    assert_eq!(fixture.actions().len(), 1);
}

#[test]
fn own_statements_are_left_to_the_driver() {
    let mut fixture = Fixture::new();
    let founder = fixture.world.founder.clone();
    let own = fixture.statement(&founder, 700, &register(&[BEIJING]));
    assert_eq!(fixture.offer(own), Ok(Taken::New));
    fixture.here.lead(at(0), true);
    fixture.here.handle_timeout(at(30 * 24 * 3_600 * 1_000), &fixture.world.reader(), |_| false);
    assert!(fixture.actions().is_empty(), "neither kept, proposed nor forgotten");
    assert_eq!(fixture.here.len(), 1);
    let items = fixture.here.items(at(1_000_000), &fixture.here.ids().collect::<Vec<_>>());
    assert_eq!(items[0].age_ms, 0, "own statements are sent with age 0");
}

#[test]
fn an_expelled_members_statements_are_dropped() {
    let mut fixture = Fixture::new();
    let statement = fixture.by_dalian(1, &register(&[DALIAN]));
    assert_eq!(fixture.offer(statement.clone()), Ok(Taken::New));
    let founder = fixture.world.founder.clone();
    let expel = Proposal::Standing { member: MemberId(2), changes: 0, standing: Standing::Expelled };
    assert!(fixture.world.decide(&[&founder], &expel).refusal().is_none());
    fixture.here.settle(&fixture.world.reader());
    assert!(fixture.here.is_empty());
    let again = fixture.by_dalian(2, &register(&[DALIAN]));
    assert_eq!(fixture.offer(again), Err(ClaimRefused::NotActive { member: MemberId(2) }));
}

#[test]
fn a_suspended_members_statements_wait_until_it_is_resumed() {
    let mut fixture = Fixture::new();
    let founder = fixture.world.founder.clone();
    let statement = fixture.by_dalian(1, &register(&[DALIAN]));
    assert_eq!(fixture.offer(statement.clone()), Ok(Taken::New));
    let status = |changes, status| Proposal::Standing { member: MemberId(2), changes, standing: status };
    assert!(fixture.world.decide(&[&founder], &status(0, Standing::Suspended)).refusal().is_none());
    fixture.here.settle(&fixture.world.reader());
    assert_eq!(fixture.here.len(), 1, "a suspension is temporary");
    fixture.actions();
    fixture.here.lead(at(0), true);
    fixture.here.handle_timeout(at(60_000), &fixture.world.reader(), |_| false);
    assert!(fixture.actions().is_empty(), "the registry would remember its refusal");
    assert!(fixture.world.decide(&[&founder], &status(1, Standing::Active)).refusal().is_none());
    fixture.here.handle_timeout(at(120_000), &fixture.world.reader(), |_| false);
    assert!(matches!(fixture.actions().as_slice(), [PendingAction::Propose { .. }]));
    assert!(fixture.world.submit(statement.envelope).refusals().next().is_none());
}

#[test]
fn refusals_are_reported_per_claim() {
    let mut fixture = Fixture::new();
    let change = |text: &str| crate::IdentifierChange::Register {
        items: vec![Registration { text: text.to_owned() }],
        release: 1,
    };
    let key = Cpi::parse(DALIAN).unwrap().stable_key();
    let retire = crate::IdentifierChange::Retire { key, expected_revision: 5, successor: None };
    let batch = fixture.by_dalian(1, &Command::Batch(vec![change(DALIAN), change(BEIJING), retire]));
    let response = fixture.world.submit(batch.envelope.clone());
    let refused = refused_claims(&batch, &response);
    let found: Vec<_> = refused.iter().map(|(claim, refusal)| (claim.change, refusal.name())).collect();
    assert_eq!(found, [(Change::Register, "foreign_enterprise"), (Change::Retire, "stale")]);
    let single = fixture.by_dalian(2, &register(&[DALIAN, BEIJING]));
    let response = fixture.world.submit(single.envelope.clone());
    assert_eq!(refused_claims(&single, &response).len(), 1);
    let whole = Response::Refused(crate::Refusal::UnknownSigner);
    assert_eq!(refused_claims(&single, &whole).len(), 2);
}

#[test]
fn statements_are_restored_from_disk_unless_committed() {
    let mut fixture = Fixture::new();
    let statement = fixture.by_dalian(1, &register(&[DALIAN]));
    fixture.there.restore(at(5_000), statement.clone(), Timestamp(FIRST), &fixture.world.reader());
    assert_eq!(fixture.there.all().next().expect("pending").since, Timestamp(FIRST));
    fixture.world.submit(statement.envelope.clone());
    fixture.here.restore(at(5_000), statement.clone(), Timestamp(FIRST), &fixture.world.reader());
    let dropped = PendingAction::Drop { id: StatementId::of(&statement.digest) };
    assert_eq!(fixture.actions(), [dropped], "committed while the node was down");
}

/// Runs one anti-entropy round over encoded messages, like the driver. Returns whether the tables were already equal.
fn round(asker: &mut PendingTable, peer: &mut PendingTable, world: &World) -> bool {
    let registry = world.reader();
    let take = |table: &mut PendingTable, items: Vec<RepairItem>| {
        for item in items {
            let statement = Statement::open(item.envelope, &world.federation).expect("it was checked before");
            let _ = table.offer(at(0), statement, item.age_ms, &registry);
        }
    };
    let pass = |request: RepairRequest| RepairRequest::from_bytes(&request.to_bytes()).expect("the request decodes");
    let RepairRequest::Compare { sum } = pass(RepairRequest::Compare { sum: asker.sum() }) else { unreachable!() };
    if sum == peer.sum() {
        return true;
    }
    let RepairRequest::Have { ids } = pass(RepairRequest::Have { ids: asker.ids().collect() }) else { unreachable!() };
    let response = peer.missing(at(0), &ids).to_bytes();
    assert!(response.len() <= 2 << 20);
    let RepairResponse::Missing { items, wanted } = RepairResponse::from_bytes(&response).expect("an answer") else {
        unreachable!()
    };
    take(asker, items);
    take(peer, asker.items(at(0), &wanted));
    false
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    /// After a few rounds, both tables hold the union of their statements, minus the committed ones.
    #[test]
    fn two_tables_repair_each_other(
        here in proptest::collection::btree_set(1u64..40, 0..20),
        there in proptest::collection::btree_set(1u64..40, 0..20),
        committed in proptest::collection::btree_set(1u64..40, 0..5),
    ) {
        let mut fixture = Fixture::new();
        let statements: Vec<Statement> =
            (0..40).map(|n| fixture.by_dalian(n, &register(&[&chip(n)]))).collect();
        let reader = fixture.world.reader();
        for n in &here {
            let _ = fixture.here.offer(at(0), statements[*n as usize].clone(), 0, &reader);
        }
        for n in &there {
            let _ = fixture.there.offer(at(0), statements[*n as usize].clone(), 0, &reader);
        }
        for n in &committed {
            fixture.world.submit(statements[*n as usize].envelope.clone());
        }
        // only one of them has seen the commits yet
        fixture.here.settle(&fixture.world.reader());
        for _ in 0..3 {
            round(&mut fixture.here, &mut fixture.there, &fixture.world);
        }
        fixture.there.settle(&fixture.world.reader());
        let wanted: BTreeSet<u64> = here.union(&there).copied().filter(|n| !committed.contains(n)).collect();
        let found = |table: &PendingTable| table.all().map(|view| view.sequence).collect::<BTreeSet<u64>>();
        prop_assert_eq!(found(&fixture.here), wanted.clone());
        prop_assert_eq!(found(&fixture.there), wanted);
        prop_assert!(round(&mut fixture.here, &mut fixture.there, &fixture.world), "the tables report equal hashes");
    }
}

#[test]
fn a_large_repair_uses_bounded_frames() {
    let mut fixture = Fixture::new();
    let reader = fixture.world.reader();
    for n in 0..20u64 {
        let texts: Vec<String> = (0..500).map(|at| chip(1_000 * n + at)).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        let statement = fixture.by_dalian(n + 1, &register(&texts));
        assert_eq!(fixture.there.offer(at(0), statement, 0, &reader), Ok(Taken::New));
    }
    assert!(fixture.there.bytes() > REPAIR_BYTES_MAX);
    let mut rounds = 0;
    while !round(&mut fixture.here, &mut fixture.there, &fixture.world) {
        rounds += 1;
        assert!(rounds < 10);
    }
    assert!(rounds > 1, "more than one frame");
    assert_eq!(fixture.here.len(), 20);
}
