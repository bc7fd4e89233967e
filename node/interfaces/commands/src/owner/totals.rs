//! The time and cost of all the runs of a service, a workspace or a machine.
//!
//! The node sums charges by month, and these outlast the tasks that caused them. Free runs are not among them, so their
//! time comes from the table of runs.

use super::{Owner, OwnerKind};
use crate::output::{items, text_at};
use crate::{CliError, Client, Reply};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use node_api::tasks::table::{SpendingItem, SpendingView, TaskSums, TaskTable, add_cost};
use serde_json::json;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// A provider's month may end up to a day before or after that of UTC.
const MONTH_MARGIN: SignedDuration = SignedDuration::from_hours(24);

/// The monthly costs of one project, or of all that the caller may see. Each month is fetched once.
pub(crate) struct Charges {
    client: Client,
    project: Option<String>,
    now: Timestamp,
    months: BTreeMap<Date, Vec<SpendingItem>>,
}

fn month_of(at: Timestamp) -> Date {
    TimeZone::UTC.to_datetime(at).date().first_of_month()
}

impl Charges {
    pub fn new(client: Client, project: Option<String>, now: Timestamp) -> Self {
        Self { client, project, now, months: BTreeMap::new() }
    }

    async fn month(&mut self, month: Date) -> Result<&[SpendingItem], CliError> {
        let entry = match self.months.entry(month) {
            Entry::Occupied(entry) => return Ok(entry.into_mut()),
            Entry::Vacant(entry) => entry,
        };

        let query = vec![
            ("month", Some(month.strftime("%Y-%m").to_string())),
            ("project", self.project.clone()),
            ("limit", Some("1000".to_owned())),
        ];
        let spending = Reply::<SpendingView>::parse(self.client.list("/v1/costs", query, true).await?)?;
        Ok(entry.insert(spending.items.clone()))
    }

    /// The wanted items of each month from `since` on, and of earlier months until one has none. The newest come first.
    pub async fn find(
        &mut self,
        since: Timestamp,
        is_wanted: impl Fn(&SpendingItem) -> bool,
    ) -> Result<Vec<SpendingItem>, CliError> {
        let first = month_of(since.min(self.now) - MONTH_MARGIN);
        let mut month = month_of(since.max(self.now) + MONTH_MARGIN);

        let mut found = Vec::new();
        loop {
            let known = found.len();
            found.extend(self.month(month).await?.iter().filter(|item| is_wanted(item)).cloned());
            if month <= first && found.len() == known {
                return Ok(found);
            }
            month = month.yesterday().map_err(anyhow::Error::new)?.first_of_month();
        }
    }

    /// The sums of what [`Self::find`] returns. `since` is in RFC 3339; if it is empty, the search begins now.
    pub async fn sum(&mut self, since: &str, is_wanted: impl Fn(&SpendingItem) -> bool) -> Result<TaskSums, CliError> {
        let mut sums = TaskSums::default();
        for item in self.find(since.parse().unwrap_or(self.now), is_wanted).await? {
            sums.run_ms = sums.run_ms.saturating_add(item.run_ms);
            sums.chip_ms = sums.chip_ms.saturating_add(item.chip_ms);
            add_cost(&mut sums.cost, &item.cost);
        }
        Ok(sums)
    }
}

impl Owner {
    /// What it was charged. Services and workspaces are charged by name, so one that was removed and made again includes
    /// its predecessor.
    pub async fn charged(&self, charges: &mut Charges) -> Result<TaskSums, CliError> {
        let id = self.view["id"].as_str();
        let is_own = |item: &SpendingItem| {
            let is_named = item.name.as_ref() == Some(&self.name);
            item.kind == self.kind.noun() && if id.is_some() { item.id.as_deref() == id } else { is_named }
        };
        charges.sum(&text_at(&self.view, "created_at"), is_own).await
    }

