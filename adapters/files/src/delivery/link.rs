//! The protocol between a rank and its node's store, and the rank's client. Every request may be repeated.

use super::window::Window;
use super::{TRANSFER_THREADS, invalid};
use crate::engine::{get_direct, put_direct};
use crate::store::{Chunk, ChunkKey, ChunkSource, Direct, FolderManifest, encode_chunks, for_each};
use adapter_contract::chunks::{Part, StoreLink, StoreMessage};
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// Only the last piece of a manifest is shorter.
pub const MANIFEST_PIECE_BYTES: usize = 4 << 20;

/// The head of a request. Its body is a list of chunks, unless stated otherwise.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Reserves space for one page of a part's chunks. Returns those that must be sent.
    Offer {
        part: Part,
        page: usize,
    },
    UploadAddresses,
    /// The body is the chunk's content.
    Put {
        digest: ContentDigest,
    },
    /// The chunks were written to their addresses.
    Confirm,
    /// Makes one page durable. `age_ms` is the time since the program wrote the part.
    Keep {
        part: Part,
        page: usize,
        pages: usize,
        age_ms: u64,
    },
    /// Returns a piece of the manifest of a folder that the run has pinned. No body.
    Manifest {
        digest: ContentDigest,
        offset: usize,
    },
    DownloadAddresses,
    /// Returns the content of the only chunk.
    Get,
    /// Like `Get`, but may return the chunk's encrypted object with its key. Its tag then replaces the SHA-256 check.
    GetObject,
}

/// A [`Direct`] on the wire.
#[derive(Serialize, Deserialize)]
pub struct Address {
    address: String,
    key: [u8; 32],
}

impl From<Direct> for Address {
    fn from(direct: Direct) -> Self {
        Self { address: direct.address, key: direct.key.0 }
    }
}

/// What the store returns.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    pub addresses: Vec<Option<Address>>,
    /// Set if the body is an encrypted object.
    pub key: Option<[u8; 32]>,
    /// After `Keep`: the step folders that rank 0 has deleted, and that the other ranks are to delete too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_steps: Vec<PathBuf>,
    #[serde(skip)]
    pub body: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Refusal {
    Full(String),
    TooLarge(String),
    Missing(String),
    Damaged(String),
    Unavailable(String),
}

impl Refusal {
    fn of(error: &io::Error) -> Self {
        let text = error.to_string();
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full(text),
            io::ErrorKind::FileTooLarge => Self::TooLarge(text),
            io::ErrorKind::NotFound => Self::Missing(text),
            io::ErrorKind::InvalidData => Self::Damaged(text),
            _ => Self::Unavailable(text),
        }
    }

    fn into_error(self) -> io::Error {
        match self {
            Self::Full(text) => io::Error::new(io::ErrorKind::StorageFull, text),
            Self::TooLarge(text) => io::Error::new(io::ErrorKind::FileTooLarge, text),
            Self::Missing(text) => io::Error::new(io::ErrorKind::NotFound, text),
            Self::Damaged(text) => invalid(text),
            Self::Unavailable(text) => io::Error::other(text),
        }
    }
}

/// The store's side of one call.
pub fn respond(
    message: StoreMessage,
    handle: &dyn Fn(Request, Vec<u8>) -> io::Result<Response>,
) -> io::Result<StoreMessage> {
    let request = serde_json::from_slice(&message.head).map_err(|error| invalid(format!("invalid request: {error}")));
    let result = request.and_then(|request| handle(request, message.body));

    let head = serde_json::to_vec(&result.as_ref().map_err(Refusal::of))?;
    Ok(StoreMessage { head, body: result.map(|response| response.body).unwrap_or_default() })
}

/// A link whose calls fail once `is_cancelled` is set, which ends the transfer that uses it.
pub struct Interruptible {
    pub link: Arc<dyn StoreLink>,
    pub is_cancelled: Arc<AtomicBool>,
}

impl StoreLink for Interruptible {
    fn call(&self, request: StoreMessage) -> io::Result<StoreMessage> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the transfer was cancelled"));
        }
        self.link.call(request)
    }
}

pub(super) struct StoreClient<'a> {
    link: &'a dyn StoreLink,
    window: Window,
}

impl<'a> StoreClient<'a> {
    pub fn new(link: &'a dyn StoreLink) -> Self {
        Self { link, window: Window::default() }
    }

    pub fn call(&self, request: &Request, body: Vec<u8>) -> io::Result<Response> {
        let message = self.link.call(StoreMessage { head: serde_json::to_vec(request)?, body })?;
        let result: Result<Response, Refusal> = serde_json::from_slice(&message.head)?;
        Ok(Response { body: message.body, ..result.map_err(Refusal::into_error)? })
    }

