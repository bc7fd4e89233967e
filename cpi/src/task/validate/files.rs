//! Validates inputs, outputs and volumes.
//!
//! Entries are numbered as in the canonical JSON form: files, folders, downloads, outputs of other tasks, paths in
//! datasets, datasets, then models.

use super::{Check, FILES_MAX, VOLUMES_MAX, is_run_path, is_variable_name, is_volume_name};
use crate::task::job::{DatasetPath, DatasetRef, JobOptions, ModelSource, is_url};
use crate::task::{InputFile, TaskSpec};
use std::collections::BTreeSet;

/// Minimum size of a scratch volume.
const VOLUME_BYTES_MIN: u64 = 1 << 20;
/// Maximum number of inputs that are read-only folders.
const MOUNTED_MAX: usize = 32;
/// Maximum length of a URL. Presigned ones are long.
const URL_BYTES_MAX: usize = 8192;

/// Whether the paths are equal or one contains the other.
fn overlap(a: &str, b: &str) -> bool {
    let holds = |a: &str, b: &str| b.strip_prefix(a).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    holds(a, b) || holds(b, a)
}

/// Whether a local input that the client has yet to expand is written as a folder or a pattern.
fn is_many(input: &InputFile) -> bool {
    let many = |from: &str| input.path == "." || from.ends_with('/') || from.contains(['*', '?', '[']);
    input.digest.is_none() && input.from.as_deref().is_some_and(many)
}

/// The path of each input, and whether it is a folder. Folders may be merged into each other.
fn input_paths<'a>(task: &'a TaskSpec, job: &'a JobOptions) -> Vec<(&'a str, bool)> {
    let is_prefix = |url: &str| url.starts_with("s3://") && (url.ends_with('/') || !url[5..].contains('/'));
    let is_folder = |output: &str| output.is_empty() || output.ends_with('/') || output.contains(['*', '?']);
    let files = task.inputs.iter().map(|input| (input.path.as_str(), is_many(input)));
    files
        .chain(job.folders.iter().map(|folder| (folder.path.as_str(), true)))
        .chain(job.downloads.iter().map(|download| (download.path.as_str(), is_prefix(&download.from))))
        .chain(job.task_inputs.iter().map(|input| (input.path.as_str(), is_folder(&input.output))))
        .chain(job.dataset_parts.iter().map(|input| (input.path.as_str(), true)))
        .chain(job.mounted_paths().map(|path| (path.as_str(), true)))
        .collect()
}

fn output_paths<'a>(task: &'a TaskSpec, job: &'a JobOptions) -> impl Iterator<Item = &'a str> {
    let returned = task.outputs.iter().map(|output| output.path.as_str());
    returned.chain(job.uploads.iter().map(|upload| upload.path.as_str()))
}

