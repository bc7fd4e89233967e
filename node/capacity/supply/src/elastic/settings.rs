//! Checks a change of an elastic pool's settings, and applies it.

use super::state::{Pool, Template};
use crate::plugins::Plugins;
use crate::workers::is_address;
use adapter_host::{NOT_STARTED, WORKERS_MAX};
use cpi::resource::{ChipModel, Quantity};
use node_api::elastic::ChangeElastic;
use node_api::problem::{ApiError, FieldError};

const IDLE_MS_FIRST: u64 = 600_000;
/// Bare-metal servers with accelerators take a quarter of an hour to boot.
const JOIN_TIMEOUT_MS_FIRST: u64 = 1_800_000;
const SETUP_BYTES_MAX: usize = 8 << 10;
const IMAGE_BYTES_MAX: usize = 1_024;

fn wrong(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

/// Returns `old`, or a new pool, with `change` applied. `room` is the number of workers that the pool may have.
pub(super) fn changed(
    old: Option<&Pool>,
    change: &ChangeElastic,
    room: usize,
    plugins: &Plugins,
) -> Result<Pool, ApiError> {
    let first = || Pool { idle_ms: IDLE_MS_FIRST, join_timeout_ms: JOIN_TIMEOUT_MS_FIRST, ..Pool::default() };
    let mut pool = old.cloned().unwrap_or_else(first);
    let template = template(old.map(|old| &old.template), change, plugins)?;
    let max = change.max.or(old.map(|old| old.max));
    pool.max = max.ok_or_else(|| wrong("max", "is missing: give the most machines that the pool may have"))?;
    if pool.max as usize > room && change.max.is_some() {
        let why = format!("a node has at most {WORKERS_MAX} workers, and its other pools leave room for {room}");
        return Err(wrong("max", why));
    }
    pool.min = change.min.unwrap_or(pool.min);
    if pool.min > pool.max {
        return Err(wrong("min", format!("is {}, which is above the maximum of {}", pool.min, pool.max)));
    }
    let milliseconds = |field: &str, seconds: Option<u64>, most: u64| match seconds {
        Some(seconds) if !(1..=most).contains(&seconds) => Err(wrong(field, format!("expected 1 to {most} seconds"))),
        _ => Ok(seconds.map(|seconds| seconds * 1000)),
    };
    pool.idle_ms = milliseconds("idle_s", change.idle_s, 30 * 86_400)?.unwrap_or(pool.idle_ms);
    pool.join_timeout_ms =
        milliseconds("join_timeout_s", change.join_timeout_s, 86_400)?.unwrap_or(pool.join_timeout_ms);
    if template != pool.template {
        (pool.template, pool.revision, pool.abilities) = (template, pool.revision + 1, None);
    }
    // The operator may have fixed the cause, so the next attempt need not wait.
    (pool.is_ending, pool.failure) = (false, None);
    pool.is_held = false;
    Ok(pool)
}

fn template(old: Option<&Template>, change: &ChangeElastic, plugins: &Plugins) -> Result<Template, ApiError> {
    let mut template = old.cloned().unwrap_or_default();
    let sizes = [change.cpu_milli, change.memory_bytes, change.storage_bytes, change.chips.map(u64::from)];
    let names_source = change.source_pool.is_some() || change.source_class.is_some();
    // Other changes must work while the platform is down.
    if old.is_none() || names_source || sizes.iter().any(Option::is_some) {
        set_machine(&mut template, change, plugins)?;
    }
    if let Some(model) = &change.chip_model {
        let is_code = (1..=32).contains(&model.len()) && model.chars().all(|c| c.is_ascii_alphanumeric());
        let chip = template.chip.take().ok_or_else(|| wrong("chip_model", "the machines have no chips"))?;
        if !is_code {
            return Err(wrong("chip_model", "expected a dictionary code, such as NVH800S80"));
        }
        template.chip = Some(ChipModel { model: model.to_uppercase(), ..chip });
    }
    let unless_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    template.image = change.image.as_ref().map_or(template.image, unless_empty);
    template.address = change.address.as_ref().map_or(template.address, unless_empty);
    template.setup = change.setup.as_ref().map_or(template.setup, |setup| setup.replace("\r\n", "\n"));
    if template.image.as_ref().is_some_and(|image| image.len() > IMAGE_BYTES_MAX) {
        return Err(wrong("image", format!("expected at most {IMAGE_BYTES_MAX} bytes")));
    }
    if template.address.as_ref().is_some_and(|address| !is_address(address)) {
        return Err(wrong("address", "expected HOST:PORT, as in node.example.org:7491"));
    }
    if template.setup.len() > SETUP_BYTES_MAX || template.setup.contains('\0') {
        return Err(wrong("setup", format!("expected at most {SETUP_BYTES_MAX} bytes of shell commands")));
    }
    if template.setup.starts_with("#cloud-config") {
        return Err(wrong("setup", "expected shell commands, not a cloud-config document"));
    }
    Ok(template)
}

/// Sets the source and the size of the machines.
fn set_machine(template: &mut Template, change: &ChangeElastic, plugins: &Plugins) -> Result<(), ApiError> {
    let provisions = |backend: &str| {
        let adapter = plugins.backends().get(backend).filter(|_| backend != crate::plugins::MANUAL);
        adapter.is_some_and(|it| it.capabilities().provisions || it.describe().version == NOT_STARTED)
    };
    let sources: Vec<_> =
        plugins.own_pools().into_iter().map(|pool| pool.spec).filter(|spec| provisions(&spec.backend)).collect();
    let name = change.source_pool.as_ref().unwrap_or(&template.pool);
    let source = sources.iter().find(|spec| spec.name == *name).ok_or_else(|| {
        let names: Vec<&str> = sources.iter().take(20).map(|spec| spec.name.as_str()).collect();
        let known = if names.is_empty() { "none; see `causeway adapter add`".to_owned() } else { names.join(", ") };
        wrong("source_pool", format!("expected a pool whose adapter provisions machines; this region has {known}"))
    })?;
    let kept = (source.name == template.pool).then_some(&template.class);
    let class = match (change.source_class.as_ref().or(kept), source.classes.as_slice()) {
        (Some(name), classes) => classes.iter().find(|class| class.name == *name),
        (None, [only]) => Some(only),
        (None, _) => None,
    };
    let class = class.ok_or_else(|| {
        let names: Vec<&str> = source.classes.iter().take(20).map(|class| class.name.as_str()).collect();
        let known = if names.is_empty() { "none yet; is its adapter up?".to_owned() } else { names.join(", ") };
        wrong("source_class", format!("expected a server class of pool {}, which has {known}", source.name))
    })?;
    let is_same = (&source.name, &class.name) == (&template.pool, &template.class);
    let (whole, base) = (class.per_server, if is_same { template.size } else { class.per_server });
    let size = Quantity {
        cpu_milli: change.cpu_milli.unwrap_or(base.cpu_milli / 1000 * 1000),
        memory_bytes: change.memory_bytes.unwrap_or(base.memory_bytes),
        storage_bytes: change.storage_bytes.unwrap_or(base.storage_bytes),
        chip_milli: change.chips.map_or(base.chip_milli, |chips| u64::from(chips) * 1000),
    };
    for (field, value, least, most) in [
        ("cpu_milli", size.cpu_milli, 1000, whole.cpu_milli),
        ("memory_bytes", size.memory_bytes, 512 << 20, whole.memory_bytes),
        // A platform may take disks from storage that its classes do not state.
        ("storage_bytes", size.storage_bytes, 64 << 20, 1 << 50),
        ("chips", size.chip_milli / 1000, 0, whole.chip_milli / 1000),
    ] {
        if !(least..=most).contains(&value) {
            return Err(wrong(field, format!("is {value}; class {} allows {least} to {most}", class.name)));
        }
    }
    if !size.cpu_milli.is_multiple_of(1000) {
        return Err(wrong("cpu_milli", "expected whole cores"));
    }
    let chip = template.chip.take().filter(|_| is_same).or_else(|| class.chip.clone());
    (template.size, template.chip) = (size, chip.filter(|_| size.chip_milli > 0));
    (template.adapter, template.pool, template.class) =
        (source.backend.clone(), source.name.clone(), class.name.clone());
    Ok(())
}
