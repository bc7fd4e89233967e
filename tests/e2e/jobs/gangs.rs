//! Tasks with several ranks on workers.

use super::machines::{Machine, cli, expect, invite, ok, one_node, refusal, succeeded};

use e2e::ring::{Network, Ring, RingOptions, WAIT_TIMEOUT, ended, items, output, shell_task, submit};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

async fn start(ring: &Ring, name: &str, ranks: u32, script: &str) -> String {
    let mut task = shell_task(name, script, &[]);
    (task["ranks"], task["resources"]["storage"], task["max_runtime"]) = (json!(ranks), json!("20 MiB"), json!("10m"));
    (task["outputs"], task["retry"]) = (json!([{ "path": "out" }]), json!({ "max_attempts": 2, "on_exit": [75] }));
    submit(&ring.client(0).unwrap(), &task, name).await.unwrap()["id"].as_str().unwrap().to_owned()
}

/// Waits until each machine has a run that waits for the file `go`, and gives those the contents `codes`.
async fn finish(ring: &Ring, machines: [&Machine; 2], codes: [&str; 2]) {
    let waiting = |machine: &Machine| machine.runs().into_iter().find(|work| !work.join("go").exists());
    ring.wait_until("each machine has a run that waits", || async {
        machines.into_iter().all(|machine| waiting(machine).is_some())
    })
    .await;
    for (work, code) in machines.map(waiting).into_iter().flatten().zip(codes) {
        std::fs::write(work.join("go"), code).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranks_start_in_one_domain_and_restart_together() {
    let (mut ring, _port) = one_node().await;
    let [a, b, c] = ["a", "b", "c"].map(|name| Machine::join(&ring, name, &invite(&ring)));
    expect(&ring, "a:ready:0 b:ready:0 c:ready:0", 3).await;
    assert!(refusal(cli(&ring, "worker change b --address 10.0.0.1:22")).contains("without a port"));
    assert!(ok(&ring, "worker change b --domain far").contains("far"));
    let id = start(&ring, "too-large", 3, "true").await;
    let task = ended(&ring.client(0).unwrap(), &id, WAIT_TIMEOUT).await.unwrap();
    assert!(task["reason"].to_string().contains("largest network domain"), "{task}");

    let script = "echo $PET_NODE_RANK of $PET_NNODES at $MASTER_ADDR | tee out; touch started; \
        until [ -s go ]; do sleep 0.05; done; exit $(cat go)";
    let id = start(&ring, "gang", 2, script).await;
    // One rank fails, which stops the other. The second run continues through a restart of the node.
    finish(&ring, [&a, &c], ["", "75"]).await;
    let is_waiting = |machine: &Machine| machine.runs().iter().any(|work| !work.join("go").exists());
    ring.wait_until("the second run waits", || async { is_waiting(&a) && is_waiting(&c) }).await;
    ring.kill_and_restart(0).await.unwrap();
    expect(&ring, "a:ready:1 b:ready:0 c:ready:1", 3).await;
    ring.wait_for_output(0, &format!("task logs {id} --rank 1"), "1 of 2 at").await;
    finish(&ring, [&a, &c], ["0", "0"]).await;
    let task = succeeded(&ring, &id).await;
    assert_eq!((task["runs"].as_u64(), b.runs().len()), (Some(2), 0));
    assert_eq!(output(&ring.client(0).unwrap(), &task, "out").await.unwrap(), b"0 of 2 at 127.0.0.1\n");
    let logs = ok(&ring, &format!("task logs {id}"));
    assert!(logs.ends_with("0 of 2 at 127.0.0.1\n\n==> rank 1 <==\n1 of 2 at 127.0.0.1\n"), "{logs}");
    assert_eq!(ok(&ring, &format!("task logs {id} --rank 1 --run 1 --stdout")), "1 of 2 at 127.0.0.1\n");
    assert!(refusal(cli(&ring, &format!("task logs {id} --rank 2"))).contains("no rank 2"));
}

/// Each rank saves a shard and a file whose name all use. The second run saves again, and the third returns what it finds.
const SHARDED: &str = "r=$CAUSEWAY_RANK; n=$(($(cat state/step 2>/dev/null || echo 0) + 1)); mkdir -p state out; \
    if [ $n = 3 ]; then cat state/shard-* state/own > out/seen-$r; echo $r > out/own; [ $r = 0 ] || echo one > last; exit; fi; \
    echo $n.$r > state/shard-$r; echo own $r > state/own; echo $n > state/step; \
    touch started; until [ -s go ]; do sleep 0.05; done; exit $(cat go)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checkpoints_and_outputs_have_the_files_of_every_rank() {
    let (ring, _port) = one_node().await;
    let [a, b] = ["a", "b"].map(|name| Machine::join(&ring, name, &invite(&ring)));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;
    let mut task = shell_task("sharded", SHARDED, &[]);
    (task["ranks"], task["resources"]["storage"], task["max_runtime"]) = (json!(2), json!("20 MiB"), json!("10m"));
    (task["outputs"], task["checkpoint"]) = (json!([{ "path": "out/" }, { "path": "last" }]), json!("state"));
    task["retry"] = json!({ "max_attempts": 3, "on_exit": [75] });
    // It waits for a worker that is out of service.
    ok(&ring, "worker drain b");
    expect(&ring, "a:ready:0 b:drained:0", 1).await;
    let client = ring.client(0).unwrap();
    let is_short = |plan: Value| plan["reason"].to_string().contains("1 servers in service");
    ring.wait_until("a plan counts one server", || async {
        client.post("/v1/plans", task.clone()).await.is_ok_and(is_short)
    })
    .await;
    let task = submit(&client, &task, "sharded").await.unwrap();
    let id = task["id"].as_str().unwrap();
    ring.wait_for_output(0, &format!("task events {id}"), "in service").await;
    ok(&ring, "worker uncordon b");
    // The first run ends after a periodic checkpoint, and the second before one.
    let is_saved = || cli(&ring, &format!("task checkpoint {id} --output first")).output().unwrap().status.success();
    ring.wait_until("a checkpoint is saved", || async { is_saved() }).await;
    finish(&ring, [&a, &b], ["75", "75"]).await;
    finish(&ring, [&a, &b], ["0", "75"]).await;
    succeeded(&ring, id).await;
    ok(&ring, &format!("task artifacts {id} --output results"));
    let read = |path: &str| std::fs::read_to_string(ring.folder().join(path)).unwrap_or_else(|_| format!("no {path}"));
    let paths = ["first/shard-1", "results/out/seen-0", "results/out/seen-1", "results/last"];
    assert_eq!(paths.map(read), ["1.1\n", "2.0\n2.1\nown 0\n", "2.0\n2.1\nown 1\n", "one\n"]);
    assert_eq!(["results/out/own", "results/out/.causeway-ranks/1/own"].map(read), ["0\n", "1\n"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_short_task_passes_a_gang_that_waits() {
    let (ring, _port) = one_node().await;
    let [a, b] = ["a", "b"].map(|name| Machine::join(&ring, name, &invite(&ring)));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;
    let client = ring.client(0).unwrap();
    let run = async |name: &str, ranks: u32, limit: &str, script: &str| {
        let mut task = shell_task(name, script, &[]);
        (task["ranks"], task["resources"]["cpu"], task["max_runtime"]) = (json!(ranks), json!(1), json!(limit));
        // With a higher priority, the gang's reservation does not depend on the run times seen so far.
        task["priority"] = json!(if ranks > 1 { 60 } else { 50 });
        submit(&client, &task, name).await.unwrap()["id"].as_str().unwrap().to_owned()
    };
    run("first", 1, "1h", "touch out started; until [ -e go ]; do sleep 0.05; done").await;
    ring.wait_until("the first task runs", || async { a.runs().len() + b.runs().len() == 1 }).await;
    let gang = run("gang", 2, "10m", "touch out").await;
    ring.wait_for_output(0, &format!("task explain {gang}"), "expects to start it in").await;
    let long = run("long", 1, "2h", "touch out").await;
    ring.wait_for_output(0, &format!("task explain {long}"), "reserved for another task").await;
    succeeded(&ring, &run("short", 1, "1m", "touch out").await).await;
    for id in [&gang, &long] {
        assert_eq!(client.get(&format!("/v1/tasks/{id}"), vec![]).await.unwrap()["state"], "pending");
    }
    std::fs::write([a.runs(), b.runs()].concat()[0].join("go"), "").unwrap();
    succeeded(&ring, &gang).await;
    succeeded(&ring, &long).await;
}

/// Each rank sees only its own data, so only averaged gradients find both weights. Rank 1 dies in the first run.
const TRAINING: &str = r#"
import os, torch, torch.distributed as dist
dist.init_process_group("gloo")
rank, model = dist.get_rank(), torch.nn.Linear(2, 1, bias=False)
os.makedirs("state", exist_ok=True)
first = [0]
if rank == 0 and os.path.exists("state/model.pt"):
    first[0], weights = torch.load("state/model.pt")
    model.load_state_dict(weights)
dist.broadcast_object_list(first)
shared = torch.nn.parallel.DistributedDataParallel(model)
optimizer = torch.optim.SGD(shared.parameters(), lr=0.1)
for step in range(first[0], 200):
    if step == 100 and first[0] == 0:
        if rank == 0:
            torch.save((step, model.state_dict()), "state/model.pt")
        dist.barrier()
        if rank == 1:
            os._exit(1)
    optimizer.zero_grad()
    (shared(torch.eye(2)[rank]) - [3.0, -2.0][rank]).pow(2).sum().backward()
    optimizer.step()
print(f"rank {rank} from step {first[0]}:", [round(weight, 3) for weight in model.weight[0].tolist()], flush=True)
dist.destroy_process_group()
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and PyTorch: make torchrun"]
async fn torchrun_trains_on_two_machines_without_options() {
    let pytorch = std::env::var("CAUSEWAY_PYTORCH").expect("CAUSEWAY_PYTORCH names an environment with PyTorch");
    let extra = format!("[adapters.remote]\nlisten = \"{}:7483\"", Network::address(0));
    let mut network = Network::new(&RingOptions { extra, backend: "fake", ..RingOptions::default() }).await.unwrap();
    for at in [1, 2] {
        // Gloo takes the first address of an interface, and that of `lo` is a loopback address.
        let address = format!("{}/32 dev lo", Network::address(at));
        network.run(at, &format!("ip address del {address} && ip address add {address} label lo:rank")).unwrap();
    }
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        network.link(one, other).unwrap();
    }
    network.found().await.unwrap();
    let (cli, mut machines) = (network.cli(0), Vec::new());
    for at in [1, 2] {
        let invitation = cli.json(&["worker", "invite"]).await.unwrap();
        let folder = network.folder().join(format!("w{at}"));
        let mut join = Command::new(network.launcher(at));
        join.args([
            "worker",
            "join",
            invitation["token"].as_str().unwrap(),
            "--name",
            &format!("w{at}"),
            "--foreground",
        ]);
        join.args(["--cores", "2", "--memory", "4G", "--storage", "2G", "--dir"]).arg(&folder);
        let mut joined = Machine::of(join.stderr(Stdio::null()).spawn().unwrap(), folder.clone());
        network.wait_for(0, &["worker", "show", &format!("w{at}")], |worker| worker["state"] == "ready").await.unwrap();
        joined.kill();
        let config = std::fs::read_to_string(folder.join("worker.toml")).unwrap();
        std::fs::write(folder.join("worker.toml"), format!("{config}readable = [{pytorch:?}]\n")).unwrap();
        let mut run = Command::new(network.launcher(at));
        run.args(["worker", "run", "--dir"]).arg(&folder).stderr(Stdio::null());
        machines.extend([joined, Machine::of(run.spawn().unwrap(), folder)]);
    }
    let are_ready = |list: &Value| items(list).iter().filter(|worker| worker["state"] == "ready").count() == 2;
    network.wait_for(0, &["worker", "list"], are_ready).await.unwrap();
    cli.json(&["pool", "cordon", "main"]).await.unwrap();

    let task = json!({
        "name": "ddp", "ranks": 2, "resources": { "cpu": 1, "memory": "3 GiB" }, "env": { "TRAINING": TRAINING },
        "run": format!("printenv TRAINING > train.py && exec {pytorch}/bin/torchrun train.py"),
        "checkpoint": "state", "retry": { "max_attempts": 2, "on_exit": "any" }, "max_runtime": "10m",
    });
    let file = network.folder().join("ddp.json");
    std::fs::write(&file, task.to_string()).unwrap();
    let causeway = |arguments: &[&str]| {
        let mut command = Command::new(network.launcher(0));
        command.env("XDG_CONFIG_HOME", network.folder()).env("XDG_STATE_HOME", network.folder());
        command.arg("--data-dir").arg(&network.nodes[0].data_dir).args(arguments).output().unwrap()
    };
    let ran = causeway(&["task", "run", file.to_str().unwrap(), "--wait"]);
    let logs = String::from_utf8(causeway(&["task", "logs", "ddp"]).stdout).unwrap();
    println!("{}{logs}", String::from_utf8_lossy(&ran.stderr));
    assert!(
        ran.status.success(),
        "{}",
        String::from_utf8_lossy(&causeway(&["task", "logs", "ddp", "--stderr"]).stdout)
    );
    assert!([0, 1].iter().all(|rank| logs.contains(&format!("rank {rank} from step 100: [3.0, -2.0]"))), "{logs}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_ranks_single_files_and_temporary_files_can_be_downloaded() {
    let (ring, _port) = one_node().await;
    let _machines = ["a", "b"].map(|name| Machine::join(&ring, name, &invite(&ring)));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;
    let script =
        "r=$CAUSEWAY_RANK; echo $r > rows; echo same > same; (echo $r; seq 1500000) | tee large > $TMPDIR/shard-$r";
    let mut task = shell_task("rows", script, &[]);
    task["ranks"] = json!(2);
    task["resources"]["storage"] = json!("100 MiB");
    task["outputs"] = json!(["rows", "same", "large"]);

    let task = submit(&ring.client(0).unwrap(), &task, "rows").await.unwrap();
    let id = task["id"].as_str().unwrap();
    succeeded(&ring, id).await;
    ok(&ring, &format!("task artifacts {id} --output got"));
    ok(&ring, &format!("task artifacts {id} left-behind --output got"));

    let read = |path: &str| std::fs::read_to_string(ring.folder().join("got").join(path)).ok();
    let first_line = |path| read(path).map(|text| text.lines().next().unwrap().to_owned());
    for (rank, paths) in [
        ("0", ["rows", "large", ".causeway-tmp/shard-0"]),
        ("1", [".causeway-ranks/1/rows", ".causeway-ranks/1/large", ".causeway-tmp/shard-1"]),
    ] {
        assert_eq!(paths.map(first_line), [rank; 3].map(|line| Some(line.to_owned())), "{paths:?}");
    }
    assert_eq!(read(".causeway-ranks/1/same"), None);
}
