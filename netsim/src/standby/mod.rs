//! Scenarios for a region's active node and its standby: the real [`consensus_registry::pair::Pair`] under a client's writes.
//!
//! Faults overlap. Heartbeats and the witness's requests and replies are lost, duplicated and delayed by seconds, and a
//! node can crash between any two actions. At the end all faults are healed, and the pair must be in sync again.

mod history;
mod region;

use crate::lived::Lived;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use region::Region;

/// Faults per simulation.
const FAULTS: usize = 30;
/// The time that a pair gets to recover.
const RECOVERY_MS: u64 = 40_000;

/// An error to inject between the state machine and its surroundings, to show that the invariants detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StandbyBug {
    /// The active node completes writes while it is blocked.
    AloneWithoutWitness,
    /// The witness accepts a claim whatever its revision.
    AcceptAnyClaim,
    /// The standby does not store that it has returned its grant.
    ForgetRelease,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Crash,
    Stop,
    Pause,
    CutLink,
    /// Cuts a node off from the other and from the witness.
    Isolate,
    NoQuorum,
    Switch,
    /// The registry becomes fit or unfit to be the witness.
    Voters,
    LoseDisk,
}

/// A set of faults from which each seed draws.
#[derive(Debug, Clone, Copy)]
pub struct StandbyScenario {
    /// The name for `sweep` and `replay`.
    pub name: &'static str,
    /// One sentence.
    pub about: &'static str,
    has_witness: bool,
    /// The range of the time between faults.
    gap_ms: (u64, u64),
    faults: &'static [Fault],
}

/// All scenarios.
pub const ALL: [StandbyScenario; 4] = {
    use Fault::*;
    [
        StandbyScenario {
            name: "standby_faults",
            about: "Both nodes of a region crash, stop, pause and are cut off, while the registry's quorum comes and goes.",
            has_witness: true,
            gap_ms: (0, 14_000),
            faults: &[Crash, Stop, Pause, CutLink, Isolate, NoQuorum],
        },
        StandbyScenario {
            name: "standby_switches",
            about: "Planned switches and changes of the registry's voters coincide with faults.",
            has_witness: true,
            gap_ms: (0, 8_000),
            faults: &[Switch, Switch, Voters, Crash, Stop, Pause, CutLink, Isolate, NoQuorum],
        },
        StandbyScenario {
            name: "standby_disks",
            about: "Either node is lost with its disk, and a new one joins.",
            has_witness: true,
            gap_ms: (RECOVERY_MS, RECOVERY_MS + 1),
            faults: &[LoseDisk],
        },
        StandbyScenario {
            name: "standby_without_witness",
            about: "A pair in a federation of one region is switched, restarted and cut.",
            has_witness: false,
            gap_ms: (0, 10_000),
            faults: &[Switch, Crash, Stop, Pause, CutLink],
        },
    ]
};

impl StandbyScenario {
    /// Runs the scenario. `lines` records a readable timeline.
    pub fn live(&self, seed: u64, bug: Option<StandbyBug>, lines: bool) -> Lived {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut region = Region::new(seed, self.has_witness, bug, lines);
        region.run(RECOVERY_MS);
        for _ in 0..FAULTS {
            let fault = self.faults[random.random_range(0..self.faults.len())];
            let (at, ms): (usize, u64) = (random.random_range(0..2), random.random_range(100..12_000));
            region.inject(fault, at, ms);
            region.run(random.random_range(self.gap_ms.0..self.gap_ms.1));
        }
        region.finish(RECOVERY_MS)
    }
}
