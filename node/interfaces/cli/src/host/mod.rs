//! `causeway host`: the health of the workers and of the node's own machine, and their shutdown.

mod shutdown;

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, wide};
use crate::{Context, ListArgs};
use clap::{Args, Subcommand};
use node_api::hosts::{ExcludeHost, HostPart, HostView, ReturnHost};
use node_commands::client::EmptyBody;
use serde_json::{Value, json};

const COLUMNS: &[Column] = &[
    column("HOST", "host", Kind::Text),
    column("PART", "part", Kind::Text),
    column("CHIP", "chip", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("SINCE", "since", Kind::Age),
    column("REASON", "reason", Kind::Notes),
    wide("TASKS", "tasks", Kind::Notes),
];

/// Arguments of `host`.
#[derive(Debug, Args)]
pub struct HostArgs {
    #[command(subcommand)]
    command: HostCommand,
}

#[derive(Debug, Subcommand)]
enum HostCommand {
    /// Lists the hosts, and their disks and chips that are out of service.
    List(ListArgs),
    /// Shows a host with its disk and each of its chips.
    #[command(visible_alias = "get")]
    Show(Name),
    /// Checks a host's disk and chips now.
    Check(Name),
    /// Keeps new runs off a machine or a chip until it is returned.
    #[command(
        after_help = "Example:\n  causeway host exclude gpu-3 --chip GPU-5fd4 --reason 'wrong results' --move-runs"
    )]
    Exclude {
        #[command(flatten)]
        part: Part,
        /// Shown in lists, and to the owners of moved tasks.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Also stop its runs, so that they save their checkpoints and are placed again.
        #[arg(long)]
        move_runs: bool,
    },
    /// Returns a machine and its disk, or a chip, to service if it passes its check.
    Return(Part),
    /// Moves the runs off this machine before it shuts down, within --timeout (default 25m). The systemd units call it.
    Shutdown(shutdown::ShutdownArgs),
}

#[derive(Debug, Args)]
struct Name {
    /// A worker, or @node for the node's machine.
    host: String,
}

impl Name {
    fn path(&self, verb: &str) -> String {
        format!("/v1/hosts/{}{verb}", encode(&self.host))
    }
}

#[derive(Debug, Args)]
struct Part {
    #[command(flatten)]
    name: Name,
    /// Only this chip, by the id that `host show` prints.
    #[arg(long, value_name = "ID")]
    chip: Option<String>,
}

/// Runs a subcommand.
pub async fn run(arguments: HostArgs, context: &Context) -> Result<Exit, CliError> {
    let (output, is_table) = (&context.output, matches!(context.output.format, Format::Table | Format::Wide));
    let host = match arguments.command {
        HostCommand::Shutdown(arguments) => return shutdown::run(&arguments, context),
        HostCommand::List(list) => {
            let page = context.client()?.list_as::<HostView>("/v1/hosts", list.query(), list.all()).await?;
            let items: Vec<_> = page.items.iter().flat_map(|host| rows(host, false)).collect();
            let table = json!({ "items": items, "next_page_token": page.next_page_token });
            return output.list(if is_table { &table } else { &page.json }, COLUMNS, "name").map(|()| Exit::Ok);
        }
        HostCommand::Show(name) => context.client()?.get_as::<HostView>(&name.path(""), Vec::new()).await?,
        HostCommand::Check(name) => context.client()?.post_as(&name.path("/check"), &EmptyBody {}).await?,
        HostCommand::Exclude { part, reason, move_runs } => {
            let mut request = ExcludeHost::default();
            (request.chip, request.reason, request.move_runs) = (part.chip, reason, move_runs);
            context.client()?.post_as(&part.name.path("/exclude"), &request).await?
        }
        HostCommand::Return(part) => {
            let request = ReturnHost { chip: part.chip };
            context.client()?.post_as(&part.name.path("/return"), &request).await?
        }
    };
    if is_table {
        output.list(&json!(rows(&host, true)), COLUMNS, "host")
    } else {
        output.one(&host.json, COLUMNS, "name")
    }?;
    Ok(Exit::Ok)
}

/// A row for each fault, and one for a host without any. With `every_part`, also one for each healthy part.
fn rows(host: &HostView, every_part: bool) -> Vec<Value> {
    let chips = host.chips.iter().map(|chip| (HostPart::Chip, Some(chip)));
    let mut rows = Vec::new();
    for (part, chip) in [(HostPart::Machine, None), (HostPart::Disk, None)].into_iter().chain(chips) {
        let (before, faults) = (rows.len(), host.faults.iter());
        rows.extend(faults.filter(|fault| fault.part == part && fault.chip.as_ref() == chip).map(|fault| json!(fault)));
        if rows.len() == before && (every_part || (host.faults.is_empty() && part == HostPart::Machine)) {
            rows.push(json!({ "host": host.name, "part": part, "chip": chip, "state": "ok" }));
        }
    }
    rows
}
