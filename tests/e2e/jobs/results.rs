//! Nothing that a run produced is lost: files left behind, oversized outputs, links, and uploads that did not arrive.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, shell_task, submit};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

/// Runs the CLI in the user's folder at the first region, and returns its standard output and error.
fn cli(ring: &Ring, line: &str) -> (String, String) {
    let mut command = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    let done = command.current_dir(ring.folder().join("user")).output().unwrap();
    (String::from_utf8(done.stdout).unwrap(), String::from_utf8(done.stderr).unwrap())
}

/// An object store that passes the check of a destination, and then refuses every object. Returns its URL.
fn refusing_store() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (mut reader, mut head) = (BufReader::new(&stream), String::new());
            while reader.read_line(&mut head).is_ok_and(|length| length > 2) {}
            let status = if head.starts_with("PUT") { 400 } else { 200 };
            let _ = write!(&stream, "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            let _ = std::io::copy(&mut reader, &mut std::io::sink());
        }
    });
    url
}

async fn start(ring: &Ring, name: &str, script: &str, outputs: Value) -> String {
    let mut task = shell_task(name, script, &["r1"]);
    task["resources"] = json!({ "cpu": "1", "memory": "256 MiB", "storage": "64 MiB" });
    task["env"] = json!({ "AWS_ENDPOINT_URL": refusing_store() });
    task["outputs"] = outputs;
    submit(&ring.client(0).unwrap(), &task, name).await.unwrap()["id"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_that_a_run_wrote_can_be_fetched() {
    let extra = "[artifacts]\nobject_bytes_max = 2000000\n".to_owned();
    let ring = Ring::start(RingOptions { nodes: 2, extra, ..RingOptions::default() }).await.unwrap();
    let (client, folder) = (ring.client(0).unwrap(), ring.folder().join("user"));
    std::fs::create_dir(&folder).unwrap();
    let print = |id: &str, name: &str| cli(&ring, &format!("task artifacts {id} {name} --output -")).0;

    let uploaded = json!([{ "path": "out/", "to": "s3://b/run/" }]);
    let script = "mkdir -p out; echo w > out/model; echo written";
    let refused = start(&ring, "refused", script, uploaded.clone()).await;
    let cancelled = start(&ring, "cancelled", &format!("{script}; exec sleep 600"), uploaded).await;
    let script = "echo hi; head -c 3000000 /dev/zero > big; echo w > 3.pt; ln -s $PWD/3.pt best";
    let large = start(&ring, "large", script, json!(["big", "best"])).await;
    ring.wait_for_output(0, &format!("task logs {cancelled}"), "written").await;
    cli(&ring, &format!("task cancel {cancelled} -y"));
    for (id, reason) in [(&refused, "output_missing"), (&cancelled, "cancelled")] {
        let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
        assert_eq!((&task["reason"]["code"], &task["runs"]), (&json!(reason), &json!(1)), "{task}");
        assert_eq!(print(id, "out/model"), "w\n");
        assert!(cli(&ring, &format!("task status {id}")).1.contains("\"out/\" was not uploaded"));
    }
    assert_eq!(ended(&client, &large, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    assert_eq!((print(&large, "big").len(), print(&large, "best").as_str()), (3_000_000, "w\n"));
    assert_eq!(cli(&ring, &format!("task logs {large}")).0, "hi\n");

    std::fs::write(folder.join("train.sh"), "mkdir -p .cache; echo c > .cache/junk; echo w > model.pt").unwrap();
    let (_, messages) = cli(&ring, "run -v --in r1 -- sh train.sh");
    assert!(messages.contains("  model.pt") && messages.contains("until their download"), "{messages}");
    assert!(!messages.contains("junk") && !messages.contains("  train.sh"), "{messages}");
    let line = messages.lines().find_map(|line| line.strip_prefix("  causeway task artifacts ")).unwrap();
    let (_, messages) = cli(&ring, &format!("task artifacts {line}"));
    assert_eq!(std::fs::read_to_string(folder.join("model.pt")).expect(&messages), "w\n");
    let id = line.split(' ').next().unwrap();
    assert_eq!(print(id, "model.pt"), "w\n");
    assert_eq!(cli(&ring, &format!("task artifacts {id} -o name")).0, "", "they are not outputs");
    assert!(!cli(&ring, &format!("task status {id}")).1.contains("killed"));

    // Without a workdir, below /tmp, and with work in the background.
    let script = "mkdir $TMPDIR/tuned; seq 150000 > $TMPDIR/tuned/model; nohup sleep 600 >/dev/null 2>&1 &";
    let id = start(&ring, "careless", script, json!([])).await;
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    let (_, messages) = cli(&ring, &format!("task status {id}"));
    assert!(messages.contains("a background process was killed when the command ended: `sleep 600`"), "{messages}");
    assert!(print(&id, ".causeway-tmp/tuned/model").ends_with("\n150000\n"), "{messages}");
}
