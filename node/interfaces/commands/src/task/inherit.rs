//! `causeway run --resume` and `--from`: the settings that a new task takes from the one that it continues or repeats.

use super::address::Address;
use super::recipe::load_document;
use crate::Context;
use crate::exit::CliError;
use cpi::task::job::{ARRAY_INDEX_VARIABLE, DatasetPath, Environment, TaskArray};
use cpi::task::{InputFile, OutputFile, TaskDocument};
use cpi::units::DurationText;
use node_api::tasks::table::NAME_SEPARATOR;
use serde_json::{Map, Value, json};
use std::path::Path;

/// Leaves room for the random end of a default name.
const NAME_CHARS_MAX: usize = 59;
/// The settings that a document has as a number of seconds.
const DURATIONS: [&str; 4] = ["every", "grace_period", "max_runtime", "stall_timeout"];

/// Which of the flags are given that make other settings of the earlier task meaningless.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Overrides {
    pub command: bool,
    pub gpus: bool,
    pub sweep: bool,
}

/// What a new task does with an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reuse {
    /// It continues from its checkpoint, with today's files.
    Resume,
    /// It runs again with the same files.
    Repeat {
        /// Whether it reads the latest versions of the datasets instead of the same.
        reads_latest: bool,
        /// Whether it writes to the same datasets and buckets. Otherwise it returns those outputs.
        publishes: bool,
    },
}

/// The settings of an earlier task.
pub(super) struct Inherited {
    /// Its name, without the random end of a default name.
    pub name: String,
    /// The fields of its document that apply again.
    pub fields: Value,
}

impl Inherited {
    /// Reads the task `id` from the node.
    pub async fn load(context: &Context, id: &str, reuse: Reuse, overrides: Overrides) -> Result<Self, CliError> {
        let view = load_document(&context.client()?, id).await?;
        Self::of(view.document, reuse, overrides, &|path| Path::new(path).exists())
    }

    /// `is_local` tells whether the current folder has a path.
    fn of(
        mut task: TaskDocument,
        reuse: Reuse,
        overrides: Overrides,
        is_local: &dyn Fn(&str) -> bool,
    ) -> Result<Self, CliError> {
        if let Reuse::Repeat { reads_latest, publishes } = reuse {
            prepare_repeat(&mut task, reads_latest, publishes);
        }

        let uses_index = task.command.iter().any(|word| word.contains("CAUSEWAY_ARRAY_"));
        if uses_index && task.job.array.is_none() && task.job.each.is_none() && !overrides.command {
            return Err(CliError::usage("this element's command reads its array's variables: give a command after --"));
        }

        task.env.retain(|name, _| !name.starts_with("CAUSEWAY_"));
        if reuse == Reuse::Resume {
            read_local_files_again(&mut task, is_local);
        }

        let stem = task.name.rsplit_once(NAME_SEPARATOR).map_or(task.name.as_str(), |(stem, _)| stem);
        let name = stem.chars().take(NAME_CHARS_MAX).collect();

        // These said when the earlier task was to start.
        let mut dropped = vec!["name", "start", "deadline"];
        // The tasks that an array waited for decide which versions of datasets it reads.
        if !matches!(reuse, Reuse::Repeat { reads_latest: false, .. }) {
            dropped.extend(["after", "after_any"]);
        }
        if overrides.command {
            dropped.extend(["command", "args"]);
            task.variants.iter_mut().for_each(|variant| variant.command.clear());
        }
        // `--gpus` counts the chips of all servers, unless `--ranks` is given too.
        dropped.extend(overrides.gpus.then_some("ranks"));
        dropped.extend(overrides.sweep.then_some("array"));

        let mut fields = json!(task);
        if let Value::Object(fields) = &mut fields {
            fields.retain(|field, _| !dropped.contains(&field.as_str()));
        }

        // Another command, such as an evaluation, need not write the same files.
        let outputs = fields.get_mut("outputs").and_then(Value::as_array_mut).filter(|_| overrides.command);
        for output in outputs.into_iter().flatten().filter(|output| output["to"].is_null()) {
            output["optional"] = json!(true);
        }
        Ok(Self { name, fields })
    }

    /// Names the settings that `document` still has from the earlier task, other than defaults.
    pub fn summary(&self, document: &Value) -> Vec<String> {
        let defaults = serde_json::from_value::<TaskDocument>(json!({ "name": "" })).map(|task| json!(task));
        let defaults = defaults.unwrap_or_default();

        let fields = self.fields.as_object().into_iter().flatten();
        let chosen = fields.filter(|(field, value)| **value != defaults[*field]);
        chosen.filter_map(|(field, value)| describe(field, value, &document[field])).collect()
    }
}

