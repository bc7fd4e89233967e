//! What the cluster did to a pod, where the `state` rule sees only a failed container. It applies to every rule file.

use crate::facts::PodFacts;
use adapter_contract::is_manifest_refusal;
use cpi::reason::{Reason, ReasonCode};

/// `EX_TEMPFAIL`, with which the runner and its download exit if they get nothing from the gateway.
pub(super) const EXIT_NO_GATEWAY: i32 = 75;

/// Source: the kubelet's `eviction/helpers.go`. Only its message tells these evictions from a node's disk pressure.
const STORAGE_EVICTIONS: [&str; 2] =
    ["exceeded its local ephemeral storage limit", "ephemeral local storage usage exceeds"];
/// What a container runtime reports if its machine cannot start any container, or none with chips.
const HOST_FAULTS: [&str; 7] = [
    "nvml error",
    "driver error",
    "device error",
    "unresolvable CDI devices",
    "no space left on device",
    "context deadline exceeded",
    "failed to reserve container name",
];
const VOLCANO_HINT: &str =
    "; if the Ascend device plugin runs in Volcano mode, set pod_template.spec.schedulerName = \"volcano\"";

/// The reason of a run whose pod the kubelet evicted at its own storage limit.
pub(super) fn exceeded_storage(pod: &PodFacts) -> Option<Reason> {
    let message = pod.message.as_deref().filter(|_| pod.reason.as_deref() == Some("Evicted"))?;
    STORAGE_EVICTIONS.iter().any(|text| message.contains(text)).then(|| {
        let advice = "the run's files exceeded the `storage` limit: raise --storage (`resources.storage`)";
        Reason::new(ReasonCode::KilledBySignal, format!("{advice}; {}: {}", pod.place(), message.trim()))
    })
}

/// The reason of a run whose pod someone else is deleting.
pub(super) fn deletion(pod: &PodFacts) -> Reason {
    let detail = match &pod.disruption {
        Some(message) => format!("{} was evicted: {message}", pod.place()),
        None => format!("{} was deleted externally", pod.place()),
    };
    Reason::new(ReasonCode::RunLost, detail)
}

/// Corrects a reason that would blame the task for a fault of the cluster, and names the pod's node.
pub(super) fn correct(reason: Reason, pod: &PodFacts) -> Reason {
    let container = &pod.container;
    let exit_code = container.terminated.as_ref().map(|(code, _, _)| *code);

    let code = match reason.code {
        ReasonCode::HoldLost => ReasonCode::HoldLost,
        ReasonCode::RunLost if pod.reason.is_some() => ReasonCode::RunLost,
        // The garbage collector fails the pods of a deleted node, and gives its reason only in a condition.
        ReasonCode::RunLost if reason.detail.is_empty() && pod.disruption.is_some() => return deletion(pod),
        ReasonCode::StartFailed | ReasonCode::ExitNonzero | ReasonCode::KilledBySignal if container.has_vanished => {
            ReasonCode::RunLost
        }
        ReasonCode::StartFailed | ReasonCode::ExitNonzero if pod.deleting => return deletion(pod),
        ReasonCode::StartFailed | ReasonCode::ExitNonzero if pod.has_runner && exit_code == Some(EXIT_NO_GATEWAY) => {
            let detail = format!("{} could not reach the gateway: {}", pod.place(), reason.detail);
            return Reason::new(ReasonCode::AdapterDown, detail);
        }
        ReasonCode::StartFailed if is_registry_down(pod) => ReasonCode::AdapterDown,
        ReasonCode::StartFailed if is_host_fault(pod) => ReasonCode::HoldLost,
        // The operator configures init containers, and the task does not.
        ReasonCode::StartFailed if container.init => ReasonCode::BackendUnsupported,
        _ => return reason,
    };

    let is_refused_npu = pod.reason.as_deref() == Some("UnexpectedAdmissionError")
        && pod.requests.keys().any(|resource| resource.starts_with("huawei.com/"));
    let hint = if is_refused_npu { VOLCANO_HINT } else { "" };
    Reason::new(code, format!("{}: {}{hint}", pod.place(), reason.detail))
}

fn is_registry_down(pod: &PodFacts) -> bool {
    let Some(message) = pod.container.pull_error() else { return false };

    // A registry that has served this task before is not misspelt.
    let is_misspelt = message.contains("no such host") && !pod.is_image_pinned;
    !(is_manifest_refusal(message) || is_misspelt || message.contains("no space left on device"))
}

fn is_host_fault(pod: &PodFacts) -> bool {
    let waiting = pod.container.waiting.iter().map(|(_, message)| message);
    let terminated = pod.container.terminated.iter().map(|(_, _, message)| message);
    waiting.chain(terminated).any(|message| HOST_FAULTS.iter().any(|text| message.contains(text)))
}
