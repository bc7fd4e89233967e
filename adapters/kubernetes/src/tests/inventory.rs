//! Tests how nodes and their devices map to servers, classes and pools.

use super::{add_node, cache, inventory_of, pod, pool};
use crate::cache::Change;
use crate::dra::{AllocationFacts, SliceFacts};
use crate::facts::NodeFacts;
use adapter_contract::limits::PoolLimits;
use cpi::resource::Firmness;
use serde_json::json;

#[test]
fn free_capacity_is_allocatable_minus_pod_requests() {
    let mut cache = cache();
    add_node(
        &mut cache,
        "n",
        json!({ "nvidia.com/gpu.product": "NVIDIA-A100-SXM4-80GB" }),
        json!({ "nvidia.com/gpu": "8" }),
    );
    add_node(&mut cache, "m", json!({}), json!({ "example.com/odd": "1" }));
    cache.other_pod(Change::Is("x/p".to_owned(), Some(pod("p", "u9", json!({})))));
    cache.pod(Change::Is("x/q".to_owned(), Some(pod("q", "u9", json!({ "status": { "phase": "Succeeded" } })))));
    let found = inventory_of(&cache, json!({}), vec![pool("p")]);
    let server = &found.servers["n"];
    assert_eq!((server.total.cpu_milli, server.free.cpu_milli), (64_000, 62_500));
    assert_eq!(server.free.memory_bytes, 255 << 30);
    assert_eq!((server.total.chip_milli, server.free.chip_milli), (8000, 6000));
    assert!(found.notes[0].contains("example.com/odd") && found.notes[0].contains("chip_names"), "{:?}", found.notes);
    let classes: Vec<&str> = found.pools[0].classes.iter().map(|class| class.name.as_str()).collect();
    assert_eq!(classes, ["cpu-64c-256g", "nva100s80-8-64c-256g"]);
    assert_eq!(found.pools[0].firmness, Firmness::Estimate);
    // An override makes any resource an accelerator.
    let found =
        inventory_of(&cache, json!({ "chip_names": { "p": { "example.com/odd": "XLU250" } } }), vec![pool("p")]);
    assert_eq!(found.servers["m"].chip.as_ref().unwrap().model, "XLU250");
}

/// Labels and resources as the vendors' device plugins publish them.
#[test]
fn accelerators_are_recognised_and_counted() {
    let product = |name: &str| json!({ "nvidia.com/gpu.product": name });
    let shared = |name: &str| json!({ "nvidia.com/gpu.product": name, "nvidia.com/gpu.replicas": "4" });
    let ascend = |name: &str| json!({ "node.kubernetes.io/npu.chip.name": name });
    let gpus = |count: &str| json!({ "nvidia.com/gpu": count });
    let npus = |count: &str| json!({ "huawei.com/Ascend910": count, "huawei.com/npu-core": "160" });
    let amd = json!({ "amd.com/gpu.product-name": "AMD_Instinct_MI300X_OAM" });
    let with_nics = json!({ "nvidia.com/gpu": "8", "nvidia.com/hostdev": "8", "nvidia.com/mlnxnics": "8" });
    let mut cache = cache();
    for (labels, resources, model, chip_milli, profile) in [
        (product("NVIDIA-H200"), gpus("8"), "NVH200S141", 8000, None),
        (product("NVIDIA-B200"), gpus("8"), "NVB200", 8000, None),
        (product("NVIDIA-A100-80GB-PCIe"), gpus("4"), "NVA100P80", 4000, None),
        (product("NVIDIA-Z9000"), gpus("8"), "GENGPU", 8000, None),
        (json!({}), gpus("8"), "GENGPU", 8000, None),
        (json!({ "causeway.network/chip": "NVL4" }), gpus("1"), "NVL4", 1000, None),
        (amd, json!({ "amd.com/gpu": "8" }), "AMMI300X", 8000, None),
        (product("NVIDIA-H100-80GB-HBM3"), with_nics, "NVH100S80", 8000, None),
        (product("NVIDIA-A100-SXM4-80GB-MIG-1g.10gb"), gpus("56"), "NVA100S80", 56 * 143, Some("1g.10gb")),
        (product("NVIDIA-A30"), json!({ "nvidia.com/mig-2g.12gb": "2" }), "NVA30", 1000, Some("2g.12gb")),
        (shared("Tesla-T4-SHARED"), gpus("8"), "NVT4", 2000, Some("shared-4")),
        (shared("Tesla-T4"), json!({ "nvidia.com/gpu.shared": "8" }), "NVT4", 2000, Some("shared-4")),
        (ascend("910B3"), npus("8"), "HWA910B3", 8000, None),
        (ascend("Ascend910"), npus("16"), "HWA910C", 8000, None),
        (json!({}), npus("8"), "GENNPU", 8000, None),
        (
            json!({}),
            json!({ "huawei.com/Ascend910B4": "8", "huawei.com/Ascend910B4-memory": "9" }),
            "HWA910B4",
            8000,
            None,
        ),
        (json!({}), json!({ "cambricon.com/mlu": "8" }), "GENNPU", 8000, None),
        (json!({}), json!({ "xilinx.com/fpga-xilinx_u250": "2" }), "XLU250", 2000, None),
    ] {
        add_node(&mut cache, "n", labels.clone(), resources.clone());
        let found = inventory_of(&cache, json!({}), vec![pool("p")]);
        let server = &found.servers["n"];
        let part = server.partitions.first().map(|part| part.profile.as_str());
        let chip = server.chip.as_ref().map_or("", |chip| chip.model.as_str());
        assert_eq!((chip, server.total.chip_milli, part), (model, chip_milli, profile), "{labels} {resources}");
        let has_note = found.notes.iter().any(|note| note.contains("chip_names"));
        assert_eq!(has_note, model.starts_with("GEN"), "{labels}: {:?}", found.notes);
    }
}

