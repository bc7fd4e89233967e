//! The sender of a transfer: serves a small artifact's bytes, or a large one's list and ranges of its content.

use crate::bundles::CHUNKED_BUNDLE_BYTES_MIN;
use crate::layout::View;
use crate::protocol::{
    Answer, BYTES_FOLLOW, Chunked, LIST_FOLLOWS, LIST_PENDING, MANIFEST_FOLLOWS, NAMING_LIST_FOLLOWS, TIMED_BYTES_MIN,
    Transfer,
};
use crate::sealed::OfferedFile;
use crate::serve::ArtifactServer;
use crate::store::ArtifactStore;
use adapter_contract::contract::RunKey;
use adapter_contract::sync::lock;
use adapter_files::chunks::{CHUNK_BYTES_MAX, CHUNKED_BYTES_MIN};
use adapter_files::sealed::is_encrypted_name;
use bytes::Bytes;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use futures::StreamExt as _;
use futures::stream::{BoxStream, FuturesOrdered};
use node_storage::encrypted::cipher::PIECE_BYTES;
use node_storage::encrypted::content::{Content, Source};
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout};

/// The interval of [`LIST_PENDING`].
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// A stream is closed if no request arrives for this long. A receiver with a cap may still be reading.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the acknowledgement of a small artifact is awaited.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);

/// What a stream is going to send.
enum Payload {
    /// A small artifact: the piece at the requested offset, and a reader of the rest.
    Bytes(Bytes, Content),
    List,
    Ranges(Arc<Source>),
}

/// The open streams of one transfer.
struct Sending {
    streams: usize,
    bytes: u64,
    begun: Instant,
}

/// The transfers that are being sent.
#[derive(Default)]
pub(crate) struct Sendings {
    /// By receiver and artifact.
    open: Mutex<BTreeMap<(MemberId, ContentDigest), Sending>>,
    /// Where a read of each artifact last failed. A stream has no way to report that, so the next one does.
    failed_at: Mutex<BTreeMap<ContentDigest, u64>>,
}

impl Sendings {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(MemberId, ContentDigest), Sending>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Repeats the read that last failed, if one did. Blocking.
    fn probe(&self, digest: &ContentDigest, source: &Source) -> io::Result<()> {
        let failed_at = lock(&self.failed_at).get(digest).copied();
        if let Some(offset) = failed_at.filter(|offset| *offset < source.size_bytes()) {
            source.read_range(offset, 1)?;
            lock(&self.failed_at).remove(digest);
        }
        Ok(())
    }
}

/// Counts one stream. The last of a transfer reports its speed.
struct OpenStream<'a> {
    server: &'a ArtifactServer,
    key: (MemberId, ContentDigest),
    bytes: u64,
    is_closed_by_receiver: bool,
}

impl<'a> OpenStream<'a> {
    fn new(server: &'a ArtifactServer, key: (MemberId, ContentDigest)) -> Self {
        server.sendings.lock().entry(key).or_insert(Sending { streams: 0, bytes: 0, begun: Instant::now() }).streams +=
            1;
        Self { server, key, bytes: 0, is_closed_by_receiver: false }
    }
}

impl Drop for OpenStream<'_> {
    fn drop(&mut self) {
        let mut sendings = self.server.sendings.lock();
        let Some(sending) = sendings.get_mut(&self.key) else { return };
        (sending.streams, sending.bytes) = (sending.streams - 1, sending.bytes + self.bytes);
        if sending.streams == 0 {
            let transfer = Transfer { bytes: sending.bytes, took: sending.begun.elapsed() };
            sendings.remove(&self.key);
            // A few changed chunks say little about the link.
            if self.is_closed_by_receiver && transfer.bytes >= CHUNKED_BYTES_MIN {
                (self.server.note_transfer)(self.key.0, transfer);
            }
        }
    }
}