    /// One entry for each of `chunks`.
    fn addresses(&self, request: &Request, chunks: &[Chunk]) -> io::Result<Vec<Option<Direct>>> {
        let mut addresses = self.call(request, encode_chunks(chunks))?.addresses;
        addresses.resize_with(chunks.len(), || None);

        let direct = |Address { address, key }| Direct { address, key: ChunkKey(key) };
        Ok(addresses.into_iter().map(|address| address.map(direct)).collect())
    }

    pub fn manifest(&self, digest: ContentDigest) -> io::Result<FolderManifest> {
        let mut bytes = Vec::new();
        loop {
            let piece = self.call(&Request::Manifest { digest, offset: bytes.len() }, Vec::new())?.body;
            bytes.extend_from_slice(&piece);
            if piece.len() < MANIFEST_PIECE_BYTES {
                return FolderManifest::parse(bytes);
            }
        }
    }

    /// Moves each chunk directly if the node has an address for it and `direct` returns true, and otherwise with
    /// `through_node`. Both get the chunk's index. Returns the chunks that moved directly.
    fn move_batch(
        &self,
        request: &Request,
        chunks: &[Chunk],
        direct: &(dyn Fn(usize, &Direct) -> io::Result<bool> + Sync),
        through_node: &(dyn Fn(usize) -> io::Result<()> + Sync),
    ) -> io::Result<Vec<Chunk>> {
        let addresses = self.addresses(request, chunks)?.into_iter().enumerate();
        let addressed: Vec<_> = addresses.filter_map(|(index, address)| Some((index, address?))).collect();
        let sizes: Vec<u64> = addressed.iter().map(|(index, _)| chunks[*index].size_bytes).collect();

        let moved = Mutex::new(BTreeSet::new());
        self.window.run(&sizes, &|position| {
            let (index, address) = &addressed[position];
            let has_moved = direct(*index, address)?;
            if has_moved {
                lock(&moved).insert(*index);
            }
            Ok(has_moved)
        })?;

        // The node serves all ranks, so it never gets a whole window at once.
        let moved = std::mem::take(&mut *lock(&moved));
        let others: Vec<usize> = (0..chunks.len()).filter(|index| !moved.contains(index)).collect();
        for_each(&others, TRANSFER_THREADS, &|index| through_node(*index))?;
        Ok(moved.into_iter().map(|index| chunks[index]).collect())
    }

    /// Stores offered chunks in parallel. `read` returns verified content.
    pub fn upload_batch(
        &self,
        chunks: &[Chunk],
        read: &(dyn Fn(&Chunk) -> io::Result<Vec<u8>> + Sync),
    ) -> io::Result<()> {
        let direct = |index: usize, address: &Direct| Ok(put_direct(address, &read(&chunks[index])?).is_ok());
        let through_node = |index: usize| {
            let chunk = &chunks[index];
            self.call(&Request::Put { digest: chunk.digest }, read(chunk)?).map(drop)
        };

        let written = self.move_batch(&Request::UploadAddresses, chunks, &direct, &through_node)?;
        if written.is_empty() { Ok(()) } else { self.call(&Request::Confirm, encode_chunks(&written)).map(drop) }
    }

    /// Fetches chunks in parallel, and calls `write` with the index and the verified content of each.
    pub fn download_batch(
        &self,
        chunks: &[Chunk],
        write: &(dyn Fn(usize, Vec<u8>) -> io::Result<()> + Sync),
    ) -> io::Result<()> {
        let direct = |index: usize, address: &Direct| match get_direct(address, &chunks[index]) {
            Ok(bytes) => write(index, bytes).map(|()| true),
            Err(_) => Ok(false),
        };
        let through_node = |index: usize| write(index, self.download_from_node(&chunks[index])?);

        self.move_batch(&Request::DownloadAddresses, chunks, &direct, &through_node).map(drop)
    }

    fn download_from_node(&self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        let response = self.call(&Request::GetObject, encode_chunks(&[*chunk]))?;
        let bytes = match response.key {
            None => response.body,
            Some(key) => match ChunkKey(key).decrypt(response.body) {
                Ok(bytes) if bytes.len() as u64 == chunk.size_bytes => return Ok(bytes),
                // The node records the damage when it reads the object itself.
                _ => self.call(&Request::Get, encode_chunks(&[*chunk]))?.body,
            },
        };
        chunk.verify(&bytes)?;
        Ok(bytes)
    }
}

impl ChunkSource for StoreClient<'_> {
    fn get(&self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        let direct = self.addresses(&Request::DownloadAddresses, &[*chunk])?.pop().flatten();
        match direct.and_then(|direct| get_direct(&direct, chunk).ok()) {
            Some(bytes) => Ok(bytes),
            None => self.download_from_node(chunk),
        }
    }
}
