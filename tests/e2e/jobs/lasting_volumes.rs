//! Volumes that keep their files between runs: in another region, and on a worker.

use super::machines::{Machine, expect, invite, ok, one_node};
use super::models::{assert_says, run};
use crate::money::tariffs::{cli, file, prints};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, items, shell_task, submit};
use serde_json::{Value, json};

const TARIFF: &str = "name = 'disk'\npool = 'main'\ncurrency = 'CNY'\nfirst_day = 2020-01-01\n\
    [price]\ncpu_core_hour = 0\nmemory_gib_hour = 0\nchip_hour = 1\nstorage_gib_hour = 64\n";

/// Sets the tariff at r1, and waits until r0 quotes its tasks by it.
async fn set_tariff(ring: &Ring) {
    prints(ring, 1, &format!("tariff set {}", file(ring, "disk.toml", TARIFF)), 0, "current");

    let is_listed = |pool: &Value| pool["region"] == "r1" && pool["cpu_core_hour_micro"] == 0;
    ring.wait_for(0, "/v1/pools", |page| e2e::ring::items(page).iter().any(is_listed)).await;
}

fn task(script: &str, volumes: &[&str]) -> Value {
    let mut task = shell_task("volume", script, &[]);
    (task["volumes"], task["retry"]) = (json!(volumes), json!({ "max_attempts": 1 }));
    task
}

