//! Validates `shared_folder` against the other paths of a task.

use super::Check;
use crate::task::TaskSpec;
use crate::task::job::JobOptions;
use std::path::Path;

const FIELD: &str = "shared_folder";

/// Whether `path` is `folder` or lies in it.
fn is_in(path: &str, folder: &str) -> bool {
    folder == "." || Path::new(path).starts_with(folder)
}

impl Check<'_> {
    pub(super) fn shared_folder(&mut self, task: &TaskSpec, job: &JobOptions) {
        let Some(shared) = &job.shared_folder else { return };
        self.path(FIELD, shared);
        self.unless(!shared.contains(['*', '?']), FIELD, "a folder, not a pattern");

        let scratch = task.volumes.iter().map(|volume| &volume.path);
        let lasting = job.lasting_volumes.iter().map(|volume| &volume.path);
        let mut mounted = scratch.chain(lasting).chain(job.mounted_paths());
        if let Some(other) = mounted.find(|other| is_in(other, shared) || is_in(shared, other)) {
            self.wrong(FIELD, format!("overlaps {other:?}; give volumes, datasets and models paths of their own"));
        }

        // Rank 0 alone saves a shared checkpoint, and every rank any other.
        let Some(checkpoint) = &job.checkpoint else { return };
        let saved = if job.checkpoint_paths.is_empty() {
            std::slice::from_ref(&checkpoint.path)
        } else {
            &job.checkpoint_paths
        };
        let Some(path) = saved.iter().find(|path| is_in(path, shared) || is_in(shared, path)) else { return };
        if !is_in(&checkpoint.path, shared) {
            let rule = "the checkpoint must be one folder inside the shared folder, or lie wholly outside it";
            self.wrong(FIELD, format!("overlaps the checkpoint's path {path:?}; {rule}"));
        }

        let message = "all ranks see the whole checkpoint in the `shared_folder`; remove one of the two";
        self.unless(!job.own_shards, "checkpoint.own_shards", message);
    }
}

#[cfg(test)]
mod tests {
    use crate::dictionary::Dictionary;
    use crate::task::job::{JobFeatures, TaskDocument};
    use crate::task::validate::validate_task;
    use serde_json::{Value, json};

    fn wrong_fields(mut document: Value) -> Vec<String> {
        document["name"] = json!("gang");
        document["command"] = json!(["true"]);
        let task: TaskDocument = serde_json::from_value(document).unwrap();
        assert!(task.features().contains(JobFeatures::SHARED_FOLDER));

        let errors = validate_task(&task, &Dictionary::first()).err().unwrap_or_default();
        errors.into_iter().map(|error| error.field).collect()
    }

    #[test]
    fn a_checkpoint_is_inside_the_shared_folder_or_apart_from_it() {
        for path in ["out/shared", "out/shared/ckpt", "out/shared-not"] {
            assert!(wrong_fields(json!({ "shared_folder": "out/shared", "checkpoint": { "path": path } })).is_empty());
        }

        let around = json!({ "shared_folder": "out/shared", "checkpoint": { "path": "out" } });
        assert_eq!(wrong_fields(around), ["shared_folder"]);
        let several = json!({ "shared_folder": "ckpt", "checkpoint": { "paths": ["ckpt", "logs"] } });
        assert_eq!(wrong_fields(several), ["shared_folder"]);
        let sharded = json!({ "shared_folder": "ckpt", "checkpoint": { "path": "ckpt", "own_shards": true } });
        assert_eq!(wrong_fields(sharded), ["checkpoint.own_shards"]);
        assert_eq!(wrong_fields(json!({ "shared_folder": "../other" })), ["shared_folder"]);
    }
}
