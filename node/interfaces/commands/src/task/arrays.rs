//! Resolves the names of tasks.

use super::TaskCommand;
use super::element::wait_until_submitted;
use super::logs::LogOptions;
use crate::Context;
use crate::client::{Extra, encode};
use crate::exit::CliError;
use cpi::ids::TaskId;
use node_api::tasks::TaskView;
use node_api::tasks::table::INTENT_HEADER;
use reqwest::Method;

/// Replaces a short id or name in `command` with the id. A command makes several requests, and a name could move on to a
/// newer task between them.
pub(super) async fn resolve_id(command: &mut TaskCommand, context: &Context) -> Result<(), CliError> {
    if let TaskCommand::Cancel { id, .. } = command {
        *id = resolve(id, context, Some("stop")).await?;
        return Ok(());
    }

    if let TaskCommand::Wait { id }
    | TaskCommand::Status { id, wait: true }
    | TaskCommand::Logs { id, options: LogOptions { follow: true, .. } } = command
    {
        wait_until_submitted(context, id).await?;
    }

    let (TaskCommand::Status { id, .. }
    | TaskCommand::Wait { id }
    | TaskCommand::Events { id, .. }
    | TaskCommand::Logs { id, .. }
    | TaskCommand::Ticket { id }
    | TaskCommand::Places { id }
    | TaskCommand::Artifacts { id, .. }) = command
    else {
        return Ok(());
    };
    *id = id_of(id, context).await?;
    Ok(())
}

/// The id of the task with this id, short id or name.
pub(super) async fn id_of(name: &str, context: &Context) -> Result<String, CliError> {
    resolve(name, context, None).await
}

async fn resolve(name: &str, context: &Context, intent: Option<&str>) -> Result<String, CliError> {
    if name.parse::<TaskId>().is_ok() {
        return Ok(name.to_owned());
    }
    let path = format!("/v1/tasks/{}", encode(name));
    let extra =
        Extra { headers: Vec::from_iter(intent.map(|intent| (INTENT_HEADER, intent.to_owned()))), ..Extra::default() };
    let task = async { context.client()?.call_as::<TaskView>(Method::GET, &path, extra).await }.await;
    if matches!(task, Err(CliError::Connect { .. } | CliError::NoNode(_))) {
        context.output.say("to read or cancel a task while its origin is down, give its whole id");
    }
    Ok(task?.id.clone())
}

/// Whether the node confirms that this task is an array.
pub(crate) async fn is_array(context: &Context, id: &str) -> bool {
    let Ok(client) = context.client() else { return false };
    client.get(&format!("/v1/tasks/{id}"), Vec::new()).await.is_ok_and(|task| task["array"].is_object())
}
