//! The holds in `causeway restore --status`, and `causeway restore --release`.

use crate::http::Method;
use node_api::backups::{ProjectHoldView, ReleasedHolds, RestoreHolds};
use node_api::elastic::ElasticPool;
use node_cli::Context;
use node_cli::client::{Extra, encode};
use node_cli::exit::{CliError, Exit};

/// The tasks that are named for each project. JSON has all.
const TASKS_SHOWN: usize = 20;
const RETRY_HINT: &str = "`causeway task retry` runs one again";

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
        if !hold.already_run.is_empty() {
            let count = hold.already_run.len();
            say(format!("  {count} of them have run since the backup, so the release cancels them; {RETRY_HINT}"));
        }
        if !hold.tasks.is_empty() {
            say("  no receipt shows what has ended in this region since the backup, so cancel that first".to_owned());
        }
        say(format!("  repeat the cancellations and restrictions made since, and then run: {}", hold.command));
    }

    let pools = context.client()?.list_as::<ElasticPool>("/v1/elastic-pools", Vec::new(), true).await?;
    for pool in pools.items.iter().filter(|pool| pool.held) {
        say(format!("elastic pool {} starts no machine until you run: {}", pool.pool, pool.release_command()));
    }
    Ok(())
}

pub(super) async fn release(projects: &[String], context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    for project in projects {
        let path = format!("/v1/restore/holds/{}", encode(project));
        let response = client.call(Method::DELETE, &path, Extra::default()).await?;
        let released: ReleasedHolds = serde_json::from_value(response).map_err(anyhow::Error::from)?;

        context.output.say(if released.is_partial {
            format!("released your tasks in project {project}; its other holds wait for an administrator")
        } else {
            format!("released project {project}")
        });
        for task in &released.cancelled {
            let task = describe_task(task, context).await?;
            context.output.say(format!("cancelled task {task}, which has run since the backup; {RETRY_HINT}"));
        }
    }
    Ok(Exit::Ok)
}
