//! The default amounts of tasks with chips, through the CLI and the API.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, has, submit};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_gets_its_chips_share_and_shows_what_it_buys() {
    let extra = "[negotiation]\nruntime_ms_max = 86400000\n".to_owned();
    let options = RingOptions { nodes: 2, servers: 4, first_without_chips: true, extra, ..RingOptions::default() };
    let ring = Ring::start(options).await.unwrap();
    let client = ring.client(0).unwrap();
    let cli = |line: &str| {
        let output = causeway(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap().trim().to_owned())
    };
    let amounts = |of: &Value| json!([of["cpu_milli"], of["memory_bytes"], of["storage_bytes"]]);
    let bought = async |id: &str| {
        assert_eq!(ended(&client, id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
        amounts(&client.get(&format!("/v1/tasks/{id}/purchase"), vec![]).await.unwrap())
    };
    let share = json!([2000, 8u64 << 30, 50u64 << 30]);
    let document = json!({ "name": "first", "command": ["true"], "resources": { "gpus": "H800:2" } });

    let first = submit(&client, &document, "key").await.unwrap();
    assert_eq!(bought(first["id"].as_str().unwrap()).await, share);
    assert_eq!(submit(&client, &document, "key").await.unwrap()["id"], first["id"]);

    let run = "run --no-workdir --detach -o name --gpus";
    let [id, shown] = cli(&format!("{run} H800:2 --after first -- true"));
    assert!(shown.contains("2 cores, 8 GiB memory, 50 GiB storage") && shown.contains("time limit: 1h"), "{shown}");
    assert_eq!(bought(&id).await, share);
    let [id, _] = cli(&format!("{run} H800:2 --array 0-0 --memory 256MiB -- true"));
    ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(bought(&format!("{id}.0")).await, json!([2000, 256 << 20, 50u64 << 30]));

    // On a busy machine, a region may answer too late for a plan.
    let plan = async || {
        let request = async || client.post("/v1/plans", document.clone()).await.unwrap();
        ring.wait_for_value("a feasible plan", request, has("/feasible", true)).await
    };
    let planned = plan().await;
    assert_eq!(amounts(&planned["purchase"]), share);
    assert_eq!(planned["purchase"]["price"]["max_micro"], 2_393_840);
    assert_eq!((&planned["declared_chips"], &planned["purchase"]["declared_chips"]), (&json!(["r1"]), &json!(true)));
    let (file, id) = (ring.folder().join("task.json"), planned["id"].as_str().unwrap());
    std::fs::write(&file, document.to_string()).unwrap();
    let [_, shown] = cli(&format!("task run {} --plan {id}", file.display()));
    assert!(shown.contains("2.21 CNY per hour in r1") && shown.contains("chips are only declared"), "{shown}");
    assert_eq!(bought(id).await, share);
    ring.wait_for_output(0, &format!("receipt show {id}"), "the chips were only declared").await;
    let agreement: Value = serde_json::from_str(&cli(&format!("receipt agreement {id} -o json"))[0]).unwrap();
    assert_eq!(agreement["items"][0]["charging"]["declared_chips"], true, "{agreement}");

    // A new federation's dictionary has the A40, but no pool does.
    for (arguments, field) in [("A40", "`resources.gpus`"), ("1 --time 14d", "`max_runtime` to 1d")] {
        let [id, _] = cli(&format!("{run} {arguments} -- true"));
        let task = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
        assert!(task["reason"]["detail"].as_str().unwrap().contains(field), "{task}");
    }
    let [_, shown] = cli(&format!("{run} 9 --array 0-1 -- true"));
    assert!(shown.contains("no region can accept") && shown.contains("lower `resources.gpus`"), "{shown}");

    cli("budget set --project default --currency CNY --hard --amount 2");
    assert_eq!(amounts(&plan().await["purchase"]), share, "no useful size fits the budget, so nothing shrinks");
}
