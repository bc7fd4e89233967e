//! The file indexes of recent plans, in `$XDG_STATE_HOME/causeway/plans`. A plan fits only the exact document that was
//! planned, so its submission sends the times that the files had then.

use crate::installed::user_folder;
use cpi::ids::PlanId;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Longer than a node remembers a plan.
const KEEP_FOR: Duration = Duration::from_secs(3600);

fn place(plan: &str) -> Option<(PathBuf, String)> {
    let folder = user_folder("XDG_STATE_HOME", ".local/state")?.join("causeway/plans");
    Some((folder, format!("{}.tar", plan.parse::<PlanId>().ok()?)))
}

pub(super) fn load(plan: &str) -> Option<Vec<u8>> {
    place(plan).and_then(|(folder, name)| std::fs::read(folder.join(name)).ok())
}

/// Saves a plan's index atomically, and removes old ones.
pub(super) fn save(plan: &str, index: &[u8]) -> io::Result<()> {
    let (folder, name) = place(plan).ok_or_else(|| io::Error::other("neither XDG_STATE_HOME nor HOME is set"))?;
    adapter_contract::platform::create_private_folder(&folder)?;
    for entry in std::fs::read_dir(&folder)?.flatten() {
        let age = entry.metadata().ok().and_then(|meta| meta.modified().ok()?.elapsed().ok());
        if age.is_some_and(|age| age > KEEP_FOR) {
            // Another command may be removing it too.
            let _ = std::fs::remove_file(entry.path());
        }
    }
    adapter_contract::vault::replace_file(&folder.join(name), index)
}
