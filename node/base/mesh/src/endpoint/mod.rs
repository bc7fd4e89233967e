//! Typed calls between members: an [`Endpoint`] names a request type, a response type, their size limits and a timeout.
//!
//! ```text
//! request:  name length u8 | name | message        response:  status u8 | message
//! ```
//!
//! Calls have their own stream and queue, except those of an endpoint that is declared [on a class](Endpoint::on_class).

mod client;
mod codec;
pub(crate) mod server;

pub use client::CallError;
pub use codec::{Codec, MessageError, base64};

use crate::StreamClass;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

pub(crate) const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// The first byte of a response.
const UNSUPPORTED: u8 = 0;
const SERVED: u8 = 1;
const NOT_STARTED: u8 = 2;
const STARTING: &str = "the node is starting";

/// A call with request `Q` and response `R`. Declare it as a constant, and pass it to [`crate::MeshHandle::serve`] and
/// [`crate::MeshHandle::call`].
pub struct Endpoint<Q, R> {
    name: &'static str,
    class: Option<StreamClass>,
    timeout: Duration,
    request: Codec<Q>,
    response: Codec<R>,
}

impl<Q, R> Clone for Endpoint<Q, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q, R> Copy for Endpoint<Q, R> {}

impl<Q: Serialize + DeserializeOwned, R: Serialize + DeserializeOwned> Endpoint<Q, R> {
    /// An endpoint whose messages are a version byte and JSON. Readers skip unknown fields, so a message grows by fields
    /// with `#[serde(default)]`. Any other change needs a new name.
    pub const fn new(name: &'static str) -> Self {
        Self::with(name, None, Codec::named(), Codec::named())
    }
}

impl<Q, R> Endpoint<Q, R> {
    /// An endpoint with codecs of its own.
    pub const fn binary(name: &'static str, request: Codec<Q>, response: Codec<R>) -> Self {
        Self::with(name, None, request, response)
    }

    /// An endpoint whose calls are the only requests of `class`, and use its stream and queue.
    pub const fn on_class(name: &'static str, class: StreamClass, request: Codec<Q>, response: Codec<R>) -> Self {
        Self::with(name, Some(class), request, response)
    }

    const fn with(name: &'static str, class: Option<StreamClass>, request: Codec<Q>, response: Codec<R>) -> Self {
        assert!(name.len() <= u8::MAX as usize, "an endpoint's name has at most 255 bytes");
        Self { name, class, timeout: Duration::from_secs(5), request, response }
    }

    /// The name on the wire, under which the tests record the messages.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Sets how long a caller waits, after which the handler's future is dropped. The default is 5 s.
    #[must_use]
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the limits of the encoded messages, which both sides enforce: 64 KiB by default, and at most 2 MiB.
    #[must_use]
    pub const fn bytes_max(mut self, request: usize, response: usize) -> Self {
        assert!(request <= MESSAGE_BYTES_MAX && response <= MESSAGE_BYTES_MAX, "a message has at most 2 MiB");
        self.request.bytes_max = request;
        self.response.bytes_max = response;
        self
    }

    /// The caller's side of an endpoint whose response type depends on the request.
    pub const fn returning<T>(self, mut response: Codec<T>) -> Endpoint<Q, T> {
        response.bytes_max = self.response.bytes_max;
        Endpoint { name: self.name, class: self.class, timeout: self.timeout, request: self.request, response }
    }
}
