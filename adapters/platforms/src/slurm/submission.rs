//! Checks a job against the cluster and its limits, and builds the input of the `submit` rule.

use super::classes::{Cluster, Hardware};
use super::config::SlurmConfig;
use super::gres;
use super::limits::JobLimits;
use super::profile::{JobSize, MemoryForm, Profile};
use super::site::{JobOptions, LimitSignal};
use super::timing::JobTime;
use adapter_contract::chips::devices_per_chip;
use adapter_contract::contract::{AdapterError, has_servers};
use adapter_contract::resources::Server;
use cpi::reason::ReasonCode;
use cpi::resource::{ChipModel, Quantity};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The `PATH` of a job.
pub(super) const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The parameters of a job to submit.
pub(super) struct JobSpec<'a> {
    pub tag: &'a str,
    pub pool: &'a str,
    pub class: &'a str,
    pub need: &'a Quantity,
    pub program: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub time: JobTime,
    pub limit_signal: LimitSignal,
    /// The nodes to exclude because they have failed this task.
    pub avoid: &'a [String],
    /// Number of nodes. Each gets the whole of `need`.
    pub ranks: u32,
    pub options: &'a JobOptions,
    pub profile: &'a Profile,
    pub limits: JobLimits,
}

/// The chip model of a class, if the job needs chips.
pub(super) fn chip_of<'a>(cluster: &'a Cluster, pool: &str, class: &str, need: &Quantity) -> Option<&'a ChipModel> {
    let mut classes = cluster.pools.iter().filter(|known| known.name == pool).flat_map(|pool| &pool.classes);
    classes.find(|known| known.name == class)?.chip.as_ref().filter(|_| need.chip_milli > 0)
}

/// Slurm accepts a job that is outside the limits of its user, account or partition, and keeps it pending for ever.
pub(super) fn check_limits(
    limits: JobLimits,
    cluster: &Cluster,
    (pool, class): (&str, &str),
    need: &Quantity,
    ranks: u32,
) -> Result<(), AdapterError> {
    let refuse = |why: String| Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
    let dies = chip_of(cluster, pool, class, need).map_or(1, |chip| devices_per_chip(&chip.model));
    let devices = need.chip_milli.div_ceil(1000).saturating_mul(dies.into());

    for (each, least, most, unit) in [
        (1, limits.nodes_min, limits.nodes, "nodes"),
        (need.cpu_milli.div_ceil(1000), None, limits.cores, "cores"),
        (need.memory_bytes >> 20, None, limits.memory_mib, "MiB of memory"),
        (devices, limits.devices_min, limits.devices, "accelerators"),
    ] {
        let total = each.saturating_mul(u64::from(ranks));
        if let Some(most) = most.filter(|most| total > *most) {
            return refuse(format!("Slurm limits jobs in pool {pool} to {most} {unit}"));
        }
        if let Some(least) = least.filter(|least| total < *least) {
            return refuse(format!("jobs in pool {pool} need {least} or more {unit}"));
        }
    }
    Ok(())
}

/// Joins feature expressions with AND.
fn all_of<'a>(expressions: impl Iterator<Item = &'a str>) -> Option<String> {
    let expressions: Vec<&str> = expressions.filter(|text| !text.is_empty()).collect();
    let needs_group = |text: &str| expressions.len() > 1 && text.contains('|') && !text.contains(['[', '(']);
    let grouped =
        expressions.iter().map(|text| if needs_group(text) { format!("({text})") } else { (*text).to_owned() });
    grouped.reduce(|all, next| format!("{all}&{next}"))
}

impl<'a> JobSpec<'a> {
    /// A job that is not a run, on as few nodes as its pool allows, as yet without a name and a program.
    pub fn housekeeping(
        pool: &'a str,
        size: &'a JobSize,
        runtime_ms: u64,
        options: &'a JobOptions,
        profile: &'a Profile,
        limits: JobLimits,
    ) -> Self {
        Self {
            tag: "",
            pool,
            class: &size.class,
            need: &size.need,
            program: Vec::new(),
            env: BTreeMap::from([("PATH".to_owned(), PATH.to_owned())]),
            time: JobTime::within(runtime_ms, 0, limits),
            limit_signal: LimitSignal::Term,
            avoid: &[],
            ranks: limits.nodes_min.and_then(|nodes| u32::try_from(nodes).ok()).unwrap_or(1).max(1),
            options,
            profile,
            limits,
        }
    }

