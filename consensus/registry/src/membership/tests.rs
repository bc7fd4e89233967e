//! Tests of the vote table against an in-memory registry.

use super::*;
use crate::tests::World;
use crate::{Command, FederationPolicy, Proposal, SignedVote, Standing, Vote};
use consensus_base::envelope::{Envelope, StatementKind};
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;

const WEEK: u64 = 7 * 24 * 3_600 * 1_000;

fn at(ms: u64) -> Now {
    Now { mono: Monotonic(ms), wall: Timestamp(1_000_000 + ms) }
}

fn expel(member: u64) -> Proposal {
    Proposal::Standing { member: MemberId(member), changes: 0, standing: Standing::Expelled }
}

struct Fixture {
    world: World,
    keys: Vec<SigningKey>,
    table: VoteTable,
}

impl Fixture {
    /// Four members, two of which must agree.
    fn new() -> Self {
        let mut world = World::new();
        let mut keys = vec![world.founder.clone()];
        keys.extend(
            ["dalian", "jinhua", "harbin"].into_iter().zip(2..).map(|(region, n)| world.admit(region, n, &[]).0),
        );
        let policy = FederationPolicy { admission_approvals: 2, ..FederationPolicy::default() };
        world.decide(&[&keys[0]], &Proposal::Policy { expected_revision: 0, policy });
        Self { world, keys, table: VoteTable::default() }
    }

    fn vote(&self, by: usize, proposal: &Proposal, until: u64) -> SignedVote {
        let vote = Vote { motion: proposal.clone(), reason: format!("reason {by}"), until: at(until).wall };
        let envelope = Envelope::seal(StatementKind::Vote, self.world.federation, &self.keys[by], 0, vote.to_bytes());
        SignedVote::open(envelope.to_bytes(), &self.world.federation).unwrap()
    }

    fn offer(&mut self, now: u64, vote: SignedVote) -> Result<VoteTaken, VoteRefused> {
        self.table.offer(at(now), vote, at(now).wall, &self.world.reader())
    }

    fn actions(&mut self) -> Vec<VoteAction> {
        std::iter::from_fn(|| self.table.poll_action()).collect()
    }
}

#[test]
fn enough_votes_take_effect_without_the_registry_and_the_leader_submits_them() {
    let mut fixture = Fixture::new();
    let proposal = expel(4);
    let (first, second) = (fixture.vote(0, &proposal, WEEK), fixture.vote(1, &proposal, WEEK));
    assert_eq!(fixture.offer(0, first.clone()), Ok(VoteTaken::New));
    assert_eq!(fixture.offer(0, first.clone()), Ok(VoteTaken::Known));
    // The affected member's vote in its own favour does not count.
    let own =
        fixture.vote(3, &Proposal::Standing { member: MemberId(4), changes: 0, standing: Standing::Active }, WEEK);
    assert_eq!(fixture.offer(0, own), Ok(VoteTaken::New));
    assert!(fixture.table.in_force(&fixture.world.reader()).is_empty());
    let view = fixture.table.views(&fixture.world.reader()).into_iter().find(|view| view.motion == proposal).unwrap();
    assert_eq!((view.tally.have(), view.tally.need, view.tally.missing()), (1, 2, 1));
    assert_eq!(view.reason, "reason 0");

    assert_eq!(fixture.offer(5, second.clone()), Ok(VoteTaken::New));
    let statuses = fixture.table.in_force(&fixture.world.reader());
    assert_eq!(statuses.into_iter().collect::<Vec<_>>(), [(MemberId(4), Standing::Expelled)]);
    fixture.actions();
    for (now, leads) in [(5, true), (1_000, true), (2_100, false)] {
        fixture.table.handle_timeout(at(now), leads, &fixture.world.reader());
        assert!(
            fixture.actions().is_empty(),
            "the member with the last vote submits first, and only a leader falls back"
        );
    }
    fixture.table.handle_timeout(at(2_200), true, &fixture.world.reader());
    let actions = fixture.actions();
    let [VoteAction::Propose { motion: proposed, votes }] = actions.as_slice() else { panic!("{actions:?}") };
    assert_eq!((proposed, votes.len()), (&proposal.digest(), 2));
    fixture.table.handle_timeout(at(9_000), true, &fixture.world.reader());
    assert!(fixture.actions().is_empty(), "it is in flight");
    fixture.table.returned(at(9_000), &proposal.digest());
    fixture.table.handle_timeout(at(13_100), true, &fixture.world.reader());
    assert_eq!(fixture.actions().len(), 1, "again, later");

    let (a, b) = (fixture.keys[0].clone(), fixture.keys[1].clone());
    assert!(fixture.world.decide(&[&a, &b], &proposal).refusal().is_none());
    fixture.table.settle(at(13_200), &fixture.world.reader());
    assert!(fixture.table.is_empty(), "committed votes are dropped");
    assert_eq!(fixture.offer(13_300, first), Err(VoteRefused::Settled));
}

