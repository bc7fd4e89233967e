//! The gRPC service `Dictionaries`, which makes the federation's release the dictionary of the plugin's process.

use super::service::{Answer, Service};
use crate::wire::proto;
use crate::wire::proto::dictionaries_server::{Dictionaries, DictionariesServer};
use cpi::dictionary::Dictionary;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The largest release, and room for the message's own fields.
const REQUEST_BYTES_MAX: usize = Dictionary::BYTES_MAX + 1024;

pub(super) fn server(service: Arc<Service>) -> DictionariesServer<Service> {
    DictionariesServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)
}

#[tonic::async_trait]
impl Dictionaries for Service {
    async fn set_dictionary(&self, request: Request<proto::DictionaryRelease>) -> Answer<proto::DictionaryReply> {
        let release = Dictionary::load(&request.into_inner().document_json)
            .map_err(|error| Status::invalid_argument(format!("document_json: {error}")))?;

        adapter_contract::dictionary::activate(Arc::new(release));
        Ok(Response::new(proto::DictionaryReply {}))
    }
}
