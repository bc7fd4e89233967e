//! `causeway show`: the recipe of a task, a dataset's version or a service, with those of its ancestors.

use super::address::Address;
use super::overview::command_text;
use super::table::{commit_text, number_text};
use crate::client::{Client, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print};
use crate::{Context, Reply};
use clap::Args;
use cpi::task::TaskDocument;
use cpi::task::job::{DatasetPath, Environment};
use node_api::tasks::DocumentView;
use node_api::tasks::table::TaskRow;
use serde_json::{Value, json};
use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

/// The most tasks that are shown. A job that runs daily may have thousands of ancestors.
const TASKS_MAX: usize = 200;
/// A longer command, such as the script that builds an environment, is cut to [`COMMAND_START_CHARS`] in a table.
const COMMAND_CHARS_MAX: usize = 4000;
const COMMAND_START_CHARS: usize = 60;

const RECIPE: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("ID", "id", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("USER", "principal", Kind::Text),
    column("SUBMITTED", "submitted_at", Kind::Text),
    column("COMMAND", "text.command", Kind::Text),
    column("IMAGE", "document.image", Kind::Text),
    column("ENVIRONMENT", "text.environment", Kind::Text),
    column("INPUTS", "text.inputs", Kind::Text),
    column("OUTPUTS", "text.outputs", Kind::Text),
    column("PARAMETERS", "text.parameters", Kind::Text),
    column("METRICS", "text.metrics", Kind::Text),
    column("COMMIT", "text.commit", Kind::Text),
    column("MADE FROM", "text.parents", Kind::Text),
    column("UNAVAILABLE", "text.unavailable", Kind::Text),
];

/// Arguments of `causeway show`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  causeway show data:model@2\n  causeway show service:chat -o json")]
pub struct ShowArgs {
    /// A task's id or name, data:NAME@VERSION or service:NAME.
    address: Address,
}

pub(crate) async fn show(ShowArgs { address }: ShowArgs, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let output = &context.output;
    let is_table = matches!(output.format, Format::Table | Format::Wide);

    let first = address.task_id(context).await?;
    let mut known = BTreeSet::from([first.clone()]);
    let mut unvisited = VecDeque::from([first]);
    let mut recipes = Vec::new();

    while recipes.len() < TASKS_MAX
        && let Some(id) = unvisited.pop_front()
    {
        let recipe = match Recipe::load(&client, &id).await {
            Err(error) if error.exit() == Exit::NotFound && !recipes.is_empty() => {
                output.warn_always(&format!("the earlier task {id} is no longer kept"));
                continue;
            }
            loaded => loaded?,
        };
        unvisited.extend(recipe.view.parents.iter().filter(|parent| known.insert((*parent).clone())).cloned());
        recipes.push(recipe.to_json(is_table));
    }

    if is_table {
        let texts = recipes.iter().map(|recipe| output.one_text(recipe, RECIPE, "id"));
        print(&texts.collect::<Result<Vec<_>, _>>()?.join("\n"))?;
    } else {
        output.list(&json!({ "items": recipes }), RECIPE, "id")?;
    }

    if let Some(next) = unvisited.front() {
        output.warn_always(&format!("there are more than {TASKS_MAX} tasks; to go on: causeway show {next}"));
    }
    Ok(Exit::Ok)
}

/// The commit of the code that the task `id` ran.
pub(super) async fn recorded_commit(client: &Client, id: &str) -> Result<Option<String>, CliError> {
    let row = client.get_as::<TaskRow>(&format!("/v1/tasks/{}/row", encode(id)), Vec::new()).await?;
    Ok(row.git_commit.clone())
}

struct Recipe {
    row: Reply<TaskRow>,
    view: DocumentView,
    unavailable: Vec<String>,
}

impl Recipe {
    async fn load(client: &Client, id: &str) -> Result<Self, CliError> {
        let path = format!("/v1/tasks/{}", encode(id));
        let row = client.get_as::<TaskRow>(&format!("{path}/row"), Vec::new()).await?;
        let view = load_document(client, id).await?;

        let in_project = client.clone().in_project(Some(row.task.project.clone()));
        let unavailable = unavailable_inputs(&in_project, &view.document).await?;
        Ok(Self { row, view, unavailable })
    }

