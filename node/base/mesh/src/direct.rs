//! Direct connections: bulk streams that have a TCP connection of their own.
//!
//! The mesh's connection has one congestion window, which loss on a long link keeps small and which votes and leases
//! share. Direct connections have one each. They use the mesh's TCP port: TLS differs from libp2p in its first byte.
//!
//! ```text
//! over the mesh:  the callee's certificate, and a token for the caller
//! over TLS 1.3:   member u64 | token | header length u32 | header      response: welcome u8
//! ```
//!
//! The caller trusts only that certificate, which lasts until its node stops. A token lasts as long as the member's link.

use crate::bulk::BulkStream;
use crate::core::Core;
use crate::frame::Welcome;
use crate::link::Link;
use crate::stats::add;
use crate::tunnel::TUNNEL_HEADER;
use crate::{CallError, Endpoint, MeshHandle, StartMeshError, StreamClass, addresses};
use bytes::Bytes;
use cpi::ids::MemberId;
use libp2p::Multiaddr;
use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::Protocol;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use subtle::ConstantTimeEq as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// Maximum direct connections from one member.
pub(super) const SERVING_MAX: usize = 256;
/// Maximum connections that have not shown a token yet.
pub(super) const HANDSHAKES_MAX: usize = 128;
/// The first byte of a TLS handshake.
const TLS_RECORD: u8 = 0x16;
const NAME: &str = "bulk.causeway.invalid";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member that took no direct connection is not tried again.
const PAUSE: Duration = Duration::from_secs(120);
/// rustls would read one record for each system call.
const READ_BYTES: usize = 128 << 10;

const GRANT: Endpoint<(), Grant> = Endpoint::new("mesh.direct");

pub(super) type Connection = TlsStream<BufReader<TcpStream>>;

#[derive(Serialize, Deserialize)]
struct Grant {
    certificate: Vec<u8>,
    token: [u8; 32],
}

/// What this node knows of a member's direct connections.
#[derive(Default)]
pub(super) enum Access {
    #[default]
    Unknown,
    Granted(Arc<Credentials>),
    PausedUntil(Instant),
}

pub(super) struct Credentials {
    connector: TlsConnector,
    token: [u8; 32],
}

/// Passes an inbound TLS connection to `diverted` instead of libp2p.
pub(super) async fn divert(
    stream: libp2p::tcp::tokio::TcpStream,
    endpoint: ConnectedPoint,
    diverted: Option<mpsc::Sender<TcpStream>>,
) -> io::Result<libp2p::tcp::tokio::TcpStream> {
    let Some(diverted) = diverted.filter(|_| endpoint.is_listener()) else { return Ok(stream) };
    let mut first = [0];
    stream.0.peek(&mut first).await?;
    if first != [TLS_RECORD] {
        return Ok(stream);
    }
    let _ = diverted.try_send(stream.0);
    Err(io::Error::other("it is a direct connection"))
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Creates this node's certificate, and grants direct connections to members.
pub(super) fn grant(mesh: &MeshHandle) -> Result<TlsAcceptor, StartMeshError> {
    let broken = |error: &dyn std::fmt::Display| StartMeshError::Transport(error.to_string());
    let made = rcgen::generate_simple_self_signed(vec![NAME.to_owned()]).map_err(|error| broken(&error))?;
    let (certificate, key) = (made.cert.der().clone(), PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into()));
    let state = (Arc::downgrade(&mesh.core), certificate.to_vec());
    mesh.serve(GRANT, state, |(core, certificate), from, ()| async move {
        let link = core.upgrade().and_then(|core| core.link(from).ok());
        link.map(|link| Grant { certificate, token: link.direct_token }).ok_or_else(|| "not a member".to_owned())
    });
    let config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(vec![certificate], key))
        .map_err(|error| broken(&error))?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Serves direct connections until the mesh stops.
