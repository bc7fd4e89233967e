//! Released types that cannot grow, and the released functions that take them. Each converts to its successor in
//! [`internal`], and is re-exported at its released path.

mod command;
mod entry;

use super::kv::KvWrite;
use super::pending::{Claim, ClaimRefused, PendingTable, Taken, claim};
use super::witness::PairChange;
use super::{Refusal, RegistryReader, RegistryState, Response, Summary, internal};
use consensus_base::time::{Now, Timestamp};

pub use command::Command;
pub use entry::{Entry, EntryBody, Statement};

impl RegistryState {
    /// Applies the entry at log `index`. The changes are in `kv` afterwards.
    pub fn apply(kv: &mut dyn KvWrite, index: u64, entry: &Entry) -> Response {
        let mut summary = Self::summary(&*kv);
        Self::apply_after(kv, &mut summary, index, entry)
    }

    /// Like [`RegistryState::apply`], but takes the already loaded `summary` and updates it in place.
    pub fn apply_after(kv: &mut dyn KvWrite, summary: &mut Option<Summary>, index: u64, entry: &Entry) -> Response {
        Self::apply_entry(kv, summary, index, &entry.to_internal())
    }
}

impl PairChange {
    /// The change that a statement carries, if any.
    pub fn of(statement: &Statement) -> Option<Self> {
        match statement.to_internal().command {
            internal::Command::ChangePair(change) => Some(*change),
            _ => None,
        }
    }
}

impl PendingTable {
    /// Adds a verified statement, unless it can no longer be committed. `age_ms` is how long it has been pending
    /// elsewhere.
    pub fn offer(
        &mut self,
        now: Now,
        statement: Statement,
        age_ms: u64,
        registry: &RegistryReader,
    ) -> Result<Taken, ClaimRefused> {
        self.add(now, statement.to_internal(), age_ms, registry)
    }

    /// Restores a statement from disk, or deletes it if it can no longer be committed.
    pub fn restore(&mut self, now: Now, statement: Statement, since: Timestamp, registry: &RegistryReader) {
        self.add_stored(now, statement.to_internal(), since, registry);
    }
}

/// Extracts a statement's claims, with stateless validation.
///
/// # Errors
/// [`ClaimRefused::Kind`] if the command does not change identifiers; `Text` if a text or the item count is invalid.
pub fn claims_of(statement: &Statement) -> Result<Vec<Claim>, ClaimRefused> {
    claim::claims_of(&statement.to_internal())
}

/// The claims of a statement that `response` refuses, each with its refusal.
pub fn refused_claims(statement: &Statement, response: &Response) -> Vec<(Claim, Refusal)> {
    claim::refused_claims(&statement.to_internal(), response)
}
