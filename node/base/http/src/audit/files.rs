//! Writes the log's files: appends and syncs records, rotates, and expires old files. Everything here blocks.

use super::chain::{Head, Link, SEQ_MAX};
use super::reader::{LogFile, NUMBER_MAX, file_name, if_found};
use super::{CHECKPOINT_FILE, FILE, RESTORE_MARKER, event};
use node_api::audit::{AuditCheckpoint, AuditEntry};
use node_api::time::system_time;
use node_config::AuditSection;
use node_storage::gate::{self, Action};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Bytes written per sync.
const SYNC_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct Files {
    folder: PathBuf,
    config: AuditSection,
    current: LogFile,
    /// The newest record on disk.
    pub head: Head,
    /// When it was written.
    pub written: SystemTime,
    /// Whether the next append first looks for files to expire.
    pub expiry_due: bool,
    is_restored: bool,
}

impl Files {
    /// Finds the end of the chain. Also returns the events that must be appended first.
    pub fn open(folder: &Path, config: AuditSection) -> io::Result<(Self, Vec<AuditEntry>)> {
        let (current, torn_bytes) = open_current(folder)?;
        let files = LogFile::open_all(folder)?;
        let last = files.iter().rev().find_map(|file| file.head().transpose()).transpose()?;
        // If the log ends before its checkpoint, continue from the checkpoint, so that the loss stays visible.
        let signed = if_found(std::fs::read(folder.join(CHECKPOINT_FILE)))?
            .and_then(|text| serde_json::from_slice::<AuditCheckpoint>(&text).ok())
            .filter(|signed| signed.seq < SEQ_MAX && signed.hash.len() == 64)
            .map(|signed| Head { seq: signed.seq, hash: signed.hash });
        let head = last.into_iter().chain(signed).max_by_key(|head| head.seq).unwrap_or_default();

        let mut events = Vec::new();
        if head.seq == 0 && files.iter().any(|file| file.bytes > 0) {
            let (mut lines, mut digest) = (0_u64, Sha256::new());
            for file in &files {
                file.lines(|line| {
                    lines += 1;
                    digest.update(line);
                    true
                })?;
            }
            events.push(event(
                "upgraded",
                json!({ "lines": lines, "sha256": data_encoding::HEXLOWER.encode(&digest.finalize()) }),
            ));
        }
        let backup = if_found(std::fs::read_to_string(folder.join(RESTORE_MARKER)))?;
        if let Some(time) = &backup {
            events.push(event("restored", json!({ "backup_time": time.parse::<jiff::Timestamp>().ok() })));
        }
        if torn_bytes > 0 {
            events.push(event("torn_line", json!({ "bytes": torn_bytes })));
        }
        let (written, is_restored) = (current.file.metadata()?.modified()?, backup.is_some());
        Ok((Self { folder: folder.to_owned(), config, current, head, written, expiry_due: true, is_restored }, events))
    }

    /// Appends and syncs `entries`. On failure, those that were not written remain.
    pub fn append(&mut self, entries: &mut Vec<AuditEntry>) -> io::Result<()> {
        // If someone replaced the file, later records must not go to the unlinked one.
        let own = (self.current.file.metadata()?.ino(), self.current.bytes);
        if if_found(self.path(0).metadata())?.is_none_or(|found| (found.ino(), found.len()) != own) {
            self.current = open_current(&self.folder)?.0;
        }
        while !entries.is_empty() {
            if self.current.bytes >= self.config.file_bytes_max {
                self.rotate()?;
            }
            self.write(entries, self.config.file_bytes_max.min(self.current.bytes + SYNC_BYTES_MAX))?;
            self.expire()?;
        }
        if std::mem::take(&mut self.is_restored) {
            if_found(std::fs::remove_file(self.folder.join(RESTORE_MARKER)))?;
        }
        self.expire()
    }

    fn path(&self, number: u32) -> PathBuf {
        self.folder.join(file_name(number))
    }

    /// Moves entries to the current file until it has `bytes_max` bytes.
    fn write(&mut self, entries: &mut Vec<AuditEntry>, bytes_max: u64) -> io::Result<()> {
        let (mut head, mut text, mut count) = (self.head.clone(), Vec::new(), 0);
        while count < entries.len() && self.current.bytes + (text.len() as u64) < bytes_max {
            head.append(&mut entries[count], &mut text);
            count += 1;
        }
        let file = &mut self.current.file;
        if let Err(error) = file.write_all(&text).and_then(|()| file.sync_data()) {
            // A partial write would corrupt the next line.
            let _ = file.set_len(self.current.bytes);
            return Err(error);
        }
        self.current.bytes += text.len() as u64;
        self.head = head;
        self.written = system_time();
        entries.drain(..count);
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        // Stop at the first free number, so that repeating an interrupted rotation shifts no file twice.
        let free = (1..NUMBER_MAX).find(|number| !self.path(*number).exists());
        let free = free.ok_or_else(|| io::Error::other("expired files of the audit log cannot be deleted"))?;

        // The file's time decides when it expires, and the kernel took it from a clock that may be wrong.
        if let Err(error) = self.current.file.set_modified(self.written) {
            tracing::debug!(%error, "failed to set the time of a file of the audit log");
        }

        for number in (0..free).rev() {
            std::fs::rename(self.path(number), self.path(number + 1))?;
        }
        self.current = open_current(&self.folder)?.0;
        self.expiry_due = true;
        Ok(())
    }

    /// Deletes the files past retention, oldest first. Each deletion is recorded in the log beforehand.
    fn expire(&mut self) -> io::Result<()> {
        if !self.expiry_due || !gate::allows(Action::ExpireRecords) {
            return Ok(());
        }
        let age_max = Duration::from_secs(u64::from(self.config.retention_days) * 86_400);
        for number in (1..=NUMBER_MAX).rev() {
            let Some(file) = if_found(File::open(self.path(number)))? else { continue };
            let age = system_time().duration_since(file.metadata()?.modified()?).unwrap_or_default();
            let is_old = !age_max.is_zero() && age > age_max;
            if number < self.config.files_max && !is_old {
                break;
            }
            let through = LogFile::new(file)?.head()?.unwrap_or_default().seq;
            let setting = if is_old { "audit.retention_days" } else { "audit.files_max" };
            self.write(&mut vec![event("expired", json!({ "through": through, "setting": setting }))], u64::MAX)?;
            if let Err(error) = std::fs::remove_file(self.path(number)) {
                tracing::warn!(%error, number, "failed to delete an expired file of the audit log");
                break;
            }
        }
        self.expiry_due = false;
        Ok(())
    }
}

/// Opens or creates the current file. Removes a last line that a crash cut short, and returns its length.
fn open_current(folder: &Path) -> io::Result<(LogFile, u64)> {
    let mut file = OpenOptions::new().create(true).read(true).append(true).mode(0o600).open(folder.join(FILE))?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    let found = LogFile::new(file.try_clone()?)?;
    let (last, mut torn_bytes) = (found.last_line()?, 0);
    if !last.is_empty() && !last.ends_with(b"\n") {
        if Link::parse(&last).is_some() {
            file.write_all(b"\n")?;
        } else {
            torn_bytes = last.len() as u64;
            file.set_len(found.bytes - torn_bytes)?;
        }
    }
    // A killed process may have left records unsynced, and checkpoints must cover only durable ones.
    file.sync_data()?;
    File::open(folder)?.sync_all()?;
    Ok((LogFile::new(file)?, torn_bytes))
}
