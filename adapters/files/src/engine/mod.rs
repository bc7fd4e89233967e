//! Clients of the storage engines that can hold a region's chunks: S3-compatible servers and shared file systems.
//!
//! The node uses a [`Backend`]. A rank has no credentials: it gets an address and a key for each single object, and
//! uses [`put_direct`] and [`get_direct`]. Every call blocks.

mod bucket;
mod folder;
mod request;

pub use bucket::{BucketSettings, S3Bucket};
pub use folder::SharedFolder;

use crate::chunks::Chunk;
use crate::store::{Direct, for_each};
use std::io;
use std::path::Path;

/// The object that identifies a store. Without it, the file system is not mounted or the bucket is another one.
pub const MARKER: &str = "store-id";
/// More than any encrypted chunk or page of a listing.
const OBJECT_BYTES_MAX: u64 = 16 << 20;

/// Concurrent deletions in a store that takes no batches.
const DELETING_THREADS: usize = 8;

/// Objects below one prefix. A name is `NAME` or `FOLDER/NAME`. Errors never contain a signature.
pub trait Backend: Send + Sync {
    /// Writes an object durably and atomically.
    fn put(&self, name: &str, object: Vec<u8>) -> io::Result<()>;

    /// Fails with `NotFound` if there is no such object.
    fn get(&self, name: &str) -> io::Result<Vec<u8>>;

    /// Succeeds also if there is no such object.
    fn delete(&self, name: &str) -> io::Result<()>;

    /// Like [`Self::delete`], in as few requests as the store allows.
    fn delete_all(&self, names: &[String]) -> io::Result<()> {
        for_each(names, DELETING_THREADS, &|name| self.delete(name))
    }

    /// The full names of a folder's objects.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// An address with which a rank can write this object and no other.
    fn upload_address(&self, name: &str, object_bytes: u64) -> Option<String>;

    /// The same for reading.
    fn download_address(&self, name: &str) -> Option<String>;
}

/// Encrypts a chunk and writes it to the engine. After an error, send it through the node.
pub fn put_direct(direct: &Direct, plain: &[u8]) -> io::Result<()> {
    if direct.address.starts_with('/') {
        let path = folder::mounted(Path::new(&direct.address))?;
        return folder::write(path, &direct.key.encrypt(plain)?);
    }
    request::send_direct(reqwest::Method::PUT, &direct.address, direct.key.encrypt(plain)?).map(drop)
}

/// Reads a chunk from the engine, and decrypts and verifies it. After an error, ask the node for it.
pub fn get_direct(direct: &Direct, chunk: &Chunk) -> io::Result<Vec<u8>> {
    let object = if direct.address.starts_with('/') {
        folder::read(folder::mounted(Path::new(&direct.address))?)?
    } else {
        request::send_direct(reqwest::Method::GET, &direct.address, Vec::new())?
    };

    let plain = direct.key.decrypt(object)?;
    chunk.verify(&plain)?;
    Ok(plain)
}