    /// The task's row, with its document and references. A table needs their texts too.
    fn to_json(&self, has_texts: bool) -> Value {
        let mut item = self.row.json.clone();
        item["document"] = json!(self.view.document);
        item["task_inputs"] = json!(self.view.task_inputs);
        item["parents"] = json!(self.view.parents);
        item["unavailable_inputs"] = json!(self.unavailable);
        if !has_texts {
            return item;
        }

        let task = &self.view.document;
        let environment = task.job.environment.as_ref().and_then(|environment| environment.file.as_deref());
        let parameters = self.row.parameters.iter().map(|(name, value)| format!("{name}={value}"));
        let metrics = self.row.metrics.iter().map(|(name, number)| format!("{name}={}", number_text(*number)));

        let mut command = command_text(&task.command);
        if command.chars().count() > COMMAND_CHARS_MAX {
            command =
                command.chars().take(COMMAND_START_CHARS).chain("... (`-o yaml` has all of it)".chars()).collect();
        }

        item["text"] = json!({
            "command": command,
            "environment": environment.map(|file| Environment::source_path(file).unwrap_or(file)),
            "inputs": self.inputs().join(", "),
            "outputs": self.outputs().join(", "),
            "parameters": parameters.collect::<Vec<_>>().join(" "),
            "metrics": metrics.collect::<Vec<_>>().join(" "),
            "commit": self.row.git_commit.as_deref().map(commit_text),
            "parents": self.view.parents.join(", "),
            "unavailable": self.unavailable.join(", "),
        });
        item
    }

    /// Each input by its address or URL, or else by its path.
    fn inputs(&self) -> Vec<String> {
        let source_of = |input: &Value| {
            let path = input["path"].as_str().filter(|path| Environment::source_path(path).is_none())?;
            let mut taken = self.view.task_inputs.iter();
            let taken = taken.find(|(place, _)| *place != "." && Path::new(path).starts_with(place));

            let source = taken.map(|(_, address)| address.as_str()).or(input["from"].as_str());
            Some(source.map_or_else(|| upload_text(path), str::to_owned))
        };

        let document = json!(self.view.document);
        let inputs = document["inputs"].as_array().into_iter().flatten();
        let each = self.view.document.job.each.iter().map(|pattern| format!("each of {pattern}"));
        Vec::from_iter(inputs.filter_map(source_of).chain(each).collect::<BTreeSet<_>>())
    }

    fn outputs(&self) -> Vec<String> {
        let text = |output: &Value| {
            let path = output["path"].as_str()?;
            Some(output["to"].as_str().map_or_else(|| path.to_owned(), |to| format!("{path} to {to}")))
        };
        let document = json!(self.view.document);
        document["outputs"].as_array().into_iter().flatten().filter_map(text).collect()
    }
}

/// The document of the task `id` with its exact text, which a [`Reply`] would escape.
pub(super) async fn load_document(client: &Client, id: &str) -> Result<DocumentView, CliError> {
    let view = client.get(&format!("/v1/tasks/{}/document", encode(id)), Vec::new()).await?;
    Ok(serde_json::from_value(view).map_err(anyhow::Error::new)?)
}

/// Whether the built environment that the task `id` used has been deleted.
pub(super) async fn has_lost_environment(client: &Client, id: &str) -> Result<bool, CliError> {
    for parent in load_document(client, id).await?.parents {
        let outputs = match load_document(client, &parent).await {
            Err(error) if error.exit() == Exit::NotFound => continue,
            loaded => loaded?.document.job.dataset_outputs,
        };

        for built in outputs.iter().filter(|output| output.to.starts_with("data:env-")) {
            match client.get(&format!("/v1/datasets/{}", encode(&built.to)), Vec::new()).await {
                Err(error) if error.exit() == Exit::NotFound => return Ok(true),
                found => drop(found?),
            }
        }
    }
    Ok(false)
}

fn upload_text(path: &str) -> String {
    if path == "." { "the code".to_owned() } else { path.to_owned() }
}

/// The uploads and the datasets' versions of a document that are gone, or that the caller may not read.
pub(super) async fn unavailable_inputs(client: &Client, task: &TaskDocument) -> Result<Vec<String>, CliError> {
    let files = task.inputs.iter().filter_map(|file| Some((&file.path, file.digest?)));
    let folders = task.job.folders.iter().map(|folder| (&folder.path, folder.digest));

    let mut unavailable = BTreeSet::new();
    for (path, digest) in files.chain(folders) {
        if !client.has_artifact(digest).await? {
            unavailable.insert(upload_text(path));
        }
    }

    let inputs = task.job.datasets.iter().chain(&task.job.dataset_parts).map(|input| &input.from);
    for address in inputs.chain(&task.job.each) {
        let source = address.parse::<DatasetPath>().ok().filter(|source| source.dataset.version.is_some());
        let Some(DatasetPath { dataset, .. }) = source else { continue };

        match client.get(&format!("/v1/datasets/{}", encode(&dataset.to_string())), Vec::new()).await {
            Ok(_) => {}
            Err(error) if error.exit() == Exit::NotFound => drop(unavailable.insert(address.clone())),
            Err(error) => return Err(error),
        }
    }
    Ok(Vec::from_iter(unavailable))
}
