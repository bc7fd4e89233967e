//! The first request of every transfer. Its response has a small artifact's bytes, which are stored at once, or a large
//! artifact's list.

use super::early::EarlyStream;
use crate::error::PutError;
use crate::fetch::{ArtifactFetcher, BACK_OFF, ByteStream, FetchError, STALL, TRIES, Wanted, broken_task};
use crate::layout::{Folder, Name};
use crate::objects::Salt;
use crate::progress::FileProgress;
use crate::protocol::{
    ALIASES_FOLLOW, Answer, BYTES_FOLLOW, Chunked, LIST_FOLLOWS, LIST_PENDING, MANIFEST_FOLLOWS, NAMING_LIST_FOLLOWS,
    TIMED_BYTES_MIN, Transfer,
};
use adapter_files::chunks::{CHUNKED_BYTES_MIN, ChunkList};
use adapter_files::sealed::{bundle_bytes_max, is_encrypted_name};
use adapter_files::store::{FolderManifest, MANIFEST_BYTES_MAX};
use cpi::ids::{ContentDigest, MemberId};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout};

/// A smaller file takes so few round trips that a connection of its own would only delay it.
const OWN_CONNECTION_BYTES_MIN: u64 = 64 << 10;
/// The most that is read of a small artifact at once.
const READ_BYTES_MAX: usize = 128 << 10;

/// The result of the first request.
pub(crate) enum Response {
    /// The artifact is verified and on disk.
    Stored(Transfer),
    Listed(Box<Listed>),
}

/// A member's list of an artifact.
pub(crate) struct Listed {
    pub(super) list: ChunkList,
    pub(super) name: Name,
    /// The total length of the chunks.
    pub(super) size_bytes: u64,
    /// The sender's name for the task's project.
    pub(super) label: Option<ContentDigest>,
    pub(super) streams_max: usize,
    pub(super) early: Option<EarlyStream>,
}

/// What a member sends as the list.
#[derive(Clone, Copy)]
enum ListKind {
    Plain,
    /// A stated SHA-256, and a plain list.
    Naming,
    /// A salt, and a folder's manifest.
    Manifest,
    Aliases,
}

enum Failure {
    /// Another attempt may succeed.
    Broken(io::Error),
    Refused(FetchError),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Broken(error)
    }
}

impl From<PutError> for Failure {
    fn from(error: PutError) -> Self {
        Self::Refused(error.into())
    }
}

/// The state that the attempts of one request share.
struct Request<'a> {
    fetcher: &'a ArtifactFetcher,
    member: MemberId,
    wanted: &'a Wanted,
    progress: &'a FileProgress,
    /// What has arrived of a small artifact. The next attempt continues after it.
    received: Vec<u8>,
}

impl ArtifactFetcher {
    /// Requests the artifact from `member`, and tries again as long as interrupted responses make progress.
    pub(crate) async fn request(
        &self,
        member: MemberId,
        wanted: &Wanted,
        progress: &FileProgress,
    ) -> Result<Response, FetchError> {
        // The slots also bound the memory of small artifacts.
        let _slot = self.slot().await;
        if wanted.size_bytes_max < CHUNKED_BYTES_MIN {
            // The sender would count bytes as egress that a full disk cannot take.
            self.store.check_space()?;
        }

        let mut request = Request { fetcher: self, member, wanted, progress, received: Vec::new() };
        let mut tries = 0_u32;
        loop {
            let received_before = request.received.len();
            let source = match request.attempt().await {
                Ok(response) => return Ok(response),
                Err(Failure::Refused(error)) => return Err(error),
                Err(Failure::Broken(source)) => source,
            };

            tries = if request.received.len() > received_before { 1 } else { tries + 1 };
            if tries >= TRIES || crate::reads::outage(&source).is_some() {
                return Err(FetchError::Unreachable { member, digest: wanted.digest, source });
            }
            tracing::debug!(%member, digest = %wanted.digest, error = %source, "artifact transfer interrupted; will resume");
            tokio::time::sleep(BACK_OFF * (1_u32 << (tries - 1))).await;
        }
    }
}

