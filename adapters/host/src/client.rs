//! The gRPC client for a plugin, and classification of its errors.

use adapter_contract::chunks::STORE_MESSAGE_BYTES_MAX;
use adapter_protocol::wire::MESSAGE_BYTES_MAX;
use adapter_protocol::wire::proto::adapter_client::AdapterClient;
use adapter_protocol::wire::proto::checks_client::ChecksClient;
use adapter_protocol::wire::proto::chunks_client::ChunksClient;
use adapter_protocol::wire::proto::dictionaries_client::DictionariesClient;
use adapter_protocol::wire::proto::exports_client::ExportsClient;
use adapter_protocol::wire::proto::failover_client::FailoverClient;
use adapter_protocol::wire::proto::fills_client::FillsClient;
use adapter_protocol::wire::proto::folders_client::FoldersClient;
use adapter_protocol::wire::proto::host_client::HostClient;
use adapter_protocol::wire::proto::images_client::ImagesClient;
use adapter_protocol::wire::proto::jobs_client::JobsClient;
use adapter_protocol::wire::proto::lineages_client::LineagesClient;
use adapter_protocol::wire::proto::live_usage_client::LiveUsageClient;
use adapter_protocol::wire::proto::outages_client::OutagesClient;
use adapter_protocol::wire::proto::purges_client::PurgesClient;
use adapter_protocol::wire::proto::tunnel_client::TunnelClient;
use adapter_protocol::wire::proto::volumes_client::VolumesClient;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// The clients of a plugin's services.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) adapter: AdapterClient<Channel>,
    pub(super) tunnel: TunnelClient<Channel>,
    pub(super) failover: FailoverClient<Channel>,
    pub(super) lineages: LineagesClient<Channel>,
    pub(super) folders: FoldersClient<Channel>,
    pub(super) fills: FillsClient<Channel>,
    pub(super) purges: PurgesClient<Channel>,
    pub(super) usage: LiveUsageClient<Channel>,
    pub(super) host: HostClient<Channel>,
    pub(super) checks: ChecksClient<Channel>,
    pub(super) dictionaries: DictionariesClient<Channel>,
    pub(super) exports: ExportsClient<Channel>,
    pub(super) chunks: ChunksClient<Channel>,
    pub(super) images: ImagesClient<Channel>,
    pub(super) outages: OutagesClient<Channel>,
    pub(super) jobs: JobsClient<Channel>,
    pub(super) volumes: VolumesClient<Channel>,
}

/// The plugin's client on a channel.
pub(super) fn client_of(channel: Channel) -> Client {
    Client {
        tunnel: TunnelClient::new(channel.clone()),
        adapter: AdapterClient::new(channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX),
        failover: FailoverClient::new(channel.clone()),
        lineages: LineagesClient::new(channel.clone()),
        folders: FoldersClient::new(channel.clone()),
        fills: FillsClient::new(channel.clone()),
        purges: PurgesClient::new(channel.clone()),
        usage: LiveUsageClient::new(channel.clone()),
        host: HostClient::new(channel.clone()),
        checks: ChecksClient::new(channel.clone()),
        dictionaries: DictionariesClient::new(channel.clone()),
        exports: ExportsClient::new(channel.clone()),
        chunks: ChunksClient::new(channel.clone()).max_decoding_message_size(STORE_MESSAGE_BYTES_MAX),
        images: ImagesClient::new(channel.clone()),
        outages: OutagesClient::new(channel.clone()),
        volumes: VolumesClient::new(channel.clone()),
        jobs: JobsClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX),
    }
}

/// Whether the plugin sent an invalid response, as opposed to none.
pub(super) fn breaks_protocol(status: &Status) -> bool {
    !matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::DataLoss)
        && !is_lost(status)
}

/// Whether the connection was lost during the call.
pub(super) fn is_lost(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::transport::Error>() || error.is::<std::io::Error>() {
            return true;
        }
        source = error.source();
    }
    status.code() == Code::Unavailable
}

/// Unwraps the response to an optional call. A plugin that lacks the call gives the empty response.
pub(super) fn or_default<T: Default>(response: Result<Response<T>, Status>) -> Result<T, Status> {
    match response {
        Err(status) if status.code() == Code::Unimplemented => Ok(T::default()),
        response => response.map(Response::into_inner),
    }
}

/// Formats a status for display, truncated and without control characters.
pub(super) fn status_text(status: &Status) -> String {
    let message: String = status.message().chars().map(|c| if c.is_control() { ' ' } else { c }).take(200).collect();
    format!("{:?}: {message}", status.code())
}

/// Builds a closure that calls one client method and unwraps the response.
macro_rules! send {
    ($verb:ident) => {
        |mut client: $crate::client::Client, request| async move { Ok(client.adapter.$verb(request).await?.into_inner()) }
    };
}
pub(super) use send;

/// Like [`send`], for the `Jobs` service.
macro_rules! send_job {
    ($verb:ident) => {
        |mut client: $crate::client::Client, request| async move { Ok(client.jobs.$verb(request).await?.into_inner()) }
    };
}
pub(super) use send_job;
