//! The fields of cluster objects that are cached to derive run states and the inventory.

use crate::overlay::RUN_CONTAINER;
use crate::{quantity, tag};
use adapter_contract::contract::RunKey;
use adapter_contract::ticket::RUN_VARIABLE;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Container, Node, PersistentVolumeClaim, Pod, PodStatus, ResourceQuota};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The annotation that holds a pod's index in an Indexed Job.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";

/// Amounts by resource: `cpu` in thousandths, everything else in units.
pub(super) type Amounts = BTreeMap<String, u64>;

/// A Job created by Causeway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JobFacts {
    pub key: RunKey,
    /// The Causeway node that owns the run; `None` if the Job has no owner annotation.
    pub owner: Option<String>,
    pub uid: String,
    pub created_ms: i64,
    /// Reason code and detail of the stop request, if any.
    pub stop: Option<(String, String)>,
    /// Whether the Job has no active pods, and is suspended or has been processed by the Job controller.
    pub idle: bool,
    pub complete: bool,
    /// The number of pods, each on its own server.
    pub ranks: usize,
    pub suspended: bool,
    /// The Kueue queue.
    pub queue: Option<String>,
    /// Reason and message of the `Failed` condition.
    pub failed: Option<(String, String)>,
}

/// A pod. For pods not created by Causeway, only the resources they use matter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PodFacts {
    pub name: String,
    pub uid: String,
    /// UID of the owning Job, for Causeway's pods only.
    pub job: Option<String>,
    /// Whether this is a placeholder pod for a reservation.
    pub hold: bool,
    pub node: Option<String>,
    pub requests: Amounts,
    pub claims: Vec<String>,
    pub phase: String,
    pub reason: Option<String>,
    pub message: Option<String>,
    pub deleting: bool,
    pub created_ms: i64,
    pub unschedulable: Option<String>,
    pub container: ContainerFacts,
    /// `None` for a run on one server.
    pub rank: Option<u32>,
    /// The message of the `DisruptionTarget` condition: why the cluster ends the pod.
    pub disruption: Option<String>,
    pub has_runner: bool,
    pub is_image_pinned: bool,
    /// The digest of the run's image, once it is pulled.
    pub image_digest: Option<String>,
}

/// The container of a run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ContainerFacts {
    /// Whether this is the state of an init container, which the operator configures and the task does not.
    pub init: bool,
    pub waiting: Option<(String, String)>,
    pub running: bool,
    /// Exit code, reason, message.
    pub terminated: Option<(i32, String, String)>,
    /// Whether the kubelet found it gone, as after a reboot. Its exit code is then invented.
    pub has_vanished: bool,
    pub started_ms: Option<i64>,
    pub finished_ms: Option<i64>,
}

impl PodFacts {
    pub fn finished(&self) -> bool {
        matches!(self.phase.as_str(), "Succeeded" | "Failed")
    }

    /// Whether the pod has failed for another reason than its program's exit or its deletion.
    pub fn was_ended_by_cluster(&self) -> bool {
        let is_abnormal = match self.container.terminated.as_ref().map(|(_, reason, _)| reason.as_str()) {
            Some("OOMKilled") => true,
            Some("Error") => false,
            _ => !self.deleting,
        };
        self.phase == "Failed" && (self.reason.is_some() || is_abnormal)
    }

    /// Names the pod for a user, by its rank and its node.
    pub fn place(&self) -> String {
        let rank = self.rank.map(|rank| format!(" of rank {rank}")).unwrap_or_default();
        let node = self.node.as_ref().map(|node| format!(" on node {node}")).unwrap_or_default();
        format!("the pod{rank}{node}")
    }

    /// Whether the pod is running or may still run. A pod deleted before it was scheduled never will, although it may
    /// exist until the garbage collector removes it.
    pub fn live(&self) -> bool {
        let never = self.deleting && self.node.is_none();
        !(never || self.finished())
    }
}

/// A Kubernetes node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeFacts {
    pub labels: BTreeMap<String, String>,
    pub allocatable: Amounts,
    /// The extended resources that it has, even if none is allocatable.
    pub capacity: Amounts,
    pub ready: bool,
    /// Its kubelet has registered it, and has not been ready since.
    pub is_joining: bool,
    pub cordoned: bool,
    pub taints: Vec<String>,
}

/// A bound persistent volume claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClaimFacts {
    pub class: Option<String>,
    pub size_bytes: u64,
}

/// A resource quota of the namespace, with unparsed quantities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct QuotaFacts {
    pub hard: BTreeMap<String, String>,
    pub used: BTreeMap<String, String>,
    /// Whether the quota applies to some pods only.
    pub scoped: bool,
}

