//! Credit scores, appeals and verification probes, with pools that claim more cores than this machine has.

use super::{Cli, ring};
use e2e::ring::{Ring, WAIT_TIMEOUT, command, contains, ended, items, shell_task, submit};
use serde_json::{Value, json};
use std::ops::RangeInclusive;

/// A class gets an identifier only if the dictionary has its CPU model.
const REST: &str = "--storage 1G --cpu-model INX8480P";

/// Runs the CLI on one node. Returns its exit code, standard output and standard error.
fn run(ring: &Ring, at: usize, line: &str) -> (i32, String, String) {
    let output = command(&ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap().output().unwrap();
    let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), out, error)
}

#[track_caller]
fn exits(ring: &Ring, at: usize, line: &str, exit: i32) -> Value {
    let (code, out, error) = run(ring, at, &format!("{line} -o json"));
    assert_eq!(code, exit, "{line}: {out}{error}");
    serde_json::from_str(&out).unwrap_or_else(|_| error.into())
}

async fn get(ring: &Ring, at: usize, path: &str) -> Value {
    ring.client(at).unwrap().get(path, vec![]).await.unwrap_or_default()
}

/// Waits until the first node knows the identifier of `pool` with these cores. Returns the identifier's path.
async fn identifier_of(ring: &Ring, pool: &str, cores: u64) -> String {
    let path = async || {
        let pools = items(&get(ring, 0, "/v1/pools").await);
        let is_current =
            |it: &&Value| it["name"] == pool && it["classes"][0]["per_server"]["cpu_milli"] == cores * 1000;
        let path = format!("/v1/identifiers/{}", pools.iter().find(is_current)?["identifiers"][0].as_str()?);
        (get(ring, 0, &path).await["state"] == "active").then_some(path)
    };
    ring.wait_for_value(&format!("the identifier of pool {pool}"), path, Option::is_some).await.unwrap()
}

async fn is_cleared(ring: &Ring, at: usize, identifier: &str) {
    ring.wait_for(at, identifier, |view| view["state"] == "active" && view["disputes"].is_null()).await;
}

/// Raises the price of the pool `big`, which has 4096 cores at 1 CNY an hour.
async fn a_probe_is_held_to_its_quote(ring: &Ring) {
    let client = ring.client(0).unwrap();
    let request = json!({ "subject": "partner:acme" });
    let quote = async || client.post("/v1/credit/probes:quote", request.clone()).await.unwrap();
    let total_micro = |quote: &Value| quote["costs"][0]["total_micro"].as_u64().unwrap();

    let first = quote().await;
    assert!((4_096_000_000 / 60..4_096_000_000 / 20).contains(&total_micro(&first)), "{first}");

    Cli(ring, None).ok("pool change big --core-price 2");
    ring.wait_until("the price has risen", || async { total_micro(&quote().await) > total_micro(&first) }).await;
    let path = format!("/v1/credit/probes?quote={}", first["id"].as_str().unwrap());
    let refusal = client.post(&path, request.clone()).await.unwrap_err().to_string();
    assert!(refusal.contains("the price has changed since the quote"), "{refusal}");
}

fn utc_day() -> i64 {
    jiff::Timestamp::now().as_second() / 86_400
}

/// An expected score. It is exact on the day on which the test began. Evidence decays at UTC midnight, and the score then
/// depends on how much of it was recorded before.
struct Score {
    began: i64,
    exact: u16,
    after_midnight: RangeInclusive<u16>,
}

impl Score {
    fn follows(&self, prefix: &str, text: &str) -> bool {
        let mut allowed = if utc_day() == self.began { self.exact..=self.exact } else { self.after_midnight.clone() };
        allowed.any(|score| text.contains(&format!("{prefix}{score}")))
    }
}

