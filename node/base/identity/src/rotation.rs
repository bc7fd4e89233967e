//! The key files during a rotation. Each step is one rename, so a crash leaves exactly one usable identity.
//!
//! ```text
//! stage      keys/next/       new keys, not in use yet
//! activate   keys/rotated/    the same folder, renamed: its keys now take precedence over those in keys/
//! finish     keys/            the new keys replace the old files, once the registry has retired the old keys
//! ```

use crate::keys::{SIGNING, TRANSPORT, io, sync_folder, write_key};
use crate::{Identity, IdentityError};
use std::fs;
use std::path::{Path, PathBuf};

const STAGED: &str = "next";
const ACTIVATED: &str = "rotated";

/// The file that holds the key `name` that is in use.
pub(crate) fn key_path(folder: &Path, name: &str) -> PathBuf {
    let activated = folder.join(ACTIVATED).join(name);
    if activated.exists() { activated } else { folder.join(name) }
}

/// A node's key folder. Every step is durable on return.
#[derive(Debug, Clone)]
pub struct KeyFiles {
    folder: PathBuf,
}

impl KeyFiles {
    /// Uses the key folder `folder`.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// Whether new keys are staged.
    pub fn is_staged(&self) -> bool {
        self.folder.join(STAGED).exists()
    }

    /// Whether new keys are activated, and [`Self::finish`] is still to be called.
    pub fn is_activated(&self) -> bool {
        self.folder.join(ACTIVATED).exists()
    }

    /// Returns the staged keys, first generating them if there are none.
    pub fn stage(&self) -> Result<Identity, IdentityError> {
        Identity::load_or_create(&self.folder.join(STAGED))
    }

    /// Makes the staged keys the ones that [`Identity::load`] returns.
    pub fn activate(&self) -> Result<(), IdentityError> {
        let staged = self.folder.join(STAGED);
        fs::rename(&staged, self.folder.join(ACTIVATED)).map_err(io(&staged, "renamed"))?;
        sync_folder(&self.folder)
    }

    /// Replaces the transport key that is in use.
    pub fn replace_transport(&self, key: &ed25519_dalek::SigningKey) -> Result<(), IdentityError> {
        let path = key_path(&self.folder, TRANSPORT);
        let draft = path.with_extension("new");
        if draft.exists() {
            fs::remove_file(&draft).map_err(io(&draft, "removed"))?;
        }
        write_key(&draft, key)?;
        fs::rename(&draft, &path).map_err(io(&draft, "renamed"))?;
        sync_folder(path.parent().unwrap_or(&self.folder))
    }

    /// Overwrites the old keys with the activated ones.
    pub fn finish(&self) -> Result<(), IdentityError> {
        let activated = self.folder.join(ACTIVATED);
        for name in [TRANSPORT, SIGNING] {
            let new = activated.join(name);
            if new.exists() {
                fs::rename(&new, self.folder.join(name)).map_err(io(&new, "renamed"))?;
            }
        }
        sync_folder(&self.folder)?;
        fs::remove_dir(&activated).map_err(io(&activated, "removed"))?;
        sync_folder(&self.folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_leaves_either_both_old_keys_or_both_new_ones() {
        let data = tempfile::tempdir().expect("a folder");
        let folder = data.path().join("keys");
        let public = |identity: Identity| (identity.transport_key(), identity.signing_public());
        let in_use = || public(Identity::load_or_create(&folder).expect("loads"));
        let (old, files) = (in_use(), KeyFiles::new(folder.clone()));
        let new = public(files.stage().expect("staged"));
        assert_ne!(new, old);
        assert_eq!(public(files.stage().expect("read again")), new);
        assert_eq!((in_use(), files.is_staged(), files.is_activated()), (old, true, false));
        files.activate().expect("activated");
        assert_eq!((in_use(), files.is_staged(), files.is_activated()), (new, false, true));
        // A crash in the middle of `finish`.
        fs::rename(folder.join(ACTIVATED).join(TRANSPORT), folder.join(TRANSPORT)).expect("ours");
        assert_eq!(in_use(), new);
        files.finish().expect("finished");
        assert_eq!((in_use(), files.is_activated()), (new, false));
    }
}
