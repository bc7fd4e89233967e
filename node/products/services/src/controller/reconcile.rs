//! One round of the controller: scales, gives up a broken version, retires replicas and adds new ones.

use super::{Controller, Phase, Replica, SETTLE_MS, Stage, UNREADY_MAX_MS, UNTRIED_MAX_MS};
use cpi::units::DurationText;
use node_api::services::ReplicaState::{Draining, Ready, Starting, Unready, Waiting};
use std::cmp::Reverse;

/// A version that is not proven is given up after this many failures, unless one of its replicas works.
pub(super) const FAILURES_MAX: u32 = 3;
/// The delay before a new replica doubles each time that as many have failed as are wanted, up to this.
const BACKOFF_MAX_MS: u64 = 600_000;
/// Failures are forgotten once a replica is ready and none has failed for this long.
const FORGET_AFTER_MS: u64 = 1_800_000;

impl Controller {
    /// `load` is the highest number of requests in flight and queued since the last tick.
    pub fn tick(&mut self, now: u64, load: u32) {
        self.enforce_duration(now);
        self.rescale(now, load);
        self.enforce_timeouts(now);
        self.judge_traffic(now);
        self.judge_version(now);
        let moving = self.spread(now);
        self.retire(now, moving);
        self.yield_to_shutdowns(now);
        if !self.is_held {
            self.launch(now);
        }
    }

    fn enforce_duration(&mut self, now: u64) {
        if self.spec().max_duration_s.is_some() && self.health.values().any(|health| health.running_since.is_some()) {
            self.state.began_ms.get_or_insert(now);
        }
        self.state.is_expired |= self.stops_at_ms().is_some_and(|at| now >= at);
    }

    fn rescale(&mut self, now: u64, load: u32) {
        // A model may take longer to load than its first client waits.
        if self.state.wanted > 0 && !self.numbers(now, &[Starting]).is_empty() {
            self.scaler.want(now, 1);
        }
        let (concurrency, window_ms) = (self.spec().concurrency, self.spec().scale_down_after_s * 1000);
        let needed = self.scaler.sample(now, load, concurrency, window_ms);
        let state = &mut self.state;
        let is_stopped = state.is_down || state.is_expired || self.awaits_volume;
        state.wanted = if is_stopped { 0 } else { needed.max(state.min_replicas).min(state.max_replicas) };
    }

    pub(super) fn set_stage(&mut self, number: u32, stage: Stage) {
        if let Some(replica) = self.state.replicas.get_mut(&number) {
            replica.stage = stage;
        }
    }

    fn enforce_timeouts(&mut self, now: u64) {
        // A replica that is replaced before its time limit has not failed, so the timeout must come earlier.
        let start_ms = (self.spec().start_timeout_s * 1000).min(self.version().max_runtime_ms / 2);
        let drain_ms = self.spec().drain_timeout_s * 1000;
        for number in self.numbers(now, &[Starting, Unready, Draining]) {
            let (replica, Some(health)) = (&self.state.replicas[&number], self.health.get(&number)) else { continue };
            let is_beyond_hope = self.failing_ms(now, number) >= self.unready_after_ms() + UNREADY_MAX_MS;
            let is_stalled = is_beyond_hope && health.faulty_since.is_some();
            let cause = match replica.stage {
                // The load was read before the gateway knew of the draining, unless a tick has passed.
                Stage::Draining { since_ms }
                    if now > since_ms && (health.in_flight == 0 || is_stalled || now >= since_ms + drain_ms) =>
                {
                    None
                }
                Stage::Draining { .. } => continue,
                _ if is_stalled => None,
                _ if replica.was_ready && is_beyond_hope => Some("it stopped passing its probes".to_owned()),
                _ if !replica.was_ready && health.running_since.is_some_and(|since| now >= since + start_ms) => {
                    Some(format!("it was not ready within {} (`start_timeout`)", DurationText { ms: start_ms }))
                }
                _ => continue,
            };
            if let Some(cause) = cause {
                let cause = format!("{cause}: {}", health.probe_error.as_deref().unwrap_or("no probe has ended"));
                self.fail(now, number, cause);
            }
            self.set_stage(number, Stage::Stopping);
        }
    }

