//! Accelerators on a plain machine, with stand-ins for the vendors' tools and device nodes. Needs root, for `mknod`.

use super::secrets::ok;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, shell_task, submit};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use serde_json::{Value, json};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Prints the device nodes that the run can open for reading and writing, and the visibility variables.
const REPORT: &str = r#"for node in /dev/nvidia* /dev/davinci* /dev/kfd /dev/dri/*; do
    if [ -c $node ] && true <> $node; then printf '%s ' ${node#/dev/}; fi
done
echo "cuda=${CUDA_VISIBLE_DEVICES-unset} ascend=${ASCEND_RT_VISIBLE_DEVICES-unset} hip=${HIP_VISIBLE_DEVICES-unset}${ROCR_VISIBLE_DEVICES+ rocr}""#;

pub(super) fn script(path: &Path, text: &str) {
    std::fs::write(path, format!("#!/bin/sh\n{text}\n")).unwrap();
    std::fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}

/// Creates copies of `/dev/zero` that only root and one group may open, like real render nodes.
pub(super) fn nodes(dir: &Path, names: &[&str]) {
    for path in names.iter().map(|name| dir.join(name)) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        mknod(&path, SFlag::S_IFCHR, Mode::empty(), makedev(1, 5)).expect("root, and a temporary folder without nodev");
        std::os::unix::fs::chown(&path, None, Some(4242)).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o660)).unwrap();
    }
}

/// Three H800 whose minor numbers differ from their order, and a chip that the dictionary lacks. Returns the settings.
pub(super) fn nvidia(dir: &Path) -> String {
    let gpus = [("NVIDIA H800", "a", 2), ("NVIDIA H800", "b", 0), ("NVIDIA H800", "c", 1), ("NVIDIA Z9", "d", 3)];
    let gpus = gpus.map(|(name, id, minor)| {
        format!(
            "GPU 00000000:0{id}:00.0\n    Product Name : {name}\n    GPU UUID : GPU-{id}\n    Minor Number : {minor}\n"
        )
    });
    script(&dir.join("nvidia-smi"), &format!("echo '{}'", gpus.concat()));
    nodes(dir, &["nvidia0", "nvidia1", "nvidia2", "nvidia3", "nvidiactl", "nvidia-uvm"]);
    format!("chip_tools_dir = {dir:?}\nchip_devices_dir = {dir:?}\n")
}

/// A pool with one class for each of `chips`, given as its `chip` line and its thousandths.
pub(super) fn pool(chips: &[(&str, u32)]) -> String {
    let classes = chips.iter().enumerate().map(|(index, (chip, milli))| {
        format!(
            "[[pools.classes]]\nname = 'c{index}'\ncpu_model = 'INX8480P'\nservers = 1\n{chip}\nper_server = \
            {{ cpu_milli = 8000, memory_bytes = 8589934592, storage_bytes = 8589934592, chip_milli = {milli} }}\n"
        )
    });
    "[[pools]]\nname = 'main'\nbackend = 'local'\nclass = 'GC'\nfirmness = 'held'\n".to_owned()
        + &classes.collect::<String>()
}

pub(super) async fn start(ring: &Ring, task: &Value) -> String {
    let accepted = submit(&ring.client(0).unwrap(), task, task["name"].as_str().unwrap()).await.unwrap();
    accepted["id"].as_str().unwrap().to_owned()
}

/// Waits for a whole line in the task's standard output, and returns all of that.
pub(super) async fn printed(ring: &Ring, id: &str) -> String {
    let read = async || {
        let log = causeway(&ring.nodes[0].data_dir, &["task", "logs", id, "--stdout"]).unwrap().stdout;
        String::from_utf8(log).unwrap()
    };
    ring.wait_for_value(&format!("a line from task {id}"), read, |log| log.ends_with('\n')).await
}

/// Starts a task that keeps its chips and tries to choose others. Returns its id and its report.
async fn hold(ring: &Ring, name: &str, gpus: Option<&str>) -> (String, String) {
    let mut task = shell_task(name, &format!("{REPORT}; sleep 60"), &[]);
    task["env"] = json!({ "CUDA_VISIBLE_DEVICES": "0,1,2", "ROCR_VISIBLE_DEVICES": "1" });
    task["resources"]["gpus"] = json!(gpus);
    let id = start(ring, &task).await;
    let report = printed(ring, &id).await.trim().to_owned();
    (id, report)
}

