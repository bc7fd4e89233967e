//! The provider's meter of one run: divides the time of its lease into staging, running, frozen and unmetered.

use crate::observation::Outcome;
use crate::rating::{FreeReason, Usage};
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    Staging,
    Running,
    Frozen,
    Stopped,
}

/// A meter changes only with its phase. The time since `read_at` belongs to the current phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Meter {
    pub phase: Phase,
    pub read_at: Timestamp,
    pub usage: Usage,
    /// The meter of an allocation does not advance beyond this time.
    pub limit: Option<Timestamp>,
}

impl Meter {
    pub fn start(at: Timestamp) -> Self {
        Self { phase: Phase::Staging, read_at: at, usage: Usage::default(), limit: None }
    }

    /// The usage up to `at`.
    pub fn reading(mut self, at: Timestamp) -> Usage {
        self.advance(at);
        self.usage
    }

    /// The end of the time that a reading at `at` covers.
    pub fn covered(&self, at: Timestamp) -> Timestamp {
        self.limit.map_or(at, |limit| limit.min(at))
    }

    pub fn advance(&mut self, to: Timestamp) {
        let to = self.covered(to);
        let counter = match self.phase {
            Phase::Staging => &mut self.usage.staging_ms,
            Phase::Running => &mut self.usage.running_ms,
            Phase::Frozen => &mut self.usage.frozen_ms,
            Phase::Stopped => return,
        };
        *counter += to.0.saturating_sub(self.read_at.0);
        self.read_at = self.read_at.max(to);
    }

    /// Changes the phase, unless the meter has stopped.
    pub fn enter(&mut self, at: Timestamp, phase: Phase) {
        self.advance(at);
        if self.phase != Phase::Stopped {
            self.phase = phase;
        }
    }

    /// Marks a period in which the node could not know the run's state.
    pub fn skip(&mut self, from: Timestamp, to: Timestamp) {
        self.advance(from);
        if self.phase != Phase::Stopped {
            self.usage.unmetered_ms += to.0.saturating_sub(self.read_at.0);
            self.read_at = self.read_at.max(to);
        }
    }

    /// Whether the lease expired or may have expired.
    pub fn was_interrupted(&self) -> bool {
        self.usage.frozen_ms > 0 || self.usage.unmetered_ms > 0
    }

    /// Stops the meter. The backend's elapsed time is exact, but includes frozen time. It replaces the running time of
    /// an uninterrupted run, and otherwise only limits it.
    pub fn finish(&mut self, at: Timestamp, outcome: &Outcome) {
        self.enter(at, Phase::Stopped);
        let is_exact = !self.was_interrupted();
        let usage = &mut self.usage;
        if let Some(wall_ms) = outcome.wall_ms {
            let total = usage.running_ms + usage.staging_ms;
            usage.running_ms = wall_ms.min(if is_exact { total } else { usage.running_ms });
            usage.staging_ms = total - usage.running_ms;
        }
        usage.waived = outcome.is_provider_fault.then_some(FreeReason::ProviderFault);
        usage.cpu_ms = outcome.cpu_ms;
        usage.memory_peak_bytes = outcome.memory_peak_bytes;
        usage.result_bytes = outcome.result_bytes;
    }
}
