//! Reads artifact content from any offset, decrypting piece by piece on blocking threads.

use super::cipher::{HEAD_BYTES, PIECE_BYTES, SEALED_PIECE_BYTES, Seal, content_length, offset_of};
use super::keys::NodeKeys;
use bytes::Bytes;
use cpi::ids::ContentDigest;
use futures::Stream;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// An async reader of one artifact.
pub struct Content {
    source: Arc<Source>,
    at: u64,
    /// Read-ahead of the next piece.
    ahead: Option<JoinHandle<io::Result<Bytes>>>,
}

impl Content {
    /// A reader of `source`, positioned at its start.
    pub fn new(source: Source) -> Self {
        Self { source: Arc::new(source), at: 0, ahead: None }
    }

    /// The plaintext length.
    pub fn size_bytes(&self) -> u64 {
        self.source.size_bytes
    }

    /// Seeks to byte `offset`, clamped to the end.
    pub fn skip_to(&mut self, offset: u64) {
        self.at = offset.min(self.source.size_bytes);
        self.ahead = None;
    }

    /// Returns the next piece, or `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// Fails on an I/O error or if the file was modified on disk.
    pub async fn read(&mut self) -> io::Result<Option<Bytes>> {
        if self.at >= self.source.size_bytes {
            return Ok(None);
        }
        let reading = self.ahead.take().unwrap_or_else(|| self.begin_reading());
        let piece = reading.await.map_err(io::Error::other)??;
        self.at += piece.len() as u64;
        if self.at < self.source.size_bytes {
            self.ahead = Some(self.begin_reading());
        }
        Ok(Some(piece))
    }

    fn begin_reading(&self) -> JoinHandle<io::Result<Bytes>> {
        let (source, at) = (Arc::clone(&self.source), self.at);
        tokio::task::spawn_blocking(move || source.read(at))
    }

    /// Converts the remaining content into a stream.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        futures::stream::try_unfold(self, |mut content| async move {
            Ok::<_, io::Error>(content.read().await?.map(|piece| (piece, content)))
        })
    }
}

/// Whether a reader is expected to continue after the range that it asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Sequential,
    Random,
}

/// Content that is not one file.
pub trait Ranges: Send + Sync {
    /// Reads exactly `length` bytes at `at`, which are within the content.
    fn read(&self, at: u64, length: u64, access: Access) -> io::Result<Bytes>;
}

/// An artifact's content. All methods block.
pub struct Source {
    backing: Backing,
    size_bytes: u64,
}

enum Backing {
    /// As written by older releases.
    Plain(File),
    Encrypted(File, Seal),
    Ranges(Box<dyn Ranges>),
}

impl Source {
    /// Wraps an unencrypted file.
    pub fn plain(file: File) -> io::Result<Self> {
        let size_bytes = file.metadata()?.len();
        Ok(Self { backing: Backing::Plain(file), size_bytes })
    }

    pub fn of_ranges(size_bytes: u64, ranges: Box<dyn Ranges>) -> Self {
        Self { backing: Backing::Ranges(ranges), size_bytes }
    }

    /// Wraps the encrypted file of `digest`. Fails if it holds other content, was truncated or extended, or needs a key
    /// that is not in `keys`.
    pub fn sealed(file: File, keys: &NodeKeys, digest: &ContentDigest) -> io::Result<Self> {
        let altered = || {
            let why = format!("{digest} was altered on the disk, or its key is no longer in the node's key file");
            io::Error::new(io::ErrorKind::InvalidData, why)
        };
        let size_bytes = content_length(file.metadata()?.len()).ok_or_else(altered)?;
        let mut head = [0; HEAD_BYTES as usize];
        file.read_exact_at(&mut head, 0)?;
        let seal = Seal::of_file(keys, &head, digest).ok_or_else(altered)?;
        // Decrypting the last piece authenticates the length.
        read_piece(&file, &seal, size_bytes, last_piece(size_bytes))?;
        Ok(Self { backing: Backing::Encrypted(file, seal), size_bytes })
    }

    /// The content's length.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Reads up to one piece starting at byte `at`. The result is empty only at the end.
    pub fn read(&self, at: u64) -> io::Result<Bytes> {
        if at >= self.size_bytes {
            return Ok(Bytes::new());
        }
        let left = self.size_bytes - at;
        match &self.backing {
            Backing::Encrypted(file, seal) => {
                let piece = read_piece(file, seal, self.size_bytes, at / PIECE_BYTES)?;
                Ok(Bytes::from(piece).slice((at % PIECE_BYTES) as usize..))
            }
            Backing::Plain(file) => {
                let mut bytes = vec![0; left.min(PIECE_BYTES) as usize];
                file.read_exact_at(&mut bytes, at)?;
                Ok(bytes.into())
            }
            Backing::Ranges(ranges) => ranges.read(at, left.min(PIECE_BYTES - at % PIECE_BYTES), Access::Sequential),
        }
    }

    /// Reads exactly `length` bytes at `at`.
    pub fn read_range(&self, at: u64, length: u64) -> io::Result<Bytes> {
        if at.saturating_add(length) > self.size_bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Backing::Ranges(ranges) = &self.backing {
            return ranges.read(at, length, Access::Random);
        }

        let length = length as usize;
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let piece = self.read(at + bytes.len() as u64)?;
            bytes.extend_from_slice(&piece[..piece.len().min(length - bytes.len())]);
        }
        Ok(bytes.into())
    }
}

fn last_piece(size_bytes: u64) -> u64 {
    size_bytes.saturating_sub(1) / PIECE_BYTES
}

fn read_piece(file: &File, seal: &Seal, size_bytes: u64, number: u64) -> io::Result<Vec<u8>> {
    let left = size_bytes - number * PIECE_BYTES;
    let mut piece = vec![0; (left + SEALED_PIECE_BYTES - PIECE_BYTES).min(SEALED_PIECE_BYTES) as usize];
    file.read_exact_at(&mut piece, offset_of(number))?;
    seal.open(number, number == last_piece(size_bytes), &mut piece)?;
    Ok(piece)
}
