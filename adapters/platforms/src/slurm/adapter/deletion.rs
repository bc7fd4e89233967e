//! Deletes volumes and shared folders. The plugin may not see their file system, so a job does it.

use super::SlurmAdapter;
use crate::slurm::profile::Profile;
use crate::slurm::site::JobOptions;
use crate::slurm::submission::JobSpec;
use crate::slurm::table::is_live;
use crate::slurm::{shared, volumes};
use adapter_contract::contract::{AdapterError, RunKey};
use adapter_contract::run_key::name_of;
use adapter_contract::sync::lock;
use adapter_contract::volume::VolumeRequest;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The time limit of a job that deletes a volume, in ms. The next job continues its work.
const DELETION_MS: u64 = 3_600_000;

impl SlurmAdapter {
    /// Has a job delete a run's shared folder, unless its runner has.
    pub(super) async fn delete_shared_folder(&self, key: &RunKey) -> Result<(), AdapterError> {
        let run = lock(&self.shared_runs).get(key).cloned();
        let Some((run, parent)) = run.zip(self.site.volumes_dir.as_deref()) else { return Ok(()) };

        let jobs = self.jobs.named(&name_of(key), Duration::ZERO).await?;
        if run.has_image || !jobs.values().any(|job| job.job_state == "COMPLETED") {
            let program = volumes::deletion(parent, &shared::folder(parent, key));
            let options = self.site.options(&run.pool, run.origin.as_deref());
            self.run_deletion(&shared::deletion_name(key), &run.pool, &options, program).await?;
        }
        Ok(())
    }

    /// Has jobs delete a volume, and returns whether they have finished. The request does not say whose it is, so each
    /// user gets a job that deletes it only if it owns it.
    pub(super) async fn delete_volume(&self, parent: &str, request: &VolumeRequest) -> Result<bool, AdapterError> {
        let pool = request.pool.as_str();
        let name = volumes::deletion_name(request.id);
        let folder = volumes::folder(parent, request.id);
        let program = volumes::deletion(parent, &folder);
        if self.site.users().is_empty() {
            return self.run_deletion(&name, pool, &self.site.options(pool, None), program).await;
        }

        let options = self.origins().into_iter().rev().map(|origin| self.site.options(pool, origin));
        let by_user: BTreeMap<_, _> = options.map(|options| (options.user.clone(), options)).collect();
        let mut deletions = Vec::new();
        for (user, options) in by_user {
            let name = user.map_or_else(|| name.clone(), |user| format!("{name}-{user}"));
            let program = volumes::only_as_owner(&folder, program.clone());
            deletions.push(async move { self.run_deletion(&name, pool, &options, program).await });
        }
        let results = futures::future::join_all(deletions).await;
        results.into_iter().try_fold(true, |all, is_done| Ok(is_done? && all))
    }

    /// Submits the job `name`, which deletes a folder, unless there is one. Returns whether one has finished.
    /// Fails after an earlier job has failed, so that the node reports it.
    pub(in crate::slurm) async fn run_deletion(
        &self,
        name: &str,
        pool: &str,
        options: &JobOptions,
        program: Vec<String>,
    ) -> Result<bool, AdapterError> {
        let jobs = self.jobs.named(name, Duration::ZERO).await?;
        if jobs.values().any(|job| job.job_state == "COMPLETED") {
            return Ok(true);
        }

        if !jobs.values().any(is_live) {
            let began = Instant::now();
            let profile = self.profiles.of(pool, options);
            match self.submit_deletion(name, pool, options, &profile, &program).await {
                Err(refusal) if !refusal.retryable => {
                    let measured = self.profiles.measure(pool, options, began).await;
                    if measured == profile {
                        return Err(refusal);
                    }
                    self.submit_deletion(name, pool, options, &measured, &program).await?;
                }
                outcome => outcome?,
            }
        }

        // A job that reaches its time limit has made progress.
        let Some(failed) = jobs.values().rfind(|job| !is_live(job) && job.job_state != "TIMEOUT") else {
            return Ok(false);
        };
        let fallback = || format!("Slurm: job {} ended as {}", failed.job_id, failed.job_state);
        let why = failed.verdict.as_ref().map_or_else(fallback, |verdict| verdict.detail.clone());
        Err(AdapterError::passing(ReasonCode::AdapterDown, why))
    }

    async fn submit_deletion(
        &self,
        name: &str,
        pool: &str,
        options: &JobOptions,
        profile: &Profile,
        program: &[String],
    ) -> Result<(), AdapterError> {
        let cluster = self.nodes.newest(self.poll() * 5).await?;
        let size = profile.smallest(&cluster, pool);
        let limits = self.nodes.job_limits(&cluster, pool, Some(&size.class), &options.with_profile(profile));
        let job = JobSpec {
            tag: name,
            program: program.to_vec(),
            ..JobSpec::housekeeping(pool, &size, DELETION_MS, options, profile, limits)
        };

        let source = job.source(&self.config, &cluster, self.accounts.main.version().await?)?;
        let document = self.converter.submission(pool, &source)?;
        let user = options.user.as_deref();
        self.jobs.submit(name, user, 0, self.accounts.of(user).submit(&document), Duration::ZERO).await
    }
}
