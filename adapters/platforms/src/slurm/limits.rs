//! The time and node limits of a job, from its partition, its QOS and its association.
//!
//! Source: Slurm, "Resource Limits", Hierarchy.

use super::answers::{Partition, limit, text, words};
use super::site::JobOptions;
use serde::Deserialize;
use serde_json::Value;

/// The limits of one job. `None` is unlimited or unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct JobLimits {
    pub minutes: Option<u64>,
    pub nodes: Option<u64>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Qos {
    name: String,
    #[serde(default, deserialize_with = "words")]
    flags: Vec<String>,
    #[serde(default)]
    limits: Value,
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

/// The node count in a list of trackable resources.
fn nodes_in(tres: &Value) -> Option<u64> {
    limit(&tres.as_array()?.iter().find(|entry| entry["type"] == "node")?["count"])
}

impl JobLimits {
    fn or(self, fallback: Self) -> Self {
        Self { minutes: self.minutes.or(fallback.minutes), nodes: self.nodes.or(fallback.nodes) }
    }

    /// The limits that admit only the jobs that both admit.
    pub fn tighter(self, other: Self) -> Self {
        let min = |a: Option<u64>, b: Option<u64>| a.into_iter().chain(b).min();
        Self { minutes: min(self.minutes, other.minutes), nodes: min(self.nodes, other.nodes) }
    }

    /// The limits that admit every job that either admits.
    pub fn looser(self, other: Self) -> Self {
        let max = |a: Option<u64>, b: Option<u64>| Some(a?.max(b?));
        Self { minutes: max(self.minutes, other.minutes), nodes: max(self.nodes, other.nodes) }
    }
}

impl Qos {
    fn job_limits(&self) -> JobLimits {
        let max = &self.limits["max"];
        JobLimits { minutes: limit(&max["wall_clock"]["per"]["job"]), nodes: nodes_in(&max["tres"]["per"]["job"]) }
    }
}

impl Association {
    fn job_limits(&self) -> JobLimits {
        let max = &self.max;
        JobLimits { minutes: limit(&max["jobs"]["per"]["wall_clock"]), nodes: nodes_in(&max["tres"]["per"]["job"]) }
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
    /// The limits of a job with these options. `partition` is `None` if Slurm hides it.
    pub fn job_limits(&self, name: &str, partition: Option<&Partition>, options: &JobOptions) -> JobLimits {
        let has_account = |one: &&Association| match &options.account {
            Some(account) => one.account.eq_ignore_ascii_case(account),
            None => one.is_default == true || one.is_default == 1,
        };
        let of_partition = |name: &str| {
            // The associations are the main account's.
            let own = self.associations.iter().filter(|_| options.user.is_none());
            let matching = own.filter(has_account).filter(|one| one.partition == name);
            // One slurmdbd may serve several clusters, and old releases do not say which one this is.
            matching.map(|one| self.combine(partition, Some(one), options)).reduce(JobLimits::looser)
        };
        let found = of_partition(name).or_else(|| of_partition(""));
        let found = found.unwrap_or_else(|| self.combine(partition, None, options));
        found.tighter(JobLimits { minutes: options.max_time_minutes, nodes: None })
    }

    fn combine(
        &self,
        partition: Option<&Partition>,
        association: Option<&Association>,
        options: &JobOptions,
    ) -> JobLimits {
        let find = |name: Option<&str>| self.qos.iter().find(|qos| name.is_some_and(|name| qos.name == name));
        let of_job = find(options.qos.as_deref().or(association.map(Association::default_qos)));
        let has_flag = |flag: &str| of_job.is_some_and(|qos| qos.flags.iter().any(|set| set == flag));
        let mut order = [find(partition.and_then(Partition::qos)), of_job];
        if has_flag("OVERRIDE_PARTITION_QOS") {
            order.reverse();
        }
        let limits = order.into_iter().flatten().map(Qos::job_limits).chain(association.map(Association::job_limits));
        limits.fold(JobLimits::default(), JobLimits::or).tighter(JobLimits {
            minutes: partition.and_then(Partition::minutes_max).filter(|_| !has_flag("PARTITION_TIME_LIMIT")),
            nodes: partition.and_then(Partition::nodes_max).filter(|_| !has_flag("PARTITION_MAXIMUM_NODE")),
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
            let limits = accounting.job_limits("p", Some(&serde_json::from_value(partition).unwrap()), &options);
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
