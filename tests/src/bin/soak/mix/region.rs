//! One region as its operator makes it: a node from `setup`, workers, prices and a tenant. Each machine has a tmpfs.

use super::engine::Engine;
use super::shell::{Shell, append, write_launcher};
use super::{block_on, text};
use anyhow::{Context as _, ensure};
use e2e::hypervisor::{self, Hypervisor};
use e2e::internet::{Condition, PortForward, Site};
use e2e::ring::{Disk, items, kill_runs_below};
use node_cli::{CliError, Client};
use node_lab::process::NodeProcess;
use serde_json::Value;
use std::fs::OpenOptions;
use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::rc::Rc;
use std::time::Duration;

/// A tmpfs takes only the memory that its files need.
pub const DISK_MIB: u32 = 32 << 10;
/// The size of a task chooses its pool: only the rack has much memory, and the other pools have more cores.
pub const RACK_SIZE: &str = "--cores 8 --memory 16G";
const SPOT_SIZE: &str = "--cores 32 --memory 256M";
const CLOUD_SIZE: &str = "cpu_milli = 64000, memory_bytes = 536870912";
/// The hypervisor's servers have too little memory for a task of the rack, and too few cores for any other.
const HYPERVISOR_CORES: u64 = 16;
const HYPERVISOR_MEMORY_BYTES: u64 = 256 << 20;
const SELLER_CORE_PRICE: u32 = 1;
/// In the other regions, so that a run of seconds costs more than a minor unit, and can reach its quote.
const OTHER_CORE_PRICE: u32 = 100;
const REST_PLUGIN: &str = "causeway-adapter-rest";
const CLOUD_EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/elastic");
/// The project of what a restored region finds without an owner.
pub const RESTORED: &str = "_restored";
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The parent of the runs' cgroups.
pub fn cgroup() -> String {
    std::env::temp_dir().file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Makes a command line run at `site`, where the developer's proxy does not apply.
fn at_site(site: Option<&Site>, line: &str) -> String {
    let Some(site) = site else { return line.to_owned() };
    format!("nsenter --net={} env -u HTTPS_PROXY -u https_proxy -u CAUSEWAY_PROXY {line}", site.namespace().display())
}

/// The machine of a node. Dropping it destroys the machine.
pub struct Node {
    pub name: String,
    pub process: NodeProcess,
    pub disk: Disk,
    /// The API's port. Those of the mesh, the workers and the standby follow.
    pub port: u16,
    /// Lets the users and the checks reach the API of a node at a site.
    _api: Option<PortForward>,
}

impl Node {
    pub fn new(shell: &Shell, region: &str, site: Option<&Site>) -> anyhow::Result<Self> {
        let name = shell.name(&format!("{region}-node"));
        let folder = shell.folder.join(&name);
        let launcher = shell.launcher().with_file_name(&name);
        let mut line = format!("'{}'", shell.launcher().display());
        if let Some(library) = &shell.movable_clock {
            let offset = folder.with_extension("clock");
            std::fs::write(&offset, 0_i64.to_ne_bytes())?;
            line = format!("env LD_PRELOAD='{}' CLOCK_OFFSET_FILE='{}' {line}", library.display(), offset.display());
        }
        write_launcher(&launcher, &at_site(site, &line))?;

        let mut process = NodeProcess::new(&launcher, region, &folder, &folder.with_extension("toml"));
        process.log = shell.logs.join(&name).with_extension("log");

        let port = 10_000 + 4 * (shell.number() % 5000) as u16;
        let _api = site.map(|site| site.forward_port(port)).transpose()?;
        Ok(Self { name, process, disk: Disk::mount(&folder, DISK_MIB)?, port, _api })
    }

    pub fn start(&mut self, shell: &Shell) -> anyhow::Result<()> {
        shell.note(&format!("{} starts", self.name));
        self.process.start()
    }

    pub fn stop(&mut self, shell: &Shell) -> anyhow::Result<()> {
        shell.note(&format!("{} gets SIGTERM", self.name));
        self.process.ask_to_stop();

        let status = shell.eventually(|| self.process.ended()?.context("the node does not stop"))?;
        ensure!(status.success(), "the node stopped with {status}:\n{}", self.process.last_words());
        Ok(())
    }

    /// Makes its wall clock differ from the true time, at once.
    pub fn set_clock_offset(&self, shell: &Shell, offset_s: i64) -> anyhow::Result<()> {
        shell.note(&format!("the clock of {} is off by {offset_s} s", self.name));

        // The node has mapped the file, so it must not be truncated.
        let file = OpenOptions::new().write(true).open(self.process.data_dir.with_extension("clock"))?;
        Ok(file.write_all_at(&offset_s.to_ne_bytes(), 0)?)
    }

    /// Kills its processes and empties its disk.
    pub fn wipe(&mut self, shell: &Shell) -> anyhow::Result<()> {
        shell.note(&format!("{} gets SIGKILL", self.name));
        self.process.kill()?;
        kill_runs_below(&self.process.data_dir);
        shell.run(&format!("find {} -mindepth 1 -delete", self.name)).map(drop)
    }
}

/// The machine of a worker. Dropping it destroys the machine.
pub struct Worker {
    pub name: String,
    pub pool: String,
    pub folder: PathBuf,
    pub disk: Disk,
    process: Child,
    /// The command line that starts it after it has joined.
    run_line: String,
}

impl Worker {
    /// Restarts its process, which the runs outlive.
    pub fn restart(&mut self, shell: &Shell) -> anyhow::Result<()> {
        self.process.kill()?;
        self.process.wait()?;
        self.process = shell.spawn(&self.name, &self.run_line)?;
        Ok(())
    }

    pub fn cut_power(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        kill_runs_below(&self.folder);
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.cut_power();
    }
}

/// The stand-in cloud of `examples/elastic`.
pub struct Cloud {
    /// Has a folder for each machine.
    pub folder: PathBuf,
    process: Child,
}

impl Drop for Cloud {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        kill_runs_below(&self.folder);
    }
}

