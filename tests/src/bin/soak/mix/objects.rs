//! The kinds of object, and how users create, change and delete them.

use super::engine::CHUNKED_BYTES;
use super::findings::{Check, Findings};
use super::region::Region;
use super::text;
use super::world::World;
use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use e2e::soak::has_ended;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

/// The beginning of all that users write, by which their files are recognised on the machines.
pub const MARK: &str = "written-by-";
/// More than custodians copy.
pub const LARGE_BYTES: usize = 65 << 20;
/// A script's exit code if it cannot write. The task is then retried.
const WRITE_FAILED: u32 = 75;
/// Keeps a task running through the next event. The checks create the file.
const GATE: &str = "until [ -e go ]; do sleep 1; done";
const SERVER: &str = include_str!("serve.py");

/// In the order of creation: a booking needs an idle server, and a dependant something to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    Volume,
    Booking,
    Secret,
    Dataset,
    Workspace,
    Service,
    Gang,
    Spot,
    Elastic,
    Array,
    Result,
    /// A result of [`LARGE_BYTES`].
    Large,
    /// A dataset that a task writes.
    Output,
    /// A long task that uses a volume, booking, secret or dataset.
    Dependant,
}

impl Kind {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Whether it is a task that runs until it is cancelled.
    pub fn is_long_task(self) -> bool {
        matches!(self, Self::Gang | Self::Spot | Self::Elastic | Self::Dependant)
    }

    /// Whether it is a task that returns files.
    pub fn has_results(self) -> bool {
        matches!(self, Self::Array | Self::Result | Self::Large)
    }

    pub fn is_task(self) -> bool {
        self.is_long_task() || self.has_results() || self == Self::Output
    }

    /// Whether a run of only network or custody events has it.
    pub fn is_in_small_world(self) -> bool {
        matches!(self, Self::Gang | Self::Service | Self::Dataset | Self::Result)
    }
}

/// What the manual allows the events since an object's last check to have done to it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Allowed {
    /// It may be reported as lost.
    pub loss: bool,
    /// Its region may no longer know it.
    pub absence: bool,
    /// Its pool is gone, so it may wait for good.
    pub waiting: bool,
}

/// Something whose creation was acknowledged.
#[derive(Debug, Clone)]
pub struct Object {
    pub kind: Kind,
    pub name: String,
    /// What commands call it: a task's id, a dataset's version, or else its name.
    pub id: String,
    /// The positions of the regions that own it and that run or keep it.
    pub home: usize,
    pub provider: usize,
    /// The name of the object that it depends on.
    pub uses: Option<String>,
    pub allowed: Allowed,
    /// Whether its content was seen complete.
    pub is_written: bool,
    /// The id of the task that is writing or reading it.
    pub probe: Option<String>,
    /// A long task's number of runs before the latest event, if that must not interrupt it.
    pub runs: Option<u64>,
    /// The random text that a gang has saved in its checkpoint.
    pub saved: Option<String>,
}

impl Object {
    pub fn content(&self) -> String {
        format!("{MARK}{}", self.name)
    }

    /// Its view at its home, if that knows it.
    pub fn view(&self, home: &Region) -> anyhow::Result<Option<Value>> {
        let project = Some(home.project.as_str());
        let collection = match self.kind {
            Kind::Secret => {
                return Ok(home.list(project, "secrets", &[])?.into_iter().find(|view| view["name"] == self.name));
            }
            kind if kind.is_task() => "task".to_owned(),
            kind => kind.name(),
        };
        home.find(project, &format!("{collection}s/{}", self.id))
    }

    /// Makes a task use this object, and returns the command that fails if its content differs.
    pub fn attach(&self, document: &mut Value) -> String {
        let content = self.content();
        match self.kind {
            Kind::Booking => {
                document["booking"] = json!(self.name);
                return "true".to_owned();
            }
            Kind::Secret => {
                document["secrets"] = json!([self.name]);
                return format!("test ${} = {content}", self.name);
            }
            Kind::Volume => document["volumes"] = json!([format!("{}:used", self.name)]),
            _ => document["inputs"] = json!([{ "path": "used", "from": format!("data:{}", self.id) }]),
        }
        format!("grep -x {content} used/file")
    }
}

/// A task for the rack of `provider`.
pub fn task(name: &str, provider: &Region, script: &str) -> Value {
    json!({
        "name": name,
        "run": script,
        "resources": { "cpu": 0.5, "memory": "512Mi", "storage": "256Mi" },
        "placement": { "regions": [provider.name] },
        "grace_period": "2s",
        "retry": { "max_attempts": 20, "on_exit": [WRITE_FAILED] },
    })
}

/// Resources that only the spot pool has, once.
pub fn spot_resources() -> Value {
    json!({ "cpu": 20, "memory": "200Mi" })
}

/// Creates an object of each kind that has none.
pub fn replenish(world: &mut World, findings: &mut Findings) {
    for &kind in Kind::value_variants() {
        let is_wanted = match kind {
            Kind::Elastic => world.has_cloud,
            Kind::Large => world.random.random_ratio(1, 12),
            _ => true,
        };
        if is_wanted && !world.objects.iter().any(|object| object.kind == kind) {
            findings.record(Check::Action, &format!("a new {}", kind.name()), create(world, kind));
        }
    }
}

