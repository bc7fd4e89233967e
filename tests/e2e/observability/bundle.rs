//! `causeway debug bundle` on a node with planted secrets, running and stopped.

use super::stdout_of;
use cpi::ids::ContentDigest;
use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, binary, command, files_below};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// Makes a bundle under its default name, and returns its files by name.
fn bundle(ring: &Ring, with_config: bool) -> BTreeMap<String, String> {
    let (node, folder) = (&ring.nodes[0], tempfile::tempdir().unwrap());
    let mut causeway = command(&node.data_dir, &["debug", "bundle", "-o", "name"]).unwrap();
    if with_config {
        causeway.arg("--config").arg(&node.config).arg("--log").arg(&node.log);
    }
    let name = stdout_of(causeway.current_dir(folder.path()));
    let archive = folder.path().join(name.trim());
    assert_eq!(archive.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    stdout_of(Command::new("tar").arg("-xzf").arg(&archive).current_dir(folder.path()));
    let top = folder.path().join(name.trim().trim_end_matches(".tar.gz"));
    let read = |file: std::path::PathBuf| {
        (file.strip_prefix(&top).unwrap().display().to_string(), std::fs::read_to_string(&file).unwrap())
    };
    files_below(&top).into_iter().map(read).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_has_no_secrets_and_names_what_is_missing() {
    // A plugin that logs its arguments before it starts.
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("plugin");
    let local = binary("causeway-adapter-local").unwrap();
    let script = format!("#!/bin/sh\necho \"started with $* and PLANTED-vault\" >&2\nexec '{}'\n", local.display());
    std::fs::write(&program, &script).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let reserved = Port::take().unwrap();
    let port = reserved.number;
    let extra = format!(
        "[traces]\nendpoint = \"http://ann:PLANTED-url@127.0.0.1:{port}\"\nsample_permille = 0\n\
         [[adapters.plugin]]\nname = \"own\"\npath = {program:?}\nsha256 = \"{}\"\nargs = [\"PLANTED-argument\"]\n\
         config = {{ runs_dir = \"{{dir}}/PLANTED-config\" }}\n",
        ContentDigest::of(script.as_bytes())
    );
    let mut ring =
        Ring::start(RingOptions { nodes: 1, backend: "own", extra, ..RingOptions::default() }).await.unwrap();
    ring.put_secret(0, "own/token", b"PLANTED-vault").unwrap();
    let client = ring.client(0).unwrap();
    client.post("/v1/users", json!({ "name": "ann" })).await.unwrap();
    let files = bundle(&ring, false);
    assert!(files["manifest.json"].contains("cannot be removed without the configuration"), "{files:#?}");
    assert!(!files.values().any(|text| text.contains("PLANTED-argument")), "{files:#?}");

    let token = client.post("/v1/tokens", json!({ "user": "ann" })).await.unwrap()["token"].take();
    let key = std::fs::read_to_string(ring.nodes[0].data_dir.join("api.key")).unwrap();
    let secrets = ["PLANTED", token.as_str().unwrap(), key.trim()];
    let mut log = std::fs::OpenOptions::new().append(true).open(&ring.nodes[0].log).unwrap();
    writeln!(log, "pasted {} {} PLANTED-vault PLANTED-url password=PLANTED-log", secrets[1], secrets[2]).unwrap();

    let check = |files: &BTreeMap<String, String>, expected: &[(&str, &str)]| {
        for (name, text) in files {
            assert!(!secrets.iter().any(|secret| text.contains(secret)), "{name}: {text}");
        }
        for (name, part) in expected {
            assert!(files.get(*name).is_some_and(|text| text.contains(part)), "{name} lacks {part}: {files:#?}");
        }
        serde_json::from_str::<Value>(&files["manifest.json"]).unwrap()["missing"].take()
    };
    let local = [
        ("config.toml", "http://[redacted]@127.0.0.1:"),
        ("doctor.json", "data folder"),
        ("node.log", "the node is up"),
        ("node.log", "pasted [redacted]"),
    ];
    let from_node = [
        ("version.json", "r0"),
        ("readiness.json", "ready"),
        ("members.json", "r0"),
        ("pools.json", "r0"),
        ("alerts.json", "items"),
        ("adapters/own.json", "configured"),
        ("adapters/own.log", "started with [redacted]"),
        ("metrics.txt", "causeway_build_info"),
    ];
    assert_eq!(check(&bundle(&ring, true), &[&local[..], &from_node[..]].concat()), json!({}));

    ring.nodes[0].kill().unwrap();
    let missing = check(&bundle(&ring, true), &local);
    assert!(missing.to_string().contains("members, pools, adapters"), "{missing}");
}
