//! Decides which credentials among a folder's entries stay on the user's machine.
//!
//! A credential is sent if the user has named it, or a folder that has only credentials and their public parts, such as
//! `.ssh` or `certs`. Naming any other folder does not send the `.env` that was forgotten in it.

use super::parts::{Entry, EntryKind};
use crate::credentials::{is_listed, is_private_key, is_public};
use std::collections::BTreeSet;
use std::num::NonZero;
use std::path::{Path, PathBuf};

/// Fewer entries are not worth another thread.
const ENTRIES_PER_THREAD_MIN: usize = 1000;

/// The files to leave out of the sorted `entries` of `root`. `named` has the entries that the user has named, with the
/// empty path for `root` itself. `followed` has the links that were replaced by their targets, sorted.
pub(super) fn withheld(root: &Path, entries: &[Entry], named: &[PathBuf], followed: &[PathBuf]) -> BTreeSet<PathBuf> {
    let found = credentials_among(root, entries, followed);
    let mut withheld = found.clone();

    for named in named {
        if !found.range::<PathBuf, _>(named..).next().is_some_and(|path| path.starts_with(named)) {
            continue;
        }

        let start = entries.partition_point(|entry| entry.path < *named);
        let below = entries[start..].iter().take_while(|entry| entry.path.starts_with(named));
        let mut files = below.filter(|entry| matches!(entry.kind, EntryKind::File(_)));
        if files.all(|file| found.contains(&file.path) || is_public(&file.path)) {
            withheld.retain(|path| !path.starts_with(named));
        }
    }
    withheld
}

/// Opening each small file takes most of the time, so all cores do it.
fn credentials_among(root: &Path, entries: &[Entry], followed: &[PathBuf]) -> BTreeSet<PathBuf> {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let shares = entries.chunks(entries.len().div_ceil(threads).max(ENTRIES_PER_THREAD_MIN));
    let search = |share: &[Entry]| -> Vec<PathBuf> {
        share.iter().filter(|entry| is_credential(root, entry, followed)).map(|entry| entry.path.clone()).collect()
    };

    std::thread::scope(|scope| {
        let searches: Vec<_> = shares.map(|share| scope.spawn(move || search(share))).collect();
        searches.into_iter().flat_map(|search| search.join().expect("the search does not panic")).collect()
    })
}

fn is_credential(root: &Path, entry: &Entry, followed: &[PathBuf]) -> bool {
    let EntryKind::File(file) = &entry.kind else { return false };
    let source = root.join(&entry.path);
    let is_followed =
        || entry.path.ancestors().any(|path| followed.binary_search_by(|it| it.as_path().cmp(path)).is_ok());

    // The folder's own name counts, as in `huggingface/token`.
    is_listed(source.strip_prefix(root.parent().unwrap_or(root)).unwrap_or(&source))
        || (!followed.is_empty() && is_followed() && source.canonicalize().is_ok_and(|target| is_listed(&target)))
        || is_private_key(&source, file.size_bytes())
}
