//! The demo's partner: a supplier without a node, whose pools come from a spreadsheet and whose work orders a script
//! fulfils in an engineer's place.

use crate::process::Shell;
use anyhow::{Context as _, bail, ensure};
use cpi::ids::RegionName;
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Below the ports of ranks, and those that the kernel assigns.
const GATEWAY_PORTS: std::ops::Range<u16> = 8200..9000;

const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The task adds up the numbers from 1 to this one.
const LAST_NUMBER: u64 = 1_000;

/// The file `partner.toml`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PartnerSpec {
    name: String,
    legal_name: String,
    enterprise: String,
    pub sponsor: RegionName,
    /// The spreadsheet.
    pools: PathBuf,
    /// The task document.
    task: PathBuf,
}

impl PartnerSpec {
    /// Reads `partner.toml` in the ring file's `folder`, if there is one.
    pub fn read(folder: &Path) -> anyhow::Result<Option<Self>> {
        let path = folder.join("partner.toml");
        if !path.is_file() {
            return Ok(None);
        }
        let file =
            std::fs::read_to_string(&path).map_err(anyhow::Error::new).and_then(|text| Ok(toml::from_str(&text)?));
        let partner: Self = file.with_context(|| format!("reading {}", path.display()))?;
        Ok(Some(Self { pools: folder.join(&partner.pools), task: folder.join(&partner.task), ..partner }))
    }
}

/// A free loopback address for the sponsor's runner gateway. No run outlives the lab, so it may differ at each start.
///
/// It is not an ephemeral port, which any connection could take before the node binds it.
pub(crate) fn gateway_address() -> anyhow::Result<String> {
    let mut ports = std::iter::repeat_with(|| rand::random_range(GATEWAY_PORTS)).take(100);
    let listener = ports.find_map(|port| std::net::TcpListener::bind(("127.0.0.1", port)).ok());
    let listener = listener.with_context(|| format!("no port in {GATEWAY_PORTS:?} is free for the runner gateway"))?;
    Ok(listener.local_addr()?.to_string())
}

pub(crate) struct PartnerDemo<'a> {
    pub spec: &'a PartnerSpec,
    pub origin: Shell,
    pub sponsor: Shell,
    /// The lab's data directory.
    pub data: &'a Path,
    /// The `causeway` program.
    pub binary: &'a Path,
    pub print: &'a dyn Fn(&str),
}

