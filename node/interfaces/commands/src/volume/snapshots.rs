//! `volume snapshot`, `snapshots`, `move` and `rollback`.

use super::{COLUMNS, path, show};
use crate::client::Extra;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column};
use crate::{Context, Reply, confirm, spending};
use clap::{ArgGroup, Args, Subcommand};
use cpi::units::{ByteSize, DurationText};
use node_api::spending::{CostEstimate, costs_in_words};
use node_api::volume_snapshots::{
    SnapshotPrice, VolumeActivity, VolumeCopies, VolumeMove, VolumeProtection, VolumeSnapshotSettings,
    VolumeSnapshotsView,
};
use node_api::volumes::{NewVolume, VolumeView};
use reqwest::Method;
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

const SNAPSHOT_COLUMNS: &[Column] = &[
    column("SNAPSHOT", "version", Kind::Text),
    column("DATASET", "reference", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("STORED IN", "stored_in", Kind::Text),
    column("AGE", "created_at", Kind::Age),
];

/// The `volume` subcommands for snapshots.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Takes a snapshot of a volume, also while tasks use it, or replaces its automatic snapshots by a schedule.
    #[command(
        after_help = "Examples:\n  causeway volume snapshot home\n  causeway volume snapshot home --every 1d --keep 7"
    )]
    Snapshot(SnapshotArgs),
    /// Lists a volume's snapshots, and shows their schedule.
    #[command(after_help = "Example:\n  causeway volume snapshots home")]
    Snapshots {
        /// The volume's name.
        name: String,
    },
    /// Moves a volume to another worker, pool or region, by a snapshot. No task may use it meanwhile.
    #[command(after_help = "Examples:\n  causeway volume move home --host gpu-07\n  \
        causeway volume move home --in dalian --snapshot 12")]
    Move(MoveArgs),
    /// Replaces all files of a volume with those of a snapshot.
    #[command(after_help = "Example:\n  causeway volume rollback home 12")]
    Rollback {
        /// The volume's name.
        name: String,
        /// The snapshot's number.
        snapshot: u32,
        #[command(flatten)]
        waiting: Waiting,
    },
}

/// Arguments of `volume snapshot`.
#[derive(Debug, Args)]
pub struct SnapshotArgs {
    /// The volume's name.
    name: String,
    /// Take one at this interval, such as 6h or 1d. `off` takes none. `auto`, the default, takes one a day while the
    /// volume changes, and one when its workspace stops; naming it confirms today's price.
    #[arg(long, value_name = "DURATION", value_parser = schedule)]
    every: Option<Schedule>,
    /// How many scheduled snapshots to keep. Default: 7, or 2 automatic ones.
    #[arg(long, value_name = "COUNT")]
    keep: Option<u32>,
    /// From now on, store each in this many regions: 1 or 2. Default: 2.
    #[arg(long, value_name = "COUNT")]
    copies: Option<u8>,
    /// From now on, keep them in these countries or provinces, such as CN or CN-LN.
    #[arg(long, value_name = "AREAS", value_delimiter = ',')]
    residency: Option<Vec<String>>,
    /// From now on, keep them in regions that are cleared for this.
    #[arg(long, value_name = "NAME")]
    classification: Option<String>,
    /// A container image with `sh` and `tar` for all snapshots and moves, if the volume's pool needs one.
    #[arg(long)]
    image: Option<String>,
    /// Return at once. The snapshot continues in any case.
    #[arg(short, long)]
    detach: bool,
    /// Only show what the snapshot or the schedule would cost.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask to confirm the price of `--every auto`.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Schedule {
    Automatic,
    /// 0 for no snapshots.
    EverySeconds(u64),
}

/// Arguments of `volume move`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("place").required(true).multiple(true)))]
pub struct MoveArgs {
    /// The volume's name.
    name: String,
    /// The region that is to keep it. Default: its present one.
    #[arg(long = "in", value_name = "REGION", group = "place")]
    keeper: Option<String>,
    /// A pool of that region.
    #[arg(long, value_name = "NAME", group = "place")]
    pool: Option<String>,
    /// A worker of that pool.
    #[arg(long, value_name = "NAME", group = "place")]
    host: Option<String>,
    /// Take the files from this snapshot, as after the loss of a machine. Later changes are lost.
    #[arg(long, value_name = "NUMBER")]
    snapshot: Option<u32>,
    #[command(flatten)]
    waiting: Waiting,
}

/// What a move waits for.
#[derive(Debug, Args)]
pub struct Waiting {
    /// Return at once. The work continues in any case.
    #[arg(short, long)]
    detach: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

fn schedule(text: &str) -> Result<Schedule, String> {
    match text {
        "auto" => Ok(Schedule::Automatic),
        "off" => Ok(Schedule::EverySeconds(0)),
        _ => {
            let every = text.parse::<DurationText>().map_err(|error| error.to_string())?;
            Ok(Schedule::EverySeconds(every.ms.div_ceil(1000)))
        }
    }
}

pub(super) fn copies_text(protection: &VolumeProtection) -> &'static str {
    match protection.copies {
        VolumeCopies::Empty => "empty",
        VolumeCopies::OneCopy => "one copy",
        _ if !protection.current => "older snapshot",
        VolumeCopies::OtherMachine => "two machines",
        VolumeCopies::OtherRegion => "two regions",
    }
}

