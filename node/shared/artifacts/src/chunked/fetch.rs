//! The receiver of a large artifact, once it has the list: keeps the window full, and writes what arrives.

use super::assembly::{Assembly, Receiver};
use super::lists::Scope;
use super::plan::Plan;
use super::queue::Queue;
use super::request::Listed;
use super::stream::Streams;
use crate::error::PutError;
use crate::fetch::{ArtifactFetcher, FetchError, TransferLock, Wanted, broken_task};
use crate::layout::Name;
use crate::progress::FileProgress;
use crate::protocol::{Chunked, Transfer};
use cpi::ids::{ContentDigest, MemberId};
use node_telemetry::spawn::spawn_blocking;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{OnceCell, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A transfer that receives nothing fails after this long, plus the time that resuming it would take.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// The rate at which what has arrived is expected to be read again, in bytes per second.
const RESUME_RATE: u64 = 1 << 30;
/// No stream is opened for less than this.
const STREAM_BYTES_MIN: u64 = 2 << 20;
/// Attempts if artifacts that chunks are copied from turn out to be damaged.
const ASSEMBLIES_MAX: u32 = 3;

impl ArtifactFetcher {
    /// Fetches the chunks that `member` listed, on behalf of `origin`.
    pub(crate) async fn fetch_chunks(
        &self,
        (origin, member): (MemberId, MemberId),
        wanted: &Wanted,
        mut listed: Listed,
        turn: TransferLock,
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
            request: Chunked::Ranges { task, digest },
            digest,
            size_bytes: listed.size_bytes,
            first: member,
            has_aliases: matches!(listed.name, Name::Aliases),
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
        for from in helpers.filter(|_| !streams.has_aliases).chain([member]) {
            let is_usable = Arc::new(OnceCell::new_with((from == member).then_some(true)));
            let count = if from == member { count.min(listed.streams_max) } else { count };
            for _ in 0..count {
                let (streams, is_usable, fetcher) = (Arc::clone(&streams), Arc::clone(&is_usable), self.clone());
                running.spawn(async move {
                    // An origin can name any member as a helper.
                    let vouches = || async { fetcher.vouch(origin, from, task, digest).await.is_ok() };
                    if !*is_usable.get_or_init(vouches).await {
                        return None;
                    }
                    let outcome = streams.run(from).await;
                    (from == member).then_some(outcome)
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
