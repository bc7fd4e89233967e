//! Writes a month's charges as CSV, JSON or FOCUS, one page at a time.

use super::focus;
use crate::output::{print_stream, thousandths};
use crate::spreadsheet::text;
use crate::{CliError, Client, terminal};
use clap::ValueEnum;
use consensus_billing::money::decimal;
use consensus_billing::rounding::shortest;
use node_api::billing::invoice::{ChargeKind, ChargeView, ChargedRun};
use node_api::page::{LIMIT_MAX, Page};
use node_api::products::Pricing;

/// A file format of charges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ChargeFormat {
    /// One row for each charge, with decimal amounts.
    Csv,
    /// An array of the API's charges.
    Json,
    /// CSV with the columns of FOCUS 1.2, the FinOps Foundation's format.
    Focus,
}

/// A column's name, and its cell for a charge.
pub(super) type Field = (&'static str, fn(&ChargeView) -> String);

const CSV: &[Field] = &[
    ("period", |it| it.period.clone()),
    ("invoice", |it| optional(&it.invoice)),
    ("kind", |it| kind(it).to_owned()),
    ("provider", |it| text(&it.provider)),
    ("buyer", |it| text(&it.buyer)),
    ("project", |it| of_run(it, |run| optional(&run.project))),
    ("receipt", |it| of_run(it, |run| run.receipt.clone())),
    ("pool", |it| optional(&it.pool)),
    ("class", |it| optional(&it.class)),
    ("from", |it| it.from.clone()),
    ("until", |it| it.until.clone()),
    ("billed_ms", |it| of_run(it, |run| run.billed_ms.to_string())),
    ("free_ms", |it| of_run(it, free_time)),
    ("measure", |it| of_run(it, measure)),
    ("measure_unit", |it| of_run(it, |run| optional(&run.measure_unit))),
    ("amount", amount),
    ("currency", |it| text(&it.currency)),
    ("note", |it| of_run(it, |run| optional(&run.note))),
    ("user", |it| optional(&it.user)),
    ("task", |it| of_run(it, |run| run.task.clone())),
    ("task_name", |it| optional(&it.task_name)),
    ("chip_model", |it| optional(&it.chip_model)),
    ("chips", |it| of_run(it, |run| thousandths(run.chip_milli))),
    ("chip_hours", |it| millionths(it.chip_hours_micro)),
    ("list_amount", |it| millionths(it.list_amount_micro)),
    ("discount_percent", discount),
    ("local_from", |it| local(it, &it.from)),
    ("local_until", |it| local(it, &it.until)),
    ("time_zone", |it| optional(&it.time_zone)),
    ("product", product),
    ("quantity", |it| it.pricing.map(quantity).unwrap_or_default()),
    ("unit", |it| it.pricing.map(|pricing| pricing.unit.name().to_owned()).unwrap_or_default()),
    ("unit_price", unit_price),
    ("credit", credit),
    ("is_average_price", is_average_price),
];

pub(super) fn product(charge: &ChargeView) -> String {
    charge.pricing.map(|pricing| pricing.product.name().to_owned()).unwrap_or_default()
}

pub(super) fn quantity(pricing: Pricing) -> String {
    let sign = if pricing.quantity_nano < 0 { "-" } else { "" };
    let nano = pricing.quantity_nano.unsigned_abs();
    format!("{sign}{}.{:09}", nano / 1_000_000_000, nano % 1_000_000_000)
}

pub(super) fn unit_price(charge: &ChargeView) -> String {
    millionths(charge.pricing.and_then(|pricing| pricing.unit_price_micro))
}

pub(super) fn is_average_price(charge: &ChargeView) -> String {
    charge.pricing.map(|pricing| pricing.is_average.to_string()).unwrap_or_default()
}

pub(super) fn credit(charge: &ChargeView) -> String {
    millionths(charge.pricing.map(|pricing| pricing.credit_micro))
}

pub(super) fn millionths(micro: Option<i64>) -> String {
    micro.map(|micro| decimal(micro.into())).unwrap_or_default()
}

pub(super) fn discount(charge: &ChargeView) -> String {
    charge.discount_percent_micro.map(|micro| shortest(micro.into(), 0)).unwrap_or_default()
}

/// A time in the zone of the charge's month, in the form that spreadsheets read as one.
fn local(charge: &ChargeView, at: &str) -> String {
    let zone = charge.time_zone.as_deref().and_then(|name| jiff::tz::TimeZone::get(name).ok());
    let local = zone.zip(at.parse::<jiff::Timestamp>().ok()).map(|(zone, at)| zone.to_datetime(at));
    local.map(|at| at.strftime("%Y-%m-%d %H:%M:%S").to_string()).unwrap_or_default()
}

pub(super) fn optional(value: &Option<String>) -> String {
    value.as_deref().map(text).unwrap_or_default()
}

/// Empty unless the charge is for a run.
pub(super) fn of_run(charge: &ChargeView, cell: fn(&ChargedRun) -> String) -> String {
    charge.run.as_ref().map(cell).unwrap_or_default()
}

pub(super) fn amount(charge: &ChargeView) -> String {
    decimal(charge.amount_micro.into())
}

pub(super) fn measure(run: &ChargedRun) -> String {
    millionths(run.measure_micro)
}

/// As in `frozen=300 staging=12`.
pub(super) fn free_time(run: &ChargedRun) -> String {
    run.free_ms.iter().map(|(reason, ms)| format!("{reason}={ms}")).collect::<Vec<_>>().join(" ")
}

fn kind(charge: &ChargeView) -> &'static str {
    match charge.kind {
        ChargeKind::Usage => "usage",
        ChargeKind::Correction => "correction",
        ChargeKind::Adjustment => "adjustment",
        ChargeKind::Rebate => "rebate",
        ChargeKind::Tax => "tax",
    }
}

