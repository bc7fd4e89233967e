//! `order`: work orders for pools that people operate.

mod args;
mod show;
mod template;

pub use args::OrderCommand;
#[cfg(test)]
pub(crate) use show::{COLUMNS, DETAILS};

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{items, print};
use crate::{Client, Context, Extra, confirm, confirm_overwrite, read_bytes, read_text, terminal};
use args::{Act, Delivery};
use futures::TryStreamExt as _;
use node_api::orders::{
    ATTACHMENT_BYTES_MAX, MachineAccess, NewOrderComment, OrderAction, OrderActionRequest, OrderView,
};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

/// The limit for files with a password, a key or a comment.
const TEXT_BYTES_MAX: u64 = 64 << 10;
/// The length of a task's or machine's id. An order's is shorter.
const SUBJECT_CHARS: usize = 26;

fn path(order: &str) -> String {
    format!("/v1/orders/{}", encode(order))
}

/// The path and body of an action.
fn action(action: OrderAction, Act { order, revision, scripted }: Act) -> (String, OrderActionRequest) {
    let request =
        OrderActionRequest { action, revision, reason: None, assignee: None, due_at: None, item: None, scripted };
    (format!("{}/actions", path(&order)), request)
}

fn access_details(
    Delivery { host, port, user, password_file, key_file, notes, .. }: Delivery,
) -> Result<MachineAccess, CliError> {
    let password = match password_file.as_deref() {
        None => None,
        Some("-") => Some(crate::secret::read("Password")?),
        Some(file) => Some(read_text(file, TEXT_BYTES_MAX)?.trim_end_matches(['\r', '\n']).to_owned()),
    };
    let private_key = key_file.map(|file| read_text(&file, TEXT_BYTES_MAX)).transpose()?;
    Ok(MachineAccess { host, port, user, password, private_key, notes })
}

/// Reads the access details of an order, or of the order of a machine.
async fn read_access(client: &Client, mut id: String) -> Result<Value, CliError> {
    if id.len() == SUBJECT_CHARS {
        let query = vec![("kind", Some("machine".to_owned())), ("subject", Some(id.clone()))];
        let found = client.get("/v1/orders", query).await?;
        id = items(&found).first().and_then(|order| order["id"].as_str()).map_or(id, str::to_owned);
    }
    client.get(&format!("{}/access", path(&id)), Vec::new()).await
}

fn unwritable(file: &Path, error: &std::io::Error) -> CliError {
    CliError::usage(format!("{}: {error}", file.display()))
}

/// Runs a subcommand.
pub async fn run(command: OrderCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let send = async |(path, request): (String, OrderActionRequest)| client.post(&path, json!(request)).await;
    let order = match command {
        OrderCommand::List { list, filter } => {
            let query = [list.query(), filter.query()].concat();
            output.list(&client.list("/v1/orders", query, list.all).await?, show::COLUMNS, "id")?;
            return Ok(Exit::Ok);
        }
        OrderCommand::Show { order } => {
            show::order(output, &client.get(&path(&order), Vec::new()).await?, true)?;
            return Ok(Exit::Ok);
        }
        OrderCommand::Approve(act) => send(action(OrderAction::Approve, act)).await?,
        OrderCommand::Unassign(act) => send(action(OrderAction::Unassign, act)).await?,
        OrderCommand::Claim(act) => send(action(OrderAction::Claim, act)).await?,
        OrderCommand::Complete(act) => send(action(OrderAction::Complete, act)).await?,
        OrderCommand::Assign { act, user } => {
            let (path, request) = action(OrderAction::Assign, act);
            send((path, OrderActionRequest { assignee: Some(user), ..request })).await?
        }
        OrderCommand::Check { act, item, clear } => {
            let (path, request) = action(if clear { OrderAction::Uncheck } else { OrderAction::Check }, act);
            send((path, OrderActionRequest { item: Some(item), ..request })).await?
        }
        OrderCommand::Reject { act, reason } => {
            let (path, request) = action(OrderAction::Reject, act);
            send((path, OrderActionRequest { reason: Some(reason), ..request })).await?
        }
        OrderCommand::Cancel { act, reason } => {
            let (path, request) = action(OrderAction::Cancel, act);
            send((path, OrderActionRequest { reason: Some(reason), ..request })).await?
        }
        OrderCommand::Extend { mut act, by, mut until, reason } => {
            if let Some(by) = by {
                let order = client.get_as::<OrderView>(&path(&act.order), Vec::new()).await?;
                act.revision.get_or_insert(order.revision);
                until = Some(order.due_at.max(output.now).checked_add(by).unwrap_or(jiff::Timestamp::MAX));
            }
            let (path, request) = action(OrderAction::Extend, act);
            send((path, OrderActionRequest { due_at: until, reason: Some(reason), ..request })).await?
        }
        OrderCommand::Comment { order, text } => {
            let text = if text == "-" { read_text("-", TEXT_BYTES_MAX)? } else { text };
            client.post(&format!("{}/comments", path(&order)), json!(NewOrderComment { text })).await?
        }
        OrderCommand::Attach { order, file } => {
            let (content, query) =
                (read_bytes(&file, ATTACHMENT_BYTES_MAX as u64)?, vec![("file_name", crate::file_name(&file))]);
            client.post_bytes(&format!("{}/attachments", path(&order)), query, content).await?
        }
        OrderCommand::Download { order, attachment, file, yes } => {
            let (_, pieces) = client.bytes(&format!("{}/attachments/{attachment}", path(&order)), Vec::new()).await?;
            let content = pieces.try_collect::<Vec<_>>().await?.concat();
            confirm_overwrite(&file, yes)?;
            std::fs::write(&file, content).map_err(|error| unwritable(&file, &error))?;
            return Ok(Exit::Ok);
        }
        OrderCommand::Detach { order, attachment, yes } => {
            confirm(&format!("remove attachment {attachment} of order {order}"), yes)?;
            client.call(Method::DELETE, &format!("{}/attachments/{attachment}", path(&order)), Extra::default()).await?
        }
        OrderCommand::Command { order } => {
            let response = client.get(&format!("{}/command", path(&order)), Vec::new()).await?;
            let command = terminal::lines(response["command"].as_str().unwrap_or_default().trim_end());
            print(&if show::is_table(output) { format!("{command}\n") } else { output.document(&response)? })?;
            return Ok(Exit::Ok);
        }
        OrderCommand::Deliver(delivery) => {
            let path = format!("{}/access", path(&delivery.order));
            client.call(Method::PUT, &path, Extra::json(&access_details(delivery)?)).await?
        }
        OrderCommand::Access { order, key_file, yes } => {
            let mut access = read_access(&client, order).await?;
            if let Some(file) = key_file {
                let key = access["private_key"].take();
                let key = key.as_str().ok_or_else(|| CliError::usage("the access details have no private key"))?;
                confirm_overwrite(&file, yes)?;
                adapter_contract::vault::replace_file(&file, key.as_bytes())
                    .map_err(|error| unwritable(&file, &error))?;
            }
            show::access(output, &access)?;
            return Ok(Exit::Ok);
        }
        OrderCommand::Report { by, since, until } => {
            let [since, until] = [since, until].map(|time| time.map(|time| time.to_string()));
            let query = vec![("by", Some(by)), ("since", since), ("until", until)];
            show::report(output, client.get("/v1/reports/orders", query).await?)?;
            return Ok(Exit::Ok);
        }
        OrderCommand::Template(command) => return template::run(command, &client, output).await,
    };
    show::order(output, &order, false)?;
    Ok(Exit::Ok)
}
