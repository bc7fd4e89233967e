//! `volume`: manages a project's lasting volumes, and the volumes and limits of a region.

mod snapshots;

pub(crate) use snapshots::automatic_text;

use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, wide};
use crate::task::volume_copy::CopyArgs;
use crate::{Client, Context, ListArgs, confirm, spending};
use clap::Subcommand;
use cpi::units::ByteSize;
use node_api::volume_snapshots::{VolumeCopies, VolumeProtection};
use node_api::volumes::{NewVolume, VolumeQuotaChange, VolumeSize};
use reqwest::Method;
use serde_json::Value;

const COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("PLACE", "host|pools", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("USED", "used_bytes", Kind::Bytes),
    column("COPIES", "copies", Kind::Text),
    column("PER DAY", "price", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    wide("SNAPSHOT AGE", "snapshot_at", Kind::Age),
    wide("SHARED", "shared", Kind::Text),
    wide("CREATED BY", "created_by", Kind::Text),
    wide("ID", "id", Kind::Text),
    wide("PROBLEM", "problem", Kind::Text),
];

const QUOTE_COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("PLACE", "host|pools", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("PER DAY", "price", Kind::Text),
    wide("SHARED", "shared", Kind::Text),
];

const HOSTED_COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("OWNER", "origin", Kind::Text),
    column("PLACE", "host|pools", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("USED", "used_bytes", Kind::Bytes),
    column("PER DAY", "price", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    wide("PROBLEM", "problem", Kind::Text),
];

const QUOTA_COLUMNS: &[Column] = &[
    column("KIND", "kind", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("VOLUMES", "used_bytes", Kind::Bytes),
    column("LIMIT", "limit_bytes", Kind::Bytes),
];

fn size(text: &str) -> Result<u64, String> {
    text.parse::<ByteSize>().map(|size| size.0).map_err(|_| "expected a size such as 500MB or 10GiB".to_owned())
}

/// The `volume` subcommands.
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// Creates a volume, which gets automatic snapshots. Its whole size is charged until it is deleted.
    #[command(after_help = "Examples:\n  causeway volume create pip-cache --size 20GiB\n  \
        causeway volume create home --size 100GiB --in dalian --dry-run\n  \
        causeway run --volume pip-cache:.cache/pip -- pip install numpy")]
    Create {
        /// 1 to 32 of a-z, 0-9 and -.
        name: String,
        /// Its size, such as 20GiB.
        #[arg(long, value_name = "SIZE", value_parser = size)]
        size: u64,
        /// The region that keeps it, and so runs the tasks that use it. Default: the node's own.
        #[arg(long = "in", value_name = "REGION")]
        keeper: Option<String>,
        /// A pool of that region. Default: where the project's other volumes are, or the first that can keep it.
        #[arg(long, value_name = "NAME")]
        pool: Option<String>,
        /// A worker of that pool.
        #[arg(long, value_name = "NAME")]
        host: Option<String>,
        /// Only show where it would be and what it would cost.
        #[arg(long)]
        dry_run: bool,
    },
    /// Lists a project's volumes.
    List {
        /// List the volumes that this region keeps instead, for any project or region.
        #[arg(long)]
        hosted: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Checks a volume at its region, and shows its state and use.
    #[command(visible_alias = "show")]
    Get {
        /// The volume's name.
        name: String,
    },
    /// Grows a volume, also while tasks use it. It gets its pool's current price.
    #[command(after_help = "Example:\n  causeway volume resize pip-cache --size 40GiB")]
    Resize {
        /// The volume's name.
        name: String,
        /// Its new size.
        #[arg(long, value_name = "SIZE", value_parser = size)]
        size: u64,
    },
    /// Runs a task that saves a volume's files as the next version of a dataset, in the volume's region.
    #[command(
        after_help = "Example:\n  causeway volume save home home-backup\n  causeway data copy home-backup --to dalian"
    )]
    Save(CopyArgs),
    /// Runs a task that writes a saved volume, or the files of any dataset, into a volume.
    #[command(after_help = "Example:\n  causeway volume restore home home-backup@3")]
    Restore {
        #[command(flatten)]
        copy: CopyArgs,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Deletes a volume, its files and its automatic snapshots, unless an open task, a service or a workspace uses it.
    #[command(visible_alias = "remove", after_help = "Example:\n  causeway volume delete pip-cache")]
    Delete {
        /// The volume's name or, with --hosted, its id.
        name: String,
        /// As this region's operator, delete a volume that it keeps, whoever owns it.
        #[arg(long)]
        hosted: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Shows or sets the limits on the total size of volumes. By default projects have none, and partner regions 100 GiB.
    #[command(after_help = "Examples:\n  causeway volume quota\n  causeway volume quota 2TiB --project vision\n  \
        causeway volume quota unlimited --partner dalian")]
    Quota {
        /// The new limit: a size, or `unlimited`.
        limit: Option<String>,
        /// The partner region whose volumes in this region are meant. Use this or --project.
        #[arg(long, value_name = "REGION", requires = "limit")]
        partner: Option<String>,
    },
    #[command(flatten)]
    Snapshot(snapshots::SnapshotCommand),
}

fn path(name: &str) -> String {
    format!("/v1/volumes/{}", encode(name))
}

/// Runs a subcommand.
pub async fn run(command: VolumeCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        VolumeCommand::Create { name, size, keeper, pool, host, dry_run } => {
            let mut new = NewVolume::new(name, size);
            (new.region, new.pool, new.host) = (keeper, pool, host);
            let route = if dry_run {
                spending::preview(&client, &context.output, "volumes", &new).await;
                "/v1/volumes?dry_run=true".to_owned()
            } else {
                spending::announce_and_hold(&client, &context.output, ("/v1/volumes:quote", "/v1/volumes"), &new)
                    .await?
            };

            let volume = client.call(Method::POST, &route, Extra::json(&new)).await?;
            let protection = serde_json::from_value::<VolumeProtection>(volume["protection"].clone());
            show(context, volume, if dry_run { QUOTE_COLUMNS } else { COLUMNS }, "name")?;
            if let Ok(protection) = protection {
                context.output.say(automatic_text(&protection));
            }
            context.output.say(match dry_run {
                true => "nothing was created".to_owned(),
                false => format!(
                    "use it with `causeway run --volume {0}:PATH`, or `volumes: [{0}:PATH]` in a task",
                    new.name
                ),
            });
        }
        VolumeCommand::List { hosted: false, list } => {
            show(context, client.list("/v1/volumes", list.query(), list.all).await?, COLUMNS, "name")?;
        }
        VolumeCommand::List { hosted: true, list } => {
            show(context, client.list("/v1/hosted-volumes", list.query(), list.all).await?, HOSTED_COLUMNS, "id")?;
        }
        VolumeCommand::Get { name } => show(context, client.get(&path(&name), Vec::new()).await?, COLUMNS, "name")?,
        VolumeCommand::Resize { name, size } => {
            let size = VolumeSize { size_bytes: size };
            let route = path(&name);
            let routes = (&*format!("{route}/resize:quote"), &*route);
            let route = spending::announce_and_hold(&client, &context.output, routes, &size).await?;

            let volume = client.call(Method::PATCH, &route, Extra::json(&size)).await?;
            show(context, volume, COLUMNS, "name")?;
        }
        VolumeCommand::Snapshot(command) => return command.run(context).await,
        VolumeCommand::Save(copy) => return copy.save(context).await,
        VolumeCommand::Restore { copy, yes } => return copy.restore(context, yes).await,
        VolumeCommand::Delete { name, hosted, yes } => {
            confirm(&format!("delete the volume {name} and all its files"), yes)?;
            let path = if hosted { format!("/v1/hosted-volumes/{}", encode(&name)) } else { path(&name) };
            client.call(Method::DELETE, &path, Extra::default()).await?;
            context.output.say(format!("deleted {name}"));
        }
        VolumeCommand::Quota { limit, partner } => {
            context.output.list(&quota(context, &client, limit, partner).await?, QUOTA_COLUMNS, "name")?;
        }
    }
    Ok(Exit::Ok)
}

async fn quota(
    context: &Context,
    client: &Client,
    limit: Option<String>,
    partner: Option<String>,
) -> Result<Value, CliError> {
    let limit_bytes = match limit.as_deref() {
        None => return client.list("/v1/volume-quotas", Vec::new(), true).await,
        Some("unlimited" | "none") => None,
        Some(text) => Some(size(text).map_err(|why| CliError::usage(format!("{text:?}: {why}, or `unlimited`")))?),
    };
    let path = match (context.project_flag(), partner) {
        (Some(project), None) => format!("/v1/volume-quotas/projects/{}", encode(&project)),
        (None, Some(partner)) => format!("/v1/volume-quotas/partners/{}", encode(&partner)),
        _ => return Err(CliError::usage("give either --project NAME or --partner REGION")),
    };
    client.call(Method::PUT, &path, Extra::json(&VolumeQuotaChange { limit_bytes })).await
}

/// Prints a volume or a page of them. A table gets their daily prices and copies, and is followed by their problems.
fn show(context: &Context, mut shown: Value, columns: &[Column], name: &str) -> Result<(), CliError> {
    let mut problems = Vec::new();
    if matches!(context.output.format, Format::Table | Format::Wide) {
        let mut describe = |volume: &mut Value| {
            let day_micro = i128::from(volume["price_hour_micro"].as_u64().unwrap_or(0)) * 24;
            let currency = volume["currency"].as_str().unwrap_or_default();
            let price = if day_micro == 0 { "free".to_owned() } else { crate::money::amount(day_micro, currency) };
            volume["price"] = price.into();

            let protection = serde_json::from_value::<VolumeProtection>(volume["protection"].clone()).ok();
            if let Some(protection) = &protection {
                // The one copy is the volume itself.
                let has_none = volume["state"] == "lost" && protection.copies == VolumeCopies::OneCopy;
                volume["copies"] = if has_none { "none" } else { snapshots::copies_text(protection) }.into();
                volume["snapshot_at"] = protection.snapshot_at.clone().into();
            }

            let named = volume[name].as_str().unwrap_or_default();
            problems.extend(volume["problem"].as_str().map(|problem| format!("{named}: {}", problem.escape_debug())));
            let of_snapshot = protection.and_then(|protection| protection.problem);
            problems
                .extend(of_snapshot.map(|problem| format!("{named}: automatic snapshot: {}", problem.escape_debug())));
        };
        match shown.get_mut("items").and_then(Value::as_array_mut) {
            Some(volumes) => volumes.iter_mut().for_each(describe),
            None => describe(&mut shown),
        }
    }
    context.output.list(&shown, columns, name)?;
    problems.into_iter().for_each(|problem| context.output.say(problem));
    Ok(())
}
