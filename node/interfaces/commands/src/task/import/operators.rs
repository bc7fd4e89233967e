//! The jobs of Kubernetes operators. A PyTorchJob or a Volcano Job whose pods are all alike becomes `ranks`; the others
//! are refused with what to write instead.

use super::container::{ADDRESS, Pods, RANK, quote};
use super::draft::Draft;
use super::kubernetes::{self, Object};
use cpi::text::Node;

const RANKS: &str = "Write a task with `ranks`, which runs one command on several servers at once, and sets \
    CAUSEWAY_RANK, CAUSEWAY_RANKS and CAUSEWAY_RANK0_ADDRESS";

/// Why an object cannot be converted, if it is an operator's job.
pub(super) fn refusal(object: &Node) -> Option<String> {
    let version = object.get("apiVersion").and_then(Node::text).unwrap_or_default();
    let (name, why) = match kubernetes::kind(object) {
        "MPIJob" => ("MPIJob", "its launcher needs SSH between the servers"),
        kind if kind.ends_with("Job") || matches!(kind, "JobSet" | "LeaderWorkerSet") => {
            (kind, "its pods have roles that an operator sets up")
        }
        _ => return None,
    };
    Some(format!("line {}: {name} ({version}) is not converted, because {why}. {RANKS}", object.at.line))
}

/// Converts a PyTorchJob's `spec`, with the variables that Kubeflow's training operator sets.
pub(super) fn pytorch(spec: &mut Object<'_>, draft: &mut Draft) -> Result<(), String> {
    let line = spec.line;
    let refuse = |why: &str| format!("line {line}: this PyTorchJob is not converted, because {why}. {RANKS}");
    let mut roles = spec.object("pytorchReplicaSpecs")?;
    let mut elastic = spec.object("elasticPolicy")?;
    if elastic.take("minReplicas").or(elastic.take("maxReplicas")).is_some() {
        draft.note(elastic.line, "elasticPolicy", "the number of ranks is fixed, and they restart together");
    }
    let first = if roles.peek("Master").is_some() { "Master" } else { "Worker" };
    let mut master = roles.object(first)?;
    let has_workers = roles.peek("Worker").is_some();
    let mut worker = roles.object("Worker")?;
    let workers = worker.number("replicas")?.map_or(has_workers.into(), |(count, _)| count);
    let pod = master.peek("template").and_then(|template| template.get("spec"));
    let other = worker.take("template").and_then(|template| template.get("spec"));
    if workers > 0 && !pod.zip(other).is_some_and(|(pod, other)| is_same_pod(pod, other)) {
        return Err(refuse("the pods of Master and Worker differ"));
    }
    draft.ranks = master.number("replicas")?.map_or(1, |(count, _)| count) + workers;
    let processes = spec.text("nprocPerNode")?.or(elastic.text("nProcPerNode")?).unwrap_or("auto");
    let mut variables = vec![
        ("WORLD_SIZE", draft.ranks.saturating_mul(processes.parse().unwrap_or(1)).to_string()),
        ("PET_NNODES", draft.ranks.to_string()),
        ("PET_NPROC_PER_NODE", quote(processes)),
    ];
    variables.extend(["RANK", "PET_NODE_RANK"].map(|name| (name, RANK.to_owned())));
    variables.extend(["MASTER_ADDR", "PET_MASTER_ADDR"].map(|name| (name, ADDRESS.to_owned())));
    variables.extend(["MASTER_PORT", "PET_MASTER_PORT"].map(|name| (name, "23456".to_owned())));
    let pods = Pods { index: None, first_host: Some(format!("{}-{}-0", draft.name, first.to_lowercase())), variables };
    let mut policy = spec.object("runPolicy")?;
    kubernetes::limits(&mut policy, draft)?;
    kubernetes::template(&mut master, &pods, draft)?;
    for mut object in [master, worker, roles, policy, elastic] {
        object.take("restartPolicy");
        object.finish(draft);
    }
    Ok(())
}

pub(super) fn is_volcano(object: &Node) -> bool {
    let version = object.get("apiVersion").and_then(Node::text);
    kubernetes::kind(object) == "Job" && version.is_some_and(|version| version.starts_with("batch.volcano.sh/"))
}

