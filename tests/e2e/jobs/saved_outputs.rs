//! A restarted task returns the outputs that an uninterrupted one would.

use super::machines::{Machine, cli, expect, invite, ok, one_node, succeeded};

use e2e::ring::{shell_task, submit};
use serde_json::json;

/// Only rank 0 saves, once the test lets it. After that save, each rank does work that the second run must repeat.
const SCRIPT: &str = "r=$CAUSEWAY_RANK; mkdir -p state out; await() { until [ -e $1 ]; do sleep 0.05; done; }; \
    if [ -e state/step ]; then echo 2 >> out/rows-$r; exit; fi; \
    echo 1 >> out/rows-$r; echo best $r > out/best-$r; touch started; \
    [ $r != 0 ] || { await save; echo 1 > state/step; }; \
    await work; echo 2 >> out/rows-$r; touch out/later-$r worked; await stop; exit 75";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rank_gets_its_outputs_back_as_they_were_at_the_save() {
    let (ring, _port) = one_node().await;
    let machines = ["a", "b"].map(|name| Machine::join(&ring, name, &invite(&ring)));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;

    let mut task = shell_task("history", SCRIPT, &[]);
    task["ranks"] = json!(2);
    task["resources"]["storage"] = json!("20 MiB");
    task["max_runtime"] = json!("10m");
    task["checkpoint"] = json!("state");
    task["outputs"] = json!([{ "path": "out/" }]);
    task["retry"] = json!({ "max_attempts": 2, "on_exit": [75] });
    let task = submit(&ring.client(0).unwrap(), &task, "history").await.unwrap();
    let id = task["id"].as_str().unwrap();

    let folders = || machines.iter().flat_map(Machine::runs);
    let all_have = |name: &str| folders().filter(|work| work.join(name).exists()).count() == 2;
    let give_all = |name: &str| folders().for_each(|work| std::fs::write(work.join(name), "").unwrap());
    ring.wait_until("both ranks have written outputs", || async { all_have("started") }).await;
    give_all("save");

    let is_saved = || cli(&ring, &format!("task checkpoint {id} --output saved")).output().unwrap().status.success();
    ring.wait_until("a checkpoint is saved", || async { is_saved() }).await;
    assert!(ring.folder().join("saved/.causeway-outputs/1/files/out/best-1").exists(), "it has the only copy");

    give_all("work");
    ring.wait_until("both ranks have worked on", || async { all_have("worked") }).await;
    give_all("stop");
    succeeded(&ring, id).await;

    ok(&ring, &format!("task checkpoint {id} --output last"));
    assert_eq!(ring.folder().join("last").read_dir().unwrap().count(), 1);

    ok(&ring, &format!("task artifacts {id} --output results"));
    let files = ring.folder().join("results/out").read_dir().unwrap().flatten();
    let mut found: Vec<String> = files
        .map(|it| format!("{}: {}", it.file_name().display(), std::fs::read_to_string(it.path()).unwrap()))
        .collect();
    found.sort();
    assert_eq!(found, ["best-0: best 0\n", "best-1: best 1\n", "rows-0: 1\n2\n", "rows-1: 1\n2\n"]);
}
