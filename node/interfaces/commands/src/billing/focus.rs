//! The columns of FOCUS 1.2, the FinOps Foundation's format for cost and usage. `make focus` runs its validator.
//!
//! Standard columns hold only ASCII, which the validator requires; free text is in the `x_` columns.

use super::charges::{Field, amount, discount, free_time, measure, millionths, of_run, optional};
use crate::spreadsheet::text;
use consensus_billing::money::decimal;
use jiff::Timestamp;
use node_api::billing::invoice::{ChargeKind, ChargedRun, DetailedCharge};

pub(super) const FIELDS: &[Field] = &[
    ("BilledCost", amount),
    ("BillingAccountId", |it| text(&it.buyer_member)),
    ("BillingAccountName", |it| text(&it.buyer)),
    ("BillingCurrency", |it| text(&it.currency)),
    ("BillingPeriodEnd", |it| second(&it.period_until, 0)),
    ("BillingPeriodStart", |it| second(&it.period_from, 0)),
    ("ChargeCategory", |it| category(it).0.to_owned()),
    ("ChargeClass", |it| if it.kind == ChargeKind::Correction { "Correction" } else { "" }.to_owned()),
    ("ChargeDescription", |it| category(it).2.to_owned()),
    ("ChargeFrequency", |it| category(it).1.to_owned()),
    // The end is exclusive, so that of a run is the next whole second.
    ("ChargePeriodEnd", |it| second(&it.until, it.run.is_some().into())),
    ("ChargePeriodStart", |it| second(&it.from, 0)),
    // The validator's rules for ConsumedQuantity need this column.
    ("CommitmentDiscountStatus", |_| String::new()),
    ("ConsumedQuantity", |it| of_run(it, hours)),
    ("ConsumedUnit", unit),
    ("ContractedCost", amount),
    ("EffectiveCost", amount),
    ("InvoiceId", |it| optional(&it.invoice)),
    ("InvoiceIssuerName", provider),
    ("ListCost", |it| decimal(it.list_amount_micro.unwrap_or(it.amount_micro).into())),
    ("PricingQuantity", |it| of_run(it, hours)),
    ("PricingUnit", unit),
    ("ProviderName", provider),
    ("PublisherName", provider),
    ("RegionId", |it| text(&it.provider_member)),
    ("RegionName", provider),
    ("ResourceId", |it| of_run(it, |run| run.receipt.clone())),
    ("ResourceName", |it| of_run(it, |run| run.task.clone())),
    ("ResourceType", |it| of_run(it, |run| text(&run.kind))),
    ("ServiceCategory", |_| "Compute".to_owned()),
    ("ServiceName", |_| "Causeway".to_owned()),
    ("ServiceSubcategory", |_| "Other (Compute)".to_owned()),
    ("SubAccountId", project),
    ("SubAccountName", project),
    ("x_Pool", |it| optional(&it.pool)),
    ("x_Class", |it| optional(&it.class)),
    ("x_Cores", |it| of_run(it, |run| decimal(i128::from(run.cpu_milli) * 1000))),
    ("x_MemoryBytes", |it| of_run(it, |run| run.memory_bytes.to_string())),
    ("x_Chips", |it| of_run(it, |run| decimal(i128::from(run.chip_milli) * 1000))),
    ("x_Measure", |it| of_run(it, measure)),
    ("x_MeasureUnit", |it| of_run(it, |run| optional(&run.measure_unit))),
    ("x_FreeMilliseconds", |it| of_run(it, free_time)),
    ("x_Note", |it| of_run(it, |run| optional(&run.note))),
    ("x_User", |it| optional(&it.user)),
    ("x_TaskName", |it| optional(&it.task_name)),
    ("x_ChipModel", |it| optional(&it.chip_model)),
    ("x_ChipHours", |it| millionths(it.chip_hours_micro)),
    ("x_DiscountPercent", discount),
];

/// The category, frequency and description.
fn category(charge: &DetailedCharge) -> (&'static str, &'static str, &'static str) {
    match charge.kind {
        ChargeKind::Usage => ("Usage", "Usage-Based", "Running time"),
        ChargeKind::Correction => ("Usage", "Usage-Based", "Correction of a run in a closed month"),
        ChargeKind::Adjustment => ("Adjustment", "One-Time", "Difference between the statement and the receipts"),
        ChargeKind::Rebate => ("Credit", "One-Time", "Volume rebate"),
        ChargeKind::Tax => ("Tax", "Usage-Based", "Tax"),
    }
}

/// FOCUS has no fractions of seconds. Drops them, and adds `later_s`.
fn second(at: &str, later_s: i64) -> String {
    let whole = at.parse().and_then(|at: Timestamp| Timestamp::from_second(at.as_second() + later_s));
    whole.map_or_else(|_| text(at), |at| at.to_string())
}

fn hours(run: &ChargedRun) -> String {
    format!("{:.9}", run.billed_ms as f64 / 3.6e6)
}

fn unit(charge: &DetailedCharge) -> String {
    of_run(charge, |_| "Hours".to_owned())
}

fn provider(charge: &DetailedCharge) -> String {
    text(&charge.provider)
}

fn project(charge: &DetailedCharge) -> String {
    of_run(charge, |run| optional(&run.project))
}
