//! The stored state of an elastic pool: one row with its settings, its machines and what it has learned.

use cpi::ids::TaskId;
use cpi::resource::{ChipModel, Quantity};
use cpi::task::job::JobFeatures;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const POOLS: Table<String, Pool> = Table::versioned::<1>(tables::ELASTIC_POOLS);

/// The lead time that is assumed until a machine has joined.
const LEAD_MS_FIRST: u64 = 180_000;
/// The pause after the first failure, which doubles with each further one, and the longest pause.
const BACKOFF_MS: (u64, u64) = (15_000, 1_800_000);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pool {
    pub min: u32,
    pub max: u32,
    pub idle_ms: u64,
    pub join_timeout_ms: u64,
    pub template: Template,
    /// Counts the changes of `template`.
    pub revision: u32,
    /// It was turned off. The row is deleted with its last machine.
    pub is_ending: bool,
    /// A restore may have lost a later change, so it starts no machine until its settings are stated again.
    #[serde(default)]
    pub is_held: bool,
    /// By the name of their worker. A machine is stored before it is requested, and until its deletion is confirmed.
    pub machines: BTreeMap<String, Machine>,
    pub lead_ms: Option<u64>,
    /// What the last worker supported, and whether it ran images.
    pub abilities: Option<(JobFeatures, bool)>,
    pub failure: Option<Failure>,
}

/// What machines are made from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Template {
    pub adapter: String,
    pub pool: String,
    pub class: String,
    pub size: Quantity,
    pub chip: Option<ChipModel>,
    pub image: Option<String>,
    pub setup: String,
    pub address: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Machine {
    pub id: TaskId,
    pub adapter: String,
    /// That of the template which it was made from.
    pub revision: u32,
    pub requested_ms: u64,
    pub phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Phase {
    /// It has never taken work. `secret` is that of its token.
    Booting {
        secret: [u8; 32],
    },
    /// It has taken work at least once, and may be offline now.
    Joined,
    Draining,
    Releasing,
}

/// Failed attempts to start machines, in a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub count: u32,
    pub at_ms: u64,
    pub cause: String,
}

impl Machine {
    pub fn is_booting(&self) -> bool {
        matches!(self.phase, Phase::Booting { .. })
    }
}

impl Pool {
    pub fn expected_lead_ms(&self) -> u64 {
        self.lead_ms.unwrap_or(LEAD_MS_FIRST)
    }

    /// The end of the pause after a failure, if that lasts beyond `now_ms`.
    pub fn retry_at_ms(&self, now_ms: u64) -> Option<u64> {
        let failure = self.failure.as_ref()?;
        let pause_ms = (BACKOFF_MS.0 << failure.count.saturating_sub(1).min(16)).min(BACKOFF_MS.1);
        Some(failure.at_ms + pause_ms).filter(|at_ms| *at_ms > now_ms)
    }

    /// How many machines may be requested now.
    pub fn headroom(&self, now_ms: u64) -> u32 {
        let is_paused = self.is_ending || self.is_held || self.retry_at_ms(now_ms).is_some();
        if is_paused { 0 } else { self.max.saturating_sub(self.machines.len() as u32) }
    }

    /// When the machines that boot, or else new ones, are expected. `None` if one has taken thrice the usual time.
    pub fn ready_in_ms(&self, now_ms: u64) -> Option<u64> {
        let lead_ms = self.expected_lead_ms();
        let booting = self.machines.values().filter(|machine| machine.is_booting());
        let ages = booting.map(|machine| now_ms.saturating_sub(machine.requested_ms));
        let is_overdue = ages.clone().any(|age_ms| age_ms > (3 * lead_ms).max(60_000));
        (!is_overdue).then(|| lead_ms.saturating_sub(ages.min().unwrap_or(0)).max(lead_ms / 4))
    }
}

node_storage::stored_tables!(json: POOLS);
