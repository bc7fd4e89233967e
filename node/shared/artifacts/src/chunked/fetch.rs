//! The receiver of a chunked transfer: gets the list, keeps the window full, and writes what arrives.

use super::assembly::{Assembly, Receiver};
use super::early::EarlyStream;
use super::lists::Scope;
use super::plan::Plan;
use super::queue::Queue;
use super::stream::Streams;
use crate::draft::DraftLock;
use crate::error::PutError;
use crate::fetch::{ArtifactFetcher, BACK_OFF, CHUNKS_AND_CHECKS, FetchError, STALL, TRIES, Wanted, broken_task};
use crate::layout::{Folder, Name};
use crate::objects::Salt;
use crate::progress::FileProgress;
use crate::protocol::{Answer, Chunked, LIST_ABSENT, LIST_FOLLOWS, LIST_PENDING, NAMING_LIST_FOLLOWS, Transfer};
use adapter_files::chunks::{CHUNKED_BYTES_MIN, ChunkList};
use adapter_files::store::{FolderManifest, MANIFEST_BYTES_MAX};
use consensus_core::capability::FOLDER_MANIFESTS;
use cpi::ids::{ContentDigest, MemberId};
use node_telemetry::spawn::spawn_blocking;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::{OnceCell, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// A transfer that receives nothing fails after this long, plus the time that resuming it would take.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// The rate at which what has arrived is expected to be read again, in bytes per second.
const RESUME_RATE: u64 = 1 << 30;
/// No stream is opened for less than this.
const STREAM_BYTES_MIN: u64 = 2 << 20;
/// Attempts if artifacts that chunks are copied from turn out to be damaged.
const ASSEMBLIES_MAX: u32 = 3;

/// A member's list of an artifact.
pub(crate) struct Listed {
    list: ChunkList,
    name: Name,
    /// The total length of the chunks.
    size_bytes: u64,
    /// The sender's name for the task's project.
    label: Option<ContentDigest>,
    streams_max: usize,
    early: Option<EarlyStream>,
}

/// What a member sends as the list.
#[derive(Clone, Copy)]
enum ListKind {
    Plain,
    /// A stated SHA-256, and a plain list.
    Naming,
    /// A salt, and a folder's manifest.
    Manifest,
}

enum ListFailure {
    Unopened(io::Error),
    Unanswered,
    /// A large artifact has no list.
    Absent,
    Broken(io::Error),
    Refused(FetchError),
}

impl ArtifactFetcher {
    /// Requests the chunk list, after checking the store's limit. `None` if the artifact travels whole: it is
    /// small, or the member's release has no chunks.
    pub(crate) async fn request_list(&self, member: MemberId, wanted: &Wanted) -> Result<Option<Listed>, FetchError> {
        if wanted.size_bytes_max < CHUNKED_BYTES_MIN {
            return Ok(None);
        }

        let _slot = self.slot().await;
        let (mut tries, mut unanswered) = (0, 0);
        let mut is_folder = false;
        loop {
            tries += 1;
            let source = match self.try_list(member, wanted, is_folder).await {
                Ok(listed) => return Ok(listed),
                Err(ListFailure::Absent) if is_folder => return Ok(None),
                Err(ListFailure::Absent) => {
                    is_folder = true;
                    continue;
                }
                Err(ListFailure::Refused(error)) => return Err(error),
                // An older release closes the stream. One that has just stopped does not open the next.
                Err(ListFailure::Unanswered) if unanswered > 0 => return Ok(None),
                Err(ListFailure::Unanswered) => {
                    unanswered += 1;
                    continue;
                }
                Err(ListFailure::Unopened(source) | ListFailure::Broken(source)) => source,
            };
            if tries >= TRIES || crate::reads::outage(&source).is_some() {
                return Err(FetchError::Unreachable { member, digest: wanted.digest, source });
            }
            tokio::time::sleep(BACK_OFF * (1_u32 << (tries - 1))).await;
        }
    }

    async fn try_list(
        &self,
        member: MemberId,
        wanted: &Wanted,
        is_folder: bool,
    ) -> Result<Option<Listed>, ListFailure> {
        let (task, digest) = (wanted.task, wanted.digest);
        let corrupt = || ListFailure::Refused(FetchError::Corrupt { member, digest });
        let request = if is_folder { Chunked::Manifest { task, digest } } else { Chunked::List { task, digest } };
        let capability = if is_folder { FOLDER_MANIFESTS } else { CHUNKS_AND_CHECKS };

        let allows_tcp = self.store.limits().section.direct;
        let early = EarlyStream::open(Arc::clone(&self.opener), member, ranges_request(wanted, is_folder), allows_tcp);

        // The list of a terabyte has tens of megabytes.
        let opening = self.opener.open_transfer(member, request.to_header(), allows_tcp);
        let mut stream = in_time(opening).await.map_err(ListFailure::Unopened)?;
        let size_bytes = match in_time(Answer::read(&mut stream)).await {
            Ok(Answer::Here { size_bytes }) if size_bytes <= wanted.size_bytes_max => size_bytes,
            Ok(Answer::Here { .. }) => return Err(corrupt()),
            Ok(Answer::Missing) => return Err(ListFailure::Refused(FetchError::Missing { member, digest })),
            Ok(Answer::Denied) => return Err(ListFailure::Refused(FetchError::Denied { member, digest })),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(ListFailure::Broken(error)),
            Err(error) if crate::reads::outage(&error).is_some() => return Err(ListFailure::Broken(error)),
            Err(_) if self.opener.may_lack(member, capability) => return Err(ListFailure::Unanswered),
            Err(error) => return Err(ListFailure::Broken(error)),
        };
        let kind = loop {
            match in_time(stream.read_u8()).await.map_err(ListFailure::Broken)? {
                LIST_PENDING => {}
                LIST_FOLLOWS if is_folder => break ListKind::Manifest,
                LIST_FOLLOWS => break ListKind::Plain,
                NAMING_LIST_FOLLOWS if !is_folder => break ListKind::Naming,
                LIST_ABSENT if size_bytes < CHUNKED_BYTES_MIN => return Ok(None),
                LIST_ABSENT => return Err(ListFailure::Absent),
                _ => return Err(corrupt()),
            }
        };

        let store = self.store.clone();
        // A damaged copy is counted already.
        let check = move || store.check_limit(size_bytes.saturating_sub(store.size(&digest).unwrap_or(0)));
        let checked = spawn_blocking(check).await.unwrap_or_else(|error| Err(broken_task(error)));
        checked.map_err(|error| ListFailure::Refused(error.into()))?;

        let streams_max = usize::from(in_time(stream.read_u8()).await.map_err(ListFailure::Broken)?.max(1));
        let bytes_max = match kind {
            ListKind::Manifest => size_bytes.min(MANIFEST_BYTES_MAX) + size_of::<Salt>() as u64,
            ListKind::Naming => ChunkList::bytes_max(size_bytes) + size_of::<ContentDigest>() as u64,
            ListKind::Plain => ChunkList::bytes_max(size_bytes),
        };
        let (label, bytes) = read_list(&mut stream, bytes_max).await.map_err(ListFailure::Broken)?;
        let label = (label != [0; 32]).then_some(ContentDigest(label));

        let parse = move || {
            let (list, name) = parse_list(bytes, digest, size_bytes, kind)?;
            let size_bytes = list.iter().map(|chunk| chunk.size_bytes).sum();
            Some(Listed { list, name, size_bytes, label, streams_max, early: Some(early) })
        };
        spawn_blocking(parse).await.ok().flatten().ok_or_else(corrupt).map(Some)
    }

    /// Fetches the chunks that `member` listed, on behalf of `origin`.
    pub(crate) async fn fetch_chunks(
        &self,
        (origin, member): (MemberId, MemberId),
        wanted: &Wanted,
        mut listed: Listed,
        turn: DraftLock,
        progress: &FileProgress,
    ) -> Result<Transfer, FetchError> {
        let limits = self.store.limits();
        let _room = self.room(listed.size_bytes.saturating_sub(self.store.size(&wanted.digest).unwrap_or(0)))?;
        let _slot = Semaphore::acquire(&limits.transfers).await.expect("the semaphore is never closed");
        let (store, task, project, label) = (self.store.clone(), wanted.task, wanted.project.clone(), listed.label);
        let scope = move || {
            let foreign = || label.map(|label| store.scope(&format!("{member}:{label}")));
            project.map(|name| store.scope(&name)).or_else(|| store.scope_of_task(task)).or_else(foreign)
        };
        let scope: Option<Scope> = spawn_blocking(scope).await.map_err(broken_task)?;
        let mut assemblies = 0;
        loop {
            assemblies += 1;
            let (store, digest, list, turn) = (self.store.clone(), wanted.digest, listed.list.clone(), turn.clone());
            let is_input = wanted.plain.is_some();
            let name = listed.name.clone();
            let open = move || -> Result<Assembly, PutError> {
                // A reader stops at the first damaged chunk, and this fetch must replace them all.
                if store.catalog().get(&digest).is_some() && !store.has(&digest) && store.is_holder(member, &digest) {
                    store.verify(&digest).map_err(PutError::Source)?;
                }

                let may_reuse = |base: &ContentDigest| store.is_holder(member, base);
                let receiver = Receiver {
                    behalf: origin.0,
                    scope,
                    task: Some(task),
                    turn: Some(turn),
                    name,
                    ..Receiver::new(member.to_string(), &may_reuse)
                };
                let mut assembly = Assembly::open(&store, digest, list, receiver)?;
                assembly.reserve()?;
                Ok(if is_input { assembly.with_plain_copy() } else { assembly })
            };
            let assembly = spawn_blocking(open).await.map_err(broken_task)??;
            match self.assemble((origin, member), wanted, &mut listed, assembly, progress).await {
                Err(FetchError::Store(PutError::Source(_))) if assemblies < ASSEMBLIES_MAX => {}
                Err(FetchError::Store(PutError::Mismatch { .. })) => {
                    return Err(FetchError::Corrupt { member, digest });
                }
                other => return other,
            }
        }
    }

    async fn assemble(
        &self,
        (origin, member): (MemberId, MemberId),
        wanted: &Wanted,
        listed: &mut Listed,
        assembly: Assembly,
        progress: &FileProgress,
    ) -> Result<Transfer, FetchError> {
        let (task, digest, begun) = (wanted.task, wanted.digest, Instant::now());
        let (plan, start) = (Arc::clone(&assembly.plan), (assembly.next, assembly.offset));
        progress.begin(listed.size_bytes, start.1);
        let streams = Arc::new(Streams {
            request: ranges_request(wanted, matches!(listed.name, Name::Manifest(_))),
            digest,
            size_bytes: listed.size_bytes,
            first: member,
            early: Mutex::new(listed.early.take()),
            opener: Arc::clone(&self.opener),
            limits: self.store.limits(),
            progress: progress.clone(),
            queue: Queue::default(),
            plain: assembly.plain.clone(),
            received: AtomicU64::new(0),
            helped: AtomicU64::new(0),
            opening_ms: Mutex::default(),
            failure: Mutex::default(),
        });
        let count =
            streams.limits.streams().min((listed.size_bytes - start.1).div_ceil(STREAM_BYTES_MIN).max(1) as usize);
        let mut running = JoinSet::new();
        let helpers = wanted.also_from.iter().copied().filter(|helper| ![member, self.me].contains(helper));
        for from in helpers.chain([member]) {
            let is_usable = Arc::new(OnceCell::new_with((from == member).then_some(true)));
            let count = if from == member { count.min(listed.streams_max) } else { count };
            for _ in 0..count {
                let (streams, is_usable, fetcher) = (Arc::clone(&streams), Arc::clone(&is_usable), self.clone());
                running.spawn(async move {
                    // An origin can name any member as a helper.
                    let vouches = || async { matches!(fetcher.vouch(origin, from, task, digest).await, Ok(true)) };
                    if !*is_usable.get_or_init(vouches).await {
                        return None;
                    }
                    Some(streams.run(from).await).filter(|_| from == member)
                });
            }
        }
        let refusal = async {
            let mut refusal = None;
            while let Some(ended) = running.join_next().await {
                refusal = refusal.or(ended.ok().flatten());
            }
            refusal.unwrap_or(FetchError::Missing { member, digest })
        };
        // The writer stops when this future, and `arrivals` with it, is dropped.
        let (arrivals, arrivals_in) = mpsc::unbounded_channel();
        let (written, written_in) = watch::channel(0);
        let counted = progress.clone();
        let writer = spawn_blocking(move || write(assembly, arrivals_in, &written, &counted));
        let assembly = tokio::select! {
            written = writer => written.map_err(broken_task)??,
            error = refusal => return Err(error),
            source = silence(&streams, start.1) => return Err(FetchError::Unreachable { member, digest, source }),
            never = fill_window(&streams, &plan, start, &arrivals, written_in) => match never {},
        };
        drop(running);
        let transfer = Transfer { bytes: streams.received.load(Ordering::Relaxed), took: begun.elapsed() };
        let helped_bytes = streams.helped.load(Ordering::Relaxed);
        let (store, sent_all) = (self.store.clone(), start.1 == 0 && helped_bytes == 0);
        let plain = wanted.plain.clone().zip(assembly.plain.clone());
        let finish = move || {
            assembly.finish()?;
            if let Some((copies, copy)) = plain {
                copies.add(digest, copy);
            }
            // Every sender has confirmed that the origin may read the artifact.
            store.add_holder(origin, &digest);
            if sent_all {
                store.add_holder(member, &digest);
            }
            Ok::<_, PutError>(())
        };
        spawn_blocking(finish).await.map_err(broken_task)??;
        let (size_bytes, received_bytes, took_ms) =
            (listed.size_bytes, transfer.bytes, transfer.took.as_millis() as u64);
        tracing::info!(%member, %digest, size_bytes, resumed_bytes = start.1, received_bytes, helped_bytes, took_ms, "artifact fetched");
        Ok(transfer)
    }
}

fn ranges_request(wanted: &Wanted, is_folder: bool) -> Chunked {
    let Wanted { task, digest, .. } = *wanted;
    if is_folder { Chunked::FolderRanges { task, digest } } else { Chunked::Ranges { task, digest } }
}

async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(STALL, step).await?
}

