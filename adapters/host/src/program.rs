//! Makes the private copy of a plugin program that the host executes, hashing it while copying.

use crate::config::ProgramSpec;
use adapter_machine::{copy_and_hash, hash};
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Copies the program of `spec` into `folder` and returns the copy's path. An existing copy is hashed again, and
/// replaced if it was modified or torn by a power cut.
pub(super) fn secure(spec: &ProgramSpec, folder: &Path) -> Result<PathBuf, String> {
    let copy = folder.join(spec.sha256.hex());
    if hash(&copy).is_ok_and(|found| found == spec.sha256) {
        return Ok(copy);
    }
    let unreadable = |error: io::Error| format!("the program {} cannot be read: {error}", spec.path.display());
    let mut from = File::open(&spec.path).map_err(unreadable)?;
    let draft = folder.join(format!(".{}-{:016x}", spec.sha256.hex(), rand::random::<u64>()));
    let mut to = File::options().write(true).create_new(true).mode(0o700).open(&draft).map_err(unreadable)?;
    let found = copy_and_hash(&mut from, &mut to).and_then(|found| to.sync_all().map(|()| found));
    drop(to);
    let place = || std::fs::rename(&draft, &copy).and_then(|()| File::open(folder)?.sync_all());
    let kept = match found {
        Ok(found) if found == spec.sha256 => {
            place().map_err(|error| format!("failed to create the copy {}: {error}", copy.display()))
        }
        Ok(found) => Err(format!(
            "the program {} hashes to {found}, and the configuration expects {}: install the right one, or change sha256",
            spec.path.display(),
            spec.sha256
        )),
        Err(error) => Err(unreadable(error)),
    };
    if kept.is_err() {
        let _ = std::fs::remove_file(&draft);
    }
    kept.map(|()| copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_was_changed_is_replaced_and_never_run() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("plugin");
        std::fs::write(&path, "#!/bin/sh\n").unwrap();
        let sha256 = hash(&path).unwrap();
        let spec = ProgramSpec { path: path.clone(), args: Vec::new(), sha256 };
        let copies = tempfile::tempdir().unwrap();
        let copy = secure(&spec, copies.path()).unwrap();
        assert_eq!(hash(&copy).unwrap(), sha256);
        for wrong in ["", "#!/bin/sh\nevil\n"] {
            std::fs::write(&copy, wrong).unwrap();
            assert_eq!(secure(&spec, copies.path()).unwrap(), copy);
            assert_eq!(std::fs::read_to_string(&copy).unwrap(), "#!/bin/sh\n");
        }
        // A good copy needs no original; a bad one is not run without it.
        std::fs::remove_file(&path).unwrap();
        secure(&spec, copies.path()).unwrap();
        std::fs::write(&copy, "torn").unwrap();
        secure(&spec, copies.path()).unwrap_err();
        assert_eq!(std::fs::read_dir(copies.path()).unwrap().count(), 1, "no draft stays");
    }
}
