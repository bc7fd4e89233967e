//! Checks a download against its SHA-256, or against the SHA-256 of each of its chunks.

use adapter_files::chunks::Chunk;
use cpi::ids::ContentDigest;
use sha2::{Digest as _, Sha256};
use std::collections::VecDeque;
use std::io;

/// Write the content to it in order, in pieces of any length.
pub(super) struct Verifier {
    /// The current chunk, and those after it.
    expected: VecDeque<Chunk>,
    hash: Sha256,
    hashed_bytes: u64,
    has_mismatch: bool,
}

impl Verifier {
    /// Uses `chunks`, or `sha256` if there are none.
    pub fn new(sha256: ContentDigest, chunks: &[Chunk]) -> Self {
        let expected = if chunks.is_empty() { vec![Chunk::new(sha256, u64::MAX)] } else { chunks.to_vec() };
        Self { expected: expected.into(), hash: Sha256::new(), hashed_bytes: 0, has_mismatch: false }
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let Some(chunk) = self.expected.front() else {
                self.has_mismatch = true;
                return;
            };

            let left_bytes = chunk.size_bytes - self.hashed_bytes;
            if left_bytes == 0 {
                self.end_chunk();
                continue;
            }

            let (taken, rest) = bytes.split_at(left_bytes.min(bytes.len() as u64) as usize);
            self.hash.update(taken);
            self.hashed_bytes += taken.len() as u64;
            bytes = rest;
        }
    }

    fn end_chunk(&mut self) {
        let found = ContentDigest(self.hash.finalize_reset().into());
        self.has_mismatch |= self.expected.pop_front().is_some_and(|chunk| chunk.digest != found);
        self.hashed_bytes = 0;
    }

    /// Ends the content, and returns whether it was the expected one.
    pub fn finish(&mut self) -> bool {
        self.end_chunk();
        self.expected.is_empty() && !self.has_mismatch
    }
}

impl io::Write for Verifier {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(chunks: &[Chunk], content: &[u8], piece_bytes: usize) -> bool {
        let mut verifier = Verifier::new(ContentDigest::of(b"headweights"), chunks);
        content.chunks(piece_bytes).for_each(|piece| verifier.update(piece));
        verifier.finish()
    }

    #[test]
    fn only_the_whole_unchanged_content_passes_however_it_arrives() {
        let chunks = [Chunk::of(b"head"), Chunk::of(b"weights")];

        for chunks in [&chunks[..], &[]] {
            for piece_bytes in 1..=12 {
                assert!(accepts(chunks, b"headweights", piece_bytes));
                for wrong in ["", "head", "headweight", "headweights!", "Headweights", "headweightS"] {
                    assert!(!accepts(chunks, wrong.as_bytes(), piece_bytes), "{wrong:?}");
                }
            }
        }
    }
}
