//! The node's side of `causeway adapter add`: tests a platform, then registers its adapter.
//!
//! The test runs in a trial host that the negotiator does not know, so no task can reach the platform before the
//! test has passed, and a failure, cancellation or crash leaves no registration. `plan` builds the registration, and `job`
//! runs the test job.
//!
//! A request chooses where credentials are sent, and may name a program that prints one. An API credential is therefore
//! not enough: the request must also be approved in the vault, which only the node's user can write.

mod isolation;
mod job;
mod plan;
mod relay;
mod trial;

use crate::plugins::{OpenGateway, Platform, Plugins, Registration, check_address, installed_program};
use adapter_contract::sync::lock;
use adapter_contract::vault::Secret;
use cpi::resource::PoolSpec;
use node_api::additions::{AddAdapter, AdditionState, AdditionStep, AdditionView, DiscoveredClass};
use node_api::problem::{ApiError, Code, FieldError};
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::spawn::{spawn_blocking, spawn_task};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use trial::Trial;

/// How long a new adapter may take to report its pools before the addition ends anyway.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(20);
const JOB_TIMEOUT_S_MAX: u64 = 86_400;

/// Runs one addition at a time, and keeps the latest in memory.
pub struct Additions {
    plugins: Arc<Plugins>,
    negotiation: NegotiationHandle,
    latest: Mutex<Option<Progress>>,
}

/// The shared state of one addition.
#[derive(Clone)]
struct Progress {
    view: Arc<Mutex<AdditionView>>,
    cancel: CancellationToken,
}

impl Progress {
    fn view(&self) -> AdditionView {
        lock(&self.view).clone()
    }

    fn update(&self, change: impl FnOnce(&mut AdditionView)) {
        change(&mut lock(&self.view));
    }

    fn enter(&self, step: AdditionStep) {
        self.update(|view| view.step = step);
    }
}

/// An adapter registration that has passed its test.
struct Tested {
    registration: Registration,
    /// `None` in a dry run.
    gateway: Option<OpenGateway>,
}

/// Whether a vault entry has the form of [`AddAdapter::approval_name`].
fn is_approval(name: &str) -> bool {
    name.strip_prefix("approvals/")
        .is_some_and(|hex| format!("sha256:{hex}").parse::<cpi::ids::ContentDigest>().is_ok())
}

/// An error with all its causes, in one line.
fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

impl Additions {
    /// Creates the service, and deletes what an interrupted addition left.
    pub fn new(plugins: Arc<Plugins>, negotiation: NegotiationHandle) -> Arc<Self> {
        let _ = std::fs::remove_dir_all(trial::folder(&plugins));
        for approval in plugins.vault().names().iter().filter(|name| is_approval(name)) {
            let _ = plugins.vault().remove(approval);
        }
        Arc::new(Self { plugins, negotiation, latest: Mutex::default() })
    }

