//! Two projects on real nodes: neither sees, uses or can detect what belongs to the other.

use cpi::ids::{ContentDigest, TaskId};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, input, items, output, shell_task, submit};
use futures::{Stream, StreamExt as _};
use node_cli::{CliError, Client, Extra, StreamEvent, Target};
use reqwest::Method;
use serde_json::{Value, json};

/// A task script that prints a line and then waits for a file `go`.
pub(crate) const WAITS: &str = "echo begun; while [ ! -e go ]; do sleep 0.1; done; echo ended; printf result > out";

/// A user with a token. Dereferences to a client that presents it.
pub(crate) struct User {
    pub token: String,
    token_id: String,
    client: Client,
}

impl std::ops::Deref for User {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl User {
    /// Creates a user at node `at` with `role` in `project`, or for the region.
    pub async fn create(ring: &Ring, at: usize, name: &str, role: &str, project: Option<&str>) -> Self {
        let admin = ring.client(at).unwrap();
        if let Some(project) = project
            && admin.get(&format!("/v1/projects/{project}"), vec![]).await.is_err()
        {
            admin.post("/v1/projects", json!({ "name": project })).await.unwrap();
        }
        admin.post("/v1/users", json!({ "name": name })).await.unwrap();
        admin.post("/v1/grants", json!({ "role": role, "user": name, "project": project })).await.unwrap();
        let issued = admin.post("/v1/tokens", json!({ "user": name })).await.unwrap();
        let token = text(&issued["token"]);
        Self { client: client_with(admin.base(), &token), token, token_id: text(&issued["id"]) }
    }

