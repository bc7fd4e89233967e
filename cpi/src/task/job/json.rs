//! The canonical JSON form of a [`TaskDocument`]: one flat object, with all kinds of inputs and outputs in their lists.

use super::{DATASET_SCHEME, DatasetOutput, Hub, JobOptions, Sweep, TaskDocument, TaskInput, is_url};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::{Map, Value, from_value, json, to_value};

const OPTION_FIELDS: &[&str] = &[
    "workdir",
    "environment",
    "grace_period",
    "stall_timeout",
    "secrets",
    "image_pull_secret",
    "args",
    "user",
    "checkpoint",
    "shared_folder",
    "copies",
    "capacity",
    "start",
    "price_per_tonne",
    "array",
    "sweep",
    "each",
    "reuse",
    "each_plan",
    "taken_parts",
    "after",
    "after_any",
    "max_failures",
    "element_inputs",
    "booking",
    "notify",
];

/// The kinds of entries in `inputs`, in their canonical order.
#[derive(Debug, Clone, Copy)]
pub(in crate::task) enum InputKind {
    File,
    Folder,
    Download,
    Task,
    DatasetPart,
    Dataset,
    Model,
}

impl InputKind {
    pub(in crate::task) fn of(entry: &Value) -> Self {
        // For uploaded content, `from` only records where the client read it.
        let from = entry["from"].as_str().unwrap_or_default();
        if entry["folder"] == true {
            Self::Folder
        } else if is_url(from) && entry["size_bytes"].is_null() {
            Self::Download
        } else if from.starts_with("task:") && entry["digest"].is_null() {
            Self::Task
        } else if from.starts_with(DATASET_SCHEME) && entry["digest"].is_null() {
            if from.contains('/') { Self::DatasetPart } else { Self::Dataset }
        } else if Hub::of(from).is_some() {
            Self::Model
        } else {
            Self::File
        }
    }
}

/// Whether an entry of `outputs` is sent to a URL.
pub(in crate::task) fn is_upload(entry: &Value) -> bool {
    !entry["to"].is_null() && !entry["to"].as_str().is_some_and(|to| to.starts_with(DATASET_SCHEME))
}

impl Serialize for TaskDocument {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.job == JobOptions::default() && self.omitted_amounts().next().is_none() {
            return self.spec.serialize(serializer);
        }
        merge(self).map_err(ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for TaskDocument {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        split(Map::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

fn merge(document: &TaskDocument) -> serde_json::Result<Map<String, Value>> {
    let job = &document.job;
    let mut fields: Map<String, Value> = from_value(to_value(&document.spec)?)?;
    fields.extend(from_value::<Map<String, Value>>(to_value(job)?)?);
    document.remove_omitted(&mut fields);
    if let Some(checkpoint) = fields.get_mut("checkpoint").filter(|_| job.own_shards) {
        checkpoint["own_shards"] = json!(true);
    }
    if let Some(checkpoint) = fields.get_mut("checkpoint").filter(|_| !job.checkpoint_paths.is_empty()) {
        checkpoint["paths"] = json!(job.checkpoint_paths);
    }
    for DatasetOutput { index, to } in &job.dataset_outputs {
        if let Some(entry) = fields.get_mut("outputs").and_then(|outputs| outputs.get_mut(*index)) {
            entry["to"] = json!(to);
        }
    }
    let mut append = |list: &str, entry: Value| {
        if let Value::Array(entries) = fields.entry(list).or_insert_with(|| json!([])) {
            entries.push(entry);
        }
    };
    for folder in &job.folders {
        let mut entry = to_value(folder)?;
        entry["folder"] = json!(true);
        append("inputs", entry);
    }
    for download in &job.downloads {
        append("inputs", to_value(download)?);
    }
    for TaskInput { path, task, output } in &job.task_inputs {
        append("inputs", json!({ "path": path, "from": format!("task:{task}/{output}") }));
    }
    for dataset in job.dataset_parts.iter().chain(&job.datasets) {
        append("inputs", to_value(dataset)?);
    }
    for model in &job.models {
        append("inputs", to_value(model)?);
    }
    for volume in &job.lasting_volumes {
        append("volumes", to_value(volume)?);
    }
    for upload in &job.uploads {
        append("outputs", to_value(upload)?);
    }
    Ok(fields)
}

fn split(mut fields: Map<String, Value>) -> serde_json::Result<TaskDocument> {
    let own_shards =
        fields.get_mut("checkpoint").and_then(|checkpoint| checkpoint.as_object_mut()?.remove("own_shards"));
    let checkpoint_paths = fields.get_mut("checkpoint").and_then(Value::as_object_mut).and_then(|checkpoint| {
        let paths = checkpoint.remove("paths")?;
        checkpoint.entry("path").or_insert_with(|| json!("."));
        Some(paths)
    });
    let options = OPTION_FIELDS.iter().filter_map(|name| fields.remove_entry(*name)).collect();
    let mut job: JobOptions = from_value(Value::Object(options))?;
    job.array = job.array.take().or_else(|| Sweep::of(&job.sweep).map(|sweep| sweep.array()));
    job.own_shards = own_shards.map_or(Ok(false), from_value)?;
    job.checkpoint_paths = checkpoint_paths.map_or(Ok(Vec::new()), from_value)?;
    if let Some(Value::Array(inputs)) = fields.get_mut("inputs") {
        for entry in std::mem::take(inputs) {
            match InputKind::of(&entry) {
                InputKind::File => inputs.push(entry),
                InputKind::Folder => job.folders.push(from_value(entry)?),
                InputKind::Download => job.downloads.push(from_value(entry)?),
                InputKind::DatasetPart => job.dataset_parts.push(from_value(entry)?),
                InputKind::Dataset => job.datasets.push(from_value(entry)?),
                InputKind::Model => job.models.push(from_value(entry)?),
                InputKind::Task => {
                    let source = entry["from"].as_str().and_then(|from| from.strip_prefix("task:")).unwrap_or_default();
                    let (task, output) = source.split_once('/').unwrap_or((source, ""));
                    let path = String::deserialize(&entry["path"])?;
                    job.task_inputs.push(TaskInput { path, task: task.to_owned(), output: output.to_owned() });
                }
            }
        }
    }
    if let Some(Value::Array(volumes)) = fields.get_mut("volumes") {
        for entry in volumes.extract_if(.., |entry| entry["size"].is_null()) {
            job.lasting_volumes.push(from_value(entry)?);
        }
    }
    if let Some(Value::Array(outputs)) = fields.get_mut("outputs") {
        for entry in outputs.extract_if(.., |entry| is_upload(entry)) {
            job.uploads.push(from_value(entry)?);
        }
        for (index, entry) in outputs.iter_mut().enumerate().filter(|(_, entry)| entry["to"].is_string()) {
            if let Some(Value::String(to)) = entry.as_object_mut().and_then(|entry| entry.remove("to")) {
                job.dataset_outputs.push(DatasetOutput { index, to });
            }
        }
    }
    job.omitted = super::omitted::Omitted::of(&fields);
    Ok(TaskDocument { spec: from_value(Value::Object(fields))?, job })
}
