//! Which files of the data folder are mirrored, and the paths that belong to the pair itself.
//!
//! On the link, a file is named by its path below the data folder, with slashes.

use node_config::Config;
use node_storage::layout::{Mirror, entry_of};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The files of the registry's copies, which are mirrored.
pub(crate) const REGISTRY_POOL: &str = "standby/registry";

const DRAFTS: &str = "artifacts/partial";

/// Whether `name` is `folder` or below it. The empty name is the data folder.
pub(crate) fn is_within(name: &str, folder: &str) -> bool {
    folder.is_empty() || name.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether the standby holds a copy of `name`. Temporary files begin with a dot, and are left out.
pub(crate) fn is_mirrored(name: &str) -> bool {
    let is_draft = is_within(name, DRAFTS);
    let is_valid = |part: &str| !matches!(part, "" | "." | "..") && (is_draft || !part.starts_with('.'));
    !matches!(entry_of(name).mirror, Mirror::Never | Mirror::Separately) && name.split('/').all(is_valid)
}

pub(crate) fn is_background(name: &str) -> bool {
    entry_of(name).mirror == Mirror::Background
}

/// Whether a new version of the file may differ anywhere. All others are only appended to, or replaced by other content.
pub(crate) fn is_rewritten(name: &str) -> bool {
    entry_of(name).mirror == Mirror::Rewritten || (name.ends_with(".json") && !is_background(name))
}

pub(crate) fn child(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

/// Where this machine keeps the files.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub root: PathBuf,
    /// The vault and its key, if the configuration moves them.
    pub moved: Vec<(&'static str, PathBuf)>,
}

impl Layout {
    pub fn of(config: &Config) -> Self {
        let (root, (vault, key)) = (config.data.dir.clone(), config.vault_files());
        let mut moved = vec![("vault", vault), ("keys/vault.key", key)];
        moved.retain(|(name, path)| *path != root.join(name));
        Self { root, moved }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        let moved = self.moved.iter().find(|(moved, _)| *moved == name);
        moved.map_or_else(|| self.root.join(name), |(_, path)| path.clone())
    }

    /// The name of `path`, if it is in the data folder.
    pub fn name(&self, path: &Path) -> Option<String> {
        let (path, root) = (std::path::absolute(path).ok()?, std::path::absolute(&self.root).ok()?);
        path.strip_prefix(root).ok()?.to_str().map(str::to_owned)
    }

    /// A file of the pair that is not mirrored.
    pub fn own(&self, name: &str) -> PathBuf {
        self.root.join("standby").join(name)
    }

    /// The folders of files that the standby has received in part. Artifacts have their own, because they may be on
    /// another disk.
    pub fn incoming(&self) -> [PathBuf; 2] {
        [self.own("incoming"), self.root.join("artifacts/.incoming")]
    }

    pub fn incoming_for(&self, name: &str) -> PathBuf {
        let [other, artifacts] = self.incoming();
        if is_within(name, "artifacts") { artifacts } else { other }
    }

    /// Exists until a standby has taken over. It holds the path of the data folder that its files came from.
    pub fn source_marker(&self) -> PathBuf {
        self.own("source")
    }

    /// Exists while the records are those that this node wrote when it was active.
    pub fn demoted_marker(&self) -> PathBuf {
        self.own("demoted")
    }

    /// Calls `visit` with each mirrored file and folder below `folder`, a folder before its content.
    pub fn walk(
        &self,
        folder: &str,
        visit: &mut dyn FnMut(&str, &std::fs::Metadata) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut names: Vec<String> = Vec::new();
        if folder.is_empty() {
            names.push(REGISTRY_POOL.to_owned());
            names.extend(self.moved.iter().map(|(name, _)| (*name).to_owned()));
        }
        for entry in found(std::fs::read_dir(self.path(folder)))?.into_iter().flatten() {
            let name = entry?.file_name().to_str().map(|name| child(folder, name));
            names.extend(name.filter(|name| is_mirrored(name) && self.moved.iter().all(|(moved, _)| moved != name)));
        }
        for name in names {
            let Some(metadata) = self.metadata(&name)? else { continue };
            visit(&name, &metadata)?;
            if metadata.is_dir() {
                self.walk(&name, visit)?;
            }
        }
        Ok(())
    }

    /// The metadata of a regular file or a folder. Links are followed only at the top, where they lead to other disks.
    pub fn metadata(&self, name: &str) -> io::Result<Option<std::fs::Metadata>> {
        let (path, is_top) = (self.path(name), !name.contains('/') || name == "keys/vault.key");
        let metadata = found(if is_top { path.metadata() } else { path.symlink_metadata() })?;
        Ok(metadata.filter(|metadata| metadata.is_file() || metadata.is_dir()))
    }
}

pub(crate) fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        other => other.map(Some),
    }
}

/// Removes a file or a folder, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    found(if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }).map(drop)
}

pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Syncs a file or a folder, if it exists.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    found(File::open(path))?.map_or(Ok(()), |file| file.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_regions_files_are_mirrored() {
        for name in ["keys/signing.key", "audit.log.2", "artifacts/partial/.draft-1", "plugins/desk/a/end.json"] {
            assert!(is_mirrored(name), "{name}");
        }
        let local = ["", "seat", "registry/log", "records", "runs/a", "standby/pair.json", "plugins/logs/a", "keysx"];
        for name in local.into_iter().chain(["keys/.new", "keys/../seat", "artifacts/partial/../../seat", "/keys"]) {
            assert!(!is_mirrored(name), "{name}");
        }
    }
}
