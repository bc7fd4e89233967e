//! Tests what is reported when the cluster disturbs a run's pods.

use super::{add_node, cache, job, key, pod};
use crate::cache::{Change, ClusterCache};
use crate::causes;
use crate::facts::NodeFacts;
use crate::overlay::merge;
use adapter_contract::contract::{RunEnd, RunState};
use cpi::reason::ReasonCode;
use serde_json::{Value, json};

/// Two running ranks, on the nodes `n0` and `n1`.
fn gang() -> ClusterCache {
    let mut cache = cache();
    cache.apply_response("j", job("u", json!({ "spec": { "completions": 2, "template": {} } })));
    for rank in 0..2 {
        add_node(&mut cache, &format!("n{rank}"), json!({}), json!({}));
        update(&mut cache, rank, json!({ "running": {} }), json!({}));
    }
    cache
}

fn update(cache: &mut ClusterCache, rank: u32, state: Value, more: Value) {
    let mut fields = json!({
        "metadata": { "annotations": { "batch.kubernetes.io/job-completion-index": rank.to_string() } },
        "spec": { "nodeName": format!("n{rank}"),
            "containers": [{ "name": "run", "image": "team/train:1", "env": [{ "name": "CAUSEWAY_RUN" }] }] },
        "status": { "containerStatuses": [{ "name": "run", "state": state }] },
    });
    merge(&mut fields, &more);
    let name = format!("p{rank}");
    cache.pod(Change::Is(name.clone(), Some(pod(&name, "u", fields))));
}

fn deleted() -> Value {
    json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } })
}

fn end(cache: &ClusterCache) -> Option<RunEnd> {
    match cache.run(&key()).unwrap().status.state {
        RunState::Ended(end) => Some(end),
        _ => None,
    }
}

#[test]
fn the_eviction_of_any_rank_is_named_and_leaves_time_to_save() {
    for rank in 0..2 {
        let mut cache = gang();
        let mut evicted = deleted();
        evicted["status"]["conditions"] = json!([{ "type": "DisruptionTarget", "status": "True", "message": "drain" }]);
        update(&mut cache, rank, json!({ "running": {} }), evicted);
        update(&mut cache, 1 - rank, json!({ "running": {} }), deleted());

        let reason = causes::deletion(cache.deleted_pod(&cache.jobs.all["j"]).unwrap());
        assert_eq!(reason.detail, format!("the pod of rank {rank} on node n{rank} was evicted: drain"));
        assert_eq!(end(&cache), None);
    }
}

#[test]
fn a_run_ends_once_its_pod_is_being_deleted_from_a_dead_node() {
    for node_dies_first in [true, false] {
        let mut cache = gang();
        let mut events = cache.subscribe();
        for node_dies in [node_dies_first, !node_dies_first] {
            assert_eq!(end(&cache), None);
            if node_dies {
                let dead = NodeFacts { ready: false, ..cache.nodes.all["n0"].clone() };
                cache.node(Change::Is("n0".to_owned(), Some(dead)));
            } else {
                update(&mut cache, 0, json!({ "running": {} }), deleted());
            }
        }

        add_node(&mut cache, "n0", json!({}), json!({}));
        let end = end(&cache).unwrap();
        assert_eq!(end.reason.as_ref().unwrap().code, ReasonCode::RunLost);
        assert_eq!(events.try_recv().unwrap().state, RunState::Ended(end));
    }
}

#[test]
fn the_deletion_of_a_node_is_named() {
    let mut cache = gang();
    let condition = json!({ "type": "DisruptionTarget", "status": "True", "message": "PodGC: node no longer exists" });
    let collected = json!({ "status": { "phase": "Failed", "conditions": [condition] } });
    update(&mut cache, 0, json!({ "running": {} }), collected);

    let exited = json!({ "terminated": { "exitCode": 1, "reason": "Error" } });
    update(&mut cache, 1, exited, json!({ "status": { "phase": "Failed" } }));

    let reason = end(&cache).unwrap().reason.unwrap();
    assert_eq!(reason.code, ReasonCode::RunLost);
    assert_eq!(reason.detail, "the pod of rank 0 on node n0 was evicted: PodGC: node no longer exists");
}

