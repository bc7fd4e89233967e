//! Tests of the proposal driver with a real single-node registry: vote outcomes, gossip validation and persistence.

use super::*;
use consensus_base::envelope::{Envelope, StatementKind};
use consensus_base::time::Timestamp;
use consensus_registry::membership::VoteRefused;
use consensus_registry::{FederationPolicy, Proposal, Response, Standing, Vote};
use cpi::ids::MemberId;
use node_identity::Identity;
use node_mesh::GossipVerdict;
use node_registry::testing::SingleNode;
use std::time::{SystemTime, UNIX_EPOCH};

fn start_driver(node: &SingleNode) -> ProposalDriver {
    let parts = ProposalParts {
        registry: node.registry.clone(),
        mesh: node.mesh.clone(),
        signer: node.signer.clone(),
        records: node.records.clone(),
        metrics: node.metrics.clone(),
    };
    ProposalDriver::open(parts).expect("opens")
}

fn policy(revision: u64, admission_approvals: u32) -> Proposal {
    Proposal::Policy {
        expected_revision: revision,
        policy: FederationPolicy { admission_approvals, voters: 3, learners: 4 },
    }
}

fn expel(member: u64) -> Proposal {
    Proposal::Standing { member: MemberId(member), changes: 0, standing: Standing::Expelled }
}

fn body(proposal: Proposal) -> Vec<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64;
    Vote { motion: proposal, reason: String::new(), until: Timestamp(now + 60_000) }.to_bytes()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_members_vote_is_applied_and_a_vote_on_an_unknown_member_is_persisted() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = SingleNode::start(folder.path()).await;
    let votes = start_driver(&node);
    // The votes required by the policy are capped at the number of members, here one.
    let set = votes.vote(policy(0, 5), "").await.expect("votes");
    assert_eq!(set, ProposalOutcome::Applied(Response::PolicySet { revision: 1 }));
    assert_eq!(node.registry.reader().policy().admission_approvals, 5);
    assert!(votes.open_proposals().is_empty(), "decided");
    let again = votes.vote(policy(0, 3), "").await.expect_err("the policy revision is outdated");
    assert!(matches!(again, ProposalError::Refused(_)), "{again}");
    let last = votes.vote(expel(1), "goes").await.expect_err("the last member cannot be expelled");
    assert!(matches!(last, ProposalError::Refused(VoteRefused::LastMember)), "{last}");
    assert!(votes.standings().borrow().is_empty() && votes.open_proposals().is_empty(), "the member is still active");
    let unknown_member = votes.vote(expel(7), "").await.expect("votes");
    assert!(matches!(unknown_member, ProposalOutcome::Waits(_)), "{unknown_member:?}");
    assert_eq!(votes.open_proposals().len(), 1);
    drop(votes);
    assert_eq!(start_driver(&node).open_proposals().len(), 1, "the vote is restored from disk");
    node.registry.shutdown().await;
}

#[test]
fn a_voter_is_needed_if_no_majority_remains_without_it() {
    let needed = |member, voters: &[u64]| {
        let voters: Vec<(u64, MemberId)> = voters.iter().map(|voter| (10 + voter, MemberId(*voter))).collect();
        super::driver::is_needed(MemberId(member), &voters)
    };
    assert!(needed(1, &[1]), "the only one");
    assert!(needed(1, &[1, 2]), "one of two voters during a membership change");
    assert!(!needed(1, &[1, 2, 3]));
    assert!(!needed(2, &[1]), "it does not vote");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossiped_votes_are_validated_before_forwarding() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = SingleNode::start(folder.path()).await;
    let votes = start_driver(&node);
    let good = node.signer.seal(StatementKind::Vote, body(policy(0, 2))).to_bytes();
    assert_eq!(votes.on_vote(MemberId(1), &good), GossipVerdict::Accept);
    assert_eq!(votes.on_vote(MemberId(1), &good), GossipVerdict::Ignore, "once");
    let mut forged = node.signer.seal(StatementKind::Vote, body(policy(0, 3))).to_bytes();
    let last = forged.len() - 1;
    forged[last] ^= 1;
    let other_kind = node.signer.seal(StatementKind::Offer, body(policy(0, 3))).to_bytes();
    let lied = node.signer.seal(StatementKind::Vote, body(policy(0, 4))).to_bytes();
    let non_member = Identity::generate();
    let unknown = Envelope::seal(StatementKind::Vote, node.federation, non_member.signing_key(), 1, body(policy(0, 3)));
    let over = node.signer.seal(
        StatementKind::Vote,
        Vote { motion: policy(0, 3), reason: String::new(), until: Timestamp(5) }.to_bytes(),
    );
    for (payload, from, verdict, reason) in [
        (forged, 1, GossipVerdict::Reject, "signature"),
        (b"\x01nonsense".to_vec(), 1, GossipVerdict::Reject, "malformed"),
        (other_kind, 1, GossipVerdict::Reject, "malformed"),
        (lied, 7, GossipVerdict::Reject, "author"),
        (unknown.to_bytes(), 1, GossipVerdict::Ignore, "unknown_signer"),
        (over.to_bytes(), 1, GossipVerdict::Ignore, "expired"),
    ] {
        assert_eq!(votes.on_vote(MemberId(from), &payload), verdict, "{reason}");
        assert!(node.refused(reason), "{reason} is counted:\n{}", node.metrics.text());
    }
    assert_eq!(votes.open_proposals().len(), 1, "no refused vote is stored");
    node.registry.shutdown().await;
}
