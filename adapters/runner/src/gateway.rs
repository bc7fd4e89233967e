//! The runner gateway: the server that runners report to, and the queries that the plugin host makes about their runs.
//!
//! The disk is the source of truth (`record`); memory holds each run's state and connections. After a restart the
//! gateway reloads the folder and runners reconnect.
//!
//! Files are created and written outside the lock on all runs, because creating a file can block on the file system's
//! journal and would stall every other run.

use crate::attend::GatewayService;
use crate::certificate::Certificate;
use crate::config::{GatewayConfig, GatewayError};
use crate::files::{deleter, discard_folder, load, prepare};
use crate::gang::{Gang, new_journal};
use crate::inner::Inner;
use crate::logs::read_logs;
use crate::record::{GatewayFolder, GatewayRecord};
use crate::run::Run;
use crate::tunnels::TunnelService;
use crate::{MESSAGE_BYTES_MAX, proto, token};
use adapter_contract::chunks::STORE_MESSAGE_BYTES_MAX;
use adapter_contract::contract::{AdapterError, LogChunk, LogStream, RunEnd, RunEvent, RunKey, RunRequest, RunState};
use adapter_contract::job::RunOptions;
use adapter_contract::run_key::name_of;
use adapter_contract::steady_ms;
use adapter_contract::sync::lock;
use adapter_contract::ticket::RunnerTicket;
use adapter_files::log::{self, Part};
use adapter_protocol::failover::Announcement;
use adapter_protocol::wire::proto::tunnel_server::TunnelServer;
use cpi::reason::ReasonCode;
use futures::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::{Notify, broadcast, watch};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// Number of events that a slow subscriber may lag behind.
const EVENTS_KEPT: usize = 16_384;
/// HTTP/2 keepalive interval and timeout.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A snapshot of a run for the plugin host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayView {
    /// The last state that the runner reported, or frozen if its lease has expired since it disconnected.
    pub state: RunState,
    /// Whether its runner is connected.
    pub attended: bool,
    /// Whether a runner has ever claimed the run.
    pub known_runner: bool,
    /// Whether the platform accepted the job.
    pub submitted: bool,
    /// Whether cancellation was requested.
    pub cancelled: bool,
    /// Time since a runner last connected or disconnected, or since the run was accepted or loaded.
    pub silent_for: Duration,
}

/// A node's runner gateway. Dropping it stops the server; runners keep running and reconnect.
pub struct RunnerGateway {
    pub(crate) inner: Arc<Inner>,
    address: SocketAddr,
}

impl Drop for RunnerGateway {
    fn drop(&mut self) {
        self.inner.stop.cancel();
    }
}

impl RunnerGateway {
    /// Stops listening, as dropping it does.
    pub fn close(&self) {
        self.inner.stop.cancel();
    }

