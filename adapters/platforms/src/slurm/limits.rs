//! The limits of a job, from its partition, its QOS and its association.
//!
//! Source: Slurm, "Resource Limits", Hierarchy.

use super::answers::{Partition, limit, text, words};
use super::gres::Gres;
use super::site::JobOptions;
use serde::Deserialize;
use serde_json::Value;
use std::cmp::Reverse;

/// The limits of one job, over all its nodes. `None` is unlimited or unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct JobLimits {
    pub minutes: Option<u64>,
    pub nodes: Option<u64>,
    pub cores: Option<u64>,
    pub memory_mib: Option<u64>,
    /// Of its class's GRES.
    pub devices: Option<u64>,
    pub devices_min: Option<u64>,
    pub nodes_min: Option<u64>,
}

/// The limits of a QOS or an association: per job, per user, per account, and for all its jobs together. Each is resolved
/// on its own, and a single job can exceed none of them.
type ScopedLimits = [JobLimits; 4];

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Qos {
    name: String,
    #[serde(default, deserialize_with = "words")]
    flags: Vec<String>,
    #[serde(default)]
    limits: Value,
    #[serde(default)]
    usage_factor: Value,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Association {
    #[serde(deserialize_with = "text")]
    account: String,
    #[serde(deserialize_with = "text")]
    partition: String,
    is_default: Value,
    default: Value,
    #[serde(deserialize_with = "words")]
    qos: Vec<String>,
    max: Value,
}

/// The QOS and associations that slurmdbd has for the jobs' user. Empty if they cannot be read.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Accounting {
    #[serde(alias = "QOS")]
    pub qos: Vec<Qos>,
    pub associations: Vec<Association>,
}

/// The count of one resource in a list of trackable resources.
fn count_in(tres: &Value, kind: &str, name: &str) -> Option<u64> {
    let is_wanted = |entry: &&Value| entry["type"] == kind && entry["name"].as_str().unwrap_or_default() == name;
    let count = &tres.as_array()?.iter().find(is_wanted)?["count"];
    if *count == 0 { Some(0) } else { limit(count) }
}

/// The counts that apply to `gres`, with and without its type.
fn devices_in(tres: &Value, gres: Option<&Gres>) -> Vec<u64> {
    let names = gres.into_iter().flat_map(|gres| [gres.name.clone(), format!("{}:{}", gres.name, gres.kind)]);
    names.filter_map(|name| count_in(tres, "gres", &name)).collect()
}

fn scoped_limits(tres: &Value, gres: Option<&Gres>) -> ScopedLimits {
    [&tres["per"]["job"], &tres["per"]["user"], &tres["per"]["account"], &tres["total"]].map(|list| JobLimits {
        nodes: count_in(list, "node", ""),
        cores: count_in(list, "cpu", ""),
        memory_mib: count_in(list, "mem", ""),
        devices: devices_in(list, gres).into_iter().min(),
        ..JobLimits::default()
    })
}

fn least(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    a.into_iter().chain(b).min()
}

impl JobLimits {
    pub fn of_minutes(minutes: Option<u64>) -> Self {
        Self { minutes, ..Self::default() }
    }

    /// Combines the upper limits with `upper`, and the lower ones with `lower`.
    fn merge<F>(self, other: Self, upper: F, lower: fn(Option<u64>, Option<u64>) -> Option<u64>) -> Self
    where
        F: Fn(Option<u64>, Option<u64>) -> Option<u64>,
    {
        Self {
            minutes: upper(self.minutes, other.minutes),
            nodes: upper(self.nodes, other.nodes),
            cores: upper(self.cores, other.cores),
            memory_mib: upper(self.memory_mib, other.memory_mib),
            devices: upper(self.devices, other.devices),
            devices_min: lower(self.devices_min, other.devices_min),
            nodes_min: lower(self.nodes_min, other.nodes_min),
        }
    }

    fn or(self, fallback: Self) -> Self {
        self.merge(fallback, Option::or, Option::or)
    }

    /// The limits that admit only the jobs that both admit.
    pub fn tighter(self, other: Self) -> Self {
        self.merge(other, least, Ord::max)
    }

