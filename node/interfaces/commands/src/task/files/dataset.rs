//! Uploads and downloads the folder of a dataset. Unlike a folder input, it has no file index.

use super::checkout::{Checkout, Leftovers};
use super::download::{receive_digest, receive_named, report_reuse};
use super::partial::{Download, download};
use super::reuse::LocalFiles;
use super::upload::Inputs;
use super::verifier::Verifier;
use super::{credentials_warning, digest_cache, progress, some_of, use_slashes};
use crate::client::Client;
use crate::exit::CliError;
use crate::output::Output;
use adapter_files::archive::{ArchiveError, Limits, UnpackOptions, move_file, place_file, unpack_only};
use adapter_files::folder::{
    ArchivePart, Entry, EntryKind, FilePart, IGNORE_FILE, MANIFEST_BYTES_MAX, Manifest, Selection, SourceFile,
    digest_of, list_dataset, split,
};
use adapter_files::portable::{local_path, mode_of};
use anyhow::anyhow;
use cpi::ids::ContentDigest;
use indicatif::ProgressBar;
use node_api::datasets::NewDataset;
use std::collections::BTreeMap;
use std::io::{self, Read as _, Seek as _};
use std::path::Path;
use std::sync::Arc;

/// The most files, folders and links in a dataset. Listing them takes about 1 KiB of memory each.
const ENTRIES_MAX: u64 = 20_000_000;
/// Uploads and downloads of a dataset share their cache of digests.
pub(super) const SELECTION: &str = "dataset";

fn refused(error: ArchiveError) -> CliError {
    let hint = match error {
        ArchiveError::Unsafe { .. } => Some(format!("list the link in {IGNORE_FILE}, or pass --follow-links")),
        ArchiveError::TooManyEntries(_) => Some("pack small files into archives, or split the dataset".to_owned()),
        _ => None,
    };
    CliError::Usage { message: error.to_string(), hint }
}

/// The entries of a folder, or the one entry of a file.
fn entries_of(source: &Path, follows_links: bool, output: &Output) -> Result<Vec<Entry>, CliError> {
    let meta = source.metadata().map_err(|error| CliError::usage(format!("{}: {error}", source.display())))?;
    if meta.is_file() {
        let (path, kind) = (source.file_name().unwrap_or_default(), SourceFile::new(source.to_owned(), &meta));
        return Ok(vec![Entry { path: path.into(), mode: mode_of(source, &meta), kind: EntryKind::File(kind) }]);
    }
    if !meta.is_dir() {
        return Err(CliError::usage(format!("{}: not a folder or a file", source.display())));
    }
    let selection = Selection::named(source);
    let listing = list_dataset(&selection, follows_links, ENTRIES_MAX).map_err(refused)?;
    if !listing.followed.is_empty() {
        output.say(format!("links are sent with their targets' contents: {}", some_of(&listing.followed)));
    }

    let notes = [
        ("ignored, and not sent", &listing.scan.ignored),
        ("managed by DVC but absent, so not sent (run `dvc pull`)", &listing.missing_from_dvc),
        ("sockets, pipes and devices are not sent", &listing.scan.special),
    ];
    for (note, paths) in notes.into_iter().filter(|(_, paths)| !paths.is_empty()) {
        output.warn_always(&format!("{note}: {}", some_of(paths)));
    }
    if !listing.scan.ignored.is_empty() {
        output.say(format!("to send an ignored file, add `!NAME` to {IGNORE_FILE}"));
    }
    if !listing.scan.credentials.is_empty() {
        let remedy = format!("add `!NAME` to {IGNORE_FILE} in the folder");
        output.warn_always(&credentials_warning(&listing.scan.credentials, &remedy));
    }
    Ok(listing.scan.entries)
}