/// What a workspace takes from the task at `address`: its files, software and resources.
pub(crate) async fn workspace_fields(context: &Context, address: &str) -> Result<Map<String, Value>, CliError> {
    const TAKEN: [&str; 8] = ["image", "environment", "env", "secrets", "inputs", "volumes", "resources", "placement"];

    let id = address.parse::<Address>().map_err(CliError::usage)?.task_id(context).await?;
    let reuse = Reuse::Repeat { reads_latest: false, publishes: false };
    let inherited = Inherited::load(context, &id, reuse, Overrides { command: true, ..Overrides::default() }).await?;

    let mut fields = inherited.fields.as_object().cloned().unwrap_or_default();
    fields.retain(|name, _| TAKEN.contains(&name.as_str()));
    Ok(fields)
}

fn prepare_repeat(task: &mut TaskDocument, reads_latest: bool, publishes: bool) {
    // An element's program may read its index, so it runs as an array of one. That of a sweep has its values instead.
    if let Some(index) = task.env.get(ARRAY_INDEX_VARIABLE).filter(|_| !task.name.ends_with(']')) {
        task.job.array = Some(TaskArray { indices: index.clone(), concurrency: None });
    }

    let inputs = task.job.datasets.iter_mut().chain(&mut task.job.dataset_parts).map(|input| &mut input.from);
    for address in inputs.chain(&mut task.job.each).filter(|_| reads_latest) {
        if let Ok(mut source) = address.parse::<DatasetPath>() {
            source.dataset.version = None;
            *address = source.address();
        }
    }

    if !publishes {
        task.job.reuse = false;
        task.job.dataset_outputs.clear();
        let uploads = std::mem::take(&mut task.job.uploads);
        task.outputs.extend(uploads.into_iter().map(|it| OutputFile { path: it.path, optional: it.optional }));
    }
}

/// Replaces the earlier uploads with the files of the current folder, so that no edit is lost. An upload that the folder
/// lacks is used again.
fn read_local_files_again(task: &mut TaskDocument, is_local: &dyn Fn(&str) -> bool) {
    let TaskDocument { spec, job } = task;
    job.folders.retain(|folder| folder.path != ".");

    let is_read_again = |path: &str| Environment::source_path(path).is_none() && is_local(path);
    let files = spec.inputs.extract_if(.., |input| is_read_again(&input.path)).map(|input| input.path);
    let folders = job.folders.extract_if(.., |folder| is_read_again(&folder.path)).map(|folder| folder.path);
    let paths: Vec<String> = files.chain(folders).collect();

    for path in paths {
        let from = Some(path.clone());
        spec.inputs.push(InputFile { path, from, digest: None, size_bytes: None, executable: false });
    }

    let Some(environment) = job.environment.as_deref_mut() else { return };
    for name in environment.file.iter_mut().chain(&mut environment.inputs) {
        if let Some(local) = Environment::source_path(name).filter(|path| is_local(path)) {
            *name = local.to_owned();
        }
    }
}

/// The parts of the field's `old` value that its `new` one has too. Variables are only named, as they may be private.
fn describe(field: &str, old: &Value, new: &Value) -> Option<String> {
    let parts: Vec<String> = match old {
        Value::Array(_) if field == "command" => Vec::from_iter((old == new).then(|| words(old))),
        Value::Array(entries) => {
            let kept = entries.iter().filter(|entry| new.as_array().is_some_and(|new| new.contains(entry)));
            kept.filter_map(entry_text).collect()
        }
        Value::Object(entries) => {
            let kept = entries.iter().filter(|(name, value)| new[*name] == **value);
            kept.map(|(name, value)| if field == "env" { name.clone() } else { setting_text(name, value) }).collect()
        }
        _ => Vec::from_iter((old == new).then(|| value_text(field, old))),
    };
    (!parts.is_empty()).then(|| format!("{field}: {}", parts.join(", ")))
}

fn entry_text(entry: &Value) -> Option<String> {
    let Value::Object(fields) = entry else { return Some(words(entry)) };
    let name = first_text(fields, &["from", "path", "name"])?;

    let is_upload = fields.contains_key("digest") && !fields.contains_key("from");
    let note = if is_upload { " as it was uploaded then" } else { "" };
    Environment::source_path(name).is_none().then(|| format!("{name}{note}"))
}

fn first_text<'a>(fields: &'a Map<String, Value>, names: &[&str]) -> Option<&'a str> {
    names.iter().find_map(|name| fields.get(*name)?.as_str())
}

