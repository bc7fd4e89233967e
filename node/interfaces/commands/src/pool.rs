//! `pool`: lists the federation's pools, cordons, drains and prices this region's pools, and evicts guests from them.

use crate::client::{EmptyBody, encode};
use crate::drain::DrainArgs;
use crate::exit::{CliError, Exit};
use crate::machines::drain::DrainedMachines;
use crate::output::{Column, Format, Kind, column, wide};
use crate::pool_collection::{self, CollectionCommand};
use crate::pool_definition::{self, DefinitionCommand};
use crate::{Context, ListArgs, confirm};
use clap::Subcommand;
use consensus_core::negotiation::NOT_UPGRADED;
use node_api::members::MemberView;
use node_api::pools::{Eviction, GuestView, InventoryView, PoolSignal, PoolView};
use node_api::prices::PricedPool;
use serde::Serialize;
use serde_json::{Value, json};
use std::slice;
use std::time::Duration;

/// Poll interval while waiting for a pool to drain.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) const COLUMNS: &[Column] = &[
    column("REGION", "pool.region", Kind::Text),
    column("POOL", "pool.name", Kind::Text),
    column("CLASS", "pool.class", Kind::Text),
    column("SERVERS", "servers", Kind::Text),
    column("CHIP", "class.chip_model", Kind::Text),
    column("CORES FREE", "class.free.cpu_milli", Kind::Milli),
    wide("CORES", "class.total.cpu_milli", Kind::Milli),
    column("MEMORY FREE", "class.free.memory_bytes", Kind::Bytes),
    wide("MEMORY", "class.total.memory_bytes", Kind::Bytes),
    column("CHIPS FREE", "class.free.chip_milli", Kind::Milli),
    column("CHIPS", "class.total.chip_milli", Kind::Milli),
    column("LARGEST FIT", "class.largest_fit.chip_milli", Kind::Milli),
    column("PRICE/H", "price", Kind::Text),
    wide("CORE/H", "core_price", Kind::Text),
    wide("GIB/H", "memory_price", Kind::Text),
    wide("STORAGE TIB/H", "storage_price", Kind::Text),
    wide("EGRESS GIB", "egress_price", Kind::Text),
    wide("SPOT", "spot", Kind::Text),
    wide("CO2 G/KWH", "pool.carbon_g_per_kwh", Kind::Text),
    wide("FIRMNESS", "pool.firmness", Kind::Text),
    column("ACCESS", "pool.access_mode", Kind::Text),
    wide("BACKEND", "pool.backend", Kind::Text),
    wide("AGE MS", "pool.age_ms", Kind::Text),
    column("STATE", "condition", Kind::Text),
];

