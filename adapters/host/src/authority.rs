//! The node's private certificate authority (CA), which issues client certificates to remote plugins.
//!
//! A client certificate names one plugin, expires, and can be revoked. Only certificates listed in `passes.json` are
//! admitted, even if the CA signed others. The CLI also writes these files while the node runs, so they are reloaded
//! when they change. Private keys have mode 0600 and are never sent over HTTP.

use crate::config::is_name;
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use adapter_protocol::plugin::NODE_NAME;
use cpi::ids::ContentDigest;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme,
};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

/// Maximum validity of a client certificate, in days.
pub const PASS_DAYS_MAX: u16 = 3650;
/// Maximum stored certificates, including expired ones.
const PASSES_MAX: usize = 3072;
/// Validity of the CA certificate, in seconds.
const AUTHORITY_LASTS_S: u64 = 20 * 365 * 86_400;
/// Tolerated clock skew, in seconds.
const CLOCK_SKEW_S: u64 = 3600;
const FORMAT: u32 = 1;
const FILE_BYTES_MAX: u64 = 1 << 20;

/// An error of the certificate authority.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// A file cannot be read or written.
    #[error("{path} cannot be used")]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A file's content is invalid.
    #[error("{path}: {why}")]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The CA key is accessible to other users.
    #[error(
        "{path} can be read by others (mode {mode:o}); expected 600: remove the folder and invite all plugins again"
    )]
    Mode {
        /// The file.
        path: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// The plugin name is invalid.
    #[error("plugin {name:?}: expected 1 to 32 of a-z, 0-9 and '-'")]
    Name {
        /// The rejected name.
        name: String,
    },
    /// The validity period is out of range.
    #[error("days: expected 1 to {PASS_DAYS_MAX}")]
    Days,
    /// Too many unexpired certificates.
    #[error("{PASSES_MAX} client certificates are valid: revoke some")]
    TooMany,
    /// Generating a key or certificate failed.
    #[error("failed to generate the certificate")]
    Make(#[from] rcgen::Error),
    /// Building the TLS server configuration failed.
    #[error("TLS cannot be set up: {0}")]
    Tls(String),
}

/// The record of an issued client certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientCertificate {
    /// The plugin that it admits.
    pub plugin: String,
    /// SHA-256 of the certificate (DER).
    pub fingerprint: ContentDigest,
    /// Issue time, in Unix seconds.
    pub issued_at: u64,
    /// Expiry time, in Unix seconds.
    pub expires_at: u64,
    /// Revocation time, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked_at: Option<u64>,
}

/// A newly issued client certificate and its key.
pub struct NewCertificate {
    /// The record that the CA stores.
    pub pass: ClientCertificate,
    /// The certificate.
    pub cert_pem: String,
    /// Its private key.
    pub key_pem: zeroize::Zeroizing<String>,
}

/// Why a certificate is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CertificateRejection {
    Unknown,
    Revoked,
    Expired,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CertificateFile {
    format: u32,
    passes: Vec<ClientCertificate>,
}

/// This node's certificate authority for remote plugins.
pub struct Authority {
    folder: PathBuf,
    cert: CertificateDer<'static>,
    cert_pem: String,
    issuer: Issuer<'static, KeyPair>,
    held: Mutex<(Option<FileMark>, Vec<ClientCertificate>)>,
}

/// Identifies a version of a file: inode (which changes on replacement), mtime seconds and nanoseconds.
type FileMark = (u64, i64, i64);

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").field("folder", &self.folder).finish_non_exhaustive()
    }
}

/// An uncompressed P-256 point.
struct PublicKey<'a>(&'a [u8]);

