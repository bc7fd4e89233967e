//! A node whose system's clock jumps.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, binary, causeway, ended, has, output, shell_task, submit};
use jiff::Timestamp;
use serde_json::Value;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

const DAY_S: i64 = 86_400;
const ALERTS: &str = "/v1/alerts?kind=clock_not_credible";

/// Installs a `causeway` in `folder` whose clock [`move_clock`] moves, and returns its path.
fn install_program(folder: &Path) -> &'static str {
    std::fs::write(folder.join("offset"), 0_i64.to_ne_bytes()).unwrap();
    std::fs::write(folder.join("clock.c"), include_str!("../compatibility/movable_clock.c")).unwrap();

    let shown = folder.display();
    let variables = format!("LD_PRELOAD='{shown}/clock.so' CLOCK_OFFSET_FILE='{shown}/offset'");
    let script = format!("#!/bin/sh\nexport {variables}\nexec '{}' \"$@\"\n", binary("causeway").unwrap().display());
    std::fs::write(folder.join("script"), script).unwrap();

    // Another process writes the program: a file that this one has had open may be busy in a concurrent fork.
    let build = "cc -Wall -Werror -shared -fPIC -o clock.so clock.c && install -m 755 script causeway";
    assert!(Command::new("sh").args(["-c", build]).current_dir(folder).status().unwrap().success());
    format!("{shown}/causeway").leak()
}

fn move_clock(folder: &Path, days: i64) {
    let file = std::fs::File::options().write(true).open(folder.join("offset")).unwrap();
    file.write_all_at(&(days * DAY_S).to_ne_bytes(), 0).unwrap();
}

/// The node's state, and how many days its time is ahead of the true one.
async fn verdict(ring: &Ring) -> (String, i64) {
    let clock = ring.get(0, "/v1/clock").await.unwrap();
    let node_time: Timestamp = clock["node_time"].as_str().unwrap().parse().unwrap();

    let ahead_s = node_time.as_second() - Timestamp::now().as_second();
    (clock["state"].as_str().unwrap().to_owned(), (ahead_s + DAY_S / 2).div_euclid(DAY_S))
}

fn exit_code(ring: &Ring, arguments: &[&str]) -> Option<i32> {
    causeway(&ring.nodes[0].data_dir, arguments).unwrap().status.code()
}

fn is_closed(page: &Value) -> bool {
    page["items"][0]["closed_at"].is_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_deletes_nothing_and_ends_with_a_correction_or_a_confirmation() {
    let folder = tempfile::tempdir().unwrap();
    let program = install_program(folder.path());
    let mut ring = Ring::start(RingOptions { nodes: 1, program, ..RingOptions::default() }).await.unwrap();

    let client = ring.client(0).unwrap();
    let task = submit(&client, &shell_task("kept", "printf kept > out", &[]), "kept").await.unwrap();
    let task = ended(&client, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();

    move_clock(folder.path(), 365);
    let alerts = ring.wait_for(0, ALERTS, has("/items/0/state", "open")).await;
    assert!(alerts["items"][0]["summary"].as_str().unwrap().contains("365 days ahead"), "{alerts}");
    assert_eq!(verdict(&ring).await, ("jumped".to_owned(), 0));
    assert_eq!(output(&client, &task, "out").await.unwrap(), b"kept");
    ring.wait_for_output(0, "doctor", "clock jumped to").await;

    move_clock(folder.path(), 0);
    ring.wait_for(0, ALERTS, is_closed).await;
    assert_eq!(verdict(&ring).await, ("credible".to_owned(), 0));

    ring.nodes[0].stop().await.unwrap();
    move_clock(folder.path(), 30);
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    ring.wait_for(0, ALERTS, has("/items/0/state", "open")).await;
    assert_eq!(exit_code(&ring, &["clock", "confirm"]), Some(2));
    assert_eq!(verdict(&ring).await, ("jumped".to_owned(), 0));

    for _ in 0..2 {
        assert_eq!(exit_code(&ring, &["clock", "confirm", "--yes"]), Some(0));
        assert_eq!(verdict(&ring).await, ("credible".to_owned(), 30));
    }
    ring.wait_for(0, ALERTS, is_closed).await;
}
