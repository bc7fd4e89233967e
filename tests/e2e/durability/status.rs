//! The status of nodes that the registry cannot inform, and the commands that read it.

use super::backup::{back_up, lose, restore};
use crate::federation::governance::{replicated, run};
use crate::federation::rotation::rotate;
use e2e::ring::{Ring, RingOptions, causeway, has};

/// Runs a command at a node, and returns its exit code and all that it printed.
fn printed(ring: &Ring, at: usize, arguments: &[&str]) -> (i32, String) {
    let output = causeway(&ring.nodes[at].data_dir, arguments).unwrap();
    (output.status.code().unwrap(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Waits until `field` of the node's status has this value. The node need not have started.
async fn wait_for_status(ring: &Ring, at: usize, field: &str, value: &str) {
    let read = async || ring.get(at, "/v1/status").await.unwrap_or_default();
    ring.wait_for_value("the node's status", read, |status| status[field] == value).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_expelled_while_it_was_stopped_learns_of_it() {
    let mut ring = Ring::start(RingOptions { nodes: 3, ..RingOptions::default() }).await.unwrap();
    e2e::registry::voters(&ring, 0, 3).await.unwrap();
    replicated(&ring, 0).await;
    let backup = back_up(&ring, 2, &[]);

    ring.nodes[2].stop().await.unwrap();
    run(&ring, 0, &["member", "expel", "r2", "--yes"]);
    ring.wait_for(1, "/v1/members/m3", has("/state", "expelled")).await;

    ring.nodes[2].start().unwrap();
    wait_for_status(&ring, 2, "state", "expelled").await;
    ring.wait_for(2, "/v1/members/m3", has("/state", "expelled")).await;
    ring.wait_for_output(2, "alert list", "node_refused").await;

    let (exit, report) = printed(&ring, 2, &["doctor"]);
    assert!(exit == 1 && report.contains("was expelled") && !report.contains("firewalls"), "{report}");

    let (exit, report) = printed(&ring, 2, &["restore", backup.to_str().unwrap(), "--drill"]);
    assert!(exit == 1 && report.contains("was expelled"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_names_what_it_waits_for_and_learns_that_its_keys_were_retired() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let backup = back_up(&ring, 1, &[]);
    rotate(&ring, 1, &[]).await;
    lose(&mut ring, 1);

    // Only the other member knows of the rotation now.
    let (exit, report) = printed(&ring, 1, &["restore", backup.to_str().unwrap(), "--drill"]);
    assert!(exit == 1 && report.contains("keys were retired"), "{report}");

    ring.nodes[0].stop().await.unwrap();
    restore(&ring, 1, &backup);
    ring.nodes[1].start().unwrap();
    wait_for_status(&ring, 1, "waiting_for", "quorum").await;
    for command in [&["restore", "--status"][..], &["doctor"]] {
        let (exit, report) = printed(&ring, 1, command);
        assert!(exit != 0 && report.contains("waiting for a quorum"), "{report}");
    }

    ring.nodes[0].start().unwrap();
    wait_for_status(&ring, 1, "state", "keys_retired").await;
    ring.nodes[1].stop().await.unwrap();
}

#[test]
fn a_command_refuses_options_that_select_another_node_before_it_writes() {
    let folder = tempfile::tempdir().unwrap();
    let configured = folder.path().join("configured");
    let selected = folder.path().join("selected");
    let config = folder.path().join("node.toml");
    std::fs::write(&config, format!("[data]\ndir = '{}'\n", configured.display())).unwrap();

    for line in [
        "init",
        "node",
        "member join TOKEN",
        "standby join TOKEN",
        "registry recover --yes",
        "registry restore snapshot",
        "backup -",
        "backup --new-key",
        "vault remove name --yes",
        "adapter passes",
        "host shutdown",
    ] {
        for (data_dir, options, flag) in [
            (&selected, "", "--data-dir is"),
            (&configured, "--region other", "--region is"),
            (&configured, "--addr 127.0.0.1:1", "--addr selects"),
        ] {
            let words = line.split(' ').chain(options.split_whitespace()).chain(["--config", config.to_str().unwrap()]);
            let output = causeway(data_dir, &words.collect::<Vec<_>>()).unwrap();

            let message = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.code() == Some(2) && message.contains(flag), "{line} {options}: {message}");
            assert!(!configured.exists() && !selected.exists(), "{line} {options}");
        }
    }

    let output = causeway(&selected, &["worker", "run"]).unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("chosen with --dir"), "{output:?}");
}
