//! Chooses voters and learners. A pure function computes the next single membership change, and the leader's loop
//! applies it.

use std::collections::{BTreeMap, BTreeSet};

/// A replica as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    /// The member that owns the replica.
    pub member: u64,
    /// Its city, used to spread voters geographically.
    pub city: String,
    /// Whether it is currently reachable.
    pub reachable: bool,
    /// Whether its log is close to the leader's.
    pub caught_up: bool,
    /// Round trip from the leader; unknown sorts last.
    pub rtt_ms: u32,
    /// How long it has been unreachable, in ms.
    pub silent_ms: u64,
    /// How long it has been reachable, in ms.
    pub reachable_ms: u64,
    /// How well it suits a voter's place.
    pub class: Class,
}

/// What speaks against a replica as a voter, the weightiest first. The smallest class is the best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Class {
    /// The members have not named it as a voter.
    pub is_unnamed: bool,
    /// Its member is on probation.
    pub is_on_probation: bool,
    /// Other members cannot dial it, so two such voters would depend on a relay.
    pub is_outbound_only: bool,
    /// It keeps failing.
    pub is_unsteady: bool,
}

/// One change of Raft's membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// A member's replica becomes a learner.
    AddLearner {
        /// Its Raft id.
        id: u64,
        /// The member that owns the replica.
        member: u64,
    },
    /// Replaces the set of voters.
    SetVoters(BTreeSet<u64>),
    /// Removes a learner from the Raft membership.
    Remove(u64),
}

/// The usual [`MembershipTarget::replace_after_ms`].
pub const REPLACE_AFTER_MS: u64 = 10 * 60 * 1000;

/// The target size of the Raft membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MembershipTarget {
    /// Number of voters.
    pub voters: u32,
    /// Number of standby learners. All other members are followers.
    pub learners: u32,
    /// A voter or learner that is unreachable for this long is replaced, if a replacement is available. A replica of a
    /// better class must be reachable for as long before it replaces a working voter, unless it is named.
    pub replace_after_ms: u64,
}

/// The next membership change, or `None` if none is needed or possible.
///
/// `wanted` holds the replicas of eligible members, by Raft id. `voters` and `learners` are the current Raft
/// membership, and `policy` is the size that it should have.
pub fn next_step(
    me: u64,
    policy: MembershipTarget,
    wanted: &BTreeMap<u64, Replica>,
    voters: &BTreeSet<u64>,
    learners: &BTreeSet<u64>,
) -> Option<Step> {
    // Remove departed members first: an expelled voter must not count towards a quorum.
    let rest: BTreeSet<u64> = voters.iter().filter(|id| wanted.contains_key(id)).copied().collect();
    if !rest.is_empty() && rest.len() < voters.len() {
        return Some(Step::SetVoters(rest));
    }
    if let Some(id) = learners.iter().find(|id| !wanted.contains_key(id)) {
        return Some(Step::Remove(*id));
    }
    if let Some(step) = adjust_learners(policy, wanted, voters, learners) {
        return Some(step);
    }
    let fit = |id: &u64| wanted.get(id).is_some_and(|replica| replica.reachable && replica.caught_up);
    if rest.is_empty() {
        // All voters have left, including this one. It keeps leading until a learner can take over.
        let successor = best(wanted, &rest, |id| learners.contains(id) && fit(id))?;
        return Some(Step::SetVoters([successor].into()));
    }
    let ready = wanted.keys().filter(|id| voters.contains(id) || fit(id)).count();
    let target =
        [7, 5, 3, 1].into_iter().find(|count| *count <= policy.voters as usize && *count <= ready).unwrap_or(1);
    if voters.len() < target {
        let mut chosen = voters.clone();
        while chosen.len() < target {
            let next = best(wanted, &chosen, |id| learners.contains(id) && fit(id))?;
            chosen.insert(next);
        }
        return Some(Step::SetVoters(chosen));
    }
    if voters.len() > target {
        let mut chosen = voters.clone();
        let last = voters.iter().filter(|id| **id != me).max_by_key(|id| unfitness(wanted, **id))?;
        chosen.remove(last);
        // An even number of voters is only transitional.
        return Some(Step::SetVoters(chosen));
    }

    let silent = voters.iter().find(|id| **id != me && wanted[id].silent_ms > policy.replace_after_ms);
    let worst = || voters.iter().max_by_key(|id| (wanted[id].class, **id != me, unfitness(wanted, **id)));
    let leaving = silent.or_else(worst)?;

    let mut chosen = voters.clone();
    chosen.remove(leaving);
    let may_replace = |id: &u64| silent.is_some() || outranks(&wanted[id], &wanted[leaving], policy);
    let next = best(wanted, &chosen, |id| learners.contains(id) && fit(id) && may_replace(id))?;
    chosen.insert(next);
    Some(Step::SetVoters(chosen))
}

