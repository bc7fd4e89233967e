//! The files of SkyPilot and dstack.

use super::{check, command, convert, import, run_with};
use crate::task::import::{convert_with, default_name, move_local_paths};
use cpi::task::Format;
use node_api::services::{ServiceSpec, parse_service};
use serde_json::json;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

fn service(text: &str) -> ServiceSpec {
    parse_service(convert(text, "file").unwrap().to_yaml().as_bytes(), Format::Yaml).unwrap().1
}

/// Runs one rank with a `causeway-barrier` that prints `met` after `delay` seconds.
fn run_rank(text: &str, rank: &str, delay: &str) -> (Option<i32>, String) {
    let tools = tempfile::tempdir().unwrap();
    let barrier = tools.path().join("causeway-barrier");
    std::fs::write(&barrier, format!("#!/bin/sh\nsleep {delay}; echo met\n")).unwrap();
    std::fs::set_permissions(&barrier, std::fs::Permissions::from_mode(0o755)).unwrap();

    let path = format!("/usr/bin:/bin:{}", tools.path().display());
    let home = tools.path().to_str().unwrap();
    let ranks = [("CAUSEWAY_RANK", rank), ("CAUSEWAY_RANKS", "3"), ("CAUSEWAY_RANK_ADDRESSES", "a,b,c")];
    run_with(&import(text).0, &[&ranks[..], &[("PATH", path.as_str()), ("HOME", home)]].concat())
}

#[test]
fn a_skypilot_task_keeps_its_resources_and_keeps_secrets_out() {
    let text = "num_nodes: 2
resources:
  accelerators: {A100:8, H100:4, Abacus:1}
  cpus: 8+
  memory: 4x
  infra: aws
  use_spot: true
envs: { SIZE: 3.10, HF_TOKEN: hunter2 }
secrets: { TOKEN: hunter2 }
file_mounts:
  /data: s3://corpus/$SIZE/
run: ./fit
";
    let (task, notes) = import(text);
    assert_eq!(notes, ["3 Abacus:1", "6 resources.infra", "8 HF_TOKEN", "9 TOKEN", "11 /data"]);

    let shown = json!(task);
    assert_eq!((task.ranks, task.resources.memory.0, &shown["capacity"]), (2, 32 << 30, &json!("spot")));
    assert_eq!(shown["variants"][0]["resources"]["chips"], json!({ "model": "H100", "count": 4 }));
    assert_eq!(shown["inputs"], json!([{ "path": "_mounts/data", "from": "s3://corpus/3.10/" }]));
    assert!(task.image.is_some(), "/data can be created only in an image");
    assert_eq!(task.max_runtime.ms, 90 * 86_400_000);
    assert!(!shown.to_string().contains("hunter2"));
}

#[test]
fn skypilots_ranks_meet_after_setup_and_stay_until_all_have_run() {
    let text = "num_nodes: 3
setup: |
  cd /; echo set up; echo 'export COLOUR=green' >> ~/.bashrc
run: |
  false
  echo $SKYPILOT_NODE_RANK/$SKYPILOT_NUM_NODES $SKYPILOT_NODE_IPS $COLOUR
  cat /proc/$$/cmdline /proc/$PPID/cmdline | grep -ac queue-broker
  [ $PWD != / ]
";
    assert_eq!(run_rank(text, "1", "0"), (Some(0), "set up\nmet\n1/3 a b c green\n0\nmet\n".to_owned()));
    assert_eq!(run_rank("num_nodes: 3\nrun: exit 4", "1", "0"), (Some(4), "met\n".to_owned()));
    assert_eq!(run_with(&import("setup: exit 3\nrun: echo ran").0, &[]), (Some(3), String::new()));
}

#[test]
fn equal_groups_become_ranks_that_end_with_the_first() {
    let text = "type: task
stop_criteria: master-done
groups:
  - commands: [echo first]
  - nodes: 2
    commands:
      - echo '${{ groups[1].nodes[1].IP_ADDRESS }}' # quoted
      - test $DSTACK_NODE_RANK = 1
      - exec sleep 5 >/dev/null 2>&1
";
    assert_eq!(import(text).0.ranks, 3);
    assert_eq!(run_rank(text, "0", "0"), (Some(0), "met\nfirst\nmet\n".to_owned()));
    assert_eq!(run_rank(text, "1", "1"), (Some(0), "met\nc\nmet\n".to_owned()));
    assert_eq!(run_rank(text, "2", "1").0, Some(1));
}

