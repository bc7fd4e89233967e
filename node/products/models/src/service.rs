//! Pins a task's models at submission, and gives them to its runs.

use crate::catalog::Catalog;
use crate::client::{Failure, HubClient, Repository, retry_policy};
use crate::download::Download;
use crate::snapshot::{Snapshot, is_commit, listed_folder};
use adapter_contract::vault::Secret;
use adapter_files::remote::Retries;
use async_trait::async_trait;
use consensus_store::{Records, StoreError};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{Hub, JobFeatures, ModelInput, ModelSource, TaskDocument};
use node_api::access::DEFAULT_PROJECT;
use node_api::problem::{ApiError, Code, FieldError};
use node_artifacts::{ArtifactStore, Progress};
use node_config::ModelsSection;
use node_runs::cache::{CacheEntry, RegionCache};
use node_runs::custodians::SecretSource as _;
use node_runs::shared::{Delivery, FolderSource, StagingRun};
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::secrets::SecretDelivery;
use node_tasks::service::resolve::Resolver;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The timeout of a lookup at submission, where there may be two, and in staging.
const LOOKUP_TIMEOUT: (Duration, Duration) = (Duration::from_secs(12), Duration::from_secs(120));
/// For this long after the hub has confirmed a caller's access, staging does not ask again.
const FRESH: Duration = Duration::from_secs(600);
/// How long staging waits for a hub that it cannot reach, before the task is placed again.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);
/// The first interval between reports of a download's progress, which doubles up to the second.
const REPORT_EVERY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));

const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// The dependencies of the service.
pub struct ModelParts {
    /// This member.
    pub me: MemberId,
    /// The node's records.
    pub records: Records,
    /// Shows the progress of downloads.
    pub store: ArtifactStore,
    /// The region's cache.
    pub cache: RegionCache,
    /// Has the tokens of this region's projects, and fetches those of its runs.
    pub secrets: Arc<SecretDelivery>,
    /// Learns which models this region lacks.
    pub negotiation: NegotiationHandle,
}

/// The service. Share it in an `Arc`.
pub struct Models {
    parts: ModelParts,
    catalog: Catalog,
    hugging_face: Option<HubClient>,
    modelscope: Option<HubClient>,
}

fn size_text(bytes: u64) -> String {
    if bytes < 1 << 30 {
        format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
    } else {
        format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30))
    }
}

impl Models {
    /// The job features for the hubs that `config` does not turn off.
    pub fn features(config: &ModelsSection) -> JobFeatures {
        let hubs = [Hub::HuggingFace, Hub::ModelScope].into_iter().filter(|hub| config.endpoint(*hub).is_some());
        let features = hubs.fold(JobFeatures::NONE, |all, hub| all.with(hub.feature()));
        if features.contains(JobFeatures::HUGGING_FACE) { features.with(JobFeatures::HUB_DATASETS) } else { features }
    }

    /// Uses the hubs or mirrors in `config`.
    pub fn new(config: &ModelsSection, parts: ModelParts) -> Self {
        let client = |hub| Some(HubClient::new(hub, config.endpoint(hub)?.parse().ok()?));
        let catalog = Catalog { records: parts.records.clone() };
        Self { parts, catalog, hugging_face: client(Hub::HuggingFace), modelscope: client(Hub::ModelScope) }
    }

    /// Forgets old responses of the hubs.
    pub async fn prune(&self) -> Result<(), StoreError> {
        self.catalog.prune().await
    }

    fn client(&self, hub: Hub) -> Result<&HubClient, Reason> {
        let client = if hub == Hub::ModelScope { &self.modelscope } else { &self.hugging_face };
        let off = || format!("this region has turned {}:// off, in [models] of its configuration", hub.scheme());
        client.as_ref().ok_or_else(|| Reason::new(ReasonCode::BackendUnsupported, off()))
    }

