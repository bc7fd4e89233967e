//! Platform callbacks: authenticates them and rate-limits the polls that they trigger.
//!
//! A callback is only a hint that something changed behind an adapter. Duplicate, late or false callbacks are therefore
//! harmless, and a platform needs just one URL. Callbacks between two polling rounds are coalesced.

use adapter_contract::vault::Vault;
use cpi::ids::TaskId;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use subtle::ConstantTimeEq as _;
use tokio::sync::Notify;
use tokio::time::{Duration, Instant};

/// Minimum token length. Shorter tokens could be guessed and are always rejected.
pub const TOKEN_BYTES_MIN: usize = 32;
/// Minimum interval between polling rounds.
const ROUND_EVERY: Duration = Duration::from_secs(1);
/// Maximum polls per round, which bounds the load that a token holder can put on platforms.
const ROUND_POLLS_MAX: usize = 64;

/// Callbacks waiting for the driver.
pub(super) struct Callbacks {
    vault: Arc<Vault>,
    /// Adapters whose platforms called since the last round.
    called: Mutex<BTreeSet<String>>,
    arrived: Notify,
}

impl Callbacks {
    pub(super) fn new(vault: Arc<Vault>) -> Self {
        Self { vault, called: Mutex::default(), arrived: Notify::new() }
    }

    fn called(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.called.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a callback and returns true if `token` matches the vault secret `callback/ADAPTER`.
    pub(super) fn take(&self, adapter: &str, token: &[u8]) -> bool {
        let secret = self.vault.get(&format!("callback/{adapter}"));
        let hash = |bytes: &[u8]| -> [u8; 32] { Sha256::digest(bytes).into() };
        let good = token.len() >= TOKEN_BYTES_MIN
            && secret.is_some_and(|secret| hash(secret.expose()).ct_eq(&hash(token)).into());
        if good {
            self.called().insert(adapter.to_owned());
            self.arrived.notify_one();
        }
        good
    }
}

/// Schedules the polls that callbacks requested.
pub(super) struct Rounds {
    callbacks: Arc<Callbacks>,
    /// Machines waiting to be polled, in FIFO order.
    owed: VecDeque<TaskId>,
    next: Instant,
}

impl Rounds {
    pub(super) fn new(callbacks: Arc<Callbacks>) -> Self {
        Self { callbacks, owed: VecDeque::new(), next: Instant::now() }
    }

    /// Waits until a round is needed and the rate limit allows it. Cancel-safe.
    pub(super) async fn due(&self) {
        tokio::time::sleep_until(self.next).await;
        if self.owed.is_empty() {
            self.callbacks.arrived.notified().await;
        }
    }

    /// Selects the machines to poll now from `open` (adapter and machine). Machines in `asked` wait for a later round,
    /// because their in-flight response may predate the callback.
    pub(super) fn round(&mut self, open: &[(&str, TaskId)], asked: &BTreeSet<TaskId>) -> Vec<TaskId> {
        self.next = Instant::now() + ROUND_EVERY;
        let called = std::mem::take(&mut *self.callbacks.called());
        let new = open.iter().filter(|(adapter, _)| called.contains(*adapter)).map(|(_, machine)| *machine);
        // Deduplicate, and drop machines whose operations ended while they were queued.
        let mut left: BTreeSet<TaskId> = open.iter().map(|(_, machine)| *machine).collect();
        let mut now = Vec::new();
        for machine in std::mem::take(&mut self.owed).into_iter().chain(new).filter(|machine| left.remove(machine)) {
            if now.len() < ROUND_POLLS_MAX && !asked.contains(&machine) {
                now.push(machine);
            } else {
                self.owed.push_back(machine);
            }
        }
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::vault::Secret;

    #[test]
    fn a_round_is_bounded_and_every_machine_of_the_caller_gets_its_turn() {
        let dir = tempfile::tempdir().unwrap();
        let vault = Vault::open(&dir.path().join("v"), &dir.path().join("k")).unwrap();
        let token = [b't'; TOKEN_BYTES_MIN];
        vault.put("callback/a", Secret::new(token.to_vec())).unwrap();
        vault.put("callback/b", Secret::new(b"short".to_vec())).unwrap();
        let callbacks = Arc::new(Callbacks::new(Arc::new(vault)));
        let mut rounds = Rounds::new(Arc::clone(&callbacks));
        let machines: Vec<TaskId> = (0..100).map(|number| TaskId([number; 16])).collect();
        let mut open = vec![("b", TaskId([200; 16]))];
        open.extend(machines.iter().map(|machine| ("a", *machine)));
        assert!(callbacks.take("a", &token) && !callbacks.take("b", &token) && !callbacks.take("b", b"short"));

        assert_eq!(rounds.round(&open, &[machines[0]].into()), machines[1..65]);
        assert!(callbacks.take("a", &token));
        let none = BTreeSet::new();
        assert_eq!(rounds.round(&open, &none), [&machines[..1], &machines[65..], &machines[1..29]].concat());
        assert_eq!(rounds.round(&open[..41], &none), machines[29..40], "the others are over");
        assert!(rounds.round(&open, &none).is_empty());
    }
}