impl rcgen::PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl Authority {
    /// Opens the CA in `folder`, creating it if necessary.
    pub fn open(folder: &Path) -> Result<Self, AuthorityError> {
        let in_file = |path: PathBuf| move |source| AuthorityError::File { path, source };
        std::fs::create_dir_all(folder).map_err(in_file(folder.to_owned()))?;
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o700)).map_err(in_file(folder.to_owned()))?;
        let guard = Self::guard(folder)?;
        let (key_path, cert_path) = (folder.join("ca.key"), folder.join("ca.pem"));
        if !cert_path.exists() {
            let key = KeyPair::generate()?;
            let cert = authority_params().self_signed(&key)?;
            replace_file(&key_path, key.serialize_pem().as_bytes()).map_err(in_file(key_path.clone()))?;
            // Write the certificate last: if it is missing, nothing has been issued and the key can be replaced.
            replace_file(&cert_path, cert.pem().as_bytes()).map_err(in_file(cert_path.clone()))?;
        }
        drop(guard);
        let mode = std::fs::metadata(&key_path).map_err(in_file(key_path.clone()))?.mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(AuthorityError::Mode { path: key_path, mode });
        }
        let read = |path: &PathBuf| std::fs::read_to_string(path).map_err(in_file(path.clone()));
        let wrong = |path: &PathBuf, why: String| AuthorityError::Content { path: path.clone(), why };
        let key = KeyPair::from_pem(&zeroize::Zeroizing::new(read(&key_path)?))
            .map_err(|error| wrong(&key_path, error.to_string()))?;
        let cert_pem = read(&cert_path)?;
        let cert = CertificateDer::from_pem_slice(cert_pem.as_bytes())
            .map_err(|error| wrong(&cert_path, error.to_string()))?;
        let issuer = Issuer::new(authority_params(), key);
        let authority = Self { folder: folder.to_owned(), cert, cert_pem, issuer, held: Mutex::default() };
        authority.read()?;
        Ok(authority)
    }

    /// The CA certificate that plugins trust.
    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// SHA-256 of the CA certificate (DER).
    pub fn fingerprint(&self) -> ContentDigest {
        ContentDigest::of(&self.cert)
    }

    /// Lists all stored client certificates, oldest first.
    pub fn passes(&self) -> Result<Vec<ClientCertificate>, AuthorityError> {
        self.read()
    }

    /// Issues a client certificate for `plugin` that expires after `days`.
    pub fn issue(&self, plugin: &str, days: u16) -> Result<NewCertificate, AuthorityError> {
        if !(1..=PASS_DAYS_MAX).contains(&days) {
            return Err(AuthorityError::Days);
        }
        self.issue_until(plugin, now() + u64::from(days) * 86_400)
    }

    /// Like [`Self::issue`], with the expiry in Unix seconds. For tests of expiry.
    pub fn issue_until(&self, plugin: &str, expires_at: u64) -> Result<NewCertificate, AuthorityError> {
        if !is_name(plugin) {
            return Err(AuthorityError::Name { name: plugin.chars().take(64).collect() });
        }
        let key = KeyPair::generate()?;
        let (pass, cert_pem) = self.certify(plugin, &key, expires_at)?;
        Ok(NewCertificate { pass, cert_pem, key_pem: zeroize::Zeroizing::new(key.serialize_pem()) })
    }

    /// Issues a certificate (PEM) for a worker's own P-256 key, with the longest validity.
    pub fn certify_worker(&self, plugin: &str, public_key: &[u8]) -> Result<String, AuthorityError> {
        let expires_at = now() + u64::from(PASS_DAYS_MAX) * 86_400;
        Ok(self.certify(plugin, &PublicKey(public_key), expires_at)?.1)
    }

    fn certify(
        &self,
        plugin: &str,
        key: &impl rcgen::PublicKeyData,
        expires_at: u64,
    ) -> Result<(ClientCertificate, String), AuthorityError> {
        let mut params = CertificateParams::new(vec![format!("{plugin}.plugin.causeway.invalid")])?;
        params.distinguished_name.push(DnType::CommonName, plugin);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        holds(&mut params, now().min(expires_at), expires_at);
        let cert = params.signed_by(key, &self.issuer)?;
        let fingerprint = ContentDigest::of(cert.der());
        let pass = ClientCertificate {
            plugin: plugin.to_owned(),
            fingerprint,
            issued_at: now(),
            expires_at,
            revoked_at: None,
        };
        self.change(|passes| {
            // Make space by dropping expired and revoked certificates. An unlisted one is rejected too.
            if passes.len() >= PASSES_MAX {
                let now = now();
                passes.retain(|pass| pass.expires_at > now && pass.revoked_at.is_none());
            }
            if passes.len() >= PASSES_MAX {
                return Err(AuthorityError::TooMany);
            }
            passes.push(pass.clone());
            Ok(())
        })?;
        Ok((pass, cert.pem()))
    }

    /// Revokes all certificates of a plugin, or the one with a fingerprint, and returns them. Connections that use them
    /// are closed within seconds.
    pub fn revoke(&self, plugin_or_fingerprint: &str) -> Result<Vec<ClientCertificate>, AuthorityError> {
        let mut revoked = Vec::new();
        self.change(|passes| {
            for pass in passes.iter_mut().filter(|pass| pass.revoked_at.is_none()) {
                if pass.plugin == plugin_or_fingerprint || pass.fingerprint.to_string() == plugin_or_fingerprint {
                    pass.revoked_at = Some(now());
                    revoked.push(pass.clone());
                }
            }
            Ok(())
        })?;
        Ok(revoked)
    }

    /// Returns the plugin name if the certificate is currently valid.
    pub(super) fn admits(&self, fingerprint: &ContentDigest) -> Result<String, CertificateRejection> {
        // Fail closed if the file is unreadable.
        let find = |passes: &[ClientCertificate]| passes.iter().find(|pass| pass.fingerprint == *fingerprint).cloned();
        let pass = self.with_passes(find).map_err(|error| {
            tracing::error!(%error, "failed to read the plugin client certificates");
            CertificateRejection::Unknown
        })?;
        match pass.ok_or(CertificateRejection::Unknown)? {
            ClientCertificate { revoked_at: Some(_), .. } => Err(CertificateRejection::Revoked),
            ClientCertificate { expires_at, .. } if expires_at <= now() => Err(CertificateRejection::Expired),
            ClientCertificate { plugin, .. } => Ok(plugin),
        }
    }

    /// Builds the node's TLS 1.3 server configuration. It requires a client certificate, unless it is for enrolment.
    pub(super) fn server(self: &Arc<Self>, is_for_enrolment: bool) -> Result<ServerConfig, AuthorityError> {
        let wrong = |error: &dyn std::fmt::Display| AuthorityError::Tls(error.to_string());
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(vec![NODE_NAME.to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, NODE_NAME);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        holds(&mut params, now(), now() + AUTHORITY_LASTS_S);
        let cert = params.signed_by(&key, &self.issuer)?;
        let provider = Arc::new(adapter_dial::tls::provider());
        let mut roots = RootCertStore::empty();
        roots.add(self.cert.clone()).map_err(|error| wrong(&error))?;
        let inner = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .build()
            .map_err(|error| wrong(&error))?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| wrong(&error))?;
        let mut chain = vec![cert.der().clone()];
        let builder = if is_for_enrolment {
            // The machine has only the digest of the CA's certificate.
            chain.push(self.cert.clone());
            builder.with_no_client_auth()
        } else {
            builder.with_client_cert_verifier(Arc::new(AllowlistVerifier { inner, authority: Arc::clone(self) }))
        };
        let mut config = builder.with_single_cert(chain, key).map_err(|error| wrong(&error))?;
        config.alpn_protocols.extend(is_for_enrolment.then(|| crate::enrolment::ALPN.to_vec()));
        // A resumed session would skip certificate verification.
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Takes the file lock that serializes writers across processes.
    fn guard(folder: &Path) -> Result<File, AuthorityError> {
        let path = folder.join("lock");
        let opened = File::options().create(true).truncate(false).write(true).open(&path);
        opened.and_then(|file| file.lock().map(|()| file)).map_err(|source| AuthorityError::File { path, source })
    }

    fn path(&self) -> PathBuf {
        self.folder.join("passes.json")
    }

    fn read(&self) -> Result<Vec<ClientCertificate>, AuthorityError> {
        self.with_passes(<[ClientCertificate]>::to_vec)
    }

    fn with_passes<T>(&self, read: impl FnOnce(&[ClientCertificate]) -> T) -> Result<T, AuthorityError> {
        let mut held = lock(&self.held);
        let path = self.path();
        let mark = std::fs::metadata(&path).ok().map(|meta| (meta.ino(), meta.mtime(), meta.mtime_nsec()));
        if mark.is_none() || held.0 != mark {
            *held = (mark, read_passes(&path)?);
        }
        Ok(read(&held.1))
    }

    fn change(
        &self,
        change: impl FnOnce(&mut Vec<ClientCertificate>) -> Result<(), AuthorityError>,
    ) -> Result<(), AuthorityError> {
        let _one = Self::guard(&self.folder)?;
        let path = self.path();
        let mut passes = read_passes(&path)?;
        change(&mut passes)?;
        let text =
            serde_json::to_vec_pretty(&CertificateFile { format: FORMAT, passes }).expect("plain data becomes JSON");
        replace_file(&path, &text).map_err(|source| AuthorityError::File { path, source })
    }
}

