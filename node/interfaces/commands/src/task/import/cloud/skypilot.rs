//! Reads a task or service of SkyPilot.

use super::files::{Folder, Source};
use super::job::{self, Job, Script};
use super::service::{self, Probe};
use super::{amounts, expand, is_true, one_or_more};
use crate::task::import::draft::{Draft, scalar};
use crate::task::import::kubernetes::{Dropped, Object};
use cpi::text::{Content, Entry, Node};
use cpi::units::ByteSize;

#[rustfmt::skip]
const DROPPED: &Dropped = &[
    (&["infra", "cloud", "region", "zone"], "choose regions and pools under placement"),
    (&["instance_type"], "state cpu, memory and gpus under resources"),
    (&["network_tier", "disk_tier", "local_disk"], "the pool decides its network and disks"),
    (&["ports"], "`causeway port-forward` reaches a task's ports"),
    (&["autostop"], "a task ends with its program; `causeway workspace` stops when idle"),
    (&["job_recovery", "spot_recovery"], "an interrupted run starts again by itself; see retry and checkpoint"),
    (&["max_hourly_cost"], "`objective: cost` prefers the cheapest offer, and budget limits a task's total"),
    (&["target_qps_per_replica"], "services scale by requests in flight; set service.concurrency"),
    (&["load_balancing_policy"], "requests are routed by load, shared prefix and distance"),
    (&["tls"], "the node's API has the certificate"),
];

/// The time that a replica gets for `setup`, which SkyPilot does not count towards a probe's initial delay.
const SETUP_S: u64 = 3600;

pub(super) fn convert(mut task: Object<'_>, draft: &mut Draft) -> Result<Job, String> {
    let mut job = Job::default();
    draft.name = task.text("name")?.unwrap_or_default().to_owned();
    draft.ranks = task.number("num_nodes")?.map_or(1, |(count, _)| count.max(1));

    let mut resources = task.object("resources")?;
    convert_resources(&mut resources, draft)?;
    convert_variables(&mut task, draft);

    job.setup = task.text("setup")?.map(str::to_owned);
    let run = task.text("run")?;
    job.scripts.push(Script { text: run.unwrap_or(":").to_owned(), ranks: draft.ranks });

    if task.peek("service").is_some() {
        job.probe =
            Some(convert_service(task.object("service")?, resources.take("ports"), job.setup.is_some(), draft)?);
    }
    job.is_interactive = run.is_none() && job.probe.is_none();
    convert_files(&mut task, &mut job, draft)?;

    if let Some(node) = task.take("pool") {
        draft.block(Some(node.at.line), "pool", "there are no pools of workers: submit the jobs as an array");
    }
    if let Some(node) = resources.take("volumes") {
        draft.block(Some(node.at.line), "resources.volumes", "name them under the top-level `volumes` instead");
    }
    resources.finish_with(draft, DROPPED);
    task.finish_with(draft, DROPPED);
    Ok(job)
}

fn convert_variables(task: &mut Object<'_>, draft: &mut Draft) {
    let envs = task.take("envs").map(Node::entries).unwrap_or_default();
    let secrets = task.take("secrets");
    let stored = secrets.map(Node::entries).unwrap_or_default();

    // The values of secrets stay out of the document, which other regions store.
    let values = envs.iter().map(|entry| (entry, entry.value.text())).chain(stored.iter().map(|entry| (entry, None)));
    for (Entry { key, at, .. }, value) in values {
        if key.starts_with("SKYPILOT_DOCKER_") {
            job::registry_login(draft, at.line, key);
        } else {
            job::variable(draft, at.line, key, value);
        }
    }

    // A list names secrets of SkyPilot's server, as in `secrets:workspace.HF_TOKEN`.
    for item in [secrets, task.take("managed_secrets")].into_iter().flatten().flat_map(Node::items) {
        let reference = item.text().or(item.entries().first().map(|entry| entry.key.as_str())).unwrap_or_default();
        job::variable(draft, item.at.line, reference.rsplit([':', '.']).next().unwrap_or_default(), None);
    }
}

