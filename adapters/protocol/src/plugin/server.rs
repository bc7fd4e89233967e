//! The gRPC server shared by local and remote plugins, and its errors.

use super::Backend;
use super::service::Service;
use crate::wire::MESSAGE_BYTES_MAX;
use crate::wire::proto::adapter_server;
use crate::wire::proto::adapter_server::AdapterServer;
use crate::wire::proto::folders_server::FoldersServer;
use crate::wire::proto::host_server::HostServer;
use crate::wire::proto::jobs_server::JobsServer;
use crate::wire::proto::tunnel_server::TunnelServer;
use crate::wire::proto::volumes_server::VolumesServer;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::transport::server::Router;

/// Grace period for in-flight calls at shutdown.
pub(super) const STOP_WITHIN: Duration = Duration::from_secs(2);

/// Large enough for the credentials header.
const HEADERS_BYTES_MAX: u32 = 64 << 10;
/// The same HTTP/2 windows as towards the node. The default of 1 MiB for both holds less than one chunk of a restore.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 5 << 20;

/// Why a plugin cannot serve.
#[derive(Debug, thiserror::Error)]
pub enum ServePluginError {
    /// The plugin was not started by a node.
    #[error("CAUSEWAY_PLUGIN_SOCKET is not set: this program is started by a Causeway node, or with --dial HOST:PORT")]
    NoSocket,
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// The CA, client certificate or key file is unusable.
    #[error("{path}: {why}")]
    Pass {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// Binding the socket failed.
    #[error("failed to bind socket {path}")]
    Listen {
        /// The socket's path.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The gRPC server failed.
    #[error("the gRPC server failed")]
    Serve(#[from] tonic::transport::Error),
    /// Setting up the runtime, signal handlers or core dump limit failed.
    #[error("the plugin cannot be set up")]
    Setup(#[source] std::io::Error),
}

/// Builds the gRPC server for a backend, independent of the transport.
pub(super) fn server(mut builder: Server, backend: Arc<dyn Backend>, stop: CancellationToken) -> Router {
    let service = Arc::new(Service::new(backend, stop));
    let usage = crate::wire::proto::live_usage_server::LiveUsageServer::from_arc(Arc::clone(&service));
    let jobs = JobsServer::from_arc(Arc::clone(&service))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let chunks = crate::wire::proto::chunks_server::ChunksServer::from_arc(Arc::clone(&service))
        .max_decoding_message_size(adapter_contract::chunks::STORE_MESSAGE_BYTES_MAX);
    let folders = FoldersServer::from_arc(Arc::clone(&service));
    let fills = crate::wire::proto::fills_server::FillsServer::from_arc(Arc::clone(&service));
    let purges = crate::wire::proto::purges_server::PurgesServer::from_arc(Arc::clone(&service));
    let host = HostServer::from_arc(Arc::clone(&service));
    let checks = crate::wire::proto::checks_server::ChecksServer::from_arc(Arc::clone(&service));
    let exports = crate::wire::proto::exports_server::ExportsServer::from_arc(Arc::clone(&service));
    let images = crate::wire::proto::images_server::ImagesServer::from_arc(Arc::clone(&service));
    let outages = crate::wire::proto::outages_server::OutagesServer::from_arc(Arc::clone(&service));
    let volumes = VolumesServer::from_arc(Arc::clone(&service));
    let tunnel = TunnelServer::from_arc(Arc::clone(&service));
    let dictionaries = super::dictionary::server(Arc::clone(&service));
    builder
        .add_service(bounded(service))
        .add_service(folders)
        .add_service(fills)
        .add_service(purges)
        .add_service(chunks)
        .add_service(usage)
        .add_service(jobs)
        .add_service(volumes)
        .add_service(tunnel)
        .add_service(host)
        .add_service(checks)
        .add_service(images)
        .add_service(exports)
        .add_service(dictionaries)
        .add_service(outages)
}

pub(super) fn builder() -> Server {
    Server::builder()
        .http2_max_header_list_size(HEADERS_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(adapter_files::delivery::FRAME_BYTES_MAX)
}

/// Wraps `backend` as a gRPC service, for plugins with their own server. It offers no job features.
pub fn service(backend: impl Backend, stop: CancellationToken) -> AdapterServer<impl adapter_server::Adapter> {
    bounded(Arc::new(Service::new(Arc::new(backend), stop)))
}

fn bounded(service: Arc<Service>) -> AdapterServer<Service> {
    AdapterServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
