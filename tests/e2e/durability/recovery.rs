//! Runs the procedures of `docs/operate/backup.md` on real processes, after the registry has permanently lost its quorum.

use crate::federation::governance::replicated;
use e2e::registry::{arrives, commit, status, voters};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, has, identifier, items, shell_task, submit};
use serde_json::{Value, json};
use std::path::Path;

/// Runs a CLI command and returns its exit code and JSON output.
fn run(data_dir: &Path, arguments: &[&str]) -> (i32, Value) {
    let output = causeway(data_dir, &[&["-o", "json"][..], arguments].concat()).expect("the program runs");
    let answer = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        let message = String::from_utf8_lossy(&output.stderr);
        json!(message)
    });
    (output.status.code().expect("it was not killed"), answer)
}

/// Runs a `registry` subcommand on a stopped node.
fn at_stopped(ring: &Ring, at: usize, verb: &[&str]) -> (i32, Value) {
    let config = ring.nodes[at].config.display().to_string();
    run(&ring.nodes[at].data_dir, &[&["registry"][..], verb, &["--config", config.as_str()]].concat())
}

/// Kills a node and deletes its data.
fn lose(ring: &mut Ring, at: usize) {
    ring.nodes[at].kill().expect("dies");
    std::fs::remove_dir_all(&ring.nodes[at].data_dir).expect("the data folder exists");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_of_three_nodes_recovers_the_registry() {
    let mut ring = Ring::start(RingOptions::default()).await.expect("starts");
    voters(&ring, 0, 3).await.expect("all vote");
    let (before, meanwhile, after) = (identifier(0, 100), identifier(1, 101), identifier(1, 102));
    commit(&ring, 0, &before).await.expect("committed");
    arrives(&ring, 1, &before).await.expect("replicated");
    lose(&mut ring, 0);
    lose(&mut ring, 2);

    // A write that is acknowledged without a quorum is kept until there is one again.
    let client = ring.client(1).expect("runs");
    ring.wait_until("durable here", || async {
        let answer = client.post("/v1/identifiers", json!({ "cpi": meanwhile })).await;
        answer.is_ok_and(|answer| answer["state"] == "pending")
    })
    .await;
    let (exit, printed) = at_stopped(&ring, 1, &["recover", "--yes"]);
    assert_eq!(exit, 5, "the node runs: {printed}");
    ring.nodes[1].stop().await.expect("stops");
    let (exit, recovered) = at_stopped(&ring, 1, &["recover", "--yes"]);
    assert_eq!((exit, &recovered["epoch"]), (0, &json!(1)), "{recovered}");

    ring.nodes[1].start().expect("starts");
    ring.ready(1).await.expect("goes on");
    arrives(&ring, 1, &before).await.expect("nothing is lost");
    arrives(&ring, 1, &meanwhile).await.expect("what was pending is committed");
    commit(&ring, 1, &after).await.expect("writes resume");
    assert_eq!(status(&ring, 1).await["epoch"], 1);
    ring.kill_and_restart(1).await.expect("comes back from its new log");

    // Expel the lost members. A region then rejoins as a new member.
    for lost in ["r0", "r2"] {
        let (exit, printed) = run(&ring.nodes[1].data_dir, &["member", "expel", lost, "--yes"]);
        assert_eq!(exit, 0, "{printed}");
    }
    ring.join(2, 1).await.expect("joins the new epoch");
    for text in [&before, &meanwhile, &after] {
        arrives(&ring, 2, text).await.expect("it has a copy");
    }
    let client = ring.client(1).expect("runs");
    let task = submit(&client, &shell_task("after", "echo yes > out", &["r2"]), "after").await.expect("accepted");
    let id = task["id"].as_str().expect("an id").to_owned();
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_follows_the_recovery_and_resubmits_missing_entries() {
    let mut ring = Ring::start(RingOptions { nodes: 4, ..RingOptions::default() }).await.expect("starts");
    voters(&ring, 0, 3).await.expect("three vote");
    let (exit, printed) = run(&ring.nodes[0].data_dir, &["member", "policy", "--admission-approvals", "2"]);
    assert_eq!(exit, 0, "{printed}");
    replicated(&ring, 0).await;
    let members = ring.client(0).expect("runs").get("/v1/members", vec![]).await.expect("members");
    let role = |at: usize| {
        let region = &ring.nodes[at].region;
        let found = items(&members).iter().find(|m| m["region"] == *region).map(|m| m["role"].clone());
        found.and_then(|role| role.as_str().map(str::to_owned)).unwrap_or_default()
    };
    let founder = (0..4).find(|at| role(*at) == "voter").expect("there are two voters other than the leader");
    // Losing these two nodes loses the quorum.
    let survivor =
        (0..4).find(|at| !["voter", "leader"].contains(&role(*at).as_str())).expect("one of four does not vote");
    let lost: Vec<usize> = (0..4).filter(|at| ![founder, survivor].contains(at)).collect();

    // The replica that will be recovered misses this write.
    ring.nodes[founder].kill().expect("dies");
    let missing = identifier(survivor, 100);
    commit(&ring, survivor, &missing).await.expect("committed by the others");
    for at in lost {
        lose(&mut ring, at);
    }
    let (exit, printed) = at_stopped(&ring, founder, &["recover", "--yes"]);
    assert_eq!(exit, 4, "recovery needs two votes: {printed}");
    ring.nodes[founder].start().expect("starts");
    ring.nodes[founder].wait_up(WAIT_TIMEOUT).await.expect("answers");
    let region = ring.nodes[founder].region.clone();
    for at in [survivor, founder] {
        let dir = ring.nodes[at].data_dir.clone();
        let votes = at == founder;
        ring.wait_until("the vote is counted", || async {
            let (exit, answer) = run(&dir, &["registry", "recover", "--vote", &region]);
            exit == 0 && (!votes || answer["have"] == 2)
        })
        .await;
    }
    ring.nodes[founder].stop().await.expect("stops");
    let (exit, recovered) = at_stopped(&ring, founder, &["recover", "--yes"]);
    assert_eq!((exit, &recovered["epoch"]), (0, &json!(1)), "{recovered}");
    let pid = ring.nodes[survivor].pid();
    ring.nodes[founder].start().expect("starts");
    ring.ready(founder).await.expect("goes on");

    ring.wait_for(survivor, "/v1/registry", has("/epoch", 1)).await;
    assert_eq!(ring.nodes[survivor].pid(), pid, "the survivor's pid is unchanged");
    arrives(&ring, founder, &missing).await.expect("its owner sends it again");
    for at in [founder, survivor] {
        let text = identifier(at, 200);
        commit(&ring, at, &text).await.expect("writes resume");
        arrives(&ring, founder + survivor - at, &text).await.expect("replicated");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_restored_into_a_stopped_node_with_and_without_live_peers() {
    let mut ring = Ring::start(RingOptions::default()).await.expect("starts");
    voters(&ring, 0, 3).await.expect("all vote");
    let (before, since) = (identifier(0, 100), identifier(0, 101));
    commit(&ring, 0, &before).await.expect("committed");
    let (exit, made) = run(&ring.nodes[0].data_dir, &["registry", "snapshot"]);
    assert_eq!(exit, 0, "{made}");
    let kept = ring.folder().join("kept");
    let path = made["path"].as_str().expect("a path");
    assert!(std::process::Command::new("cp").arg("-r").arg(path).arg(&kept).status().expect("cp").success());
    let snapshot = kept.display().to_string();
    let (exit, sound) = run(&ring.nodes[0].data_dir, &["registry", "verify", &snapshot]);
    assert_eq!((exit, &sound["sound"]), (0, &json!(true)), "{sound}");
    commit(&ring, 0, &since).await.expect("committed");

    ring.nodes[1].kill().expect("dies");
    std::fs::remove_dir_all(ring.nodes[1].data_dir.join("registry")).expect("the registry folder exists");
    let (exit, restored) = at_stopped(&ring, 1, &["restore", &snapshot]);
    assert_eq!(exit, 0, "{restored}");
    ring.nodes[1].start().expect("starts");
    ring.ready(1).await.expect("goes on");
    for text in [&before, &since] {
        arrives(&ring, 1, text).await.expect("the node catches up from its peers");
    }
    voters(&ring, 0, 3).await.expect("it votes again");

    // All replicas are lost. One node restores the snapshot and recovers from it.
    for node in &mut ring.nodes[..3] {
        node.kill().expect("dies");
        std::fs::remove_dir_all(node.data_dir.join("registry")).expect("the registry folder exists");
    }
    for verb in [["restore", snapshot.as_str()], ["recover", "--yes"]] {
        let (exit, answer) = at_stopped(&ring, 2, &verb);
        assert_eq!(exit, 0, "{answer}");
    }
    ring.nodes[2].start().expect("starts");
    ring.ready(2).await.expect("goes on");
    arrives(&ring, 2, &before).await.expect("the snapshot had it");
    commit(&ring, 2, &identifier(2, 300)).await.expect("writes resume");
    // The others have no state to verify the recovery against, so they need a snapshot of the new epoch.
    let (exit, made) = run(&ring.nodes[2].data_dir, &["registry", "snapshot"]);
    assert_eq!(exit, 0, "{made}");
    let (exit, answer) = at_stopped(&ring, 0, &["restore", made["path"].as_str().expect("a path")]);
    assert_eq!((exit, &answer["epoch"]), (0, &json!(1)), "{answer}");
    ring.nodes[0].start().expect("starts");
    ring.ready(0).await.expect("goes on");
    commit(&ring, 0, &since).await.expect("its owner registers again what the snapshot lacked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_without_a_backup_gets_its_datasets_back_once_two_others_hand_them_over() {
    const LOST: usize = 2;
    let mut ring = Ring::start(RingOptions::default()).await.expect("starts");
    voters(&ring, 0, 3).await.expect("all vote");
    let data_dirs: Vec<_> = ring.nodes.iter().map(|node| node.data_dir.clone()).collect();
    let at = |node: usize, line: &str| run(&data_dirs[node], &Vec::from_iter(line.split(' ')));

    let file = ring.folder().join("weights");
    let mut keeper = 0;
    for (number, content) in [(1, "first"), (2, "second"), (3, "third")] {
        std::fs::write(&file, content).unwrap();
        assert_eq!(at(LOST, &format!("data put model {}", file.display())).0, 0);

        let version = ring.wait_for(LOST, &format!("/v1/datasets/model@{number}"), has("/state", "stored")).await;
        keeper = usize::from(version["encrypted_in"] == json!(["r1"]));
    }
    assert_eq!(at(LOST, "data delete model@1 --yes").0, 0);
    ring.wait_for(keeper, "/v1/dataset-cache", |cache| items(cache).len() == 2).await;

    let (exit, refusal) = at(keeper, "data hand-over r2 --yes");
    assert!(exit != 0 && refusal.to_string().contains("no expelled member"), "{refusal}");
    let theft = json!({ "former_member": "m3" });
    let path = format!("/v1/dataset-cache/guests/r{}/hand-over", 1 - keeper);
    let refusal = ring.client(keeper).unwrap().post(&path, theft).await.unwrap_err();
    assert!(refusal.to_string().contains("still a member"), "{refusal}");

    lose(&mut ring, LOST);
    for node in 0..2 {
        at(node, "member expel r2 --yes");
    }
    for node in 0..2 {
        ring.wait_for(node, "/v1/members/m3", has("/state", "expelled")).await;
    }
    ring.join(LOST, 0).await.expect("joins as a new member");
    ring.all_see_all().await.expect("connected");
    assert_eq!(at(LOST, "data recover"), (0, json!({ "items": [], "without_key": [], "unreachable": [] })));

    assert_eq!(at(keeper, "data hand-over r2 --yes").1["copies"], 2);
    let (exit, found) = at(LOST, "data recover");
    assert_eq!((exit, &found["items"], &found["without_key"][0]["copies"]), (1, &json!([]), &json!(2)), "{found}");

    assert_eq!(at(1 - keeper, "data hand-over r2 --yes").1["keys_for"], json!([format!("r{keeper}")]));
    let (exit, found) = at(LOST, "data recover");
    let references: Vec<_> = items(&found).iter().map(|item| item["reference"].clone()).collect();
    assert_eq!((exit, json!(references)), (0, json!(["model@2", "model@3"])), "{found}");

    let folder = ring.folder().join("back");
    let (exit, printed) = at(LOST, &format!("data get model {} --project _restored", folder.display()));
    assert_eq!(exit, 0, "{printed}");
    assert_eq!(std::fs::read_to_string(folder.join("weights")).unwrap(), "third");
}