fn read_passes(path: &Path) -> Result<Vec<ClientCertificate>, AuthorityError> {
    let wrong = |why: String| AuthorityError::Content { path: path.to_owned(), why };
    let text = match std::fs::metadata(path) {
        Ok(meta) if meta.len() > FILE_BYTES_MAX => return Err(wrong("expected at most 1 MiB".to_owned())),
        _ => match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(AuthorityError::File { path: path.to_owned(), source }),
        },
    };
    let read: CertificateFile = serde_json::from_slice(&text).map_err(|error| wrong(error.to_string()))?;
    if read.format != FORMAT {
        return Err(wrong(format!("format {}: expected {FORMAT}", read.format)));
    }
    Ok(read.passes)
}

fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Causeway plugins of one node");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    holds(&mut params, now(), now() + AUTHORITY_LASTS_S);
    params
}

static CLOCK: OnceLock<fn() -> u64> = OnceLock::new();

/// Issues and checks certificates by `now_ms` instead of the system's clock. Only the first call counts.
pub fn use_clock(now_ms: fn() -> u64) {
    CLOCK.get_or_init(|| now_ms);
}

fn now() -> u64 {
    match CLOCK.get() {
        Some(now_ms) => now_ms() / 1000,
        None => SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs()),
    }
}

/// Sets a certificate's validity period, in Unix seconds.
fn holds(params: &mut CertificateParams, from: u64, until: u64) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(from.saturating_sub(CLOCK_SKEW_S));
    params.not_after = epoch + Duration::from_secs(until);
}

