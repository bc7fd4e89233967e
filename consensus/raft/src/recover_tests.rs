//! Recovery from a lost quorum: one replica continues, the others copy it, and the previous epoch becomes invalid.

use crate::recover::{LaterEntries, RecoverError, Recovered, recover};
use crate::tests::{Ring, TIMEOUT, key};
use crate::{RegistryHandle, Role};
use consensus_base::envelope::{Envelope, StatementKind};
use consensus_base::time::Timestamp;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Command, Proposal, Recovery, Refusal, Vote};
use cpi::ids::MemberId;
use std::path::Path;

fn recovery(ring: &Ring, founder: u64, voters: &[u64]) -> Recovery {
    let proposal = Proposal::Recover { epoch: ring.federation.epoch + 1, founder: MemberId(founder) };
    let vote = Vote { motion: proposal, reason: String::new(), until: Timestamp(1_000) };
    let signed = |member: &u64| {
        Envelope::seal(StatementKind::Vote, ring.federation, &key(*member), 1, vote.to_bytes()).to_bytes()
    };
    let votes = voters.iter().map(signed).collect();
    Recovery { epoch: ring.federation.epoch + 1, founder: MemberId(founder), at: Timestamp(5), votes }
}

/// Recovers a member that was stopped a moment ago and may still hold its files.
async fn recovered(ring: &Ring, next: &Path, recovery: &Recovery) -> Result<Recovered, RecoverError> {
    recovered_with(ring, next, recovery, &LaterEntries::default()).await
}

async fn recovered_with(
    ring: &Ring,
    next: &Path,
    recovery: &Recovery,
    later: &LaterEntries,
) -> Result<Recovered, RecoverError> {
    let attempt = async || match recover(&ring.path(recovery.founder.0), next, recovery, later).await {
        Err(error @ RecoverError::Store(_)) => {
            let _ = std::fs::remove_dir_all(next);
            Err(error)
        }
        outcome => Ok(outcome),
    };
    timing::until!(attempt().await, "the store opens")
}

/// Replaces the member's registry with the recovered one and starts it.
async fn go_on(ring: &mut Ring, member: u64, next: &Path, recovered: &Recovered) {
    std::fs::remove_dir_all(ring.path(member)).unwrap();
    std::fs::rename(next, ring.path(member)).unwrap();
    std::fs::write(ring.path(member).with_extension("seat"), format!("{}\n", recovered.raft_id)).unwrap();
    ring.federation = recovered.federation;
    ring.start_as(member, recovered.raft_id, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_replica_recovers_and_the_others_rejoin_under_new_ids() {
    let mut ring = Ring::of(3).await;
    ring.voters(3).await;
    let (before, key_before) = ring.registration(1);
    let index = ring.handle(1).propose(before, TIMEOUT).await.unwrap().index;
    ring.until("all have it", |ring| (1..=3).all(|m| ring.handle(m).freshness().applied_index >= index)).await;
    for member in 1..=3 {
        ring.stop(member).await;
    }
    let parent = tempfile::tempdir().unwrap();
    let next = parent.path().join("next");
    let undecided = recovered(&ring, &next, &recovery(&ring, 3, &[])).await.unwrap_err();
    assert!(matches!(undecided, RecoverError::Refused(Refusal::NeedsApprovals { have: 0, need: 1 })), "{undecided}");
    std::fs::remove_dir_all(&next).unwrap();
    let decided = recovery(&ring, 3, &[3]);
    let now = recovered(&ring, &next, &decided).await.unwrap();
    assert_eq!(now.federation.epoch, 1);
    let (of_before, _) = ring.registration(2);
    go_on(&mut ring, 3, &next, &now).await;

    // The replica is its own quorum, and statements of the previous epoch are rejected.
    let (after, key_after) = ring.registration(3);
    ring.handle(3).propose(after, TIMEOUT).await.unwrap();
    let late = ring.handle(3).propose(of_before, TIMEOUT).await.unwrap_err();
    assert!(matches!(late, ProposeError::Rejected(_)), "{late}");
    assert_eq!(ring.handle(3).reader().recoveries(), [decided]);

    for member in 1..=2 {
        std::fs::remove_dir_all(ring.path(member)).unwrap();
        let ask = ring.sign(&key(member), &Command::RenewRaftId { lost: member });
        let line = ring.line(member);
        let raft_id = RegistryHandle::renew(&*line, &[MemberId(3)], &ask, TIMEOUT).await.unwrap();
        assert!(raft_id > 1_000, "ids that lost entries may have assigned are skipped: {raft_id}");
        ring.start_as(member, raft_id, None).await;
    }
    ring.voters(3).await;
    ring.until("copies", |ring| {
        (1..=2).all(|m| [key_before, key_after].iter().all(|k| ring.handle(m).reader().identifier(k).is_some()))
    })
    .await;
    // The rejoined members are voters: they keep working without the founder.
    ring.stop(3).await;
    ring.until("another leader", |ring| ring.leader(&[1, 2]).is_some()).await;
    let (last, _) = ring.registration(4);
    ring.handle(1).propose(last, TIMEOUT).await.unwrap();
    assert!([Role::Leader, Role::Voter].contains(&ring.handle(1).freshness().role));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_replica_takes_the_later_entries_of_another_up_to_a_forged_one() {
    let mut ring = Ring::of(3).await;
    ring.voters(3).await;
    ring.until("a complete replica", |ring| ring.handle(3).reader().roster().len() == 3).await;
    ring.stop(3).await;

    let mut keys = Vec::new();
    for number in 1..=2 {
        let (registration, key) = ring.registration(number);
        ring.handle(1).propose(registration, TIMEOUT).await.unwrap();
        keys.push(key);
    }
    ring.until("both entries", |ring| ring.handle(1).reader().identifier(&keys[1]).is_some()).await;

    // The entries begin before the end of the outdated replica. The last command is altered.
    let mut later = LaterEntries { first: 1, commands: ring.handle(1).applied_commands(1).unwrap().unwrap() };
    let last = later.commands.iter_mut().rfind(|command| !command.is_empty()).unwrap();
    *last.last_mut().unwrap() ^= 1;
    for member in 1..=2 {
        ring.stop(member).await;
    }

    let at = crate::clock::wall();
    let proposal = Proposal::Recover { epoch: 1, founder: MemberId(3) };
    let vote = Vote { motion: proposal, reason: String::new(), until: Timestamp(at.0 + 1_000) };
    let votes = vec![Envelope::seal(StatementKind::Vote, ring.federation, &key(3), 1, vote.to_bytes()).to_bytes()];
    let decided = Recovery { epoch: 1, founder: MemberId(3), at, votes };

    let parent = tempfile::tempdir().unwrap();
    let next = parent.path().join("next");
    let recovered = recovered_with(&ring, &next, &decided, &later).await.unwrap();
    go_on(&mut ring, 3, &next, &recovered).await;

    let reader = ring.handle(3).reader();
    assert_eq!([0, 1].map(|at| reader.identifier(&keys[at]).is_some()), [true, false]);
}