async fn read_list(stream: &mut (impl AsyncRead + Unpin), bytes_max: u64) -> io::Result<([u8; 32], Vec<u8>)> {
    let mut label = [0; 32];
    in_time(stream.read_exact(&mut label)).await?;
    let length = in_time(stream.read_u64()).await?;
    if length > bytes_max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the chunk list is too long"));
    }
    let mut bytes = vec![0; length as usize];
    for part in bytes.chunks_mut(64 << 10) {
        in_time(stream.read_exact(part)).await?;
    }
    Ok((label, bytes))
}

/// Returns `None` unless `bytes` describe the artifact. Blocking.
fn parse_list(mut bytes: Vec<u8>, digest: ContentDigest, size_bytes: u64, kind: ListKind) -> Option<(ChunkList, Name)> {
    match kind {
        ListKind::Plain => Some((ChunkList::parse(bytes, size_bytes).ok()?, Name::Content)),
        ListKind::Naming => {
            let sha256 = ContentDigest(take_head(&mut bytes)?);
            let list = ChunkList::parse(bytes, size_bytes).ok()?;
            (list.name(sha256) == digest).then_some((list, Name::List(sha256)))
        }
        ListKind::Manifest => {
            let salt = Salt(take_head(&mut bytes)?);
            let folder = Folder { salt, manifest: Arc::new(FolderManifest::parse(bytes).ok()?) };
            let is_right = folder.digest() == digest && folder.manifest.archive_bytes() == size_bytes;
            is_right.then(|| (ChunkList::of(&folder.manifest.chunks()), Name::Manifest(folder)))
        }
    }
}

