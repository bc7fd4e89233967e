//! Finds out whether a rank's processes are writing a save into the shared folder.
//!
//! This reads only `/proc`: on NFS, asking for an open file's attributes would flush it.

use crate::archive::SANDBOX_FOLDER;
use crate::checkpoint::is_log_name;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A file whose offset has not moved for this long is not being written.
const IDLE: Duration = Duration::from_secs(5);
/// A file that stays open for longer is no part of a save.
const OPEN_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy)]
struct OpenFile {
    offset: u64,
    opened_at: Instant,
    moved_at: Instant,
}

/// The files that were open for writing at the last poll, by descriptor and path.
#[derive(Debug, Default)]
pub(super) struct Writes(BTreeMap<(PathBuf, PathBuf), OpenFile>);

impl Writes {
    /// Returns whether one of `pids` is writing a file other than a log below `shared_folder`.
    pub fn poll(&mut self, pids: &[i32], shared_folder: &str) -> bool {
        // A worker's run sees the folder in its sandbox, and a runner's on the shared file system.
        let places = [format!("{SANDBOX_FOLDER}/{shared_folder}/"), format!("/work/{shared_folder}/")];
        let earlier = std::mem::take(&mut self.0);
        let now = Instant::now();

        for pid in pids {
            for descriptor in std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
                let Ok(path) = descriptor.path().read_link() else { continue };
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                if !places.iter().any(|place| path.to_string_lossy().contains(place)) || is_log_name(&name) {
                    continue;
                }

                let info = Path::new(&format!("/proc/{pid}/fdinfo")).join(descriptor.file_name());
                let Some(offset) = write_offset(&std::fs::read_to_string(info).unwrap_or_default()) else { continue };
                let key = (descriptor.path(), path);
                let file = match earlier.get(&key) {
                    Some(file) if file.offset == offset => *file,
                    Some(file) => OpenFile { offset, moved_at: now, ..*file },
                    None => OpenFile { offset, opened_at: now, moved_at: now },
                };
                self.0.insert(key, file);
            }
        }

        self.0.values().any(|file| now - file.moved_at < IDLE && now - file.opened_at < OPEN_MAX)
    }
}

/// The offset in a descriptor's `fdinfo`, if it is open for writing and not for appending.
fn write_offset(info: &str) -> Option<u64> {
    let field = |name: &str| info.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
    let flags = i32::from_str_radix(field("flags:")?, 8).ok()?;

    let writes = flags & nix::libc::O_ACCMODE != nix::libc::O_RDONLY && flags & nix::libc::O_APPEND == 0;
    field("pos:").filter(|_| writes)?.parse().ok()
}
