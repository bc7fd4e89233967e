//! Logging in with real processes: passwords, tokens and saved contexts, and single sign-on with a real provider.

mod provider;
mod proxy;
mod sso;

use e2e::ring::{Ring, RingOptions, binary, shell_task};
use node_api::node_file::NodeFile;
use serde_json::{Value, json};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The CLI of a person with their own home folder, on a machine where it discovers no node.
struct Person(tempfile::TempDir);

impl Person {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn contexts(&self) -> PathBuf {
        self.0.path().join(".config/causeway/contexts.toml")
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary("causeway").unwrap());
        command.args(line.split_whitespace()).current_dir(&self.0).env_clear();
        command.env("HOME", self.0.path()).env("CAUSEWAY_NODES_DIR", self.0.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Checks the exit code, and returns standard output and standard error.
    #[track_caller]
    fn run(&self, line: &str, input: &str, code: i32) -> (String, String) {
        let mut child = self.command(line).spawn().unwrap();
        // The command may fail before it reads.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = child.wait_with_output().unwrap();
        let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(output.status.code(), Some(code), "{line}: {out}{error}");
        (out, error)
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.run(line, "", 0).0.trim().to_owned()
    }

    fn saved_token(&self) -> String {
        let text = std::fs::read_to_string(self.contexts()).unwrap();
        text.split('"').find(|part| part.starts_with("cwk_")).unwrap().to_owned()
    }
}

/// Starts a node with the users alice, who may submit in the project `vision`, and ci.
async fn region() -> Ring {
    let ring = Ring::start(RingOptions { nodes: 1, backend: "fake", ..RingOptions::default() }).await.unwrap();
    for (path, body) in [
        ("projects", json!({ "name": "vision" })),
        ("projects", json!({ "name": "speech" })),
        ("users", json!({ "name": "alice", "password": "correct 马 battery" })),
        ("users", json!({ "name": "ci", "service": true })),
        ("grants", json!({ "role": "submitter", "user": "alice", "project": "vision" })),
    ] {
        ring.client(0).unwrap().post(&format!("/v1/{path}"), body).await.unwrap();
    }
    ring
}

fn node_file(ring: &Ring) -> NodeFile {
    NodeFile::read(&ring.nodes[0].data_dir.join("node.json")).unwrap()
}

const PASSWORD: &str = "correct 马 battery\r\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_log_in_with_the_cli() {
    let ring = region().await;
    e2e::share!(
        &ring,
        [
            a_remote_user_logs_in_works_and_logs_out,
            on_the_nodes_machine_a_login_replaces_the_key_file_until_its_context_is_removed
        ]
    )
    .await;
}

async fn a_remote_user_logs_in_works_and_logs_out(ring: &Ring) {
    let (node, alice) = (node_file(ring), Person::new());
    let (admin, login) = (ring.client(0).unwrap(), format!("login alice --addr {}", node.url));
    assert!(alice.run(&login, "guess\n", 4).1.contains("wrong"));
    assert!(alice.run(&format!("login --sso --addr {}", node.url), "", 3).1.contains("no single sign-on"));
    assert!(!alice.contexts().exists());
    alice.run(&login, PASSWORD, 0);
    assert_eq!(alice.ok("whoami -o name"), "alice@r0");
    assert!(alice.ok("whoami").contains("project vision: view, submit"));
    assert_eq!(alice.ok("auth can-i submit --project vision"), "yes");
    for denied in ["submit --project speech", "submit --project absent", "members"] {
        assert_eq!(alice.run(&format!("auth can-i {denied}"), "", 4).0, "no\n");
    }
    assert!(alice.run("auth can-i fly", "", 2).1.contains("submit"));

    // With two projects, the context's default decides.
    admin.post("/v1/grants", json!({ "role": "submitter", "user": "alice", "project": "speech" })).await.unwrap();
    alice.ok("context use alice@r0 --project speech");
    std::fs::write(alice.0.path().join("task.json"), shell_task("hello", "true", &[]).to_string()).unwrap();
    let task: Value = serde_json::from_str(&alice.ok("task run task.json -o json")).unwrap();
    assert_eq!(task["project"], "speech");

    let session = alice.saved_token();
    let token = admin.post("/v1/tokens", json!({ "user": "ci" })).await.unwrap()["token"].as_str().unwrap().to_owned();
    alice.run("login --token-stdin", "cwk_0.wrong\n", 4);
    alice.run("login --token-stdin --name robot", &token, 0);
    assert_eq!([alice.ok("whoami -o name"), alice.ok("--context alice@r0 whoami -o name")], ["ci@r0", "alice@r0"]);
    let by_variable = alice.command("whoami -o name").env("CAUSEWAY_CONTEXT", "alice@r0").output().unwrap();
    assert_eq!(by_variable.stdout, b"alice@r0\n");
    assert_eq!(alice.ok("profile list -o name"), "alice@r0\nrobot");
    assert!(!(alice.ok("context list -o json") + &alice.ok("context show")).contains("cwk_"));
    assert!(alice.run("logout", "", 0).1.contains("stays valid"));

    alice.ok("context use alice@r0");
    alice.ok("logout");
    assert!(!std::fs::read_to_string(alice.contexts()).unwrap().contains("cwk_"));
    assert!(alice.run("whoami", "", 4).1.contains("logged out"));
    assert!(alice.run("login --token-stdin", &session, 4).1.contains("revoked"));
    alice.run("login", PASSWORD, 0);
    assert_eq!(alice.ok("context show --columns project"), "Project  speech");
}

async fn on_the_nodes_machine_a_login_replaces_the_key_file_until_its_context_is_removed(ring: &Ring) {
    let (node, alice) = (node_file(ring), Person::new());
    let admin = ring.client(0).unwrap();
    let publish = |node: &NodeFile| std::fs::write(alice.0.path().join("r0-1.json"), json!(node).to_string()).unwrap();
    publish(&NodeFile { api_key_file: alice.0.path().join("absent.key"), ..node.clone() });
    alice.run("login --user alice", PASSWORD, 0);
    publish(&node);

    let places = [String::new(), "--region r0".to_owned(), format!("--data-dir {}", node.data_dir.display())];
    places.iter().for_each(|place| assert_eq!(alice.ok(&format!("whoami -o name {place}")), "alice@r0"));
    let identity: Value = serde_json::from_str(&alice.ok("whoami -o json")).unwrap();
    let session = format!("/v1/tokens/{}", identity["token"].as_str().unwrap());
    admin.call(reqwest::Method::DELETE, &session, Default::default()).await.unwrap();
    places.iter().for_each(|place| assert!(alice.run(&format!("whoami {place}"), "", 4).1.contains("causeway login")));
    assert_eq!(alice.ok(&format!("whoami -o name --api-key-file {}", node.api_key_file.display())), "operator@r0");

    alice.ok("logout");
    alice.run("whoami", "", 4);
    alice.ok("context remove alice@r0");
    assert_eq!(alice.ok("whoami -o name"), "operator@r0");
    assert_eq!(alice.run("auth can-i submit --project absent", "", 4).0, "no\n");
}
