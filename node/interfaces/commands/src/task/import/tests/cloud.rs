//! The files of SkyPilot and dstack.

use super::{convert, import, run_with};
use cpi::task::Format;
use node_api::services::{ServiceSpec, parse_service};
use serde_json::json;

fn service(text: &str) -> ServiceSpec {
    parse_service(convert(text, "file").unwrap().to_yaml().as_bytes(), Format::Yaml).unwrap().1
}

#[test]
fn a_skypilot_task_runs_its_setup_first_and_keeps_secrets_out() {
    let text = "num_nodes: 2
resources:
  accelerators: {A100:8, H100:4, Abacus:1}
  memory: 32+
  infra: aws
  use_spot: true
envs: { SIZE: 3.10, HF_TOKEN: hunter2 }
secrets: { TOKEN: hunter2 }
file_mounts: { /data: s3://corpus/2026, ~/x: gs://other }
setup: |
  cd /; echo set up
run: |
  false
  echo $SKYPILOT_NODE_RANK/$SKYPILOT_NUM_NODES $SKYPILOT_NODE_IPS $SIZE; [ $PWD != / ]
";
    let (task, notes) = import(text);
    assert_eq!(notes, ["3 Abacus:1", "5 resources.infra", "7 HF_TOKEN", "8 TOKEN", "9 /data", "9 ~/x"]);
    let shown = json!(task);
    assert_eq!((task.ranks, task.resources.memory.0, &shown["capacity"]), (2, 32 << 30, &json!("spot")));
    assert_eq!(shown["variants"][0]["resources"]["chips"], json!({ "model": "H100", "count": 4 }));
    assert_eq!(shown["inputs"], json!([{ "path": "data", "from": "s3://corpus/2026/" }]));
    assert!(!shown.to_string().contains("hunter2"));
    let ranks = [("CAUSEWAY_RANK", "1"), ("CAUSEWAY_RANKS", "2"), ("CAUSEWAY_RANK_ADDRESSES", "a,b")];
    assert_eq!(run_with(&task, &ranks), (Some(0), "set up\n1/2 a b 3.10\n".to_owned()));
    assert_eq!(run_with(&import("setup: exit 3\nrun: echo ran").0, &[]), (Some(1), String::new()));
}

#[test]
fn a_skypilot_service_keeps_its_probe_range_and_floor() {
    let text = "name: My_Model
service:
  readiness_probe: { path: /v1/models, initial_delay_seconds: 1800 }
  replica_policy: { min_replicas: 0, max_replicas: 3, base_ondemand_fallback_replicas: 1, target_qps_per_replica: 2 }
resources: { ports: 8080, use_spot: true }
run: serve
";
    let ((task, notes), spec) = (import(text), service(text));
    assert_eq!(
        (task.name.as_str(), notes),
        ("my-model", vec!["4 service.replica_policy.target_qps_per_replica".to_owned()])
    );
    assert_eq!((spec.ready.as_str(), spec.port, spec.start_timeout_s), ("/v1/models", Some(8080), 1800));
    assert_eq!((spec.min_replicas, spec.max_replicas, spec.guaranteed), (0, 3, 1));
}

#[test]
fn a_dstack_service_keeps_its_model_and_the_least_of_each_range() {
    let text = "type: service
python: 3.12
env: [HF_TOKEN, MODEL=a=b]
commands:
  - echo $MODEL
    $DSTACK_GPUS_NUM
port: 80:8000
model: Qwen/Qwen3-8B
replicas: 1..4
resources: { gpu: \"24GB..:2\", disk: 100GB.. }
";
    let ((task, notes), spec) = (import(text), service(text));
    assert_eq!(notes, ["2 python", "3 HF_TOKEN"]);
    assert_eq!((spec.model.as_deref(), spec.port, spec.max_replicas), (Some("Qwen/Qwen3-8B"), Some(8000), 4));
    assert_eq!(json!(task.resources.chips), json!({ "model": "24GB", "count": 2 }));
    assert_eq!(task.resources.storage.0, 100 << 30);
    assert_eq!(run_with(&task, &[("CAUSEWAY_CHIPS", "2")]), (Some(0), "a=b 2\n".to_owned()));
}

#[test]
fn a_dev_environment_ends_by_itself_and_a_fleet_is_refused() {
    let (task, notes) =
        import("type: dev-environment\nide: vscode\nresources: { gpu: { name: [A100], memory: 80GB } }");
    assert_eq!((task.max_runtime.ms, notes), (8 * 3_600_000, vec!["2 ide".to_owned()]));
    assert_eq!(json!(task.resources.chips), json!({ "model": "A100-80GB", "count": 1 }));
    assert!(convert("type: fleet\nnodes: 2", "file").unwrap_err().contains("\"fleet\" is not a task"));
}
