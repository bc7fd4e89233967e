//! Encrypts the earlier backups in a schedule's folder to its present recipient.
//!
//! Only archives are rewritten. Each has the key of its shared files, so the new recipient can restore all of it.

use crate::archive::damaged;
use crate::encryption::{Encryption, Identities};
use crate::error::{BackupError, at};
use crate::rotation::{ScheduledFile, manifest_of};
use crate::target::{free_bytes, new_draft, sync_folder};
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use tokio_util::sync::CancellationToken;

/// The folder of a schedule that has a recipient.
pub(crate) struct Reencryption<'a> {
    pub folder: &'a Path,
    pub region: &'a str,
    pub encryption: &'a Encryption,
    /// The node's.
    pub identities: &'a Identities,
    /// What must stay free in the folder.
    pub free_bytes_min: u64,
    pub stop: &'a CancellationToken,
}

impl Reencryption<'_> {
    /// Rewrites each backup of the region that the node can read, whatever its name. One failure does not keep the
    /// others readable. Blocking.
    pub fn run(&self) -> Result<(), BackupError> {
        let entries = self.folder.read_dir().and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut result = Ok(());

        for entry in entries.map_err(at(self.folder))? {
            let path = entry.path();
            let is_draft = entry.file_name().as_encoded_bytes().starts_with(b".");
            if is_draft || !entry.file_type().is_ok_and(|kind| kind.is_file()) || self.encryption.covers(&path) {
                continue;
            }

            let rewritten = match ScheduledFile::parse(path.clone(), self.region) {
                Some(_) => self.rewrite_scheduled(&path),
                None if manifest_of(&path, self.identities).is_some_and(|it| it.region == self.region) => {
                    self.rewrite(&path)
                }
                None => Ok(()),
            };
            result = result.and(rewritten.map_err(|source| BackupError::Reencrypt { path, source: Box::new(source) }));
        }
        result
    }

    fn rewrite_scheduled(&self, path: &Path) -> Result<(), BackupError> {
        match self.rewrite(path) {
            Err(BackupError::WrongIdentity) => return Ok(()),
            result => result?,
        }

        let name = path.with_added_extension("age");
        if path.extension().is_some_and(|extension| extension == "tar") && !name.exists() {
            std::fs::rename(path, &name).map_err(at(path))?;
        }
        Ok(())
    }

    /// Replaces the file atomically, and only after reading the new one back.
    fn rewrite(&self, path: &Path) -> Result<(), BackupError> {
        let mut archive = self.identities.open_file(path)?;
        let metadata = path.metadata().map_err(at(path))?;

        let needed_bytes = metadata.len() + metadata.len() / 100 + self.free_bytes_min;
        let free_bytes = free_bytes(self.folder)?;
        if free_bytes < needed_bytes {
            return Err(BackupError::NoRoom { folder: self.folder.to_owned(), free_bytes, needed_bytes });
        }

        let draft = new_draft(path)?;
        self.encryption.encrypt(&mut BufWriter::new(draft.as_file()), |out| self.copy(&mut archive, out))?;
        metadata.modified().and_then(|time| draft.as_file().set_modified(time)).map_err(BackupError::Write)?;
        draft.as_file().sync_all().map_err(BackupError::Write)?;
        self.copy(&mut self.identities.open_file(draft.path())?, &mut io::sink())?;

        draft.persist(path).map_err(|failure| at(path)(failure.error))?;
        tracing::info!(file = %path.display(), "encrypted an earlier backup to `backup.recipient`");
        sync_folder(self.folder)
    }

    fn copy(&self, from: &mut dyn Read, to: &mut dyn Write) -> Result<(), BackupError> {
        let mut buffer = vec![0; 256 << 10];
        while !self.stop.is_cancelled() {
            match from.read(&mut buffer).map_err(damaged)? {
                0 => return Ok(()),
                length => to.write_all(&buffer[..length]).map_err(BackupError::Write)?,
            }
        }
        Err(BackupError::Interrupted)
    }
}
