//! Registers endpoints, and dispatches each inbound request to its endpoint or to its class's handler.

use super::{Endpoint, NOT_STARTED, SERVED, STARTING, UNSUPPORTED};
use crate::class::Channel;
use crate::core::Core;
use crate::{MeshHandle, StreamClass};
use bytes::Bytes;
use cpi::ids::MemberId;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::Ordering;

type Handler = Box<dyn Fn(MemberId, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

pub(crate) struct Registration {
    name: &'static str,
    class: Option<StreamClass>,
    handler: Handler,
}

impl<Q, R> Endpoint<Q, R> {
    /// Decodes a request, passes it to `handler`, and encodes the response.
    pub async fn handle<F>(self, frame: Bytes, handler: impl FnOnce(Q) -> F) -> Result<Bytes, String>
    where
        F: Future<Output = Result<R, String>>,
    {
        let name = self.name;
        let request = self.request.decode(&frame).map_err(|error| format!("invalid {name} request: {error}"))?;
        let response = self.response.encode(&handler(request).await?);
        response.map(Bytes::from).map_err(|error| format!("invalid {name} response: {error}"))
    }
}

impl MeshHandle {
    /// Serves `endpoint` until the mesh stops. `handler` gets a clone of `state`, the authenticated caller and the
    /// request. Its error reaches the caller as [`crate::CallError::Refused`].
    ///
    /// # Panics
    /// If the name is registered already.
    pub fn serve<Q, R, S, H, F>(&self, endpoint: Endpoint<Q, R>, state: S, handler: H)
    where
        Q: Send + 'static,
        R: Send + 'static,
        S: Clone + Send + Sync + 'static,
        H: Fn(S, MemberId, Q) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<R, String>> + Send + 'static,
    {
        let handler: Handler = Box::new(move |from, frame| {
            let (state, handler) = (state.clone(), handler.clone());
            Box::pin(endpoint.handle(frame, move |request| handler(state, from, request)))
        });
        self.core.register(&Arc::new(Registration { name: endpoint.name, class: endpoint.class, handler }));
    }

    /// Declares that the node has registered its endpoints. Until then, a call to an unknown one is refused with the reason
    /// that the node is starting.
    pub fn finish_start(&self) {
        self.core.is_started.store(true, Ordering::Release);
    }
}

impl Core {
    fn register(&self, new: &Arc<Registration>) {
        self.endpoints.rcu(|known| {
            assert!(known.iter().all(|it| it.name != new.name), "the endpoint {} is registered twice", new.name);
            known.iter().chain([new]).cloned().collect::<Vec<_>>()
        });
    }

    /// Whether `channel` has a handler, or may get an endpoint.
    pub fn serves(&self, channel: Channel) -> bool {
        use StreamClass::{Billing, Logs, Registry};
        matches!(channel.class(), Registry | Logs | Billing) || self.handlers.frames.contains_key(&channel.class())
    }

    fn endpoint(&self, matches: impl Fn(&Registration) -> bool) -> Option<Arc<Registration>> {
        self.endpoints.load().iter().find(|it| matches(it)).cloned()
    }

    pub async fn dispatch(&self, from: MemberId, channel: Channel, frame: Bytes) -> Result<Bytes, String> {
        let Channel::Class(class) = channel else { return self.dispatch_by_name(from, frame).await };
        match self.endpoint(|it| it.class == Some(class)) {
            Some(endpoint) => (endpoint.handler)(from, frame).await,
            None => self.handlers.frames.get(&class).ok_or(STARTING)?.on_request(from, class, frame).await,
        }
    }

    async fn dispatch_by_name(&self, from: MemberId, frame: Bytes) -> Result<Bytes, String> {
        let name = frame.split_first().and_then(|(length, rest)| rest.get(..usize::from(*length)));
        let name = name.ok_or("the call names no endpoint")?;
        let is_started = self.is_started.load(Ordering::Acquire);
        let Some(endpoint) = self.endpoint(|it| it.name.as_bytes() == name) else {
            return Ok(Bytes::from_static(if is_started { &[UNSUPPORTED] } else { &[NOT_STARTED] }));
        };
        let response = (endpoint.handler)(from, frame.slice(1 + name.len()..)).await?;
        Ok([&[SERVED], &response[..]].concat().into())
    }
}
