//! Changing the scheduling policy of running nodes.

use super::{problem, run, text};
use e2e::ring::{Ring, RingOptions, causeway, input, items, shell_task};
use node_cli::{CliError, Client, Extra};
use reqwest::Method;
use serde_json::{Value, json};

const PATH: &str = "/v1/scheduling-policy";

async fn put(node: &Client, revision: u64, policy: &Value) -> Result<Value, CliError> {
    let body = Some(json!({ "revision": revision, "policy": policy }));
    node.call(Method::PUT, PATH, Extra { body, ..Extra::default() }).await
}

fn cli(ring: &Ring, at: usize, arguments: &str) -> (Option<i32>, String) {
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let output = causeway(&ring.nodes[at].data_dir, &arguments).unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn weights_and_rules_are_previewed_applied_kept_and_reset() {
    let each = vec![String::new(), "[negotiation]\ninput_bytes_max = 4".to_owned()];
    let mut ring = Ring::start(RingOptions { nodes: 2, each, ..RingOptions::default() }).await.unwrap();
    let (origin, provider) = (ring.client(0).unwrap(), ring.client(1).unwrap());
    // r0 is cheap and dirty, r1 expensive and clean.
    origin.post("/v1/pools/main/signal", json!({ "carbon_g_per_kwh": 900 })).await.unwrap();
    provider
        .post("/v1/pools/main/signal", json!({ "carbon_g_per_kwh": 10, "cpu_core_hour_micro": 900_000 }))
        .await
        .unwrap();
    ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(|pool| pool["carbon_g_per_kwh"] == 10)).await;
    let anywhere = || shell_task("anywhere", "touch out", &[]);
    let cheap = run(&origin, anywhere()).await;
    assert_eq!(cheap["place"]["region"], "r0");

    let view = origin.get(PATH, vec![]).await.unwrap();
    assert_eq!((&view["revision"], &view["policy"]), (&json!(0), &view["configured"]));
    let mut green = view["policy"].clone();
    (green["weights"]["carbon"], green["weights"]["price"]) = (json!(1000), json!(0));
    let preview = async |node: &Client, policy: &Value| {
        node.post(&format!("{PATH}:preview"), json!({ "policy": policy })).await.unwrap()
    };
    let same = preview(&origin, &view["policy"]).await;
    assert_eq!(json!([same["decisions_examined"], same["changed"]]), json!([1, []]));
    let change = preview(&origin, &green).await["changed"][0].clone();
    assert_eq!(
        json!([change["task"], change["placed"], change["before"], change["after"]]),
        json!([cheap["id"], "r0", "r0", "r1"])
    );

    let mut wrong = green.clone();
    (wrong["weights"]["keep"], wrong["refuse_regions"]) = (json!(1001), json!(["r0"]));
    let errors = problem(put(&origin, 0, &wrong).await)["field_errors"].clone();
    assert_eq!([&errors[0]["field"], &errors[1]["field"]], ["policy.refuse_regions", "policy.weights.keep"]);
    assert_eq!(put(&origin, 0, &green).await.unwrap()["overridden"], json!(["weights.carbon", "weights.price"]));
    assert_eq!(problem(put(&origin, 0, &green).await)["status"], 409);
    let clean = run(&origin, anywhere()).await;
    assert_eq!(clean["place"]["region"], "r1");
    let explained = origin.get(&format!("/v1/tasks/{}/explain", text(&clean["id"])), vec![]).await.unwrap();
    assert_eq!(explained["weights"]["carbon"], 1000);
    assert!(origin.get("/v1/audit", vec![]).await.unwrap().to_string().contains("\"weights.carbon\":1000"));

    // A limit that is raised above the configured one also applies to staging.
    let mut with_input = shell_task("input", "cp in out", &["r1"]);
    with_input["inputs"] = json!([input(&origin, "in", b"more than four bytes").await.unwrap()]);
    assert_eq!(origin.post("/v1/plans", with_input.clone()).await.unwrap()["feasible"], false);
    assert_eq!(cli(&ring, 1, "scheduling set input_bytes_max=1_000").0, Some(0));
    assert_eq!(run(&origin, with_input).await["state"], "succeeded");

    ring.wait_for_output(1, "scheduling preview refuse_regions=r0", "2 of 2 recent tasks").await;
    assert_eq!(cli(&ring, 1, "scheduling set refuse_region=r0").0, Some(2));
    assert_eq!(cli(&ring, 1, "scheduling set refuse_regions=r0").0, Some(0));
    let plan = async || origin.post("/v1/plans", shell_task("there", "touch out", &["r1"])).await.unwrap();
    let is_refused = || async { plan().await["refusals"].to_string().contains("does not accept tasks from r0") };
    assert!(is_refused().await);
    ring.kill_and_restart(1).await.unwrap();
    ring.wait_until("the restarted provider refuses r0", is_refused).await;
    let (_, shown) = cli(&ring, 1, "scheduling show");
    assert!(shown.lines().any(|line| line.starts_with("refuse_regions") && line.contains("stored")), "{shown}");

    assert_eq!(cli(&ring, 1, "scheduling reset --yes").0, Some(0));
    let view = ring.client(1).unwrap().get(PATH, vec![]).await.unwrap();
    assert_eq!((&view["revision"], &view["policy"]), (&json!(3), &view["configured"]));
    ring.wait_until("the provider accepts r0 again", || async { plan().await["feasible"] == true }).await;
}
