//! Tests against responses of a real vCenter that the simulator of govmomi does not give. Their shapes follow
//! `vim25/types/types.go` of govmomi.

use super::*;
use crate::vmware::cloning::size_elements;
use crate::vmware::convert::MachineSize;
use crate::vmware::machine::runner_script;
use adapter_contract::contract::AdapterHealth;
use adapter_contract::ticket::RunnerTicket;

fn key(number: u8) -> RunKey {
    RunKey { task: TaskId([number; 16]), fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 } }
}

fn fault(kind: &str, fields: &str) -> String {
    format!(
        r#"<Fault><faultstring>refused</faultstring><detail><{kind}Fault xsi:type="{kind}">{fields}</{kind}Fault></detail></Fault>"#
    )
}

/// Replaces the response to requests for properties of `kind` that include `property`.
fn report(vcenter: &Mutex<VCenter>, kind: &'static str, property: &'static str, objects: String) {
    vcenter.lock().unwrap().script = Some(Box::new(move |request| {
        let set = request.child("specSet")?.child("propSet")?;
        let is_it = set.text_at("type") == kind && set.all("pathSet").any(|path| path.text == property);
        is_it.then(|| format!("<returnval>{objects}</returnval>"))
    }));
}

fn sent(vcenter: &Mutex<VCenter>, method: &str) -> Vec<Element> {
    vcenter.lock().unwrap().requests.iter().filter(|request| request.name == method).cloned().collect()
}

fn children(element: &Element) -> Vec<&str> {
    let mut names: Vec<&str> = element.children.iter().map(|child| child.name.as_str()).collect();
    names.dedup();
    names
}

async fn health_until(adapter: &VmwareAdapter, ready: bool, note: &str) {
    let is_it = |health: AdapterHealth| health.ready == ready && health.notes.join("\n").contains(note);
    timing::until!(is_it(adapter.health().await), "{note:?} in {:?}", adapter.health().await);
}

/// A host with a passed-through network card, an on-board graphics chip and two passed-through cards of NVIDIA.
fn host_with(device_id: u16, name: &str) -> String {
    let device = |id: &str, class: u16, vendor: u16, device: u16, name: &str| {
        format!(
            "<d><id>{id}</id><classId>{class}</classId><vendorId>{vendor}</vendorId><deviceId>{device}</deviceId>\
             <deviceName>{name}</deviceName></d>"
        )
    };
    let devices = [
        device("a", 0x0200, 0x15b3, 0x1017, "ConnectX-5"),
        device("b", 0x0300, 0x102b, 0x0536, "G200eW3"),
        device("c", 0x0302, 0x10de, device_id, name),
        device("d", 0x0302, 0x10de, device_id, name),
    ];
    let passed = ["a", "c", "d"].map(|id| format!("<p><id>{id}</id><passthruActive>true</passthruActive></p>"));
    object("host-1", &[("hardware.pciDevice", &devices.concat()), ("config.pciPassthruInfo", &passed.concat())])
}

#[tokio::test]
async fn a_machine_with_discovered_chips_gets_their_id_reserved_memory_and_an_mmio_window() {
    let (vcenter, port) = vcenter().await;
    report(&vcenter, "HostSystem", "hardware.pciDevice", host_with(0x20b2, "GA100 [A100 SXM4 80GB]"));
    let adapter = plugin(port);
    let class = adapter.inventory().await.unwrap().remove(0).classes.remove(0);
    assert_eq!((class.chip.unwrap().model.as_str(), class.per_server.chip_milli), ("NVA100S80", 2000));
    let need = Quantity { chip_milli: 2000, ..small().need };
    adapter.make(&MachineSpec { need, ..small() }).await.unwrap();
    vcenter.lock().unwrap().cloned = true;
    let marks = adapter.find_and_resume(TAG).await.unwrap().unwrap().extra;
    assert_eq!([&marks["pciPassthru.use64bitMMIO"], &marks["pciPassthru.64bitMMIOSizeGB"]], ["TRUE", "512"]);
    let request = sent(&vcenter, "ReconfigVM_Task").remove(0);
    let spec = request.child("spec").unwrap();
    // A vCenter rejects elements that are not in the order of its schema.
    let order = "annotation numCPUs numCoresPerSocket memoryMB deviceChange extraConfig memoryReservationLockedToMax";
    assert_eq!(children(spec).join(" "), order);
    let ids = spec.all("deviceChange").map(|change| change.text_at("device.backing.allowedDevice.deviceId"));
    assert_eq!(ids.collect::<Vec<_>>(), ["8370"; 2]);
}

