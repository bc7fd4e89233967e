//! Converts a task, service or dev environment of dstack.

use super::cloud::{self, ADDRESSES, RANK, RANKS, least, one_or_more};
use super::draft::{Draft, scalar};
use super::kubernetes::{Dropped, Object};
use cpi::task::GRACE_PERIOD_MS_MAX;
use cpi::text::Node;
use cpi::units::DurationText;

#[rustfmt::skip]
const DROPPED: &Dropped = &[
    (&["python", "nvcc"], "name an image that has it"),
    (&["backends", "regions", "availability_zones", "fleets", "instance_types"], "choose regions and pools under placement"),
    (&["reservation"], "name a booking"),
    (&["max_price"], "`objective: cost` prefers the cheapest offer, and budget limits a task's total"),
    (&["ports"], "`causeway port-forward` reaches a task's ports"),
    (&["volumes"], "create it with `causeway volume create`, and name it under volumes"),
    (&["repos"], "clone it, and name the folder as workdir"),
    (&["registry_auth"], "store USER:PASSWORD as a secret, and name it as image_pull_secret"),
    (&["privileged", "docker", "user"], "the region decides a run's privileges; some pools allow `user: root`"),
    (&["shm_size"], "/dev/shm is as large as resources.memory"),
    (&["retry"], "a task waits for capacity, and an interrupted run starts again; retry.on_exit repeats failures"),
    (&["ide", "version"], "connect an editor through `causeway ssh-config`"),
    (&["inactivity_duration", "idle_duration", "utilization_policy"], "`causeway workspace` stops when idle"),
    (&["metric", "target"], "services scale by requests in flight; set service.concurrency"),
    (&["auth", "rate_limits"], "every request needs a key, which can have limits: see `causeway service key`"),
    (&["gateway", "https", "strip_prefix"], "the origin's node is the gateway"),
    (&["format", "chat_template", "eos_token", "prefix"], "the engine must serve OpenAI's API below /v1"),
    (&["schedule"], "a task runs once; submit it from cron"),
];

const VARIABLES: &[(&str, &str)] = &[
    ("DSTACK_NODE_RANK", RANK),
    ("DSTACK_NODES_NUM", RANKS),
    ("DSTACK_NODES_IPS", ADDRESSES),
    ("DSTACK_MASTER_NODE_IP", "${CAUSEWAY_RANK0_ADDRESS:-127.0.0.1}"),
    ("DSTACK_GPUS_PER_NODE", "$CAUSEWAY_CHIPS"),
    ("DSTACK_GPUS_NUM", "$((${CAUSEWAY_CHIPS%.*} * ${CAUSEWAY_RANKS:-1}))"),
    ("DSTACK_RUN_ID", "$CAUSEWAY_TASK"),
];
const VENDORS: [&str; 6] = ["nvidia", "amd", "intel", "google", "tpu", "tenstorrent"];
/// Of a dev environment that states no limit. Nothing else stops a forgotten one.
const WORKING_DAY: DurationText = DurationText::from_secs(8 * 3600);

