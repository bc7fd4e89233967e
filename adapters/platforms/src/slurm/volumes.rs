//! Lasting volumes: subfolders of `volumes_dir`, on a file system that all the cluster's nodes share.
//!
//! The plugin may not see that file system. So a volume's first job creates its folder, and a job of its own deletes it.

use adapter_contract::contract::RunRequest;
use adapter_contract::volume::volume_ids;
use cpi::ids::TaskId;
use cpi::text::shell_quote;

pub(super) fn folder(parent: &str, id: TaskId) -> String {
    format!("{}/{id}", parent.trim_end_matches('/'))
}

/// The folders of a run's volumes, as shell words.
pub(super) fn folders_of(parent: Option<&str>, request: &RunRequest) -> Vec<String> {
    let Some(parent) = parent else { return Vec::new() };
    volume_ids(&request.env).into_iter().map(|id| shell_quote(&folder(parent, id))).collect()
}

/// Shell code that creates `folders`. It does not create their parent, whose absence means that nothing is mounted there.
pub(super) fn create(folders: &[String]) -> String {
    let create = |folder: &String| format!("[ -d {folder} ] || mkdir -m 700 {folder} || [ -d {folder} ] || exit\n");
    folders.iter().map(create).collect()
}

/// Shell code that ends the job unless its user owns `folders`. Another origin's user may have created one first.
pub(super) fn check_owner(folders: &[String]) -> String {
    let check = |folder| format!("[ -O {folder} ] || {{ echo {folder} belongs to another user >&2; exit 126; }}\n");
    folders.iter().map(check).collect()
}

/// Makes `program` succeed without running if another user owns `folder`.
pub(super) fn only_as_owner(folder: &str, program: Vec<String>) -> Vec<String> {
    let script = r#"[ ! -d "$0" ] || [ -O "$0" ] || exit 0; exec "$@""#;
    ["/bin/sh", "-c", script, folder].map(str::to_owned).into_iter().chain(program).collect()
}

/// The name of the job that deletes a volume. It is not a valid tag, so the job is never mistaken for a run.
pub(super) fn deletion_name(id: TaskId) -> String {
    format!("delete-volume-{id}")
}

/// The program of a job that deletes a `folder` in `parent`. Runs may have left read-only folders.
pub(super) fn deletion(parent: &str, folder: &str) -> Vec<String> {
    let script = r#"[ -d "$1" ] || exit; [ ! -d "$2" ] || chmod -R u+rwX "$2"; rm -rf "$2""#;
    ["/bin/sh", "-c", script, "sh", parent, folder].map(str::to_owned).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::stand_in::request;
    use adapter_contract::volume::VOLUME_IDS_VARIABLE;
    use std::path::Path;
    use std::process::Command;

    #[test]
    fn a_folder_is_created_once_and_deleted_only_while_its_parent_is_there() {
        let (dir, id) = (tempfile::tempdir().unwrap(), TaskId([7; 16]));
        let parent = dir.path().join("it's $HOME").display().to_string();
        let mut request = request();
        request.env.insert(VOLUME_IDS_VARIABLE.to_owned(), id.to_string());
        let folders = folders_of(Some(&parent), &request);
        let script = create(&folders) + &check_owner(&folders);
        let creates = || Command::new("/bin/sh").args(["-c", &script]).output().unwrap().status.success();
        let program = only_as_owner(&folder(&parent, id), deletion(&parent, &folder(&parent, id)));
        let deletes = || Command::new("/bin/sh").args(&program[1..]).status().unwrap().success();
        assert!(!creates() && !deletes(), "the file system is not mounted");

        std::fs::create_dir(&parent).unwrap();
        let file = Path::new(&folder(&parent, id)).join("kept");
        assert!(creates());
        std::fs::write(&file, "").unwrap();
        assert!(creates() && file.exists());
        assert!(deletes() && deletes());
        assert_eq!(std::fs::read_dir(&parent).unwrap().count(), 0);
    }
}
