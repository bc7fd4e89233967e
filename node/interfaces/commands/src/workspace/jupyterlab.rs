//! Adds JupyterLab to a workspace that lacks it.
//!
//! An installation inside the workspace would be charged at the price of its chips. So the workspace stops, and its
//! environment's build installs the package, as a task without chips.

use super::document::Draft;
use super::{path, stop, wait};
use crate::client::Extra;
use crate::exit::{CliError, Exit};
use crate::task::work::WorkArgs;
use crate::{Client, Context, Reply, confirm};
use node_api::workspaces::{StartWorkspace, WorkspaceState, WorkspaceView};
use reqwest::Method;
use serde_json::{Map, Value, json};
use std::io::IsTerminal as _;

/// Asks the user, and starts the workspace again with JupyterLab. If that fails, its document is restored.
pub(super) async fn add(
    context: &Context,
    client: &Client,
    workspace: &WorkspaceView,
) -> Result<Reply<WorkspaceView>, CliError> {
    let name = &workspace.name;
    if !std::io::stdin().is_terminal() {
        let message = format!(
            "the workspace has no jupyter-lab: `causeway workspace update {name} --package jupyterlab --restart` \
             adds it without chips; or run `causeway exec {name} -- pip install --user jupyterlab`"
        );
        return Err(CliError::Failed { message, exit: Exit::Failed });
    }

    let draft = Draft::new(context, None, with_package(workspace.document.clone()))?;
    let document = draft.finish(context, Some(client), &WorkArgs::default(), json!({})).await?;

    context.output.say(format!(
        "workspace {name} has no JupyterLab. A task without chips can add it while the workspace is stopped: its \
         processes end, others may take its chips, and its home is kept."
    ));
    confirm(&format!("restart workspace {name} with JupyterLab"), false)?;
    stop(context, client, name).await?;

    let started = start_with(context, client, workspace, &document).await;
    if let Err(CliError::TaskFailed(_) | CliError::Problem(_)) = started {
        client.call(Method::PUT, &path(name, "/document"), Extra::json(&workspace.document)).await?;
        context.output.say(format!("JupyterLab was not added; `causeway workspace start {name}` starts without it"));
    }
    started
}

fn with_package(mut document: Map<String, Value>) -> Map<String, Value> {
    let mut environment = match document.get("environment") {
        Some(Value::Object(fields)) => Value::Object(fields.clone()),
        Some(Value::String(file)) => json!({ "file": file }),
        _ => json!({}),
    };

    let mut packages = match environment["packages"].take() {
        Value::Array(packages) => packages,
        Value::Null => Vec::new(),
        single => vec![single],
    };
    packages.push(json!("jupyterlab"));

    environment["packages"] = packages.into();
    document.insert("environment".to_owned(), environment);
    document
}

async fn start_with(
    context: &Context,
    client: &Client,
    workspace: &WorkspaceView,
    document: &Map<String, Value>,
) -> Result<Reply<WorkspaceView>, CliError> {
    let name = &workspace.name;
    client.call(Method::PUT, &path(name, "/document"), Extra::json(document)).await?;

    let options = StartWorkspace { without_chips: workspace.without_chips };
    let starting = client.post_as(&path(name, "/start"), &options).await?;
    let started = wait(context, client, starting, WorkspaceState::Starting).await?;

    if started.state != WorkspaceState::Running {
        let why = started.detail.as_deref().unwrap_or("it was stopped");
        return Err(CliError::TaskFailed(format!("workspace {name} did not start: {why}")));
    }
    Ok(started)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jupyterlab_joins_each_form_of_environment() {
        for (written, expected) in [
            (Value::Null, json!({ "packages": ["jupyterlab"] })),
            (json!("uv.lock"), json!({ "file": "uv.lock", "packages": ["jupyterlab"] })),
            (json!({ "packages": "six" }), json!({ "packages": ["six", "jupyterlab"] })),
            (
                json!({ "python": "3.11", "packages": ["six"] }),
                json!({ "python": "3.11", "packages": ["six", "jupyterlab"] }),
            ),
        ] {
            let document = Map::from_iter([("environment".to_owned(), written)]);
            assert_eq!(with_package(document)["environment"], expected);
        }
    }
}
