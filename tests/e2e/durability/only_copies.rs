//! A backup with default settings brings back what has no other copy.

use super::backup::{back_up, lose, start};
use crate::money::tariffs::{cli, prints};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, files_below, output, shell_task, submit};
use serde_json::{Value, json};
use std::io::Read as _;
use std::path::{Path, PathBuf};

const DATASET_BYTES: u64 = 12 << 20;

fn put_dataset(ring: &Ring, name: &str, options: &str) -> Vec<u8> {
    let folder = ring.folder().join(name);
    let mut content = vec![0; DATASET_BYTES as usize];
    std::fs::File::open("/dev/urandom").unwrap().read_exact(&mut content).unwrap();
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("words"), &content).unwrap();

    prints(ring, 0, format!("data put {name} {} {options}", folder.display()).trim_end(), 0, "");
    content
}

async fn assert_dataset(ring: &Ring, name: &str, content: &[u8]) {
    let folder = ring.folder().join(format!("{name}-fetched"));
    let get = format!("data get {name} {}", folder.display());
    ring.wait_until("the dataset is read", || async { cli(ring, 0, &get).0 == 0 }).await;
    assert!(std::fs::read(folder.join("words")).unwrap() == content);
}

async fn run_with_volume(ring: &Ring, name: &str, script: &str) -> Value {
    let mut document = shell_task(name, script, &[]);
    document["volumes"] = json!(["notes:v"]);

    let client = ring.client(0).unwrap();
    let task = submit(&client, &document, name).await.unwrap();
    ended(&client, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap()
}

/// Writes an identity file, and returns its recipient.
fn new_key(file: &Path) -> String {
    let printed = String::from_utf8(causeway(file, &["backup", "--new-key"]).unwrap().stdout).unwrap();
    std::fs::write(file, &printed).unwrap();
    printed.lines().find_map(|line| line.strip_prefix("# public key: ")).unwrap().to_owned()
}

fn backups_in(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(folder.read_dir().unwrap().map(|entry| entry.unwrap().path()));
    files.retain(|file| file.extension().is_some_and(|extension| extension == "age"));
    files.sort();
    files
}

async fn lose_and_recover(ring: &mut Ring, arguments: &str) {
    lose(ring, 0);
    prints(ring, 0, &format!("restore {arguments} --config {}", ring.nodes[0].config.display()), 0, "");
    prints(ring, 0, &format!("registry recover --yes --config {}", ring.nodes[0].config.display()), 0, "");
    start(ring, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scheduled_backups_share_a_dataset_a_result_and_a_volume_and_bring_them_back() {
    let mount = tempfile::tempdir().unwrap();
    let folder = mount.path().join("backups");
    std::fs::create_dir(&folder).unwrap();
    let identity = mount.path().join("key.txt");
    let recipient = new_key(&identity);
    let extra = format!("[backup]\ndir = '{}'\nrecipient = '{recipient}'\nevery_s = 2\nkeep = 3\n", folder.display());
    let mut ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();

    let corpus = put_dataset(&ring, "corpus", "");
    prints(&ring, 0, "volume create notes --size 16MiB", 0, "ready");
    let task = run_with_volume(&ring, "write", "echo noted > v/text; ln -s text v/link; echo weights > out").await;

    // The backups that began before the task's end are rotated out.
    let earlier = backups_in(&folder);
    ring.wait_until("a rotation", || async { backups_in(&folder).iter().all(|it| !earlier.contains(it)) }).await;
    ring.wait_until("three backups", || async { backups_in(&folder).len() >= 3 }).await;
    let status = ring.wait_for(0, "/v1/backups", |status| status["unsaved_files"] == 0).await;
    assert_eq!(status["last"]["volumes"], status["local_volumes"], "{status}");

    // A backup that is written there by hand is encrypted too, and can be replaced.
    let manual = folder.join("manual.tar");
    for _ in 0..2 {
        prints(&ring, 0, &format!("backup {} --no-artifacts", manual.display()), 0, "it is encrypted");
    }

    ring.nodes[0].stop().await.unwrap();
    let signing_key = std::fs::read(ring.nodes[0].data_dir.join("keys/signing.key")).unwrap();
    for file in files_below(&folder).into_iter().filter(|file| !file.starts_with(folder.join("r0.chunks"))) {
        let bytes = std::fs::read(&file).unwrap();
        assert!(!bytes.windows(signing_key.len()).any(|part| part == signing_key), "{}", file.display());
    }

    let size = |file: PathBuf| file.metadata().unwrap().len();
    let shared_bytes: u64 = files_below(&folder.join("r0.chunks")).into_iter().map(size).sum();
    assert!((DATASET_BYTES..DATASET_BYTES * 5 / 4).contains(&shared_bytes), "{shared_bytes}");

    // The folder may be mounted elsewhere on the new machine.
    let moved = mount.path().join("moved");
    std::fs::rename(&folder, &moved).unwrap();
    let newest = backups_in(&moved).pop().unwrap();
    prints(&ring, 0, &format!("restore {} --drill", newest.display()), 0, "the node's own key");

    let with_key = format!("{} --identity {}", newest.display(), identity.display());
    prints(&ring, 0, &format!("restore {with_key} --drill"), 0, "passed");

    let other = mount.path().join("other.txt");
    new_key(&other);
    let restore = format!("restore {} --config {}", newest.display(), mount.path().join("new.toml").display());
    prints(&ring, 0, &restore, 2, "pass --identity FILE");
    prints(&ring, 0, &format!("{restore} --identity {}", other.display()), 2, "encrypted to another key");

    let alone = mount.path().join("alone.tar");
    std::fs::copy(&newest, &alone).unwrap();
    prints(&ring, 0, &format!("restore {} --check", alone.display()), 1, "--allow-missing");

    start(&mut ring, 0).await;
    lose_and_recover(&mut ring, &with_key).await;
    assert_dataset(&ring, "corpus", &corpus).await;
    assert_eq!(output(&ring.client(0).unwrap(), &task, "out").await.unwrap(), b"weights\n");

    let task = run_with_volume(&ring, "read", "echo again >> v/text && xargs < v/link > out").await;
    assert_eq!(output(&ring.client(0).unwrap(), &task, "out").await.unwrap(), b"noted again\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checkpoint_is_taken_only_once_its_task_has_stopped_running() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let backup_bytes = || back_up(&ring, 0, &[]).metadata().unwrap().len();

    let script = format!("head -c {DATASET_BYTES} /dev/urandom > s; mkdir ck; mv s ck; exec sleep 600");
    let mut document = shell_task("train", &script, &[]);
    document["checkpoint"] = json!("ck");
    document["max_runtime"] = json!("600s");
    document["resources"]["storage"] = json!("64 MiB");
    let task = submit(&ring.client(0).unwrap(), &document, "train").await.unwrap();

    ring.wait_for_output(0, "task events train", "saved checkpoint").await;
    assert!(backup_bytes() < DATASET_BYTES);

    prints(&ring, 0, "task cancel train --yes", 0, "");
    ended(&ring.client(0).unwrap(), task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();
    ring.wait_for_value("the checkpoint in a backup", async || backup_bytes(), |bytes| *bytes > DATASET_BYTES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dataset_survives_the_deletion_of_the_copy_that_it_had_at_the_backup() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();

    let copied = put_dataset(&ring, "copied", "");
    let single = put_dataset(&ring, "single", "--copies 1");
    prints(&ring, 0, "data copy copied --to r1", 0, "");
    ring.wait_for(0, "/v1/backups", |status| status["unsaved_bytes"].as_u64().unwrap() < 2 * DATASET_BYTES).await;

    let file = back_up(&ring, 0, &[]);
    prints(&ring, 0, &format!("restore {} --drill", file.display()), 0, "passed");
    prints(&ring, 0, "data delete copied --from r1 --yes", 0, "");

    lose_and_recover(&mut ring, &file.display().to_string()).await;
    assert_dataset(&ring, "single", &single).await;
    assert_dataset(&ring, "copied", &copied).await;
}
