//! Uploads those artifacts of a task's inputs that the node does not have.

use super::saved::{EarlierFiles, SavedState};
use super::{planned, progress, some_of};
use crate::client::Client;
use crate::exit::CliError;
use crate::output::{Output, bytes};
use adapter_files::archive::ArchiveError;
use adapter_files::buffers;
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use adapter_files::folder::{ArchiveChunks, Content, FileIndex, Part};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use cpi::task::job::{FolderInput, TaskDocument};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use indicatif::ProgressBar;
use node_api::artifacts::{DIGESTS_MAX, DigestList, MissingArtifacts};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;

/// Concurrent uploads. The node syncs each artifact, and this overlaps the waits.
const UPLOADS_AT_ONCE: usize = 4;
/// Pieces that are read ahead of the network.
const PIECES_AHEAD: usize = 4;

/// The artifacts of a document's local inputs.
#[derive(Default)]
pub(crate) struct Inputs {
    /// Inputs that are single files.
    pub(super) files: Vec<Part>,
    /// The parts and manifests of folders.
    pub(super) parts: Vec<Part>,
    /// The file index, which is the document's last folder.
    index: Option<Part>,
    /// All local files that are sent, by their paths in the run's folder.
    pub(super) sent: FileIndex,
    pub(super) archive_chunks: ArchiveChunks,
    /// The parts whose SHA-256 the document states, and which keep it as their name.
    pub(super) demanded: BTreeSet<ContentDigest>,
    /// The SHA-256 of each part that has got its list name.
    pub(super) stated_sha256: BTreeMap<ContentDigest, ContentDigest>,
}

impl Inputs {
    /// Adds the file index to `spec`, or replaces it.
    pub(super) fn set_index(&mut self, spec: &mut TaskDocument, index: Vec<u8>) {
        let (digest, size_bytes) = (ContentDigest::of(&index), index.len() as u64);
        if self.index.replace(Part { digest, size_bytes, content: Content::Bytes(index) }).is_some() {
            spec.job.folders.pop();
        }
        spec.job.folders.push(FolderInput { path: ".".to_owned(), digest, size_bytes });
    }

    /// Whether the run gets a local file at `path` that is not a result of an earlier run.
    pub(crate) fn sends_as_code(&self, spec: &TaskDocument, path: &Path) -> bool {
        self.sent.contains(path) && !EarlierFiles::of(spec, SavedState::Send).is_result(path)
    }

    pub(super) fn index_bytes(&self) -> Option<&[u8]> {
        match &self.index.as_ref()?.content {
            Content::Bytes(index) => Some(index),
            _ => None,
        }
    }

    /// Saves the files' times for [`Self::restore_times`].
    pub(crate) fn save_times(&self, plan: &str, output: &Output) {
        if let Some(index) = self.index_bytes()
            && let Err(error) = planned::save(plan, index)
        {
            output.say(format!("warning: cannot save the files' times, so touching one invalidates the plan: {error}"));
        }
    }

    /// Gives the files the times that they had when `plan` was made.
    pub(crate) fn restore_times(&mut self, spec: &mut TaskDocument, plan: Option<&str>) {
        if let Some(index) = plan.filter(|_| self.index.is_some()).and_then(planned::load) {
            self.set_index(spec, index);
        }
    }

    /// Uploads what the node does not have, with a progress bar.
    ///
    /// A single file must not change meanwhile. A file in a folder may grow, as a log does; the task then gets what it
    /// held when it was read.
    pub(crate) async fn upload(&self, client: &Client, output: &Output) -> Result<(), CliError> {
        let missing = self.missing(client).await?;
        let total: u64 = missing.iter().map(|part| part.size_bytes).sum();
        let bar = progress(output, Some(total), "uploading");
        let uploads: Vec<_> = missing.into_iter().map(|part| upload(client, self, part, &bar)).collect();
        let sent: Vec<u64> = futures::stream::iter(uploads).buffer_unordered(UPLOADS_AT_ONCE).try_collect().await?;
        let sent: u64 = sent.into_iter().sum();
        bar.finish_and_clear();
        if sent < total {
            output.detail(format!("uploaded {} of {}; the node had the rest", bytes(sent), bytes(total)));
        }
        self.files.iter().try_for_each(check_unchanged)?;
        let changed: Vec<&Path> = self.parts.iter().flat_map(|part| part.content.changed_files()).collect();
        if !changed.is_empty() {
            output.say(format!("warning: changed during the upload, and sent as before: {}", some_of(&changed)));
        }
        Ok(())
    }

