//! Derives Raft's timers from the voters' round trip and rank, and detects when the running timers need to change.

/// Lower bounds for the timers, however close the voters are. With shorter timers, a busy machine would look dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimerFloor {
    /// The shortest heartbeat interval, in ms.
    pub heartbeat_ms: u64,
    /// The shortest election time-out, in ms.
    pub election_ms: u64,
}

/// A replica's slot in the staggered election timeouts. Each voter's timeout is one round trip after the previous
/// one's, so votes arrive before the next candidate starts and are not split, however distant the voters are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Turn {
    /// Number of voters with a smaller Raft id. `None` for a non-voter, whose timeout is drawn from all slots.
    rank: Option<u64>,
    /// Number of slots: the voter count, clamped to between 3 and 7.
    voters: u64,
}

impl Turn {
    /// A registry has at most seven voters.
    const VOTERS_MAX: u64 = 7;

    /// The slot of `id` among `voters`.
    pub fn of(id: u64, voters: impl IntoIterator<Item = u64>) -> Self {
        let (mut smaller, mut count, mut votes) = (0, 0, false);
        for voter in voters {
            smaller += u64::from(voter < id);
            count += 1;
            votes |= voter == id;
        }
        let voters = count.clamp(3, Self::VOTERS_MAX);
        Self { rank: votes.then_some(smaller.min(voters - 1)), voters }
    }
}

/// Timers in ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    /// The heartbeat interval. A heartbeat that takes longer counts as lost.
    pub heartbeat_ms: u64,
    /// The minimum election timeout. openraft counts it from the end of the leader lease, which lasts
    /// `election_ms_max`.
    pub election_ms_min: u64,
    /// The maximum election timeout, and the length of the leader lease after a heartbeat.
    pub election_ms_max: u64,
    /// The slot that these election timeouts belong to.
    pub turn: Turn,
}

/// Cap on the round trip used for timers, which bounds the time without a leader. The resulting heartbeat interval still
/// bears a round trip of twice this.
const ROUND_TRIP_MS_MAX: u64 = 1_000;
/// Consecutive checks that must find the timers too short before they change.
const CHECKS_TOO_SHORT: u32 = 6;
/// Consecutive checks that must find a different slot before the timers change.
const CHECKS_WRONG_SLOT: u32 = 10;
/// Consecutive checks that must find the timers too long before they change.
const CHECKS_TOO_LONG: u32 = 16;
/// Further checks that the leader waits, so that its successor does not restart during the leadership transfer.
const CHECKS_LEADER: u32 = 6;

impl Timers {
    /// With R as the voters' round trip, the heartbeat interval is 2 R, but at least `floor`. The first slot's
    /// election timeout is 5 R to 6 R, so it starts an election 11 R to 12 R after the last heartbeat. Each later slot
    /// adds R.
    pub fn of(round_trip_ms: u64, floor: TimerFloor, turn: Turn) -> Self {
        let heartbeat_ms = (2 * round_trip_ms.min(ROUND_TRIP_MS_MAX)).max(floor.heartbeat_ms);
        let step = heartbeat_ms.div_ceil(2);
        // The last slot's lease must end before the first slot starts an election, or it would refuse to vote.
        let first = (5 * step).max(turn.voters * step).max(floor.election_ms);
        let (from, until) = turn.rank.map_or((0, turn.voters), |rank| (rank, rank + 1));
        Self { heartbeat_ms, election_ms_min: first + from * step, election_ms_max: first + until * step, turn }
    }

    /// Whether heartbeats over this round trip are acknowledged in time.
    pub fn bear(self, round_trip_ms: u64) -> bool {
        round_trip_ms < self.heartbeat_ms
    }
}

/// Hysteresis for timer changes. Expects one check every half second.
#[derive(Debug, Default)]
pub struct Drift {
    too_short: u32,
    too_long: u32,
    out_of_turn: u32,
}