/// Splits `source` into parts, and describes them in `new`. The result uploads those that the node lacks.
pub(crate) async fn prepare_folder(
    client: &Client,
    output: &Output,
    source: &Path,
    follows_links: bool,
    new: &mut NewDataset,
) -> Result<PreparedFolder, CliError> {
    let mut entries = entries_of(source, follows_links, output)?;
    use_slashes(&mut entries);
    let files = entries.iter().filter(|entry| matches!(entry.kind, EntryKind::File(_))).count();
    if files == 0 {
        return Err(CliError::usage(format!("{} has no files", source.display())));
    }
    let bar = progress(output, None, "reading");
    let mut inputs = Inputs::default();
    let mut cache = digest_cache(source, SELECTION);
    let split = split(&entries, &|count| bar.inc(count), &mut cache, &mut inputs.archive_chunks);
    let (manifest, parts) = split.map_err(refused)?;
    cache.save();
    bar.finish_and_clear();
    drop(entries);
    new.size_bytes = Some(parts.iter().map(|part| part.size_bytes).sum::<u64>() + manifest.size_bytes);
    new.files = Some(files as u64);

    let digest = manifest.digest;
    inputs.parts = parts;
    inputs.parts.push(manifest);
    new.digest = Some(inputs.rename(client).await.get(&digest).unwrap_or(&digest).to_string());
    Ok(PreparedFolder(inputs))
}

/// The parts of a dataset, before their upload.
pub(crate) struct PreparedFolder(pub(super) Inputs);

impl PreparedFolder {
    pub async fn upload(self, client: &Client, output: &Output) -> Result<(), CliError> {
        self.0.upload(client, output).await
    }
}

