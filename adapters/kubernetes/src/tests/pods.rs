//! Tests the Jobs that are built for runs.

use super::{add_node, cache, inventory_of, key, pool};
use crate::cache::ClusterCache;
use crate::config::Config;
use crate::job::{self, JobContext};
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::job::{AVOID_HOSTS_VARIABLE, GRACE_VARIABLE, SAVES_CHECKPOINTS_VARIABLE};
use adapter_contract::role::RunRole;
use adapter_contract::ticket::RunnerTicket;
use adapter_rules::Rules;
use cpi::reason::ReasonCode;
use cpi::resource::{ChipKind, ChipModel, Quantity, ServerClass};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

fn request(chip_milli: u64) -> RunRequest {
    RunRequest {
        key: key(),
        pool: "p".to_owned(),
        class: String::new(),
        need: Quantity { cpu_milli: 1000, memory_bytes: 1 << 30, storage_bytes: 1 << 30, chip_milli },
        ranks: 1,
        command: vec!["true".to_owned()],
        image: Some("i".to_owned()),
        env: BTreeMap::new(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        volumes: Vec::new(),
        max_runtime_ms: 600_000,
        lease_ttl_ms: 1,
        freeze_on_lapse: true,
        role: RunRole::Batch,
        first_task: None,
    }
}

/// Builds the Job for a run on the class of the server `on`.
fn build_in(
    cache: &ClusterCache,
    classes: Vec<ServerClass>,
    config: Value,
    on: &str,
    mut request: RunRequest,
) -> Result<Value, AdapterError> {
    let inventory = inventory_of(cache, config.clone(), vec![cpi::resource::PoolSpec { classes, ..pool("p") }]);
    request.class.clone_from(&inventory.servers[on].class);
    let config = Config::parse(config, &[]).unwrap();
    let text = |text: &str| text.to_owned();
    let ticket = RunnerTicket { run: text("r"), url: text("u"), token: text("t"), ca_pem: text(""), linger_ms: 5000 };
    let context = JobContext {
        rules: Arc::clone(&cache.rules),
        config: &config,
        pool: config.pool("p"),
        class: inventory.class("p", &request.class),
        placement: inventory.placement("p", &request.class),
        minor: 34,
        runner: config.runner.as_deref().map(|runner| (&ticket, runner)),
    };
    job::job(&request, &context).map(|objects| objects.job)
}

/// The pod spec for a run on the class of the node `n`.
fn spec(cache: &ClusterCache, config: Value, request: RunRequest) -> Result<Value, AdapterError> {
    build_in(cache, Vec::new(), config, "n", request).map(|job| job["spec"]["template"]["spec"].clone())
}

fn with_node(labels: Value, resources: Value) -> ClusterCache {
    let mut cache = cache();
    add_node(&mut cache, "n", labels, resources);
    cache
}

fn variable(spec: &Value, name: &str) -> Option<String> {
    let env = spec["containers"][0]["env"].as_array().unwrap();
    env.iter().find(|one| one["name"] == name).map(|one| one["value"].as_str().unwrap().to_owned())
}

#[test]
fn pods_request_the_resource_and_labels_that_nodes_have() {
    let mig = json!({ "nvidia.com/gpu.product": "NVIDIA-A100-SXM4-80GB-MIG-1g.10gb", "kubernetes.io/arch": "amd64" });
    let ascend = json!({ "node.kubernetes.io/npu.chip.name": "Ascend910", "causeway.network/pool": "p" });
    for (labels, resource, chip_milli, count) in
        [(mig, "nvidia.com/gpu", 429, "3"), (ascend, "huawei.com/Ascend910", 1000, "2")]
    {
        let cache = with_node(labels.clone(), json!({ resource: "16" }));
        let pod = spec(&cache, json!({}), request(chip_milli)).unwrap();
        assert_eq!(pod["nodeSelector"], labels);
        assert_eq!(pod["containers"][0]["resources"]["limits"][resource], count);
        assert_eq!(spec(&cache, json!({}), request(100)).unwrap_err().reason.code, ReasonCode::BackendUnsupported);
    }
}

#[test]
fn a_pod_joins_the_groups_of_its_ascend_or_amd_devices() {
    let groups = |resource: &str, config: Value, chip_milli| {
        let cache = with_node(json!({}), json!({ resource: "8" }));
        spec(&cache, config, request(chip_milli)).unwrap()["securityContext"]["supplementalGroups"].clone()
    };
    assert_eq!(groups("huawei.com/Ascend910B3", json!({}), 1000), json!([1000]));
    assert!(groups("amd.com/gpu", json!({}), 1000).as_array().unwrap().contains(&json!(44)));
    assert!(groups("amd.com/gpu", json!({}), 0).is_null() && groups("nvidia.com/gpu", json!({}), 1000).is_null());
    let own = json!({ "pod_template": { "spec": { "securityContext": { "supplementalGroups": [134] } } } });
    assert_eq!(groups("amd.com/gpu", own, 1000), json!([134]));
}

#[test]
fn a_pod_joins_its_images_groups_unless_it_mounts_files_of_the_site() {
    let cache = with_node(json!({}), json!({}));
    let groups =
        |config: Value| spec(&cache, config, request(0)).unwrap()["securityContext"]["supplementalGroups"].clone();
    assert!(groups(json!({ "runner": "download" })).as_array().unwrap().contains(&json!(1000)));

    let shared = json!({ "spec": { "volumes": [{ "name": "data", "nfs": { "server": "s", "path": "/" } }] } });
    assert!(groups(json!({ "runner": "download", "pod_template": shared })).is_null());
}

#[test]
fn a_run_with_a_home_volume_has_it_in_its_passwd_entry() {
    use adapter_contract::volume::{HOME_VARIABLE, VOLUME_IDS_VARIABLE};
    let (mut run, id) = (request(0), cpi::ids::TaskId([1; 16]));
    run.env.extend([(VOLUME_IDS_VARIABLE.to_owned(), id.to_string()), (HOME_VARIABLE.to_owned(), "home".to_owned())]);

    let cache = with_node(json!({}), json!({}));
    let job = build_in(&cache, Vec::new(), json!({ "runner": "download" }), "n", run).unwrap();
    let pod = &job["spec"]["template"];
    let passwd = pod["metadata"]["annotations"]["causeway.network/passwd"].as_str().unwrap();
    assert!(passwd.contains(&format!(":65534::/causeway/lasting/{id}:")), "{passwd}");

    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array().unwrap();
    assert!(mounts.iter().any(|mount| mount["mountPath"] == "/etc/passwd"));
}

#[test]
fn a_plain_run_has_the_runners_folder_in_its_passwd_entry() {
    let cache = with_node(json!({}), json!({}));
    let run = request(0);
    let home = |name: &str, value: &str| {
        let container = json!({ "name": "run", "env": [{ "name": name, "value": value }] });
        let config = json!({ "runner": "download", "pod_template": { "spec": { "containers": [container] } } });
        let job = build_in(&cache, Vec::new(), config, "n", run.clone()).unwrap();

        let passwd = job["spec"]["template"]["metadata"]["annotations"]["causeway.network/passwd"].as_str()?;
        passwd.rsplit(':').nth(1).map(str::to_owned)
    };

    let task = run.key.task;
    assert_eq!(home("OTHER", "/other"), Some(format!("/tmp/causeway-{task}/work")));
    assert_eq!(home("CAUSEWAY_RUN_DIR", "/scratch/"), Some(format!("/scratch/causeway-{task}/work")));
    assert_eq!(home("TMPDIR", "/scratch/$(POD)"), None);
}

#[test]
fn time_sliced_shares_do_not_add_up_to_a_chip() {
    let labels = json!({ "nvidia.com/gpu.product": "Tesla-T4", "nvidia.com/gpu.replicas": "4" });
    let cache = with_node(labels, json!({ "nvidia.com/gpu.shared": "8" }));
    let pod = spec(&cache, json!({}), request(250)).unwrap();
    assert_eq!(pod["containers"][0]["resources"]["limits"]["nvidia.com/gpu.shared"], "1");
    assert_eq!(spec(&cache, json!({}), request(1000)).unwrap_err().reason.code, ReasonCode::BackendUnsupported);
}

#[test]
fn a_task_cannot_choose_its_devices() {
    let cache = with_node(json!({}), json!({ "nvidia.com/gpu": "8" }));
    let with = |name: &str, chip_milli| RunRequest {
        env: [(name.to_owned(), "all".to_owned())].into(),
        ..request(chip_milli)
    };
    let refused = spec(&cache, json!({}), with("NVIDIA_VISIBLE_DEVICES", 1000)).unwrap_err();
    assert!(refused.reason.detail.contains("NVIDIA_VISIBLE_DEVICES"), "{refused}");
    assert!(spec(&cache, json!({}), with("CUDA_VISIBLE_DEVICES", 1000)).is_ok());
    for (chip_milli, expected) in [(1000, None), (0, Some("void"))] {
        let pod = spec(&cache, json!({ "runner": "/r" }), with("NVIDIA_VISIBLE_DEVICES", chip_milli)).unwrap();
        assert_eq!(variable(&pod, "NVIDIA_VISIBLE_DEVICES").as_deref(), expected);
    }
}

#[test]
fn a_runner_gets_time_for_transfers_and_needs_a_command() {
    let (cache, config) = (with_node(json!({}), json!({})), json!({ "runner": "/r" }));
    let graceful = RunRequest { env: [(GRACE_VARIABLE.to_owned(), "120000".to_owned())].into(), ..request(0) };
    let pod = spec(&cache, config.clone(), graceful).unwrap();
    assert_eq!(pod["activeDeadlineSeconds"], 600 + 7200 + 5);
    assert_eq!(pod["terminationGracePeriodSeconds"], 150);
    assert_eq!(spec(&cache, json!({}), request(0)).unwrap()["activeDeadlineSeconds"], 600);
    let refused = spec(&cache, config, RunRequest { command: Vec::new(), ..request(0) }).unwrap_err();
    assert_eq!(refused.reason.code, ReasonCode::BackendUnsupported);
}

#[test]
fn a_pod_has_the_time_and_the_room_to_save() {
    let cache = with_node(json!({}), json!({}));
    let mut saving = request(0);
    saving.env.insert(SAVES_CHECKPOINTS_VARIABLE.to_owned(), "1".to_owned());

    let pod = spec(&cache, json!({ "runner": "/r" }), saving.clone()).unwrap();
    let limits = &pod["containers"][0]["resources"]["limits"];
    assert_eq!(pod["terminationGracePeriodSeconds"], 330);
    assert_eq!(limits["ephemeral-storage"], (15_u64 << 30).to_string());
    assert_eq!(limits["memory"], (2_u64 << 30).to_string());

    saving.need.memory_bytes = 200 << 30;
    let config = json!({ "runner": "/r", "pod_template": { "spec": { "terminationGracePeriodSeconds": 45 } } });
    let pod = spec(&cache, config, saving).unwrap();
    let resources = &pod["containers"][0]["resources"];
    assert_eq!(pod["terminationGracePeriodSeconds"], 45);
    assert_eq!(resources["limits"]["memory"], resources["requests"]["memory"]);
}

#[test]
fn bad_nodes_are_avoided_while_the_class_has_enough_others() {
    let mut cache = cache();
    for name in ["a", "b", "c"] {
        add_node(&mut cache, name, json!({}), json!({}));
    }
    let inventory = inventory_of(&cache, json!({}), vec![pool("p")]);

    for (ranks, expected) in [(1, vec!["a", "c"]), (2, vec!["a"]), (3, vec![])] {
        let env = [(AVOID_HOSTS_VARIABLE.to_owned(), "unknown,b".to_owned())].into();
        let gang = RunRequest { class: "cpu-64c-256g".to_owned(), ranks, env, ..request(0) };
        assert_eq!(inventory.nodes_to_avoid(&gang, &["a".to_owned(), "c".to_owned()]), expected);

        // A suspect is only a preference, which the scheduler weighs at each attempt.
        let mut placement = inventory.placement("p", &gang.class);
        placement.suspects = inventory.suspect_nodes(&gang);
        let mut pod = json!({});
        placement.apply(&mut pod);

        let fields = json!([{ "key": "metadata.name", "operator": "NotIn", "values": ["b"] }]);
        let preferred = json!([{ "weight": 100, "preference": { "matchFields": fields } }]);
        assert_eq!(pod["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"], preferred);
    }
}

#[test]
fn a_pod_gets_the_files_of_its_pools_fabric() {
    let config = json!({ "runner": "/r", "fabric": { "pools": { "p": { "files": ["/etc/nccl.conf"] } } } });
    let pod = spec(&with_node(json!({}), json!({})), config, request(0)).unwrap();
    assert_eq!(pod["volumes"][0]["hostPath"]["path"], "/etc/nccl.conf");
    assert_eq!(pod["containers"][0]["volumeMounts"][0]["readOnly"], true);
}

#[test]
fn pods_get_shared_memory_unless_the_operator_mounts_some() {
    let cache = with_node(json!({}), json!({}));
    let pod = spec(&cache, json!({}), request(0)).unwrap();
    assert_eq!(pod["containers"][0]["volumeMounts"][0]["mountPath"], "/dev/shm");
    assert_eq!(pod["volumes"][0]["emptyDir"], json!({ "medium": "Memory", "sizeLimit": "1073741824" }));
    assert_eq!(pod["containers"][0]["resources"]["limits"]["ephemeral-storage"], (11_u64 << 30).to_string());
    let work = json!({ "volumes": [{ "name": "own", "emptyDir": {} }], "mounts": [{ "name": "own", "mountPath": "/dev/shm" }] });
    assert_eq!(spec(&cache, json!({ "work": work }), request(0)).unwrap()["volumes"], work["volumes"]);
}

#[test]
fn the_pools_overlay_goes_on_top_of_the_global_one() {
    let mut cache = with_node(json!({}), json!({}));
    add_node(&mut cache, "gpu", json!({}), json!({ "nvidia.com/gpu": "8" }));
    let zones = json!({ "key": "zone", "operator": "In", "values": ["a"] });
    let required = json!({ "nodeSelectorTerms": [{ "matchExpressions": [zones] }] });
    let config = json!({
        "pod_template": { "spec": { "runtimeClassName": "nvidia", "priorityClassName": "low",
            "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": required } } } },
        "pools": { "p": { "run_as": "image", "pod_template": { "spec": { "priorityClassName": "high", "containers": [{
            "name": "run", "resources": { "limits": { "rdma/hca": 1 } },
            "securityContext": { "capabilities": { "add": ["IPC_LOCK"] } } }] } } } },
    });
    let pod = spec(&cache, config, request(0)).unwrap();
    assert_eq!((&pod["runtimeClassName"], &pod["priorityClassName"]), (&json!("nvidia"), &json!("high")));
    let run = &pod["containers"][0];
    assert_eq!((&run["image"], &run["resources"]["limits"]["rdma/hca"]), (&json!("i"), &json!(1)));
    assert_eq!(
        run["securityContext"],
        json!({ "allowPrivilegeEscalation": false, "capabilities": { "add": ["IPC_LOCK"] } })
    );
    assert!(pod["securityContext"]["runAsNonRoot"].is_null());
    let term =
        &pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"][0];
    assert_eq!((&term["matchExpressions"][0], &term["matchFields"][0]["values"]), (&zones, &json!(["gpu"])));
}

