//! What the CLI prints and returns when tasks, pipes and requests misbehave.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, command, ended, shell_task, submit};
use serde_json::json;
use std::io::BufRead as _;
use std::process::Stdio;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_exit_codes_and_metrics_can_be_trusted() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let (client, data_dir) = (ring.client(0).unwrap(), &ring.nodes[0].data_dir);

    // The reader of the log leaves after the first line; the task then fails.
    let file = ring.folder().join("task.json");
    let mut document = shell_task("fails-late", "echo first; seq 100000; exit 3", &[]);
    document["retry"] = json!({ "max_attempts": 1 });
    std::fs::write(&file, document.to_string()).unwrap();
    let mut run = command(data_dir, &["task", "run", file.to_str().unwrap(), "--wait", "--logs"]).unwrap();
    let mut child = run.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let first = std::io::BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    assert_eq!((first.as_str(), child.wait().unwrap().code()), ("first", Some(7)));

    // The executing region quotes the program's name in the reason.
    document["command"] = json!(["\u{1b}]0;X\u{7}\u{202e}x\nState  succeeded"]);
    let task = submit(&client, &document, "forged").await.unwrap();
    let id = task["id"].as_str().unwrap();
    ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    for verb in [
        &["status"][..],
        &["status", "--wait"],
        &["explain"],
        &["events"],
        &["events", "--follow"],
        &["status", "-o", "json"],
        &["status", "-o", "yaml"],
    ] {
        let output = causeway(data_dir, &[&["task"], verb, &[id]].concat()).unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("failed"), "{verb:?}: {text}");
        assert!(!text.contains(['\u{1b}', '\u{7}', '\u{202e}']), "{verb:?}: {text:?}");
        assert!(!text.lines().any(|line| line.starts_with("State  succeeded")), "{verb:?}: {text}");
    }

    let body = json!({ "fields": vec![json!({ "a": 0 }); 100_000] });
    let error = client.post("/v1/identifiers:encode", body).await.unwrap_err();
    assert!(error.to_string().contains("objects and arrays"), "{error}");

    let metrics = reqwest::get(format!("{}/metrics", client.base())).await.unwrap().text().await.unwrap();
    for name in ["disk_free_bytes", "process_resident_memory_bytes", "process_open_fds", "process_cpu_seconds_total"] {
        let value = metrics.lines().find_map(|line| line.strip_prefix(&format!("causeway_{name} ")));
        assert!(value.is_some_and(|value| value.parse::<f64>().unwrap() > 0.0), "{name}: {value:?}");
    }
}
