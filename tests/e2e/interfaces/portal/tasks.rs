//! What the task pages need: searches and counts, documents, validation, and parts of logs.

use super::{Browser, one_node, problem, run, text, with_token};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, has, items, shell_task};
use node_cli::Client;
use reqwest::Method;
use serde_json::{Value, json};

/// The names of all tasks that match `query`, read in pages of two. Checks the totals on the way.
async fn names(node: &Client, query: &str) -> Vec<String> {
    let counts = node.get(&format!("/v1/tasks:counts?{query}"), vec![]).await.unwrap();
    let (mut names, mut token) = (Vec::new(), String::new());
    loop {
        let page = node.get(&format!("/v1/tasks?limit=2&{query}{token}"), vec![]).await.unwrap();
        assert_eq!(page["total"], counts["total"], "{query}");
        names.extend(items(&page).iter().map(|task| text(&task["name"]).to_owned()));
        let Some(next) = page["next_page_token"].as_str() else {
            assert_eq!(counts["total"], names.len(), "{query}");
            return names;
        };
        token = format!("&page_token={next}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_are_searched_and_counted_also_after_a_restart() {
    let mut ring = one_node().await;
    let admin = ring.client(0).unwrap();
    admin.post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    admin.post("/v1/users", json!({ "name": "ci" })).await.unwrap();
    admin.post("/v1/grants", json!({ "user": "ci", "role": "submitter", "project": "vision" })).await.unwrap();
    let token = admin.post("/v1/tokens", json!({ "user": "ci" })).await.unwrap();
    let ci = with_token(&admin, &token);
    run(&admin, shell_task("Train A", "touch out", &[])).await;
    let second = run(&ci, shell_task("retrain 模型", "touch out", &[])).await;
    run(&ci, shell_task("broken", "exit 3", &[])).await;
    let mut huge = shell_task("huge", "touch out", &[]);
    huge["resources"]["cpu"] = json!(512);
    run(&admin, huge).await;
    let waiting = admin.post("/v1/tasks", shell_task("slow", "sleep 600", &[])).await.unwrap();
    let path = format!("/v1/tasks/{}", text(&waiting["id"]));
    ring.wait_for(0, &path, has("/state", "running")).await;

    let (id, at) = (text(&second["id"]), text(&second["submitted_at"]));
    for restarts in [false, true] {
        if restarts {
            ring.kill_and_restart(0).await.unwrap();
        }
        let admin = ring.client(0).unwrap();
        for (query, expected) in [
            ("", &["slow", "huge", "broken", "retrain 模型", "Train A"][..]),
            ("state=failed,open", &["slow", "huge", "broken"]),
            ("q=TRAIN", &["retrain 模型", "Train A"]),
            ("q=%E6%A8%A1", &["retrain 模型"]),
            (&format!("q={}", id[16..].to_lowercase()), &["retrain 模型"]),
            ("region=r0", &["slow", "broken", "retrain 模型", "Train A"]),
            ("region=r9", &[]),
            ("project=vision&state=succeeded", &["retrain 模型"]),
            ("principal=operator", &["slow", "huge", "Train A"]),
            (&format!("submitted_before={at}"), &["Train A"]),
            (&format!("submitted_after={at}&state=ended"), &["huge", "broken", "retrain 模型"]),
        ] {
            assert_eq!(names(&admin, query).await, expected, "{query}, restarted: {restarts}");
        }
        let ci = with_token(&admin, &token);
        assert_eq!(names(&ci, "").await, ["broken", "retrain 模型"]);
        let states = ci.get("/v1/tasks:counts", vec![]).await.unwrap()["states"].clone();
        assert_eq!([&states["succeeded"], &states["failed"], &states["running"]], [1, 1, 0]);
        assert_eq!(problem(ci.get(&format!("{path}/document"), vec![]).await)["status"], 404);
        for (query, field) in [("state=failed,lost", "state"), ("submitted_after=yesterday", "submitted_after")] {
            assert_eq!(
                problem(admin.get(&format!("/v1/tasks?{query}"), vec![]).await)["field_errors"][0]["field"],
                field
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documents_and_logs_are_served() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    e2e::share!(
        &ring,
        [
            a_document_is_validated_submitted_as_yaml_and_read_back,
            an_upload_that_is_not_read_closes_its_connection,
            the_size_and_any_range_of_a_log_can_be_read_during_and_after_the_run
        ]
    )
    .await;
}

async fn a_document_is_validated_submitted_as_yaml_and_read_back(ring: &Ring) {
    let node = ring.client(0).unwrap();
    let validate = async |text: &str| node.post("/v1/tasks:validate", json!({ "text": text })).await.unwrap();
    let misspelt = validate("name: a\ncomand: [x]\n").await;
    let error = &misspelt["errors"][0];
    assert_eq!(
        json!([misspelt["valid"], misspelt["document"], error["line"], error["nearest"]]),
        json!([false, null, 2, "command"])
    );
    let wrong = "name: a\ncommand: [x]\nresources: { chips: { model: NVH800S8, count: 1 } }\n\
        placement: { regions: [r9] }\ninputs: [{ path: data, from: data.csv }]\n";
    let wrong = validate(wrong).await;
    let fields: Vec<&str> = wrong["errors"].as_array().unwrap().iter().map(|error| text(&error["field"])).collect();
    assert_eq!(fields, ["resources.chips.model", "placement.regions[0]", "inputs[0].digest"]);
    assert_eq!(wrong["document"]["name"], "a");

    // As an editor on Windows saves it.
    let yaml = "\u{feff}# a comment\r\nname: 'no'\r\ncommand: [/bin/sh, -c, 'echo \"a: b\"']\r\nenv: { N: '007' }\r\n";
    let valid = validate(yaml).await;
    assert_eq!(json!([valid["valid"], valid["errors"]]), json!([true, []]));
    assert_eq!(validate(text(&valid["yaml"])).await["document"], valid["document"]);
    assert!(
        ["memory: 256 MiB\n", "max_runtime: 1h\n"].iter().all(|line| text(&valid["yaml"]).contains(line)),
        "{valid}"
    );
    let browser = Browser::log_in(&node).await;
    let send = async |path| {
        let request = browser.request(&node, Method::POST, path).header("content-type", "application/yaml");
        request.body(yaml).send().await.unwrap().json::<Value>().await.unwrap()
    };
    assert_eq!(send("/v1/plans").await["feasible"], true);
    let task = send("/v1/tasks").await;
    let stored = node.get(&format!("/v1/tasks/{}/document", text(&task["id"])), vec![]).await.unwrap();
    assert_eq!((&stored["document"], &stored["yaml"]), (&valid["document"], &valid["yaml"]));
    assert_eq!(run(&node, stored["document"].clone()).await["state"], "succeeded");
    assert!(node.get("/v1/tasks:schema", vec![]).await.unwrap()["properties"]["command"].is_object());
    assert!(!node.get("/v1/audit", vec![]).await.unwrap().to_string().contains(":validate"));
}

async fn the_size_and_any_range_of_a_log_can_be_read_during_and_after_the_run(ring: &Ring) {
    let node = ring.client(0).unwrap();
    let expected: String = (1..=300_000).map(|line| format!("{line}\n")).collect();
    let task =
        node.post("/v1/tasks", shell_task("chatty", "seq 300000; echo oops >&2; sleep 600", &["r1"])).await.unwrap();
    let (id, browser) = (text(&task["id"]), Browser::log_in(&node).await);
    let sizes = async || node.get(&format!("/v1/tasks/{id}/logs:size"), vec![]).await.unwrap();
    // The streams are separate pipes, so either may be logged first.
    let is_complete = |sizes: &Value| sizes["stderr_bytes"] == 5 && sizes["stdout_bytes"] == expected.len();
    ring.wait_for(0, &format!("/v1/tasks/{id}/logs:size"), is_complete).await;

    for complete in [false, true] {
        if complete {
            node.post(&format!("/v1/tasks/{id}/cancel"), json!({})).await.unwrap();
            ended(&node, id, WAIT_TIMEOUT).await.unwrap();
        }
        let sizes = sizes().await;
        assert_eq!(json!([sizes["stdout_bytes"], sizes["complete"]]), json!([expected.len(), complete]));
        for (offset, limit) in [(0, 0), (3, 10), (65_000, 200_000), (expected.len() - 7, 100)] {
            let range = browser.open(&node, &format!("/v1/tasks/{id}/logs?offset={offset}&limit={limit}")).await;
            assert!(range.text().await.unwrap() == expected[offset..expected.len().min(offset + limit)], "{offset}");
        }
    }
}

async fn an_upload_that_is_not_read_closes_its_connection(ring: &Ring) {
    let node = ring.client(0).unwrap();
    let browser = Browser::log_in(&node).await;
    let path = format!("/v1/artifacts/{}", cpi::ids::ContentDigest::of(b"twice"));

    for expected in [(201, ""), (200, "close")] {
        let response = browser.request(&node, Method::PUT, &path).body("twice").send().await.unwrap();
        assert_eq!((response.status().as_u16(), super::header(&response, "connection")), expected);
    }
}
