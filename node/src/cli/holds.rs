//! The holds in `causeway restore --status`, and `causeway restore --release`.

use crate::http::Method;
use node_api::backups::{ProjectHoldView, RestoreHolds};
use node_cli::Context;
use node_cli::client::{Extra, encode};
use node_cli::exit::{CliError, Exit};

/// The tasks that are named for each project. JSON has all.
const TASKS_SHOWN: usize = 20;

pub(super) async fn fetch(context: &Context) -> Result<Vec<ProjectHoldView>, CliError> {
    let response = context.client()?.get("/v1/restore/holds", Vec::new()).await?;
    let holds: RestoreHolds = serde_json::from_value(response).map_err(anyhow::Error::from)?;
    Ok(holds.projects)
}

/// The task's name and id, or only its id if the caller may not see it.
async fn describe_task(id: &str, context: &Context) -> Result<String, CliError> {
    let task = context.client()?.get(&format!("/v1/tasks/{}", encode(id)), Vec::new()).await.unwrap_or_default();
    Ok(task["name"].as_str().map_or_else(|| id.to_owned(), |name| format!("{name} ({id})")))
}

pub(super) async fn show(holds: &[ProjectHoldView], context: &Context) -> Result<(), CliError> {
    let say = |line: String| context.output.say(line);
    for hold in holds {
        say(format!("project {} is held, because changes since the backup may be lost:", hold.project));
        if hold.is_confined {
            say("  its policy may be out of date, so nothing new goes to another region".to_owned());
        }
        for service in &hold.services {
            say(format!("  service {service} starts no replica"));
        }

        for task in hold.tasks.iter().take(TASKS_SHOWN) {
            say(format!("  task {} starts no new run", describe_task(task, context).await?));
        }
        if hold.tasks.len() > TASKS_SHOWN {
            say(format!("  and {} more tasks", hold.tasks.len() - TASKS_SHOWN));
        }
        if !hold.tasks.is_empty() {
            say("  what has ended since the backup would run and be charged again, so cancel that first".to_owned());
        }
        say(format!("  repeat the cancellations and restrictions made since, and then run: {}", hold.command));
    }
    Ok(())
}

pub(super) async fn release(projects: &[String], context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    for project in projects {
        client.call(Method::DELETE, &format!("/v1/restore/holds/{}", encode(project)), Extra::default()).await?;
        context.output.say(format!("released project {project}"));
    }
    Ok(Exit::Ok)
}