/// Downloads the manifest `digest`. An archive in its place is its own only part.
async fn download_manifest(client: &Client, digest: ContentDigest, size_bytes: u64) -> Result<Manifest, CliError> {
    let head = receive_digest(client, digest, &ProgressBar::hidden(), |content| {
        let mut bytes = Vec::new();
        content.take(MANIFEST_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    })
    .await?;

    if Manifest::is_manifest(&head[..head.len().min(512)]) {
        Ok(Manifest::parse(&head).map_err(anyhow::Error::new)?)
    } else {
        Ok(Manifest::new(vec![ArchivePart { digest, size_bytes }], Vec::new()))
    }
}

/// A file or folder inside a stored folder.
pub(crate) struct FolderPart {
    pub path: String,
    /// The positions of the manifest's archives that have some of it.
    pub archives: Vec<u32>,
}

impl FolderPart {
    /// The parts of `manifest` that it needs.
    fn select(&self, manifest: Manifest) -> Manifest {
        let archives = (0..).zip(manifest.archives).filter(|(at, _)| self.archives.contains(at));
        let files = manifest.files.into_iter().filter(|file| Path::new(&file.path).starts_with(&self.path));
        Manifest::new(archives.map(|(_, archive)| archive).collect(), files.collect())
    }
}

/// Downloads the folder with the manifest `digest`. What is there already is not fetched. The parts are requested by
/// their names in the manifest `listed`, if there is one. With `part`, nothing outside it is written, and nothing
/// is removed.
pub(crate) async fn download_folder(
    client: &Client,
    output: &Output,
    (digest, size_bytes): (ContentDigest, u64),
    listed: Option<ContentDigest>,
    part: Option<&FolderPart>,
    mut checkout: Checkout,
) -> Result<(), CliError> {
    let target = checkout.folder.clone();
    let target = target.as_path();
    let manifest = download_manifest(client, digest, size_bytes).await?;

    let mut names = BTreeMap::new();
    if let Some(listed) = listed {
        let listed = download_manifest(client, listed, size_bytes).await?;
        names.extend(manifest.parts().zip(listed.parts()).map(|((sha256, _), (name, _))| (sha256, name)));
    }
    let source_of = |sha256: ContentDigest| names.get(&sha256).copied().unwrap_or(sha256);

    let manifest = match part {
        Some(part) => part.select(manifest),
        None => manifest,
    };
    let only = part.map_or_else(Default::default, |part| local_path(part.path.as_bytes()));

    let (total, reading) = (manifest.parts_bytes(), progress(output, None, "comparing"));
    let folder = target.to_owned();
    let local = tokio::task::spawn_blocking(move || LocalFiles::of_dataset(&folder, total, &reading));
    let local = Arc::new(local.await.map_err(anyhow::Error::new)?);
    let (bar, mut reused_bytes) = (progress(output, Some(total), "downloading"), 0);
    let options = UnpackOptions { apply_umask: true, ..UnpackOptions::default() };
    let failed = |error: ArchiveError| CliError::from(anyhow!("failed to save the dataset: {error}"));
    for file in manifest.files {
        let (digest, size_bytes, is_executable) = (file.digest, file.size_bytes, file.executable);
        checkout.names.add_file(file.path.as_bytes())?;
        checkout.expect(&local_path(file.path.as_bytes()), false)?;
        if local.has_file(&file) || is_there(target, &file) {
            bar.inc(size_bytes);
            reused_bytes += size_bytes;
            continue;
        }
        let (folder, mode) = (target.to_owned(), if is_executable { 0o777 } else { 0o666 });
        let item = Download {
            name: &file.path,
            source: source_of(digest),
            digest,
            chunks: &[],
            size_bytes,
            is_executable,
            is_archive: false,
        };
        if let Some(whole) = download(client, &item, target, &local, &bar).await? {
            reused_bytes += whole.reused_bytes;
            move_file(&whole.path, target, &file.path, mode, &options, None).map_err(failed)?;
            continue;
        }
        receive_named(client, source_of(digest), Verifier::new(digest, &[]), &bar, move |content| {
            place_file(content, &folder, &file.path, mode, &options).map_err(failed)
        })
        .await?;
    }
    for ArchivePart { digest, size_bytes } in manifest.archives {
        if let Some(entries) = local.archive(digest) {
            for entry in entries {
                checkout.expect(&entry.path, matches!(entry.kind, EntryKind::Folder))?;
            }
            bar.inc(size_bytes);
            reused_bytes += size_bytes;
            continue;
        }
        let (folder, options) = (target.to_owned(), UnpackOptions { limits: Limits::bytes(size_bytes), ..options });
        let item = Download {
            name: "an archive",
            source: source_of(digest),
            digest,
            chunks: &[],
            size_bytes,
            is_executable: false,
            is_archive: true,
        };
        if let Some(whole) = download(client, &item, target, &local, &bar).await? {
            reused_bytes += whole.reused_bytes;
            if part.is_none() {
                checkout.expect_archive(&whole.file)?;
            }
            (&whole.file).rewind()?;
            unpack_only(&whole.file, target, ".", &only, &options).map_err(failed)?;
            continue;
        }
        let archive = receive_named(client, source_of(digest), Verifier::new(digest, &[]), &bar, move |content| {
            // Nothing is unpacked before the whole archive is verified.
            let mut archive = tempfile::tempfile_in(&folder)?;
            io::copy(&mut io::BufReader::with_capacity(256 << 10, content), &mut archive)?;
            Ok(archive)
        })
        .await?;
        if part.is_none() {
            checkout.expect_archive(&archive)?;
        }
        (&archive).rewind()?;
        unpack_only(archive, target, ".", &only, &options).map_err(failed)?;
    }
    bar.finish_and_clear();
    report_reuse(output, reused_bytes, total);

    checkout.names.report(output);
    if part.is_some() {
        return Ok(());
    }

    let Leftovers { removed, kept } = checkout.finish()?;
    if !removed.is_empty() {
        output.say(format!("removed what this version does not have: {}", some_of(&removed)));
    }
    if !kept.is_empty() {
        output.warn_always(&format!("not part of this version, and kept (--delete removes them): {}", some_of(&kept)));
    }
    Ok(())
}

fn is_there(folder: &Path, file: &FilePart) -> bool {
    let path = folder.join(local_path(file.path.as_bytes()));
    path.symlink_metadata().is_ok_and(|meta| meta.is_file() && meta.len() == file.size_bytes)
        && std::fs::File::open(path).and_then(digest_of).is_ok_and(|(digest, _)| digest == file.digest)
}