    fn servers<'c>(&self, cluster: &'c Cluster) -> Vec<&'c Server> {
        cluster.servers.values().filter(|server| server.pool == self.pool && server.class == self.class).collect()
    }

    fn check(&self, cluster: &Cluster, servers: &[&Server]) -> Result<(), AdapterError> {
        if let Some(why) = cluster.closed.get(self.pool) {
            return Err(AdapterError::passing(ReasonCode::PoolCordoned, why.clone()));
        }
        let invalid = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, why);
        let pool = cluster.pools.iter().find(|pool| pool.name == self.pool);
        let pool = pool.ok_or_else(|| invalid(format!("pool: unknown pool {:?}", self.pool)))?;
        if !pool.classes.iter().any(|class| class.name == self.class) {
            return Err(invalid(format!("class: pool {} has no class {:?}", self.pool, self.class)));
        }
        let most = |amount: fn(&Quantity) -> u64| servers.iter().map(|server| amount(&server.total)).max().unwrap_or(0);
        let (cores, memory, chips) = (most(|q| q.cpu_milli), most(|q| q.memory_bytes), most(|q| q.chip_milli));
        if self.need.cpu_milli > cores || self.need.memory_bytes > memory || self.need.chip_milli > chips {
            let (class, cores, memory, chips) = (self.class, cores / 1000, memory >> 20, chips / 1000);
            let why = format!("servers of class {class} have at most {cores} cores, {memory} MiB and {chips} chips");
            return Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why));
        }
        has_servers(self.class, u32::try_from(servers.len()).unwrap_or(u32::MAX), self.ranks)?;
        check_limits(self.limits, cluster, (self.pool, self.class), self.need, self.ranks)
    }

    /// The count and profile of the MIG slices to request, or `None` for whole chips.
    fn slices<'c>(&self, servers: &[&'c Server]) -> Result<Option<(u64, &'c str)>, AdapterError> {
        let milli = self.need.chip_milli;
        if servers.iter().any(|server| gres::has_whole(server, milli)) {
            return Ok(None);
        }
        let parts = || servers.iter().flat_map(|server| &server.partitions);
        gres::fewest(parts(), milli).map(Some).ok_or_else(|| {
            let sizes: BTreeSet<u32> = parts().map(|part| part.chip_milli).collect();
            let has =
                if sizes.is_empty() { "whole chips only".to_owned() } else { format!("equal parts of {sizes:?}") };
            let why = format!("cannot allocate {milli} thousandths of a chip: class {} has {has}", self.class);
            AdapterError::fatal(ReasonCode::BackendUnsupported, why)
        })
    }

    /// Adds the GRES as the class's nodes name it. If that request would also match nodes with another chip, returns a
    /// feature that rules them out, or else excludes them by name.
    fn add_chips<'c>(
        &self,
        cluster: &'c Cluster,
        servers: &[&Server],
        source: &mut Value,
    ) -> Result<Option<&'c str>, AdapterError> {
        let slices = self.slices(servers)?;
        if let Some((count, profile)) = slices {
            source["parts"] = json!({ "profile": profile, "count": count });
        }
        let own: Vec<&Hardware> = servers.iter().filter_map(|server| cluster.hardware.get(&server.id)).collect();
        let Some((name, kind)) = gres::to_request(&own, slices.map(|(_, profile)| profile)) else { return Ok(None) };
        source["gres"] = json!({ "name": name, "type": kind });
        let chip = servers.first().map(|server| &server.chip);
        let is_rival = |node: &&Hardware| {
            let mut offered = node.gres.iter().filter(|gres| gres.name == name);
            let has_slices = || node.gres.iter().any(|gres| gres.chip_and_profile().1.is_some());
            node.pool == self.pool
                && node.class != self.class
                && offered.any(|gres| kind.is_empty() || gres.kind == kind)
                && (Some(&node.chip) != chip || (kind.is_empty() && (has_slices() || node.gres.len() > 1)))
        };
        let rivals: Vec<&Hardware> = cluster.hardware.values().filter(is_rival).collect();
        if rivals.is_empty() {
            return Ok(None);
        }
        let selects = |feature: &&String| {
            own.iter().all(|node| node.features.contains(feature))
                && rivals.iter().all(|node| !node.features.contains(feature))
        };
        let feature = own.first().copied().and_then(|node| node.features.iter().find(selects));
        if feature.is_none() {
            source["exclude"] = rivals.iter().map(|node| node.name.as_str()).collect();
        }
        Ok(feature.map(String::as_str))
    }

    /// Validates the job and builds the input of the `submit` rule.
    pub fn source(&self, config: &SlurmConfig, cluster: &Cluster, api: u32) -> Result<Value, AdapterError> {
        let servers = self.servers(cluster);
        self.check(cluster, &servers)?;
        let options = self.options;
        let seconds_of =
            |signal| Some(self.time.signal_seconds).filter(|seconds| *seconds > 0 && self.limit_signal == signal);
        let mut source = json!({
            "api": api,
            "tag": self.tag,
            "owner": config.owner,
            "partition": config.partition(self.pool),
            "reservation": config.reservations.get(self.pool),
            "account": options.account.as_ref().or(self.profile.account.as_ref()),
            "qos": options.qos.as_ref().or(self.profile.qos.as_ref()),
            "wckey": options.wckey,
            "licenses": options.licenses,
            "exclusive": options.exclusive.filter(|is_set| *is_set),
            "class": self.class,
            "need": self.need,
            "ranks": (self.ranks > 1).then_some(self.ranks),
            "chip": chip_of(cluster, self.pool, self.class, self.need),
            "program": self.program,
            "env": self.env,
            "max_runtime_ms": self.time.runtime_ms,
            "linger_ms": self.time.linger_ms,
            "signal_seconds": seconds_of(LimitSignal::Term),
            "timing": {
                "api": api,
                "warning_seconds": seconds_of(LimitSignal::Urg),
                "minimum_minutes": self.time.minimum_minutes,
            },
            "folder": config.run_dir,
            "output": config.job_output,
        });
        let of_chip = if self.need.chip_milli > 0 { self.add_chips(cluster, &servers, &mut source)? } else { None };
        let of_class = cluster.features.contains(&(self.pool.to_owned(), self.class.to_owned())).then_some(self.class);
        let features = [of_class, of_chip.filter(|feature| Some(*feature) != of_class), options.constraint.as_deref()];
        source["feature"] = json!(all_of(features.into_iter().flatten()));

        if !self.avoid.is_empty() {
            let rivals = source["exclude"].as_array().cloned().unwrap_or_default();
            source["exclude"] = rivals.into_iter().chain(self.avoid.iter().map(|name| json!(name))).collect();
        }

        if self.profile.memory != MemoryForm::PerNode {
            source["need"]["memory_bytes"] = json!(0);
        }
        if matches!(self.profile.memory, MemoryForm::PerCore { .. }) && self.need.memory_bytes > 0 {
            let cores = self.need.cpu_milli.div_ceil(1000).max(1);
            source["memory"] =
                json!({ "api": api, "per_core_mib": self.need.memory_bytes.div_ceil(1 << 20).div_ceil(cores) });
        }
        Ok(source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternatives_are_grouped_when_features_are_joined() {
        assert_eq!(all_of(["l40s", "ib|roce"].into_iter()).as_deref(), Some("l40s&(ib|roce)"));
        assert_eq!((all_of(["a|b"].into_iter()).as_deref(), all_of([""].into_iter())), (Some("a|b"), None));
    }
}
