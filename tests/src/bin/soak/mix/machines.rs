//! Machines that users rent from the seller's hypervisor: how they create, stop, start, resize and delete them.
//!
//! They have random numbers of their own, so they do not change what a seed does to the other objects.

use super::findings::{Check, Findings};
use super::region::{RESTORED, Region};
use super::world::World;
use super::{block_on, text};
use anyhow::{Context as _, ensure};
use e2e::hypervisor::POOL;
use node_cli::{CliError, Extra};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The number of machines after each round of actions.
const COUNT: usize = 3;
const MEMORY_BYTES: u64 = 64 << 20;

/// A machine whose creation was acknowledged.
#[derive(Debug, Clone)]
pub struct Machine {
    pub id: String,
    pub name: String,
    pub project: String,
    /// The names of the regions that own and provide it.
    pub home: String,
    pub provider: String,
    /// What its user last asked for.
    pub is_running: bool,
    pub cpu_milli: u64,
    pub is_deleted: bool,
    /// Whether the latest event may have changed its power, size or project.
    pub may_differ: bool,
    /// The highest price that its user was quoted.
    pub price_hour_micro: u64,
    pub ordered_at: Instant,
    /// When a check first found it gone after its deletion.
    pub gone_at: Option<Instant>,
}

/// All machines, including the deleted ones.
pub struct Rentals {
    random: ChaCha8Rng,
    pub machines: Vec<Machine>,
    /// How far the nodes' clocks are ahead.
    pub skipped: Duration,
    /// The name of the machine that was deleted during an outage, and that request.
    deletion: Option<(String, JoinHandle<Result<Value, CliError>>)>,
}

impl Rentals {
    pub fn new(seed: u64) -> Self {
        Self { random: ChaCha8Rng::seed_from_u64(!seed), machines: Vec::new(), skipped: Duration::ZERO, deletion: None }
    }

    /// The indices of the machines that are not deleted.
    fn live(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|index| !self.machines[*index].is_deleted).collect()
    }

    /// Notes that a region was restored, and so may have forgotten what its users last asked for.
    pub fn note_restore(&mut self, region: &str) {
        for machine in &mut self.machines {
            machine.may_differ |= machine.home == region;
        }
    }

    /// Notes that all clocks have jumped ahead. A provider stops a machine that was not renewed for long.
    pub fn note_skipped_days(&mut self, days: u32) {
        self.skipped += Duration::from_secs(u64::from(days) * 86_400);
        for machine in &mut self.machines {
            machine.may_differ = true;
        }
    }

    /// Notes that a project was removed with all that it had.
    pub fn note_removal(&mut self, project: &str) {
        for machine in &mut self.machines {
            machine.is_deleted |= machine.project == project;
        }
    }
}

/// Whether a region's release rents machines.
pub fn is_supported(region: &Region) -> anyhow::Result<bool> {
    Ok(region.find(None, "hosted-machines")?.is_some())
}

/// The machines that the members of all projects of a region see.
pub fn list_owned(region: &Region) -> anyhow::Result<Vec<Value>> {
    if is_supported(region)? { region.list_owned("machines") } else { Ok(Vec::new()) }
}

/// The machines that a region provides.
pub fn list_hosted(region: &Region) -> anyhow::Result<Vec<Value>> {
    if is_supported(region)? { region.list(None, "hosted-machines", &[]) } else { Ok(Vec::new()) }
}

/// Calls a route below `/v1`, and adds that to the journal.
pub fn call(
    world: &World,
    region: &Region,
    project: Option<&str>,
    method: Method,
    path: &str,
    body: Option<Value>,
) -> anyhow::Result<Value> {
    let content = body.as_ref().map(Value::to_string).unwrap_or_default();
    let description = format!("{method} /v1/{path} {content} at {}", region.name);
    world.shell.note(&description);

    let client = region.client()?.in_project(project.map(str::to_owned));
    block_on(client.call(method, &format!("/v1/{path}"), Extra { body, ..Extra::default() })).context(description)
}

/// Calls a route below a machine's own, in its project.
fn call_on(world: &World, machine: &Machine, method: Method, rest: &str, body: Option<Value>) -> anyhow::Result<Value> {
    let path = format!("machines/{}{rest}", machine.id);
    call(world, world.region(&machine.home)?, Some(&machine.project), method, &path, body)
}

fn price_of(view: &Value) -> anyhow::Result<u64> {
    view["price_hour_micro"].as_u64().with_context(|| format!("there is no price in {view}"))
}

/// Changes or deletes each machine, and creates new ones. It does not wait, so the next event meets changes in flight.
/// The earlier changes must have settled.
pub fn act(world: &mut World, findings: &mut Findings) {
    act_except_at(world, None, findings);
}

/// Like [`act`], after a backup of the region at `at`. It leaves out the machines that this region rents from itself,
/// because no other region could return their records.
pub fn act_after_backup(world: &mut World, at: usize, findings: &mut Findings) {
    act_except_at(world, (at == world.seller).then_some(at), findings);
}

