//! The open work of a project as its users made it, for `cost --now` and `cancel --all`.
//!
//! The node lists tasks. Here, replicas and a workspace's run are folded under their owner, and the build of an
//! environment under what waits for it.

use super::{Owner, OwnerKind};
use crate::machines::list_if_available;
use crate::money::totals_text;
use crate::output::text_at;
use crate::{CliError, Client, Context, Exit, Reply};
use node_api::access::{Identity, Permission};
use node_api::machines::{MachineState, RentedMachine};
use node_api::page::Page;
use node_api::services::{ServiceState, ServiceView};
use node_api::tasks::TaskView;
use node_api::tasks::table::TaskRow;
use node_api::workspaces::{WorkspaceState, WorkspaceView};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;

/// The number of hexadecimal digits after `env-` in the name of a build.
const BUILD_KEY_DIGITS: usize = 20;
/// The note of a build that is folded under nothing.
const UNWANTED_BUILD: &str = "nothing waits for it, so it ends within seconds";

/// Prices in millionths per hour, by currency.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Rates(pub BTreeMap<String, u64>);

impl Rates {
    pub fn add(&mut self, currency: &str, hour_micro: u64) {
        let sum = self.0.entry(currency.to_owned()).or_default();
        *sum = sum.saturating_add(hour_micro);
    }

    /// Only a running task is charged.
    fn add_run(&mut self, task: &TaskView) {
        if let Some(place) = task.place.as_ref().filter(|_| task.state == "running") {
            self.add(&place.currency, place.price_hour_micro);
        }
    }
}

/// Whether work has yet to be stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It runs, or may begin to.
    Active,
    Stopping,
    /// It needs no stop. A finishing task would lose its results, and a build ends once nothing waits for it.
    Settled,
}

pub(crate) enum Subject {
    /// A task or an array.
    Task(Box<TaskRow>),
    Owner(Owner),
}

/// One thing that a user made.
pub(crate) struct Work {
    pub subject: Subject,
    pub user: String,
    pub phase: Phase,
    /// What it costs now, with all that is folded under it.
    pub rates: Rates,
    pub notes: Vec<String>,
    /// The ids of its own tasks.
    tasks: Vec<String>,
}

impl Work {
    fn new(subject: Subject, user: &str, phase: Phase) -> Self {
        Self { subject, user: user.to_owned(), phase, rates: Rates::default(), notes: Vec::new(), tasks: Vec::new() }
    }

    fn of_task(row: &TaskRow) -> Self {
        let task = &row.task;
        let phase = if task.cancel_requested {
            Phase::Stopping
        } else if task.state == "finishing" || is_build(task) {
            Phase::Settled
        } else {
            Phase::Active
        };

        let mut work = Self::new(Subject::Task(Box::new(row.clone())), &task.principal, phase);
        work.tasks.push(task.id.clone());
        work.rates.add_run(task);
        work.notes.extend(task.array.as_ref().map(|array| array.summary.clone()));
        work.notes.extend(is_build(task).then(|| UNWANTED_BUILD.to_owned()));
        work
    }

    /// A service belongs to the user who made its current version, as in the node's alerts.
    fn of_service(service: &ServiceView, json: &Value) -> Option<Self> {
        let may_start =
            service.spec.max_replicas > 0 && !matches!(service.state, ServiceState::Failed | ServiceState::Stopping);
        if service.replicas.is_empty() && !may_start {
            return None;
        }

        let is_stopping = service.spec.max_replicas == 0 || service.state == ServiceState::Stopping;
        let phase = if is_stopping { Phase::Stopping } else { Phase::Active };
        let version = service.versions.iter().find(|version| version.number == service.version);
        let user = version.map_or("", |version| &version.created_by);

        let mut work = Self::new(Subject::Owner(Owner::new(OwnerKind::Service, json.clone())), user, phase);
        work.tasks.extend(service.replicas.iter().filter_map(|replica| replica.task.clone()));
        work.notes.push(match service.replicas.len() {
            1 => "1 replica".to_owned(),
            count => format!("{count} replicas"),
        });
        Some(work)
    }

    fn of_workspace(workspace: &WorkspaceView, json: &Value) -> Option<Self> {
        let phase = match workspace.state {
            WorkspaceState::Stopped => return None,
            WorkspaceState::Stopping => Phase::Stopping,
            _ => Phase::Active,
        };

        let owner = Owner::new(OwnerKind::Workspace, json.clone());
        let mut work = Self::new(Subject::Owner(owner), &workspace.created_by, phase);
        work.tasks.extend(workspace.task.clone());
        Some(work)
    }

