//! Linearizable reads at any replica, in one round trip and without relying on clocks.
//!
//! A replica that is not the leader asks all voters for their term concurrently. The leader's commit index covers
//! everything committed before the read if a majority of voters reports no later term, because a later leader would
//! have needed a vote from one of them. A leader is trusted only if a majority of the locally known voters is in its
//! term, so one voter can neither declare itself leader nor choose who confirms it. Standard ReadIndex takes two round
//! trips, because the leader must first contact a majority.

use crate::handle::RegistryHandle;
use crate::status::ReadError;
use crate::wire::{LeaderState, PeerRequest, PeerResponse, ReplicaState};
use cpi::ids::MemberId;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::ReadPolicy;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Minimum timeout per request. For distant replicas it grows to half of the time that the read has already waited.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_millis(500);

impl RegistryHandle {
    /// Waits until everything committed before this call is applied locally.
    ///
    /// # Errors
    /// Fails if no quorum confirms a leader, or the replica does not catch up, before the deadline.
    pub fn linearizable(&self, deadline: Duration) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(async move {
            let began = Instant::now();
            let until = began + deadline;
            let index = loop {
                let left = until.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Err(ReadError);
                }
                // Time out and retry: a crashed leader never responds, and a new one may have been elected.
                let timeout = REQUEST_TIMEOUT_MIN.max(began.elapsed() / 2).min(left);
                let handle = self.clone();
                let round = self.inner.read_rounds.join(move || async move { handle.read_index(timeout, until).await });
                if let Ok(Some(index)) = tokio::time::timeout(left, round).await {
                    break index;
                }
                tokio::time::sleep(RETRY_DELAY.min(left)).await;
            };
            if self.applied_index() >= index {
                return Ok(());
            }
            let mut applied = self.inner.shared.applied.subscribe();
            let left = until.saturating_duration_since(Instant::now());
            match tokio::time::timeout(left, applied.wait_for(|at| *at >= index)).await {
                Ok(Ok(_)) => Ok(()),
                _ => Err(ReadError),
            }
        })
    }

    /// Makes one attempt to get the read index. `deadline` limits each request, and `until` the whole attempt.
    async fn read_index(&self, deadline: Duration, until: Instant) -> Option<u64> {
        let raft = self.inner.raft();
        let leader = raft.current_leader().await;
        if leader == Some(self.inner.raft_id) {
            let asked = raft.get_read_log_id(ReadPolicy::ReadIndex);
            let (id, _) = tokio::time::timeout(deadline, asked).await.ok()?.ok()?;
            return Some(id.index());
        }
        if let Some(index) = self.ask_voters(deadline).await {
            return Some(index);
        }
        let deadline = deadline.min(until.saturating_duration_since(Instant::now()));
        if deadline.is_zero() {
            return None;
        }
        // Fall back to ReadIndex, which works even if the local view of the voters is outdated.
        match self.ask(self.leader_or_any(leader)?, &PeerRequest::ReadIndex, deadline).await {
            Ok(PeerResponse::Index(index)) => Some(index),
            _ => None,
        }
    }

    /// Queries all known voters and returns as soon as a majority confirms a leader.
    async fn ask_voters(&self, deadline: Duration) -> Option<u64> {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let asked = membership.voter_ids().filter_map(|id| Some((id, MemberId(membership.get_node(&id)?.member))));
        let mut responses: FuturesUnordered<_> = asked
            .map(|(id, member)| async move {
                if id == self.inner.raft_id {
                    return Some((id, self.replica_state().await?));
                }
                match self.ask(member, &PeerRequest::Standing { to: id }, deadline).await {
                    Ok(PeerResponse::Standing(replica)) => Some((id, replica)),
                    _ => None,
                }
            })
            .collect();
        let mut states = BTreeMap::new();
        while let Some(response) = responses.next().await {
            states.extend(response);
            if let Some(index) = committed(&states, membership.get_joint_config()) {
                return Some(index);
            }
        }
        None
    }

    /// This replica's term and leader state; `None` if Raft is stopped. Reads Raft's internal state, because its
    /// metrics may lag behind a vote that it has granted.
    pub(super) async fn replica_state(&self) -> Option<ReplicaState> {
        let me = self.inner.raft_id;
        let raft = self.inner.raft();
        let read = raft.with_raft_state(move |state| {
            let vote = state.vote_ref();
            let term = vote.leader_id().term;
            let leads = vote.is_committed() && vote.leader_id().voted_for == me;
            // A new leader knows the commit index only once an entry of its own term is committed.
            let committed = state.local_committed().filter(|id| leads && id.committed_leader_id().term == term);
            let voters = state.membership_state.effective().membership().get_joint_config().clone();
            ReplicaState { term, leads: committed.map(|id| LeaderState { committed: id.index(), voters }) }
        });
        read.await.ok()
    }
}

