//! The gateway's folder: its token secret, loading runs at startup, and background deletion.

use crate::config::GatewayConfig;
use crate::record::{GatewayFolder, is_half};
use crate::run::Run;
use adapter_contract::contract::RunKey;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};

/// Creates the folder and reads or generates its secret.
pub(super) fn prepare(folder: &Path) -> io::Result<Vec<u8>> {
    std::fs::create_dir_all(folder)?;
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o700))?;
    let path = folder.join("secret");
    match std::fs::read(&path) {
        Ok(secret) if secret.len() >= 32 => Ok(secret),
        Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "the file `secret` has fewer than 32 bytes")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let secret: [u8; 32] = rand::random();
            let draft = folder.join(".secret.draft");
            let mut file = std::os::unix::fs::OpenOptionsExt::mode(
                std::fs::File::options().create(true).truncate(true).write(true),
                0o600,
            )
            .open(&draft)?;
            io::Write::write_all(&mut file, &secret)?;
            file.sync_all()?;
            std::fs::rename(draft, path)?;
            Ok(secret.to_vec())
        }
        Err(error) => Err(error),
    }
}

/// Spawns a thread that deletes folders one at a time, since one may hold many GiB. The thread ends with the gateway;
/// the next start deletes any leftovers.
pub(super) fn deleter() -> Sender<PathBuf> {
    let (sender, folders) = channel::<PathBuf>();
    std::thread::spawn(move || {
        for folder in folders {
            if let Err(error) = std::fs::remove_dir_all(&folder) {
                tracing::warn!(folder = %folder.display(), %error, "failed to delete a run folder; will retry at the next start");
            }
        }
    });
    sender
}

pub(super) fn discard_folder(folder: &GatewayFolder, deleter: &Sender<PathBuf>) -> io::Result<()> {
    if let Some(left) = folder.discard()? {
        // If the deleter has exited, the next start deletes it.
        let _ = deleter.send(left);
    }
    Ok(())
}

pub(super) fn load(config: &GatewayConfig, deleter: &Sender<PathBuf>) -> io::Result<BTreeMap<RunKey, Run>> {
    let mut runs = BTreeMap::new();
    // Collect the paths first, because the loop renames some of them.
    let paths: Vec<PathBuf> =
        std::fs::read_dir(&config.folder)?.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<_>>()?;
    for path in paths {
        if !path.is_dir() {
            continue;
        }
        let folder = GatewayFolder(path.clone());
        match folder.read() {
            Ok(Some(found)) => drop(runs.insert(found.key, Run::from_disk(found, config))),
            // Partly deleted.
            Ok(None) => drop(discard_folder(&folder, deleter)),
            // Partly created.
            Err(error) if is_half(&error) => drop(discard_folder(&folder, deleter)),
            Err(error) => {
                tracing::error!(folder = %path.display(), %error, "failed to read a runner gateway record; skipping it")
            }
        }
    }
    Ok(runs)
}
