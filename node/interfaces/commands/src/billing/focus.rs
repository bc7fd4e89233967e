//! The columns of FOCUS 1.2, the FinOps Foundation's format for cost and usage. `make focus` runs its validator.
//!
//! Standard columns hold only ASCII, which the validator requires; free text is in the `x_` columns.

use super::charges::{
    Field, amount, credit, discount, free_time, is_average_price, measure, millionths, of_run, optional, product,
    quantity, unit_price,
};
use crate::spreadsheet::text;
use consensus_billing::money::decimal;
use jiff::Timestamp;
use node_api::billing::invoice::{ChargeKind, ChargeView, ChargedRun};
use node_api::products::{InvoiceUnit, Pricing, Product};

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
    ("ConsumedQuantity", |it| untimed(it).map_or_else(|| of_run(it, hours), quantity)),
    ("ConsumedUnit", |it| unit(it, untimed(it))),
    ("ContractedCost", amount),
    ("EffectiveCost", amount),
    ("InvoiceId", |it| optional(&it.invoice)),
    ("InvoiceIssuerName", provider),
    ("ListCost", |it| decimal(it.list_amount_micro.unwrap_or(it.amount_micro).into())),
    ("PricingQuantity", |it| it.pricing.map_or_else(|| of_run(it, hours), quantity)),
    ("PricingUnit", |it| unit(it, it.pricing)),
    ("ProviderName", provider),
    ("PublisherName", provider),
    ("RegionId", |it| text(&it.provider_member)),
    ("RegionName", provider),
    ("ResourceId", |it| of_run(it, |run| run.receipt.clone())),
    ("ResourceName", |it| of_run(it, |run| run.task.clone())),
    ("ResourceType", |it| of_run(it, |run| text(&run.kind))),
    ("ServiceCategory", |it| service(it).0.to_owned()),
    ("ServiceName", |_| "Causeway".to_owned()),
    ("ServiceSubcategory", |it| service(it).1.to_owned()),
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
    ("x_Product", product),
    ("x_UnitPrice", unit_price),
    ("x_Credit", credit),
    ("x_IsAveragePrice", is_average_price),
];

fn product_of(charge: &ChargeView) -> Product {
    charge.pricing.map(|pricing| pricing.product).unwrap_or_default()
}

/// The pricing of a charge that is not for the time of servers.
fn untimed(charge: &ChargeView) -> Option<Pricing> {
    charge.pricing.filter(|it| matches!(it.product, Product::Storage | Product::Egress | Product::CancellationFee))
}

/// The service's category and subcategory.
fn service(charge: &ChargeView) -> (&'static str, &'static str) {
    match product_of(charge) {
        Product::Storage => ("Storage", "Other (Storage)"),
        Product::Egress => ("Networking", "Other (Networking)"),
        _ => ("Compute", "Other (Compute)"),
    }
}

fn description(product: Product) -> &'static str {
    match product {
        Product::Compute | Product::Machine | Product::Reservation => "Running time",
        Product::Spot => "Running time on spot capacity",
        Product::Service => "Running time of a service",
        Product::Workspace => "Running time of a workspace",
        Product::Booking => "Booked servers in service",
        Product::BookedRun => "Run on a booking",
        Product::CancellationFee => "Fee for cancelling a booking",
        Product::Storage => "Stored data",
        Product::Egress => "Data sent out of the region",
    }
}

/// The category, frequency and description.
fn category(charge: &ChargeView) -> (&'static str, &'static str, &'static str) {
    match charge.kind {
        ChargeKind::Usage => ("Usage", "Usage-Based", description(product_of(charge))),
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

/// Without `pricing`, a run's quantity is its time.
fn unit(charge: &ChargeView, pricing: Option<Pricing>) -> String {
    let Some(pricing) = pricing else { return of_run(charge, |_| "Hours".to_owned()) };
    let name = match pricing.unit {
        InvoiceUnit::ChipHour => "Chip-Hours",
        InvoiceUnit::CoreHour => "Core-Hours",
        InvoiceUnit::Hour => "Hours",
        InvoiceUnit::GibHour => "GiB-Hours",
        InvoiceUnit::Gib => "GiB",
        InvoiceUnit::Fee => "Units",
    };
    name.to_owned()
}

fn provider(charge: &ChargeView) -> String {
    text(&charge.provider)
}

fn project(charge: &ChargeView) -> String {
    of_run(charge, |run| optional(&run.project))
}