fn ms(time: &Option<Time>) -> Option<i64> {
    time.as_ref().map(|time| time.0.as_millisecond())
}

fn amounts(of: Option<&BTreeMap<String, Text>>) -> Amounts {
    let read = |(name, text): (&String, &Text)| {
        let amount = if name == "cpu" { quantity::milli(&text.0) } else { quantity::units(&text.0) };
        // Skip quantities that cannot be parsed.
        Some((name.clone(), amount?))
    };
    of.into_iter().flatten().filter_map(read).collect()
}

pub(super) fn add(to: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let sum = to.entry(name.clone()).or_default();
        *sum = sum.saturating_add(*amount);
    }
}

impl JobFacts {
    /// Returns `None` if the Job was not created by Causeway.
    pub fn of(job: &Job) -> Option<Self> {
        let annotations = job.metadata.annotations.as_ref()?;
        let status = job.status.as_ref();
        let condition = |kind: &str| {
            let conditions = status.and_then(|status| status.conditions.as_ref());
            conditions.into_iter().flatten().find(|one| one.type_ == kind && one.status == "True")
        };
        let started = status.is_some_and(|status| status.start_time.is_some());
        let suspended = job.spec.as_ref().and_then(|spec| spec.suspend).unwrap_or(false);
        let active = status.and_then(|status| status.active).unwrap_or(0);
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        Some(Self {
            key: tag::key_of(annotations)?,
            owner: annotations.get(tag::OWNER).cloned(),
            uid: job.metadata.uid.clone()?,
            created_ms: ms(&job.metadata.creation_timestamp).unwrap_or(0),
            stop: annotations.get(tag::STOP).map(|code| {
                let detail = annotations.get(tag::STOP_DETAIL).cloned().unwrap_or_default();
                (code.clone(), detail)
            }),
            idle: (started || suspended) && active == 0,
            suspended,
            queue: job.metadata.labels.as_ref().and_then(|labels| labels.get(tag::QUEUE)).cloned(),
            complete: condition("Complete").is_some(),
            ranks: job.spec.as_ref().and_then(|spec| usize::try_from(spec.completions?).ok()).unwrap_or(1),
            failed: condition("Failed").map(|one| (text(&one.reason), text(&one.message))),
        })
    }
}

impl PodFacts {
    pub fn of(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let (meta, status) = (&pod.metadata, pod.status.as_ref());
        let ours =
            meta.labels.as_ref().and_then(|labels| labels.get(tag::MANAGED_BY)).is_some_and(|by| by == tag::CAUSEWAY);
        let job = meta.owner_references.iter().flatten().find(|owner| ours && owner.kind == "Job");
        let sum_of = |containers: &[Container]| {
            let mut sum = Amounts::new();
            for container in containers {
                let resources = container.resources.as_ref();
                let mut requests = amounts(resources.and_then(|resources| resources.limits.as_ref()));
                requests.extend(amounts(resources.and_then(|resources| resources.requests.as_ref())));
                add(&mut sum, &requests);
            }
            sum
        };
        let mut requests = sum_of(&spec.containers);
        for init in spec.init_containers.iter().flatten() {
            if init.restart_policy.as_deref() == Some("Always") {
                // A sidecar keeps running next to the containers.
                add(&mut requests, &sum_of(std::slice::from_ref(init)));
                continue;
            }
            for (name, amount) in sum_of(std::slice::from_ref(init)) {
                let most = requests.entry(name).or_default();
                *most = amount.max(*most);
            }
        }
        add(&mut requests, &amounts(spec.overhead.as_ref()));
        // Use the same keys as the claim cache.
        let in_namespace =
            |name: &str| meta.namespace.as_ref().map_or_else(|| name.to_owned(), |namespace| name_in(namespace, name));
        let claims = spec.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let unschedulable = status.and_then(|status| status.conditions.as_ref()).into_iter().flatten().find(|one| {
            one.type_ == "PodScheduled" && one.status == "False" && one.reason.as_deref() != Some("SchedulerError")
        });

        let mut conditions = status.and_then(|status| status.conditions.as_ref()).into_iter().flatten();
        let disruption = conditions.find(|one| one.type_ == "DisruptionTarget" && one.status == "True");
        let run = spec.containers.iter().find(|one| ours && one.name == RUN_CONTAINER);
        let image = run.and_then(|run| run.image.as_deref());

        Some(Self {
            name: meta.name.clone()?,
            uid: meta.uid.clone()?,
            job: job.map(|owner| owner.uid.clone()),
            hold: ours && meta.labels.as_ref().is_some_and(|labels| labels.contains_key(tag::HOLD)),
            node: spec.node_name.clone(),
            requests,
            claims: claims.map(|claim| in_namespace(&claim.claim_name)).collect(),
            phase: status.and_then(|status| status.phase.clone()).unwrap_or_default(),
            reason: status.and_then(|status| status.reason.clone()),
            message: status.and_then(|status| status.message.clone()),
            deleting: meta.deletion_timestamp.is_some(),
            created_ms: ms(&meta.creation_timestamp).unwrap_or(0),
            unschedulable: unschedulable.map(|one| one.message.clone().unwrap_or_default()),
            container: status.filter(|_| ours).map(ContainerFacts::of_pod).unwrap_or_default(),
            rank: meta.annotations.as_ref().and_then(|all| all.get(INDEX)?.parse().ok()),
            disruption: disruption.and_then(|one| one.message.clone()),
            has_runner: run.is_some_and(|run| run.env.iter().flatten().any(|one| one.name == RUN_VARIABLE)),
            is_image_pinned: image.is_some_and(|image| image.contains('@')),
            image_digest: image.zip(status).and_then(|(image, status)| image_digest(image, status)),
        })
    }
}