pub(super) async fn accept(core: Arc<Core>, acceptor: TlsAcceptor, mut diverted: mpsc::Receiver<TcpStream>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Some(Some(socket)) = core.stop.run_until_cancelled(diverted.recv()).await {
        let Ok(handshake) = Arc::clone(&handshakes).try_acquire_owned() else { continue };
        let (server, acceptor) = (Arc::clone(&core), acceptor.clone());
        core.tasks.spawn(core.stop.clone().run_until_cancelled_owned(async move {
            let greeted = tokio::time::timeout(HANDSHAKE_TIMEOUT, greet(&server, acceptor, socket)).await;
            drop(handshake);
            match greeted {
                Ok(Ok((link, header, stream))) if header[..] == *TUNNEL_HEADER => {
                    let Some(serve) = server.tunnels.get().and_then(std::sync::Weak::upgrade) else { return };
                    link.cancel.run_until_cancelled(serve(link.member, Box::new(stream))).await;
                }
                Ok(Ok((link, header, stream))) => {
                    let Some(handler) = server.handlers.bulk.clone() else { return };
                    link.cancel.run_until_cancelled(handler.on_bulk(link.member, header, stream)).await;
                }
                Ok(Err(error)) => tracing::debug!(%error, "refused a direct connection"),
                Err(_) => {}
            }
        }));
    }
}

async fn greet(core: &Core, acceptor: TlsAcceptor, socket: TcpStream) -> io::Result<(Arc<Link>, Bytes, BulkStream)> {
    if let Some(name) = core.congestion_control.get() {
        // The kernel may lack it or reserve it for root; its default then applies.
        let _ = nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::TcpCongestion, name);
    }
    tune(&socket)?;
    let mut stream: Connection = acceptor.accept(BufReader::new(socket)).await?.into();
    let (member, mut token) = (MemberId(stream.read_u64().await?), [0_u8; 32]);
    stream.read_exact(&mut token).await?;
    let link = core.link(member).ok().filter(|link| bool::from(link.direct_token[..].ct_eq(&token[..])));
    let Some(link) = link else {
        add(&core.stats.refused, 1);
        return Err(io::ErrorKind::PermissionDenied.into());
    };
    let length = stream.read_u32().await? as usize;
    if length > StreamClass::Bulk.limits().frame_bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut header = vec![0; length];
    stream.read_exact(&mut header).await?;
    let permit = Arc::clone(&link.direct_permits).try_acquire_owned().map_err(io::Error::other)?;
    add(&core.stats.class(StreamClass::Bulk).frames_in, 1);
    stream.write_u8(Welcome::Yes as u8).await?;
    stream.flush().await?;
    Ok((link, header.into(), BulkStream::direct(stream, Some(permit))))
}

/// Opens a direct connection, or returns `None` if the member takes none from here.
pub(super) async fn open(mesh: &MeshHandle, link: &Link, header: &[u8]) -> Option<BulkStream> {
    let (core, member) = (&mesh.core, link.member);
    // The first credentials may be those of the member's previous process.
    for is_last in [false, true] {
        let credentials = credentials(mesh, link).await?;
        let error = match tokio::time::timeout(HANDSHAKE_TIMEOUT, connect(core, member, &credentials, header)).await {
            Ok(Ok(stream)) => {
                add(&core.stats.class(StreamClass::Bulk).frames_out, 1);
                return Some(BulkStream::direct(stream, None));
            }
            Ok(Err(error)) => error,
            Err(_) => io::ErrorKind::TimedOut.into(),
        };
        let mut access = link.direct.lock().await;
        if matches!(&*access, Access::Granted(current) if Arc::ptr_eq(current, &credentials)) {
            *access = if is_last || error.kind() == io::ErrorKind::TimedOut {
                tracing::info!(%member, %error, "no direct TCP connection; transfers use the mesh's connection");
                Access::PausedUntil(Instant::now() + PAUSE)
            } else {
                Access::Unknown
            };
        }
    }
    None
}

