//! A run hangs, or reaches its pool's time limit. Its task must continue, and pay only for the work that it keeps.
//!
//! A learned timeout is at least an hour, so the hanging task sets its own. Workers have no time limit, so the limited pool
//! is on the fake plugin.

use super::nodes;
use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{end_task, task};
use crate::mix::region::Region;
use crate::mix::shell::append;
use crate::mix::world::World;
use anyhow::ensure;
use e2e::soak::has_ended;
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;

const STALL_TIMEOUT_MS: u64 = 20_000;
/// It saves and hangs. Its next run succeeds.
const HANGING: &str = "[ -e ck/step ] && exit 0; sleep 2; mkdir -p ck; echo 1 >ck/step; echo saved; exec sleep 30d";

const FAKE_PLUGIN: &str = "causeway-adapter-fake";
/// The name of the plugin and of its pool, whose server is too small for the tasks of other events.
const LIMITED: &str = "limited";
const POOL_LIMIT_MS: u64 = 12_000;
const SAVE_AFTER_MS: u64 = 3_000;
/// What the limited task has left after two runs.
const LAST_RUN_MS: u64 = 9_000;

/// One task hangs after a save, and the seller's node restarts meanwhile. Another is as quiet, but has no timeout.
pub fn hang(world: &mut World, outage: Duration, findings: &mut Findings) -> anyhow::Result<()> {
    let hung = submit_hanging(world, "hung", Some(STALL_TIMEOUT_MS))?;
    let quiet = submit_hanging(world, "quiet", None)?;

    let seller = world.seller;
    nodes::restart(world, seller, outage)?;
    world.wait_until_whole()?;

    let home = &world.regions[world.buyer];
    findings.record(Check::Progress, &hung, expect_end(world, home, &hung, "succeeded", 2));
    findings.record(Check::Limits, &hung, expect_bill(world, home, &hung, 2, 0..STALL_TIMEOUT_MS));
    findings.record(Check::Continuity, &quiet, expect_first_run(home, &quiet));

    world.shell.eventually(|| end_task(home, &quiet).and(end_task(home, &hung)))
}

/// Returns the task's id once its checkpoint is stored.
fn submit_hanging(world: &World, name: &str, timeout_ms: Option<u64>) -> anyhow::Result<String> {
    let home = &world.regions[world.buyer];
    let mut document = task(&world.shell.name(name), &world.regions[world.seller], HANGING);
    document["checkpoint"] = json!({ "path": "ck", "every": "1s" });
    if let Some(ms) = timeout_ms {
        document["stall_timeout"] = json!(format!("{}s", ms / 1000));
    }

    let id = home.submit(&document)?;
    world.shell.eventually(|| {
        let events = home.list(None, &format!("tasks/{id}/events"), &[])?;
        ensure!(Value::from(events).to_string().contains("saved checkpoint"), "{id} has saved nothing");
        Ok(())
    })?;
    Ok(id)
}

/// A task saves early in each run. Its pool ends two runs, and its own limit the third.
pub fn reach_pool_limit(world: &mut World, findings: &mut Findings) -> anyhow::Result<()> {
    // The folder of `--programs` may have only `causeway`.
    if !world.shell.programs.join(FAKE_PLUGIN).exists() {
        world.shell.note(&format!("no pool has a time limit, since {FAKE_PLUGIN} is missing"));
        return Ok(());
    }
    add_limited_pool(world)?;

    let seller = &world.regions[world.seller];
    let home = &world.regions[world.buyer];
    let id = home.submit(&json!({
        "name": world.shell.name("limited"),
        "command": ["train"],
        "resources": { "cpu": 0.1, "memory": "16Mi", "storage": "16Mi" },
        "placement": { "regions": [seller.name], "filter": format!("pool = {LIMITED}") },
        "checkpoint": { "path": "ck", "every": "1s" },
        "max_runtime": format!("{}s", (2 * POOL_LIMIT_MS + LAST_RUN_MS) / 1000),
    }))?;

    // Each bound is half of a run's unsaved time from the right figure.
    let saved_ms = 2 * SAVE_AFTER_MS + LAST_RUN_MS;
    let tolerance_ms = (POOL_LIMIT_MS - SAVE_AFTER_MS) / 2;
    let expected_ms = saved_ms - tolerance_ms..saved_ms + tolerance_ms;
    findings.record(Check::Progress, &id, expect_end(world, home, &id, "failed", 3));
    findings.record(Check::Limits, &id, expect_bill(world, home, &id, 3, expected_ms));

    world.shell.eventually(|| end_task(home, &id))
}

