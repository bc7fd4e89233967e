//! A region whose chunks are in SeaweedFS: direct access, faults of the store, and changes of the setting.

use adapter_files::engine::{Backend as _, BucketSettings, S3Bucket};
use e2e::ring::{RingOptions, causeway, files_below};
use e2e::s3::{KEY_ID, S3Server, SECRET};
use e2e::saving::{Gang, Link, Shape, s3_section};
use serde_json::{Value, json};
use std::io::ErrorKind;

/// The node reads a rank's part back if it is smaller than 8 MiB.
const SHAPE: Shape = Shape { ranks: 2, bytes: 17 << 20, files: 2 };

fn objects_on_disk(gang: &Gang) -> usize {
    files_below(&gang.ring.nodes[0].data_dir.join("artifacts/objects")).len()
}

fn doctors_verdict(gang: &Gang) -> Value {
    let output = causeway(&gang.ring.nodes[0].data_dir, &["doctor", "-o", "json"]).unwrap();
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    rows.iter().find(|row| row["check"] == "storage engine").unwrap()["verdict"].clone()
}

async fn assert_saves_directly(gang: &Gang) {
    let before = gang.bytes_through_node().await.unwrap();
    gang.save().await.unwrap();

    let through_node = gang.bytes_through_node().await.unwrap() - before;
    assert!(through_node < SHAPE.bytes / 50, "{through_node} bytes passed the node");
}

async fn assert_saves_to_disk(gang: &Gang) {
    gang.save().await.unwrap();
    assert_ne!(objects_on_disk(gang), 0);
    assert_eq!(doctors_verdict(gang), "WRONG");
}

async fn assert_recovers(gang: &Gang) {
    gang.wait("the store", async || gang.engine().await["problem"].is_null()).await.unwrap();
    gang.wait("the chunks to leave the disk", async || objects_on_disk(gang) == 0).await.unwrap();
    assert_eq!(doctors_verdict(gang), "ok");
}

async fn change_setting(gang: &mut Gang, from: &str, to: &str) {
    let config = &gang.ring.nodes[0].config;
    std::fs::write(config, std::fs::read_to_string(config).unwrap().replace(from, to)).unwrap();
    gang.ring.kill_and_restart(0).await.unwrap();

    gang.wait("the move", async || gang.engine().await["moving_from"] == json!([])).await.unwrap();
}

async fn empty_earlier_store(gang: &Gang) {
    let output = causeway(&gang.ring.nodes[0].data_dir, &["storage", "empty", "--yes"]).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    gang.wait("an empty store", async || gang.engine().await["earlier"] == json!([])).await.unwrap();
}

/// An address is good for one object, one method and one length.
async fn assert_addresses_are_narrow(server: &S3Server) {
    let bucket = S3Bucket::new(&BucketSettings {
        url: "s3://chunks/addresses",
        endpoint: &server.url(),
        region: "us-east-1",
        addressing_style: "auto",
        credentials: &format!("AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}"),
    })
    .unwrap();
    let upload = bucket.upload_address("ab/own", 3).unwrap();
    let download = bucket.download_address("ab/own").unwrap();

    let http = &server.http;
    for (request, status) in [
        (http.put(&upload).body("own"), 200),
        (http.put(&upload).body("longer"), 403),
        (http.put(upload.replace("ab/own", "ab/other")).body("own"), 403),
        (http.get(download.replace("ab/own", "ab/other")), 403),
        (http.delete(&download), 403),
    ] {
        assert_eq!(request.send().await.unwrap().status(), status);
    }
    assert_eq!(bucket.get("ab/own").unwrap(), b"own");
    assert_eq!(bucket.get("ab/other").unwrap_err().kind(), ErrorKind::NotFound);

    bucket.put("ab/kept", b"kept".to_vec()).unwrap();
    bucket.delete_all(&["ab/own".to_owned(), "ab/other".to_owned()]).unwrap();
    assert_eq!(bucket.list("ab").unwrap(), ["ab/kept"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gang_saves_and_resumes_while_its_store_is_slow_full_down_or_replaced() {
    let mut server = S3Server::start().unwrap();
    server.create_bucket("chunks").await.unwrap();
    assert_addresses_are_narrow(&server).await;

    let link = Link::to(server.port()).unwrap();
    let in_s3 = s3_section(link.port);
    let mut gang = Gang::start(RingOptions { nodes: 1, ..RingOptions::default() }, &in_s3, SHAPE).await.unwrap();

    link.set_delay_ms(100);
    assert_saves_directly(&gang).await;
    link.set_delay_ms(0);

    // This comes before the quota, because a killed SeaweedFS replays its last minute of settings.
    server.kill();
    assert_saves_to_disk(&gang).await;
    server.restart().unwrap();
    assert_recovers(&gang).await;

    let is_full = async || {
        server.set_quota("chunks", 1).unwrap();
        !server.put("chunks/more", vec![0; 4096]).await
    };
    gang.wait("the quota", is_full).await.unwrap();
    assert_saves_to_disk(&gang).await;
    server.set_quota("chunks", 1000).unwrap();
    assert_recovers(&gang).await;

    let before = gang.link.bytes();
    gang.resume_elsewhere().await.unwrap();
    assert!(gang.link.bytes() - before < SHAPE.bytes / 10, "the ranks load directly");

    // To a shared file system, and from there back to the disk.
    let shared = tempfile::tempdir().unwrap();
    let in_folder = format!("[storage]\nurl = '{}'\n", shared.path().display());
    change_setting(&mut gang, &in_s3, &in_folder).await;
    empty_earlier_store(&gang).await;
    drop(server);
    gang.resume_elsewhere().await.unwrap();
    assert_saves_directly(&gang).await;

    change_setting(&mut gang, &in_folder, "").await;
    drop(shared);
    gang.resume_elsewhere().await.unwrap();
}
