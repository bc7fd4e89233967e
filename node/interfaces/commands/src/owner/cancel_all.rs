//! `causeway cancel --all`: stops the caller's own tasks, services, workspaces and machines, and deletes nothing.

use super::OwnerKind;
use super::work::{Phase, Scope, Subject, Work};
use crate::client::Extra;
use crate::output::{Column, Kind, column, text_at};
use crate::{CliError, Context, Exit, confirm, encode};
use node_api::access::Permission;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

const COLUMNS: &[Column] = &[
    column("KIND", "kind", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("ID", "short_id", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
];

pub(crate) async fn run(context: &Context, wait: bool, yes: bool) -> Result<Exit, CliError> {
    let output = &context.output;
    let scope = Scope::find(context, Permission::Cancel).await?;
    let whose = match &scope.projects[..] {
        [project] => format!("of {} in project {project}", scope.identity.user),
        projects => format!("of {} in {} projects", scope.identity.user, projects.len()),
    };

    let own = own_work(context, &scope).await?;
    let active: Vec<&Work> = own.iter().filter(|work| work.phase == Phase::Active).collect();
    let page = json!({ "items": Vec::from_iter(active.iter().map(|work| work.item())) });
    if !active.is_empty() || !output.is_table() {
        output.list(&page, COLUMNS, "id|name")?;
    }
    if active.is_empty() {
        output.say(format!("there is no work {whose} to stop"));
    } else {
        confirm(&format!("stop all work {whose} ({} listed)", active.len()), yes)?;
    }

    // One refusal must not leave the rest running. Newer tasks come first, so none starts because another has ended.
    let mut awaited: BTreeSet<String> = own.iter().map(key).collect();
    let mut failures = Vec::new();
    for work in &active {
        if let Err(error) = stop(context, work).await {
            awaited.remove(&key(work));
            failures.push((describe(work, &error.to_string()), error.exit()));
        }
    }
    if wait {
        let running = await_stops(context, &scope, &awaited).await?;
        failures.extend(running.iter().map(|work| (describe(work, &work.notes.join("; ")), Exit::Failed)));
    }

    if let Some(&(_, exit)) = failures.first() {
        let lines: Vec<String> = failures.into_iter().map(|(line, _)| line).collect();
        let message = format!("{} of {} did not stop:\n  {}", lines.len(), active.len(), lines.join("\n  "));
        return Err(CliError::Failed { message, exit });
    }

    for build in own.iter().filter(|work| work.kind() == "build") {
        output.say(describe(build, &build.notes.join("; ")));
    }
    if !active.is_empty() {
        output.say(format!("{} {}; nothing was deleted", if wait { "stopped" } else { "stopping" }, active.len()));
    }
    output.say("`causeway cost --now` lists what is still charged, such as volumes and disks");
    Ok(Exit::Ok)
}

async fn own_work(context: &Context, scope: &Scope) -> Result<Vec<Work>, CliError> {
    let mut own = Vec::new();
    for project in &scope.projects {
        own.extend(scope.work(context, project).await?.into_iter().filter(|work| work.user == scope.identity.user));
    }
    Ok(own)
}

/// Identifies work from one listing to the next.
fn key(work: &Work) -> String {
    let item = work.item();
    ["kind", "project", "id|name"].map(|path| text_at(&item, path)).join(" ")
}

fn describe(work: &Work, why: &str) -> String {
    let why = if why.is_empty() { "it is still running" } else { why };
    format!("{} {}: {why}", work.kind(), text_at(&work.item(), "name"))
}

async fn stop(context: &Context, work: &Work) -> Result<Value, CliError> {
    let owner = match &work.subject {
        Subject::Task(row) => {
            return context.client()?.post(&format!("/v1/tasks/{}/cancel", row.task.id), json!({})).await;
        }
        Subject::Owner(owner) => owner,
    };

    let client = context.client()?.in_project(Some(owner.project.clone()));

    // The routes of services and workspaces take only names.
    let key = if owner.kind == OwnerKind::Machine { text_at(&owner.view, "id") } else { owner.name.clone() };
    let path = format!("/v1/{}s/{}", owner.kind.noun(), encode(&key));
    match owner.kind {
        OwnerKind::Service => {
            client.post(&format!("{path}/scale"), json!({ "min_replicas": 0, "max_replicas": 0 })).await
        }
        OwnerKind::Workspace => client.call(Method::POST, &format!("{path}/stop"), Extra::default()).await,
        OwnerKind::Machine => client.post(&format!("{path}/stop"), json!({})).await,
    }
}

/// Polls until `awaited` have stopped. Returns the machines that run on, because their platform has refused.
async fn await_stops(context: &Context, scope: &Scope, awaited: &BTreeSet<String>) -> Result<Vec<Work>, CliError> {
    let began = Instant::now();
    loop {
        let mut left = own_work(context, scope).await?;
        left.retain(|work| work.phase != Phase::Settled && awaited.contains(&key(work)));
        if left.iter().all(|work| work.kind() == "machine" && work.phase == Phase::Active) {
            return Ok(left);
        }

        if let Some(limit) = context.limit().filter(|limit| began.elapsed() >= *limit) {
            return Err(CliError::TimedOut { what: "waiting for the work to stop".to_owned(), limit });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
