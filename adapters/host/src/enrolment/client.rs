//! The machine's side of an enrolment.

use super::{ALPN, Request, Response, WorkerToken, read_line, write_line};
use adapter_dial::{DialError, Dialler};
use adapter_protocol::plugin::NODE_NAME;
use cpi::ids::ContentDigest;
use rcgen::KeyPair;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

/// Timeout for the TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the TLS handshake, the request and the response together.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of an enrolment.
pub struct Enrolled {
    /// The pool that the machine has joined.
    pub pool: String,
    /// The certificate of the node's CA.
    pub ca_pem: String,
    /// The machine's certificate.
    pub cert_pem: String,
    /// Its private key.
    pub key_pem: Zeroizing<String>,
}

/// Why an enrolment failed.
#[derive(Debug, thiserror::Error)]
pub enum EnrolError {
    /// The connection failed.
    #[error("cannot reach the node at {address}")]
    Connection {
        /// The token's address.
        address: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The server's certificate is not from the CA that the token pins. The secret was not sent.
    #[error("the server at {address} is not the node that made the token, or this machine's clock is wrong")]
    OtherNode {
        /// The token's address.
        address: String,
    },
    /// The node refused, for this reason.
    #[error("the node refused: {0}")]
    Refused(String),
    /// Generating the key failed.
    #[error("failed to generate a key")]
    Key(#[from] rcgen::Error),
}

/// Generates a key and obtains a certificate for it, as the worker `name`.
/// Also returns the proxy's `HOST:PORT` if the connection went through it.
pub async fn enrol(token: &WorkerToken, name: &str) -> Result<(Enrolled, Option<String>), EnrolError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let request = Request { secret: token.secret, name: name.to_owned(), public_key: key.public_key_raw().to_vec() };
    let address = token.address.clone();

    let dialler = Dialler::from_environment();
    let connection = match dialler.connect(&address, CONNECT_TIMEOUT).await {
        Ok(connection) => connection,
        Err(error) => return Err(EnrolError::Connection { address, source: explain(error, &dialler) }),
    };
    let proxy = dialler.proxy().filter(|_| connection.is_proxied).map(|proxy| proxy.address().to_owned());

    let response = tokio::time::timeout(EXCHANGE_TIMEOUT, exchange(connection.stream, token, &request)).await;
    let silent = || io::Error::new(io::ErrorKind::TimedOut, "the connection opened, but the node did not respond");
    match (response.unwrap_or_else(|_| Err(silent())), proxy) {
        (Ok(Response::Accepted { pool, ca_pem, cert_pem }), proxy) => {
            Ok((Enrolled { pool, ca_pem, cert_pem, key_pem: Zeroizing::new(key.serialize_pem()) }, proxy))
        }
        (Ok(Response::Refused(why)), _) => Err(EnrolError::Refused(why)),
        (Err(error), None) if is_about_certificate(&error) => Err(EnrolError::OtherNode { address }),
        (Err(source), None) => Err(EnrolError::Connection { address, source }),
        (Err(error), Some(proxy)) => {
            let cause = format!("through proxy {proxy}: {error}; check that the proxy does not inspect TLS");
            Err(EnrolError::Connection { address, source: io::Error::new(error.kind(), cause) })
        }
    }
}

/// Suggests a proxy if none is set and the network, not the node, stopped the connection.
fn explain(error: DialError, dialler: &Dialler) -> io::Error {
    let kind = error.direct.kind();
    if error.proxy.is_some() || dialler.proxy().is_some() || kind == io::ErrorKind::ConnectionRefused {
        return error.into();
    }
    io::Error::new(kind, format!("{error}; if this site needs a proxy, set HTTPS_PROXY (sudo does not pass it on)"))
}

fn is_about_certificate(error: &io::Error) -> bool {
    let tls = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
    matches!(tls, Some(rustls::Error::InvalidCertificate(_)))
}

async fn exchange(stream: TcpStream, token: &WorkerToken, request: &Request) -> io::Result<Response> {
    let provider = Arc::new(adapter_dial::tls::provider());
    let verifier = PinnedCa { ca: token.ca, algorithms: provider.signature_verification_algorithms };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    let name = ServerName::try_from(NODE_NAME).map_err(io::Error::other)?;
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    write_line(&mut stream, request).await?;
    read_line(&mut stream).await
}

/// Verifies the server's certificate against the CA in its chain that has the pinned digest.
#[derive(Debug)]
struct PinnedCa {
    ca: ContentDigest,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedCa {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let ca = intermediates.iter().find(|certificate| ContentDigest::of(certificate) == self.ca);
        let mut roots = RootCertStore::empty();
        roots.add(ca.ok_or(CertificateError::UnknownIssuer)?.clone())?;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], now, self.algorithms.all)?;
        verify_server_name(&certificate, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