pub(super) fn convert(mut run: Object<'_>, draft: &mut Draft) -> Result<(), String> {
    let kind = run.text("type")?.unwrap_or_default();
    if !["task", "service", "dev-environment"].contains(&kind) {
        let kind: String = kind.chars().take(40).collect();
        return Err(format!("dstack's type {kind:?} is not a task, service or dev-environment"));
    }
    draft.name = run.text("name")?.unwrap_or_default().to_owned();
    draft.image = run.text("image")?.map(str::to_owned);
    draft.ranks = run.number("nodes")?.map_or(1, |(count, _)| count);
    draft.capacity = match run.text("spot_policy")? {
        Some("spot") => Some("spot"),
        Some("auto") => Some("auto"),
        _ => None,
    };
    if let Some(env) = run.take("env") {
        env.entries().iter().for_each(|entry| cloud::variable(draft, entry.at.line, &entry.key, entry.value.text()));
        for item in one_or_more(env) {
            let Some(text) = item.text() else { continue };
            let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
            cloud::variable(draft, item.at.line, name, value);
        }
    }
    for file in run.list("files")? {
        let short = file.text().map(|text| text.split_once(':').unwrap_or((text, text)));
        let long = file.get("local_path").and_then(Node::text).zip(file.get("path").and_then(Node::text));
        let (source, target) = short.or(long).ok_or_else(|| run.invalid(file, "files", "paths, or LOCAL:PATH"))?;
        cloud::mount(draft, file.at.line, target, source);
    }
    if let Some((time, line)) = duration(&mut run, "max_duration")? {
        draft.limit_runtime(line, "max_duration", time);
    }
    let grace = duration(&mut run, "stop_duration")?.filter(|(time, _)| time.ms > 0);
    draft.grace_period = grace.map(|(time, _)| DurationText { ms: time.ms.min(GRACE_PERIOD_MS_MAX) });
    convert_resources(run.object("resources")?, draft)?;
    convert_commands(&mut run, kind == "dev-environment", draft)?;
    if kind == "service" {
        convert_service(&mut run, draft)?;
    }
    run.finish_with(draft, DROPPED);
    draft.remark("your repository is not sent unless you add `workdir: .`");
    cloud::complete(draft);
    Ok(())
}

/// A duration and its line. `off` is zero.
fn duration(object: &mut Object<'_>, key: &str) -> Result<Option<(DurationText, u64)>, String> {
    let Some(node) = object.take(key) else { return Ok(None) };
    let text = node.text().unwrap_or_default().trim();
    let time = match text.strip_suffix('w').and_then(|weeks| weeks.parse::<u32>().ok()) {
        Some(weeks) => Some(DurationText::from_secs(u64::from(weeks) * 7 * 86_400)),
        None if ["off", "false"].contains(&text) => Some(DurationText { ms: 0 }),
        None => text.parse().ok(),
    };
    time.map(|time| Some((time, node.at.line))).ok_or_else(|| object.invalid(node, key, "a duration such as 2h"))
}

fn convert_commands(run: &mut Object<'_>, is_interactive: bool, draft: &mut Draft) -> Result<(), String> {
    let mut lines = Vec::new();
    if let Some(folder) = run.text("working_dir")? {
        lines.push(format!("cd {}", super::container::quote(folder.trim_start_matches("~/"))));
    }
    let before = lines.len();
    for key in ["setup", "init", "commands"] {
        for command in run.list(key)? {
            let text = command.text().ok_or_else(|| run.invalid(command, key, "commands; quote one that has `: `"))?;
            if text.contains("${{") {
                draft.note(command.at.line, key, "${{ }} is not expanded here; use a variable");
            }
            lines.push(text.trim_end().to_owned());
        }
    }
    if is_interactive {
        lines.push("trap exit TERM; while :; do sleep 86400 & wait; done".to_owned());
        draft.max_runtime.get_or_insert(WORKING_DAY);
        draft.remark(
            "enter it with `causeway ssh NAME`; it is charged until max_runtime or `causeway cancel`. \
             `causeway workspace create` gives one that keeps its files and stops when idle",
        );
    }
    // Otherwise the image's own command runs.
    if lines.len() > before {
        cloud::set_script(draft, &lines.join("\n"), "DSTACK_", VARIABLES);
    }
    Ok(())
}

fn convert_resources(mut resources: Object<'_>, draft: &mut Draft) -> Result<(), String> {
    draft.cpu = cloud::cores(&mut resources, "cpu")?;
    draft.memory = cloud::size(&mut resources, "memory")?;
    draft.storage = cloud::size(&mut resources, "disk")?;
    if let Some(gpu) = resources.take("gpu") {
        convert_gpu(gpu, draft)?;
    }
    resources.finish_with(draft, DROPPED);
    Ok(())
}

