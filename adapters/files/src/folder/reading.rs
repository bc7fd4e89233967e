//! Hashes the content of one part, unless the cache of digests has it.

use super::digest_cache::{DigestCache, Hashed};
use super::parts::{Content, EntryKind, SourceFile};
use super::version::Trust;
use super::{Hasher, Hashing};
use crate::archive::ArchiveError;
use crate::chunks::{BackgroundChunker, CHUNKED_BYTES_MIN};
use crate::portable::path_bytes;
use cpi::ids::ContentDigest;
use std::io::{self, Write};

/// Receives the length of each piece that is read.
pub type Progress<'a> = &'a (dyn Fn(u64) + Sync);

/// `with_files` also asks for the digest of each file in an archive. All digests come from one read. Blocking.
pub(super) fn hash(
    content: &Content,
    with_files: bool,
    progress: Progress<'_>,
    cache: &mut DigestCache,
) -> Result<Hashed, ArchiveError> {
    let fingerprint = cache.is_enabled().then(|| fingerprint(content, with_files)).flatten();
    let is_current = |hashed: &Hashed| hashed.trust == Trust::Full || content.files().all(SourceFile::opens_unchanged);
    if let Some(hashed) = fingerprint.and_then(|fingerprint| cache.get(fingerprint)).filter(is_current) {
        return Ok(hashed);
    }

    let file_bytes: u64 = content.files().map(SourceFile::size_bytes).sum();
    let may_be_large = file_bytes >= CHUNKED_BYTES_MIN || matches!(content, Content::Archive(_));
    let mut pieces = Pieces { chunker: may_be_large.then(BackgroundChunker::default), progress };
    let mut whole = Hashing::new(&mut pieces);

    let mut files = Vec::new();
    let mut trust = if fingerprint.is_some() { Trust::Full } else { Trust::None };
    content.write(&mut whole, &mut |source, out| {
        let file = source.open()?;
        if trust != Trust::None {
            trust = trust.min(source.trust(&file, &mut cache.file_systems));
        }
        if !with_files {
            return source.copy(&file, 0..source.size_bytes(), out);
        }

        let mut out = Hashing::new(out);
        source.copy(&file, 0..source.size_bytes(), &mut out)?;
        files.push(out.finish().0);
        Ok(())
    })?;

    let (digest, size_bytes) = whole.finish();
    let chunks = pieces.chunker.and_then(BackgroundChunker::finish);
    let hashed = Hashed { digest, size_bytes, chunks, files, trust };
    if let Some(fingerprint) = fingerprint {
        cache.insert(fingerprint, &hashed);
    }
    Ok(hashed)
}

/// Covers all that the content is made from. `None` if some of that is not a file.
fn fingerprint(content: &Content, with_files: bool) -> Option<ContentDigest> {
    let entries = match content {
        Content::File(file) => return Some(ContentDigest::of(&file.version()?.to_bytes())),
        Content::Bytes(_) => return None,
        Content::Archive(entries) => entries,
    };

    let mut hasher = Hasher::default();
    hasher.update(&[u8::from(with_files)]);
    for entry in entries {
        let (kind, detail) = match &entry.kind {
            EntryKind::Folder => (b'd', Vec::new()),
            EntryKind::Mode => (b'm', Vec::new()),
            EntryKind::Link(target) => (b'l', path_bytes(target).into_owned()),
            EntryKind::File(file) => (b'f', file.version()?.to_bytes()),
        };

        // Paths have no zero bytes, and a version has a fixed length.
        hasher.update(&[&*path_bytes(&entry.path), &[0, kind], &entry.mode.to_be_bytes(), &detail, &[0]].concat());
    }
    Some(hasher.finish())
}

/// Cuts and counts what has been hashed.
struct Pieces<'a> {
    chunker: Option<BackgroundChunker>,
    progress: Progress<'a>,
}

impl Write for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(chunker) = &mut self.chunker {
            chunker.update(bytes)?;
        }
        (self.progress)(bytes.len() as u64);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
