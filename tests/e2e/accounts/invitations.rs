//! Invitation links, accepted with the client-only program.

use super::user;
use e2e::ring::{Ring, RingOptions, binary, items};
use serde_json::json;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// Runs the client as someone whose home is `home`, with a password on standard input. Returns its exit code and output.
fn client(home: &Path, token: Option<&str>, arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(binary("causeway-client").unwrap());
    command.env_clear().env("XDG_CONFIG_HOME", home).env("CAUSEWAY_NODES_DIR", home);
    command.envs(token.map(|token| ("CAUSEWAY_TOKEN", token))).args(arguments);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // A command that needs no password may have exited.
    let _ = child.stdin.take().unwrap().write_all(b"a long password\n");
    let output = child.wait_with_output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_adds_one_colleague_and_gives_no_more_than_its_creator_could() {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let admin = ring.client(0).unwrap();
    admin.post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    let owner = user(&admin, "owner", "admin", Some("vision")).await;
    let issued = admin.post("/v1/project-invitations", json!({ "project": "vision" })).await.unwrap();
    let code = issued["code"].as_str().unwrap();
    assert_eq!(issued["url"], format!("{}/join#invitation={code}", admin.base()));

    ring.kill_and_restart(0).await.unwrap();
    let (admin, home) = (ring.client(0).unwrap(), tempfile::tempdir().unwrap());
    let login = |name: &str, link: &str| client(home.path(), None, &["login", name, "--invitation", link]);
    let link = format!("{}/join#invitation={code}", admin.base());
    let (exit, _, messages) = login("li", &link);
    assert!(exit == 0 && messages.contains("joined project vision as submitter"), "{messages}");
    assert!(client(home.path(), None, &["whoami"]).1.contains("vision"));
    assert_eq!(login("wang", &link).0, 3, "a link works once");

    // A project's owner cannot create accounts, and neither can their link.
    let as_owner = |words: &[&str]| client(home.path(), Some(&owner), &[&["--addr", admin.base()][..], words].concat());
    let invite = || as_owner(&["project", "invite", "vision", "--role", "viewer"]).1;
    assert_eq!(as_owner(&["project", "invite", "default"]).0, 4);
    let link = invite();
    let request = json!({ "code": link.split('=').nth(1), "user": "wang", "password": "a long password" });
    let refused = admin.post("/v1/project-invitations:register", request).await.unwrap_err();
    assert!(refused.to_string().contains("who has an account"), "{refused}");
    let (exit, _, messages) = login("li", &link);
    assert!(exit == 0 && messages.contains("joined project vision as viewer"), "{messages}");
    let grants = items(&admin.get("/v1/grants", vec![("user", Some("li".to_owned()))]).await.unwrap());
    assert_eq!(grants.iter().map(|grant| grant["granted_by"].clone()).collect::<Vec<_>>(), ["operator", "owner"]);

    let revoked = invite();
    let id = as_owner(&["project", "invitations", "-o", "name"]).1;
    assert_eq!(as_owner(&["project", "uninvite", &id]).0, 0);
    assert_eq!(login("li", &revoked).0, 3);
    let orphaned = invite();
    admin.post("/v1/grants", json!({ "role": "viewer", "user": "owner", "project": "vision" })).await.unwrap();
    assert_eq!(as_owner(&["role", "revoke", "admin", "--user", "owner", "--project", "vision"]).0, 0);
    assert_eq!(login("li", &orphaned).0, 3, "its creator can no longer grant");

    let audit = std::fs::read_to_string(ring.nodes[0].data_dir.join("audit.log")).unwrap();
    assert!(audit.contains("created_user") && audit.contains("invited_by") && !audit.contains(code));
}
