//! Finds the Git commit of the folder from which a task is submitted.

use node_api::tasks::table::DIRTY_SUFFIX;
use std::path::Path;
use std::process::{Command, Stdio};

/// The commit, with [`DIRTY_SUFFIX`] if tracked files in `folder` differ from it. `None` outside a repository, before
/// its first commit, and without Git.
pub(super) fn commit_of(folder: &Path) -> Option<String> {
    let commit = git(folder, &["rev-parse", "--verify", "--quiet", "HEAD"])?;
    if commit.is_empty() || !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }

    // Outputs that were fetched into the folder are not tracked, and say nothing about the code.
    let changes = git(folder, &["status", "--porcelain", "--untracked-files=no", "--", "."])?;
    Some(if changes.is_empty() { commit } else { commit + DIRTY_SUFFIX })
}

fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // That setting would make Git run a program which the repository names.
    command.args(["-c", "core.fsmonitor=", "--no-optional-locks"]).args(arguments);

    let done = command.current_dir(folder).stdin(Stdio::null()).output().ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_of_tracked_files_make_a_commit_dirty() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        git(folder, &["init", "--quiet"]).unwrap();
        std::fs::write(folder.join("train.py"), "1").unwrap();
        assert_eq!(commit_of(folder), None);

        git(folder, &["add", "."]).unwrap();
        let author = ["-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"];
        git(folder, &[&author[..], &["commit", "--quiet", "--message", "first"]].concat()).unwrap();
        std::fs::write(folder.join("metrics.json"), "{}").unwrap();
        let commit = git(folder, &["rev-parse", "HEAD"]).unwrap();
        assert_eq!(commit_of(folder), Some(commit.clone()));

        std::fs::write(folder.join("train.py"), "22").unwrap();
        assert_eq!(commit_of(folder), Some(commit + DIRTY_SUFFIX));
    }
}
