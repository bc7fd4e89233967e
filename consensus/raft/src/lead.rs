//! Periodic maintenance. Every replica adapts its timers to the voters' round trip and triggers snapshots. The leader
//! also sends beacons and moves the Raft membership one step at a time towards the policy.

use crate::clock::wall;
use crate::handle::{Inner, Metrics, RegistryHandle};
use crate::timers::{Drift, Timers, Turn};
use crate::types::Peer;
use crate::uptime::Uptimes;
use crate::voters;
use crate::voters::{Class, MembershipTarget, REPLACE_AFTER_MS, Replica, Step};
use crate::wire::PeerRequest;
use bytes::Bytes;
use consensus_base::shared::WeakShared;
use consensus_base::time::Timestamp;
use consensus_registry::freshness::beacon::Beacon;
use consensus_registry::freshness::moment::Moment;
use consensus_registry::{RegistryReader, Standing, Summary};
use cpi::ids::MemberId;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, ServerState};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::{Duration, Instant};

/// Beacon interval of an idle registry. The maintenance loop ticks twice per interval.
const BEAT: Duration = Duration::from_secs(1);
/// A learner may become a voter if its log is at most this many entries behind.
const CAUGHT_UP_ENTRIES: u64 = 256;
/// A log that has grown at all is snapshotted after this time, so that a restart never replays days of entries.
const SNAPSHOT_EVERY: Duration = Duration::from_secs(3600);
/// Maximum time that the next snapshot waits for a peer that is still reading the previous one, or the entries after
/// it.
const SNAPSHOT_DELAY_MAX: Duration = Duration::from_secs(4 * 3600);
/// That wait also ends at this multiple of the snapshot threshold, so that a slow reader cannot fill the disk.
const LOG_GROWTH_MAX: u64 = 64;
/// How long the round trip reported in a leader's beacon stays valid.
const BEACON_RTT_TTL: Duration = Duration::from_secs(10);
/// Minimum interval between log messages about a wrong clock.
const CLOCK_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The last beacon that this node signed.
#[derive(Debug, Default)]
struct LastBeacon {
    /// Its timestamp.
    at: Timestamp,
    /// Its term and index, and the local time of signing.
    signed: Option<((u64, u64), Instant)>,
}

impl LastBeacon {
    /// Whether a beacon is due at `now`: the term or index changed, or the last one is about a second old. Signing,
    /// sending and verifying beacons is a large part of an idle registry's cost.
    fn is_old(&self, term: u64, index: u64, now: Instant) -> bool {
        self.signed.is_none_or(|(signed, since)| {
            // Allow for jitter: the second tick comes slightly before or after a full interval.
            signed != (term, index) || now.saturating_duration_since(since) >= BEAT * 3 / 4
        })
    }
}

impl RegistryHandle {
    /// The leader's work per tick: send a beacon if one is due, and make at most one membership change.
    async fn lead(&self, uptimes: &mut Uptimes, last_beacon: &mut LastBeacon) {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        self.advance_proof();
        if metrics.state != ServerState::Leader || !self.quorum_confirmed(&metrics) {
            uptimes.pause();
            return;
        }
        let reader = self.reader();
        let Some(summary) = reader.summary() else { return };
        if last_beacon.is_old(metrics.current_term, summary.applied, Instant::now()) {
            self.send_beacon(&metrics, &summary, last_beacon);
        }
        let membership = metrics.membership_config.membership();
        if membership.get_joint_config().len() > 1 {
            // A previous leader died during joint consensus. Finish the change to the newest set.
            if let Some(last) = membership.get_joint_config().last() {
                self.change(Step::SetVoters(last.clone())).await;
            }
            return;
        }

        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let learners: BTreeSet<u64> = membership.non_write_voter_ids().collect();
        let wanted = self.candidates(&reader, &metrics, &voters, uptimes);

        // Raft lets a leader that has become a learner go on leading.
        let me = self.inner.raft_id;
        if !voters.contains(&me) && wanted.contains_key(&me) && self.successor().is_some() {
            return self.step_down().await;
        }

        let policy = reader.policy();
        let replace_after_ms = REPLACE_AFTER_MS.min(reader.rules().notice_ms.unwrap_or(u64::MAX));
        let target = MembershipTarget { voters: policy.voters, learners: policy.learners, replace_after_ms };
        if let Some(step) = voters::next_step(me, target, &wanted, &voters, &learners) {
            self.change(step).await;
        }
    }

