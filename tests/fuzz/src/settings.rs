//! Settings and names that end up in a run's variables, mounts, requests and files.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `f` | a backend's `fabric` table, in JSON |
//! | `e` | the value of a task's `environment` |
//! | `p` | the value of a service's `ready` |
//! | `i` | the name of an image |
//! | `r` | a container runtime's error |
//! | `w` | a run's path, to be written on Windows |

use crate::{Target, tagged, texts};
use adapter_contract::{FABRIC_PREFIX, Fabric, INTERFACES_VARIABLE, is_manifest_refusal, pinned_image};
use adapter_files::portable::windows_path;
use adapter_files::registry::split_image;
use cpi::dictionary::Dictionary;
use cpi::task::{Format, parse_task, validate_task};
use http::{HeaderName, HeaderValue, Method};
use node_api::services::parse_service;
use std::path::Component;

pub(crate) const TARGET: Target = Target {
    name: "settings",
    seeds: || SEEDS.map(|(letter, text)| tagged(letter, text)).into(),
    words: "../|\\n|\\0|\\u0000|null|CAUSEWAY_|_VISIBLE_DEVICES|file: |inputs: |env: |secrets: |cpu: |memory: |storage: |\
            max_runtime: |resolved: |uv.lock|method: |port: |interval: |unready_after: |allow_client_errors: |\
            Content-Length|docker.io/|localhost|/manifests/|/blobs/|not found|]): |COM¹|LPT1|nul",
    check: |input| match input {
        [b'f', bytes @ ..] => fabric(bytes),
        [b'e', text @ ..] => str::from_utf8(text).is_ok_and(environment),
        [b'p', text @ ..] => str::from_utf8(text).is_ok_and(probe),
        [b'i', text @ ..] => str::from_utf8(text).is_ok_and(image),
        [b'r', text @ ..] => str::from_utf8(text).is_ok_and(pull_error),
        [b'w', bytes @ ..] => path_on_windows(bytes),
        _ => false,
    },
};

const FABRIC: &str = r#"{"interfaces":["ib*"],"rdma_devices":["mlx5_0:1"],"files":["/opt/nccl/topo.xml"],
"env":{"NCCL_IB_TC":106},"pools":{"main":{"interfaces":["bond0"],"files":["/opt/nccl"],"env":{"NCCL_DEBUG":"WARN"}}}}"#;

const PROBE: &str = "{ path: /v1/completions, headers: { X-Key: a }, body: { n: 1, stop: [no, true] }, timeout: 1m }
  model: [qwen, qwen-legal]
  cors_origins: [HTTPS://Chat.example:443/]
  engine_key: VLLM_API_KEY
  host_network: true
  max_duration: 30d";

const SEEDS: [(u8, &str); 8] = [
    (b'f', FABRIC),
    (b'e', "envs/train.yml"),
    (b'e', "{ python: 3.10, packages: numpy, gpus: 1, setup: make }"),
    (b'p', PROBE),
    (b'i', "python:3.12"),
    (b'i', "registry.example:5000/team/train"),
    (b'r', "reading manifest 1 in registry.example/train: manifest unknown"),
    (b'w', "logs/10:00/aux.txt/end."),
];

/// A pool's merged settings are valid. Each path is one mount, and no variable escapes its prefix or its line.
fn fabric(bytes: &[u8]) -> bool {
    let Ok(table) = serde_json::from_slice::<Fabric>(bytes) else { return false };
    if table.check().is_err() {
        return false;
    }

    let pool = table.of_pool("main");
    pool.check().expect("both parts are valid");
    assert!(table.files.iter().all(|path| pool.files.iter().any(|mount| path.starts_with(mount))));
    for path in &pool.files {
        assert!(path.is_absolute() && path.components().all(|part| part != Component::ParentDir), "{path:?}");
        assert!(!path.to_string_lossy().contains([',', ':']), "{path:?}");
        assert_eq!(pool.files.iter().filter(|mount| path.starts_with(mount)).count(), 1, "{path:?}");
    }

    for (name, value) in pool.job_variables() {
        assert!(name == INTERFACES_VARIABLE || name.starts_with(FABRIC_PREFIX), "{name:?}");
        assert!(!name.contains('=') && !value.contains(char::is_control), "{name:?}: {value:?}");
    }
    true
}

/// A user cannot choose the build. A valid environment round-trips, and each package is one line of requirements.
fn environment(value: &str) -> bool {
    let document = format!("name: train\nrun: x\nenvironment: {value}");
    let Ok(task) = parse_task(document.as_bytes(), Format::Yaml) else { return false };
    let Some(environment) = &task.job.environment else { return false };
    assert!(environment.resolved.is_none(), "{environment:?}");
    if validate_task(&task, &Dictionary::latest()).is_err() {
        return false;
    }

    assert_eq!(environment.file.is_some(), environment.file_kind().is_some());
    for package in &environment.packages {
        assert!(!package.starts_with('-') && !package.contains(['\r', '\n']), "{package:?}");
    }

    let json = serde_json::to_vec(&task).expect("plain data");
    assert_eq!(parse_task(&json, Format::Json).expect("its own JSON"), task);
    true
}

/// A probe is a valid HTTP request that leaves the framing to the gateway.
fn probe(value: &str) -> bool {
    let document = format!("name: web\nrun: serve\nservice:\n  ready: {value}");
    let Ok((_, spec)) = parse_service(document.as_bytes(), Format::Yaml) else { return false };

    let probe = &spec.probe;
    assert!(probe.method.parse::<Method>().is_ok() && probe.port != Some(0), "{probe:?}");
    assert!(probe.timeout_s > 0 && probe.interval_s > 0, "{probe:?}");
    for (name, value) in &probe.headers {
        let name: HeaderName = name.parse().expect("a header's name");
        assert!(!matches!(name.as_str(), "content-length" | "transfer-encoding"), "{name}");
        assert!(value.parse::<HeaderValue>().is_ok(), "{value:?}");
    }
    texts::service(document.as_bytes(), Format::Yaml)
}

/// Pinning an image removes its tag, and keeps its registry and repository.
fn image(name: &str) -> bool {
    let (host, repository, tag) = split_image(name);
    let pinned = pinned_image(name, "digest");
    if tag.contains([':', '/']) {
        return false;
    }

    let untagged = pinned.strip_suffix("@digest").expect("the digest comes last");
    assert_eq!(split_image(untagged), (host, repository, "latest"));
    true
}

/// A mirror's refusal does not count for the image's own registry.
fn pull_error(error: &str) -> bool {
    let is_final = is_manifest_refusal(error);
    assert_eq!(is_manifest_refusal(&format!("(Mirrors also failed: [manifest unknown]): {error}")), is_final);
    is_final
}

/// Each name stays one name, which Windows reads as no drive, stream, device or parent folder.
fn path_on_windows(path: &[u8]) -> bool {
    let written = windows_path(path);
    let names = path.split(|byte| *byte == b'/');
    assert_eq!(written.split('/').count(), names.clone().count());
    assert_eq!(windows_path(written.as_bytes()), written);

    for (name, original) in written.split('/').zip(names) {
        if matches!(name, "" | "." | "..") {
            assert_eq!(name.as_bytes(), original);
            continue;
        }

        assert!(!name.contains(['\\', ':', '\0']) && !name.ends_with(['.', ' ']), "{name:?}");
        let stem = name.split('.').next().unwrap_or_default().to_ascii_uppercase();
        assert!(!matches!(stem.as_str(), "CON" | "PRN" | "AUX" | "NUL" | "COM1" | "LPT1"), "{name:?}");
    }
    true
}
