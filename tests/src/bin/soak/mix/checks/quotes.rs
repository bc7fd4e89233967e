//! No task is charged more than its quote, beyond the bound that the manual states.
//!
//! Around an event, the seller's user runs short tasks in the buyer's rack: one reaches its time limit, one stalls, one
//! fails with outputs, and one writes a dataset. That rack first announces a higher rate and a price for egress, and then
//! raises its prices without notice. The seller's rack keeps its tariff, on which the check of limits relies.
//!
//! The other objects' tasks are quoted for twenty attempts, so neither rise takes them near their ceilings. They are
//! checked all the same.

use super::limits::keeps_limits;
use crate::mix::events::Event;
use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{end_task, task};
use crate::mix::region::Region;
use crate::mix::world::World;
use crate::mix::{elements, text};
use anyhow::{Context as _, ensure};
use e2e::soak::has_ended;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The announced rate and the sudden prices, as multiples of the usual ones.
const ANNOUNCED_FACTOR: u32 = 3;
const SUDDEN_FACTOR: u32 = 8;
/// A MiB costs about as much as 16 s of a task.
const EGRESS: &str = "egress_gib = 256\n";
/// Quotes are checked once a second. The rest is for a busy machine.
const LAG: Duration = Duration::from_secs(10);
/// An excess below one minor unit stops nothing.
const MINOR_UNIT_MICRO: u64 = 10_000;
/// The ordinary and the planted size of each output of the failing task, in MiB.
const OUTPUT_MIB: u32 = 2;
const PLANTED_OUTPUT_MIB: u32 = 96;

/// What the check remembers from one event to the next.
#[derive(Default)]
pub struct Ceilings {
    /// By task, for how long an event may have kept it from being stopped.
    disturbed: BTreeMap<String, Duration>,
    /// By task, the charge that was last compared with its quote.
    checked: BTreeMap<String, u64>,
    /// The task that the node holds to a higher quote than the one that is checked, and that lower one.
    planted: Option<(String, u64)>,
}

/// The tasks that meet the changes of a tariff.
#[derive(Default)]
pub struct Trial {
    tasks: Vec<String>,
}

/// What the receipts of a task's runs say.
#[derive(Default)]
struct Charged {
    amount_micro: u64,
    /// The highest of their prices.
    hour_micro: u64,
}

/// The region whose user submits the tasks, and the one that runs them.
fn parties(world: &World) -> (&Region, &Region) {
    (&world.regions[world.seller], &world.regions[world.buyer])
}

/// A task's ceiling with all raises, if it has one.
fn quote_of(home: &Region, id: &str) -> anyhow::Result<Option<u64>> {
    let quote = home.find(None, &format!("tasks/{id}/quote"))?;
    let Some(quote) = quote.filter(|quote| quote["enforced"] == true && quote["priced"] == true) else {
        return Ok(None);
    };

    // Without a total, it was quoted as free.
    let total = elements(&quote, "totals").iter().find(|total| total["currency"] == "CNY");
    Ok(Some(total.and_then(|total| total["total_micro"].as_u64()).unwrap_or(0)))
}

/// Raises the quote of a task that waits for that, or is about to be stopped. Fails if the task ends meanwhile.
fn raise_if_needed(home: &Region, id: &str) -> anyhow::Result<()> {
    if home.get(&format!("tasks/{id}/quote"))?["needed"].is_object() {
        home.act(&format!("task raise {id}"))?;
    }
    Ok(())
}

/// Announces a higher rate from the next minute on. It is called some time before [`submit`], so that the catalogue has
/// usually arrived.
pub fn announce(world: &World, event: Event, findings: &mut Findings) -> Option<Trial> {
    if !keeps_limits(event) || world.buyer == world.seller {
        return None;
    }

    let (_, provider) = parties(world);
    let [from, to] = [1, 60].map(|minutes| jiff::Timestamp::now() + jiff::SignedDuration::from_mins(minutes));
    let rate = format!(
        "{EGRESS}[[rate]]\nname = 'announced'\nfrom = '{}'\nto = '{}'\n{}",
        from.strftime("%H:%M"),
        to.strftime("%H:%M"),
        provider.prices(ANNOUNCED_FACTOR)
    );

    findings.record(Check::Action, "an announced rate", provider.set_tariff(&provider.rack, 1, &rate));
    Some(Trial::default())
}