/// Changes some objects, and creates others.
pub fn act(world: &mut World, findings: &mut Findings) {
    for object in world.objects.clone() {
        if object.is_written && world.random.random_bool(0.5) {
            findings.record(Check::Action, &object.name, change(world, &object));
        }
    }

    replenish(world, findings);
    for kind in [Kind::Dataset, Kind::Output, Kind::Result, Kind::Array, Kind::Volume, Kind::Dependant] {
        let odds = if matches!(kind, Kind::Dataset | Kind::Output) { 0.6 } else { 0.25 };
        if world.random.random_bool(odds) {
            findings.record(Check::Action, &format!("a new {}", kind.name()), create(world, kind));
        }
    }
}

fn create(world: &mut World, kind: Kind) -> anyhow::Result<()> {
    if world.is_small && !kind.is_in_small_world() {
        return Ok(());
    }

    let name = world.shell.name(&kind.name());
    let needs_seller = matches!(kind, Kind::Booking | Kind::Gang | Kind::Spot | Kind::Elastic);
    let mut object = Object {
        kind,
        id: name.clone(),
        name,
        home: world.draw_region(world.buyer),
        provider: if needs_seller { world.seller } else { world.draw_region(world.seller) },
        uses: None,
        allowed: Allowed::default(),
        is_written: false,
        probe: None,
        runs: None,
        saved: None,
    };

    // Network events are watched through these two.
    if world.network.is_some() && matches!(kind, Kind::Gang | Kind::Service) {
        object.home = world.buyer;
        object.provider = world.seller;
    }

    match kind {
        Kind::Dependant => return create_dependant(world, object),
        Kind::Dataset => object.id = put_dataset(world, &object)?,
        _ if kind.is_task() => object.id = world.regions[object.home].submit(&document(world, &object))?,
        _ => create_named(world, &object)?,
    }
    world.objects.push(object);
    Ok(())
}

fn create_named(world: &World, object: &Object) -> anyhow::Result<()> {
    let name = &object.name;
    let home = &world.regions[object.home];
    let provider = &world.regions[object.provider];
    let place = format!("{} --pool {}", provider.name, provider.rack);

    let verb = match object.kind {
        Kind::Secret => return home.act_on(&format!("secret set {name}"), &object.content()).map(drop),
        Kind::Volume => format!("volume create {name} --size 64MiB --in {place}"),
        Kind::Booking => format!("booking create {name} --servers 1 --for 14d --yes --provider {place}"),
        Kind::Workspace => format!("workspace create {name} --size 64MiB --cpu 0.5 --detach --in {place}"),
        _ => {
            let mut document = task(name, provider, "exec python3 -c \"$SERVER\"");
            document["env"] = json!({ "SERVER": SERVER, "CONTENT": object.content() });
            document["service"] = json!({ "model": name });
            document.as_object_mut().context("a document is a map")?.remove("retry");
            home.act_on("service up -", &document.to_string())?;

            format!("service key create {name} client >{name}.key")
        }
    };
    home.act(&verb).map(drop)
}

/// Adds a version to the project's one uploaded dataset, and returns its reference.
fn put_dataset(world: &mut World, object: &Object) -> anyhow::Result<String> {
    let home = &world.regions[object.home];
    world.shell.run(&format!("mkdir {0}; echo {1} >{0}/file", object.name, object.content()))?;

    // Some versions have chunks in an engine. A download verifies them.
    if home.engine.is_some() && world.random.random_bool(0.5) {
        world.shell.run(&format!("head -c {CHUNKED_BYTES} /dev/urandom >{}/bulk", object.name))?;
    }
    let reference = home.act(&format!("data put corpus {} -o name", object.name))?;

    let is_new = world.versions.insert(format!("{}/{reference}", home.project));
    ensure!(is_new, "{reference} was issued before, for other content");
    Ok(reference)
}

fn document(world: &World, object: &Object) -> Value {
    let content = object.content();
    let or_retry = format!("|| exit {WRITE_FAILED}");
    let script = match object.kind {
        Kind::Array => format!("sleep 2; echo {content} $CAUSEWAY_ARRAY_INDEX >file {or_retry}"),
        Kind::Result => format!("{GATE}; echo {content} >file {or_retry}"),
        Kind::Large => format!("{GATE}; (yes {content} || true) | head -c {LARGE_BYTES} >file {or_retry}"),
        Kind::Output => format!("{GATE}; mkdir -p out; echo {content} >out/file {or_retry}"),
        Kind::Gang => format!(
            "mkdir -p state; file=state/$CAUSEWAY_RANK; \
             [ -s $file ] || echo {content} $(date +%N) >$file {or_retry}; exec sleep 30d"
        ),
        _ => "exec sleep 30d".to_owned(),
    };

    let mut document = task(&object.name, &world.regions[object.provider], &script);
    if object.kind.is_long_task() {
        document["max_runtime"] = json!("13d");
    }
    if object.kind.has_results() {
        document["outputs"] = json!(["file"]);
    }
    match object.kind {
        Kind::Array => document["array"] = json!("0-1%1"),
        Kind::Output => document["outputs"] = json!([{ "path": "out/", "to": format!("data:{}", object.name) }]),
        Kind::Elastic => document["resources"] = json!({ "cpu": 48, "memory": "64Mi" }),
        Kind::Spot => {
            document["resources"] = spot_resources();
            document["capacity"] = json!("spot");
        }
        Kind::Gang => {
            document["ranks"] = json!(2);
            document["checkpoint"] = json!("state");
        }
        _ => {}
    }
    document
}

