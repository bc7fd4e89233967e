//! Reads an object back as its user would. Every obstacle has been removed, so nothing may still wait.

use crate::mix::objects::{Kind, LARGE_BYTES, Object, is_booked, task};
use crate::mix::region::{REQUEST_TIMEOUT, Region};
use crate::mix::world::World;
use crate::mix::{block_on, elements, text};
use anyhow::{Context as _, bail, ensure};
use e2e::soak::has_ended;
use node_cli::{Client, Target};
use serde_json::{Value, json};
use std::fmt;
use std::time::Duration;

pub enum Status {
    Intact,
    /// As the manual allows, and its owner can see that.
    Lost,
}

/// The error of an object that waits, with the reason that it gives.
#[derive(Debug)]
pub struct Waiting(String);

impl fmt::Display for Waiting {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "nothing is in its way, but {}", self.0)
    }
}

impl std::error::Error for Waiting {}

/// The reason that a view gives for its state.
fn reason(view: &Value) -> Option<String> {
    if view["reason"].is_object() {
        return Some(format!("{}, {}", text(&view["reason"], "code"), text(&view["reason"], "detail")));
    }
    let own = view["detail"].as_str().or(view["problem"].as_str()).map(str::to_owned);
    own.or_else(|| elements(view, "replicas").iter().find_map(reason))
}

fn describe(view: &Value) -> String {
    format!("{} is {}: {}", text(view, "name"), text(view, "state"), reason(view).as_deref().unwrap_or("no reason"))
}

fn waits(object: &Object, view: &Value) -> anyhow::Result<Status> {
    if object.allowed.waiting && reason(view).is_some() {
        return Ok(Status::Lost);
    }
    Err(Waiting(describe(view)).into())
}

fn lost(object: &Object, report: &str) -> anyhow::Result<Status> {
    ensure!(object.allowed.loss || object.allowed.absence, "no event may have lost it, but {report}");
    Ok(Status::Lost)
}

/// Lost data must also raise an alert.
fn lost_with_alert(home: &Region, object: &Object, name: &str) -> anyhow::Result<Status> {
    let status = lost(object, "it is shown as lost")?;
    let has_alert = home.list(None, "alerts", &[])?.iter().any(|alert| alert.to_string().contains(name));
    ensure!(has_alert, "it is lost, and no alert names it");
    Ok(status)
}

fn compare(found: &str, expected: &str) -> anyhow::Result<Status> {
    ensure!(found == expected, "it holds {found:?} instead of {expected:?}");
    Ok(Status::Intact)
}

/// Takes the next step towards reading `object`, and fails until that is done.
pub fn check(world: &World, object: &mut Object) -> anyhow::Result<Status> {
    let home = &world.regions[object.home];
    if object.kind == Kind::Output && object.is_written {
        return dataset(world, object, &object.name);
    }

    let view = object.view(home)?.filter(|view| view["project"] == home.project);
    let Some(view) = view else {
        ensure!(object.allowed.absence, "its project no longer has it");
        return Ok(Status::Lost);
    };

    let status = match object.kind {
        Kind::Volume if is_lost(&view) => lost_with_alert(home, object, &object.name),
        Kind::Booking if !is_booked(&view) => lost(object, &describe(&view)),
        // It begins when a server is free.
        Kind::Booking if view["state"] == "confirmed" && !object.is_written => return Ok(Status::Intact),
        Kind::Volume | Kind::Booking | Kind::Secret => probe(world, object).with_context(|| describe(&view)),
        Kind::Dataset => dataset(world, object, &object.id),
        Kind::Workspace => return workspace(world, object, &view),
        Kind::Service => service(world, object, &view),
        kind if kind.is_long_task() => long_task(world, object, &view),
        _ => short_task(world, object, &view),
    }?;
    object.is_written = true;
    Ok(status)
}

fn is_lost(volume: &Value) -> bool {
    volume["state"] == "lost" || volume["state"] == "deleted"
}

/// Runs a task that uses the object. A volume's first one writes it.
fn probe(world: &World, object: &mut Object) -> anyhow::Result<Status> {
    let home = &world.regions[object.home];
    let Some(id) = &object.probe else {
        let mut document = task(&format!("probe-{}", object.name), &world.regions[object.provider], "");
        let mut script = object.attach(&mut document);
        if object.kind == Kind::Volume && !object.is_written {
            script = format!("echo {} >used/file", object.content());
        }
        document["run"] = json!(script);

        object.probe = Some(home.submit(&document)?);
        bail!("the task that reads it was just submitted");
    };

    let view = home.get(&format!("tasks/{id}"))?;
    if !has_ended(&view) {
        return Err(Waiting(describe(&view)).into());
    }
    ensure!(view["state"] == "succeeded", "{}", describe(&view));

    object.probe = None;
    Ok(Status::Intact)
}

/// Runs a verb that downloads into the folder `got`, and then `script`.
fn download(world: &World, object: &Object, verb: &str, script: &str) -> anyhow::Result<String> {
    let line = world.regions[object.home].user_line(verb);
    world.shell.query(&format!("rm -rf got; {line} >/dev/null; {script}"))
}

fn exec(world: &World, object: &Object, command: &str) -> anyhow::Result<String> {
    world.shell.query(&world.regions[object.home].user_line(&format!("exec {} -- {command}", object.id)))
}