#[test]
fn files_appear_where_the_commands_expect_them() {
    let folder = tempfile::tempdir().unwrap();
    let machine = tempfile::tempdir().unwrap();
    let root = machine.path().to_str().unwrap();
    let text = format!(
        "type: task\nimage: a/b\nworking_dir: {root}/work\nfiles: [a.txt, 'b.txt:{root}/etc/b']\n\
         volumes: ['store:{root}/store']\ncommands: [cat a.txt {root}/etc/b, echo c > {root}/store/c, echo d > d]"
    );
    let (task, _) = import(&text);

    for input in &task.inputs {
        let path = folder.path().join(&input.path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, input.from.as_deref().unwrap()).unwrap();
    }
    assert_eq!(command(&task, &folder).output().unwrap().stdout, b"a.txtb.txt");

    let volume = json!(task)["volumes"][0]["path"].as_str().unwrap().to_owned();
    assert!(folder.path().join(volume).join("c").is_file() && folder.path().join("d").is_file());
}

#[test]
fn the_commands_decide_the_image_the_user_and_the_vendor() {
    let dstack = "dstackai/base:0.15-base-ubuntu24.04";
    for (text, expected) in [
        ("run: echo 'sudo apt-get install jq'", json!([null, null, null])),
        ("run: sudo chmod 777 -R /var/tmp", json!([null, null, null])),
        ("run: pip install x\nresources: { image_id: 'docker:ubuntu:24.04' }", json!(["ubuntu:24.04", "root", null])),
        ("run: curl -L x | sudo bash", json!(["python:3.10-bookworm", "root", null])),
        ("type: task\nimage: a/b\ncommands: [apt-get install -y jq]", json!(["a/b", "root", null])),
        ("type: task\ncommands: [/opt/nccl-tests/build/x]", json!([dstack, null, null])),
        ("type: task\ncommands: [./fit]\nresources: { gpu: '80GB:8' }", json!([null, null, "vendor = NVIDIA"])),
    ] {
        let task = json!(import(text).0);
        assert_eq!(json!([task["image"], task["user"], task["placement"]["filter"]]), expected, "{text}");
    }
}

#[test]
fn a_python_version_that_the_tool_would_choose_gets_a_note() {
    for (fields, expected) in [("", true), ("python: '3.11'", false), ("image: a/b", false)] {
        let draft = convert(&format!("type: task\ncommands: [pip install x]\n{fields}"), "file").unwrap();
        assert_eq!(draft.notes().iter().any(|note| note.contains("no version of Python")), expected, "{fields}");
    }
}

#[test]
fn a_job_that_cannot_work_gives_a_document_that_does_not_run() {
    for (text, obstacle) in [
        ("run: ls\nfile_mounts: { /out: { source: 's3://b' } }", "line 2: /out: writable bucket mounts"),
        ("run: ls\nfile_mounts: { ~/x: 'gs://b' }", "line 2: ~/x: an input's URL"),
        ("num_nodes: 2\nrun: sudo cp a /mnt/shared", "a lasting volume: several ranks"),
        ("run: sudo docker run x", "docker: a run cannot start containers"),
        ("run: echo $SKYPILOT_CLUSTER_INFO", "SKYPILOT_CLUSTER_INFO: is not set"),
        ("type: task\ncommands: [ls]\nvolumes: ['/opt/hpcx:/opt/hpcx']", "line 3: /opt/hpcx: a run cannot mount"),
        ("type: task\nimage: a/b\nvolumes: ['store:/data']", "the image's own command"),
    ] {
        let draft = convert(text, "file").unwrap();
        assert!(matches!(&draft.obstacles[..], [only] if only.starts_with(obstacle)), "{:?}", draft.obstacles);
        assert!(check(&draft.to_yaml()).unwrap_err().contains("unresolved"));
    }

    for (text, refusal) in [
        ("type: fleet\nnodes: 2", "\"fleet\" is not a task"),
        ("type: task\ngroups: [{ commands: [a] }, { resources: { gpu: 1 } }]", "groups of unlike servers"),
        ("type: service\nreplicas: [{ count: 1 }, { count: 2 }]", "groups of unlike replicas"),
    ] {
        assert!(convert(text, "file").unwrap_err().contains(refusal), "{text}");
    }
}