impl PartnerDemo<'_> {
    /// Sponsors the partner, and runs its task through a work order. Returns whether the result is right.
    pub async fn run(&self) -> bool {
        println!();
        let outcome = async {
            let folder = self.data.join("partner");
            std::fs::create_dir_all(folder.join("runs"))?;
            self.onboard(&folder).await?;
            self.order(&folder).await
        };
        outcome.await.inspect_err(|error| (self.print)(&format!("FAILED: the work order: {error:#}"))).is_ok()
    }

    async fn at_sponsor(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        (self.print)(&format!("$ causeway --region {} {}", self.spec.sponsor, arguments.join(" ")));
        self.sponsor.json(arguments).await
    }

    async fn onboard(&self, folder: &Path) -> anyhow::Result<()> {
        let PartnerSpec { name, legal_name, enterprise, sponsor, pools, .. } = self.spec;
        (self.print)(&format!("{sponsor} sponsors {name}, a partner with a spreadsheet and no API"));
        let state = self.sponsor.json(&["partner", "show", name]).await.map(|partner| partner["state"].clone()).ok();
        if state.is_none() {
            let details =
                ["--legal-name", legal_name, "--enterprise", enterprise, "--contact", "Sales,sales@example.com"];
            self.sponsor.json(&[&["partner", "apply", name], &details[..], &["--backends", "manual"]].concat()).await?;
        }
        if state.is_none_or(|state| state == "applied") {
            let licence = folder.join("licence.txt");
            std::fs::write(&licence, "A placeholder for the example partner's business licence.\n")?;
            let licence = licence.display().to_string();
            self.sponsor.json(&["partner", "upload", name, &licence, "--kind", "business-licence"]).await?;
            self.at_sponsor(&["partner", "approve", name]).await?;
        }
        let pools = pools.display().to_string();
        self.at_sponsor(&["pool", "import", &pools, "--partner", name, "--backend", "manual"]).await.map(drop)
    }

    async fn order(&self, folder: &Path) -> anyhow::Result<()> {
        let document = folder.join("task.yaml").display().to_string();
        std::fs::copy(&self.spec.task, &document).with_context(|| format!("copying {}", self.spec.task.display()))?;
        std::fs::write(folder.join("numbers.txt"), (1..=LAST_NUMBER).map(|n| format!("{n}\n")).collect::<String>())?;
        let has_manual_pool = |pools: &Value| first(pools, |pool| pool["ready_in_s"].is_u64()).is_some();
        wait_for(&self.origin, &["pool", "list"], has_manual_pool).await?;

        (self.print)(&format!("$ causeway task run {document}"));
        let task = self.origin.json(&["task", "run", &document]).await?;
        let task = task["id"].as_str().context("the response to `task run` has no task ID")?;
        let list = ["order", "list", "--subject", task];
        let orders = wait_for(&self.sponsor, &list, |orders| first(orders, |_| true).is_some()).await?;
        let order = orders["items"][0]["id"].as_str().context("the order has no ID")?;
        let status = self.origin.json(&["task", "status", task]).await?;
        (self.print)(&format!("the task is {}", status["reason"]["detail"].as_str().unwrap_or("placed")));

        (self.print)("SCRIPTED ENGINEER: no person is involved; a script claims the order and pastes its command here");
        self.at_sponsor(&["order", "claim", order, "--scripted"]).await?;
        let command = self.at_sponsor(&["order", "command", order]).await?;
        self.paste(folder, command["command"].as_str().context("the order has no command")?).await?;

        let results = self.data.join("results").join("sum-on-order");
        let timeout = format!("{}s", STEP_TIMEOUT.as_secs());
        self.origin.json(&["task", "status", task, "--wait", "--timeout", &timeout]).await?;
        let _ = std::fs::remove_dir_all(&results);
        self.origin.output(&["task", "artifacts", task, "--output", &results.display().to_string()]).await?;
        let sum = std::fs::read_to_string(results.join("sum.txt")).context("reading sum.txt")?;
        let expected = (LAST_NUMBER * (LAST_NUMBER + 1) / 2).to_string();
        ensure!(sum.trim() == expected, "the sum is {:?}, not {expected}", sum.trim());

        let is_tear_down = |order: &Value| order["kind"] == "tear_down";
        let orders = wait_for(&self.sponsor, &list, |orders| first(orders, is_tear_down).is_some()).await?;
        let tear_down = first(&orders, is_tear_down).and_then(|order| order["id"].as_str()).unwrap_or_default();
        self.sponsor.json(&["order", "claim", tear_down, "--scripted"]).await?;
        self.at_sponsor(&["order", "complete", tear_down]).await?;
        (self.print)(&format!(
            "verified: the sum is {expected}; work order {order} was fulfilled by the scripted engineer"
        ));
        Ok(())
    }

    /// Runs an order's command on a "machine" that has the runner installed, so that the lab needs no curl.
    async fn paste(&self, folder: &Path, command: &str) -> anyhow::Result<()> {
        let runner = folder.join("causeway-runner");
        let _ = std::fs::remove_file(&runner);
        std::os::unix::fs::symlink(self.binary, &runner)?;
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths([folder.to_owned()].into_iter().chain(std::env::split_paths(&inherited)))?;
        let mut shell = tokio::process::Command::new("/bin/sh");
        shell.args(["-c", command]).env("PATH", path).env("CAUSEWAY_RUN_DIR", folder.join("runs"));
        let output = shell.kill_on_drop(true).output().await.context("starting a shell")?;
        ensure!(output.status.success(), "its command failed: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }
}

fn first(page: &Value, is_wanted: impl Fn(&Value) -> bool) -> Option<&Value> {
    page["items"].as_array()?.iter().find(|item| is_wanted(item))
}

/// Repeats a command until its output `is_ready`.
async fn wait_for(shell: &Shell, arguments: &[&str], is_ready: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
    let begin = Instant::now();
    loop {
        let output = shell.json(arguments).await?;
        if is_ready(&output) {
            return Ok(output);
        }
        if begin.elapsed() > STEP_TIMEOUT {
            bail!("timed out waiting on `causeway {}`", arguments.join(" "));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