async fn credentials(mesh: &MeshHandle, link: &Link) -> Option<Arc<Credentials>> {
    let mut access = link.direct.lock().await;
    match &*access {
        Access::Granted(credentials) => return Some(Arc::clone(credentials)),
        Access::PausedUntil(until) if Instant::now() < *until => return None,
        Access::PausedUntil(_) | Access::Unknown => {}
    }
    let grant = match mesh.call(GRANT, link.member, &()).await {
        Ok(grant) => grant,
        Err(CallError::Unsupported { .. }) => {
            *access = Access::PausedUntil(Instant::now() + PAUSE);
            return None;
        }
        Err(_) => return None,
    };
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from(grant.certificate)).ok()?;
    let builder = rustls::ClientConfig::builder_with_provider(provider());
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13]).ok()?;
    let connector = TlsConnector::from(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()));
    let credentials = Arc::new(Credentials { connector, token: grant.token });
    *access = Access::Granted(Arc::clone(&credentials));
    Some(credentials)
}

async fn connect(core: &Core, member: MemberId, credentials: &Credentials, header: &[u8]) -> io::Result<Connection> {
    let mut attempts = Vec::new();
    for address in socket_addresses(core, member).await {
        attempts.push(Box::pin(handshake(address, credentials.connector.clone())));
    }
    if attempts.is_empty() {
        return Err(io::Error::other("it announces no TCP address"));
    }
    let (mut stream, _) = futures::future::select_ok(attempts).await?;
    let (me, length) = (core.me.0.to_be_bytes(), (header.len() as u32).to_be_bytes());
    let opening = [me.as_slice(), credentials.token.as_slice(), length.as_slice(), header].concat();
    stream.write_all(&opening).await?;
    stream.flush().await?;
    match Welcome::from_byte(stream.read_u8().await?) {
        Some(Welcome::Yes) => Ok(stream),
        _ => Err(io::ErrorKind::ConnectionRefused.into()),
    }
}

async fn handshake(address: SocketAddr, connector: TlsConnector) -> io::Result<Connection> {
    let socket = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    tune(&socket)?;
    let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
    Ok(connector.connect(name, BufReader::with_capacity(READ_BYTES, socket)).await?.into())
}

/// A tunnel may be idle for days. Probes keep it in a NAT's table, and end it 20 s after its peer has vanished.
fn tune(socket: &TcpStream) -> io::Result<()> {
    use nix::sys::socket::{setsockopt, sockopt};
    setsockopt(socket, sockopt::KeepAlive, &true)?;
    setsockopt(socket, sockopt::TcpKeepIdle, &5)?;
    setsockopt(socket, sockopt::TcpKeepInterval, &3)?;
    setsockopt(socket, sockopt::TcpKeepCount, &5)?;
    socket.set_nodelay(true)
}

/// The member's TCP addresses. An entry of `dial_map` for QUIC stands for the same TCP port.
async fn socket_addresses(core: &Core, member: MemberId) -> Vec<SocketAddr> {
    let is_tcp = |address: &Multiaddr| address.iter().any(|part| matches!(part, Protocol::Tcp(_)));
    let entry = core.roster.load().members.get(&member).cloned();
    let known: Vec<Multiaddr> = match entry {
        Some(entry) => match core.dial_map.get(&entry.region) {
            Some(address) => vec![address.clone()],
            None => addresses::parse_known(&entry.addresses).into_iter().filter(is_tcp).collect(),
        },
        None => Vec::new(),
    };
    addresses::resolve(known).await.iter().filter_map(socket_address).collect()
}

fn socket_address(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    match (parts.next()?, parts.next()?) {
        (Protocol::Ip4(ip), Protocol::Tcp(port) | Protocol::Udp(port)) => Some((ip, port).into()),
        (Protocol::Ip6(ip), Protocol::Tcp(port) | Protocol::Udp(port)) => Some((ip, port).into()),
        _ => None,
    }
}