impl ArtifactServer {
    pub(crate) async fn serve_chunked(
        &self,
        from: MemberId,
        request: Chunked,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin + Send),
    ) -> io::Result<()> {
        let (Chunked::List { task, digest, .. } | Chunked::Ranges { task, digest }) = request;
        let offered = match self.offered(from, task, digest).await {
            Ok(offered) => offered,
            Err(error) => return Answer::write_failure(&error, stream).await,
        };
        if offered.is_none() && !self.allows(from, task, digest).await? {
            tracing::warn!(member = %from, task_id = %task, %digest, "denied unauthorized artifact request");
            Answer::Denied.write(stream).await?;
            return stream.shutdown().await;
        }

        let server = self.clone();
        let file = offered.clone();
        let opened = match spawn_blocking(move || server.open(digest, file, request)).await? {
            Ok(opened) => opened,
            Err(error) => {
                self.store.note_failure(&digest, &error);
                return Answer::write_failure(&error, stream).await;
            }
        };
        let Some((size_bytes, payload)) = opened else {
            Answer::Missing.write(stream).await?;
            return stream.shutdown().await;
        };
        Answer::Here { size_bytes }.write(stream).await?;
        stream.flush().await?;

        match payload {
            Payload::Bytes(first, rest) => return self.send_bytes(from, task, digest, first, rest, stream).await,
            Payload::List => self.send_list(from, task, digest, offered, stream).await?,
            Payload::Ranges(source) => self.send_ranges(from, task, digest, source, stream).await?,
        }
        stream.shutdown().await
    }

    /// Returns the size to announce and what follows it, or `None` if the artifact is absent. Blocking.
    ///
    /// A read that broke the previous stream is repeated here, where its cause can still be reported.
    fn open(
        &self,
        digest: ContentDigest,
        offered: Option<OfferedFile>,
        request: Chunked,
    ) -> io::Result<Option<(u64, Payload)>> {
        let is_folder = self.store.is_named_by_manifest(&digest);
        let source = match (offered, request) {
            (Some(file), _) => Some(file.into_source()),
            _ if !self.store.has(&digest) => None,
            (_, Chunked::Ranges { .. }) if is_folder => self.store.view(&digest)?.map(View::into_body),
            _ => self.store.source(&digest)?,
        };
        let Some(source) = source else { return Ok(None) };

        let size_bytes = source.size_bytes();
        let chunked_bytes_min = if is_encrypted_name(&digest) { CHUNKED_BUNDLE_BYTES_MIN } else { CHUNKED_BYTES_MIN };
        let payload = match request {
            Chunked::List { offset, .. } if size_bytes < chunked_bytes_min && !is_folder => {
                let first = source.read(offset)?;
                let mut rest = Content::new(source);
                rest.skip_to(offset + first.len() as u64);
                Payload::Bytes(first, rest)
            }
            Chunked::List { .. } => Payload::List,
            Chunked::Ranges { .. } => {
                self.sendings.probe(&digest, &source)?;
                Payload::Ranges(Arc::new(source))
            }
        };
        Ok(Some((size_bytes, payload)))
    }

    /// Sends a small artifact, and closes the stream.
    async fn send_bytes(
        &self,
        from: MemberId,
        task: TaskId,
        digest: ContentDigest,
        first: Bytes,
        mut rest: Content,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin + Send),
    ) -> io::Result<()> {
        let run = self.run_with(task, digest).await?;
        let limits = self.store.limits();
        let begun = Instant::now();
        stream.write_u8(BYTES_FOLLOW).await?;

        let mut sent_bytes = 0;
        let mut next = Some(first).filter(|piece| !piece.is_empty());
        while let Some(piece) = next {
            limits.send.write(stream, &piece).await?;
            sent_bytes += piece.len() as u64;
            self.count_sent(task, run, piece.len() as u64);
            next = rest.read().await.inspect_err(|error| self.store.note_failure(&digest, error))?;
        }
        stream.shutdown().await?;

        // The data may still be buffered, so only the receiver's acknowledgement marks the end of the transfer.
        if sent_bytes >= TIMED_BYTES_MIN && matches!(timeout(ACK_TIMEOUT, stream.read_u8()).await, Ok(Ok(_))) {
            (self.note_transfer)(from, Transfer { bytes: sent_bytes, took: begun.elapsed() });
        }
        tracing::debug!(member = %from, %digest, sent_bytes, "artifact served");
        Ok(())
    }

    /// Counts content that was sent for `task`, and as egress of `run` if it is that run's result.
    fn count_sent(&self, task: TaskId, run: Option<RunKey>, bytes: u64) {
        self.store.note_sent(task, bytes);
        if let Some(run) = run {
            (self.note_egress)(run, bytes);
        }
    }

    async fn send_list(
        &self,
        from: MemberId,
        task: TaskId,
        digest: ContentDigest,
        offered: Option<OfferedFile>,
        stream: &mut (impl AsyncWrite + Unpin + Send),
    ) -> io::Result<()> {
        let store = self.store.clone();
        let mut listing = spawn_blocking(move || {
            if let Some(file) = offered {
                return Ok((file.encoded_list()?, None));
            }

            // What it sends back may reuse these chunks.
            store.add_holder(from, &digest);
            encoded_list(&store, &digest).map(|list| (list, store.scope_of_task(task)))
        });
        let ((code, list), scope) = loop {
            match timeout(KEEP_ALIVE, &mut listing).await {
                Ok(listed) => break listed??,
                Err(_) => stream.write_u8(LIST_PENDING).await?,
            }
            stream.flush().await?;
        };
        let (label, length) = (scope.map_or([0; 32], |scope| scope.0.0), list.len() as u64);
        let limits = self.store.limits();
        let head = [&[code, limits.send.streams_max()][..], &label[..], &length.to_be_bytes()[..]].concat();
        stream.write_all(&head).await?;
        limits.send.write(stream, &list).await
    }

    async fn send_ranges(
        &self,
        from: MemberId,
        task: TaskId,
        digest: ContentDigest,
        source: Arc<Source>,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin + Send),
    ) -> io::Result<()> {
        let (run, limits) = (self.run_with(task, digest).await?, self.store.limits());
        let mut open = OpenStream::new(self, (from, digest));
        let (requests, mut stream) = tokio::io::split(stream);
        let mut ranges = requested_ranges(requests);
        let mut reads = FuturesOrdered::new();

        loop {
            // With a distant engine, the reads of several requests overlap.
            let loan = self.store.objects().window.borrow(limits.streams());
            let bytes = tokio::select! {
                biased;
                Some(range) = ranges.next(), if reads.len() <= loan.extra => {
                    reads.push_back(self.read_range(digest, Arc::clone(&source), range?));
                    continue;
                }
                Some(bytes) = reads.next() => bytes?,
                else => break,
            };

            let length = bytes.len() as u64;
            for piece in bytes.chunks(PIECE_BYTES as usize) {
                limits.send.write(&mut stream, piece).await?;
                // Votes and lease renewals share this thread.
                tokio::task::yield_now().await;
            }
            timeout(REQUEST_TIMEOUT, stream.flush()).await??;
            open.bytes += length;
            self.count_sent(task, run, length);
        }
        open.is_closed_by_receiver = true;
        Ok(())
    }

    async fn read_range(&self, digest: ContentDigest, source: Arc<Source>, range: Range<u64>) -> io::Result<Bytes> {
        let offset = range.start;
        let length = range.end - range.start;
        if length > CHUNK_BYTES_MAX as u64 || range.end > source.size_bytes() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the range is not a chunk of the artifact"));
        }

        let read = spawn_blocking(move || source.read_range(offset, length)).await?;
        read.inspect_err(|error| {
            self.store.note_failure(&digest, error);
            lock(&self.sendings.failed_at).insert(digest, offset);
        })
    }
}