/// A region's copy of the REST plugin.
struct RestPlugin {
    folder: String,
    digest: String,
}

impl RestPlugin {
    /// The beginning of the configuration of an adapter that runs it.
    fn entry(&self, name: &str) -> String {
        let Self { folder, digest } = self;
        format!("[[adapters.plugin]]\nname = '{name}'\npath = '{folder}/rest'\nsha256 = 'sha256:{digest}'\n")
    }
}

pub struct Region {
    pub name: String,
    /// Its id, by which others show it after it has left.
    pub member: String,
    pub node: Node,
    pub workers: Vec<Worker>,
    pub cloud: Option<Cloud>,
    pub engine: Option<Engine>,
    /// The platform of rented machines.
    pub hypervisor: Option<Hypervisor>,
    /// The pool for everything but spot and elastic tasks.
    pub rack: String,
    pub project: String,
    pub user: String,
    /// Where all its machines are. Without one, they are on the loopback interface that all regions share.
    pub site: Option<Site>,
    /// The usual price of a core for an hour.
    core_price: u32,
    shell: Rc<Shell>,
}

impl Region {
    /// A region with an empty machine.
    pub fn new(shell: Rc<Shell>, site: Option<Site>) -> anyhow::Result<Self> {
        let name = shell.name("r");
        Ok(Self {
            node: Node::new(&shell, &name, site.as_ref())?,
            name,
            member: String::new(),
            workers: Vec::new(),
            cloud: None,
            engine: None,
            hypervisor: None,
            rack: String::new(),
            project: String::new(),
            user: String::new(),
            site,
            core_price: SELLER_CORE_PRICE,
            shell,
        })
    }

    pub fn site(&self) -> anyhow::Result<&Site> {
        self.site.as_ref().with_context(|| format!("{} has no site of its own", self.name))
    }

    /// Makes a command line run on the region's network.
    pub fn at_site(&self, line: &str) -> String {
        at_site(self.site.as_ref(), line)
    }

    /// Replaces what its router does to packets.
    pub fn set_conditions(&self, conditions: &[Condition]) -> anyhow::Result<()> {
        let site = self.site()?;
        site.set(conditions)?;
        self.shell.note(&format!("the router of {}, site {}, has {conditions:?}", self.name, site.number()));
        Ok(())
    }