/// When a volume's automatic snapshots are taken, and what they cost.
pub(crate) fn automatic_text(protection: &VolumeProtection) -> String {
    let when = "snapshots: automatic, when a task or its workspace has ended, and daily while one runs";
    match &protection.costs[..] {
        _ if !protection.quoted => {
            format!("{when}; only where that is free, until you confirm a price with `--every auto`")
        }
        [] => format!("{when}; no charge"),
        costs => format!("{when}; {} if it is full, and all of it changes once a day", costs_in_words(costs)),
    }
}

impl SnapshotCommand {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, CliError> {
        match self {
            Self::Snapshot(arguments) => snapshot(context, arguments).await?,
            Self::Snapshots { name } => list(context, &read(context, &name).await?)?,
            Self::Move(MoveArgs { name, keeper, pool, host, snapshot, waiting }) => {
                relocate(context, &name, VolumeMove { region: keeper, pool, host, snapshot }, waiting).await?;
            }
            Self::Rollback { name, snapshot, waiting } => {
                let request = VolumeMove { snapshot: Some(snapshot), ..VolumeMove::default() };
                relocate(context, &name, request, waiting).await?;
            }
        }
        Ok(Exit::Ok)
    }
}

async fn read(context: &Context, name: &str) -> Result<Reply<VolumeSnapshotsView>, CliError> {
    context.client()?.get_as(&format!("{}/snapshots", path(name)), Vec::new()).await
}

async fn snapshot(context: &Context, arguments: SnapshotArgs) -> Result<(), CliError> {
    let SnapshotArgs { name, every, keep, copies, residency, classification, image, detach, dry_run, yes } = arguments;
    let client = context.client()?;

    let residency = residency.map(|areas| areas.iter().map(|area| area.to_uppercase()).collect());
    let automatic = every == Some(Schedule::Automatic);
    let every_s = match every {
        Some(Schedule::EverySeconds(seconds)) => Some(seconds),
        _ => None,
    };
    let change = VolumeSnapshotSettings { automatic, every_s, keep, copies, residency, classification, image };
    let takes_one = every.is_none() && keep.is_none();
    if dry_run {
        let change = VolumeSnapshotSettings { every_s: if takes_one { Some(0) } else { every_s }, ..change };
        return preview(context, &name, &change).await;
    }

    let mut route = format!("{}/snapshot-settings", path(&name));
    if automatic {
        let price: Reply<SnapshotPrice> =
            client.post_as(&format!("{}/snapshots:estimate", path(&name)), &change).await?;
        context.output.say(price_text(&price));

        let quote = spending::request_quote(&client, &format!("{route}:quote"), &change).await?;
        let costs = &quote.estimate.costs;
        if !costs.is_empty() {
            confirm(&format!("pay up to {} for the snapshots of the volume {name}", costs_in_words(costs)), yes)?;
        }
        route = spending::quoted_path(&route, &quote);
    }

    if change != VolumeSnapshotSettings::default() {
        let changed: Reply<VolumeSnapshotsView> = client.call_as(Method::PATCH, &route, Extra::json(&change)).await?;
        if let Some(price) = changed.price.as_ref().filter(|_| !automatic) {
            context.output.say(price_text(price));
        }
    }

    if takes_one {
        client.call(Method::POST, &format!("{}/snapshots", path(&name)), Extra::default()).await?;
        if !detach {
            follow(context, &name, VolumeActivity::Snapshot).await?;
        }
    }
    list(context, &read(context, &name).await?)
}

async fn preview(context: &Context, name: &str, change: &VolumeSnapshotSettings) -> Result<(), CliError> {
    let output = &context.output;
    let route = format!("{}/snapshots:estimate", path(name));
    let price: Reply<SnapshotPrice> = context.client()?.post_as(&route, change).await?;

    if matches!(output.format, Format::Json | Format::Yaml) {
        output.one(&price.json, &[], "kept")?;
    }
    output.say(price_text(&price));
    output.say("nothing was changed");
    Ok(())
}

/// What is paid once, and on lines of their own what recurs.
fn price_text(price: &SnapshotPrice) -> String {
    let size = ByteSize(price.size_bytes);
    let mut lines = Vec::new();

    if !price.first_egress.is_empty() {
        lines.push(format!("cost: up to {} for the egress of the next snapshot", costs_in_words(&price.first_egress)));
    }
    if !price.rent.is_empty() {
        let rents: Vec<String> = price.rent.iter().map(CostEstimate::in_words).collect();
        let kept = if price.kept == 1 { "one snapshot".to_owned() } else { format!("{} snapshots", price.kept) };
        lines.push(format!("recurring cost: up to {} of rent for {kept} of {size}", rents.join(", or ")));
    }
    if !price.later_egress.is_empty() {
        let most = costs_in_words(&price.later_egress);
        lines.push(format!("recurring cost: egress for what changes between snapshots; {most} if all {size} do"));
    }
    if !price.task.is_empty() {
        lines.push(format!("cost: up to {} for the task that takes each snapshot", costs_in_words(&price.task)));
    }

    if !price.priced {
        lines.push("cost: a region named no price, so there may be further charges".to_owned());
    } else if lines.is_empty() {
        lines.push("cost: no charge".to_owned());
    }
    lines.join("\n")
}