fn act_except_at(world: &mut World, idle_home: Option<usize>, findings: &mut Findings) {
    match world.shell.eventually(|| prepare(world)) {
        Ok(true) => {}
        Ok(false) => return,
        Err(error) => return findings.add(Check::Recovery, "the hypervisor's pool", &error),
    }

    for index in world.rentals.live() {
        let machine = &world.rentals.machines[index];
        if idle_home.is_none_or(|at| world.regions[at].name != machine.home) {
            let name = machine.name.clone();
            findings.record(Check::Action, &name, change(world, index));
        }
    }

    // At least one is new, so that every event meets a machine that is being created or that the backup lacks.
    for _ in 0..COUNT.saturating_sub(world.rentals.live().len()).max(1) {
        let any = world.rentals.random.random_range(0..world.regions.len());
        let home = if world.rentals.random.random_ratio(1, 4) { any } else { world.buyer };
        if idle_home != Some(home) {
            findings.record(Check::Action, "a new machine", create(world, home));
        }
    }
}

/// Returns whether machines can be rented in this federation. Fails while the seller's plugin is starting.
fn prepare(world: &World) -> anyhow::Result<bool> {
    let seller = &world.regions[world.seller];
    for region in &world.regions {
        if seller.hypervisor.is_none() || !is_supported(region)? {
            return Ok(false);
        }
    }

    let adapter = seller.get(&format!("adapters/{POOL}"))?;
    ensure!(adapter["adapter"]["ready"] == true, "its adapter is not ready: {adapter}");

    // A pool of an earlier release has no guests until its operator allows them.
    let terms = format!("pools/{POOL}/machines");
    if seller.get(&terms)?["guests"] == false {
        call(world, seller, None, Method::PATCH, &terms, Some(json!({ "guests": true })))?;
    }
    Ok(true)
}

fn create(world: &mut World, home: usize) -> anyhow::Result<()> {
    let home = &world.regions[home];
    let provider = world.regions[world.seller].name.clone();
    let name = world.shell.name("machine");
    let request =
        json!({ "name": name, "cpu_milli": 1000, "memory_bytes": MEMORY_BYTES, "region": provider, "pool": POOL });
    let post = |path: &str| call(world, home, Some(&home.project), Method::POST, path, Some(request.clone()));

    // After a restart, a pool is down until its plugin has reported it.
    world.shell.eventually(|| post("machines?dry_run=true"))?;
    let ordered_at = Instant::now();
    let view = post("machines")?;

    let machine = Machine {
        id: text(&view, "id").to_owned(),
        name,
        project: home.project.clone(),
        home: home.name.clone(),
        provider,
        is_running: true,
        cpu_milli: 1000,
        is_deleted: false,
        may_differ: false,
        price_hour_micro: price_of(&view)?,
        ordered_at,
        gone_at: None,
    };
    world.rentals.machines.push(machine);
    Ok(())
}

fn change(world: &mut World, index: usize) -> anyhow::Result<()> {
    let lot = world.rentals.random.random_range(0..4);
    let mut machine = world.rentals.machines[index].clone();

    // The manual asks the operator to review what a restore has adopted.
    if lot == 0 || machine.project == RESTORED {
        return delete(world, index);
    }

    if lot == 1 && machine.is_running {
        machine.cpu_milli = machine.cpu_milli % 3000 + 1000;
        let size = json!({ "cpu_milli": machine.cpu_milli });
        let quote = call_on(world, &machine, Method::PATCH, "?dry_run=true", Some(size.clone()))?;
        machine.price_hour_micro = machine.price_hour_micro.max(price_of(&quote)?);
        call_on(world, &machine, Method::PATCH, "", Some(size))?;
    } else if lot != 3 {
        let verb = if machine.is_running { "/stop" } else { "/start" };
        call_on(world, &machine, Method::POST, verb, Some(json!({})))?;
        machine.is_running = !machine.is_running;
    }

    world.rentals.machines[index] = machine;
    Ok(())
}

fn delete(world: &mut World, index: usize) -> anyhow::Result<()> {
    call_on(world, &world.rentals.machines[index], Method::DELETE, "", None)?;
    world.rentals.machines[index].is_deleted = true;
    Ok(())
}

/// Has a user delete a machine in another region during an outage, in which the node of `stopped` is not running. It
/// does not wait for the response, which would make the outage longer.
pub fn begin_deletion(world: &mut World, stopped: Option<usize>) -> anyhow::Result<()> {
    let can_delete = |index: &usize| {
        let machine = &world.rentals.machines[*index];
        machine.home != machine.provider && stopped.is_none_or(|at| world.regions[at].name != machine.home)
    };
    let Some(index) = world.rentals.live().into_iter().find(can_delete) else { return Ok(()) };

    let Machine { id, name, project, home, .. } = world.rentals.machines[index].clone();
    let client = world.region(&home)?.node.process.client(world.shell.timeout)?.in_project(Some(project));
    let path = format!("/v1/machines/{id}");
    world.shell.note(&format!("DELETE {path} at {home} &"));

    let request = tokio::spawn(async move { client.call(Method::DELETE, &path, Extra::default()).await });
    world.rentals.deletion = Some((name, request));
    world.rentals.machines[index].is_deleted = true;
    Ok(())
}

/// Waits for the response to [`begin_deletion`], if there was a request.
pub fn finish_deletion(world: &mut World, findings: &mut Findings) {
    let Some((name, request)) = world.rentals.deletion.take() else { return };

    let response = block_on(async { anyhow::Ok(request.await??) });
    findings.record(Check::Action, &name, response.map(drop));
}

pub fn delete_all(world: &mut World, findings: &mut Findings) {
    for index in world.rentals.live() {
        let name = world.rentals.machines[index].name.clone();
        findings.record(Check::Action, &name, delete(world, index));
    }
}
