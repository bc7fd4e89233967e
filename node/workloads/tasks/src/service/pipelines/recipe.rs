//! The digest of all that determines the outputs of an element of `each`, apart from its file.
//!
//! It covers the whole document except for [`SCHEDULING_FIELDS`], so a field that is added to documents counts by default.
//! Inputs count by their content, and not by where they were read or which version has them.

use super::Selection;
use crate::service::restrictions::invalid;
use crate::service::{TaskError, TaskService};
use cpi::ids::ContentDigest;
use cpi::task::{TaskDocument, obstacle_to_reuse};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The fields that say when, where and for how much a task runs, and which files it has.
const SCHEDULING_FIELDS: &[&str] = &[
    "name",
    "placement",
    "priority",
    "deadline",
    "max_runtime",
    "grace_period",
    "stall_timeout",
    "budget",
    "booking",
    "capacity",
    "start",
    "price_per_tonne",
    "objective",
    "retry",
    "on_partition",
    "durability",
    "copies",
    "notify",
    "after",
    "after_any",
    "max_failures",
    "each",
    "reuse",
];

/// Which entries of a version were written for which file. It is kept with the version.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OutputsByFile {
    /// The recipe of the array that wrote the version.
    pub recipe: ContentDigest,
    /// By a digest of the file's path and content.
    pub paths: BTreeMap<String, Vec<String>>,
}

/// `spec` has pinned datasets, and neither a file index nor paths in datasets. `context` is what it does not show.
fn digest_of(mut spec: TaskDocument, context: &Value) -> ContentDigest {
    spec.inputs.iter_mut().for_each(|file| file.from = None);
    for input in &mut spec.job.datasets {
        let content = input.pinned.take().and_then(|pinned| pinned.digest);
        input.from = content.map(|digest| digest.to_string()).unwrap_or_default();
    }

    let mut fields: BTreeMap<String, Value> = serde_json::from_value(json!(spec)).unwrap_or_default();
    fields.retain(|name, _| !SCHEDULING_FIELDS.contains(&name.as_str()));

    // More memory gives the same results, but other chips may not.
    fields.insert("resources".to_owned(), json!([spec.resources.chips, spec.resources.compute]));
    ContentDigest::of(json!([fields, context]).to_string().as_bytes())
}

impl TaskService {
    /// The recipe of a document whose datasets are pinned, and whose elements find their files in `folder`.
    pub(super) async fn recipe_of(
        &self,
        project: &str,
        spec: &TaskDocument,
        folder: &str,
        buyer: Option<&str>,
    ) -> Result<ContentDigest, TaskError> {
        if let Some(obstacle) = obstacle_to_reuse(&spec.spec, &spec.job) {
            return Err(invalid("reuse", obstacle));
        }
        if let Some(input) = spec.job.datasets.iter().chain(&spec.job.dataset_parts).find(|it| it.pinned.is_none()) {
            let why =
                format!("an earlier task has yet to write {}: submit this task once that has succeeded", input.from);
            return Err(invalid("reuse", why));
        }

        let mut spec = spec.clone();
        let mut parts = Vec::new();
        for part in std::mem::take(&mut spec.job.dataset_parts) {
            let content = match self.select(project, &part, buyer).await? {
                Selection::File(file) => json!([file.sha256, file.executable]),
                Selection::Folder(tree) => json!(tree.digest()),
            };
            parts.push((part.path, content));
        }

        // The index has only the files' times. A quote comes before its upload; a submission with a missing folder fails.
        let store = &self.parts.store;
        spec.job.folders.pop_if(|folder| folder.path == "." && !store.has(&folder.digest));
        spec.job.folders.retain(|folder| !store.is_file_index(folder));

        let secrets = self.revision_of_secrets(project, &spec)?;
        Ok(digest_of(spec, &json!([folder, parts, secrets])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recipe(changes: Value) -> ContentDigest {
        let mut fields = json!({ "name": "tok", "command": ["tok", "{file}"], "each": "data:raw@1/*" });
        fields.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        digest_of(serde_json::from_value(fields).unwrap(), &Value::Null)
    }

    fn dataset(version: u32, content: &str) -> Value {
        let pinned =
            cpi::task::job::PinnedDataset::new(cpi::ids::MemberId(1), Some(ContentDigest::of(content.as_bytes())), 1);
        json!({ "inputs": [{ "path": "words", "from": format!("data:words@{version}"), "dataset": pinned }] })
    }

    #[test]
    fn only_what_can_change_the_outputs_changes_the_recipe() {
        let first = recipe(json!({}));
        let code = json!([{ "path": "tok.py", "digest": ContentDigest::of(b"new") }]);

        for same in [
            json!({ "name": "other", "each": "data:raw@2/**", "reuse": true }),
            json!({ "resources": { "memory": "8 GiB" }, "max_runtime": "9h", "after": ["earlier"] }),
        ] {
            assert_eq!(recipe(same.clone()), first, "{same}");
        }
        for other in [
            json!({ "command": ["tok", "--lower", "{file}"] }),
            json!({ "env": { "SEED": "1" } }),
            json!({ "image": "python:3.13" }),
            json!({ "environment": { "packages": ["numpy"] } }),
            json!({ "inputs": code }),
            json!({ "outputs": [{ "path": "other/" }] }),
        ] {
            assert_ne!(recipe(other.clone()), first, "{other}");
        }

        assert_eq!(recipe(dataset(1, "a")), recipe(dataset(2, "a")));
        assert_ne!(recipe(dataset(1, "a")), recipe(dataset(1, "b")));
    }
}
