//! Transfers between a run's folder and URLs: `https://`, `http://` and `s3://` inputs, and `s3://` outputs.
//!
//! The caller runs them with the run's own user and network. Each call has a runtime on the calling thread, so it may
//! block on the disk.

mod checksum;
mod content;
mod download;
mod fetch;
mod guard;
pub(crate) mod http;
mod retry;
pub(crate) mod s3;
mod source;
mod space;
#[cfg(test)]
mod tests;
mod upload;
mod walk;

pub use checksum::Checksum;
pub use fetch::{Expected, Headers, OUTAGE_MAX, Source, fetch};
pub use guard::UploadingRun;
pub use http::{Failure, client_builder, disk_failure};
pub use retry::{Retries, RetryPolicy};
pub use source::is_expired_redirect;

use crate::space::Claim;
use adapter_contract::job::{DOWNLOADS_DIGEST_VARIABLE, RunOptions};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{Download, Upload};
use cpi::units::ByteSize;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The digest of no downloads.
const NO_CONTENT: ContentDigest = ContentDigest([0; 32]);
/// Files that move at once.
const FILES_AT_ONCE: usize = 8;
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a failing request of an upload is repeated. The run keeps its resources meanwhile.
const UPLOAD_RETRY_FOR: Duration = Duration::from_secs(15 * 60);

/// The rates at which [`upload_time`] expects a slow store to take data.
const SLOW_BYTES_PER_SECOND: u64 = 4 << 20;
const SLOW_FILES_PER_SECOND: u64 = 10;

/// News of one output from [`upload_of_rank`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadEvent {
    pub(crate) index: usize,
    pub(crate) outcome: UploadOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum UploadOutcome {
    /// An entry without content of the run's own was left out. One of the other outcomes follows.
    Skipped(String),
    /// Ranks wrote different files under one name. One of the other outcomes follows.
    RanksDiffer(String),
    /// Another rank may replace an object unnoticed, because the store made no comparison. Another outcome follows.
    Unguarded,
    Sent,
    Failed(Reason),
}

/// A transfer's settings. Credentials are never read from this process's environment, `~/.aws` or a metadata service.
#[derive(Clone, Default)]
pub struct Settings {
    /// The run's environment, overlaid with its storage secrets: `AWS_*`, the proxy variables and `SSL_CERT_FILE`.
    pub env: BTreeMap<String, String>,
    /// The most bytes that all downloads together may write.
    pub bytes_max: Option<u64>,
    /// Set this to end the transfer early, with the reason `cancelled`.
    pub cancel: Arc<AtomicBool>,
    /// Uploads are marked with this run, and replace nothing that a later run of its job has written.
    pub run: Option<UploadingRun>,
}

impl Settings {
    /// Returns the first of these variables that is not empty.
    fn variable(&self, names: &[&str]) -> Option<&str> {
        let values = names.iter().filter_map(|name| self.env.get(*name));
        values.map(|value| value.trim_start_matches('\u{feff}').trim()).find(|value| !value.is_empty())
    }
}

/// Fetches `downloads` into the run's folder `root`. Blocks; do not call it on a thread of an async runtime.
/// `progress` receives one line of text, at most once a second.
pub fn download(
    root: &Path,
    downloads: &[Download],
    settings: &Settings,
    progress: &mut dyn FnMut(&str),
) -> Result<(), Reason> {
    let session = Session::new(root, settings)?;
    block_on(session.watch(download::all(&session, downloads), progress))
}

