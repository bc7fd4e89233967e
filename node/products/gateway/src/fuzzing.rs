//! The readers of requests and responses, without the network, for the fuzz targets.

use crate::connection::Connection;
use crate::engine_api::Kind;
use crate::meter::Meter;
use crate::request::ModelRequest;
use adapter_contract::attach::RunStream;
use bytes::Bytes;
use http::{Method, Response};
use std::future::poll_fn;

/// The model that a request names, and its body for a replica that knows that model as `model`.
pub fn rewrite(body: &[u8], model: &str) -> Result<(String, Bytes), String> {
    let request = ModelRequest::parse(Kind::Chat, body).map_err(|rejection| rejection.message)?;
    let rewritten = request.rewrite(Bytes::copy_from_slice(body), model);
    Ok((request.model.unwrap_or_default(), rewritten))
}

/// Like [`rewrite`], for a multipart form. `None` if the form is refused, or names no model.
pub fn rewrite_form(content_type: &str, body: &[u8], model: &str) -> Option<(String, Bytes)> {
    let request = ModelRequest::parse_form(content_type, body).ok()?;
    let named = request.model.clone()?;
    Some((named, request.rewrite(Bytes::copy_from_slice(body), model)))
}

/// Reads one response to its end, and returns it with the rest of the stream.
pub async fn read_response(stream: RunStream) -> Result<(Response<Vec<u8>>, RunStream), String> {
    let mut connection = Connection::new(stream);
    let mut response = connection.response(&Method::POST).await?.map(|()| Vec::<u8>::new());
    while !connection.is_ended() {
        let piece = poll_fn(|context| connection.poll_data(context)).await?;
        response.body_mut().extend_from_slice(&piece);
    }
    Ok((response, connection.upgrade()))
}

/// Meters a body in pieces. Returns what the client gets, and the tokens of the prompt and the completion.
pub fn meter(body: &[u8], piece_bytes: usize, is_events: bool, hides_usage: bool) -> (Vec<u8>, [u64; 2]) {
    let (mut meter, mut passed) = (Meter::default(), Vec::new());
    (meter.is_events, meter.hides_usage) = (is_events, hides_usage);
    for piece in body.chunks(piece_bytes) {
        passed.extend_from_slice(&meter.pass(Bytes::copy_from_slice(piece)));
    }
    passed.extend_from_slice(&meter.take_rest());
    let tokens = meter.tokens(0);
    (passed, [tokens.prompt, tokens.completion])
}