fn create_dependant(world: &mut World, mut object: Object) -> anyhow::Result<()> {
    let kinds = [Kind::Volume, Kind::Booking, Kind::Secret, Kind::Dataset];
    let usable: Vec<&Object> =
        world.objects.iter().filter(|other| other.is_written && kinds.contains(&other.kind)).collect();
    let Some(used) = usable.choose(&mut world.random) else { return Ok(()) };
    object.home = used.home;
    object.provider = used.provider;
    object.uses = Some(used.name.clone());

    let mut document = document(world, &object);
    let comparison = used.attach(&mut document);
    document["run"] = json!(format!("{comparison}; exec sleep 30d"));

    object.id = world.regions[object.home].submit(&document)?;
    world.objects.push(object);
    Ok(())
}

fn change(world: &World, object: &Object) -> anyhow::Result<()> {
    let id = &object.id;
    let home = &world.regions[object.home];
    let view = object.view(home)?.context("it is gone")?;

    let verb = match object.kind {
        Kind::Workspace if view["state"] == "stopped" => format!("workspace start {id} --detach"),
        Kind::Workspace => format!("workspace stop {id}"),
        Kind::Service => format!("service scale {id} {}", if view["wanted"] == 1 { 2 } else { 1 }),
        Kind::Booking => format!("booking extend {id} --for 1h --yes"),
        Kind::Volume => format!("volume resize {id} --size {}MiB", 64 + world.shell.number()),
        Kind::Dataset if object.home != object.provider => {
            format!("data copy {id} --to {}", world.regions[object.provider].name)
        }
        _ => return Ok(()),
    };
    home.act(&verb).map(drop)
}

/// Deletes some objects, mostly of the kinds that have several.
pub fn delete_some(world: &mut World, findings: &mut Findings) {
    for object in world.objects.clone() {
        let count = world.objects.iter().filter(|other| other.kind == object.kind).count();
        let odds = if count > 1 || object.kind == Kind::Large { 0.4 } else { 0.08 };
        if world.random.random_bool(odds) {
            delete(world, &object.name, findings);
        }
    }
}

/// Deletes an object with its dependants, unless that has happened.
pub fn delete(world: &mut World, name: &str, findings: &mut Findings) {
    let Some(at) = world.objects.iter().position(|object| object.name == name) else { return };
    let object = world.objects.remove(at);

    for other in world.objects.clone() {
        if other.uses.as_deref() == Some(name) {
            delete(world, &other.name, findings);
        }
    }

    // A deletion is refused while a run that uses the object is still ending.
    let home = &world.regions[object.home];
    findings.record(Check::Action, name, world.shell.eventually(|| remove(home, &object)));
}

/// The verb that deletes an object.
pub fn deletion(kind: Kind) -> &'static str {
    match kind {
        Kind::Volume => "volume delete",
        Kind::Booking => "booking cancel",
        Kind::Secret => "secret delete",
        Kind::Dataset => "data delete",
        Kind::Workspace => "workspace delete",
        Kind::Service => "service down",
        _ => "result delete --inputs",
    }
}

/// Whether a booking holds or will hold servers.
pub fn is_booked(view: &Value) -> bool {
    ["requested", "confirmed", "active"].contains(&text(view, "state"))
}

fn remove(home: &Region, object: &Object) -> anyhow::Result<()> {
    if let Some(probe) = &object.probe {
        end_task(home, probe)?;
    }
    if object.kind.is_task() {
        end_task(home, &object.id)?;
    }
    if object.kind == Kind::Output && home.find(Some(&home.project), &format!("datasets/{}", object.name))?.is_some() {
        home.act(&format!("data delete {} --yes", object.name))?;
    }

    if object.view(home)?.is_some_and(|view| object.kind != Kind::Booking || is_booked(&view)) {
        home.act(&format!("{} {} --yes", deletion(object.kind), object.id))?;
    }
    Ok(())
}

/// Cancels a task, and fails until it has ended.
pub fn end_task(home: &Region, id: &str) -> anyhow::Result<()> {
    let Some(view) = home.find(None, &format!("tasks/{id}"))? else { return Ok(()) };
    if !has_ended(&view) && view["cancel_requested"] != true {
        home.operate(&format!("task cancel {id} --yes"))?;
    }

    ensure!(has_ended(&view), "the cancelled task {} is {}: {}", view["name"], view["state"], view["reason"]);
    Ok(())
}
