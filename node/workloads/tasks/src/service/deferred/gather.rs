//! Combines many results into one folder input, since a document can list only so many. Large files stay artifacts of their
//! own; everything else is copied into one tar archive.

use crate::service::{TaskError, TaskService};
use adapter_files::archive::{HeaderLimit, is_safe_link};
use adapter_files::folder::{ArchivePart, FilePart, Manifest};
use adapter_files::store::ReadError;
use bytes::{Buf as _, Bytes};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::reads;
use node_artifacts::{ArtifactStore, PutError};
use node_storage::encrypted::content::Content;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeSet;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Component, Path, PathBuf};
use tar::{Builder, EntryType, Header};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// Files from this size on are not copied, up to [`LARGE_FILES_MAX`] of them.
const LARGE_BYTES: u64 = 4 << 20;
const LARGE_FILES_MAX: usize = 1000;
const CHUNK_BYTES: usize = 256 << 10;
/// The names in one path of a provider's archive. No region unpacks more.
const DEPTH_MAX: usize = 129;

/// A result of another task.
pub(super) struct Part {
    /// The file's path, or the folder of the archive's entries.
    pub path: String,
    pub digest: ContentDigest,
    pub size_bytes: u64,
    pub kind: PartKind,
}

#[derive(Clone, Copy)]
pub(super) enum PartKind {
    File { executable: bool },
    Archive,
}

impl TaskService {
    /// Stores a folder with `parts`, and returns the digest of its manifest and its total size.
    pub(super) async fn gather(&self, parts: Vec<Part>) -> Result<(ContentDigest, u64), TaskError> {
        let (mut files, mut copied) = (Vec::new(), Vec::new());
        for part in parts {
            match part.kind {
                PartKind::File { executable } if part.size_bytes >= LARGE_BYTES && files.len() < LARGE_FILES_MAX => {
                    files.push(FilePart {
                        path: part.path,
                        digest: part.digest,
                        size_bytes: part.size_bytes,
                        executable,
                    });
                }
                _ => copied.push(part),
            }
        }
        let (store, (sender, mut chunks)) = (&self.parts.store, mpsc::channel(4));
        let (source, runtime) = (store.clone(), Handle::current());
        spawn_blocking(move || {
            if let Err(error) = pack(&copied, &source, &runtime, ChunkWriter(sender.clone())) {
                let _ = sender.blocking_send(Err(error));
            }
        });
        let chunks = futures::stream::poll_fn(move |context| chunks.poll_recv(context));
        let archive = store.put(chunks, None, u64::MAX).await.map_err(|error| {
            let failed = |code, cause: &dyn std::fmt::Display| {
                TaskError::Refused(Reason::new(
                    code,
                    format!("failed to combine the outputs of the other task: {cause}"),
                ))
            };
            match error {
                PutError::Source(cause) => match ReadError::find(&cause).map(reads::reason) {
                    // Both can pass: the store returns, or the copy is repaired.
                    Some(reason) => failed(reason.code, &reason.detail),
                    None => failed(ReasonCode::InputLost, &cause),
                },
                PutError::TooLarge { .. } => failed(ReasonCode::InvalidTask, &error),
                other => other.into(),
            }
        })?;
        let manifest =
            Manifest::new(vec![ArchivePart { digest: archive.digest, size_bytes: archive.size_bytes }], files);
        let stored = store.put_bytes(manifest.to_bytes().into()).await?;
        Ok((stored.digest, stored.size_bytes.saturating_add(manifest.parts_bytes())))
    }
}

/// Writes `parts` as a tar archive.
fn pack(parts: &[Part], store: &ArtifactStore, runtime: &Handle, out: ChunkWriter) -> io::Result<()> {
    let mut archive = Builder::new(BufWriter::with_capacity(CHUNK_BYTES, out));
    for part in parts {
        let content = runtime.block_on(store.open_content(&part.digest))?;
        let content = content.ok_or_else(|| io::Error::other(format!("{} is no longer kept", part.path)))?;
        let content = ContentReader { content, runtime, chunk: Bytes::new() };
        match part.kind {
            PartKind::File { executable } => {
                let mut header = header(EntryType::Regular, if executable { 0o755 } else { 0o644 }, part.size_bytes);
                archive.append_data(&mut header, &part.path, content)?;
            }
            PartKind::Archive => copy_entries(content, Path::new(&part.path), &mut archive)?,
        }
    }
    archive.into_inner()?.flush()
}

