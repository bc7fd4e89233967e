//! Fills a folder with a snapshot's files. Each continues where an earlier attempt or process stopped.

use crate::client::{HubClient, Repository, retry_policy};
use crate::snapshot::{File, Hash, Snapshot};
use adapter_contract::vault::Secret;
use adapter_files::remote::{
    Checksum, Expected, Failure, Headers, OUTAGE_MAX, RetryPolicy, Source, disk_failure, fetch,
};
use cpi::reason::{Reason, ReasonCode};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use reqwest::{Response, Url};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};
use tokio::sync::oneshot;

const FILES_AT_ONCE: usize = 8;

pub(crate) struct Download<'a> {
    pub repository: Repository<'a>,
    pub snapshot: &'a Snapshot,
    pub folder: &'a Path,
    /// The bytes that have arrived.
    pub done: &'a Arc<AtomicU64>,
}

impl Download<'_> {
    /// Returns once every file is complete and verified.
    pub async fn all(&self) -> Result<(), Reason> {
        let mut running = FuturesUnordered::new();
        for file in &self.snapshot.files {
            if running.len() == FILES_AT_ONCE {
                running.next().await.transpose()?;
            }
            running.push(self.named_file(file));
        }
        while running.next().await.transpose()?.is_some() {}
        Ok(())
    }

    async fn named_file(&self, file: &File) -> Result<(), Reason> {
        self.file(file).await.map_err(|reason| {
            // The disk is the cache's, not the run's.
            let code = if reason.code == ReasonCode::DiskFull { ReasonCode::StagingFull } else { reason.code };
            Reason::new(code, format!("{}: {}", file.path, reason.detail))
        })
    }

    /// Runs the downloader on a blocking thread, which stops when this future is dropped.
    async fn file(&self, file: &File) -> Result<(), Reason> {
        let source = HubFile {
            client: self.repository.client.clone(),
            url: self.repository.file_url(&self.snapshot.commit, file),
            token: self.repository.token.cloned(),
            done: Arc::clone(self.done),
        };
        let expected = Expected { length: Some(file.size_bytes), checksum: checksum(file) };
        let path = self.folder.join(&file.path);

        let (_running, dropped) = oneshot::channel::<()>();
        let thread = tokio::task::spawn_blocking(move || {
            let target = open(&path).map_err(|error| disk_failure(&error))?;
            tokio::runtime::Handle::current().block_on(async {
                tokio::select! {
                    biased;
                    _ = dropped => Err(Reason::from(ReasonCode::Cancelled)),
                    fetched = fetch(&source, expected, target) => fetched.map(drop),
                }
            })
        });
        thread.await.unwrap_or_else(|error| Err(Reason::new(ReasonCode::Internal, error.to_string())))
    }
}

fn checksum(file: &File) -> Option<Checksum> {
    let decode = |hex: &str| data_encoding::HEXLOWER.decode(hex.as_bytes()).unwrap_or_default();
    match &file.hash {
        Hash::Sha256(hex) => Some(Checksum::listed_sha256(decode(hex))),
        Hash::GitBlob(hex) => Some(Checksum::listed_git_blob(decode(hex), file.size_bytes)),
        Hash::Unknown => None,
    }
}

/// Opens or creates a file of the draft.
fn open(path: &Path) -> io::Result<fs::File> {
    path.parent().map(fs::create_dir_all).transpose()?;

    let open = || fs::File::options().read(true).write(true).create(true).truncate(false).open(path);
    let file = match open() {
        // The node stopped while the cache made the draft read-only.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => fs::remove_file(path).and_then(|()| open()),
        other => other,
    }?;

    // Waits for the thread of a cancelled download. Some shared file systems have no locks.
    let _ = file.lock();
    Ok(file)
}

struct HubFile {
    client: HubClient,
    url: Url,
    token: Option<Secret>,
    done: Arc<AtomicU64>,
}

impl Source for HubFile {
    async fn get(&self, headers: Headers) -> Result<Response, Failure> {
        Ok(self.client.send(self.url.clone(), self.token.as_ref(), headers).await?)
    }

    async fn failure(&self, response: Response) -> Failure {
        self.client.file_failure(&self.url, &response).into()
    }

    fn retry_policy(&self) -> RetryPolicy {
        retry_policy(OUTAGE_MAX)
    }

    fn resized(&self, before: u64, after: u64) {
        self.done.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }
}
