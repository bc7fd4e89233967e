//! Resolves the name that `ps` and `cost` are given.

use super::totals::lifetime_costs;
use super::{Owner, OwnerKind};
use crate::{CliError, Client, Context, Exit, Reply, encode};
use node_api::tasks::table::TaskRow;
use serde_json::{Value, json};

/// What a name stands for.
pub(crate) enum Named {
    /// A task or an array.
    Task(Box<Reply<TaskRow>>),
    Owner(Owner),
}

impl Named {
    /// Finds the task with this id, short id or name. Otherwise finds the owner, even if it was removed.
    pub async fn find(context: &Context, name: &str) -> Result<Self, CliError> {
        let path = format!("/v1/tasks/{}/row", encode(name));
        let error = match context.client()?.get_as::<TaskRow>(&path, Vec::new()).await {
            Ok(row) => return Ok(Self::Task(Box::new(row))),
            Err(error) => error,
        };

        match Owner::instead_of_task(context, name, error).await {
            Err(error) if error.exit() == Exit::NotFound => {
                let owner = removed(&context.client()?, context.project(), name, &OwnerKind::ALL).await;
                owner.map(Self::Owner).ok_or(error)
            }
            found => found.map(Self::Owner),
        }
    }

    /// Replaces a workspace's latest run by the workspace, if `name` is their name and not the run's id.
    pub async fn or_workspace(self, context: &Context, name: &str) -> Result<Self, CliError> {
        let task = match &self {
            Self::Task(row) if row.task.name == name => &row.task,
            _ => return Ok(self),
        };

        let client = context.client()?.in_project(Some(task.project.clone()));
        let workspace = match Owner::get(&client, OwnerKind::Workspace, name).await? {
            Some(workspace) if workspace.view["task"] == task.id.as_str() => Some(workspace),
            _ if !has_home(&client, &task.id, name).await => None,
            // The run is one of an earlier workspace with this name.
            Some(workspace) => Some(workspace),
            None => {
                let view = json!({ "name": name, "project": task.project, "state": "removed" });
                let found = removed(&client, Some(task.project.clone()), name, &[OwnerKind::Workspace]).await;
                Some(found.unwrap_or_else(|| Owner::new(OwnerKind::Workspace, view)))
            }
        };
        Ok(workspace.map_or(self, Self::Owner))
    }
}

/// Whether a task has mounted the home of the workspace `name`.
async fn has_home(client: &Client, task: &str, name: &str) -> bool {
    let view = client.get(&format!("/v1/tasks/{task}/document"), Vec::new()).await.unwrap_or_default();
    let is_home = |volume: &Value| volume["home"] == true && volume["name"] == format!("{name}-home");

    view["document"]["volumes"].as_array().is_some_and(|volumes| volumes.iter().any(is_home))
}

/// The latest owner of this name that only the list of costs still has.
async fn removed(client: &Client, project: Option<String>, name: &str, kinds: &[OwnerKind]) -> Option<Owner> {
    let nouns: Vec<&str> = kinds.iter().map(|kind| kind.noun()).collect();
    let filter = vec![("project", project), ("kind", Some(nouns.join(","))), ("name", Some(name.to_owned()))];
    let found = lifetime_costs(client, filter).await.ok()?;

    // An id begins with the time.
    let item = found.items.iter().max_by_key(|item| &item.id)?;
    let kind = kinds.iter().find(|kind| kind.noun() == item.kind)?;
    Some(Owner::new(*kind, json!({ "id": item.id, "name": name, "project": item.project, "state": "removed" })))
}
