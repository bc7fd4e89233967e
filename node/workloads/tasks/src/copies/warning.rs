//! Warns an owner before results that nobody has fetched expire. That happens only if the operator has set
//! `artifacts.result_ttl_s`.

use super::RepairError;
use super::alerts::affected;
use crate::service::TaskService;
use crate::service::retention::Fetch;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::TaskState;
use cpi::ids::TaskId;
use node_alerts::{Alerts, NewAlert};
use node_api::access::Owner;
use node_api::time::{now_ms, rfc3339};
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const DAY_MS: u64 = 86_400_000;
/// The tasks that one warning names.
const NAMED_MAX: usize = 10;

/// How long before the expiry an owner is warned at the latest. It covers a weekend.
fn notice_ms(results_ms: u64) -> u64 {
    (results_ms / 2).min(3 * DAY_MS)
}

pub(super) fn check_interval(results_ms: u64) -> Duration {
    Duration::from_secs((notice_ms(results_ms) / 4000).clamp(1, 3600))
}

/// A task whose owner has yet to be warned.
struct Expiring {
    id: TaskId,
    label: String,
    expiry_ms: u64,
}

/// Raises one alert for each owner. It includes the tasks that would soon follow, so there is at most one a day.
pub(super) async fn warn(service: Arc<TaskService>, alerts: &Alerts) -> Result<(), RepairError> {
    let notice_ms = notice_ms(service.parts.results_ms);
    let due_ms = now_ms() + notice_ms;
    let scanner = Arc::clone(&service);
    let by_owner = spawn_blocking(move || scanner.expiring_before(due_ms + notice_ms / 3)).await??;

    for (principal, mut tasks) in by_owner {
        tasks.sort_by_key(|task| task.expiry_ms);
        let Some(first) = tasks.first().filter(|first| first.expiry_ms <= due_ms) else { continue };

        let mut names: Vec<_> = tasks.iter().take(NAMED_MAX).map(|task| task.label.clone()).collect();
        names.extend((tasks.len() > NAMED_MAX).then(|| format!("and {} more", tasks.len() - NAMED_MAX)));
        let owner = Owner::parse(&principal);
        let alert = NewAlert {
            kind: "results_expiring",
            subject: first.id.to_string(),
            summary: format!(
                "results that nobody has fetched expire from {}: {}",
                rfc3339(Timestamp(first.expiry_ms)),
                names.join(", ")
            ),
            next_step: "Download them, or keep them with `causeway result keep TASK`.".to_owned(),
            user: Some(owner.user.to_owned()),
            ..NewAlert::default()
        };
        alerts.raise_for(owner.project, alert);

        for task in tasks {
            service.checkpoints()?.change_copies(task.id, |state| state.warned_of_ms = Some(task.expiry_ms)).await?;
        }
    }
    Ok(())
}

impl TaskService {
    /// By principal. Blocking.
    fn expiring_before(&self, until_ms: u64) -> Result<BTreeMap<String, Vec<Expiring>>, RepairError> {
        let records = self.read_model().records();
        let results = self.results();
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        for id in self.read_model().ids_before(TaskState::is_ended, None, usize::MAX) {
            let ended = records.summary(id)?.and_then(|summary| summary.ended);
            if ended.is_none_or(|at| at.0.saturating_add(self.parts.results_ms) > until_ms)
                || self.read_model().is_kept(id)
            {
                continue;
            }

            let Some(task) = self.read_model().task(id)? else { continue };
            let fetch = results.read(&task)?.all();
            let expiry_ms = results.expiry_ms(id, ended.map(|at| at.0), fetch)?;
            let Some(expiry_ms) = expiry_ms.filter(|ms| (now_ms()..=until_ms).contains(ms)) else {
                continue;
            };
            if records.copy_state(id)?.warned_of_ms != Some(expiry_ms) && fetch == Fetch::Awaited {
                let expiring = Expiring { id, label: affected(&task).to_string(), expiry_ms };
                by_owner.entry(task.record.principal.clone()).or_default().push(expiring);
            }
        }
        Ok(by_owner)
    }
}