#[test]
fn a_failed_pod_explains_the_end_while_the_other_ranks_still_run() {
    let exit = |code: i32, reason: &str| json!({ "exitCode": code, "reason": reason });
    let over_limit = "Pod ephemeral local storage usage exceeds the total limit of containers 11Gi. ";
    let no_driver = json!({ "exitCode": 128, "reason": "StartError", "message": "nvml error: driver not loaded" });

    for (terminated, eviction, code) in [
        (exit(137, "OOMKilled"), None, ReasonCode::Oom),
        (exit(255, "Unknown"), None, ReasonCode::RunLost),
        (exit(75, "StartError"), None, ReasonCode::AdapterDown),
        (exit(128, "StartError"), None, ReasonCode::StartFailed),
        (no_driver, None, ReasonCode::HoldLost),
        (exit(137, "Error"), Some("The node was low on resource: ephemeral-storage. "), ReasonCode::RunLost),
        (exit(137, "ContainerStatusUnknown"), Some(over_limit), ReasonCode::KilledBySignal),
    ] {
        let mut cache = gang();
        let status = json!({ "phase": "Failed", "reason": eviction.map(|_| "Evicted"), "message": eviction });
        update(&mut cache, 0, json!({ "terminated": terminated }), json!({ "status": status }));

        let end = end(&cache).unwrap();
        let reason = end.reason.unwrap();
        assert_eq!(reason.code, code, "{reason}");
        assert_eq!(cache.refusing_nodes(key().task) == ["n0"], code == ReasonCode::HoldLost);
        if eviction == Some(over_limit) {
            assert!(reason.detail.contains("--storage") && end.signal.is_none(), "{reason}");
        }
    }
}

#[test]
fn a_survivors_exit_code_does_not_hide_a_cause_that_is_reported_later() {
    let exit = |code: i32| json!({ "terminated": { "exitCode": code, "reason": "Error" } });
    for (cause, code) in [(Some("DeadlineExceeded"), ReasonCode::TimeLimit), (None, ReasonCode::ExitNonzero)] {
        let mut cache = gang();
        update(&mut cache, 1, exit(1), json!({ "status": { "phase": "Failed" } }));
        update(&mut cache, 0, json!({ "running": {} }), deleted());
        assert!(end(&cache).is_none() && cache.deleted_pod(&cache.jobs.all["j"]).is_none());

        let mut failed = deleted();
        failed["status"] = json!({ "phase": "Failed", "reason": cause });
        update(&mut cache, 0, exit(143), failed);
        assert_eq!(end(&cache).unwrap().reason.unwrap().code, code);
    }
}

#[test]
fn only_the_registrys_refusal_is_the_tasks_fault() {
    let image = "docker.io/team/train:1";
    for (cause, code) in [
        ("docker.io/team/train:1: not found", ReasonCode::StartFailed),
        ("dial tcp 192.0.2.1:443: connect: connection refused", ReasonCode::AdapterDown),
        ("429 Too Many Requests", ReasonCode::AdapterDown),
    ] {
        let mut cache = gang();
        let error =
            format!("failed to pull and unpack image {image:?}: failed to resolve reference {image:?}: {cause}");
        let back_off = format!("Back-off pulling image {image:?}");

        for (reason, message) in [("ErrImagePull", &error), ("ImagePullBackOff", &back_off)] {
            let waiting = json!({ "waiting": { "reason": reason, "message": message } });
            update(&mut cache, 0, waiting, json!({ "status": { "phase": "Pending" } }));
            assert_eq!(cache.run(&key()).unwrap().pending.unwrap().code, code, "{reason}: {cause}");
        }
    }
}

#[test]
fn a_digest_is_reported_only_if_it_is_of_the_images_repository() {
    for (id, digests) in [
        ("docker.io/team/train@sha256:ab", vec!["sha256:ab"]),
        ("docker-pullable://team/train@sha256:ab", vec!["sha256:ab"]),
        ("other.example/team/train@sha256:ab", vec![]),
        ("sha256:ab", vec![]),
    ] {
        let mut cache = gang();
        let pulled = json!({ "status": { "containerStatuses": [{ "name": "run", "imageID": id }] } });
        update(&mut cache, 1, json!({ "running": {} }), pulled);
        assert_eq!(cache.image_digests(&key()), digests, "{id}");
    }
}
