//! Converts a task or service of SkyPilot.

use super::cloud::{self, ADDRESSES, RANK, RANKS, is_true, one_or_more};
use super::draft::{Draft, scalar};
use super::kubernetes::{Dropped, Object};
use cpi::text::{Content, Node};

#[rustfmt::skip]
const DROPPED: &Dropped = &[
    (&["infra", "cloud", "region", "zone"], "choose regions and pools under placement"),
    (&["instance_type"], "state cpu, memory and gpus under resources"),
    (&["ports"], "`causeway port-forward` reaches a task's ports"),
    (&["autostop"], "a task ends with its program; `causeway workspace` stops when idle"),
    (&["job_recovery", "spot_recovery"], "an interrupted run starts again by itself; see retry and checkpoint"),
    (&["volumes"], "create it with `causeway volume create`, and name it under volumes"),
    (&["post_data", "headers"], "probes are plain GET requests"),
    (&["target_qps_per_replica"], "services scale by requests in flight; set service.concurrency"),
    (&["load_balancing_policy"], "requests are routed by load, shared prefix and distance"),
    (&["tls"], "the node's API has the certificate"),
];

const VARIABLES: &[(&str, &str)] = &[
    ("SKYPILOT_NODE_RANK", RANK),
    ("SKYPILOT_SETUP_NODE_RANK", RANK),
    ("SKYPILOT_NUM_NODES", RANKS),
    ("SKYPILOT_NODE_IPS", ADDRESSES),
    ("SKYPILOT_SETUP_NODE_IPS", ADDRESSES),
    ("SKYPILOT_NUM_GPUS_PER_NODE", "$CAUSEWAY_CHIPS"),
    ("SKYPILOT_TASK_ID", "$CAUSEWAY_TASK"),
];

/// In SkyPilot only a script's last command decides.
const LENIENT: &str = "set +e; [ -z \"$BASH_VERSION\" ] || set +o pipefail\n";

pub(super) fn convert(mut task: Object<'_>, draft: &mut Draft) -> Result<(), String> {
    draft.name = task.text("name")?.unwrap_or_default().to_owned();
    draft.ranks = task.number("num_nodes")?.map_or(1, |(count, _)| count);
    match task.take("workdir") {
        Some(node) if node.text().is_none() => {
            draft.note(node.at.line, "workdir", "dropped: clone it, and name the folder")
        }
        node => draft.workdir = node.and_then(Node::text).map(str::to_owned),
    }
    for entry in task.take("envs").map(Node::entries).unwrap_or_default() {
        cloud::variable(draft, entry.at.line, &entry.key, entry.value.text());
    }
    // Their values stay out of the document, which other regions store.
    for entry in task.take("secrets").map(Node::entries).unwrap_or_default() {
        cloud::variable(draft, entry.at.line, &entry.key, None);
    }
    for entry in task.take("file_mounts").map(Node::entries).unwrap_or_default() {
        let (line, target) = (entry.at.line, entry.key.as_str());
        match entry.value.get("source").unwrap_or(&entry.value).text() {
            Some(source) => cloud::mount(draft, line, target, source),
            None => draft.note(line, target, "dropped: use outputs, a checkpoint or a lasting volume"),
        }
        if entry.value.get("source").is_some() {
            draft.note(line, target, "a copy, not a mount: what the run writes there is kept only as outputs");
        }
    }
    let mut resources = task.object("resources")?;
    convert_resources(&mut resources, draft)?;
    if task.peek("service").is_some() {
        convert_service(task.object("service")?, resources.take("ports"), draft)?;
    }
    resources.finish_with(draft, DROPPED);
    let (setup, run) = (task.text("setup")?, task.text("run")?);
    if run.is_none() {
        draft.remark("it has no `run`; for a machine to work on, see `causeway workspace create`");
    }
    let setup = setup.map(|setup| format!("( :\n{}\n)\n[ $? = 0 ] || exit 1\n", setup.trim_end())).unwrap_or_default();
    let script = format!("{LENIENT}{setup}{}", run.unwrap_or_default());
    if script.contains("sky_workdir") {
        draft.remark("there is no ~/sky_workdir: the workdir's files are in $HOME");
    }
    cloud::set_script(draft, &script, "SKYPILOT_", VARIABLES);
    task.finish_with(draft, DROPPED);
    cloud::complete(draft);
    Ok(())
}

