//! What operators and users see when a node cannot isolate runs, or cannot return an output.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, output, shell_task, submit};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_requires_isolation_and_lacks_it_runs_only_its_own_tasks() {
    // No kernel accepts this cgroup name.
    let section = |required| format!("[adapters.local]\ncgroup = \"no\\ngroup\"\nrequire_isolation = {required}");
    let each = vec![section(false), section(true)];
    let ring = Ring::start(RingOptions { nodes: 2, each, ..RingOptions::default() }).await.unwrap();

    let doctor = causeway(&ring.nodes[1].data_dir, &["doctor", "-o", "json"]).unwrap();
    let rows: Vec<Value> = serde_json::from_slice(&doctor.stdout).unwrap();
    let row = rows.iter().find(|row| row["facts"].as_str().unwrap().contains("CPU limit")).expect("a row");
    assert_eq!((&row["check"], &row["verdict"]), (&json!("isolation local"), &json!("warn")));
    assert!(row["mend"].as_str().unwrap().contains("adapters.local.cgroup"), "{row}");

    let client = ring.client(1).unwrap();
    for region in ["r0", "r1"] {
        let task = submit(&client, &shell_task("own", "echo > out", &[region]), region).await.unwrap();
        let task = ended(&client, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();
        assert_eq!((&task["state"], &task["place"]["region"]), (&json!("succeeded"), &json!(region)), "{task}");
    }

    let file = ring.folder().join("guest.json");
    std::fs::write(&file, shell_task("guest", "echo > out", &["r1"]).to_string()).unwrap();
    let declined = async || {
        let plan = causeway(&ring.nodes[0].data_dir, &["task", "plan", file.to_str().unwrap(), "-o", "json"]).unwrap();
        String::from_utf8_lossy(&plan.stdout).into_owned()
    };
    let names_cause =
        |plan: &String| ["policy_refused", "require_isolation", "CPU limit"].iter().all(|part| plan.contains(part));
    ring.wait_for_value("a refusal", declined, names_cause).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_optional_output_is_returned_or_named() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let script = "mkdir folder; echo weights | tee folder/a > 1.pt; ln -s 1.pt last; ln -s /etc/passwd outside";
    let lost = ["*.bin", "outside", "absent"];
    let mut document = shell_task("outputs", script, &[]);
    document["outputs"] =
        lost.iter().chain(&["last", "folder", "*.pt"]).map(|path| json!({ "path": path, "optional": true })).collect();
    let file = ring.folder().join("task.json");
    std::fs::write(&file, document.to_string()).unwrap();

    let cli = |arguments: &[&str]| {
        let done = causeway(&ring.nodes[0].data_dir, arguments).unwrap();
        let errors = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "{errors}");
        for path in lost {
            assert_eq!(errors.matches(&format!("{path:?} was not returned")).count(), 1, "{arguments:?}: {errors}");
        }
        done.stdout
    };
    let task: Value =
        serde_json::from_slice(&cli(&["task", "run", file.to_str().unwrap(), "--wait", "-o", "json"])).unwrap();
    let named: Vec<&Value> = task["missing_outputs"].as_array().unwrap().iter().map(|one| &one["path"]).collect();
    assert_eq!(named, lost);
    for verb in ["status", "artifacts"] {
        cli(&["task", verb, task["id"].as_str().unwrap()]);
    }
    assert_eq!(output(&ring.client(0).unwrap(), &task, "last").await.unwrap(), b"weights\n");
}
