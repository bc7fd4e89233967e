//! Computes the content digest of what passes through a reader or writer.

use cpi::ids::ContentDigest;
use std::io::{self, BufReader, Read, Write};

/// SHA-256 in assembly, for bulk data.
#[derive(Clone)]
pub struct Hasher(ring::digest::Context);

impl Default for Hasher {
    fn default() -> Self {
        Self(ring::digest::Context::new(&ring::digest::SHA256))
    }
}

impl Hasher {
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn finish(self) -> ContentDigest {
        ContentDigest(self.0.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes"))
    }
}

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A reader or writer that hashes and counts the bytes that pass.
pub struct Hashing<T> {
    inner: T,
    hash: Hasher,
    size_bytes: u64,
}

impl<T> Hashing<T> {
    /// Wraps `inner`.
    pub fn new(inner: T) -> Self {
        Self { inner, hash: Hasher::default(), size_bytes: 0 }
    }

    /// The digest and length of the bytes so far.
    pub fn finish(self) -> (ContentDigest, u64) {
        (self.hash.finish(), self.size_bytes)
    }

    fn add(&mut self, bytes: &[u8]) -> usize {
        self.hash.update(bytes);
        self.size_bytes += bytes.len() as u64;
        bytes.len()
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        Ok(self.add(&buffer[..count]))
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        Ok(self.add(&bytes[..count]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Reads `content` to its end and returns its digest and length.
pub fn digest_of(content: impl Read) -> io::Result<(ContentDigest, u64)> {
    let mut hashing = Hashing::new(io::sink());
    io::copy(&mut BufReader::with_capacity(256 << 10, content), &mut hashing)?;
    Ok(hashing.finish())
}
