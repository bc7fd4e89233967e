//! Filtered lists of receipts and invoices on a node with many receipts.
//!
//! Two nodes trade three runs. One is stopped, and its rows are copied under other task ids, as a release without the
//! receipt index would have stored them. The few disputed copies are the oldest, which is the worst case for a scan.

use super::tails;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, items, shell_task, submit, until};
use anyhow::{Context as _, anyhow, ensure};
use consensus_billing::run::Run;
use consensus_billing::store::decode_run;
use consensus_store::{RecordBatch, Records};
use node_cli::Client;
use node_storage::tables::{BILLED_RUNS, PROJECT_RUNS, RECEIPT_INDEX};
use serde_json::{Map, Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

const DISPUTED: u64 = 10;
const REPEATS: usize = 21;
const BUILD_TIMEOUT: Duration = Duration::from_secs(1_200);

const LISTS: &[&str] = &[
    "receipts",
    "receipts?state=disputed",
    "receipts?state=running",
    "receipts?state=confirmed",
    "receipts?side=provider",
    "receipts?side=provider&state=disputed",
    "receipts?project=default&state=disputed",
    "receipts?project=default&state=unconfirmed",
    "receipts?task=00000000000000000000000005",
    "invoices?state=overdue",
    "invoices?partner=r1",
];

async fn list(client: &Client, list: &str) -> anyhow::Result<Vec<Value>> {
    Ok(items(&client.get(&format!("/v1/{list}"), vec![]).await.map_err(|error| anyhow!("{list}: {error}"))?))
}

async fn wait_for(client: &Client, path: &str, count: usize, limit: Duration) -> anyhow::Result<()> {
    let has_count = || async { list(client, path).await.is_ok_and(|items| items.len() == count) };
    until(limit, has_count).await.with_context(|| format!("waiting for {count} {path}"))
}

/// Gives the first node a confirmed purchase, a confirmed sale, a disputed purchase and an invoice.
async fn trade(ring: &Ring) -> anyhow::Result<()> {
    let clients = [ring.client(0)?, ring.client(1)?];
    for (key, buyer, provider) in [("a", 0, "r1"), ("b", 0, "r1"), ("c", 1, "r0")] {
        let task = submit(&clients[buyer], &shell_task(key, "touch out", &[provider]), key).await;
        let task = task.map_err(|error| anyhow!("{error}"))?;
        ended(&clients[buyer], task["id"].as_str().context("a task id")?, WAIT_TIMEOUT).await?;
    }
    for client in &clients {
        wait_for(client, "receipts?state=confirmed", 3, WAIT_TIMEOUT).await?;
    }
    let sale = list(&clients[1], "receipts?side=provider").await?.remove(0);
    let raise = json!({ "amount_micro": 1_000_000, "currency": "CNY", "note": "support" });
    let close = json!({ "period": list(&clients[1], "statements").await?[0]["period"] });
    let correct = format!("/v1/receipts/{}/correct", sale["id"].as_str().context("a receipt id")?);
    for (path, body) in [(correct.as_str(), raise), ("/v1/statements:close", close)] {
        clients[1].post(path, body).await.map_err(|error| anyhow!("{error}"))?;
    }
    wait_for(&clients[0], "receipts?state=disputed", 1, WAIT_TIMEOUT).await?;
    wait_for(&clients[0], "invoices", 1, WAIT_TIMEOUT).await
}

/// Adds `count` copies of the stored runs, and removes the index.
fn multiply(folder: &Path, count: u64) -> anyhow::Result<()> {
    let records = Records::open(folder)?;
    let (mut disputed, mut confirmed, mut batch) = (Vec::new(), Vec::new(), RecordBatch::default());
    for (key, row) in records.scan(BILLED_RUNS, &[], None, usize::MAX)? {
        let run = decode_run(&row)?;
        let kind = if run.receipts().is_disputed() { &mut disputed } else { &mut confirmed };
        kind.push((key, row, matches!(run, Run::Purchase(_))));
    }
    for number in 0..count {
        let kind = if number < DISPUTED { &disputed } else { &confirmed };
        let (key, row, is_purchase) = &kind[number as usize % kind.len()];
        let key = [&u128::from(number).to_be_bytes(), &key[16..]].concat();
        batch.put(BILLED_RUNS, &key, row);
        if *is_purchase {
            batch.put(PROJECT_RUNS, &[b"default\0", &key[..]].concat(), &[]);
        }
        if batch.len() >= 10_000 {
            records.write_blocking(std::mem::take(&mut batch))?;
        }
    }
    batch.delete_range(RECEIPT_INDEX, &[], &[u8::MAX]);
    Ok(records.write_blocking(batch)?)
}

/// Times the index's build and the first page of each list, with `count` receipts.
pub async fn run(count: u64) -> anyhow::Result<Value> {
    ensure!(count >= 20_000, "with fewer than 20,000 receipts, a list does not show whether the index is built");
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::production() }).await?;
    trade(&ring).await?;
    ring.nodes[0].kill()?;
    let folder = ring.nodes[0].data_dir.join("records");
    tokio::task::spawn_blocking(move || multiply(&folder, count)).await??;
    let began = Instant::now();
    ring.nodes[0].start()?;
    ring.ready(0).await?;
    let client = ring.client(0)?;
    // Without the index, a page ends before the scan reaches the oldest runs.
    while list(&client, "receipts?state=disputed").await?.len() as u64 <= DISPUTED {
        ensure!(began.elapsed() < BUILD_TIMEOUT, "the index was not built");
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    let (build_s, mut lists) = (began.elapsed().as_secs_f64(), Map::new());
    for path in LISTS {
        let (mut us, mut found) = (Vec::new(), 0);
        for _ in 0..REPEATS {
            let began = Instant::now();
            found = list(&client, path).await?.len();
            us.push(began.elapsed().as_micros() as u32);
        }
        let times = tails(us);
        lists.insert(
            (*path).to_owned(),
            json!({ "items": found, "p50_ms": times["p50_ms"], "max_ms": times["max_ms"] }),
        );
    }
    Ok(json!({ "receipts": count, "index_build_s": build_s, "lists": lists }))
}
