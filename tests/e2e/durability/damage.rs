//! What a node does with rows that it cannot decode.

use consensus_store::{RecordBatch, Records, Table};
use e2e::ring::{Ring, RingOptions, causeway, contains};
use futures::TryStreamExt as _;

const CREDIT_QUEUE: Table = Table(b'B');
const INVITATIONS: Table = Table(b'i');
const PROJECT_SECRETS: Table = Table(b'z');

#[tokio::test(flavor = "multi_thread")]
async fn damaged_rows_are_kept_and_reported_and_never_grant_access() {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let folder = ring.nodes[0].data_dir.clone();
    let records = || Records::open(&folder.join("records")).unwrap();
    let damage = |table, key: &[u8]| {
        let mut batch = RecordBatch::default();
        batch.put(table, key, b"\x63later");
        records().write_blocking(batch).unwrap();
    };
    let run = |arguments: &[&str]| {
        let output = causeway(&folder, arguments).unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let is_reported = |table| run(&["doctor", "-o", "json"]).contains(&format!("damaged rows in table {table}: 1"));
    ring.nodes[0].stop().await.unwrap();
    damage(CREDIT_QUEUE, &[0; 24]);
    damage(PROJECT_SECRETS, b"default\0TOKEN");
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();

    ring.wait_for_output(0, "doctor -o json", "damaged rows in table CREDIT_QUEUE: 1").await;
    ring.wait_for(0, "/v1/alerts?kind=row_damaged", contains("CREDIT_QUEUE")).await;
    let listed = run(&["secret", "list"]);
    assert!(listed.contains("of table PROJECT_SECRETS is invalid"), "{listed}");
    assert!(is_reported("PROJECT_SECRETS"));
    let deleted = run(&["secret", "delete", "TOKEN", "--yes"]);
    assert!(!is_reported("PROJECT_SECRETS"), "{deleted}");
    let client = ring.client(0).unwrap();
    let (_, pieces) = client.bytes("/metrics", vec![]).await.unwrap();
    let metrics = String::from_utf8(pieces.try_collect::<Vec<_>>().await.unwrap().concat()).unwrap();
    assert!(metrics.contains("causeway_records_damaged_rows 1\n"), "{metrics}");
    ring.nodes[0].stop().await.unwrap();
    assert!(records().get(CREDIT_QUEUE, &[0; 24]).unwrap().is_some());

    // The row may hold a revocation.
    damage(INVITATIONS, &[b'a'; 16]);
    ring.nodes[0].start().unwrap();
    let error = format!("{:#}", ring.ready(0).await.unwrap_err());
    assert!(error.contains("row `aaaaaaaaaaaaaaaa` of table INVITATIONS"), "{error}");
}
