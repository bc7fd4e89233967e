//! Resolves the names of tasks, and retries arrays.

use super::failover::TaskClient;
use super::follow::wait_for_end;
use super::{STATUS, TaskCommand, verdict};
use crate::Context;
use crate::client::{EmptyBody, encode};
use crate::exit::{CliError, Exit};
use cpi::ids::TaskId;
use node_api::tasks::TaskView;

/// Replaces a short id or name in `command` with the id. A command makes several requests, and a name could move on to a
/// newer task between them.
pub(super) async fn resolve_id(command: &mut TaskCommand, context: &Context) -> Result<(), CliError> {
    let (TaskCommand::Status { id, .. }
    | TaskCommand::Wait { id }
    | TaskCommand::Events { id, .. }
    | TaskCommand::Logs { id, .. }
    | TaskCommand::Cancel { id, .. }
    | TaskCommand::Retry { id, .. }
    | TaskCommand::Ticket { id }
    | TaskCommand::Checkpoint { id, .. }
    | TaskCommand::Artifacts { id, .. }) = command
    else {
        return Ok(());
    };
    if id.parse::<TaskId>().is_err() {
        let task = context.client()?.get_as::<TaskView>(&format!("/v1/tasks/{}", encode(id)), Vec::new()).await?;
        id.clone_from(&task.id);
    }
    Ok(())
}

/// `task retry`.
pub(super) async fn retry(context: &Context, id: &str, wait: bool) -> Result<Exit, CliError> {
    let client = TaskClient::open(context, id)?;
    let mut task = context.client()?.post_as::<TaskView>(&client.path("/retry"), &EmptyBody {}).await?;
    if wait {
        task = wait_for_end(&client, context.limit(), false).await?;
    }
    context.output.refreshed().one(&task.json, STATUS, "id")?;
    if wait { verdict(&task) } else { Ok(Exit::Ok) }
}