/// Keeps the entries of one provider's archive in their own folder. The region that unpacks the combined archive only
/// keeps them in the whole, where a link could replace the results of other tasks.
#[derive(Default)]
struct Boundary {
    /// Digests of the paths of the symbolic links so far.
    links: BTreeSet<ContentDigest>,
}

impl Boundary {
    fn admits(&mut self, path: &Path, link_target: Option<&Path>) -> bool {
        let path: PathBuf = path.components().filter(|part| *part != Component::CurDir).collect();
        let digest = |path: &Path| ContentDigest::of(path.as_os_str().as_encoded_bytes());
        let depth = path.components().count();
        // Below a link, an entry has fewer real folders above it than its path suggests.
        let is_inside = depth <= DEPTH_MAX
            && path.components().all(|part| matches!(part, Component::Normal(_)))
            && (self.links.is_empty() || path.ancestors().skip(1).all(|above| !self.links.contains(&digest(above))));
        let Some(target) = link_target else { return is_inside };
        self.links.insert(digest(&path));
        is_inside && depth > 0 && is_safe_link(target, depth - 1)
    }
}

/// Copies the entries of an archive into `folder` of another.
pub fn copy_entries(from: impl Read, folder: &Path, to: &mut Builder<impl Write>) -> io::Result<()> {
    let limit = HeaderLimit::default();
    let mut boundary = Boundary::default();
    for entry in limit.archive(from).entries()? {
        let entry = entry?;
        let (kind, path) = (entry.header().entry_type(), folder.join(entry.path()?));
        if !boundary.admits(&entry.path()?, entry.link_name()?.as_deref().filter(|_| kind.is_symlink())) {
            return Err(io::Error::other(format!(
                "{path:?} is, or is below, a link or path that may leave its folder"
            )));
        }
        let mut header = header(kind, entry.header().mode()?, if kind.is_file() { entry.size() } else { 0 });
        header.set_mtime(entry.header().mtime()?);
        match (kind, entry.link_name()?.map(std::borrow::Cow::into_owned)) {
            (EntryType::Symlink, Some(target)) => to.append_link(&mut header, path, target)?,
            (EntryType::Link, Some(target)) => to.append_link(&mut header, path, folder.join(target))?,
            (EntryType::Directory, _) => to.append_data(&mut header, path, io::empty())?,
            (EntryType::Regular, _) => {
                // A truncated entry would shift everything after it.
                let size = entry.size();
                limit.allow_content(&entry);
                let mut content = entry.take(size);
                to.append_data(&mut header, &path, &mut content)?;
                if content.limit() > 0 {
                    return Err(io::Error::other(format!("{} is truncated", path.display())));
                }
            }
            _ => return Err(io::Error::other(format!("{} is not a file, folder or link", path.display()))),
        }
        limit.allow_headers();
    }
    Ok(())
}

fn header(kind: EntryType, mode: u32, size_bytes: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size_bytes);
    header.set_mtime(crate::service::now_ms() / 1000);
    header
}

/// Reads an artifact on a blocking thread.
struct ContentReader<'a> {
    content: Content,
    runtime: &'a Handle,
    chunk: Bytes,
}

impl Read for ContentReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            self.chunk = self.runtime.block_on(self.content.read())?.unwrap_or_default();
        }
        let count = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Passes what a blocking thread writes to an async reader.
struct ChunkWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_may_have_long_content_but_not_long_headers() {
        let copied = |name: &str| {
            let mut from = Builder::new(Vec::new());
            from.append_data(&mut header(EntryType::Regular, 0o644, 100_000), name, io::repeat(1).take(100_000))?;
            copy_entries(from.into_inner()?.as_slice(), Path::new("0"), &mut Builder::new(io::sink()))
        };
        copied("a").unwrap();
        assert!(copied(&"a".repeat(100_000)).unwrap_err().to_string().contains("64 KiB"));
    }

    #[test]
    fn links_of_one_output_cannot_reach_another() {
        let is_copied = |links: &[(&str, &str)]| {
            let mut from = Builder::new(Vec::new());
            for (path, target) in links {
                from.append_link(&mut header(EntryType::Symlink, 0o777, 0), path, target).unwrap();
            }
            copy_entries(from.into_inner().unwrap().as_slice(), Path::new("1"), &mut Builder::new(io::sink())).is_ok()
        };
        assert!(is_copied(&[("latest", "runs/7"), ("runs/7/data", "../../data")]));
        assert!(!is_copied(&[("other", "../0")]));
        assert!(!is_copied(&[(".", "0")]));
        assert!(!is_copied(&[("here", "."), ("here/other", "../0")]));
    }
}