#[tokio::test]
async fn an_unknown_card_is_offered_as_a_generic_gpu_until_it_is_named() {
    let (vcenter, port) = vcenter().await;
    report(&vcenter, "HostSystem", "hardware.pciDevice", host_with(0x2237, "GA102GL [A10G]"));
    let model =
        async |adapter: &VmwareAdapter| adapter.inventory().await.unwrap()[0].classes[0].chip.clone().unwrap().model;
    let adapter = plugin(port);
    assert_eq!(model(&adapter).await, "GENGPU");
    health_until(&adapter, true, r#"chip_names = { "10de:2237" = "MODEL" }"#).await;
    let named = plugin_with(port, "me", json!({ "chip_names": { "pool": { "10de:2237": "A10" } } }));
    assert_eq!(model(&named).await, "NVA10");
}

#[tokio::test]
async fn a_run_gets_memory_for_its_guest_and_a_machine_gets_what_it_requests() {
    for (limit_ms, requested_mb, expected) in [(Some(1), 256, "1024"), (Some(1), 4096, "4608"), (None, 256, "256")] {
        let (vcenter, port) = vcenter().await;
        let adapter = plugin(port);
        let need = Quantity { memory_bytes: requested_mb << 20, ..small().need };
        adapter.make(&MachineSpec { need, limit_ms, ..small() }).await.unwrap();
        vcenter.lock().unwrap().cloned = true;
        adapter.find_and_resume(TAG).await.unwrap();
        let request = sent(&vcenter, "ReconfigVM_Task").remove(0);
        assert_eq!(request.text_at("spec.memoryMB"), expected);
        assert_eq!(request.text_at("spec.memoryReservationLockedToMax"), "");
    }
}

#[test]
fn processors_are_a_multiple_of_the_cores_per_socket_and_fit_the_sockets() {
    for (cpus, cores) in [(1, 1), (3, 1), (128, 1), (192, 2), (129, 3), (131, 131)] {
        let elements = size_elements(&MachineSize { cpus, memory_mb: 4, devices: 0 });
        assert!(elements.contains(&format!("<numCoresPerSocket>{cores}<")), "{elements}");
    }
}

#[tokio::test]
async fn vapp_settings_are_removed_only_if_they_would_hide_user_data() {
    for (settings, user_data, expected) in [("<property/>", "#!", "true"), ("<property/>", "", ""), ("", "#!", "")] {
        let (vcenter, port) = vcenter().await;
        report(&vcenter, "VirtualMachine", "config.vAppConfig", object("vm-0", &[("config.vAppConfig", settings)]));
        plugin(port).make(&MachineSpec { user_data, ..small() }).await.unwrap();
        assert_eq!(sent(&vcenter, "CloneVM_Task")[0].text_at("spec.config.vAppConfigRemoved"), expected);
    }
}

#[test]
fn a_run_works_on_a_disk_and_powers_off_even_if_its_folder_cannot_be_made() {
    let ticket = RunnerTicket {
        run: "run".to_owned(),
        url: String::new(),
        token: String::new(),
        ca_pem: String::new(),
        linger_ms: 0,
    };
    assert!(runner_script(TAG, &config(0, json!({})), ticket.variables()).contains("mktemp -d '/var/tmp'/"));
    let folder = tempfile::tempdir().unwrap();
    let run = |name: &str| {
        let config = config(0, json!({ "runner": "pwd", "run_dir": folder.path().join(name) }));
        // The script must not reach the real `poweroff`.
        let script = runner_script(TAG, &config, ticket.variables()).replace("poweroff", "echo off");
        String::from_utf8(std::process::Command::new("sh").args(["-c", &script]).output().unwrap().stdout).unwrap()
    };
    let output = run("it's new");
    assert!(output.contains("/it's new/causeway.") && output.ends_with("\noff\n"), "{output}");
    std::fs::write(folder.path().join("file"), "").unwrap();
    assert_eq!(run("file"), "off\n");
}

#[tokio::test]
async fn a_refused_password_is_sent_once_until_it_changes() {
    let (vcenter, port) = vcenter().await;
    vcenter.lock().unwrap().script =
        Some(Box::new(|request| (request.text_at("password") == "secret").then(|| fault("InvalidLogin", ""))));
    let adapter = plugin(port);
    health_until(&adapter, false, "refused the login of causeway: InvalidLogin").await;
    for error in [adapter.inventory().await.unwrap_err(), adapter.status(key(1)).await.unwrap_err()] {
        assert_eq!((error.reason.code, error.retryable), (ReasonCode::AdapterDown, true), "{error}");
    }
    assert_eq!(sent(&vcenter, "Login").len(), 1);
    adapter.soap.credentials.bring("vcenter", Secret::new(b"corrected".to_vec()));
    health_until(&adapter, true, "simulated").await;
}

#[tokio::test]
async fn health_follows_a_vcenter_that_fails_after_the_login() {
    let (vcenter, port) = vcenter().await;
    let adapter = plugin(port);
    health_until(&adapter, true, "simulated").await;
    vcenter.lock().unwrap().script = Some(Box::new(|_| Some("<broken".to_owned())));
    health_until(&adapter, false, "HTTP 200").await;
    vcenter.lock().unwrap().script = None;
    health_until(&adapter, true, "simulated").await;
}

#[tokio::test]
async fn a_missing_privilege_is_named() {
    let (vcenter, port) = vcenter().await;
    let refusal = fault("NoPermission", "<privilegeId>VApp.ApplicationConfig</privilegeId>");
    vcenter.lock().unwrap().script =
        Some(Box::new(move |request| (request.name == "CloneVM_Task").then(|| refusal.clone())));
    let error = plugin(port).make(&small()).await.unwrap_err();
    assert!(error.reason.detail.contains("lacks the privilege VApp.ApplicationConfig"), "{error}");
}

#[tokio::test]
async fn an_unreachable_machine_is_not_taken_for_gone() {
    let (vcenter, port) = vcenter().await;
    let (adapter, tag) = (plugin(port), tag_of(key(2)));
    adapter.make(&MachineSpec { tag: &tag, ..small() }).await.unwrap();
    vcenter.lock().unwrap().cloned = true;
    assert_eq!(adapter.status(key(2)).await.unwrap().unwrap().state, RunState::Running);
    let marks = vcenter.lock().unwrap().marks.clone();
    let file = format!("/vmfs/volumes/ds/{tag}/{tag}.vmx");
    for (name, state, marks, is_indexed) in [
        (&tag, "inaccessible", "", true),
        (&tag, "invalid", "", false),
        (&file, "inaccessible", "", false),
        (&tag, "disconnected", marks.as_str(), true),
    ] {
        let properties = [
            ("name", name.as_str()),
            ("runtime.connectionState", state),
            ("runtime.powerState", "poweredOff"),
            ("config.extraConfig", marks),
        ];
        report(&vcenter, "VirtualMachine", "name", object("vm-1", &properties));
        vcenter.lock().unwrap().cloned = is_indexed;
        for error in [adapter.status(key(2)).await.unwrap_err(), adapter.remove(key(2)).await.unwrap_err()] {
            assert!(error.retryable && error.reason.detail.contains(state), "{error}");
        }
        let listed: Vec<RunState> = adapter.list().await.unwrap().into_iter().map(|run| run.state).collect();
        assert_eq!(listed, [RunState::Running], "{state}");
    }
    assert!(!vcenter.lock().unwrap().deleted);
}

#[tokio::test]
async fn a_waiting_run_names_its_step() {
    let (vcenter, port) = vcenter().await;
    let (adapter, tag) = (plugin(port), tag_of(key(3)));
    let detail = async || adapter.waiting(key(3)).await.unwrap().map(|reason| reason.detail).unwrap_or_default();
    assert_eq!(detail().await, "");
    adapter.make(&MachineSpec { tag: &tag, ..small() }).await.unwrap();
    for (info, expected) in [
        ("<name>CloneVM_Task</name><state>running</state><progress>42</progress>", "cloning the template (42%)"),
        (
            "<name>PowerOnVM_Task</name><state>queued</state>",
            "powering the machine on: the vCenter has queued the task",
        ),
    ] {
        report(&vcenter, "Task", "info", object("clone", &[("info", info)]));
        assert_eq!(detail().await, expected);
    }
    vcenter.lock().unwrap().script = None;
    vcenter.lock().unwrap().cloned = true;
    adapter.status(key(3)).await.unwrap();
    assert!(detail().await.contains("waiting for the guest to boot"));
    vcenter.lock().unwrap().on = false;
    assert_eq!(detail().await, "");
}
