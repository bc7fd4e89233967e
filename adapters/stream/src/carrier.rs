//! Many streams over one connection, each with its own flow control. The multiplexing is that of HTTP/2.

use crate::channel::{Channel, Receive};
use crate::handshake;
use crate::pipelined::pipelined;
use adapter_contract::attach::{AttachError, RunStream};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The most that a stream transfers per round trip, and that a slow reader leaves in memory. OpenSSH has the same.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The same for all streams of a carrier together.
const CARRIER_WINDOW_BYTES: u32 = 256 << 20;
const FRAME_BYTES_MAX: u32 = 64 << 10;
const SEND_BUFFER_BYTES: usize = 128 << 10;
/// Further streams of a carrier wait.
const STREAMS_MAX: u32 = 4096;
/// The carriers of one [`Carriers`].
const CARRIERS_MAX: usize = 4;

/// The side of a connection that opens streams. It closes once its clones and streams have been dropped.
#[derive(Clone)]
pub struct Carrier {
    requests: h2::client::SendRequest<Bytes>,
    closed: CancellationToken,
    load: Arc<()>,
}

impl Carrier {
    /// Starts on a connection whose other side calls [`serve`].
    pub async fn start(connection: RunStream) -> io::Result<Self> {
        let mut builder = h2::client::Builder::new();
        builder
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CARRIER_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .max_local_error_reset_streams(None)
            .enable_push(false);
        let (requests, driver) = builder.handshake::<RunStream, Bytes>(connection).await.map_err(io::Error::other)?;
        let closed = CancellationToken::new();
        let guard = closed.clone().drop_guard();
        tokio::spawn(async move {
            let _ = driver.await;
            drop(guard);
        });
        Ok(Self { requests, closed, load: Arc::default() })
    }

    /// Whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Opens a stream, in one round trip.
    pub async fn open<Q: Serialize + Sync>(&self, request: &Q) -> Result<RunStream, AttachError> {
        let request = Bytes::from(handshake::encode(request)?);
        let opening = async { handshake::read_response(self.send_request(request).await?).await };
        tokio::time::timeout(handshake::TIMEOUT, opening).await.map_err(|_| handshake::timed_out())?
    }

    async fn send_request(&self, request: Bytes) -> Result<RunStream, AttachError> {
        let head = http::Request::post("http://run/").body(()).map_err(io::Error::other)?;
        let mut requests = self.requests.clone().ready().await.map_err(io::Error::other)?;
        let (response, mut send) = requests.send_request(head, false).map_err(io::Error::other)?;
        send.send_data(request, false).map_err(io::Error::other)?;
        Ok(Box::new(Channel::new(send, Receive::Awaited(response), Arc::clone(&self.load))))
    }
}

/// A few carriers to one place. A new stream takes the least used, so that a terminal does not queue behind a copy.
#[derive(Default)]
pub struct Carriers(tokio::sync::Mutex<Vec<Carrier>>);

impl Carriers {
    /// Opens a stream. Awaits `dial` only if another connection is needed.
    pub async fn open<Q: Serialize + Sync>(
        &self,
        request: &Q,
        dial: impl Future<Output = Result<RunStream, AttachError>>,
    ) -> Result<RunStream, AttachError> {
        let choosing = tokio::time::timeout(handshake::TIMEOUT, self.choose(dial));
        let carrier = choosing.await.map_err(|_| handshake::timed_out())??;
        carrier.open(request).await
    }

    /// Like [`Self::open`], but does not wait for the other side. A refusal is the error of the first read.
    pub async fn open_at_once<Q: Serialize + Sync>(
        &self,
        request: &Q,
        dial: impl Future<Output = Result<RunStream, AttachError>>,
    ) -> Result<RunStream, AttachError> {
        let request = Bytes::from(handshake::encode(request)?);
        let choosing = tokio::time::timeout(handshake::TIMEOUT, self.choose(dial));
        let carrier = choosing.await.map_err(|_| handshake::timed_out())??;
        carrier.send_request(request).await.map(pipelined)
    }

    async fn choose(&self, dial: impl Future<Output = Result<RunStream, AttachError>>) -> Result<Carrier, AttachError> {
        let mut all = self.0.lock().await;
        all.retain(|carrier| !carrier.is_closed());
        let least = all.iter().map(|carrier| Arc::strong_count(&carrier.load)).zip(0_usize..).min();
        if let Some((load, index)) = least
            && (load == 1 || all.len() >= CARRIERS_MAX)
        {
            return Ok(all[index].clone());
        }
        let carrier = Carrier::start(dial.await?).await?;
        all.push(carrier.clone());
        Ok(carrier)
    }
}