    pub async fn revoke(&self, admin: &Client) {
        admin.call(Method::DELETE, &format!("/v1/tokens/{}", self.token_id), Extra::default()).await.unwrap();
    }
}

pub(crate) fn client_with(url: &str, credential: &str) -> Client {
    let target = Target { url: url.to_owned(), key: Some(credential.to_owned().into()), ca_file: None, node: None };
    Client::new(target, WAIT_TIMEOUT).unwrap()
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string")).to_owned()
}

/// The status and detail of a request that must be refused.
#[track_caller]
pub(crate) fn refusal<T>(result: Result<T, CliError>) -> (u16, String) {
    match result {
        Err(CliError::Problem(problem)) => (problem.status, problem.detail),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("the request was not refused"),
    }
}

pub(crate) async fn download(client: &Client, path: &str) -> Result<Vec<u8>, CliError> {
    let pieces: Vec<_> = client.bytes(path, vec![]).await?.1.collect().await;
    Ok(pieces.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

/// Waits until the server ends a stream.
pub(crate) async fn ends(stream: impl Stream) {
    tokio::time::timeout(WAIT_TIMEOUT, stream.count()).await.expect("the stream ends");
}

/// The data of a stream's events, up to the first one that is `last`.
async fn read_until(
    stream: &mut (impl Stream<Item = Result<StreamEvent, CliError>> + Unpin),
    last: impl Fn(&Value) -> bool,
) -> Vec<Value> {
    let mut all = Vec::new();
    while !all.last().is_some_and(&last) {
        all.push(tokio::time::timeout(WAIT_TIMEOUT, stream.next()).await.unwrap().unwrap().unwrap().data);
    }
    all
}

/// Checks that the request gets `status` for the `hidden` id, and exactly what it gets for an `absent` one.
async fn looks_absent<T>(hidden: &str, absent: &str, status: u16, request: impl AsyncFn(&str) -> Result<T, CliError>) {
    let (found, detail) = refusal(request(hidden).await);
    assert_eq!(found, status, "{detail}");
    assert_eq!((found, detail.replace(hidden, absent)), refusal(request(absent).await));
}

fn absent_id() -> String {
    TaskId([1; 16]).to_string()
}

fn query(name: &'static str, value: &str) -> Vec<(&'static str, Option<String>)> {
    vec![(name, Some(value.to_owned()))]
}

fn ids(page: &Value) -> Vec<Value> {
    items(page).iter().map(|item| item["id"].clone()).collect()
}

async fn task_looks_absent(user: &Client, id: &str) {
    for part in ["", "/events", "/explain", "/places", "/artifacts", "/logs"] {
        looks_absent(id, &absent_id(), 404, async |id| download(user, &format!("/v1/tasks/{id}{part}")).await).await;
    }
    for part in ["events", "logs"] {
        let follow = async |id: &str| user.events(&format!("/v1/tasks/{id}/{part}"), vec![], None).await;
        looks_absent(id, &absent_id(), 404, follow).await;
    }
    for part in ["cancel", "ticket"] {
        let post = async |id: &str| user.post(&format!("/v1/tasks/{id}/{part}"), json!({})).await;
        looks_absent(id, &absent_id(), 404, post).await;
    }
}

async fn artifact_looks_absent(user: &Client, digest: &str) {
    let absent = ContentDigest::of(b"absent").to_string();
    looks_absent(digest, &absent, 404, async |digest| download(user, &format!("/v1/artifacts/{digest}")).await).await;
    assert!(!user.has_artifact(digest.parse().unwrap()).await.unwrap());
    let places = user.get(&format!("/v1/artifacts/{digest}/places"), query("limit", "1")).await.unwrap();
    assert!(items(&places).is_empty() && places["next_page_token"].is_null(), "{places}");
    let document = |digest: &str| {
        let mut document = shell_task("reads", "cat in > out", &["r1"]);
        document["inputs"] = json!([{ "path": "in", "digest": digest }]);
        document
    };
    looks_absent(digest, &absent, 422, async |digest| user.post("/v1/tasks", document(digest)).await).await;
    let plan = user.post("/v1/plans", document(digest)).await.unwrap();
    assert_eq!(plan["offers"][0]["data_bytes"], 0, "a plan must not reveal the size: {plan}");
    // Nor does it help to list the artifact in a folder's manifest. The size is that of the private input.
    let in_folder = async |digest: &str| {
        let file = json!({ "path": "in", "digest": digest, "size_bytes": 13 });
        let manifest = json!({ "causeway_folder": 1, "files": [file] }).to_string();
        let (mut folder, mut document) = (input(user, ".", manifest.as_bytes()).await.unwrap(), document(digest));
        (folder["folder"], folder["size_bytes"]) = (json!(true), json!(manifest.len() + 13));
        document["inputs"] = json!([folder]);
        user.post("/v1/tasks", document).await
    };
    looks_absent(digest, &absent, 422, in_folder).await;
    let missing = user.post("/v1/artifacts:missing", json!({ "digests": [digest] })).await.unwrap();
    assert_eq!(missing["missing"], json!([digest]));
    // Without the content, an upload is refused as if nothing were stored.
    let put = async |digest: &str| user.call(Method::PUT, &format!("/v1/artifacts/{digest}"), Extra::default()).await;
    looks_absent(digest, &absent, 422, put).await;
}

pub(super) async fn tasks_plans_and_artifacts_stay_in_their_project_and_region(ring: &Ring) {
    let ann = User::create(ring, 0, "ann", "submitter", Some("vision")).await;
    let val = User::create(ring, 0, "val", "viewer", Some("vision")).await;
    let bob = User::create(ring, 0, "bob", "submitter", Some("speech")).await;
    // At the provider and custodian r1: a project and a user of the same names, and a role for all its projects.
    let namesake = User::create(ring, 1, "ann", "submitter", Some("vision")).await;
    let regional = User::create(ring, 1, "reg", "submitter", None).await;
    let mut watch = bob.events("/v1/watch", query("topics", "tasks"), None).await.unwrap();
    let mut remote_watch = namesake.events("/v1/watch", query("topics", "tasks"), None).await.unwrap();

    let mut document = shell_task("private", "echo private log; cat in in > out", &["r1"]);
    document["inputs"] = json!([input(&ann, "in", b"private input").await.unwrap()]);
    let id = text(&submit(&ann, &document, "key").await.unwrap()["id"]);
    let second = text(&submit(&ann, &document, "second").await.unwrap()["id"]);
    let task = ended(&ann, &id, WAIT_TIMEOUT).await.unwrap();
    ended(&ann, &second, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&task["project"], &task["principal"]), (&json!("vision"), &json!("ann")));
    assert_eq!(output(&ann, &task, "out").await.unwrap(), b"private inputprivate input");
    let files = [&document["inputs"][0], &task["artifacts"][0], &task["ended_runs"][0]["logs"][0]];
    let digests = files.map(|file| text(&file["digest"]));
    let custodian = ring.client(1).unwrap();
    let copy = ended(&custodian, &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&copy["project"], &copy["principal"]), (&json!("(encrypted)@r0"), &json!("(encrypted)@r0")));

    // It has the input as the provider, and bundles of the results.
    let kept = [files[0], &copy["artifacts"][0], &copy["ended_runs"][0]["logs"][0]].map(|file| text(&file["digest"]));
    for digest in &kept {
        ring.wait_until("the custodian has the artifact", || async {
            custodian.has_artifact(digest.parse().unwrap()).await.unwrap()
        })
        .await;
    }

    for user in [&bob, &namesake, &regional] {
        task_looks_absent(user, &id).await;
        for digest in digests.iter().chain(&kept[1..]) {
            artifact_looks_absent(user, digest).await;
        }
        for filter in [vec![], query("project", "vision"), query("name", "private"), query("principal", "ann")] {
            assert_eq!(user.get("/v1/tasks", filter).await.unwrap(), json!({ "items": [], "total": 0 }));
        }
    }
    // A viewer of the project reads logs, and neither inputs nor outputs.
    for (digest, is_readable) in digests.iter().zip([false, false, true]) {
        assert_eq!(download(&val, &format!("/v1/artifacts/{digest}")).await.is_ok(), is_readable, "{digest}");
    }
    assert_eq!(items(&val.get(&format!("/v1/artifacts/{}/places", digests[0]), vec![]).await.unwrap()).len(), 2);
    assert_eq!(refusal(val.post(&format!("/v1/tasks/{id}/cancel"), json!({})).await).0, 403);

    // Another project's plan or task id is refused like an unknown plan, and the plan stays usable.
    let plain = shell_task("plain", "touch out", &["r1"]);
    let plan = text(&ann.post("/v1/plans", plain.clone()).await.unwrap()["id"]);
    let planned = async |user: &Client, plan: &str| user.post(&format!("/v1/tasks?plan={plan}"), plain.clone()).await;
    for hidden in [&plan, &id] {
        looks_absent(hidden, &absent_id(), 409, async |plan| planned(&bob, plan).await).await;
    }
    assert_eq!(planned(&ann, &plan).await.unwrap()["id"], plan);

    // From another user, the same key creates a separate task. A user who uploads the content may use it.
    input(&bob, "in", b"private input").await.unwrap();
    let own = submit(&bob, &document, "key").await.unwrap()["id"].clone();
    assert_ne!(own, id);
    assert_eq!(submit(&ann, &document, "key").await.unwrap()["id"], id);
    let page = bob.get("/v1/tasks", query("limit", "1")).await.unwrap();
    assert_eq!((ids(&page), &page["next_page_token"], &page["total"]), (vec![own.clone()], &json!(null), &json!(1)));
    let first = ann.get("/v1/tasks", query("limit", "2")).await.unwrap();
    let rest = ann.get("/v1/tasks", query("page_token", &text(&first["next_page_token"]))).await.unwrap();
    assert_eq!([ids(&first), ids(&rest)].concat(), [json!(plan), json!(second), json!(id)]);

    // Each stream shows its own task from the start, and none of the earlier events, live or replayed.
    let remote = submit(&namesake, &plain, "key").await.unwrap()["id"].clone();
    let has_ended = |event: &Value| event["kind"] == "ended";
    assert!(read_until(&mut remote_watch, has_ended).await.iter().all(|event| event["task"] == remote));
    let events = read_until(&mut watch, has_ended).await;
    assert!(events.iter().all(|event| event["task"] == own), "{events:?}");
    let before = (events[0]["index"].as_u64().unwrap() - 5).to_string();
    let mut replay = bob.events("/v1/watch", query("topics", "tasks"), Some(&before)).await.unwrap();
    assert_eq!(read_until(&mut replay, has_ended).await, events);

    let list = |filter: &[&str]| {
        let listed = command(&ring.nodes[0].data_dir, &[&["task", "list"], filter].concat()).unwrap().output().unwrap();
        String::from_utf8(listed.stdout).unwrap()
    };
    for filter in [["--user", "bob"], ["--project", "speech"]] {
        let listed = list(&filter);
        assert!(["PROJECT", "speech", "bob"].iter().all(|part| listed.contains(part)), "{listed}");
        assert_eq!(listed.lines().count(), 2, "{listed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_and_idempotency_keys_stay_with_their_owners() {
    let mut ring = Ring::start(RingOptions { nodes: 1, backend: "fake", ..RingOptions::default() }).await.unwrap();
    let admin = ring.client(0).unwrap();
    admin.post("/v1/roles", json!({ "name": "machinist", "permissions": ["machines"] })).await.unwrap();
    let ann = User::create(&ring, 0, "ann", "machinist", Some("vision")).await;
    let bob = User::create(&ring, 0, "bob", "machinist", Some("default")).await;
    let mut watch = bob.events("/v1/watch", query("topics", "operations"), None).await.unwrap();
    let keyed = async |user: &Client, path: &str, body: &Value| {
        let headers = vec![("idempotency-key", "key".to_owned())];
        user.call(Method::POST, path, Extra { body: Some(body.clone()), headers, ..Extra::default() }).await.unwrap()
    };
    let need = json!({ "cpu_milli": 1000, "memory_bytes": 1 << 30, "storage_bytes": 0, "chip_milli": 0 });
    let mut provision =
        json!({ "adapter": "fake", "verb": "provision", "pool": "main", "class": "std-8", "need": need });
    let hers = keyed(&ann, "/v1/operations", &provision).await;
    let his = keyed(&bob, "/v1/operations", &provision).await;
    assert_ne!(hers["resource"], his["resource"]);
    assert_eq!(keyed(&ann, "/v1/operations", &provision).await["id"], hers["id"]);
    let changes = read_until(&mut watch, |operation| operation["state"] == "done").await;
    assert!(changes.iter().all(|operation| operation["id"] == his["id"]), "{changes:?}");

    let (id, machine) = (text(&hers["id"]), text(&hers["resource"]));
    looks_absent(&id, &absent_id(), 404, async |id| bob.get(&format!("/v1/operations/{id}"), vec![]).await).await;
    let look = async |id: &str| bob.post(&format!("/v1/operations/{id}/look"), json!({})).await;
    looks_absent(&id, &absent_id(), 404, look).await;
    let stop = async |user: &Client, machine: &str| {
        user.post("/v1/operations", json!({ "adapter": "fake", "verb": "stop", "resource": machine })).await
    };
    // An administrator's operation does not move the machine to another project.
    let stopped = stop(&admin, &machine).await.unwrap();
    assert_eq!(stopped["project"], "vision");
    looks_absent(&machine, &absent_id(), 404, async |machine| stop(&bob, machine).await).await;
    let page = bob.get("/v1/operations", query("limit", "1")).await.unwrap();
    assert_eq!(
        (ids(&page), page.as_object().unwrap().len()),
        (vec![his["id"].clone()], 1),
        "no token or total: {page}"
    );
    assert_eq!(ids(&ann.get("/v1/operations", vec![]).await.unwrap()), [stopped["id"].clone(), json!(id)]);
    provision["webhook"] = json!({ "url": format!("{}/livez", admin.base()), "secret": "webhook/test" });
    assert_eq!(refusal(ann.post("/v1/operations", provision).await).0, 403);

    // The stored response to an invitation holds a secret, which the same key must not replay to another user.
    let (one, two) =
        (User::create(&ring, 0, "one", "admin", None).await, User::create(&ring, 0, "two", "admin", None).await);
    let (path, body) = ("/v1/members/invitations", json!({}));
    let invitation = keyed(&one, path, &body).await;
    assert_eq!(keyed(&one, path, &body).await, invitation);
    assert_ne!(keyed(&two, path, &body).await["token"], invitation["token"]);

    ring.kill_and_restart(0).await.unwrap();
    let [ann, bob] = [ann, bob].map(|user| client_with(ring.client(0).unwrap().base(), &user.token));
    assert_eq!(refusal(stop(&bob, &machine).await).0, 404);
    assert_eq!(stop(&ann, &machine).await.unwrap()["project"], "vision");
}

pub(super) async fn a_revoked_token_ends_its_streams_and_downloads(ring: &Ring) {
    let ann = User::create(ring, 0, "ann", "submitter", Some("vision")).await;
    let mut document = shell_task("waits", WAITS, &[]);
    document["max_runtime"] = json!("10m");
    let id = text(&submit(&ann, &document, "key").await.unwrap()["id"]);
    // Larger than the sockets' buffers, so that the download is still open.
    let large = input(&ann, "in", &vec![7; 48 << 20]).await.unwrap();
    let (_, pieces) = ann.bytes(&format!("/v1/artifacts/{}", text(&large["digest"])), vec![]).await.unwrap();
    let mut streams = Vec::new();
    for topic in ["tasks", "registry", "members", "operations"] {
        streams.push(ann.events("/v1/watch", query("topics", topic), None).await.unwrap());
    }
    for part in ["events", "logs"] {
        let mut stream = ann.events(&format!("/v1/tasks/{id}/{part}"), vec![], None).await.unwrap();
        read_until(&mut stream, |_| true).await;
        streams.push(stream);
    }

    // A run's log can be read before its start is recorded.
    let admin = ring.client(0).unwrap();
    let path = format!("/v1/tasks/{id}");
    ring.wait_for_state(0, &id, "running").await;

    ann.revoke(&admin).await;
    for stream in streams {
        ends(stream).await;
    }
    let mut pieces = std::pin::pin!(pieces.filter_map(async |piece| piece.err()));
    assert!(pieces.next().await.is_some(), "the download is aborted");
    assert_eq!(admin.get(&path, vec![]).await.unwrap()["state"], "running");
    admin.post(&format!("{path}/cancel"), json!({})).await.unwrap();
}
