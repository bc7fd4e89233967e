//! Fills a draft from one stream that has a folder's parts end to end: its large files, and then its archives. Nothing
//! is spooled, and each part is verified while it is written. All calls block.
//!
//! Until it is complete, the draft has one more file, whose length is the number of parts that are durable. A restarted
//! process resumes after those, and within the next one if that is a large file. The name of the extra file depends on all parts, so no other stream continues the draft.

use crate::archive::{self, ArchiveError, Limits, UnpackOptions};
use crate::folder::{Hasher, Hashing};
use adapter_contract::contract::RunInput;
use adapter_contract::job::FolderParts;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::is_run_path;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

const BUFFER_BYTES: usize = 1 << 20;

/// The parts of a folder in the order of the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamedParts(Vec<StreamedPart>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct StreamedPart {
    input: RunInput,
    size_bytes: u64,
    is_archive: bool,
}

impl StreamedParts {
    /// `None` unless `part_bytes` has a length for each part.
    pub fn new(parts: FolderParts, part_bytes: &[u64]) -> Option<Self> {
        let files = parts.files.into_iter().map(|input| (input, false));
        let inputs: Vec<_> = files.chain(parts.archives.into_iter().map(|input| (input, true))).collect();
        if inputs.len() != part_bytes.len() {
            return None;
        }

        let sized = inputs.into_iter().zip(part_bytes);
        Some(Self(
            sized.map(|((input, is_archive), &size_bytes)| StreamedPart { input, size_bytes, is_archive }).collect(),
        ))
    }

    /// The length of the stream.
    pub fn size_bytes(&self) -> u64 {
        self.offset_of(self.0.len())
    }

    fn offset_of(&self, index: usize) -> u64 {
        self.0.iter().take(index).map(|part| part.size_bytes).fold(0, u64::saturating_add)
    }

    fn progress_name(&self) -> String {
        let mut hash = Hasher::default();
        self.0.iter().for_each(|part| hash.update(&part.input.digest.0));
        format!(".causeway-fill-{}", hash.finish().hex())
    }
}

/// A draft that is being filled.
#[derive(Debug)]
pub struct Filling {
    draft: PathBuf,
    parts: StreamedParts,
    progress: PathBuf,
    /// The number of parts that are durable.
    recorded: usize,
    /// What the draft has of the next part, if that is a large file. A power cut may have damaged it.
    kept_bytes: u64,
}

impl Filling {
    /// Resumes `draft`, or empties it.
    pub fn open(draft: &Path, parts: StreamedParts) -> io::Result<Self> {
        let progress = draft.join(parts.progress_name());
        if !progress.exists() {
            fs::remove_dir_all(draft)?;
            fs::create_dir(draft)?;
            File::create(&progress)?;
        }

        let recorded = progress.metadata()?.len() as usize;
        let next = parts.0.get(recorded).filter(|part| !part.is_archive && is_run_path(&part.input.path));
        let kept_bytes = next.map_or(0, |part| {
            let length = draft.join(&part.input.path).symlink_metadata().map_or(0, |meta| meta.len());
            if length <= part.size_bytes { length } else { 0 }
        });
        Ok(Self { draft: draft.to_owned(), parts, progress, recorded, kept_bytes })
    }

    /// Where the stream must begin.
    pub fn offset(&self) -> u64 {
        self.parts.offset_of(self.recorded).saturating_add(self.kept_bytes)
    }

    /// Reads the rest of the stream. If that ends early, the draft can be resumed.
    pub fn read_from(mut self, stream: &mut dyn Read) -> Result<(), Reason> {
        for index in self.recorded..self.parts.0.len() {
            self.add(&self.parts.0[index], stream)?;
            self.kept_bytes = 0;

            if index + 1 < self.parts.0.len() {
                self.record(index + 1).map_err(disk_failure)?;
            }
        }

        // This fails if the draft was evicted meanwhile, and so lacks some files.
        fs::remove_file(&self.progress).map_err(disk_failure)
    }

    fn record(&mut self, done: usize) -> io::Result<()> {
        let progress = File::options().write(true).open(&self.progress)?;
        rustix::fs::syncfs(&progress)?;
        progress.set_len(done as u64)?;
        self.recorded = done;
        Ok(())
    }

    fn add(&self, part: &StreamedPart, stream: &mut dyn Read) -> Result<(), Reason> {
        let path = &part.input.path;
        let kept: Box<dyn Read> = match self.kept_bytes {
            0 => Box::new(io::empty()),
            length => Box::new(File::open(self.draft.join(path)).map_err(disk_failure)?.take(length)),
        };
        let mut content = Hashing::new(kept.chain(stream).take(part.size_bytes));

        let written = if part.is_archive {
            archive::unpack_read_only(&mut content, &self.draft, Limits::bytes(part.size_bytes)).map(drop)
        } else {
            self.place(&part.input, &mut content)
        };
        if let Err(error @ ArchiveError::Io { .. }) = &written {
            return Err(error.reason());
        }

        // A malformed archive may be incomplete or damaged, which only the rest of the part can show.
        io::copy(&mut content, &mut io::sink()).map_err(disk_failure)?;
        let (digest, size_bytes) = content.finish();
        if size_bytes < part.size_bytes {
            return Err(Reason::new(ReasonCode::InputLost, format!("{path}: its transfer was interrupted")));
        }
        if digest != part.input.digest && self.kept_bytes > 0 {
            // The node repeats the transfer after this code.
            fs::remove_file(self.draft.join(path)).map_err(disk_failure)?;
            return Err(Reason::new(ReasonCode::AdapterDown, format!("{path}: what was kept of it is damaged")));
        }
        if digest != part.input.digest {
            // The next attempt empties the draft.
            let _ = fs::remove_file(&self.progress);
            return Err(Reason::new(
                ReasonCode::InputCorrupt,
                format!("{path}: the content does not match its digest"),
            ));
        }
        written.map_err(|error| error.reason())
    }

    /// Writes a large file under its own name, so that a crash leaves no temporary file in the folder.
    fn place(&self, input: &RunInput, content: &mut dyn Read) -> Result<(), ArchiveError> {
        if self.kept_bytes == 0 {
            // This checks the path, and creates the folders above it. No link exists before the first archive.
            let mode = if input.executable { 0o755 } else { 0o644 };
            archive::place_file(io::empty(), &self.draft, &input.path, mode, &UnpackOptions::default())?;
        }

        let failed = |error: io::Error| ArchiveError::io(Path::new(&input.path), error);
        let mut content = BufReader::with_capacity(BUFFER_BYTES, content);
        io::copy(&mut (&mut content).take(self.kept_bytes), &mut io::sink()).map_err(failed)?;

        let mut file = File::options().append(true).open(self.draft.join(&input.path)).map_err(failed)?;
        io::copy(&mut content, &mut file).map(drop).map_err(failed)
    }
}

fn disk_failure(error: io::Error) -> Reason {
    Reason::new(ReasonCode::DiskFull, format!("failed to cache a folder: {error}"))
}
