//! Resolves the name that `ps` and `cost` are given.

use super::totals::Charges;
use super::{Owner, OwnerKind};
use crate::{CliError, Client, Context, Exit, Reply, encode};
use jiff::SignedDuration;
use node_api::tasks::table::{SpendingItem, TaskRow};
use serde_json::{Value, json};

/// Something that was removed is found if it was charged this recently.
const REMOVED_AGE_MAX: SignedDuration = SignedDuration::from_hours(31 * 24);

/// What a name stands for.
pub(crate) enum Named {
    /// A task or an array.
    Task(Box<Reply<TaskRow>>),
    Owner(Owner),
}

impl Named {
    /// Finds the task with this id, short id or name. Otherwise finds the owner, even if it was removed recently.
    pub async fn find(context: &Context, name: &str) -> Result<Self, CliError> {
        let path = format!("/v1/tasks/{}/row", encode(name));
        let error = match context.client()?.get_as::<TaskRow>(&path, Vec::new()).await {
            Ok(row) => return Ok(Self::Task(Box::new(row))),
            Err(error) => error,
        };

        match Owner::instead_of_task(context, name, error).await {
            Err(error) if error.exit() == Exit::NotFound => removed(context, name).await.map(Self::Owner).ok_or(error),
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
            Some(workspace) => Some(workspace).filter(|workspace| workspace.view["task"] == task.id.as_str()),
            None if has_home(&client, &task.id, name).await => {
                let view = json!({ "name": name, "project": task.project, "state": "removed" });
                Some(Owner::new(OwnerKind::Workspace, view))
            }
            None => None,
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

/// The owner of this name that only the list of costs still has.
async fn removed(context: &Context, name: &str) -> Option<Owner> {
    let kind_of = |item: &SpendingItem| OwnerKind::ALL.into_iter().find(|kind| kind.noun() == item.kind);
    let is_named = |item: &SpendingItem| item.name.as_deref() == Some(name) && kind_of(item).is_some();

    let since = context.output.now - REMOVED_AGE_MAX;
    let mut charges = Charges::new(context.client().ok()?, context.project(), context.output.now);
    let found = charges.find(since, is_named).await.ok()?;

    let item = found.first()?;
    let view = json!({ "name": name, "project": item.project, "state": "removed", "created_at": since.to_string() });
    Some(Owner::new(kind_of(item)?, view))
}