    fn of_machine(machine: &RentedMachine, json: &Value) -> Option<Self> {
        let phase = match machine.state {
            MachineState::Deleting | MachineState::Deleted | MachineState::Failed | MachineState::Lost => return None,
            MachineState::Stopped if machine.stopped_hour_micro == 0 => return None,
            MachineState::Stopped => Phase::Settled,
            MachineState::Stopping => Phase::Stopping,
            _ => Phase::Active,
        };

        let owner = Owner::new(OwnerKind::Machine, json.clone());
        let mut work = Self::new(Subject::Owner(owner), &machine.created_by, phase);
        match machine.state {
            MachineState::Creating => {}
            MachineState::Stopped => work.rates.add(&machine.currency, machine.stopped_hour_micro),
            _ => work.rates.add(&machine.currency, machine.price_hour_micro),
        }
        work.notes.extend(machine.reason.clone());
        Some(work)
    }

    /// A service may not have recorded its newest replica yet, and a replica names its service only after its build.
    fn has(&self, row: &TaskRow) -> bool {
        let is_its_service =
            |owner: &Owner| owner.kind == OwnerKind::Service && row.service.as_ref() == Some(&owner.name);
        self.tasks.contains(&row.task.id) || matches!(&self.subject, Subject::Owner(owner) if is_its_service(owner))
    }

    /// Its kind as in the list of costs, or `build`.
    pub fn kind(&self) -> &'static str {
        match &self.subject {
            Subject::Task(row) if row.task.array.is_some() => "array",
            Subject::Task(row) if is_build(&row.task) => "build",
            Subject::Task(_) => "task",
            Subject::Owner(owner) => owner.kind.noun(),
        }
    }

    /// Its kind, name, id, state, user, project and notes, as an item of a list.
    pub fn item(&self) -> Value {
        let mut item = serde_json::json!({ "kind": self.kind(), "user": self.user, "notes": self.notes });
        match &self.subject {
            Subject::Task(row) => {
                item["name"] = row.task.name.as_str().into();
                item["id"] = row.task.id.as_str().into();
                item["short_id"] = row.task.short_id.as_str().into();
                item["state"] = row.task.state.as_str().into();
                item["project"] = row.task.project.as_str().into();
            }
            Subject::Owner(owner) => {
                for field in ["name", "state", "project"] {
                    item[field] = owner.view[field].clone();
                }

                // Commands take a service or a workspace only by its name.
                item["id"] = if owner.kind == OwnerKind::Machine { owner.view["id"].clone() } else { Value::Null };
            }
        }
        item
    }
}

fn is_build(task: &TaskView) -> bool {
    let is_key = |key: &str| key.len() == BUILD_KEY_DIGITS && key.bytes().all(|byte| byte.is_ascii_hexdigit());
    task.name.strip_prefix("env-").is_some_and(is_key)
}

fn waits_for(task: &TaskView, build: &TaskView) -> bool {
    task.reason.as_ref().is_some_and(|reason| reason.detail.contains(&build.id))
}

/// Adds the `open` tasks to the owners in `all`, or else as work of their own. A build that several wait for counts once.
fn fold(mut all: Vec<Work>, open: &[TaskRow]) -> Vec<Work> {
    let position = |all: &[Work], row: &TaskRow| all.iter().position(|work| work.has(row));

    for row in open.iter().filter(|row| !is_build(&row.task)) {
        match position(&all, row) {
            Some(at) => all[at].rates.add_run(&row.task),
            None => all.push(Work::of_task(row)),
        }
    }

    for build in open.iter().filter(|row| is_build(&row.task)) {
        // The list has the newest first, and the oldest has started the build.
        let waiter = open.iter().rfind(|row| waits_for(&row.task, &build.task));
        let Some(at) = waiter.and_then(|waiter| position(&all, waiter)) else {
            all.push(Work::of_task(build));
            continue;
        };

        let spent = build.cost.as_ref().map(|cost| totals_text(&cost.totals)).filter(|spent| !spent.is_empty());
        let spent = spent.map(|spent| format!(" ({spent})")).unwrap_or_default();
        all[at].rates.add_run(&build.task);
        all[at].notes.push(format!("building its environment{spent}"));
    }
    all
}

/// All pages of a list.
pub(crate) async fn list_all<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    mut query: Vec<(&str, Option<String>)>,
) -> Result<Reply<Page<T>>, CliError> {
    query.push(("limit", Some("1000".to_owned())));
    client.list_as(path, query, true).await
}

/// The caller, and the projects to search.
pub(crate) struct Scope {
    pub identity: Reply<Identity>,
    pub projects: Vec<String>,
}

