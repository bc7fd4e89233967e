//! A log on disk whose middle can be deleted.
//!
//! A log always keeps a certain size. The file `NAME` holds the first half of that. The rest goes into segments named
//! `NAME.OFFSET`, of which the oldest can be deleted while the others make up about the second half. Offsets count
//! everything that was written, so they never change.

use adapter_contract::contract::LogChunk;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

/// Smaller limits are raised to this, so that a gap is always longer than its marker.
const LIMIT_MIN: u64 = 4096;
/// The segments of the smallest tail.
const TAIL_SEGMENTS: u64 = 4;
/// A segment is about this fraction of a long tail, so that a terabyte takes only some hundred files.
const LONG_TAIL_SEGMENTS: u64 = 32;

/// Returns the text that stands for `bytes` bytes which were left out of a log.
pub fn gap_marker(bytes: u64) -> String {
    format!("\n[causeway: {bytes} bytes are left out here: a long log keeps only its beginning and its end]\n")
}

/// Appends to a log. There is one writer at a time, and any number of readers.
pub(super) struct LogFile {
    path: PathBuf,
    head_bytes: u64,
    segment_bytes: u64,
    /// Offsets of the tail segments, oldest first.
    segments: Vec<u64>,
    /// The last file, opened at the first write.
    file: Option<File>,
    length: u64,
    has_new_segment: bool,
}

impl LogFile {
    /// Opens a log to append to it. Nothing is created before the first write.
    pub fn open(path: &Path, kept_bytes: u64) -> io::Result<Self> {
        let kept_bytes = kept_bytes.max(LIMIT_MIN);
        Ok(Self {
            path: path.to_owned(),
            head_bytes: kept_bytes / 2,
            segment_bytes: kept_bytes.div_ceil(2 * TAIL_SEGMENTS),
            segments: segments(path)?,
            file: None,
            length: length(path)?,
            has_new_segment: false,
        })
    }

    /// The offset of the next byte.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The bytes that are on the disk.
    pub fn stored_bytes(&self) -> u64 {
        self.segments.first().map_or(self.length, |first| self.head_bytes.min(*first) + (self.length - first))
    }

    /// Whether the tail is long enough without its oldest segment.
    pub fn can_shrink(&self) -> bool {
        self.segments.get(1).is_some_and(|second| self.length - second > (TAIL_SEGMENTS - 1) * self.segment_bytes)
    }

    /// Deletes the oldest segment. It must not be the only one.
    pub fn shrink(&mut self) -> io::Result<()> {
        found(fs::remove_file(segment(&self.path, self.segments[0])))?;
        self.segments.remove(0);
        Ok(())
    }

    /// Whether a segment was started since the last call.
    pub fn take_new_segment(&mut self) -> bool {
        std::mem::take(&mut self.has_new_segment)
    }

    /// The offset at which the last file is full. A segment is a multiple of `segment_bytes`, so it holds whole marks.
    fn end_of_last_file(&self) -> u64 {
        let Some((first, last)) = self.segments.first().zip(self.segments.last()) else { return self.head_bytes };
        let wanted = ((last - first) / LONG_TAIL_SEGMENTS).max(self.length - last).max(1);
        last.saturating_add(wanted.next_multiple_of(self.segment_bytes))
    }

