//! Elastic pools, through the REST adapter and the example's cloud, whose machines are real workers.

use super::machines::{cli, ok, refusal, succeeded};
use e2e::bench::plugins::{Programs, entry, up};
use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, binary, items, kill_runs_below, shell_task, submit};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/elastic");
const UNTIL_GO: &str = "touch started; until [ -e go ]; do sleep 0.05; done; echo done > out";

/// A federation whose first region has the cloud, and no other capacity.
struct Site {
    ring: Ring,
    cloud: Child,
    cloud_port: String,
    folder: tempfile::TempDir,
    _kept: (Programs, Port),
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = Command::new("kill").arg(self.cloud.id().to_string()).status();
        let _ = self.cloud.wait();
        kill_runs_below(self.folder.path());
    }
}

impl Site {
    async fn start(nodes: usize) -> Self {
        let (folder, programs, port) = (tempfile::tempdir().unwrap(), Programs::new().unwrap(), Port::take().unwrap());
        let causeway = binary("causeway").unwrap();
        let mut cloud = Command::new("python3");
        cloud.arg(format!("{EXAMPLE}/cloud.py")).arg(folder.path()).arg("1");
        cloud.env("PATH", format!("{}:/usr/local/bin:/usr/bin:/bin", causeway.parent().unwrap().display()));
        let mut cloud = cloud.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let cloud_port = BufReader::new(cloud.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let config = format!(
            "{{ rules = '{EXAMPLE}/rules.toml', files_dir = '{}/files', url = 'http://127.0.0.1:{cloud_port}', insecure = true }}",
            programs.path().display()
        );
        let plugin = entry("cloud", &programs.copy("causeway-adapter-rest", 1).unwrap(), &config).unwrap();
        let listener = format!("[adapters.remote]\nlisten = '127.0.0.1:{}'\n", port.number);
        let first = format!("{}{listener}{plugin}credentials = ['cloud/key']\n", programs.section());
        let mut pools = vec![Some(std::fs::read_to_string(format!("{EXAMPLE}/pools.toml")).unwrap())];
        let mut each = vec![first];
        pools.resize(nodes, None);
        each.resize(nodes, String::new());
        let ring = Ring::start(RingOptions { nodes, each, pools, ..RingOptions::default() }).await.unwrap();
        let site = Self { ring, cloud, cloud_port, folder, _kept: (programs, port) };
        site.ring.put_secret(0, "cloud/key", &std::fs::read(site.folder.path().join("key")).unwrap()).unwrap();
        up(&site.ring, "cloud").await.unwrap();
        site
    }

    /// The folders of the machines that exist in the cloud.
    fn machines(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.folder.path()).unwrap().flatten();
        entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
    }

    /// The working folders of the runs that wait for the file `go`.
    fn waiting_runs(&self) -> Vec<PathBuf> {
        let runs = self.machines().into_iter().flat_map(|machine| std::fs::read_dir(machine.join("worker/runs")));
        let folders = runs.flatten().flatten().map(|run| run.path().join("work"));
        folders.filter(|work| work.join("started").exists() && !work.join("go").exists()).collect()
    }

    async fn finish_runs(&self, count: usize) {
        self.ring.wait_for_value("runs that wait", async || self.waiting_runs(), |runs| runs.len() == count).await;
        self.waiting_runs().iter().for_each(|work| std::fs::write(work.join("go"), "").unwrap());
    }

    async fn get(&self, path: &str) -> Value {
        self.ring.client(0).unwrap().get(path, vec![]).await.unwrap_or_default()
    }

    async fn pool(&self) -> Value {
        self.get("/v1/pools/burst/elastic").await
    }

    /// Waits until the pool's machines have these states, sorted, and the cloud has as many.
    async fn expect(&self, states: &[&str]) {
        let matches = |pool: &Value| {
            let Some(machines) = pool["machines"].as_array() else { return false };
            let mut found: Vec<&str> = machines.iter().filter_map(|machine| machine["state"].as_str()).collect();
            found.sort_unstable();
            found == states && self.machines().len() == states.len()
        };
        self.ring.wait_for(0, "/v1/pools/burst/elastic", matches).await;
    }