/// Waits until the third node has a rating of r1 with this score.
async fn is_rated(ring: &Ring, score: &Score) {
    ring.wait_for(2, "/v1/credit/scores/r1", |view| score.follows(r#""score":"#, &view["ratings"].to_string())).await;
}

/// Waits until a plan of the first node for region r1 shows `score` after `prefix`.
async fn plan_shows(ring: &Ring, prefix: &str, score: &Score) {
    let (client, mut task) = (ring.client(0).unwrap(), shell_task("plan", "touch out", &["r1"]));
    // Too large for the pool that is probed, so that the plan holds none of it.
    task["resources"]["memory"] = "2 GiB".into();
    let plan = async || client.post("/v1/plans", task.clone()).await.unwrap_or_default().to_string();
    ring.wait_for_value(&format!("{prefix}{} in a plan", score.exact), plan, |plan| score.follows(prefix, plan)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overstated_pool_is_caught_and_excluded_until_an_appeal_is_upheld() {
    let mut ring = ring(3, "[negotiation]\ncredit_min = 300".to_owned()).await;
    let began = utc_day();
    let [one_run, caught, cleared] = [(523, 521..=523), (166, 164..=176), (565, 559..=565)]
        .map(|(exact, after_midnight)| Score { began, exact, after_midnight });
    exits(
        &ring,
        1,
        &format!("pool add big --backend local --servers 1 --cores 4096 --memory 1G --core-price 0 {REST}"),
        0,
    );
    let identifier = identifier_of(&ring, "big", 4096).await;

    // A probe always has a budget, which needs a currency.
    assert!(exits(&ring, 0, "credit probe r1 --pool big", 5).to_string().contains("no currency"));
    exits(&ring, 1, "pool change big --currency USD", 0);
    ring.wait_for(0, "/v1/pools", contains("USD")).await;

    // A backend that runs no real commands proves nothing, but its run counts.
    assert!(exits(&ring, 0, "credit probe r1", 1).to_string().contains("main/std-8"));
    let unproven = exits(&ring, 0, "credit probe r1 --pool main/std-8", 0);
    assert_eq!(unproven["state"], "inconclusive");
    ring.wait_for(0, "/v1/credit/scores/r1/history", contains(unproven["id"].as_str().unwrap())).await;
    plan_shows(&ring, r#""credit_score":"#, &one_run).await;

    let probe = exits(&ring, 0, "credit probe r1 --pool big", 7);
    assert_eq!(probe["claimed"]["cpu_milli"], 4_096_000);
    assert!(probe["measured"]["cpu_milli"].as_u64().unwrap() < 3_000_000, "{probe}");
    let id = probe["id"].as_str().unwrap();
    let task = get(&ring, 0, &format!("/v1/tasks/{id}")).await;
    assert!(task["state"] == "succeeded" && !task.to_string().contains("probe"), "{task}");
    let stored = get(&ring, 0, &format!("/v1/tasks/{id}/document")).await;
    assert_eq!(stored["document"]["budget"], json!({ "amount_minor": 0, "currency": "USD" }));
    ring.wait_for(0, "/v1/alerts", contains("probe_shortfall")).await;
    ring.wait_for(0, &identifier, contains(r#""disputed":true"#)).await;
    ring.wait_for(0, "/v1/credit/scores/r1", contains(r#""count":2"#)).await;
    plan_shows(&ring, "a credit score of ", &caught).await;

    // A third member learns of it, but one member's report changes neither its score nor the identifier's status.
    ring.wait_for(2, &identifier, contains(id)).await;
    is_rated(&ring, &caught).await;
    assert_eq!(exits(&ring, 2, "credit show r1", 0)["score"], 500);
    assert_ne!(get(&ring, 2, &identifier).await["disputed"], true);

    // The provider sees its score and the reason, and nothing about others.
    assert_eq!(exits(&ring, 1, "credit show --at r0", 0)["below_minimum"], true);
    let entry = exits(&ring, 1, "credit history --at r0 --adverse", 0)["items"][0].clone();
    assert_eq!((&entry["kind"], &entry["citations"][0]["id"]), (&json!("probe_shortfall"), &probe["id"]));
    assert!(run(&ring, 1, "credit history --at r0").1.contains(&format!("probe {id}")));
    let history = exits(&ring, 0, "credit history r1", 0)["items"].clone();
    assert_eq!(exits(&ring, 1, "credit history --at r0 --limit 1 --all", 0)["items"], history);
    let appeal = format!("credit appeal file {} --at r0 --reason 已更正", entry["number"]);
    exits(&ring, 2, &appeal, 3);
    assert!(exits(&ring, 1, "credit appeal file 1 --reason typo", 2).to_string().contains("--at REGION"));

    // The appeal is filed while the holder is down, and both nodes crash.
    ring.nodes[0].kill().unwrap();
    let filed = exits(&ring, 1, &appeal, 0);
    assert_eq!(filed["state"], "sending");
    exits(&ring, 1, &appeal, 5);
    for at in [1, 0] {
        ring.kill_and_restart(at).await.unwrap();
    }
    plan_shows(&ring, "a credit score of ", &caught).await;
    ring.wait_for(0, &identifier, contains(r#""disputed":true"#)).await;
    ring.wait_for(0, "/v1/credit/appeals", contains("已更正")).await;
    ring.wait_for(0, "/v1/alerts", contains("credit_appeal")).await;
    is_rated(&ring, &caught).await;

    // The minimum does not keep probes away.
    ring.all_see_all().await.unwrap();
    let again = exits(&ring, 0, "credit probe r1 --pool main", 0);
    assert!(again["detail"].as_str().unwrap().contains("did not run the command"), "{again}");

    let uphold = format!("credit appeal uphold {}", filed["id"].as_str().unwrap());
    exits(&ring, 1, &uphold, 5);
    exits(&ring, 0, &uphold, 0);
    exits(&ring, 0, &uphold, 5);
    ring.wait_for(1, "/v1/credit/appeals", contains(r#""state":"upheld""#)).await;
    ring.wait_for(0, "/v1/credit/scores/r1", contains(r#""count":3"#)).await;
    plan_shows(&ring, r#""credit_score":"#, &cleared).await;
    for at in [0, 2] {
        is_cleared(&ring, at, &identifier).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_count_once_if_the_origin_is_killed_as_they_end() {
    let mut ring = ring(2, String::new()).await;
    for round in 1..=2 {
        let client = ring.client(0).unwrap();
        for number in 0..3 {
            let mut document = shell_task("work", "true", &["r1"]);
            document["outputs"] = json!([]);
            let task = submit(&client, &document, &format!("{round}-{number}")).await.unwrap();
            assert_eq!(ended(&client, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
        }
        ring.kill_and_restart(0).await.unwrap();
        ring.all_see_all().await.unwrap();
        ring.wait_for(0, "/v1/credit/scores/r1", contains(&format!(r#""count":{}"#, 3 * round))).await;
    }
    assert!(run(&ring, 1, "credit show --at r0").2.contains("the holder has a vote too"));
    let history = items(&exits(&ring, 0, "credit history r1", 0));
    assert_eq!(history.iter().map(|entry| entry["citations"].as_array().unwrap().len()).sum::<usize>(), 6);
}

const PARTNERS: [(&str, &str); 2] = [("acme", "PACME0001"), ("rival", "PRIVAL001")];

/// Approves partners by name and enterprise code, and returns a token for the staff of each.
fn partners<const N: usize>(ring: &Ring, names: [(&str, &str); N]) -> [String; N] {
    let admin = Cli(ring, None);
    std::fs::write(ring.folder().join("licence.txt"), "licence").unwrap();
    names.map(|(name, code)| {
        admin.ok(&format!("user create {name}-staff"));
        admin.ok(&format!("role grant supplier --user {name}-staff"));
        let details =
            format!("--legal-name {name} --enterprise {code} --contact Sales,+86-10-1234 --staff {name}-staff");
        admin.ok(&format!("partner apply {name} {details}"));
        admin.ok(&format!("partner upload {name} licence.txt"));
        admin.ok(&format!("partner approve {name}"));
        admin.ok(&format!("token create --user {name}-staff"))["token"].as_str().unwrap().to_owned()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_probe_catches_a_partner_who_appeals_and_then_corrects_its_claim() {
    let ring = ring(1, "[probes]\ninterval_s = 1\nstart_delay_s = 0\ndaily_count_max = 1".to_owned()).await;
    let (admin, tokens, began) = (Cli(&ring, None), partners(&ring, PARTNERS), utc_day());
    let [acme, rival] = tokens.each_ref().map(|token| Cli(&ring, Some(token)));
    // The pool is too expensive to probe until its identifier is registered. Many servers allow a short interval.
    let size = format!("--servers 4000 --cores 4096 --memory 1G {REST}");
    admin.ok(&format!("pool add big --partner acme --backend local {size} --currency CNY --core-price 1"));
    let identifier = identifier_of(&ring, "big", 4096).await;
    admin.fails("credit probe partner:acme", 5, "probes.daily_cost_micro_max");
    a_probe_is_held_to_its_quote(&ring).await;
    admin.ok("pool change big --core-price 0.001");
    ring.wait_for(0, "/v1/credit/probes", contains(r#""state":"shortfall""#)).await;
    ring.wait_for(0, &identifier, contains(r#""disputed":true"#)).await;

    let scores = items(&acme.ok("credit list"));
    assert!(scores.len() == 1 && scores[0]["subject"] == "partner:acme" && scores[0]["score"].as_u64() < Some(200));
    let entry = acme.ok("credit history partner:acme --adverse")["items"][0]["number"].clone();
    let file = format!("credit appeal file {entry} --reason typo");
    for line in ["credit show partner:acme", "credit history partner:acme", "credit show r0", &file] {
        rival.fails(line, 3, "");
    }
    acme.fails("credit probe partner:acme", 4, "partners");
    let id = acme.ok(&file)["id"].as_str().unwrap().to_owned();
    acme.fails(&file, 5, "appealed already");
    acme.fails(&format!("credit appeal uphold {id}"), 4, "partners");
    for list in ["credit appeal list", "credit probes"] {
        assert_eq!([&acme, &rival].map(|staff| items(&staff.ok(list)).len()), [1, 0], "{list}");
    }
    admin.ok(&format!("credit appeal reject {id} --reason measured"));
    assert_eq!(acme.ok(&format!("credit appeal show {id}"))["decision"], "measured");

    admin.ok("pool change big --cores 1");
    assert_eq!(identifier_of(&ring, "big", 1).await, identifier);
    assert_eq!(admin.ok("credit probe partner:acme")["state"], "passed");
    is_cleared(&ring, 0, &identifier).await;
    let bad_milli = acme.ok("credit show partner:acme")["bad_milli"].clone();
    assert!(bad_milli == 50_000 || utc_day() > began && bad_milli == 45_300, "{bad_milli}");
    assert_eq!(items(&admin.ok("credit probes")).len(), 2);

    // A new name gains nothing while the old one is suspended, and its staff do not learn whose score it inherits.
    admin.ok("partner suspend acme --reason audit");
    let [token] = partners(&ring, [("fresh", "PFRESH001")]);
    ring.wait_for(0, "/v1/credit/scores/partner:fresh/history", contains("partner acme left with a score of")).await;
    let history = Cli(&ring, Some(&token)).ok("credit history partner:fresh");
    let entry = &history["items"][0];
    assert!(entry["kind"] == "probation" && entry["score_after"].as_u64() < Some(250), "{history}");
    assert!(entry["citations"] == json!([]) && !history.to_string().contains("acme"), "{history}");
}

/// Restarts the node, and returns the entries against `acme`.
async fn adverse_after_restart(ring: &mut Ring) -> Vec<Value> {
    ring.kill_and_restart(0).await.unwrap();

    // A probe that passes is counted after everything that the restart reads again.
    let admin = Cli(ring, None);
    admin.ok(&format!("pool add small --partner acme --backend local --servers 1 --cores 1 --memory 256M {REST}"));
    identifier_of(ring, "small", 1).await;
    assert_eq!(admin.ok("credit probe partner:acme --pool small")["state"], "passed");
    ring.wait_for(0, "/v1/credit/scores/partner:acme", contains("award_honoured")).await;
    items(&admin.ok("credit history partner:acme --adverse"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_order_counts_once_against_its_partner_and_a_probe_calls_no_engineer() {
    let port = e2e::ports::Port::take().unwrap();
    let mut ring = ring(1, format!("[adapters.desk]\nlisten = \"127.0.0.1:{}\"", port.number)).await;
    let (admin, client, _) = (Cli(&ring, None), ring.client(0).unwrap(), partners(&ring, PARTNERS));
    admin.ok(&format!("pool add rack --partner acme --backend manual --servers 1 --cores 64 --memory 64G {REST}"));
    identifier_of(&ring, "rack", 64).await;
    admin.fails("credit probe partner:acme", 5, "--deadline");
    assert_eq!(admin.ok("credit probes")["items"], json!([]));
    assert_eq!(get(&ring, 0, "/v1/orders").await["items"], json!([]));

    let task = super::large_task(&client, "work", "true").await;
    ring.wait_for(0, "/v1/orders", contains(&task)).await;
    let order = get(&ring, 0, "/v1/orders").await["items"][0]["id"].as_str().unwrap().to_owned();
    admin.ok(&format!("order reject {order} --reason no-power"));
    ring.wait_for(0, "/v1/credit/scores/partner:acme/history", contains(&order)).await;
    ring.wait_for(0, &format!("/v1/tasks/{task}/events"), contains("no-power")).await;
    let history = adverse_after_restart(&mut ring).await;
    assert!(history.len() == 1 && history[0]["kind"] == "award_dropped" && history[0]["count"] == 1, "{history:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_order_that_was_never_approved_is_no_evidence_after_approval_is_turned_off() {
    let port = e2e::ports::Port::take().unwrap();
    let mut ring = ring(1, format!("[adapters.desk]\nlisten = \"127.0.0.1:{}\"", port.number)).await;
    let (admin, client, _) = (Cli(&ring, None), ring.client(0).unwrap(), partners(&ring, [PARTNERS[0]]));
    admin.ok(&format!("pool add rack --partner acme --backend manual --servers 1 --cores 64 --memory 64G {REST}"));
    admin.ok("order template set --pool rack --approval true");
    identifier_of(&ring, "rack", 64).await;
    let task = super::large_task(&client, "unwanted", "true").await;
    ring.wait_for(0, "/v1/orders", contains("awaiting_approval")).await;
    let order = get(&ring, 0, "/v1/orders").await["items"][0]["id"].as_str().unwrap().to_owned();
    admin.ok(&format!("order reject {order} --reason no-budget"));
    ring.wait_for(0, &format!("/v1/tasks/{task}/events"), contains("no-budget")).await;
    admin.ok("order template set --pool rack --approval false");
    let history = adverse_after_restart(&mut ring).await;
    assert!(history.is_empty(), "{history:?}");
}