fn convert_files(task: &mut Object<'_>, job: &mut Job, draft: &mut Draft) -> Result<(), String> {
    let mounts = task.take("file_mounts").map(Node::entries).unwrap_or_default();

    let scripts = job.setup.iter().chain(job.scripts.iter().map(|script| &script.text));
    let mut texts =
        scripts.chain(draft.env.iter().map(|(_, value)| value)).chain(mounts.iter().map(|mount| &mount.key));
    if texts.any(|text| text.contains("sky_workdir")) {
        job.files.folder = Folder::Home("sky_workdir".to_owned());
        draft.remark("the commands start in ~/sky_workdir, so the paths of outputs begin with sky_workdir/");
    }

    if let Some(node) = task.take("workdir") {
        let text = |node: &Node| node.text().map(|text| expand(text, &draft.env));
        let source = match (text(node), node.get("url").and_then(text)) {
            (Some(folder), _) => Source::Code(folder),
            (None, Some(url)) => Source::Repository { url, reference: node.get("ref").and_then(text) },
            (None, None) => return Err(task.invalid(node, "workdir", "a folder, or a map with `url`")),
        };
        let why = match source {
            Source::Code(_) => "sent without .git, and without what .skyignore or Git ignores",
            _ => "cloned in every run, without your Git credentials",
        };
        draft.note(node.at.line, "workdir", why);
        job.files.add(node.at.line, ".", source);
    }

    for mount in mounts {
        convert_mount(mount, job, draft);
    }
    for Entry { key, at, value } in task.take("volumes").map(Node::entries).unwrap_or_default() {
        let target = expand(key, &draft.env);
        if let Some(name) = value.get("name").unwrap_or(value).text() {
            job.files.add_volume(at.line, &target, &expand(name, &draft.env), draft);
        } else {
            let size = amounts::size(&mut Object::new(value, "volumes")?, "size")?;
            let size = size.ok_or_else(|| task.invalid(value, "volumes", "names of volumes, or maps with `size`"))?;
            job.files.add(at.line, &target, Source::Scratch(size));
        }
    }
    Ok(())
}

fn convert_mount(Entry { key, at, value }: &Entry, job: &mut Job, draft: &mut Draft) {
    let target = expand(key, &draft.env);
    let mode = value.get("mode").and_then(Node::text).unwrap_or("MOUNT");
    let read_only = value.get("config").and_then(|config| config.get("mount")?.get("read_only"));

    let is_copy = value.text().is_some() || mode.eq_ignore_ascii_case("COPY") || read_only.is_some_and(is_true);
    if !is_copy {
        let why = "writable bucket mounts are not supported. If the job only reads it, write `mode: COPY` in the source; \
            otherwise use a checkpoint, a lasting volume, or an output with `to: s3://`";
        return draft.block(Some(at.line), &target, why);
    }

    let Some(source) = value.get("source").or(value.text().map(|_| value)) else {
        return draft.block(Some(at.line), &target, "a bucket needs its address: write `source: s3://NAME`");
    };
    // Each source of a list keeps its name.
    let is_list = !source.items().is_empty();
    for from in one_or_more(source).iter().filter_map(Node::text) {
        let from = expand(from, &draft.env);
        let name = from.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let target = if is_list { format!("{target}/{name}") } else { target.clone() };

        if from.starts_with("s3://") {
            draft.note(at.line, &target, "downloaded in every run; a private bucket needs its keys under secrets");
        }
        job.files.add_copy(at.line, &target, &from, draft);
    }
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
    convert_machine(resources, draft)?;

    let line = resources.peek("accelerators").map_or(resources.line, |node| node.at.line);
    let mut requests = resources.take("accelerators").map(accelerators).unwrap_or_default();
    let is_spot = resources.take("use_spot").is_some_and(is_true);
    let mut spot = Vec::new();
    for key in ["any_of", "ordered"] {
        for (index, node) in resources.list(key)?.iter().enumerate() {
            let mut choice = Object::new(node, &format!("resources.{key}[{index}]"))?;
            requests.extend(choice.take("accelerators").map(accelerators).unwrap_or_default());
            spot.push(choice.take("use_spot").map_or(is_spot, is_true));
            if index == 0 {
                convert_machine(&mut choice, draft)?;
            }
            choice.finish_with(draft, DROPPED);
        }
    }
    if spot.is_empty() {
        spot.push(is_spot);
    }

    amounts::choose_chips(draft, line, &requests);
    draft.capacity = spot.contains(&true).then_some(if spot.contains(&false) { "auto" } else { "spot" });
    if requests
        .iter()
        .any(|request| request.split(':').next().is_some_and(|name| name.trim_end_matches("GB").parse::<u32>().is_ok()))
    {
        draft.remark(
            "a size of memory allows any vendor's GPU: write `placement: { filter: vendor = NVIDIA }` for CUDA",
        );
    }
    if let Some(node) = resources.peek("instance_type").filter(|_| requests.is_empty() && draft.cpu.is_none()) {
        draft.block(Some(node.at.line), "resources.instance_type", "state its cpu, memory and gpus under resources");
        resources.take("instance_type");
    }

    let restarts = resources.peek("job_recovery").and_then(|recovery| recovery.get("max_restarts_on_errors")?.text());
    if let Some(restarts) = restarts.and_then(|count| count.parse::<u32>().ok()).filter(|count| *count > 0) {
        draft.retry = Some(format!("{{ max_attempts: {}, on_exit: any }}", restarts.min(19) + 1));
    }
    Ok(())
}

