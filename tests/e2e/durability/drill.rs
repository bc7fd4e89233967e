//! `causeway restore --drill`, on the machine of the node that made the backup.

use super::backup::{back_up, restore};
use crate::federation::rotation::rotate;
use e2e::ring::{Ring, RingOptions, causeway, command, files_below};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// Returns the exit code, the report and the messages. The scratch folder must be gone.
fn drill(ring: &Ring, file: &Path) -> (i32, Value, String) {
    let scratch = tempfile::tempdir().unwrap();
    let node = &ring.nodes[0];

    let mut drill = command(&node.data_dir, &["restore", "--drill", "-o", "json"]).unwrap();
    drill.arg(file).arg("--config").arg(&node.config).arg("--scratch-dir").arg(scratch.path());
    let output = drill.output().unwrap();

    assert_eq!(std::fs::read_dir(scratch.path()).unwrap().count(), 0);
    let report = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), report, String::from_utf8_lossy(&output.stderr).into_owned())
}

fn fill(ring: &Ring) {
    let data_dir = &ring.nodes[0].data_dir;
    let corpus = tempfile::tempdir().unwrap();
    let content: Vec<u8> = (0..12 << 15).flat_map(|_| rand::random::<[u8; 32]>()).collect();
    std::fs::write(corpus.path().join("words"), content).unwrap();

    let put = causeway(data_dir, &["data", "put", "corpus", corpus.path().to_str().unwrap()]).unwrap();
    assert!(put.status.success(), "{put:?}");

    let mut set = command(data_dir, &["secret", "set", "TOKEN"]).unwrap().stdin(Stdio::piped()).spawn().unwrap();
    set.stdin.take().unwrap().write_all(b"value").unwrap();
    assert!(set.wait().unwrap().success());
}

fn chunks_in(engine: &Path) -> Vec<PathBuf> {
    let is_chunk = |file: &PathBuf| {
        let is_draft = file.file_name().unwrap().as_encoded_bytes().starts_with(b".");
        !is_draft && file.parent().unwrap().file_name().unwrap().len() == 2
    };
    files_below(engine).into_iter().filter(is_chunk).collect()
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files_below(folder).into_iter().map(|file| (file.clone(), std::fs::read(file).unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_reads_the_engine_changes_nothing_and_names_what_is_lost() {
    let mount = tempfile::tempdir().unwrap();
    let engine = mount.path().join("engine");
    std::fs::create_dir(&engine).unwrap();

    let extra = format!("[storage]\nurl = '{}'\n", engine.display());
    let mut ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();
    let data_dir = ring.nodes[0].data_dir.clone();

    fill(&ring);
    let has_moved = || !chunks_in(&engine).is_empty() && files_below(&data_dir.join("artifacts/objects")).is_empty();
    ring.wait_until("the chunks in the engine", || std::future::ready(has_moved())).await;

    let with_chunks = ring.folder().join("with-chunks.tar");
    std::fs::rename(back_up(&ring, 0, &[]), &with_chunks).unwrap();

    // This one has the lists of the chunks, and relies on the engine.
    let file = back_up(&ring, 0, &["--no-artifacts"]);
    let (exit, report, messages) = drill(&ring, &file);
    assert_eq!(exit, 0, "{report} {messages}");
    assert_eq!([&report["dataset_versions"], &report["secrets"]], [&json!(1), &json!(1)], "{report}");
    assert!(report["read_bytes"].as_u64().unwrap() >= 12 << 20, "{report}");
    assert!(report["untyped_rows"].as_u64() < report["rows"].as_u64(), "{report}");

    ring.nodes[0].kill().unwrap();
    std::fs::remove_file(&chunks_in(&engine)[0]).unwrap();
    let before = [contents(&engine), contents(&data_dir)];

    let (exit, report, messages) = drill(&ring, &file);
    assert_eq!((exit, &report["findings"][0]["state"]), (1, &json!("lost")), "{report} {messages}");
    assert!(messages.contains("dataset corpus@1 is lost"), "{messages}");
    assert!(before == [contents(&engine), contents(&data_dir)], "the drill has changed a file");
    assert_eq!(drill(&ring, &with_chunks).0, 0);

    std::fs::rename(&engine, mount.path().join("unmounted")).unwrap();
    let (exit, report, messages) = drill(&ring, &file);
    assert_eq!((exit, &report["findings"][0]["state"]), (1, &json!("unavailable")), "{report} {messages}");
    assert_eq!(drill(&ring, &with_chunks).0, 0);
    assert!(!engine.exists());

    let bytes = std::fs::read(&file).unwrap();
    let truncated = file.with_extension("part");
    std::fs::write(&truncated, &bytes[..bytes.len() / 2]).unwrap();
    let (exit, _, messages) = drill(&ring, &truncated);
    assert!(exit == 1 && messages.contains("truncated"), "{messages}");

    std::fs::remove_dir_all(&data_dir).unwrap();
    assert!(restore(&ring, 0, &file).contains("causeway storage claim"));
    assert!(data_dir.join("artifacts/restored").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_with_retired_keys_or_without_a_member_that_responds_fails_its_drill() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let file = back_up(&ring, 0, &[]);
    assert_eq!(drill(&ring, &file).0, 0);

    rotate(&ring, 0, &[]).await;
    let (exit, report, messages) = drill(&ring, &file);
    assert!(exit == 1 && messages.contains("keys were retired"), "{report} {messages}");

    let file = back_up(&ring, 0, &[]);
    assert_eq!(drill(&ring, &file).0, 0);

    ring.nodes[1].stop().await.unwrap();
    ring.wait_for(0, "/v1/members/r1", |member| member["connection"] != "connected").await;
    let (exit, report, messages) = drill(&ring, &file);
    assert!(exit == 1 && messages.contains("no other member responded"), "{report} {messages}");
}