    /// The limits that admit every job that either admits.
    pub fn looser(self, other: Self) -> Self {
        self.merge(other, |a, b| Some(a?.max(b?)), Ord::min)
    }
}

impl Qos {
    fn limits(&self, gres: Option<&Gres>) -> ScopedLimits {
        let mut limits = scoped_limits(&self.limits["max"]["tres"], gres);
        let least = &self.limits["min"]["tres"]["per"]["job"];
        limits[0].minutes = limit(&self.limits["max"]["wall_clock"]["per"]["job"]);
        limits[0].devices_min = devices_in(least, gres).into_iter().max();
        limits[0].nodes_min = count_in(least, "node", "");
        limits
    }

    /// What the site charges for a job, in thousandths of its usual rate.
    fn charge_milli(&self) -> u64 {
        let factor = self.usage_factor.as_f64().or_else(|| self.usage_factor["number"].as_f64());
        factor.map_or(1000, |factor| (factor * 1000.0).round() as u64)
    }
}

impl Association {
    fn limits(&self, gres: Option<&Gres>) -> ScopedLimits {
        let mut limits = scoped_limits(&self.max["tres"], gres);
        limits[0].minutes = limit(&self.max["jobs"]["per"]["wall_clock"]);
        limits
    }

    fn is_default(&self) -> bool {
        self.is_default == true || self.is_default == 1
    }

    fn default_qos(&self) -> &str {
        match (self.default["qos"].as_str(), &self.qos[..]) {
            (Some(name), _) if !name.is_empty() => name,
            (_, [only]) => only,
            _ => "normal",
        }
    }
}

impl Accounting {
    /// The user's accounts, the default one first.
    pub fn accounts(&self) -> Vec<&str> {
        let mut all: Vec<&Association> = self.associations.iter().collect();
        all.sort_by_key(|one| (!one.is_default(), one.account.clone()));
        all.dedup_by(|one, other| one.account == other.account);
        all.into_iter().map(|one| one.account.as_str()).collect()
    }

    /// The associations of `account`, or of the default one.
    fn associations_of(&self, account: Option<&str>) -> Vec<&Association> {
        let has_account = |one: &&Association| match account {
            Some(account) => one.account.eq_ignore_ascii_case(account),
            None => one.is_default(),
        };
        self.associations.iter().filter(has_account).collect()
    }

    fn allowed_qos(&self, account: Option<&str>) -> Vec<&Qos> {
        let associations = self.associations_of(account);
        self.qos.iter().filter(|qos| associations.iter().any(|one| one.qos.contains(&qos.name))).collect()
    }

    /// The QOS that `account` may use, the most ordinary one first. Those with short limits are usually for tests.
    pub fn ordinary_qos(&self, account: Option<&str>) -> Vec<&str> {
        let mut all = self.allowed_qos(account);
        all.sort_by_key(|qos| {
            let is_ordinary = ["normal", "standard"].iter().any(|word| qos.name.contains(word));
            (qos.charge_milli() != 1000, !is_ordinary, Reverse(qos.limits(None)[0].minutes.unwrap_or(u64::MAX)))
        });
        all.into_iter().map(|qos| qos.name.as_str()).collect()
    }

    /// The QOS that are charged like the one of a job with `options`. A cheaper one can usually be preempted.
    pub fn equally_charged_qos(&self, options: &JobOptions) -> Vec<&str> {
        let account = options.account.as_deref();
        let default = self.associations_of(account).first().copied().map(Association::default_qos);
        let name = options.qos.as_deref().or(default);
        let Some(own) = self.qos.iter().find(|qos| Some(qos.name.as_str()) == name) else { return Vec::new() };

        let equal = self.allowed_qos(account).into_iter().filter(|qos| qos.charge_milli() == own.charge_milli());
        equal.map(|qos| qos.name.as_str()).collect()
    }