/// Reads the amounts and the image, which the first of several alternatives may replace.
fn convert_machine(resources: &mut Object<'_>, draft: &mut Draft) -> Result<(), String> {
    draft.cpu = amounts::cores(resources, "cpus")?.or(draft.cpu);
    draft.storage = amounts::size(resources, "disk_size")?.or(draft.storage);

    // `4x` is GiB for each core, of which SkyPilot chooses 8 by default.
    let ratio = resources.peek("memory").and_then(|node| node.text()?.strip_suffix('x')?.parse::<u32>().ok());
    if let Some(ratio) = ratio {
        resources.take("memory");
        let cores = draft.cpu.map_or(8, |cpu| cpu.milli.div_ceil(1000));
        draft.memory = Some(ByteSize(cores.saturating_mul(u64::from(ratio) << 30)));
    }
    draft.memory = amounts::size(resources, "memory")?.or(draft.memory);

    if let Some(node) = resources.take("image_id") {
        draft.image = node
            .get("docker")
            .and_then(Node::text)
            .or(node.text().and_then(|id| id.strip_prefix("docker:")))
            .map(str::to_owned);
        if draft.image.is_none() {
            draft.note(node.at.line, "resources.image_id", "dropped: name a container `image` with its software");
        }
    }
    Ok(())
}

fn convert_service(
    mut service: Object<'_>,
    ports: Option<&Node>,
    has_setup: bool,
    draft: &mut Draft,
) -> Result<Probe, String> {
    let mut probe = Probe { line: service.line, ..Probe::default() };
    if service.peek("readiness_probe").is_some_and(|probe| matches!(probe.content, Content::Map(_))) {
        probe = convert_probe(service.object("readiness_probe")?, has_setup, draft)?;
    } else {
        service.text("readiness_probe")?.unwrap_or("/").clone_into(&mut probe.path);
    }
    if !draft.service.iter().any(|(name, _)| *name == "model") {
        draft.remark("to serve it at /openai/v1, set service.model to the name that the engine serves");
    }

    let ports = service.take("ports").or(ports).map(one_or_more).unwrap_or_default();
    service::set_port(draft, ports.first().and_then(Node::text));

    let mut policy = service.object("replica_policy")?;
    let min = policy.number("min_replicas")?.or(service.number("replicas")?).map_or(1, |(count, _)| count);
    let max = policy.number("max_replicas")?.map_or(min, |(count, _)| count);
    service::set_replicas(draft, min, max);

    let delay = policy.number("downscale_delay_seconds")?;
    draft.service.extend(delay.map(|(seconds, _)| ("scale_down_after", format!("{}s", seconds.max(1)))));
    if draft.capacity.is_some() {
        let floor = policy.number("base_ondemand_fallback_replicas")?;
        draft.service.extend(floor.map(|(count, _)| ("guaranteed", count.to_string())));
        if policy.take("dynamic_ondemand_fallback").is_some_and(is_true) {
            draft.capacity = Some("auto");
        }
    }

    policy.finish_with(draft, DROPPED);
    service.finish_with(draft, DROPPED);
    Ok(probe)
}

fn convert_probe(mut fields: Object<'_>, has_setup: bool, draft: &mut Draft) -> Result<Probe, String> {
    let path = fields.text("path")?.unwrap_or("/").to_owned();
    let mut probe = Probe { line: fields.line, path, ..Probe::default() };

    if let Some((seconds, _)) = fields.number("initial_delay_seconds")? {
        let seconds = seconds.max(1) + if has_setup { SETUP_S } else { 0 };
        draft.service.push(("start_timeout", format!("{seconds}s")));
    }
    for (key, field) in [
        ("timeout_seconds", "timeout"),
        ("endpoint_probe_interval_seconds", "interval"),
        ("consecutive_failure_threshold_timeout", "unready_after"),
    ] {
        probe.fields.extend(fields.number(key)?.map(|(seconds, _)| (field, format!("{}s", seconds.max(1)))));
    }

    for Entry { key, value, .. } in fields.take("headers").map(Node::entries).unwrap_or_default() {
        probe.headers.push((key.clone(), value.text().unwrap_or_default().to_owned()));
    }
    if let Some(body) = fields.take("post_data") {
        probe.fields.push(("body", flow(body, &draft.env)));

        let model = body.get("model").and_then(Node::text).filter(|_| probe.path.starts_with("/v1/"));
        let model = model.map(|model| scalar(&expand(model, &draft.env)));
        draft.service.extend(model.map(|model| ("model", model)));
    }

    fields.finish_with(draft, DROPPED);
    Ok(probe)
}

/// A value as YAML on one line, with its variables expanded.
fn flow(node: &Node, env: &[(String, String)]) -> String {
    match &node.content {
        _ if node.is_null() => "null".to_owned(),
        Content::Scalar { text, is_plain } => {
            let is_literal = text.parse::<f64>().is_ok() || text.parse::<bool>().is_ok();
            if *is_plain && is_literal { text.clone() } else { scalar(&expand(text, env)) }
        }
        Content::List(items) => {
            let items: Vec<String> = items.iter().map(|item| flow(item, env)).collect();
            format!("[{}]", items.join(", "))
        }
        Content::Map(entries) => {
            let entry = |entry: &Entry| format!("{}: {}", scalar(&entry.key), flow(&entry.value, env));
            format!("{{ {} }}", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
        }
    }
}