#[test]
fn a_skypilot_service_keeps_its_probe_range_and_floor() {
    let text = "name: My_Model
envs: { MODEL: qwen, AUTH_TOKEN: null }
service:
  readiness_probe:
    path: /v1/chat/completions
    initial_delay_seconds: 1800
    timeout_seconds: 50
    headers: { Authorization: Bearer $AUTH_TOKEN }
    post_data: { model: $MODEL, max_tokens: 1, stop: ['1'] }
  replica_policy: { min_replicas: 0, max_replicas: 3, base_ondemand_fallback_replicas: 1, target_qps_per_replica: 2 }
resources: { ports: 8080, use_spot: true }
run: serve
";
    let (task, notes) = import(text);
    assert_eq!(task.name, "my-model");
    assert_eq!(notes, ["10 service.replica_policy.target_qps_per_replica"]);

    let spec = service(text);
    assert_eq!((spec.ready.as_str(), spec.port, spec.start_timeout_s), ("/v1/chat/completions", Some(8080), 1800));
    assert_eq!((spec.min_replicas, spec.max_replicas, spec.guaranteed), (0, 3, 1));
    assert_eq!((spec.model.as_deref(), spec.engine_key.as_deref()), (Some("qwen"), Some("AUTH_TOKEN")));

    let body: serde_json::Value = serde_json::from_str(spec.probe.body.as_deref().unwrap()).unwrap();
    assert_eq!(body, json!({ "model": "qwen", "max_tokens": 1, "stop": ["1"] }));
    assert_eq!((spec.probe.method.as_str(), spec.probe.timeout_s), ("POST", 50));
}

#[test]
fn a_dstack_service_keeps_its_model_its_limit_and_the_least_of_each_range() {
    let text = "type: service
env: [HF_TOKEN, MODEL=a=b, 'URL=db://${{ secrets.login }}@host']
commands:
  - echo $MODEL $URL
    $DSTACK_GPUS_NUM
port: 80:8000
model: Qwen/Qwen3-8B
max_duration: 2h
replicas: 1..4
resources: { gpu: \"24GB..:2\", disk: 100GB.. }
";
    let (task, notes) = import(text);
    assert_eq!(notes, ["2 HF_TOKEN", "2 login"]);
    assert_eq!(json!(task.resources.chips), json!({ "model": "24GB", "count": 2 }));
    assert_eq!(task.resources.storage.0, 100 << 30);
    let printed = run_with(&task, &[("CAUSEWAY_CHIPS", "2"), ("login", "me")]);
    assert_eq!(printed, (Some(0), "a=b db://me@host 2\n".to_owned()));

    let spec = service(text);
    assert_eq!((spec.model.as_deref(), spec.port, spec.max_replicas), (Some("Qwen/Qwen3-8B"), Some(8000), 4));
    assert_eq!(spec.max_duration_s, Some(7200));
    assert!(!spec.probe.allow_client_errors);
    assert!(service("type: service\nimage: a/b\nport: 80").probe.allow_client_errors, "its / may not exist");
}

#[test]
fn a_dev_environment_has_its_python_and_ends_by_itself() {
    let text = "type: dev-environment\nide: vscode\npython: 3.12\nresources: { gpu: { name: [A100], memory: 80GB } }";
    let (task, notes) = import(text);

    assert_eq!((task.max_runtime.ms, notes), (8 * 3_600_000, vec!["2 ide".to_owned()]));
    assert_eq!(json!(task.resources.chips), json!({ "model": "A100-80GB", "count": 1 }));
    assert_eq!(json!(task)["environment"], json!({ "python": "3.12" }));
}

#[test]
fn dstacks_name_paths_and_arguments_follow_its_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop/.dstack.yml");
    std::fs::create_dir(folder.path().join("shop")).unwrap();
    std::fs::write(&file, "").unwrap();
    assert_eq!(default_name(file.to_str().unwrap()), "shop");

    let text = "type: task\nfiles: [fit.py]\nrepos: [..]\ncommands: ['printf %s. ${{ run.args }}']";
    let mut draft = convert_with(text, "file", None, &["a b".to_owned(), "c".to_owned()]).unwrap();
    move_local_paths(&mut draft, Path::new("shop/.dstack.yml"), None).unwrap();
    assert_eq!((draft.workdir.as_deref(), draft.inputs[0].from.as_str()), (Some("shop/.."), "shop/fit.py"));
    assert_eq!(run_with(&check(&draft.to_yaml()).unwrap(), &[]).1, "a b.c.");
}
