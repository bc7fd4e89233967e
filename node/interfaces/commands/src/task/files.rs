//! The files of tasks. [`read_inputs`] and `Inputs::upload` send a document's inputs, and [`fetch_outputs`] brings a
//! task's outputs. Both directions are verified by content digest.

mod baseline;
mod bundles;
mod checkout;
mod chunks;
mod commits;
mod dataset;
mod download;
mod environment;
mod for_sdk;
mod inputs;
mod list_names;
mod metrics;
mod names;
mod originals;
mod partial;
mod planned;
mod project;
mod reuse;
mod saved;
mod upload;
mod verifier;

pub(crate) use checkout::Checkout;
pub(crate) use dataset::{FolderPart, download_folder, prepare_folder};
pub(crate) use download::{check_target, fetch_archive, fetch_outputs, fetch_outputs_since, fetch_results, is_stdout};
pub(crate) use download::{lost_copy, names_for, repairing};
pub(crate) use environment::{export_advice, usual_file};
pub(crate) use for_sdk::serve_sdk;
pub(crate) use inputs::{LinkArgs, read_inputs};
pub(crate) use metrics::metrics_warning;
pub(crate) use originals::fetch_uploads;
pub(crate) use saved::SavedState;

use crate::output::{Column, Kind, Output, column};
use adapter_files::folder::DigestCache;
use adapter_files::folder::Entry;
use adapter_files::portable::{path_bytes, path_from_bytes};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use node_api::tasks::TaskView;

pub(crate) const ARTIFACTS: &[Column] = &[
    column("PATH", "path", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("DIGEST", "digest", Kind::Text),
    column("ARCHIVE OF", "archive_of", Kind::Text),
];

/// Names shown in a message; the rest are counted.
const NAMES_SHOWN: usize = 5;

/// A progress bar on a terminal, or only a count of bytes if there is no `total`. Dropping it clears it.
pub(crate) fn progress(output: &Output, total: Option<u64>, what: &'static str) -> ProgressBar {
    if !output.draws() || total == Some(0) {
        return ProgressBar::hidden();
    }
    let (bar, template) = match total {
        Some(total) => (ProgressBar::new(total), "{msg} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec}, {eta} left"),
        None => (ProgressBar::no_length(), "{msg} {bytes} {bytes_per_sec}"),
    };
    let style = ProgressStyle::with_template(template).expect("the template is valid").progress_chars("=> ");
    bar.with_style(style).with_message(what).with_finish(ProgressFinish::AndClear)
}

/// The digests of a `selection` of the files in `source`, from `$XDG_CACHE_HOME/causeway/digests`. Blocking.
fn digest_cache(source: &std::path::Path, selection: &str) -> DigestCache {
    let folder = crate::installed::user_folder("XDG_CACHE_HOME", ".cache");
    folder.map_or_else(DigestCache::default, |folder| {
        DigestCache::open(&folder.join("causeway/digests"), source, selection)
    })
}

/// Gives listed entries the separator of a run's paths. A manifest names large files by the text of their paths.
fn use_slashes(entries: &mut [Entry]) {
    if cfg!(windows) {
        for entry in entries {
            entry.path = path_from_bytes(&path_bytes(&entry.path));
        }
    }
}

/// `"a", "b" and 3 more`.
fn some_of(paths: &[impl AsRef<std::path::Path>]) -> String {
    let shown: Vec<String> = paths.iter().take(NAMES_SHOWN).map(|path| format!("{:?}", path.as_ref())).collect();
    match paths.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Names every credential that is left out. `remedy` is how to send one.
fn credentials_warning(paths: &[std::path::PathBuf], remedy: &str) -> String {
    let names: Vec<String> = paths.iter().map(|path| format!("{path:?}")).collect();
    format!("credentials are not sent: {}; to send one, {remedy}", names.join(", "))
}

/// Names the optional outputs that a task did not return, on standard error.
pub(crate) fn warn_of_missing(output: &Output, task: &TaskView) {
    for missing in &task.missing_outputs {
        output.say(format!("optional output {:?} was not returned: {}", missing.path, missing.detail));
    }
}
