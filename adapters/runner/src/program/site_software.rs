//! Finds the software that a site's preamble has loaded, from the variables that it has set.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// How the names of variables end that list software or its settings. Others, such as `SCRATCH`, name data.
const NAME_ENDINGS: [&str; 7] = ["PATH", "_HOME", "_ROOT", "_PREFIX", "_FILE", "_BUNDLE", "VIRTUAL_ENV"];
/// Their parent is the installation, which has what they depend on.
const INSTALLED_FOLDERS: [&str; 4] = ["bin", "sbin", "lib", "lib64"];
/// They hold the files or sockets of other jobs, so neither they nor a folder above them is software.
const SHARED_FOLDERS: [&str; 5] = ["/tmp", "/var/tmp", "/var/spool", "/run", "/dev"];
/// What only a home has. A job may lack `HOME`, and a static program cannot ask a directory of users.
const HOME_FILES: [&str; 4] = [".ssh", ".profile", ".bash_profile", ".bashrc"];

/// The paths that a job's `variables` name, except for homes and the folders above the job's own.
pub(super) fn named_by(variables: impl Iterator<Item = (OsString, OsString)>) -> Vec<PathBuf> {
    let variables: Vec<_> = variables.collect();
    let home = variables.iter().find(|(name, _)| name == "HOME").map(|(_, value)| Path::new(value));
    let private: Vec<&Path> = home.into_iter().chain(SHARED_FOLDERS.map(Path::new)).collect();
    let is_software = |path: &&Path| {
        path.is_absolute()
            && !private.iter().any(|folder| folder.starts_with(path))
            && !HOME_FILES.iter().any(|name| path.join(name).exists())
    };

    let mut paths = Vec::new();
    for (name, value) in &variables {
        let name = name.to_string_lossy();
        if name.starts_with("XDG_") || !NAME_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            continue;
        }

        for path in std::env::split_paths(value) {
            let shown = installation(&path).filter(is_software).or(Some(path.as_path()).filter(is_software));
            paths.extend(shown.map(Path::to_owned));
        }
    }
    paths
}

/// A hidden folder such as `~/.local` also has the account's own data.
fn installation(path: &Path) -> Option<&Path> {
    let parent = path.parent().filter(|_| INSTALLED_FOLDERS.iter().any(|name| path.ends_with(name)))?;
    (!parent.file_name()?.as_encoded_bytes().starts_with(b".")).then_some(parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loaded_software_is_found_but_no_home_or_scratch_folder() {
        let variables = [
            ("PATH", "/bin:.:/home/cw/bin:/home/cw/.local/bin:/home/cw/conda/bin:/gpfs/gcc/13/bin"),
            ("PYTHONPATH", "/gpfs/modules:/home:/tmp:/"),
            ("CUDA_HOME", "/gpfs/cuda"),
            ("HOME", "/home/cw"),
            ("XDG_CONFIG_HOME", "/home/cw/.config"),
            ("SCRATCH", "/gpfs/scratch/cw"),
        ];
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));

        let expected = "/bin /home/cw/bin /home/cw/.local/bin /home/cw/conda /gpfs/gcc/13 /gpfs/modules /gpfs/cuda";
        let expected: Vec<_> = expected.split(' ').map(PathBuf::from).collect();
        assert_eq!(named_by(variables), expected);
    }

    #[test]
    fn a_home_is_recognised_without_the_variable() {
        let home = tempfile::Builder::new().prefix("home").tempdir().unwrap();
        std::fs::create_dir(home.path().join(".ssh")).unwrap();
        let bin = home.path().join("bin");

        assert_eq!(named_by(std::iter::once(("PATH".into(), bin.clone().into()))), [bin]);
    }
}
