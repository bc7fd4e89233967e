//! The `worker` verbs that call the node, and the steps of `worker join` that need no sandbox.

pub mod hardware;
pub mod network;
pub mod readmit;
pub mod systemd;

use crate::client::{EmptyBody, encode};
use crate::drain::DrainArgs;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print, wide};
use crate::{Client, Context, Extra, ListArgs, confirm};
use clap::Subcommand;
use node_api::pool_definitions::{DefinePool, PoolDefinition};
use node_api::workers::{InviteWorker, WORKERS_BACKEND, WorkerInvitation, WorkerView};
use reqwest::Method;
use std::time::{Duration, Instant};

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) const COLUMNS: &[Column] = &[
    column("WORKER", "name", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("RUNS", "runs", Kind::Text),
    column("CLASS", "class", Kind::Text),
    wide("SERVER", "server", Kind::Text),
    column("CORES", "capacity.cpu_milli", Kind::Milli),
    column("MEMORY", "capacity.memory_bytes", Kind::Bytes),
    wide("STORAGE", "capacity.storage_bytes", Kind::Bytes),
    column("CHIPS", "capacity.chip_milli", Kind::Milli),
    wide("CHIP", "chip_model", Kind::Text),
    wide("IMAGES", "runs_images", Kind::Text),
    column("ADDRESS", "address", Kind::Text),
    wide("DOMAIN", "domain", Kind::Text),
    wide("RANK ADDRESS", "rank_address", Kind::Text),
    wide("VERSION", "version", Kind::Text),
    wide("JOINED", "joined_at", Kind::Age),
    wide("NOTES", "notes", Kind::Notes),
];

/// The subcommands that call the node.
#[derive(Debug, Subcommand)]
pub enum ManageCommand {
    /// Prints the command with which one machine joins a pool. Adds the pool if it does not exist.
    #[command(after_help = "Example:\n  causeway worker invite --pool gpus")]
    Invite {
        /// The pool.
        #[arg(long, value_name = "NAME", default_value = "workers")]
        pool: String,
        /// How long the token is valid, at most a day. Default: 15m.
        #[arg(long, value_name = "TIME", value_parser = crate::duration)]
        ttl: Option<Duration>,
        /// Where the machine reaches the node's plugin listener. Default: from `[adapters.remote]`.
        #[arg(long, value_name = "HOST:PORT")]
        address: Option<String>,
    },
    /// Lists the workers with their state.
    List(ListArgs),
    /// Shows a worker.
    #[command(visible_alias = "get")]
    Show {
        /// The worker.
        worker: String,
    },
    /// Stops new work on a worker and waits for its runs to end; --timeout limits the wait.
    Drain {
        /// The worker.
        worker: String,
        /// Do not wait.
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        drain: DrainArgs,
    },
    /// Lets a drained worker accept new work again.
    Uncordon {
        /// The worker.
        worker: String,
    },
    /// Removes a worker that nothing needs, and revokes its certificate.
    Remove {
        /// The worker.
        worker: String,
        /// Give up its runs, so that their tasks are placed again, and its lasting volumes.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

fn path(worker: &str) -> String {
    format!("/v1/workers/{}", encode(worker))
}

pub async fn manage(command: ManageCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (&context.client()?, &context.output);
    match command {
        ManageCommand::Invite { pool, ttl, address } => {
            invite(InviteWorker { pool, ttl_s: ttl.map(|ttl| ttl.as_secs()), address }, client, context).await?;
        }
        ManageCommand::List(list) => {
            output.list(&client.list("/v1/workers", list.query(), list.all).await?, COLUMNS, "name")?;
        }
        ManageCommand::Show { worker } => {
            let every: Vec<Column> = COLUMNS.iter().map(|column| Column { wide: false, ..*column }).collect();
            output.one(&client.get(&path(&worker), Vec::new()).await?, &every, "name")?;
        }
        ManageCommand::Drain { worker, no_wait, drain } => {
            let mut view = client.post_as::<WorkerView>(&format!("{}/drain", path(&worker)), &drain.request()).await?;
            let began = Instant::now();
            if view.runs > 0 {
                output.say(format!("no new work is accepted; {} runs have not ended yet", view.runs));
            }
            while view.runs > 0 && !no_wait {
                if let Some(limit) = context.limit().filter(|limit| began.elapsed() >= *limit) {
                    return Err(CliError::TimedOut { what: format!("the end of {} runs", view.runs), limit });
                }
                tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
                view = client.get_as(&path(&worker), Vec::new()).await?;
            }
            output.one(&view.json, COLUMNS, "name")?;
        }
        ManageCommand::Uncordon { worker } => {
            let view = client.post_as::<WorkerView>(&format!("{}/uncordon", path(&worker)), &EmptyBody {}).await?;
            output.one(&view.json, COLUMNS, "name")?;
        }
        ManageCommand::Remove { worker, force, yes } => {
            confirm(&format!("remove worker {worker}"), yes)?;
            let query = vec![("force", force.then(|| "true".to_owned()))];
            client.call(Method::DELETE, &path(&worker), Extra { query, ..Extra::default() }).await?;
            output.say(format!("removed {worker}; on that machine, run `systemctl disable --now {}`", systemd::UNIT));
        }
    }
    Ok(Exit::Ok)
}

async fn invite(request: InviteWorker, client: &Client, context: &Context) -> Result<(), CliError> {
    let (output, pool) = (&context.output, format!("/v1/pool-definitions/{}", encode(&request.pool)));
    match client.get(&pool, Vec::new()).await {
        Err(error) if error.exit() == Exit::NotFound => {
            let definition = PoolDefinition::new(WORKERS_BACKEND.to_owned(), Vec::new());
            client.call(Method::PUT, &pool, Extra::json(&DefinePool { definition, revision: None })).await?;
            output.say(format!("added pool {0}; `causeway pool change {0}` sets its prices", request.pool));
        }
        found => drop(found?),
    }
    let invitation = client.post_as::<WorkerInvitation>("/v1/workers:invite", &request).await?;
    if !matches!(output.format, Format::Table | Format::Wide) {
        return output.one(&invitation.json, &[], "token");
    }
    let WorkerInvitation { command, address, expires_at, .. } = &*invitation;
    output.say(format!("run this as root on one machine that reaches {address}, before {expires_at}:"));
    print(&format!("{command}\n"))
}
