//! The tables and sentences that describe machines.

use crate::Reply;
use crate::exit::CliError;
use crate::output::{Column, Kind, Output, age, bytes, column, thousandths, wide};
use node_api::machines::{MachineState, RentedMachine};
use node_api::page::Page;
use serde_json::{Value, json};

pub(crate) const COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    wide("PROJECT", "project", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("CHIPS", "chips", Kind::Text),
    column("CORES", "size.cpu_milli", Kind::Milli),
    column("MEMORY", "size.memory_bytes", Kind::Bytes),
    column("PER DAY", "day_price", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    wide("IMAGE", "image", Kind::Text),
    wide("ADDRESSES", "addresses", Kind::Text),
    wide("CREATED BY", "created_by", Kind::Text),
    wide("ID", "id", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
];

pub(crate) const HOSTED: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("OWNER", "origin", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("CHIPS", "chips", Kind::Text),
    column("CORES", "size.cpu_milli", Kind::Milli),
    column("MEMORY", "size.memory_bytes", Kind::Bytes),
    column("PER DAY", "day_price", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    wide("PROJECT", "project", Kind::Text),
    wide("NAME", "name", Kind::Text),
    wide("HANDLE", "handle", Kind::Text),
    wide("ADDRESSES", "addresses", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
];

pub(crate) const STATUS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("ID", "id", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("NOTES", "notes", Kind::Notes),
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    wide("CLASS", "class", Kind::Text),
    column("SIZE", "size_text", Kind::Text),
    column("IMAGE", "image", Kind::Text),
    column("LOGIN", "login", Kind::Text),
    column("ADDRESSES", "addresses", Kind::Text),
    column("PRICE", "price", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    wide("PROJECT", "project", Kind::Text),
    wide("CREATED BY", "created_by", Kind::Text),
    wide("HANDLE", "handle", Kind::Text),
];

pub(crate) const QUOTE: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    wide("CLASS", "class", Kind::Text),
    column("SIZE", "size_text", Kind::Text),
    column("IMAGE", "image", Kind::Text),
    column("PRICE", "price", Kind::Text),
    column("LEAD TIME", "lead_time", Kind::Text),
];

/// The columns of `machine list`. Names are unique only within a project.
pub(super) fn columns(has_several_projects: bool) -> Vec<Column> {
    let mut columns = COLUMNS.to_vec();
    for column in columns.iter_mut().filter(|column| column.path == "project") {
        column.wide = !has_several_projects;
    }
    columns
}

pub(super) fn list(
    output: &Output,
    page: &Reply<Page<RentedMachine>>,
    columns: &[Column],
    name: &str,
) -> Result<(), CliError> {
    let mut shown = page.json.clone();
    shown["items"] = page.rows().map(|(machine, json)| row(output, machine, json)).collect();
    output.list(&shown, columns, name)
}

pub(super) fn one(output: &Output, machine: &Reply<RentedMachine>) -> Result<(), CliError> {
    // A guest's machine has no name at its provider.
    let name = if machine.name.is_empty() { "id" } else { "name" };
    output.one(&row(output, machine, &machine.json), STATUS, name)
}

/// Prints the result of a dry run.
pub(super) fn quote(output: &Output, offer: &Reply<RentedMachine>) -> Result<(), CliError> {
    output.one(&row(output, offer, &offer.json), QUOTE, "name")
}

/// The response, and for a table also the derived cells.
pub(super) fn row(output: &Output, machine: &RentedMachine, json: &Value) -> Value {
    let mut row = json.clone();
    if !output.is_table() {
        return row;
    }

    let hour_micro = match machine.state {
        MachineState::Stopped => Some(machine.stopped_hour_micro),
        MachineState::Deleting => None,
        state => state.exists().then_some(machine.price_hour_micro),
    };
    let silence = machine.unreachable_since.as_ref().map(|since| format!("no response from its region since {since}"));
    let notes: Vec<&String> = [&machine.reason, &silence, &machine.notice].into_iter().flatten().collect();

    row["chips"] = json!(chips_text(machine));
    row["size_text"] = json!(size_text(machine));
    row["day_price"] = json!(hour_micro.map(|micro| price(micro, 24, &machine.currency)));
    row["price"] = json!(price_text(machine));
    row["lead_time"] = json!(machine.lead_time_s.map(|seconds| age(i64::try_from(seconds).unwrap_or(i64::MAX))));
    row["notes"] = json!(notes);
    row
}

/// The state with its reason: `creating: the platform is sold out`.
pub(crate) fn state_text(machine: &RentedMachine) -> String {
    match &machine.reason {
        Some(reason) => format!("{}: {reason}", machine.state.name()),
        None => machine.state.name().to_owned(),
    }
}

/// Two lines: what is rented where, and what it costs.
pub(super) fn offer_text(machine: &RentedMachine) -> String {
    let RentedMachine { name, region, pool, .. } = machine;
    format!("{name}: {} in {region}, pool {pool}\ncost: {}", size_text(machine), price_text(machine))
}

/// The price of `hours`: `12.50 CNY`, or `free`.
pub(super) fn price(hour_micro: u64, hours: u8, currency: &str) -> String {
    match hour_micro {
        0 => "free".to_owned(),
        _ => crate::money::amount(i128::from(hour_micro) * i128::from(hours), currency),
    }
}

fn price_text(machine: &RentedMachine) -> String {
    if machine.price_hour_micro == 0 && machine.stopped_hour_micro == 0 {
        return "no charge".to_owned();
    }

    let hour = price(machine.price_hour_micro, 1, &machine.currency);
    let day = price(machine.price_hour_micro, 24, &machine.currency);
    let stopped = match machine.stopped_hour_micro {
        0 => "nothing".to_owned(),
        micro if micro == machine.price_hour_micro => "the same".to_owned(),
        micro => format!("{} a day", price(micro, 24, &machine.currency)),
    };
    format!("{hour} an hour, {day} a day; {stopped} while stopped")
}

fn chips_text(machine: &RentedMachine) -> Option<String> {
    let model = machine.chip_model.as_deref().unwrap_or("chips");
    (machine.size.chip_milli > 0).then(|| format!("{} {model}", thousandths(machine.size.chip_milli)))
}

fn size_text(machine: &RentedMachine) -> String {
    let size = &machine.size;
    let mut parts = Vec::from_iter(chips_text(machine));
    let noun = if size.cpu_milli == 1000 { "core" } else { "cores" };
    parts.push(format!("{} {noun}", thousandths(size.cpu_milli)));
    parts.push(format!("{} of memory", bytes(size.memory_bytes)));

    if size.storage_bytes > 0 {
        parts.push(format!("{} of disk", bytes(size.storage_bytes)));
    }
    parts.join(", ")
}
