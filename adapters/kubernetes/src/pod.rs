//! Completes the pod that the rules produce: devices, the runner's init container, the operator's overlay, node
//! constraints and security defaults. This is done here so that it also applies to an operator's own rule file.

use crate::allowances;
use crate::causes::EXIT_NO_GATEWAY;
use crate::config::RunAs;
use crate::devices::{Source, Unit};
use crate::job::JobContext;
use crate::overlay::{RUN_CONTAINER, fill, merge, push};
use adapter_contract::bootstrap::fetch_runner_function;
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::ticket::{HOST_VARIABLE, OTHER_URLS_VARIABLE};
use cpi::reason::ReasonCode;
use serde_json::{Value, json};
use std::path::PathBuf;

/// The value of `runner` with which pods download it from the gateway.
const DOWNLOAD: &str = "download";
const DOWNLOAD_IMAGE: &str = "docker.io/curlimages/curl:8.11.1";
/// Where the init container puts the runner.
const RUNNER_FOLDER: &str = "/causeway/bin";
const RUNNER_FILE: &str = "/causeway/bin/causeway-runner";
/// The ID of `nobody`. Unlike an arbitrary ID it is in most images' `/etc/passwd`, where PyTorch looks the user up.
pub(super) const NOBODY: u32 = 65534;
/// Variables through which container runtimes inject devices: the vendor's domain, the name, and the value for none.
const DEVICE_SWITCHES: [(&str, &str, &str); 3] = [
    ("nvidia.com/", "NVIDIA_VISIBLE_DEVICES", "void"),
    ("amd.com/", "AMD_VISIBLE_DEVICES", ""),
    ("huawei.com/", "ASCEND_VISIBLE_DEVICES", ""),
];

/// Device nodes keep their host's mode 0660 and group, whose id the API does not report. These are the usual ids, by
/// the vendor's domain: `HwHiAiUser`; `video` on Red Hat and Debian, and ids that are often allocated to `render`. That
/// group has no fixed id: ROCm/k8s-device-plugin#39 shows 106, and ROCm/ROCm-docker#93 assumes 109.
const DEVICE_GROUPS: [(&str, &[u32]); 2] =
    [("huawei.com", &[1000]), ("amd.com", &[39, 44, 105, 106, 107, 108, 109, 110, 992, 993])];

/// Whether a vendor's container runtime reads this variable to decide which devices a container gets.
pub(super) fn is_device_variable(name: &str) -> bool {
    // Libraries read these inside the container, to choose among the devices that it has.
    const LIBRARIES: [&str; 4] = ["CUDA", "HIP", "ROCR", "ASCEND_RT"];
    const PREFIXES: [&str; 6] =
        ["NVIDIA_MIG_", "NVIDIA_IMEX_", "NVIDIA_GDS", "NVIDIA_MOFED", "NVIDIA_NVSWITCH", "DOCKER_RESOURCE_"];
    name.strip_suffix("_VISIBLE_DEVICES").is_some_and(|vendor| !LIBRARIES.contains(&vendor))
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The runner's path in the run's container, if the run has a runner.
pub(super) fn runner_path<'a>(context: &JobContext<'a>) -> Option<&'a str> {
    let (_, runner) = context.runner?;
    Some(if runner == DOWNLOAD || context.config.runner_image.is_some() { RUNNER_FILE } else { runner })
}

/// Completes a run's pod template. Returns the ResourceClaimTemplate that it refers to.
pub(super) fn complete_run(
    pod: &mut Value,
    context: &JobContext<'_>,
    request: &RunRequest,
    device: Option<(&Unit, u64)>,
) -> Result<Option<Value>, AdapterError> {
    let claim_template = request_devices(&mut pod["spec"], device)?;
    allowances::set_limits(&mut pod["spec"]["containers"][0]["resources"]["limits"], request, context);
    add_host_files(&mut pod["spec"], &context.pool.fabric.files);
    add_runner(&mut pod["spec"], context);
    // A run cannot move, so autoscalers must not remove its node.
    let pinned =
        json!({ "cluster-autoscaler.kubernetes.io/safe-to-evict": "false", "karpenter.sh/do-not-disrupt": "true" });
    fill(&mut pod["metadata"]["annotations"], pinned);
    merge(pod, &context.pool.template);
    allowances::set_grace_period(&mut pod["spec"], request, context);
    add_shared_memory(&mut pod["spec"], request.need.memory_bytes);
    context.placement.apply(&mut pod["spec"]);
    restrict(&mut pod["spec"], context.pool.run_as);

    let names_groups = pod["spec"]["securityContext"].get("supplementalGroups").is_some();
    if let Some((unit, _)) = device {
        add_device_groups(&mut pod["spec"], &unit.source);
    }
    if context.runner.is_some() {
        crate::user::add_passwd(pod, request);
        if request.image.is_some() && !names_groups {
            crate::user::join_image_groups(&mut pod["spec"]);
        }
    }
    Ok(claim_template)
}