/// `None` if the node got the image from a file or under another name, so that its digest may not be in the registry.
fn image_digest(image: &str, status: &PodStatus) -> Option<String> {
    let run = status.container_statuses.iter().flatten().find(|one| one.name == RUN_CONTAINER)?;
    let (source, digest) = run.image_id.trim_start_matches("docker-pullable://").split_once('@')?;
    (repository(source) == repository(image)).then(|| digest.to_owned())
}

/// An image's name without its tag, its digest and Docker Hub's defaults.
fn repository(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name);
    name.trim_start_matches("docker.io/").trim_start_matches("library/")
}

impl ContainerFacts {
    /// Why its image could not be pulled.
    pub fn pull_error(&self) -> Option<&str> {
        let (reason, message) = self.waiting.as_ref()?;
        matches!(reason.as_str(), "ErrImagePull" | "ImagePullBackOff").then_some(message.as_str())
    }

    /// Keeps the cause of a failed pull during the back-off, for which older kubelets report none.
    pub fn keep_pull_error(&mut self, before: &Self) {
        if let Some((reason, message)) = &mut self.waiting
            && reason == "ImagePullBackOff"
            && !message.contains("ErrImagePull")
            && let Some(cause) = before.pull_error()
        {
            cause.clone_into(message);
        }
    }

    /// The state of the run's container, or of an init container that keeps it from starting.
    fn of_pod(status: &PodStatus) -> Self {
        // Webhooks may add containers, and statuses are sorted by name.
        let all = status.container_statuses.as_deref().unwrap_or_default();
        let own = all.iter().find(|one| one.name == RUN_CONTAINER).or(all.first());
        let own = own.and_then(|one| one.state.as_ref()).map(Self::of).unwrap_or_default();
        if own.started_ms.is_some() || own.running {
            return own;
        }
        for init in status.init_container_statuses.iter().flatten() {
            let state = init.state.as_ref().map(Self::of).unwrap_or_default();
            let name = &init.name;
            if let Some((exit, _, message)) = state.terminated.filter(|(exit, _, _)| *exit != 0) {
                let message = format!("init container {name}: {}", message.trim());
                return Self {
                    terminated: Some((exit, "StartError".to_owned(), message)),
                    init: true,
                    has_vanished: state.has_vanished,
                    ..Self::default()
                };
            }
            if state.waiting.is_some() {
                return Self { waiting: state.waiting, init: true, ..Self::default() };
            }
        }
        own
    }

    fn of(state: &k8s_openapi::api::core::v1::ContainerState) -> Self {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let ended = state.terminated.as_ref();
        let began = state.running.as_ref().and_then(|running| ms(&running.started_at));
        // The kubelet reports 1970 for a container that never started.
        let began = began.or_else(|| ended.and_then(|ended| ms(&ended.started_at))).filter(|at| *at > 0);
        Self {
            init: false,
            waiting: state.waiting.as_ref().map(|waiting| (text(&waiting.reason), text(&waiting.message))),
            running: state.running.is_some(),
            terminated: ended.map(|ended| (ended.exit_code, text(&ended.reason), text(&ended.message))),
            has_vanished: ended
                .is_some_and(|ended| matches!(ended.reason.as_deref(), Some("Unknown" | "ContainerStatusUnknown"))),
            started_ms: began,
            finished_ms: ended.and_then(|ended| ms(&ended.finished_at)),
        }
    }
}

