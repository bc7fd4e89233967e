//! Invariant: a node's input backlog, unsynced writes, concurrent placement rounds and open tasks stay within their
//! limits.

use super::{Fact, Invariant};
use crate::node::{BACKLOG_MAX, UNSYNCED_MAX};
use consensus_core::negotiation::NegotiationConfig;

/// Number of writes by which one input may overshoot the backpressure threshold.
const OVERSHOOT: usize = 4_096;

/// Checks the queue lengths after a step.
#[derive(Default)]
pub struct QueuesBounded {
    bounds: NegotiationConfig,
}

impl Invariant for QueuesBounded {
    fn name(&self) -> &'static str {
        "queues_bounded"
    }

    fn observe(&mut self, _: u64, fact: &Fact<'_>) -> Result<(), String> {
        let Fact::Step { node, machine, backlog, unsynced } = fact else { return Ok(()) };
        let bounds = &self.bounds;
        let stats = machine.origin_stats();
        for (what, have, most) in [
            ("inputs waiting", *backlog, BACKLOG_MAX),
            ("unsynced persists", *unsynced, UNSYNCED_MAX + OVERSHOOT),
            ("rounds", stats.placing, bounds.placing_max.max(1024)),
            ("open tasks", stats.open, bounds.tasks_max),
        ] {
            if have > most {
                return Err(format!("region {node} has {have} {what}, at most {most} are allowed"));
            }
        }
        Ok(())
    }
}
