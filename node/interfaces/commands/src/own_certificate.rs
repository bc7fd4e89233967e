//! Certificate pinning for a node on this machine. The client trusts exactly the certificate that the node published
//! and skips the host name check: pinning is stronger, and the node's address (such as 0.0.0.0) may be in no
//! certificate.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug)]
struct OwnCertificate {
    certificate: CertificateDer<'static>,
    file: PathBuf,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Builds a TLS configuration that trusts only the first certificate in `pem`. `file` is where `pem` was read. The node
/// writes renewed certificates there, so it is read again on a mismatch. Fails if `pem` has no certificate.
pub(super) fn trust_only(pem: &[u8], file: &Path) -> anyhow::Result<ClientConfig> {
    let certificate =
        CertificateDer::from_pem_slice(pem).map_err(|error| anyhow::anyhow!("no certificate: {error}"))?;
    let provider = Arc::new(adapter_dial::tls::provider());
    let algorithms = provider.signature_verification_algorithms;
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let verifier = Arc::new(OwnCertificate { certificate, file: file.to_owned(), algorithms });
    Ok(config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

impl OwnCertificate {
    /// Whether the node has since published `shown` as its certificate.
    fn is_renewed(&self, shown: &CertificateDer<'_>) -> bool {
        let pem = std::fs::read(&self.file).unwrap_or_default();
        CertificateDer::from_pem_slice(&pem).is_ok_and(|now| now.as_ref() == shown.as_ref())
    }
}

impl ServerCertVerifier for OwnCertificate {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if end_entity.as_ref() == self.certificate.as_ref() || self.is_renewed(end_entity) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(Error::General("the server's certificate is not the one that the node published".to_owned()))
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_api::auth::ApiKey;
    use node_config::HttpConfig;
    use node_http::server::{HttpServer, router, serve};
    use node_http::state::AppState;
    use node_telemetry::metrics::Metrics;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    use std::time::Duration;

    struct NewCertificate {
        cert_pem: String,
        key_pem: String,
    }

    /// Issues two certificates from one authority. Neither names the server's address.
    fn issue(names: [&str; 2]) -> [NewCertificate; 2] {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = Issuer::new(authority, KeyPair::generate().expect("a key"));

        names.map(|name| {
            let key = KeyPair::generate().expect("a key");
            let mut params = CertificateParams::new([format!("{name}.invalid")]).expect("a name");
            params.distinguished_name.push(DnType::CommonName, name);
            let certificate = params.signed_by(&key, &issuer).expect("issues");
            NewCertificate { cert_pem: certificate.pem(), key_pem: key.serialize_pem() }
        })
    }

    /// Starts an HTTP server with the certificate `pass`, whose files are written to `folder`.
    async fn serving(folder: &Path, pass: &NewCertificate) -> HttpServer {
        adapter_dial::tls::install_provider();
        let [tls_cert, tls_key] = ["cert.pem", "key.pem"].map(|name| folder.join(name));
        std::fs::write(&tls_cert, &pass.cert_pem).expect("writes");
        std::fs::write(&tls_key, pass.key_pem.as_bytes()).expect("writes");
        let limits = HttpConfig { listen: "127.0.0.1:0".to_owned(), tls_cert, tls_key, ..HttpConfig::default() };
        let region = "beijing".parse().expect("a region");
        let metrics = Arc::new(Metrics::new());
        let state = AppState::new(region, "m1", ApiKey::of("k"), limits, metrics, None);
        let state = state.expect("in memory");
        serve(state.limits().clone(), router(node_http::system::router(), state)).await.expect("listens")
    }

    fn client(pem: &str, file: &Path) -> reqwest::Client {
        let tls = trust_only(pem.as_bytes(), file).expect("a certificate");
        reqwest::Client::builder().no_proxy().tls_backend_preconfigured(tls).build().expect("a client")
    }

    /// Whether a client that pins `pem` gets a response.
    async fn answers(server: &HttpServer, pem: &str) -> bool {
        reaches(server, &client(pem, Path::new("/nowhere"))).await
    }

    async fn reaches(server: &HttpServer, client: &reqwest::Client) -> bool {
        client.get(format!("{}/livez", server.url())).send().await.is_ok_and(|answer| answer.status() == 200)
    }

    #[tokio::test]
    async fn a_node_is_identified_by_its_pinned_certificate_not_by_host_name() {
        let folder = tempfile::tempdir().expect("a folder");
        let [own, other] = issue(["own", "other"]);
        let server = serving(folder.path(), &own).await;
        assert!(answers(&server, &own.cert_pem).await);
        assert!(!answers(&server, &other.cert_pem).await, "another certificate of the same authority is rejected");
        server.stop(Duration::from_millis(200)).await;
    }

    #[tokio::test]
    async fn a_renewed_certificate_is_served_without_a_restart_once_its_key_matches() {
        let folder = tempfile::tempdir().expect("a folder");
        let [old, new] = issue(["old", "new"]);
        let server = serving(folder.path(), &old).await;
        let mut certificate = server.certificate().expect("the server uses TLS");
        let copy = folder.path().join("http.pem");
        let waiting = client(&old.cert_pem, &copy);
        assert!(!certificate.renew().await.expect("reads"), "the files are unchanged");
        std::fs::write(folder.path().join("cert.pem"), &new.cert_pem).expect("writes");
        certificate.renew().await.expect_err("the key belongs to the old certificate");
        assert!(answers(&server, &old.cert_pem).await);
        std::fs::write(folder.path().join("key.pem"), new.key_pem.as_bytes()).expect("writes");
        assert!(certificate.renew().await.expect("the key matches the certificate"));
        assert!(answers(&server, &new.cert_pem).await);
        assert!(!answers(&server, &old.cert_pem).await);
        certificate.copy_to(&copy).expect("writes");
        assert!(reaches(&server, &waiting).await, "a client created before the renewal still connects");
        server.stop(Duration::from_millis(200)).await;
    }
}
