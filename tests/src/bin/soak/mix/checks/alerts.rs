//! What a region reports to its operator: alerts, and the verdict of `doctor`.

use crate::mix::findings::{Check, Findings};
use crate::mix::region::Region;
use crate::mix::world::World;
use anyhow::{Context as _, ensure};
use serde_json::Value;

pub const CLOCK_NOT_CREDIBLE: &str = "clock_not_credible";
pub const STORAGE_NOT_OWNED: &str = "storage_not_owned";
/// The faults that every event ends. `storage_rolled_back` reports an event, and stays open.
const HEALED: [&str; 3] = [CLOCK_NOT_CREDIBLE, STORAGE_NOT_OWNED, "storage_engine_failed"];

fn list(region: &Region, kind: &str) -> anyhow::Result<Vec<Value>> {
    let mut alerts = region.list(None, "alerts", &[])?;
    alerts.retain(|alert| alert["kind"] == kind);
    Ok(alerts)
}

/// How often this kind was raised. A repeated event may only add to the count of an earlier alert.
pub fn count(region: &Region, kind: &str) -> anyhow::Result<u64> {
    Ok(list(region, kind)?.iter().map(|alert| alert["count"].as_u64().unwrap_or(1)).sum())
}

/// Waits for an open alert of this kind whose text contains `subject`.
pub fn wait_until_open(world: &World, region: &Region, kind: &str, subject: &str) -> anyhow::Result<()> {
    world.shell.eventually(|| {
        let alerts = list(region, kind)?;
        let is_open = alerts.iter().any(|alert| alert["closed_at"].is_null() && alert.to_string().contains(subject));
        ensure!(is_open, "{} has no open alert {kind} that names {subject}, only {}", region.name, Value::from(alerts));
        Ok(())
    })
}

/// Runs `doctor`. Its error has the whole report.
pub fn doctor(world: &World, region: &Region) -> anyhow::Result<()> {
    let line = format!("causeway --data-dir {} doctor >&2", region.node.name);
    world.shell.query(&line).map(drop).with_context(|| format!("`doctor` fails at {}", region.name))
}

pub fn wait_until_doctor_fails(world: &World, region: &Region) -> anyhow::Result<()> {
    world.shell.eventually(|| {
        ensure!(doctor(world, region).is_err(), "`doctor` finds nothing wrong at {}", region.name);
        Ok(())
    })
}

/// Alerts close some time after their fault, so this is checked once, at the end. Only the first of each kind counts,
/// because a fault that returns keeps its alert for 15 minutes.
pub fn check_closed(world: &World, findings: &mut Findings) {
    for region in &world.regions {
        for kind in HEALED {
            let closed = world.shell.eventually(|| {
                let alerts = list(region, kind)?;
                if let Some(first) = alerts.iter().min_by_key(|alert| alert["id"].as_u64()) {
                    ensure!(!first["closed_at"].is_null(), "its fault is over, but it is still open: {first}");
                }
                Ok(())
            });
            findings.record(Check::Alerts, &format!("{kind} at {}", region.name), closed);
        }
    }
}
