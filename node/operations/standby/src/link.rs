//! Connections between the two nodes: blocking TCP with mutual TLS 1.3, and frames of a JSON header and raw bytes.
//!
//! Both ends derive the same certificate from a shared secret and trust only it. The first byte of a connection, which
//! is not encrypted, selects the secret.

use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

/// The time limit of connecting, and of each read and write until it is changed.
const TIMEOUT: Duration = Duration::from_secs(2);
const NAME: &str = "pair.causeway.invalid";
const HEADER_BYTES_MAX: usize = 1 << 20;
const PAYLOAD_BYTES_MAX: usize = 1 << 30;
const BUFFER_BYTES: usize = 256 << 10;
/// The PKCS #8 encoding of an Ed25519 key, up to its seed (RFC 8410).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Heartbeats, under the pair's secret.
    Control = 1,
    /// Records and files, under the pair's secret.
    Stream = 2,
    /// A join under an invitation's secret.
    Invited = 3,
    /// A join under `standby.secret_file`.
    Unattended = 4,
}

/// A shared secret, as text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Secret(pub String);

impl Secret {
    pub fn random() -> Self {
        Self(data_encoding::BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>()))
    }

    /// A value that identifies the secret without revealing it.
    pub fn fingerprint(&self) -> String {
        data_encoding::HEXLOWER.encode(&Sha256::digest(self.0.as_bytes()))
    }

    fn configs(&self) -> Result<(ClientConfig, ServerConfig), Box<dyn std::error::Error + Send + Sync>> {
        let seed = Sha256::new().chain_update(b"causeway standby link").chain_update(self.0.as_bytes()).finalize();
        let key = PrivatePkcs8KeyDer::from([PKCS8_PREFIX.as_slice(), &seed[..]].concat());
        let pair = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&key, &rcgen::PKCS_ED25519)?;
        let certificate = rcgen::CertificateParams::new(vec![NAME.to_owned()])?.self_signed(&pair)?.der().clone();
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone())?;
        let roots = Arc::new(roots);
        let provider = Arc::new(adapter_dial::tls::provider());
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(vec![certificate.clone()], key.clone_key().into())?;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build()?;
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![certificate], key.into())?;
        Ok((client, server))
    }
}

trait Duplex: Read + Write + Send {}

impl<T: Read + Write + Send> Duplex for T {}

/// An authenticated connection. Frames are buffered until [`Link::flush`].
pub(crate) struct Link {
    tls: Box<dyn Duplex>,
    pub socket: TcpStream,
    unsent: Vec<u8>,
}

fn prepare(socket: &TcpStream, timeout: Duration) -> io::Result<()> {
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))
}

