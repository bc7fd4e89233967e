//! No guest runs unpriced. The mix gives no pool away, so each run of another region has a price.
//!
//! A run on a booking has none, and its receipt does not name the booking. So a region's runs in a pool in which it has
//! booked servers are left out.

use super::Problems;
use crate::mix::text;
use crate::mix::world::World;
use anyhow::anyhow;
use serde_json::Value;

pub(super) fn check(world: &World) -> anyhow::Result<Problems> {
    let mut problems = Problems::new();
    for region in &world.regions {
        let sales = region.list(None, "receipts", &[("side", "provider")])?;

        for run in sales.iter().filter(|sale| is_free_guest(sale)) {
            if !sales.iter().any(|sale| may_pay_for(sale, run)) {
                problems.insert(text(run, "id").to_owned(), anyhow!("a guest has run without a price: {run}"));
            }
        }
    }
    Ok(problems)
}

fn is_free_guest(sale: &Value) -> bool {
    let has_run = sale["kind"] == "task" && sale["billed_ms"].as_u64() > Some(0);
    has_run && sale["buyer"] != sale["provider"] && sale["price_hour_micro"] == 0
}

fn may_pay_for(sale: &Value, run: &Value) -> bool {
    let is_booking = sale["kind"] == "reservation";
    is_booking && sale["pool"] == run["pool"] && sale["buyer"] == run["buyer"]
}
