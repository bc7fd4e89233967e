//! The runner gateway's TLS certificate. Its files are polled, so renewal needs no restart: existing connections stay
//! up and new ones get the new certificate.

use crate::config::{GatewayError, GatewayTls};
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use futures::Stream;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

/// Poll interval. Certificates are renewed days before they expire.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// TLS handshake timeout.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// Maximum concurrent handshakes; further connections wait in the listen backlog.
const HANDSHAKES_MAX: usize = 512;
/// Delay after `accept` fails, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The certificate, key and CA used for new connections.
#[derive(Debug)]
pub(super) struct Certificate {
    files: GatewayTls,
    shown: Mutex<ActiveCertificate>,
    /// Digests of the files at the last attempt, so that invalid content is tried only once.
    tried: Mutex<[ContentDigest; 3]>,
}

#[derive(Debug)]
struct ActiveCertificate {
    key: Arc<CertifiedKey>,
    ca_pem: String,
}

impl Certificate {
    /// Reads the files.
    pub async fn open(files: &GatewayTls) -> Result<Arc<Self>, GatewayError> {
        let pems = read(files).await?;
        let shown = Mutex::new(ActiveCertificate::new(files, &pems)?);
        Ok(Arc::new(Self { files: files.clone(), shown, tried: Mutex::new(digests(&pems)) }))
    }

    /// PEM of the CA that runners must trust.
    pub fn ca_pem(&self) -> String {
        lock(&self.shown).ca_pem.clone()
    }

    /// Reloads the files and returns whether they changed. On error the old certificate stays in use.
    pub async fn renew(&self) -> Result<bool, GatewayError> {
        let pems = read(&self.files).await?;
        let found = digests(&pems);
        if std::mem::replace(&mut *lock(&self.tried), found) == found {
            return Ok(false);
        }
        let new = ActiveCertificate::new(&self.files, &pems)?;
        *lock(&self.shown) = new;
        tracing::info!(cert = %self.files.cert.display(), "loaded a renewed runner gateway certificate");
        Ok(true)
    }

    /// Polls for renewals until `stop`.
    pub async fn follow(self: Arc<Self>, stop: CancellationToken) {
        let mut last_logged = String::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
            let problem = self.renew().await.err().map(|error| error.to_string()).unwrap_or_default();
            // Log a persistent error once, not on every poll.
            if !problem.is_empty() && problem != last_logged {
                tracing::error!(
                    error = problem,
                    "failed to reload the runner gateway certificate; keeping the old one"
                );
            }
            last_logged = problem;
        }
    }

    /// Yields TLS connections from `listener`. Handshakes run concurrently, so a slow one blocks no other.
    pub fn secure(
        self: Arc<Self>,
        listener: TcpListener,
    ) -> Result<impl Stream<Item = io::Result<TlsStream<TcpStream>>> + Send, GatewayError> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(adapter_dial::tls::provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| GatewayError::Tls { why: error.to_string() })?
            .with_no_client_auth()
            .with_cert_resolver(self);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let (sender, receiver) = mpsc::channel(HANDSHAKES_MAX);
        tokio::spawn(accept(listener, TlsAcceptor::from(Arc::new(config)), sender));
        Ok(futures::stream::unfold(receiver, |mut receiver| async move {
            let stream = receiver.recv().await?;
            Some((Ok::<_, io::Error>(stream), receiver))
        }))
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&lock(&self.shown).key))
    }
}

impl ActiveCertificate {
    fn new(files: &GatewayTls, [cert, key, ca]: &[Vec<u8>; 3]) -> Result<Self, GatewayError> {
        let chain = certificates(&files.cert, cert)?;
        let secret = PrivateKeyDer::from_pem_slice(key).map_err(|error| wrong(&files.key, &error))?;
        let key = CertifiedKey::from_der(chain, secret, &adapter_dial::tls::provider())
            .map_err(|error| wrong(&files.key, &error))?;
        certificates(&files.ca, ca)?;
        let ca_pem = String::from_utf8(ca.clone()).map_err(|error| wrong(&files.ca, &error))?;
        Ok(Self { key: Arc::new(key), ca_pem })
    }
}

fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, GatewayError> {
    let found: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|error| wrong(path, &error))?;
    if found.is_empty() { Err(wrong(path, &"expected certificates in PEM")) } else { Ok(found) }
}

fn wrong(path: &Path, error: &dyn Display) -> GatewayError {
    GatewayError::Tls { why: format!("{}: {error}", path.display()) }
}

/// Reads the certificate, key and CA files, in that order.
async fn read(files: &GatewayTls) -> Result<[Vec<u8>; 3], GatewayError> {
    let mut pems = [Vec::new(), Vec::new(), Vec::new()];
    for (pem, path) in pems.iter_mut().zip([&files.cert, &files.key, &files.ca]) {
        *pem = tokio::fs::read(path).await.map_err(|error| wrong(path, &error))?;
    }
    Ok(pems)
}

fn digests(pems: &[Vec<u8>; 3]) -> [ContentDigest; 3] {
    pems.each_ref().map(|pem| ContentDigest::of(pem))
}

/// Accepts connections until the receiver is dropped.
async fn accept(listener: TcpListener, acceptor: TlsAcceptor, sender: mpsc::Sender<TlsStream<TcpStream>>) {
    let permits = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = sender.closed() => return,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a runner connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (acceptor, sender) = (acceptor.clone(), sender.clone());
        tokio::spawn(async move {
            let _permit = permit;
            let _ = stream.set_nodelay(true);
            match tokio::time::timeout(HANDSHAKE_WITHIN, acceptor.accept(stream)).await {
                // Sending fails only if the gateway has stopped.
                Ok(Ok(stream)) => drop(sender.send(stream).await),
                Ok(Err(error)) => tracing::debug!(%error, "runner gateway TLS handshake failed"),
                Err(_) => tracing::debug!("runner gateway TLS handshake timed out"),
            }
        });
    }
}