    /// Loads the folder and starts listening. Requires a tokio runtime.
    pub fn open(config: GatewayConfig) -> BoxFuture<'static, Result<Self, GatewayError>> {
        Self::open_with(config, Routes::default())
    }

    /// Like [`Self::open`], and serves `routes` at the same address, also over HTTP/1.1.
    pub fn open_with(config: GatewayConfig, routes: Routes) -> BoxFuture<'static, Result<Self, GatewayError>> {
        Box::pin(async move {
            let listen = config.listen;
            if config.tls.is_none() && !listen.ip().is_loopback() {
                if !config.insecure {
                    return Err(GatewayError::Insecure { listen });
                }
                tracing::warn!(%listen, "runner gateway listens on a non-loopback address without TLS; tokens and data are unencrypted");
            }
            let folder = |source| GatewayError::Folder { path: config.folder.clone(), source };
            let secret = prepare(&config.folder).map_err(folder)?;
            let left = deleter();
            let runs = load(&config, &left).map_err(folder)?;
            let certificate = match &config.tls {
                Some(files) => Some(Certificate::open(files).await?),
                None => None,
            };
            let listener = TcpListener::bind(listen).await.map_err(|source| GatewayError::Listen { listen, source })?;
            let address = listener.local_addr().map_err(|source| GatewayError::Listen { listen, source })?;
            let scheme = if config.tls.is_some() { "https" } else { "http" };
            let url = config.advertise.clone().unwrap_or_else(|| format!("{scheme}://{address}"));
            let mut server = tonic::transport::Server::builder()
                .accept_http1(true)
                .max_frame_size(adapter_files::delivery::FRAME_BYTES_MAX)
                .http2_keepalive_interval(Some(KEEPALIVE))
                .http2_keepalive_timeout(Some(KEEPALIVE));
            let inner = Arc::new(Inner {
                config,
                secret,
                runs: Mutex::new(runs),
                last_contacts: Mutex::default(),
                stores: Mutex::default(),
                tunnels: Mutex::default(),
                events: broadcast::channel(EVENTS_KEPT).0,
                moved: Notify::new(),
                stop: CancellationToken::new(),
                certificate: certificate.clone(),
                url,
                announcement: watch::channel(Announcement::default()).0,
                runners_dir: Mutex::default(),
                left,
            });
            let service = proto::run_desk_server::RunDeskServer::new(GatewayService(Arc::clone(&inner)))
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
            let ranks = crate::rank_checkpoints::RanksService(Arc::clone(&inner));
            let routes = routes.add_service(proto::run_ranks_server::RunRanksServer::new(ranks));
            let chunks =
                proto::run_chunks_server::RunChunksServer::new(crate::chunks::ChunksService(Arc::clone(&inner)));
            let routes = routes.add_service(chunks.max_decoding_message_size(STORE_MESSAGE_BYTES_MAX));
            let phases = crate::attend::phases::PhaseService(Arc::clone(&inner));
            let routes = routes.add_service(proto::run_gang_server::RunGangServer::new(phases));
            let usage = crate::usage::UsageService(Arc::clone(&inner));
            let routes = routes.add_service(proto::run_usage_server::RunUsageServer::new(usage));
            let failover = crate::announce::FailoverService(Arc::clone(&inner));
            let routes = routes.add_service(proto::run_failover_server::RunFailoverServer::new(failover));
            let routes = routes.add_service(TunnelServer::new(TunnelService(Arc::clone(&inner))));
            let routes = crate::routes::add_download(routes, Arc::clone(&inner));
            let router = server.add_routes(routes.add_service(service));
            let stop = inner.stop.clone();
            if let Some(certificate) = certificate {
                let incoming = Arc::clone(&certificate).secure(listener)?;
                tokio::spawn(certificate.follow(stop.clone()));
                tokio::spawn(until(stop, router.serve_with_incoming(incoming)));
            } else {
                let incoming = tonic::transport::server::TcpIncoming::from(listener).with_nodelay(Some(true));
                tokio::spawn(until(stop, router.serve_with_incoming(incoming)));
            }
            tokio::spawn(inner.stop.clone().run_until_cancelled_owned(Arc::clone(&inner).keep_time()));
            Ok(Self { inner, address })
        })
    }

    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves the files `causeway-runner-MACHINE` in `folder` to jobs that download the runner. For the node's own
    /// machine type, they take precedence over the runner next to this program.
    pub fn serve_runners_from(&self, folder: &Path) {
        *lock(&self.inner.runners_dir) = Some(folder.to_owned());
    }

    /// Reloads the certificate files without waiting for the poll that runs every minute. Returns whether they changed.
    /// On error the old certificate stays in use.
    pub fn renew_certificate(&self) -> BoxFuture<'_, Result<bool, GatewayError>> {
        Box::pin(async move {
            match &self.inner.certificate {
                Some(certificate) => certificate.renew().await,
                None => Ok(false),
            }
        })
    }

    /// Returns the ticket that a job must pass to its runner.
    pub fn ticket(&self, key: &RunKey) -> RunnerTicket {
        let run = name_of(key);
        RunnerTicket {
            url: self.inner.url.clone(),
            token: token(&self.inner.secret, &run),
            ca_pem: self.inner.certificate.as_ref().map(|certificate| certificate.ca_pem()).unwrap_or_default(),
            linger_ms: self.inner.config.linger_ms,
            run,
        }
    }

    /// How long a runner may stay disconnected before its run counts as lost.
    pub fn lost_after(&self) -> Duration {
        Duration::from_millis(self.inner.config.lost_ms)
    }

    /// Records a new run; an existing run is left unchanged. Blocks on the disk.
    ///
    /// # Errors
    /// `busy` if there are too many runs, `disk_full` if the record cannot be written.
    pub fn accept(&self, adapter: &str, request: &RunRequest) -> Result<(), AdapterError> {
        self.accept_job(adapter, request, &RunOptions::default())
    }

    pub(crate) fn record(&self, record: &GatewayRecord) -> Result<(), AdapterError> {
        let request = &record.request;
        let run = Run::new(record.adapter.clone(), Gang::new(new_journal(record, &self.inner.config)));
        let this = Arc::clone(&run.writing);
        let _one = lock(&this);
        loop {
            let mut runs = lock(&self.inner.runs);
            let Some(there) = runs.get(&request.key).map(|run| Arc::clone(&run.writing)) else {
                if runs.len() >= self.inner.config.runs_max {
                    let why = format!("the runner gateway has {} runs: remove ended ones", runs.len());
                    return Err(AdapterError::passing(ReasonCode::Busy, why));
                }
                runs.insert(request.key, run);
                break;
            };
            drop(runs);
            // The first caller may still be writing the record, and may fail.
            drop(lock(&there));
            if lock(&self.inner.runs).get(&request.key).is_some_and(|run| Arc::ptr_eq(&run.writing, &there)) {
                return Ok(());
            }
        }
        let folder = self.folder(&request.key);
        let created = folder.create();
        let is_created = created.is_ok();
        let written = created.and_then(|()| folder.write_record(record));
        let mut runs = lock(&self.inner.runs);
        let stands = runs.get(&request.key).is_some_and(|run| Arc::ptr_eq(&run.writing, &this));
        if stands && written.is_ok() {
            return Ok(());
        }
        if stands {
            runs.remove(&request.key);
        }
        // Also clean up if the run was removed meanwhile, unless a new run with this key now owns the folder.
        if is_created && !runs.contains_key(&request.key) {
            let _ = discard_folder(&folder, &self.inner.left);
        }
        written.map_err(|error| disk(&error))
    }

    /// Records that the platform accepted the job. Blocks on the disk.
    ///
    /// # Errors
    /// `disk_full`.
    pub fn submitted(&self, key: &RunKey) -> Result<(), AdapterError> {
        let this = match lock(&self.inner.runs).get(key) {
            Some(run) if !run.submitted => Arc::clone(&run.writing),
            _ => return Ok(()),
        };
        let _one = lock(&this);
        let marked = self.folder(key).mark_submitted();
        let mut runs = lock(&self.inner.runs);
        match runs.get_mut(key) {
            Some(run) if Arc::ptr_eq(&run.writing, &this) => {
                marked.map_err(|error| disk(&error))?;
                run.note_submitted();
                Ok(())
            }
            // The run and its folder were removed meanwhile.
            _ => Ok(()),
        }
    }

    /// Reads the request with which a run was accepted. Blocks on the disk.
    pub fn request(&self, key: &RunKey) -> Result<RunRequest, AdapterError> {
        self.folder(key).record().map(|record| record.request).map_err(|error| disk(&error))
    }

    /// A run of this adapter.
    pub fn view(&self, adapter: &str, key: &RunKey) -> Option<GatewayView> {
        lock(&self.inner.runs).get(key).filter(|run| run.adapter == adapter).map(view)
    }

    /// All runs of an adapter.
    pub fn list(&self, adapter: &str) -> Vec<(RunKey, GatewayView)> {
        let runs = lock(&self.inner.runs);
        runs.iter().filter(|(_, run)| run.adapter == adapter).map(|(key, run)| (*key, view(run))).collect()
    }

    /// Changes of all runs, with their adapters' names.
    pub fn watch(&self) -> broadcast::Receiver<(String, RunEvent)> {
        self.inner.events.subscribe()
    }

    /// Completes the next time a runner connects or disconnects, or a run ends.
    pub fn moved(&self) -> tokio::sync::futures::Notified<'_> {
        self.inner.moved.notified()
    }

    /// Extends the lease. Unknown runs are left to the caller.
    pub fn renew(&self, key: &RunKey, ttl_ms: u64) {
        if let Some(run) = lock(&self.inner.runs).get_mut(key) {
            run.renewed = Some((Instant::now(), ttl_ms));
            run.gang.coordinator.renew(steady_ms(), ttl_ms);
            run.control.send_modify(|count| *count += 1);
        }
    }

    /// Asks the runner to terminate its command. A run that no runner has claimed ends at once, and later runners are
    /// rejected.
    ///
    /// # Errors
    /// `disk_full`.
    pub fn cancel(&self, key: &RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        self.inner.coordinate(key, |gang| gang.coordinator.cancel(steady_ms(), grace_ms));
        if self.inner.with_live_gang(key, |gang| gang.coordinator.is_gathered()) == Some(false) {
            self.inner.commit(key).map_err(|error| disk(&error))?;
        }
        Ok(())
    }

    /// Records a result that did not come from the runner. An existing result is kept.
    ///
    /// # Errors
    /// `disk_full`.
    pub fn settle(&self, key: &RunKey, end: RunEnd) -> Result<(), AdapterError> {
        self.inner.end(key, end).map_err(|error| disk(&error))
    }

    /// Reads a chunk of the log received so far.
    ///
    /// # Errors
    /// An unknown run.
    pub fn logs(
        &self,
        key: &RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        // Check the state before reading: if the run had ended by then, the log is complete.
        let (ended, ranks) = match lock(&self.inner.runs).get(key) {
            Some(run) => (matches!(run.state, RunState::Ended(_)), run.gang.ranks.len()),
            None => return Err(AdapterError::fatal(ReasonCode::RunLost, "no run has this key")),
        };
        let read = if ended && ranks > 1 {
            read_logs(&self.folder(key), stream, ranks as u32, offset, bytes_max)
        } else {
            log::read(&self.folder(key).log(Part::Stream(stream)), offset, bytes_max, ended)
        };
        read.map_err(|error| disk(&error))
    }

    /// Reads a chunk of the time index of a run's logs. That of a gang covers rank 0.
    ///
    /// # Errors
    /// An unknown run.
    pub fn log_index(&self, key: &RunKey, offset: u64, bytes_max: usize) -> Result<LogChunk, AdapterError> {
        let ended = lock(&self.inner.runs).get(key).map(|run| matches!(run.state, RunState::Ended(_)));
        let ended = ended.ok_or_else(|| AdapterError::fatal(ReasonCode::RunLost, "no run has this key"))?;
        log::read_index(&self.folder(key).0, offset, bytes_max, ended).map_err(|error| disk(&error))
    }

    /// Removes a run and disconnects its runners. Files are deleted in the background. Blocks on the disk.
    ///
    /// # Errors
    /// `disk_full`.
    pub fn remove(&self, key: &RunKey) -> Result<(), AdapterError> {
        let discard = || discard_folder(&self.folder(key), &self.inner.left).map_err(|error| disk(&error));
        let runs = lock(&self.inner.runs);
        if !runs.contains_key(key) {
            // The folder may hold a record that failed to load. Keep the lock so that no new run takes this key
            // meanwhile.
            return discard();
        }
        drop(runs);
        discard()?;
        // Dropping the `control` sender ends the connection.
        lock(&self.inner.runs).remove(key);
        Ok(())
    }

    fn folder(&self, key: &RunKey) -> GatewayFolder {
        self.inner.folder(key)
    }
}