/// The taints of a node that is being removed, or whose machine was switched off.
const PLANNED_TAINTS: [&str; 4] = [
    "ToBeDeletedByClusterAutoscaler",
    "karpenter.sh/disrupted",
    "node.cloudprovider.kubernetes.io/shutdown",
    "node.kubernetes.io/out-of-service",
];

/// Whether the condition `Ready` is missing, or has been `False` since the node was created.
fn is_joining(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let Some(ready) = conditions.find(|one| one.type_ == "Ready") else { return true };

    let times = ms(&node.metadata.creation_timestamp).zip(ms(&ready.last_transition_time));
    ready.status == "False" && times.is_some_and(|(created_ms, changed_ms)| changed_ms <= created_ms + 5000)
}

impl NodeFacts {
    /// Whether it is not ready, although neither an operator nor an autoscaler has taken it out of service.
    pub fn has_failed(&self) -> bool {
        let is_planned = |taint: &String| taint.split_once('=').is_some_and(|(key, _)| PLANNED_TAINTS.contains(&key));
        !self.ready && !self.is_joining && !self.cordoned && !self.taints.iter().any(is_planned)
    }

    pub fn of(node: &Node) -> Self {
        let (spec, status) = (node.spec.as_ref(), node.status.as_ref());
        let conditions = status.and_then(|status| status.conditions.as_ref());
        let capacity = amounts(status.and_then(|status| status.capacity.as_ref().or(status.allocatable.as_ref())));
        let taints = spec.and_then(|spec| spec.taints.as_ref()).into_iter().flatten();
        Self {
            labels: node.metadata.labels.clone().unwrap_or_default(),
            allocatable: amounts(status.and_then(|status| status.allocatable.as_ref())),
            capacity: capacity.into_iter().filter(|(name, count)| name.contains('/') && *count > 0).collect(),
            ready: conditions.into_iter().flatten().any(|one| one.type_ == "Ready" && one.status == "True"),
            is_joining: is_joining(node),
            cordoned: spec.and_then(|spec| spec.unschedulable).unwrap_or(false),
            taints: taints
                .filter(|taint| taint.effect != "PreferNoSchedule")
                .map(|taint| format!("{}={}:{}", taint.key, taint.value.as_deref().unwrap_or(""), taint.effect))
                .collect(),
        }
    }
}

impl ClaimFacts {
    /// Returns `None` for an unbound claim and for a run's scratch volume.
    pub fn of(claim: &PersistentVolumeClaim) -> Option<Self> {
        if claim.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(tag::TAG)) {
            return None;
        }
        let status = claim.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"))?;
        Some(Self {
            class: claim.spec.as_ref().and_then(|spec| spec.storage_class_name.clone()),
            size_bytes: amounts(status.capacity.as_ref()).get("storage").copied()?,
        })
    }
}

impl QuotaFacts {
    pub fn of(quota: &ResourceQuota) -> Self {
        let texts = |of: Option<&BTreeMap<String, Text>>| {
            of.into_iter().flatten().map(|(name, text)| (name.clone(), text.0.clone())).collect()
        };
        let status = quota.status.as_ref();
        let spec = quota.spec.as_ref();
        Self {
            hard: texts(status.and_then(|status| status.hard.as_ref())),
            used: texts(status.and_then(|status| status.used.as_ref())),
            scoped: spec.is_some_and(|spec| spec.scopes.is_some() || spec.scope_selector.is_some()),
        }
    }
}

/// Builds the input of the `state` rule.
pub(super) fn source(job: &JobFacts, pod: Option<&PodFacts>, created: Option<&(String, String)>) -> Value {
    let pair = |(reason, message): &(String, String)| json!({ "reason": reason, "message": message });
    let mut source = json!({ "live": pod.is_some_and(PodFacts::live), "idle": job.idle, "complete": job.complete });
    if let Some((code, detail)) = &job.stop {
        source["stop"] = json!({ "code": code, "detail": detail });
    }
    if let Some(failed) = &job.failed {
        source["failed"] = pair(failed);
    }
    if let Some(created) = created {
        source["created"] = pair(created);
    }
    let Some(pod) = pod else { return source };
    source["pod"] =
        json!({ "phase": pod.phase, "reason": pod.reason, "message": pod.message, "deleting": pod.deleting });
    source["running"] = json!(pod.container.running);
    if let Some(message) = &pod.unschedulable {
        source["unschedulable"] = json!({ "message": message });
    }
    if let Some(waiting) = &pod.container.waiting {
        source["waiting"] = pair(waiting);
    }
    if let Some((exit, reason, message)) = &pod.container.terminated {
        source["terminated"] = json!({ "exitCode": exit, "reason": reason, "message": message });
    }
    source
}

/// The cache key of an object in `namespace`.
pub(super) fn name_in(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}
