//! Large outputs and uploads under names that are not their SHA-256, and the clients that need a SHA-256 all the same.

use cpi::ids::ContentDigest;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, items, output, shell_task, submit};
use futures::TryStreamExt as _;
use node_cli::Client;
use serde_json::{Value, json};

const WRITES_A_FOLDER: &str = "mkdir -p d/empty; head -c 9000000 /dev/urandom > d/weights; \
    for n in 1 2 3; do echo $n > d/small-$n; done; : > d/nothing; ln -s weights d/link; cksum < d/weights > out";

#[track_caller]
fn cli(ring: &Ring, arguments: &[&str]) -> Vec<u8> {
    let done = command(&ring.nodes[0].data_dir, arguments).unwrap().current_dir(ring.folder()).output().unwrap();
    assert!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
    done.stdout
}

async fn succeeded(client: &Client, mut document: Value, key: &str) -> Value {
    document["resources"]["storage"] = json!("1 GiB");
    let id = submit(client, &document, key).await.unwrap()["id"].as_str().unwrap().to_owned();
    let task = ended(client, &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(task["state"], "succeeded", "{task}");
    task
}

async fn download(client: &Client, digest: &str) -> Vec<u8> {
    let (_, pieces) = client.bytes(&format!("/v1/artifacts/{digest}"), Vec::new()).await.unwrap();
    pieces.try_collect::<Vec<_>>().await.unwrap().concat()
}

fn folder_digest(outputs: &[Value]) -> String {
    outputs.iter().find(|output| output["archive_of"] == "d/").unwrap()["digest"].as_str().unwrap().to_owned()
}

fn stored_count(ring: &Ring, at: usize, digest: ContentDigest) -> usize {
    let folder = ring.nodes[at].data_dir.join("artifacts/sha256").join(&digest.hex()[..2]);
    let names = std::fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with(&digest.hex())).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_output_folder_is_hashed_as_a_tar_only_for_those_who_need_that() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let mut writer = shell_task("writer", WRITES_A_FOLDER, &["r1"]);
    writer["outputs"] = json!([{ "path": "out" }, { "path": "d/" }]);
    let task = succeeded(&client, writer, "writer").await;
    let id = task["id"].as_str().unwrap();
    let checksum = output(&client, &task, "out").await.unwrap();

    // The CLI verifies chunks.
    cli(&ring, &["task", "artifacts", id, "--output", "fetched"]);
    let fetched = ring.folder().join("fetched/d");
    assert_eq!(fetched.join("link").metadata().unwrap().len(), 9_000_000);
    assert_eq!(std::fs::read_to_string(fetched.join("small-3")).unwrap(), "3\n");
    assert!(fetched.join("empty").is_dir() && fetched.join("nothing").is_file());
    let stored_name = folder_digest(task["artifacts"].as_array().unwrap());
    let tar = download(&client, &stored_name).await;
    let sha256 = ContentDigest::of(&tar);
    assert_ne!(stored_name, sha256.to_string());

    // The next task takes it under its stored name.
    for region in ["r0", "r1"] {
        let mut reader = shell_task("reader", "cksum < in/weights > out", &[region]);
        reader["inputs"] = json!([{ "path": "in", "from": format!("task:{id}/d/") }]);
        let reader = succeeded(&client, reader, region).await;
        assert_eq!(output(&client, &reader, "out").await.unwrap(), checksum);
    }
    assert_eq!([0, 1].map(|at| stored_count(&ring, at, sha256)), [0, 0]);

    // An audit finds an archive that was printed.
    assert!(cli(&ring, &["task", "artifacts", id, "d/", "--output", "-"]) == tar);
    let audit = cli(&ring, &["task", "audit", &sha256.to_string(), "--all"]);
    assert!(String::from_utf8_lossy(&audit).contains("r1"), "{}", String::from_utf8_lossy(&audit));

    // A program that knows only SHA-256 gets one, which outlasts the node and the stored second name.
    let listed = client.get(&format!("/v1/tasks/{id}/artifacts"), Vec::new()).await.unwrap();
    assert_eq!(folder_digest(&items(&listed)), sha256.to_string());
    let second_name = format!("artifacts/sha256/{}/{}.chunks", &sha256.hex()[..2], sha256.hex());
    std::fs::remove_file(ring.nodes[0].data_dir.join(second_name)).unwrap();
    ring.kill_and_restart(0).await.unwrap();
    assert!(download(&ring.client(0).unwrap(), &sha256.to_string()).await == tar);

    cli(&ring, &["data", "put", "model", &format!("task:{id}/d/")]);
    cli(&ring, &["data", "get", "model", "model"]);
    assert!(
        std::fs::read(ring.folder().join("model/weights")).unwrap() == std::fs::read(fetched.join("weights")).unwrap()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_upload_gets_its_list_name_on_request_and_stays_readable_by_its_sha256() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let content: Vec<u8> =
        (0..3_000_000_u32).flat_map(|number| number.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
    let sha256 = ContentDigest::of(&content);

    let query = vec![("stored_names", Some("true".to_owned()))];
    let stored = client.post_bytes("/v1/artifacts", query, content.clone()).await.unwrap();
    assert_ne!(stored["digest"], sha256.to_string());

    let mut reader = shell_task("reader", "sha256sum < in > out", &["r1"]);
    reader["inputs"] = json!([{ "path": "in", "digest": stored["digest"], "size_bytes": stored["size_bytes"] }]);
    let reader = succeeded(&client, reader, "reader").await;
    assert!(output(&client, &reader, "out").await.unwrap().starts_with(sha256.hex().as_bytes()));
    assert!(download(&client, &sha256.to_string()).await == content);
}
