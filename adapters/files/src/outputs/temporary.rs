//! The temporary folders of a run. Many examples save their model below `/tmp`, so new files there are left behind too.

use std::path::{Component, Path, PathBuf};

/// How the names begin that Causeway, compilers and launchers use at the top of a temporary folder.
const TOOL_PREFIXES: &str = "causeway- cw- hsperfdata_ krb5cc_ matplotlib- nccl- ompi. openmpi-sessions- pip- pymp- \
    ssh- tmpxft_ torchelastic_ torchinductor_ uv-";

/// A folder outside the run's own that is searched for files left behind.
#[derive(Debug, Clone)]
pub struct TemporaryFolder {
    pub(super) root: PathBuf,
    /// The folder of the archive that holds its files.
    pub(super) name: &'static str,
    /// If other runs write there too, the paths below `root` that are this run's.
    named: Option<Vec<PathBuf>>,
}

impl TemporaryFolder {
    /// What the run sees as `/tmp`, if that is its own.
    pub fn tmp(root: PathBuf) -> Self {
        Self { root, name: ".causeway-tmp", named: None }
    }

    /// What the run sees as `/var/tmp`, if that is its own.
    pub fn var_tmp(root: PathBuf) -> Self {
        Self { root, name: ".causeway-var-tmp", named: None }
    }

    /// The run's `$TMPDIR`, if that is not `/tmp`.
    pub fn tmpdir(root: PathBuf) -> Self {
        Self { root, name: ".causeway-tmpdir", named: None }
    }

    /// The machine's `/tmp`. Nothing there shows which job has written a file, so only the paths count that appear in
    /// `texts`: the run's arguments and variables. `None` if there are none.
    pub fn shared_tmp<'a>(texts: impl Iterator<Item = &'a String>) -> Option<Self> {
        let words = texts.flat_map(|text| text.split(|c: char| c.is_whitespace() || "\"'=:;,()<>|&".contains(c)));
        let paths = words.filter_map(|word| word.strip_prefix("/tmp/")).map(Path::new);
        let is_below = |path: &&Path| matches!(path.components().next(), Some(Component::Normal(_)));

        let named: Vec<PathBuf> = paths.filter(is_below).map(Path::to_owned).collect();
        (!named.is_empty()).then(|| Self { named: Some(named), ..Self::tmp("/tmp".into()) })
    }

    /// Whether to examine the entry at `path`, which is relative to the root. `owner` is its user id.
    pub(super) fn includes(&self, path: &Path, is_folder: bool, owner: u32) -> bool {
        let top = path.components().next().map(Component::as_os_str).unwrap_or_default();
        if TOOL_PREFIXES.split(' ').any(|prefix| top.as_encoded_bytes().starts_with(prefix.as_bytes())) {
            return false;
        }

        let Some(named) = &self.named else { return true };
        let is_named = named.iter().any(|named| path.starts_with(named) || (is_folder && named.starts_with(path)));
        is_named && (is_folder || owner == rustix::process::geteuid().as_raw())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_shared_folder_only_the_own_files_at_named_paths_count() {
        let texts = ["train --output_dir=/tmp/me/out; cd /tmp/", "/tmp/./", "/data/tmp/x"].map(String::from);
        let folder = TemporaryFolder::shared_tmp(texts.iter()).unwrap();
        let me = rustix::process::geteuid().as_raw();

        assert!(folder.includes(Path::new("me"), true, me) && folder.includes(Path::new("me/out/model"), false, me));
        assert!(!folder.includes(Path::new("me/out/model"), false, me + 1));
        assert!(!folder.includes(Path::new("me/other"), false, me) && !folder.includes(Path::new("x"), false, me));
        assert!(TemporaryFolder::shared_tmp(texts[1..].iter()).is_none());
    }
}