impl Scope {
    /// The selected project, or else each in which the caller has `permission` and may view tasks.
    pub async fn find(context: &Context, permission: Permission) -> Result<Self, CliError> {
        let client = context.client()?;
        let identity: Reply<Identity> = client.get_as("/v1/whoami", Vec::new()).await?;

        let mut projects = Vec::from_iter(context.project());
        if projects.is_empty() {
            let page = list_all::<Value>(&client, "/v1/projects", Vec::new()).await?;
            projects.extend(page.items.iter().map(|project| text_at(project, "name")));
        }

        projects.retain(|project| {
            let held = identity.rights.in_project(project);
            held.has(permission) && held.has(Permission::View)
        });
        if projects.is_empty() {
            let place = context.project().map_or("any project".to_owned(), |project| format!("project {project}"));
            let message = format!("you do not have the permissions `view` and `{}` in {place}", permission.name());
            return Err(CliError::Failed { message, exit: Exit::Denied });
        }
        Ok(Self { identity, projects })
    }

    pub fn may_use_machines(&self, project: &str) -> bool {
        self.identity.rights.in_project(project).has(Permission::Machines)
    }

    /// The open work of all users of `project`: first the owners, then the tasks from the newest on.
    pub async fn work(&self, context: &Context, project: &str) -> Result<Vec<Work>, CliError> {
        let client = context.client()?.in_project(Some(project.to_owned()));

        // Tasks are read first, so that their owners know each of them.
        let query = vec![("state", Some("open".to_owned())), ("project", Some(project.to_owned()))];
        let open = list_all::<TaskRow>(&client, "/v1/tasks:table", query).await?;
        let services = list_all::<ServiceView>(&client, "/v1/services", Vec::new()).await?;
        let workspaces = list_all::<WorkspaceView>(&client, "/v1/workspaces", Vec::new()).await?;

        let mut owners = Vec::new();
        owners.extend(services.rows().filter_map(|(service, json)| Work::of_service(service, json)));
        owners.extend(workspaces.rows().filter_map(|(workspace, json)| Work::of_workspace(workspace, json)));
        if self.may_use_machines(project)
            && let Some(machines) = list_if_available(&client, "/v1/machines", Vec::new()).await?
        {
            owners.extend(machines.rows().filter_map(|(machine, json)| Work::of_machine(machine, json)));
        }

        let mut all = fold(owners, &open.items);
        for work in all.iter_mut().filter(|work| work.kind() == "array") {
            let query = vec![("array", work.tasks.first().cloned()), ("state", Some("running".to_owned()))];
            let elements = list_all::<TaskView>(&client, "/v1/tasks", query).await?;
            elements.items.iter().for_each(|element| work.rates.add_run(element));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;
    use serde_json::json;

    const BUILD: &str = "env-0123456789abcdef0123";

    /// Its id is its name.
    fn task(name: &str, state: &str, hour_micro: u64) -> TaskRow {
        let place = json!({ "price_hour_micro": hour_micro, "currency": "CNY" });
        let task = complete(json!({ "id": name, "name": name, "state": state, "principal": "ann", "place": place }));

        TaskRow {
            task,
            chip_milli: 0,
            chip_model: None,
            run_ms: 0,
            chip_ms: 0,
            cost: None,
            git_commit: None,
            parameters: BTreeMap::new(),
            metrics: BTreeMap::new(),
            service: None,
            workspace: None,
            results_expire_at: None,
            unfetched: Vec::new(),
        }
    }

    fn waiting(name: &str) -> TaskRow {
        let mut row = task(name, "pending", 7000);
        row.task.reason = Some(complete(json!({ "code": "waiting_for_tasks", "detail": BUILD })));
        row
    }

    fn summary(all: &[Work]) -> Vec<(String, u64, Phase)> {
        let line = |work: &Work| {
            let named = format!("{} {}", work.kind(), text_at(&work.item(), "name"));
            (named, work.rates.0.values().sum::<u64>(), work.phase)
        };
        all.iter().map(line).collect()
    }

    #[test]
    fn replicas_and_a_shared_build_count_once_under_their_owners() {
        let owner = Owner::new(OwnerKind::Service, json!({ "name": "web" }));
        let mut service = Work::new(Subject::Owner(owner), "ann", Phase::Active);
        service.tasks = vec!["web-1".to_owned(), "web-2".to_owned()];

        let open = [
            waiting("second"),
            waiting("first"),
            task(BUILD, "running", 5),
            task("web-9", "running", 300),
            task("web-2", "staging", 20),
            task("web-1", "running", 20),
        ];
        let expected = [("service web", 20), ("task second", 0), ("task first", 5), ("task web-9", 300)];
        let expected = expected.map(|(named, rate)| (named.to_owned(), rate, Phase::Active));
        assert_eq!(summary(&fold(vec![service], &open)), expected);
    }

    #[test]
    fn a_finishing_task_and_a_build_need_no_stop() {
        let open = [task("saving", "finishing", 9), task("env-test", "running", 1), task(BUILD, "running", 5)];
        let expected = [
            ("task saving".to_owned(), 0, Phase::Settled),
            ("task env-test".to_owned(), 1, Phase::Active),
            (format!("build {BUILD}"), 5, Phase::Settled),
        ];
        assert_eq!(summary(&fold(Vec::new(), &open)), expected);
    }
}
