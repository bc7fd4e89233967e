//! Thirty fault scenarios with known causes. They check that the first reason shown to users names the cause.
//!
//! Each runs in a federation generated from the seed, with background work and an unrelated fault in another region.
//! The check uses the first reason in `explain` at the task's origin. `stage` builds the federation, and `table`
//! defines the scenarios.

mod stage;
mod table;

use cpi::reason::ReasonCode;
use stage::{AffectedTask, Stage};

/// Minimum number of scenarios whose cause must be reported correctly.
pub const NAMED_MIN: usize = 28;

/// A fault scenario that affects one task.
#[derive(Clone, Copy)]
pub struct FaultCase {
    /// Unique name.
    pub name: &'static str,
    /// Description of the fault.
    pub about: &'static str,
    /// The expected reason code.
    pub cause: ReasonCode,
    happen: fn(&mut Stage) -> AffectedTask,
}

/// All thirty scenarios.
pub fn all() -> Vec<FaultCase> {
    table::of_the_task().into_iter().chain(table::of_the_regions()).chain(table::of_the_run()).collect()
}

impl FaultCase {
    /// Runs the scenario and returns the first reason shown, if any.
    pub fn live(&self, seed: u64) -> Option<ReasonCode> {
        let mut stage = Stage::new(seed);
        let affected = (self.happen)(&mut stage);
        stage.shown(&affected)
    }
}

/// Runs all scenarios with one seed. Returns a table with one line each, and the number reported correctly.
pub fn report(seed: u64) -> (String, usize) {
    let (mut text, mut right) = (String::new(), 0);
    for fault in all() {
        let shown = fault.live(seed);
        let well = shown == Some(fault.cause);
        right += usize::from(well);
        let shown = shown.map_or("nothing", ReasonCode::code);
        let mark = if well { "" } else { "  <- wrong" };
        text.push_str(&format!("{:<24} {:<22} {:<22} {}{mark}\n", fault.name, fault.cause.code(), shown, fault.about));
    }
    (text, right)
}
