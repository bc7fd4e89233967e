//! A reference means its user's own, successful and current data, and an array takes the verbs of a task.

use super::arrays::{get, start, task};
use e2e::ring::{Ring, command};
use serde_json::{Value, json};
use std::path::Path;

/// Runs the CLI in `folder`, expects `code`, and returns its standard output and standard error.
#[track_caller]
fn cli(ring: &Ring, folder: &Path, code: i32, line: &str) -> (String, String) {
    let mut command = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    let done = command.current_dir(folder).output().unwrap();
    assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
    (String::from_utf8(done.stdout).unwrap(), String::from_utf8(done.stderr).unwrap())
}

pub(super) async fn a_stage_reads_the_version_that_its_own_chain_wrote(ring: &Ring) {
    let client = ring.client(0).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let cli = |code, line: &str| cli(ring, folder.path(), code, line);

    let outputs = json!([{ "path": "text", "to": "data:cleaned" }]);
    let reader = |name: &str, fields: Value| {
        let mut reader = task(name, "cat cleaned/text", fields);
        reader["inputs"] = json!(["data:cleaned"]);
        reader
    };

    start(&client, &task("gate", "sleep 600", json!({}))).await;
    start(&client, &task("cleaning", "echo own >text", json!({ "after_any": "gate", "outputs": outputs }))).await;
    start(&client, &task("middle", "true", json!({ "after": "cleaning" }))).await;
    start(&client, &reader("early", json!({ "after": "middle" }))).await;
    cli(0, "cancel gate --yes");
    cli(0, "task wait early");

    // Another version appears after the chain has ended.
    std::fs::write(folder.path().join("text"), "other\n").unwrap();
    cli(0, "data put cleaned text");
    start(&client, &reader("late", json!({ "after": "middle" }))).await;
    start(&client, &reader("outside", json!({}))).await;
    for (name, expected) in [("early", "own\n"), ("late", "own\n"), ("outside", "other\n")] {
        cli(0, &format!("task wait {name}"));
        assert_eq!(cli(0, &format!("logs {name}")).0, expected, "{name}");
    }
    assert_eq!(get(&client, "data:cleaned@1").await["name"], "cleaning");

    start(&client, &task("crash", "echo cut >text; exit 1", json!({ "outputs": outputs }))).await;
    start(&client, &reader("after-crash", json!({ "after_any": "crash" }))).await;
    assert!(cli(7, "task wait after-crash").1.contains("was to write data:cleaned did not succeed"));

    start(&client, &task("cut", "echo cut >text; exit 1", json!({ "outputs": ["text"] }))).await;
    cli(7, "task wait cut");
    assert!(cli(2, "data put shards task:cut/text").1.contains("--partial"));
    cli(0, "data put shards task:cut/text --partial");
}

pub(super) async fn a_version_is_explained_and_made_again_from_its_recipe(ring: &Ring) {
    let folder = tempfile::tempdir().unwrap();
    let cli = |code, line: &str| cli(ring, folder.path(), code, line);
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();

    write("make.sh", "cat words/text >made");
    let first = "name: wording\nrun: echo $WORD >text\noutputs: [{ path: text, to: 'data:words' }]";
    let second =
        "name: making\nworkdir: .\nrun: sh make.sh\ninputs: [data:words]\noutputs: [{ path: made, to: 'data:made' }]";
    write("first.yaml", first);
    write("second.yaml", second);
    let git = |line: &str| {
        let mut git = std::process::Command::new("git");
        git.args(["-c", "user.name=test", "-c", "user.email=test@example.org"]).args(line.split(' '));
        assert!(git.current_dir(folder.path()).output().unwrap().status.success(), "git {line}");
    };
    ["init", "add .", "commit -m first"].into_iter().for_each(git);

    cli(0, "task run first.yaml --env WORD=old --wait");
    cli(0, "task run second.yaml --wait");
    cli(0, "show data:made");
    cli(0, "task run first.yaml --env WORD=new --wait");
    write("make.sh", "exit 1");

    let shown = cli(0, "show data:made@1").0;
    assert!(["sh make.sh", "data:words@1", "WORD=old"].iter().all(|text| shown.contains(text)), "{shown}");
    cli(0, "get data:made@1 then --code");
    assert_eq!(read("then/make.sh"), "cat words/text >made");
    cli(2, "get data:made@1 . --code");

    cli(0, "run --from data:made@1 --output again");
    assert_eq!(read("again/made"), "old\n");
    cli(3, "data show made@2");

    cli(0, "run --from data:made@1 --latest --name newer --output again");
    assert_eq!(cli(0, "get task:newer/made -").0, "new\n");

    let client = ring.client(0).unwrap();
    let commit = get(&client, "making/row").await["git_commit"].clone();
    assert!(commit.is_string());
    assert_eq!(get(&client, "newer/row").await["git_commit"], commit);

    cli(0, "data delete words@1 --yes");
    assert!(cli(3, "run --from data:made@1").1.contains("data:words@1"));
}

pub(super) async fn an_array_has_a_log_is_retried_with_changes_and_is_ranked_by_its_elements(ring: &Ring) {
    let folder = tempfile::tempdir().unwrap();
    let cli = |code, line: &str| cli(ring, folder.path(), code, line);
    let script = r#"echo "{\"error\": $1}" >metrics.json; echo rate $1; test $1 != 1"#;
    std::fs::write(folder.path().join("rank.sh"), script).unwrap();

    let (printed, log) = cli(0, "run --name lone --fetch metrics.json -o json -- sh rank.sh 3");
    assert_eq!(serde_json::from_str::<Value>(&printed).unwrap()["metrics"]["error"], 3.0);
    assert!(log.contains("rate 3"), "{log}");

    let (_, log) = cli(7, "run --name grid --sweep x=2,1 --fetch metrics.json -- sh rank.sh {x}");
    assert!(log.contains("[1] rate 1"), "{log}");
    assert_eq!(cli(0, "logs grid").0, "[0] rate 2\n[1] rate 1\n");
    assert_eq!(cli(0, "logs -f grid").0.lines().count(), 2);
    assert_eq!(cli(0, "logs grid[x=1]").0, "rate 1\n");

    let ranked = cli(0, "ps --sort error --limit 3 --columns name").0;
    assert_eq!(ranked.split_whitespace().collect::<Vec<_>>(), ["NAME", "grid[x=2]", "lone", "grid[x=1]"]);

    cli(7, "task retry grid --max-runtime 7m --memory 300M --wait");
    let retried = get(&ring.client(0).unwrap(), "grid.1/purchase").await;
    assert_eq!((&retried["max_runtime_s"], &retried["memory_bytes"]), (&json!(420), &json!(300 << 20)));
}