    /// The limits of a job with these options, on nodes that have `gres`. `partition` is `None` if Slurm hides it.
    pub fn job_limits(
        &self,
        name: &str,
        partition: Option<&Partition>,
        options: &JobOptions,
        gres: Option<&Gres>,
    ) -> JobLimits {
        let associations = self.associations_of(options.account.as_deref());
        let of_partition = |name: &str| {
            // The associations are the main account's.
            let own = associations.iter().copied().filter(|_| options.user.is_none());
            let matching = own.filter(|one| one.partition == name);
            // One slurmdbd may serve several clusters, and old releases do not say which one this is.
            matching.map(|one| self.combine(partition, Some(one), options, gres)).reduce(JobLimits::looser)
        };
        let found = of_partition(name).or_else(|| of_partition(""));
        let found = found.unwrap_or_else(|| self.combine(partition, None, options, gres));
        found.tighter(JobLimits::of_minutes(options.max_time_minutes))
    }

    fn combine(
        &self,
        partition: Option<&Partition>,
        association: Option<&Association>,
        options: &JobOptions,
        gres: Option<&Gres>,
    ) -> JobLimits {
        let find = |name: Option<&str>| self.qos.iter().find(|qos| name.is_some_and(|name| qos.name == name));
        let of_job = find(options.qos.as_deref().or(association.map(Association::default_qos)));
        let has_flag = |flag: &str| of_job.is_some_and(|qos| qos.flags.iter().any(|set| set == flag));
        let mut order = [find(partition.and_then(Partition::qos)), of_job];
        if has_flag("OVERRIDE_PARTITION_QOS") {
            order.reverse();
        }
        let of_qos = order.into_iter().flatten().map(|qos| qos.limits(gres));
        let mut scopes = ScopedLimits::default();
        for limits in of_qos.chain(association.map(|association| association.limits(gres))) {
            scopes = std::array::from_fn(|scope| scopes[scope].or(limits[scope]));
        }

        scopes.into_iter().fold(JobLimits::default(), JobLimits::tighter).tighter(JobLimits {
            minutes: partition.and_then(Partition::minutes_max).filter(|_| !has_flag("PARTITION_TIME_LIMIT")),
            nodes: partition.and_then(Partition::nodes_max).filter(|_| !has_flag("PARTITION_MAXIMUM_NODE")),
            nodes_min: partition.and_then(Partition::nodes_min).filter(|_| !has_flag("PARTITION_MINIMUM_NODE")),
            ..JobLimits::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn limits_follow_slurms_hierarchy() {
        let number = |number: u64| json!({ "set": true, "infinite": false, "number": number });
        let qos = |name: &str, flags: &[&str], minutes: Value| {
            json!({ "name": name, "flags": flags, "limits": { "max": { "wall_clock": { "per": { "job": minutes } },
                "tres": { "per": { "job": [{ "type": "cpu", "count": 9 }, { "type": "node", "count": 4 }] } } } } })
        };
        let accounting: Accounting = serde_json::from_value(json!({
            "qos": [
                qos("normal", &[], json!({ "set": false, "infinite": true, "number": 0 })),
                qos("short", &[], number(30)),
                qos("long", &["PARTITION_TIME_LIMIT"], number(600)),
            ],
            "associations": [
                { "account": "a", "is_default": true, "qos": ["normal", "short"],
                    "max": { "jobs": { "per": { "wall_clock": number(90) } } } },
                { "account": "b", "is_default": false, "default": { "qos": "short" } },
            ],
        }))
        .unwrap();
        let minutes = |partition_qos: &str, account: Option<&str>, qos: Option<&str>| {
            let partition = json!({ "name": "p", "qos": { "assigned": partition_qos },
                "maximums": { "time": number(120), "nodes": number(8) } });
            let options = JobOptions {
                account: account.map(str::to_owned),
                qos: qos.map(str::to_owned),
                ..JobOptions::default()
            };
            let limits = accounting.job_limits("p", Some(&serde_json::from_value(partition).unwrap()), &options, None);
            assert_eq!(limits.nodes, Some(4));
            limits.minutes.unwrap()
        };
        assert_eq!(minutes("", None, None), 90);
        assert_eq!(minutes("", Some("b"), None), 30);
        assert_eq!(minutes("", Some("b"), Some("normal")), 120);
        assert_eq!(minutes("", None, Some("long")), 600);
        assert_eq!(minutes("short", None, Some("long")), 30);
    }
}
