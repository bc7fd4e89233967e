//! Quotas of projects and partner regions, set with the CLI and enforced by real nodes.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, input, items, shell_task, submit};
use node_cli::{CliError, Client, Target};
use reqwest::Method;
use serde_json::{Value, json};

/// Runs the CLI at a node. Returns its exit code and everything that it printed.
fn cli(ring: &Ring, at: usize, line: &str) -> (i32, String) {
    let done = causeway(&ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    (done.status.code().unwrap(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
}

fn ok(ring: &Ring, at: usize, line: &str) -> String {
    let (code, printed) = cli(ring, at, line);
    assert_eq!(code, 0, "{line}: {printed}");
    printed
}

/// A node with the projects `vision` and `speech`.
async fn one_node() -> Ring {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.expect("starts");
    for name in ["vision", "speech"] {
        ring.client(0).unwrap().post("/v1/projects", json!({ "name": name })).await.unwrap();
    }
    ring
}

fn client_in(ring: &Ring, project: &str) -> Client {
    ring.client(0).unwrap().in_project(Some(project.to_owned()))
}

fn sleeper(chips: u32, regions: &[&str]) -> Value {
    let mut document = shell_task("sleeper", "sleep 600", regions);
    (document["max_runtime"], document["resources"]["chips"]) =
        (json!("600s"), json!({ "kind": "GPU", "count": chips }));
    document
}

fn id_of(task: Result<Value, CliError>) -> String {
    task.expect("accepted")["id"].as_str().unwrap().to_owned()
}

/// The status and detail of a refusal.
fn refusal(answer: Result<Value, CliError>) -> (u16, String) {
    match answer.expect_err("refused") {
        CliError::Problem(problem) => (problem.status, problem.detail.clone()),
        other => panic!("not a problem: {other}"),
    }
}

async fn wait_for_running(ring: &Ring, at: usize, count: usize) {
    ring.wait_for(at, "/v1/tasks?state=running", |page| items(page).len() == count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_projects_limits_hold_for_concurrent_submissions_and_after_a_restart() {
    let mut ring = one_node().await;
    let client = client_in(&ring, "vision");
    ok(&ring, 0, "quota set --project vision --open-tasks 5 --chips 4");
    let (status, detail) = refusal(submit(&client, &sleeper(5, &[]), "never").await);
    assert!(
        status == 422 && detail.contains("on chips is 4, with 0 in use; the task needs 5, so it cannot"),
        "{detail}"
    );

    let (document, keys) = (sleeper(2, &[]), (0..16).map(|n| n.to_string()).collect::<Vec<_>>());
    let answers = futures::future::join_all(keys.iter().map(|key| submit(&client, &document, key))).await;
    let (accepted, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
    assert_eq!(accepted.len(), 5);
    for (status, detail) in refused.into_iter().map(refusal) {
        assert!(status == 422 && detail.contains("project vision on open tasks is 5, with 5 in use"), "{detail}");
    }
    wait_for_running(&ring, 0, 2).await;

    ring.kill_and_restart(0).await.unwrap();
    let client = client_in(&ring, "vision");
    assert_eq!(refusal(submit(&client, &document, "later").await).0, 422);
    let shown = ok(&ring, 0, "quota list");
    assert!(["vision", "5 / 5", "2 / unlimited", "4 / 4"].iter().all(|cell| shown.contains(cell)), "{shown}");
    let waiting = items(&client.get("/v1/tasks?state=pending", vec![]).await.unwrap());
    let waiting = waiting[0]["id"].as_str().unwrap();
    ring.wait_for(0, &format!("/v1/tasks/{waiting}"), |task| task["reason"]["code"] == "quota_exceeded").await;

    ok(&ring, 0, "quota set --project vision --chips 5 --open-tasks unlimited");
    let file = ring.folder().join("task.json");
    std::fs::write(&file, document.to_string()).unwrap();
    for line in [format!("status {waiting}"), format!("explain {waiting}"), format!("plan {}", file.display())] {
        let shown = ok(&ring, 0, &format!("task {line} --project vision"));
        assert!(shown.contains("project vision on chips is 5, with 4 in use; the task needs 2"), "{line}: {shown}");
    }
    ok(&ring, 0, "quota set --project vision --chips 8");
    wait_for_running(&ring, 0, 4).await;
    ok(&ring, 0, "quota remove --project vision");
    wait_for_running(&ring, 0, 5).await;
    assert_eq!(ok(&ring, 0, "quota list -o name"), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_and_results_count_against_stored_bytes() {
    let mut ring = one_node().await;
    let (client, path) = (client_in(&ring, "vision"), "/v1/quotas/projects/vision");
    ok(&ring, 0, "quota set --project vision --stored 10KiB");
    input(&client, "in", &[1; 6 << 10]).await.unwrap();
    let error = input(&client, "in", &[2; 5 << 10]).await.unwrap_err().to_string();
    assert!(error.contains("stored bytes is 10 KiB, with 6 KiB in use; the upload needs at least 5 KiB"), "{error}");
    // The refusal arrives while the client is still sending.
    for _ in 0..8 {
        let error = input(&client, "in", &vec![3; 16 << 20]).await.unwrap_err().to_string();
        assert!(error.contains("the upload needs at least 16 MiB"), "{error}");
    }
    input(&client_in(&ring, "speech"), "in", &[2; 5 << 10]).await.expect("another project has no limit");

    let document = shell_task("writer", "head -c 8192 /dev/zero > out", &[]);
    let id = id_of(submit(&client, &document, "first").await);
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    ring.wait_for(0, path, |quota| quota["stored_bytes"]["used"] == 14 << 10).await;

    ring.kill_and_restart(0).await.unwrap();
    let client = client_in(&ring, "vision");
    let (status, detail) = refusal(submit(&client, &document, "second").await);
    assert!(status == 422 && detail.contains("is 10 KiB, with 14 KiB in use"), "{detail}");
    assert_eq!(id_of(submit(&client, &document, "first").await), id, "a repeated submission is no new task");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_read_only_their_own_quota_and_a_removed_project_leaves_none() {
    let ring = one_node().await;
    let admin = client_in(&ring, "speech");
    for (line, code, message) in [
        ("--project absent --chips 1", 3, "project \"absent\""),
        ("--partner absent --chips 1", 3, "region \"absent\""),
        ("--chips 1", 2, "either --project NAME or --partner REGION"),
        ("--project vision", 2, "nothing to set"),
        ("--project vision --stored lots", 2, "10GiB"),
    ] {
        let (found, printed) = cli(&ring, 0, &format!("quota set {line}"));
        assert!(found == code && printed.contains(message), "{line}: {found} {printed}");
    }
    for line in ["--project vision --weight 0", "--partner r0 --open-tasks 1"] {
        assert_ne!(cli(&ring, 0, &format!("quota set {line}")).0, 0, "{line}");
    }
    for whose in ["--project vision", "--project speech", "--partner r0"] {
        ok(&ring, 0, &format!("quota set {whose} --running-tasks 1 --weight 3"));
    }

    admin.post("/v1/users", json!({ "name": "ada" })).await.unwrap();
    admin.post("/v1/grants", json!({ "role": "admin", "user": "ada", "project": "vision" })).await.unwrap();
    let token = admin.post("/v1/tokens", json!({ "user": "ada" })).await.unwrap()["token"].as_str().unwrap().to_owned();
    let target = Target { url: admin.base().to_owned(), key: Some(token.into()), ca_file: None, node: None };
    let member = Client::new(target, WAIT_TIMEOUT).unwrap();
    let seen = items(&member.get("/v1/quotas", vec![]).await.unwrap());
    assert_eq!(seen, [member.get("/v1/quotas/projects/vision", vec![]).await.unwrap()]);
    assert_eq!((&seen[0]["weight"], &seen[0]["running_tasks"]), (&json!(3), &json!({ "used": 0, "limit": 1 })));
    assert_eq!(refusal(member.get("/v1/quotas/projects/speech", vec![]).await).0, 404);
    assert_eq!(refusal(member.call(Method::DELETE, "/v1/quotas/projects/vision", Default::default()).await).0, 403);

    let id = id_of(submit(&admin, &sleeper(1, &[]), "last").await);
    admin.call(Method::DELETE, "/v1/projects/vision", Default::default()).await.unwrap();
    assert_eq!(refusal(admin.call(Method::DELETE, "/v1/projects/speech", Default::default()).await).0, 409);
    let names = |page: &Value| items(page).iter().map(|quota| quota["name"].clone()).collect::<Vec<_>>();
    ring.wait_for(0, "/v1/quotas", |page| names(page) == ["r0", "speech"]).await;
    ok(&ring, 0, "project remove speech --cascade --yes");
    ring.wait_for_state(0, &id, "cancelled").await;
    ring.wait_for(0, "/v1/quotas", |page| names(page) == ["r0"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_limits_a_partner_across_a_restart() {
    let extra = "[negotiation]\nretry_ms_max = 1000".to_owned();
    let mut ring = Ring::start(RingOptions { extra, ..RingOptions::default() }).await.expect("starts");
    let origin = ring.client(0).unwrap();
    ok(&ring, 1, "quota set --partner r0 --chips 3 --stored 4KiB");
    let mut document = sleeper(2, &["r1"]);
    document["inputs"] = json!([input(&origin, "in", &[1; 3 << 10]).await.unwrap()]);
    submit(&origin, &document, "first").await.unwrap();
    wait_for_running(&ring, 0, 1).await;

    ring.kill_and_restart(1).await.unwrap();
    let shown = ok(&ring, 1, "quota show --partner r0");
    assert!(shown.contains("2 / 3") && shown.contains("3 KiB / 4 KiB"), "{shown}");
    let second = format!("/v1/tasks/{}", id_of(submit(&origin, &document, "second").await));
    let names = |text: &'static str| {
        move |task: &Value| task["reason"]["detail"].as_str().is_some_and(|why| why.contains(text))
    };
    ring.wait_for(0, &second, names("partner r0 at r1 on chips is 3, with 2 in use")).await;
    let other = ring.client(2).unwrap();
    submit(&other, &sleeper(4, &["r1"]), "other").await.unwrap();
    wait_for_running(&ring, 2, 1).await;

    ok(&ring, 1, "quota set --partner r0 --chips unlimited");
    ring.wait_for(0, &second, names("on stored bytes is 4 KiB, with 3 KiB in use")).await;
    ok(&ring, 1, "quota remove --partner r0");
    wait_for_running(&ring, 0, 2).await;
}
