//! The plugin listener: remote plugins connect with TLS 1.3 and a client certificate from the node's CA, and the node
//! then acts as the gRPC client.
//!
//! ```text
//!  plugin --TCP, mutual TLS--> listener --Link--> Unit named in the certificate --gRPC calls--> plugin
//! ```
//!
//! Handshakes and connections have count limits and timeouts. A rejected peer gets only a TLS alert; the reason is
//! counted and logged here.

use crate::authority::{Authority, AuthorityError, CertificateRejection};
use crate::config::Launch;
use crate::enrolment::{self, Enrolment};
use crate::link::Link;
use crate::unit::Units;
use adapter_contract::sync::lock;
use adapter_protocol::wire::Tether;
use cpi::ids::ContentDigest;
use rustls::ServerConfig;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

/// TLS handshake timeout.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// Maximum concurrent handshakes.
const HANDSHAKES_MAX: usize = 32;
/// Connections of all plugins and workers.
const CONNECTIONS_MAX: usize = 2_560;
/// Idle timeout. Heartbeat responses arrive far more often than this.
const QUIET_MAX: Duration = Duration::from_secs(30);
/// Interval for rechecking that a connection's certificate is still valid.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between log lines about rejections.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Why the plugin listener cannot start.
#[derive(Debug, thiserror::Error)]
pub enum OpenListenerError {
    /// Binding the address failed.
    #[error("failed to bind the plugin listener to {listen}")]
    Listen {
        /// The listen address.
        listen: SocketAddr,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The certificate authority is unusable.
    #[error("the certificate authority for remote plugins cannot be used")]
    Authority(#[from] AuthorityError),
}

/// Connection statistics of the plugin listener.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ListenerView {
    /// Open connections.
    pub connections: usize,
    /// Connections accepted since the start.
    pub accepted: u64,
    /// Rejected connections, by reason: `no_pass`, `unknown_pass`, `revoked`, `expired`, `no_such_plugin`, `full`,
    /// `slow`, `not_tls`, `enrolment`.
    pub refused: BTreeMap<&'static str, u64>,
}

/// A handle to the running listener.
pub(super) struct PluginListener {
    address: SocketAddr,
    inner: Arc<Inner>,
}

struct Inner {
    authority: Arc<Authority>,
    tls: Arc<ServerConfig>,
    enrolment_tls: Arc<ServerConfig>,
    enrolments: OnceLock<mpsc::Sender<Enrolment>>,
    units: Units,
    handshakes: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    seen: Mutex<ListenerStats>,
}

#[derive(Default)]
struct ListenerStats {
    view: ListenerView,
    logged_at: Option<Instant>,
    suppressed: u64,
}

struct Refused {
    reason: &'static str,
    detail: String,
}

impl PluginListener {
    /// Listens until `stop`.
    pub(super) async fn open(
        listen: SocketAddr,
        authority: Arc<Authority>,
        units: Units,
        stop: CancellationToken,
    ) -> Result<Self, OpenListenerError> {
        let in_listen = |source| OpenListenerError::Listen { listen, source };
        let (tls, enrolment_tls) = (Arc::new(authority.server(false)?), Arc::new(authority.server(true)?));
        let listener = TcpListener::bind(listen).await.map_err(in_listen)?;
        let address = listener.local_addr().map_err(in_listen)?;
        let inner = Arc::new(Inner {
            authority,
            tls,
            enrolment_tls,
            enrolments: OnceLock::new(),
            units,
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            seen: Mutex::default(),
        });
        let serving = Arc::clone(&inner);
        tokio::spawn(async move {
            tokio::select! {
                () = serving.serve(listener) => {}
                () = stop.cancelled() => {}
            }
        });
        Ok(Self { address, inner })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn authority(&self) -> Arc<Authority> {
        Arc::clone(&self.inner.authority)
    }

    /// Starts to accept enrolments; `None` if that has happened before.
    pub(super) fn enrolments(&self) -> Option<mpsc::Receiver<Enrolment>> {
        let (sender, receiver) = mpsc::channel(HANDSHAKES_MAX);
        self.inner.enrolments.set(sender).ok().map(|()| receiver)
    }

    pub(super) fn view(&self) -> ListenerView {
        let mut view = lock(&self.inner.seen).view.clone();
        view.connections = CONNECTIONS_MAX - self.inner.connections.available_permits();
        view
    }
}

impl Inner {
    async fn serve(self: Arc<Self>, listener: TcpListener) {
        loop {
            let (stream, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a plugin connection");
                    tokio::time::sleep(RECHECK_INTERVAL / 10).await;
                    continue;
                }
            };
            let Ok(permit) = Arc::clone(&self.handshakes).try_acquire_owned() else {
                self.refuse(peer, &Refused { reason: "full", detail: "too many concurrent handshakes".to_owned() });
                continue;
            };
            let inner = Arc::clone(&self);
            tokio::spawn(async move {
                if let Err(refused) = inner.admit(stream, peer, permit).await {
                    inner.refuse(peer, &refused);
                }
            });
        }
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let enrols = start.client_hello().alpn().is_some_and(|mut names| names.any(|name| name == enrolment::ALPN));
        start.into_stream(Arc::clone(if enrols { &self.enrolment_tls } else { &self.tls })).await
    }

