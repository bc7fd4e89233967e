//! Remote plugins: the plugin opens a TLS connection to its node and serves the node's calls over it.
//!
//! This suits a plugin behind a firewall or inside a cluster. It reconnects indefinitely with exponential backoff. Each
//! connection opens the backend again, with the configuration that the node sends. If the node cannot be reached directly,
//! the connection goes through the environment's HTTP proxy.

use super::lineage::{LineageFile, LineageService};
use super::nodes::{FailoverService, NodeRecord};
use super::server::{STOP_WITHIN, ServePluginError, builder, server};
use super::{Backend, NODE_NAME};
use crate::failover::connect_any;
use crate::wire::proto::failover_server::FailoverServer;
use crate::wire::proto::lineages_server::LineagesServer;
use crate::wire::{Tether, TetherEnd};
use adapter_contract::sync::lock;
use adapter_dial::Dialler;
use backon::{BackoffBuilder as _, ExponentialBuilder};
use cpi::ids::ContentDigest;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

/// Timeout for the TCP connection and TLS handshake together.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);
/// Timeout for the TCP connection. It ends first, so that the log has the failures of the direct path and the proxy.
const DIAL_WITHIN: Duration = Duration::from_secs(9);
/// Idle timeout. Nodes respond to pings and poll health, so a connection that is silent for this long is dead.
const QUIET_MAX: Duration = Duration::from_secs(8);
/// HTTP/2 keepalive interval.
const PING_EVERY: Duration = Duration::from_secs(4);
/// A ping waits behind the chunks of a save, so a late response alone does not end the connection.
const PING_TIMEOUT: Duration = Duration::from_secs(60);
const WAIT_MIN: Duration = Duration::from_millis(200);
/// Maximum backoff, including jitter. A restarted node should have its plugin back within 10 s, which includes opening
/// the backend.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause of a worker that was refused as a copy. Many copies of one image must leave the node time for the original.
const WAIT_REFUSED: Duration = Duration::from_secs(10);
/// A connection that lasts this long resets the backoff.
const GOOD_AFTER: Duration = Duration::from_secs(10);

/// How a plugin reaches its node: `--dial HOST:PORT --ca FILE --cert FILE --key FILE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dial {
    /// Address of the node's plugin listener. Commas separate those of a node and its standby.
    pub address: String,
    /// PEM file with the node's CA certificate.
    pub ca: PathBuf,
    /// PEM file with the client certificate.
    pub cert: PathBuf,
    /// PEM file with the client certificate's private key.
    pub key: PathBuf,
}

