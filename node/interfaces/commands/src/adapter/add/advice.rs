//! Classifies a failure to add an adapter by its step and the platform's error message, and suggests a fix.

use crate::exit::Exit;
use node_api::additions::{AddAdapter, AdditionStep, AdditionView, PlatformKind};
use serde::Serialize;

/// What is wrong. `-o json` prints it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Cause {
    PluginMissing,
    Configuration,
    Certificate,
    Credential,
    Permission,
    PodSecurity,
    Image,
    Unreachable,
    GatewayPort,
    GatewayAddress,
    GatewayUnreachable,
    Login,
    Relay,
    Pending,
    InUse,
    Other,
}

pub(super) struct Advice {
    pub cause: Cause,
    pub hint: Option<String>,
    pub exit: Exit,
}

/// Lower-case signs of the causes that can arise in any step. The first match wins.
const SIGNS: &[(Cause, &[&str])] = &[
    (Cause::PluginMissing, &["is not installed"]),
    (Cause::InUse, &["has runs"]),
    (Cause::Login, &["the ssh login to"]),
    (Cause::Relay, &["the relay on the login node"]),
    (Cause::PodSecurity, &["podsecurity", "pod security", "runasnonroot"]),
    (
        Cause::Image,
        &["errimage", "imagepull", "invalidimagename", "pull image", "pull the image", "image: ", "no image"],
    ),
    (
        Cause::GatewayUnreachable,
        &["runner has not connected", "before its runner reported", "download causeway-runner", "reach the gateway"],
    ),
    (Cause::Pending, &["still pending"]),
    (Cause::Configuration, &["preamble failed", "cannot execute the runner"]),
    (Cause::Configuration, &["config: ", "unknown field", "missing field", "notfound: namespaces", "config.classes: "]),
    // Admission refuses a pod template that names a missing object as "forbidden".
    (Cause::Configuration, &["runtimeclass \"", "no priorityclass", "looking up service account"]),
    (Cause::Certificate, &["peer certificate", "unknownissuer", "certificate verify", "not valid for name"]),
    (Cause::Permission, &["forbidden", "rbac", "nopermission", "lacks the", "may not ", "permission denied"]),
    (
        Cause::Credential,
        &["unauthorized", "credential", "authentication", "invalidlogin", "refused the login", "password", "token"],
    ),
    (Cause::Unreachable, &["connect", "unreachable", "cannot reach", "timed out", "dns error", "no such file"]),
];

pub(super) fn cause(step: AdditionStep, failure: &str) -> Cause {
    let failure = failure.to_lowercase();
    match step {
        AdditionStep::Gateway if failure.contains("already open") => Cause::GatewayAddress,
        AdditionStep::Gateway => Cause::GatewayPort,
        AdditionStep::Register => Cause::Other,
        _ => {
            // Health notes may follow the error.
            let of_part = |part: &str| SIGNS.iter().find(|(_, signs)| signs.iter().any(|sign| part.contains(sign)));
            failure.split("; ").find_map(of_part).map_or(Cause::Other, |(cause, _)| *cause)
        }
    }
}

/// The address of the relay that the addition has tested.
fn relay_of(view: &AdditionView) -> Option<&str> {
    view.registration.as_ref()?.pointer("/plugin/config/commands/relay/address")?.as_str()
}

/// Whether the test job ran without a relay, and did not reach the gateway.
pub(super) fn may_need_relay(view: &AdditionView) -> bool {
    let cause = view.failure.as_ref().map(|failure| cause(view.step, failure));
    cause == Some(Cause::GatewayUnreachable) && relay_of(view).is_none()
}

