//! Copies and unpacks a run's inputs into its folder, verifying their digests meanwhile.

use adapter_contract::contract::{AdapterError, RunInput};
use adapter_contract::job::RunOptions;
use adapter_files::archive::{self, ArchiveError, Limits, UnpackOptions};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use sha2::Digest as _;
use std::fs::{File, Permissions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Component, Path};

/// The disk space that a file or folder may take beyond its length.
const BLOCK_BYTES: u64 = 4096;

/// Hashes an input while it is read.
struct Source<'a> {
    input: &'a RunInput,
    file: File,
    hash: sha2::Sha256,
}

impl<'a> Source<'a> {
    fn open(input: &'a RunInput) -> Result<Self, AdapterError> {
        let file = File::open(&input.source).map_err(|error| failure(ReasonCode::InputLost, input, error))?;
        Ok(Self { input, file, hash: sha2::Sha256::new() })
    }

    /// Reads the rest, and compares the digest.
    fn verify(mut self) -> Result<(), AdapterError> {
        let input = self.input;
        io::copy(&mut BufReader::with_capacity(256 << 10, &mut self), &mut io::sink())
            .map_err(|error| failure(ReasonCode::InputLost, input, error))?;
        let found = ContentDigest(self.hash.finalize().into());
        if found != input.digest {
            return Err(failure(
                ReasonCode::InputCorrupt,
                input,
                format!("{found} where {} was expected", input.digest),
            ));
        }
        Ok(())
    }
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

fn failure(code: ReasonCode, input: &RunInput, cause: impl std::fmt::Display) -> AdapterError {
    AdapterError::passing(code, format!("input {}: {cause}", input.path))
}

pub(super) fn archive_failure(error: ArchiveError) -> AdapterError {
    match error.reason() {
        reason if reason.code == ReasonCode::DiskFull => AdapterError::passing(reason.code, reason.detail),
        reason => AdapterError::fatal(reason.code, reason.detail),
    }
}

/// Copies `input` into `work`, which must have no links yet. The copy belongs to the run. A disposable file is
/// given to the run itself, if it is on the same file system and no other input has taken it.
pub(super) fn place(work: &Path, input: &RunInput, uid: Option<u32>, options: &RunOptions) -> Result<(), AdapterError> {
    let disk = |error: io::Error| failure(ReasonCode::DiskFull, input, error);
    let mut source = Source::open(input)?;
    if let Some(parent) = Path::new(&input.path).parent() {
        make_parents(work, parent, uid).map_err(disk)?;
    }
    let mode = if input.executable { 0o700 } else { 0o600 };
    let target = work.join(&input.path);
    let is_unshared = || source.file.metadata().is_ok_and(|meta| meta.nlink() == 1);
    // A link instead of a rename leaves the file for a repeated submission.
    if options.inputs_are_disposable && is_unshared() && std::fs::hard_link(&input.source, &target).is_ok() {
        source.file.set_permissions(Permissions::from_mode(mode)).map_err(disk)?;
        std::os::unix::fs::fchown(&source.file, uid, uid).map_err(disk)?;
        return if options.inputs_need_verifying { source.verify() } else { Ok(()) };
    }
    let mut target = File::options().write(true).create_new(true).mode(mode).open(target).map_err(disk)?;
    io::copy(&mut BufReader::with_capacity(256 << 10, &mut source), &mut target).map_err(disk)?;
    source.verify()?;
    if uid.is_some() {
        std::os::unix::fs::fchown(&target, uid, uid).map_err(disk)?;
    }
    Ok(())
}

/// Unpacks the archive `input` into the folder `into` of `work`. Returns the most disk space that its entries take.
pub(super) fn unpack(
    work: &Path,
    input: &RunInput,
    into: &str,
    uid: Option<u32>,
    run_options: &RunOptions,
) -> Result<u64, AdapterError> {
    let mut source = Source::open(input)?;
    // Only sparse entries can be longer than their archive.
    let length = source.file.metadata().map_err(|error| failure(ReasonCode::InputLost, input, error))?.len();
    let options = UnpackOptions { owner: uid, limits: Limits::bytes(length), ..UnpackOptions::default() };

    let unpacked = if run_options.inputs_are_disposable && !run_options.inputs_need_verifying {
        archive::unpack(&source.file, work, into, &options)
    } else {
        let unpacked = archive::unpack(&mut source, work, into, &options);
        // A damaged archive is the node's fault, whatever its entries look like.
        source.verify()?;
        unpacked
    };
    unpacked.map(|unpacked| unpacked.bytes + unpacked.entries * BLOCK_BYTES).map_err(archive_failure)
}

/// Creates the folder `path` in `work`, which may already contain links.
pub(super) fn make_folder(work: &Path, path: &str, uid: Option<u32>) -> Result<(), AdapterError> {
    let options = UnpackOptions { owner: uid, ..UnpackOptions::default() };
    archive::unpack(io::empty(), work, path, &options).map(drop).map_err(archive_failure)
}

/// Creates the folders of `relative` under `work`, owned by the run.
fn make_parents(work: &Path, relative: &Path, uid: Option<u32>) -> io::Result<()> {
    let mut at = work.to_owned();
    for part in relative.components() {
        if let Component::Normal(name) = part {
            at.push(name);
            match std::fs::create_dir(&at) {
                Ok(()) if uid.is_some() => chown(&at, uid, uid)?,
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}