/// Like [`download`], for the inputs of a run. It fetches nothing into a restored checkpoint, and grows `claim` before
/// it writes: by the announced lengths, or else as the bytes arrive.
///
/// Returns one digest for the names and contents of all files. Fails if that differs from the one that `settings` has
/// from an earlier run.
pub fn download_for_run(
    root: &Path,
    options: &RunOptions,
    claim: Option<Claim>,
    settings: &Settings,
    progress: &mut dyn FnMut(&str),
) -> Result<ContentDigest, Reason> {
    let downloads = &options.downloads;
    if downloads.is_empty() {
        return Ok(NO_CONTENT);
    }

    // Only a first run downloads into the checkpoint, and a run may replace what it has read.
    let checkpoint = options.checkpoint.iter().map(|folder| folder.path.as_str()).filter(|path| *path != ".");
    let is_written = |from: &str| options.uploads.iter().any(|it| it.to.starts_with(from) || from.starts_with(&it.to));
    let written = downloads.iter().filter(|download| is_written(&download.from)).map(|download| download.path.as_str());

    let session = Session {
        except: crate::checkpoint::restored_folder(options),
        unpinned: checkpoint.chain(written).map(|path| root.join(path)).collect(),
        space: space::SharedSpace::new(claim),
        ..Session::new(root, settings)?
    };
    block_on(session.watch(download::all(&session, downloads), progress))?;

    let digest = session.digest.get();
    if settings.variable(&[DOWNLOADS_DIGEST_VARIABLE]).is_some_and(|earlier| earlier != digest.to_string()) {
        let paths: Vec<&str> = downloads.iter().filter(|it| it.digest.is_none()).map(|it| it.path.as_str()).collect();
        let why = format!(
            "a URL input has changed since the task's first run; put its earlier content back, or submit a new task. \
             Check {}",
            paths.join(", ")
        );
        return Err(Reason::new(ReasonCode::InputCorrupt, why));
    }
    Ok(digest)
}

/// Fails if the store would refuse one of `uploads`. Call it before the command, whose results would otherwise be lost.
/// It creates no object. Blocks, and reports progress, as [`download`] does.
pub fn check_uploads(
    root: &Path,
    uploads: &[Upload],
    settings: &Settings,
    progress: &mut dyn FnMut(&str),
) -> Result<(), Reason> {
    with_uploader(root, uploads, settings, progress, Duration::ZERO, async |uploader| uploader.check_all(uploads).await)
}

/// Sends `uploads` from the run's folder `root`. Blocks, and reports progress, as [`download`] does. If a required
/// upload matches nothing, the others are sent before `output_missing` is returned.
pub fn upload(
    root: &Path,
    uploads: &[Upload],
    settings: &Settings,
    progress: &mut dyn FnMut(&str),
) -> Result<(), Reason> {
    upload_of_rank(root, uploads, None, settings, progress, &|_| ())
}

/// Like [`upload`], and reports each output as it ends, so that the caller knows which arrived even if this is killed.
/// A rank other than the first sends only what it has written, and no rank's file is lost to another's of the same name.
pub fn upload_of_rank(
    root: &Path,
    uploads: &[Upload],
    rank: Option<crate::ranks::Rank>,
    settings: &Settings,
    progress: &mut dyn FnMut(&str),
    report: &dyn Fn(UploadEvent),
) -> Result<(), Reason> {
    with_uploader(root, uploads, settings, progress, UPLOAD_RETRY_FOR, async |uploader| {
        uploader.all(uploads, rank, report).await
    })
}

/// The time to allow for `uploads`: enough to outlast one outage and then send them, up to `bytes_max`, to a slow store.
/// Blocks while it measures them.
pub fn upload_time(root: &Path, uploads: &[Upload], bytes_max: u64) -> Duration {
    let (mut files, mut bytes) = (0, 0_u64);
    let mut count = |file: std::fs::File| {
        files += 1;
        bytes = bytes.saturating_add(file.metadata().map_or(0, |meta| meta.len()));
    };
    for output in uploads.iter().filter_map(|upload| walk::open(root, &upload.path).ok()) {
        match output {
            walk::Output::File(file) => count(file),
            walk::Output::Files(walk) => walk.flatten().for_each(|(_, file)| count(file)),
        }
    }
    let sending = bytes.min(bytes_max) / SLOW_BYTES_PER_SECOND + files / SLOW_FILES_PER_SECOND;
    UPLOAD_RETRY_FOR + Duration::from_secs(60 + sending)
}

/// Runs `work` unless there are no uploads, then aborts the multipart uploads that it left open.
fn with_uploader(
    root: &Path,
    uploads: &[Upload],
    settings: &Settings,
    progress: &mut dyn FnMut(&str),
    retry_for: Duration,
    work: impl AsyncFnOnce(&upload::Uploader<'_>) -> Result<(), Reason>,
) -> Result<(), Reason> {
    if uploads.is_empty() {
        return Ok(());
    }
    let session = Session::new(root, settings)?;
    session.http.retry_for.set(retry_for);
    let uploader = upload::Uploader::new(&session);
    block_on(async {
        let result = session.watch(work(&uploader), progress).await;
        uploader.abort_unfinished().await;
        result
    })
}

fn block_on(work: impl Future<Output = Result<(), Reason>>) -> Result<(), Reason> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build();
    let runtime =
        runtime.map_err(|error| Reason::new(ReasonCode::Internal, format!("starting a transfer: {error}")))?;
    let result = runtime.block_on(work);
    // Do not wait for a name lookup that hangs.
    runtime.shutdown_background();
    result
}

