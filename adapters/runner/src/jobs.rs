//! The gateway's part in job features: which it offers, a run's secrets, and what a run needs from its runner.

use crate::gateway::RunnerGateway;
use crate::record::GatewayRecord;
use adapter_contract::contract::{AdapterError, RunKey, RunRequest, RunState};
use adapter_contract::has_shared_folder;
use adapter_contract::job::{CheckpointFound, RunOptions};
use adapter_contract::sync::lock;
use adapter_files::log::gang::join_progress;
use adapter_files::outputs::report::REPORT_OUTPUT;
use adapter_protocol::wire::{features_of, sending_ms};
use cpi::reason::ReasonCode;
use cpi::task::job::JobFeatures;

/// The features of this release's runner. Images are pulled by the platform, so it has no use for their credentials.
pub(crate) const RUNNER_FEATURES: JobFeatures = JobFeatures::FOLDERS
    .with(JobFeatures::URLS)
    .with(JobFeatures::SECRETS)
    .with(JobFeatures::CHECKPOINTS)
    .with(JobFeatures::CHECKPOINT_PATHS)
    .with(JobFeatures::MOUNTS)
    .with(JobFeatures::GRACE_PERIOD);

/// The time for uploads that is added to the platform's limit.
const UPLOAD_MS_MIN: u64 = 15 * 60_000;

impl GatewayRecord {
    /// The paths that a runner may return, by index: the outputs, then the uploads, in case they did not arrive.
    pub(crate) fn returnable(&self) -> impl Iterator<Item = &String> {
        let uploads = self.options.uploads.iter().map(|upload| &upload.path);
        self.request.outputs.iter().map(|output| &output.path).chain(uploads)
    }

    /// The features that the run's runner must have.
    pub(crate) fn features(&self) -> JobFeatures {
        let is_many = |path: &str| path.ends_with('/') || adapter_files::folder::is_pattern(path);
        let has_folders = self.request.outputs.iter().any(|output| is_many(&output.path));
        let if_used = |is_used, feature| if is_used { feature } else { JobFeatures::NONE };
        features_of(&self.options)
            .with(if_used(has_folders, JobFeatures::FOLDERS))
            .with(if_used(has_shared_folder(&self.request), JobFeatures::SHARED_FOLDER))
            .with(if_used(self.has_secrets, JobFeatures::SECRETS))
    }
}

impl RunnerGateway {
    /// The job features that runs get through this gateway. Secrets need TLS or a loopback address.
    pub fn job_features(&self) -> JobFeatures {
        if self.is_confidential() { RUNNER_FEATURES } else { RUNNER_FEATURES.without(JobFeatures::SECRETS) }
    }

    fn is_confidential(&self) -> bool {
        // The advertised URL counts, because a proxy may stand in front of the listener.
        let Ok(url) = self.inner.url.parse::<tonic::transport::Uri>() else { return false };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        url.scheme_str() == Some("https")
            || host == "localhost"
            || host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
    }

    /// Like [`Self::accept`], with options. Secrets are kept in memory only, so repeat the call after a restart.
    ///
    /// # Errors
    /// Also `backend_unsupported`, for options beyond [`Self::job_features`].
    pub fn accept_job(&self, adapter: &str, request: &RunRequest, options: &RunOptions) -> Result<(), AdapterError> {
        if options.secrets.registry.is_some() {
            let why = "image_pull_secret is not supported where the platform pulls the image: ask the region's \
                operator to give the platform the registry's credentials";
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        }
        let has_secrets = options.secrets.values().next().is_some();
        if has_secrets && !self.is_confidential() {
            let why = "the runner gateway sends no secrets over plain HTTP: set `tls_cert` in [adapters.desk]";
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        }
        let lacking = features_of(options).without(RUNNER_FEATURES).names();
        if !lacking.is_empty() {
            return Err(AdapterError::unsupported(&format!("use {}", lacking.join(", "))));
        }
        let adapter = adapter.to_owned();
        self.record(&GatewayRecord {
            version: 1,
            adapter,
            request: request.clone(),
            options: options.clone(),
            has_secrets,
        })?;
        if let Some(run) = lock(&self.inner.runs).get_mut(&request.key).filter(|_| has_secrets) {
            run.secrets = Some(options.secrets.clone());
            // Wake a runner that waits for them.
            run.control.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    /// How long a runner may need after its grace period to send checkpoint, uploads and folders, in ms.
    pub fn finishing_ms(&self, options: &RunOptions) -> u64 {
        let uploading_ms = if options.uploads.is_empty() { 0 } else { UPLOAD_MS_MIN };
        if options.is_empty() { 0 } else { self.inner.config.linger_ms.saturating_add(uploading_ms) }
    }

    /// How long the runner of a cancelled run may need after its grace period to send its results, in ms. Blocks on the disk.
    pub fn cancelling_ms(&self, key: &RunKey) -> u64 {
        let Ok(GatewayRecord { request, options, .. }) = self.inner.folder(key).record() else { return 0 };
        let has_files = request.outputs.iter().any(|output| output.path != REPORT_OUTPUT);
        let fixed_ms = self.finishing_ms(&options).max(if has_files { self.inner.config.linger_ms } else { 0 });
        fixed_ms.saturating_add(sending_ms(request.need.storage_bytes))
    }

    /// Reads the options with which a run was accepted, without its secrets. Blocks on the disk.
    pub fn options(&self, key: &RunKey) -> Option<RunOptions> {
        self.inner.folder(key).record().ok().map(|record| record.options)
    }

    /// The latest checkpoint of the run, or of its rank 0, if its sequence number is greater than `after`. Reads a small
    /// file.
    pub fn checkpoint(&self, key: &RunKey, after: u64) -> Option<CheckpointFound> {
        crate::checkpoints::latest(&self.inner.folder(key)).filter(|found| found.sequence > after)
    }

    /// The digest of the downloads of each rank that has fetched them.
    pub fn download_digests(&self, key: &RunKey) -> Vec<String> {
        let runs = lock(&self.inner.runs);
        let ranks = runs.get(key).into_iter().flat_map(|run| &run.gang.ranks);
        ranks.filter_map(|rank| rank.download_digest).map(|digest| digest.to_string()).collect()
    }

    /// What the run's runners last reported about their transfers and checkpoints.
    pub fn progress(&self, key: &RunKey) -> Option<String> {
        let runs = lock(&self.inner.runs);
        let run = runs.get(key).filter(|run| !matches!(run.state, RunState::Ended(_)))?;
        join_progress(&run.gang.ranks.iter().map(|rank| rank.progress.clone()).collect::<Vec<_>>())
    }
}
