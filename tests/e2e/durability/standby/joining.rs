//! Who may become the standby, and how one is removed or replaced.

use super::{Pair, regions};
use e2e::ring::{WAIT_TIMEOUT, causeway};
use std::net::TcpStream;

/// Runs the command `join` for a new data folder, and returns its messages.
fn join_from_third_folder(pair: &Pair, code: i32, join: &str) -> String {
    let third = pair.ring.folder().join("third");
    let line = format!("{join} --set data.dir={}", third.display());

    let done = causeway(&third, &line.split(' ').collect::<Vec<_>>()).unwrap();
    assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
    String::from_utf8(done.stderr).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_admits_one_standby_and_a_removed_one_ends() {
    let mut pair = Pair::prepare(regions(1), "").await;
    let (second, config) = (pair.second, pair.config(pair.second));
    assert!(TcpStream::connect(("127.0.0.1", pair.ports[0].number)).is_err(), "no port is open without a standby");
    assert!(pair.cli(0, 5, "standby promote").contains("no standby"));
    pair.cli(0, 3, "standby remove --yes");

    let [replaced, token] = [(); 2].map(|()| pair.cli(0, 0, "standby invite -q").trim().to_owned());
    let join = |token: &str, flags: &str| format!("standby join {token} --config {config}{flags}");
    assert!(pair.cli(second, 4, &join(&replaced, "")).contains("refuses the token"));
    assert!(pair.cli(second, 2, &join(&token[..token.len() - 2], "")).contains("incomplete"));
    assert!(pair.cli(second, 5, &join(&token, " --set region.name=other")).contains("region.name"));
    assert!(pair.cli(0, 5, &format!("standby join {token} --config {}", pair.config(0))).contains("empty data folder"));
    pair.cli(second, 0, &join(&token, ""));
    let occupant = std::net::TcpListener::bind(("127.0.0.1", pair.ports[4].number)).unwrap();
    pair.ring.nodes[second].start().unwrap();
    let refusal = pair.ring.nodes[second].wait_up(WAIT_TIMEOUT).await.err().unwrap().to_string();
    assert!(refusal.contains("`adapters.remote.listen`) is already in use"), "{refusal}");
    drop(occupant);
    pair.ring.nodes[second].start().unwrap();
    pair.in_sync(0).await;
    pair.cli(second, 0, &join(&token, ""));
    join_from_third_folder(&pair, 4, &join(&token, ""));
    assert!(pair.cli(0, 5, "standby invite").contains("already has a standby"));
    let backup = pair.ring.folder().join("backup.tar");
    pair.cli(0, 0, &format!("backup {}", backup.display()));
    assert!(!String::from_utf8_lossy(&std::fs::read(backup).unwrap()).contains("data/standby/"));

    pair.cli(0, 0, "standby remove --yes");
    assert!(pair.ring.wait_for_exit(second).await.contains("was removed"));
    pair.add_user(0, "alone").await;
    assert_eq!(pair.api(0).status().await["state"], "none");
    pair.join(0, second).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_secret_replaces_a_standby_whose_disk_is_lost() {
    let secrets = tempfile::tempdir().unwrap();
    let [right, wrong] = ["right", "wrong"].map(|name| {
        std::fs::write(secrets.path().join(name), name.repeat(8)).unwrap();
        secrets.path().join(name).display().to_string()
    });
    let mut pair = Pair::prepare(regions(1), &format!("secret_file = '{right}'\n")).await;
    let second = pair.second;
    let join = format!("standby join --from 127.0.0.1:{} --config {}", pair.ports[0].number, pair.config(second));
    pair.cli(second, 4, &format!("{join} --set standby.secret_file={wrong}"));
    for _ in 0..2 {
        pair.cli(second, 0, &join);
        pair.ring.nodes[second].start().unwrap();
        pair.in_sync(0).await;
        pair.cli(second, 0, &join);
        assert!(join_from_third_folder(&pair, 5, &format!("{join} --wait 1s")).contains("running standby"));
        pair.ring.nodes[second].kill().unwrap();
        std::fs::remove_dir_all(&pair.ring.nodes[second].data_dir).unwrap();
    }

    // A node that has lost its records must not copy an empty region to its standby.
    pair.ring.nodes[0].kill().unwrap();
    std::fs::remove_dir_all(pair.ring.nodes[0].data_dir.join("records")).unwrap();
    pair.ring.nodes[0].start().unwrap();
    let refusal = pair.ring.nodes[0].wait_up(WAIT_TIMEOUT).await.err().unwrap().to_string();
    assert!(refusal.contains("records are unusable"), "{refusal}");
}