    /// Starts an addition in the background.
    pub(crate) fn begin(self: &Arc<Self>, name: &str, request: AddAdapter) -> Result<AdditionView, ApiError> {
        if !adapter_host::is_name(name) {
            return Err(ApiError::parameter("adapter", "expected 1 to 32 lower-case letters, digits and hyphens"));
        }
        if !(1..=JOB_TIMEOUT_S_MAX).contains(&request.job_timeout_s) {
            return Err(ApiError::field(FieldError::new(
                "job_timeout_s",
                format!("expected 1 to {JOB_TIMEOUT_S_MAX}"),
            )));
        }
        check_address(&request.gateway).map_err(|why| ApiError::field(FieldError::new("gateway", why)))?;
        let secret = self.take_approval(&request.approval_name(name))?;
        let config = plan::config(&self.plugins, name, &request)?;
        let secret = config.contains_key("credential").then_some(secret);
        let mut latest = lock(&self.latest);
        if let Some(other) = latest.as_ref().map(Progress::view).filter(|it| it.state == AdditionState::Running) {
            let detail = format!("adapter {} is being added", other.adapter);
            let hint = format!("Wait for it to end, or cancel it with DELETE /v1/adapters/{}/addition.", other.adapter);
            return Err(ApiError::new(Code::Conflict, detail).hint(hint));
        }
        let view = AdditionView {
            adapter: name.to_owned(),
            state: AdditionState::Running,
            step: AdditionStep::Connect,
            failure: None,
            classes: Vec::new(),
            notes: Vec::new(),
            gateway: None,
            opens_gateway: false,
            job: None,
            waiting: None,
            registration: None,
        };
        let progress = Progress { view: Arc::new(Mutex::new(view.clone())), cancel: CancellationToken::new() };
        *latest = Some(progress.clone());
        let (this, request) = (Arc::clone(self), AddAdapter { config, ..request });
        spawn_task(async move {
            let result = this.run(&request, secret, &progress).await;
            progress.update(|view| match result {
                Ok(state) => view.state = state,
                Err(why) => (view.state, view.failure) = (AdditionState::Failed, Some(why)),
            });
        });
        Ok(view)
    }

    fn take_approval(&self, approval: &str) -> Result<Secret, ApiError> {
        let secret = self.plugins.vault().get(approval).ok_or_else(|| {
            ApiError::new(Code::Denied, "this request is not approved in the node's vault")
                .hint("Run `causeway adapter add` on the node's machine, as the node's user.")
        })?;
        self.plugins.vault().remove(approval).map_err(|error| ApiError::new(Code::DiskFull, with_causes(&error)))?;
        Ok(secret)
    }

    fn progress(&self, name: &str) -> Result<Progress, ApiError> {
        let latest = lock(&self.latest).clone().filter(|progress| progress.view().adapter == name);
        latest.ok_or_else(|| ApiError::not_found(format!("addition of adapter {name:?}")))
    }

    /// The latest addition, if it is that of adapter `name`.
    pub(crate) fn view(&self, name: &str) -> Result<AdditionView, ApiError> {
        Ok(self.progress(name)?.view())
    }

    /// Cancels an addition that has not reached its last step.
    pub(crate) fn cancel(&self, name: &str) -> Result<(), ApiError> {
        self.progress(name).map(|progress| progress.cancel.cancel())
    }

    async fn run(
        &self,
        request: &AddAdapter,
        secret: Option<Secret>,
        progress: &Progress,
    ) -> Result<AdditionState, String> {
        let name = progress.view().adapter;
        let mut trial = Trial::open(&self.plugins, &name, secret.clone())?;
        let tested = progress.cancel.run_until_cancelled(self.test(&name, request, &mut trial, progress)).await;
        if let Err(why) = trial.close().await {
            progress.update(|view| view.notes.push(why));
        }
        let Some(Tested { registration, gateway }) = tested.transpose()? else { return Ok(AdditionState::Cancelled) };
        let Some(gateway) = gateway else { return Ok(AdditionState::Succeeded) };
        progress.enter(AdditionStep::Register);
        let installed = self.plugins.install((request.kind, registration), secret, &gateway, &self.negotiation).await;
        installed.map_err(|error| with_causes(&error))?;
        tracing::info!(adapter = name, "adapter added");
        if !self.plugins.await_reports(&BTreeSet::from([name]), FIRST_REPORT_TIMEOUT).await.is_empty() {
            progress.update(|view| view.notes.push("the adapter has not reported its pools yet".to_owned()));
        }
        // So that the next command sees the servers. If this fails, the monitoring loop sends them.
        let _ = self.plugins.announce_stored(&self.negotiation).await;
        Ok(AdditionState::Succeeded)
    }

