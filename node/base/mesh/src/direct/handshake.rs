//! Authenticates both ends of a direct connection.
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
use crate::{Endpoint, MeshHandle, StartMeshError, StreamClass};
use bytes::Bytes;
use cpi::ids::MemberId;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use subtle::ConstantTimeEq as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

const NAME: &str = "bulk.causeway.invalid";

const GRANT: Endpoint<(), Grant> = Endpoint::new("mesh.grant");

#[derive(Serialize, Deserialize)]
struct Grant {
    certificate: Vec<u8>,
    token: [u8; 32],
}

/// What a member has granted on its current control connection.
#[derive(Default)]
pub(crate) enum Access {
    #[default]
    Unknown,
    Granted(Arc<Credentials>),
}

pub(crate) struct Credentials {
    connector: TlsConnector,
    token: [u8; 32],
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(adapter_dial::tls::provider())
}

/// Creates this node's certificate, and grants direct connections to members.
pub(super) fn serve_grants(mesh: &MeshHandle) -> Result<(), StartMeshError> {
    let broken = |error: &dyn std::fmt::Display| StartMeshError::Transport(error.to_string());
    let made = rcgen::generate_simple_self_signed(vec![NAME.to_owned()]).map_err(|error| broken(&error))?;
    let certificate = made.cert.der().clone();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());

    let config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(vec![certificate.clone()], key))
        .map_err(|error| broken(&error))?;
    let _ = mesh.core.acceptor.set(TlsAcceptor::from(Arc::new(config)));

    let state = (Arc::downgrade(&mesh.core), certificate.to_vec());
    mesh.serve(GRANT, state, |(core, certificate), from, ()| async move {
        let (_, link) = Core::caller(&core, from)?;
        Ok(Grant { certificate, token: link.direct_token })
    });
    Ok(())
}

/// Completes the handshake as the TLS server. Returns the caller's link, its header and the stream.
pub(super) async fn greet(core: &Core, socket: BulkStream) -> io::Result<(Arc<Link>, Bytes, BulkStream)> {
    let acceptor = core.acceptor.get().ok_or(io::ErrorKind::NotConnected)?;
    let mut stream = BulkStream::encrypted(acceptor.accept(socket).await?.into());

    let member = MemberId(stream.read_u64().await?);
    let mut token = [0_u8; 32];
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
    Ok((link, header.into(), stream.holding(Some(permit))))
}

/// The member's grant. It is requested once for each control connection, since the member may have restarted.
pub(crate) async fn credentials(core: &Arc<Core>, link: &Link) -> Option<Arc<Credentials>> {
    let access = link.access();
    let mut access = access.lock().await;
    if let Access::Granted(credentials) = &*access {
        return Some(Arc::clone(credentials));
    }

    let grant = MeshHandle::of(core).call(GRANT, link.member, &()).await.ok()?;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from(grant.certificate)).ok()?;
    let builder = rustls::ClientConfig::builder_with_provider(provider());
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13]).ok()?;
    let connector = TlsConnector::from(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()));

    let credentials = Arc::new(Credentials { connector, token: grant.token });
    *access = Access::Granted(Arc::clone(&credentials));
    Some(credentials)
}

/// Drops credentials that the member has refused, unless they have been replaced already.
pub(super) async fn forget(link: &Link, refused: &Arc<Credentials>) {
    let access = link.access();
    let mut access = access.lock().await;
    if matches!(&*access, Access::Granted(current) if Arc::ptr_eq(current, refused)) {
        *access = Access::Unknown;
    }
}

impl Credentials {
    /// Completes the handshake as the TLS client.
    pub(super) async fn connect(&self, socket: BulkStream) -> io::Result<BulkStream> {
        let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
        let connected = self.connector.connect(name, socket).await.map_err(|error| {
            io::Error::new(error.kind(), format!("the port is open, but the handshake failed ({error})"))
        })?;
        Ok(BulkStream::encrypted(connected.into()))
    }

    /// Sends the token and `header`, and waits for the welcome.
    pub(super) async fn introduce(&self, me: MemberId, stream: &mut BulkStream, header: &[u8]) -> io::Result<()> {
        let length = (header.len() as u32).to_be_bytes();
        let opening = [me.0.to_be_bytes().as_slice(), self.token.as_slice(), length.as_slice(), header].concat();
        stream.write_all(&opening).await?;
        stream.flush().await?;

        match Welcome::from_byte(stream.read_u8().await?) {
            Some(Welcome::Yes) => Ok(()),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }
}

#[cfg(test)]
golden::calls!(GRANT);
