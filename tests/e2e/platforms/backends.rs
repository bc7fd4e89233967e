//! Three regions on real platforms: `causeway adapter add` shares Slurm in one and Kubernetes in another.
//! Ignored by default; `scripts/backends/ring.sh` runs it and passes the location of both.

use crate::money::tariffs::prints;
use cpi::ids::ContentDigest;
use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, command, ended, has, history, output, shell_task, submit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A ring is ready once every region has a pool. This one takes no tasks.
const CORDONED_POOL: &str = r#"[[pools]]
name = "unused"
backend = "local"
class = "GC"
firmness = "held"
cordoned = true
[[pools.classes]]
name = "small"
cpu_model = "INX8480P"
servers = 1
per_server = { cpu_milli = 1000, memory_bytes = 1073741824, storage_bytes = 0, chip_milli = 0 }
"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Platform {
    Slurm,
    Kubernetes,
}

impl Platform {
    fn region(self) -> &'static str {
        match self {
            Self::Slurm => "r1",
            Self::Kubernetes => "r2",
        }
    }
}

/// A task and its expected outcome.
struct Case {
    name: &'static str,
    on: Platform,
    /// A chip that only this platform has, so placement must find it. If `None`, the task is pinned to the region.
    chip: Option<&'static str>,
    script: &'static str,
    memory: &'static str,
    max_runtime: &'static str,
    cancelled: bool,
    state: &'static str,
    exit_code: Option<i32>,
    reason: Option<&'static str>,
}

const PLAIN: Case = Case {
    name: "",
    on: Platform::Slurm,
    chip: None,
    script: "",
    memory: "64 MiB",
    max_runtime: "120s",
    cancelled: false,
    state: "succeeded",
    exit_code: Some(0),
    reason: None,
};

/// Writes to both logs, copies its input to its output in upper case, and waits for the gate file.
const TALKS: &str = "echo \"out of $CAUSEWAY_TASK\"; echo \"err of $CAUSEWAY_TASK\" >&2; tr a-z A-Z < in > out; \
                     while [ ! -e GATE ]; do sleep 0.05; done";
/// Uses more memory than it requested, until it is killed.
const GREEDY: &str = "held=$(head -c 200000000 /dev/zero | tr '\\0' x); sleep 100";

const CASES: [Case; 10] = [
    Case { name: "npu on slurm", chip: Some("HWA910B1"), script: TALKS, ..PLAIN },
    Case { name: "fpga on kubernetes", on: Platform::Kubernetes, chip: Some("XLU250"), script: TALKS, ..PLAIN },
    Case {
        name: "exit 3 on slurm",
        script: "exit 3",
        state: "failed",
        exit_code: Some(3),
        reason: Some("exit_nonzero"),
        ..PLAIN
    },
    Case {
        name: "exit 3 on kubernetes",
        on: Platform::Kubernetes,
        script: "exit 3",
        state: "failed",
        exit_code: Some(3),
        reason: Some("exit_nonzero"),
        ..PLAIN
    },
    Case {
        name: "too long on slurm",
        script: "sleep 100",
        max_runtime: "2s",
        state: "failed",
        exit_code: None,
        reason: Some("time_limit"),
        ..PLAIN
    },
    Case {
        name: "too long on kubernetes",
        on: Platform::Kubernetes,
        script: "sleep 100",
        max_runtime: "2s",
        state: "failed",
        exit_code: None,
        reason: Some("time_limit"),
        ..PLAIN
    },
    Case { name: "greedy on slurm", script: GREEDY, state: "failed", exit_code: None, reason: Some("oom"), ..PLAIN },
    Case {
        name: "greedy on kubernetes",
        on: Platform::Kubernetes,
        script: GREEDY,
        state: "failed",
        exit_code: None,
        reason: Some("oom"),
        ..PLAIN
    },
    Case {
        name: "cancelled on slurm",
        script: "sleep 100",
        cancelled: true,
        state: "cancelled",
        exit_code: None,
        reason: Some("cancelled"),
        ..PLAIN
    },
    Case {
        name: "cancelled on kubernetes",
        on: Platform::Kubernetes,
        script: "sleep 100",
        cancelled: true,
        state: "cancelled",
        exit_code: None,
        reason: Some("cancelled"),
        ..PLAIN
    },
];

