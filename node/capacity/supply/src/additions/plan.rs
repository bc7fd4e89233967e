//! Builds the registration of an added adapter from the request, the discovered pools and the previous registration.

use super::relay;
use crate::plugins::{Platform, Plugins, Registration};
use adapter_host::Limits;
use cpi::ids::ContentDigest;
use cpi::resource::{ComputeClass, PoolSpec, PriceList, StatedPrice};
use node_api::additions::{AddAdapter, PlatformKind, PriceChanges, credential_name};
use node_api::problem::{ApiError, Code};
use node_config::{PluginSection, Pool, validate};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

type Config = Map<String, Value>;

/// Configuration keys that together identify a platform.
const PLATFORM_KEYS: [&str; 4] = ["url", "server", "namespace", "region"];
/// Slurm's map from pools to partitions.
const PARTITIONS: &str = "partitions";
const POOL_NAME_BYTES_MAX: usize = 64;
/// Programs such as `aws eks get-token` and `ssh` count against the plugin's memory.
const TOKEN_COMMAND_MEMORY_BYTES: u64 = 1 << 30;

fn is_same_platform(a: &Config, b: &Config) -> bool {
    // Slurm's commands run on a login node or, without `ssh`, on this machine.
    let login = |config: &Config| config.get("commands").map(|commands| commands.get("ssh").cloned());
    PLATFORM_KEYS.iter().all(|key| a.get(*key) == b.get(*key)) && login(a) == login(b)
}

/// Merges the request's configuration over that of the existing adapter, and checks that the name may be used.
pub(super) fn config(plugins: &Plugins, name: &str, request: &AddAdapter) -> Result<Config, ApiError> {
    let conflict = |detail: String, hint: String| Err(ApiError::new(Code::Conflict, detail).hint(hint));
    let before = plugins.registration(name).map(|before| before.plugin.config);
    if before.is_none() && plugins.backends().get(name).is_some() {
        let detail = format!("adapter {name} is built in or defined in the configuration file");
        return conflict(detail, "Choose another name with --name.".to_owned());
    }
    let mut config = request.defaults.clone();
    config.extend(before.clone().unwrap_or_default());
    config.extend(request.config.clone());
    config.retain(|_, value| !value.is_null());
    if let (Some(Value::Object(old)), Some(Value::Object(new))) =
        (before.as_ref().and_then(|before| before.get("chip_names")), config.get_mut("chip_names"))
    {
        for (pool, names) in old {
            let mut names = names.as_object().cloned().unwrap_or_default();
            names.extend(new.get(pool).and_then(Value::as_object).cloned().unwrap_or_default());
            new.insert(pool.clone(), names.into());
        }
    }

    let gateway = plugins.plugin_gateway().map_or_else(|| request.gateway.clone(), |open| open.address);
    relay::complete(&mut config, before.as_ref(), &gateway.listen);

    if before.is_some_and(|before| !is_same_platform(&before, &config)) {
        let hint = format!("Choose another name with --name, or run `causeway adapter remove {name}` first.");
        return conflict(format!("adapter {name} exists, with another address, namespace or region"), hint);
    }
    // Two adapters with one owner ID would cancel each other's jobs as orphans.
    let has_own_id = config.contains_key("owner") || config.contains_key("site");
    let mut others = plugins.current_config().adapters.plugin.into_iter().filter(|other| other.name != name);
    if let Some(other) = others.find(|other| !has_own_id && is_same_platform(&other.config, &config)) {
        let hint = format!("To change it, repeat the command with --name {}.", other.name);
        return conflict(format!("adapter {} already uses this platform", other.name), hint);
    }
    Ok(config)
}

/// The plugin's entry.
pub(super) fn plugin(
    name: &str,
    request: &AddAdapter,
    (path, sha256): (PathBuf, ContentDigest),
    before: Option<&Registration>,
) -> PluginSection {
    let mut limits = before.map_or_else(Limits::default, |before| before.plugin.limits);
    let runs_programs = ["token_command", "commands"].iter().any(|key| request.config.contains_key(*key));
    if runs_programs && limits == Limits::default() {
        limits.memory_bytes = TOKEN_COMMAND_MEMORY_BYTES;
    }
    PluginSection {
        name: name.to_owned(),
        path: Some(path),
        image: None,
        mounts: Vec::new(),
        args: Vec::new(),
        sha256: Some(sha256),
        remote: false,
        credentials: request.config.contains_key("credential").then(|| credential_name(name)).into_iter().collect(),
        config: request.config.clone(),
        replicas: before.map_or(1, |before| before.plugin.replicas),
        limits,
    }
}

