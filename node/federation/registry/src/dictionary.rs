//! The active dictionary, reloaded whenever the registry activates another release.
//!
//! A request to change it becomes a difference (`edits`, checked by `fields` and `plausibility`), which is divided into
//! additions and a proposal (`plan`) and submitted to the registry (`editor`). `history` shows what each release changed.

mod editor;
mod edits;
mod fields;
mod history;
mod plan;
mod plausibility;
#[cfg(test)]
mod tests;
mod views;

pub use editor::DictionaryEditor;
pub use history::ReleaseHistory;
pub use {plan::cautions, views::change_views};

pub(crate) use editor::ReleaseOutcome;
pub(crate) use fields::load_release;

use crate::interface::{Outcome, Registry, RegistryError};
use arc_swap::ArcSwap;
use consensus_registry::command::RELEASE_CHUNK_BYTES_MAX;
use consensus_registry::{Command, Refusal, RegistryReader, Response};
use cpi::dictionary::{Dictionary, LoadDictionaryError};
use cpi::ids::ContentDigest;
use node_api::identifiers::ReleaseView;
use node_api::problem::{ApiError, Code};
use node_api::time::{rfc3339, timestamp};
use std::sync::Arc;
use tokio::sync::watch;

/// Why a release was not published.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The document is not a valid release.
    #[error(transparent)]
    Load(#[from] LoadDictionaryError),
    /// The registry refused it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The registry is unavailable.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

/// Serves and publishes dictionary releases. Clones share state.
#[derive(Clone)]
pub struct DictionaryService {
    current: Arc<ArcSwap<Dictionary>>,
    /// The active release number, for subscribers.
    release: Arc<watch::Sender<u32>>,
}

impl Default for DictionaryService {
    fn default() -> Self {
        let first = Dictionary::first();
        let release = Arc::new(watch::Sender::new(first.release()));
        Self { current: Arc::new(ArcSwap::new(first)), release }
    }
}

impl DictionaryService {
    /// The release that is active on this node.
    pub fn current(&self) -> Arc<Dictionary> {
        self.current.load_full()
    }

    /// Subscribes to the active release number.
    pub fn watch(&self) -> watch::Receiver<u32> {
        self.release.subscribe()
    }

    /// The UTC date used to check the validity of codes in requests. The registry's `apply` never uses it.
    pub fn today(&self) -> jiff::civil::Date {
        timestamp().to_zoned_datetime(jiff::tz::TimeZone::UTC).date()
    }

    /// Loads the registry's active release if it differs from the loaded one, and then returns its number.
    ///
    /// # Errors
    /// The stored release cannot be read; the loaded one stays active.
    pub fn follow(&self, reader: &RegistryReader) -> Result<Option<u32>, LoadDictionaryError> {
        let Some(summary) = reader.summary() else { return Ok(None) };
        if summary.release == self.current().release() {
            return Ok(None);
        }
        let Some(bytes) = reader.release(summary.release) else { return Ok(None) };
        let loaded = Dictionary::load(&bytes)?;
        self.current.store(Arc::new(loaded));
        self.release.send_replace(summary.release);
        Ok(Some(summary.release))
    }

    /// All releases, newest first.
    pub fn releases(&self, reader: &RegistryReader) -> Vec<ReleaseView> {
        let first = Dictionary::first();
        let active = reader.summary().map_or(first.release(), |summary| summary.release);
        let state = |release| if release == active { "active" } else { "superseded" }.to_owned();
        let mut all: Vec<ReleaseView> = reader
            .releases()
            .into_iter()
            .map(|(release, sha256, since)| ReleaseView {
                release,
                state: state(release),
                issued: rfc3339(since),
                sha256: Some(ContentDigest(sha256).hex()),
                index: None,
            })
            .collect();
        all.push(ReleaseView {
            release: first.release(),
            state: state(first.release()),
            issued: first.issued().to_string(),
            sha256: Some(ContentDigest::of(Dictionary::FIRST_RELEASE.as_bytes()).hex()),
            index: None,
        });
        all.sort_by_key(|release| std::cmp::Reverse(release.release));
        all
    }

    /// Commits a release in chunks, then activates it. If this fails midway, the committed chunks have no effect.
    pub async fn publish(&self, registry: &Arc<dyn Registry>, document: &[u8]) -> Result<ReleaseView, PublishError> {
        let loaded = Dictionary::load(document)?;
        loaded.follows(&self.current())?;
        let release = loaded.release();
        let chunks: Vec<&[u8]> = document.chunks(RELEASE_CHUNK_BYTES_MAX).collect();
        for (chunk, bytes) in chunks.iter().enumerate() {
            let chunk = u32::try_from(chunk).unwrap_or(u32::MAX);
            let command = Command::PublishRelease { release, chunk, bytes: bytes.to_vec() };
            committed(registry.submit(command).await?)?;
        }
        let sha256 = ContentDigest::of(document).0;
        let chunks = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
        committed(registry.submit(Command::ActivateRelease { release, chunks, sha256 }).await?)?;
        self.follow(&registry.reader())?;
        Ok(ReleaseView {
            release,
            state: "active".to_owned(),
            issued: loaded.issued().to_string(),
            sha256: Some(ContentDigest(sha256).hex()),
            index: None,
        })
    }
}

/// Runs `work` on a blocking thread. Parsing or comparing releases takes too long for an async one.
pub(crate) async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let joined = tokio::task::spawn_blocking(work).await;
    joined.map_err(|error| ApiError::new(Code::Internal, format!("failed to process the dictionary: {error}")))?
}

fn committed(outcome: Outcome) -> Result<(), PublishError> {
    match outcome {
        Outcome::Committed { response: Response::Refused(refusal), .. } => Err(refusal.into()),
        Outcome::Committed { .. } => Ok(()),
        Outcome::Pending => Err(RegistryError::NoQuorum.into()),
    }
}