/// Mounts files of the node read-only, at the same paths.
fn add_host_files(spec: &mut Value, files: &[PathBuf]) {
    for (number, path) in files.iter().enumerate() {
        let name = format!("causeway-fabric-{number}");
        push(&mut spec["volumes"], json!({ "name": name, "hostPath": { "path": path } }));
        push(&mut spec["containers"][0]["volumeMounts"], json!({ "name": name, "mountPath": path, "readOnly": true }));
    }
}

/// Lets the run's user open its devices, unless the rules or the overlay name the groups.
fn add_device_groups(spec: &mut Value, source: &Source) {
    let domain = match source {
        Source::Resource(resource) => resource.split('/').next().unwrap_or_default(),
        Source::Claim(selection) => selection.driver.as_str(),
    };
    if let Some((_, groups)) = DEVICE_GROUPS.iter().find(|(vendor, _)| domain.ends_with(*vendor))
        && spec["securityContext"].get("supplementalGroups").is_none()
    {
        spec["securityContext"]["supplementalGroups"] = json!(groups);
    }
}

/// Completes a placeholder pod, so that it is admitted and scheduled like the run's pod.
pub(super) fn complete_hold(
    pod: &mut Value,
    context: &JobContext<'_>,
    device: Option<(&Unit, u64)>,
) -> Result<Option<Value>, AdapterError> {
    let claim_template = request_devices(&mut pod["spec"], device)?;
    let mut template = context.pool.template.clone();
    if let Some(spec) = template.get_mut("spec").and_then(Value::as_object_mut) {
        let run =
            spec.get("containers").and_then(|all| all.as_array()?.iter().find(|one| one["name"] == RUN_CONTAINER));
        if let Some(resources) = run.and_then(|run| run.get("resources")) {
            merge(&mut pod["spec"]["containers"][0]["resources"], resources);
        }
        spec.retain(|field, _| !matches!(field.as_str(), "containers" | "initContainers" | "volumes"));
    }
    merge(pod, &template);
    context.placement.apply(&mut pod["spec"]);
    restrict(&mut pod["spec"], context.pool.run_as);
    Ok(claim_template)
}

/// Requests the devices, and switches off those of other vendors: CUDA images ask the runtime for all GPUs by default.
fn request_devices(spec: &mut Value, device: Option<(&Unit, u64)>) -> Result<Option<Value>, AdapterError> {
    if !spec["containers"][0].is_object() {
        return Err(AdapterError::fatal(ReasonCode::Internal, "the rules produced a pod without a container"));
    }
    let (mut requested, mut claim_template) = ("", None);
    match device.map(|(unit, count)| (&unit.source, count)) {
        Some((Source::Resource(resource), count)) => {
            spec["containers"][0]["resources"]["limits"][resource] = json!(count.to_string());
            requested = resource.as_str();
        }
        Some((Source::Claim(selection), count)) => {
            let template = selection.claim_template(count);
            let claim = json!({ "name": "chips", "resourceClaimTemplateName": template["metadata"]["name"] });
            push(&mut spec["resourceClaims"], claim);
            push(&mut spec["containers"][0]["resources"]["claims"], json!({ "name": "chips" }));
            claim_template = Some(template);
        }
        None => {}
    }
    // A resource outside these domains may stand for any vendor's chips, and its plugin may set the variable.
    if requested.is_empty() || DEVICE_SWITCHES.iter().any(|(domain, _, _)| requested.starts_with(domain)) {
        let others = DEVICE_SWITCHES.iter().filter(|(domain, _, _)| !requested.starts_with(domain));
        let off: Vec<Value> = others.map(|(_, name, none)| json!({ "name": name, "value": none })).collect();
        fill(&mut spec["containers"][0], json!({ "env": off }));
    }
    Ok(claim_template)
}

