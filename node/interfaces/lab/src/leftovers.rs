//! Finds a ring's leftover processes: nodes from an earlier start, supervisors and runs.

use std::path::Path;

/// Whether `pid` is a node whose config file is under `data`, even if it was started by hand.
pub(super) fn is_node_of(pid: u32, data: &Path) -> bool {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let folder = std::fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
    is_node_line(&String::from_utf8_lossy(&line), &folder, data)
}

/// Whether a command line, run in `folder`, starts a node whose config file is under `data`.
fn is_node_line(line: &str, folder: &Path, data: &Path) -> bool {
    if !line.contains("causeway") || !line.contains("\0node\0") {
        return false;
    }
    let whole = data.canonicalize().unwrap_or_else(|_| data.to_owned());
    let below = |argument: &str| {
        let path = argument.split_once('=').map_or(argument, |(_, path)| path);
        folder.join(path).canonicalize().is_ok_and(|path| path.is_file() && path.starts_with(&whole))
    };
    line.contains(&*data.to_string_lossy()) || line.split('\0').skip(1).any(below)
}

/// PIDs of the supervisors and runs whose directories are under `data`.
pub(super) fn processes_of(data: &Path) -> Vec<i32> {
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    let me = std::process::id() as i32;
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok())
        .filter(|pid| *pid != me)
        .filter(|pid| {
            let inside =
                std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|folder| is_run_folder(&folder, data));
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line);
            inside || (line.contains("run-supervisor") && line.contains(&*data.to_string_lossy()))
        })
        .collect()
}

/// `DATA/<region>/runs/...`
fn is_run_folder(folder: &Path, data: &Path) -> bool {
    folder.strip_prefix(data).is_ok_and(|rest| rest.components().nth(1).is_some_and(|part| part.as_os_str() == "runs"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_was_started_with_a_relative_path_belongs_to_its_ring() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data = folder.path().join("ring");
        std::fs::create_dir(&data).expect("a folder");
        std::fs::write(data.join("dalian.toml"), "").expect("writes");
        let by_hand = "target/release/causeway\0node\0--config\0ring/dalian.toml\0";
        assert!(is_node_line(by_hand, folder.path(), &data));
        assert!(is_node_line("causeway\0node\0--config=ring/dalian.toml\0", folder.path(), &data));
        assert!(!is_node_line(by_hand, folder.path(), &folder.path().join("other")));
        assert!(!is_node_line("causeway\0status\0ring/dalian.toml\0", folder.path(), &data));
    }

    #[test]
    fn only_folders_of_runs_are_swept() {
        let data = Path::new("/srv/ring");
        assert!(is_run_folder(Path::new("/srv/ring/dalian/runs/x"), data));
        assert!(!is_run_folder(Path::new("/srv/ring/dalian"), data));
        assert!(!is_run_folder(Path::new("/srv/other/dalian/runs/x"), data));
    }
}