/// Whether `candidate` should replace `voter`, although that works.
fn outranks(candidate: &Replica, voter: &Replica, target: MembershipTarget) -> bool {
    let has_stayed_up = !candidate.class.is_unnamed || candidate.reachable_ms >= target.replace_after_ms;
    candidate.reachable && has_stayed_up && candidate.class < voter.class
}

/// Orders replicas so that the one to drop first is the largest.
fn unfitness(wanted: &BTreeMap<u64, Replica>, id: u64) -> (u64, Class, u32, u64) {
    let replica = &wanted[&id];
    (replica.silent_ms, replica.class, replica.rtt_ms, id)
}

/// How many voters could be replaced by better replicas, which must become learners first.
fn promotions(target: MembershipTarget, wanted: &BTreeMap<u64, Replica>, voters: &BTreeSet<u64>) -> usize {
    let seated = || voters.iter().filter_map(|id| wanted.get(id));
    let others = || wanted.iter().filter(|(id, _)| !voters.contains(id)).map(|(_, replica)| replica);

    let outranked = seated().filter(|voter| others().any(|other| outranks(other, voter, target))).count();
    let outranking = others().filter(|other| seated().any(|voter| outranks(other, voter, target))).count();
    outranked.min(outranking)
}

/// Drops the replicas that members have `excluded` from `wanted`. Voters among them stay while the other voters lack a
/// reachable majority, since the change could not commit.
pub fn exclude(wanted: &mut BTreeMap<u64, Replica>, excluded: &BTreeSet<u64>, voters: &BTreeSet<u64>) {
    let rest: Vec<&Replica> = voters.difference(excluded).filter_map(|id| wanted.get(id)).collect();
    let reachable = rest.iter().filter(|replica| replica.reachable).count();
    let can_leave = rest.is_empty() || 2 * reachable > rest.len();

    wanted.retain(|id, _| !excluded.contains(id) || (voters.contains(id) && !can_leave));
}

/// Adds a learner if a slot is free, or removes one that is surplus or has long been unreachable. Each vacant voter
/// slot adds one learner slot, and so does each voter that has a better replacement.
fn adjust_learners(
    target: MembershipTarget,
    wanted: &BTreeMap<u64, Replica>,
    voters: &BTreeSet<u64>,
    learners: &BTreeSet<u64>,
) -> Option<Step> {
    let vacant = (target.voters as usize).saturating_sub(voters.len());
    let places = target.learners as usize + vacant + promotions(target, wanted, voters);
    let reachable = |id: &u64| wanted.get(id).is_some_and(|replica| replica.reachable);
    let replicas: BTreeSet<u64> = voters | learners;
    let next = best(wanted, &replicas, reachable);
    if learners.len() < places {
        return next.map(|id| Step::AddLearner { id, member: wanted[&id].member });
    }
    let longest = learners.iter().max_by_key(|id| unfitness(wanted, **id))?;
    let replaced = next.is_some() && wanted[longest].silent_ms > target.replace_after_ms;
    let surplus = learners.len() > places && voters.len() >= target.voters as usize;
    (replaced || surplus).then_some(Step::Remove(*longest))
}