    async fn admit(
        self: &Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        handshake: OwnedSemaphorePermit,
    ) -> Result<(), Refused> {
        let refused = |reason, detail: String| Refused { reason, detail };
        let _ = stream.set_nodelay(true);
        let stream = tokio::time::timeout(HANDSHAKE_WITHIN, self.handshake(stream))
            .await
            .map_err(|_| refused("slow", "the handshake timed out".to_owned()))?
            .map_err(|error| refused(reason_of(&error), error.to_string()))?;
        if stream.get_ref().1.alpn_protocol() == Some(enrolment::ALPN) {
            let serving = enrolment::server::serve(stream, &self.authority, self.enrolments.get());
            let served = tokio::time::timeout(HANDSHAKE_WITHIN, serving).await;
            let served = served.map_err(|_| refused("slow", "the enrolment timed out".to_owned()))?;
            return served.map_err(|error| refused("enrolment", error.to_string()));
        }
        let fingerprint = fingerprint(&stream).ok_or_else(|| refused("no_pass", "no client certificate".to_owned()))?;
        let plugin = self.authority.admits(&fingerprint).map_err(|why| match why {
            CertificateRejection::Unknown => {
                refused("unknown_pass", format!("{fingerprint} was not issued by this node"))
            }
            CertificateRejection::Revoked => refused("revoked", format!("{fingerprint} was revoked")),
            CertificateRejection::Expired => refused("expired", format!("{fingerprint} has expired")),
        })?;
        drop(handshake);
        let unit = lock(&self.units).get(&plugin).cloned();
        let unit = unit.filter(|unit| matches!(unit.spec().launch, Launch::Dialled));
        let unit = unit
            .ok_or_else(|| refused("no_such_plugin", format!("no plugin {plugin} with remote = true is configured")))?;
        let Ok(permit) = Arc::clone(&self.connections).try_acquire_owned() else {
            return Err(refused("full", format!("plugins have {CONNECTIONS_MAX} connections")));
        };
        let (stream, end) = Tether::new(stream, QUIET_MAX);
        let link = Link { peer, stream, end: end.clone() };
        // Start the supervisors even if the plugin has not been called yet.
        unit.want();
        if !unit.give(link) {
            return Err(refused("full", format!("plugin {plugin} has reached its connection limit")));
        }
        lock(&self.seen).view.accepted += 1;
        tracing::info!(adapter = %plugin, %peer, "a plugin dialled in");
        loop {
            tokio::select! {
                () = tokio::time::sleep(RECHECK_INTERVAL) => {}
                () = end.gone.cancelled() => break,
            }
            if let Err(why) = self.authority.admits(&fingerprint) {
                tracing::warn!(adapter = %plugin, %peer, ?why, "plugin client certificate is no longer valid; disconnecting");
                end.cut.cancel();
            }
        }
        drop(permit);
        Ok(())
    }

    fn refuse(&self, peer: SocketAddr, refused: &Refused) {
        let mut seen = lock(&self.seen);
        *seen.view.refused.entry(refused.reason).or_default() += 1;
        // Rate-limit the log; the counter records every rejection.
        if seen.logged_at.is_some_and(|logged_at| logged_at.elapsed() < LOG_INTERVAL) {
            seen.suppressed += 1;
            return;
        }
        seen.logged_at = Some(Instant::now());
        let suppressed = std::mem::take(&mut seen.suppressed);
        tracing::warn!(%peer, reason = refused.reason, detail = %refused.detail, unsaid = suppressed, "rejected a plugin connection");
    }
}

fn fingerprint(stream: &TlsStream<TcpStream>) -> Option<ContentDigest> {
    let certificates = stream.get_ref().1.peer_certificates()?;
    certificates.first().map(|certificate| ContentDigest::of(certificate))
}

/// Maps a TLS error to a rejection reason.
fn reason_of(error: &io::Error) -> &'static str {
    use rustls::CertificateError as Cert;
    match error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::NoCertificatesPresented) => "no_pass",
        Some(rustls::Error::InvalidCertificate(Cert::Expired | Cert::ExpiredContext { .. })) => "expired",
        Some(rustls::Error::InvalidCertificate(Cert::Revoked)) => "revoked",
        Some(rustls::Error::InvalidCertificate(_)) => "unknown_pass",
        _ => "not_tls",
    }
}
