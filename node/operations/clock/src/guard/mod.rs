//! Sans-IO: decides the node's time, and whether it is credible.
//!
//! Every clock is represented by its *origin*: its reading less this machine's uptime. The origin of a clock that runs
//! evenly is constant, so readings from different moments can be compared.
//!
//! Within one boot the uptime says exactly how much time has passed, and a system's clock that departs from it has
//! jumped. Another boot hides an absence of unknown length, so the stored time is only a *floor*. The system's clock is
//! judged against that floor until it is believed or accepted.

mod peers;
#[cfg(test)]
mod tests;

pub(crate) use peers::{Report, Sample};

use crate::stored::{Departure, Stored};
use cpi::ids::MemberId;
use node_api::clock::ClockState;
use node_api::time::{Anchor, FOLLOWED_MS};
use peers::Peers;
use std::collections::BTreeMap;

/// Clocks that differ by no more than this agree.
const TOLERANCE_MS: i64 = 60_000;
/// A tolerated difference is made up at one part in this many.
const SLEW_DIVISOR: i64 = 100;
/// An absence of up to this long is believed.
const BELIEVED_ABSENCE_MS: i64 = 3_600_000;
/// While an absence is in doubt, the node works with the system's clock only if the absence is at most this long. What
/// it charges meanwhile may be signed before a correction.
const ASSUMED_ABSENCE_MS: i64 = 3 * 24 * 3_600_000;
/// The least time for which a departure must last to be accepted without peers.
const LASTING_MS_MIN: u64 = 3_600_000;
/// How long a start waits for the first peer's time.
const START_WAIT_MS: i64 = 15_000;

/// Whether two origins, or two offsets, are the same within the tolerance.
pub(crate) fn agree(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) <= TOLERANCE_MS.unsigned_abs()
}

/// A reading of this machine's clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub uptime_ms: i64,
    pub system_ms: i64,
}

impl Now {
    fn system_origin_ms(self) -> i64 {
        self.system_ms - self.uptime_ms
    }
}

/// The state machine. Call [`Self::advance`] before each other input, and about every second.
#[derive(Debug)]
pub(crate) struct Guard {
    boot_id: String,
    now: Now,
    anchor: Anchor,
    /// The origin of the stored time, while the length of an absence is in doubt.
    floor_ms: Option<i64>,
    departure: Option<Departure>,
    /// It keeps its value while no peer responds, so that a lost link does not make a wrong clock credible.
    is_disputed: bool,
    peers: Peers,
    /// The uptime at which the start stops waiting for a peer.
    waits_until_ms: Option<i64>,
}

impl Guard {
    /// `steps_ms` continues the sum of an earlier node in this process.
    pub fn new(stored: Option<Stored>, boot_id: String, now: Now, steps_ms: i64) -> Self {
        let mut guard = Self {
            boot_id,
            now,
            anchor: Anchor { origin_ms: now.system_origin_ms(), steps_ms },
            floor_ms: None,
            departure: None,
            is_disputed: false,
            peers: Peers::default(),
            waits_until_ms: Some(i64::MAX),
        };

        if let Some(stored) = stored {
            guard.resume(stored);
            guard.advance(now);
            // The time while the node was stopped is no step.
            guard.anchor.steps_ms = steps_ms;
        }
        guard
    }

    fn resume(&mut self, stored: Stored) {
        let has_same_id = !self.boot_id.is_empty() && stored.boot_id == self.boot_id;
        let is_same_boot = has_same_id && stored.uptime_ms <= self.now.uptime_ms;
        let uptime_ms = if is_same_boot { stored.uptime_ms } else { self.now.uptime_ms };
        let origin_ms = stored.time_ms - uptime_ms;

        self.anchor.origin_ms = origin_ms;
        self.floor_ms = (stored.is_lower_bound || !is_same_boot).then_some(origin_ms);
        self.departure = stored.departure;
        self.is_disputed = stored.is_disputed;
        self.peers.overruled_ms = stored.overruled_ms;

        // A short reboot adds to a departure, which has still lasted.
        let size_ms = self.now.system_origin_ms() - origin_ms;
        if let Some(departure) = &mut self.departure
            && !is_same_boot
            && (0..=BELIEVED_ABSENCE_MS).contains(&(size_ms - departure.size_ms))
        {
            departure.size_ms = size_ms;
        }
    }

    /// Takes a new reading of the clocks.
    pub fn advance(&mut self, now: Now) {
        let elapsed_ms = (now.uptime_ms - self.now.uptime_ms).max(0);
        self.now = now;

        match self.floor_ms {
            Some(floor_ms) => self.compare_with_floor(floor_ms, elapsed_ms),
            None => self.compare_with_uptime(elapsed_ms),
        }

        self.waits_until_ms = self.waits_until_ms.filter(|until_ms| now.uptime_ms < *until_ms);
        self.peers.expire(now);
        self.judge();
    }

    /// Sets the other members that could report their time, connected or not. The first call begins the wait.
    pub fn set_members(&mut self, members: &[MemberId]) {
        self.peers.samples.retain(|member, _| members.contains(member));

        if members.is_empty() {
            self.waits_until_ms = None;
            self.is_disputed = false;
            return;
        }

        self.waits_until_ms = self.waits_until_ms.map(|until_ms| until_ms.min(self.now.uptime_ms + START_WAIT_MS));
        if self.peers.count_agreeing(self.anchor.origin_ms) == members.len() {
            self.peers.overruled_ms.clear();
        }
    }

