//! The server's TLS certificate. Its files are polled, so a renewal needs no restart.

use axum_server::tls_rustls::RustlsConfig;
use cpi::ids::ContentDigest;
use node_api::time::timestamp;
use node_config::certificate::Validity;
use node_telemetry::background::Ticks;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Polling interval. Certificates are renewed days before they expire, so a minute is enough.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// A reloadable certificate and key, used for new connections.
#[derive(Debug, Clone)]
pub struct Certificate {
    cert: PathBuf,
    key: PathBuf,
    config: RustlsConfig,
    /// The chain currently served.
    shown: Vec<u8>,
    /// Digests of both files at the last attempt, so that an invalid pair is tried only once.
    tried: [ContentDigest; 2],
    /// When the served certificate expires, in Unix time.
    expiry: Arc<AtomicI64>,
}

impl Certificate {
    /// Reads both PEM files. An expired certificate is logged but served, because refusing to start would also stop
    /// the region's tasks and its registry replica.
    ///
    /// # Errors
    /// Fails if a file cannot be read or the key does not match the certificate.
    pub async fn open(cert: &Path, key: &Path) -> io::Result<Self> {
        let (chain, secret) = (read(cert).await?, read(key).await?);
        let tried = [ContentDigest::of(&chain), ContentDigest::of(&secret)];
        let config = RustlsConfig::from_pem(chain.clone(), secret).await?;
        let validity = Validity::of(&chain)?;
        if let Err(error) = validity.check(timestamp()) {
            tracing::error!(cert = %cert.display(), %error, "clients will refuse the TLS certificate; replace it");
        }
        let expiry = Arc::new(AtomicI64::new(validity.not_after.as_second()));
        Ok(Self { cert: cert.to_owned(), key: key.to_owned(), config, shown: chain, tried, expiry })
    }

    /// When the served certificate expires, in Unix time. The value follows renewals.
    pub fn expiry(&self) -> Arc<AtomicI64> {
        self.expiry.clone()
    }

    /// The listener's TLS configuration, which reflects later renewals.
    pub(crate) fn config(&self) -> RustlsConfig {
        self.config.clone()
    }

    /// Atomically writes the current chain to `path`, for local clients.
    pub fn copy_to(&self, path: &Path) -> io::Result<()> {
        let staged = path.with_extension("pem.new");
        std::fs::write(&staged, &self.shown)?;
        std::fs::rename(&staged, path)
    }

    /// Reloads the files if they changed, and returns whether they did.
    ///
    /// # Errors
    /// Fails like [`Self::open`], or if the new certificate is not valid now; the old certificate then stays in use.
    pub async fn renew(&mut self) -> io::Result<bool> {
        let (chain, secret) = (read(&self.cert).await?, read(&self.key).await?);
        let found = [ContentDigest::of(&chain), ContentDigest::of(&secret)];
        if found == self.tried {
            return Ok(false);
        }
        // Checked again at each poll, because a certificate that is not valid yet becomes valid.
        let validity = Validity::of(&chain)?;
        validity.check(timestamp())?;
        self.tried = found;
        self.config.reload_from_pem(chain.clone(), secret).await?;
        self.shown = chain;
        self.expiry.store(validity.not_after.as_second(), Ordering::Relaxed);
        Ok(true)
    }

    /// Polls for renewals until `stop` is cancelled, and writes each new chain to `copy`.
    pub async fn follow(mut self, copy: PathBuf, stop: CancellationToken) {
        let mut ticks = Ticks::new(POLL_INTERVAL, &stop);
        let (mut last_problem, mut stale) = (String::new(), false);
        while ticks.next().await {
            let mut problem = String::new();
            match self.renew().await {
                Ok(true) => {
                    tracing::info!(cert = %self.cert.display(), "loaded renewed TLS certificate");
                    stale = true;
                }
                Ok(false) => {}
                Err(error) => problem = error.to_string(),
            }
            if stale {
                match self.copy_to(&copy) {
                    Ok(()) => stale = false,
                    Err(error) => problem = format!("{}: {error}", copy.display()),
                }
            }
            // Log a persistent error once, not on every poll.
            if !problem.is_empty() && problem != last_problem {
                tracing::error!(error = problem, "failed to renew TLS certificate");
            }
            last_problem = problem;
        }
    }
}

async fn read(path: &Path) -> io::Result<Vec<u8>> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    tokio::fs::read(path).await.map_err(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, from_year: i32, until_year: i32) -> [PathBuf; 2] {
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
        params.not_before = rcgen::date_time_ymd(from_year, 1, 1);
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        let key = rcgen::KeyPair::generate().expect("a key");
        let paths = ["cert.pem", "key.pem"].map(|name| folder.join(name));
        std::fs::write(&paths[0], params.self_signed(&key).expect("signed").pem()).expect("written");
        std::fs::write(&paths[1], key.serialize_pem()).expect("written");
        paths
    }

    #[tokio::test]
    async fn only_a_certificate_that_is_valid_now_replaces_the_served_one() {
        adapter_dial::tls::install_provider();
        let folder = tempfile::tempdir().expect("a folder");
        let [cert, key] = write(folder.path(), 2020, 2200);
        let mut served = Certificate::open(&cert, &key).await.expect("opened");
        let (chain, expiry) = (served.shown.clone(), served.expiry());
        let first_expiry = expiry.load(Ordering::Relaxed);
        for (from, until, expected) in [(2020, 2021, "expired at 2021"), (2199, 2200, "not valid before 2199")] {
            write(folder.path(), from, until);
            let error = served.renew().await.expect_err("refused");
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!(served.shown, chain);
        }
        write(folder.path(), 2020, 2300);
        assert!(served.renew().await.expect("loaded"));
        assert!(expiry.load(Ordering::Relaxed) > first_expiry);
    }
}