    async fn alert(&self, kind: &str) -> String {
        let page = self.ring.wait_for(0, &format!("/v1/alerts?kind={kind}"), |page| !items(page).is_empty()).await;
        page["items"][0]["summary"].to_string()
    }

    /// Submits at node `origin` a task that takes whole machines of the first region.
    async fn submit(&self, origin: usize, name: &str, ranks: u32) -> String {
        let mut task = shell_task(name, UNTIL_GO, &[self.ring.nodes[0].region.as_str()]);
        (task["resources"]["cpu"], task["resources"]["storage"]) = (json!(1), json!("20 MiB"));
        (task["ranks"], task["max_runtime"]) = (json!(ranks), json!("10m"));
        submit(&self.ring.client(origin).unwrap(), &task, name).await.unwrap()["id"].as_str().unwrap().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_regions_gang_gets_machines_from_none_and_they_are_released_when_idle() {
    let site = Site::start(2).await;
    let ring = &site.ring;
    assert!(refusal(cli(ring, "pool elastic burst --from nowhere --max 3")).contains("this region has cloud"));
    assert!(refusal(cli(ring, "pool elastic burst --from cloud --max 3 --min 4")).contains("above the maximum"));
    assert!(site.get("/v1/pool-definitions/burst").await.is_null(), "a refused change adds no pool");
    // The first machine to get here holds up the other until the file `second` exists.
    let folder = ring.folder().display();
    let setup = format!("mkdir {folder}/first 2>/dev/null || until [ -e {folder}/second ]; do sleep 0.1; done");
    std::fs::write(ring.folder().join("setup.sh"), setup).unwrap();
    ok(ring, "pool elastic burst --from cloud --max 3 --idle 1s --setup setup.sh");
    // The other region charges, so it can use only a pool that has a price.
    ok(ring, "pool change burst --core-price 0");
    let is_known =
        |pool: &Value| pool["name"] == "burst" && pool["classes"][0]["servers"] == 0 && pool["lead_time_s"] == 180;
    let is_open = |pool: &Value| is_known(pool) && pool["cordoned"] == false;
    ring.wait_for(1, "/v1/pools", |page| items(page).iter().any(is_open)).await;

    // The reason is that of this pool, not that of the cordoned one that it is made from.
    let id = site.submit(0, "too-large", 4).await;
    let task = e2e::ring::ended(&ring.client(0).unwrap(), &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(task["reason"]["code"], "shape_too_large", "{task}");

    let id = site.submit(1, "gang", 2).await;
    site.expect(&["booting", "busy"]).await;
    let machines = site.machines();

    // The first machine waits for the second for longer than the idle time.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    std::fs::write(ring.folder().join("second"), "").unwrap();
    site.expect(&["busy", "busy"]).await;
    // The token in a machine's user data admits nobody else.
    let user_data = std::fs::read_to_string(machines[0].join("user-data")).unwrap();
    let token = user_data.lines().find(|line| line.starts_with("causeway-worker-")).unwrap();
    let again = cli(ring, &format!("worker join {token} --name other --dir other --foreground"));
    assert!(refusal(again).contains("was used"));
    site.finish_runs(2).await;
    let task = e2e::ring::ended(&ring.client(1).unwrap(), &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((task["state"].as_str(), task["runs"].as_u64()), (Some("succeeded"), Some(1)), "{task}");
    site.expect(&[]).await;
    assert_eq!(items(&site.get("/v1/workers").await).len(), 0);
    up(ring, "workers").await.unwrap();
    let operations = items(&site.get("/v1/operations").await);
    assert_eq!(operations.iter().filter(|it| it["verb"] == "provision").count(), 2, "{operations:?}");

    // Other regions see the lead time that was learned, instead of the three minutes that are assumed at first.
    let lead_ms = site.pool().await["lead_time_ms"].as_u64().unwrap();
    assert!(lead_ms >= 1_000 && lead_ms != 180_000, "{lead_ms}");
    let is_stated = |pool: &Value| pool["lead_time_s"] == lead_ms.div_ceil(1000);
    ring.wait_for(1, "/v1/pools", |page| items(page).iter().any(is_stated)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_machine_is_lost_or_doubled_when_the_node_is_killed() {
    let mut site = Site::start(1).await;
    ok(&site.ring, "pool elastic burst --from cloud --max 2 --idle 2s");
    let ids = [site.submit(0, "a", 1).await, site.submit(0, "b", 1).await, site.submit(0, "c", 1).await];
    // The machines boot while the node is down, and their tokens outlast it.
    site.ring.wait_until("a machine exists", || async { !site.machines().is_empty() }).await;
    site.ring.kill_and_restart(0).await.unwrap();
    site.ring.wait_until("two runs wait", || async { site.waiting_runs().len() == 2 }).await;
    site.ring.kill_and_restart(0).await.unwrap();
    site.expect(&["busy", "busy"]).await;
    site.finish_runs(2).await;
    site.finish_runs(1).await;
    for id in &ids {
        succeeded(&site.ring, id).await;
    }
    site.ring.wait_for(0, "/v1/workers", |page| items(page).is_empty()).await;
    site.ring.kill_and_restart(0).await.unwrap();
    site.expect(&[]).await;

    ok(&site.ring, "pool elastic burst --min 1");
    site.expect(&["idle"]).await;
    ok(&site.ring, "pool elastic burst --off");
    site.ring
        .wait_until("the pool and its machines are gone", || async {
            site.machines().is_empty() && site.pool().await.is_null()
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_machines_are_released_reported_and_paused() {
    let site = Site::start(1).await;
    ok(&site.ring, "pool elastic burst --from cloud --max 1 --image empty --join-timeout 4s");
    let id = site.submit(0, "waits", 1).await;
    site.expect(&["booting"]).await;
    assert!(site.alert("machine_not_joined").await.contains("never used its token"));
    site.expect(&[]).await;
    let pool = site.pool().await;
    assert!(pool["failures"] == 1 && pool["retry_at"].is_string(), "{pool}");

    ok(&site.ring, "pool elastic burst --image missing");
    assert!(site.alert("machine_not_provisioned").await.contains("there is no image named missing"));
    // The task goes to a pool that works.
    ok(&site.ring, "pool elastic other --from cloud --max 1");
    site.finish_runs(1).await;
    succeeded(&site.ring, &id).await;
    site.ring.wait_for(0, "/v1/pools/other/elastic", |pool| pool["lead_time_ms"].is_u64()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_that_dies_with_a_run_is_replaced() {
    let site = Site::start(1).await;
    ok(&site.ring, "pool elastic burst --from cloud --max 2");
    let id = site.submit(0, "stranded", 1).await;
    site.ring.wait_until("a run waits", || async { site.waiting_runs().len() == 1 }).await;
    ok(&site.ring, "pool elastic burst --join-timeout 12s");
    let dead = site.machines().remove(0);
    let pid = std::fs::read_to_string(dead.join("pid")).unwrap();
    assert!(Command::new("kill").args(["-KILL", "--", &format!("-{pid}")]).status().unwrap().success());
    kill_runs_below(&dead);
    site.ring.wait_until("a second machine exists", || async { site.machines().len() == 2 }).await;

    // Once the platform has deleted it too, nothing waits for it.
    let key = std::fs::read_to_string(site.folder.path().join("key")).unwrap();
    let mut cloud = std::net::TcpStream::connect(format!("127.0.0.1:{}", site.cloud_port)).unwrap();
    let name = dead.file_name().unwrap().to_str().unwrap();
    cloud.write_all(format!("DELETE /machines/{name} HTTP/1.0\r\nx-key: {key}\r\n\r\n").as_bytes()).unwrap();
    site.expect(&["busy"]).await;
    site.finish_runs(1).await;
    assert_eq!(succeeded(&site.ring, &id).await["runs"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retiring_a_pool_releases_its_machines() {
    let site = Site::start(1).await;
    ok(&site.ring, "pool elastic burst --from cloud --max 3 --min 2");
    site.ring.wait_until("two machines exist", || async { site.machines().len() == 2 }).await;
    ok(&site.ring, "pool retire burst --yes");
    site.ring
        .wait_until("the pool and its machines are gone", || async {
            site.machines().is_empty() && site.pool().await.is_null()
        })
        .await;
    assert_eq!(items(&site.get("/v1/workers").await).len(), 0);
}