fn take_head(bytes: &mut Vec<u8>) -> Option<[u8; 32]> {
    let head = *bytes.first_chunk()?;
    bytes.drain(..head.len());
    Some(head)
}

type Arrival = oneshot::Receiver<Vec<u8>>;

/// Queues the missing chunks from `start` on, at most a window ahead of the `written` ones.
async fn fill_window(
    streams: &Streams,
    plan: &Plan,
    (first, mut offset): (usize, u64),
    arrivals: &mpsc::UnboundedSender<Arrival>,
    mut written: watch::Receiver<u64>,
) -> Infallible {
    let mut queued = 0_u64;
    for index in first..plan.list.len() {
        let Some(chunk) = plan.list.get(index) else { break };
        tokio::task::coop::consume_budget().await;
        if plan.is_missing(&chunk) {
            let has_room = written.wait_for(|written| queued - *written < streams.window_bytes()).await.is_ok();
            if !has_room || arrivals.send(streams.queue.add(offset, chunk)).is_err() {
                break;
            }
            queued += chunk.size_bytes;
        }
        offset += chunk.size_bytes;
    }
    std::future::pending().await
}

/// Writes all chunks, and counts the missing ones in `written`. Blocking.
fn write(
    mut assembly: Assembly,
    mut arrivals: mpsc::UnboundedReceiver<Arrival>,
    written: &watch::Sender<u64>,
    progress: &FileProgress,
) -> Result<Assembly, PutError> {
    let abandoned = || PutError::Source(io::ErrorKind::Interrupted.into());
    while let Some(chunk) = assembly.chunk() {
        if assembly.plan.is_missing(&chunk) {
            let mut arrival = arrivals.blocking_recv().ok_or_else(abandoned)?;
            let bytes = match arrival.try_recv() {
                Ok(bytes) => bytes,
                Err(oneshot::error::TryRecvError::Empty) => {
                    assembly.flush_unless_distant()?;
                    arrival.blocking_recv().map_err(|_| abandoned())?
                }
                Err(oneshot::error::TryRecvError::Closed) => return Err(abandoned()),
            };
            assembly.push(bytes.into())?;
            written.send_modify(|written| *written += chunk.size_bytes);
        } else if arrivals.is_closed() {
            return Err(abandoned());
        } else {
            assembly.copy(&chunk)?;
            progress.reuse(chunk.size_bytes);
        }
    }
    Ok(assembly)
}

/// Returns the last failure once nothing has arrived for too long.
async fn silence(streams: &Streams, resumed_bytes: u64) -> io::Error {
    let (mut received, mut since) = (0, Instant::now());
    while since.elapsed() < SILENCE_MAX + Duration::from_secs((resumed_bytes + received) / RESUME_RATE) {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = streams.received.load(Ordering::Relaxed);
        if now != received || streams.queue.is_empty() {
            (received, since) = (now, Instant::now());
        }
    }
    let failure = streams.failure.lock().unwrap_or_else(PoisonError::into_inner).take();
    failure.unwrap_or_else(|| io::ErrorKind::TimedOut.into())
}
