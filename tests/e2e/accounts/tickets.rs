//! Tickets on real nodes: what they open, how they are withdrawn, and the CLI's failover when the origin is down.

use crate::accounts::ownership::{User, WAITS, client_with, download, ends, refusal, text};
use crate::durability::custody::{freeze, release, with_key};
use data_encoding::BASE64URL_NOPAD;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, binary, ended, items, output, shell_task, submit};
use ed25519_dalek::Signer as _;
use futures::StreamExt as _;
use node_cli::{Client, Target};
use node_identity::Identity;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

/// Three nodes, so r1 and r2 are the custodians of r0's tasks. r2 has a listener for tickets.
async fn start() -> Ring {
    let extra = "[negotiation]\ncustody_orphan_after_ms = 4000\n".to_owned();
    let each = ["", "", "[tickets]\nlisten = \"127.0.0.1:0\""].map(str::to_owned).to_vec();
    Ring::start(RingOptions { extra, each, ..RingOptions::default() }).await.unwrap()
}

fn waiting_task(name: &str) -> Value {
    let mut document = shell_task(name, WAITS, &["r1"]);
    document["max_runtime"] = json!("10m");
    document
}

/// Waits until both custodians show the task in `state`.
async fn custodians_show(ring: &Ring, id: &str, state: &str) {
    for at in [1, 2] {
        ring.wait_for_state(at, id, state).await;
    }
}

async fn ticket_of(user: &Client, id: &str) -> Value {
    user.post(&format!("/v1/tasks/{id}/ticket"), json!({})).await.unwrap()
}

/// A client that presents `credential` to the custodian `region`, at the URL and with the certificate in `ticket`.
fn at_custodian(ring: &Ring, ticket: &Value, region: &str, credential: &str) -> Client {
    let custodian = ticket["custodians"].as_array().unwrap().iter().find(|one| one["region"] == region).unwrap();
    let ca_file = custodian["certificate"].as_str().map(|pem| {
        let file = ring.folder().join("custodian.pem");
        std::fs::write(&file, pem).unwrap();
        file
    });
    let target = Target { url: text(&custodian["url"]), key: Some(credential.to_owned().into()), ca_file, node: None };
    Client::new(target, WAIT_TIMEOUT).unwrap().with_task_key(ticket["key"].as_str())
}

/// The ticket with another task, signed by node `at` under its own name.
async fn signed_by(ring: &Ring, at: usize, ticket: &str, task: &str) -> String {
    let admin = ring.client(at).unwrap();
    let encoded = ticket.strip_prefix("cwt_").unwrap().split_once('.').unwrap().0;
    let mut claims: Value = serde_json::from_slice(&BASE64URL_NOPAD.decode(encoded.as_bytes()).unwrap()).unwrap();
    let member = admin.get(&format!("/v1/members/r{at}"), vec![]).await.unwrap();
    claims["origin"] = json!(text(&member["id"]).parse::<cpi::ids::MemberId>().unwrap());
    (claims["task"], claims["token"]) = (json!(task), Value::Null);
    let encoded = BASE64URL_NOPAD.encode(claims.to_string().as_bytes());
    let federation = text(&admin.get("/v1/registry", vec![]).await.unwrap()["federation"]);
    let federation = data_encoding::HEXLOWER.decode(federation.as_bytes()).unwrap();
    let identity = Identity::load(&ring.nodes[at].data_dir.join("keys")).unwrap();
    let signature =
        identity.signing_key().sign(&[b"causeway/ticket/1\0", &federation[..], encoded.as_bytes()].concat());
    format!("cwt_{encoded}.{}", BASE64URL_NOPAD.encode(&signature.to_bytes()))
}

/// Runs the CLI as a user of the local node r0, with a state folder in the test's folder.
struct Cli<'a> {
    folder: PathBuf,
    token: &'a str,
}

