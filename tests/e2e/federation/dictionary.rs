//! The dictionary changes by differences: additions take effect at once, and changes after a vote.

use crate::federation::governance::{get, replicated, run};
use e2e::ring::{Ring, RingOptions, causeway, has, items};
use serde_json::{Value, json};

const ADD_CHIP: &str = "dict add chip ZZQ7100 --name Q7100 --vendor Zenith --kind GPU --memory 80GiB --peak fp16=989T";
const NEW_CHIP: &str = "/v1/dictionary?table=chips&code=ZZQ7100";
const H800: &str = "/v1/dictionary?table=chips&code=NVH800S80";

async fn ring_of(nodes: usize) -> Ring {
    Ring::start(RingOptions { nodes, backend: "fake", ..RingOptions::default() }).await.expect("starts")
}

/// Three members, of which two must agree.
async fn deciding_by_majority() -> Ring {
    let ring = ring_of(3).await;
    run(&ring, 0, &["member", "policy", "--admission-approvals", "majority"]);
    for at in 0..3 {
        ring.wait_for(at, "/v1/policy", has("/admission_approvals", 2)).await;
    }
    ring
}

/// Runs a command that must succeed, and returns both of its streams. `line` is split at spaces.
#[track_caller]
fn printed(ring: &Ring, at: usize, line: &str) -> String {
    let output = run(ring, at, &line.split(' ').collect::<Vec<_>>());
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[track_caller]
fn response(ring: &Ring, at: usize, line: &str) -> Value {
    let arguments: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
    serde_json::from_slice(&run(ring, at, &arguments).stdout).expect("JSON")
}

async fn vote_for(ring: &Ring, at: usize, proposal: &Value) {
    let path = format!("/v1/proposals/{}/vote", proposal.as_str().expect("a proposal"));
    ring.client(at).unwrap().post(&path, json!({ "vote": "for" })).await.unwrap();
}

async fn newest_release(ring: &Ring, at: usize) -> Value {
    get(ring, at, "/v1/dictionary/releases").await["items"][0].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_addition_takes_effect_at_once_and_a_change_after_a_vote() {
    let ring = deciding_by_majority().await;

    assert!(printed(&ring, 1, &format!("{ADD_CHIP} --dry-run")).contains("would take effect at once"));
    assert_eq!(newest_release(&ring, 1).await["release"], 2);

    assert!(printed(&ring, 1, ADD_CHIP).contains("release 3 is active"));
    ring.wait_for(2, NEW_CHIP, has("/peaks/fp16", 989_000)).await;
    assert!(printed(&ring, 2, ADD_CHIP).contains("nothing changed"));

    let added = newest_release(&ring, 2).await;
    assert_eq!((&added["release"], &added["publisher"], &added["added"]), (&json!(3), &json!("r1"), &json!(1)));
    let listed = printed(&ring, 2, "dict releases");
    assert!(listed.contains("r1") && listed.contains("chips ZZQ7100"), "{listed}");

    // The same change is the same proposal, and a member's vote counts once.
    let change = "dict change chips ZZQ7100 peaks.fp16=1P --reason datasheet";
    let outcome = response(&ring, 2, change);
    let short_id = &outcome["proposal"].as_str().expect("a proposal")[..12];
    assert!(printed(&ring, 2, change).contains(&format!("causeway proposal vote {short_id} for")));
    replicated(&ring, 2).await;
    assert_eq!(newest_release(&ring, 0).await["release"], 3);

    vote_for(&ring, 0, &outcome["proposal"]).await;
    ring.wait_for(1, NEW_CHIP, has("/peaks/fp16", 1_000_000)).await;
    let changed = newest_release(&ring, 1).await;
    assert_eq!((&changed["publisher"], &changed["approvers"]), (&json!("r2"), &json!(["r0", "r2"])));

    let expected = json!({ "subject": "chips ZZQ7100", "field": "peaks.fp16", "before": "989000", "after": "1000000" });
    assert_eq!(items(&response(&ring, 1, "dict changes 4")), [expected]);

    let claim = response(&ring, 0, "dict add chip ZZQ7200 --name Q7200 --vendor Z --kind GPU --pci-id 10de:2324");
    assert!(claim["release"].is_null() && claim["proposal"].is_string(), "{claim}");
    assert!(claim["claims"][0].as_str().unwrap().contains("NVH800S80"), "{claim}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_release_is_split_into_its_additions_and_a_proposal() {
    let ring = deciding_by_majority().await;
    let peak = get(&ring, 2, H800).await["peaks"]["fp16"].clone();

    let mut release = get(&ring, 2, "/v1/dictionary/releases/2").await;
    release["release"] = json!(3);
    let city = json!({ "code": "UDEZZZ", "name": "Zell", "country": "DE", "valid_from": "2020-01-01" });
    release["cities"].as_array_mut().unwrap().push(city);
    let chips = release["chips"].as_array_mut().unwrap();
    chips.iter_mut().find(|chip| chip["code"] == "NVH800S80").unwrap()["peaks"]["fp16"] = json!(989);

    let outcome = ring.client(2).unwrap().post("/v1/dictionary/releases", release).await.unwrap();
    assert_eq!((&outcome["state"], &outcome["applied_release"]), (&json!("proposed"), &json!(3)), "{outcome}");
    assert!(outcome["warnings"][0].as_str().unwrap().contains("TFLOPS"), "{outcome}");

    ring.wait_for(0, "/v1/dictionary?table=cities&code=UDEZZZ", has("/name", "Zell")).await;
    assert_eq!(get(&ring, 0, H800).await["peaks"]["fp16"], peak);

    replicated(&ring, 2).await;
    vote_for(&ring, 1, &outcome["proposal"]).await;
    ring.wait_for(0, H800, has("/peaks/fp16", 989)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_member_changes_the_dictionary_at_once() {
    let ring = ring_of(1).await;

    let expired = response(&ring, 0, "dict expire chip NVT4 --on 2030-01-01 --successor NVH800S80");
    assert!(expired["release"] == 3 && expired["proposal"].is_null(), "{expired}");
    assert_eq!(newest_release(&ring, 0).await["publisher"], "r0");

    let refused = causeway(&ring.nodes[0].data_dir, &["dict", "add", "city", "ZELL", "--name", "Zell"]).unwrap();
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("add.code"), "{refused:?}");
}
