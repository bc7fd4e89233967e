//! Turns the folder inputs of a run into plain inputs and archives for its backend. The manifests come from the origin,
//! which is not trusted.

use adapter_contract::contract::{RunInput, RunRequest};
use adapter_contract::job::{RunArchive, RunOptions};
use adapter_files::folder::{Manifest, PARTS_MAX};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::is_run_path;
use cpi::task::job::FolderInput;
use node_artifacts::ArtifactStore;
use std::collections::BTreeSet;

/// Reads the manifests of `folders`, which must be stored. Blocking.
pub(super) fn manifests(folders: &[FolderInput], store: &ArtifactStore) -> Result<Vec<Manifest>, Reason> {
    let mut parts = 0;
    let read = |folder: &FolderInput| {
        if folder.path != "." && !is_run_path(&folder.path) {
            return Err(Reason::new(ReasonCode::UnsafePath, format!("input {:?}", folder.path)));
        }
        let manifest = store.folder_parts(folder).map_err(|error| error.reason(folder))?;
        parts += manifest.parts().count();
        if parts > PARTS_MAX {
            return Err(Reason::new(ReasonCode::InvalidTask, format!("the folders have more than {PARTS_MAX} parts")));
        }
        Ok(manifest)
    };
    folders.iter().map(read).collect()
}

/// Adds the parts of the staged `folders` to a run. Their archives go before those that `options` already has. If
/// several inputs have a large file at one path, a plain input wins, and then the last folder.
pub(super) fn add(
    folders: &[FolderInput],
    manifests: &[Manifest],
    store: &ArtifactStore,
    request: &mut RunRequest,
    options: &mut RunOptions,
) {
    let key = request.key;
    let input = |path, digest, executable| RunInput {
        path,
        source: store.input_path(key, &digest),
        digest: store.expected_sha256(digest),
        executable,
    };
    let mut taken: BTreeSet<String> = request.inputs.iter().map(|input| input.path.clone()).collect();
    for (folder, manifest) in folders.iter().zip(manifests).rev() {
        for file in &manifest.files {
            let path = if folder.path == "." { file.path.clone() } else { format!("{}/{}", folder.path, file.path) };
            if taken.insert(path.clone()) {
                request.inputs.push(input(path, file.digest, file.executable));
            }
        }
    }
    let mut archives = Vec::new();
    for (folder, manifest) in folders.iter().zip(manifests) {
        for archive in &manifest.archives {
            let path = format!(".causeway/part-{}.tar", archives.len());
            request.inputs.push(input(path.clone(), archive.digest, false));
            archives.push(RunArchive { input: path, into: folder.path.clone() });
        }
    }
    options.archives.splice(0..0, archives);
}
