//! Converts a run request to a Job using the rules, and checks it against the namespace's quotas.

use crate::config::{HoldConfig, Work};
use crate::facts::QuotaFacts;
use crate::inner::JobContext;
use crate::inventory::Class;
use crate::{quantity, tag, volumes};
use adapter_contract::contract::{AdapterError, RunRequest, RunVolume, chips, has_servers, on_one_server};
use adapter_contract::resources::ReserveRequest;
use adapter_contract::ticket::{GATHER_MS, RANK_VARIABLE, VOLUMES_VARIABLE};
use adapter_rules::Direction;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The first minor version with Indexed Jobs enabled by default.
const GANGS_MINOR: u32 = 22;
/// The variable that holds a pod's index in an Indexed Job.
const INDEX: &str = "JOB_COMPLETION_INDEX";

/// Whether gangs are supported. They need Indexed Jobs, and a runner because pods do not start simultaneously.
pub(super) fn has_gangs(minor: u32, by_runner: bool) -> bool {
    by_runner && minor >= GANGS_MINOR
}

/// The device count and partition profile that provide `chip_milli` thousandths of a chip.
fn devices(class: &Class, chip_milli: u64) -> Option<(u64, Option<&str>)> {
    if class.parts.is_empty() {
        return chip_milli.is_multiple_of(1000).then_some((chip_milli / 1000, None));
    }
    // Choose the fewest partitions that add up exactly.
    let exact = class.parts.iter().filter(|(_, each)| **each > 0 && chip_milli.is_multiple_of(u64::from(**each)));
    let (profile, each) = exact.max_by_key(|(_, each)| **each)?;
    Some((chip_milli / u64::from(*each), Some(profile)))
}

/// The device request for `chip_milli` thousandths of a chip: model, count and partition profile.
fn device(making: &JobContext<'_>, pool: &str, class: &str, chip_milli: u64) -> Result<Option<Value>, AdapterError> {
    if chip_milli == 0 {
        return Ok(None);
    }
    let there = making.class.ok_or_else(|| {
        let why = format!("class {class} of pool {pool} currently has no nodes");
        AdapterError::passing(ReasonCode::NoCapacityNow, why)
    })?;
    let chip = there.chip.as_ref().ok_or_else(|| {
        let why = format!("class {class} of pool {pool} has no chips");
        AdapterError::fatal(ReasonCode::ChipUnavailable, why)
    })?;
    let (count, profile) = devices(there, chip_milli).ok_or_else(|| {
        let parts: Vec<String> = there.parts.iter().map(|(name, each)| format!("{name} ({each})")).collect();
        let has = if parts.is_empty() { "whole chips only".to_owned() } else { parts.join(", ") };
        let why = format!("cannot allocate {chip_milli} thousandths of a chip: class {class} has {has}");
        AdapterError::fatal(ReasonCode::BackendUnsupported, why)
    })?;
    let mut device = json!({ "model": chip.model, "count": count });
    if let Some(profile) = profile {
        device["profile"] = json!(profile);
    }
    Ok(Some(device))
}

/// The nodes that a run must avoid. Otherwise the scheduler would fill nodes that have chips with runs that need none.
fn avoided<'a>(making: &JobContext<'a>, chip_milli: u64) -> Option<&'a [String]> {
    let needs_selector = making.class.is_some_and(|class| class.labelled || class.chip.is_some());
    (chip_milli == 0 && !needs_selector && !making.with_chips.is_empty()).then_some(making.with_chips)
}

/// Builds the placeholder pod for a reservation. Fails if the cluster cannot satisfy the request or the rules cannot
/// map it.
pub(super) fn hold(
    request: &ReserveRequest,
    making: &JobContext<'_>,
    config: &HoldConfig,
) -> Result<Value, AdapterError> {
    let image = config
        .image
        .as_deref()
        .or(making.image)
        .ok_or_else(|| AdapterError::unsupported("reserve without an image for the placeholder pod"))?;
    let seconds = request.ttl_ms.div_ceil(1000).max(1);
    let command = config.command.clone().unwrap_or_else(|| vec!["sleep".to_owned(), seconds.to_string()]);
    let mut source = json!({
        "tag": tag::tag(&request.key),
        "name": tag::hold(&request.key),
        "namespace": making.namespace,
        "pool": request.pool,
        "class": request.class,
        "class_labelled": making.class.is_some_and(|class| class.labelled),
        "image": image,
        "command": command,
        "need": request.need,
        "seconds": seconds,
        "tolerations": making.tolerations,
    });
    if let Some(avoided) = avoided(making, request.need.chip_milli) {
        source["avoid"] = json!(avoided);
    }
    if let Some(device) = device(making, &request.pool, &request.class, request.need.chip_milli)? {
        source["device"] = device;
    }
    making
        .rules
        .convert(Direction::South, "hold", &source)
        .map_err(|error| AdapterError::fatal(ReasonCode::InvalidTask, error.to_string()))
}

