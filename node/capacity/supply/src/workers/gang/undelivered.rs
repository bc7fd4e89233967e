//! How long an offline worker is waited for that still has the outputs, log or last checkpoint of an ended run.

use super::Gang;
use crate::workers::Workers;
use adapter_contract::contract::RunKey;
use adapter_contract::sync::lock;
use std::time::Duration;

/// A shorter run is cheap to repeat.
const SHORT_RUN: Duration = Duration::from_secs(120);
/// Covers a worker's longest back-off.
const RECONNECT_WAIT: Duration = Duration::from_secs(90);
const REBOOT_WAIT: Duration = Duration::from_secs(15 * 60);
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

impl Workers {
    /// The wait grows with the work that giving up would discard.
    pub(in crate::workers) fn files_wait(&self, key: RunKey) -> Duration {
        lock(&self.gangs).get(&key).map_or(WAIT_MAX, Gang::files_wait)
    }
}

impl Gang {
    fn files_wait(&self) -> Duration {
        let Some(coordinator) = &self.coordinator else { return WAIT_MAX };
        let policy = coordinator.journal().policy();
        let longest = if coordinator.is_cancelled() { REBOOT_WAIT } else { WAIT_MAX };

        // The coordinator gives up ranks that have not ended. A task with `on_partition: finish` has chosen to wait.
        if !coordinator.have_all_ended() || policy.freezes_after_ms.is_none() {
            return longest;
        }

        // Zero means that the length is unknown.
        let length = Duration::from_millis(self.rank_ends.values().map(|end| end.usage.wall_ms).max().unwrap_or(0));
        if !length.is_zero() && length < SHORT_RUN {
            RECONNECT_WAIT
        } else if policy.has_checkpoint {
            REBOOT_WAIT
        } else {
            length.clamp(REBOOT_WAIT, longest)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::contract::{RunEnd, RunState, without_program};
    use adapter_contract::steady_ms;
    use consensus_gang::{Coordinator, Journal, Policy};
    use cpi::reason::ReasonCode;

    const HOUR_S: u64 = 3600;
    const TWO_WEEKS_S: u64 = 14 * 24 * HOUR_S;

    /// The wait for a gang of two, whose first ranks have succeeded after these times.
    fn wait_s(policy: &Policy, lengths_s: &[u64]) -> u64 {
        let journal = Journal::new(policy.clone(), vec![None; 2]).gathered();
        let mut gang = Gang { coordinator: Some(Coordinator::new(steady_ms(), journal)), ..Gang::default() };

        for (rank, length_s) in (0..).zip(lengths_s) {
            let mut end = RunEnd { reason: None, ..without_program(ReasonCode::Internal.into()) };
            end.usage.wall_ms = length_s * 1000;
            gang.note_state(rank, RunState::Ended(end));
        }
        gang.files_wait().as_secs()
    }

    #[test]
    fn the_wait_for_files_follows_the_work_at_stake() {
        let plain = Policy { freezes_after_ms: Some(30_000), ..Policy::default() };
        assert_eq!(wait_s(&plain, &[1, 1]), 90);
        assert_eq!(wait_s(&plain, &[0, 0]), 15 * 60);
        assert_eq!(wait_s(&plain, &[1, 300]), 15 * 60);
        assert_eq!(wait_s(&plain, &[1, 5 * HOUR_S]), 5 * HOUR_S);
        assert_eq!(wait_s(&plain, &[1, TWO_WEEKS_S]), 24 * HOUR_S);
        assert_eq!(wait_s(&plain, &[1]), 24 * HOUR_S, "the other rank still runs");

        let saving = Policy { has_checkpoint: true, ..plain };
        assert_eq!(wait_s(&saving, &[1, TWO_WEEKS_S]), 15 * 60);

        let finishing = Policy { freezes_after_ms: None, ..plain };
        assert_eq!(wait_s(&finishing, &[1, 1]), 24 * HOUR_S);
    }
}
