//! A submitter leaves a sweep running, comes back to it, and finds its best run.

use e2e::ring::{Ring, command};

/// It lasts long enough for a cost that is not rounded down to nothing.
const SCRIPT: &str = r#"sleep 0.1
test $CAUSEWAY_ARRAY_INDEX != 2 && echo "{\"loss\": $((5 - CAUSEWAY_ARRAY_INDEX))}" > metrics.json"#;

pub(super) async fn a_sweep_is_fetched_later_and_sorted_by_its_own_results(ring: &Ring) {
    let folder = tempfile::tempdir().unwrap();
    let cli = |line: &str, code| {
        let mut command = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        let done = command.current_dir(folder.path()).output().unwrap();
        assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
        String::from_utf8(done.stdout).unwrap()
    };

    // The element that fails must not return the result of an earlier run, which is in the folder.
    std::fs::write(folder.path().join("train.sh"), SCRIPT).unwrap();
    std::fs::write(folder.path().join("metrics.json"), r#"{"loss": 0}"#).unwrap();
    cli("run --detach --array 0-2 --fetch metrics.json -- sh train.sh --lr 0.1", 0);
    cli("attach train.sh", 7);
    assert!(folder.path().join("1/metrics.json").exists() && !folder.path().join("2/metrics.json").exists());

    let table = cli("ps --array train.sh --sort loss --columns lr,loss", 0);
    assert_eq!(table.split_whitespace().collect::<Vec<_>>(), ["LR", "LOSS", "0.1", "4", "0.1", "5", "0.1", "-"]);
    ring.wait_for_output(0, "cost", "train.sh").await;

    // Metrics outlast a deletion, even if nobody has read them before it. A purge erases them for good.
    std::fs::write(folder.path().join("score.sh"), r#"echo '{"score": 7}' > metrics.json"#).unwrap();
    cli("run --name scored --fetch metrics.json -- sh score.sh", 0);
    for (flag, has_metrics) in [("", true), ("", true), (" --purge", false), ("", false)] {
        cli(&format!("result delete scored --yes{flag}"), 0);
        let table = ring.get(0, "/v1/tasks:table?limit=1000").await.unwrap();
        let row = table["items"].as_array().unwrap().iter().find(|row| row["name"] == "scored").unwrap();
        assert_eq!(
            row["metrics"]["score"] == serde_json::json!(7.0),
            has_metrics,
            "after a deletion with {flag:?}: {row}"
        );
    }

    // The local state must not reach a new run, and a resumed one needs no option again.
    let script = r#"mkdir -p state; echo $1 >> state/steps; echo "{\"steps\": $(wc -l < state/steps)}" > metrics.json"#;
    std::fs::write(folder.path().join("fit.sh"), script).unwrap();
    std::fs::create_dir(folder.path().join("state")).unwrap();
    std::fs::write(folder.path().join("state/steps"), "old\n").unwrap();

    let sweep = "run --name rates --sweep lr=0.1,0.01 --checkpoint state --fetch metrics.json -- sh fit.sh {lr}";
    assert_eq!(cli(sweep, 0), "");
    assert!(folder.path().join("1-lr=0.01/metrics.json").exists());
    let table = cli("ps --array rates --sort lr --columns name,steps", 0);
    let cells: Vec<&str> = table.split_whitespace().collect();
    assert_eq!(cells, ["NAME", "STEPS", "rates[lr=0.01]", "1", "rates[lr=0.1]", "1"]);

    cli("run --resume rates.1", 0);
    assert_eq!(std::fs::read_to_string(folder.path().join("metrics.json")).unwrap(), "{\"steps\": 2}\n");
}
