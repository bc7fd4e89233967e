//! `machine`: rents virtual machines and bare servers in any region, and manages those that this region provides.
//!
//! The node accepts a change at once and makes it in the background, so each verb sends one request and then polls
//! (`wait`). `terms` is `pool machines`. The module `crate::machine` is unrelated: it describes the local hardware.

pub(crate) mod drain;
pub(crate) mod keys;
pub(crate) mod show;
pub(crate) mod terms;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod wait;

use crate::client::{EmptyBody, Extra, encode};
use crate::exit::{CliError, Exit};
use crate::{Client, Context, ListArgs, Reply, confirm};
use clap::{Args, Subcommand};
use node_api::machines::{MachineSize, NewMachine, RentedMachine};
use node_api::page::Page;
use node_import::values;
use reqwest::Method;
use wait::{Change, Verb};

/// The `machine` subcommands.
#[derive(Debug, Subcommand)]
pub enum MachineCommand {
    /// Rents a machine at the best offer of all regions. It is charged until it is deleted.
    #[command(after_help = "Examples:\n  causeway machine create box --gpus H800:8 --image ubuntu\n  \
        causeway machine create build --cores 16 --memory 64GiB --in dalian --dry-run\n  \
        causeway ssh box")]
    Create(Box<CreateArgs>),
    /// Lists a project's machines.
    List {
        /// List the machines of every project in which you may rent them.
        #[arg(long, conflicts_with = "hosted")]
        all_projects: bool,
        /// List the machines that this region provides instead, to any project or region.
        #[arg(long)]
        hosted: bool,
        /// With --hosted, only those of this pool.
        #[arg(long, value_name = "NAME", requires = "hosted")]
        pool: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Checks a machine at its region, and shows its state, size and price.
    #[command(visible_aliases = ["get", "show"])]
    Status {
        /// The machine's name or id.
        name: String,
    },
    /// Switches a stopped machine on.
    Start(Named),
    /// Switches a machine off. It keeps its disk; `machine status` shows what it costs while stopped.
    #[command(after_help = "Examples:\n  causeway machine stop box\n  \
        causeway machine stop 01KB3J8Z0000000000000000AB --hosted")]
    Stop {
        #[command(flatten)]
        machine: Named,
        /// As this region's operator, stop a machine that it provides, whoever owns it. NAME is then its id.
        #[arg(long)]
        hosted: bool,
    },
    /// Restarts a machine.
    Restart(Named),
    /// Gives a machine a new size, at its pool's current price. Its platform may restart it.
    #[command(after_help = "Example:\n  causeway machine resize box --cores 32 --memory 128GiB")]
    Resize {
        #[command(flatten)]
        machine: Named,
        #[command(flatten)]
        size: SizeArgs,
        /// Only show the new size and price.
        #[arg(long)]
        dry_run: bool,
    },
    /// Deletes a machine and its disk, which ends its charges.
    #[command(visible_alias = "remove", after_help = "Example:\n  causeway machine delete box")]
    Delete {
        #[command(flatten)]
        machine: Named,
        /// As this region's operator, delete a machine that it provides, whoever owns it. NAME is then its id.
        #[arg(long)]
        hosted: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Arguments of `machine create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// 1 to 32 of a-z, 0-9 and -.
    name: String,
    #[command(flatten)]
    size: SizeArgs,
    /// An image that the pool lists. Default: the pool's default image.
    #[arg(long, value_name = "NAME")]
    image: Option<String>,
    /// A file with public keys that may log in, or - for standard input. Default: ~/.ssh/id_*.pub.
    #[arg(long, value_name = "FILE")]
    ssh_key: Vec<String>,
    /// Pass no SSH key, for an image that has its own way to log in.
    #[arg(long, conflicts_with = "ssh_key")]
    no_ssh_key: bool,
    /// Rent only in this region.
    #[arg(long = "in", value_name = "REGION")]
    provider: Option<String>,
    /// Rent only in a pool with this name.
    #[arg(long, value_name = "NAME")]
    pool: Option<String>,
    /// Only show where it would be and what it would cost.
    #[arg(long)]
    dry_run: bool,
    /// Return once the machine is ordered, instead of waiting until it is ready.
    #[arg(short, long)]
    detach: bool,
}

/// The size of a machine.
#[derive(Debug, Args)]
pub struct SizeArgs {
    /// Accelerators: a number, or a model and a number as in H800:8.
    #[arg(long, visible_alias = "chips", alias = "gpu", value_name = "MODEL:N")]
    gpus: Option<String>,
    /// Cores. At first the accelerators' share of a server, or 2.
    #[arg(long, aliases = ["cpu", "cpus"], value_name = "N", value_parser = values::milli)]
    cores: Option<u64>,
    /// Memory, as in 64GiB. At first the accelerators' share of a server, or 4 GiB.
    #[arg(long, alias = "mem", value_name = "SIZE", value_parser = |text: &str| values::memory(text, ""))]
    memory: Option<u64>,
    /// The least size of its disk, which never shrinks. At first what its image and platform give it.
    #[arg(long, alias = "storage", value_name = "SIZE", value_parser = |text: &str| values::storage(text, ""))]
    disk: Option<u64>,
}

/// Arguments of a change to an existing machine.
#[derive(Debug, Args)]
pub struct Named {
    /// The machine's name or id.
    name: String,
    /// Return once the change is accepted, instead of waiting until it is made.
    #[arg(short, long)]
    detach: bool,
}

impl Named {
    fn change(&self, verb: Verb, is_hosted: bool) -> Change<'_> {
        Change { verb, name: &self.name, is_hosted, is_detached: self.detach }
    }
}

/// The route of one of the project's machines.
pub(crate) fn path(name: &str) -> String {
    format!("/v1/machines/{}", encode(name))
}

/// Runs a subcommand.
pub(crate) async fn run(command: MachineCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let output = &context.output;

    match command {
        MachineCommand::Create(arguments) => create(*arguments, context, &client).await?,
        MachineCommand::List { hosted: true, pool, list, .. } => {
            let mut query = list.query();
            query.push(("pool", pool));

            let page = client.list_as("/v1/hosted-machines", query, list.all).await?;
            show::list(output, &page, show::HOSTED, "id")?;
        }
        MachineCommand::List { all_projects, list, .. } => {
            let mut query = list.query();
            query.push(("all_projects", all_projects.then(|| "true".to_owned())));

            let page = client.list_as("/v1/machines", query, list.all).await?;
            show::list(output, &page, &show::columns(all_projects), "name")?;
        }
        MachineCommand::Status { name } => show::one(output, &client.get_as(&path(&name), Vec::new()).await?)?,
        MachineCommand::Start(machine) => switch(machine.change(Verb::Start, false), context, &client).await?,
        MachineCommand::Stop { machine, hosted } => {
            switch(machine.change(Verb::Stop, hosted), context, &client).await?
        }
        MachineCommand::Restart(machine) => switch(machine.change(Verb::Restart, false), context, &client).await?,
        MachineCommand::Resize { machine, size, dry_run } => resize(&machine, size, dry_run, context, &client).await?,
        MachineCommand::Delete { machine, hosted, yes } => {
            confirm(&format!("delete the machine {} and its disk", machine.name), yes)?;

            let change = machine.change(Verb::Delete, hosted);
            change.make(context, &client, Method::DELETE, &change.path(), Extra::default()).await?;
        }
    }
    Ok(Exit::Ok)
}

/// Stops a machine of the project, for `causeway cancel`.
pub(crate) async fn stop(name: &str, wait: bool, context: &Context) -> Result<(), CliError> {
    let machine = Named { name: name.to_owned(), detach: !wait };
    switch(machine.change(Verb::Stop, false), context, &context.client()?).await
}

async fn create(arguments: CreateArgs, context: &Context, client: &Client) -> Result<(), CliError> {
    let output = &context.output;
    let ssh_keys = match arguments.ssh_key.as_slice() {
        [] if arguments.no_ssh_key => Vec::new(),
        [] => keys::defaults(output),
        files => keys::read_all(files)?,
    };

    let new = NewMachine {
        name: arguments.name,
        gpus: arguments.size.gpus,
        cpu_milli: arguments.size.cores,
        memory_bytes: arguments.size.memory,
        storage_bytes: arguments.size.disk,
        image: arguments.image,
        ssh_keys,
        region: arguments.provider,
        pool: arguments.pool,
    };

    if arguments.dry_run {
        let offer = client.call_as(Method::POST, "/v1/machines", dry_run_of(&new)).await?;
        show::quote(output, &offer)?;
        output.say("nothing was created");
        return Ok(());
    }

    let change = Change { verb: Verb::Create, name: &new.name, is_hosted: false, is_detached: arguments.detach };
    let route =
        crate::spending::announce_and_hold(client, output, ("/v1/machines:quote", "/v1/machines"), &new).await?;
    change.make(context, client, Method::POST, &route, Extra::json(&new)).await?;

    let mut login = format!("causeway ssh {}", new.name);
    if let Some(project) = context.project_flag() {
        login.push_str(&format!(" --project {project}"));
    }
    if let Some(identity) = keys::extra_identity(&arguments.ssh_key) {
        login.push_str(&format!(" -- -i {identity}"));
    }
    output.say(format!("once it has booted, log in with `{login}`"));
    Ok(())
}

/// Starts, stops or restarts a machine.
async fn switch(change: Change<'_>, context: &Context, client: &Client) -> Result<(), CliError> {
    let mut path = format!("{}/{}", change.path(), change.verb.name());
    if change.verb == Verb::Start {
        let routes = (&*format!("{path}:quote"), &*path);
        path = crate::spending::announce_and_hold(client, &context.output, routes, &EmptyBody {}).await?;
    }

    change.make(context, client, Method::POST, &path, Extra::json(&EmptyBody {})).await
}

async fn resize(
    machine: &Named,
    size: SizeArgs,
    is_dry_run: bool,
    context: &Context,
    client: &Client,
) -> Result<(), CliError> {
    let size =
        MachineSize { gpus: size.gpus, cpu_milli: size.cores, memory_bytes: size.memory, storage_bytes: size.disk };
    if size == MachineSize::default() {
        return Err(CliError::usage("nothing to resize: give --gpus, --cores, --memory or --disk"));
    }

    let output = &context.output;
    let path = path(&machine.name);
    let offer = client.call_as::<RentedMachine>(Method::PATCH, &path, dry_run_of(&size)).await;
    if is_dry_run {
        show::quote(output, &offer?)?;
        output.say("nothing was changed");
        return Ok(());
    }

    // A refusal is left to the request itself, which may also ask for an approval.
    if let Ok(offer) = offer {
        output.say(show::offer_text(&offer));
    }
    let path =
        crate::spending::announce_and_hold(client, output, (&format!("{path}/resize:quote"), &path), &size).await?;
    machine.change(Verb::Resize, false).make(context, client, Method::PATCH, &path, Extra::json(&size)).await
}

fn dry_run_of(body: &impl serde::Serialize) -> Extra<'static> {
    Extra { query: vec![("dry_run", Some("true".to_owned()))], ..Extra::json(body) }
}

/// Every machine of a list. `None` if it cannot be read, as without the permission.
pub(crate) async fn list_if_available(
    client: &Client,
    path: &str,
    mut query: Vec<(&str, Option<String>)>,
) -> Result<Option<Reply<Page<RentedMachine>>>, CliError> {
    query.push(("limit", Some("1000".to_owned())));

    match client.list_as(path, query, true).await {
        Ok(page) => Ok(Some(page)),
        Err(CliError::Problem(problem)) if matches!(problem.status, 403 | 404) => Ok(None),
        Err(error) => Err(error),
    }
}
