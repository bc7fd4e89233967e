//! Keeps a job off the nodes that have failed its task, but only while that does not keep it waiting.
//!
//! Slurm has no preference for nodes. So the job excludes them, and the exclusion is reconsidered while it is pending.

use super::accounts::Accounts;
use super::classes::Cluster;
use super::jobs::Jobs;
use super::table::authoritative_job;
use adapter_contract::contract::RunRequest;
use adapter_contract::job::AVOID_HOSTS_VARIABLE;
use adapter_contract::sync::lock;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// How long a job keeps its exclusion in any case, so that the task's last job can release its other nodes.
const SETTLE_TIME: Duration = Duration::from_secs(20);

/// The nodes that a job would rather not use.
#[derive(Debug, Clone)]
pub(super) struct Suspects {
    pub names: Vec<String>,
    pool: String,
    class: String,
    need: Quantity,
    ranks: usize,
}

impl Suspects {
    /// Those of a run, if it should exclude them now. Slurm refuses a name that it does not know.
    pub fn of(request: &RunRequest, cluster: &Cluster) -> Option<Self> {
        let known = cluster.node_names(&request.pool, Some(&request.class));
        let named = request.env.get(AVOID_HOSTS_VARIABLE)?.split(',');

        let suspects = Self {
            names: named.filter(|name| known.contains(name)).map(str::to_owned).collect(),
            pool: request.pool.clone(),
            class: request.class.clone(),
            need: request.need,
            ranks: request.ranks as usize,
        };
        (!suspects.names.is_empty() && !suspects.are_needed(cluster)).then_some(suspects)
    }

    /// Whether the job could never start without them, or could start now only with them.
    fn are_needed(&self, cluster: &Cluster) -> bool {
        let need = Quantity { storage_bytes: 0, ..self.need };
        let servers = cluster.servers.values().filter(|server| server.pool == self.pool && server.class == self.class);
        let usable: Vec<_> = servers.filter(|server| server.schedulable).collect();

        let is_suspect = |id: &str| cluster.hardware.get(id).is_some_and(|node| self.names.contains(&node.name));
        let others: Vec<_> = usable.iter().filter(|server| !is_suspect(&server.id)).collect();
        let free = usable.iter().filter(|server| server.free.fits(&need)).count();
        let free_others = others.iter().filter(|server| server.free.fits(&need)).count();

        others.len() < self.ranks || (free_others < self.ranks && free >= self.ranks)
    }
}

#[derive(Clone)]
struct Exclusion {
    suspects: Suspects,
    /// The nodes that stay excluded, because they have another chip.
    rivals: Vec<String>,
    since: Instant,
}

/// The exclusions of the jobs that this process has submitted and that have not started, by the job's name.
#[derive(Default)]
pub(super) struct Avoidance(Mutex<BTreeMap<String, Exclusion>>);

impl Avoidance {
    /// Records a job with the list `excluded`, which includes its `suspects`.
    pub fn add(&self, name: String, suspects: Suspects, mut excluded: Vec<String>) {
        excluded.retain(|node| !suspects.names.contains(node));
        lock(&self.0).entry(name).or_insert(Exclusion { suspects, rivals: excluded, since: Instant::now() });
    }

    pub fn forget(&self, name: &str) {
        lock(&self.0).remove(name);
    }

    pub fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    /// Lifts each exclusion that keeps its job waiting. If Slurm does not allow that, the run ends and is placed again.
    pub async fn reconsider(&self, cluster: &Cluster, jobs: &Jobs, accounts: &Accounts) {
        let exclusions = lock(&self.0).clone();
        for (name, exclusion) in exclusions.iter().filter(|(_, exclusion)| exclusion.since.elapsed() >= SETTLE_TIME) {
            let named = jobs.poller.table().named(name);
            let Some(job) = authoritative_job(&named) else { continue };
            if job.job_state != "PENDING" {
                self.forget(name);
                continue;
            }
            if !exclusion.suspects.are_needed(cluster) {
                continue;
            }

            match accounts.of(Some(job.user_name.as_str())).set_excluded(job.handle(), &exclusion.rivals).await {
                Ok(Ok(())) => self.forget(name),
                Ok(Err(_)) => {
                    let why = format!("the job excludes {}, which it now needs", exclusion.suspects.names.join(","));
                    // The job may have started since the last poll.
                    if jobs.named(name, Duration::ZERO).await.is_ok() {
                        jobs.poller.table().end_if_pending(name, &Reason::new(ReasonCode::NoCapacityNow, why));
                        self.forget(name);
                    }
                }
                Err(error) => eprintln!("failed to change the excluded nodes of job {}: {error}", job.handle()),
            }
        }
    }

    /// Makes the exclusions old enough to be reconsidered.
    #[cfg(test)]
    pub fn settle(&self) {
        lock(&self.0).values_mut().for_each(|exclusion| exclusion.since -= SETTLE_TIME);
    }
}
