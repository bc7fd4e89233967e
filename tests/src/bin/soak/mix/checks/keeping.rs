//! What a user has made with default settings, and has not downloaded, outlasts lost disks and any length of time.
//!
//! The other objects are downloaded at every check, which starts their expiry. These are read only once, after the event.

use crate::mix::findings::{Check, Findings};
use crate::mix::objects::{MARK, task};
use crate::mix::world::World;
use crate::mix::{elements, text};
use anyhow::{Context as _, ensure};
use serde_json::json;

/// The buyer's work at the seller. Each part has a file with other content, so that no download counts for another.
pub struct Work {
    /// The ids of tasks with an output, with a checkpoint, and with a file that is not declared.
    output: String,
    checkpoint: String,
    left_behind: String,
    /// The id of a task whose output was downloaded.
    downloaded: String,
    dataset: String,
    workspace: String,
    /// What all contents begin with.
    mark: String,
}

impl Work {
    /// Returns once all of it is acknowledged, and the stopped workspace has its snapshot.
    pub fn make(world: &World) -> anyhow::Result<Self> {
        let home = &world.regions[world.buyer];
        let seller = &world.regions[world.seller];
        let name = world.shell.name("kept");
        let mark = format!("{MARK}{name}");
        world.shell.run(&format!("mkdir {name}; echo {mark} dataset >{name}/file"))?;
        home.act(&format!("data put {name} {name}"))?;

        let submit = |part: &str, file: &str, field: &str, value: serde_json::Value| {
            let mut document = task(part, seller, &format!("mkdir -p state; echo {mark} {part} >{file}"));
            document[field] = value;
            home.submit(&document)
        };
        let work = Self {
            output: submit("output", "file", "outputs", json!(["file"]))?,
            checkpoint: submit("checkpoint", "state/file", "checkpoint", json!("state"))?,
            left_behind: submit("left-behind", "file", "workdir", json!(name))?,
            downloaded: submit("downloaded", "file", "outputs", json!(["file"]))?,
            dataset: name.clone(),
            workspace: name.clone(),
            mark: mark.clone(),
        };

        let place = format!("--in {} --pool {}", seller.name, seller.rack);
        home.act(&format!("workspace create {name} --size 64MiB --cpu 0.5 --detach {place}"))?;
        world.shell.eventually(|| home.act(&format!("exec {name} -- sh -c 'echo {mark} home >~/file'")))?;
        home.act(&format!("workspace stop {name}"))?;

        world.shell.eventually(|| {
            for id in work.tasks() {
                let view = home.get(&format!("tasks/{id}"))?;
                ensure!(view["state"] == "succeeded", "{} is {}: {}", view["name"], view["state"], view["reason"]);
            }

            let snapshot = home.find(Some(&home.project), &format!("datasets/volume.{name}-home"))?;
            ensure!(snapshot.is_some(), "the stopped workspace {name} has no snapshot");
            Ok(())
        })?;
        work.read(world, "downloaded", &format!("task artifacts {} --output got", work.downloaded))?;
        Ok(work)
    }

    fn tasks(&self) -> [&String; 4] {
        [&self.output, &self.checkpoint, &self.left_behind, &self.downloaded]
    }

    /// The name of the worker that has the workspace's home.
    pub fn host(&self, world: &World) -> anyhow::Result<String> {
        let home = &world.regions[world.buyer];
        let volume = home.find(Some(&home.project), &format!("volumes/{}-home", self.workspace))?;
        Ok(text(&volume.context("the workspace has no home")?, "host").to_owned())
    }

    /// Waits until the downloaded output has expired, and its bytes may be collected.
    pub fn wait_for_expiry(&self, world: &World) -> anyhow::Result<()> {
        world.shell.eventually(|| {
            let stored = world.regions[world.buyer].list(None, "storage/tasks", &[])?;
            ensure!(stored.iter().all(|task| task["id"] != self.downloaded), "a downloaded output does not expire");
            Ok(())
        })
    }

    /// Waits until those bytes are gone, which shows that the node has deleted all that it means to.
    pub fn wait_for_collection(&self, world: &World) -> anyhow::Result<()> {
        let home = &world.regions[world.buyer];
        world.shell.eventually(|| {
            let listed = home.find(Some(&home.project), &format!("tasks/{}/artifacts", self.downloaded))?;
            let is_stored = listed.is_some_and(|page| elements(&page, "items").iter().any(|it| it["expired"] != true));
            ensure!(!is_stored, "an expired output is not collected");
            Ok(())
        })
    }

    /// Runs a verb that writes `part` to `got/file`.
    fn read(&self, world: &World, part: &str, verb: &str) -> anyhow::Result<()> {
        let line = world.regions[world.buyer].user_line(verb);
        let found = world.shell.run(&format!("rm -rf got; mkdir got; {line} >/dev/null; cat got/file"))?;
        ensure!(found == format!("{} {part}", self.mark), "it holds {found:?}");
        Ok(())
    }

    /// Reads each part, and then deletes all.
    pub fn check(self, world: &World, findings: &mut Findings) {
        let home = &world.regions[world.buyer];
        let started = world.shell.eventually(|| home.act(&format!("workspace start {} --detach", self.workspace)));
        findings.record(Check::Durability, &self.workspace, started.map(drop));

        for (part, verb) in [
            ("output", format!("task artifacts {} --output got", self.output)),
            ("checkpoint", format!("task checkpoint {} --output got", self.checkpoint)),
            ("left-behind", format!("task artifacts {} left-behind --output got", self.left_behind)),
            ("dataset", format!("data get {} got", self.dataset)),
            ("home", format!("exec {} -- sh -c 'cat ~/file' >got/file; true", self.workspace)),
        ] {
            let read = world.shell.eventually(|| self.read(world, part, &verb));
            findings.record(Check::Durability, &format!("the {part} of {}", self.workspace), read);
        }

        for verb in
            [format!("workspace delete {} --yes", self.workspace), format!("data delete {} --yes", self.dataset)]
        {
            findings.record(Check::Action, &self.workspace, world.shell.eventually(|| home.act(&verb)).map(drop));
        }
    }
}
