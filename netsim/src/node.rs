//! A simulated region: its state machine, disk, runs, clocks and queues.

use crate::disk::Disk;
use crate::executor::Runs;
use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_core::negotiation::{Digest, Input, Message, Negotiator, OwnPool, PersistId, ProviderPolicy, RunOrder};
use cpi::ids::{MemberId, TaskId};
use cpi::resource::RegionPlace;
use std::collections::VecDeque;
use std::sync::Arc;

/// Wall-clock time at the start of the simulation, in ms since the Unix epoch: 30 s before a billing month ends.
const EPOCH_MS: u64 = 1_701_388_770_000;
/// Number of unsynced writes above which new work is queued. Matches the node's driver.
pub const UNSYNCED_MAX: usize = 64;
/// Maximum queued work; further submissions are rejected as busy. Matches the node's driver.
pub const BACKLOG_MAX: usize = 4_096;

/// A region's monotonic and wall clocks, relative to true simulation time.
#[derive(Debug, Clone, Copy, Default)]
pub struct Clock {
    /// Drift of the monotonic clock, in parts per million.
    pub rate_ppm: i32,
    /// True time at which the drift was last set, in microseconds.
    pub since_us: u64,
    /// The monotonic clock's reading at `since_us`, in microseconds.
    pub shown_us: u64,
    /// Offset of the wall clock, in ms.
    pub wall_ahead_ms: i64,
}

impl Clock {
    /// Reads both clocks at true time `us`.
    pub fn now(&self, us: u64) -> Now {
        let gone = i128::from(us.saturating_sub(self.since_us)) * (1_000_000 + i128::from(self.rate_ppm)) / 1_000_000;
        let mono = (self.shown_us + gone as u64) / 1000;
        let wall = (EPOCH_MS + mono).saturating_add_signed(self.wall_ahead_ms);
        Now { mono: Monotonic(mono), wall: Timestamp(wall) }
    }

    /// Changes the drift from true time `us` onwards, without making the clock jump.
    pub fn set_rate(&mut self, us: u64, rate_ppm: i32) {
        let gone = i128::from(us.saturating_sub(self.since_us)) * (1_000_000 + i128::from(self.rate_ppm)) / 1_000_000;
        self.shown_us += gone as u64;
        self.since_us = us;
        self.rate_ppm = rate_ppm;
    }

    /// The earliest true time, in microseconds, at which the monotonic clock reads `at`.
    pub fn when(&self, at: Monotonic) -> u64 {
        let rate = 1_000_000 + i128::from(self.rate_ppm);
        let left = (i128::from(at.0) * 1000 - i128::from(self.shown_us)).max(0);
        let us = i128::from(self.since_us) + (left * 1_000_000 + rate - 1) / rate;
        u64::try_from(us).unwrap_or(u64::MAX)
    }
}

/// Ways in which a region misbehaves. The default is an honest region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Misbehaviour {
    /// Its digests report every server as empty.
    pub praises_itself: bool,
    /// It ignores all asks.
    pub ignores_asks: bool,
    /// It never reports that a run has ended.
    pub hides_ends: bool,
    /// As an origin, it never responds to lease renewals.
    pub hides_renewals: bool,
    /// As a custodian, it claims that the owners of its tasks are silent, in order to adopt the tasks.
    pub denies_holders: bool,
    /// Number of fake tasks per second for which it requests holds, to deny capacity to others.
    pub greedy_per_s: u32,
}

/// One region.
pub struct Node {
    /// The region's member id.
    pub member: MemberId,
    /// The region's name and location.
    pub place: RegionPlace,
    /// The pools that it offers.
    pub pools: Vec<OwnPool>,
    /// The state machine; `None` while the node is down.
    pub machine: Option<Box<Negotiator>>,
    /// The simulated disk, which survives crashes.
    pub disk: Disk,
    /// The simulated runs, which survive crashes of the node.
    pub runs: Runs,
    /// Default duration of a run in this region, in ms.
    pub run_ms: u64,
    /// Duration of a sync, in microseconds; `None` uses the world's default.
    pub sync_us: Option<u64>,
    /// The monotonic and wall clocks.
    pub clock: Clock,
    /// Injected misbehaviour.
    pub manners: Misbehaviour,
    /// Overrides the world's provider policy from the next start onwards.
    pub policy: Option<ProviderPolicy>,
    /// The peers that it knows and sends digests to; `None` means all regions.
    pub peers: Option<Vec<usize>>,
    pub(crate) incarnation: u64,
    pub(crate) synced: PersistId,
    pub(crate) newest: PersistId,
    pub(crate) custody_back: VecDeque<(PersistId, MemberId, Box<consensus_core::custody::Message>)>,
    pub(crate) held_back: VecDeque<(PersistId, MemberId, Message)>,
    /// Executor orders, each with the write that must be durable before it is executed.
    pub(crate) orders: Vec<(PersistId, RunOrder)>,
    pub(crate) admitted: VecDeque<(PersistId, TaskId)>,
    pub(crate) backlog: VecDeque<Input>,
    pub(crate) digests: u64,
    pub(crate) published_changes: u64,
    pub(crate) published_us: u64,
    pub(crate) armed_us: Option<u64>,
    /// Abridged mode only: digests buffered until the next step, with their arrival times in microseconds.
    pub(crate) mail: Vec<(u64, Arc<Digest>)>,
    /// Abridged mode only: whether this region has waiting tasks.
    pub(crate) has_waiting: bool,
}

impl Node {
    /// A region that has not started yet.
    pub fn new(member: MemberId, place: RegionPlace, pools: Vec<OwnPool>) -> Self {
        Self {
            member,
            place,
            pools,
            machine: None,
            disk: Disk::default(),
            runs: Runs::new(),
            run_ms: 1_000,
            sync_us: None,
            clock: Clock::default(),
            manners: Misbehaviour::default(),
            policy: None,
            peers: None,
            incarnation: 0,
            synced: PersistId(0),
            newest: PersistId(0),
            custody_back: VecDeque::new(),
            held_back: VecDeque::new(),
            orders: Vec::new(),
            admitted: VecDeque::new(),
            backlog: VecDeque::new(),
            digests: 0,
            published_changes: u64::MAX,
            published_us: 0,
            armed_us: None,
            mail: Vec::new(),
            has_waiting: false,
        }
    }

    /// The latest write that a pending order for the same run waits for. Used to keep a run's orders in sequence.
    pub(crate) fn order_of(&self, order: &RunOrder) -> PersistId {
        if matches!(order, RunOrder::Renew { .. }) {
            return PersistId::default();
        }
        let same = self.orders.iter().filter(|(_, waiting)| waiting.attempts() == order.attempts());
        same.map(|(after, _)| *after).max().unwrap_or_default()
    }

    /// Number of writes not yet synced.
    pub fn unsynced(&self) -> usize {
        (self.newest.0 - self.synced.0) as usize
    }
}
