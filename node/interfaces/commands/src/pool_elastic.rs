//! `pool elastic`: shows and sets how a pool of workers provisions its own machines.

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, bytes, column, items, thousandths, wide};
use crate::{Client, Context, Extra, read_text};
use clap::Args;
use cpi::units::DurationText;
use node_api::elastic::{ChangeElastic, ElasticPool};
use node_api::pool_definitions::{DefinePool, PoolDefinition};
use node_api::workers::WORKERS_BACKEND;
use node_import::values;
use reqwest::Method;
use serde_json::{Value, json};

const SETUP_BYTES_MAX: u64 = 8 << 10;

pub(crate) const COLUMNS: &[Column] = &[
    column("POOL", "pool", Kind::Text),
    column("FROM", "source", Kind::Text),
    column("MIN", "min", Kind::Text),
    column("MAX", "max", Kind::Text),
    column("MACHINES", "count", Kind::Text),
    column("WAITING", "waiting_tasks", Kind::Text),
    column("IDLE", "idle", Kind::Text),
    column("LEAD TIME", "lead_time", Kind::Text),
    wide("JOIN TIMEOUT", "join_timeout", Kind::Text),
    wide("IMAGE", "image", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
];

pub(crate) const MACHINES: &[Column] = &[
    column("WORKER", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("AGE", "requested_at", Kind::Age),
    column("MACHINE", "machine", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
];

/// Arguments of `pool elastic`.
#[derive(Debug, Args)]
pub struct ElasticArgs {
    /// The pool of workers; with --from it is added if it does not exist. Default: list all elastic pools.
    pool: Option<String>,
    /// The pool whose adapter provisions the machines, and its server class if it has several.
    #[arg(long, value_name = "POOL[/CLASS]")]
    from: Option<String>,
    /// The machines that are kept even if idle. At first 0.
    #[arg(long, value_name = "N")]
    min: Option<u32>,
    /// The most machines at one time.
    #[arg(long, value_name = "N")]
    max: Option<u32>,
    /// How long a machine is idle before it is released. At first 10m.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    idle: Option<u64>,
    /// How long a machine may take to join before it is released. At first 30m.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    join_timeout: Option<u64>,
    /// Cores of one machine. At first those of a whole server of the class, as for the next three.
    #[arg(long, value_name = "N", value_parser = values::milli)]
    cores: Option<u64>,
    /// Memory of one machine.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::memory(text, ""))]
    memory: Option<u64>,
    /// Disk of one machine.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::storage(text, ""))]
    storage: Option<u64>,
    /// Chips of one machine.
    #[arg(long, value_name = "N")]
    chips: Option<u32>,
    /// The model that a worker detects, if that is not the class's.
    #[arg(long, value_name = "CODE")]
    chip_model: Option<String>,
    /// The boot image or template. At first the class's own.
    #[arg(long, value_name = "NAME")]
    image: Option<String>,
    /// Shell commands that each machine runs before it joins, or - for standard input.
    #[arg(long, value_name = "FILE")]
    setup: Option<String>,
    /// Where machines reach the node's plugin listener. At first from `[adapters.remote]`.
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    /// Provision no more machines, and release each one once it is unused.
    #[arg(long)]
    off: bool,
}

fn seconds(text: &str) -> Result<u64, String> {
    Ok(crate::duration(text)?.as_secs())
}

impl ElasticArgs {
    fn change(&self) -> Result<ChangeElastic, CliError> {
        let mut change = ChangeElastic::default();
        let mut source = self.from.iter().flat_map(|from| from.splitn(2, '/')).map(str::to_owned);
        (change.source_pool, change.source_class) = (source.next(), source.next());
        (change.min, change.max, change.idle_s, change.join_timeout_s) =
            (self.min, self.max, self.idle, self.join_timeout);
        (change.cpu_milli, change.memory_bytes, change.storage_bytes, change.chips) =
            (self.cores, self.memory, self.storage, self.chips);
        (change.chip_model, change.image, change.address) =
            (self.chip_model.clone(), self.image.clone(), self.address.clone());
        change.setup = self.setup.as_ref().map(|file| read_text(file, SETUP_BYTES_MAX)).transpose()?;
        Ok(change)
    }
}

/// Adds the derived columns to a pool.
fn row(pool: &ElasticPool) -> Value {
    let time = |seconds: u64| DurationText { ms: seconds.saturating_mul(1000) }.to_string();
    let mut notes = Vec::new();
    notes.extend(pool.ending.then(|| "turned off; each machine is released once it is unused".to_owned()));
    notes
        .extend(pool.last_error.as_ref().map(|error| format!("failed attempts: {}, the last: {error}", pool.failures)));
    notes.extend(pool.held.then(|| format!("held since a restore, until `{}`", pool.release_command())));
    notes.extend(pool.retry_at.as_ref().map(|at| format!("paused until {at}")));
    let mut row = json!(pool);
    row["source"] = json!(format!("{}/{}", pool.source_pool, pool.source_class));
    (row["count"], row["notes"]) = (json!(pool.machines.len()), json!(notes));
    (row["idle"], row["join_timeout"]) = (json!(time(pool.idle_s)), json!(time(pool.join_timeout_s)));
    row["lead_time"] = json!(pool.lead_time_ms.map(|ms| time(ms.div_ceil(1000))));
    row
}

fn show(pool: &ElasticPool, context: &Context) -> Result<(), CliError> {
    let output = &context.output;
    output.list(&json!({ "items": [row(pool)] }), COLUMNS, "pool")?;
    if let Some(size) = pool.worker_size {
        let chips = pool.chip_model.as_ref().map(|model| format!("{} {model}, ", thousandths(size.chip_milli)));
        output.say(format!(
            "each machine offers {}{} cores, {} of memory and {} of scratch space",
            chips.unwrap_or_default(),
            thousandths(size.cpu_milli),
            bytes(size.memory_bytes),
            bytes(size.storage_bytes)
        ));
    }
    if !pool.machines.is_empty() {
        output.say("");
        output.list(&json!({ "items": pool.machines }), MACHINES, "name")?;
    }
    Ok(())
}

/// For the tables of `pool list` and `pool inventory`: one line about each of these pools that is elastic.
pub(crate) async fn mention(pools: &[&str], client: &Client, context: &Context) {
    // The user may lack the permission.
    let Ok(page) = client.list_as::<ElasticPool>("/v1/elastic-pools", Vec::new(), true).await else { return };
    for pool in page.items.iter().filter(|pool| pools.contains(&pool.pool.as_str())) {
        let (name, count, max) = (&pool.pool, pool.machines.len(), pool.max);
        let failing = if pool.failures > 0 { ", and fails to start more" } else { "" };
        context.output.say(format!(
            "{name} is elastic: it has {count} of at most {max} machines{failing}; see `causeway pool elastic {name}`"
        ));
    }
}

/// Makes a pool elastic or changes it. The node reports a missing pool only if the settings are valid.
async fn set(pool: &str, change: &ChangeElastic, client: &Client, context: &Context) -> Result<Value, CliError> {
    let path = format!("/v1/pools/{}/elastic", encode(pool));
    let missing = match client.post(&path, json!(change)).await {
        Err(error) if error.exit() == Exit::NotFound => error,
        answer => return answer,
    };
    let definition = format!("/v1/pool-definitions/{}", encode(pool));
    if !client.get(&definition, Vec::new()).await.is_err_and(|error| error.exit() == Exit::NotFound) {
        return Err(missing);
    }
    let new = DefinePool { definition: PoolDefinition::new(WORKERS_BACKEND.to_owned(), Vec::new()), revision: None };
    client.call(Method::PUT, &definition, Extra::json(&new)).await?;
    context.output.say(format!("added pool {pool}; `causeway pool change {pool}` sets its prices"));
    client.post(&path, json!(change)).await
}

pub(crate) async fn run(arguments: &ElasticArgs, context: &Context) -> Result<Exit, CliError> {
    let change = Some(arguments.change()?).filter(|change| *change != ChangeElastic::default());
    if arguments.off && change.is_some() {
        return Err(CliError::usage("--off takes no other settings"));
    }
    if arguments.pool.is_none() && (arguments.off || change.is_some()) {
        return Err(CliError::usage("name the pool, as in `causeway pool elastic gpus --max 8`"));
    }
    let (client, output) = (context.client()?, &context.output);
    let is_table = matches!(output.format, Format::Table | Format::Wide);
    let read = |pool: &Value| serde_json::from_value::<ElasticPool>(pool.clone()).map_err(anyhow::Error::new);
    let Some(pool) = &arguments.pool else {
        let mut page = client.list("/v1/elastic-pools", Vec::new(), true).await?;
        if is_table {
            let pools = items(&page).iter().map(read).collect::<Result<Vec<_>, _>>()?;
            page["items"] = pools.iter().map(row).collect();
        }
        return output.list(&page, COLUMNS, "pool").map(|()| Exit::Ok);
    };
    let path = format!("/v1/pools/{}/elastic", encode(pool));
    let answer = match &change {
        Some(change) => set(pool, change, &client, context).await?,
        None if arguments.off => client.call(Method::DELETE, &path, Extra::default()).await?,
        None => client.get(&path, Vec::new()).await?,
    };
    if is_table {
        show(&read(&answer)?, context)?;
    } else {
        output.one(&answer, COLUMNS, "pool")?;
    }
    Ok(Exit::Ok)
}