#[test]
fn the_last_active_member_cannot_expel_itself() {
    let world = World::new();
    let keys = vec![world.founder.clone()];
    let mut fixture = Fixture { world, keys, table: VoteTable::default() };
    let leave = fixture.vote(0, &expel(1), WEEK);
    assert_eq!(fixture.offer(0, leave.clone()), Err(VoteRefused::LastMember));
    assert!(fixture.table.is_empty(), "the vote is not kept until another member joins");
    fixture.world.admit("dalian", 2, &[]);
    assert_eq!(fixture.offer(1, leave), Ok(VoteTaken::New), "with another active member, it may leave");
    assert!(fixture.table.in_force(&fixture.world.reader()).contains_key(&MemberId(1)));
    let founder = fixture.keys[0].clone();
    let suspend = Proposal::Standing { member: MemberId(2), changes: 0, standing: Standing::Suspended };
    assert!(fixture.world.decide(&[&founder], &suspend).refusal().is_none());
    assert!(fixture.table.in_force(&fixture.world.reader()).is_empty(), "member 1 is the last active member again");
    fixture.table.settle(at(2), &fixture.world.reader());
    assert!(fixture.table.is_empty());
}

#[test]
fn votes_expire_after_a_week_unless_the_proposal_was_decided() {
    let mut fixture = Fixture::new();
    let (waiting, decided) = (expel(3), expel(4));
    for vote in [fixture.vote(0, &waiting, WEEK), fixture.vote(0, &decided, WEEK), fixture.vote(1, &decided, WEEK)] {
        assert_eq!(fixture.offer(0, vote), Ok(VoteTaken::New));
    }
    fixture.table.settle(at(WEEK + 1), &fixture.world.reader());
    assert_eq!(fixture.table.len(), 2, "one of the two proposals has expired");
    assert!(fixture.table.in_force(&fixture.world.reader()).contains_key(&MemberId(4)), "no quorum for a week");
    let late = fixture.vote(1, &waiting, WEEK);
    assert_eq!(fixture.offer(WEEK + 1, late), Err(VoteRefused::Expired));
    let for_ever = fixture.vote(1, &waiting, 20 * WEEK);
    assert_eq!(fixture.offer(WEEK + 1, for_ever), Err(VoteRefused::Expired));
    // A repeated vote replaces the earlier one.
    fixture.actions();
    let again = fixture.vote(0, &decided, 2 * WEEK);
    assert_eq!(fixture.offer(WEEK + 1, again), Ok(VoteTaken::New));
    assert_eq!(fixture.table.len(), 2);
    assert!(matches!(fixture.actions().as_slice(), [VoteAction::Drop { .. }, VoteAction::Keep { .. }]));
}

#[test]
fn votes_that_expired_in_registry_time_are_not_submitted() {
    let mut fixture = Fixture::new();
    for vote in [fixture.vote(0, &expel(4), WEEK), fixture.vote(1, &expel(4), WEEK)] {
        assert_eq!(fixture.offer(0, vote), Ok(VoteTaken::New));
    }
    assert!(fixture.table.decided(&expel(4).digest(), &fixture.world.reader()).is_some());
    // The quorum returns after more than a week.
    fixture.world.set_clock(at(2 * WEEK).wall);
    let founder = fixture.world.founder.clone();
    fixture.world.command(&founder, &Command::RenewRaftId { lost: 99 });
    assert!(fixture.table.in_force(&fixture.world.reader()).contains_key(&MemberId(4)));
    assert_eq!(fixture.table.decided(&expel(4).digest(), &fixture.world.reader()), None);
    // Members that still want the change vote again.
    for vote in [fixture.vote(0, &expel(4), 3 * WEEK), fixture.vote(1, &expel(4), 3 * WEEK)] {
        assert_eq!(fixture.offer(2 * WEEK, vote), Ok(VoteTaken::New));
    }
    assert!(fixture.table.decided(&expel(4).digest(), &fixture.world.reader()).is_some());
}

