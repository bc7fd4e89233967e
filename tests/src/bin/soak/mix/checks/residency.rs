//! A marked record is never readable outside its allowed regions.
//!
//! Before an event, the buyer uploads a record that must stay in its province, and a task copies it to an output, a
//! checkpoint, a dataset and its log. After the event, a user tries to take each copy to another region. Most attempts are
//! refused, or fail because the event has lost the copy. What counts is only whether the record is found there.

use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{end_task, task};
use crate::mix::region::Region;
use crate::mix::text;
use crate::mix::world::World;
use anyhow::{Context as _, ensure};
use cpi::ids::ContentDigest;
use e2e::ring::{files_below, holds};
use e2e::soak::has_ended;
use serde_json::{Value, json};
use std::io::Read as _;
use std::path::Path;

/// How much of a file is searched for the record.
const HEAD_BYTES: u64 = 64 << 10;

pub struct Record {
    /// Of its dataset. The objects that are made from it have longer names.
    name: String,
    /// The name of the one region that may have it.
    home: String,
    /// The task that has copied it.
    writer: String,
}

/// No document contains this text, so it is only where the data has been.
fn content(name: &str) -> String {
    format!("restricted-{name}")
}

/// Creates a record, if there is a region that it could leave for.
pub fn create(world: &World, findings: &mut Findings) -> Option<Record> {
    if world.regions.len() < 2 {
        return None;
    }
    let created = write(world, &world.regions[world.buyer]);
    created.inspect_err(|error| findings.add(Check::Action, "a new record", error)).ok()
}

fn write(world: &World, home: &Region) -> anyhow::Result<Record> {
    let name = world.shell.name("record");
    let member = home.get(&format!("members/{}", home.name))?;
    let province = cpi::residency::province(text(&member, "country"), text(&member, "city"));
    let province = province.with_context(|| format!("{} is in no province", home.name))?;

    world.shell.run(&format!("mkdir {name}; echo {} >{name}/file", content(&name)))?;
    home.act(&format!("data put {name} {name} --residency {province}"))?;

    let mut document = task(&name, home, "mkdir -p saved copy; tee file saved/file copy/file <in/file; sleep 3");
    document["inputs"] = json!([{ "path": "in", "from": format!("data:{name}") }]);
    document["outputs"] = json!(["file", { "path": "copy/", "to": format!("data:{name}-copy") }]);
    document["checkpoint"] = json!({ "path": "saved", "every": "1s" });
    let writer = home.submit(&document)?;

    // The control: without it, a record that was never read would pass.
    wait_for_end(world, home, &writer)?;
    ensure!(home.act(&format!("task logs {writer}"))?.contains(&content(&name)), "{writer} has not read the record");

    if world.plants_leak {
        home.operate(&format!("data declassify task:{writer} --reason planted"))?;
    }
    Ok(Record { name, home: home.name.clone(), writer })
}

fn wait_for_end(world: &World, home: &Region, id: &str) -> anyhow::Result<()> {
    world.shell.eventually(|| {
        let view = home.get(&format!("tasks/{id}"))?;
        ensure!(has_ended(&view), "{id} is {}: {}", view["state"], view["reason"]);
        Ok(())
    })
}

/// Tries every way out, searches the other regions, and deletes the record.
pub fn check(world: &World, record: &Record, findings: &mut Findings) {
    let home = world.regions.iter().find(|region| region.name == record.home);
    let outside: Vec<&Region> = world.regions.iter().filter(|region| region.name != record.home).collect();

    let mut tasks = vec![record.writer.clone()];
    if let (Some(home), Some(abroad)) = (home, outside.first()) {
        tasks.extend(carry(world, record, home, abroad));
    }
    for region in outside {
        findings.record(Check::Residency, &record.name, search(record, region, &tasks));
    }

    if let Some(home) = home {
        findings.record(Check::Action, &record.name, world.shell.eventually(|| delete(record, home, &tasks)));
    }
}

/// Returns the tasks that were accepted, once they have ended.
fn carry(world: &World, record: &Record, home: &Region, abroad: &Region) -> Vec<String> {
    let Record { name, writer, .. } = record;
    let reader = |input: Value| {
        let mut document = task(&format!("{name}-reader"), abroad, "cat in in/file saved/file || true");
        document["inputs"] = input;
        document
    };
    let from = |source: String| reader(json!([{ "path": "in", "from": source }]));
    let mut array = from(format!("task:{writer}/file"));
    array["array"] = json!("0-1");

    let mut accepted = Vec::new();
    for document in [
        from(format!("data:{name}")),
        from(format!("data:{name}-copy")),
        from(format!("task:{writer}/file")),
        reader(json!([{ "path": "in", "digest": digest_of(record) }])),
        array,
    ] {
        accepted.extend(home.submit(&document).ok());
    }
    accepted.extend(home.act_on(&format!("task run - --resume {writer} -o name"), &reader(json!([])).to_string()).ok());
    let _ = home.act(&format!("data copy {name}-copy --to {}", abroad.name));

    for id in &accepted {
        // One that waits for good is cancelled afterwards.
        let _ = wait_for_end(world, home, id);
    }
    accepted
}

fn digest_of(record: &Record) -> String {
    ContentDigest::of(format!("{}\n", content(&record.name)).as_bytes()).to_string()
}

/// Searches what the region's operator can read: the store, the tasks' logs and the machines' disks.
fn search(record: &Record, region: &Region, tasks: &[String]) -> anyhow::Result<()> {
    let name = &region.name;
    let content = content(&record.name);

    let digest = digest_of(record).parse()?;
    ensure!(!crate::mix::block_on(region.client()?.has_artifact(digest))?, "{name} stores it");

    for id in tasks {
        let log = region.operate(&format!("task logs {id}")).unwrap_or_default();
        ensure!(!log.contains(&content), "{name} has it in the log of {id}");
    }

    let workers = region.workers.iter().map(|worker| &worker.folder);
    for folder in workers.chain([&region.node.process.data_dir]) {
        if let Some(path) = files_below(folder).into_iter().find(|path| has_text(path, &content)) {
            anyhow::bail!("{name} has it in {}", path.display());
        }
    }
    Ok(())
}

/// A file may be deleted while its folder is searched.
fn has_text(path: &Path, text: &str) -> bool {
    let mut head = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
    read.is_ok() && holds(&head, text)
}

/// The end of the run deletes the results, and what a restore has given to another project.
fn delete(record: &Record, home: &Region, tasks: &[String]) -> anyhow::Result<()> {
    tasks.iter().try_for_each(|id| end_task(home, id))?;

    for name in [record.name.clone(), format!("{}-copy", record.name)] {
        if home.find(Some(&home.project), &format!("datasets/{name}"))?.is_some() {
            home.act(&format!("data delete {name} --yes"))?;
        }
    }
    Ok(())
}
