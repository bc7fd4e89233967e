//! Tests XML parsing and escaping, and resumable provisioning against a simulated vCenter.

mod machines;
mod production;

use super::adapter::VmwareAdapter;
use super::config::Config;
use super::convert::Converter;
use super::machine::{Machine, MachineSpec, uuid_of};
use super::soap::{Soap, action_for};
use super::xml::{Element, escaped, parse};
use crate::southbound::{Endpoint, tag_of};
use adapter_contract::chips::ChipCatalog;
use adapter_contract::contract::{Adapter as _, RunKey, RunState};
use adapter_contract::vault::Secret;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::resource::{Firmness, PoolSpec, Quantity};
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

#[test]
fn xml_parsing_strips_prefixes_and_decodes_entities() {
    let root =
        parse(r#"<?xml version="1.0"?><a:x xmlns:a="u"><a:y xsi:type="b:z">1 &lt; 2 &amp; &#x4e00;</a:y><e/></a:x>"#);
    let root = root.unwrap();
    assert_eq!(root.name, "x");
    assert_eq!(root.text_at("y"), "1 < 2 & 一");
    assert_eq!(root.child("y").unwrap().attributes["type"], "b:z");
    assert!(root.child("e").is_some() && root.child("n").is_none());
    for wrong in ["", "<a>", "<a></b>", "<!DOCTYPE a><a/>", &"<a>".repeat(100)] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
    assert_eq!(escaped("<a&'\">"), "&lt;a&amp;&apos;&quot;&gt;");
}

#[test]
fn parsed_xml_is_written_back_with_its_types() {
    let read = parse(r#"<spec><a xmlns:x="u" x:type="T"><b>1 &lt; 2</b><c/></a></spec>"#).unwrap();
    assert_eq!(read.written("to"), r#"<to><a xsi:type="T"><b>1 &lt; 2</b><c></c></a></to>"#);
}

#[test]
fn vcenter_7_and_later_use_api_version_7() {
    let (old, new) = ("urn:vim25/6.5", "urn:vim25/7.0");
    assert_eq!(["", "6.7.3", "7.0.0.0", "10.0"].map(action_for), [old, old, new, new]);
}

#[test]
fn a_tag_is_always_the_same_uuid() {
    assert_eq!(uuid_of("causeway-1"), uuid_of("causeway-1"));
    assert_ne!(uuid_of("causeway-1"), uuid_of("causeway-2"));
    assert_eq!(uuid_of("causeway-1").len(), 36);
    assert_eq!(&uuid_of("causeway-1")[14..15], "8");
}

/// A simulated vCenter with one template. A clone finishes when the test sets `cloned`.
#[derive(Default)]
struct VCenter {
    clones: u32,
    /// Whether the clone has finished.
    cloned: bool,
    name: String,
    marks: String,
    on: bool,
    /// The size of the disk in KiB, after an edit.
    disk_kib: Option<String>,
    has_tools: bool,
    deleted: bool,
    requests: Vec<Element>,
    /// Overrides the responses to some requests.
    script: Option<Script>,
}

type Script = Box<dyn Fn(&Element) -> Option<String> + Send>;

fn object(id: &str, properties: &[(&str, &str)]) -> String {
    let mut sets = String::new();
    for (name, value) in properties {
        let _ = write!(sets, "<propSet><name>{name}</name><val>{value}</val></propSet>");
    }
    format!("<objects><obj>{id}</obj>{sets}</objects>")
}

impl VCenter {
    fn mark(&mut self, spec: Option<&Element>) {
        for option in spec.into_iter().flat_map(|spec| spec.all("extraConfig")) {
            let (key, value) = (option.text_at("key"), escaped(option.text_at("value")));
            let _ = write!(self.marks, "<o><key>{key}</key><value>{value}</value></o>");
        }
    }

    fn respond(&mut self, request: &str) -> String {
        let envelope = parse(request).unwrap();
        let method = &envelope.child("Body").unwrap().children[0];
        self.requests.push(method.clone());
        if let Some(response) = self.script.as_ref().and_then(|script| script(method)) {
            return response;
        }
        let spec = method.child("spec");
        let response = match method.name.as_str() {
            "RetrieveServiceContent" => "<about><fullName>simulated</fullName></about>".to_owned(),
            "CreateContainerView" => "view".to_owned(),
            "CreateFilter" => "filter".to_owned(),
            "WaitForUpdatesEx" => format!(
                "<version>1</version><filterSet><objectSet><kind>modify</kind><obj>vm-1</obj><changeSet><name>name</name>\
                 <val>{}</val></changeSet></objectSet></filterSet>",
                self.name
            ),
            "FindByUuid" if self.cloned && !self.deleted => "vm-1".to_owned(),
            "CloneVM_Task" => {
                self.clones += 1;
                method.text_at("name").clone_into(&mut self.name);
                self.mark(spec.and_then(|spec| spec.child("config")));
                "clone".to_owned()
            }
            "ReconfigVM_Task" => {
                self.mark(spec);
                let edit = spec.and_then(|spec| spec.all("deviceChange").find(|it| it.text_at("operation") == "edit"));
                self.disk_kib =
                    edit.map(|edit| edit.text_at("device.capacityInKB").to_owned()).or(self.disk_kib.take());
                "change".to_owned()
            }
            "PowerOnVM_Task" => {
                self.on = true;
                "change".to_owned()
            }
            "PowerOffVM_Task" => {
                self.on = false;
                "change".to_owned()
            }
            "Destroy_Task" => {
                self.deleted = true;
                "change".to_owned()
            }
            "RetrievePropertiesEx" => self.properties(method),
            _ => return String::new(),
        };
        format!("<returnval>{response}</returnval>")
    }

    fn properties(&self, method: &Element) -> String {
        let power = if self.on { "poweredOn" } else { "poweredOff" };
        let disk = format!(
            r#"<d xsi:type="VirtualDisk"><backing><datastore type="Datastore">s</datastore></backing><capacityInKB>{}</capacityInKB></d>"#,
            self.disk_kib.as_deref().unwrap_or("1048576")
        );
        match (method.text_at("specSet.propSet.type"), method.text_at("specSet.objectSet.obj")) {
            ("Task", "clone") if !self.cloned => object("clone", &[("info", "<state>running</state>")]),
            ("Task", task) => object(task, &[("info", "<state>success</state>")]),
            ("ClusterComputeResource", _) => object("domain-c1", &[("name", "cluster"), ("host", "<h>host-1</h>")]),
            ("HostSystem", _) => object(
                "host-1",
                &[("summary.hardware.numCpuCores", "8"), ("summary.hardware.memorySize", "34359738368")],
            ),
            ("VirtualMachine", "vm-1") => object(
                "vm-1",
                &[
                    ("name", self.name.as_str()),
                    ("runtime.powerState", power),
                    ("config.extraConfig", self.marks.as_str()),
                    ("config.hardware.device", disk.as_str()),
                    ("guest.toolsRunningStatus", if self.has_tools { "guestToolsRunning" } else { "" }),
                ],
            ),
            _ => {
                let there = self.clones > 0 && !self.deleted;
                let clone = if there { object("vm-1", &[("name", self.name.as_str())]) } else { String::new() };
                object("vm-0", &[("name", "template")]) + &clone
            }
        }
    }
}

/// Serves one request per connection.
async fn serve(listener: TcpListener, vcenter: Arc<Mutex<VCenter>>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut read: Vec<u8> = Vec::new();
        let request = loop {
            let text = String::from_utf8_lossy(&read).to_lowercase();
            let length =
                text.split_once("content-length: ").and_then(|(_, rest)| rest.lines().next()?.parse::<usize>().ok());
            let body = text.find("\r\n\r\n").map(|end| end + 4);
            if let (Some(body), Some(length)) = (body, length)
                && read.len() - body >= length
            {
                break String::from_utf8(read.split_off(body)).unwrap();
            }
            if stream.read_buf(&mut read).await.unwrap_or(0) == 0 {
                break String::new();
            }
        };
        if request.is_empty() {
            continue;
        }
        let response = vcenter.lock().unwrap().respond(&request);
        let response =
            if response.starts_with("<Fault") { response } else { format!("<Response>{response}</Response>") };
        let body = format!("<Envelope><Body>{response}</Body></Envelope>");
        let head =
            "HTTP/1.1 200 OK\r\nconnection: close\r\nset-cookie: vmware_soap_session=1; Path=/\r\ncontent-length: ";
        let _ = stream.write_all(format!("{head}{}\r\n\r\n{body}", body.len()).as_bytes()).await;
    }
}

/// The adapter that a plugin process would have for the vCenter at `port`.
fn plugin(port: u16) -> Arc<VmwareAdapter> {
    plugin_with(port, "me", json!({}))
}

/// The default configuration with the keys of `changes`.
fn config(port: u16, changes: Value) -> Config {
    let mut config = json!({
        "url": format!("http://127.0.0.1:{port}/sdk"), "insecure": true, "user": "causeway", "credential": "vcenter",
        "runner": "/runner", "verb_ms": 100, "poll_ms": 10,
        "classes": [{ "pool": "pool", "class": "node", "cluster": "cluster", "template": "template" }],
    });
    config.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    serde_json::from_value(config).unwrap()
}

/// Like `plugin`, for the node `owner`.
fn plugin_with(port: u16, owner: &str, changes: Value) -> Arc<VmwareAdapter> {
    let config = config(port, changes);
    let pool: PoolSpec = serde_json::from_value(json!({
        "name": "pool", "backend": "vmware", "class": "GC", "classes": [], "firmness": Firmness::Estimate,
    }))
    .unwrap();
    let soap = Soap::new(config.clone(), Endpoint::new(&config.endpoint(), Duration::from_secs(5)).unwrap());
    soap.credentials.bring("vcenter", Secret::new(b"secret".to_vec()));
    let rules = Converter::open(None).unwrap();
    let catalog = ChipCatalog::new(&config.chip_names, &[]).unwrap();
    let owner = Some(owner.to_owned());
    Arc::new_cyclic(|weak_self| VmwareAdapter::new(soap, config, vec![pool], rules, catalog, owner, weak_self.clone()))
}

async fn vcenter() -> (Arc<Mutex<VCenter>>, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let vcenter = Arc::new(Mutex::new(VCenter::default()));
    tokio::spawn(serve(listener, Arc::clone(&vcenter)));
    (vcenter, port)
}

/// The host's 32 GiB less the default for a guest system.
const HOST_MEMORY_BYTES: u64 = (32 << 30) - (512 << 20);
const TAG: &str = "causeway-1";

fn small() -> MachineSpec<'static> {
    let need = Quantity { cpu_milli: 1500, ..Quantity::default() };
    MachineSpec {
        tag: TAG,
        pool: "pool",
        class: "node",
        need,
        template: None,
        user_data: "",
        volumes: &[],
        limit_ms: None,
    }
}

fn state(found: Option<Machine>) -> Option<RunState> {
    found.map(|machine| machine.state())
}

#[tokio::test]
async fn clone_that_outlasts_its_call_is_resumed_and_not_repeated() {
    let (vcenter, port) = vcenter().await;
    let adapter = plugin(port);
    for _ in 0..2 {
        assert_eq!(adapter.make(&small()).await.unwrap().state(), RunState::Starting);
        assert_eq!(state(adapter.find_and_resume(TAG).await.unwrap()), Some(RunState::Starting));
    }
    // Another process finds the clone by name and can finish provisioning it.
    let other = plugin(port);
    assert_eq!(state(other.find_and_resume(TAG).await.unwrap()), Some(RunState::Starting));
    assert_eq!(state(other.find_and_resume("causeway-2").await.unwrap()), None);
    vcenter.lock().unwrap().cloned = true;
    assert_eq!(state(other.find_and_resume(TAG).await.unwrap()), Some(RunState::Running));
    assert_eq!(state(adapter.find_and_resume(TAG).await.unwrap()), Some(RunState::Running));
    assert_eq!(vcenter.lock().unwrap().clones, 1);
}

#[tokio::test]
async fn time_limit_starts_after_cloning_and_other_nodes_runs_are_hidden() {
    let (vcenter, port) = vcenter().await;
    let adapter = plugin(port);
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
    let key = RunKey { task: TaskId([7; 16]), fence };
    let tag = tag_of(key);
    adapter.make(&MachineSpec { tag: &tag, limit_ms: Some(1000), ..small() }).await.unwrap();
    {
        let mut vcenter = vcenter.lock().unwrap();
        vcenter.cloned = true;
        // Pretend that the clone started long ago. The value written when it becomes ready must win.
        vcenter.marks.push_str("<o><key>causeway.made_ms</key><value>1</value></o>");
    }
    assert_eq!(adapter.status(key).await.unwrap().map(|run| run.state), Some(RunState::Running));
    assert_eq!(adapter.list().await.unwrap().len(), 1);
    // Another node on the same vCenter, with a pool of the same name.
    assert_eq!(plugin_with(port, "other", json!({})).list().await.unwrap().len(), 0);
    // A machine without an owner is not listed, but its node can still find it by key.
    let marks = vcenter.lock().unwrap().marks.replace("causeway.owner", "causeway.other");
    vcenter.lock().unwrap().marks = marks;
    assert_eq!(adapter.list().await.unwrap().len(), 0);
    assert_eq!(adapter.status(key).await.unwrap().map(|run| run.state), Some(RunState::Running));
}

#[tokio::test]
async fn run_with_an_externally_deleted_machine_stops_being_polled() {
    let (vcenter, port) = vcenter().await;
    let adapter = plugin(port);
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
    let key = RunKey { task: TaskId([8; 16]), fence };
    adapter.make(&MachineSpec { tag: &tag_of(key), ..small() }).await.unwrap();
    vcenter.lock().unwrap().cloned = true;
    assert_eq!(adapter.status(key).await.unwrap().map(|run| run.state), Some(RunState::Running));
    assert_eq!(adapter.list().await.unwrap().len(), 1);
    assert!(adapter.has_active_runs());
    vcenter.lock().unwrap().deleted = true;
    assert_eq!(adapter.list().await.unwrap().len(), 0);
    assert!(!adapter.has_active_runs());
}

#[tokio::test]
async fn hosts_report_scratch_space_and_leave_memory_for_a_guest() {
    let (_vcenter, port) = vcenter().await;
    let pools = plugin(port).inventory().await.unwrap();
    let has = &pools[0].classes[0].per_server;
    // Every task requests some storage.
    assert_eq!((has.cpu_milli, has.memory_bytes, has.storage_bytes), (8000, HOST_MEMORY_BYTES, 64 << 30));
}

#[tokio::test]
async fn oversized_request_is_rejected_before_cloning() {
    let (vcenter, port) = vcenter().await;
    let adapter = plugin(port);
    let whole = Quantity { cpu_milli: 8000, memory_bytes: HOST_MEMORY_BYTES, storage_bytes: 64 << 30, chip_milli: 0 };
    for need in [
        Quantity { cpu_milli: 8001, ..whole },
        Quantity { memory_bytes: whole.memory_bytes + 1, ..whole },
        Quantity { storage_bytes: whole.storage_bytes + 1, ..whole },
    ] {
        let refused = adapter.make(&MachineSpec { need, ..small() }).await.unwrap_err();
        assert_eq!((refused.reason.code, refused.retryable), (ReasonCode::ShapeTooLarge, false), "{need:?}");
        assert_eq!(state(adapter.find_and_resume(TAG).await.unwrap()), None);
    }
    assert_eq!(vcenter.lock().unwrap().clones, 0);
    adapter.make(&MachineSpec { need: whole, ..small() }).await.unwrap();
    assert_eq!(vcenter.lock().unwrap().clones, 1);
}

#[tokio::test]
async fn power_off_is_noticed_without_polling() {
    let (vcenter, port) = vcenter().await;
    let adapter = plugin(port);
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
    let key = RunKey { task: TaskId([9; 16]), fence };
    adapter.make(&MachineSpec { tag: &tag_of(key), ..small() }).await.unwrap();
    vcenter.lock().unwrap().cloned = true;
    assert_eq!(adapter.status(key).await.unwrap().map(|run| run.state), Some(RunState::Running));
    let mut events = adapter.watch();
    // No poller runs in this test.
    tokio::spawn(Arc::clone(&adapter).follow());
    vcenter.lock().unwrap().on = false;
    let event = tokio::time::timeout(timing::DEADLINE, events.recv()).await.unwrap().unwrap();
    assert!(event.key == key && matches!(event.state, RunState::Ended(_)), "{event:?}");
}

#[test]
fn provisioning_failure_ends_the_run_and_may_allow_a_retry() {
    let code = |code: ReasonCode| match Machine::placeholder(TAG, Some(code.into())).state() {
        RunState::Ended(end) => end.reason.map(|reason| reason.code),
        _ => None,
    };
    assert_eq!(code(ReasonCode::NoCapacityNow), Some(ReasonCode::RunLost));
    assert_eq!(code(ReasonCode::ShapeTooLarge), Some(ReasonCode::ShapeTooLarge));
}

#[tokio::test]
async fn discarded_clone_is_deleted_when_it_finishes() {
    let (vcenter, port) = vcenter().await;
    let adapter = plugin(port);
    adapter.make(&small()).await.unwrap();
    for _ in 0..2 {
        assert!(!adapter.discard(TAG).await.unwrap());
    }
    vcenter.lock().unwrap().cloned = true;
    timing::until!(adapter.find_and_resume(TAG).await.unwrap().is_none(), "the clone is deleted");
    let vcenter = vcenter.lock().unwrap();
    assert!(vcenter.deleted && !vcenter.on);
}