    /// Prints how much a submission would upload, if anything. Prints nothing if the node does not respond.
    pub(crate) async fn report_missing(&self, client: &Client, output: &Output) {
        let missing = self.missing(client).await.unwrap_or_default();
        if !missing.is_empty() {
            let total = bytes(missing.iter().map(|part| part.size_bytes).sum());
            output.say(format!("{total} of inputs are not uploaded yet; `task run` uploads them, and the plan allows for their transfer"));
        }
    }

    async fn missing(&self, client: &Client) -> Result<Vec<&Part>, CliError> {
        let all = self.files.iter().chain(&self.parts).chain(&self.index);
        let distinct: BTreeMap<ContentDigest, &Part> = all.map(|part| (part.digest, part)).collect();
        let distinct: Vec<&Part> = distinct.into_values().collect();
        let mut missing = Vec::new();
        for batch in distinct.chunks(DIGESTS_MAX) {
            let reply = ask_at_once(client, batch.iter().map(|part| part.digest)).await?;
            let lacked: BTreeSet<String> = reply.missing.into_iter().collect();
            missing.extend(batch.iter().copied().filter(|part| lacked.contains(&part.digest.to_string())));
        }
        Ok(missing)
    }
}

/// Asks which of `digests` the node lacks.
pub(super) async fn ask_at_once(
    client: &Client,
    digests: impl Iterator<Item = ContentDigest>,
) -> Result<MissingArtifacts, CliError> {
    let digests = digests.map(|digest| digest.to_string()).collect();
    let reply = client.post_as::<MissingArtifacts>("/v1/artifacts:missing", &DigestList { digests }).await?;
    Ok(MissingArtifacts::clone(&reply))
}

fn check_unchanged(part: &Part) -> Result<(), CliError> {
    let changed: Vec<&Path> = part.content.changed_files().collect();
    if changed.is_empty() {
        return Ok(());
    }
    Err(CliError::Usage {
        message: format!("{} changed during the upload; nothing was submitted", some_of(&changed)),
        hint: Some("wait until nothing writes to it, and repeat the command".to_owned()),
    })
}

/// Why a part could not be read.
pub(super) type Unreadable = Arc<OnceLock<String>>;

/// Reads `ranges` of `content` on a blocking thread.
pub(super) fn open_ranges(
    content: &Content,
    ranges: Vec<Range<u64>>,
    unreadable: &Unreadable,
) -> BoxStream<'static, io::Result<Bytes>> {
    let (sender, mut pieces) = mpsc::channel(PIECES_AHEAD);
    let (content, unreadable) = (content.clone(), Arc::clone(unreadable));
    tokio::task::spawn_blocking(move || {
        let mut writer = PieceWriter(sender);
        // A write fails only if the request has ended, and that reports its own error.
        if let Err(error @ ArchiveError::Io { .. }) = content.write_ranges(&ranges, &mut writer) {
            let _ = unreadable.set(error.to_string());
            let _ = writer.0.blocking_send(Err(io::Error::other(error)));
        }
    });
    futures::stream::poll_fn(move |context| pieces.poll_recv(context)).boxed()
}

/// Returns the bytes that were sent.
async fn upload(client: &Client, inputs: &Inputs, part: &Part, bar: &ProgressBar) -> Result<u64, CliError> {
    let unreadable = Unreadable::default();
    let send = async {
        if part.size_bytes >= CHUNKED_BYTES_MIN
            && let Some(sent) = super::chunks::upload(client, inputs, part, bar, &unreadable).await?
        {
            return Ok(sent);
        }
        let open = || open_ranges(&part.content, std::iter::once(0..part.size_bytes).collect(), &unreadable);
        let bar = bar.clone();
        client.upload_stream(part.digest, part.size_bytes, open, move |count| bar.inc(count)).await?;
        Ok::<_, CliError>(part.size_bytes)
    };
    let error = match send.await {
        Ok(sent) => return Ok(sent),
        Err(error) => error,
    };
    let is_mismatch =
        matches!(&error, CliError::Problem(problem) if problem.reason.as_deref() == Some("input_corrupt"));
    if is_mismatch || unreadable.get().is_some() {
        check_unchanged(part)?;
    }
    Err(unreadable.get().map_or(error, CliError::usage))
}

/// Forwards a blocking thread's writes to a request body.
struct PieceWriter(mpsc::Sender<io::Result<Bytes>>);

impl io::Write for PieceWriter {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Ok(buffers::share(buffers::copy_of(piece)))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
