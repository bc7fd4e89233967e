//! What must go on during a network event: no run is frozen or begins again, no session or request hangs, and files
//! arrive.
//!
//! The session is in the gang, and the requests go to the service. The buyer owns both, and the seller runs them.

mod runs;
mod traffic;

use self::runs::Runs;
use self::traffic::Traffic;
use super::contents::service_client;
use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{Kind, Object, end_task, task};
use crate::mix::world::World;
use crate::mix::{block_on, elements, text};
use anyhow::{Context as _, ensure};
use e2e::soak::has_ended;
use serde_json::json;
use std::time::{Duration, Instant};

/// For how long a session or a request may be silent, beyond the time in which there was no path.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// The runs are watched for this long after an event, so that a lease from before a cut would have expired.
const AFTERMATH: Duration = Duration::from_secs(12);
/// What arrives sooner after a change of the network may have been sent before it.
const IN_FLIGHT: Duration = Duration::from_secs(1);
/// Files from 8 MiB are sent in chunks, and smaller ones whole. A transfer has one of each kind.
const INPUT_BYTES: usize = 9 << 20;
const OUTPUT_BYTES: usize = 2 << 20;

/// Observes the federation from before an event until after its recovery.
pub struct Watch {
    gang: Object,
    service: Object,
    /// The ids of the replicas' tasks before the event.
    replicas: Vec<String>,
    runs: Runs,
    session: Traffic,
    requests: Traffic,
}

impl Watch {
    /// Returns once the session and the requests work.
    pub fn start(world: &World) -> anyhow::Result<Self> {
        let gang = wait_for_state(world, Kind::Gang, "running")?;
        let service = wait_for_state(world, Kind::Service, "ready")?;

        let script = "while echo tick; do sleep 1; done";
        let line = world.regions[gang.home].user_line(&format!("exec {} -- sh -c '{script}'", gang.id));
        let watch = Self {
            replicas: replicas(world, &service)?,
            runs: Runs::record(world)?,
            session: Traffic::session(world.shell.line(&line)),
            requests: Traffic::requests(service_client(world, &service, world.shell.timeout)?, &service),
            gang,
            service,
        };

        watch.wait_for_traffic(world)?;
        Ok(watch)
    }

    /// Waits until a session and a request get through the network as it is now.
    pub fn wait_for_traffic(&self, world: &World) -> anyhow::Result<()> {
        let since = Instant::now() + IN_FLIGHT;
        world.shell.eventually(|| {
            self.session.check_progress(since).context("the session")?;
            self.requests.check_progress(since).context("the service")
        })
    }

    /// Call it when the network is healed. There was no path for `outage`. Fails if the federation does not recover.
    pub fn finish(self, world: &World, outage: Duration, findings: &mut Findings) -> anyhow::Result<()> {
        let healed = Instant::now();
        findings.record(Check::Sessions, "the traffic after the event", self.wait_for_traffic(world));

        let recovered = world.wait_until_whole().and_then(|()| world.wait_until_direct());
        findings.record(Check::Sessions, "the next session", self.open_session(world));
        findings.record(Check::Sessions, "the next request", self.send_request(world));
        std::thread::sleep(AFTERMATH.saturating_sub(healed.elapsed()));

        findings.record(Check::Continuity, &self.service.name, self.check_replicas(world));
        for (subject, traffic) in [("the session", self.session), ("the service", self.requests)] {
            let summary = traffic.finish();
            findings.announce(&format!("{subject}: {summary}"));
            findings.record(Check::Sessions, subject, summary.check(outage + SILENCE_MAX));
        }
        self.runs.check(world, findings)?;
        recovered
    }

    fn open_session(&self, world: &World) -> anyhow::Result<()> {
        world.regions[self.gang.home].act(&format!("exec {} -- true", self.gang.id)).map(drop)
    }

    fn send_request(&self, world: &World) -> anyhow::Result<()> {
        let client = service_client(world, &self.service, SILENCE_MAX)?;
        block_on(traffic::request(&client, &self.service))
    }

    /// The users may have scaled the service down, but not to zero.
    fn check_replicas(&self, world: &World) -> anyhow::Result<()> {
        let current = replicas(world, &self.service)?;
        ensure!(self.replicas.iter().any(|id| current.contains(id)), "all of its replicas were replaced");
        Ok(())
    }
}

fn wait_for_state(world: &World, kind: Kind, state: &str) -> anyhow::Result<Object> {
    let object = world.objects.iter().find(|object| object.kind == kind);
    let object = object.with_context(|| format!("there is no {}", kind.name()))?;

    world.shell.eventually(|| {
        let view = object.view(&world.regions[object.home])?.context("it is gone")?;
        ensure!(view["state"] == state, "{} is {}: {}", object.name, view["state"], view["reason"]);
        Ok(object.clone())
    })
}

fn replicas(world: &World, service: &Object) -> anyhow::Result<Vec<String>> {
    let view = service.view(&world.regions[service.home])?.context("the service is gone")?;
    Ok(elements(&view, "replicas").iter().map(|replica| text(replica, "task").to_owned()).collect())
}

/// Runs a task at the seller that returns the beginning of its input to the buyer.
pub fn transfer(world: &World) -> anyhow::Result<()> {
    let home = &world.regions[world.buyer];
    let name = world.shell.name("transfer");
    world.shell.run(&format!("head -c {INPUT_BYTES} /dev/urandom >{name}"))?;

    let mut document = task(&name, &world.regions[world.seller], &format!("head -c {OUTPUT_BYTES} in >out"));
    document["inputs"] = json!([{ "path": "in", "from": name }]);
    document["outputs"] = json!(["out"]);
    let id = home.submit(&document)?;

    let ended = world.shell.eventually(|| {
        let view = home.get(&format!("tasks/{id}"))?;
        ensure!(has_ended(&view), "{name} is still {}: {}", view["state"], view["reason"]);
        Ok(view)
    });
    let view = ended.inspect_err(|_| drop(end_task(home, &id)))?;
    ensure!(view["state"] == "succeeded", "{name} is {}: {}", view["state"], view["reason"]);

    home.act(&format!("task artifacts {id} --output {name}.got"))?;
    world.shell.run(&format!("head -c {OUTPUT_BYTES} {name} | cmp - {name}.got/out; rm -r {name} {name}.got"))?;
    Ok(())
}