/// Checks that `need` does not exceed the largest servers of the class.
fn fits(making: &JobContext<'_>, name: &str, need: &Quantity) -> Result<(), AdapterError> {
    match making.class {
        Some(class) if !class.largest.fits(need) => {
            let why = format!("no server of class {name} is large enough");
            Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why))
        }
        // A class without nodes may get some later.
        _ => Ok(()),
    }
}

/// Builds the Job for a run. Fails if the cluster cannot satisfy the request or the rules cannot map it.
pub(super) fn job(request: &RunRequest, making: &JobContext<'_>) -> Result<Value, AdapterError> {
    let program = request.command.first();
    if program.is_some_and(String::is_empty) || (program.is_none() && request.image.is_none()) {
        return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
    }
    let image = request.image.as_deref().or(making.image).ok_or_else(|| {
        AdapterError::fatal(ReasonCode::InvalidTask, "image: the task has no image and the pool has no default")
    })?;
    fits(making, &request.class, &request.need)?;
    if !has_gangs(making.minor, making.runner.is_some()) {
        on_one_server(request)?;
    }
    if let Some(class) = making.class {
        has_servers(&request.class, class.spec.servers, request.ranks)?;
    }
    let mut env = request.env.clone();
    env.insert("CAUSEWAY_TASK".to_owned(), request.key.task.to_string());
    env.insert("CAUSEWAY_FENCE".to_owned(), request.key.fence.to_string());
    env.insert("CAUSEWAY_CHIPS".to_owned(), chips(request.need.chip_milli));
    let mut command = &request.command;
    let runner;
    if let Some((ticket, program)) = making.runner {
        env.extend(ticket.variables());
        // The runner fetches the real command from the runner gateway.
        runner = vec![program.to_owned()];
        command = &runner;
    }
    let mut source = json!({
        "tag": tag::tag(&request.key),
        "task": request.key.task.to_string(),
        "fence": request.key.fence.to_string(),
        "namespace": making.namespace,
        "pool": request.pool,
        "class": request.class,
        "class_labelled": making.class.is_some_and(|class| class.labelled),
        "image": image,
        "command": command,
        "need": request.need,
        "max_runtime_ms": request.max_runtime_ms,
        "server": { "minor": making.minor },
        "tolerations": making.tolerations,
    });
    if request.ranks > 1 {
        env.insert(RANK_VARIABLE.to_owned(), INDEX.to_owned());
        source["ranks"] = json!(request.ranks);
        // The deadline also runs while a runner waits for the other ranks.
        source["max_runtime_ms"] = json!(request.max_runtime_ms.saturating_add(GATHER_MS));
    }
    if !making.work.volumes.is_empty() || making.work.path.is_some() {
        let Work { volumes, mounts, path } = making.work;
        source["work"] = json!({ "volumes": volumes, "mounts": mounts, "path": path });
    }
    if !request.volumes.is_empty() {
        let mounted = volumes::in_pod(request, making)?;
        if making.runner.is_some() && !mounted.is_empty() {
            env.insert(VOLUMES_VARIABLE.to_owned(), volumes::FOLDER.to_owned());
        }
        if !mounted.is_empty() {
            source["volumes"] = Value::Array(mounted);
        }
    }
    if let Some(avoided) = avoided(making, request.need.chip_milli) {
        source["avoid"] = json!(avoided);
    }
    if let Some(device) = device(making, &request.pool, &request.class, request.need.chip_milli)? {
        source["device"] = device;
    }
    source["env"] = json!(env);
    making
        .rules
        .convert(Direction::South, "submit", &source)
        .map_err(|error| AdapterError::fatal(ReasonCode::InvalidTask, error.to_string()))
}

/// The amount that a Job and its volume claims charge to each quota resource, in thousandths.
fn asked(job: &Value, volumes: &[RunVolume]) -> BTreeMap<String, u64> {
    let pods = job["spec"]["parallelism"].as_u64().unwrap_or(1).max(1);
    let mut asked = BTreeMap::from([
        ("pods".to_owned(), 1000 * pods),
        ("count/pods".to_owned(), 1000 * pods),
        ("count/jobs.batch".to_owned(), 1000),
    ]);
    if !volumes.is_empty() {
        let (claims, bytes) = (volumes.len() as u64 * 1000 * pods, volumes.iter().map(|volume| volume.size_bytes));
        asked.insert("persistentvolumeclaims".to_owned(), claims);
        asked.insert("count/persistentvolumeclaims".to_owned(), claims);
        asked.insert("requests.storage".to_owned(), bytes.fold(0_u64, u64::saturating_add).saturating_mul(1000 * pods));
    }
    let containers = job["spec"]["template"]["spec"]["containers"].as_array();
    for container in containers.into_iter().flatten() {
        for kind in ["limits", "requests"] {
            for (name, text) in container["resources"][kind].as_object().into_iter().flatten() {
                let Some(milli) = text.as_str().and_then(quantity::milli) else { continue };
                let milli = milli.saturating_mul(pods);
                *asked.entry(format!("{kind}.{name}")).or_default() += milli;
                if kind == "requests" {
                    *asked.entry(name.clone()).or_default() += milli;
                } else if name.contains('/') {
                    // Extended resources are requested through their limits.
                    *asked.entry(format!("requests.{name}")).or_default() += milli;
                }
            }
        }
    }
    asked
}