/// Converts a Volcano Job's `spec`, with the variables of its plugins `pytorch` and `env`.
pub(super) fn volcano(spec: &mut Object<'_>, draft: &mut Draft) -> Result<(), String> {
    let line = spec.line;
    let refuse = |why: &str| format!("line {line}: this Volcano Job is not converted, because {why}. {RANKS}");
    let mut plugins = spec.object("plugins")?;
    if let Some(name) = ["ssh", "mpi", "tensorflow", "ray"].into_iter().find(|name| plugins.peek(name).is_some()) {
        return Err(refuse(&format!("its plugin `{name}` sets up roles or logins between the pods")));
    }
    let pytorch = plugins.take("pytorch");
    let option = |name: &str| pytorch?.items().iter().find_map(|item| item.text()?.strip_prefix(name));
    let mut roles = Vec::new();
    for (at, role) in spec.list("tasks")?.iter().enumerate() {
        let mut role = Object::new(role, &format!("spec.tasks[{at}]"))?;
        let (name, replicas) = (role.text("name")?.unwrap_or("default0"), role.number("replicas")?);
        role.take("minAvailable");
        roles.push((name, replicas.map_or(1, |(count, _)| count), role));
    }
    roles.retain(|(_, replicas, _)| *replicas > 0);
    roles.sort_by_key(|(name, ..)| *name != option("--master=").unwrap_or("master"));
    let Some(((first_name, first_count, first), others)) = roles.split_first_mut() else {
        return Err(format!("line {line}: `spec.tasks` has no pods"));
    };
    let pod = first.peek("template").and_then(|template| template.get("spec"));
    // A pod's index counts within its role.
    let (mut ranks, mut index) = (*first_count, "${CAUSEWAY_RANK:-0}".to_owned());
    for (name, replicas, role) in others {
        let other = role.take("template").and_then(|template| template.get("spec"));
        if !pod.zip(other).is_some_and(|(pod, other)| is_same_pod(pod, other)) {
            return Err(refuse(&format!("the pods of {first_name} and {name} differ")));
        }
        index = format!("${{CAUSEWAY_RANK:-0}} < {ranks} ? ({index}) : ${{CAUSEWAY_RANK:-0}} - {ranks}");
        ranks += *replicas;
    }
    draft.ranks = ranks;
    if let Some((_, line)) = spec.number("minAvailable")?.filter(|(count, _)| *count < ranks) {
        draft.note(line, "spec.minAvailable", "dropped: all ranks start together");
    }
    let mut variables = Vec::new();
    if plugins.take("env").is_some() {
        variables.extend(["VC_TASK_INDEX", "VK_TASK_INDEX"].map(|name| (name, format!("$(({index}))"))));
    }
    if pytorch.is_some() {
        variables.extend([("RANK", RANK.to_owned()), ("WORLD_SIZE", ranks.to_string())]);
        variables.extend([
            ("MASTER_ADDR", ADDRESS.to_owned()),
            ("MASTER_PORT", quote(option("--port=").unwrap_or("23456"))),
            ("PET_MASTER_PORT", quote(option("--port=").unwrap_or("23456"))),
        ]);
    }
    if let Some(svc) = plugins.take("svc") {
        draft.note(
            svc.at.line,
            "spec.plugins.svc",
            "VC_*_HOSTS and /etc/volcano are not set; use CAUSEWAY_RANK0_ADDRESS",
        );
    }
    if let Some((retries, _)) = spec.number("maxRetry")? {
        draft.retry = Some(format!("{{ max_attempts: {}, on_exit: any }}", (retries + 1).min(20)));
    }
    spec.take("schedulerName");
    let pods = Pods { index: None, first_host: Some(format!("{}-{first_name}-0", draft.name)), variables };
    kubernetes::template(first, &pods, draft)?;
    roles.into_iter().map(|(.., role)| role).chain([plugins]).for_each(|object| object.finish(draft));
    Ok(())
}

/// Whether two pods are equal, apart from their restart policies and the names of their containers.
fn is_same_pod(one: &Node, other: &Node) -> bool {
    fn is_same_but(one: &Node, other: &Node, ignored: &[&str]) -> bool {
        let mut keys = one.entries().iter().chain(other.entries()).map(|entry| entry.key.as_str());
        keys.all(|key| ignored.contains(&key) || one.get(key).zip(other.get(key)).is_some_and(|(a, b)| is_same(a, b)))
    }
    let [these, those] = [one, other].map(|pod| pod.get("containers").map(Node::items).unwrap_or_default());
    is_same_but(one, other, &["containers", "restartPolicy"])
        && these.len() == those.len()
        && these.iter().zip(those).all(|(a, b)| is_same_but(a, b, &["name"]))
}

/// Whether two values are equal, apart from their positions, quotes and the order of their keys.
fn is_same(one: &Node, other: &Node) -> bool {
    fn entries(node: &Node) -> std::collections::BTreeMap<&str, &Node> {
        node.entries().iter().map(|entry| (entry.key.as_str(), &entry.value)).collect()
    }
    (one.text(), one.items().len(), one.entries().len()) == (other.text(), other.items().len(), other.entries().len())
        && one.items().iter().zip(other.items()).all(|(a, b)| is_same(a, b))
        && entries(one).into_iter().zip(entries(other)).all(|(a, b)| a.0 == b.0 && is_same(a.1, b.1))
}
