//! A node's API and CLI with real binaries: idempotency, paging, maintenance, and agreement with the metrics and
//! OpenAPI docs.

mod places;

use e2e::openapi::{Api, Request, RequestGenerator};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, input, items, shell_task, submit};
use node_api::auth::read_key;
use node_api::node_file::NodeFile;
use node_cli::{CliError, Client};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

async fn one_node() -> Ring {
    let extra = "[standby]\nlisten = '127.0.0.1:0'".to_owned();
    Ring::start(RingOptions { nodes: 1, backend: "fake", extra, ..RingOptions::default() }).await.expect("starts")
}

fn id_of(task: &Value) -> String {
    task["id"].as_str().expect("a task has an id").to_owned()
}

fn task(name: &str) -> Value {
    let mut document = shell_task(name, "exit 0", &[]);
    document["outputs"] = serde_json::json!([]);
    document
}

fn code_of(answer: Result<Value, CliError>) -> (u16, String) {
    match answer.expect_err("refused") {
        CliError::Problem(problem) => (problem.status, problem.code.to_string()),
        other => panic!("no problem: {other}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idempotency_key_maps_to_one_task_across_restarts() {
    let mut ring = one_node().await;
    let client = ring.client(0).expect("runs");
    let first = id_of(&submit(&client, &task("one"), "key").await.expect("accepted"));
    assert_eq!(id_of(&submit(&client, &task("one"), "key").await.expect("repeated")), first);
    let conflict = (409, "idempotency_mismatch".to_owned());
    assert_eq!(code_of(submit(&client, &task("two"), "key").await), conflict);
    ring.kill_and_restart(0).await.expect("comes back");
    let client = ring.client(0).expect("runs");
    assert_eq!(id_of(&submit(&client, &task("one"), "key").await.expect("repeated")), first);
    assert_eq!(code_of(submit(&client, &task("two"), "key").await), conflict);
    let page = client.get("/v1/tasks", vec![]).await.expect("a page");
    assert_eq!((items(&page).len(), &page["total"]), (1, &serde_json::json!(1)));

    a_task_in_yaml_is_created_with_its_location(&ring).await;
}

async fn a_task_in_yaml_is_created_with_its_location(ring: &Ring) {
    let body = Some(("application/yaml".to_owned(), "name: t\ncommand: [\"true\"]\n".to_owned()));
    let request = Request { target: "/v1/tasks".to_owned(), headers: Vec::new(), body };
    let response = ApiCaller::open(ring).await.send("POST", &request).await;
    assert_eq!(response.status(), 201);

    let location = response.headers()["location"].clone();
    let created: Value = response.json().await.expect("a task");
    assert_eq!(location, format!("/v1/tasks/{}", id_of(&created)).as_str());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_origin_learns_from_its_transfers_and_owns_its_keys() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.expect("starts");
    // The first case needs an origin that has learned nothing yet.
    e2e::share!(
        &ring,
        [
            a_large_input_updates_the_bandwidth_estimate_but_a_cached_result_does_not,
            a_key_that_names_its_origin_makes_no_second_task_elsewhere
        ]
    )
    .await;
}

async fn a_key_that_names_its_origin_makes_no_second_task_elsewhere(ring: &Ring) {
    let (origin, other) = (ring.client(0).expect("runs"), ring.client(1).expect("runs"));
    for key in ["origin:m1:key", "origin:r0:key"] {
        let first = id_of(&submit(&origin, &task("one"), key).await.expect("accepted"));
        let Err(CliError::Problem(problem)) = submit(&other, &task("one"), key).await else { panic!("{key} is taken") };
        let problem = serde_json::json!(problem);
        assert_eq!(problem["reason"], "origin_unreachable", "{problem}");
        assert!(problem["detail"].to_string().contains("belongs to r0"), "{problem}");
        assert_eq!(id_of(&submit(&origin, &task("one"), key).await.expect("repeated")), first);
    }
    assert_eq!(list(&other, &[]).await.expect("a page")["total"], 0);
}

async fn list(client: &Client, query: &[(&str, &str)]) -> Result<Value, CliError> {
    client.get("/v1/tasks", query.iter().map(|(name, value)| (*name, Some((*value).to_owned()))).collect()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_show_every_task_once_newest_first_and_survive_a_restart() {
    let mut ring = one_node().await;
    let client = ring.client(0).expect("runs");
    let mut submitted = Vec::new();
    for number in 0..5 {
        let name = if number % 2 == 0 { "even" } else { "odd" };
        let id = id_of(&submit(&client, &task(name), &format!("k{number}")).await.expect("accepted"));
        ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
        submitted.insert(0, id);
    }
    for restarted in [false, true] {
        if restarted {
            ring.kill_and_restart(0).await.expect("comes back");
        }
        let client = ring.client(0).expect("runs");
        let (mut seen, mut token) = (Vec::new(), String::new());
        loop {
            let page = list(
                &client,
                &[("limit", "2"), ("state", "succeeded"), ("page_token", &token)]
                    [..if token.is_empty() { 2 } else { 3 }],
            )
            .await;
            let page = page.expect("a page");
            assert_eq!(page["total"], 5);
            seen.extend(items(&page).iter().map(id_of));
            match page["next_page_token"].as_str() {
                Some(next) => token = next.to_owned(),
                None => break,
            }
        }
        assert_eq!(seen, submitted, "restarted: {restarted}");
        let odd = list(&client, &[("name", "odd")]).await.expect("a page");
        assert_eq!(items(&odd).len(), 2);
        assert_eq!(odd["total"], 2);
        assert_eq!(items(&list(&client, &[("state", "open")]).await.expect("a page")).len(), 0);
        assert_eq!(code_of(list(&client, &[("state", "sleeping")]).await).0, 400);
    }
}

/// Runs the command line against the node and expects success.
fn run(folder: &Path, arguments: &[&str]) -> String {
    let output = causeway(folder, arguments).expect("the program runs");
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{arguments:?}: {printed}");
    printed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_region_takes_no_tasks_until_it_is_uncordoned() {
    let mut ring = one_node().await;
    let folder = ring.nodes[0].data_dir.clone();
    assert!(run(&folder, &["region", "drain", "--timeout", "3m"]).contains("draining"));
    ring.kill_and_restart(0).await.expect("comes back");
    let client = ring.client(0).expect("runs");
    let plan = client.post("/v1/plans", task("refused")).await.expect("a plan");
    assert_eq!(
        (plan["feasible"].as_bool(), &plan["refusals"][0]["reason"]["code"]),
        (Some(false), &"region_draining".into())
    );
    assert!(run(&folder, &["region", "uncordon"]).contains("open"));
    let id = id_of(&submit(&client, &task("taken"), "taken").await.expect("accepted"));
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");

    run(&folder, &["pool", "drain", "main", "--timeout", "3m"]);
    let plan = client.post("/v1/plans", task("refused")).await.expect("a plan");
    assert_eq!(plan["refusals"][0]["reason"]["code"], "pool_cordoned", "{plan}");
    run(&folder, &["pool", "uncordon", "main"]);
}

/// The metrics of `docs/reference/metrics.md` with their labels.
fn documented() -> BTreeMap<String, BTreeSet<String>> {
    let page = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/metrics.md"))
        .expect("a page");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `causeway_")?.split('`').next());
    rows.map(|metric| {
        let (name, labels) = metric.trim_end_matches('}').split_once('{').unwrap_or((metric, ""));
        (name.to_owned(), labels.split(',').filter(|label| !label.is_empty()).map(str::to_owned).collect())
    })
    .collect()
}

/// The metrics of a scrape with their labels; `le` belongs to histograms. Metrics without series yet have no labels.
fn scraped(text: &str) -> BTreeMap<String, Option<BTreeSet<String>>> {
    let mut found = BTreeMap::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE causeway_")) {
        let (name, kind) = line.split_once(' ').expect("a name and a kind");
        let suffix = match kind {
            "counter" => "_total",
            "info" => "_info",
            _ => "",
        };
        let series = text.lines().find_map(|line| {
            let rest = line.strip_prefix("causeway_")?.strip_prefix(name)?;
            let labels = rest.split_once('{').map_or("", |(_, labels)| labels);
            let belongs =
                ["{", " ", "_total", "_info", "_bucket", "_sum", "_count"].iter().any(|end| rest.starts_with(end));
            let names =
                labels.split("\",").filter_map(|label| label.split_once("=\"")).map(|(name, _)| name.to_owned());
            belongs.then(|| names.filter(|name| name != "le").collect::<BTreeSet<String>>())
        });
        found.insert(format!("{name}{suffix}"), series);
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undisturbed_node_matches_its_references() {
    let ring = one_node().await;
    e2e::share!(
        &ring,
        [the_metrics_page_matches_the_exported_metrics, the_test_vectors_decode_with_and_without_a_node]
    )
    .await;
}

async fn the_metrics_page_matches_the_exported_metrics(ring: &Ring) {
    let client = ring.client(0).expect("runs");
    let id = id_of(&submit(&client, &task("one"), "one").await.expect("accepted"));
    ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    let file = NodeFile::read(&ring.nodes[0].data_dir.join("node.json")).expect("it runs");
    let key = read_key(&file.api_key_file).expect("a key");
    let request = reqwest::Client::new().get(format!("{}/metrics", file.url)).bearer_auth(&*key);
    let text = request.send().await.expect("answers").text().await.expect("a text");
    let (documented, scraped) = (documented(), scraped(&text));
    let names = |keys: &BTreeSet<String>| keys.iter().cloned().collect::<Vec<_>>().join(", ");
    let (on_page, on_node): (BTreeSet<_>, BTreeSet<_>) =
        (documented.keys().cloned().collect(), scraped.keys().cloned().collect());
    // Labelled series appear only after their first event, and this test triggers none for these. Its node has no TLS.
    let quiet = [
        "adapter_swaps_total",
        "alerts_total",
        "credit_evidence_total",
        "credit_score",
        "elastic_lead_time_seconds",
        "elastic_machine_events_total",
        "elastic_machines",
        "elastic_waiting_tasks",
        "failovers_total",
        "http_certificate_expiry_timestamp_seconds",
        "mail_attempts_total",
        "offers_total",
        "order_events_total",
        "probes_total",
        "registry_refused_total",
        "resolve_duration_seconds",
        "scorer_total",
    ];
    let expected = on_page.iter().filter(|name| !quiet.contains(&name.as_str())).cloned().collect();
    assert_eq!(names(&expected), names(&on_node));
    assert!(quiet.iter().all(|name| on_page.contains(*name)));
    for (metric, labels) in documented {
        if let Some(Some(shown)) = scraped.get(&metric) {
            assert_eq!(shown, &labels, "{metric}");
        }
    }
    assert!(
        text.contains("causeway_capacity{class=\"main/std-8\",kind=\"total\",resource=\"cpu_cores\"} 32.0"),
        "{text}"
    );
    assert!(text.contains("causeway_adapter_up{adapter=\"fake\",backend=\"fake\"} 1"), "{text}");
}

/// A node's OpenAPI document and an HTTP client to call it.
struct ApiCaller {
    http: reqwest::Client,
    url: String,
    key: String,
    api: Api,
}

impl ApiCaller {
    async fn open(ring: &Ring) -> Self {
        let file = NodeFile::read(&ring.nodes[0].data_dir.join("node.json")).expect("it runs");
        let (http, key) = (reqwest::Client::new(), read_key(&file.api_key_file).expect("a key").to_string());
        let document = http.get(format!("{}/v1/openapi.json", file.url)).send().await.expect("answers");
        let api = Api::new(document.json().await.expect("a document"));
        Self { http, url: file.url, key, api }
    }

    async fn send(&self, method: &str, request: &Request) -> reqwest::Response {
        let method = method.parse().expect("a method");
        let mut asked = self.http.request(method, format!("{}{}", self.url, request.target)).bearer_auth(&self.key);
        for (name, value) in &request.headers {
            asked = asked.header(name, value);
        }
        if let Some((kind, body)) = &request.body {
            asked = asked.header("content-type", kind).body(body.clone());
        }
        asked.send().await.expect("the node answers")
    }
}

/// The route of uploads in chunks, which has required query parameters.
const CHUNKS: &str = "/v1/artifacts/{digest}/chunks";

/// Uploads a new artifact as one chunk, which no example alone can do, and checks both responses against the schema.
async fn upload_in_chunks(caller: &ApiCaller) {
    let content = b"one chunk";
    let digest = cpi::ids::ContentDigest::of(content);
    let list = [&digest.0[..], &(content.len() as u32).to_be_bytes()].concat();
    let operations = caller.api.operations();

    for (method, query, body) in
        [("POST", format!("size_bytes={}", content.len()), list), ("PUT", "from=0&to=1".to_owned(), content.to_vec())]
    {
        let url = format!("{}/v1/artifacts/{digest}/chunks?{query}", caller.url);
        let request = caller.http.request(method.parse().expect("a method"), url).bearer_auth(&caller.key);
        let view: Value = request.body(body).send().await.expect("a response").json().await.expect("JSON");
        assert_eq!(view["is_stored"], method == "PUT", "{method}: {view}");

        let operation = operations.iter().find(|it| it.path == CHUNKS && it.method == method).expect("documented");
        let response = &operation.about["responses"]["200"]["content"]["application/json"];
        assert_eq!(caller.api.conforms(&response["schema"], &view, &operation.name), Ok(()));
    }
}

/// Existing resources, keyed by the name of their path parameter.
async fn things(ring: &Ring) -> BTreeMap<&'static str, String> {
    let client = ring.client(0).expect("runs");
    let task = id_of(&submit(&client, &task("there"), "there").await.expect("accepted"));
    ended(&client, &task, WAIT_TIMEOUT).await.expect("ends");
    let text = e2e::ring::identifier(0, 1);
    let registered = client.post("/v1/identifiers", serde_json::json!({ "cpi": text })).await.expect("registered");
    let key = registered["key"].as_str().expect("a key").to_owned();
    let digest = cpi::ids::ContentDigest::of(b"hello\n").to_string();
    [
        ("receipt", format!("{task}-1.m1.1")),
        ("statement", "m1-m1-202601".to_owned()),
        ("invoice", "m1-m1-202601-CNY".to_owned()),
        ("note", format!("{task}-5fd41c07")),
        ("id", task),
        ("key", key),
        ("member", "m1".to_owned()),
        ("pool", "main".to_owned()),
        ("partner", "acme".to_owned()),
        ("guest", "unnamed@elsewhere".to_owned()),
        ("order", "0123456789abcdef".to_owned()),
        ("kind", "task".to_owned()),
        ("secret", "HF_TOKEN".to_owned()),
        ("service_key", "web-app".to_owned()),
        ("volume", "pip-cache".to_owned()),
        ("dataset", "corpus".to_owned()),
        ("booking", "pretrain".to_owned()),
        ("tariff", "standard".to_owned()),
        ("currency", "CNY".to_owned()),
        ("span", "month".to_owned()),
        ("scored", "m1".to_owned()),
        ("appeal", "m1-1".to_owned()),
        ("probe", "01KB3J8Z0000000000000000AB".to_owned()),
        ("adapter", "fake".to_owned()),
        ("host", "gpu-1".to_owned()),
        ("worker", "gpu-1".to_owned()),
        ("service", "qwen".to_owned()),
        ("workspace", "lab".to_owned()),
        ("release", "1".to_owned()),
        ("seq", "1".to_owned()),
        ("digest", digest),
    ]
    .into()
}

/// The manual's example of a chip's identifier.
const CHIP: &str = "cpi:1:C91210231MA00CP027A-GI6450-G210200-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-\
    30T-128/N0A1C2D3/GPU/NVH800S80/U5F0C8E1A9B3D4C7E8A1B2C3D4E5F6071~36GEFEP";

/// Operations whose examples refer to resources that this node lacks. They parse, but are then rejected.
const NAMES_OTHERS: &[&str] = &[
    "volumes_create",
    "workspaces_create",
    "identifiers_revise",
    "adapters_begin_test",
    "operations_begin",
    "quotes_quote_operation",
    "members_leave",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn examples_are_accepted_and_responses_match_the_schema() {
    let ring = one_node().await;
    let (caller, things) = (ApiCaller::open(&ring).await, things(&ring).await);
    upload_in_chunks(&caller).await;

    let mut wrong = Vec::new();
    let mut operations = caller.api.operations();
    // PUTs go first so that there is something to read. Drain and cordon go last.
    operations.sort_by_key(|one| (one.method != "PUT", one.path.contains("drain") || one.path.contains("cordon")));
    for operation in operations {
        let target = things.iter().fold(operation.path.clone(), |path, (name, value)| {
            path.replace(&format!("{{{name}}}"), &node_cli::encode(value))
        });
        let bodies = operation.about["requestBody"]["content"].as_object().cloned().unwrap_or_default();
        let body = bodies.into_iter().find(|(_, content)| !content["example"].is_null()).map(|(kind, content)| {
            let text = content["example"].as_str().map(str::to_owned);
            let text = text.unwrap_or_else(|| content["example"].to_string());
            // This machine's disk may not have the 20 GiB of the examples' volumes.
            let text = text.replace("21474836480", "20971520");
            // A series takes only points near the present.
            (kind, text.replace("2027-01-31T09:00:00+08:00", &jiff::Timestamp::now().to_string()))
        });
        if operation.about["requestBody"].is_object() && body.is_none() {
            continue;
        }
        let target = match (operation.method.as_str(), operation.path.as_str()) {
            ("GET", "/v1/dependants") => format!("{target}?kind=pool&name=main"),
            ("GET", "/v1/chips:history") => format!("{target}?cpi={}", node_cli::encode(CHIP)),
            ("GET", "/v1/tasks/{id}/logs:encrypted") => format!("{target}?stream=stdout"),
            ("POST", CHUNKS) => format!("{target}?size_bytes=6"),
            ("PUT", CHUNKS) => format!("{target}?from=0&to=1"),
            _ => target,
        };
        let headers = vec![("If-Match".to_owned(), "\"1\"".to_owned())];
        let answer = caller.send(&operation.method, &Request { target, headers, body }).await;
        let (status, name) = (answer.status().as_u16(), &operation.name);
        if status == 422 && NAMES_OTHERS.contains(&operation.name.as_str()) {
            continue;
        }
        if matches!(status, 400 | 405 | 413 | 415 | 422 | 500..) {
            wrong.push(format!("{name}: {status} {}", answer.text().await.unwrap_or_default()));
            continue;
        }
        let schema = &operation.about["responses"][status.to_string()]["content"]["application/json"]["schema"];
        if status < 300 && !schema.is_null() {
            let value: Value = answer.json().await.expect("JSON");
            wrong.extend(caller.api.conforms(schema, &value, name).err());
        }
        let shown = operation.about["responses"].as_object().into_iter().flatten();
        for (status, response) in shown.filter(|(status, _)| status.starts_with('2')) {
            let content = &response["content"]["application/json"];
            if !content.is_null() {
                let at = format!("{name}, example of {status}");
                wrong.extend(caller.api.conforms(&content["schema"], &content["example"], &at).err());
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn valid_and_nearly_valid_requests_do_not_break_the_node() {
    let ring = one_node().await;
    let (caller, things) = (ApiCaller::open(&ring).await, things(&ring).await);
    let seed = std::env::var("CAUSEWAY_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let mut generator = RequestGenerator::new(&caller.api, seed, things);
    let operations = caller.api.operations();
    let mut refused = 0;
    for round in 0..40 {
        for operation in &operations {
            let request = generator.request(operation);
            let answer = caller.send(&operation.method, &request).await;
            let status = answer.status().as_u16();
            refused += usize::from(status >= 400);
            // Only 500 is a failure: a busy machine may return 503.
            if status == 500 {
                let detail = answer.text().await.unwrap_or_default();
                panic!("seed {seed}, round {round}, {} {request:?}: {status} {detail}", operation.name);
            }
        }
    }
    assert!(refused < 40 * operations.len(), "some generated requests are valid");
}

/// Runs the CLI in an environment where it finds no node.
fn alone(arguments: &[&str]) -> std::process::Output {
    let empty = tempfile::tempdir().expect("a folder");
    let mut command = std::process::Command::new(e2e::ring::binary("causeway").expect("it is built"));
    for name in ["CAUSEWAY_ADDR", "CAUSEWAY_TOKEN", "CAUSEWAY_CONTEXT"] {
        command.env_remove(name);
    }
    command.env("XDG_CONFIG_HOME", empty.path());
    command.args(arguments).env("CAUSEWAY_NODES_DIR", empty.path()).output().expect("the program runs")
}

async fn the_test_vectors_decode_with_and_without_a_node(ring: &Ring) {
    let files = tempfile::tempdir().expect("a folder");
    let vectors: Vec<Value> = serde_json::from_str(include_str!("../../../cpi/tests/golden/identifiers.json")).unwrap();
    assert_eq!(vectors.len(), 5);

    for (at, vector) in vectors.iter().map(|vector| vector["cpi"].as_str().unwrap()).enumerate() {
        let asked =
            causeway(&ring.nodes[0].data_dir, &["id", "decode", vector, "-o", "json"]).expect("the program runs");
        let own = alone(&["id", "decode", vector, "-o", "json"]);
        assert!(own.status.success(), "{}", String::from_utf8_lossy(&own.stderr));
        assert_eq!(String::from_utf8_lossy(&asked.stdout), String::from_utf8_lossy(&own.stdout));
        let decoded: Value = serde_json::from_slice(&own.stdout).expect("JSON");
        assert_eq!(decoded["cpi"], vector);
        let file = files.path().join(format!("{at}.json"));
        std::fs::write(&file, &own.stdout).expect("written");
        let encoded = alone(&["id", "encode", &file.display().to_string(), "-o", "name", "--quiet"]);
        assert_eq!(String::from_utf8_lossy(&encoded.stdout).trim(), vector);
        let damaged = alone(&["id", "decode", &vector.replacen('-', "-X", 1)]);
        let printed = String::from_utf8_lossy(&damaged.stderr);
        assert!(damaged.status.code() == Some(1) && printed.contains("offset"), "{printed}");
    }
}

#[test]
fn the_schema_of_task_documents_is_printed_without_a_node() {
    let printed = alone(&["task", "schema"]);
    let schema: Value = serde_json::from_slice(&printed.stdout).expect("JSON");
    assert_eq!(schema, cpi::task::schema());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cli_accepts_chips_of_a_later_dictionary_release() {
    let options = RingOptions { nodes: 1, backend: "fake", ..RingOptions::default() };
    let ring = Ring::start_on_first_dictionary(options).await.expect("starts");
    let folder = ring.nodes[0].data_dir.clone();
    let files = tempfile::tempdir().expect("a folder");
    let write = |name: &str, value: &Value| {
        let path = files.path().join(name);
        std::fs::write(&path, value.to_string()).expect("written");
        path.display().to_string()
    };
    let mut wants = task("new-chip");
    wants["resources"]["chips"] = serde_json::json!({ "model": "NVX900", "count": 1 });
    let wants = write("task.json", &wants);
    assert_eq!(causeway(&folder, &["task", "validate", &wants]).expect("runs").status.code(), Some(2));

    let mut release: Value = serde_json::from_str(cpi::dictionary::Dictionary::FIRST_RELEASE).expect("JSON");
    release["release"] = 2.into();
    let mut chip = release["chips"][0].clone();
    (chip["code"], chip["name"], chip["platforms"]) = ("NVX900".into(), "X900".into(), serde_json::json!({}));
    release["chips"].as_array_mut().expect("chips").push(chip);
    run(&folder, &["dict", "publish", &write("release.json", &release)]);
    assert!(run(&folder, &["task", "validate", &wants]).contains("dictionary release 2"));
    let plan = causeway(&folder, &["task", "plan", &wants]).expect("runs");
    let printed = String::from_utf8_lossy(&plan.stdout);
    assert!(plan.status.code() == Some(0) && printed.contains("chip_unavailable"), "{printed}");
}

async fn a_large_input_updates_the_bandwidth_estimate_but_a_cached_result_does_not(ring: &Ring) {
    let client = ring.client(0).expect("runs");
    let long = input(&client, "in", &vec![0; 4 << 20]).await.expect("is taken");
    let learned = async |document: &Value, key| {
        let id = id_of(&submit(&client, document, key).await.expect("accepted"));
        assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");
        client.get(&format!("/v1/tasks/{id}/explain"), vec![]).await.expect("answers")["learned"][0].clone()
    };
    // The result is large enough for the provider to prove that it has it, instead of sending it.
    let mut same = shell_task("same", &format!("head -c {} /dev/zero > out", long["size_bytes"]), &["r1"]);
    same["resources"]["storage"] = "32 MiB".into();
    let same = learned(&same, "same").await;
    assert!(same["region"] == "r1" && same["bytes_per_s_max"].is_null(), "{same}");
    let mut document = shell_task("long", "wc -c in > out", &["r1"]);
    document["inputs"] = serde_json::json!([input(&client, "in", &vec![1; 2 << 20]).await.expect("is taken")]);
    let moved = learned(&document, "long").await;
    assert!(moved["bytes_per_s_max"].as_u64() > Some(0), "{moved}");
}
