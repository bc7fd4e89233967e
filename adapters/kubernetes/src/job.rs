//! Converts a run request to a Job, and a reservation to a placeholder pod.

use crate::config::{Config, PoolSettings, Work};
use crate::devices::Unit;
use crate::inventory::Class;
use crate::placement::Placement;
use crate::{pod, tag, volumes};
use adapter_contract::contract::{AdapterError, RunRequest, has_servers, on_one_server};
use adapter_contract::resources::ReserveRequest;
use adapter_contract::ticket::{GATHER_MS, RANK_VARIABLE, RunnerTicket, VOLUMES_VARIABLE};
use adapter_rules::{Direction, Rules};
use cpi::reason::ReasonCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first minor version with Indexed Jobs enabled by default.
const GANGS_MINOR: u32 = 22;
/// The variable that holds a pod's index in an Indexed Job.
const INDEX: &str = "JOB_COMPLETION_INDEX";
/// The largest number of seconds that the API accepts.
pub(super) const SECONDS_MAX: u64 = i32::MAX as u64;

/// Everything besides the request that is needed to build a Job.
pub(super) struct JobContext<'a> {
    pub rules: Arc<Rules>,
    pub config: &'a Config,
    pub pool: PoolSettings,
    /// `None` if the class has no nodes.
    pub class: Option<&'a Class>,
    pub placement: Placement,
    /// Minor version of the API server, such as `20` for 1.20.
    pub minor: u32,
    /// The runner's ticket, and the setting `runner`.
    pub runner: Option<(&'a RunnerTicket, &'a str)>,
}

/// The objects to create for a run.
pub(super) struct RunObjects {
    pub job: Value,
    /// The ResourceClaimTemplate that the pods refer to.
    pub claim_template: Option<Value>,
}

/// Whether gangs are supported. They need Indexed Jobs, and a runner because pods do not start simultaneously.
pub(super) fn has_gangs(minor: u32, by_runner: bool) -> bool {
    by_runner && minor >= GANGS_MINOR
}

/// The unit and count that provide exactly `chip_milli` thousandths of a chip, with the fewest devices.
fn device_request<'a>(
    context: &JobContext<'a>,
    pool: &str,
    name: &str,
    chip_milli: u64,
) -> Result<Option<(&'a Unit, u64)>, AdapterError> {
    if chip_milli == 0 {
        return Ok(None);
    }
    let class = context.class.ok_or_else(|| {
        let why = format!("class {name} of pool {pool} currently has no nodes");
        AdapterError::passing(ReasonCode::NoCapacityNow, why)
    })?;
    if class.units.is_empty() {
        let why = format!("class {name} of pool {pool} has no chips");
        return Err(AdapterError::fatal(ReasonCode::ChipUnavailable, why));
    }
    let exact = class.units.iter().filter(|unit| chip_milli.is_multiple_of(u64::from(unit.chip_milli)));
    let counted = exact.map(|unit| (unit, chip_milli / u64::from(unit.chip_milli)));
    let fewest = counted.filter(|(unit, count)| !unit.shared || *count == 1).min_by_key(|(_, count)| *count);
    fewest.map(Some).ok_or_else(|| {
        let describe = |unit: &Unit| format!("{} ({})", unit.profile.as_deref().unwrap_or("devices"), unit.chip_milli);
        let has = class.units.iter().map(describe).collect::<Vec<_>>().join(", ");
        let why = format!("cannot allocate {chip_milli} thousandths of a chip: class {name} has {has}");
        AdapterError::fatal(ReasonCode::BackendUnsupported, why)
    })
}

/// Adds the inputs that Jobs and placeholder pods share to `source`, and applies a rule.
fn convert(
    context: &JobContext<'_>,
    section: &str,
    mut source: Value,
    device: Option<(&Unit, u64)>,
) -> Result<Value, AdapterError> {
    source["namespace"] = json!(context.config.namespace);
    source["class_labelled"] = json!(context.class.is_some_and(|class| class.labelled));
    source["tolerations"] = json!(context.config.tolerations);
    // A rule file with a chip table can only request the devices that the table describes.
    let has_table = context.rules.has(Direction::North, "device");
    if let Some((unit, count)) = device.filter(|(unit, _)| unit.in_table || !has_table) {
        let model = context.class.and_then(|class| class.spec.chip.as_ref()).map(|chip| &chip.model);
        source["device"] = json!({ "model": model, "count": count, "profile": unit.profile });
    }
    let converted = context.rules.convert(Direction::South, section, &source);
    converted.map_err(|error| AdapterError::fatal(ReasonCode::InvalidTask, error.to_string()))
}

/// Builds the placeholder pod for a reservation, and the ResourceClaimTemplate that it refers to.
pub(super) fn hold(request: &ReserveRequest, context: &JobContext<'_>) -> Result<(Value, Option<Value>), AdapterError> {
    let config = context.config;
    let image = config.hold.image.as_ref().or(config.image.as_ref());
    let image = image.ok_or_else(|| AdapterError::unsupported("reserve without an image for the placeholder pod"))?;
    let seconds = request.ttl_ms.div_ceil(1000).clamp(1, SECONDS_MAX);
    let source = json!({
        "tag": tag::tag(&request.key),
        "name": tag::hold(&request.key),
        "pool": request.pool,
        "class": request.class,
        "image": image,
        "command": config.hold.command.clone().unwrap_or_else(|| vec!["sleep".to_owned(), seconds.to_string()]),
        "need": request.need,
        "seconds": seconds,
    });
    let device = device_request(context, &request.pool, &request.class, request.need.chip_milli)?;
    let mut pod = convert(context, "hold", source, device)?;
    let claim_template = pod::complete_hold(&mut pod, context, device)?;
    Ok((pod, claim_template))
}