async fn start(ring: &Ring, task: &Value) -> String {
    let accepted = submit(&ring.client(0).unwrap(), task, &rand::random::<u64>().to_string()).await.unwrap();
    accepted["id"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_in_another_region_keeps_files_has_a_size_and_is_charged() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    set_tariff(&ring).await;
    prints(&ring, 1, "volume quota 40MiB --partner r0", 0, "r0");
    prints(&ring, 0, "volume create cache --size 1GiB --in r1", 1, "causeway volume quota SIZE --partner r0");
    prints(&ring, 0, "volume create cache --size 16MiB --in r1 --dry-run", 0, "24.00 CNY");
    assert_says(&ring, "default", &task("true", &["cache:c"]), "has no volume cache").await;
    prints(&ring, 0, "volume create cache --size 16MiB --in r1", 0, "ready");
    prints(&ring, 0, "volume create cache --size 16MiB", 5, "already has a volume");
    prints(&ring, 0, "volume quota 17MiB --project default", 0, "default");
    prints(&ring, 0, "volume create here --size 2MiB", 1, "do not fit");
    prints(&ring, 0, "volume create here --size 1MiB", 0, "ready");
    prints(&ring, 0, "volume quota unlimited --project default", 0, "default");
    assert_says(&ring, "default", &task("true", &["cache:c", "here:h"]), "no run can have both").await;
    prints(&ring, 0, "project create other", 0, "");
    assert_says(&ring, "other", &task("true", &["cache:c"]), "has no volume cache").await;

    // A later run has another user id, and still owns the private files.
    let first = "umask 077; mkdir -p c/pip; echo one > c/pip/log; echo written > out";
    assert_says(&ring, "default", &task(first, &["cache:c"]), "written").await;
    ring.kill_and_restart(1).await.unwrap();
    ring.kill_and_restart(0).await.unwrap();
    ring.all_see_all().await.unwrap();
    let mut second = task("echo two >> ~/pip/log && chmod 640 ~/pip/log && xargs < ~/pip/log > out", &[]);
    second["volumes"] = json!([{ "name": "cache", "path": "home", "home": true }]);
    assert_says(&ring, "default", &second, "one two").await;

    let fill = "head -c 20000000 /dev/zero > c/large";
    assert_says(&ring, "default", &task(&format!("{fill}; sleep 50"), &["cache:c"]), "causeway volume resize").await;
    prints(&ring, 0, "volume resize cache --size 8MiB", 1, "can only grow");
    prints(&ring, 0, "volume resize cache --size 32MiB", 0, "48.00 CNY");
    assert_says(&ring, "default", &task(&format!("{fill}; echo fits > out"), &["cache:c"]), "fits").await;
    let client = ring.client(0).unwrap();
    let volume = client.get("/v1/volumes/cache", vec![]).await.unwrap();
    assert!(volume["used_bytes"].as_u64().is_some_and(|used| used >= 20_000_000), "{volume}");

    let user = start(&ring, &task("sleep 50", &["cache:c"])).await;
    ring.wait_for_state(0, &user, "running").await;
    prints(&ring, 0, "volume delete cache -y", 5, &user);
    prints(&ring, 0, &format!("cancel {user} --yes"), 0, "");
    ring.wait_until("the volume is deleted", || async { cli(&ring, 0, "volume delete cache -y").0 == 0 }).await;
    let id = volume["id"].as_str().unwrap();
    ring.wait_until("its host has removed it", || async { !cli(&ring, 1, "volume list --hosted").1.contains(id) })
        .await;
    assert!(!e2e::ring::files_below(&ring.nodes[1].data_dir).iter().any(|path| path.ends_with("large")));

    // Each size is one receipt, which both regions sign.
    let signed = async |at: usize| {
        let page = ring.client(at).unwrap().get("/v1/receipts", vec![("task", Some(id.to_owned()))]).await.unwrap();
        let confirmed = items(&page).into_iter().filter(|receipt| receipt["state"] == "confirmed");
        let figures = |it: Value| (it["price_hour_micro"].as_u64().unwrap(), it["amount_micro"].to_string());
        confirmed.map(figures).collect::<std::collections::BTreeMap<_, _>>()
    };
    let both = async || [signed(0).await, signed(1).await];
    let [bought, sold] = ring.wait_for_value("two receipts", both, |both| both.iter().all(|it| it.len() == 2)).await;
    assert_eq!(bought, sold);
    assert!(bought.keys().eq(&[1_000_000, 2_000_000]) && bought.values().all(|amount| amount != "0"), "{bought:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_saved_volume_is_charged_where_it_is_stored_and_fills_another() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    set_tariff(&ring).await;
    prints(&ring, 0, "volume create home --size 16MiB --in r1", 0, "ready");
    let write =
        "mkdir h/.ssh; head -c 4000000 /dev/zero > h/.ssh/key; chmod 600 h/.ssh/key; ln -s /bin/sh h/sh; echo ok > out";
    assert_says(&ring, "default", &task(write, &["home:h"]), "ok").await;
    prints(&ring, 0, "volume save home backup", 0, "stays in r1");
    ring.wait_for_output(0, "data show backup", "the copy in r1 costs 5.7").await;
    prints(&ring, 0, "volume delete home -y", 0, "");
    prints(&ring, 0, "volume create new --size 16MiB", 0, "ready");
    prints(&ring, 0, "volume restore new backup -y", 0, "succeeded");
    let read = task("echo $(stat -c '%a %s' h/.ssh/key) $(readlink h/sh) > out", &["new:h"]);
    assert_says(&ring, "default", &read, "600 4000000 /bin/sh").await;
    prints(&ring, 0, &format!("data put plain {}", file(&ring, "notes", "one\n")), 0, "");
    prints(&ring, 0, "volume restore new plain -y", 0, "succeeded");
    assert_says(&ring, "default", &task("echo two >> h/notes && xargs < h/notes > out", &["new:h"]), "one two").await;

    // The first rental outlasts restarts and ends with its copy. An ordered copy begins a second.
    ring.kill_and_restart(1).await.unwrap();
    ring.kill_and_restart(0).await.unwrap();
    ring.all_see_all().await.unwrap();
    let has_price = || cli(&ring, 0, "data show backup").1.contains("costs");
    prints(&ring, 0, "data copy backup --to r0", 0, "");
    prints(&ring, 0, "data delete backup --from r1 -y", 0, "");
    ring.wait_until("the copy has no price", || async { !has_price() }).await;
    prints(&ring, 0, "data copy backup --to r1", 0, "");
    ring.wait_until("the new copy has a price", || async { has_price() }).await;
    prints(&ring, 0, "data delete backup -y", 0, "");
    let signed = async |at: usize| {
        let page = ring.client(at).unwrap().get("/v1/receipts", vec![]).await.unwrap();
        let is_copy = |it: &Value| it["price_hour_micro"].as_u64().is_some_and(|price| price / 10_000 == 23);
        let confirmed = items(&page).into_iter().filter(|it| it["state"] == "confirmed" && it["kind"] == "volume");
        confirmed.filter(is_copy).filter(|it| it["amount_micro"] != 0).count()
    };
    ring.wait_for_value("two receipts", async || [signed(0).await, signed(1).await], |counts| *counts == [2, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_waits_for_the_worker_that_has_its_volume() {
    let (ring, _port) = one_node().await;
    let _a = Machine::join(&ring, "a", &invite(&ring));
    let mut b = Machine::join(&ring, "b", &invite(&ring));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;
    prints(&ring, 0, "volume create data --size 4MiB --pool workers --host c", 1, "no worker c");
    prints(&ring, 0, "volume create data --size 4MiB --pool workers --host b", 0, "ready");
    prints(&ring, 0, "volume create more --size 4MiB", 0, "ready");
    // Each takes a whole worker, so they run one after the other.
    let mut count = task("echo x >> d/log; cp d/log m/; sleep 0.3; wc -l < m/log > out", &["data:d", "more:m"]);
    count["resources"]["cpu"] = json!(1);
    let mut counts = futures::future::join_all([(); 3].map(|()| run(&ring, "default", &count, WAIT_TIMEOUT))).await;
    counts.sort();
    assert_eq!(counts, ["1\n", "2\n", "3\n"]);

    b.kill();
    expect(&ring, "a:ready:0 b:offline:0", 1).await;
    prints(&ring, 0, "volume get data", 0, "worker b is offline");
    let waiting = start(&ring, &count).await;
    assert_says(&ring, "default", &task("echo elsewhere > out", &[]), "elsewhere").await;
    b.start(&ring);
    assert_eq!(ended(&ring.client(0).unwrap(), &waiting, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    assert_eq!(run(&ring, "default", &count, WAIT_TIMEOUT).await, "5\n");

    prints(&ring, 0, "worker remove b --yes", 5, "volume data (moves)");
    prints(&ring, 0, "worker remove b --yes --force", 0, "");
    prints(&ring, 0, "volume get data", 0, "lost");
    assert_says(&ring, "default", &count, "has the state lost").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_moves_to_another_worker_and_outlives_it_in_a_snapshot() {
    let (ring, _port) = one_node().await;
    let _a = Machine::join(&ring, "a", &invite(&ring));
    let mut b = Machine::join(&ring, "b", &invite(&ring));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;
    prints(&ring, 0, "volume create home --size 4MiB --pool workers --host a", 0, "ready");
    prints(&ring, 0, "volume snapshot home --every off", 0, "");
    let write = task("umask 077; echo one > h/key; ln -s /bin/sh h/sh; echo ok > out", &["home:h"]);
    assert_says(&ring, "default", &write, "ok").await;

    prints(&ring, 0, "volume move home --host b", 0, "volume.home@1");
    let read = task("mkdir h/later && echo $(cat h/key; stat -c %a h/key; readlink h/sh) > out", &["home:h"]);
    assert_says(&ring, "default", &read, "one 600 /bin/sh").await;

    b.kill();
    expect(&ring, "a:ready:0 b:offline:0", 1).await;
    prints(&ring, 0, "volume move home --host a", 5, "worker b is offline");
    prints(&ring, 0, "volume move home --host a --snapshot 1 -y", 0, "ready");
    assert_says(&ring, "default", &read, "one 600 /bin/sh").await;

    // It also outlives its worker, whose removal fails until there is another.
    prints(&ring, 0, "volume create near --size 4MiB", 0, "ready");
    prints(&ring, 0, "worker remove a --cascade -y", 1, "no other place");
    b.start(&ring);
    let is_back = || async { cli(&ring, 0, "worker list").1.split_whitespace().any(|word| word == "ready") };
    ring.wait_until("the worker is back", is_back).await;
    let user = start(&ring, &task("cp h/key out", &["home:h", "near:n"])).await;
    prints(&ring, 0, "worker remove a --cascade -y", 0, "");

    // Its task has waited, and follows it.
    let path = format!("/v1/tasks/{user}/checkpoints");
    let retried = ring.wait_for(0, &path, |list| list["retried_as"].is_string()).await;
    ring.wait_for_state(0, retried["retried_as"].as_str().unwrap(), "succeeded").await;

    // The same holds for its pool, and its neighbour stays with it.
    let invitation = ok(&ring, "worker invite --pool spare");
    let _c = Machine::join(&ring, "c", invitation.trim_end().strip_prefix("causeway worker join ").unwrap());
    let has_room = || async { cli(&ring, 0, "volume create more --size 4MiB --pool spare --dry-run").0 == 0 };
    ring.wait_until("the new pool has room", has_room).await;
    prints(&ring, 0, "pool retire workers -y", 5, "volume home (moves)");
    prints(&ring, 0, "pool retire workers --cascade -y", 0, "");
    assert_says(&ring, "default", &task("ls h | xargs > out", &["home:h", "near:n"]), "key later sh").await;
}

/// Waits until a volume of r0 has a snapshot of its present files, in the place `copies`.
async fn saved(ring: &Ring, volume: &str, copies: &str) -> Value {
    let is_saved = |view: &Value| view["protection"]["current"] == true && view["protection"]["copies"] == copies;
    ring.wait_for(0, &format!("/v1/volumes/{volume}/snapshots"), is_saved).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_home_returns_at_the_next_start_and_its_snapshots_go_with_the_workspace() {
    let (ring, _port) = one_node().await;
    let mut a = Machine::join(&ring, "a", &invite(&ring));
    expect(&ring, "a:ready:0", 1).await;

    let create = "workspace create lab --pool workers --size 16MiB --cpu 0.5 --memory 64MiB --storage 20MiB";
    prints(&ring, 0, create, 0, "snapshots: automatic");
    prints(&ring, 0, "exec lab -- touch notebook", 0, "");
    prints(&ring, 0, "workspace stop lab", 0, "");
    saved(&ring, "lab-home", "other_machine").await;

    // A start that changes nothing makes no new version.
    prints(&ring, 0, "workspace start lab", 0, "");
    prints(&ring, 0, "workspace stop lab", 0, "");
    assert_eq!(saved(&ring, "lab-home", "other_machine").await["snapshots"].as_array().unwrap().len(), 1);

    let _b = Machine::join(&ring, "b", &invite(&ring));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;
    a.kill();
    prints(&ring, 0, "worker remove a --force --yes", 0, "");
    ring.wait_for(0, "/v1/volumes/lab-home", |volume| volume["state"] == "lost").await;

    prints(&ring, 0, "workspace start lab", 0, "restored from snapshot 1");
    prints(&ring, 0, "exec lab -- ls", 0, "notebook");

    prints(&ring, 0, "workspace delete lab --yes", 0, "");
    ring.wait_for(0, "/v1/datasets", |page| items(page).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_gets_a_quoted_second_copy_unless_its_restrictions_forbid_that() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    set_tariff(&ring).await;

    // Two snapshots of 16 MiB at r1 cost 2 CNY an hour.
    prints(&ring, 0, "volume create open --size 16MiB", 0, "48.00 CNY a day");
    prints(&ring, 0, "volume create bound --size 16MiB", 0, "empty");
    assert_says(&ring, "default", &task("echo one | tee v/file > out", &["open:v"]), "one").await;

    let mut restricted = task("echo two | tee v/file > out", &["bound:v"]);
    restricted["placement"] = json!({ "residency": ["CN-BJ"] });
    assert_says(&ring, "default", &restricted, "two").await;

    // No third region can hold the key of the copy, so it counts only once a backup has that.
    ring.wait_for(0, "/v1/datasets/volume.open", |version| version["one_copy"]["cause"] == "no_key").await;
    saved(&ring, "open", "one_copy").await;

    let other_disk = tempfile::tempdir_in("/dev/shm").unwrap();
    prints(&ring, 0, &format!("backup {}/r0.tar", other_disk.path().display()), 0, "");
    saved(&ring, "open", "other_region").await;

    let snapshot = &saved(&ring, "bound", "one_copy").await["snapshots"][0];
    assert_eq!((&snapshot["residency"], &snapshot["stored_in"]), (&json!(["CN-BJ"]), &json!(["r0"])));
    prints(&ring, 0, "volume get bound", 0, "one copy");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_return_to_their_owners_when_a_member_leaves() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    prints(&ring, 0, "volume create home --size 4MiB --in r1", 0, "ready");
    prints(&ring, 1, "volume create home --size 4MiB --in r0", 0, "ready");
    assert_says(&ring, "default", &task("echo one | tee h/file > out", &["home:h"]), "one").await;

    prints(&ring, 1, "member leave -y", 5, "volume home (moves)");
    prints(&ring, 1, "member leave --cascade -y", 0, "");

    for at in 0..2 {
        let volume = ring.client(at).unwrap().get("/v1/volumes/home", vec![]).await.unwrap();
        assert!(volume["state"] == "ready" && volume["problem"].is_null(), "{volume}");
        assert_eq!(volume["region"], format!("r{at}"));
    }
    assert_says(&ring, "default", &task("cp h/file out", &["home:h"]), "one").await;

    // The region that has left can still use its own.
    let former = ring.client(1).unwrap();
    former.post("/v1/region/uncordon", json!({})).await.unwrap();
    let accepted = submit(&former, &task("ls h > out", &["home:h"]), "alone").await.unwrap();
    let done = ended(&former, accepted["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();
    assert_eq!(done["state"], "succeeded", "{done}");
}