impl Dial {
    /// Parses the options. Returns `None` if there are none, and a usage message if they are invalid or incomplete.
    pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Option<Self>, String> {
        const USAGE: &str = "expected no argument, or --dial HOST:PORT --ca FILE --cert FILE --key FILE";
        let (mut address, mut ca, mut cert, mut key) = (None, None, None, None);
        let mut arguments = arguments.into_iter();
        while let Some(option) = arguments.next() {
            let slot = match option.to_str() {
                Some("--dial") => &mut address,
                Some("--ca") => &mut ca,
                Some("--cert") => &mut cert,
                Some("--key") => &mut key,
                _ => return Err(format!("{}: {USAGE}", option.display())),
            };
            let value = arguments.next().ok_or_else(|| format!("{} has no value: {USAGE}", option.display()))?;
            if slot.replace(value).is_some() {
                return Err(format!("{} is given twice", option.display()));
            }
        }
        match (address, ca, cert, key) {
            (None, None, None, None) => Ok(None),
            (Some(address), Some(ca), Some(cert), Some(key)) => {
                let address = address.into_string().map_err(|_| "--dial is not UTF-8".to_owned())?;
                let lacks_port = |one: &str| one.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err());
                if address.split(',').any(lacks_port) {
                    return Err(format!("--dial {address}: expected HOST:PORT"));
                }
                Ok(Some(Self { address, ca: ca.into(), cert: cert.into(), key: key.into() }))
            }
            _ => Err(USAGE.to_owned()),
        }
    }

    /// Reads the files. Also returns the digest of the CA's certificate.
    fn tls(&self) -> Result<(TlsConnector, ContentDigest), ServePluginError> {
        let wrong = |path: &Path, why: String| ServePluginError::Pass { path: path.to_owned(), why };
        let read = |path: &Path| std::fs::read(path).map_err(|error| wrong(path, error.to_string()));
        let mode = std::fs::metadata(&self.key).map_err(|error| wrong(&self.key, error.to_string()))?.mode() & 0o777;
        if mode & 0o007 != 0 {
            return Err(wrong(&self.key, format!("the key is world-accessible (mode {mode:o}): expected 600 or 640")));
        }
        let mut roots = RootCertStore::empty();
        let ca =
            CertificateDer::from_pem_slice(&read(&self.ca)?).map_err(|error| wrong(&self.ca, error.to_string()))?;
        let authority = ContentDigest::of(&ca);
        roots.add(ca).map_err(|error| wrong(&self.ca, error.to_string()))?;
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(&self.cert)?).collect();
        let chain = chain.map_err(|error| wrong(&self.cert, error.to_string()))?;
        let key = zeroize::Zeroizing::new(read(&self.key)?);
        let key = PrivateKeyDer::from_pem_slice(&key).map_err(|error| wrong(&self.key, error.to_string()))?;
        let config = ClientConfig::builder_with_provider(Arc::new(adapter_dial::tls::provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| wrong(&self.ca, error.to_string()))?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(|error| wrong(&self.cert, error.to_string()))?;
        Ok((TlsConnector::from(Arc::new(config)), authority))
    }
}

/// Returns the stream, and whether it goes through the proxy.
async fn connect(
    dialler: &Dialler,
    address: String,
    tls: TlsConnector,
) -> Result<(TlsStream<TcpStream>, bool), String> {
    let name = ServerName::try_from(NODE_NAME).expect("NODE_NAME is a valid DNS name");
    let connection = dialler.connect(&address, DIAL_WITHIN).await.map_err(|error| error.to_string())?;
    let stream = tls.connect(name, connection.stream).await.map_err(|error| error.to_string())?;
    Ok((stream, connection.is_proxied))
}

/// Dials the node and serves `backend` to it until `stop`.
///
/// # Errors
/// Fails only if the certificate files are unusable. An unreachable node is retried.
pub fn serve_dialled(
    backend: impl Backend,
    dial: &Dial,
    stop: CancellationToken,
) -> BoxFuture<'_, Result<(), ServePluginError>> {
    dial_out(Arc::new(backend), dial, Arc::default(), stop)
}

/// `is_ready` is set while a node of the current generation uses the connection.
pub(super) fn dial_out(
    backend: Arc<dyn Backend>,
    dial: &Dial,
    is_ready: Arc<AtomicBool>,
    stop: CancellationToken,
) -> BoxFuture<'_, Result<(), ServePluginError>> {
    Box::pin(async move {
        let dialler = &Dialler::from_environment();
        let mut wait = waits();
        let mut record = Arc::new(NodeRecord::open(&dial.cert, dial.tls()?.1, &dial.address));
        let lineage = backend.lineage_file().map(|path| Arc::new(LineageFile::open(path)));
        loop {
            // Reread on every attempt, so that replacing the files renews the certificate.
            let (tls, authority) = dial.tls()?;
            if authority != record.authority {
                record = Arc::new(NodeRecord::open(&dial.cert, authority, &dial.address));
            }
            let addresses = lock(&record.nodes).addresses();
            let connecting =
                connect_any(addresses, CONNECT_WITHIN, move |address: String| connect(dialler, address, tls.clone()));
            let connected = tokio::select! {
                connected = connecting => connected,
                () = stop.cancelled() => return Ok(()),
            };
            match connected {
                Ok((address, (stream, is_proxied))) => {
                    let began = Instant::now();
                    match dialler.proxy().filter(|_| is_proxied) {
                        Some(proxy) => eprintln!("connected to {address} through proxy {}", proxy.address()),
                        None => eprintln!("connected to {address}"),
                    }
                    lock(&record.nodes).connected(&address);
                    let (stream, end) = Tether::new(stream, QUIET_MAX);
                    let record = Arc::clone(&record);
                    serve_one(
                        Arc::clone(&backend),
                        record,
                        lineage.clone(),
                        Arc::clone(&is_ready),
                        stream,
                        &end,
                        &stop,
                    )
                    .await;
                    is_ready.store(false, Ordering::Relaxed);
                    if stop.is_cancelled() {
                        return Ok(());
                    }
                    eprintln!("the connection to {address} is gone: {}", end.why());
                    if began.elapsed() > GOOD_AFTER {
                        wait = waits();
                    }
                }
                Err(error) => eprintln!("the node cannot be reached at {error}"),
            }

            let is_refused = lineage.as_ref().is_some_and(|file| file.is_refused.swap(false, Ordering::Relaxed));
            let pause = if is_refused { WAIT_REFUSED } else { wait.next().unwrap_or(WAIT_MAX) };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = stop.cancelled() => return Ok(()),
            }
        }
    })
}

