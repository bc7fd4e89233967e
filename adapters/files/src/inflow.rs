//! Feeds pieces that arrive over a connection to blocking code that reads a stream, such as the unpacking of an archive.
//!
//! The reader has a thread of its own and outlives a lost connection, so the sender resumes at [`Inflow::offset`].

use std::io::{self, Read};
use tokio::sync::{mpsc, oneshot};

/// Pieces that may wait for the reader.
const PIECES_AHEAD: usize = 8;

/// A stream that is being read. Dropping it ends the stream, without waiting for the reader.
pub struct Inflow<T> {
    pieces: Option<mpsc::Sender<Vec<u8>>>,
    result: oneshot::Receiver<T>,
    offset: u64,
}

impl<T: Send + 'static> Inflow<T> {
    /// Starts `consume` on the part of a stream that begins at `offset`.
    pub fn start(offset: u64, consume: impl FnOnce(&mut dyn Read) -> T + Send + 'static) -> io::Result<Self> {
        let (pieces, received) = mpsc::channel(PIECES_AHEAD);
        let (finished, result) = oneshot::channel();
        std::thread::Builder::new().spawn(move || {
            let outcome = consume(&mut PieceReader { received, piece: io::Cursor::default() });
            let _ = finished.send(outcome);
        })?;
        Ok(Self { pieces: Some(pieces), result, offset })
    }

    /// Where the next piece begins.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether the reader takes more pieces.
    pub fn is_open(&self) -> bool {
        self.pieces.as_ref().is_some_and(|pieces| !pieces.is_closed())
    }

    /// Appends a piece, unless the reader has returned. If the future is dropped, nothing is appended.
    pub async fn write(&mut self, piece: Vec<u8>) {
        let length = piece.len() as u64;
        if let Some(pieces) = &self.pieces
            && pieces.send(piece).await.is_ok()
        {
            self.offset += length;
        }
    }

    /// Ends the stream and waits for the reader. Cancel safe, but must not be called again after it has returned.
    pub async fn finish(&mut self) -> io::Result<T> {
        self.pieces = None;
        (&mut self.result).await.map_err(|_| io::Error::other("the reader of the stream has panicked"))
    }
}

struct PieceReader {
    received: mpsc::Receiver<Vec<u8>>,
    piece: io::Cursor<Vec<u8>>,
}

impl Read for PieceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.position() == self.piece.get_ref().len() as u64 {
            let Some(next) = self.received.blocking_recv() else { return Ok(0) };
            self.piece = io::Cursor::new(next);
        }
        self.piece.read(buffer)
    }
}