async fn relocate(context: &Context, name: &str, request: VolumeMove, waiting: Waiting) -> Result<(), CliError> {
    if let Some(snapshot) = request.snapshot {
        confirm(&format!("replace all files of the volume {name} with those of snapshot {snapshot}"), waiting.yes)?;
    }
    let client = context.client()?;
    if request.region.is_some()
        && let Ok(volume) = client.get_as::<VolumeView>(&path(name), Vec::new()).await
    {
        let mut there = NewVolume::new(format!("{name:.20}-move"), volume.size_bytes);
        there.region.clone_from(&request.region);
        there.pool.clone_from(&request.pool);
        spending::announce(&client, &context.output, "volumes", &there).await;
    }

    client.call(Method::POST, &format!("{}/move", path(name)), Extra::json(&request)).await?;
    if waiting.detach {
        return list(context, &read(context, name).await?);
    }

    let view = follow(context, name, VolumeActivity::Move).await?;
    show(context, client.get(&path(name), Vec::new()).await?, COLUMNS, "name")?;
    if let Some(taken) = view.snapshots.last().filter(|_| request.snapshot.is_none()) {
        context.output.say(format!("its snapshot stays until `causeway data delete {}`", taken.reference));
    }
    Ok(())
}

/// Waits until `activity` has ended, and fails if it has failed.
async fn follow(
    context: &Context,
    name: &str,
    activity: VolumeActivity,
) -> Result<Reply<VolumeSnapshotsView>, CliError> {
    let began = Instant::now();
    let mut shown_task = None;

    loop {
        let view = read(context, name).await?;
        if view.activity != activity {
            return match view.problem.clone() {
                Some(problem) => Err(anyhow::anyhow!("{problem}; the volume is unchanged").into()),
                None => Ok(view),
            };
        }

        if let Some(task) = view.task.as_ref().filter(|_| view.task != shown_task) {
            context.output.say(format!("waiting for task {task}"));
            shown_task = Some(task.clone());
        }
        if context.limit().is_some_and(|limit| began.elapsed() >= limit) {
            let message = format!("timed out; it continues, as `causeway volume snapshots {name}` shows");
            return Err(CliError::Failed { message, exit: Exit::Unavailable });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn list(context: &Context, view: &Reply<VolumeSnapshotsView>) -> Result<(), CliError> {
    let output = &context.output;
    if matches!(output.format, Format::Json | Format::Yaml) {
        output.one(&view.json, SNAPSHOT_COLUMNS, "reference")?;
        return Ok(());
    }
    output.list(&json!({ "items": view.json["snapshots"] }), SNAPSHOT_COLUMNS, "reference")?;

    if let Some(next_at) = &view.next_at {
        let every = DurationText { ms: view.settings.every_s.unwrap_or(0).saturating_mul(1000) };
        let keep = view.settings.keep.unwrap_or(0);
        output.say(format!("one is taken every {every}, and {keep} of those are kept; the next is due at {next_at}"));
    }

    if view.protection.automatic {
        output.say(automatic_text(&view.protection));
    }
    if let Some(problem) = &view.protection.problem {
        output.warn_always(&format!("automatic snapshot: {problem}"));
    }

    let task = view.task.as_ref().map(|task| format!(" by task {task}")).unwrap_or_default();
    match view.activity {
        VolumeActivity::Idle => {}
        VolumeActivity::Snapshot => output.say(format!("a snapshot is being taken{task}")),
        VolumeActivity::Move => output.say(format!("the volume is being moved{task}")),
    }
    if let Some(problem) = &view.problem {
        output.warn_always(&format!("the last snapshot or move failed: {problem}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_price_of_a_schedule_names_what_recurs_separately() {
        let free = SnapshotPrice { size_bytes: 1 << 30, kept: 7, priced: true, ..SnapshotPrice::default() };
        assert_eq!(price_text(&free), "cost: no charge");

        let first_egress = vec![CostEstimate::total("CNY", 800_000)];
        let rent = vec![CostEstimate::hourly("CNY", 10_000)];
        let text = price_text(&SnapshotPrice { first_egress, rent, ..free });

        assert!(text.starts_with("cost: up to 0.80 CNY in total for the egress of the next snapshot\n"), "{text}");
        assert!(text.contains("recurring cost: up to 0.24 CNY a day of rent for 7 snapshots"), "{text}");
    }
}