fn folder(name: &str) -> PathBuf {
    std::env::var_os(name)
        .map(PathBuf::from)
        .unwrap_or_else(|| panic!("{name} is not set: run scripts/backends/ring.sh"))
}

/// Runs `causeway adapter add` on node `at` with a gateway on `port`, and returns its JSON output.
fn add(ring: &Ring, at: usize, port: &Port, arguments: &[&str]) -> Value {
    let listen = format!("127.0.0.1:{}", port.number);
    let mut add = command(&ring.nodes[at].data_dir, &["adapter", "add"]).expect("is built");
    add.args(arguments).args(["--listen", &listen, "--currency=CNY", "--core-price=0.1", "--chip-price=1", "-o=json"]);
    add.env("SLURM_CONF", folder("CAUSEWAY_SLURM").join("slurm.conf")).env_remove("SLURM_JWT");
    add.env("KUBECONFIG", folder("CAUSEWAY_KUBERNETES").join("admin.kubeconfig"));
    let output = add.output().expect("the program runs");
    println!("causeway adapter add {}\n{}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Shares Slurm in the second region and Kubernetes in the third. Each first fails, and is then repeated correctly.
fn share_the_platforms(ring: &Ring, gateways: &[Port; 2], volumes_dir: &Path) {
    let port: u16 =
        std::env::var("CAUSEWAY_SLURM_PORT").ok().and_then(|port| port.parse().ok()).expect("CAUSEWAY_SLURM_PORT");
    let url = format!("--url=http://127.0.0.1:{}", port + 1);
    let slurm = ["slurm", &url, "--user=daemon", "--pool=main", "--set=poll_ms=300", "--set=cpu_model=INX8480P"];
    let volumes = format!("--set=volumes_dir={}", volumes_dir.display());
    let wrong_token = ring.folder().join("wrong-token");
    std::fs::write(&wrong_token, "wrong").expect("writes");
    let wrong_token = format!("--token-from={}", wrong_token.display());
    let token = format!("--token-from={}", folder("CAUSEWAY_KUBERNETES").join("plugin.token").display());
    let kubernetes =
        ["kubernetes", "--namespace=tasks", "--image=causeway.test/host", "--set=runner_image=causeway.test/host"];
    for (at, arguments, more, cause) in [
        (1, &slurm[..], &[wrong_token.as_str()][..], Some("credential")),
        (1, &slurm, &[volumes.as_str()], None),
        // The plugin's user may only work in `tasks`.
        (2, &["kubernetes", "--namespace=default"], &[token.as_str()], Some("permission")),
        (2, &kubernetes, &[], None),
        // This replaces the administrator's credential.
        (2, &kubernetes, &[token.as_str()], None),
    ] {
        let added = add(ring, at, &gateways[at - 1], &[arguments, more].concat());
        assert_eq!(added["cause"].as_str(), cause, "{added}");
        assert!(cause.is_some() || (added["state"] == "succeeded" && added["job"].is_string()), "{added}");
    }
}

/// A folder in which the jobs' unprivileged users may write.
fn open_folder() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o777)).expect("sets");
    folder
}

/// Queries the platform directly for a task's run. Returns one line per job or pod.
fn platform_says(platform: Platform, task: &Value) -> Vec<String> {
    let (id, fence) = (task["id"].as_str().expect("an id"), task["fence"].as_str().expect("a fence"));
    let output = match platform {
        Platform::Slurm => Command::new("squeue")
            .args(["-h", "-t", "all", "-o", "job %i %T on %N, gres %b", "-n", &format!("{id}-{fence}")])
            .env("SLURM_CONF", folder("CAUSEWAY_SLURM").join("slurm.conf"))
            .output(),
        Platform::Kubernetes => {
            let folder = folder("CAUSEWAY_KUBERNETES");
            let config = std::fs::read_to_string(folder.join("admin.kubeconfig")).expect("the kubeconfig");
            let server = config.split('"').find(|part| part.starts_with("https://")).expect("its server").to_owned();
            let tag = format!("cw-{}-{}", id.to_lowercase(), fence.replace('.', "-"));
            let path = format!("/api/v1/namespaces/tasks/pods?labelSelector=causeway.network%2Ftag%3D{tag}");
            Command::new("curl")
                .args(["-sf", "-K"])
                .arg(folder.join("admin.curl"))
                .arg("--cacert")
                .arg(folder.join("certs/ca.crt"))
                .arg(format!("{server}{path}"))
                .output()
        }
    };
    let output = output.expect("the platform's own tool is installed");
    assert!(output.status.success(), "{platform:?} does not answer: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    match platform {
        Platform::Slurm => text.lines().map(str::to_owned).collect(),
        Platform::Kubernetes => {
            let pods: Value = serde_json::from_str(&text).expect("a list of pods");
            let line = |pod: &Value| {
                let text = |path: &str| pod.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned();
                format!(
                    "pod {} {} on {}",
                    text("/metadata/name"),
                    text("/status/phase").to_uppercase(),
                    text("/spec/nodeName")
                )
            };
            pods["items"].as_array().into_iter().flatten().map(line).collect()
        }
    }
}

