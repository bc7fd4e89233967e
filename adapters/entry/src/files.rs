//! Lists a folder of the run, or reads one of its files.

use adapter_contract::attach::{AttachError, Refusal, RunStream};
use adapter_stream::{Listing, ListingEntry};
use nix::sys::statfs::{PROC_SUPER_MAGIC, fstatfs};
use std::fs::{File, OpenOptions};
use std::io::{self, Cursor};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use tokio::io::AsyncReadExt as _;

/// The most entries of a listing.
const ENTRIES_MAX: usize = 5000;

/// Opens a file for a client. It does not wait for the other end of a named pipe. Files in `/proc` are refused, because
/// `/proc/self` would show this process, which may hold the runner's token.
pub(crate) fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let file = options.custom_flags(nix::libc::O_NONBLOCK | nix::libc::O_NOCTTY).open(path)?;
    if fstatfs(&file)?.filesystem_type() == PROC_SUPER_MAGIC {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(file)
}

pub(crate) async fn list(path: PathBuf) -> Result<RunStream, AttachError> {
    let json = blocking(path, |path| serde_json::to_vec(&listing(path)?).map_err(io::Error::other)).await?;
    Ok(Box::new(tokio::io::join(Cursor::new(json), tokio::io::sink())))
}

pub(crate) async fn read(path: PathBuf) -> Result<RunStream, AttachError> {
    let (file, length) = blocking(path, |path| {
        let file = open(path, OpenOptions::new().read(true))?;
        let metadata = file.metadata()?;
        if metadata.is_file() { Ok((file, metadata.len())) } else { Err(io::Error::other("it is not a regular file")) }
    })
    .await?;
    let content = Cursor::new(length.to_be_bytes()).chain(tokio::fs::File::from_std(file).take(length));
    Ok(Box::new(tokio::io::join(content, tokio::io::sink())))
}

/// The stream of a virtual file.
pub(crate) fn with_content(content: &[u8]) -> RunStream {
    let length = (content.len() as u64).to_be_bytes();
    let bytes = [&length[..], content].concat();
    Box::new(tokio::io::join(io::Cursor::new(bytes), tokio::io::sink()))
}

async fn blocking<T: Send + 'static>(path: PathBuf, work: fn(&Path) -> io::Result<T>) -> Result<T, AttachError> {
    let described =
        move || work(&path).map_err(|error| Refusal::NotFound.because(format!("{}: {error}", path.display())));
    tokio::task::spawn_blocking(described).await.map_err(io::Error::other)?
}

fn listing(path: &Path) -> io::Result<Listing> {
    let (folder, mut listing) = (path.canonicalize()?, Listing::default());
    let mut found = folder.read_dir()?.flatten();
    for found in found.by_ref().take(ENTRIES_MAX) {
        let Ok(metadata) = found.path().metadata().or_else(|_| found.metadata()) else { continue };
        let mut entry = ListingEntry { name: found.file_name().to_string_lossy().into_owned(), ..Default::default() };
        (entry.is_folder, entry.size_bytes, entry.modified_s) = (metadata.is_dir(), metadata.len(), metadata.mtime());
        listing.entries.push(entry);
    }
    listing.entries.sort_by(|a, b| (!a.is_folder, &a.name).cmp(&(!b.is_folder, &b.name)));
    (listing.path, listing.truncated) = (folder.to_string_lossy().into_owned(), found.next().is_some());
    Ok(listing)
}
