//! Transfers between a run's folder and URLs.

use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{Download, Upload};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// What a transfer may use. Nothing is read from this process's environment or from `~/.aws`.
#[derive(Clone, Default)]
pub struct Settings {
    /// The run's environment, overlaid with its storage secrets: `AWS_*`, the proxy variables and `SSL_CERT_FILE`.
    pub env: BTreeMap<String, String>,
    /// The most bytes that all downloads together may write.
    pub bytes_max: Option<u64>,
    /// Set this to end the transfer early, with the reason `cancelled`.
    pub cancel: Arc<AtomicBool>,
}

/// Fetches `downloads` into the run's folder `root`. Blocks; do not call it on a thread of an async runtime.
/// `progress` receives one line of text, at most once a second.
pub fn download(
    root: &Path,
    downloads: &[Download],
    settings: &Settings,
    progress: &mut dyn FnMut(&str),
) -> Result<(), Reason> {
    let _ = (root, settings, progress);
    downloads.first().map_or(Ok(()), |first| Err(Reason::new(ReasonCode::BackendUnsupported, &first.path)))
}

/// Sends `uploads` from the run's folder `root`. Blocks, and reports progress, as [`download`] does. If a required
/// upload matches nothing, the others are sent before `output_missing` is returned.
pub fn upload(
    root: &Path,
    uploads: &[Upload],
    settings: &Settings,
    progress: &mut dyn FnMut(&str),
) -> Result<(), Reason> {
    let _ = (root, settings, progress);
    uploads.first().map_or(Ok(()), |first| Err(Reason::new(ReasonCode::BackendUnsupported, &first.path)))
}