async fn until(stop: CancellationToken, serving: impl Future<Output = Result<(), tonic::transport::Error>>) {
    tokio::select! {
        served = serving => if let Err(error) = served {
            tracing::error!(%error, "runner gateway server failed");
        },
        () = stop.cancelled() => {}
    }
}

fn view(run: &Run) -> GatewayView {
    GatewayView {
        state: run.state.clone(),
        attended: run.is_attended(),
        known_runner: run.has_begun(),
        submitted: run.submitted,
        cancelled: run.gang.coordinator.is_cancelled(),
        silent_for: run.seen.elapsed(),
    }
}

pub(crate) fn disk(error: &io::Error) -> AdapterError {
    AdapterError::passing(ReasonCode::DiskFull, format!("runner gateway: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::request_for_test;
    use consensus_gang::{Journal, Policy};

    #[tokio::test]
    async fn a_second_accept_writes_the_record_if_the_first_fails() {
        let dir = tempfile::tempdir().unwrap();
        let gateway = RunnerGateway::open(GatewayConfig::new(&dir.path().join("desk"))).await.unwrap();
        let request = request_for_test();
        let first = Run::new("a".to_owned(), Gang::new(Journal::new(Policy::default(), vec![None])));
        let writing = Arc::clone(&first.writing);
        let writes = lock(&writing);
        lock(&gateway.inner.runs).insert(request.key, first);
        std::thread::scope(|scope| {
            let second = scope.spawn(|| gateway.accept("a", &request));
            // The three references belong to the run, this test and the waiting thread.
            while Arc::strong_count(&writing) < 3 && !second.is_finished() {
                std::thread::yield_now();
            }
            lock(&gateway.inner.runs).remove(&request.key);
            drop(writes);
            second.join().unwrap().unwrap();
        });
        assert!(gateway.folder(&request.key).record().is_ok(), "nobody wrote it down");
    }
}