    /// Takes the responses of one poll together, so that the fastest peer is no majority by itself.
    pub fn receive(&mut self, samples: Vec<(MemberId, Sample)>) {
        self.peers.samples.extend(samples);
        self.judge();
    }

    /// An operator states that the system's clock is right.
    pub fn confirm(&mut self) {
        let former_origin_ms = self.anchor.origin_ms;
        if self.departure.is_some() {
            self.accept();
        }

        self.peers.overrule(self.anchor.origin_ms, former_origin_ms);
        self.is_disputed = false;
        self.waits_until_ms = None;
    }

    fn compare_with_uptime(&mut self, elapsed_ms: i64) {
        let size_ms = self.now.system_origin_ms() - self.anchor.origin_ms;
        if !agree(size_ms, 0) {
            return self.track_departure(size_ms, elapsed_ms);
        }

        let is_followed = size_ms.unsigned_abs() <= FOLLOWED_MS;
        let slew_ms = elapsed_ms / SLEW_DIVISOR;
        self.anchor.origin_ms += if is_followed { size_ms } else { size_ms.clamp(-slew_ms, slew_ms) };
        self.departure = None;
    }

    fn compare_with_floor(&mut self, floor_ms: i64, elapsed_ms: i64) {
        let system_origin_ms = self.now.system_origin_ms();
        let size_ms = system_origin_ms - floor_ms;
        self.move_to(if (0..=ASSUMED_ABSENCE_MS).contains(&size_ms) { system_origin_ms } else { floor_ms });

        if (-TOLERANCE_MS..=BELIEVED_ABSENCE_MS).contains(&size_ms) {
            self.floor_ms = None;
            self.departure = None;
        } else {
            self.track_departure(size_ms, elapsed_ms);
        }
    }

    fn track_departure(&mut self, size_ms: i64, elapsed_ms: i64) {
        match &mut self.departure {
            Some(departure) if agree(departure.size_ms, size_ms) => {
                departure.lasted_ms = departure.lasted_ms.saturating_add_signed(elapsed_ms);
            }
            _ => self.departure = Some(Departure { size_ms, lasted_ms: 0 }),
        }
    }

    fn judge(&mut self) {
        if self.is_contradicted()
            && let Some(departure) = &mut self.departure
        {
            departure.lasted_ms = 0;
        }

        let is_supported = self.peers.majority_agrees(self.now.system_origin_ms());
        if self.departure.is_some() && (is_supported || self.accepted_in_ms() == Some(0)) {
            self.accept();
        }

        if let Some(is_disputed) = self.peers.dispute(self.anchor.origin_ms) {
            self.is_disputed = is_disputed;
            self.waits_until_ms = None;
        }
    }

    fn is_contradicted(&self) -> bool {
        self.peers.contradict(self.now.system_origin_ms(), self.anchor.origin_ms)
    }

    fn accept(&mut self) {
        let system_origin_ms = self.now.system_origin_ms();
        if !agree(system_origin_ms, self.anchor.origin_ms) {
            // Both were about the time that is now given up.
            self.peers.overruled_ms.clear();
            self.is_disputed = false;
        }

        self.move_to(system_origin_ms);
        self.floor_ms = None;
        self.departure = None;
    }

    fn move_to(&mut self, origin_ms: i64) {
        let step_ms = origin_ms - self.anchor.origin_ms;

        // From the floor, the node's time only makes up for an absence, which has elapsed.
        let is_absence = step_ms > 0 && self.floor_ms == Some(self.anchor.origin_ms);
        if step_ms.unsigned_abs() > FOLLOWED_MS && !is_absence {
            self.anchor.steps_ms += step_ms;
        }
        self.anchor.origin_ms = origin_ms;
    }

    pub fn state(&self) -> ClockState {
        match self.departure {
            Some(departure) if self.floor_ms.is_some() && departure.size_ms > 0 => ClockState::LongAbsence,
            Some(_) => ClockState::Jumped,
            None if self.is_disputed => ClockState::Disputed,
            None if self.waits_until_ms.is_some() => ClockState::Starting,
            None => ClockState::Credible,
        }
    }

    pub fn anchor(&self) -> Anchor {
        self.anchor
    }

    pub fn departure(&self) -> Option<Departure> {
        self.departure
    }

    pub fn samples(&self) -> &BTreeMap<MemberId, Sample> {
        &self.peers.samples
    }

    /// How much longer the departure must last. `None` if there is none, or a peer contradicts it.
    pub fn accepted_in_ms(&self) -> Option<u64> {
        let departure = self.departure.filter(|_| !self.is_contradicted())?;
        let needed_ms = departure.size_ms.unsigned_abs().max(LASTING_MS_MIN);
        Some(needed_ms.saturating_sub(departure.lasted_ms))
    }

    pub fn report(&self) -> Report {
        Report {
            node_ms: self.now.uptime_ms + self.anchor.origin_ms,
            system_ms: self.now.system_ms,
            has_departed: self.departure.is_some(),
            is_outvoted: self.peers.outvote(self.anchor.origin_ms),
        }
    }

    pub fn stored(&self) -> Stored {
        Stored {
            time_ms: self.now.uptime_ms + self.floor_ms.unwrap_or(self.anchor.origin_ms),
            boot_id: self.boot_id.clone(),
            uptime_ms: self.now.uptime_ms,
            is_lower_bound: self.floor_ms.is_some(),
            departure: self.departure,
            is_disputed: self.is_disputed,
            overruled_ms: self.peers.overruled_ms.clone(),
        }
    }
}
