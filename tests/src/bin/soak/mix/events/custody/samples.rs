//! Datasets and results that are large enough for the seller's engine. Their bytes are random, so they share no chunks.

use crate::mix::engine::CHUNKED_BYTES;
use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{end_task, task};
use crate::mix::region::Region;
use crate::mix::world::World;
use crate::mix::{elements, text};
use anyhow::{Context as _, ensure};
use e2e::soak::has_ended;
use serde_json::{Value, json};

/// An acknowledged dataset. Its user keeps the files, in a folder of the same name.
pub struct Sample {
    pub name: String,
    /// The position of the region that owns it.
    pub home: usize,
    /// Whether a region other than the seller stores it too.
    pub has_second_copy: bool,
}

impl Sample {
    /// Uploads a dataset that only the seller stores.
    pub fn single(world: &World) -> anyhow::Result<Self> {
        Self::create(world, world.seller, false)
    }

    /// One dataset of each kind: only at the seller, the seller's with a copy at the buyer, and the reverse.
    pub fn each_kind(world: &World) -> anyhow::Result<Vec<Self>> {
        let mut samples = vec![Self::single(world)?];
        if world.buyer == world.seller {
            return Ok(samples);
        }

        for (home, other) in [(world.seller, world.buyer), (world.buyer, world.seller)] {
            let sample = Self::create(world, home, true)?;
            world.regions[home].act(&format!("data copy {} --to {}", sample.name, world.regions[other].name))?;
            samples.push(sample);
        }
        Ok(samples)
    }

    fn create(world: &World, home: usize, has_second_copy: bool) -> anyhow::Result<Self> {
        let name = world.shell.name("sample");
        world.shell.run(&format!("mkdir {name}; head -c {CHUNKED_BYTES} /dev/urandom >{name}/file"))?;

        let sample = Self { name, home, has_second_copy };
        sample.upload(world)?;
        Ok(sample)
    }

    /// Uploads the same bytes under another name.
    pub fn duplicate(&self, world: &World) -> anyhow::Result<Self> {
        let name = world.shell.name("sample");
        world.shell.run(&format!("cp -a {} {name}", self.name))?;

        let sample = Self { name, home: self.home, has_second_copy: false };
        sample.upload(world)?;
        Ok(sample)
    }

    pub fn upload(&self, world: &World) -> anyhow::Result<()> {
        let copies = if self.has_second_copy { "" } else { " --copies 1" };
        world.regions[self.home].act(&format!("data put {0} {0}{copies}", self.name)).map(drop)
    }

    /// A deletion is refused while a run that reads the dataset is still ending.
    pub fn delete(&self, world: &World) -> anyhow::Result<()> {
        let verb = format!("data delete {} --yes", self.name);
        world.shell.eventually(|| world.regions[self.home].act(&verb))?;
        world.shell.query(&format!("rm -r {}", self.name)).map(drop)
    }

    /// Its first version, whose number a restore may have raised. An upload that repairs it may add another.
    fn first_version(&self, world: &World) -> anyhow::Result<Value> {
        let home = &world.regions[self.home];
        let versions = home.list(Some(&home.project), "datasets", &[("name", &self.name)])?;
        versions.into_iter().min_by_key(|view| view["version"].as_u64()).context("its project no longer has it")
    }

    pub fn is_listed_at_seller(&self, world: &World) -> anyhow::Result<bool> {
        let view = self.first_version(world)?;
        Ok(elements(&view, "stored_in").iter().any(|place| *place == world.regions[world.seller].name))
    }

    fn download(&self, world: &World) -> anyhow::Result<()> {
        let view = self.first_version(world)?;
        let get = world.regions[self.home].user_line(&format!("data get {} got", text(&view, "reference")));

        let compared = world.shell.query(&format!("rm -rf got; {get}; cmp got/file {}/file >&2", self.name));
        compared
            .with_context(|| format!("it is {} in {}, but its download fails", view["state"], view["stored_in"]))?;
        ensure!(!elements(&view, "stored_in").is_empty(), "it can be read, but is shown as lost");
        Ok(())
    }

    /// Submits a task at the seller that fails unless it reads the right bytes.
    pub fn submit_reader(&self, world: &World) -> anyhow::Result<String> {
        let digest = world.shell.query(&format!("sha256sum <{}/file | cut -c -64", self.name))?;
        let script = format!("sha256sum used/file | grep {digest}");
        let view = self.first_version(world)?;

        let mut document = task(&world.shell.name("reader"), &world.regions[world.seller], &script);
        document["inputs"] = json!([{ "path": "used", "from": format!("data:{}", text(&view, "reference")) }]);
        world.regions[self.home].submit(&document)
    }
}

/// Runs a task whose large output only the seller stores, and returns its id. Nobody downloads that output.
pub fn write_result(world: &World) -> anyhow::Result<String> {
    let seller = &world.regions[world.seller];
    let mut document =
        task(&world.shell.name("writer"), seller, &format!("head -c {CHUNKED_BYTES} /dev/urandom >file"));
    document["outputs"] = json!(["file"]);
    document["durability"] = json!("local");

    let id = seller.submit(&document)?;
    wait_for_success(world, seller, &id)?;
    Ok(id)
}

/// Cancels the task if it does not end in time.
pub fn wait_for_success(world: &World, home: &Region, id: &str) -> anyhow::Result<()> {
    let ended = world.shell.eventually(|| {
        let view = home.get(&format!("tasks/{id}"))?;
        ensure!(has_ended(&view), "the task {} is still {}: {}", view["name"], view["state"], view["reason"]);
        Ok(view)
    });
    if ended.is_err() {
        world.shell.eventually(|| end_task(home, id))?;
    }

    let view = ended?;
    ensure!(view["state"] == "succeeded", "the task {} is {}: {}", view["name"], view["state"], view["reason"]);
    Ok(())
}

/// Each sample must read back equal, for its user and for a task at the seller. Then all are deleted.
pub fn read_and_delete(world: &World, samples: &[Sample], findings: &mut Findings) {
    let mut readers = Vec::new();
    for sample in samples {
        match world.shell.eventually(|| sample.download(world)).and_then(|()| sample.submit_reader(world)) {
            Ok(id) => readers.push((sample, id)),
            Err(error) => findings.add(Check::Durability, &sample.name, &error),
        }
    }
    for (sample, id) in readers {
        findings.record(Check::Durability, &sample.name, wait_for_success(world, &world.regions[sample.home], &id));
    }

    for sample in samples {
        findings.record(Check::Action, &sample.name, sample.delete(world));
    }
}