    /// Runs a verb as the operator.
    pub fn operate(&self, verb: &str) -> anyhow::Result<String> {
        self.shell.run(&format!("causeway --data-dir {} {verb}", self.node.name))
    }

    /// The command line with which the user runs a verb.
    pub fn user_line(&self, verb: &str) -> String {
        let Self { node, user, project, .. } = self;
        format!("causeway --data-dir {} --api-key-file {user}.key --project {project} {verb}", node.name)
    }

    /// Runs a verb as the user.
    pub fn act(&self, verb: &str) -> anyhow::Result<String> {
        self.shell.run(&self.user_line(verb))
    }

    /// Like [`Self::act`], with standard input.
    pub fn act_on(&self, verb: &str, input: &str) -> anyhow::Result<String> {
        self.shell.run(&format!("printf %s '{}' | {}", input.replace('\'', r"'\''"), self.user_line(verb)))
    }

    /// Submits a task, and returns its id.
    pub fn submit(&self, document: &Value) -> anyhow::Result<String> {
        self.act_on("task run - -o name", &document.to_string())
    }

    pub fn client(&self) -> anyhow::Result<Client> {
        self.node.process.client(REQUEST_TIMEOUT)
    }

    /// Gets a resource below `/v1`, if it exists.
    pub fn find(&self, project: Option<&str>, path: &str) -> anyhow::Result<Option<Value>> {
        let client = self.client()?.in_project(project.map(str::to_owned));
        match block_on(client.get(&format!("/v1/{path}"), vec![])) {
            Ok(view) => Ok(Some(view)),
            Err(CliError::Problem(problem)) if problem.status == 404 => Ok(None),
            Err(error) => Err(error).with_context(|| format!("getting {path} at {}", self.name)),
        }
    }