/// Serves the streams of a [`Carrier`] until the connection ends: each is connected to the one that `open` returns for
/// its request. Dropping the future ends them all.
pub fn serve<Q, H, F>(connection: RunStream, open: H) -> BoxFuture<'static, ()>
where
    Q: DeserializeOwned + Send + 'static,
    H: Fn(Q) -> F + Clone + Send + 'static,
    F: Future<Output = Result<RunStream, AttachError>> + Send + 'static,
{
    accept(connection, Box::new(move |stream: RunStream| handshake::relay::<Q, F>(stream, open.clone()).boxed()))
        .boxed()
}

async fn accept(connection: RunStream, relay: Box<dyn Fn(RunStream) -> BoxFuture<'static, ()> + Send>) {
    let mut builder = h2::server::Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CARRIER_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_local_error_reset_streams(None);
    let Ok(mut server) = builder.handshake::<RunStream, Bytes>(connection).await else { return };
    let mut streams = JoinSet::new();
    while let Some(Ok((request, mut respond))) = server.accept().await {
        while streams.try_join_next().is_some() {}
        let Ok(send) = respond.send_response(http::Response::new(()), false) else { continue };
        let channel = Channel::new(send, Receive::Open(request.into_body()), Arc::default());
        let reset = channel.reset();
        let relayed = relay(Box::new(channel));
        streams.spawn(async move {
            tokio::select! {
                biased;
                () = relayed => {}
                () = reset => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::attach::Refusal;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
    use tokio::sync::mpsc;

    /// A carrier whose accepted streams arrive in the receiver. The request `false` is refused.
    async fn pair() -> (Carrier, mpsc::UnboundedReceiver<DuplexStream>) {
        let ((near, far), (accepted, runs)) = (tokio::io::duplex(64 << 10), mpsc::unbounded_channel());
        tokio::spawn(serve(Box::new(far), move |is_wanted: bool| {
            let accepted = accepted.clone();
            async move {
                if !is_wanted {
                    return Err(Refusal::Denied.because("no"));
                }
                let (one, other) = tokio::io::duplex(4 << 10);
                accepted.send(other).unwrap();
                Ok(Box::new(one) as RunStream)
            }
        }));
        (Carrier::start(Box::new(near)).await.unwrap(), runs)
    }

    #[tokio::test]
    async fn refusals_half_closes_and_drops_reach_the_other_side() {
        let (carrier, mut runs) = pair().await;
        assert_eq!(carrier.open(&false).await.err().unwrap().refusal, Refusal::Denied);
        assert_eq!(carrier.open(&"unknown").await.err().unwrap().refusal, Refusal::Unsupported);
        let (mut client, mut run) = (carrier.open(&true).await.unwrap(), runs.recv().await.unwrap());
        client.write_all(b"request").await.unwrap();
        client.shutdown().await.unwrap();
        let mut text = String::new();
        run.read_to_string(&mut text).await.unwrap();
        run.write_all(b", response").await.unwrap();
        drop(run);
        client.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "request, response");
        let (client, mut run) = (carrier.open(&true).await.unwrap(), runs.recv().await.unwrap());
        drop(client);
        assert_eq!(run.read(&mut [0; 1]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_stream_can_be_written_before_it_is_accepted() {
        let (carrier, mut runs) = pair().await;
        let request = |is_wanted: bool| Bytes::from(handshake::encode(&is_wanted).unwrap());
        let mut refused = pipelined(carrier.send_request(request(false)).await.unwrap());
        assert_eq!(refused.read_u8().await.unwrap_err().to_string(), "no");
        let mut client = pipelined(carrier.send_request(request(true)).await.unwrap());
        client.write_u8(1).await.unwrap();
        let mut run = runs.recv().await.unwrap();
        run.write_u8(2).await.unwrap();
        assert_eq!((run.read_u8().await.unwrap(), client.read_u8().await.unwrap()), (1, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_holds_one_window_and_stops_no_other_stream() {
        let (carrier, mut runs) = pair().await;
        let (_slow, mut run) = (carrier.open(&true).await.unwrap(), runs.recv().await.unwrap());
        let written = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&written);
        tokio::spawn(async move {
            while run.write_all(&[0; 4096]).await.is_ok() {
                counter.fetch_add(4096, Ordering::Relaxed);
            }
        });
        // The paused clock advances only once every task is blocked.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let held = written.load(Ordering::Relaxed);
        assert!((1 << 20..3 << 20).contains(&held), "{held}");
        let mut open = Vec::new();
        for number in 0..2000_u32 {
            let (mut client, mut run) = (carrier.open(&true).await.unwrap(), runs.recv().await.unwrap());
            run.write_u32(number).await.unwrap();
            assert_eq!(client.read_u32().await.unwrap(), number);
            open.push((client, run));
        }
    }
}
