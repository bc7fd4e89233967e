//! Validates `each` and `reuse`.

use super::Check;
use crate::task::TaskSpec;
use crate::task::job::{DATASET_SCHEME, DatasetInput, DatasetPath, FILE_VARIABLE, JobOptions, PathVariables};

/// Why the outputs of an element of `each` may change although its document and its file do not.
pub fn obstacle_to_reuse(task: &TaskSpec, job: &JobOptions) -> Option<String> {
    if job.dataset_outputs.len() != 1 {
        return Some("it needs exactly one output that goes to a dataset, as with --save out/=NAME".to_owned());
    }
    if let Some(volume) = job.lasting_volumes.first() {
        return Some(format!("the files of the volume {} may have changed; put them into a dataset", volume.name));
    }
    if let Some(download) = job.downloads.iter().find(|download| download.digest.is_none()) {
        return Some(format!("the URL of input {:?} may have other content by now; state its `digest`", download.path));
    }

    let is_site_folder = |input: &&DatasetInput| input.pinned.as_ref().is_some_and(|it| it.digest.is_none());
    if let Some(input) = job.datasets.iter().find(is_site_folder) {
        return Some(format!("{} is a folder of the site, whose files may have changed", input.from));
    }
    if let Some(input) = job.task_inputs.iter().find(|input| job.after_any.contains(&input.task)) {
        return Some(format!("input {:?} is from a task in `after_any`, whose outputs may be incomplete", input.path));
    }

    let of_variants = task.variants.iter().flat_map(|variant| &variant.command);
    let words = task.command.iter().chain(of_variants).chain(job.args.iter().flatten()).chain(task.env.values());
    let sources = job.task_inputs.iter().flat_map(|input| [&input.task, &input.output]);
    let mut texts = words.chain(sources).chain(task.outputs.iter().map(|output| &output.path));

    let has_index = texts.any(|text| PathVariables::has_index(text));
    has_index.then(|| "a file's index changes from run to run; use {file} instead".to_owned())
}

impl Check<'_> {
    pub(super) fn each(&mut self, task: &TaskSpec, job: &JobOptions) {
        let Some(each) = &job.each else {
            return self.unless(!job.reuse, "reuse", "this needs `each`");
        };

        let folder = match each.parse::<DatasetPath>() {
            Ok(files) if each.starts_with(DATASET_SCHEME) && !files.path.is_empty() => files.dataset.name,
            Err(message) if each.starts_with(DATASET_SCHEME) => return self.wrong("each", message),
            _ => return self.wrong("each", "write a dataset and a pattern of its files, as in data:raw/*/*.jsonl"),
        };

        let message = "this makes the elements, so it cannot be combined with `array` or `sweep`";
        self.unless(job.sweep.is_empty() && (job.array.is_none() || job.each_plan.is_some()), "each", message);

        let is_taken = task.env.contains_key(FILE_VARIABLE) || job.secrets.iter().any(|name| name == FILE_VARIABLE);
        self.unless(!is_taken, "each", "this sets the variable `file`, so remove that from `env` and `secrets`");

        let is_in_folder = |path: &&String| path.split('/').next() == Some(folder.as_str());
        if let Some(path) = job.mounted_paths().find(is_in_folder) {
            self.wrong(
                "each",
                format!("the files go into {folder:?}, so give the read-only input {path:?} another path"),
            );
        }

        if let Some(obstacle) = obstacle_to_reuse(task, job).filter(|_| job.reuse) {
            self.wrong("reuse", obstacle);
        }
    }
}