    pub(super) fn has_current(&self, numbers: &[u32]) -> bool {
        numbers.iter().any(|number| self.state.replicas[number].version == self.state.current)
    }

    /// Whether a replica has shown that the current version works. One whose requests fail is ready for a while too.
    pub(super) fn has_working(&self, now: u64) -> bool {
        let mut ready = self.numbers(now, &[Ready]);
        ready.retain(|number| self.is_settled(now, *number));
        self.has_current(&ready)
    }

    /// Whether the current version has failed so often that no more of its replicas are started.
    fn is_suspect(&self, now: u64) -> bool {
        self.state.failures >= FAILURES_MAX && !self.version().is_proven && !self.has_working(now)
    }

    /// Reports that a replica's environment cannot be built, before its end is observed. Another replica would only
    /// repeat the build, so a version that has never served is given up at once.
    pub fn build_failed(&mut self, number: u32, cause: &str) {
        let state = &mut self.state;
        let Some(replica) = state.replicas.get(&number) else { return };
        let Some(version) = state.versions.get_mut(&replica.version) else { return };

        if replica.version == state.current && replica.stage == Stage::Active && !version.has_served {
            version.broken.get_or_insert_with(|| cause.to_owned());
            state.failures = state.failures.max(FAILURES_MAX);
        }
    }

    fn judge_version(&mut self, now: u64) {
        let Some(failure) = self.state.last_failure.clone() else { return };
        if now >= failure.at_ms + FORGET_AFTER_MS && self.has_current(&self.numbers(now, &[Ready])) {
            (self.state.failures, self.state.denials) = (0, 0);
        }
        // A replica that is still starting or settling may show that the others failed through their pools.
        if !self.is_suspect(now) || self.has_current(&self.numbers(now, &[Starting, Ready])) {
            return;
        }
        let broken = self.cause_of_failures(now, &failure.cause);
        let serving = self.numbers(now, &[Ready]).into_iter().map(|number| self.state.replicas[&number].version);
        let fallback =
            serving.filter(|version| self.state.versions[version].broken.is_none()).max().or(self.previous());
        if let Some(version) = self.state.versions.get_mut(&self.state.current) {
            version.broken.get_or_insert(broken);
        }
        if let Some(fallback) = fallback {
            self.switch_to(fallback);
        }
    }

    fn cause_of_failures(&self, now: u64, last: &str) -> String {
        let mut faulty = self.numbers(now, &[Unready]);
        faulty.retain(|number| self.health.get(number).is_some_and(|health| health.is_fault_counted));
        if self.has_current(&faulty) {
            return format!("its requests fail; the last replica: {last}");
        }

        let cause = format!("{} replicas failed; the last: {last}", self.state.failures);
        if self.spec().port.is_none() || self.state.last_number <= self.state.failures {
            return cause;
        }
        format!(
            "{cause}. If `service.port` was taken in a shared network, listen on `$PORT` instead, or set `surge: 0`"
        )
    }

    /// Whether a replica is in the last `1 / parts` of its `max_runtime`.
    fn is_in_last(&self, now: u64, number: u32, parts: u64) -> bool {
        let limit_ms = self.state.versions[&self.state.replicas[&number].version].max_runtime_ms;
        let Some(Phase::Running { started_ms, .. }) = self.phase(number) else { return false };
        now >= started_ms + limit_ms - limit_ms / parts
    }

    /// How many replicas of the floor, or how many others, are wanted.
    pub(super) fn wanted_of(&self, is_floor: bool) -> usize {
        let floor = self.spec().guaranteed.min(self.state.wanted);
        (if is_floor { floor } else { self.state.wanted - floor }) as usize
    }

    /// The replicas of one kind that need no replacement, those most worth keeping first.
    pub(super) fn sound(&self, now: u64, is_floor: bool) -> Vec<u32> {
        let mut numbers = self.numbers(now, &[Waiting, Starting, Ready]);
        numbers.retain(|number| {
            let replica = &self.state.replicas[number];
            (replica.version, replica.is_floor, replica.is_preempted) == (self.state.current, is_floor, false)
                && replica.notice.is_none()
                && !self.is_in_last(now, *number, 4)
                && self.version().broken.is_none()
        });
        // The first replica of each region comes before the second of any, so that scaling down keeps them spread.
        let all = numbers.clone();
        numbers.sort_by_cached_key(|number| {
            let state = self.replica_state(now, *number);
            let older_there =
                all.iter().filter(|other| *other < number && self.region(**other) == self.region(*number)).count();
            (state != Ready, state != Starting, older_there, *number)
        });
        numbers
    }