pub(super) const RUNS: &[Column] = &[
    column("TASK", "task", Kind::Text),
    column("ORIGIN", "origin", Kind::Text),
    column("PHASE", "phase", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("SERVER", "server", Kind::Text),
    column("CORES", "quantity.cpu_milli", Kind::Milli),
    column("MEMORY", "quantity.memory_bytes", Kind::Bytes),
    column("CHIPS", "quantity.chip_milli", Kind::Milli),
    wide("FENCE", "fence", Kind::Text),
];

const GUESTS: &[Column] = &[
    column("TASK", "task", Kind::Text),
    column("ORIGIN", "origin", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("PHASE", "phase", Kind::Text),
    column("CORES", "quantity.cpu_milli", Kind::Milli),
    column("MEMORY", "quantity.memory_bytes", Kind::Bytes),
    column("CHIPS", "quantity.chip_milli", Kind::Milli),
    wide("CLASS", "class", Kind::Text),
    wide("SERVER", "server", Kind::Text),
    wide("FENCE", "fence", Kind::Text),
];

/// The `pool` subcommands.
#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// Lists this region's pools and the last reported state of other regions' pools.
    List {
        /// Only this region's pools.
        #[arg(long)]
        own: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows one of this region's pools and its runs. Capacity that a plan holds for a minute is not free, but is not
    /// listed as a run.
    #[command(visible_alias = "get")]
    Inventory {
        /// The pool.
        pool: String,
    },
    /// Stops a pool from accepting new work. Existing runs continue.
    #[command(after_help = "Example:\n  causeway pool cordon h800")]
    Cordon {
        /// The pool.
        pool: String,
    },
    /// Lets a pool accept new work again.
    Uncordon {
        /// The pool.
        pool: String,
    },
    /// Sets a pool's carbon intensity and prices, until the next signal or node restart.
    #[command(after_help = "Example:\n  causeway pool signal h800 --carbon 320 --chip-hour-micro 25000000")]
    Signal {
        /// The pool.
        pool: String,
        /// Grams of CO2 per kWh.
        #[arg(long, value_name = "GRAMS")]
        carbon: Option<u32>,
        /// Price per core-hour, in millionths of the pool's currency.
        #[arg(long, value_name = "PRICE")]
        core_hour_micro: Option<u64>,
        /// Price per GiB-hour of memory, in millionths of the pool's currency.
        #[arg(long, value_name = "PRICE")]
        memory_gib_hour_micro: Option<u64>,
        /// Price per chip-hour, in millionths of the pool's currency.
        #[arg(long, value_name = "PRICE")]
        chip_hour_micro: Option<u64>,
    },
    /// Cordons a pool and waits for its runs to end and its machines to be stopped; --timeout limits the wait.
    Drain {
        /// The pool.
        pool: String,
        #[command(flatten)]
        drain: DrainArgs,
    },
    /// Lists the runs of other regions' tasks in this region's pools.
    Guests {
        /// Only runs in this pool.
        #[arg(long, value_name = "NAME")]
        pool: Option<String>,
        /// Only runs for this region.
        #[arg(long, value_name = "REGION")]
        origin: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Stops the run of another region's task. Its origin places the task again, and this region declines it for an
    /// hour.
    #[command(after_help = "Example:\n  causeway pool evict 01KB3J8Z0000000000000000AB --reason maintenance")]
    Evict {
        /// The task's id, as `pool guests` shows it.
        task: String,
        /// Shown to the task's origin and written to the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    #[command(flatten)]
    Definition(DefinitionCommand),
    #[command(flatten)]
    Collection(CollectionCommand),
    /// Shows a pool's hourly prices and carbon intensity with their forecast, or adds to them from a file.
    #[command(after_help = "The file is CSV with the column time, and any of carbon, core_price, memory_price and \
        chip_price.\n\nExample:\n  causeway pool series h800 tomorrow.csv")]
    Series {
        /// The pool.
        pool: String,
        /// Past or future values, or - for standard input.
        file: Option<String>,
        /// Remove the series.
        #[arg(long, conflicts_with = "file")]
        clear: bool,
    },
    /// Shows or sets how a pool of workers provisions machines when tasks wait, and releases them when idle.
    #[command(after_help = "Example:\n  causeway pool elastic gpus --from cloud/h800 --max 16 --idle 15m")]
    Elastic(Box<crate::pool_elastic::ElasticArgs>),
    /// Shows or sets how a pool rents machines: to whom, with which images, and what stopped ones cost.
    #[command(after_help = "Examples:\n  causeway pool machines cloud\n  \
        causeway pool machines cloud --guests yes --image ubuntu=ubuntu-24.04-cuda --default-image ubuntu")]
    Machines(Box<crate::machines::terms::TermsArgs>),
}

/// Runs a subcommand.
pub async fn run(command: PoolCommand, context: &Context) -> Result<Exit, CliError> {
    if let PoolCommand::Definition(command) = command {
        return pool_definition::run(command, context).await;
    }
    let client = context.client()?;
    let output = &context.output;
    match command {
        PoolCommand::Definition(_) => unreachable!("handled above, because `import --template` needs no node"),
        PoolCommand::Series { pool, file, clear } => return crate::spot::series(&pool, file, clear, context).await,
        PoolCommand::Elastic(arguments) => return crate::pool_elastic::run(&arguments, context).await,
        PoolCommand::Machines(arguments) => return crate::machines::terms::run(&arguments, context).await,
        PoolCommand::Collection(command) => return pool_collection::run(command, context).await,
        PoolCommand::List { own, list } => {
            let mut query = list.query();
            query.push(("own", own.then(|| "true".to_owned())));
            let page = client.list_as::<PricedPool>("/v1/pools", query, list.all).await?;
            match output.format {
                Format::Table | Format::Wide => {
                    output.list(&by_class(&page.items, page.next_page_token.as_deref()), COLUMNS, "name")?;
                    mention_elastic(page.items.iter().map(|it| &it.pool).collect(), &client, context).await;
                    if !own {
                        mention_late_regions(&client, context).await;
                    }
                }
                Format::Name => crate::output::print(
                    &page.items.iter().map(|pool| qualified_name(&pool.pool) + "\n").collect::<String>(),
                )?,
                _ => output.list(&page.json, COLUMNS, "name")?,
            }
        }
        PoolCommand::Inventory { pool } => {
            let answer =
                client.get_as::<InventoryView>(&format!("/v1/pools/{}/inventory", encode(&pool)), Vec::new()).await?;
            match output.format {
                Format::Table | Format::Wide => {
                    let pools = crate::prices::with_terms(&client, slice::from_ref(&answer.pool)).await;
                    output.list(&by_class(&pools, None), COLUMNS, "name")?;
                    mention_elastic(vec![&answer.pool], &client, context).await;
                    output.say("");
                    output.list(&json!(answer.runs), RUNS, "task")?;
                }
                _ => output.one(&answer.json, COLUMNS, "pool.name")?,
            }
        }
        PoolCommand::Cordon { pool } => act(context, &client, &pool, "cordon", &EmptyBody {}).await?,
        PoolCommand::Uncordon { pool } => act(context, &client, &pool, "uncordon", &EmptyBody {}).await?,
        PoolCommand::Signal { pool, carbon, core_hour_micro, memory_gib_hour_micro, chip_hour_micro } => {
            let signal = PoolSignal {
                carbon_g_per_kwh: carbon,
                cpu_core_hour_micro: core_hour_micro,
                memory_gib_hour_micro,
                chip_hour_micro,
            };
            if signal == PoolSignal::default() {
                return Err(CliError::usage("nothing to signal: give --carbon or one of the prices"));
            }
            act(context, &client, &pool, "signal", &signal).await?;
        }
        PoolCommand::Drain { pool, drain } => {
            act(context, &client, &pool, "drain", &drain.request()).await?;
            wait_until_empty(context, &client, Some(&pool)).await?;
        }
        PoolCommand::Guests { pool, origin, list } => {
            let mut query = list.query();
            query.extend([("pool", pool), ("origin", origin)]);
            let page = client.list_as::<GuestView>("/v1/guests", query, list.all).await?;
            output.list(&page.json, GUESTS, "task")?;
        }
        PoolCommand::Evict { task, reason, yes } => {
            confirm(&format!("evict {task}"), yes)?;
            let path = format!("/v1/guests/{}/evict", encode(&task));
            let guest = client.post_as::<GuestView>(&path, &Eviction { reason }).await?;
            output.one(&guest.json, GUESTS, "task")?;
            output.say(format!("the run is being stopped; {} will place the task again", guest.origin));
        }
    }
    Ok(Exit::Ok)
}

async fn mention_elastic(mut pools: Vec<&PoolView>, client: &crate::Client, context: &Context) {
    pools.retain(|pool| pool.backend.as_deref() == Some(node_api::workers::WORKERS_BACKEND));
    let names: Vec<&str> = pools.iter().map(|pool| pool.name.as_str()).collect();
    if !names.is_empty() {
        crate::pool_elastic::mention(&names, client, context).await;
    }
}

async fn mention_late_regions(client: &crate::Client, context: &Context) {
    let Ok(members) = client.list_as::<MemberView>("/v1/members", Vec::new(), true).await else { return };

    for region in late_regions(&members.items) {
        context.output.say(format!("{region} {NOT_UPGRADED}; no task of this region is placed there until then"));
    }
}

/// The regions that still run 0.5.0, if the node that lists `members` does not.
fn late_regions(members: &[MemberView]) -> Vec<&str> {
    let is_late = |member: &&MemberView| member.version.as_deref().is_some_and(|version| version.starts_with("0.5."));
    let late: Vec<&MemberView> = members.iter().filter(is_late).collect();
    if late.iter().any(|member| member.connection == "self") {
        return Vec::new();
    }

    late.into_iter().map(|member| member.region.as_str()).collect()
}

/// The name that the other verbs take for a pool of this region, and `REGION/POOL` for any other.
fn qualified_name(pool: &PoolView) -> String {
    if pool.backend.is_some() { pool.name.clone() } else { format!("{}/{}", pool.region, pool.name) }
}

async fn act(
    context: &Context,
    client: &crate::Client,
    pool: &str,
    verb: &str,
    body: &impl Serialize,
) -> Result<(), CliError> {
    let answer = client.post_as::<PoolView>(&format!("/v1/pools/{}/{verb}", encode(pool)), body).await?;
    if verb == "uncordon" && answer.cordoned {
        context.output.say(format!("the pool is still closed; `causeway pool describe {}` shows why", answer.name));
        crate::prices::warn_of_pool(client, &context.output, pool).await;
    }
    match context.output.format {
        Format::Table | Format::Wide => {
            let pools = crate::prices::with_terms(client, slice::from_ref(&*answer)).await;
            context.output.list(&by_class(&pools, None), COLUMNS, "name")
        }
        _ => context.output.one(&answer.json, COLUMNS, "name"),
    }
}

/// Waits until `pool`, or every pool of this region, has no runs and only stopped machines. Reports the count of runs
/// whenever it drops, and each machine whenever its state changes.
pub(super) async fn wait_until_empty(
    context: &Context,
    client: &crate::Client,
    pool: Option<&str>,
) -> Result<(), CliError> {
    let begin = std::time::Instant::now();
    let mut reported_runs = u64::MAX;
    let mut drained = DrainedMachines::default();

    loop {
        let own = vec![("own", Some("true".to_owned())), ("limit", Some("1000".to_owned()))];
        let page = client.list_as::<PoolView>("/v1/pools", own, true).await?;
        let wanted = page.items.iter().filter(|view| pool.is_none_or(|name| view.name == name));
        let runs: u64 = wanted.filter_map(|view| view.runs).map(u64::from).sum();
        if runs > 0 && runs < reported_runs {
            context.output.say(format!("no new work is accepted; {runs} runs have not ended yet"));
            reported_runs = runs;
        }

        let machines = drained.poll(&context.output, client, pool).await?;
        if runs == 0 && machines.is_empty() {
            return Ok(());
        }

        if let Some(limit) = context.limit()
            && begin.elapsed() >= limit
        {
            let mut awaited = Vec::from_iter((runs > 0).then(|| format!("the end of {runs} runs")));
            awaited.extend((!machines.is_empty()).then(|| format!("the stop of the machines {}", machines.join(", "))));
            return Err(CliError::TimedOut { what: awaited.join(" and "), limit });
        }
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Formats a price given in millionths, with at least two decimals and no further trailing zeros: `28.00`, `0.0125`.
pub(crate) fn price(micro: u64) -> String {
    let mut text = format!("{}.{:06}", micro / 1_000_000, micro % 1_000_000);
    let cents = text.len() - 4;
    text.truncate(text.trim_end_matches('0').len().max(cents));
    text
}

/// A placeholder for the servers of a pool that has not reported any.
fn unknown_class() -> node_api::pools::ClassView {
    let none = cpi::resource::Quantity::default().into();
    node_api::pools::ClassView {
        name: String::new(),
        chip_model: None,
        chip_kind: None,
        servers: 0,
        per_server: none,
        total: none,
        free: none,
        largest_fit: none,
    }
}

/// Builds one table row per server class: the fields of the pool, the fields of the class, and the derived columns.
pub(super) fn by_class(pools: &[PricedPool], next_page_token: Option<&str>) -> Value {
    let mut rows = Vec::new();
    for priced in pools {
        let pool = &priced.pool;
        let condition = match (pool.draining, pool.cordoned, pool.stale) {
            _ if pool.disk_full => "disk_full",
            _ if pool.down && !pool.stale => "down",
            (true, ..) => "draining",
            _ if priced.unpriced => "unpriced",
            (_, true, _) => "cordoned",
            (.., true) => "stale",
            _ => "open",
        };
        let condition = match pool.ready_in_s.filter(|_| condition == "open") {
            Some(seconds) => format!("ready in {}", crate::output::age(seconds as i64)),
            None => match priced.lead_time_s.filter(|_| condition == "open") {
                Some(seconds) => format!("open, grows in {}", crate::output::age(seconds as i64)),
                None => condition.to_owned(),
            },
        };
        // A pool that has been down since its node started has no classes, and still needs a row.
        let unknown = (pool.down && pool.classes.is_empty()).then(unknown_class);
        for class in pool.classes.iter().chain(&unknown) {
            // Show the first resource that is charged for. Chips come first, because they dominate a task's price.
            let prices = priced.price_of(&class.name);
            let chip = if class.total.chip_milli > 0 { prices.chip_hour_micro } else { 0 };
            let charged = [
                (prices.server_hour_micro, "server"),
                (chip, "chip"),
                (prices.cpu_core_hour_micro, "core"),
                (prices.memory_gib_hour_micro, "GiB"),
                (prices.storage_tib_hour_micro, "TiB"),
            ];
            let charged = charged.into_iter().find(|(micro, _)| *micro > 0);
            let headline = charged.map(|(micro, unit)| format!("{} {}/{unit}", price(micro), pool.currency));
            rows.push(json!({
                "pool": pool,
                "class": class,
                "servers": if unknown.is_some() { "unknown".to_owned() } else { format!("{} x {}", class.servers, class.name) },
                "price": if priced.unpriced { "none" } else { headline.as_deref().unwrap_or("free") },
                "core_price": price(prices.cpu_core_hour_micro),
                "memory_price": price(prices.memory_gib_hour_micro),
                "storage_price": price(prices.storage_tib_hour_micro),
                "egress_price": price(priced.egress_gib_micro),
                "spot": priced.spot.as_ref().map(crate::spot::terms_text),
                "condition": condition,
            }));
        }
    }
    json!({ "items": rows, "next_page_token": next_page_token })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;

    #[test]
    fn only_an_upgraded_node_has_late_regions() {
        let member = |region: &str, connection: &str, version: &str| -> MemberView {
            complete(json!({ "region": region, "connection": connection, "version": version }))
        };
        let others = [member("late", "connected", "0.5.0+fa05151"), member("upgraded", "connected", "0.6.0")];
        let seen_from = |version| [&[member("own", "self", version)][..], &others[..]].concat();

        assert_eq!(late_regions(&seen_from("0.6.0")), ["late"]);
        assert!(late_regions(&seen_from("0.5.0")).is_empty());
    }

    #[test]
    fn the_price_shown_is_of_a_resource_that_the_pool_charges_for() {
        for (chip, core, memory, shown) in [
            (2_000_000, 120_000, 0, "2.00 CNY/chip"),
            (0, 120_000, 20_000, "0.12 CNY/core"),
            (0, 0, 20_000, "0.02 CNY/GiB"),
            (0, 0, 0, "free"),
        ] {
            let pool: PoolView = complete(json!({
                "currency": "CNY", "chip_hour_micro": chip, "cpu_core_hour_micro": core, "memory_gib_hour_micro": memory,
                "classes": [{ "total": { "chip_milli": 8000 } }],
            }));
            assert_eq!(by_class(&[pool.into()], None)["items"][0]["price"], shown);
        }
    }
}
