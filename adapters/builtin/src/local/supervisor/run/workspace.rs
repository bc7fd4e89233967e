//! What a supervisor does for a workspace: it refuses writes instead of stopping the run, and raises the time limit.

use super::{Step, Supervision};
use crate::command::fullness::{Change, Fullness};
use crate::local::folder;
use crate::local::supervisor::sys;
use adapter_contract::volume::WORKSPACE_VARIABLE;
use cpi::reason::{Reason, ReasonCode};
use nix::unistd::{Gid, Uid, setresgid, setresuid};
use std::collections::BTreeMap;
use std::path::Path;

/// A process that forks while its limit changes passes on the old one, so the change is repeated.
const LIFTS: u8 = 3;

/// The folders of a workspace.
#[derive(Default)]
pub(super) struct Folders {
    /// By the path of the volume; `None` is the scratch storage.
    fullness: BTreeMap<Option<String>, Fullness>,
    /// How many more times the limit on writes is lifted.
    lifts_left: u8,
}

impl Supervision<'_> {
    /// Whether the current step is the command of a workspace.
    pub(super) fn runs_workspace(&self) -> bool {
        self.step == Step::Command && self.record.request.env.contains_key(WORKSPACE_VARIABLE)
    }

    /// Performs one counting step in each folder, and acts on the counts that are complete.
    pub(super) fn poll_folders(&mut self, pids: &[i32]) {
        let mut counts: Vec<(Option<String>, (u64, u64))> = Vec::new();
        for volume in &mut self.volumes {
            counts.extend(volume.take_count().map(|count| (Some(volume.path().to_owned()), count)));
        }
        counts.extend(self.scratch.count_whole_step(|| pids.to_vec()).map(|count| (None, count)));

        for (volume, (used_bytes, size_bytes)) in counts {
            let fullness = self.folders.fullness.entry(volume.clone()).or_default();
            let Some(change) = fullness.count(used_bytes, size_bytes) else { continue };

            let text = change.describe(volume.as_deref(), size_bytes);
            self.logs.note(&text);
            let _ = adapter_entry::send_notice(&Path::new(self.name).join(folder::ENTRY), text.clone());
            if change == Change::Overrun {
                self.stop(Reason::new(ReasonCode::KilledBySignal, text), self.time_limit_grace_ms());
            }
        }

        if self.folders.fullness.values().any(Fullness::is_full) {
            self.folders.lifts_left = LIFTS;
            self.refuse_writes(pids, true);
        } else if self.folders.lifts_left > 0 {
            self.folders.lifts_left -= 1;
            self.refuse_writes(pids, false);
        }
    }

    fn refuse_writes(&self, pids: &[i32], are_refused: bool) {
        let Some(id) = self.record.uid else { return adapter_entry::refuse_writes(pids, are_refused) };

        // Root in a container lacks CAP_SYS_RESOURCE, but a process with the run's real ids needs none. The event loop
        // reaps it.
        if matches!(sys::fork(), Ok(None)) {
            let (uid, gid) = (Uid::from_raw(id), Gid::from_raw(id));
            let _ = setresgid(gid, Gid::effective(), Gid::effective());
            let _ = setresuid(uid, Uid::effective(), Uid::effective());
            adapter_entry::refuse_writes(pids, are_refused);
            sys::exit_now(0);
        }
    }

    /// Raises the time limit of the command, and confirms that in the run's folder.
    pub(super) fn raise_time_limit(&mut self, limit_ms: u64) {
        if self.step == Step::Upload || self.kill_at_ms.is_some() {
            return;
        }

        let added_ms = limit_ms.saturating_sub(self.record.request.max_runtime_ms);
        self.record.request.max_runtime_ms += added_ms;
        self.time_limit_ms = self.time_limit_ms.saturating_add(added_ms);
        let _ = folder::write_json(&self.folder.0, folder::TIME_LIMIT, &self.record.request.max_runtime_ms);
    }
}
