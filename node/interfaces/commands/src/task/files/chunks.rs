//! Uploads a large artifact in chunks: only those that its project lacks, and from where an earlier upload stopped.

use super::upload::{Inputs, Unreadable, open_ranges};
use crate::client::Client;
use crate::exit::{CliError, Exit};
use adapter_files::chunks::{ChunkList, Chunker};
use adapter_files::folder::Part;
use cpi::ids::ContentDigest;
use futures::StreamExt as _;
use indicatif::ProgressBar;
use node_api::artifacts::UploadView;
use reqwest::Method;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// One request covers at most this much of the content, which bounds the node's work for it.
const REQUEST_BYTES_MAX: u64 = 1 << 30;
/// How long an upload goes on trying without progress. It covers a reboot of the node's machine.
const OUTAGE_MAX: Duration = Duration::from_secs(15 * 60);
/// Sets the average length of a chunk in bytes.
const AVERAGE_VARIABLE: &str = "CAUSEWAY_CHUNK_BYTES";
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The bytes of one part that the progress bar has counted.
#[derive(Clone)]
struct Position {
    bar: ProgressBar,
    bytes: Arc<AtomicU64>,
}

impl Position {
    fn advance_to(&self, bytes: u64) {
        self.bar.inc(bytes.saturating_sub(self.bytes.fetch_max(bytes, Ordering::Relaxed)));
    }
}

fn average_bytes() -> Option<usize> {
    std::env::var(AVERAGE_VARIABLE).ok()?.parse().ok()
}

/// Whether the lists that were made while the parts were hashed are the ones to upload.
pub(super) fn has_default_boundaries() -> bool {
    average_bytes().is_none()
}

/// Returns the bytes that were sent, or `None` if the part must be uploaded whole.
pub(super) async fn upload(
    client: &Client,
    inputs: &Inputs,
    part: &Part,
    bar: &ProgressBar,
    unreadable: &Unreadable,
) -> Result<Option<u64>, CliError> {
    let content = part.content.clone();
    let known = inputs.chunks_of(part).cloned();
    bar.set_message("comparing");
    let list = tokio::task::spawn_blocking(move || {
        if let Some(list) = known {
            return Ok(list);
        }
        let mut chunker = average_bytes().map_or_else(Chunker::default, Chunker::with_average);
        content.write_to(&mut chunker).map(|()| chunker.finish())
    });
    let list = list.await.map_err(anyhow::Error::new)?.map_err(|error| CliError::usage(error.to_string()))?;
    if list.as_bytes().len() as u64 > ChunkList::bytes_max(part.size_bytes) {
        return Ok(None);
    }
    bar.set_message("uploading");
    bar.reset_eta();
    let position = Position { bar: bar.clone(), bytes: Arc::default() };
    let sha256 = inputs.stated_sha256.get(&part.digest).copied();
    let upload = Upload { client, part, sha256, list, position, unreadable, sent: Arc::default() };
    let (mut reached, mut since) = (0, Instant::now());
    loop {
        let error = match upload.attempt().await {
            Ok(()) => return Ok(Some(upload.sent.load(Ordering::Relaxed))),
            Err(error) => error,
        };
        let now_reached = upload.position.bytes.load(Ordering::Relaxed);
        if now_reached > reached {
            (reached, since) = (now_reached, Instant::now());
        }
        let is_transient = match &error {
            CliError::Problem(problem) => matches!(problem.status, 409 | 502..=504) || problem.code == "rate_limited",
            error => error.exit() == Exit::Unavailable,
        };
        if !is_transient || unreadable.get().is_some() || since.elapsed() > OUTAGE_MAX {
            return Err(error);
        }
        bar.set_message("waiting for the node");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

struct Upload<'a> {
    client: &'a Client,
    part: &'a Part,
    /// Set if the part's digest is its list name.
    sha256: Option<ContentDigest>,
    list: ChunkList,
    position: Position,
    unreadable: &'a Unreadable,
    sent: Arc<AtomicU64>,
}

impl Upload<'_> {
    async fn attempt(&self) -> Result<(), CliError> {
        let (path, size_bytes) = (format!("/v1/artifacts/{}/chunks", self.part.digest), self.part.size_bytes);
        let query =
            vec![("size_bytes", Some(size_bytes.to_string())), ("sha256", self.sha256.map(|it| it.to_string()))];
        let list = self.list.as_bytes().to_vec();
        let plan: UploadView =
            self.client.send_body(Method::POST, &path, query, list.len() as u64, list.into()).await?;
        self.position.bar.set_message("uploading");
        let (mut from, mut is_stored) = (plan.next_chunk as usize, plan.is_stored);
        let mut offset: u64 = self.list.iter().take(from).map(|chunk| chunk.size_bytes).sum();
        while !is_stored {
            self.position.advance_to(offset);
            let (to, end, ranges) = self.request(&plan, from, offset);
            let length = ranges.iter().map(|range| range.end - range.start).sum();
            let mut pieces = open_ranges(&self.part.content, ranges, self.unreadable);
            // Reaching the first range of an archive may take longer than the node waits for a body.
            let first = pieces.next().await;
            let (position, sent, mut reached) = (self.position.clone(), Arc::clone(&self.sent), offset);
            let pieces = futures::stream::iter(first).chain(pieces.fuse()).inspect(move |piece| {
                let count = piece.as_ref().map_or(0, |piece| piece.len() as u64);
                sent.fetch_add(count, Ordering::Relaxed);
                reached += count;
                position.advance_to(reached);
            });
            let query = vec![("from", Some(from.to_string())), ("to", Some(to.to_string()))];
            let body = reqwest::Body::wrap_stream(pieces);
            let written: UploadView = self.client.send_body(Method::PUT, &path, query, length, body).await?;
            if !written.is_stored && to >= self.list.len() {
                return Err(
                    anyhow::anyhow!("the node has all chunks of {}, but did not store it", self.part.digest).into()
                );
            }
            (from, offset, is_stored) = (to, end, written.is_stored);
        }
        self.position.advance_to(size_bytes);
        Ok(())
    }

    /// The request that begins with chunk `from`, at `offset`: the chunk and offset at which it ends, and what it sends.
    fn request(&self, plan: &UploadView, from: usize, offset: u64) -> (usize, u64, Vec<Range<u64>>) {
        let (mut to, mut end, mut ranges) = (from, offset, Vec::new());
        while let Some(chunk) = self.list.get(to).filter(|_| end - offset < REQUEST_BYTES_MAX) {
            let later = plan.missing.get(plan.missing.partition_point(|range| range.to <= to as u64));
            if later.is_some_and(|range| range.from <= to as u64) {
                ranges.push(end..end + chunk.size_bytes);
            }
            (to, end) = (to + 1, end + chunk.size_bytes);
        }
        (to, end, ranges)
    }
}
