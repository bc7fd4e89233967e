//! Checks the TLS files of a node, for `config check` and `doctor`.

use node_config::HttpConfig;
use node_config::certificate::Validity;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::path::Path;

/// Reads a certificate file and checks that it is valid now. The error names the file.
pub(crate) fn check_dates(cert: &Path) -> Result<Validity, String> {
    let validity = std::fs::read(cert).and_then(|pem| Validity::of(&pem));
    let checked = validity.and_then(|validity| validity.check(jiff::Timestamp::now()).map(|()| validity));
    checked.map_err(|error| format!("{}: {error}", cert.display()))
}

/// If TLS is configured, checks that the certificate is valid now and that the key belongs to it.
pub(crate) fn check(http: &HttpConfig) -> Result<(), String> {
    if !http.tls() {
        return Ok(());
    }
    check_dates(&http.tls_cert).map_err(|error| format!("`http.tls_cert`: {error}"))?;
    let bad_key = |error: &dyn std::fmt::Display| format!("`http.tls_key`: {}: {error}", http.tls_key.display());
    let key = PrivateKeyDer::from_pem_file(&http.tls_key).map_err(|error| bad_key(&error))?;
    let cert = CertificateDer::from_pem_file(&http.tls_cert).map_err(|error| format!("`http.tls_cert`: {error}"))?;
    match CertifiedKey::from_der(vec![cert], key, &adapter_dial::tls::provider()) {
        Ok(_) => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => Err(bad_key(&"this is not the certificate's key")),
        Err(error) => Err(bad_key(&error)),
    }
}