impl Request<'_> {
    fn corrupt(&self) -> Failure {
        Failure::Refused(FetchError::Corrupt { member: self.member, digest: self.wanted.digest })
    }

    async fn attempt(&mut self) -> Result<Response, Failure> {
        let Wanted { task, digest, size_bytes_max, .. } = *self.wanted;
        let fetcher = self.fetcher;
        let member = self.member;
        let begun = Instant::now();

        let allows_tcp = fetcher.store.limits().section.direct;
        let early = (size_bytes_max >= CHUNKED_BYTES_MIN).then(|| {
            EarlyStream::open(Arc::clone(&fetcher.opener), member, Chunked::Ranges { task, digest }, allows_tcp)
        });

        // Even a list may be long: that of a terabyte has tens of megabytes.
        let offset = self.received.len() as u64;
        let header = Chunked::List { task, digest, offset }.to_header();
        let mut stream = if size_bytes_max.saturating_sub(offset) >= OWN_CONNECTION_BYTES_MIN {
            in_time(fetcher.opener.open_transfer(member, header, allows_tcp)).await?
        } else {
            in_time(fetcher.opener.open_stream(member, header)).await?
        };

        let size_bytes = match in_time(Answer::read(&mut stream)).await? {
            Answer::Here { size_bytes } => size_bytes,
            Answer::Missing => return Err(Failure::Refused(FetchError::Missing { member, digest })),
            Answer::Denied => return Err(Failure::Refused(FetchError::Denied { member, digest })),
        };
        let size_bytes_max = if is_encrypted_name(&digest) { bundle_bytes_max(size_bytes_max) } else { size_bytes_max };
        if size_bytes > size_bytes_max {
            tracing::warn!(%member, %digest, size_bytes, size_bytes_max, "artifact is larger than its task declares");
            return Err(self.corrupt());
        }

        // A damaged copy is counted already.
        let store = fetcher.store.clone();
        let check = move || store.check_limit(size_bytes.saturating_sub(store.size(&digest).unwrap_or(0)));
        spawn_blocking(check).await.map_err(broken_task)??;

        let kind = loop {
            match in_time(stream.read_u8()).await? {
                LIST_PENDING => {}
                LIST_FOLLOWS => break ListKind::Plain,
                NAMING_LIST_FOLLOWS => break ListKind::Naming,
                MANIFEST_FOLLOWS => break ListKind::Manifest,
                ALIASES_FOLLOW if is_encrypted_name(&digest) => break ListKind::Aliases,
                BYTES_FOLLOW if (offset..CHUNKED_BYTES_MIN).contains(&size_bytes) => {
                    drop(early);
                    return self.receive_bytes(stream, size_bytes, begun).await.map(Response::Stored);
                }
                _ => return Err(self.corrupt()),
            }
        };
        let listed = self.receive_list(stream, size_bytes, kind).await?;
        Ok(Response::Listed(Box::new(Listed { early, ..listed })))
    }

    /// Reads the rest of a small artifact, verifies it and stores it.
    async fn receive_bytes(
        &mut self,
        mut stream: Box<dyn ByteStream>,
        size_bytes: u64,
        begun: Instant,
    ) -> Result<Transfer, Failure> {
        let store = self.fetcher.store.clone();
        store.check_space_for(size_bytes)?;
        let _room = self.fetcher.room(size_bytes)?;

        let offset = self.received.len() as u64;
        self.progress.begin(size_bytes, offset);
        self.received.reserve_exact((size_bytes - offset) as usize);

        let limits = store.limits();
        let mut buffer = vec![0; limits.receive.slice_bytes().min(READ_BYTES_MAX)];
        while (self.received.len() as u64) < size_bytes {
            let length = buffer.len().min(size_bytes as usize - self.received.len());
            let count = in_time(stream.read(&mut buffer[..length])).await?;
            if count == 0 {
                return Err(Failure::Broken(io::ErrorKind::UnexpectedEof.into()));
            }

            self.received.extend_from_slice(&buffer[..count]);
            self.progress.add(count as u64);
            limits.receive.take(count).await;
            // Votes and lease renewals share this thread.
            tokio::task::coop::consume_budget().await;
        }

        let transfer = Transfer { bytes: size_bytes - offset, took: begun.elapsed() };
        if transfer.bytes >= TIMED_BYTES_MIN {
            let acknowledge = async {
                stream.write_u8(1).await?;
                stream.shutdown().await
            };
            // A failure only costs the sender its measurement.
            let _ = in_time(acknowledge).await;
        }

        let member = self.member;
        let digest = self.wanted.digest;
        let bytes = std::mem::take(&mut self.received);
        let put = move || store.put_file_or_bundle(&bytes, digest).inspect(|_| store.add_holder(member, &digest));
        match spawn_blocking(put).await.map_err(broken_task)? {
            Ok(_) => Ok(transfer),
            Err(PutError::Mismatch { .. }) => Err(self.corrupt()),
            Err(error) => Err(error.into()),
        }
    }

    async fn receive_list(
        &self,
        mut stream: Box<dyn ByteStream>,
        size_bytes: u64,
        kind: ListKind,
    ) -> Result<Listed, Failure> {
        let streams_max = usize::from(in_time(stream.read_u8()).await?.max(1));
        let bytes_max = match kind {
            ListKind::Manifest => size_bytes.min(MANIFEST_BYTES_MAX) + size_of::<Salt>() as u64,
            ListKind::Naming => ChunkList::bytes_max(size_bytes) + size_of::<ContentDigest>() as u64,
            ListKind::Plain | ListKind::Aliases => ChunkList::bytes_max(size_bytes),
        };
        let (label, bytes) = read_list(&mut stream, bytes_max).await?;
        let label = (label != [0; 32]).then_some(ContentDigest(label));

        let digest = self.wanted.digest;
        let parse = move || {
            let (list, name) = parse_list(bytes, digest, size_bytes, kind)?;
            let size_bytes = list.iter().map(|chunk| chunk.size_bytes).sum();
            Some(Listed { list, name, size_bytes, label, streams_max, early: None })
        };
        spawn_blocking(parse).await.ok().flatten().ok_or_else(|| self.corrupt())
    }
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
        ListKind::Aliases => Some((ChunkList::parse(bytes, size_bytes).ok()?, Name::Aliases)),
        ListKind::Naming => {
            let sha256 = ContentDigest(take_head(&mut bytes)?);
            let list = ChunkList::parse(bytes, size_bytes).ok()?;
            (list.name(sha256) == digest || is_encrypted_name(&digest)).then_some((list, Name::List(sha256)))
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
