//! Placement constraints and audits through the CLI: residency, proofs, plans and carbon.

use cpi::ids::ContentDigest;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, items, shell_task};
use serde_json::{Value, json};

/// Runs a command at node `at`, asserts exit code `code`, and returns stdout and stderr.
fn run_cli(ring: &Ring, at: usize, code: i32, arguments: &[&str]) -> (String, String) {
    let output = causeway(&ring.nodes[at].data_dir, arguments).expect("the program runs");
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {out}{err}");
    (out, err)
}

fn answer(ring: &Ring, at: usize, code: i32, arguments: &[&str]) -> Value {
    serde_json::from_str(&run_cli(ring, at, code, &[arguments, &["-o", "json"]].concat()).0).expect("JSON")
}

fn file(ring: &Ring, name: &str, content: &Value) -> String {
    let path = ring.folder().join(name);
    std::fs::write(&path, content.to_string()).expect("it is written");
    path.display().to_string()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// The distinct regions in `list`, sorted.
fn regions(list: &Value) -> Vec<&str> {
    let all = list.as_array().expect("a list").iter().map(|line| text(&line["region"]));
    all.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn residency_is_enforced_and_can_be_proved_afterwards() {
    // r0 to r3 are in Beijing, Liaoning, Zhejiang and Guangdong. Only r0 knows the classification.
    let each = vec!["[negotiation]\nclassifications = { secret = [\"r0\", \"r2\", \"r3\"] }".to_owned()];
    let ring = Ring::start(RingOptions { nodes: 4, each, ..RingOptions::default() }).await.expect("starts");
    let input = file(&ring, "in", &json!(42));
    let [datum, result, other] = ["42", "4242", "7"].map(|content| ContentDigest::of(content.as_bytes()).to_string());
    let document = |placement: Value| {
        let mut task = shell_task("bound", "cat in in > out", &[]);
        (task["placement"], task["inputs"]) = (placement, json!([{ "path": "in", "from": input }]));
        file(&ring, "task.json", &task)
    };

    let abroad = answer(&ring, 0, 0, &["task", "plan", &document(json!({ "residency": ["DE"] }))]);
    assert_eq!(abroad["reason"]["code"], "residency_violated");
    let both = document(json!({ "residency": ["CN-BJ", "CN-LN", "CN-ZJ"], "classification": "secret" }));
    assert_eq!(regions(&answer(&ring, 0, 1, &["task", "plan", &both])["offers"]), ["r0", "r2"]);
    let unplaceable = document(json!({ "residency": ["CN-LN"], "classification": "secret" }));
    for (at, why) in [(0, "no active member"), (1, "unknown here")] {
        let (_, err) = run_cli(&ring, at, 2, &["task", "run", &unplaceable]);
        assert!(err.contains(why), "{err}");
    }

    // Each case excludes a different region, so no hash order yields these custodians by chance.
    let mut proofs = Vec::new();
    for (placement, allowed) in [
        (json!({ "residency": ["CN-BJ", "CN-LN", "CN-ZJ"], "regions": ["r1", "r3"] }), ["r0", "r1", "r2"]),
        (json!({ "residency": ["CN-BJ", "CN-LN", "CN-GD"], "regions": ["r1", "r2"] }), ["r0", "r1", "r3"]),
        (json!({ "classification": "secret", "regions": ["r1", "r3"] }), ["r0", "r2", "r3"]),
    ] {
        let task = answer(&ring, 0, 0, &["task", "run", &document(placement), "--wait", "--timeout", "3m"]);
        let proof = answer(&ring, 0, 0, &["task", "places", text(&task["id"])]);
        let record = &proof["record"];
        assert_eq!(regions(&record["places"]), allowed, "{record}");
        assert_eq!((&record["data"]["inputs"], &record["data"]["outputs"]), (&json!([datum]), &json!([result])));
        assert_eq!(record["complete"], true);
        proofs.insert(0, proof);
    }
    let secret = &proofs[0]["record"];
    assert_eq!((text(&secret["classification"]), secret["cleared"].as_array().map(Vec::len)), ("secret", Some(3)));

    let tasks = |proofs: &[Value]| proofs.iter().map(|proof| proof["record"]["task"].clone()).collect::<Vec<_>>();
    let audit = |at, more: &[&str]| tasks(&items(&answer(&ring, at, 0, &[&["task", "audit"], more].concat())));
    assert_eq!(audit(0, &[&datum, "--limit", "1"]), tasks(&proofs[..1]));
    assert_eq!(audit(0, &[&datum, "--limit", "1", "--all"]), tasks(&proofs));
    assert!(audit(0, &[&other]).is_empty());

    // A custodian knows no digests, so it cannot test guesses of the content.
    for task in tasks(&proofs[1..]) {
        ring.wait_for_state(1, text(&task), "succeeded").await;
    }
    assert!(audit(1, &[&datum]).is_empty());

    let (table, err) = run_cli(&ring, 0, 0, &["task", "audit", &result]);
    assert!(
        table.lines().any(|line| ["output", "CN-GD", "executor"].iter().all(|word| line.contains(word))),
        "{table}"
    );
    assert!(err.contains("tasks that r0 accepted"), "{err}");

    // A region that never had the task verifies the proof.
    run_cli(&ring, 1, 0, &["task", "verify", &file(&ring, "proof.json", &proofs[0])]);
    proofs[0]["record"]["places"] = json!([]);
    let (_, err) = run_cli(&ring, 1, 1, &["task", "verify", &file(&ring, "proof.json", &proofs[0])]);
    assert!(err.contains("does not match"), "{err}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_follows_carbon_signals_and_the_task_reports_its_footprint() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.expect("starts");
    let client = ring.client(0).expect("runs");
    // Eight cores for half a second emit at least one milligram.
    let mut task = shell_task("clean", "sleep 0.5 > out", &[]);
    (task["objective"], task["resources"]["cpu"]) = (json!("carbon"), json!(8));
    let document = file(&ring, "task.json", &task);
    for (grams, cleanest) in [([900, 300], 1), ([200, 800], 0)] {
        for (at, grams) in grams.into_iter().enumerate() {
            run_cli(&ring, at, 0, &["pool", "signal", "main", "--carbon", &grams.to_string()]);
            ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(|pool| pool["carbon_g_per_kwh"] == grams))
                .await;
        }
        let plan = answer(&ring, 0, 1, &["task", "plan", &document]);
        let id = text(&plan["id"]);
        run_cli(&ring, 0, 0, &["task", "run", &document, "--plan", id]);
        assert_eq!(ended(&client, id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");
        let done = answer(&ring, 0, 0, &["task", "status", id]);
        assert_eq!(done["place"]["region"], format!("r{cleanest}"), "{plan}");
        let carbon = &done["carbon"];
        assert_eq!((&carbon["site_g_per_kwh"], &carbon["site_states_it"]), (&json!(grams[cleanest]), &json!(true)));
        assert!(carbon["co2e_mg"].as_u64() > Some(0), "{done}");
    }
}
