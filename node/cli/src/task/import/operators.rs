//! The jobs of Kubernetes operators. A PyTorchJob whose pods are all alike becomes `ranks`; the others are refused with
//! what to write instead.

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
        "Job" if version.contains("volcano") => ("Volcano's Job", "its pods have roles and find each other by name"),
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
    if spec.peek("elasticPolicy").is_some() || roles.peek("Master").is_none() {
        return Err(refuse("it is elastic or has no Master"));
    }
    let has_workers = roles.peek("Worker").is_some();
    let (mut master, mut worker) = (roles.object("Master")?, roles.object("Worker")?);
    let workers = worker.number("replicas")?.map_or(has_workers.into(), |(count, _)| count);
    let pod = master.peek("template").and_then(|template| template.get("spec"));
    let other = worker.take("template").and_then(|template| template.get("spec"));
    if workers > 0 && !pod.zip(other).is_some_and(|(pod, other)| is_same(pod, other)) {
        return Err(refuse("the pods of Master and Worker differ"));
    }
    draft.ranks = master.number("replicas")?.map_or(1, |(count, _)| count) + workers;
    let processes = spec.text("nprocPerNode")?.unwrap_or("auto");
    let mut variables = vec![
        ("WORLD_SIZE", draft.ranks.saturating_mul(processes.parse().unwrap_or(1)).to_string()),
        ("PET_NNODES", draft.ranks.to_string()),
        ("PET_NPROC_PER_NODE", quote(processes)),
    ];
    variables.extend(["RANK", "PET_NODE_RANK"].map(|name| (name, RANK.to_owned())));
    variables.extend(["MASTER_ADDR", "PET_MASTER_ADDR"].map(|name| (name, ADDRESS.to_owned())));
    variables.extend(["MASTER_PORT", "PET_MASTER_PORT"].map(|name| (name, "23456".to_owned())));
    let pods = Pods { index: None, first_host: Some(format!("{}-master-0", draft.name)), variables };
    let mut policy = spec.object("runPolicy")?;
    kubernetes::limits(&mut policy, draft)?;
    kubernetes::template(&mut master, &pods, draft)?;
    for mut object in [master, worker, roles, policy] {
        object.take("restartPolicy");
        object.finish(draft);
    }
    Ok(())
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