pub(super) fn of(request: &AddAdapter, view: &AdditionView, failure: &str) -> Advice {
    use PlatformKind::{Kubernetes, Openstack, Slurm, Vsphere};
    let cause = cause(view.step, failure);
    let page = format!("docs/platforms/{}.md", serde_json::json!(request.kind).as_str().unwrap_or_default());
    let gateway = view.gateway.as_ref().unwrap_or(&request.gateway);
    let has_commands = request.config.contains_key("commands");
    let hint = match (cause, request.kind) {
        (Cause::Login, _) => "the node cannot use this command's SSH connection; run it as the node's user".to_owned(),
        (Cause::Relay, _) => {
            "sshd must allow TCP forwarding, and the port must be free; choose another with --relay HOST:PORT".to_owned()
        }
        (Cause::GatewayUnreachable, _) if relay_of(view).is_some() => format!(
            "the compute nodes need curl, and must reach the relay at {}: pass an address and a port that they reach with --relay HOST:PORT",
            relay_of(view).unwrap_or_default()
        ),
        (Cause::Credential | Cause::Unreachable, _) if has_commands => "check that `srun true` works for the jobs' user".to_owned(),
        (Cause::PluginMissing, _) => "install the plugin from Causeway's package in the same folder as `causeway`".to_owned(),
        (Cause::Configuration, Kubernetes) if failure.contains("NotFound") => "create the namespace, or pass another with --namespace".to_owned(),
        (Cause::Configuration, Vsphere) if failure.contains("has no VirtualMachine") => "pass the name of an existing template with --template".to_owned(),
        (Cause::Configuration, _) => format!("set the key with --set KEY=VALUE, or remove it with --set KEY=; {page} lists the keys"),
        (Cause::Certificate, _) => {
            "pass the platform's CA with --cacert FILE, and use a host name that its certificate lists".to_owned()
        }
        (Cause::Credential, Kubernetes) => "check the credential with `kubectl auth can-i list nodes`, or pass a token with --token-from FILE".to_owned(),
        (Cause::Credential, Slurm) => "get a new token with `scontrol token`, and check that --user is its user".to_owned(),
        (Cause::Credential, Openstack) => "check the credential with `openstack token issue`".to_owned(),
        (Cause::Credential, Vsphere) => "check the user and password with `govc about`; repeated failures can lock the account".to_owned(),
        (Cause::Permission, Kubernetes) => format!("grant that verb; {page} has the roles that the plugin needs"),
        (Cause::Permission, _) => format!("grant that privilege; {page} lists those that the plugin needs"),
        (Cause::PodSecurity, _) => format!("use another --namespace, or adjust the pod template as {page} describes"),
        (Cause::Image, Kubernetes) => {
            "pass an image that the cluster can pull with --image, and one with sh and curl with --set runner_image=IMAGE".to_owned()
        }
        (Cause::Image, _) => "pass an image that has cloud-init and curl with --image".to_owned(),
        (Cause::Unreachable, _) => "check that the platform is up and that this machine reaches it, or correct the address with --url".to_owned(),
        (Cause::GatewayPort, _) => "choose another port with --listen IP:PORT".to_owned(),
        (Cause::GatewayAddress, _) => {
            "leave out --advertise and --listen; to move the gateway, set [adapters.desk] and restart the node, or remove all adapters first".to_owned()
        }
        (Cause::GatewayUnreachable, _) => format!(
            "the platform's machines need curl, and must reach {}: open TCP port {} in the firewall, or pass an address that they reach with --advertise",
            gateway.url, gateway.listen.rsplit(':').next().unwrap_or_default()
        ),
        (Cause::Pending, _) => "if the platform is only busy, wait longer with --timeout 30m, or add --skip-job".to_owned(),
        (Cause::InUse | Cause::Other, _) => String::new(),
    };
    let exit = match cause {
        Cause::Configuration | Cause::GatewayAddress => Exit::Usage,
        Cause::Credential | Cause::Permission | Cause::PodSecurity => Exit::Denied,
        Cause::InUse => Exit::Conflict,
        Cause::Unreachable | Cause::Pending | Cause::Login | Cause::Relay => Exit::Unavailable,
        _ if view.step == AdditionStep::Job => Exit::TaskFailed,
        _ => Exit::Failed,
    };
    Advice { cause, hint: Some(hint).filter(|hint| !hint.is_empty()), exit }
}
