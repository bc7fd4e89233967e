//! Asks the node what services, workspaces, machines and other objects have cost over their whole life.

use super::{Owner, OwnerKind};
use crate::{CliError, Client, Reply};
use node_api::tasks::table::{SpendingView, TaskSums, TaskTable};
use serde_json::json;

type Query<'a> = Vec<(&'a str, Option<String>)>;

/// The objects that `filter` selects, each with one item for each currency. It needs the permission `cost`.
pub(crate) async fn lifetime_costs(client: &Client, mut filter: Query<'_>) -> Result<Reply<SpendingView>, CliError> {
    for (name, value) in [("month", "all"), ("group_by", "object"), ("limit", "1000")] {
        filter.push((name, Some(value.to_owned())));
    }
    Reply::parse(client.list("/v1/costs", filter, true).await?)
}

impl Owner {
    /// Only a service or a workspace that was removed before release 0.6.0 has none.
    pub fn id(&self) -> Option<&str> {
        self.view["id"].as_str()
    }

    /// What it was charged. `has_parts` adds a workspace's home, and the builds that it has started.
    pub async fn charged(&self, client: &Client, has_parts: bool) -> Result<Reply<SpendingView>, CliError> {
        let mut filter = vec![("project", Some(self.project.clone())), ("builds", Some(has_parts.to_string()))];
        match self.id() {
            Some(id) => {
                let home = self.view["volume_id"].as_str().filter(|_| has_parts);
                filter.push(("id", Some(home.map_or_else(|| id.to_owned(), |home| format!("{id},{home}")))));
            }
            None => filter.extend([("kind", Some(self.kind.noun().to_owned())), ("name", Some(self.name.clone()))]),
        }
        lifetime_costs(client, filter).await
    }

    /// Its stored tasks that match `query`: a service's replicas, or a workspace's starts. A machine has none.
    pub async fn runs(&self, client: &Client, mut query: Query<'_>, all: bool) -> Result<Reply<TaskTable>, CliError> {
        if self.kind == OwnerKind::Machine {
            return Reply::parse(json!({ "items": [], "total": 0, "sums": TaskSums::default(), "truncated": false }));
        }

        query.push(("project", Some(self.project.clone())));
        query.push((self.kind.noun(), Some(self.name.clone())));
        query.push(("submitted_after", self.view["created_at"].as_str().map(str::to_owned)));
        Reply::parse(client.list("/v1/tasks:table", query, all).await?)
    }

    /// The sums of its stored tasks.
    pub async fn stored_total(&self, client: &Client) -> Result<TaskSums, CliError> {
        let runs = self.runs(client, vec![("limit", Some("1".to_owned()))], false).await?;
        Ok(runs.sums.clone())
    }

    /// The sums of all its runs, including those whose tasks have expired. It needs the permission `cost`.
    pub async fn total(&self, client: &Client) -> Result<TaskSums, CliError> {
        let stored = self.stored_total(client).await?;
        let charged = self.charged(client, false).await?;

        // Without billing, only the tasks know their time.
        if charged.totals.is_empty() {
            return Ok(stored);
        }
        Ok(TaskSums {
            tasks: stored.tasks,
            run_ms: charged.run_ms,
            chip_ms: charged.chip_ms,
            cost: charged.totals.clone(),
        })
    }
}