    async fn test(
        &self,
        name: &str,
        request: &AddAdapter,
        trial: &mut Trial,
        progress: &Progress,
    ) -> Result<Tested, String> {
        let (config, kind) = (self.plugins.current_config(), request.kind);
        let program = spawn_blocking(move || installed_program(&config, kind)).await;
        let before = self.plugins.registration(name);
        let mut plugin = plan::plugin(name, request, program.map_err(|error| error.to_string())??, before.as_ref());
        let discovery =
            Registration { plugin: plan::for_discovery(&plugin), pools: Vec::new(), prices: Default::default() };
        let (discovered, notes) = trial.start(&discovery).await?;
        progress.update(|view| (view.step, view.notes) = (AdditionStep::Pools, notes));
        if let Some(class) = plan::class_for_all_clusters(&plugin) {
            let platform = Platform::of(&trial.adapter()?).await.map_err(|error| error.reason.detail)?;
            plugin.config.insert("classes".to_owned(), plan::class_per_cluster(&class, &platform));
        }
        let (registration, mut remarks) = plan::registration(&self.plugins, request, plugin, &discovered)?;
        if before.is_some_and(|before| before != registration) && !request.dry_run {
            self.ensure_no_runs(name).await?;
        }

        progress.enter(AdditionStep::Gateway);
        let gateway = self.gateway(request, progress).await?;
        if let Some(open) = &gateway {
            trial.use_gateway(Arc::clone(&open.gateway));
        }

        progress.enter(AdditionStep::Pools);
        let (mut pools, notes) = trial.start(&registration).await?;
        pools.retain(|pool| registration.pools.iter().any(|declared| declared.name == pool.name));
        let has_servers = |name: &str| pools.iter().any(|pool| pool.name == name && !pool.classes.is_empty());
        let empty = registration.pools.iter().filter(|pool| !has_servers(&pool.name));
        remarks.extend(empty.map(|pool| format!("pool {} has no servers", pool.name)));
        progress.update(|view| {
            (view.classes, view.notes) = (classes(&pools), [notes, remarks].concat());
            view.registration = Some(serde_json::json!(registration));
        });
        if !request.dry_run && !request.skip_job {
            progress.enter(AdditionStep::Job);
            job::run(trial, &pools, request.kind, Duration::from_secs(request.job_timeout_s), progress).await?;
        }
        Ok(Tested { registration, gateway })
    }

    async fn ensure_no_runs(&self, name: &str) -> Result<(), String> {
        let pools = self.plugins.backends().pools_of(name);
        let runs = self.negotiation.runs().await.map_err(|error| error.to_string())?;
        match runs.iter().find(|run| pools.contains(&run.pool)) {
            Some(run) => Err(format!(
                "adapter {name} has runs, so only its credential can change: run `causeway pool drain {}` first",
                run.pool
            )),
            None => Ok(()),
        }
    }

    /// The node's gateway, or a new one. `None` in a dry run.
    async fn gateway(&self, request: &AddAdapter, progress: &Progress) -> Result<Option<OpenGateway>, String> {
        let current = self.plugins.plugin_gateway();
        let address = current.as_ref().map_or(&request.gateway, |open| &open.address).clone();
        if request.exact_gateway && address.url != request.gateway.url {
            return Err(format!("the runner gateway is already open at {}", address.url));
        }
        progress.update(|view| (view.gateway, view.opens_gateway) = (Some(address.clone()), current.is_none()));
        match current {
            _ if request.dry_run => Ok(None),
            Some(open) => Ok(Some(open)),
            None => self.plugins.open_gateway(address).await.map(Some).map_err(|error| with_causes(&error)),
        }
    }
}

fn classes(pools: &[PoolSpec]) -> Vec<DiscoveredClass> {
    let all = pools.iter().flat_map(|pool| pool.classes.iter().map(move |class| (pool, class)));
    let views = all.map(|(pool, class)| DiscoveredClass {
        pool: pool.name.clone(),
        class: class.name.clone(),
        servers: class.servers,
        per_server: class.per_server.into(),
        chip_model: class.chip.as_ref().map(|chip| chip.model.clone()),
    });
    views.collect()
}