impl Check<'_> {
    pub(super) fn inputs(&mut self, task: &TaskSpec, job: &JobOptions) {
        let paths = input_paths(task, job);
        self.unless(paths.len() <= FILES_MAX, "inputs", "at most 1000 inputs; a folder counts as one");
        let mut files = BTreeSet::new();
        for (index, &(path, is_folder)) in paths.iter().enumerate() {
            let at = format!("inputs[{index}].path");
            if !(is_folder && path == ".") {
                self.path(&at, path);
            }
            if !is_folder && !files.insert(path) {
                self.wrong(at, format!("paths must be unique, and another input is also at {path:?}"));
            }
        }
        for &(path, is_folder) in &paths {
            let parents = path.match_indices('/').map(|(at, _)| &path[..at]);
            if let Some(file) = parents.chain(is_folder.then_some(path)).find(|parent| files.contains(parent)) {
                let hint = "if that is a folder, end its `from` with /";
                self.wrong("inputs", format!("{path:?} needs a folder where the input file {file:?} is; {hint}"));
            }
        }
        for (index, input) in task.inputs.iter().enumerate().filter(|(_, input)| input.digest.is_none()) {
            match input.from.as_deref() {
                None | Some("") => self.wrong(format!("inputs[{index}]"), "`from` or `digest` is required"),
                Some(from) if is_url(from) => self.wrong(format!("inputs[{index}]"), "a URL has no `size_bytes`"),
                Some(from) => {
                    let message =
                        "only s3://, https:// and http:// URLs are supported, and hf:// and modelscope:// for models";
                    self.unless(!from.contains("://"), &format!("inputs[{index}].from"), message);
                }
            }
        }
        let first = task.inputs.len() + job.folders.len();
        for (index, download) in (first..).zip(&job.downloads) {
            self.url(&format!("inputs[{index}].from"), &download.from);
            let is_single = download.digest.is_none() || !paths[index].1;
            self.unless(is_single, &format!("inputs[{index}].digest"), "only a single file can have a digest");
        }
        for (index, input) in (first + job.downloads.len()..).zip(&job.task_inputs) {
            let at = format!("inputs[{index}].from");
            self.task_reference(&at, &input.task);
            let is_output = input.output.is_empty() || is_run_path(input.output.trim_end_matches('/'));
            self.unless(is_output, &at, "write task:TASK/OUTPUT, with an output that the other task declares");
        }
    }

    /// Checks the names of datasets, and that nothing else goes into a read-only folder.
    pub(super) fn datasets(&mut self, task: &TaskSpec, job: &JobOptions) {
        let first_part = task.inputs.len() + job.folders.len() + job.downloads.len() + job.task_inputs.len();
        for (index, input) in (first_part..).zip(&job.dataset_parts) {
            let at = format!("inputs[{index}].from");
            match input.from.parse::<DatasetPath>() {
                Ok(part) => self.unless(!part.path.is_empty(), &at, "write data:NAME, or data:NAME/PATH"),
                Err(message) => self.wrong(at, message),
            }
            if input.path == "." {
                self.path(&format!("inputs[{index}].path"), &input.path);
            }
        }

        let first = first_part + job.dataset_parts.len();
        for (index, input) in (first..).zip(&job.datasets) {
            if let Err(message) = input.from.parse::<DatasetRef>() {
                self.wrong(format!("inputs[{index}].from"), message);
            }
        }
        let inputs = input_paths(task, job);
        self.unless(inputs.len() - first <= MOUNTED_MAX, "inputs", "at most 32 inputs may be read-only folders");
        for (index, &(path, _)) in inputs.iter().enumerate().skip(first).take(MOUNTED_MAX) {
            let at = format!("inputs[{index}].path");
            if path == "." {
                self.path(&at, path);
            }
            let others = inputs.iter().enumerate().filter(|(other, _)| *other != index).map(|(_, other)| other.0);
            let outputs = output_paths(task, job).map(|output| output.trim_end_matches('/'));
            let saved = job.named_checkpoint_paths();
            let mut written = outputs.chain(saved).filter(|other| *other == "." || overlap(other, path));
            let mut inside = others.filter(|other| other.len() >= path.len() && overlap(other, path));
            if let Some(other) = inside.next().or_else(|| written.next()) {
                self.wrong(at, format!("overlaps {other:?}; this folder is read-only, so give it a path of its own"));
            }
        }
        let mut names = BTreeSet::new();
        for output in &job.dataset_outputs {
            let message = match output.to.parse::<DatasetRef>() {
                Err(message) => message,
                Ok(dataset) if dataset.version.is_some() => "write data:NAME; the output gets the next version".into(),
                Ok(dataset) if names.insert(dataset.name.clone()) => continue,
                Ok(_) => "another output goes to this dataset".into(),
            };
            self.wrong(format!("outputs[{}].to", output.index), message);
        }
    }

    pub(super) fn models(&mut self, task: &TaskSpec, job: &JobOptions) {
        for (index, model) in (input_paths(task, job).len() - job.models.len()..).zip(&job.models) {
            if let Err(message) = model.from.parse::<ModelSource>() {
                self.wrong(format!("inputs[{index}].from"), message);
            }
            for (name, patterns) in [("include", &model.include), ("exclude", &model.exclude)] {
                let is_valid = patterns.len() <= 64 && patterns.iter().all(|it| (1..=255).contains(&it.len()));
                self.unless(is_valid, &format!("inputs[{index}].{name}"), "at most 64 patterns of 1 to 255 bytes");
            }
            let is_secret = model.token_secret.as_deref().is_none_or(is_variable_name);
            self.unless(is_secret, &format!("inputs[{index}].token_secret"), "write a secret's name, such as HF_TOKEN");
        }
    }

    pub(super) fn outputs(&mut self, task: &TaskSpec, job: &JobOptions) {
        self.unless(task.outputs.len() + job.uploads.len() <= FILES_MAX, "outputs", "at most 1000 outputs");
        for (index, path) in output_paths(task, job).enumerate() {
            self.path(&format!("outputs[{index}].path"), path.strip_suffix('/').unwrap_or(path));
        }
        let mut returned = BTreeSet::new();
        for (index, output) in task.outputs.iter().enumerate() {
            let is_new = returned.insert(output.path.trim_end_matches('/'));
            self.unless(is_new, &format!("outputs[{index}].path"), "paths must be unique");
        }
        for (index, upload) in (task.outputs.len()..).zip(&job.uploads) {
            let at = format!("outputs[{index}].to");
            if upload.to.starts_with("s3://") {
                self.url(&at, &upload.to);
            } else {
                self.wrong(
                    at,
                    "an s3:// URL is required, or data:NAME; without `to`, the output is returned to the origin",
                );
            }
        }
    }

    pub(super) fn volumes(&mut self, task: &TaskSpec, job: &JobOptions) {
        if task.volumes.is_empty() && job.lasting_volumes.is_empty() {
            return;
        }
        self.unless(task.volumes.len() + job.lasting_volumes.len() <= VOLUMES_MAX, "volumes", "at most 8 volumes");
        let homes = job.lasting_volumes.iter().filter(|volume| volume.home).count();
        self.unless(homes <= 1, "volumes", "only one volume can be the home");
        let mut names = BTreeSet::new();
        let mut taken: Vec<&str> = input_paths(task, job).into_iter().map(|(path, _)| path).collect();
        taken.extend(output_paths(task, job).map(|path| path.trim_end_matches('/')));
        taken.extend(job.named_checkpoint_paths());
        let scratch = task.volumes.iter().map(|volume| (&volume.name, &volume.path, Some(volume.size)));
        let lasting = job.lasting_volumes.iter().map(|volume| (&volume.name, &volume.path, None));
        for (index, (name, path, size)) in scratch.chain(lasting).enumerate() {
            let at = format!("volumes[{index}]");
            let rule = "1 to 32 of a-z, 0-9 and -, beginning with a letter and not ending with -";
            self.unless(is_volume_name(name), &format!("{at}.name"), rule);
            self.unless(names.insert(name), &format!("{at}.name"), "volume names must be unique");
            if let Some(size) = size {
                self.at_least(&format!("{at}.size"), size, VOLUME_BYTES_MIN);
            }
            self.path(&format!("{at}.path"), path);
            // On some platforms a volume is a separate disk, where inputs are not staged and outputs are not collected.
            if let Some(other) = taken.iter().find(|other| overlap(other, path)) {
                let rule = "a volume must not overlap inputs, outputs, the checkpoint or other volumes";
                self.wrong(format!("{at}.path"), format!("overlaps {other:?}; {rule}"));
            }
            taken.push(path);
        }
    }

    pub(super) fn path(&mut self, field: &str, path: &str) {
        let message = if path.starts_with(['/', '~']) {
            "must be relative to the run's directory, as in data/train.csv"
        } else if path == "." {
            "name a file or folder inside the run's directory"
        } else if path.contains('\\') {
            "separate folders with /, not with \\"
        } else {
            "a relative path of at most 255 bytes, without `..`, `.`, empty parts or control characters"
        };
        self.unless(is_run_path(path), field, message);
    }

    /// The messages do not repeat the URL, which may hold a password.
    fn url(&mut self, field: &str, url: &str) {
        let rest = url.split_once("://").map_or("", |(_, rest)| rest);
        let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let is_s3 = url.starts_with("s3://");
        // A secret key may contain a slash, which hides the `@` from the host part.
        if host.contains('@') || is_s3 && host.contains(':') && rest.contains('@') {
            self.wrong(
                field,
                "a URL must not contain credentials, because other regions store the document: use secrets",
            );
        } else if host.is_empty() || host.contains(char::is_whitespace) {
            self.wrong(field, if is_s3 { "write s3://BUCKET/KEY" } else { "the URL has no valid host" });
        } else if is_s3 && host.contains(':') {
            self.wrong(field, "write s3://BUCKET/KEY, and the store's address in AWS_ENDPOINT_URL");
        }
        let is_plain = url.len() <= URL_BYTES_MAX && !url.contains(char::is_control);
        self.unless(is_plain, field, "a URL of at most 8192 bytes without control characters");
    }
}