/// Gives the seller the limited pool, unless an earlier event has, and waits until the buyer sees it.
fn add_limited_pool(world: &mut World) -> anyhow::Result<()> {
    let at = world.seller;
    let config = world.regions[at].node.process.config.clone();
    if !std::fs::read_to_string(&config)?.contains(&format!("backend = '{LIMITED}'")) {
        append(&config, &install_plugin(world)?)?;
        nodes::restart(world, at, Duration::ZERO)?;
        world.wait_until_whole()?;
    }

    let seller = &world.regions[at];
    world.shell.eventually(|| seller.set_tariff(LIMITED, 1, ""))?;
    world.shell.eventually(|| {
        let pools = world.regions[world.buyer].list(None, "pools", &[])?;
        let is_ready = |pool: &Value| pool["region"] == seller.name && pool["name"] == LIMITED && pool["down"] != true;
        ensure!(pools.iter().any(is_ready), "the pool {LIMITED} is not listed");
        Ok(())
    })
}

/// Copies the plugin to the seller's folder of plugins, and returns its configuration.
fn install_plugin(world: &World) -> anyhow::Result<String> {
    let shell = &world.shell;
    let folder = shell.folder.join(format!("plugins-{}", world.regions[world.seller].name)).display().to_string();
    let program = shell.programs.join(FAKE_PLUGIN).display().to_string();
    shell.run(&format!("mkdir -p -m 700 '{folder}' '{folder}-fake'; install --strip '{program}' '{folder}/fake'"))?;
    let digest = shell.query(&format!("sha256sum '{folder}/fake' | cut -c -64"))?;

    let platform = json!({
        "limits": { LIMITED: { "runtime_ms_max": POOL_LIMIT_MS } },
        "script": { "run_ms": 3_600_000, "save_after_ms": SAVE_AFTER_MS },
    });
    std::fs::write(format!("{folder}-fake/platform"), platform.to_string())?;

    Ok(format!(
        "\n[[adapters.plugin]]\nname = '{LIMITED}'\npath = '{folder}/fake'\nsha256 = 'sha256:{digest}'\n\
         config = {{ checkpoints = true, files_dir = '{folder}-fake', platform_file = '{folder}-fake/platform' }}\n\
         [[pools]]\nname = '{LIMITED}'\nbackend = '{LIMITED}'\nclass = 'GC'\nfirmness = 'held'\n\
         [[pools.classes]]\nname = 'tiny'\ncpu_model = 'GENCPU'\nservers = 1\n\
         per_server = {{ cpu_milli = 200, memory_bytes = 33554432, storage_bytes = 1073741824, chip_milli = 0 }}\n"
    ))
}

fn expect_end(world: &World, home: &Region, id: &str, state: &str, runs: u64) -> anyhow::Result<()> {
    let view = world.shell.eventually(|| {
        let view = home.get(&format!("tasks/{id}"))?;
        ensure!(has_ended(&view), "it is still {} after {} runs: {}", view["state"], view["runs"], view["reason"]);
        Ok(view)
    })?;

    ensure!(
        view["state"] == state && view["runs"] == runs,
        "it should have {state} after {runs} runs, but has {} after {}: {}",
        view["state"],
        view["runs"],
        view["reason"]
    );
    Ok(())
}

fn expect_first_run(home: &Region, id: &str) -> anyhow::Result<()> {
    let view = home.get(&format!("tasks/{id}"))?;
    let has_gone_on = view["state"] == "running" && view["runs"] == 1;

    ensure!(has_gone_on, "it is {} after {} runs: {}", view["state"], view["runs"], view["reason"]);
    Ok(())
}

/// Waits until both regions have signed a receipt for each run, and these charge a time in `expected_ms`.
fn expect_bill(world: &World, home: &Region, id: &str, runs: usize, expected_ms: Range<u64>) -> anyhow::Result<()> {
    world.shell.eventually(|| {
        let mut receipts = home.list(None, "receipts", &[("project", &home.project)])?;
        receipts.retain(|receipt| receipt["task"] == id);

        let is_final = receipts.len() == runs && receipts.iter().all(|receipt| receipt["state"] == "confirmed");
        let billed_ms: u64 = receipts.iter().filter_map(|receipt| receipt["billed_ms"].as_u64()).sum();
        ensure!(
            is_final && expected_ms.contains(&billed_ms),
            "it should be charged {expected_ms:?} ms, but its receipts are {}",
            Value::from(receipts)
        );
        Ok(())
    })
}