/// The state that the files of one call share.
struct Session<'a> {
    root: &'a Path,
    /// A folder that downloads leave alone.
    except: Option<&'a Path>,
    /// The files and folders that `digest` leaves out.
    unpinned: Vec<PathBuf>,
    /// Of the files so far.
    digest: Cell<ContentDigest>,
    settings: &'a Settings,
    http: http::Http,
    space: space::SharedSpace,
    /// What is being done, as in "downloading data".
    activity: RefCell<String>,
    files: Cell<u64>,
    bytes: Cell<u64>,
    /// Assumed until the store refuses one.
    has_conditional_writes: Cell<bool>,
}

impl<'a> Session<'a> {
    fn new(root: &'a Path, settings: &'a Settings) -> Result<Self, Reason> {
        let http = http::Http::new(root, settings)?;
        Ok(Self {
            root,
            except: None,
            unpinned: Vec::new(),
            digest: Cell::new(NO_CONTENT),
            settings,
            http,
            space: space::SharedSpace::default(),
            activity: RefCell::default(),
            files: Cell::new(0),
            bytes: Cell::new(0),
            has_conditional_writes: Cell::new(true),
        })
    }

    /// Adds a complete file to the digest. Files end in any order, so their hashes are combined by XOR.
    fn note_file(&self, path: &str, sha256: &[u8]) {
        self.files.update(|files| files + 1);
        if self.unpinned.iter().any(|place| self.root.join(path).starts_with(place)) {
            return;
        }

        let own = ContentDigest::of(&[sha256, path.as_bytes()].concat());
        self.digest.update(|all| ContentDigest(std::array::from_fn(|at| all.0[at] ^ own.0[at])));
    }

    /// Fails if `more` bytes, besides those already downloaded, would exceed the run's storage.
    fn check_space(&self, more: u64) -> Result<(), Reason> {
        let needed = self.bytes.get().saturating_add(more);
        let Some(limit) = self.settings.bytes_max.filter(|limit| needed > *limit) else { return Ok(()) };
        let unit: u64 = if needed > 10 << 30 { 1 << 30 } else { 1 << 20 };
        let (needed, limit) = (ByteSize(needed.div_ceil(unit).saturating_mul(unit)), ByteSize(limit));
        let detail = format!(
            "the inputs exceed the task's `storage` of {limit}: set `resources.storage` to {needed} or more, \
             plus space for other inputs and for what the command writes"
        );
        Err(Reason::new(ReasonCode::StartFailed, detail))
    }

    /// Runs `work` until it ends or is cancelled, and reports its progress.
    async fn watch(
        &self,
        work: impl Future<Output = Result<(), Reason>>,
        progress: &mut dyn FnMut(&str),
    ) -> Result<(), Reason> {
        let mut work = std::pin::pin!(work);
        let mut reported: Option<Instant> = None;
        while !self.settings.cancel.load(Ordering::Relaxed) {
            if let Ok(result) = tokio::time::timeout(CANCEL_POLL_INTERVAL, &mut work).await {
                return result;
            }
            if reported.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                reported = Some(Instant::now());
                let (files, mebibytes) = (self.files.get(), self.bytes.get() as f64 / f64::from(1 << 20));
                progress(&format!("{}: {mebibytes:.1} MiB, {files} files complete", self.activity.borrow()));
            }
        }
        Err(ReasonCode::Cancelled.into())
    }
}

/// Puts the URL or path that failed in front of a reason's detail.
fn about(subject: &str, reason: Reason) -> Reason {
    // A long subject must leave space for the cause.
    let skipped = subject.chars().count().saturating_sub(Reason::DETAIL_CHARS_MAX / 2);
    let subject: String = subject.chars().skip(skipped).collect();
    let dots = if skipped > 0 { "..." } else { "" };
    Reason::new(reason.code, format!("{dots}{subject}: {}", reason.detail))
}
