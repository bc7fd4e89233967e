//! Bounds the headers of an untrusted tar archive. The tar reader holds an entry's long names and PAX records in memory.

use std::cell::Cell;
use std::io::{self, Read, Seek, SeekFrom};

const HEADER_BYTES_MAX: u64 = 64 << 10;

/// How far the reader of one archive may advance.
#[derive(Debug)]
pub struct HeaderLimit {
    left_bytes: Cell<u64>,
}

impl Default for HeaderLimit {
    fn default() -> Self {
        Self { left_bytes: Cell::new(HEADER_BYTES_MAX) }
    }
}

impl HeaderLimit {
    /// Opens an archive. Call [`Self::allow_content`] for each of its entries.
    pub fn archive<R: Read>(&self, reader: R) -> tar::Archive<Limited<'_, R>> {
        tar::Archive::new(Limited { reader, limit: self })
    }

    /// Lets the reader read or skip the content of the current entry, and then read the headers of the next.
    pub fn allow_content<R: Read>(&self, entry: &tar::Entry<'_, R>) {
        // The size of a sparse file includes its holes, which are not in the archive.
        let header = entry.header();
        let is_sparse = header.entry_type().is_gnu_sparse();
        let stored_bytes = if is_sparse { header.entry_size().unwrap_or(0) } else { entry.size() };

        self.left_bytes.set(stored_bytes.saturating_add(HEADER_BYTES_MAX));
    }

    /// Lets the reader read only the headers of the next entry.
    pub fn allow_headers(&self) {
        self.left_bytes.set(HEADER_BYTES_MAX);
    }

    fn advance(&self, bytes: u64) -> io::Result<()> {
        let too_long = || io::Error::other("the headers of an entry are longer than 64 KiB");
        self.left_bytes.set(self.left_bytes.get().checked_sub(bytes).ok_or_else(too_long)?);
        Ok(())
    }
}

/// A reader that fails beyond its [`HeaderLimit`].
#[derive(Debug)]
pub struct Limited<'a, R> {
    reader: R,
    limit: &'a HeaderLimit,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(buffer)?;
        self.limit.advance(count as u64)?;
        Ok(count)
    }
}

impl<R: Seek> Seek for Limited<'_, R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        // The tar reader seeks only to skip content.
        let SeekFrom::Current(distance) = to else { return Err(io::ErrorKind::Unsupported.into()) };
        self.limit.advance(distance.unsigned_abs())?;
        self.reader.seek(to)
    }
}

#[cfg(test)]
mod tests {
    use crate::ranks::{combine, writers_of};
    use std::io::{self, Read as _};
    use std::path::{Path, PathBuf};

    /// The first file is larger than any name, so an allowance that is left over from it would hide the limit.
    fn archive_with_name_of(length: usize, folder: &Path) -> PathBuf {
        let path = folder.join(length.to_string());
        let mut tar = tar::Builder::new(std::fs::File::create(&path).unwrap());

        for (name, size) in [("large".to_owned(), 1 << 20), ("n".repeat(length), 0)] {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(size);
            tar.append_data(&mut header, name, io::repeat(1).take(size)).unwrap();
        }
        tar.finish().unwrap();
        path
    }

    #[test]
    fn the_archive_of_a_rank_may_have_large_files_but_no_large_headers() {
        let folder = tempfile::tempdir().unwrap();
        let into = folder.path().join("combined");

        let usual = archive_with_name_of(200, folder.path());
        writers_of(&usual).unwrap();
        combine(&[(0, usual)], &into).unwrap();

        let oversized = archive_with_name_of(100_000, folder.path());
        for error in [writers_of(&oversized).unwrap_err(), combine(&[(0, oversized)], &into).unwrap_err()] {
            assert!(error.to_string().contains("longer than 64 KiB"), "{error}");
        }
    }
}