impl Cli<'_> {
    fn without_node(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary("causeway").unwrap());
        command.env_clear().env("XDG_STATE_HOME", self.folder.join("state")).env("CAUSEWAY_TOKEN", self.token);
        command.env("CAUSEWAY_NODES_DIR", self.folder.join("nodes")).current_dir(&self.folder).kill_on_drop(true);
        command.arg("task").args(arguments);
        command
    }

    fn command(&self, arguments: &[&str]) -> Command {
        self.without_node(&[arguments, &["--data-dir", "r0"]].concat())
    }

    /// Submits a document, and returns the task's id.
    async fn submit(&self, document: &Value) -> String {
        std::fs::write(self.folder.join("task.json"), document.to_string()).unwrap();
        let (stdout, stderr) = succeeds(&mut self.command(&["run", "task.json", "-o", "json"])).await;
        assert!(!format!("{stdout}{stderr}").contains("cwt_"), "the ticket is not printed");
        text(&serde_json::from_str::<Value>(&stdout).unwrap()["id"])
    }

    fn ticket_file(&self, id: &str) -> PathBuf {
        self.folder.join(format!("state/causeway/tickets/{id}.json"))
    }
}

/// The standard output and standard error of a command that must succeed.
async fn succeeds(command: &mut Command) -> (String, String) {
    let done = tokio::time::timeout(WAIT_TIMEOUT, command.output()).await.unwrap().unwrap();
    let [stdout, stderr] = [done.stdout, done.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert!(done.status.success(), "{command:?}: {stderr}");
    (stdout, stderr)
}

/// A server that answers 404 to everything. Returns its URL and the request lines and headers that it received.
async fn recorder() -> (String, Arc<Mutex<String>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, received) = (format!("http://{}", listener.local_addr().unwrap()), Arc::<Mutex<String>>::default());
    let all = Arc::clone(&received);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(&mut stream).lines();
            while let Some(line) = lines.next_line().await.ok().flatten().filter(|line| !line.is_empty()) {
                all.lock().unwrap().push_str(&line);
            }
            let _ = stream.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await;
        }
    });
    (url, received)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_opens_one_task_while_its_token_is_valid() {
    let mut ring = start().await;
    let admin = ring.client(0).unwrap();
    let ann = User::create(&ring, 0, "ann", "submitter", Some("vision")).await;
    let val = User::create(&ring, 0, "val", "viewer", Some("vision")).await;
    let submitted = submit(&ann, &shell_task("done", "echo log; printf own > out", &["r1"]), "done").await.unwrap();
    assert!(submitted.get("ticket").is_none(), "a ticket is issued only on request");
    let done = text(&submitted["id"]);
    let other = text(&submit(&ann, &shell_task("other", "printf other > out", &["r1"]), "other").await.unwrap()["id"]);
    let running = text(&submit(&ann, &waiting_task("running"), "running").await.unwrap()["id"]);
    for (id, state) in [(&done, "succeeded"), (&other, "succeeded"), (&running, "running")] {
        custodians_show(&ring, id, state).await;
    }
    let (ticket, limited) = (ticket_of(&ann, &done).await, ticket_of(&val, &done).await);
    assert_eq!(ticket["permissions"], json!(["view", "cancel", "logs", "outputs"]));
    assert_eq!(limited["permissions"], json!(["view", "logs"]));
    assert!(ticket["key"].is_string() && limited["key"].is_null(), "the key also opens the outputs");
    let (secret, path) = (text(&ticket["ticket"]), format!("/v1/tasks/{done}"));

    for (at, region) in [(1, "r1"), (2, "r2")] {
        let holder = at_custodian(&ring, &ticket, region, &secret);
        let task = holder.get(&path, vec![]).await.unwrap();
        ring.wait_until("the custodian has the results", || async {
            holder.get(&format!("{path}/artifacts?wait=true"), vec![]).await.is_ok()
        })
        .await;
        assert_eq!(output(&holder, &task, "out").await.unwrap(), b"own");
        let logs = json!({ "artifacts": task["ended_runs"][0]["logs"] });
        ring.wait_until("the custodian has the log", || async {
            output(&holder, &logs, "stdout").await.is_ok_and(|log| log == b"log\n")
        })
        .await;
        assert_eq!(refusal(download(&holder, &format!("{path}/logs")).await).0, 409);
        let operator = with_key(&ring, at, &other).await;
        let other_task = ended(&operator, &other, WAIT_TIMEOUT).await.unwrap();
        ring.wait_until("the custodian has the other output", || async {
            output(&operator, &other_task, "out").await.is_ok()
        })
        .await;
        let other_output = format!("/v1/artifacts/{}", text(&other_task["artifacts"][0]["digest"]));
        for hidden in [format!("/v1/tasks/{other}"), other_output] {
            assert_eq!(refusal(download(&holder, &hidden).await).0, 404, "{hidden}");
        }
        let viewer = at_custodian(&ring, &ticket, region, &text(&limited["ticket"]));
        assert!(output(&viewer, &task, "out").await.is_err());
        assert_eq!(refusal(viewer.post(&format!("{path}/cancel"), json!({})).await).0, 403);
        assert_eq!(refusal(at_custodian(&ring, &ticket, region, &ann.token).get(&path, vec![]).await).0, 401);
        assert_eq!(refusal(operator.post(&format!("{path}/ticket"), json!({})).await).0, 409);
    }

    // Every other route is closed, at a custodian and at the origin.
    let document = admin.get("/v1/openapi.json", vec![]).await.unwrap();
    for holder in [client_with(admin.base(), &secret), at_custodian(&ring, &ticket, "r1", &secret)] {
        holder.get(&path, vec![]).await.unwrap();
        for (route, methods) in document["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                let is_own = route.starts_with("/v1/tasks/{id}") && !route.ends_with("/ticket")
                    || (method == "get" && route == "/v1/artifacts/{digest}")
                    || route == "/v1/artifacts:received";
                if !is_own && operation["x-permission-scope"] != "open" {
                    let parts: Vec<_> =
                        route.split('/').map(|part| if part.starts_with('{') { &done } else { part }).collect();
                    let result =
                        holder.call(method.to_uppercase().parse().unwrap(), &parts.join("/"), Default::default()).await;
                    assert_eq!(refusal(result).0, 403, "{method} {route}");
                }
            }
        }
    }
    // The listener for tickets serves neither the API key nor the open routes.
    let key = std::fs::read_to_string(ring.nodes[2].data_dir.join("api.key")).unwrap();
    for (credential, route) in [(key.trim(), path.as_str()), (&secret, "/metrics"), (&secret, "/v1/openapi.json")] {
        assert_eq!(refusal(at_custodian(&ring, &ticket, "r2", credential).get(route, vec![]).await).0, 401, "{route}");
    }
    // Only the task's origin can sign for it.
    let other_path = format!("/v1/tasks/{other}");
    at_custodian(&ring, &ticket, "r2", &signed_by(&ring, 0, &secret, &other).await)
        .get(&other_path, vec![])
        .await
        .unwrap();
    let forged = at_custodian(&ring, &ticket, "r2", &signed_by(&ring, 1, &secret, &other).await);
    assert_eq!(refusal(forged.get(&other_path, vec![]).await).0, 404);

    // A revocation reaches the custodian, and ends the ticket's streams there.
    let path = format!("/v1/tasks/{running}");
    let revoked = at_custodian(&ring, &ticket, "r2", &text(&ticket_of(&val, &running).await["ticket"]));
    let mut events = revoked.events(&format!("{path}/events"), vec![], None).await.unwrap();
    assert_eq!(events.next().await.unwrap().unwrap().data["kind"], "submitted");
    val.revoke(&admin).await;
    ends(events).await;
    let (status, detail) = refusal(revoked.get(&path, vec![]).await);
    assert!(status == 401 && detail.contains("r0 has withdrawn"), "{detail}");

    // A custodian that does not hold the task forwards the cancellation.
    let holder = at_custodian(&ring, &ticket, "r2", &text(&ticket_of(&ann, &running).await["ticket"]));
    assert_eq!(holder.post(&format!("{path}/cancel"), json!({})).await.unwrap()["cancel_requested"], true);
    assert_eq!(ended(&ann, &running, WAIT_TIMEOUT).await.unwrap()["state"], "cancelled");
    let events = items(&ann.get(&format!("{path}/events"), vec![]).await.unwrap());
    assert!(events.iter().any(|event| event["actor"] == "principal:ann@r0"), "{events:?}");

    // The CLI cancels a task right after its origin was killed, and the withdrawn ticket stays withdrawn.
    let cli = Cli { folder: ring.folder().to_owned(), token: &ann.token };
    let orphan = cli.submit(&waiting_task("orphan")).await;
    custodians_show(&ring, &orphan, "running").await;
    ring.nodes[0].kill().unwrap();
    let (stdout, stderr) = succeeds(&mut cli.command(&["cancel", &orphan, "--yes", "--wait", "-o", "json"])).await;
    assert_eq!(serde_json::from_str::<Value>(&stdout).unwrap()["state"], "cancelled", "{stderr}");
    assert_eq!(refusal(revoked.get(&path, vec![]).await).0, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cli_fails_over_to_a_custodian_and_keeps_the_token_to_itself() {
    let mut ring = start().await;
    let ann = User::create(&ring, 0, "ann", "submitter", Some("vision")).await;
    let cli = Cli { folder: ring.folder().to_owned(), token: &ann.token };

    // A ticket that cannot be saved is a warning.
    std::fs::write(cli.folder.join("task.json"), shell_task("short", "touch out", &["r1"]).to_string()).unwrap();
    let (_, stderr) = succeeds(cli.command(&["run", "task.json"]).env("XDG_STATE_HOME", "task.json")).await;
    assert!(stderr.contains("warning: cannot save the task's ticket"), "{stderr}");

    // The origin's machine falls silent while `task run` follows the log.
    std::fs::write(cli.folder.join("task.json"), waiting_task("followed").to_string()).unwrap();
    let mut run = cli.command(&["run", "task.json", "--wait", "--logs", "--output", "results", "--timeout", "3m"]);
    let mut run = run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines();
    assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("begun"));
    let id = text(&ann.get("/v1/tasks", vec![]).await.unwrap()["items"][0]["id"]);
    custodians_show(&ring, &id, "running").await;
    freeze(&ring, 0, true);
    release(&ring, 1);
    let run = run.wait_with_output().await.unwrap();
    let stderr = String::from_utf8(run.stderr).unwrap();
    assert!(run.status.success() && stderr.contains("failing over to custodian"), "{stderr}");
    assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("ended"), "the log continues without a repeat");
    assert_eq!(std::fs::read(cli.folder.join("results/out")).unwrap(), b"result");
    let file = cli.ticket_file(&id);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    // From here on the origin is a local node that has stopped. The first custodian records what it receives, and the
    // only other one has a self-signed certificate.
    ring.nodes[0].kill().unwrap();
    custodians_show(&ring, &id, "succeeded").await;
    let (url, received) = recorder().await;
    let mut saved: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let r2 = saved["custodians"].as_array().unwrap().iter().find(|one| one["region"] == "r2").unwrap().clone();
    saved["custodians"] = json!([{ "region": "recorder", "url": url }, r2]);
    std::fs::write(&file, saved.to_string()).unwrap();
    for (arguments, expected) in [
        (&["status", &id][..], "vision@r0"),
        (&["status", &id, "--wait"], "succeeded"),
        (&["events", &id], "resumed"),
        (&["explain", &id], "r1"),
        (&["logs", &id, "-f"], "begun\nended\n"),
        (&["logs", &id], "begun\nended\n"),
        (&["artifacts", &id], "sha256:"),
        (&["artifacts", &id, "--output", "again"], ""),
    ] {
        let (stdout, stderr) = succeeds(&mut cli.command(arguments)).await;
        assert!(stdout.contains(expected), "{arguments:?}: {stdout}");
        assert!(stderr.contains("failing over to custodian r2 at https://"), "{arguments:?}: {stderr}");
    }
    assert_eq!(std::fs::read(cli.folder.join("again/out")).unwrap(), b"result");
    // If no node is selected, the only one that still runs on the machine does not get the token either.
    let mut node: Value = serde_json::from_slice(&std::fs::read(cli.folder.join("r1/node.json")).unwrap()).unwrap();
    node["url"] = json!(url);
    std::fs::create_dir(cli.folder.join("nodes")).unwrap();
    std::fs::write(cli.folder.join("nodes/r1.json"), node.to_string()).unwrap();
    succeeds(&mut cli.without_node(&["status", &id])).await;
    let received = received.lock().unwrap().clone();
    assert!(received.contains(&text(&saved["ticket"])) && !received.contains("cwk_"), "{received}");
    assert!(!received.contains(&text(&saved["key"])), "{received}");

    // A server with another certificate does not get the ticket.
    let other = adapter_host::Authority::open(&cli.folder.join("authority")).unwrap().issue("other", 1).unwrap();
    saved["custodians"][1]["certificate"] = json!(other.cert_pem);
    std::fs::write(&file, saved.to_string()).unwrap();
    let refused = cli.command(&["status", &id]).output().await.unwrap();
    let stderr = String::from_utf8(refused.stderr).unwrap();
    assert!(refused.status.code() == Some(6) && stderr.contains("certificate"), "{stderr}");
}