/// Checks the Job against the namespace's quotas.
///
/// # Errors
/// Names the first quota that would be exceeded. Retryable if the Job would fit the quota when nothing else uses it.
pub(super) fn check_quotas(
    job: &Value,
    volumes: &[RunVolume],
    quotas: &BTreeMap<String, QuotaFacts>,
) -> Result<(), AdapterError> {
    let asked = asked(job, volumes);
    for (quota, facts) in quotas.iter().filter(|(_, facts)| !facts.scoped) {
        for (name, hard) in &facts.hard {
            let (Some(hard_milli), Some(asked)) = (quantity::milli(hard), asked.get(name)) else { continue };
            let used = facts.used.get(name).map_or("0", String::as_str);
            let after = quantity::milli(used).unwrap_or(0).saturating_add(*asked);
            if after > hard_milli {
                let why =
                    format!("quota {quota}: {name}: {used} of {hard} used, {} more requested", asked.div_ceil(1000));
                let reason = Reason::new(ReasonCode::QuotaExceeded, why);
                return Err(AdapterError { retryable: *asked <= hard_milli, reason });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::{ChipKind, ChipModel, ServerClass};

    fn class(parts: &[(&str, u32)]) -> Class {
        let chip = ChipModel { model: "NVA100S80".to_owned(), kind: ChipKind::Gpu };
        Class {
            chip: Some(chip.clone()),
            parts: parts.iter().map(|(name, each)| ((*name).to_owned(), *each)).collect(),
            labelled: false,
            largest: Quantity::default(),
            spec: ServerClass {
                name: "c".to_owned(),
                cpu_model: String::new(),
                chip: Some(chip),
                per_server: Quantity::default(),
                servers: 1,
            },
        }
    }

    #[test]
    fn thousandths_become_whole_devices_or_exact_parts() {
        assert_eq!(devices(&class(&[]), 3000), Some((3, None)));
        assert_eq!(devices(&class(&[]), 143), None);
        let divided = class(&[("1g.10gb", 143), ("2g.20gb", 286)]);
        assert_eq!(devices(&divided, 286), Some((1, Some("2g.20gb"))));
        assert_eq!(devices(&divided, 143), Some((1, Some("1g.10gb"))));
        assert_eq!(devices(&divided, 429), Some((3, Some("1g.10gb"))));
        assert_eq!(devices(&divided, 1000), None);
    }

    #[test]
    fn a_quota_that_is_used_up_is_named() {
        let job = json!({ "spec": { "template": { "spec": { "containers": [{ "resources": {
            "requests": { "cpu": "1500m", "memory": "1048576" },
            "limits": { "memory": "1048576", "nvidia.com/gpu": "2" }
        } }] } } } });
        let quota = |hard: &[(&str, &str)], used: &[(&str, &str)]| {
            let texts =
                |pairs: &[(&str, &str)]| pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
            BTreeMap::from([("q".to_owned(), QuotaFacts { hard: texts(hard), used: texts(used), scoped: false })])
        };
        let check = |quotas: &BTreeMap<String, QuotaFacts>| super::check_quotas(&job, &[], quotas);
        check(&quota(&[("requests.cpu", "2"), ("requests.nvidia.com/gpu", "2")], &[("requests.cpu", "500m")])).unwrap();
        let full = check(&quota(&[("requests.cpu", "2")], &[("requests.cpu", "501m")])).unwrap_err();
        assert!(full.retryable && full.reason.code == ReasonCode::QuotaExceeded, "{full:?}");
        let never = check(&quota(&[("requests.nvidia.com/gpu", "1")], &[])).unwrap_err();
        assert!(!never.retryable && never.reason.detail.contains("requests.nvidia.com/gpu: 0 of 1"), "{never:?}");
        assert!(check(&quota(&[("count/jobs.batch", "5")], &[("count/jobs.batch", "5")])).is_err());
        check(&quota(&[("services", "0"), ("requests.storage", "0")], &[])).unwrap();
        let mut gang = job.clone();
        gang["spec"]["parallelism"] = json!(3);
        let three = |hard: &str| super::check_quotas(&gang, &[], &quota(&[("requests.cpu", hard), ("pods", "3")], &[]));
        three("4500m").unwrap();
        assert!(three("4").is_err());
        let volume = RunVolume { name: "a".to_owned(), path: "a".to_owned(), size_bytes: 3 << 30 };
        let with = |used: &str| {
            super::check_quotas(
                &job,
                std::slice::from_ref(&volume),
                &quota(&[("requests.storage", "5Gi")], &[("requests.storage", used)]),
            )
        };
        with("2Gi").unwrap();
        assert_eq!(with("3Gi").unwrap_err().reason.code, ReasonCode::QuotaExceeded);
    }
}