fn setting_text(name: &str, value: &Value) -> String {
    // These may be long, or hold a credential.
    if ["on_exit", "env", "setup"].contains(&name) {
        return name.to_owned();
    }
    format!("{name} {}", value_text(name, value))
}

fn value_text(name: &str, value: &Value) -> String {
    let seconds = value.as_u64().filter(|_| DURATIONS.contains(&name));
    seconds.map_or_else(|| words(value), |seconds| DurationText::from_secs(seconds).to_string())
}

fn words(value: &Value) -> String {
    let joined = |values: Vec<&Value>| values.into_iter().map(words).collect::<Vec<_>>().join(" ");
    match value {
        Value::String(text) => text.split_whitespace().collect::<Vec<_>>().join(" "),
        Value::Array(items) => joined(items.iter().collect()),
        Value::Object(fields) => joined(fields.values().collect()),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::ContentDigest;

    fn inherited(overrides: Overrides) -> Inherited {
        let digest = ContentDigest::of(b"old");
        let file = |path: &str| json!({ "path": path, "digest": digest, "size_bytes": 3 });
        let folder = |path: &str| json!({ "path": path, "folder": true, "digest": digest, "size_bytes": 3 });
        let document = json!({
            "name": "train.py~k3f9",
            "command": ["python", "train.py"],
            "ranks": 8,
            "checkpoint": { "path": "state", "every": "10m" },
            "env": { "TOKEN": "private", "CAUSEWAY_ARRAY_INDEX": "3" },
            "environment": { "file": ".causeway-requirements/requirements.txt" },
            "inputs": [
                folder("."), file("config.yaml"), folder("elsewhere"), file(".causeway-requirements/requirements.txt"),
                { "path": "rows", "from": "data:rows" },
            ],
            "outputs": [{ "path": "model.pt" }],
            "after": ["prepare"],
        });

        let is_local = |path: &str| ["config.yaml", "requirements.txt"].contains(&path);
        Inherited::of(serde_json::from_value(document).unwrap(), Reuse::Resume, overrides, &is_local).unwrap()
    }

    #[test]
    fn local_files_are_read_again_and_other_settings_stay() {
        let old = inherited(Overrides::default());
        assert_eq!(old.name, "train.py");
        assert!(old.fields["after"].is_null());
        assert_eq!(old.fields["environment"]["file"], "requirements.txt");

        let summary = old.summary(&old.fields);
        assert!(summary.iter().any(|line| line.contains("every 10m")), "{summary:?}");
        for expected in [
            "command: python train.py",
            "env: TOKEN",
            "inputs: config.yaml, elsewhere as it was uploaded then, data:rows",
            "outputs: model.pt",
            "ranks: 8",
        ] {
            assert!(summary.iter().any(|line| line == expected), "{expected} is not in {summary:?}");
        }
    }

    #[test]
    fn a_repeat_keeps_its_files_and_from_a_dataset_publishes_nothing() {
        let repeated = |reads_latest, publishes| {
            let code = json!({ "path": ".", "folder": true, "digest": ContentDigest::of(b"old"), "size_bytes": 3 });
            let document = json!({
                "name": "train",
                "command": ["train"],
                "inputs": [code, { "path": "rows", "from": "data:rows@3" }],
                "outputs": [{ "path": "out/", "to": "data:model" }, { "path": "log", "to": "s3://logs/" }],
            });
            let reuse = Reuse::Repeat { reads_latest, publishes };
            Inherited::of(serde_json::from_value(document).unwrap(), reuse, Overrides::default(), &|_| true)
                .unwrap()
                .fields
        };
        let destinations = |fields: &Value| [0, 1].map(|at| fields["outputs"][at]["to"].is_string());

        let exact = repeated(false, false);
        assert!(exact["inputs"][0]["digest"].is_string() && exact["inputs"][1]["from"] == "data:rows@3", "{exact}");
        assert!(destinations(&exact) == [false; 2] && exact["outputs"][1]["path"] == "log", "{exact}");

        let latest = repeated(true, true);
        assert!(latest["inputs"][1]["from"] == "data:rows" && destinations(&latest) == [true; 2], "{latest}");
    }

    #[test]
    fn a_new_command_need_not_write_the_outputs_and_new_chips_are_spread_again() {
        let old = inherited(Overrides { command: true, gpus: true, sweep: false });
        assert!(old.fields["command"].is_null() && old.fields["ranks"].is_null());
        assert_eq!(old.fields["outputs"][0]["optional"], true);
    }
}