/// Rejects a request that the class or the cluster cannot run.
fn check(request: &RunRequest, context: &JobContext<'_>) -> Result<(), AdapterError> {
    let program = request.command.first();
    if program.is_some_and(String::is_empty) || (program.is_none() && request.image.is_none()) {
        return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
    }
    if program.is_none() && context.runner.is_some() {
        return Err(AdapterError::unsupported("start an image's entry point; give the task a command"));
    }
    if !has_gangs(context.minor, context.runner.is_some()) {
        on_one_server(request)?;
    }
    // A class without nodes may get some later.
    let Some(class) = context.class else { return Ok(()) };
    if !class.largest.fits(&request.need) {
        let why = format!("no server of class {} is large enough", request.class);
        return Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why));
    }
    has_servers(&request.class, class.spec.servers, request.ranks)
}

/// The pod's variables. The runner gets the task's own from the gateway, so the container runtime never sees them.
fn environment(request: &RunRequest, context: &JobContext<'_>) -> Result<BTreeMap<String, String>, AdapterError> {
    let mut env: BTreeMap<String, String> = match context.runner {
        Some((ticket, _)) => ticket.variables_for(request).into_iter().collect(),
        None => request.env.clone(),
    };
    if let Some(name) = env.keys().find(|name| pod::is_device_variable(name)) {
        let why = format!("env: {name} would change which devices the container gets; request chips instead");
        return Err(AdapterError::fatal(ReasonCode::InvalidTask, why));
    }
    env.extend(context.pool.fabric.job_variables());
    env.extend(request.own_variables());
    if request.ranks > 1 {
        env.insert(RANK_VARIABLE.to_owned(), INDEX.to_owned());
    }
    Ok(env)
}

/// The pod's deadline, which counts from before the image is pulled. A runner enforces the task's time limit itself, so
/// with one the deadline is only a backstop.
fn deadline_ms(request: &RunRequest, context: &JobContext<'_>) -> u64 {
    let gather_ms = if request.ranks > 1 { GATHER_MS } else { 0 };
    let extra = context.runner.map(|(ticket, _)| [context.config.time_allowance_ms, ticket.linger_ms, gather_ms]);
    extra.into_iter().flatten().fold(request.max_runtime_ms, u64::saturating_add).min(SECONDS_MAX * 1000)
}

/// Builds the Job for a run. Fails if the cluster cannot satisfy the request or the rules cannot map it.
pub(super) fn job(request: &RunRequest, context: &JobContext<'_>) -> Result<RunObjects, AdapterError> {
    check(request, context)?;
    let config = context.config;
    let image = request.image.as_ref().or(config.image.as_ref()).ok_or_else(|| {
        AdapterError::fatal(ReasonCode::InvalidTask, "image: the task has no image and the pool has no default")
    })?;
    let mut env = environment(request, context)?;
    let mut source = json!({
        "tag": tag::tag(&request.key),
        "task": request.key.task.to_string(),
        "fence": request.key.fence.to_string(),
        "pool": request.pool,
        "class": request.class,
        "image": image,
        // The runner fetches the real command from the runner gateway.
        "command": pod::runner_path(context).map_or_else(|| request.command.clone(), |path| vec![path.to_owned()]),
        "need": request.need,
        "max_runtime_ms": deadline_ms(request, context),
        "server": { "minor": context.minor },
    });
    if request.ranks > 1 {
        source["ranks"] = json!(request.ranks);
    }
    if !config.work.volumes.is_empty() || config.work.path.is_some() {
        let Work { volumes, mounts, path } = &config.work;
        source["work"] = json!({ "volumes": volumes, "mounts": mounts, "path": path });
    }
    let mounted = volumes::in_pod(request, context)?;
    if !mounted.is_empty() {
        if context.runner.is_some() {
            env.insert(VOLUMES_VARIABLE.to_owned(), volumes::FOLDER.to_owned());
        }
        source["volumes"] = Value::Array(mounted);
    }
    source["env"] = json!(env);
    let device = device_request(context, &request.pool, &request.class, request.need.chip_milli)?;
    let mut job = convert(context, "submit", source, device)?;
    let template = &mut job["spec"]["template"];
    crate::lasting::mount(&mut template["spec"], request);
    crate::shared::mount(&mut template["spec"], request);
    let claim_template = pod::complete_run(template, context, request, device)?;
    if config.finished_ttl_ms > 0 && job["spec"]["ttlSecondsAfterFinished"].is_null() {
        job["spec"]["ttlSecondsAfterFinished"] = json!(config.finished_ttl_ms.div_ceil(1000).min(SECONDS_MAX));
    }
    if let Some(queue) = &context.pool.queue {
        job["metadata"]["labels"][tag::QUEUE] = json!(queue);
        job["spec"]["suspend"] = json!(true);
    }
    Ok(RunObjects { job, claim_template })
}