#[test]
fn an_autoscaled_class_takes_runs_without_nodes() {
    let class = ServerClass {
        name: "h200".to_owned(),
        cpu_model: String::new(),
        chip: Some(ChipModel { model: "NVH200S141".to_owned(), kind: ChipKind::Gpu }),
        per_server: Quantity { cpu_milli: 8000, memory_bytes: 8 << 30, storage_bytes: 8 << 30, chip_milli: 8000 },
        servers: 2,
    };
    let config = json!({ "pools": { "p": { "autoscale": true } } });
    let job = build_in(&cache(), vec![class], config, "planned.p.h200.1", request(8000)).unwrap();
    let pod = &job["spec"]["template"];
    assert_eq!(pod["spec"]["nodeSelector"], json!({ "causeway.network/class": "h200" }));
    assert_eq!(pod["spec"]["containers"][0]["resources"]["limits"]["nvidia.com/gpu"], "8");
    assert_eq!(pod["metadata"]["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict"], "false");
    assert_eq!(job["spec"]["ttlSecondsAfterFinished"], 7 * 86_400);
}

#[test]
fn a_rule_file_of_the_first_release_works_and_its_table_overrides() {
    let rules = include_str!("rules-0.1.0.toml")
        .replace("NVH20 = \"nvidia.com/gpu=NVIDIA-H20\"", "NVH20 = \"nvidia.com/gpu=Own\"");
    let mut cache = ClusterCache::new(Arc::new(Rules::parse(&rules).unwrap()));
    for (product, model) in [("Own", "NVH20"), ("NVIDIA-H200", "NVH200S141")] {
        let labels = json!({ "nvidia.com/gpu.product": product });
        add_node(&mut cache, "n", labels.clone(), json!({ "nvidia.com/gpu": "8", "nvidia.com/hostdev": "8" }));
        assert_eq!(
            inventory_of(&cache, json!({}), vec![pool("p")]).servers["n"].class,
            format!("{}-8-64c-256g", model.to_lowercase())
        );
        let pod = spec(&cache, json!({}), request(2000)).unwrap();
        assert_eq!(
            (&pod["nodeSelector"], &pod["containers"][0]["resources"]["limits"]["nvidia.com/gpu"]),
            (&labels, &json!("2"))
        );
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    }
}

#[test]
fn the_schema_describes_exactly_the_configuration() {
    use adapter_protocol::plugin::Backend as _;
    let refused = Config::parse(json!({ "unknown": 1 }), &[]).unwrap_err().reason.detail;
    let schema = crate::KubernetesBackend.config_schema();
    let keys = schema["properties"].as_object().unwrap();
    let expected = serde_json::from_value::<Config>(json!({ "unknown": 1 })).unwrap_err().to_string();
    assert!(refused.contains("unknown field"), "{refused}");
    assert!(keys.keys().all(|key| expected.contains(&format!("`{key}`"))), "{expected}");
    assert_eq!(expected.matches('`').count() / 2, keys.len() + 1, "{expected}");
}