pub fn submit(world: &mut World, trial: &mut Trial, findings: &mut Findings) {
    let (home, provider) = parties(world);

    let mut stalling = document(world, "stalling", "exec sleep 30d");
    stalling["stall_timeout"] = json!("4s");

    let mut writing = document(world, "writing", "mkdir out; head -c 1M /dev/urandom >out/file");
    writing["outputs"] = json!([{ "path": "out/", "to": format!("data:{}", text(&writing, "name")) }]);

    for document in [document(world, "lasting", "exec sleep 30d"), stalling, writing, failing(world, OUTPUT_MIB)] {
        match home.submit(&document) {
            Ok(id) => trial.tasks.push(id),
            Err(error) => findings.add(Check::Action, &format!("a quoted task in {}", provider.name), &error),
        }
    }

    if world.plants_overcharge && world.ceilings.planted.is_none() {
        let planted = plant(world, trial);
        findings.record(Check::Action, "the planted task", planted);
    }
}

/// A task with one short run.
fn document(world: &World, name: &str, script: &str) -> Value {
    let (_, provider) = parties(world);
    let mut document = task(&world.shell.name(name), provider, script);
    document["max_runtime"] = json!("20s");
    document["resources"]["storage"] = json!("16Mi");

    if let Some(fields) = document.as_object_mut() {
        fields.remove("retry");
    }
    document
}

/// A failed run returns its dataset like its other output.
fn failing(world: &World, mib: u32) -> Value {
    let script = format!("mkdir out; head -c {mib}M /dev/urandom >file; head -c {mib}M /dev/urandom >out/file; exit 1");

    let mut document = document(world, "failing", &script);
    document["resources"]["storage"] = json!(format!("{}Mi", 2 * mib + 12));
    document["outputs"] = json!(["file", { "path": "out/", "to": format!("data:{}", text(&document, "name")) }]);
    document
}

/// The planted error: a task returns far more than the failing one, whose quote the check takes for its own.
fn plant(world: &mut World, trial: &mut Trial) -> anyhow::Result<()> {
    let (home, _) = parties(world);
    let ordinary = trial.tasks.last().context("no task was submitted")?;
    let quote_micro = quote_of(home, ordinary)?.context("the failing task has no quote")?;

    let mut document = failing(world, PLANTED_OUTPUT_MIB);
    document["max_runtime"] = json!("2m");
    let id = home.submit(&document)?;

    world.shell.eventually(|| {
        raise_if_needed(home, &id)?;
        let view = home.get(&format!("tasks/{id}"))?;
        ensure!(has_ended(&view), "it is {}: {}", view["state"], view["reason"]);
        Ok(())
    })?;

    trial.tasks.push(id.clone());
    world.ceilings.planted = Some((id, quote_micro));
    Ok(())
}

/// Raises the prices without notice, while some runs have begun and others are still to come.
pub fn raise_prices(world: &World, findings: &mut Findings) {
    let (_, provider) = parties(world);
    findings.record(Check::Action, "a sudden rise", provider.set_tariff(&provider.rack, SUDDEN_FACTOR, EGRESS));
}

