//! Cuts sparse files without reading their holes. A hole becomes repetitions of two chunks of zeros, which are stored once.

use super::snapshot::read_whole;
use crate::chunks::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN};
use crate::store::{Chunk, ChunkSink, cut};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;

/// Holes are cut at multiples of this. The zeros at their edges are read like data.
const UNIT_BYTES: u64 = CHUNK_BYTES_MIN as u64;

/// The larger comes first.
static ZEROS: LazyLock<[Chunk; 2]> =
    LazyLock::new(|| [CHUNK_BYTES_MAX, CHUNK_BYTES_MIN].map(|length| Chunk::of(&vec![0; length])));

/// Whether a chunk stands for a part of a hole.
pub(super) fn is_hole(chunk: &Chunk) -> bool {
    ZEROS.contains(chunk)
}

/// The ranges of a file's first `length` bytes that have data, widened to whole units. The last one ends at `length`,
/// and may be empty. Moves the file's offset.
pub(crate) fn data_ranges(file: &File, length: u64) -> Vec<Range<u64>> {
    let mut ranges: Vec<Range<u64>> = Vec::new();
    let mut at = 0;
    while at < length {
        let data = match seek(file, SeekFrom::Data(at)) {
            Ok(data) => data.min(length),
            Err(Errno::NXIO) => length,
            // The file system does not report holes.
            Err(_) => at,
        };
        let hole = seek(file, SeekFrom::Hole(data)).unwrap_or(length).clamp(data, length);

        let start = data - data % UNIT_BYTES;
        let end = hole.max(data + 1).next_multiple_of(UNIT_BYTES).min(length);
        match ranges.last_mut() {
            Some(last) if last.end >= start => last.end = end,
            _ => ranges.push(start..end),
        }
        at = end;
    }
    ranges
}

/// Passes the chunks of a file's first `length` bytes to `sink`, and returns them.
pub(super) fn cut_sparse(
    path: &Path,
    file: &File,
    length: u64,
    sink: &dyn ChunkSink,
    threads: usize,
) -> io::Result<Vec<Chunk>> {
    let mut chunks = Vec::new();
    let mut uses_zeros = [false; 2];
    let mut at = 0;
    for range in data_ranges(file, length) {
        for (zeros, is_used) in ZEROS.iter().zip(&mut uses_zeros) {
            let count = (range.start - at) / zeros.size_bytes;
            chunks.extend(std::iter::repeat_n(*zeros, count as usize));
            at += count * zeros.size_bytes;
            *is_used |= count > 0;
        }

        seek(file, SeekFrom::Start(range.start))?;
        chunks.extend(read_whole(path, file, range.end - range.start, |content| cut(content, sink, threads))?);
        at = range.end;
    }

    for (zeros, _) in ZEROS.iter().zip(uses_zeros).filter(|(_, is_used)| *is_used) {
        sink.put(zeros, &vec![0; zeros.size_bytes as usize])?;
    }
    Ok(chunks)
}