    /// Its stored tasks that match `query`: a service's replicas, or a workspace's starts. A machine has none.
    pub async fn runs(
        &self,
        client: &Client,
        mut query: Vec<(&str, Option<String>)>,
        all: bool,
    ) -> Result<Reply<TaskTable>, CliError> {
        query.push(("project", Some(self.project.clone())));

        let mut page = match self.kind {
            OwnerKind::Machine => json!({ "items": [], "truncated": false }),
            OwnerKind::Service => {
                query.push(("service", Some(self.name.clone())));
                return Reply::parse(client.list("/v1/tasks:table", query, all).await?);
            }
            OwnerKind::Workspace => {
                query.push(("name", Some(self.name.clone())));
                query.push(("submitted_after", self.view["created_at"].as_str().map(str::to_owned)));
                client.list("/v1/tasks:table", query, true).await?
            }
        };

        // The node has matched the name as a prefix.
        let starts: Vec<_> = items(&page).iter().filter(|task| task["name"] == self.name.as_str()).cloned().collect();
        page["total"] = json!(starts.len());
        page["items"] = json!(starts);
        page["sums"] = json!(TaskSums::default());

        let mut sums = TaskSums::default();
        for row in &Reply::<TaskTable>::parse(page.clone())?.items {
            sums.tasks += 1;
            sums.run_ms = sums.run_ms.saturating_add(row.run_ms);
            sums.chip_ms = sums.chip_ms.saturating_add(row.chip_ms);
            row.cost.iter().flat_map(|cost| &cost.totals).for_each(|cost| add_cost(&mut sums.cost, cost));
        }
        page["sums"] = json!(sums);
        Reply::parse(page)
    }

    /// The sums of its stored tasks.
    pub async fn stored_total(&self, client: &Client) -> Result<TaskSums, CliError> {
        let runs = self.runs(client, vec![("limit", Some("1000".to_owned()))], false).await?;
        Ok(runs.sums.clone())
    }

    /// The figures that `ps NAME` and `cost NAME` show. It needs the permission `cost`.
    pub async fn total(&self, client: &Client, now: Timestamp) -> Result<TaskSums, CliError> {
        let stored = self.stored_total(client).await?;
        let charged = self.charged(&mut Charges::new(client.clone(), Some(self.project.clone()), now)).await?;

        Ok(TaskSums {
            tasks: stored.tasks,
            run_ms: charged.run_ms.max(stored.run_ms),
            chip_ms: charged.chip_ms.max(stored.chip_ms),
            cost: if charged.cost.is_empty() { stored.cost } else { charged.cost },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Target;
    use std::time::Duration;

    /// A month with its items.
    type Month<'a> = (&'a str, &'a [(&'a str, &'a str, i64)]);

    /// Charges whose months are all fetched already, so the client is not used.
    fn charges(now: &str, months: &[Month<'_>]) -> Charges {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let target = Target { url: "http://127.0.0.1:0".to_owned(), key: None, ca_file: None, node: None };
        let mut charges =
            Charges::new(Client::new(target, Duration::from_secs(1)).unwrap(), None, now.parse().unwrap());

        let item = |(kind, name, micro): &(&str, &str, i64)| {
            let cost = json!({ "amount_micro": micro, "agreed_micro": 0, "currency": "CNY", "state": "confirmed" });
            let item =
                json!({ "kind": kind, "name": name, "project": "p", "run_ms": 1000, "chip_ms": 0, "cost": cost });
            serde_json::from_value::<SpendingItem>(item).unwrap()
        };
        for (month, items) in months {
            charges.months.insert(format!("{month}-01").parse().unwrap(), items.iter().map(item).collect());
        }
        charges
    }

    #[tokio::test]
    async fn an_owner_is_charged_over_its_months_and_across_a_gap() {
        // In Beijing, February has begun.
        let mut charges = charges(
            "2027-01-31T20:00:00Z",
            &[
                ("2027-02", &[("service", "web", 1)]),
                ("2027-01", &[("service", "web", 20), ("task", "web", 5000), ("service", "web-2", 5000)]),
                ("2026-12", &[]),
                ("2026-11", &[("service", "web", 300)]),
                ("2026-10", &[]),
            ],
        );
        let view = json!({ "name": "web", "project": "p", "created_at": "2026-11-20T00:00:00Z" });

        let sums = Owner::new(OwnerKind::Service, view).charged(&mut charges).await.unwrap();
        assert_eq!((sums.run_ms, sums.cost[0].amount_micro), (3000, 321));
    }
}