    pub fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let end = self.end_of_last_file();
            if self.length >= end {
                self.start_segment(self.length)?;
                continue;
            }
            let file = match &mut self.file {
                Some(file) => file,
                empty => {
                    let last = self.segments.last().map_or_else(|| self.path.clone(), |at| segment(&self.path, *at));
                    empty.insert(File::options().create(true).append(true).open(last)?)
                }
            };
            let free = usize::try_from(end - self.length).unwrap_or(usize::MAX);
            match file.write(&bytes[..bytes.len().min(free)]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => (self.length, bytes) = (self.length + count as u64, &bytes[count..]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Adds a piece of another log to this copy of it. Bytes that the copy has are skipped. A piece beyond the end
    /// starts a new tail, which is valid only once the beginning is complete.
    pub fn copy(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if offset > self.length {
            if self.length < self.head_bytes || offset > u64::MAX / 2 {
                let message = format!("a piece at offset {offset} does not follow the {} bytes so far", self.length);
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }
            self.start_segment(offset)?;
            while self.segments.len() > 1 {
                self.shrink()?;
            }
        }
        let known = usize::try_from(self.length - offset).unwrap_or(usize::MAX);
        self.append(bytes.get(known..).unwrap_or_default())
    }

    fn start_segment(&mut self, offset: u64) -> io::Result<()> {
        // Create first, so that a reader never sees the log shrink.
        self.file = Some(File::options().create(true).append(true).open(segment(&self.path, offset))?);
        self.length = offset;
        self.segments.push(offset);
        self.has_new_segment = true;
        Ok(())
    }
}

fn segment(path: &Path, offset: u64) -> PathBuf {
    path.with_added_extension(offset.to_string())
}

/// Returns the offsets of a log's tail segments, in order.
fn segments(path: &Path) -> io::Result<Vec<u64>> {
    // The beginning is written first, and many runs leave a stream empty.
    if !path.try_exists()? {
        return Ok(Vec::new());
    }
    let prefix = format!("{}.", path.file_name().unwrap_or_default().display());
    let mut offsets = Vec::new();
    for entry in found(fs::read_dir(path.parent().unwrap_or(path)))?.into_iter().flatten() {
        let name = entry?.file_name();
        offsets.extend(name.to_str().and_then(|name| name.strip_prefix(&prefix)?.parse::<u64>().ok()));
    }
    offsets.sort_unstable();
    Ok(offsets)
}

fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn size(path: &Path) -> io::Result<u64> {
    Ok(found(fs::metadata(path))?.map_or(0, |metadata| metadata.len()))
}

/// Returns how many bytes were written to a log, including those that were left out.
pub fn length(path: &Path) -> io::Result<u64> {
    match segments(path)?.last() {
        Some(start) => Ok(start + size(&segment(path, *start))?),
        None => size(path),
    }
}

/// Returns how many bytes of a log are on the disk.
pub(super) fn stored_bytes(path: &Path) -> io::Result<u64> {
    let tail = segments(path)?.into_iter().map(|start| size(&segment(path, start)));
    tail.chain([size(path)]).sum()
}

/// Flushes a log's files to the disk.
pub fn sync(path: &Path) -> io::Result<()> {
    for path in segments(path)?.into_iter().map(|start| segment(path, start)).chain([path.to_owned()]) {
        found(File::open(path))?.map_or(Ok(()), |file| file.sync_all())?;
    }
    Ok(())
}

/// Reads at most `bytes_max` bytes from `offset`, or from the next offset that is kept. Returns that offset and the
/// bytes, which are empty only at the end.
pub fn read_kept(path: &Path, offset: u64, bytes_max: usize) -> io::Result<(u64, Vec<u8>)> {
    'list: loop {
        // List first: a file that has a successor is complete.
        let tail = segments(path)?;
        let mut files = vec![(0, path.to_owned())];
        files.extend(tail.into_iter().map(|start| (start, segment(path, start))));
        let passed = files.partition_point(|(start, _)| *start <= offset).saturating_sub(1);

        let (mut from, mut bytes) = (offset, Vec::new());
        for (start, file) in files.into_iter().skip(passed) {
            let Some(mut file) = found(File::open(file))? else {
                if start > 0 && bytes.is_empty() {
                    continue 'list;
                }
                break;
            };
            if bytes.is_empty() {
                from = from.max(start);
            }
            let Some(within) = (from + bytes.len() as u64).checked_sub(start) else { break };
            if within < file.metadata()?.len() {
                file.seek(SeekFrom::Start(within))?;
                file.take((bytes_max - bytes.len()) as u64).read_to_end(&mut bytes)?;
            }
            if bytes.len() == bytes_max {
                break;
            }
        }
        return Ok((from, bytes));
    }
}

/// Reads a log for [`Adapter::logs`](adapter_contract::contract::Adapter::logs). A [`gap_marker`] takes the place of
/// the last bytes that were left out. `ended` is whether the run had ended before the call.
pub fn read(path: &Path, offset: u64, bytes_max: usize, ended: bool) -> io::Result<LogChunk> {
    let (mut from, mut bytes) = read_kept(path, offset, bytes_max)?;
    if from > offset {
        let marker = gap_marker(from.saturating_sub(size(path)?));
        let shown = (from - offset).min(marker.len() as u64);
        // One chunk, because the gap may have grown by the next read.
        bytes.splice(..0, marker.bytes().skip(marker.len() - shown as usize));
        bytes.truncate(bytes_max);
        from -= shown;
    }
    let end = ended && from.saturating_add(bytes.len() as u64) >= length(path)?;
    Ok(LogChunk { offset: from, bytes, end })
}