/// A map, or its values in any order: `nvidia:A100,H100:40GB..:2`.
fn convert_gpu(gpu: &Node, draft: &mut Draft) -> Result<(), String> {
    let (mut vendor, mut names, mut memory, mut count) = (None, Vec::new(), None, "1");
    if let Some(text) = gpu.text() {
        for part in text.split(':').map(str::trim) {
            let is_number = |text: &str| text.parse::<f64>().is_ok();
            match least(part) {
                _ if VENDORS.contains(&part.to_ascii_lowercase().as_str()) => vendor = Some(part),
                value if is_number(value) => count = value,
                value if value.to_ascii_uppercase().strip_suffix("GB").is_some_and(is_number) => memory = Some(value),
                _ => names.extend(part.split(',').map(str::trim)),
            }
        }
    } else {
        let mut fields = Object::new(gpu, "resources.gpu")?;
        (vendor, memory) = (fields.text("vendor")?, fields.text("memory")?.map(least));
        count = fields.text("count")?.map_or(count, least);
        let listed = fields.take("name").map(one_or_more).unwrap_or_default();
        names.extend(listed.iter().filter_map(Node::text).flat_map(|name| name.split(',').map(str::trim)));
        fields.finish_with(draft, DROPPED);
    }
    let memory = memory.map(|size| format!("{}GB", size.trim_end_matches(char::is_alphabetic)));
    let with_memory = |name: &&str| {
        let exact = memory.as_ref().map(|size| format!("{name}-{size}:{count}")).filter(|it| cloud::is_known_chip(it));
        exact.unwrap_or_else(|| format!("{name}:{count}"))
    };
    let mut requests: Vec<String> = names.iter().map(with_memory).collect();
    if requests.is_empty() {
        requests.push(format!("{}:{count}", memory.as_deref().unwrap_or("GPU")));
        if let Some(vendor) = vendor {
            draft.note(gpu.at.line, vendor, "dropped: any vendor's GPU may be chosen, unless you name a model");
        }
    }
    if count != "0" {
        cloud::choose_chips(draft, gpu.at.line, &requests);
    }
    Ok(())
}

fn convert_service(run: &mut Object<'_>, draft: &mut Draft) -> Result<(), String> {
    let mut model = run.peek("model").and_then(Node::text);
    if model.is_some() {
        run.take("model");
    } else {
        let mut fields = run.object("model")?;
        model = fields.text("name")?;
        fields.take("type");
        fields.take_if(|entry| entry.key == "format" && entry.value.text() == Some("openai"));
        fields.finish_with(draft, DROPPED);
    }
    draft.service.extend(model.map(|model| ("model", scalar(model))));
    let probes = run.take("probes").map(one_or_more).unwrap_or_default();
    let ready = probes.first().and_then(|probe| probe.get("url")).and_then(Node::text);
    draft.service.push(("ready", scalar(ready.unwrap_or(if model.is_some() { "/v1/models" } else { "/" }))));
    draft.remark("a replica gets requests once a GET of service.ready succeeds; probes have no other settings");
    // `80:8000` is the gateway's port, then the program's.
    let port = run.take("port").and_then(|port| port.get("container_port").unwrap_or(port).text());
    cloud::set_port(draft, port.and_then(|port| port.rsplit(':').next()));
    if let Some(node) = run.take("replicas") {
        let range = node.text().and_then(|text| node_api::services::parse_replicas(text).ok());
        let (min, max) = range.ok_or_else(|| run.invalid(node, "replicas", "a number, or a range such as 1..4"))?;
        draft.service.push(("replicas", if min == max { min.to_string() } else { format!("{min}..{max}") }));
    }
    let mut scaling = run.object("scaling")?;
    let delay = duration(&mut scaling, "scale_down_delay")?.filter(|(time, _)| time.ms > 0);
    draft.service.extend(delay.map(|(time, _)| ("scale_down_after", time.to_string())));
    scaling.finish_with(draft, DROPPED);
    Ok(())
}
