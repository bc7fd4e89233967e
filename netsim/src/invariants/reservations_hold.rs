//! Invariant: the start of a firm reservation moves later only if a run is late or a server is lost.

use super::{Fact, Invariant};

/// Checks each provider's calendar.
pub struct ReservationsHold;

impl Invariant for ReservationsHold {
    fn name(&self) -> &'static str {
        "reservations_hold"
    }

    fn observe(&mut self, _: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Step { node, machine, .. } if !machine.provider().keeps_reservations() => {
                Err(format!("a run in region {node} delays a task that has a firm reservation"))
            }
            _ => Ok(()),
        }
    }
}