#[test]
fn votes_count_after_a_wrong_clock_set_registry_time_ahead() {
    let mut fixture = Fixture::new();
    fixture.world.set_clock(at(50 * WEEK).wall);
    let founder = fixture.world.founder.clone();
    fixture.world.command(&founder, &Command::RenewRaftId { lost: 99 });
    let from = now_for_votes(at(0).wall, &fixture.world.reader());
    assert!(from > at(50 * WEEK).wall, "the expiry is based on registry time");
    assert_eq!(now_for_votes(at(60 * WEEK).wall, &fixture.world.reader()), at(60 * WEEK).wall);
    let vote = fixture.vote(0, &expel(4), 51 * WEEK);
    assert_eq!(fixture.offer(0, vote), Ok(VoteTaken::New));
}

#[test]
fn non_members_cannot_vote_and_each_member_has_a_quota() {
    let mut fixture = Fixture::new();
    fixture.keys.push(SigningKey::from_bytes(&[99; 32]));
    let non_member = fixture.vote(4, &expel(2), WEEK);
    assert_eq!(fixture.offer(0, non_member), Err(VoteRefused::UnknownSigner));
    for changes in 0..64 {
        let proposal = Proposal::Standing { member: MemberId(2), changes, standing: Standing::Expelled };
        let vote = fixture.vote(0, &proposal, WEEK);
        assert_eq!(fixture.offer(0, vote), Ok(VoteTaken::New));
    }
    let more = fixture.vote(0, &expel(3), WEEK);
    assert_eq!(fixture.offer(0, more), Err(VoteRefused::Full));
    let other = fixture.vote(1, &expel(3), WEEK);
    assert_eq!(fixture.offer(0, other), Ok(VoteTaken::New));
    // An expelled member's votes are dropped.
    let (a, b) = (fixture.keys[1].clone(), fixture.keys[2].clone());
    assert!(fixture.world.decide(&[&a, &b], &expel(1)).refusal().is_none());
    fixture.table.settle(at(1), &fixture.world.reader());
    assert_eq!(fixture.table.len(), 1);
}

#[test]
fn repair_converges_and_votes_survive_a_restart() {
    let mut here = Fixture::new();
    let mut there = Fixture::new();
    for (by, about) in [(0, 3), (1, 3), (0, 4)] {
        let vote = here.vote(by, &expel(about), WEEK);
        here.offer(0, vote).unwrap();
    }
    let vote = there.vote(2, &expel(4), WEEK);
    there.offer(0, vote).unwrap();
    let ids = here.table.ids().collect::<Vec<_>>();
    let request = VoteRepairRequest::from_bytes(&VoteRepairRequest::Have { ids }.to_bytes()).unwrap();
    let VoteRepairRequest::Have { ids } = request else { panic!("{request:?}") };
    let VoteRepairResponse::Missing { items, wanted } = there.table.missing(&ids) else { panic!("an answer") };
    assert_eq!((items.len(), wanted.len()), (1, 3));
    for (fixture, envelopes) in [(&mut there, here.table.items(&wanted)), (&mut here, items)] {
        for envelope in envelopes {
            let vote = SignedVote::open(envelope, &fixture.world.federation).unwrap();
            assert_eq!(fixture.offer(1, vote), Ok(VoteTaken::New));
        }
    }
    assert!(here.table.ids().eq(there.table.ids()));
    assert_eq!(here.table.in_force(&here.world.reader()).len(), 2);

    let kept: Vec<KeptVote> = here
        .actions()
        .into_iter()
        .filter_map(|action| match action {
            VoteAction::Keep { kept, .. } => Some(kept),
            _ => None,
        })
        .collect();
    let mut again = VoteTable::default();
    for KeptVote { since, envelope } in kept {
        let vote = SignedVote::open(envelope, &here.world.federation).unwrap();
        again.restore(at(2 * WEEK), vote, since, &here.world.reader());
    }
    assert_eq!(again.in_force(&here.world.reader()).len(), 2, "also after a restart");
    assert!(again.poll_action().is_none());
}

#[test]
fn invalid_frames_are_refused() {
    let many = VoteRepairRequest::Give { items: vec![vec![1]; 257] }.to_bytes();
    assert!(VoteRepairRequest::from_bytes(&many).is_err());
    let ids = VoteRepairRequest::Have { ids: vec![VoteId([0; 16]); 4_097] }.to_bytes();
    assert!(VoteRepairRequest::from_bytes(&ids).is_err());
    assert!(VoteRepairRequest::from_bytes(b"nonsense").is_err());
    let fixture = Fixture::new();
    let body = Vote { motion: expel(2), reason: "x".repeat(401), until: at(5).wall };
    let long = Envelope::seal(StatementKind::Vote, fixture.world.federation, &fixture.keys[0], 0, body.to_bytes());
    let refused = SignedVote::open(long.to_bytes(), &fixture.world.federation).unwrap_err();
    assert!(VoteRefused::from(&refused).is_wrong_by_itself());
}
