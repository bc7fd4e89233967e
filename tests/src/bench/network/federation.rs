//! Regions as `causeway setup` makes them, each at a site of its own and with its mesh on port 443.

use super::Options;
use crate::internet::{Condition, Internet, Site};
use crate::ring::{binary, items, kill_runs_below};
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

const ROUND_TRIP: Duration = Duration::from_millis(100);
/// The limit for whatever must happen eventually.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The parent of the runs' cgroups.
pub fn cgroup() -> String {
    std::env::temp_dir().file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Repeats `attempt` until it succeeds, or returns its last error.
pub fn eventually<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < TIMEOUT => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

/// Dropping it kills all its processes and deletes their data.
pub struct Federation {
    /// The first one is the founder.
    pub regions: Vec<Region>,
    /// For the regions' data.
    pub folder: PathBuf,
    pub logs: PathBuf,
    internet: Internet,
    program: PathBuf,
}

impl Federation {
    /// A federation of one region, `hub`, which all others can reach. `name` distinguishes its folders.
    pub fn found(name: &str, options: &Options) -> anyhow::Result<Self> {
        let program = match &options.programs {
            Some(folder) => std::path::absolute(folder)?.join("causeway"),
            None => binary("causeway")?,
        };
        let mut federation = Self {
            regions: Vec::new(),
            folder: std::env::temp_dir().join(name),
            logs: options.logs.as_ref().context("no --logs")?.join(name),
            internet: Internet::new(ROUND_TRIP),
            program,
        };
        std::fs::create_dir_all(&federation.logs)?;

        federation.add("hub", &[])?;
        Ok(federation)
    }

    pub fn add_site(&mut self, conditions: &[Condition]) -> anyhow::Result<Site> {
        let site = self.internet.add_site()?;
        site.set(conditions)?;
        Ok(site)
    }

    /// Adds a region at a new site.
    pub fn add(&mut self, name: &str, conditions: &[Condition]) -> anyhow::Result<()> {
        let site = self.add_site(conditions)?;
        self.add_at(name, site, None)
    }

    /// Adds a region, and waits until it and all others see each other's pools. `proxy` is its `HTTPS_PROXY`.
    pub fn add_at(&mut self, name: &str, site: Site, proxy: Option<String>) -> anyhow::Result<()> {
        let mut region = Region {
            name: name.to_owned(),
            site,
            folder: self.folder.join(name),
            log: self.logs.join(name).with_extension("log"),
            program: self.program.clone(),
            proxy,
            node: None,
        };
        std::fs::create_dir_all(&region.folder)?;

        self.set_up(&region)?;
        region.start()?;
        self.regions.push(region);

        for region in &self.regions {
            eventually(|| self.check_view(region)).with_context(|| format!("at {}", region.name))?;
        }
        Ok(())
    }

    fn set_up(&self, region: &Region) -> anyhow::Result<()> {
        let name = &region.name;
        let mut setup = region.command(&["setup", "--config", "node.toml", "--city", "Beijing", "--port", "443"]);
        let Some(hub) = self.regions.first() else {
            return output_of(setup.args(["--found", "--name", name])).map(drop);
        };

        hub.run(&["setup", "--config", "node.toml", "--invite", name])?;
        setup.args(["--wait", "60s", "--join"]).arg(hub.folder.join(name).with_extension("token"));

        std::thread::scope(|scope| {
            let joining = scope.spawn(move || output_of(&mut setup));
            while !joining.is_finished() {
                // An approval fails until the request has arrived, and once there are enough.
                for voter in &self.regions[1..] {
                    let _ = voter.run(&["member", "approve", name]);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            let joined = joining.join().ok().context("the join panicked")?;
            joined.map(drop).with_context(|| format!("{name} cannot join"))
        })
    }

    fn check_view(&self, region: &Region) -> anyhow::Result<()> {
        let pools = items(&region.json(&["pool", "list"])?);
        for other in &self.regions {
            let is_listed = pools.iter().any(|pool| pool["region"] == other.name && pool["stale"] != true);
            ensure!(is_listed, "the pool of {} is not listed", other.name);
            ensure!(region.member(other)?["connection"] != "away", "{} is away", other.name);
        }
        Ok(())
    }
}

impl Drop for Federation {
    fn drop(&mut self) {
        self.regions.clear();
        kill_runs_below(&self.folder);
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

pub struct Region {
    pub name: String,
    pub site: Site,
    /// The working folder of its commands.
    pub folder: PathBuf,
    /// The node's log, which includes the renewals of leases.
    pub log: PathBuf,
    program: PathBuf,
    proxy: Option<String>,
    node: Option<Child>,
}

impl Region {
    /// Nothing of the developer's contexts and settings applies.
    fn bare_command(&self) -> Command {
        let mut command = self.site.command(&self.program);
        command.current_dir(&self.folder).env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("HOME", &self.folder).env("CAUSEWAY_NODES_DIR", self.folder.join("nodes"));
        command.envs(self.proxy.iter().map(|url| ("HTTPS_PROXY", url)));
        command
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.bare_command();
        command.arg("--data-dir").arg(self.folder.join("data")).args(arguments);
        command
    }

    fn start(&mut self) -> anyhow::Result<()> {
        let log = File::create(&self.log)?;
        let mut command = self.bare_command();
        command.args(["node", "--config", "node.toml"]).stdout(log.try_clone()?).stderr(log);
        command
            .env("CAUSEWAY_LOG__LEVEL", "info,lease_renewal=debug")
            .env("CAUSEWAY_ADAPTERS__LOCAL__CGROUP", cgroup());

        self.node = Some(command.spawn()?);
        Ok(())
    }

    /// Runs a verb as the operator, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        output_of(&mut self.command(arguments)).with_context(|| format!("`{}` at {}", arguments.join(" "), self.name))
    }

    pub fn json(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run(&[arguments, &["-o", "json"]].concat())?)?)
    }

    /// Its view of another member.
    pub fn member(&self, other: &Self) -> anyhow::Result<Value> {
        let members = items(&self.json(&["member", "list"])?);
        members.into_iter().find(|member| member["region"] == other.name).context("a member is missing")
    }

    /// Submits a task for `provider`, and returns its id. No third region gets a copy of its input.
    pub fn submit(&self, provider: &Self, script: &str, input: Option<&Path>) -> anyhow::Result<String> {
        let mut document = json!({
            "name": "bench",
            "run": script,
            "resources": { "cpu": 0.1, "memory": "128Mi" },
            "placement": { "regions": [provider.name] },
        });
        if let Some(input) = input {
            document["inputs"] = json!([{ "path": "input", "from": input }]);
            document["resources"]["storage"] = json!(input.metadata()?.len() + (64 << 20));
            document["durability"] = json!("local");
        }

        let file = format!("for-{}.json", provider.name);
        std::fs::write(self.folder.join(&file), document.to_string())?;
        self.run(&["task", "run", &file, "-o", "name"])
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        if let Some(node) = &mut self.node {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output()?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {}", output.status, message.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