/// The index that a linearizable read must wait for, if `states` determine it. They are keyed by Raft id and were
/// all sampled after the read began. `known` is the local view of the voters; a leader's own list is not enough to
/// trust it.
fn committed(states: &BTreeMap<u64, ReplicaState>, known: &[BTreeSet<u64>]) -> Option<u64> {
    states
        .values()
        .filter_map(|replica| Some((replica.term, replica.leads.as_ref()?)))
        .filter(|(term, leads)| most(states, &leads.voters, &(0..=*term)) && most(states, known, &(*term..=*term)))
        .map(|(_, leads)| leads.committed)
        .max()
}

/// Whether a majority of each set has responded with a term in `terms`.
fn most(states: &BTreeMap<u64, ReplicaState>, sets: &[BTreeSet<u64>], terms: &RangeInclusive<u64>) -> bool {
    let counts = |id: &&u64| states.get(id).is_some_and(|replica| terms.contains(&replica.term));
    sets.iter().all(|set| 2 * set.iter().filter(counts).count() > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leads(term: u64, committed: u64, voters: &[&[u64]]) -> ReplicaState {
        let voters = voters.iter().map(|set| set.iter().copied().collect()).collect();
        ReplicaState { term, leads: Some(LeaderState { committed, voters }) }
    }

    fn committed(states: &BTreeMap<u64, ReplicaState>, known: &[&[u64]]) -> Option<u64> {
        let known: Vec<BTreeSet<u64>> = known.iter().map(|set| set.iter().copied().collect()).collect();
        super::committed(states, &known)
    }

    fn follows(term: u64) -> ReplicaState {
        ReplicaState { term, leads: None }
    }

    #[test]
    fn a_leader_is_trusted_if_a_majority_is_in_no_later_term() {
        let five: &[&[u64]] = &[&[1, 2, 3, 4, 5]];
        let mut states = BTreeMap::from([(1, leads(4, 70, five)), (2, follows(4))]);
        assert_eq!(committed(&states, five), None, "two of five");
        states.insert(9, follows(4));
        assert_eq!(committed(&states, five), None, "a non-voter does not count");
        states.insert(3, follows(5));
        assert_eq!(committed(&states, five), None, "a voter in a later term may have elected another leader");
        states.insert(4, follows(3));
        assert_eq!(committed(&states, five), None, "a replica that does not know the leader yet cannot confirm it");
        assert_eq!(committed(&states, &[&[1, 2]]), Some(70), "it only has to report no later term");
        states.insert(5, follows(4));
        assert_eq!(committed(&states, five), Some(70));
    }

    #[test]
    fn a_voter_that_claims_to_be_leader_and_sole_voter_is_not_trusted() {
        let three: &[&[u64]] = &[&[1, 2, 3]];
        let mut states = BTreeMap::from([(1, leads(99, 0, &[&[1]]))]);
        assert_eq!(committed(&states, three), None);
        states.insert(3, follows(4));
        assert_eq!(committed(&states, three), None, "the known voters do not confirm this leader");
        states.insert(2, leads(4, 70, three));
        assert_eq!(committed(&states, three), Some(70));
    }

    #[test]
    fn a_former_leader_is_not_trusted() {
        let three: &[&[u64]] = &[&[1, 2, 3]];
        let states = BTreeMap::from([(1, leads(4, 70, three)), (2, leads(5, 71, three)), (3, follows(5))]);
        assert_eq!(committed(&states, three), Some(71));
        let undecided = BTreeMap::from([(1, leads(4, 70, three)), (2, follows(5)), (3, follows(5))]);
        assert_eq!(committed(&undecided, three), None);
    }

    #[test]
    fn while_voters_change_both_sets_have_to_agree() {
        let joint: &[&[u64]] = &[&[1, 2, 3], &[1, 4, 5]];
        let mut states = BTreeMap::from([(1, leads(4, 70, joint)), (2, follows(4))]);
        assert_eq!(committed(&states, joint), None);
        states.insert(5, follows(4));
        assert_eq!(committed(&states, joint), Some(70));
    }
}