/// Accepts a certificate only if the CA signed it and `passes.json` lists it as valid.
#[derive(Debug)]
struct AllowlistVerifier {
    inner: Arc<dyn ClientCertVerifier>,
    authority: Arc<Authority>,
}

impl ClientCertVerifier for AllowlistVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _system_time: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now()));
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now)?;
        match self.authority.admits(&ContentDigest::of(end_entity)) {
            Ok(_) => Ok(verified),
            Err(CertificateRejection::Revoked) => Err(rustls::Error::InvalidCertificate(CertificateError::Revoked)),
            Err(CertificateRejection::Expired) => Err(rustls::Error::InvalidCertificate(CertificateError::Expired)),
            Err(CertificateRejection::Unknown) => {
                Err(rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure))
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_stored_revoked_and_readable_by_their_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("remote");
        let (ours, theirs) = (Authority::open(&folder).unwrap(), Authority::open(&folder).unwrap());
        assert_eq!(ours.cert_pem(), theirs.cert_pem());
        let first = ours.issue("cluster", 30).unwrap();
        // Each process sees and preserves the other's writes.
        let second = theirs.issue("cluster", 30).unwrap();
        for pass in [&first, &second] {
            assert_eq!(ours.admits(&pass.pass.fingerprint), Ok("cluster".to_owned()));
        }
        assert_eq!(theirs.revoke(&first.pass.fingerprint.to_string()).unwrap().len(), 1);
        assert_eq!(ours.admits(&first.pass.fingerprint), Err(CertificateRejection::Revoked));
        assert_eq!(ours.revoke("cluster").unwrap().len(), 1);
        assert_eq!(ours.admits(&second.pass.fingerprint), Err(CertificateRejection::Revoked));
        assert_eq!(ours.admits(&ContentDigest::of(b"another")), Err(CertificateRejection::Unknown));
        let ended = ours.issue_until("cluster", 1_000_000_000).unwrap();
        assert_eq!(ours.admits(&ended.pass.fingerprint), Err(CertificateRejection::Expired));
        for file in ["ca.key", "passes.json"] {
            assert_eq!(std::fs::metadata(folder.join(file)).unwrap().mode() & 0o777, 0o600);
        }
        assert!(matches!(ours.issue("No", 30), Err(AuthorityError::Name { .. })));
        assert!(matches!(ours.issue("no", 0), Err(AuthorityError::Days)));
        std::fs::write(folder.join("passes.json"), "{}").unwrap();
        assert_eq!(ours.admits(&second.pass.fingerprint), Err(CertificateRejection::Unknown));
        std::fs::set_permissions(folder.join("ca.key"), std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(matches!(Authority::open(&folder), Err(AuthorityError::Mode { mode: 0o640, .. })));
    }
}
