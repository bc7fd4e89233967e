//! The files of a `workdir` that an earlier run has probably written: a downloaded checkpoint, folders of outputs, and
//! the folders of an array's elements.
//!
//! A program that finds them may skip its training and return the earlier model.

use super::some_of;
use adapter_files::folder::{Entry, EntryKind, Listing};
use cpi::task::{TaskDocument, is_variable_name};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// What happens to the files that the `workdir` has where the task saves its checkpoint, and to an earlier sweep's results.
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
    /// For an array, the texts in which it may name a file that it reads.
    array_texts: Option<String>,
    saved: SavedState,
    sdk: Option<SdkRules>,
}

impl EarlierFiles {
    pub fn of(task: &TaskDocument, saved: SavedState) -> Self {
        let folder = task.job.checkpoint.iter().map(|checkpoint| &checkpoint.path);
        let checkpoints = folder.chain(&task.job.checkpoint_paths).filter(|path| *path != ".");
        let outputs = task.outputs.iter().map(|output| &output.path);

        let texts = task.command.iter().chain(task.env.values()).chain(&task.job.sweep).map(String::as_str);

        Self {
            array_texts: task.job.array.is_some().then(|| texts.collect::<Vec<_>>().join(" ")),
            checkpoints: checkpoints.map(PathBuf::from).collect(),
            outputs: outputs.map(PathBuf::from).collect(),
            saved,
            sdk: None,
        }
    }

    /// Whether the file is where a run of this task, or of an earlier sweep, puts its results.
    pub fn is_result(&self, path: &Path) -> bool {
        let is_saved = self.checkpoints.iter().any(|place| path.starts_with(place));
        is_saved || self.is_output(path) || self.is_elements_output(path) || sweep_folder_of(path).is_some()
    }

    fn is_output(&self, path: &Path) -> bool {
        self.outputs.iter().any(|place| path.starts_with(place))
    }

    /// Whether the file is one of this task's outputs, in the folder of an element of an array or a sweep.
    fn is_elements_output(&self, path: &Path) -> bool {
        let is_index = |name: &str| name.parse::<u32>().is_ok();
        let names = path.ancestors().filter_map(|folder| Some((folder, folder.file_name()?.to_str()?)));

        let mut folders = names.filter(|(_, name)| is_index(name) || is_sweep_folder(name));
        folders.any(|(folder, _)| path.strip_prefix(folder).is_ok_and(|rest| self.is_output(rest)))
    }

    /// Keeps the results of earlier sweeps from each element of an array, unless it names their folder.
    fn leave_out_sweeps(&self, listing: &mut Listing) -> Option<String> {
        let texts = self.array_texts.as_deref().filter(|_| self.saved == SavedState::LeaveOut)?;
        let unread_folder = |entry: &Entry| {
            let is_file = !matches!(entry.kind, EntryKind::Folder);
            let folder = sweep_folder_of(entry.path.parent().filter(|_| is_file).unwrap_or(&entry.path))?;
            (!texts.contains(folder.file_name()?.to_str()?)).then(|| folder.to_owned())
        };

        let folders: BTreeSet<PathBuf> = listing.scan.entries.iter().filter_map(unread_folder).collect();
        if folders.is_empty() {
            return None;
        }

        listing.retain(|entry| unread_folder(entry).is_none());
        let folders = some_of(&Vec::from_iter(folders));
        Some(format!("the results of an earlier sweep are not sent: {folders}; to send one, add --input FOLDER"))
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
        warnings.extend(self.leave_out_sweeps(listing));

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
                || self.is_elements_output(&entry.path)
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

/// Whether a download has given a folder this name, as in `3-lr=0.1,seed=4`.
fn is_sweep_folder(name: &str) -> bool {
    let Some((index, values)) = name.split_once('-') else { return false };
    index.parse::<u32>().is_ok() && values.split_once('=').is_some_and(|(parameter, _)| is_variable_name(parameter))
}

/// The folder of a sweep's element that is or contains `path`.
fn sweep_folder_of(path: &Path) -> Option<&Path> {
    path.ancestors()
        .filter(|folder| folder.file_name().and_then(|name| name.to_str()).is_some_and(is_sweep_folder))
        .last()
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
    fn a_sweep_gets_only_the_earlier_results_that_it_names() {
        let workdir = tempfile::tempdir().unwrap();
        for file in ["0-lr=0.1/out/model", "runs/1-lr=0.2/log", "2-lr=0.3/out/model", "2024-01/rows", "3-a=b.txt"] {
            let path = workdir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "x").unwrap();
        }

        let command = ["train", "--from", "2-lr=0.3/out/model"];
        let task =
            serde_json::json!({ "name": "t", "command": command, "outputs": [{ "path": "out/" }], "sweep": ["a=1,2"] });
        let earlier = EarlierFiles::of(&serde_json::from_value(task).unwrap(), SavedState::LeaveOut);

        let selection = Selection { is_named: false, ..Selection::named(workdir.path()) };
        let mut listing = list(&selection, false).unwrap();
        let warnings = earlier.apply(&mut listing).join("\n");

        let files = files_among(&listing.scan.entries, |_| true);
        assert_eq!(files, ["2-lr=0.3/out/model", "2024-01/rows", "3-a=b.txt"].map(PathBuf::from));
        assert!(warnings.contains(r#"not sent: "0-lr=0.1", "runs/1-lr=0.2";"#), "{warnings}");
        assert!(warnings.contains(r#"outputs: "2-lr=0.3/out/model";"#), "{warnings}");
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