/// The entry with which the plugin lists all pools under the platform's names.
pub(super) fn for_discovery(plugin: &PluginSection) -> PluginSection {
    let mut plugin = plugin.clone();
    plugin.config.remove(PARTITIONS);
    relay::remove(&mut plugin);
    if class_for_all_clusters(&plugin).is_some() {
        plugin.config.remove("classes");
    }
    plugin
}

/// vSphere's only class, if it names no cluster.
pub(super) fn class_for_all_clusters(plugin: &PluginSection) -> Option<Config> {
    match plugin.config.get("classes")?.as_array()?.as_slice() {
        [Value::Object(class)] if !class.contains_key("cluster") => Some(class.clone()),
        _ => None,
    }
}

/// A copy of `class` for each cluster that has hosts.
pub(super) fn class_per_cluster(class: &Config, platform: &Platform) -> Value {
    let clusters = platform.servers.values().filter_map(|host| Some((&host.pool, host.topology.first()?)));
    let copies = BTreeSet::from_iter(clusters).into_iter().map(|(pool, cluster)| {
        let mut class = Value::Object(class.clone());
        (class["pool"], class["cluster"]) = (json!(pool), json!(cluster));
        class
    });
    copies.collect()
}

/// A valid pool name for the platform's name `found`, prefixed with `adapter` if it is taken.
fn pool_name(found: &str, adapter: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let valid = |text: &str| -> String {
        let characters = text.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' });
        characters.take(POOL_NAME_BYTES_MAX).collect()
    };
    if is_taken(&valid(found)) { valid(&format!("{adapter}-{found}")) } else { valid(found) }
}

fn priced(price: &StatedPrice, changes: &PriceChanges) -> Result<StatedPrice, String> {
    changes.check_currency(&price.list())?;
    let price = StatedPrice {
        currency: changes.currency.as_ref().unwrap_or(&price.currency).clone(),
        cpu_core_hour_micro: changes.cpu_core_hour_micro.or(price.cpu_core_hour_micro),
        memory_gib_hour_micro: changes.memory_gib_hour_micro.or(price.memory_gib_hour_micro),
        chip_hour_micro: changes.chip_hour_micro.or(price.chip_hour_micro),
    };
    if price.currency.is_empty() && price.list() != PriceList::default() {
        return Err("prices need a currency: add --currency".to_owned());
    }
    Ok(price)
}

/// Keeps the pools of a cluster with pool labels as they were discovered. Without node selectors, the nodes that have no
/// label would join a sole pool, and none of several.
fn keep_nodes_apart(config: &mut Config, pools: &[PoolSpec]) {
    let mut settings = config.get("pools").and_then(Value::as_object).cloned().unwrap_or_default();
    for pool in pools {
        let is_for_unlabelled = config.get("namespace").and_then(Value::as_str) == Some(&pool.name);
        let selector = match is_for_unlabelled {
            true => json!({ "kubernetes.io/os": "linux" }),
            false => json!({ "causeway.network/pool": pool.name }),
        };
        if let Some(own) = settings.entry(&pool.name).or_insert_with(|| json!({})).as_object_mut() {
            own.entry("node_selector").or_insert(selector);
        }
    }
    config.insert("pools".to_owned(), settings.into());
}

