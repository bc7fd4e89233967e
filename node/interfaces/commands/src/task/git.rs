//! Finds the Git commit of the folder from which a task is submitted.

use node_api::tasks::table::DIRTY_SUFFIX;
use std::path::Path;
use std::process::{Command, Stdio};

/// The commit, with [`DIRTY_SUFFIX`] if tracked files in `folder` differ from it, or if a file that Git does not track
/// `is_sent`. That takes a path relative to `folder`. `None` outside a repository, before its first commit, and without Git.
pub(super) fn commit_of(folder: &Path, is_sent: &dyn Fn(&Path) -> bool) -> Option<String> {
    let commit = git(folder, &["rev-parse", "--verify", "--quiet", "HEAD"])?;
    if commit.is_empty() || !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }

    let changes = git(folder, &["status", "--porcelain", "--untracked-files=no", "--", "."])?;
    let untracked = git(folder, &["ls-files", "-z", "--others", "--exclude-standard"])?;
    let ignored = git(folder, &["ls-files", "-z", "--others", "--exclude-standard", "--ignored", "--directory"])?;

    // A folder that Git ignores is sent only if it is named as an input, and is then data.
    let ignored = ignored.split_terminator('\0').filter(|path| !path.ends_with('/'));
    let has_new_files = untracked.split_terminator('\0').chain(ignored).any(|path| is_sent(Path::new(path)));
    Some(if changes.is_empty() && !has_new_files { commit } else { commit + DIRTY_SUFFIX })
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
    fn changed_files_and_untracked_ones_that_are_sent_make_a_commit_dirty() {
        let commit_of = |folder: &Path| commit_of(folder, &|path| path.extension().is_some_and(|end| end == "py"));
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

        std::fs::write(folder.join("new.py"), "3").unwrap();
        assert_eq!(commit_of(folder), Some(commit.clone() + DIRTY_SUFFIX));
        std::fs::write(folder.join(".gitignore"), "new.py").unwrap();
        assert_eq!(commit_of(folder), Some(commit.clone() + DIRTY_SUFFIX));
        std::fs::remove_file(folder.join("new.py")).unwrap();

        std::fs::write(folder.join("train.py"), "22").unwrap();
        assert_eq!(commit_of(folder), Some(commit + DIRTY_SUFFIX));
    }
}