    /// Whether a replica can take over the requests of another.
    pub(super) fn is_settled(&self, now: u64, number: u32) -> bool {
        let Some(health) = self.health.get(&number) else { return false };
        let Some((first, last)) = health.passed else { return false };

        let is_tried = !health.verdict.is_untried || now >= first + UNTRIED_MAX_MS;
        let is_working = self.replica_state(now, number) == Ready && health.faulty_since.is_none();
        is_working && is_tried && last >= first + SETTLE_MS
    }

    fn retire(&mut self, now: u64, moving: Option<u32>) {
        let kept: Vec<u32> = [true, false]
            .into_iter()
            .flat_map(|kind| self.sound(now, kind).into_iter().take(self.wanted_of(kind)))
            .chain(moving)
            .collect();
        for number in self.numbers(now, &[Waiting, Starting]).into_iter().filter(|number| !kept.contains(number)) {
            self.set_stage(number, Stage::Stopping);
        }
        let mut others = self.numbers(now, &[Ready, Unready]);
        others.retain(|number| !kept.contains(number));
        others.sort_by_cached_key(|number| {
            (self.is_settled(now, *number), Reverse(self.is_in_last(now, *number, 8)), *number)
        });
        for number in others {
            // Without spare capacity, one replica at a time must make room. Before its time limit that is better than
            // losing all at once.
            let is_overdue = self.is_in_last(now, number, 8) && self.state.wanted > 1;
            // One that must leave its machine makes no room for its replacement.
            let makes_room = (self.spec().surge == Some(0) || is_overdue) && !self.has_notice(number);
            let missing_max = usize::from(makes_room);
            let mut rest = self.numbers(now, &[Ready]);
            rest.retain(|other| *other != number && self.is_settled(now, *other));
            let floor = rest.iter().filter(|other| self.state.replicas[*other].is_floor).count();
            let keeps_floor = !self.state.replicas[&number].is_floor || floor + missing_max >= self.wanted_of(true);
            if keeps_floor && rest.len() + missing_max >= self.state.wanted as usize {
                self.set_stage(number, Stage::Draining { since_ms: now });
            }
        }
    }

    fn launch(&mut self, now: u64) {
        let rounds =
            self.state.failures.saturating_add(self.state.denials).saturating_sub(1) / self.state.wanted.max(1);
        let backoff_ms = (1_000_u64 << rounds.min(20)).min(BACKOFF_MAX_MS);
        let is_early = self.state.last_failure.as_ref().is_some_and(|failure| now < failure.at_ms + backoff_ms);
        if is_early || self.version().broken.is_some() || self.is_suspect(now) {
            return;
        }
        let (wanted, max) = (self.state.wanted as usize, self.state.max_replicas as usize);
        let surge = self.spec().surge.map_or(wanted.div_ceil(4), |surge| surge as usize);
        let (leaving, staying): (Vec<u32>, Vec<u32>) =
            self.numbers(now, &[Waiting, Starting, Ready]).into_iter().partition(|number| self.has_notice(*number));

        let active = staying.len();
        let draining = self.numbers(now, &[Draining]).len();
        let unready = self.numbers(now, &[Unready]).len() + leaving.len();
        // Unready and leaving replicas do not count, or the loss of a region would be repaired one surge at a time.
        let mut room = (wanted + surge).saturating_sub(active);
        room = room.min((max + surge).saturating_sub(active + draining + unready.saturating_sub(max)));
        if surge == 0 && self.spec().port.is_some() {
            room = room.min(wanted.saturating_sub(self.state.replicas.len() - unready));
        }
        for is_floor in [true, false] {
            let missing = self.wanted_of(is_floor).saturating_sub(self.sound(now, is_floor).len()).min(room);
            room -= missing;
            for _ in 0..missing {
                self.state.last_number += 1;
                let replica = Replica { version: self.state.current, is_floor, ..Replica::default() };
                self.state.replicas.insert(self.state.last_number, replica);
            }
        }
    }
}
