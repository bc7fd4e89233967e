//! The path of docs/operate/new-chip.md: from a chip that no program knows to a receipt for it, with no restart.

use super::accelerators::nodes;
use crate::money::billing::{cli, receipt_where};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, contains, ended, output, shell_task, submit};
use serde_json::json;
use std::path::Path;

/// Its code is one typing error away from the built-in `MTS4000`.
const ADD_CHIP: &str = "dict add chip MTS5000 --name S5000 --vendor Acme --kind GPU --memory 80GiB --peak fp16=989T";
const ADD_POOL: &str = "pool add s5000 --backend local --cores 2 --memory 1G --storage 1G --chip S5000 --chips 2 \
    --currency CNY --chip-price 20";

const DESCRIPTION: &str = "
[[adapters.local.devices.chips]]
model = 'MTS5000'
cdi = ['acme.example/gpu']
env = { ACME_VISIBLE_DEVICES = '{ids}' }
";

/// Prints the device nodes that the run can open, and the variable that selects them.
const REPORT: &str = r#"for node in /dev/acme*; do
    if [ -c $node ] && true <> $node; then printf '%s ' ${node#/dev/}; fi
done > out
echo "visible=$ACME_VISIBLE_DEVICES" >> out"#;

/// Creates two chips and a control node in `dir`, and a CDI specification that shows them to runs in `/dev`.
fn install_chips(dir: &Path) {
    nodes(dir, &["acme0", "acme1", "acmectl"]);

    let edits = |name: &str| json!({ "deviceNodes": [{ "path": format!("/dev/{name}"), "hostPath": dir.join(name) }] });
    let specification = json!({
        "cdiVersion": "0.5.0",
        "kind": "acme.example/gpu",
        "devices": [{ "name": "0", "containerEdits": edits("acme0") }, { "name": "1", "containerEdits": edits("acme1") }],
        "containerEdits": edits("acmectl"),
    });
    std::fs::write(dir.join("acme.json"), specification.to_string()).unwrap();
}

fn run(ring: &Ring, at: usize, line: &str) -> String {
    cli(ring, at, &line.split(' ').collect::<Vec<_>>())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chip_that_is_added_at_run_time_runs_another_regions_task_with_its_devices_and_receipt() {
    let devices = tempfile::tempdir().unwrap();
    let dir = devices.path();
    let extra = format!("[adapters.local]\nimage_engine = 'off'\n[adapters.local.devices]\ncdi_dirs = [{dir:?}]\n");
    let mut ring = Ring::start(RingOptions { nodes: 2, extra, ..RingOptions::default() }).await.unwrap();

    // The provider describes the devices first. The entry has no `kind`, so only the dictionary can complete it.
    install_chips(dir);
    let config = ring.nodes[1].config.clone();
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text + DESCRIPTION).unwrap();

    let data_dir = ring.nodes[1].data_dir.clone();
    let check = || causeway(&data_dir, &["config", "check", config.to_str().unwrap()]).unwrap();
    let refused = check();
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && message.contains("did you mean MTS4000?"), "{message}");
    ring.wait_for_output(1, "doctor -o json", "the described devices of MTS5000 are not used").await;

    // The buyer's region adds the chip, and the provider's node picks it up.
    run(&ring, 0, ADD_CHIP);
    ring.wait_for_output(1, "doctor -o json", "2 x MTS5000").await;
    let accepted = check();
    assert!(accepted.status.success(), "{}", String::from_utf8_lossy(&accepted.stderr));

    run(&ring, 1, ADD_POOL);
    ring.wait_for(0, "/v1/pools", contains("MTS5000")).await;

    let client = ring.client(0).unwrap();
    let mut document = shell_task("new-chip", REPORT, &["r1"]);
    document["resources"]["gpus"] = json!("S5000:1");
    let submitted = submit(&client, &document, "new-chip").await.unwrap();
    let id = submitted["id"].as_str().unwrap();

    let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(task["state"], "succeeded", "{task}");
    let report = String::from_utf8(output(&client, &task, "out").await.unwrap()).unwrap();
    assert_eq!(report, "acme0 acmectl visible=0\n");

    let receipt = receipt_where(&ring, 0, id, |receipt| receipt["state"] == "confirmed").await;
    let figures = &receipt["measure"]["chip"];
    assert_eq!(figures["model"], "MTS5000", "{receipt}");
    assert_eq!(figures["fp16_gflops"], 989_000, "{receipt}");

    // A node starts with that configuration, which it loads before it has the federation's dictionary.
    ring.kill_and_restart(1).await.unwrap();
    ring.wait_for_output(1, "doctor -o json", "2 x MTS5000").await;
}