fn doctor(ring: &Ring) -> String {
    String::from_utf8(causeway(&ring.nodes[0].data_dir, &["doctor", "-o", "json"]).unwrap().stdout).unwrap()
}

pub(super) async fn node(settings: &str, pool: String) -> Ring {
    let extra = format!("[adapters.local]\nimage_engine = 'off'\n{settings}");
    Ring::start(RingOptions { nodes: 1, extra, pools: vec![Some(pool)], ..RingOptions::default() }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detected_gpus_are_offered_and_each_run_opens_only_its_own() {
    let dir = tempfile::tempdir().unwrap();
    script(&dir.path().join("npu-smi"), "echo 'dcmi module initialize failed'; exit 1");
    let mut ring = node(&nvidia(dir.path()), pool(&[("", 0)])).await;
    let findings = doctor(&ring);
    for part in
        ["3 x NVIDIA H800 (NVH800S80)", "1 x NVIDIA Z9 (GENGPU)", "NVIDIA Z9=CODE", "dcmi module initialize failed"]
    {
        assert!(findings.contains(part), "{part}: {findings}");
    }

    let with = |nodes: &str, ids: &str| format!("nvidia-uvm {nodes} nvidiactl cuda={ids} ascend=unset hip=unset");
    let (first, report) = hold(&ring, "two", Some("H800:2")).await;
    assert_eq!(report, with("nvidia0 nvidia2", "0,1"));
    assert_eq!(hold(&ring, "none", None).await.1, "cuda= ascend= hip=unset");

    ring.kill_and_restart(0).await.unwrap();
    for name in ["half", "other-half"] {
        assert_eq!(hold(&ring, name, Some("0.5")).await.1, with("nvidia1", "0"));
    }
    ok(&ring, 0, &format!("task cancel {first} --yes"));
    ended(&ring.client(0).unwrap(), &first, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(hold(&ring, "next", Some("H800:1")).await.1, with("nvidia2", "0"));

    // A chip that is out of service and in use is subtracted once.
    let client = ring.client(0).unwrap();
    let free =
        async || client.get("/v1/pools/main/inventory", vec![]).await.unwrap()["pool"]["classes"][0]["free"].clone();
    ok(&ring, 0, "host exclude @node --chip GPU-a --reason test");
    assert_eq!(free().await["chip_milli"], 1000);
    ok(&ring, 0, "task cancel next --yes");
    assert_eq!(hold(&ring, "last", Some("H800:1")).await.1, with("nvidia0", "0"));
    assert_eq!(free().await["chip_milli"], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ascend_and_amd_chips_are_renumbered_and_declared_chips_get_no_device() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let table = "NPU ID  Chip ID  Chip Logic ID  Chip Name\n3  0  0  Ascend 910B3\n\
        4  0  1  Ascend 910B3\n4  1  -  Mcu\n5  0  2  Ascend 910B3";
    let health = |card, status| format!("'info -t health -i {card} -c 0') echo 'Health Status : {status}';;");
    let healths = [health(3, "Alarm"), health(4, "OK"), health(5, "Warning")].concat();
    script(&dir.join("npu-smi"), &format!("case \"$*\" in 'info -m') echo '{table}';; {healths} *) exit 2;; esac"));
    let gpus = json!([{ "asic": { "market_name": "Aqua Vanjaram" }, "bus": { "bdf": "0000:c5:00.0" } }]);
    script(&dir.join("amd-smi"), &format!("echo '{gpus}'"));
    nodes(dir, &["davinci3", "davinci4", "davinci5", "davinci_manager", "kfd", "dri/renderD128", "dri/renderD136"]);
    std::fs::create_dir(dir.join("dri/by-path")).unwrap();
    std::os::unix::fs::symlink("../renderD136", dir.join("dri/by-path/pci-0000:c5:00.0-render")).unwrap();
    let settings =
        format!("chip_tools_dir = {dir:?}\nchip_devices_dir = {dir:?}\nchip_models = ['Aqua Vanjaram=AMMI300X']");
    let chips = [
        ("chip = { model = 'HWA910B3', kind = 'NPU' }", 2000),
        ("chip = { model = 'AMMI300X', kind = 'GPU' }", 1000),
        ("chip = { model = 'NVH800S80', kind = 'GPU' }", 8000),
    ];
    let ring = node(&settings, pool(&chips)).await;

    for (gpus, expected) in [("910B3:0.5", "cannot allocate 0.5 chips"), ("T4", "has AMMI300X, HWA910B3, NVH800S80")] {
        let mut task = shell_task("refused", "true", &[]);
        task["resources"]["gpus"] = json!(gpus);
        let plan = ring.client(0).unwrap().post("/v1/plans", task).await.unwrap().to_string();
        assert!(plan.contains(expected), "{plan}");
    }

    for (name, gpus, expected) in [
        ("first", "910B3:1", "davinci4 davinci_manager cuda=unset ascend=0 hip=unset"),
        ("second", "910B3:1", "davinci5 davinci_manager cuda=unset ascend=0 hip=unset"),
        ("amd", "MI300X:1", "kfd dri/renderD136 cuda=unset ascend=unset hip=unset"),
        ("declared", "H800:8", "cuda=unset ascend= hip="),
    ] {
        assert_eq!(hold(&ring, name, Some(gpus)).await.1, expected);
    }
    assert!(doctor(&ring).contains("chip 3 of the node's machine is quarantined: npu-smi reports Alarm"));
    let findings = doctor(&ring);
    assert!(findings.contains("chips local") && findings.contains("chip NVH800S80 was not detected"), "{findings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn described_chips_are_assigned_and_tested_and_missing_ones_are_not_offered() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    nodes(dir, &["gpu", "cap1", "cap2", "infiniband/uverbs0", "infiniband/umad0"]);
    let node_at = |name: &str| json!({ "path": format!("/dev/chip/{name}"), "hostPath": dir.join(name) });
    let slice = |id: &str, cap: &str| json!({ "name": id, "containerEdits": { "deviceNodes": [node_at("gpu"), node_at(cap)] } });
    let spec = json!({ "cdiVersion": "0.5.0", "kind": "vendor.example/chip", "devices": [slice("a", "cap1"), slice("b", "cap2")] });
    std::fs::write(dir.join("vendor.json"), spec.to_string()).unwrap();
    let settings = format!(
        "chip_tools_dir = {dir:?}\nchip_devices_dir = {dir:?}\n[adapters.local.devices]\nrequired = true\ncdi_dirs = [{dir:?}]\n\
        chips = [{{ model = 'T4', cdi = ['vendor.example/chip'], env = {{ OWN = '{{ids}}/{{indices}}' }} }}]\n"
    );
    let chips =
        [("chip = { model = 'NVT4', kind = 'GPU' }", 2000), ("chip = { model = 'NVH800S80', kind = 'GPU' }", 8000)];
    let ring = node(&settings, pool(&chips)).await;

    let report = causeway(&ring.nodes[0].data_dir, &["doctor", "--chips", "-o", "json"]).unwrap().stdout;
    let report = String::from_utf8(report).unwrap();
    assert!(report.contains("opened /dev/chip/gpu /dev/chip/cap1 /dev/chip/cap2 /dev/infiniband/uverbs0"), "{report}");
    assert!(report.contains("NVH800S80 was not detected, so it is not offered"), "{report}");
    assert!(!report.contains("chips main/c1"), "{report}");

    for (name, expected) in [("first", "a/0 cap1 gpu uverbs0"), ("second", "b/0 cap2 gpu uverbs0")] {
        let mut task = shell_task(name, "echo $OWN $(ls /dev/chip) $(ls /dev/infiniband); sleep 60", &[]);
        task["resources"]["gpus"] = json!("16GB:1");
        let id = start(&ring, &task).await;
        assert_eq!(printed(&ring, &id).await.trim(), expected);
    }
}