    /// The replicas that may be voters or learners, by Raft id.
    fn candidates(
        &self,
        reader: &RegistryReader,
        metrics: &Metrics,
        voters: &BTreeSet<u64>,
        uptimes: &mut Uptimes,
    ) -> BTreeMap<u64, Replica> {
        let rules = reader.rules();
        let last = metrics.last_log_index.unwrap_or(0);
        let timers = self.inner.timers();
        let now = Instant::now();

        let mut wanted = BTreeMap::new();
        let mut excluded = BTreeSet::new();
        for record in reader.roster().into_iter().filter(|record| record.standing == Standing::Active) {
            let id = record.raft_id;
            let is_me = id == self.inner.raft_id;
            let rtt = self.inner.transport.rtt_ms(record.member);
            let reachable = is_me || rtt.is_some();

            let presence = uptimes.observe(id, reachable, now);
            let unchanged_ms = presence.unchanged_for.as_millis() as u64;

            let elector = reader.elector(record.member);
            if elector.dormant_since.is_some() || rules.excluded_voters.contains(&record.member) {
                excluded.insert(id);
            }

            // A replica too distant for the current timers would vote, but never respond in time.
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&id)).copied().flatten();
            let keeps_up = matched.is_some_and(|id| id.index() + CAUGHT_UP_ENTRIES >= last)
                && rtt.is_some_and(|rtt| timers.bear(u64::from(rtt)));

            let replica = Replica {
                member: record.member.0,
                city: record.place.city,
                reachable,
                caught_up: is_me || keeps_up,
                rtt_ms: rtt.unwrap_or(u32::MAX),
                silent_ms: if reachable { 0 } else { unchanged_ms },
                reachable_ms: if reachable { unchanged_ms } else { 0 },
                class: Class {
                    is_unnamed: !rules.named_voters.contains(&record.member),
                    is_on_probation: elector.probation.is_some(),
                    is_outbound_only: elector.is_outbound_only,
                    is_unsteady: presence.is_unsteady,
                },
            };
            wanted.insert(id, replica);
        }

        voters::exclude(&mut wanted, &excluded, voters);
        wanted
    }

    /// Signs a beacon and sends it to all voters and learners. Followers receive it with the entries that they pull.
    fn send_beacon(&self, metrics: &Metrics, summary: &Summary, last_beacon: &mut LastBeacon) {
        // Replicas order beacons by timestamp, so keep it increasing even if the clock is set back.
        last_beacon.at = wall().max(Timestamp(last_beacon.at.0 + 1));
        last_beacon.signed = Some(((metrics.current_term, summary.applied), Instant::now()));
        let beacon = Beacon {
            term: metrics.current_term,
            leader: self.inner.raft_id,
            index: summary.applied,
            hash: summary.hash,
            at: last_beacon.at,
            round_trip_ms: self.round_trip_ms(metrics),
        };
        let envelope: Bytes = beacon.seal(summary.federation, &self.inner.signing_key).into();
        self.inner.proof.lock().unwrap_or_else(PoisonError::into_inner).sealed(beacon, Moment::now());
        self.inner.beacon.lock().unwrap_or_else(PoisonError::into_inner).take(beacon, envelope.clone(), Moment::now());
        let replicas: BTreeSet<u64> =
            metrics.membership_config.membership().nodes().map(|(_, peer)| peer.member).collect();
        for to in replicas.into_iter().map(MemberId).filter(|to| *to != self.inner.member) {
            let (handle, envelope) = (self.clone(), envelope.clone());
            if handle.inner.transport.rtt_ms(to).is_some() {
                tokio::spawn(async move { handle.ask(to, &PeerRequest::Beacon { envelope }, BEAT).await });
            }
        }
    }

    async fn change(&self, step: Step) {
        let raft = &self.inner.raft();
        tracing::info!(?step, "changing the registry's Raft membership");
        let changed = match step.clone() {
            Step::AddLearner { id, member } => raft.add_learner(id, Peer { member }, false).await.map(drop),
            // A removed voter stays as a learner until it is no longer needed.
            Step::SetVoters(voters) => raft.change_membership(voters, true).await.map(drop),
            Step::Remove(id) => raft.change_membership(ChangeMembers::RemoveNodes([id].into()), true).await.map(drop),
        };
        if let Err(error) = changed {
            tracing::warn!(?step, %error, "failed to change the Raft membership; will retry");
        }
    }
}

impl RegistryHandle {
    /// The largest round trip to a current or prospective voter, in ms.
    fn round_trip_ms(&self, metrics: &Metrics) -> u32 {
        let membership = metrics.membership_config.membership();
        let me = self.inner.raft_id;
        let voters = membership.voter_ids().count();
        // While there are fewer than three voters, the learners are prospective voters.
        let counts = |id: u64| id != me && (voters < 3 || membership.voter_ids().any(|voter| voter == id));
        let round_trips = membership
            .nodes()
            .filter(|(id, _)| counts(**id))
            .filter_map(|(_, peer)| self.inner.transport.rtt_ms(MemberId(peer.member)));
        round_trips.max().unwrap_or(0)
    }

    /// Adapts the timers to the largest round trip that this replica or the leader observes.
    async fn adapt_timers(&self, drift: &mut Drift) {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        // Only voters and learners need election timers.
        if metrics.membership_config.membership().get_node(&self.inner.raft_id).is_none() {
            return;
        }
        let held = self.inner.proof.lock().unwrap_or_else(PoisonError::into_inner).held;
        let leader_ms =
            held.filter(|(_, received)| received.age() < BEACON_RTT_TTL).map_or(0, |(beacon, _)| beacon.round_trip_ms);
        let round_trip = self.round_trip_ms(&metrics).max(leader_ms);
        let running = self.inner.timers();
        // Nearby voters respond before a second candidate starts, so their timeout slots need no update.
        let far = u64::from(round_trip) * 8 > running.heartbeat_ms;
        let voters = metrics.membership_config.membership().voter_ids();
        let turn = if far { Turn::of(self.inner.raft_id, voters) } else { running.turn };
        let wanted = Timers::of(u64::from(round_trip), self.inner.again.floor, turn);
        if drift.observe(running, wanted, metrics.state == ServerState::Leader) {
            self.retime(wanted, self.successor()).await;
        }
    }