/// Adds an init container that downloads or copies the runner into a volume, unless the pod has the runner already.
fn add_runner(spec: &mut Value, context: &JobContext<'_>) {
    let Some((ticket, runner)) = context.runner else { return };
    let host = json!({ "name": HOST_VARIABLE, "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } });
    push(&mut spec["containers"][0]["env"], host);

    // Kubernetes expands `$(NAME)` and `$$` in commands and variables.
    let literal = |text: &str| text.replace('$', "$$");
    let mut env = Vec::new();
    let (image, command) = match context.config.runner_image.as_deref() {
        image if runner == DOWNLOAD => {
            env.extend(ticket.variables().iter().map(|(name, value)| json!({ "name": name, "value": literal(value) })));
            let of_job = spec["containers"][0]["env"].as_array().into_iter().flatten();
            env.extend(of_job.filter(|variable| variable["name"] == OTHER_URLS_VARIABLE).cloned());
            let script = format!("{}causeway_fetch_runner \"$1\" || exit {EXIT_NO_GATEWAY}", fetch_runner_function());
            (image.unwrap_or(DOWNLOAD_IMAGE), json!(["sh", "-c", literal(&script), "sh", RUNNER_FILE]))
        }
        Some(image) => (image, json!(["cp", literal(runner), RUNNER_FILE])),
        None => return,
    };
    let run = &mut spec["containers"][0];
    // Equal requests and limits add nothing to the pod's total, and keep its QoS class.
    let requests = &run["resources"]["requests"];
    let size = json!({ "cpu": requests["cpu"], "memory": requests["memory"] });
    let mut resources = json!({ "requests": size, "limits": size });
    for kind in ["requests", "limits"] {
        if let Some(storage) = run["resources"][kind].get("ephemeral-storage") {
            resources[kind]["ephemeral-storage"] = storage.clone();
        }
    }
    push(&mut run["volumeMounts"], json!({ "name": "causeway-runner", "mountPath": RUNNER_FOLDER, "readOnly": true }));
    push(&mut spec["volumes"], json!({ "name": "causeway-runner", "emptyDir": {} }));
    let init = json!({
        "name": "runner", "image": image, "imagePullPolicy": "IfNotPresent", "command": command, "env": env,
        "resources": resources, "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [{ "name": "causeway-runner", "mountPath": RUNNER_FOLDER }],
    });
    push(&mut spec["initContainers"], init);
}

/// Replaces the runtime's 64 MiB of `/dev/shm`, too little for NCCL and PyTorch. Its pages count as the pod's memory.
fn add_shared_memory(spec: &mut Value, memory_bytes: u64) {
    let mounts = &mut spec["containers"][0]["volumeMounts"];
    let is_shm =
        |mount: &Value| mount["mountPath"].as_str().is_some_and(|path| path.trim_end_matches('/') == "/dev/shm");
    if mounts.as_array().is_some_and(|mounts| mounts.iter().any(is_shm)) {
        return;
    }
    push(mounts, json!({ "name": "causeway-shm", "mountPath": "/dev/shm" }));
    let memory = json!({ "medium": "Memory", "sizeLimit": memory_bytes.to_string() });
    push(&mut spec["volumes"], json!({ "name": "causeway-shm", "emptyDir": memory }));
}

/// Sets what the Pod Security level `restricted` requires, wherever the rules and the overlay have set nothing.
fn restrict(spec: &mut Value, run_as: RunAs) {
    let mut pod = json!({ "seccompProfile": { "type": "RuntimeDefault" } });
    let mut container = json!({ "allowPrivilegeEscalation": false });
    // An explicit root user in the rules or the overlay is an opt-out too.
    let is_root = |owner: &Value| owner["securityContext"]["runAsUser"] == 0;
    if run_as != RunAs::Image && !is_root(spec) && !is_root(&spec["containers"][0]) {
        pod["runAsNonRoot"] = json!(true);
        container["capabilities"] = json!({ "drop": ["ALL"] });
        if run_as == RunAs::Nobody {
            // Without OnRootMismatch, the kubelet would change the group of every file in a volume for each run.
            let ids = json!({
                "runAsUser": NOBODY, "runAsGroup": NOBODY, "fsGroup": NOBODY, "fsGroupChangePolicy": "OnRootMismatch",
            });
            merge(&mut pod, &ids);
        }
    }
    fill(&mut spec["securityContext"], pod);
    for list in ["containers", "initContainers"] {
        for one in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            // The API refuses a privileged container that forbids privilege escalation.
            if one["securityContext"]["privileged"] != true {
                fill(&mut one["securityContext"], container.clone());
            }
        }
    }
}
