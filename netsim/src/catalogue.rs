//! The catalogue of fault scenarios, loaded from `scenarios.toml`.

use cpi::task::Durability;
use serde::Deserialize;
use std::sync::LazyLock;

/// The kind of fault or action that a scenario applies. The unit of its `value` is in parentheses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum What {
    /// Kills the node. Its runs continue, and writes that were not synced are lost.
    Crash,
    /// Kills the node and its runs.
    PowerCut,
    /// Destroys the node, its runs and its disk permanently.
    Lose,
    /// Starts the node again.
    Restart,
    /// Partitions the network in both directions.
    Cut,
    /// Partitions the network in one direction.
    CutOneWay,
    /// Removes all partitions and link delays.
    Heal,
    /// Slows down disk syncs (ms).
    SlowDisk,
    /// Slows down links (ms).
    SlowLink,
    /// Drops messages (per 1,000).
    Loss,
    /// Duplicates messages (per 1,000).
    Double,
    /// Reorders messages (per 1,000).
    Reorder,
    /// Varies delays (thousandths of the one-way delay).
    Jitter,
    /// Drops gossip (per 1,000).
    GossipLoss,
    /// Makes the clock drift (parts per million).
    ClockRate,
    /// Steps the wall clock (ms).
    ClockJump,
    /// The region's capacity digests claim that everything is free.
    Praise,
    /// The region does not respond to asks.
    IgnoreAsks,
    /// The region does not report ended runs.
    HideEnds,
    /// The region withholds lease renewals.
    HideRenewals,
    /// A custodian falsely claims that live holders are silent, in order to adopt their tasks.
    DenyHolders,
    /// Ends the misbehaviour above, and `greedy`.
    Honest,
    /// The region requests holds that it does not need (holds per second).
    Greedy,
    /// The operator drains the region.
    Drain,
    /// Ends a drain.
    Undrain,
    /// The operator cordons the region.
    Cordon,
    /// Ends a cordon.
    Uncordon,
    /// Cancels tasks (tasks).
    Cancel,
    /// Submits tasks (tasks).
    Burst,
    /// The members suspend the region.
    Suspend,
    /// Ends a suspension.
    Admit,
    /// Clients repeat their submissions.
    Resubmit,
    /// Makes the stored documents of open tasks unreadable (tasks).
    Corrupt,
}

/// One timed action of a scenario.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Act {
    /// Time from the start of the scenario, in seconds.
    pub at_s: f64,
    /// The action to apply.
    pub what: What,
    /// Indices of the affected regions; empty means all.
    #[serde(default)]
    pub nodes: Vec<usize>,
    /// For partitions and slow links, the regions on the other side; empty means all the rest.
    #[serde(default)]
    pub others: Vec<usize>,
    /// The action's parameter: ms, permille, ppm, tasks per second or a task count, depending on the action.
    #[serde(default)]
    pub value: i64,
}

/// A fault scenario.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Unique name, as passed to `--scenario`.
    pub name: String,
    /// The failure mode covered, for example `A1` (see `docs/internals/simulator.md`), or another category.
    pub story: String,
    /// Describes the faults and the expected outcome.
    pub about: String,
    /// Number of regions. Default 5.
    #[serde(default = "five")]
    pub regions: usize,
    /// Number of tasks, submitted over `span_s`. Default 40.
    #[serde(default = "forty")]
    pub tasks: u64,
    /// Duration of the scenario before all faults are healed, in seconds. Default 60.
    #[serde(default = "sixty")]
    pub span_s: u64,
    /// Maximum duration of a run, in ms. Default 20,000.
    #[serde(default = "twenty_thousand")]
    pub run_ms_max: u64,
    /// Maximum one-way latency, in ms. Default 80.
    #[serde(default = "eighty")]
    pub latency_ms_max: u64,
    /// Simulates the registry's ordered-log model instead of negotiation.
    #[serde(default)]
    pub registry: bool,
    /// Tasks use `on_partition: finish`, so runs continue after their lease expires.
    #[serde(default)]
    pub finish: bool,
    /// Offers are always compared.
    #[serde(default)]
    pub compare: bool,
    /// Durability of the tasks. Default: `local` for odd seeds, `quorum` for even ones.
    #[serde(default)]
    pub durability: Option<Durability>,
    /// The region at which all tasks are submitted. Default: a random region per task.
    #[serde(default)]
    pub origin: Option<usize>,
    /// The timed actions.
    #[serde(default, rename = "do")]
    pub acts: Vec<Act>,
}

fn five() -> usize {
    5
}
fn forty() -> u64 {
    40
}
fn sixty() -> u64 {
    60
}
fn twenty_thousand() -> u64 {
    20_000
}
fn eighty() -> u64 {
    80
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    scenario: Vec<Scenario>,
}

static SCENARIOS: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let file: File = toml::from_str(include_str!("../scenarios.toml")).expect("scenarios.toml is validated by a test");
    file.scenario
});

/// All scenarios, in file order.
pub fn all() -> Vec<Scenario> {
    SCENARIOS.clone()
}

/// Looks up a scenario by name.
pub fn find(name: &str) -> Option<Scenario> {
    SCENARIOS.iter().find(|scenario| scenario.name == name).cloned()
}
