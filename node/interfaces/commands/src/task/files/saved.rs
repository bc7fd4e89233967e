//! The files of a `workdir` that an earlier run has probably written: a downloaded checkpoint, and folders of outputs.
//!
//! A program that finds them may skip its training and return the earlier model.

use super::some_of;
use adapter_files::folder::{Entry, EntryKind, Listing};
use cpi::task::TaskDocument;
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// What happens to the files that the `workdir` has where the task saves its checkpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SavedState {
    /// A document may provide a first state in this way.
    #[default]
    Send,
    LeaveOut,
}

/// How the SDK's options select among such files.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct SdkRules {
    /// The places of the checkpoint whose files are not sent.
    left_out: Vec<PathBuf>,
    /// The user has asked for all files, and needs no warning.
    sends_all: bool,
    /// Leaves out the files that submitit keeps for each job.
    skips_job_files: bool,
}

/// The places to which a task writes.
pub(super) struct EarlierFiles {
    checkpoints: Vec<PathBuf>,
    outputs: Vec<PathBuf>,
    saved: SavedState,
    sdk: Option<SdkRules>,
}

impl EarlierFiles {
    pub fn of(task: &TaskDocument, saved: SavedState) -> Self {
        let folder = task.job.checkpoint.iter().map(|checkpoint| &checkpoint.path);
        let checkpoints = folder.chain(&task.job.checkpoint_paths).filter(|path| *path != ".");
        let outputs = task.outputs.iter().map(|output| &output.path);

        Self {
            checkpoints: checkpoints.map(PathBuf::from).collect(),
            outputs: outputs.map(PathBuf::from).collect(),
            saved,
            sdk: None,
        }
    }

    pub fn for_sdk(task: &TaskDocument, rules: SdkRules) -> Self {
        Self { sdk: Some(rules), ..Self::of(task, SavedState::Send) }
    }

    /// Removes the entries that are not to be sent, and returns the warnings for the user.
    pub fn apply(&self, listing: &mut Listing) -> Vec<String> {
        let mut warnings = Vec::new();
        let sdk = self.sdk.as_ref();

        if sdk.is_some_and(|rules| rules.skips_job_files) {
            listing.retain(|entry| !is_job_file(&entry.path.file_name().unwrap_or_default().to_string_lossy()));
        }
        if sdk.is_some_and(|rules| rules.sends_all) {
            return warnings;
        }

        for place in &self.checkpoints {
            let is_saved = |entry: &Entry| entry.path.starts_with(place) && !is_placeholder(entry, place);
            let files = files_among(&listing.scan.entries, is_saved);
            if files.is_empty() {
                continue;
            }

            let files = some_of(&files);
            let is_left_out = self.saved == SavedState::LeaveOut || sdk.is_some_and(|it| it.left_out.contains(place));
            let place = place.display();
            let remedy = match (is_left_out, sdk) {
                (true, None) => format!("to start from it, add --input {place}"),
                (true, Some(_)) => "to start from it, pass fresh=False or name it as an input".to_owned(),
                (false, None) => format!("to start fresh, list {place} in .causewayignore"),
                (false, Some(_)) => "to start without it, pass fresh=True".to_owned(),
            };

            if is_left_out {
                listing.retain(|entry| !is_saved(entry));
                warnings.push(format!("the local checkpoint is not sent: {files}; {remedy}"));
            } else {
                warnings.push(format!("the run starts with the local checkpoint: {files}; {remedy}"));
            }
        }

        let is_checkpoint = |entry: &Entry| self.checkpoints.iter().any(|place| entry.path.starts_with(place));
        let is_output = |entry: &Entry| {
            let is_inside = |place: &PathBuf| entry.path.starts_with(place) && !is_placeholder(entry, place);
            self.outputs.iter().any(|place| entry.path != *place && is_inside(place))
        };

        let files = files_among(&listing.scan.entries, |entry| is_output(entry) && !is_checkpoint(entry));
        if !files.is_empty() {
            warnings.push(format!(
                "the run starts with local files in its outputs: {}; to start fresh, list them in .causewayignore",
                some_of(&files)
            ));
        }
        warnings
    }
}

/// Whether `name` is like `JOB_submitted.pkl` or `JOB_3_0_log.out`.
fn is_job_file(name: &str) -> bool {
    let parts: Vec<&str> = name.split('_').collect();
    let [job, numbers @ .., kind] = &parts[..] else { return false };

    let is_id = !job.is_empty() && job.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
    let are_numbers = numbers.iter().all(|number| number.parse::<u32>().is_ok());
    let is_known =
        matches!((*kind, numbers.len()), ("submitted.pkl", 0 | 1) | ("result.pkl" | "log.out" | "log.err", 1 | 2));
    is_id && are_numbers && is_known
}

/// Whether the entry only makes the folder `place` exist.
fn is_placeholder(entry: &Entry, place: &Path) -> bool {
    let is_the_folder = entry.path == place && matches!(entry.kind, EntryKind::Folder);
    is_the_folder || [".gitkeep", ".gitignore", ".keep"].iter().any(|name| entry.path == place.join(name))
}

fn files_among(entries: &[Entry], is_wanted: impl Fn(&Entry) -> bool) -> Vec<PathBuf> {
    let files = entries.iter().filter(|entry| !matches!(entry.kind, EntryKind::Folder) && is_wanted(entry));
    files.map(|entry| entry.path.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_files::folder::{Selection, list};

    /// The files that are sent, and the warnings.
    fn sent(saved: SavedState) -> (Vec<PathBuf>, String) {
        let workdir = tempfile::tempdir().unwrap();
        for file in ["train.py", "model.txt", "ckpt/.gitkeep", "ckpt/step-1/state", "results/old.json"] {
            let path = workdir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "x").unwrap();
        }

        let outputs = serde_json::json!([{ "path": "model.txt" }, { "path": "results/" }]);
        let task = serde_json::json!({ "name": "t", "checkpoint": { "path": "ckpt" }, "outputs": outputs });
        let earlier = EarlierFiles::of(&serde_json::from_value(task).unwrap(), saved);

        let folder = workdir.path();
        let selection = Selection { is_named: false, ..Selection::named(folder) };
        let mut listing = list(&selection, false).unwrap();
        let warnings = earlier.apply(&mut listing).join("\n");
        (files_among(&listing.scan.entries, |_| true), warnings)
    }

    #[test]
    fn a_local_checkpoint_is_left_out_or_named() {
        let state = PathBuf::from("ckpt/step-1/state");

        let (files, warnings) = sent(SavedState::LeaveOut);
        assert!(!files.contains(&state) && files.len() == 4, "{files:?}");
        assert!(warnings.contains(r#"not sent: "ckpt/step-1/state";"#), "{warnings}");
        assert!(warnings.contains(r#"outputs: "results/old.json";"#), "{warnings}");

        let (files, warnings) = sent(SavedState::Send);
        assert!(files.contains(&state) && warnings.contains("starts with the local checkpoint"), "{warnings}");
    }
}