fn dataset(world: &World, object: &Object, reference: &str) -> anyhow::Result<Status> {
    let home = &world.regions[object.home];
    let view = home.find(Some(&home.project), &format!("datasets/{reference}"))?;
    let view = view.context("the task succeeded, but its dataset does not exist")?;

    let places = elements(&view, "stored_in");
    if places.is_empty() {
        return lost_with_alert(home, object, text(&view, "name"));
    }
    for place in places {
        ensure!(world.regions.iter().any(|region| *place == region.name), "it is stored in {place}, which has left");
    }

    // A download would store a second copy of a new output, so that no event would meet the first alone.
    if object.kind == Kind::Output && !object.is_written {
        return Ok(Status::Intact);
    }
    let found = download(world, object, &format!("data get {reference} got"), "cat got/file");
    compare(&found.with_context(|| format!("it is listed as stored in {}", view["stored_in"]))?, &object.content())
}

fn workspace(world: &World, object: &mut Object, view: &Value) -> anyhow::Result<Status> {
    let home = &world.regions[object.home];
    let volume = home.find(Some(&home.project), &format!("volumes/{}-home", object.name))?;
    if volume.is_none_or(|volume| is_lost(&volume)) {
        return lost_with_alert(home, object, &object.name);
    }
    ensure!(!object.allowed.loss, "its machine is gone, but its volume is not shown as lost");

    match text(view, "state") {
        "stopped" => return Ok(Status::Intact),
        "running" => {}
        _ => return waits(object, view),
    }
    if !object.is_written {
        home.act(&format!("exec {} -- sh -c 'echo {} >~/file'", object.name, object.content()))?;
        object.is_written = true;
    }
    compare(&exec(world, object, "sh -c 'cat ~/file'")?, &object.content())
}

/// A client that has the key of a service.
pub fn service_client(world: &World, service: &Object, timeout: Duration) -> anyhow::Result<Client> {
    let key = std::fs::read_to_string(world.shell.folder.join(&service.name).with_extension("key"))?;
    let url = world.regions[service.home].client()?.base().to_owned();

    let target = Target { url, key: Some(key.trim().to_owned().into()), ca_file: None, node: None };
    Ok(Client::new(target, timeout)?)
}

fn service(world: &World, object: &Object, view: &Value) -> anyhow::Result<Status> {
    if view["state"] != "ready" {
        return waits(object, view);
    }

    let client = service_client(world, object, REQUEST_TIMEOUT)?;
    match block_on(client.post("/openai/v1/completions", json!({ "model": object.name, "prompt": "?" }))) {
        Ok(response) => compare(text(&response, "id"), &object.content()),
        // Its key is newer than the backup too.
        Err(_) if object.allowed.absence => Ok(Status::Lost),
        Err(error) => Err(error.into()),
    }
}

fn long_task(world: &World, object: &mut Object, view: &Value) -> anyhow::Result<Status> {
    if view["state"] == "cancelled" && object.kind == Kind::Dependant {
        // A removal that moves its volume retries it.
        let checkpoints = world.regions[object.home].get(&format!("tasks/{}/checkpoints", object.id))?;
        if let Some(retry) = checkpoints["retried_as"].as_str() {
            object.id = retry.to_owned();
            bail!("it was just retried as {retry}");
        }
    }
    if has_ended(view) {
        return lost(object, &describe(view));
    }
    if view["state"] != "running" || !view["reason"].is_null() {
        return waits(object, view);
    }

    let runs = view["runs"].as_u64();
    ensure!(object.runs.is_none() || object.runs == runs, "it began again on healthy machines: {}", view["ended_runs"]);

    if object.kind == Kind::Gang {
        let state = exec(world, object, "cat state/0")?;
        if let Some(saved) = &object.saved {
            compare(&state, saved).context("it did not resume from its checkpoint")?;
        }

        let verb = format!("task checkpoint {} --output got", object.id);
        if object.saved.is_some() || !object.is_written {
            let stored = download(world, object, &verb, "test -s got/1; cat got/0").context("its checkpoint")?;
            compare(&stored, &state)?;
            object.saved = Some(state);
        }
    } else {
        exec(world, object, "true").context("it is shown as running")?;
    }

    // What it uses may be gone, which only its next run would notice.
    Ok(if object.allowed.waiting { Status::Lost } else { Status::Intact })
}

fn short_task(world: &World, object: &Object, view: &Value) -> anyhow::Result<Status> {
    if view["state"] == "running" && object.kind != Kind::Array && !object.allowed.waiting {
        // This fails once the program has exited, while its outputs are still being stored.
        exec(world, object, "touch go").with_context(|| Waiting(describe(view)))?;
    }
    if !has_ended(view) {
        return waits(object, view);
    }
    if view["state"] != "succeeded" {
        return lost(object, &describe(view));
    }

    let content = object.content();
    let (script, expected) = match object.kind {
        Kind::Output => return dataset(world, object, &object.name),
        Kind::Array => ("cat got/0/file got/1/file".to_owned(), format!("{content} 0\n{content} 1")),
        Kind::Large => (
            format!("test -e got/file; yes {content} | head -c {LARGE_BYTES} | cmp - got/file 2>&1 || true"),
            String::new(),
        ),
        _ => ("cat got/file".to_owned(), content),
    };
    match download(world, object, &format!("task artifacts {} --output got", object.id), &script) {
        Ok(found) => compare(&found, &expected),
        Err(error) => lost(object, &format!("its download fails: {error:#}")),
    }
}