    pub fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.find(None, path)?.with_context(|| format!("{} has no {path}", self.name))
    }

    /// All items of a list below `/v1`.
    pub fn list(&self, project: Option<&str>, path: &str, filter: &[(&str, &str)]) -> anyhow::Result<Vec<Value>> {
        let client = self.client()?.in_project(project.map(str::to_owned));
        let query = filter.iter().map(|(name, value)| (*name, Some((*value).to_owned()))).collect();

        let page = block_on(client.list(&format!("/v1/{path}"), query, true));
        Ok(items(&page.with_context(|| format!("listing {path} at {}", self.name))?))
    }

    /// What the members of all projects see in a list, and what a restore has given to the operator.
    pub fn list_owned(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        let mut owned = Vec::new();
        for project in self.list(None, "projects", &[])? {
            let listed = self.list(Some(text(&project, "name")), path, &[])?;
            owned.extend(listed.into_iter().filter(|view| view["project"] == project["name"]));
        }

        // Earlier releases refuse this project's name.
        let restored = self.list(Some(RESTORED), path, &[]).unwrap_or_default();
        owned.extend(restored.into_iter().filter(|view| view["project"] == RESTORED));
        Ok(owned)
    }

    pub fn check_ready(&self) -> anyhow::Result<()> {
        let state = block_on(self.client()?.readiness())?;
        ensure!(state["ready"] == true, "{state}");
        Ok(())
    }

    pub fn wait_until_ready(&self) -> anyhow::Result<()> {
        let ready = self.shell.eventually(|| self.check_ready());
        ready.with_context(|| format!("{} is not ready:\n{}\n", self.name, self.node.process.last_words()))
    }

    pub fn wait_for_worker(&self, name: &str) -> anyhow::Result<()> {
        self.shell.eventually(|| {
            let view = self.get(&format!("workers/{name}"))?;
            ensure!(view["state"] == "ready", "{name} is {}: {}", view["state"], view["notes"]);
            Ok(())
        })
    }

    /// Starts the node after `setup`. Only workers run tasks, and only the seller has platforms and an engine.
    pub fn start(&mut self, is_seller: bool, has_cloud: bool) -> anyhow::Result<()> {
        let has_cloud = has_cloud && is_seller;
        self.core_price = if is_seller { SELLER_CORE_PRICE } else { OTHER_CORE_PRICE };

        // With the default, a charge would show only after five minutes.
        let settings = format!(
            "\n[billing]\ninterim_every_s = 5\n\
             [adapters.remote]\nlisten = '127.0.0.1:{}'\n[standby]\nlisten = '127.0.0.1:{}'\n",
            self.node.port + 2,
            self.node.port + 3
        );
        append(&self.node.process.config, &settings)?;

        if is_seller {
            self.add_engine()?;
        }

        // The folder of `--programs` may have only `causeway`.
        if has_cloud || (is_seller && self.shell.programs.join(REST_PLUGIN).exists()) {
            let plugin = self.install_rest_plugin()?;
            self.start_hypervisor(&plugin)?;
            if has_cloud {
                self.start_cloud(&plugin)?;
            }
        }

        self.node.start(&self.shell)?;
        self.wait_until_ready()?;
        self.member = text(&self.get(&format!("members/{}", self.name))?, "id").to_owned();

        for pool in self.list(None, "pools", &[])?.iter().filter(|pool| pool["region"] == self.name) {
            if pool["name"] != hypervisor::POOL {
                self.operate(&format!("pool cordon {}", text(pool, "name")))?;
            }
        }

        if has_cloud {
            self.shell.eventually(|| self.operate("pool elastic burst --from cloud --max 3 --idle 10s"))?;
            self.set_tariff("burst", 1, "")?;
        }
        self.add_project()
    }

    /// Configures a storage engine, which the node uses from its next start.
    fn add_engine(&mut self) -> anyhow::Result<()> {
        let engine = Engine::new(&self.shell)?;
        append(&self.node.process.config, &engine.settings())?;
        self.engine = Some(engine);
        Ok(())
    }

    fn install_rest_plugin(&self) -> anyhow::Result<RestPlugin> {
        let folder = self.shell.folder.join(format!("plugins-{}", self.name)).display().to_string();
        let program = self.shell.programs.join(REST_PLUGIN).display().to_string();
        self.shell.run(&format!("mkdir -m 700 '{folder}'; install --strip '{program}' '{folder}/rest'"))?;
        let digest = self.shell.query(&format!("sha256sum '{folder}/rest' | cut -c -64"))?;

        append(&self.node.process.config, &format!("[adapters.host]\nplugins_dir = '{folder}'\n"))?;
        Ok(RestPlugin { folder, digest })
    }

    fn start_hypervisor(&mut self, plugin: &RestPlugin) -> anyhow::Result<()> {
        let listener = match &self.site {
            Some(site) => site.listen()?,
            None => TcpListener::bind("127.0.0.1:0")?,
        };
        let platform = Hypervisor::start(listener)?;

        let entry = plugin.entry(hypervisor::POOL);
        let config = platform.plugin_config(Path::new(&format!("{}-hypervisor", plugin.folder)));
        let pool = Hypervisor::pool_config(HYPERVISOR_CORES, HYPERVISOR_MEMORY_BYTES);
        self.hypervisor = Some(platform);
        append(&self.node.process.config, &format!("{entry}config = {config}\n{pool}"))
    }

    fn start_cloud(&mut self, plugin: &RestPlugin) -> anyhow::Result<()> {
        let name = self.shell.name("cloud");
        let line = self.at_site(&format!("python3 -B '{CLOUD_EXAMPLE}/cloud.py' {name} 1"));
        let process = self.shell.spawn(&name, &line)?;
        self.cloud = Some(Cloud { folder: self.shell.folder.join(&name), process });

        let log = self.shell.logs.join(&name).with_extension("log");
        let port = self.shell.eventually(|| Ok(std::fs::read_to_string(&log)?.trim().parse::<u16>()?))?;

        let entry = plugin.entry("cloud");
        let plugins = &plugin.folder;
        let settings = format!(
            "{entry}credentials = ['cloud/key']\n\
             [adapters.plugin.config]\nrules = '{CLOUD_EXAMPLE}/rules.toml'\nfiles_dir = '{plugins}-files'\n\
             url = 'http://127.0.0.1:{port}'\ninsecure = true\n\
             [[pools]]\nname = 'cloud'\nbackend = 'cloud'\nclass = 'GC'\nfirmness = 'held'\n\
             [[pools.classes]]\nname = 'wide'\ncpu_model = 'GENCPU'\nservers = 8\n\
             per_server = {{ {CLOUD_SIZE}, storage_bytes = 4294967296, chip_milli = 0 }}\n"
        );
        append(&self.node.process.config, &settings)?;
        self.shell.run(&format!("causeway vault put cloud/key --file {name}/key --config {}.toml", self.node.name))?;
        Ok(())
    }

    /// Makes a new project the one that the users work in.
    pub fn add_project(&mut self) -> anyhow::Result<()> {
        self.project = self.shell.name("project");
        self.operate(&format!("project create {}", self.project))?;
        self.add_user()
    }

    /// Makes a new owner of the project the one who acts.
    pub fn add_user(&mut self) -> anyhow::Result<()> {
        let user = self.shell.name("user");
        self.operate(&format!("user create {user}"))?;
        self.operate(&format!("role grant admin --user {user} --project {}", self.project))?;

        let issued: Value = serde_json::from_str(&self.operate(&format!("token create --user {user} -o json"))?)?;
        self.shell.query(&format!("umask 077; echo '{}' >{user}.key", text(&issued, "token")))?;
        self.user = user;
        Ok(())
    }

    /// Makes a new pool the rack.
    pub fn add_rack(&mut self, workers: usize) -> anyhow::Result<()> {
        let rack = self.shell.name("rack");
        for _ in 0..workers {
            self.add_worker(&rack, RACK_SIZE)?;
        }

        self.set_tariff(&rack, 1, "")?;
        self.rack = rack;
        Ok(())
    }

    pub fn add_spot_pool(&mut self) -> anyhow::Result<()> {
        self.add_worker("spare", SPOT_SIZE)?;
        self.operate("pool change spare --currency CNY --core-price 1")?;
        self.operate("pool change spare --spot-discount 50 --spot-notice 5s").map(drop)
    }

    /// The lines of a tariff with `factor` times the usual prices of a run.
    pub fn prices(&self, factor: u32) -> String {
        let core = self.core_price * factor;
        format!("cpu_core_hour = {core}\nmemory_gib_hour = {}.{}\nchip_hour = 0\n", core / 10, core % 10)
    }

    /// Replaces the tariff of `pool` by one with `factor` times the usual prices. `more` continues its table of prices.
    pub fn set_tariff(&self, pool: &str, factor: u32, more: &str) -> anyhow::Result<()> {
        let tariff = format!(
            "name = '{pool}'\npool = '{pool}'\ncurrency = 'CNY'\ntime_zone = 'UTC'\nfirst_day = 2020-01-01\n\
             [price]\n{}storage_tb_month = 100000\n{more}",
            self.prices(factor)
        );
        std::fs::write(self.shell.folder.join("tariff.toml"), tariff)?;
        self.operate("tariff set tariff.toml").map(drop)
    }

    pub fn add_worker(&mut self, pool: &str, size: &str) -> anyhow::Result<()> {
        let name = self.shell.name("w");
        let folder = self.shell.folder.join(&name);
        let disk = Disk::mount(&folder, DISK_MIB)?;

        let invitation: Value = serde_json::from_str(&self.operate(&format!("worker invite --pool {pool} -o json"))?)?;
        std::fs::write(folder.with_extension("token"), text(&invitation, "token"))?;
        let options = format!("--name {name} --dir \"$PWD\"/{name} --foreground {size} --storage 20G");
        let join_line = self.at_site(&format!("causeway worker join - {options} <{name}.token"));
        let run_line = self.at_site(&format!("causeway worker run --dir \"$PWD\"/{name}"));
        let process = self.shell.spawn(&name, &join_line)?;
        let mut worker = Worker { name, pool: pool.to_owned(), folder, disk, process, run_line };
        self.wait_for_worker(&worker.name)?;

        // The file ends in the table `[local]`.
        append(&worker.folder.join("worker.toml"), &format!("cgroup = '{}'\n", cgroup()))?;
        worker.restart(&self.shell)?;
        self.workers.push(worker);
        Ok(())
    }
}