    /// Replaces the revision with its commit, and records the files and whether they need the project's token.
    async fn pin(&self, project: &str, model: &mut ModelInput) -> Result<(), ApiError> {
        let invalid = |why: String| ApiError::field(FieldError::new(format!("inputs.{}", model.path), why));
        let mut source: ModelSource = model.from.parse().map_err(invalid)?;
        let secret = model.token_secret.clone().unwrap_or_else(|| source.hub.token_secret().to_owned());
        let token = self.parts.secrets.secrets().value(project, &secret)?;
        let flag = if project == DEFAULT_PROJECT { String::new() } else { format!(" --project {project}") };
        let set = format!("`causeway secret set {secret}{flag}`");
        if token.is_none() && model.token_secret.is_some() {
            return Err(Reason::new(
                ReasonCode::SecretMissing,
                format!("project {project} has no secret {secret}: run {set}"),
            )
            .into());
        }
        let folder = listed_folder(&source, model);
        let public = Repository { client: self.client(source.hub)?, source: &source, token: None, folder: &folder };
        let own = Repository { token: token.as_ref(), ..public };
        // The token goes to the region that runs the task only if the model needs it.
        let is_needed =
            model.token_secret.is_some() || token.is_some() && self.catalog.knows(&own) && !self.catalog.knows(&public);
        let mut caller = if is_needed { own } else { public };
        let mut found = self.catalog.lookup(&caller, Duration::ZERO, LOOKUP_TIMEOUT.0).await;
        if !is_needed && token.is_some() && matches!(found, Err(Failure::Denied(_) | Failure::Transient(..))) {
            caller = own;
            found = self.catalog.lookup(&caller, Duration::ZERO, LOOKUP_TIMEOUT.0).await;
        }
        let needs_token = caller.token.is_some();
        let snapshot = found.map_err(|failure| match failure {
            Failure::Denied(why) if needs_token => invalid(format!("{source}: {why}")).hint(format!(
                "Check the name, and that the token in the secret {secret} has access; {set} replaces it."
            )),
            Failure::Denied(why) => invalid(format!("{source}: {why}"))
                .hint(format!("Check the name. For a gated or private model, store a token with {set}.")),
            Failure::Invalid(why) => invalid(format!("{source}: {why}")),
            Failure::Transient(why, wait) => {
                let error = ApiError::new(Code::Unavailable, format!("cannot look up {source}: {why}"));
                let hint =
                    "Submit the task again later. The operator can name a mirror in [models] of the configuration.";
                ApiError { retry_after_s: wait.map(|wait| wait.as_secs() + 1), ..error.hint(hint) }
            }
        })?;
        let snapshot = snapshot.select(model).map_err(|why| invalid(format!("{source}: {why}")))?;
        let digest = snapshot.digest(&source.name());
        (model.digest, model.size_bytes) = (Some(digest), Some(snapshot.size_bytes()));
        source.revision = Some(snapshot.commit);
        (model.from, model.token_secret) = (source.to_string(), needs_token.then_some(secret));
        let (me, is_remote) = (self.parts.me, !self.parts.cache.contains(&digest));
        Ok(self.parts.negotiation.update(move |machine, _| machine.set_remote_input(me, digest, is_remote)).await?)
    }

    /// Checks the run's access with this region's hub, and returns the files that the origin pinned.
    async fn confirm(&self, repository: &Repository<'_>, model: &ModelInput) -> Result<Snapshot, Reason> {
        let mut retries = Retries::default();
        let snapshot = loop {
            match self.catalog.lookup(repository, FRESH, LOOKUP_TIMEOUT.1).await {
                Ok(snapshot) => break snapshot,
                // The origin has found the model, so another region's hub may have it too.
                Err(Failure::Denied(why) | Failure::Invalid(why)) => {
                    return Err(Reason::new(ReasonCode::TransferFailed, why));
                }
                Err(failure) => retries.after(failure.into(), retry_policy(UNREACHABLE_MAX)).await?,
            }
        };
        let is_pinned = |chosen: &Snapshot| {
            (Some(chosen.digest(&repository.source.name())), Some(chosen.size_bytes()))
                == (model.digest, model.size_bytes)
        };
        let differs = || format!("{} has other files for this commit than the origin's hub", repository.client.host());
        snapshot.select(model).ok().filter(is_pinned).ok_or_else(|| Reason::new(ReasonCode::TransferFailed, differs()))
    }