/// `A100:8`, `[A100:8, H100:4]`, `{A100:8, H100:4}` or `{A100: 8}`.
fn accelerators(node: &Node) -> Vec<String> {
    let mut requests: Vec<String> = Vec::new();
    for item in one_or_more(node) {
        requests.extend(item.text().map(str::to_owned));
        requests.extend(item.entries().iter().map(|entry| match entry.value.text() {
            Some(count) => format!("{}:{count}", entry.key),
            None => entry.key.clone(),
        }));
    }
    requests.into_iter().map(|request| request.replace('+', "")).collect()
}

fn convert_resources(resources: &mut Object<'_>, draft: &mut Draft) -> Result<(), String> {
    draft.cpu = cloud::cores(resources, "cpus")?;
    draft.memory = cloud::size(resources, "memory")?;
    draft.storage = cloud::size(resources, "disk_size")?;
    let mut line = resources.line;
    let mut requests =
        resources.take("accelerators").inspect(|node| line = node.at.line).map(accelerators).unwrap_or_default();
    let mut spot = vec![resources.take("use_spot").is_some_and(is_true)];
    for key in ["any_of", "ordered"] {
        for (index, node) in resources.list(key)?.iter().enumerate() {
            let mut choice = Object::new(node, &format!("resources.{key}[{index}]"))?;
            requests.extend(choice.take("accelerators").map(accelerators).unwrap_or_default());
            spot.extend(choice.take("use_spot").map(is_true));
            choice.finish_with(draft, DROPPED);
        }
    }
    cloud::choose_chips(draft, line, &requests);
    draft.capacity = spot.contains(&true).then_some(if spot.contains(&false) { "auto" } else { "spot" });
    if let Some(node) = resources.take("image_id") {
        draft.image = node.text().and_then(|image| image.strip_prefix("docker:")).map(str::to_owned);
        if draft.image.is_none() {
            draft.note(node.at.line, "resources.image_id", "dropped: `image` names a container image");
        }
    }
    Ok(())
}

fn convert_service(mut service: Object<'_>, ports: Option<&Node>, draft: &mut Draft) -> Result<(), String> {
    let mut ready = None;
    if service.peek("readiness_probe").is_some_and(|probe| matches!(probe.content, Content::Map(_))) {
        let mut probe = service.object("readiness_probe")?;
        ready = probe.text("path")?;
        draft.service.extend(
            probe.number("initial_delay_seconds")?.map(|(seconds, _)| ("start_timeout", format!("{seconds}s"))),
        );
        probe.finish_with(draft, DROPPED);
    }
    draft.service.push(("ready", scalar(ready.or(service.text("readiness_probe")?).unwrap_or("/"))));
    let ports = service.take("ports").or(ports).map(one_or_more).unwrap_or_default();
    cloud::set_port(draft, ports.first().and_then(Node::text));
    let mut policy = service.object("replica_policy")?;
    let min = policy.number("min_replicas")?.or(service.number("replicas")?).map_or(1, |(count, _)| count);
    let max = policy.number("max_replicas")?.map_or(min, |(count, _)| count);
    draft.service.push(("replicas", if min == max { min.to_string() } else { format!("{min}..{max}") }));
    let delay = policy.number("downscale_delay_seconds")?;
    draft.service.extend(delay.map(|(seconds, _)| ("scale_down_after", format!("{}s", seconds.max(1)))));
    if draft.capacity.is_some() {
        let floor = policy.number("base_ondemand_fallback_replicas")?;
        draft.service.extend(floor.map(|(count, _)| ("guaranteed", count.to_string())));
        if policy.take("dynamic_ondemand_fallback").is_some_and(is_true) {
            draft.capacity = Some("auto");
        }
    }
    draft.remark("to serve it at /openai/v1, set service.model to the name that the engine serves");
    policy.finish_with(draft, DROPPED);
    service.finish_with(draft, DROPPED);
    Ok(())
}
