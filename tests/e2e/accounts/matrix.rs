//! Every role on every route of the OpenAPI document, for its own project and for another.
//!
//! The expected permissions of the roles come from the table in `docs/operate/users.md`.

use super::user;
use e2e::openapi::{Api, Operation};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, shell_task, submit};
use node_cli::Client;
use reqwest::{Method, header};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// An id that is well formed and names nothing.
const ABSENT: &str = "01KB3J8Z0000000000000000AB";

/// A project with a finished task.
struct Project {
    name: &'static str,
    task: String,
    output: String,
}

impl Project {
    async fn create(admin: &Client, name: &'static str) -> Self {
        admin.post("/v1/projects", json!({ "name": name })).await.unwrap();
        let document = shell_task(
            &format!("{name}-private"),
            &format!("echo {name}-private > out; echo log of {name}-private"),
            &[],
        );
        let task = submit(&admin.clone().in_project(Some(name.to_owned())), &document, name).await.unwrap();
        let task = task["id"].as_str().unwrap().to_owned();
        assert_eq!(ended(admin, &task, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
        let output = cpi::ids::ContentDigest::of(format!("{name}-private\n").as_bytes()).to_string();
        Self { name, task, output }
    }
}

/// A token, its role's permissions, and the one project that it is granted in, or none for the region.
struct Holder {
    name: String,
    token: String,
    permissions: BTreeSet<String>,
    project: Option<&'static str>,
}

impl Holder {
    fn holds(&self, permission: &str, project: Option<&str>) -> bool {
        self.permissions.contains(permission)
            && (self.project.is_none() || self.project == project || permission == "catalog")
    }
}

/// The built-in roles as documented.
fn documented_roles(all: &BTreeSet<String>) -> BTreeMap<String, BTreeSet<String>> {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate/users.md")).unwrap();
    let table = page.lines().skip_while(|line| !line.starts_with("| role |")).skip(2);
    let row = |line: &str| {
        let mut words = line.split('`').skip(1).step_by(2).map(str::to_owned);
        let role = words.next().unwrap();
        let permissions = if role == "admin" { all.clone() } else { words.chain(["catalog".to_owned()]).collect() };
        (role, permissions)
    };
    table.take_while(|line| line.starts_with('|')).map(row).collect()
}

/// Calls an operation on the objects of `project`. Other path parameters name nothing and administrative bodies are
/// invalid, so that a permitted call passes authorization and then changes little.
async fn call(base: &str, operation: &Operation, token: Option<&str>, project: &Project) -> (u16, String) {
    let on_task = operation.path.starts_with("/v1/tasks/");
    let segments = operation.path.split('/').map(|segment| match segment {
        "{id}" if on_task => &project.task,
        "{digest}" => &project.output,
        _ if segment.starts_with('{') => ABSENT,
        _ => segment,
    });
    let url = format!("{base}{}", segments.collect::<Vec<_>>().join("/"));
    let mut request = HTTP.request(Method::from_bytes(operation.method.as_bytes()).unwrap(), url);
    request = request.header("x-project", project.name).header("idempotency-key", rand::random::<u64>());
    if let Some(token) = token {
        request = request.bearer_auth(token);
    }
    request = match operation.name.as_str() {
        "tasks_submit" | "tasks_plan" => request.json(&shell_task("new", "touch out", &[])),
        "operations_begin" | "quotes_quote_operation" => {
            request.json(&operation.about["requestBody"]["content"]["application/json"]["example"])
        }
        "secrets_set" => request.json(&json!({ "value": "v" })),
        "alerts_test_notification" => request.json(&json!({ "webhook": "-" })),
        "operations_look" => request.json(&json!({})),
        "projects_invite" => request.json(&json!({ "role": "absent", "project": project.name })),
        "grants_create" => request.json(&json!({ "role": "viewer", "user": "absent", "project": project.name })),
        _ if operation.about["requestBody"].is_null() => request,
        // These parse the body before they look for the project.
        _ if ["/v1/bookings", "/v1/dataset", "/v1/machines", "/v1/services", "/v1/volumes", "/v1/workspaces"]
            .iter()
            .any(|prefix| operation.path.starts_with(prefix))
            && operation.about["x-permission-scope"] == "project" =>
        {
            request.json(&operation.about["requestBody"]["content"]["application/json"]["example"])
        }
        _ => request.json(&json!({ "not_a_field": true })),
    };
    let response = request.send().await.unwrap();
    let is_stream = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream");
    (response.status().as_u16(), if is_stream { String::new() } else { response.text().await.unwrap() })
}

static HTTP: std::sync::LazyLock<reqwest::Client> =
    std::sync::LazyLock::new(|| reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap());

/// Whether `status` is right for `holder` calling `operation` on the objects of `project`.
fn is_expected(operation: &Operation, holder: &Holder, project: &Project, status: u16) -> bool {
    let permission = operation.about["x-permission"].as_str().unwrap_or_default();
    let (here, admitted) = (Some(project.name), ![401, 403].contains(&status));
    let names_object = operation.path.starts_with("/v1/tasks/") || operation.path == "/v1/artifacts/{digest}";
    match (operation.about["x-permission-scope"].as_str().unwrap(), operation.method.as_str()) {
        ("signed_in", _) => status != 401,
        ("region", _) if !holder.holds(permission, None) => status == 403,
        ("region", "GET") if names_object => status == if holder.holds("outputs", here) { 200 } else { 404 },
        ("region", _) => admitted,
        ("project", _) if !holder.holds(permission, holder.project) => status == 403,
        // The tasks have no checkpoint; `jobs::checkpoints` reads one.
        ("project", "GET") if operation.path.ends_with("/checkpoint") => status == 404,
        ("project", "HEAD") if names_object && !holder.holds("outputs", here) => status == 404,
        ("project", _) if holder.holds(permission, here) => admitted && !(names_object && status == 404),
        // A list leaves the other project out. Its objects, and the project itself, appear not to exist.
        ("project", "GET") if !names_object => admitted,
        ("project", "POST") if operation.name == "artifacts_missing" => admitted,
        ("project", "POST") if permission == "grant" => status == 403,
        ("project", _) => status == 404,
        (scope, _) => panic!("{} has the unknown scope {scope}", operation.name),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_role_gets_exactly_its_permissions_on_every_route() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let admin = ring.client(0).unwrap();
    let document = admin.get("/v1/openapi.json", vec![]).await.unwrap();
    let all = serde_json::from_value(document["components"]["schemas"]["Permission"]["enum"].clone()).unwrap();
    let projects = [Project::create(&admin, "own").await, Project::create(&admin, "other").await];

    let roles = documented_roles(&all);
    let served = admin.get("/v1/roles", vec![]).await.unwrap();
    let served = served["items"].as_array().unwrap().iter().map(|role| {
        (role["name"].as_str().unwrap().to_owned(), serde_json::from_value(role["permissions"].clone()).unwrap())
    });
    assert_eq!(served.collect::<BTreeMap<_, _>>(), roles, "docs/operate/users.md");

    let token = user(&admin, "nobody", "", None).await;
    let mut holders = vec![Holder { name: "nobody".to_owned(), token, permissions: BTreeSet::new(), project: None }];
    for (role, permissions) in &roles {
        // A supplier has no permission that applies to a project.
        for project in [None, Some("own")].into_iter().filter(|project| project.is_none() || role != "supplier") {
            let name = format!("{role}-in-{}", project.unwrap_or("region"));
            let token = user(&admin, &name, role, project).await;
            holders.push(Holder { name, token, permissions: permissions.clone(), project });
        }
    }

    let mut operations = Api::new(document).operations();
    operations.retain(|operation| operation.about["x-permission-scope"] != "open");
    // These close the region's pools or delete the tasks' results, so they come last.
    operations
        .sort_by_key(|operation| operation.path.starts_with("/v1/region/") || operation.path.ends_with("/results"));
    let (mut wrong, mut cells) = (Vec::new(), 0);
    for operation in &operations {
        let route = format!("{} {}", operation.method, operation.path);
        assert_eq!(call(admin.base(), operation, None, &projects[0]).await.0, 401, "{route} without credentials");
        for (holder, project) in holders.iter().flat_map(|holder| projects.iter().map(move |project| (holder, project)))
        {
            let (status, body) = call(admin.base(), operation, Some(&holder.token), project).await;
            let leaks = !holder.holds("view", Some("other"))
                && (body.contains("other-private") || status < 300 && body.contains(&projects[1].task));
            let reader_writes = ["viewer", "auditor"].iter().any(|role| holder.name.starts_with(role))
                && !["GET", "HEAD"].contains(&operation.method.as_str())
                && status < 300;
            if !is_expected(operation, holder, project, status) || status == 500 || leaks || reader_writes {
                wrong.push(format!("{route} by {} on {}: {status} {body:.160}", holder.name, project.name));
            }
            cells += 1;
        }
    }
    assert!(wrong.is_empty(), "{} of {cells} calls:\n{}", wrong.len(), wrong.join("\n"));
    assert!(cells > 2_500, "only {cells} calls");
}