fn requested_ranges<'a>(requests: impl AsyncRead + Unpin + Send + 'a) -> BoxStream<'a, io::Result<Range<u64>>> {
    let ranges = futures::stream::try_unfold(requests, |mut requests| async move {
        Ok(next_range(&mut requests).await?.map(|range| (range, requests)))
    });
    ranges.fuse().boxed()
}

/// `None` once the receiver has closed the stream.
async fn next_range(requests: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Range<u64>>> {
    let mut request = [0_u8; 12];
    if timeout(REQUEST_TIMEOUT, requests.read_exact(&mut request)).await?.is_err() {
        return Ok(None);
    }

    let [offset @ .., a, b, c, d] = request;
    let offset = u64::from_be_bytes(offset);
    Ok(Some(offset..offset.saturating_add(u32::from_be_bytes([a, b, c, d]).into())))
}

/// The code that announces a list, and the list. Blocking.
fn encoded_list(store: &ArtifactStore, digest: &ContentDigest) -> io::Result<(u8, Vec<u8>)> {
    if let Some(folder) = store.view(digest)?.and_then(|view| view.layout.named_folder()) {
        return Ok((MANIFEST_FOLLOWS, [&folder.salt.0[..], folder.manifest.as_bytes()].concat()));
    }

    let list = store.list_of(digest, &|| Ok(()))?;
    Ok(match store.stated_sha256(digest) {
        Some(sha256) => (NAMING_LIST_FOLLOWS, [&sha256.0[..], list.as_bytes()].concat()),
        None => (LIST_FOLLOWS, list.as_bytes().to_vec()),
    })
}