fn csv(fields: &[Field], has_header: bool, charges: &[ChargeView]) -> anyhow::Result<Vec<u8>> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    if has_header {
        writer.write_record(fields.iter().map(|(name, _)| name))?;
    }
    for charge in charges {
        writer.write_record(fields.iter().map(|(_, cell)| cell(charge)))?;
    }
    Ok(writer.into_inner()?)
}

/// Writes the charges that `query` selects. Returns whether any of them has no invoice yet, or `None` if there are none.
pub(super) async fn export(
    client: &Client,
    query: Vec<(&str, Option<String>)>,
    format: ChargeFormat,
) -> Result<Option<bool>, CliError> {
    let (mut token, mut separator, mut is_open) = (None, "", None);
    loop {
        let is_first = token.is_none();
        let query = [query.clone(), vec![("limit", Some(LIMIT_MAX.to_string())), ("page_token", token)]].concat();
        let page = client.get_as::<Page<ChargeView>>("/v1/charges", query).await?;
        is_open = is_open.max(page.items.iter().map(|charge| charge.invoice.is_none()).max());
        token = page.next_page_token.clone();
        if is_first && format == ChargeFormat::Csv {
            crate::spreadsheet::mark_utf8()?;
        }
        print_stream(&match format {
            ChargeFormat::Csv => csv(CSV, is_first, &page.items)?,
            ChargeFormat::Focus => csv(focus::FIELDS, is_first, &page.items)?,
            ChargeFormat::Json => {
                let mut out = String::from(if is_first { "[" } else { "" });
                for (_, row) in page.rows() {
                    out += &format!("{}\n{}", std::mem::replace(&mut separator, ","), terminal::json(&row.to_string()));
                }
                (out + if token.is_none() { "\n]\n" } else { "" }).into_bytes()
            }
        })?;
        if token.is_none() {
            return Ok(is_open);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_stay_text_and_amounts_stay_numbers() {
        let (name, at) = ("=cmd|\"x\",y", "2026-01-31T16:00:00.250Z");
        let charge = json!({
            "kind": "correction", "period": "2026-02", "period_from": at, "period_until": at, "from": at, "until": at,
            "invoice": name, "provider": name, "provider_member": "m2", "buyer": name, "buyer_member": "m1",
            "pool": name, "class": name, "amount_micro": -1_500_000, "currency": name,
            "user": name, "task_name": name, "chip_model": name, "time_zone": "Asia/Shanghai",
            "run": {
                "receipt": "T-1.m1.1", "task": "T", "project": name, "billed_ms": -1800, "free_ms": { "superseded": 1800 },
                "kind": "task", "cpu_milli": 1000, "memory_bytes": 1, "chip_milli": 0, "note": name,
            },
        });
        let charges: [ChargeView; 1] = [serde_json::from_value(charge).unwrap()];
        let cells = |fields| {
            let bytes = csv(fields, true, &charges).unwrap();
            let row = csv::Reader::from_reader(&bytes[..]).into_records().next().unwrap().unwrap();
            row.iter().map(str::to_owned).collect::<Vec<_>>()
        };
        for row in [cells(CSV), cells(focus::FIELDS)] {
            assert!(row.iter().filter(|cell| cell.contains("cmd")).all(|cell| *cell == format!("'{name}")), "{row:?}");
            assert!(row.contains(&format!("'{name}")) && row.contains(&"-1.500000".to_owned()), "{row:?}");
        }
        assert!(cells(CSV).contains(&"2026-02-01 00:00:00".to_owned()));
        for cell in ["Correction", "-0.000500000", "2026-01-31T16:00:00Z", "2026-01-31T16:00:01Z"] {
            assert!(cells(focus::FIELDS).contains(&cell.to_owned()), "{cell}");
        }
    }
}
