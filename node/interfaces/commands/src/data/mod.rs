//! `data`: a project's datasets.

mod cache;
mod copies;
mod delete;
mod restrictions;
mod share;
mod succession;

use crate::client::{Client, Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, bytes, column, wide};
use crate::task::files::{Checkout, FolderPart, download_folder, prepare_folder, progress, repairing};
use crate::{Context, ListArgs, Reply, spending};
use clap::{Args, Subcommand};
use cpi::task::job::{DatasetPath, DatasetRef};
use node_api::datasets::{DatasetView, NewDataset};
use reqwest::Method;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

const COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("VERSION", "version", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("FILES", "files", Kind::Text),
    column("STORED IN", "stored_in", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("RESIDENCY", "residency", Kind::Text),
    column("CLASSIFICATION", "classifications", Kind::Text),
    wide("PROJECT", "project", Kind::Text),
    wide("SITE FOLDER", "site_folder", Kind::Text),
    wide("BY", "created_by", Kind::Text),
    column("AGE", "created_at", Kind::Age),
];

const DETAILS: &[Column] = &[
    column("DATASET", "reference", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("FILES", "files", Kind::Text),
    column("STORED IN", "stored_in", Kind::Text),
    column("ENCRYPTED IN", "encrypted_in", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("LOST IN", "lost_in", Kind::Text),
    column("COPIES WANTED", "copies", Kind::Text),
    column("COPIED AUTOMATICALLY", "copied_bytes", Kind::Bytes),
    column("CACHED IN", "cached_in", Kind::Text),
    column("RESIDENCY", "residency", Kind::Text),
    column("CLASSIFICATION", "classifications", Kind::Text),
    column("SITE FOLDER", "site_folder", Kind::Text),
    column("POOLS", "pools", Kind::Text),
    column("SHARED FROM", "shared_from.source", Kind::Text),
    column("SHARED UNTIL", "shared_from.ends_at", Kind::Text),
    column("OUTPUT OF", "task", Kind::Text),
    column("DIGEST", "digest", Kind::Text),
    column("BY", "created_by", Kind::Text),
    column("CREATED", "created_at", Kind::Text),
];

/// The `data` subcommands.
#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Uploads a folder or a file as the next version of a dataset. Only what the node lacks is sent.
    ///
    /// Another region gets a second copy, whose price is shown first.
    #[command(after_help = "Examples:\n  causeway data put corpus ./corpus\n  causeway data put raw/feb ./feb\n  \
        causeway data put records ./export --residency CN-LN --classification internal")]
    Put(PutArgs),
    /// Downloads a version of a dataset, and removes what an earlier download left of another.
    #[command(after_help = "Example:\n  causeway data get corpus@3 ./corpus")]
    Get {
        /// NAME or NAME@VERSION. With /PATH, only that file or folder, which keeps its path below the folder.
        dataset: DatasetPath,
        /// The folder to write to. Files of the same names are replaced. Default: a new folder with the dataset's name.
        folder: Option<PathBuf>,
        /// Also remove all other files in the folder that the version does not have.
        #[arg(long, requires = "folder")]
        delete: bool,
        /// Only show what it would cost.
        #[arg(long)]
        dry_run: bool,
    },
    /// Lists the project's datasets, or the versions of one.
    #[command(after_help = "Examples:\n  causeway data list\n  causeway data list corpus")]
    List {
        /// List the versions of this dataset.
        name: Option<DatasetRef>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows a version, and the regions that store or cache it.
    #[command(after_help = "Example:\n  causeway data show corpus@3")]
    Show {
        /// NAME or NAME@VERSION.
        dataset: DatasetRef,
    },
    /// Stores a copy in another region, as a backup or ahead of the tasks. It stays, and is charged, until it is deleted.
    #[command(after_help = "Example:\n  causeway data copy corpus --to dalian")]
    Copy {
        /// NAME or NAME@VERSION.
        dataset: DatasetRef,
        /// The region that receives it.
        #[arg(long, value_name = "REGION")]
        to: String,
        /// Return at once. The copy continues in any case.
        #[arg(short, long)]
        detach: bool,
        /// Only show what it would cost.
        #[arg(long, conflicts_with = "detach")]
        dry_run: bool,
    },
    /// Shows the price of a second copy for versions that have only one, and confirms it.
    #[command(after_help = "Examples:\n  causeway data protect\n  causeway data protect corpus@3 --yes")]
    Protect(copies::ProtectArgs),
    /// Lets a project of another region read a version, ends that, or lists the shares and who has read.
    #[command(after_help = "Examples:\n  causeway data share model@2 --with dalian/vision --for 30d\n  \
        causeway data share model\n  causeway data share model --revoke dalian/vision")]
    Share(share::ShareArgs),
    /// Adds a version that another region's project shares with this one, or lists those.
    #[command(after_help = "Examples:\n  causeway data accept\n  causeway data accept beijing/lab/model@2")]
    Accept(share::AcceptArgs),
    /// Deletes datasets, single versions, or one region's copies.
    #[command(after_help = "Examples:\n  causeway data delete corpus@2 scratch\n  \
        causeway data delete corpus@3 --from dalian")]
    Delete(DeleteArgs),
    /// Shows where a dataset, a volume or a task's results must stay.
    #[command(after_help = "Examples:\n  causeway data restrictions records\n  causeway data restrictions task:train")]
    Restrictions(restrictions::ObjectArgs),
    /// Lifts the restrictions of a dataset, a volume or a task's results. It needs the role declassifier or admin.
    #[command(after_help = "Example:\n  causeway data declassify task:train --reason 'weights only, reviewed'")]
    Declassify(restrictions::DeclassifyArgs),
    /// For operators: makes a folder of the site's shared file system a dataset that is read in place and never leaves.
    #[command(
        after_help = "Example:\n  causeway data register imagenet /shared/imagenet --pools h800 --project vision"
    )]
    Register(RegisterArgs),
    /// For operators: shows what this region caches and stores for others, and changes the limits.
    #[command(after_help = "Examples:\n  causeway data cache --size 2TiB\n  \
        causeway data cache --shared-dir /shared/causeway --shared-pools h800,a100")]
    Cache(cache::CacheArgs),
    /// For operators: returns its datasets and their keys to a region that has lost its disk and joined as a new member.
    #[command(after_help = "Example:\n  causeway data hand-over dalian")]
    HandOver(succession::HandOverArgs),
    /// For operators: adds the datasets that other regions have handed over to the project _restored.
    #[command(after_help = "Example:\n  causeway data recover")]
    Recover,
}

/// Where a dataset, and every task that reads it, may be.
#[derive(Debug, Args)]
struct Restrictions {
    /// Countries or provinces that it must stay in, such as CN or CN-LN. Default: as the previous version.
    #[arg(long, value_name = "AREAS", value_delimiter = ',')]
    residency: Vec<String>,
    /// Only regions that are cleared for this may have it. Default: as the previous version.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    classification: Vec<String>,
    /// Do not keep the previous version's residency and classification.
    #[arg(long)]
    unrestricted: bool,
}

impl Restrictions {
    fn request(self) -> NewDataset {
        let (mut new, is_stated) = (NewDataset::default(), |list: &Vec<String>| self.unrestricted || !list.is_empty());
        new.residency = Some(self.residency.iter().map(|area| area.to_uppercase()).collect()).filter(is_stated);
        new.classifications = Some(self.classification.clone()).filter(is_stated);
        new
    }
}

/// Where `data put` puts its source.
#[derive(Debug, Clone)]
struct Destination {
    place: DatasetPath,
    /// It was written with a slash at its end, so a file goes into it.
    is_folder: bool,
}

impl std::str::FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { place: text.parse()?, is_folder: text.ends_with('/') })
    }
}

