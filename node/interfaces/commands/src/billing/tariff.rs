//! `tariff`: sets and shows the prices of this region's pools, and prices an example offline.

use super::{is_table, print_page, with_decimals};
use crate::client::{Extra, encode};
use crate::output::{Column, Format, Kind, Output, column, print, wide};
use crate::{CliError, Context, Exit, ListArgs, duration, read_text};
use clap::{Args, Subcommand};
use consensus_base::time::Timestamp;
use consensus_billing::money::{Money, parse_micro};
use consensus_billing::tariff::{FILE_BYTES_MAX, Schedule, Tariff, Tariffs};
use consensus_core::negotiation::ClassPrice;
use cpi::resource::Quantity;
use cpi::units::{ByteSize, CpuAmount};
use jiff::tz::TimeZone;
use node_api::billing::tariffs::{TariffFile, TariffView};
use node_api::time::rfc3339;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

const COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("SERVER CLASS", "server_class", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("FIRST DAY", "first_day", Kind::Text),
    column("LAST DAY", "last_day", Kind::Text),
    wide("TIME ZONE", "time_zone", Kind::Text),
    column("CORE/H", "cpu_core_hour", Kind::Text),
    column("GIB/H", "memory_gib_hour", Kind::Text),
    column("CHIP/H", "chip_hour", Kind::Text),
    column("SERVER/H", "server_hour", Kind::Text),
    column("STORAGE TIB/H", "storage_tib_hour", Kind::Text),
    column("EGRESS GIB", "egress_gib", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
    column("RATES", "rates", Kind::Text),
];

const QUOTE: &[Column] = &[
    column("TARIFF", "tariff", Kind::Text),
    column("RATE", "rate", Kind::Text),
    column("RATE FROM", "rate_from", Kind::Text),
    column("RATE/H", "rate_hour", Kind::Text),
    column("DISCOUNT/H", "discount_hour", Kind::Text),
    column("PRICE/H", "price_hour", Kind::Text),
    column("MAX COST", "cost_max", Kind::Text),
    column("EGRESS GIB", "egress_gib", Kind::Text),
    column("REBATE", "rebate", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

/// The run that `tariff test` prices.
#[derive(Debug, Args)]
pub struct Example {
    /// One tariff's file, or several of one pool; - reads standard input.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// Cores, over all ranks.
    #[arg(long, value_name = "N", default_value = "1")]
    cores: CpuAmount,
    /// Memory, over all ranks.
    #[arg(long, value_name = "SIZE", default_value = "1GiB")]
    memory: ByteSize,
    /// Chips, over all ranks.
    #[arg(long, value_name = "N", default_value = "0")]
    chips: CpuAmount,
    /// Storage and volumes, over all ranks.
    #[arg(long, value_name = "SIZE")]
    storage: Option<ByteSize>,
    /// The server class. Default: one that the tariff does not name.
    #[arg(long, value_name = "NAME")]
    server_class: Option<String>,
    /// If the class is priced by the server: how many the run takes, such as 8 or 0.5.
    #[arg(long, value_name = "N", default_value = "1")]
    servers: CpuAmount,
    /// The time of the offer, such as 2027-01-04T21:00, in the tariff's time zone unless it has an offset. Default: now,
    /// or the first day if that is later.
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// The task's `max_runtime`.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    max_runtime: Duration,
    /// The region that buys.
    #[arg(long, value_name = "REGION")]
    partner: Option<String>,
    /// Also show the rebate for a month in which a partner buys this amount.
    #[arg(long, value_name = "AMOUNT", value_parser = parse_micro, allow_negative_numbers = true)]
    monthly_amount: Option<u64>,
    /// The region's time zone, for files that name none. Default: this machine's.
    #[arg(long, value_name = "ZONE", value_parser = |name: &str| TimeZone::get(name))]
    time_zone: Option<TimeZone>,
}

/// The `tariff` subcommands.
#[derive(Debug, Subcommand)]
pub enum TariffCommand {
    /// Adds a tariff, or replaces the one with the same name. Existing runs keep their price.
    Set {
        /// The tariff's TOML file; - reads standard input.
        file: String,
    },
    /// Lists this region's tariffs with their standard rates.
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Prints a tariff's file.
    #[command(visible_alias = "show")]
    Get {
        /// The tariff's name.
        name: String,
    },
    /// Deletes a tariff. On its days the pool's `price` applies again; a pool without one declines guests.
    #[command(visible_alias = "remove")]
    Delete {
        /// The tariff's name.
        name: String,
    },
    /// Checks tariff files, and shows the price that a run would be offered. Needs no node.
    #[command(
        after_help = "Example:\n  causeway tariff test h800.toml --chips 8 --at 2027-01-04T23:00 --max-runtime 6h"
    )]
    Test(Box<Example>),
}

/// Checks a file, and returns its text unchanged. Only the node decides a missing first day; here it is no limit.
fn read(file: &str, zone: &TimeZone) -> Result<(Tariff, String), CliError> {
    let text = read_text(file, FILE_BYTES_MAX as u64)?;
    let completed = Tariff::complete(&text, zone, Timestamp(0));
    let (tariff, _) = completed.map_err(|error| CliError::usage(format!("{file}: {error}")))?;
    Ok((tariff, text))
}

/// A tariff's row, followed by one for each server class that it names.
fn rows(mut tariff: Value) -> Vec<Value> {
    let classes = tariff["class_prices"].as_object().cloned().unwrap_or_default();
    tariff["server_class"] = json!(if classes.is_empty() { "all" } else { "others" });
    let of_class = classes.into_iter().map(|(class, prices)| {
        let mut row = tariff.as_object().cloned().unwrap_or_default();
        row.extend(prices.as_object().cloned().unwrap_or_default());
        row.insert("server_class".to_owned(), json!(class));
        Value::Object(row)
    });
    [tariff.clone()].into_iter().chain(of_class).collect()
}

/// Runs a subcommand.
pub async fn run(command: TariffCommand, context: &Context) -> Result<Exit, CliError> {
    let (output, path) = (&context.output, |name: &str| format!("/v1/tariffs/{}", encode(name)));
    match command {
        TariffCommand::Set { file } => {
            let (tariff, text) = read(&file, &TimeZone::UTC)?;
            let body = Extra::json(&TariffFile { text });
            let client = context.client()?;
            let stored = client.call_as::<TariffView>(Method::PUT, &path(&tariff.name), body).await?;
            match rows(stored.json.clone()) {
                _ if !is_table(output) => output.one(&stored.json, COLUMNS, "name")?,
                rows if rows.len() > 1 => print_page(output, json!({ "items": rows }), COLUMNS, "name")?,
                mut rows => output.one(&with_decimals(output, rows.remove(0)), COLUMNS, "name")?,
            }
            crate::prices::warn_of_pool(&client, output, &tariff.pool).await;
        }
        TariffCommand::List { list } => {
            let mut page = context.client()?.list("/v1/tariffs", list.query(), list.all).await?;
            if let Some(items) = page["items"].as_array_mut().filter(|_| is_table(output)) {
                *items = items.drain(..).flat_map(rows).collect();
            }
            print_page(output, page, COLUMNS, "name")?;
        }
        TariffCommand::Get { name } => {
            let tariff = context.client()?.get_as::<TariffView>(&path(&name), Vec::new()).await?;
            match output.format {
                Format::Table | Format::Wide => {
                    let text = tariff.json["text"].as_str().unwrap_or_default().replace('\r', "").replace('\t', " ");
                    print(&crate::terminal::lines(&text))?
                }
                _ => output.one(&tariff.json, COLUMNS, "name")?,
            }
        }
        TariffCommand::Delete { name } => {
            let client = context.client()?;
            // Reading a tariff needs another permission than deleting it.
            let tariff = client.get_as::<TariffView>(&path(&name), Vec::new()).await;
            client.call(Method::DELETE, &path(&name), Extra::default()).await?;
            output.say("the tariff is deleted");
            if let Ok(tariff) = tariff {
                crate::prices::warn_of_pool(&client, output, &tariff.pool).await;
            }
        }
        TariffCommand::Test(example) => example.price(output)?,
    }
    Ok(Exit::Ok)
}

impl Example {
    fn zone(&self) -> TimeZone {
        self.time_zone.clone().unwrap_or_else(TimeZone::system)
    }

    fn schedule(&self) -> Result<Schedule, CliError> {
        let mut tariffs = Tariffs::default();
        for file in &self.files {
            let (tariff, _) = read(file, &self.zone())?;
            if tariffs.get(&tariff.name).is_some() {
                return Err(CliError::usage(format!("{file}: another file also names the tariff {}", tariff.name)));
            }
            tariffs.set(tariff).map_err(|error| CliError::usage(format!("{file}: {error}")))?;
        }
        let pools = tariffs.pools();
        let schedule = pools.first().filter(|_| pools.len() == 1).and_then(|pool| tariffs.schedule(pool));
        schedule.ok_or_else(|| CliError::usage("the tariffs are for different pools; test one pool at a time"))
    }

    fn time(&self, first: &Tariff) -> Result<Timestamp, CliError> {
        let of = |instant: jiff::Timestamp| Timestamp(instant.as_millisecond().max(0) as u64);
        let Some(text) = &self.at else { return Ok(of(jiff::Timestamp::now()).max(first.span.start)) };
        let local = |_| Ok(text.parse::<jiff::civil::DateTime>()?.to_zoned_datetime(first.zone.clone())?.timestamp());
        let invalid =
            |_: jiff::Error| CliError::usage(format!("--at: expected a time such as 2027-01-04T21:00, found {text:?}"));
        text.parse::<jiff::Timestamp>().or_else(local).map(of).map_err(invalid)
    }

    fn price(&self, output: &Output) -> Result<(), CliError> {
        let schedule = self.schedule()?;
        let zone = self.zone();
        if self.time_zone.is_none() && schedule.tariffs().iter().any(|tariff| tariff.zone == zone) {
            let name = zone.iana_name().unwrap_or("this machine's zone");
            output.say(format!("note: times are in {name}; if the region is in another zone, pass it as --time-zone"));
        }
        if let Some(partner) = &self.partner
            && !schedule.tariffs().iter().any(|tariff| tariff.discounts.contains_key(partner.as_str()))
        {
            output.say(format!("note: {partner:?} has no discount"));
        }
        let from = self.time(&schedule.tariffs()[0])?;
        let duration_ms = u64::try_from(self.max_runtime.as_millis()).unwrap_or(u64::MAX).max(1);
        let span = from..Timestamp(from.0.saturating_add(duration_ms));
        let (cpu_milli, memory_bytes, chip_milli) = (self.cores.milli, self.memory.0, self.chips.milli);
        let storage_bytes = self.storage.as_ref().map_or(0, |size| size.0);
        let quantity = &Quantity { cpu_milli, memory_bytes, chip_milli, storage_bytes };
        let (partner, class) = (self.partner.as_deref().unwrap_or_default(), self.server_class.as_deref());
        let named: Vec<_> = schedule.tariffs().iter().flat_map(|tariff| tariff.classes()).collect();
        if class.map_or(!named.is_empty(), |class| !named.contains(&class)) {
            let names =
                if named.is_empty() { String::new() } else { format!("; --server-class selects {}", named.join(", ")) };
            output.say(format!("note: this is the price of the server classes that the tariff does not name{names}"));
        }
        // The servers' size is not known here, so the share of them is given instead.
        let hourly = |price: ClassPrice| {
            let servers = (u128::from(price.server_hour_micro) * u128::from(self.servers.milli)).div_ceil(1000);
            price.hour_micro(&Quantity::default(), quantity).saturating_add(servers.try_into().unwrap_or(u64::MAX))
        };
        let rates = schedule.tariffs().iter().flat_map(|tariff| {
            let rates = tariff.class_rates_in(class.unwrap_or_default(), &span).into_iter();
            rates.map(move |(at, rate, price)| (tariff, at, rate, hourly(price)))
        });
        let deciding =
            rates.min_by_key(|(tariff, _, _, listed)| std::cmp::Reverse(tariff.discounted(*listed, partner)));
        let gap = schedule.first_gap(&span);
        let (Some((tariff, at, rate, listed)), None) = (deciding, gap) else {
            let at = rfc3339(gap.unwrap_or(from));
            return Err(CliError::usage(format!(
                "no tariff covers {at}; the pool's `price` would apply then, or without one the last tariff's rates"
            )));
        };
        let price = tariff.discounted(listed, partner);
        let cost = (u128::from(price) * u128::from(duration_ms)).div_ceil(3_600_000) as i128;
        let in_range =
            |micro| Money::new(micro, tariff.currency.clone()).map_err(|error| CliError::usage(error.to_string()));
        let local =
            jiff::Timestamp::from_millisecond(at.0 as i64).unwrap_or_default().to_zoned_datetime(tariff.zone.clone());
        let item = json!({
            "tariff": tariff.name, "rate": rate.name, "rate_from": local.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string(),
            "rate_hour_micro": in_range(listed.into())?.micro(), "discount_hour_micro": listed - price,
            "price_hour_micro": price, "cost_max_micro": in_range(cost)?.micro(),
            "egress_gib_micro": tariff.discounted(tariff.egress_gib_micro(), partner),
            "rebate_micro": self.monthly_amount.map(|amount| tariff.rebate(amount)), "currency": tariff.currency.as_str(),
        });
        output.one(&with_decimals(output, item), QUOTE, "tariff")
    }
}