impl Link {
    /// Connects to `HOST:PORT`. Fails with `PermissionDenied` if the other end does not have `secret`.
    pub fn dial(address: &str, purpose: Purpose, secret: &Secret) -> io::Result<Self> {
        let mut connected = Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
        for address in address.to_socket_addrs()? {
            connected = connected.or_else(|_| TcpStream::connect_timeout(&address, TIMEOUT));
        }
        let mut socket = connected?;
        prepare(&socket, TIMEOUT)?;
        socket.write_all(&[purpose as u8])?;
        let config = Arc::new(secret.configs().map_err(io::Error::other)?.0);
        let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
        let mut tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
        while tls.is_handshaking() {
            tls.complete_io(&mut socket).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => {
                    io::Error::new(io::ErrorKind::PermissionDenied, "the other node does not have this secret")
                }
                _ => error,
            })?;
        }
        Ok(Self { socket: socket.try_clone()?, tls: Box::new(StreamOwned::new(tls, socket)), unsent: Vec::new() })
    }

    /// Completes the handshake of an accepted connection. Also returns the secret that it proved.
    pub fn accept(
        mut socket: TcpStream,
        secret_of: impl FnOnce(Purpose) -> Option<Secret>,
    ) -> io::Result<(Self, Purpose, Secret)> {
        prepare(&socket, TIMEOUT)?;
        let mut first = [0];
        socket.read_exact(&mut first)?;
        let purposes = [Purpose::Control, Purpose::Stream, Purpose::Invited, Purpose::Unattended];
        let purpose = purposes.into_iter().find(|purpose| *purpose as u8 == first[0]);
        let purpose = purpose.ok_or_else(|| invalid("the caller is not a node"))?;
        // Without a secret, the handshake fails as it does with a wrong one.
        let secret = secret_of(purpose).unwrap_or_else(Secret::random);
        let config = Arc::new(secret.configs().map_err(io::Error::other)?.1);
        let mut tls = ServerConnection::new(config).map_err(io::Error::other)?;
        while tls.is_handshaking() {
            tls.complete_io(&mut socket)?;
        }
        let link =
            Self { socket: socket.try_clone()?, tls: Box::new(StreamOwned::new(tls, socket)), unsent: Vec::new() };
        Ok((link, purpose, secret))
    }

    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        prepare(&self.socket, timeout)
    }

    pub fn send(&mut self, header: &impl Serialize, payload: &[u8]) -> io::Result<()> {
        let header = serde_json::to_vec(header)?;
        for length in [header.len(), payload.len()] {
            self.unsent.extend(u32::try_from(length).map_err(io::Error::other)?.to_be_bytes());
        }
        self.unsent.extend(header);
        self.unsent.extend_from_slice(payload);
        if self.unsent.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    pub fn flush(&mut self) -> io::Result<()> {
        let written = self.tls.write_all(&self.unsent).and_then(|()| self.tls.flush());
        self.unsent.clear();
        written.map_err(explain)
    }

    pub fn receive<T: DeserializeOwned>(&mut self) -> io::Result<(T, Vec<u8>)> {
        read_frame(&mut self.tls)
    }

    /// Sends a frame without bytes, and returns the header of the next one that arrives.
    pub fn call<T: DeserializeOwned>(&mut self, request: &impl Serialize) -> io::Result<T> {
        self.reply(request)?;
        Ok(self.receive()?.0)
    }

    /// Sends a frame without bytes at once.
    pub fn reply(&mut self, header: &impl Serialize) -> io::Result<()> {
        self.send(header, &[])?;
        self.flush()
    }
}

pub(crate) fn read_frame<T: DeserializeOwned>(from: &mut impl Read) -> io::Result<(T, Vec<u8>)> {
    let (header, payload) = (read_length(from, HEADER_BYTES_MAX)?, read_length(from, PAYLOAD_BYTES_MAX)?);
    let (mut header, mut payload) = (vec![0; header], vec![0; payload]);
    from.read_exact(&mut header).and_then(|()| from.read_exact(&mut payload)).map_err(explain)?;
    Ok((serde_json::from_slice(&header)?, payload))
}

fn read_length(from: &mut impl Read, max: usize) -> io::Result<usize> {
    let mut bytes = [0; 4];
    from.read_exact(&mut bytes).map_err(explain)?;
    Some(u32::from_be_bytes(bytes) as usize)
        .filter(|length| *length <= max)
        .ok_or_else(|| invalid("a frame is too long"))
}

fn explain(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => io::Error::new(io::ErrorKind::TimedOut, "the other node did not respond in time"),
        kind @ io::ErrorKind::UnexpectedEof => io::Error::new(kind, "the other node closed the connection"),
        _ => error,
    }
}

pub(crate) fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Two ends of a connection on loopback, if the secrets match.
#[cfg(test)]
pub(crate) fn connected(dialler: &str, listener: &str) -> io::Result<(Link, Link)> {
    let socket = std::net::TcpListener::bind("127.0.0.1:0")?;
    let (address, secret) = (socket.local_addr()?.to_string(), Secret(listener.to_owned()));
    let accepted = std::thread::spawn(move || Link::accept(socket.accept()?.0, |_| Some(secret)));
    let mut dialled = Link::dial(&address, Purpose::Stream, &Secret(dialler.to_owned()))?;
    dialled.flush()?;
    Ok((dialled, accepted.join().expect("no panic")?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_pass_only_between_holders_of_one_secret() {
        let (mut from, mut to) = connected("same", "same").unwrap();
        from.send(&"header", b"bytes").unwrap();
        from.flush().unwrap();
        assert_eq!(to.receive::<String>().unwrap(), ("header".to_owned(), b"bytes".to_vec()));
        assert_eq!(connected("one", "other").err().map(|error| error.kind()), Some(io::ErrorKind::PermissionDenied));
    }
}
