//! A gang's shared folder: a subfolder of `volumes_dir` that exists for one run.
//!
//! Rank 0's runner deletes it. If that may have failed, a job does, and each later job with a shared folder sweeps.

use adapter_contract::contract::{RunKey, RunRequest};
use adapter_contract::{SHARED_ABANDONED_DAYS, SHARED_PREFIX, has_shared_folder, shared_name};
use cpi::text::shell_quote;

/// What the plugin remembers of a run with a shared folder.
#[derive(Clone)]
pub(super) struct SharedRun {
    pub pool: String,
    pub origin: Option<String>,
    /// In a container the folder is a mount point, which the runner can only empty.
    pub has_image: bool,
}

pub(super) fn folder(parent: &str, key: &RunKey) -> String {
    format!("{}/{}", parent.trim_end_matches('/'), shared_name(key))
}

/// The run's folder, if it needs one.
pub(super) fn folder_of(parent: Option<&str>, request: &RunRequest) -> Option<String> {
    parent.filter(|_| has_shared_folder(request)).map(|parent| folder(parent, &request.key))
}

/// Shell code that deletes abandoned folders in the background, if the run has a shared folder.
pub(super) fn sweep(parent: Option<&str>, request: &RunRequest) -> String {
    let Some(parent) = parent.filter(|_| has_shared_folder(request)) else { return String::new() };

    // A task's id has 26 characters.
    let name = format!("{SHARED_PREFIX}{}-*", "[0-9A-Z]".repeat(26));
    let found = format!("-mindepth 1 -maxdepth 1 -name '{name}' -mtime +{}", SHARED_ABANDONED_DAYS - 1);
    let delete = r"-exec chmod -R u+rwX {} \; -exec rm -rf {} \;";
    format!("find {}/ {found} {delete} >/dev/null 2>&1 &\n", shell_quote(parent))
}

/// The name of the job that deletes a run's folder. It is not a valid tag, so the job is never mistaken for a run.
pub(super) fn deletion_name(key: &RunKey) -> String {
    format!("delete-{}", shared_name(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::stand_in::request;
    use adapter_contract::SHARED_FOLDER_VARIABLE;
    use std::fs::File;
    use std::path::PathBuf;

    #[test]
    fn a_job_sweeps_only_the_old_folders_of_runs() {
        let dir = tempfile::tempdir().unwrap();
        let parent = dir.path().to_str();
        let mut request = request();
        assert_eq!(sweep(parent, &request), "");

        request.env.insert(SHARED_FOLDER_VARIABLE.to_owned(), "ckpt".to_owned());
        let old = folder_of(parent, &request).unwrap();
        let folders = [PathBuf::from(format!("{old}0")), old.into(), dir.path().join("shared-data")];
        for folder in &folders {
            std::fs::create_dir(folder).unwrap();
        }
        for folder in &folders[1..] {
            File::open(folder).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }

        let script = format!("{}wait", sweep(parent, &request));
        assert!(std::process::Command::new("/bin/sh").args(["-c", &script]).status().unwrap().success());
        assert_eq!(folders.map(|folder| folder.exists()), [true, false, true]);
    }
}