impl Drift {
    /// Whether `wanted` should replace `running`: after three seconds if the heartbeat interval is a fifth too short,
    /// after eight if it is half again as long as needed, and after five if the slot has changed. A leader waits three
    /// seconds longer.
    pub fn observe(&mut self, running: Timers, wanted: Timers, is_leader: bool) -> bool {
        let short = wanted.heartbeat_ms * 4 > running.heartbeat_ms * 5;
        let long = wanted.heartbeat_ms * 3 < running.heartbeat_ms * 2;
        let count = |streak: u32, found: bool| if found { streak + 1 } else { 0 };
        self.too_short = count(self.too_short, short);
        self.too_long = count(self.too_long, long);
        self.out_of_turn = count(self.out_of_turn, running.turn != wanted.turn);
        let extra = if is_leader { CHECKS_LEADER } else { 0 };
        let change = self.too_short >= CHECKS_TOO_SHORT + extra
            || self.too_long >= CHECKS_TOO_LONG + extra
            || self.out_of_turn >= CHECKS_WRONG_SLOT + extra;
        if change {
            *self = Self::default();
        }
        change
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLOOR: TimerFloor = TimerFloor { heartbeat_ms: 160, election_ms: 480 };

    fn turn(rank: u64) -> Turn {
        Turn::of([1, 4, 9][rank as usize], [1, 4, 9])
    }

    #[test]
    fn timers_follow_the_round_trip_above_their_floor() {
        let shown = |timers: Timers| (timers.heartbeat_ms, timers.election_ms_min, timers.election_ms_max);
        assert_eq!(shown(Timers::of(200, FLOOR, turn(0))), (400, 1000, 1200));
        assert_eq!(shown(Timers::of(200, FLOOR, turn(2))), (400, 1400, 1600));
        assert_eq!(shown(Timers::of(1, FLOOR, turn(0))), (160, 480, 560));
        assert_eq!(
            shown(Timers::of(1, FLOOR, Turn::of(2, [1]))),
            (160, 480, 720),
            "a non-voter's timeout spans all slots"
        );
        assert_eq!(Timers::of(u64::MAX, FLOOR, turn(0)).heartbeat_ms, 2_000);
        let slow = TimerFloor { heartbeat_ms: 1_000, election_ms: 1_000 };
        assert_eq!(
            Timers::of(0, slow, turn(0)).election_ms_min,
            2_500,
            "an election starts only after several missed heartbeats"
        );
    }

    #[test]
    fn voters_start_elections_in_turn_and_no_lease_blocks_the_first() {
        for voters in [3, 5, 7] {
            for round_trip in [1, 30, 80, 200, 1_000] {
                let all: Vec<Timers> =
                    (0..voters).map(|id| Timers::of(round_trip, FLOOR, Turn::of(id, 0..voters))).collect();
                let election_start = |timers: &Timers| timers.election_ms_max + timers.election_ms_min;
                for pair in all.windows(2) {
                    let latest = 2 * pair[0].election_ms_max;
                    assert!(
                        election_start(&pair[1]) >= latest + round_trip,
                        "{voters} voters, {round_trip} ms: {all:?}"
                    );
                }
                let longest_lease = all.last().unwrap().election_ms_max;
                assert!(
                    election_start(&all[0]) >= longest_lease + round_trip,
                    "{voters} voters, {round_trip} ms: {all:?}"
                );
            }
        }
    }

    #[test]
    fn timers_change_after_a_streak_of_checks_and_the_leaders_last() {
        let (near, far) = (Timers::of(1, FLOOR, turn(0)), Timers::of(200, FLOOR, turn(0)));
        let mut drift = Drift::default();
        for _ in 0..100 {
            assert!(!(1..CHECKS_TOO_SHORT).any(|_| drift.observe(near, far, false)), "a short spike is ignored");
            assert!(!drift.observe(near, near, false));
        }
        let other_slot = Timers::of(200, FLOOR, turn(1));
        for (running, wanted, checks) in
            [(near, far, CHECKS_TOO_SHORT), (far, near, CHECKS_TOO_LONG), (far, other_slot, CHECKS_WRONG_SLOT)]
        {
            let mut changes_at = |is_leader| (1..100).find(|_| drift.observe(running, wanted, is_leader));
            assert_eq!((changes_at(false), changes_at(true)), (Some(checks), Some(checks + CHECKS_LEADER)));
        }
    }

    #[test]
    fn timers_stay_bounded_during_starvation_and_recover_within_seconds() {
        let near = Timers::of(10, FLOOR, turn(0));
        let (mut running, mut drift, mut restarts) = (near, Drift::default(), 0);
        let mut hold = |round_trip_ms: u64, seconds: u32| {
            let wanted = Timers::of(round_trip_ms, FLOOR, turn(0));
            for _ in 0..2 * seconds {
                if drift.observe(running, wanted, true) {
                    (running, restarts) = (wanted, restarts + 1);
                }
            }
            running
        };
        for round_trip_ms in [1_500, 2_100, 2_700, 3_700, 5_000] {
            let timers = hold(round_trip_ms, 10);
            assert!(timers.election_ms_min + timers.election_ms_max <= 11_000, "{timers:?}");
        }
        assert_eq!(hold(10, 12), near);
        assert_eq!(restarts, 2);
    }
}
