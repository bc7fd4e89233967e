//! What a run knows of the checkpoint that it starts from: whether it has added work to it, and which of its files this
//! rank had written.

use super::Checkpoints;
use super::selection::restore_outside_link;
use super::tree::{Entry, Listing, Writers, is_log_name};
use super::unfinished::{Outlines, outlines};
use crate::archive::HeaderLimit;
use crate::archive::tree::Folder;
use crate::folder::SAVED_OUTPUTS;
use crate::ranks::VARIANTS;
use crate::store::FolderManifest;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Programs write files with these words in their names, or in these folders, before they load their checkpoint.
const SETUP_WORDS: &str =
    "args arguments cfg command config gin hparams lock merges options pid py settings sh tokenizer tokens_map vocab";
const SETUP_FOLDERS: [&str; 3] = [".hydra", ".snakemake", "wandb"];
const SETUP_BYTES_MAX: u64 = 64 << 20;
/// Any change that is made later than this after the restore is work.
const SETUP_WITHIN: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Restored {
    /// The last change that the restore made, on the file system's clock.
    changed: SystemTime,
    /// On a rank: its own part of the newest steps.
    pub own_steps: Outlines,
}

fn is_setup(path: &Path, size_bytes: u64) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let padded = format!("_{}_", name.replace(|c: char| !c.is_ascii_alphabetic(), "_"));

    let has_word = SETUP_WORDS.split(' ').any(|word| padded.contains(&format!("_{word}_")));
    let is_in_folder = path.iter().any(|part| SETUP_FOLDERS.iter().any(|folder| part == *folder));
    (has_word || is_in_folder) && size_bytes <= SETUP_BYTES_MAX
}

fn is_work(path: &Path, size_bytes: u64) -> bool {
    let is_log = is_log_name(&path.file_name().unwrap_or_default().to_string_lossy());
    size_bytes > 0 && !is_log && !path.starts_with(SAVED_OUTPUTS) && !is_setup(path, size_bytes)
}

/// Whether a checkpoint has a file that a program could continue from, and not only logs, settings and outputs.
pub fn has_work(manifest: &FolderManifest) -> bool {
    manifest.entries().any(|entry| is_work(&entry.path, entry.content.size_bytes()))
}

/// Like [`has_work`], for a tar archive. It is read only up to the first such file.
pub fn archive_has_work(tar: &mut dyn io::Read) -> io::Result<bool> {
    let limit = HeaderLimit::default();
    let mut archive = limit.archive(tar);

    for item in archive.entries()? {
        let item = item?;
        limit.allow_content(&item);
        if is_work(&item.path()?, item.size()) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Restored {
    /// Deleting files and writing settings at the start is no work. A run that fails after only that may still fall back
    /// to the previous checkpoint.
    pub fn has_new_work(&self, listing: &Listing) -> bool {
        if listing.last_change().is_some_and(|at| at > self.changed + SETUP_WITHIN) {
            return true;
        }

        let is_new = |entry: &&Entry| entry.changed > self.changed && !entry.is_folder() && listing.is_progress(entry);
        listing.entries.iter().filter(is_new).any(|entry| !is_setup(&entry.path, entry.size))
    }
}

impl Checkpoints {
    pub(super) fn describe_restored(&self, listing: &Listing) -> Restored {
        let changed = listing.entries.iter().map(|entry| entry.changed).max().unwrap_or(SystemTime::UNIX_EPOCH);

        let own = self.own_restored_paths().unwrap_or_default();
        let own_steps = outlines(listing.entries.iter().filter(|entry| own.contains(&entry.path)));
        Restored { changed, own_steps }
    }

    /// The files that this rank had written.
    fn own_restored_paths(&self) -> Option<HashSet<PathBuf>> {
        let rank = self.rank?.number;
        let manifest = self.spool(0).descriptor().ok()?.manifest;
        let variants = Path::new(VARIANTS).join(rank.to_string());

        let own = manifest.entries().filter(|entry| !entry.is_inherited);
        Some(own.map(|entry| entry.path.strip_prefix(&variants).unwrap_or(&entry.path).to_owned()).collect())
    }

    /// A link that cannot be replaced, as in a read-only folder, keeps its stored form, and is saved like that again.
    pub(super) fn restore_outside_links(&self) {
        // A selection has restored its own.
        if self.selection.is_some() {
            return;
        }

        let restore = |link: &Path| -> io::Result<()> {
            let path = self.path.join(link);
            let root = Folder::root(&self.root).map_err(io::Error::other)?;
            let parent = root.folder(path.parent().unwrap_or(Path::new(""))).map_err(io::Error::other)?;

            let modified = parent.file().metadata()?.modified()?;
            if restore_outside_link(&parent, path.file_name().unwrap_or_default())? {
                parent.file().set_modified(modified)?;
            }
            Ok(())
        };

        let listing = Listing::of(&self.root, &self.path, &Writers::new()).unwrap_or_default();
        for link in listing.entries.iter().filter(|entry| entry.kind.is_symlink()) {
            let _ = restore(&link.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunks::Chunk;
    use crate::store::{self, Content};
    use cpi::ids::ContentDigest;

    #[test]
    fn logs_and_settings_alone_are_no_work() {
        let manifest_of = |paths: &[&str]| {
            let mut manifest = FolderManifest::default();
            for path in paths {
                let content = Content::File(vec![Chunk { digest: ContentDigest::of(b"x"), size_bytes: 1 }]);
                manifest.push(&store::Entry::new(PathBuf::from(path), 0o644, 0, content)).unwrap();
            }
            manifest
        };

        assert!(!has_work(&manifest_of(&["config.json", "train.log"])));
        assert!(has_work(&manifest_of(&["config.json", "step"])));
    }

    #[test]
    fn an_archive_of_logs_and_settings_has_no_work() {
        for (paths, expected) in [(["config.json", "train.log"], false), (["train.log", "step"], true)] {
            let mut builder = tar::Builder::new(Vec::new());
            for path in paths {
                let mut header = tar::Header::new_gnu();
                header.set_size(1);
                builder.append_data(&mut header, path, &b"x"[..]).unwrap();
            }

            let bytes = builder.into_inner().unwrap();
            assert_eq!(archive_has_work(&mut bytes.as_slice()).unwrap(), expected, "{paths:?}");
        }
    }
}
