//! Creates a run's coordinator, and keeps its journal among the run's files so that it survives a restart of the node.

use crate::workers::Workers;
use adapter_contract::contract::{RunKey, RunRequest};
use adapter_contract::job::RunOptions;
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use adapter_contract::{gang_policy, steady_ms};
use consensus_gang::{Coordinator, Journal, Policy, RankReport};
use node_telemetry::spawn::spawn_blocking;
use std::path::PathBuf;

const JOURNAL_FILE: &str = "journal.json";
/// A worker's process restarts within this time. With the survivors' grace period, it leaves half a minute for a new start.
const LOST_MS: u64 = 20_000;
/// The start of a longer run is stored, since its elapsed time is counted from that if its machine is lost.
const SHORT_RUN_MS: u64 = 60_000;

/// The policy of a run without a stored journal.
const ASSUMED: Policy = Policy {
    gather_ms: u64::MAX,
    lost_ms: LOST_MS,
    delivery_ms: u64::MAX,
    grace_ms: None,
    freezes_after_ms: Some(30_000),
    has_checkpoint: false,
};

pub(in crate::workers) fn policy_of(request: &RunRequest, options: &RunOptions) -> Policy {
    gang_policy(request, options, ASSUMED.gather_ms, LOST_MS)
}

/// Most runs are small and short ones that [`ASSUMED`] fits, and they are spared the writes.
fn is_worth_storing(journal: &Journal) -> bool {
    let is_long = journal.started_at().is_some_and(|at| steady_ms().saturating_sub(at) > SHORT_RUN_MS);
    is_long || journal.ranks() > 1 || journal.policy().has_checkpoint || journal.policy().freezes_after_ms.is_none()
}

impl Workers {
    fn journal_folder(&self, key: RunKey, names: &[String]) -> Option<PathBuf> {
        names.iter().find_map(|name| self.get(name)).map(|worker| worker.adapter.files_folder(&key))
    }

    /// Gives a run a coordinator, unless it has one. A submission passes its `policy`.
    pub(in crate::workers) async fn open_coordinator(&self, key: RunKey, names: &[String], policy: Option<Policy>) {
        let is_needed = |known: Option<&Coordinator>| {
            // A poll that overtook the submission had to assume the policy.
            known.is_none_or(|known| policy.is_some() && is_provisional(known.journal(), names))
        };
        if self.coordinate(key, |known| is_needed(Some(known))) == Some(false) {
            return;
        }

        let mut stored: Option<Journal> = None;
        if let Some(folder) = self.journal_folder(key, names)
            && let Ok(json) = tokio::fs::read(folder.join(JOURNAL_FILE)).await
        {
            stored = serde_json::from_slice(&json).ok().filter(|journal: &Journal| journal.ranks() == names.len());
        }

        let stored = stored.filter(|journal| !is_provisional(journal, names));

        let now = steady_ms();
        let coordinator = match (stored, policy.clone()) {
            (Some(journal), _) => Coordinator::new(now, journal),
            (None, None) => Coordinator::new(now, assumed_journal(names)),
            (None, Some(policy)) => {
                // Only connected workers are placed, so the ranks have gathered.
                let mut coordinator = Coordinator::new(now, Journal::new(policy, hosts_of(names)));
                (0..names.len() as u32).for_each(|rank| coordinator.handle_rank(now, rank, RankReport::Connected));
                coordinator
            }
        };

        // The run may have been removed meanwhile.
        if self.names_for(key).is_empty() {
            return;
        }
        self.with_gang(key, |gang| {
            if is_needed(gang.coordinator.as_ref()) {
                gang.coordinator = Some(coordinator);
            }
        });
    }

    /// Stores a changed journal. The caller has the run's turn. A failure does not hold up the run.
    pub(super) async fn store_journal(&self, key: RunKey, names: &[String], journal: &Journal) {
        let is_stored = lock(&self.gangs).get(&key).is_none_or(|gang| gang.stored.as_ref() == Some(journal));
        if is_stored || !is_worth_storing(journal) {
            return;
        }
        let Some(folder) = self.journal_folder(key, names) else { return };

        let json = serde_json::to_vec(journal);
        let write = move || {
            std::fs::create_dir_all(&folder)?;
            replace_file(&folder.join(JOURNAL_FILE), &json?)
        };
        if let Err(error) = spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(task_id = %key.task, %error, "failed to store the state of a run; will retry");
        } else if let Some(gang) = lock(&self.gangs).get_mut(&key) {
            gang.stored = Some(journal.clone());
        }
    }
}

pub(super) fn assumed_journal(names: &[String]) -> Journal {
    Journal::new(ASSUMED, hosts_of(names)).gathered()
}

/// A gang that is still staging has no work to lose, so it waits for a silent worker only as long as one with a checkpoint.
pub(super) fn staging_journal(names: &[String]) -> Journal {
    Journal::new(Policy { has_checkpoint: true, ..ASSUMED }, hosts_of(names)).gathered()
}

/// Whether a poll made the journal, and nothing has been recorded in it. A submission replaces it.
pub(super) fn is_provisional(journal: &Journal, names: &[String]) -> bool {
    *journal == assumed_journal(names) || *journal == staging_journal(names)
}

/// A worker that was removed has an empty name.
fn hosts_of(names: &[String]) -> Vec<Option<String>> {
    names.iter().map(|name| Some(name.clone()).filter(|name| !name.is_empty())).collect()
}