/// An endless sequence of backoff delays.
fn waits() -> impl Iterator<Item = Duration> {
    // Jitter can double the delay.
    let growing = ExponentialBuilder::default().with_min_delay(WAIT_MIN).with_max_delay(WAIT_MAX / 2);
    growing.with_jitter().without_max_times().build()
}

async fn serve_one(
    backend: Arc<dyn Backend>,
    record: Arc<NodeRecord>,
    lineage: Option<Arc<LineageFile>>,
    is_ready: Arc<AtomicBool>,
    stream: Tether<TlsStream<TcpStream>>,
    end: &TetherEnd,
    stop: &CancellationToken,
) {
    // End this connection's calls with it, so that none remains when the next connection opens the backend.
    let over = stop.child_token();
    let gone = end.gone.clone();
    let incoming = stream::once(async { Ok::<_, io::Error>(stream) })
        // The server exits when this stream ends, so keep it open until the connection closes.
        .chain(stream::once(async move { gone.cancelled().await }).filter_map(|()| async { None }));
    let serving = server(
        builder().http2_keepalive_interval(Some(PING_EVERY)).http2_keepalive_timeout(Some(PING_TIMEOUT)),
        backend,
        over.clone(),
    );
    let serving = serving.add_service(FailoverServer::new(FailoverService { record, is_ready, close: over.clone() }));
    let serving = serving.add_optional_service(lineage.map(|file| LineagesServer::new(LineageService(file))));
    let serving = serving.serve_with_incoming_shutdown(incoming, over.clone().cancelled_owned());
    tokio::pin!(serving);
    tokio::select! {
        _ = &mut serving => {}
        () = end.gone.cancelled() => {}
        () = stop.cancelled() => {
            // Let in-flight calls finish.
            let _ = tokio::time::timeout(STOP_WITHIN, &mut serving).await;
        }
    }
    over.cancel();
    end.cut.cancel();
    let _ = tokio::time::timeout(CONNECT_WITHIN, end.gone.cancelled()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_is_capped_at_five_seconds() {
        let longest = waits().take(1_000).max().unwrap();
        assert!((Duration::from_secs(2)..=Duration::from_secs(5)).contains(&longest), "{longest:?}");
    }

    #[test]
    fn options_are_all_or_none() {
        let parse = |text: &str| Dial::parse(text.split_whitespace().map(OsString::from));
        assert_eq!(parse(""), Ok(None));
        let whole = parse("--dial node:7491 --ca ca --key k --cert c").unwrap().unwrap();
        assert_eq!((whole.address.as_str(), whole.key.to_str()), ("node:7491", Some("k")));
        for wrong in [
            "--dial node:7491",
            "--dial node --ca a --cert c --key k",
            "--dial a,b:1 --ca a --cert c --key k",
            "--ca a",
            "run",
            "--dial",
            "--dial a:1 --dial b:1 --ca a --cert c --key k",
        ] {
            parse(wrong).unwrap_err();
        }
    }
}
