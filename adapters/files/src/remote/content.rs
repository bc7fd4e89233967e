//! What an upload writes into an object: a file of the run, or a copy of another object, which the server makes.

use super::guard::{Guard, HeaderField};
use md5::{Digest as _, Md5};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// Larger content is sent in parts of this size, or of a 10,000th of it.
pub(super) const PART_BYTES: u64 = 16 << 20;
/// The most parts that S3 accepts.
const PARTS_MAX: u64 = 10_000;
/// A part is read twice in pieces of this size, to hash it and to send it, and is never in memory as a whole.
const PIECE_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy)]
pub(super) enum Content<'a> {
    File(&'a Arc<File>),
    /// The object that `source` has found. It is always copied in parts, which are joined only if it has not changed
    /// meanwhile. SeaweedFS refuses `x-amz-copy-source-if-match` for an object that has parts itself.
    Object {
        bucket: &'a str,
        source: &'a Guard<'a>,
    },
}

impl Content<'_> {
    /// The header fields of the request that writes `range` of `size` bytes.
    pub fn fields(&self, range: Range<u64>, size: u64) -> io::Result<Vec<HeaderField>> {
        match *self {
            Self::File(file) => Ok(vec![("content-md5", data_encoding::BASE64.encode(&md5_of(file, range)?))]),
            Self::Object { bucket, source } => {
                let mut fields = vec![("x-amz-copy-source", format!("/{bucket}/{}", encoded(source.key)))];
                // Amazon S3 takes a range only of an object over 5 MB.
                if size > PART_BYTES {
                    fields.push(("x-amz-copy-source-range", format!("bytes={}-{}", range.start, range.end - 1)));
                }
                Ok(fields)
            }
        }
    }
}

/// The `UriEncode` of Signature Version 4, which leaves the slashes of a key.
fn encoded(key: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
    key.bytes().map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

/// The parts of content of this size. There is at least one.
pub(super) fn parts(size: u64) -> impl Iterator<Item = Range<u64>> {
    let part_bytes = PART_BYTES.max(size.div_ceil(PARTS_MAX));
    (0..size.div_ceil(part_bytes).max(1)).map(move |index| index * part_bytes..size.min((index + 1) * part_bytes))
}

pub(super) fn pieces(file: &Arc<File>, range: Range<u64>) -> impl Iterator<Item = io::Result<Vec<u8>>> + use<> {
    let file = Arc::clone(file);
    let end = range.end;
    range.step_by(PIECE_BYTES as usize).map(move |offset| {
        let mut piece = vec![0; PIECE_BYTES.min(end - offset) as usize];
        file.read_exact_at(&mut piece, offset).map(|()| piece)
    })
}

fn md5_of(file: &Arc<File>, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut md5 = Md5::new();
    for piece in pieces(file, range) {
        md5.update(piece?);
    }
    Ok(md5.finalize().to_vec())
}

/// The ETag of an object that was joined from parts: the MD5 of theirs, given end to end, and their number.
pub(super) fn joined_etag(sums: &[u8], count: usize) -> String {
    format!("\"{}-{count}\"", data_encoding::HEXLOWER.encode(&Md5::digest(sums)))
}

/// The ETag that an upload of the file gets, unless the bucket encrypts it with a managed key.
pub(super) async fn etag_of(file: &Arc<File>, size: u64) -> io::Result<String> {
    if size <= PART_BYTES {
        return Ok(format!("\"{}\"", data_encoding::HEXLOWER.encode(&md5_of(file, 0..size)?)));
    }

    let mut sums = Vec::new();
    for range in parts(size) {
        sums.push(md5_of(file, range)?);
        // Other files are being sent on this thread.
        tokio::task::yield_now().await;
    }
    Ok(joined_etag(&sums.concat(), sums.len()))
}