impl Destination {
    /// Says in `new` where `source` goes, and returns the dataset.
    fn apply(self, source: &Path, new: &mut NewDataset) -> DatasetRef {
        let DatasetPath { dataset, mut path } = self.place;
        if path.is_empty() {
            return dataset;
        }

        new.as_file = source.is_file();
        if new.as_file && self.is_folder {
            path = format!("{path}/{}", source.file_name().unwrap_or_default().to_string_lossy());
        }
        new.path = Some(path);
        dataset
    }
}

/// Arguments of `data put`.
#[derive(Debug, Args)]
pub struct PutArgs {
    /// The dataset's name. With NAME/PATH, the source is added there or replaces that, and the other files stay.
    name: Destination,
    /// The folder or file. With `task:TASK/OUTPUT`, an output of a task that succeeded, which is not transferred.
    source: PathBuf,
    /// Also accept a task that failed or was cancelled, whose outputs may be incomplete.
    #[arg(long)]
    partial: bool,
    /// Keep it in this many regions; others than this one may charge. Default: as the task or the previous version, or 2.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=3))]
    copies: Option<u8>,
    #[command(flatten)]
    restrictions: Restrictions,
    /// Send the targets of links that leave the folder.
    #[arg(long)]
    follow_links: bool,
    /// Only show what its copies would cost.
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `data register`.
#[derive(Debug, Args)]
pub struct RegisterArgs {
    /// The dataset's name.
    name: DatasetRef,
    /// The folder's absolute path on the pools' machines. All users must be able to read its files.
    folder: String,
    /// The pools that see it. Default: those on the node's own machine.
    #[arg(long, value_name = "POOLS", value_delimiter = ',')]
    pools: Vec<String>,
    #[command(flatten)]
    restrictions: Restrictions,
}

/// Arguments of `data delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// NAME@VERSION, or NAME for all versions.
    #[arg(required = true)]
    dataset: Vec<String>,
    /// Delete only this region's copy, of the named version or the latest. It is not made again.
    #[arg(long, value_name = "REGION")]
    from: Option<String>,
    /// Delete it even if a task that has not ended reads it.
    #[arg(long, conflicts_with = "from")]
    force: bool,
    /// Remove the chunks from the storage engines of all regions at once. Otherwise an engine keeps them for some days,
    /// for backups. The quota is freed at once either way.
    #[arg(long)]
    purge: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

fn path(dataset: &impl ToString) -> String {
    format!("/v1/datasets/{}", encode(&dataset.to_string()))
}

/// Runs a subcommand.
pub async fn run(command: DataCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    match command {
        DataCommand::Put(PutArgs { name, source, partial, copies, restrictions, follow_links, dry_run }) => {
            let mut new = restrictions.request();
            let name = name.apply(&source, &mut new);
            new.copies = copies;
            new.partial = partial;
            new.from = source.to_str().filter(|text| text.starts_with("task:") && !source.exists()).map(str::to_owned);

            let mut folder = None;
            if new.from.is_none() {
                let check = Extra { query: vec![("dry_run", Some("true".to_owned()))], ..Extra::json(&new) };
                client.call(Method::PUT, &path(&name), check).await?;
                folder = Some(prepare_folder(&client, output, &source, follow_links, &mut new).await?);
            }

            copies::quote_upload(&client, output, &name, &mut new, dry_run).await?;
            if dry_run {
                return Ok(Exit::Ok);
            }
            if let Some(folder) = folder {
                folder.upload(&client, output).await?;
            }
            add(&client, output, &name, &new).await?;
        }
        DataCommand::Register(RegisterArgs { name, folder, pools, restrictions }) => {
            let mut new = restrictions.request();
            (new.site_folder, new.pools) = (Some(folder), pools);
            add(&client, output, &name, &new).await?;
        }
        DataCommand::Share(args) => args.run(&client, output).await?,
        DataCommand::Accept(args) => args.run(&client, output).await?,
        DataCommand::HandOver(args) => args.run(&client, output).await?,
        DataCommand::Recover => return succession::recover(&client, output).await,
        DataCommand::Restrictions(args) => args.show(context).await?,
        DataCommand::Declassify(args) => args.run(context).await?,
        DataCommand::Get { dataset: DatasetPath { dataset, .. }, dry_run: true, .. } => {
            spending::show_all(output, &spending::fetch_for(&client, &path(&dataset), Vec::new()).await?);
        }
        DataCommand::Get { dataset, folder: Some(folder), .. } if folder.as_os_str() == "-" => {
            print_file(&client, context, &dataset).await?;
        }
        DataCommand::Get { dataset, folder, delete, .. } => {
            let (what, folder) = download(&client, context, &dataset, folder, delete).await?;
            output.say(format!("saved {what} in {}", folder.display()));
        }
        DataCommand::List { name, list } => {
            let mut query = list.query();
            query.push(("name", name.map(|name| name.name)));
            output.list(&client.list("/v1/datasets", query, list.all).await?, COLUMNS, "reference")?;
        }
        DataCommand::Show { dataset } => {
            let view = client.get_as::<DatasetView>(&path(&dataset), Vec::new()).await?;
            output.one(&view.json, DETAILS, "reference")?;
            if matches!(output.format, Format::Table | Format::Wide) {
                copies::show_one_copy(output, &view);
            }
            for charge in view.charges.iter().filter(|_| matches!(output.format, Format::Table | Format::Wide)) {
                let day = crate::money::amount(i128::from(charge.price_hour_micro) * 24, &charge.currency);
                output.say(format!(
                    "the copy in {} costs {day} a day, for {}",
                    charge.region,
                    bytes(charge.size_bytes)
                ));
            }
            for copy in view.copying.iter().filter(|_| matches!(output.format, Format::Table | Format::Wide)) {
                let state =
                    if copy.failed { "failed".to_owned() } else { format!("{} so far", bytes(copy.done_bytes)) };
                let detail = copy.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
                output.say(format!("the copy to {}: {state}{detail}", copy.region));
            }
        }
        DataCommand::Copy { dataset, to, dry_run: true, .. } => {
            let query = vec![("region", Some(to))];
            spending::show_all(output, &spending::fetch_for(&client, &path(&dataset), query).await?);
        }
        DataCommand::Copy { dataset, to, detach, .. } => {
            let target = format!("{}/copies/{}", path(&dataset), encode(&to));
            let routes = (&*format!("{}/copy:quote", path(&dataset)), &*target);
            let target =
                spending::announce_and_hold(&client, output, routes, &serde_json::json!({ "region": to })).await?;

            let mut view = client.call_as::<DatasetView>(Method::PUT, &target, Extra::default()).await?;
            if !detach {
                view = await_copy(&client, context, &view.reference, &to).await?;
            }
            output.list(&view.json, COLUMNS, "reference")?;
            output.say(format!(
                "another region charges for its copy; `causeway data show {}` has the price",
                view.reference
            ));
        }
        DataCommand::Protect(arguments) => arguments.run(&client, output).await?,
        DataCommand::Delete(arguments) => arguments.run(context, &client).await?,
        DataCommand::Cache(arguments) => arguments.run(&client, output).await?,
    }
    Ok(Exit::Ok)
}

async fn add(client: &Client, output: &Output, name: &DatasetRef, new: &NewDataset) -> Result<(), CliError> {
    let before = client.get_as::<DatasetView>(&path(name), Vec::new()).await.ok();
    let view = client.call_as::<DatasetView>(Method::PUT, &path(name), Extra::json(new)).await?;
    output.refreshed().list(&view.json, COLUMNS, "reference")?;
    match before.filter(|before| before.version == view.version) {
        Some(before) if before.state == "lost" => output.say(format!("{} is repaired", view.reference)),
        Some(_) => output.say(format!("nothing has changed since {}", view.reference)),
        None => {}
    }
    copies::show_one_copy(output, &view);
    output.say(format!("a task reads it with `inputs: [data:{}]`", view.name));
    Ok(())
}

/// Writes one file of a version to standard output.
async fn print_file(client: &Client, context: &Context, source: &DatasetPath) -> Result<(), CliError> {
    let not_a_file = || CliError::usage(format!("`-` is for one file, as in {}/FILE", source.dataset));
    if source.path.is_empty() {
        return Err(not_a_file());
    }

    let scratch = tempfile::tempdir().map_err(anyhow::Error::from)?;
    download(client, context, source, Some(scratch.path().to_owned()), false).await?;

    let path = scratch.path().join(&source.path);
    if !path.symlink_metadata().is_ok_and(|found| found.is_file()) {
        return Err(not_a_file());
    }
    let mut file = std::fs::File::open(path).map_err(anyhow::Error::from)?;
    std::io::copy(&mut file, &mut std::io::stdout().lock())?;
    Ok(())
}

/// Returns what was saved, and where.
async fn download(
    client: &Client,
    context: &Context,
    source: &DatasetPath,
    folder: Option<PathBuf>,
    deletes_all: bool,
) -> Result<(String, PathBuf), CliError> {
    let dataset = &source.dataset;
    let is_part = !source.path.is_empty();
    if is_part && deletes_all {
        return Err(CliError::usage("--delete is for a whole version, and not for a path in it"));
    }

    let (output, default) = (&context.output, PathBuf::from(&dataset.name));
    let target = if is_part { default.join(&source.path) } else { default.clone() };
    if folder.is_none() && target.exists() {
        client.get(&path(dataset), Vec::new()).await?;
        let hint = Some(format!("name a folder; to write into this one: causeway data get {source} {}", dataset.name));
        let kind = if target.is_dir() { "folder" } else { "file" };
        return Err(CliError::Usage { message: format!("the {kind} {} exists already", target.display()), hint });
    }

    spending::announce_for(client, output, &path(dataset), Vec::new()).await;
    let (folder, fetch) = (folder.unwrap_or(default), format!("{}/fetch", path(dataset)));
    let view = bring_home(client, context, &fetch).await?;
    let digest = view.digest.as_deref().and_then(|digest| digest.parse().ok());
    let digest = digest.ok_or_else(|| anyhow::anyhow!("the node returned no valid digest"))?;
    let listed = view.listed_digest.as_deref().and_then(|digest| digest.parse().ok());

    let mut part = None;
    if is_part {
        let query = Extra { query: vec![("path", Some(source.path.clone()))], ..Extra::default() };
        let route = format!("{}/fetch", path(&view.reference));
        let archives = client.call_as::<DatasetView>(Method::POST, &route, query).await?.archives_of_path.clone();

        let archives =
            archives.ok_or_else(|| anyhow::anyhow!("the node cannot list the files of {}", view.reference))?;
        part = Some(FolderPart { path: source.path.clone(), archives });
    }

    let attempt = || async {
        let checkout = Checkout::begin(&folder, &format!("{}/{}", view.project, view.name), deletes_all)
            .map_err(|error| CliError::usage(format!("{}: {error}", folder.display())))?;
        download_folder(client, output, (digest, view.size_bytes.unwrap_or(0)), listed, part.as_ref(), checkout).await
    };
    repairing(output, || async { bring_home(client, context, &fetch).await.map(drop) }, attempt).await?;

    let what = if is_part { format!("{} of {}", source.path, view.reference) } else { view.reference.clone() };
    Ok((what, folder))
}

/// Posts to a version's `fetch` path, and waits until the node has a whole copy.
async fn bring_home(client: &Client, context: &Context, fetch: &str) -> Result<Reply<DatasetView>, CliError> {
    let view = client.call_as::<DatasetView>(Method::POST, fetch, Extra::default()).await?;
    if let Some(copy) = view.copying.first() {
        if !view.stored_in.is_empty() {
            let sources = view.stored_in.join(", ");
            context.output.say(format!("copying {} from {sources} to {} first", view.reference, copy.region));
        }
        await_copy(client, context, &view.reference, &copy.region).await?;
    }
    Ok(view)
}

/// Follows a copy to `region` until it is complete.
async fn await_copy(
    client: &Client,
    context: &Context,
    reference: &str,
    region: &str,
) -> Result<Reply<DatasetView>, CliError> {
    let (output, began) = (&context.output, Instant::now());
    let (mut bar, mut last_detail) = (None, None);
    loop {
        // A list does not ask other regions about their caches.
        let page = client.get("/v1/datasets", vec![("name", Some(reference.to_owned()))]).await?;
        let deleted = || CliError::NotFound(format!("{reference} was deleted"));
        let view = Reply::<DatasetView>::parse(crate::output::items(&page).first().ok_or_else(deleted)?.clone())?;
        let failed = |why: &str| anyhow::anyhow!("failed to copy {reference} to {region}: {why}");
        match view.copying.iter().find(|copy| copy.region == region) {
            None if view.stored_in.iter().any(|stored| stored == region) => return Ok(view),
            None => return Err(failed("the copy was withdrawn").into()),
            Some(copy) if copy.failed => return Err(failed(copy.detail.as_deref().unwrap_or_default()).into()),
            Some(copy) => {
                let bar = bar.get_or_insert_with(|| progress(output, view.size_bytes, "copying"));
                bar.set_position(copy.done_bytes);
                if copy.detail.is_some() && copy.detail != last_detail {
                    last_detail.clone_from(&copy.detail);
                    bar.suspend(|| output.say(format!("waiting: {}", copy.detail.as_deref().unwrap_or_default())));
                }
            }
        }
        if context.limit().is_some_and(|limit| began.elapsed() >= limit) {
            let message =
                format!("timed out; the copy to {region} continues, as `causeway data show {reference}` shows");
            return Err(CliError::Failed { message, exit: Exit::Unavailable });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
