//! The `manual` backend: tasks and machines through work orders, with a runner started by the order's command.

use super::Cli;
use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, contains, ended, input, items, output, shell_task, submit};
use serde_json::{Value, json};

/// The origin, and the provider with the manual pool `rack`.
const ORIGIN: usize = 0;
const PROVIDER: usize = 1;
const ADD_POOL: &str =
    "pool add rack --backend manual --servers 1 --cores 64 --memory 64G --storage 1T --currency CNY --core-price 100";

async fn ring() -> (Ring, Port) {
    let port = Port::take().unwrap();
    let each = vec![String::new(), format!("[adapters.desk]\nlisten = \"127.0.0.1:{}\"\n", port.number)];
    let ring = Ring::start(RingOptions { nodes: 2, backend: "fake", each, ..RingOptions::default() }).await.unwrap();
    cli(&ring, PROVIDER, ADD_POOL);
    ring.wait_for(ORIGIN, "/v1/pools", contains(r#""ready_in_s":14400"#)).await;
    (ring, port)
}

#[track_caller]
fn cli(ring: &Ring, at: usize, line: &str) -> Value {
    let arguments: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
    let output = e2e::ring::command(&ring.nodes[at].data_dir, &arguments).unwrap().output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// A task without retries that fits only `rack`.
fn document(name: &str, script: &str) -> Value {
    let mut document = shell_task(name, script, &[]);
    (document["resources"]["cpu"], document["retry"]) = (16.into(), json!({ "max_attempts": 1 }));
    document["max_runtime"] = "10m".into();
    document
}

async fn run(ring: &Ring, document: &Value) -> String {
    let task = submit(&ring.client(ORIGIN).unwrap(), document, document["name"].as_str().unwrap()).await.unwrap();
    task["id"].as_str().unwrap().to_owned()
}

/// Waits until `subject` has exactly these orders, as `KIND STATE` in alphabetical order. Returns the last one's id.
async fn orders_are(ring: &Ring, at: usize, subject: &str, expected: &[&str]) -> String {
    let client = ring.client(at).unwrap();
    let read = async || {
        let page = client.get("/v1/orders", vec![("subject", Some(subject.to_owned()))]).await.unwrap_or_default();
        let text = |order: &Value, field: &str| order[field].as_str().unwrap().to_owned();
        let brief = |order: &Value| (format!("{} {}", text(order, "kind"), text(order, "state")), text(order, "id"));
        let mut orders: Vec<_> = items(&page).iter().map(brief).collect();
        orders.sort();
        orders
    };
    let is_expected = |orders: &Vec<(String, String)>| orders.iter().map(|(brief, _)| brief).eq(expected);
    ring.wait_for_value(&format!("the orders {expected:?}"), read, is_expected).await.pop().unwrap().1
}

/// Runs a command in a shell without `causeway-runner`.
fn paste(ring: &Ring, command: &str) -> std::process::Output {
    let mut shell = std::process::Command::new("/bin/sh");
    shell.args(["-c", command]).env_clear().env("PATH", "/usr/bin:/bin").env("CAUSEWAY_RUN_DIR", ring.folder());
    shell.output().unwrap()
}

async fn kill_both(ring: &mut Ring) {
    ring.kill_and_restart(PROVIDER).await.unwrap();
    ring.kill_and_restart(ORIGIN).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_gets_one_order_and_one_receipt_although_both_nodes_are_killed_at_each_step() {
    let (mut ring, _port) = ring().await;
    let (go, starts) = (ring.folder().join("go"), ring.folder().join("starts"));
    let script = format!(
        "echo once >> {}; echo working; until [ -e {} ]; do sleep 0.1; done; tr a-z A-Z < in > out",
        starts.display(),
        go.display()
    );
    let mut document = document("upper", &script);
    document["inputs"] = json!([input(&ring.client(ORIGIN).unwrap(), "in", b"by hand").await.unwrap()]);
    let task = run(&ring, &document).await;
    let order = orders_are(&ring, PROVIDER, &task, &["task open"]).await;
    kill_both(&mut ring).await;

    let summary = cli(&ring, ORIGIN, &format!("task explain {task}"))["summary"].to_string();
    assert!(summary.contains("waiting for a work order in r1/rack, expected to start by 20"), "{summary}");
    cli(&ring, PROVIDER, &format!("order claim {order} --scripted"));
    let command = cli(&ring, PROVIDER, &format!("order command {order}"))["command"].as_str().unwrap().to_owned();
    kill_both(&mut ring).await;

    let first = paste(&ring, &command);
    assert!(first.status.success(), "{first:?}");
    ring.wait_for_state(ORIGIN, &task, "running").await;
    orders_are(&ring, PROVIDER, &task, &["task running"]).await;
    kill_both(&mut ring).await;

    let is_refused = || async {
        let again = paste(&ring, &command);
        !again.status.success() && String::from_utf8_lossy(&again.stderr).contains("was already used")
    };
    ring.wait_until("the command is refused", is_refused).await;
    std::fs::write(&go, "").unwrap();
    let origin = ring.client(ORIGIN).unwrap();
    let done = ended(&origin, &task, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&done["state"], &done["runs"]), (&json!("succeeded"), &json!(1)), "{done}");
    assert_eq!(output(&origin, &done, "out").await.unwrap(), b"BY HAND");
    let logs = e2e::ring::command(&ring.nodes[ORIGIN].data_dir, &["task", "logs", &task]).unwrap().output().unwrap();
    assert_eq!((logs.stdout, std::fs::read(&starts).unwrap()), (b"working\n".to_vec(), b"once\n".to_vec()));
    kill_both(&mut ring).await;

    orders_are(&ring, PROVIDER, &task, &["task done", "tear_down open"]).await;
    for at in [ORIGIN, PROVIDER] {
        ring.wait_for(at, "/v1/receipts", contains(r#""state":"confirmed""#)).await;
        let receipts = items(&cli(&ring, at, "receipt list"));
        assert_eq!(receipts.len(), 1, "{receipts:?}");
        let billed_ms = receipts[0]["billed_ms"].as_u64().unwrap();
        assert!((1..=done["usage"]["wall_ms"].as_u64().unwrap()).contains(&billed_ms), "{receipts:?} {done}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_or_overdue_order_sends_its_task_elsewhere_and_a_cancelled_task_withdraws_its_order() {
    let (mut ring, _port) = ring().await;
    let without_output = |name: &str| {
        let mut document = document(name, "true");
        document["outputs"] = json!([]);
        document
    };
    let origin = ring.client(ORIGIN).unwrap();
    let mut urgent = without_output("urgent");
    urgent["deadline"] = "1h".into();
    let urgent = run(&ring, &urgent).await;
    assert_eq!(ended(&origin, &urgent, WAIT_TIMEOUT).await.unwrap()["reason"]["code"], "deadline_too_soon");

    let cancelled = run(&ring, &without_output("cancelled")).await;
    let order = orders_are(&ring, PROVIDER, &cancelled, &["task open"]).await;
    cli(&ring, PROVIDER, &format!("order claim {order}"));
    cli(&ring, ORIGIN, &format!("task cancel {cancelled} -y"));
    ring.wait_for_state(ORIGIN, &cancelled, "cancelled").await;
    orders_are(&ring, PROVIDER, &cancelled, &["task cancelled", "tear_down open"]).await;

    let rejected = run(&ring, &without_output("rejected")).await;
    let order = orders_are(&ring, PROVIDER, &rejected, &["task open"]).await;
    cli(&ring, PROVIDER, &format!("order reject {order} --reason no-power"));
    ring.wait_for(ORIGIN, &format!("/v1/tasks/{rejected}"), contains("was rejected: no-power")).await;
    // The restarted provider has forgotten the rejection, but its orders have not.
    ring.kill_and_restart(PROVIDER).await.unwrap();

    cli(&ring, PROVIDER, "order template set --pool rack --lead-time 1s --deadline 2s");
    let overdue = run(&ring, &without_output("overdue")).await;
    orders_are(&ring, PROVIDER, &overdue, &["task overdue"]).await;

    cli(&ring, ORIGIN, "pool add large --backend fake --cores 64 --memory 64G --storage 1T");
    for (task, order) in [(&rejected, "task rejected"), (&overdue, "task overdue")] {
        let done = ended(&origin, task, WAIT_TIMEOUT).await.unwrap();
        assert_eq!((&done["state"], &done["place"]["pool"]), (&json!("succeeded"), &json!("large")), "{done}");
        orders_are(&ring, PROVIDER, task, &[order]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_is_handed_over_metered_and_torn_down_without_a_runner_gateway() {
    let mut ring = super::ring(1, String::new()).await;
    assert!(cli(&ring, 0, ADD_POOL)["notes"].to_string().contains("[adapters.desk]"), "tasks would need it");
    let need = json!({ "cpu_milli": 40_000, "memory_bytes": 1 << 30, "storage_bytes": 0, "chip_milli": 0 });
    let request = json!({ "adapter": "manual", "pool": "rack", "class": "-", "need": need, "image": "debian-12" });
    let class = cli(&ring, 0, "pool describe rack")["definition"]["classes"][0]["name"].to_string();
    std::fs::write(ring.folder().join("machine.json"), request.to_string().replace(r#""-""#, &class)).unwrap();
    std::fs::write(ring.folder().join("password"), "open-sesame").unwrap();
    let provision = |ring: &Ring| {
        let operation = Cli(ring, None).ok("resource provision machine.json");
        let text = |field: &str| operation[field].as_str().unwrap().to_owned();
        (format!("/v1/operations/{}", text("id")), text("resource"))
    };

    let (operation, machine) = provision(&ring);
    let order = orders_are(&ring, 0, &machine, &["machine open"]).await;
    cli(&ring, 0, &format!("order reject {order} --reason no-power"));
    ring.wait_for(0, &operation, contains("was rejected: no-power")).await;

    let (operation, machine) = provision(&ring);
    orders_are(&ring, 0, &machine, &["machine open"]).await;
    cli(&ring, 0, &format!("resource release manual {machine} -y --wait"));
    orders_are(&ring, 0, &machine, &["machine cancelled"]).await;
    ring.wait_for(0, &operation, contains("released before it was ready")).await;

    let (operation, machine) = provision(&ring);
    let order = orders_are(&ring, 0, &machine, &["machine open"]).await;
    Cli(&ring, None).fails("resource provision machine.json --wait", 1, "");
    assert_eq!(cli(&ring, 0, &format!("order claim {order}"))["details"]["image"], "debian-12");
    ring.kill_and_restart(0).await.unwrap();
    ring.wait_for(0, "/v1/pools/rack/inventory", contains(r#""cpu_milli":24000"#)).await;
    Cli(&ring, None).ok(&format!("order deliver {order} --host 192.0.2.7 --user root --password-file password"));
    ring.wait_for(0, &operation, contains("192.0.2.7")).await;
    ring.kill_and_restart(0).await.unwrap();
    assert_eq!(cli(&ring, 0, &format!("order access {order}"))["password"], "open-sesame");

    cli(&ring, 0, &format!("resource release manual {machine} -y --wait"));
    ring.kill_and_restart(0).await.unwrap();
    let tear_down = orders_are(&ring, 0, &machine, &["machine done", "tear_down open"]).await;
    cli(&ring, 0, &format!("order claim {tear_down}"));
    cli(&ring, 0, &format!("order complete {tear_down}"));
    ring.wait_for(0, "/v1/receipts", contains(r#""state":"confirmed""#)).await;
    let mut receipts = items(&cli(&ring, 0, "receipt list"));
    receipts.retain(|receipt| receipt["amount_micro"] != 0);
    assert!(receipts.len() == 1 && receipts[0].to_string().contains(&machine), "{receipts:?}");
    assert_eq!(cli(&ring, 0, "pool inventory rack")["pool"]["classes"][0]["free"]["cpu_milli"], 64_000);
}
