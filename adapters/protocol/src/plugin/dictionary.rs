//! The gRPC service `Dictionaries`, which makes the federation's release the dictionary of the plugin's process.

use super::service::{Answer, Service};
use crate::wire::proto;
use crate::wire::proto::dictionaries_server::{Dictionaries, DictionariesServer};
use adapter_contract::sync::lock;
use cpi::dictionary::Dictionary;
use std::sync::{Arc, Mutex};
use tonic::{Request, Response, Status};

/// The largest release, and room for the message's own fields.
const REQUEST_BYTES_MAX: usize = Dictionary::BYTES_MAX + 1024;

/// The latest document with its release. The node sends it again at each connection, and parsing it is slow.
static LOADED: Mutex<Option<(Vec<u8>, Arc<Dictionary>)>> = Mutex::new(None);

fn load(document_json: Vec<u8>) -> Result<Arc<Dictionary>, String> {
    let mut loaded = lock(&LOADED);
    if let Some((_, release)) = loaded.as_ref().filter(|(known, _)| *known == document_json) {
        return Ok(Arc::clone(release));
    }

    let release = Arc::new(Dictionary::load(&document_json).map_err(|error| error.to_string())?);
    *loaded = Some((document_json, Arc::clone(&release)));
    Ok(release)
}

pub(super) fn server(service: Arc<Service>) -> DictionariesServer<Service> {
    DictionariesServer::from_arc(service).max_decoding_message_size(REQUEST_BYTES_MAX)
}

#[tonic::async_trait]
impl Dictionaries for Service {
    async fn set_dictionary(&self, request: Request<proto::DictionaryRelease>) -> Answer<proto::DictionaryReply> {
        let release = load(request.into_inner().document_json)
            .map_err(|error| Status::invalid_argument(format!("document_json: {error}")))?;

        adapter_contract::dictionary::activate(release);
        Ok(Response::new(proto::DictionaryReply {}))
    }
}