    async fn deliver(&self, run: &StagingRun, model: &ModelInput, token: Option<&Secret>) -> Result<Delivery, Reason> {
        let source = model.from.parse::<ModelSource>().ok().filter(|it| it.revision.as_deref().is_some_and(is_commit));
        let source = source.ok_or_else(|| Reason::new(ReasonCode::InvalidTask, "the origin has not pinned it"))?;
        let listed = listed_folder(&source, model);
        let repository = Repository { client: self.client(source.hub)?, source: &source, token, folder: &listed };
        let snapshot = self.confirm(&repository, model).await?;
        let entry = CacheEntry::new(snapshot.digest(&source.name()), source.to_string(), snapshot.size_bytes());
        let progress = self.parts.store.progress(run.lease.key.task);
        progress.show_to(run.lease.readers());
        let fill = |draft: node_runs::cache::Draft| download(run, repository, &snapshot, draft.path, &progress);
        self.parts.cache.deliver(run, &model.path, &entry, fill).await
    }
}

/// Fills a draft of the cache, and reports the progress in the task's history.
async fn download(
    run: &StagingRun,
    repository: Repository<'_>,
    snapshot: &Snapshot,
    folder: PathBuf,
    progress: &Progress,
) -> Result<(), Reason> {
    let (name, total, done) = (repository.source.name(), snapshot.size_bytes(), Arc::new(AtomicU64::new(0)));
    run.report(format!("downloading {name} from {}: {}", repository.client.host(), size_text(total)));
    let download = Download { repository, snapshot, folder: &folder, done: &done };
    let mut all = std::pin::pin!(download.all());
    let (key, began, mut report_at) = (snapshot.digest(&name), Instant::now(), REPORT_EVERY.0);
    loop {
        let result = tokio::time::timeout(PROGRESS_EVERY, &mut all).await;
        let now = done.load(Ordering::Relaxed).min(total);
        progress.set(key, total, now);
        if let Ok(result) = result {
            let seconds = began.elapsed().as_secs();
            return result.inspect(
                |()| tracing::info!(model = %repository.source, bytes = total, seconds, "downloaded a model"),
            );
        }
        if began.elapsed() >= report_at {
            let pace = match progress.view().bytes_per_second {
                0 => "waiting for the hub".to_owned(),
                rate => match (total - now) / rate {
                    seconds @ ..120 => format!("{}/s, about {seconds} s left", size_text(rate)),
                    seconds => format!("{}/s, about {} min left", size_text(rate), seconds / 60),
                },
            };
            run.report(format!("downloading {name}: {} of {}, {pace}", size_text(now), size_text(total)));
            report_at += report_at.min(REPORT_EVERY.1);
        }
    }
}

#[async_trait]
impl Resolver for Models {
    async fn resolve(&self, project: &str, task: &mut TaskDocument) -> Result<(), ApiError> {
        for model in &mut task.job.models {
            self.pin(project, model).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl FolderSource for Models {
    fn is_used_by(&self, spec: &TaskDocument) -> bool {
        !spec.job.models.is_empty()
    }

    async fn stage(&self, run: &StagingRun) -> Result<Vec<Delivery>, Reason> {
        let (models, mut deliveries) = (&run.spec.job.models, Vec::new());
        let tokens = match models.iter().any(|model| model.token_secret.is_some()) {
            true => self.parts.secrets.fetch(&run.lease).await?.storage,
            false => Default::default(),
        };
        for model in models {
            let token = model.token_secret.as_ref().and_then(|name| tokens.get(name));
            let name = model.from.split('@').next().unwrap_or_default();
            let delivery = self.deliver(run, model, token).await;
            deliveries.push(delivery.map_err(|reason| Reason::new(reason.code, format!("{name}: {}", reason.detail)))?);
        }
        Ok(deliveries)
    }
}