fn document(case: &Case, gate: &Path, input: &[u8]) -> Value {
    let regions: Vec<&str> = if case.chip.is_some() { Vec::new() } else { vec![case.on.region()] };
    let script = case.script.replace("GATE", &gate.display().to_string());
    let mut document = shell_task(case.name, &script, &regions);
    document["resources"]["memory"] = json!(case.memory);
    document["max_runtime"] = json!(case.max_runtime);
    document["retry"] = json!({ "max_attempts": 1 });
    if let Some(chip) = case.chip {
        document["resources"]["chips"] = json!({ "model": chip, "count": 1 });
        document["inputs"] =
            json!([{ "path": "in", "digest": ContentDigest::of(input).to_string(), "size_bytes": input.len() }]);
    } else {
        document["outputs"] = json!([]);
    }
    document
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm and Kubernetes: make backends BACKENDS='slurm kubernetes'"]
async fn tasks_run_on_slurm_in_one_region_and_on_kubernetes_in_another() {
    let gateways = [(); 2].map(|()| Port::take().expect("a port"));
    let options = RingOptions {
        first_without_chips: true,
        pools: vec![None, Some(CORDONED_POOL.to_owned()), Some(CORDONED_POOL.to_owned())],
        ..RingOptions::default()
    };
    let mut ring = Ring::start(options).await.expect("a ring of three regions");
    let volumes_dir = open_folder();
    share_the_platforms(&ring, &gateways, volumes_dir.path());
    a_volume_lasts_on_slurm(&ring, volumes_dir.path()).await;

    let client = ring.client(0).expect("the first region runs");
    let gates = open_folder();
    let gate = gates.path().join("gate");
    let input = b"what was put in here came back from far away\n";
    let file = ring.folder().join("input");
    std::fs::write(&file, input).expect("writes");
    client.upload(ContentDigest::of(input), &file, |_| {}).await.expect("the input is taken");

    let mut tasks = Vec::new();
    for case in &CASES {
        let document = document(case, &gate, input);
        let plan = async || client.post("/v1/plans", document.clone()).await.unwrap_or_default();
        ring.wait_for_value(&format!("an offer for {}", case.name), plan, has("/feasible", true)).await;
        let task = submit(&client, &document, case.name).await.expect("is accepted");
        tasks.push(task["id"].as_str().expect("an id").to_owned());
    }

    // Running tasks are visible in the platforms' own tools.
    let mut seen = Vec::new();
    for (case, id) in CASES.iter().zip(&tasks) {
        if case.chip.is_none() && !case.cancelled {
            seen.push(String::new());
            continue;
        }
        let task = ring.wait_for_state(0, id, "running").await;
        let says = platform_says(case.on, &task);
        assert!(says.len() == 1 && says[0].contains("RUNNING"), "{}: {:?} says {says:?}", case.name, case.on);
        seen.push(says.concat());
        if case.cancelled {
            enter(&ring, id, case.on);
            let output = causeway(&ring.nodes[0].data_dir, &["task", "cancel", id, "--yes"]).expect("the program runs");
            assert!(output.status.success(), "{output:?}");
        }
    }
    std::fs::write(&gate, "").expect("writes");

    let mut wrong = Vec::new();
    for ((case, id), seen) in CASES.iter().zip(&tasks).zip(seen) {
        let task = ended(&client, id, WAIT_TIMEOUT).await.expect("ends");
        let place = format!(
            "{}/{}",
            task["place"]["region"].as_str().unwrap_or("?"),
            task["place"]["pool"].as_str().unwrap_or("?")
        );
        let reason = task["reason"]["code"].as_str();
        println!(
            "{:<24} submitted in r0, ran in {place} ({}): {}, exit code {}, reason {}{}{seen}",
            case.name,
            task["place"]["class"].as_str().unwrap_or("?"),
            task["state"].as_str().unwrap_or("?"),
            task["exit_code"],
            reason.unwrap_or("none"),
            if seen.is_empty() { "" } else { "; while it ran: " },
        );
        let (state, code) = (task["state"].as_str(), task["exit_code"].as_i64());
        let well = state == Some(case.state)
            && reason == case.reason
            && task["place"]["region"] == case.on.region()
            && task["origin"] == "r0"
            && (case.exit_code.is_none() || code == case.exit_code.map(i64::from));
        if !well {
            wrong.push(format!("{}: {task}\n{}", case.name, history(&client, id).await.unwrap_or_default().join("\n")));
            continue;
        }
        if case.script == TALKS {
            assert_eq!(output(&client, &task, "out").await.expect("is here"), input.to_ascii_uppercase());
            for (arguments, expected) in
                [(&["task", "logs", id][..], "out"), (&["task", "logs", id, "--stderr"], "err")]
            {
                let logs = causeway(&ring.nodes[0].data_dir, arguments).expect("the program runs");
                assert_eq!(String::from_utf8_lossy(&logs.stdout), format!("{expected} of {id}\n"), "{logs:?}");
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    // Nothing is left running.
    for (case, id) in CASES.iter().zip(&tasks) {
        let task = client.get(&format!("/v1/tasks/{id}"), vec![]).await.expect("answers");
        let over = || async {
            let says = platform_says(case.on, &task);
            !says.iter().any(|line| line.contains("RUNNING") || line.contains("PENDING") || line.contains("COMPLETING"))
        };
        ring.wait_until("the platform has ended the run", over).await;
    }
    println!("{} tasks: all where and as they should be", CASES.len());
    runs_outlive_their_nodes_and_plugins(&mut ring).await;
}

/// Enters a run from the first region, with `exec` on a terminal and with OpenSSH.
fn enter(ring: &Ring, id: &str, platform: Platform) {
    let script = "echo $CAUSEWAY_TASK; exit 42";
    for arguments in
        [&["exec", id, "--tty", "--", "sh", "-c", script][..], &["ssh", id, "--", "-F", "/dev/null", script]]
    {
        let output = causeway(&ring.nodes[0].data_dir, arguments).expect("the program runs");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.code() == Some(42) && printed.trim() == id, "{platform:?}: {output:?}");
    }
    println!("entered a run on {platform:?}");
}

async fn a_volume_lasts_on_slurm(ring: &Ring, volumes_dir: &Path) {
    let client = ring.client(0).expect("the first region runs");
    prints(ring, 0, "volume create kept --size 8MiB --in r1 --pool main", 0, "ready");
    for count in ["1\n", "2\n"] {
        let mut document = shell_task("volume", "echo >> v/lines; wc -l < v/lines > out", &[]);
        document["volumes"] = json!(["kept:v"]);
        let task = submit(&client, &document, &format!("volume {}", count.trim())).await.expect("is accepted");
        let task = ended(&client, task["id"].as_str().expect("an id"), WAIT_TIMEOUT).await.expect("ends");
        ring.wait_until("has an output", || async { output(&client, &task, "out").await.is_ok() }).await;
        assert_eq!(output(&client, &task, "out").await.expect("is here"), count.as_bytes());
    }
    prints(ring, 0, "volume delete kept -y", 0, "deleted");
    let is_empty = || async { volumes_dir.read_dir().expect("a folder").next().is_none() };
    ring.wait_until("a job deletes its folder", is_empty).await;
}

/// Kills both providers and their plugins with SIGKILL. Each has two runs: one ends during the outage, one continues.
async fn runs_outlive_their_nodes_and_plugins(ring: &mut Ring) {
    let client = ring.client(0).expect("the first region runs");
    // Log starts and ends outside the run's directory, because a second start would get a fresh one.
    let marks_folder = open_folder();
    let marks = marks_folder.path();
    let marks_of = |id: &str| std::fs::read_to_string(marks.join(id)).unwrap_or_default();
    let mut runs = Vec::new();
    for (on, gate) in [Platform::Slurm, Platform::Kubernetes].into_iter().flat_map(|on| [(on, "early"), (on, "late")]) {
        let (name, marks) = (format!("{gate} in {}", on.region()), marks.display());
        let script = format!(
            "echo began | tee -a {marks}/$CAUSEWAY_TASK; while [ ! -e {marks}/{gate} ]; do sleep 0.05; done; \
             echo ended | tee -a out {marks}/$CAUSEWAY_TASK"
        );
        let mut document = shell_task(&name, &script, &[on.region()]);
        document["max_runtime"] = json!("600s");
        let task = submit(&client, &document, &name).await.expect("is accepted");
        let id = task["id"].as_str().expect("an id").to_owned();
        let path = format!("/v1/tasks/{id}");
        let running = || async {
            let task = client.get(&path, vec![]).await.unwrap_or_default();
            task["state"] == "running"
                && platform_says(on, &task).concat().contains("RUNNING")
                && !marks_of(&id).is_empty()
        };
        ring.wait_until("the platform runs the task", running).await;
        let task = client.get(&path, vec![]).await.expect("answers");
        runs.push((on, gate, id, platform_says(on, &task), task));
    }

    let providers = [(1, "/v1/adapters/slurm"), (2, "/v1/adapters/kubernetes")];
    for (at, path) in providers {
        let shown = ring.client(at).expect("runs").get(path, vec![]).await.expect("answers");
        let pid = |number: Option<u64>| Pid::from_raw(number.and_then(|number| number.try_into().ok()).expect("a pid"));
        // Freeze the node first, so that neither process notices the other's death.
        kill(pid(ring.nodes[at].pid().map(u64::from)), Signal::SIGSTOP).expect("stands still");
        kill(pid(shown["plugin"]["processes"][0]["pid"].as_u64()), Signal::SIGKILL).expect("dies");
        ring.nodes[at].kill().expect("dies");
    }
    std::fs::write(marks.join("early"), "").expect("writes");
    let over = || async { runs.iter().all(|(_, gate, id, ..)| *gate == "late" || marks_of(id).contains("ended")) };
    ring.wait_until("runs go on without their nodes", over).await;
    for (at, _) in providers {
        ring.nodes[at].start().expect("starts");
    }
    for (at, path) in providers {
        ring.ready(at).await.expect("comes back");
        ring.wait_for(at, path, has("/adapter/ready", true)).await;
    }
    for (_, _, id, ..) in runs.iter().filter(|(_, gate, ..)| *gate == "early") {
        ended(&client, id, WAIT_TIMEOUT).await.expect("an end that nobody saw is found");
    }
    for (on, _, _, said, task) in runs.iter().filter(|(_, gate, ..)| *gate == "late") {
        assert_eq!(platform_says(*on, task), *said, "the same one, and no second");
    }
    std::fs::write(marks.join("late"), "").expect("writes");

    for (on, gate, id, said, before) in &runs {
        let task = ended(&client, id, WAIT_TIMEOUT).await.expect("ends");
        let story = history(&client, id).await.expect("a history");
        assert!(task["state"] == "succeeded" && task["fence"] == before["fence"], "{task}\n{story:#?}");
        assert_eq!(marks_of(id), "began\nended\n", "{story:#?}");
        assert!(platform_says(*on, &task).len() <= 1, "{:?}", platform_says(*on, &task));
        assert_eq!(output(&client, &task, "out").await.expect("is here"), b"ended\n");
        let logs = causeway(&ring.nodes[0].data_dir, &["task", "logs", id]).expect("the program runs");
        assert_eq!(String::from_utf8_lossy(&logs.stdout), "began\nended\n", "{logs:?}");
        println!("{} outlived kill -9 of its node and plugin, ended {gate}, and ran once", said.concat());
    }
}