/// Selects and names the pools. Returns the registration and remarks for the operator.
pub(super) fn registration(
    plugins: &Plugins,
    request: &AddAdapter,
    mut plugin: PluginSection,
    discovered: &[PoolSpec],
) -> Result<(Registration, Vec<String>), String> {
    let name = plugin.name.clone();
    let (before, mut prices_before) =
        plugins.registration(&name).map(|before| (before.pools, before.prices)).unwrap_or_default();
    let mut prices = BTreeMap::new();
    let mut node = plugins.current_config();
    node.adapters.plugin.retain(|other| other.name != name);
    node.pools.retain(|pool| !before.contains(&pool.spec()));
    let given = plugin.config.remove(PARTITIONS).and_then(|map| map.as_object().cloned()).unwrap_or_default();
    let (mut pools, mut partitions, mut remarks) = (Vec::<PoolSpec>::new(), Map::new(), Vec::new());
    let mut unmatched: Vec<&String> = request.pools.iter().collect();
    for found in discovered {
        let is_taken =
            |name: &str| node.pools.iter().any(|pool| pool.name == name) || pools.iter().any(|pool| pool.name == name);
        let mapped = given.iter().find(|(_, partition)| **partition == *found.name).map(|(pool, _)| pool.clone());
        let pool = mapped.unwrap_or_else(|| pool_name(&found.name, &name, is_taken));
        let previous = before.iter().find(|previous| previous.name == pool);
        let is_named = |wanted: &String| *wanted == found.name || *wanted == pool;
        unmatched.retain(|wanted| !is_named(wanted));
        let is_selected = match (request.pools.is_empty(), before.is_empty()) {
            (false, _) => request.pools.iter().any(is_named),
            (true, false) => previous.is_some(),
            (true, true) => found.classes.iter().any(|class| class.servers > 0),
        };
        if !is_selected {
            remarks.push(format!("pool {} is not shared; --pool selects it", found.name));
            continue;
        }
        if pool != found.name {
            remarks.push(format!("the platform's {} is shared as pool {pool}", found.name));
            partitions.insert(pool.clone(), json!(found.name));
        }
        let has_chips = found.classes.iter().any(|class| class.chip.is_some());
        let mut spec = previous.cloned().unwrap_or_else(|| PoolSpec {
            name: pool,
            backend: name.clone(),
            class: if has_chips { ComputeClass::Intelligent } else { ComputeClass::General },
            identifiers: Vec::new(),
            // Without declared classes, the pool follows the platform as servers come and go.
            classes: Vec::new(),
            firmness: found.firmness,
            price: PriceList::default(),
            carbon_g_per_kwh: None,
            cordoned: false,
        });
        let price = priced(&prices_before.remove(&spec.name).unwrap_or_default(), &request.prices)?;
        let missing = price.missing();
        let flag =
            if has_chips { missing.chips.then_some("--chip-price") } else { missing.cores.then_some("--core-price") };
        if let Some(flag) = flag {
            remarks.push(format!(
                "pool {} has no price, which other regions need where members charge; set --currency and {flag}",
                spec.name
            ));
        }
        spec.price = price.list();
        prices.insert(spec.name.clone(), price);
        pools.push(spec);
    }
    let known = || discovered.iter().map(|pool| pool.name.as_str()).collect::<Vec<_>>().join(", ");
    if let Some(wanted) = unmatched.first() {
        return Err(format!("the platform has no pool {wanted:?}; it has {}", known()));
    }
    if pools.is_empty() {
        return Err(format!(
            "none of the adapter's pools is left on the platform; select from {} with --pool",
            known()
        ));
    }
    for lost in before.iter().filter(|old| pools.iter().all(|pool| pool.name != old.name)) {
        remarks.push(format!("pool {} is no longer shared", lost.name));
    }
    if request.kind == PlatformKind::Slurm && !partitions.is_empty() {
        plugin.config.insert(PARTITIONS.to_owned(), partitions.clone().into());
    }
    if request.kind == PlatformKind::Vsphere {
        let missing = "pass the template that machines are cloned from with --template";
        let classes = plugin.config.get_mut("classes").and_then(Value::as_array_mut).ok_or(missing)?;
        for class in classes.iter_mut() {
            if let Some((pool, _)) = partitions.iter().find(|(_, found)| **found == class["pool"]) {
                class["pool"] = json!(pool);
            }
        }
        classes.retain(|class| pools.iter().any(|pool| class["pool"] == *pool.name));
    }
    if request.kind == PlatformKind::Kubernetes && discovered.len() > 1 {
        keep_nodes_apart(&mut plugin.config, &pools);
    }
    node.adapters.plugin.push(plugin.clone());
    node.pools.extend(pools.iter().cloned().map(Pool::new));
    match validate(&node).first() {
        Some(problem) => Err(problem.message.clone()),
        None => Ok((Registration { plugin, pools, prices }, remarks)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_currency_needs_each_price_again() {
        let old =
            StatedPrice { currency: "CNY".to_owned(), chip_hour_micro: Some(28_000_000), ..StatedPrice::default() };
        let change = |currency: &str, chip_hour_micro| {
            priced(&old, &PriceChanges { currency: Some(currency.to_owned()), chip_hour_micro, ..Default::default() })
        };
        assert!(change("USD", None).unwrap_err().contains("give --chip-price in USD"));
        assert_eq!(change("USD", Some(4)).unwrap().chip_hour_micro, Some(4));
        assert_eq!(change("CNY", None).unwrap(), old);
    }
}