    /// The voter to transfer leadership to; `None` unless this replica leads. A voter that has just failed still looks
    /// caught up, and for a while even connected, so this takes the one with the latest acknowledgement.
    pub(super) fn successor(&self) -> Option<u64> {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        let (matched, acknowledged) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
        let (membership, last) = (metrics.membership_config.membership(), metrics.last_log_index.unwrap_or(0));
        let candidate = |id: u64| {
            let rtt_ms = self.inner.transport.rtt_ms(MemberId(membership.get_node(&id)?.member))?;
            let is_caught_up = matched.get(&id).copied().flatten()?.index() + CAUGHT_UP_ENTRIES >= last;
            is_caught_up.then_some((Reverse(acknowledged.get(&id).copied().flatten()?), rtt_ms, id))
        };
        let others = membership.voter_ids().filter(|id| *id != self.inner.raft_id);
        others.filter_map(candidate).min().map(|(_, _, id)| id)
    }

    /// Logs an error if this node leads and its clock is being ignored as too far ahead.
    fn watch_clock(&self, warned_at: &mut Option<Instant>) {
        let leads = self.inner.raft().metrics().borrow_watched().state == ServerState::Leader;
        let (clock, stamp) = (wall(), self.stamp());
        if leads && stamp < clock && warned_at.is_none_or(|at| at.elapsed() >= CLOCK_WARNING_INTERVAL) {
            let ahead_s = (clock.0 - stamp.0) / 1000;
            tracing::error!(
                ahead_s,
                "this node leads the registry and its clock is more than a day ahead of the previous leader's: correct the \
                 wrong clock; one day after the leader change, this node's clock will be used"
            );
            *warned_at = Some(Instant::now());
        }
    }

    /// Triggers a snapshot once the log is large or old enough. A snapshot purges the entries after the previous one,
    /// so it is delayed while a peer reads that one; otherwise a peer on a slow link would restart forever and never
    /// catch up.
    async fn keep_log_short(&self, newest: &mut (u64, Instant)) {
        let raft = self.inner.raft();
        let metrics = raft.metrics().borrow_watched().clone();
        let index = |id: Option<crate::types::LogId>| id.map_or(0, |id| id.index());
        let (applied, snapshot) = (index(metrics.last_applied), index(metrics.snapshot));
        if snapshot != newest.0 {
            *newest = (snapshot, Instant::now());
        }
        let age = newest.1.elapsed();
        let (times, longest) =
            if self.inner.state.is_read() { (LOG_GROWTH_MAX, SNAPSHOT_DELAY_MAX) } else { (1, SNAPSHOT_EVERY) };
        let due = self.inner.again.log_is_long(times) || age >= longest;
        if due && applied > snapshot {
            self.inner.again.reset_appended();
            newest.1 = Instant::now();
            if let Err(error) = raft.trigger().snapshot().await {
                tracing::warn!(%error, "failed to trigger a snapshot");
            }
        }
    }
}

/// The maintenance loop. Ticks twice a second until the handle is dropped.
pub(super) async fn beat(inner: WeakShared<Inner>) {
    let mut ticks = tokio::time::interval(BEAT / 2);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut uptimes = Uptimes::default();
    let mut last_beacon = LastBeacon::default();
    let mut drift = Drift::default();
    let (mut newest, mut warned_at) = ((0, Instant::now()), None);
    loop {
        ticks.tick().await;
        let Some(inner) = inner.upgrade() else { return };
        let handle = RegistryHandle { inner };
        handle.restart_if_stopped().await;
        handle.adapt_timers(&mut drift).await;
        handle.keep_log_short(&mut newest).await;
        handle.lead(&mut uptimes, &mut last_beacon).await;
        handle.watch_clock(&mut warned_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_beacon_is_due_on_the_next_tick_after_a_change_and_every_second_tick_otherwise() {
        let start = Instant::now();
        let half_beat = BEAT / 2;
        assert!(LastBeacon::default().is_old(1, 7, start), "no beacon was sent yet");
        let last_beacon = LastBeacon { at: Timestamp(5), signed: Some(((1, 7), start)) };
        assert!(!last_beacon.is_old(1, 7, start + half_beat));
        assert!(last_beacon.is_old(1, 8, start + half_beat), "something was committed");
        assert!(last_beacon.is_old(2, 7, start + half_beat), "another term");
        let early = Duration::from_millis(20);
        assert!(last_beacon.is_old(1, 7, start + 2 * half_beat - early), "timer ticks are not exact");
    }
}