/// Of the eligible replicas of the best class, the one in the city with the fewest chosen replicas; ties go to the
/// nearest.
fn best(wanted: &BTreeMap<u64, Replica>, chosen: &BTreeSet<u64>, fit: impl Fn(&u64) -> bool) -> Option<u64> {
    let neighbours = |city: &str| chosen.iter().filter(|id| wanted.get(id).is_some_and(|r| r.city == city)).count();
    wanted
        .iter()
        .filter(|(id, _)| !chosen.contains(id) && fit(id))
        .min_by_key(|(id, replica)| (replica.class, neighbours(&replica.city), replica.rtt_ms, **id))
        .map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(cities: &[&str]) -> BTreeMap<u64, Replica> {
        cities
            .iter()
            .enumerate()
            .map(|(n, city)| {
                let id = n as u64 + 1;
                let replica = Replica {
                    member: id,
                    city: (*city).to_owned(),
                    reachable: true,
                    caught_up: true,
                    rtt_ms: 10 * id as u32,
                    silent_ms: 0,
                    reachable_ms: REPLACE_AFTER_MS,
                    class: Class { is_unnamed: true, ..Class::default() },
                };
                (id, replica)
            })
            .collect()
    }

    /// Applies steps until none is left, and returns the voters.
    fn settle(target: u32, wanted: &BTreeMap<u64, Replica>, voters: &[u64]) -> BTreeSet<u64> {
        settle_all(MembershipTarget { voters: target, learners: 8, replace_after_ms: REPLACE_AFTER_MS }, wanted, voters)
            .0
    }

    /// Like `settle`, but also returns the learners.
    fn settle_all(
        target: MembershipTarget,
        wanted: &BTreeMap<u64, Replica>,
        voters: &[u64],
    ) -> (BTreeSet<u64>, BTreeSet<u64>) {
        let mut voters: BTreeSet<u64> = voters.iter().copied().collect();
        let mut learners = BTreeSet::new();
        for _ in 0..50 {
            match next_step(1, target, wanted, &voters, &learners) {
                None => return (voters, learners),
                Some(Step::AddLearner { id, .. }) => drop(learners.insert(id)),
                Some(Step::Remove(id)) => assert!(learners.remove(&id)),
                Some(Step::SetVoters(next)) => {
                    assert!(next.iter().all(|id| voters.contains(id) || learners.contains(id)));
                    learners.extend(voters.difference(&next));
                    learners.retain(|id| !next.contains(id));
                    voters = next;
                }
            }
        }
        panic!("the membership does not converge");
    }

    #[test]
    fn learners_are_limited_and_the_other_members_follow() {
        let target = MembershipTarget { voters: 3, learners: 2, replace_after_ms: REPLACE_AFTER_MS };
        let cities = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
        let (voters, learners) = settle_all(target, &ring(&cities), &[1]);
        assert_eq!((voters.len(), learners.len()), (3, 2), "seven of twelve follow");
        // A learner that has long been unreachable is replaced by a reachable replica.
        let mut wanted = ring(&cities);
        let lost = *learners.first().unwrap();
        let replica = wanted.get_mut(&lost).unwrap();
        (replica.reachable, replica.silent_ms) = (false, 700_000);
        let step = next_step(1, target, &wanted, &voters, &learners);
        assert_eq!(step, Some(Step::Remove(lost)));
        let left = &learners - &BTreeSet::from([lost]);
        assert!(matches!(next_step(1, target, &wanted, &voters, &left), Some(Step::AddLearner { .. })));
        // No replica is available as a learner.
        wanted.values_mut().for_each(|replica| replica.reachable = replica.member == 1);
        assert_eq!(next_step(1, target, &wanted, &voters, &BTreeSet::new()), None);
    }

    #[test]
    fn voters_grow_in_odd_numbers_and_distinct_cities() {
        assert_eq!(settle(3, &ring(&["a"]), &[1]).len(), 1);
        assert_eq!(settle(3, &ring(&["a", "b"]), &[1]).len(), 1);
        assert_eq!(settle(3, &ring(&["a", "a", "b", "c"]), &[1]), BTreeSet::from([1, 3, 4]));
        assert_eq!(settle(5, &ring(&["a", "b", "c", "d", "e", "f"]), &[1]).len(), 5);
    }

    #[test]
    fn voters_that_can_be_dialled_and_stay_up_replace_the_others() {
        let mut wanted = ring(&["a", "b", "c", "d", "e", "f", "g"]);
        wanted.get_mut(&2).unwrap().class.is_outbound_only = true;
        wanted.get_mut(&3).unwrap().class.is_unsteady = true;
        wanted.get_mut(&4).unwrap().class.is_on_probation = true;
        assert_eq!(settle(3, &wanted, &[1]), BTreeSet::from([1, 5, 6]));
        assert_eq!(settle(3, &wanted, &[1, 2, 3]), BTreeSet::from([1, 5, 6]));

        wanted.values_mut().for_each(|replica| replica.reachable_ms = 1_000);
        assert_eq!(settle(3, &wanted, &[1, 2, 3]), BTreeSet::from([1, 2, 3]), "nothing better has stayed up yet");
    }

    #[test]
    fn named_replicas_become_voters_at_once_even_without_learner_slots() {
        let mut wanted = ring(&["a", "b", "c", "d", "e", "f", "g"]);
        for id in 5..=7 {
            let replica = wanted.get_mut(&id).unwrap();
            replica.class.is_unnamed = false;
            replica.reachable_ms = 0;
        }

        let target = MembershipTarget { voters: 3, learners: 0, replace_after_ms: REPLACE_AFTER_MS };
        assert_eq!(settle_all(target, &wanted, &[1, 2, 3]), (BTreeSet::from([5, 6, 7]), BTreeSet::new()));
    }

    #[test]
    fn an_excluded_voter_leaves_only_if_the_rest_have_a_quorum() {
        let voters = BTreeSet::from([1, 2, 3]);
        let remaining = |is_third_reachable| {
            let mut wanted = ring(&["a", "b", "c", "d"]);
            wanted.get_mut(&3).unwrap().reachable = is_third_reachable;
            exclude(&mut wanted, &BTreeSet::from([2, 4]), &voters);
            wanted.into_keys().collect::<Vec<_>>()
        };
        assert_eq!(remaining(true), [1, 3]);
        assert_eq!(remaining(false), [1, 2, 3]);
    }

    #[test]
    fn an_expelled_voter_leaves_and_is_replaced() {
        let mut wanted = ring(&["a", "b", "c", "d"]);
        wanted.remove(&2);
        assert_eq!(settle(3, &wanted, &[1, 2, 3]), BTreeSet::from([1, 3, 4]));
    }

    #[test]
    fn voters_who_all_leave_at_once_are_replaced() {
        let mut wanted = ring(&["a", "b", "c", "d", "e", "f"]);
        wanted.retain(|id, _| *id > 3);
        assert_eq!(settle(3, &wanted, &[1, 2, 3]), BTreeSet::from([4, 5, 6]));
        // the only voter of two members
        wanted.retain(|id, _| *id == 4);
        assert_eq!(settle(3, &wanted, &[1]), BTreeSet::from([4]));
        wanted.clear();
        assert_eq!(settle(3, &wanted, &[1]), BTreeSet::from([1]), "no replica can take over");
    }

    #[test]
    fn a_voter_that_is_silent_for_long_is_replaced_and_a_short_silence_changes_nothing() {
        let mut wanted = ring(&["a", "b", "c", "d"]);
        let mut silent = |ms| {
            let replica = wanted.get_mut(&2).unwrap();
            (replica.reachable, replica.silent_ms) = (false, ms);
            settle(3, &wanted, &[1, 2, 3])
        };
        assert_eq!(silent(60_000), BTreeSet::from([1, 2, 3]));
        assert_eq!(silent(700_000), BTreeSet::from([1, 3, 4]));
    }
}
