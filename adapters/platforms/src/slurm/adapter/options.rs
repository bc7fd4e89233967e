//! The options and limits of jobs, from the configuration and the measured profiles.

use super::SlurmAdapter;
use crate::slurm::classes::Cluster;
use crate::slurm::limits::JobLimits;
use crate::slurm::profile::Profile;
use crate::slurm::site::JobOptions;
use crate::slurm::submission::check_limits;
use adapter_contract::contract::RunRequest;
use std::time::Instant;

/// The most profiles that are measured at the start. Others are measured when Slurm refuses a job.
const PROFILES_AT_START_MAX: usize = 16;

impl SlurmAdapter {
    /// Measures the profiles that are missing, so that the health and the limits are right before a task finds out.
    pub(super) async fn measure_profiles(&self) {
        if !self.accounts.main.has_dry_run() {
            return;
        }
        let Ok(cluster) = self.nodes.newest(self.poll() * 5).await else { return };

        let began = Instant::now();
        let mut wanted = Vec::new();
        for origin in self.origins() {
            wanted.extend(cluster.pools.iter().map(|pool| (&pool.name, self.site.options(&pool.name, origin))));
        }
        for (pool, options) in wanted.into_iter().take(PROFILES_AT_START_MAX) {
            if !self.profiles.is_measured(pool, &options) {
                self.profiles.measure(pool, &options, began).await;
            }
        }
    }

    /// The origins that have options of their own, after `None` for all others.
    pub(super) fn origins(&self) -> Vec<Option<&str>> {
        [None].into_iter().chain(self.site.origins.keys().map(|origin| Some(origin.as_str()))).collect()
    }

    /// The loosest limits that any origin's jobs have in a pool, or in one of its classes.
    pub(super) fn loosest_limits(&self, cluster: &Cluster, pool: &str, class: Option<&str>) -> JobLimits {
        let mut all = Vec::new();
        for origin in self.origins() {
            let options = self.site.options(pool, origin);
            let profile = self.profiles.of(pool, &options);
            let usual = options.with_profile(&profile);
            all.extend(profile.longer_qos.iter().map(|qos| usual.with_qos(qos)));
            all.push(usual);
        }

        let limits = all.iter().map(|options| self.nodes.job_limits(cluster, pool, class, options));
        limits.reduce(JobLimits::looser).unwrap_or_default()
    }

    /// The options of a run's job. While its QOS is too short, it takes the next longer one that admits its size.
    pub(super) fn job_options(&self, cluster: &Cluster, request: &RunRequest, profile: &Profile) -> JobOptions {
        let (pool, class) = (request.pool.as_str(), request.class.as_str());
        let limits = |options: &JobOptions| self.nodes.job_limits(cluster, pool, Some(class), options);

        let mut options = self.options_of(request).with_profile(profile);
        for qos in &profile.longer_qos {
            let is_too_short =
                limits(&options).minutes.is_some_and(|limit| request.max_runtime_ms.div_ceil(60_000) > limit);
            let longer = options.with_qos(qos);
            if is_too_short
                && check_limits(limits(&longer), cluster, (pool, class), &request.need, request.ranks).is_ok()
            {
                options = longer;
            }
        }
        options
    }
}