#[test]
fn a_gpu_node_whose_device_plugin_is_down_is_not_a_cpu_server() {
    let mut cache = cache();
    add_node(&mut cache, "n", json!({ "nvidia.com/gpu.product": "NVIDIA-H200" }), json!({ "nvidia.com/gpu": "0" }));
    let found = inventory_of(&cache, json!({}), vec![pool("p")]);
    assert!(found.servers.is_empty() && found.notes[0].contains("device plugin"), "{:?}", found.notes);
}

#[test]
fn a_node_with_faulty_gpus_stays_in_its_class_and_offers_the_rest() {
    let labels = json!({ "nvidia.com/gpu.product": "NVIDIA-H800" });
    let mut cache = cache();
    add_node(&mut cache, "healthy", labels.clone(), json!({ "nvidia.com/gpu": "8" }));

    for (capacity, allocatable, installed) in [(8, 7, 8), (8, 2, 8), (8, 0, 8), (7, 7, 8), (0, 0, 8), (4, 4, 4)] {
        add_node(&mut cache, "n", labels.clone(), json!({ "nvidia.com/gpu": capacity.to_string() }));
        cache.nodes.all.get_mut("n").unwrap().allocatable.insert("nvidia.com/gpu".to_owned(), allocatable);

        let server = &inventory_of(&cache, json!({}), vec![pool("p")]).servers["n"];
        assert_eq!(server.class, format!("nvh800s80-{installed}-64c-256g"));
        assert_eq!((server.total.chip_milli, server.free.chip_milli), (installed * 1000, allocatable * 1000));
        assert_eq!(server.note.contains("offers only"), allocatable < installed);
    }
}

#[test]
fn nodes_with_any_huge_page_size_are_servers() {
    let mut cache = cache();
    let pages = json!({ "hugepages-512Mi": "0", "hugepages-16Gi": "0", "attachable-volumes-aws-ebs": "25" });
    add_node(&mut cache, "n", json!({ "kubernetes.io/arch": "arm64" }), pages);
    assert_eq!(inventory_of(&cache, json!({}), vec![pool("p")]).servers["n"].class, "cpu-64c-256g-arm64");
}

#[test]
fn pools_come_from_labels_and_selectors() {
    let mut cache = cache();
    add_node(&mut cache, "a", json!({ "causeway.network/pool": "shared", "team": "x" }), json!({}));
    add_node(&mut cache, "b", json!({ "team": "y" }), json!({}));
    let members = |config, pools| {
        let servers = inventory_of(&cache, config, pools).servers;
        servers.into_values().map(|server| format!("{}:{}", server.id, server.pool)).collect::<Vec<_>>()
    };
    assert_eq!(members(json!({ "namespace": "tasks" }), Vec::new()), ["a:shared", "b:tasks"]);
    assert_eq!(members(json!({ "node_selector": { "team": "x" } }), Vec::new()), ["a:shared"]);
    let config = json!({ "pools": { "y": { "node_selector": { "team": "y" } } } });
    assert_eq!(members(config, vec![pool("shared"), pool("y")]), ["a:shared", "b:y"]);
}

/// Shaped like the slices of NVIDIA's DRA driver.
#[test]
fn dra_devices_are_counted_once_and_allocations_subtracted() {
    let mut cache = cache();
    add_node(&mut cache, "n", json!({}), json!({}));
    let device = |name: &str, kind: &str, parent: Option<&str>| {
        json!({ "name": name, "attributes": { "type": { "string": kind }, "uuid": { "string": name },
            "parentUUID": { "string": parent }, "productName": { "string": "NVIDIA A100 80GB PCIe" } } })
    };
    let gpu = |name: &str| device(name, "gpu", None);
    for (name, driver, generation, devices) in [
        ("outdated", "gpu.nvidia.com", 1, vec![gpu("9")]),
        ("current", "gpu.nvidia.com", 2, vec![gpu("0"), gpu("1"), gpu("2"), device("3", "mig", Some("2"))]),
        ("channels", "compute-domain.nvidia.com", 1, vec![json!({ "name": "channel-0" })]),
    ] {
        let spec = json!({ "nodeName": "n", "driver": driver, "pool": { "name": "n", "generation": generation }, "devices": devices });
        cache.slice(Change::Is(name.to_owned(), SliceFacts::of(&json!({ "spec": spec }))));
    }
    let result =
        |name: &str, admin| json!({ "driver": "gpu.nvidia.com", "pool": "n", "device": name, "adminAccess": admin });
    let claim =
        json!({ "status": { "allocation": { "devices": { "results": [result("0", false), result("1", true)] } } } });
    cache.allocation(Change::Is("x/c".to_owned(), AllocationFacts::of(&claim)));
    let server = &inventory_of(&cache, json!({}), vec![pool("p")]).servers["n"];
    assert_eq!((server.class.as_str(), server.free.chip_milli), ("nva100p80-2-64c-256g-dra", 1000));
}

