//! The `Adapter` implementation for Kubernetes.

use crate::cache::ClusterCache;
use crate::config::Config;
use crate::inner::{Inner, platform};
use crate::watching::{Problems, lock};
use crate::{client, inventory, job, timeouts, watching};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::resources::{Capabilities, InventoryEvent, Reservation, ReserveRequest};
use adapter_contract::ticket::RunnerTicket;
use adapter_rules::{RuleLibrary, Rules};
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use cpi::resource::{Firmness, PoolSpec};
use futures::AsyncReadExt as _;
use kube::api::LogParams;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Inventory changes within this interval are sent as one batch.
const INVENTORY_DEBOUNCE: Duration = Duration::from_millis(200);
/// Capacity of the inventory channel.
const INVENTORY_CAPACITY: usize = 64;

/// The Kubernetes adapter. Holds no state that it cannot rebuild from the cluster.
pub struct KubernetesAdapter {
    pub(super) inner: Arc<Inner>,
    _stop: DropGuard,
}

fn unknown(key: RunKey) -> AdapterError {
    AdapterError::fatal(ReasonCode::RunLost, format!("run {} {} not found", key.task, key.fence))
}

impl KubernetesAdapter {
    /// Connects and waits for the initial list of Jobs, pods and nodes.
    ///
    /// # Errors
    /// If the configuration or the token is invalid, or the cluster does not respond.
    pub(super) async fn open(
        config: Config,
        pools: Vec<PoolSpec>,
        built_in: Arc<Rules>,
        library: Option<RuleLibrary>,
    ) -> Result<Self, AdapterError> {
        let token = client::Token::default();
        if let Some(name) = &config.credential {
            let secret = adapter_protocol::plugin::credential(name).ok_or_else(|| {
                let why = format!("config.credential: the call did not include the credential {name:?}");
                AdapterError::fatal(ReasonCode::NotPermitted, why)
            })?;
            token.set(secret);
        }
        let client = client::connect(&config.place()?, token.clone()).await?;
        // The rule set depends on the server version, so use the built-in rules until the version is known.
        let meaning = |error: kube::Error| client::meaning(&built_in, &error);
        let about = client::within(client.apiserver_version()).await.map_err(meaning)?;
        let minor = about.minor.trim_end_matches(|c: char| !c.is_ascii_digit()).parse().unwrap_or(0);
        let everywhere = watching::may_see_all_pods(&client).await.map_err(meaning)?;
        let rules = match &library {
            None => Arc::clone(&built_in),
            Some(library) => library.choose("kubernetes", &platform(minor), "").ok_or_else(|| {
                let why =
                    format!("config: rules_dir: found no usable rules for kubernetes {} and any pool", platform(minor));
                AdapterError::fatal(ReasonCode::InvalidTask, why)
            })?,
        };
        let mut seen = ClusterCache::new(rules);
        seen.owner = adapter_protocol::plugin::owner();
        let seen = Arc::new(Mutex::new(seen));
        let (problems, stop) = (Problems::default(), CancellationToken::new());
        watching::begin(&client, &config.namespace, everywhere, &seen, &problems, &stop);
        let inner = Arc::new(Inner {
            config,
            pools,
            client,
            token,
            seen,
            problems,
            library,
            minor,
            version: about.git_version,
            everywhere,
            classes: Mutex::default(),
        });
        let guard = stop.clone().drop_guard();
        inner.synced().await?;
        tokio::spawn(stop.run_until_cancelled_owned(timeouts::enforce_timeouts(Arc::clone(&inner))));
        Ok(Self { inner, _stop: guard })
    }

    fn refresh(&self) {
        if let Some(name) = &self.inner.config.credential
            && let Some(secret) = adapter_protocol::plugin::credential(name)
        {
            self.inner.token.set(secret);
        }
    }
}

