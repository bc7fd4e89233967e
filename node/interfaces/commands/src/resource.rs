//! `resource`: provisions machines and reserves capacity through adapters. Operations are durable and survive node
//! restarts.

use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::machines::list_if_available;
use crate::output::{Column, Kind, column, wide};
use crate::{Client, Context, ListArgs, Reply};
use clap::{Args, Subcommand};
use node_api::access::Owner;
use node_api::elastic::ELASTIC_PRINCIPAL;
use node_api::machines::{MachineState, RENT_USER, RentedMachine};
use node_api::operations::{BeginOperation, OperationView};
use node_api::page::Page;
use reqwest::Method;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Poll interval for `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) const COLUMNS: &[Column] = &[
    column("OPERATION", "id", Kind::Text),
    column("VERB", "verb", Kind::Text),
    column("ADAPTER", "adapter", Kind::Text),
    column("RESOURCE", "resource", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("MACHINE", "machine.state", Kind::Text),
    wide("HANDLE", "machine.handle", Kind::Text),
    wide("ADDRESSES", "machine.addresses", Kind::Text),
    column("AGE", "begun_at", Kind::Age),
    column("REASON", "reason", Kind::Reason),
];

pub(crate) const MACHINES: &[Column] = &[
    column("RESOURCE", "resource", Kind::Text),
    column("ADAPTER", "adapter", Kind::Text),
    column("STATE", "machine.state", Kind::Text),
    column("CORES", "machine.has.cpu_milli", Kind::Milli),
    column("MEMORY", "machine.has.memory_bytes", Kind::Bytes),
    column("CHIPS", "machine.has.chip_milli", Kind::Milli),
    column("ADDRESSES", "machine.addresses", Kind::Text),
    wide("HANDLE", "machine.handle", Kind::Text),
    wide("LAST OPERATION", "id", Kind::Text),
];

/// The `resource` subcommands.
#[derive(Debug, Subcommand)]
pub enum ResourceCommand {
    /// Lists operations, newest first.
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Lists the existing machines of operations, with the state, size and addresses that their platforms report now.
    #[command(
        after_help = "Lost and deleted machines are left out. The node keeps the newest 10,000 finished operations.\n\n\
        `causeway machine list` shows all your machines, in every region, with their names and prices."
    )]
    Machines,
    /// Shows one operation.
    Get {
        /// The operation's id.
        operation: String,
    },
    /// Creates a machine.
    #[command(after_help = "Example, with the body of POST /v1/operations as YAML, without its verb:\n  \
        causeway resource provision machine.yaml --wait")]
    Provision(Described),
    /// Changes a machine's resources.
    Modify(Described),
    /// Powers a machine on.
    Start(Named),
    /// Powers a machine off.
    Stop(Named),
    /// Restarts a machine.
    Restart(Named),
    /// Deletes a machine.
    Release {
        #[command(flatten)]
        named: Named,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Reserves capacity on the platform for a limited time, without creating a machine.
    #[command(after_help = "Example, with adapter, pool, class, need and ttl_s:\n  \
        causeway resource reserve capacity.yaml --wait")]
    Reserve(Described),
    /// Releases a reservation.
    Unreserve(Named),
}

/// Arguments of an operation that is described in a file.
#[derive(Debug, Clone, Args)]
pub struct Described {
    /// YAML or JSON; `-` for standard input.
    file: String,
    #[command(flatten)]
    how: How,
}

/// Arguments of an operation on an existing machine or reservation.
#[derive(Debug, Clone, Args)]
pub struct Named {
    /// The adapter.
    adapter: String,
    /// The `resource` field of the operation that created it.
    resource: String,
    #[command(flatten)]
    how: How,
}

/// Options of every operation.
#[derive(Debug, Clone, Args)]
pub struct How {
    /// Wait for the operation to end; --timeout limits the wait.
    #[arg(long)]
    wait: bool,
    /// Requests repeated with the same key return the same operation.
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
}

/// Runs a subcommand.
pub async fn run(command: ResourceCommand, context: &Context) -> Result<Exit, CliError> {
    match command {
        ResourceCommand::List { list } => {
            let page = context.client()?.list("/v1/operations", list.query(), list.all).await?;
            context.output.list(&page, COLUMNS, "id")?;
            Ok(Exit::Ok)
        }
        ResourceCommand::Machines => {
            let query = vec![("limit", Some("1000".to_owned()))];
            let client = context.client()?;
            let operations = client.list_as("/v1/operations", query, true).await?;

            // Fetched second, so that it has every machine that these operations created.
            let mut listed = machines(&operations);
            if let Some(current) = current_machines(&client).await? {
                update_machines(&mut listed, &current);
            }
            context.output.list(&listed, MACHINES, "resource")?;
            Ok(Exit::Ok)
        }
        ResourceCommand::Get { operation } => {
            let found = context.client()?.get(&path(&operation), vec![]).await?;
            context.output.one(&found, COLUMNS, "id")?;
            Ok(Exit::Ok)
        }
        ResourceCommand::Provision(arguments) => begin_from_file("provision", arguments, context).await,
        ResourceCommand::Modify(arguments) => begin_from_file("modify", arguments, context).await,
        ResourceCommand::Reserve(arguments) => begin_from_file("reserve", arguments, context).await,
        ResourceCommand::Start(arguments) => begin_on_resource("start", arguments, context).await,
        ResourceCommand::Stop(arguments) => begin_on_resource("stop", arguments, context).await,
        ResourceCommand::Restart(arguments) => begin_on_resource("restart", arguments, context).await,
        ResourceCommand::Unreserve(arguments) => begin_on_resource("unreserve", arguments, context).await,
        ResourceCommand::Release { named: arguments, yes } => {
            crate::confirm(&format!("delete machine {}", arguments.resource), yes)?;
            begin_on_resource("release", arguments, context).await
        }
    }
}

/// Returns, for each existing machine, the newest operation that observed it. `operations` must be newest first.
pub(super) fn machines(operations: &Reply<Page<OperationView>>) -> Value {
    let mut seen = BTreeSet::new();
    let mut existing = Vec::new();
    for (operation, json) in operations.rows() {
        let (verb, state) = (operation.verb.as_str(), operation.machine.as_ref().map(|machine| machine.state.as_str()));
        // A platform that has forgotten a machine reports no state for it.
        let is_released = state == Some("released") || (verb == "release" && operation.state == "done");
        let is_gone = is_released || operation.reason.as_ref().is_some_and(|reason| reason.code == "run_lost");
        let is_observation = (state.is_some() || is_gone) && !matches!(verb, "reserve" | "unreserve");
        if is_observation && seen.insert(&operation.resource) && !is_gone {
            existing.push(json);
        }
    }
    json!({ "items": existing })
}

/// The caller's machines and those that this region provides, by id. `None` if the node has no such list.
async fn current_machines(client: &Client) -> Result<Option<BTreeMap<String, RentedMachine>>, CliError> {
    let all_projects = vec![("all_projects", Some("true".to_owned()))];
    let Some(own) = list_if_available(client, "/v1/machines", all_projects).await? else { return Ok(None) };
    let hosted = list_if_available(client, "/v1/hosted-machines", Vec::new()).await?;

    let all = hosted.iter().flat_map(|page| &page.items).chain(&own.items);
    Ok(Some(all.map(|machine| (machine.id.clone(), machine.clone())).collect()))
}

/// Replaces what the operations in `listed` saw with the `current` state, and drops the machines that are gone.
pub(super) fn update_machines(listed: &mut Value, current: &BTreeMap<String, RentedMachine>) {
    let Some(operations) = listed["items"].as_array_mut() else { return };
    let elastic_project = Owner::parse(ELASTIC_PRINCIPAL).project;

    operations.retain_mut(|operation| {
        let Some(machine) = operation["resource"].as_str().and_then(|id| current.get(id)) else {
            // The machines of elastic pools and of guests belong to no project of the caller. Any other was deleted.
            return operation["project"] == elastic_project || operation["principal"] == RENT_USER;
        };

        // `MachineView` has fewer states.
        let state = match machine.state {
            MachineState::Deleted | MachineState::Lost => return false,
            state if state.is_changing() => "pending",
            state => state.name(),
        };

        let view = &mut operation["machine"];
        view["state"] = json!(state);
        view["addresses"] = json!(machine.addresses);
        if let Some(has) = machine.has {
            view["has"] = json!(has);
        }
        true
    });
}

/// What a wait for `operation` waits for, with the reason if the node gives one.
fn awaited(operation: &OperationView) -> String {
    let end = format!("the end of operation {}", operation.id);
    let Some(reason) = &operation.reason else { return end };

    let explanation = if reason.detail.is_empty() { &reason.sentence } else { &reason.detail };
    format!("{end} ({}: {explanation})", reason.code)
}

fn path(operation: &str) -> String {
    format!("/v1/operations/{}", encode(operation))
}

async fn begin_from_file(verb: &str, arguments: Described, context: &Context) -> Result<Exit, CliError> {
    let Described { file, how } = arguments;
    let text = crate::read_text(&file, 1 << 20)?;
    // Sent as written, so that the node validates it and names any wrong field.
    let mut body: Value = serde_saphyr::from_str(&text).map_err(|error| CliError::usage(format!("{file}: {error}")))?;
    if !body.is_object() {
        return Err(CliError::usage(format!("{file}: expected a mapping of fields to values")));
    }
    body["verb"] = json!(verb);
    begin(&body, how, context).await
}

async fn begin_on_resource(verb: &str, arguments: Named, context: &Context) -> Result<Exit, CliError> {
    let Named { adapter, resource, how } = arguments;
    let body = BeginOperation { adapter, verb: verb.to_owned(), resource: Some(resource), ..BeginOperation::default() };
    begin(&body, how, context).await
}

async fn begin(body: &impl Serialize, how: How, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let headers = how.idempotency_key.into_iter().map(|key| ("idempotency-key", key)).collect();
    let extra = Extra { headers, ..Extra::json(body) };
    let mut operation = client.call_as::<OperationView>(Method::POST, "/v1/operations", extra).await?;
    let begun = Instant::now();
    while how.wait && !matches!(operation.state.as_str(), "done" | "failed") {
        if let Some(limit) = context.limit().filter(|limit| begun.elapsed() > *limit) {
            return Err(CliError::TimedOut { what: awaited(&operation), limit });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        operation = client.get_as(&path(&operation.id), vec![]).await?;
    }
    context.output.one(&operation.json, COLUMNS, "id")?;
    Ok(if operation.state == "failed" { Exit::Failed } else { Exit::Ok })
}