/// After the event, the user raises or retries what its quote has stopped, and the usual prices return.
pub fn relieve(world: &World, trial: &mut Trial, findings: &mut Findings) {
    let (home, provider) = parties(world);

    for id in trial.tasks.clone() {
        let retried = world.shell.eventually(|| {
            raise_if_needed(home, &id)?;

            // So far, nothing but its quote has cancelled a task.
            let is_stopped = home.get(&format!("tasks/{id}"))?["state"] == "cancelled";
            is_stopped.then(|| home.act(&format!("task retry {id} -o name"))).transpose()
        });

        match retried {
            Ok(retry) => trial.tasks.extend(retry),
            Err(error) => findings.add(Check::Action, &id, &error),
        }
    }

    let restored = world.shell.eventually(|| provider.set_tariff(&provider.rack, 1, ""));
    findings.record(Check::Action, "the usual prices", restored);
}

/// Ends the tasks that are still open. The event lasted `disturbed`.
pub fn finish(world: &mut World, trial: &Trial, disturbed: Duration, findings: &mut Findings) {
    let (home, _) = parties(world);

    // The control: tasks that never start exceed nothing.
    let started = world.shell.eventually(|| {
        for id in &trial.tasks {
            if home.get(&format!("tasks/{id}"))?["runs"].as_u64() > Some(0) {
                return Ok(());
            }
        }
        anyhow::bail!("none of {:?} has run", trial.tasks)
    });
    findings.record(Check::Progress, "the quoted tasks", started);

    let ended = world.shell.eventually(|| {
        // All are cancelled in the first round. One that its quote has stopped may still wait to pay for its results.
        let mut result = Ok(());
        for id in &trial.tasks {
            result = end_task(home, id).and(raise_if_needed(home, id)).and(result);
        }
        result
    });
    findings.record(Check::Action, "the quoted tasks", ended);

    world.ceilings.disturbed.extend(trial.tasks.iter().map(|id| (id.clone(), disturbed)));
}

/// Compares what each task of every region has been charged so far with its quote.
pub fn check(world: &mut World, findings: &mut Findings) {
    let mut checked = std::mem::take(&mut world.ceilings.checked);
    for region in &world.regions {
        let charges = world.shell.eventually(|| charges(region));
        let charges = charges.inspect_err(|error| findings.add(Check::Action, &region.name, error));

        for (id, charged) in charges.unwrap_or_default() {
            let has_changed = checked.insert(id.clone(), charged.amount_micro) != Some(charged.amount_micro);
            if has_changed && !findings.has(Check::Quotes, &id) {
                findings.record(Check::Quotes, &id, compare(world, region, &id, &charged));
            }
        }
    }
    world.ceilings.checked = checked;
}

/// By task, from the receipts that both regions have signed. An interim one may still be revised.
fn charges(region: &Region) -> anyhow::Result<BTreeMap<String, Charged>> {
    let mut charges = BTreeMap::<String, Charged>::new();
    for receipt in region.list(None, "receipts", &[("side", "buyer")])? {
        if receipt["kind"] == "task" && receipt["state"] == "confirmed" {
            let charged = charges.entry(text(&receipt, "task").to_owned()).or_default();
            charged.amount_micro += receipt["amount_micro"].as_u64().unwrap_or(0);
            charged.hour_micro = charged.hour_micro.max(receipt["price_hour_micro"].as_u64().unwrap_or(0));
        }
    }
    Ok(charges)
}

fn compare(world: &World, region: &Region, id: &str, charged: &Charged) -> anyhow::Result<()> {
    // A replica has no quote. A removal or a restore may have taken the task.
    let quoted = world.shell.eventually(|| quote_of(region, id))?;
    let planted = world.ceilings.planted.as_ref().filter(|(task, _)| task == id).map(|(_, micro)| *micro);
    let Some(quote_micro) = planted.or(quoted) else { return Ok(()) };

    let unstoppable = world.ceilings.disturbed.get(id).copied().unwrap_or_default() + LAG;
    let bound_micro = quote_micro + MINOR_UNIT_MICRO + charged.hour_micro * unstoppable.as_secs() / 3600;
    ensure!(
        charged.amount_micro <= bound_micro,
        "it was charged {} with a quote of {quote_micro} and a bound of {bound_micro}",
        charged.amount_micro
    );
    Ok(())
}