#[async_trait]
impl Adapter for KubernetesAdapter {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: "kubernetes".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: self.inner.config.image.is_some(),
            runs_images: true,
            stops_on_lapse: self.inner.config.runner.is_some(),
            firmness: Firmness::Estimate,
        }
    }

    async fn health(&self) -> AdapterHealth {
        self.refresh();
        let inner = &self.inner;
        let mut notes = vec![format!("Kubernetes {}, namespace {}", inner.version, inner.config.namespace)];
        if inner.config.insecure {
            notes.push("plain HTTP is allowed: insecure = true".to_owned());
        }
        let version = client::within(inner.client.apiserver_version()).await;
        if let Err(error) = &version {
            notes.push(inner.meaning(error).to_string());
        }
        for (kind, why) in lock(&inner.problems).lasting(Instant::now()) {
            notes.push(format!("{kind} cannot be watched: {why}"));
        }
        if !inner.everywhere {
            notes.push("cannot read pods in other namespaces: free capacity may be overestimated".to_owned());
        }
        if !job::has_gangs(inner.minor, true) {
            notes.push("gangs are unavailable: this API server has no Indexed Jobs".to_owned());
        }
        notes.extend(inner.inventory().notes.into_iter().take(20));
        AdapterHealth { ready: version.is_ok() && inner.blind().is_none(), notes }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        self.refresh();
        Ok(self.inner.inventory().pools(&self.inner.pools))
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.refresh();
        if !request.inputs.is_empty() || !request.outputs.is_empty() {
            return Err(AdapterError::unsupported("transfer inputs or outputs without a runner"));
        }
        self.inner.submit(request, None).await
    }

    async fn submit_by_runner(&self, request: RunRequest, ticket: RunnerTicket) -> Result<RunStatus, AdapterError> {
        self.refresh();
        self.inner.submit(request, Some(&ticket)).await
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        self.refresh();
        let run = self.inner.run(key).await?;
        lock(&self.inner.seen).asked_after(&key);
        Ok(run.map(|run| run.status))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        self.refresh();
        if let Some(error) = self.inner.blind() {
            return Err(error);
        }
        Ok(lock(&self.inner.seen).own_runs())
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        lock(&self.inner.seen).subscribe()
    }

    /// Kubernetes merges both streams into one log, which is returned as standard output. Standard error is empty.
    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        self.refresh();
        let inner = &self.inner;
        // Read the state first: if the run had already ended, the log read afterwards is complete.
        let run = inner.run(key).await?.ok_or_else(|| unknown(key))?;
        let ended = matches!(run.status.state, RunState::Ended(_));
        let nothing = LogChunk { offset, bytes: Vec::new(), end: ended };
        if stream == LogStream::Stderr {
            return Ok(nothing);
        }
        let pod = {
            let seen = lock(&inner.seen);
            let job = seen.name_of(&key).and_then(|name| seen.jobs.all.get(name));
            job.and_then(|job| seen.pod_of(job)).map(|pod| pod.name.clone())
        };
        let Some(pod) = pod else { return Ok(nothing) };
        // The log API has no offset, so read and discard the prefix. One extra byte shows whether more follows.
        let wanted = offset.saturating_add(bytes_max as u64);
        let asked = LogParams {
            container: Some("run".to_owned()),
            limit_bytes: Some(i64::try_from(wanted.saturating_add(1)).unwrap_or(i64::MAX)),
            ..LogParams::default()
        };
        let read = async {
            let mut text = std::pin::pin!(inner.pods().log_stream(&pod, &asked).await?);
            let (mut at, mut bytes, mut more) = (0_u64, Vec::new(), false);
            let mut buffer = vec![0; 64 << 10];
            loop {
                let count = text.read(&mut buffer).await.map_err(kube::Error::ReadEvents)?;
                if count == 0 {
                    break;
                }
                let from = usize::try_from(offset.saturating_sub(at)).unwrap_or(usize::MAX).min(count);
                let remaining = bytes_max - bytes.len();
                let to = from.saturating_add(remaining).min(count);
                bytes.extend_from_slice(&buffer[from..to]);
                more |= to < count;
                at += count as u64;
            }
            Ok((bytes, more))
        };
        match client::within(read).await {
            Ok((bytes, more)) => Ok(LogChunk { offset, bytes, end: ended && !more }),
            // The container has not started, or the pod is gone.
            Err(error) if matches!(client::status(&error), Some(400 | 404)) => Ok(nothing),
            Err(error) => Err(inner.meaning(&error)),
        }
    }

    async fn renew(&self, key: RunKey, _ttl_ms: u64) -> Result<(), AdapterError> {
        self.refresh();
        // The node tracks leases; nothing on the cluster expires them.
        self.inner.run(key).await?.map(drop).ok_or_else(|| unknown(key))
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        self.refresh();
        if let Some(run) = lock(&self.inner.seen).run(&key)
            && matches!(run.status.state, RunState::Ended(_))
        {
            return Ok(());
        }
        self.inner.stop(key, ReasonCode::Cancelled, "by its owner", grace_ms).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.refresh();
        let inner = &self.inner;
        match inner.run(key).await? {
            None => return Ok(()),
            // With a runner, the runner gateway decides when the run has ended; the pod may still be terminating.
            Some(run) if inner.config.runner.is_none() && !matches!(run.status.state, RunState::Ended(_)) => {
                return Err(AdapterError::fatal(ReasonCode::Internal, "cannot remove a run that has not ended"));
            }
            Some(_) => {}
        }
        inner.until_counted(key).await;
        inner.delete_job(&key).await
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            reserves: self.inner.reserves(),
            streams_inventory: true,
            by_runner: self.inner.config.runner.is_some(),
            volumes: self.inner.volume_place(),
            gangs: job::has_gangs(self.inner.minor, self.inner.config.runner.is_some()),
            ..Capabilities::default()
        }
    }

    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        self.refresh();
        if !self.inner.reserves() {
            return Err(AdapterError::unsupported("reserve without an image for the placeholder pod"));
        }
        self.inner.reserve(&request).await
    }

    async fn unreserve(&self, key: RunKey) -> Result<(), AdapterError> {
        self.refresh();
        if !self.inner.reserves() {
            return Err(AdapterError::unsupported("reserve without an image for the placeholder pod"));
        }
        self.inner.unreserve(key).await
    }

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        self.refresh();
        let (sender, receiver) = mpsc::channel(INVENTORY_CAPACITY);
        let inner = Arc::clone(&self.inner);
        let mut drift = lock(&inner.seen).drift.subscribe();
        tokio::spawn(async move {
            let mut before = inventory::Inventory::default();
            let mut first = true;
            loop {
                drift.borrow_and_update();
                let now = inner.inventory();
                for event in now.changes(&before) {
                    if sender.send(event).await.is_err() {
                        return;
                    }
                }
                if std::mem::take(&mut first) && sender.send(InventoryEvent::Synced).await.is_err() || !follow {
                    return;
                }
                before = now;
                tokio::select! {
                    () = sender.closed() => return,
                    changed = drift.changed() => if changed.is_err() { return },
                }
                tokio::time::sleep(INVENTORY_DEBOUNCE).await;
            }
        });
        Ok(receiver)
    }
}
