//! The sender of a chunked transfer: serves an artifact's list, and ranges of its content.

use crate::layout::View;
use crate::protocol::{Answer, Chunked, LIST_ABSENT, LIST_FOLLOWS, LIST_PENDING, NAMING_LIST_FOLLOWS, Transfer};
use crate::serve::ArtifactServer;
use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use adapter_files::chunks::{CHUNK_BYTES_MAX, CHUNKED_BYTES_MIN, ChunkList};
use bytes::Bytes;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use futures::StreamExt as _;
use futures::stream::{BoxStream, FuturesOrdered};
use node_storage::encrypted::cipher::PIECE_BYTES;
use node_storage::encrypted::content::Source;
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
        let (Chunked::List { task, digest }
        | Chunked::Ranges { task, digest }
        | Chunked::Manifest { task, digest }
        | Chunked::FolderRanges { task, digest }) = request;
        let (store, is_allowed) = (self.store.clone(), self.allows(from, task, digest).await?);
        let sendings = Arc::clone(&self.sendings);
        let open = move || -> io::Result<Option<Source>> {
            let source = match request {
                _ if !is_allowed || !store.has(&digest) => Ok(None),
                Chunked::FolderRanges { .. } if !store.is_named_by_manifest(&digest) => Ok(None),
                Chunked::FolderRanges { .. } => Ok(store.view(&digest)?.map(View::into_body)),
                _ => store.source(&digest),
            }?;
            if let (Some(source), Chunked::Ranges { .. } | Chunked::FolderRanges { .. }) = (&source, request) {
                sendings.probe(&digest, source)?;
            }
            Ok(source)
        };
        let opened = match spawn_blocking(open).await? {
            Ok(opened) => opened,
            Err(error) => {
                self.store.note_failure(&digest, &error);
                return Answer::write_failure(&error, stream).await;
            }
        };
        let Some(source) = opened else {
            if !is_allowed {
                tracing::warn!(member = %from, task_id = %task, %digest, "denied unauthorized artifact request");
            }
            let response = if is_allowed { Answer::Missing } else { Answer::Denied };
            response.write(stream).await?;
            return stream.shutdown().await;
        };
        Answer::Here { size_bytes: source.size_bytes() }.write(stream).await?;
        stream.flush().await?;

        let is_folder = self.store.is_named_by_manifest(&digest);
        match request {
            Chunked::List { .. } if is_folder => stream.write_u8(LIST_ABSENT).await?,
            Chunked::Manifest { .. } if !is_folder => stream.write_u8(LIST_ABSENT).await?,
            Chunked::List { .. } | Chunked::Manifest { .. } => {
                self.send_list(from, task, digest, source.size_bytes(), stream).await?;
            }
            Chunked::Ranges { .. } | Chunked::FolderRanges { .. } => {
                self.send_ranges(from, task, digest, Arc::new(source), stream).await?;
            }
        }
        stream.shutdown().await
    }

    async fn send_list(
        &self,
        from: MemberId,
        task: TaskId,
        digest: ContentDigest,
        size_bytes: u64,
        stream: &mut (impl AsyncWrite + Unpin + Send),
    ) -> io::Result<()> {
        if size_bytes < CHUNKED_BYTES_MIN {
            return stream.write_u8(LIST_ABSENT).await;
        }
        let store = self.store.clone();
        let mut listing = spawn_blocking(move || {
            // What it sends back may reuse these chunks.
            store.add_holder(from, &digest);
            encoded_list(&store, &digest, size_bytes).map(|list| (list, store.scope_of_task(task)))
        });
        let (list, scope) = loop {
            match timeout(KEEP_ALIVE, &mut listing).await {
                Ok(listed) => break listed??,
                Err(_) => stream.write_u8(LIST_PENDING).await?,
            }
            stream.flush().await?;
        };
        let Some((code, list)) = list else { return stream.write_u8(LIST_ABSENT).await };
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
            self.store.note_sent(task, length);
            if let Some(run) = run {
                (self.note_egress)(run, length);
            }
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

/// The code that announces a list, and the list. `None` if the receiver would refuse it. Blocking.
fn encoded_list(store: &ArtifactStore, digest: &ContentDigest, size_bytes: u64) -> io::Result<Option<(u8, Vec<u8>)>> {
    if let Some(folder) = store.view(digest)?.and_then(|view| view.layout.named_folder()) {
        return Ok(Some((LIST_FOLLOWS, [&folder.salt.0[..], folder.manifest.as_bytes()].concat())));
    }

    let list = store.list_of(digest, &|| Ok(()))?;
    if let Some(sha256) = store.stated_sha256(digest) {
        return Ok(Some((NAMING_LIST_FOLLOWS, [&sha256.0[..], list.as_bytes()].concat())));
    }
    let is_accepted = list.as_bytes().len() as u64 <= ChunkList::bytes_max(size_bytes);
    Ok(is_accepted.then(|| (LIST_FOLLOWS, list.as_bytes().to_vec())))
}