/// Shaped like the slices of NVIDIA's driver with `DynamicMIG`.
#[test]
fn a_chip_with_possible_partitions_is_whole_and_free_until_one_is_allocated() {
    let mut cache = cache();
    add_node(&mut cache, "n", json!({}), json!({}));

    let device = |name: &str, kind: &str, attribute: &str, chip: &str| {
        json!({ "name": name, "consumesCounters": [{ "counterSet": chip, "counters": { "memory-slice-0": { "value": "1" } } }],
            "attributes": { "type": { "string": kind }, attribute: { "string": chip },
                "productName": { "string": "NVIDIA A100 80GB PCIe" } } })
    };
    let devices = [
        device("gpu-0", "gpu", "uuid", "a"),
        device("gpu-0-mig-1g", "mig", "parentUUID", "a"),
        device("gpu-1", "gpu", "uuid", "b"),
        device("gpu-1-mig-1g", "mig", "parentUUID", "b"),
    ];
    let spec = json!({ "nodeName": "n", "driver": "gpu.nvidia.com", "pool": { "name": "n" }, "devices": devices });
    cache.slice(Change::Is("s".to_owned(), SliceFacts::of(&json!({ "spec": spec }))));

    let result = json!({ "driver": "gpu.nvidia.com", "pool": "n", "device": "gpu-1-mig-1g" });
    let claim = json!({ "status": { "allocation": { "devices": { "results": [result] } } } });
    cache.allocation(Change::Is("x/c".to_owned(), AllocationFacts::of(&claim)));

    let server = &inventory_of(&cache, json!({}), vec![pool("p")]).servers["n"];
    assert_eq!((server.total.chip_milli, server.free.chip_milli), (2000, 1000));
}

#[test]
fn a_node_that_is_not_ready_is_dead_unless_it_is_joining_or_leaving() {
    let created = "2026-01-01T00:00:00Z";
    let later = "2026-01-02T00:00:00Z";
    let scaled_down = json!({ "taints": [{ "key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule" }] });

    let mut cache = cache();
    for (name, ready, since, spec) in [
        ("broken", "False", later, json!({})),
        ("drained", "Unknown", later, json!({ "unschedulable": true })),
        ("healthy", "True", later, json!({})),
        ("joining", "False", created, json!({})),
        ("scaled-down", "Unknown", later, scaled_down),
        ("silent", "Unknown", later, json!({})),
    ] {
        let status = json!({ "allocatable": { "cpu": "64", "memory": "256Gi" },
            "conditions": [{ "type": "Ready", "status": ready, "lastTransitionTime": since }] });
        let node =
            json!({ "metadata": { "name": name, "creationTimestamp": created }, "spec": spec, "status": status });
        cache.node(Change::Is(name.to_owned(), Some(NodeFacts::of(&serde_json::from_value(node).unwrap()))));
    }

    let dead = inventory_of(&cache, json!({}), vec![pool("p")]).dead;
    assert_eq!(Vec::from_iter(dead.keys()), ["broken", "silent"]);
}

#[test]
fn limits_list_the_amounts_of_chips_that_a_class_can_allocate() {
    let a100 = json!({ "nvidia.com/gpu.product": "NVIDIA-A100-SXM4-80GB" });
    let shared = json!({ "nvidia.com/gpu.product": "Tesla-T4-SHARED", "nvidia.com/gpu.replicas": "4" });
    let mut cache = cache();
    for (labels, resources, expected) in [
        (json!({}), json!({}), vec![]),
        (a100.clone(), json!({ "nvidia.com/gpu": "2" }), vec![1000, 2000]),
        (a100, json!({ "nvidia.com/mig-1g.10gb": "3" }), vec![143, 286, 429]),
        (shared, json!({ "nvidia.com/gpu": "8" }), vec![250]),
    ] {
        add_node(&mut cache, "n", labels, resources);
        let limits = inventory_of(&cache, json!({}), vec![pool("p")]).limits(&PoolLimits::default());
        assert_eq!(limits["p"].chip_amounts.values().flatten().copied().collect::<Vec<u64>>(), expected);
    }
}
