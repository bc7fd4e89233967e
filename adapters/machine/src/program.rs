//! Hashes plugin programs of bounded size.

use cpi::ids::ContentDigest;
use ring::digest::{Context, SHA256};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Maximum size of a plugin program.
const PROGRAM_BYTES_MAX: u64 = 1 << 30;

/// Returns the file's SHA-256.
pub fn hash(path: &Path) -> io::Result<ContentDigest> {
    copy_and_hash(&mut File::open(path)?, &mut io::sink())
}

/// Copies a program and returns its SHA-256.
pub fn copy_and_hash(from: &mut File, to: &mut dyn io::Write) -> io::Result<ContentDigest> {
    let mut hasher = Context::new(&SHA256);
    let (mut buffer, mut total) = (vec![0; 1 << 16], 0_u64);
    loop {
        let count = from.read(&mut buffer)?;
        if count == 0 {
            break;
        }
        total += count as u64;
        if total > PROGRAM_BYTES_MAX {
            return Err(io::Error::other("it is larger than 1 GiB"));
        }
        hasher.update(&buffer[..count]);
        to.write_all(&buffer[..count])?;
    }
    Ok(ContentDigest(hasher.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")))
}
