//! slurmrestd response types, which accept the formats of both old and new releases.

use cpi::reason::Reason;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Parses a number, which newer releases wrap in an object.
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Wire {
        Number(i64),
        Object { number: Option<i64> },
        Other(serde::de::IgnoredAny),
    }
    Ok(match Wire::deserialize(deserializer)? {
        Wire::Number(number) | Wire::Object { number: Some(number) } => number,
        Wire::Object { number: None } | Wire::Other(_) => 0,
    })
}

/// Parses an optional index, which is absent if null or not `set`.
fn index<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<usize>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let number = if value["set"] == true { &value["number"] } else { &value };
    Ok(number.as_u64().and_then(|number| usize::try_from(number).ok()))
}

/// Parses a limit. Old releases write -1 or null if there is none, and newer ones an object that is not `set`.
pub(super) fn limit(value: &Value) -> Option<u64> {
    let number = if value["set"] == true && value["infinite"] != true { &value["number"] } else { value };
    // The two largest 32-bit values mean "unlimited" and "not set".
    number.as_u64().filter(|number| (1..u64::from(u32::MAX) - 1).contains(number))
}

pub(super) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.unwrap_or_default())
}

/// A single string, or the list that newer releases use.
#[derive(Deserialize)]
#[serde(untagged)]
enum Words {
    One(Option<String>),
    Many(Vec<String>),
}

impl Words {
    fn list(self) -> Vec<String> {
        match self {
            Self::One(word) => word.into_iter().collect(),
            Self::Many(words) => words,
        }
    }
}

pub(super) fn words<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(Words::deserialize(deserializer)?.list())
}

fn with_commas<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(Words::deserialize(deserializer)?.list().join(","))
}

/// Job state flags that do not affect the state. Older releases omit them.
const IGNORED_FLAGS: [&str; 5] = ["EXPEDITING", "LAUNCH_FAILED", "POWER_UP_NODE", "RECONFIG_FAIL", "UPDATE_DB"];

/// Parses a job's state. Newer releases give the base state followed by flags such as `COMPLETING`. The last relevant
/// flag wins, which matches what older releases report.
fn state<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let words = Words::deserialize(deserializer)?.list();
    Ok(words.into_iter().rev().find(|word| !IGNORED_FLAGS.contains(&word.as_str())).unwrap_or_default())
}

/// Parses an exit status into `wait` format: the exit code in the upper byte, the signal in the lower.
fn ending<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Signal {
        #[serde(deserialize_with = "number")]
        id: i64,
    }
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Wire {
        Number(i64),
        Object {
            #[serde(deserialize_with = "number")]
            return_code: i64,
            #[serde(default)]
            signal: Signal,
        },
        Other(serde::de::IgnoredAny),
    }
    Ok(match Wire::deserialize(deserializer)? {
        Wire::Number(number) => number,
        Wire::Object { return_code, signal } => (return_code << 8) | signal.id,
        Wire::Other(_) => 0,
    })
}

/// The job fields that the adapter uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Job {
    #[serde(deserialize_with = "number")]
    pub job_id: i64,
    #[serde(default, deserialize_with = "text")]
    pub name: String,
    #[serde(default, deserialize_with = "text")]
    pub comment: String,
    /// Empty if Slurm does not report it.
    #[serde(default, deserialize_with = "text")]
    pub user_name: String,
    #[serde(default, deserialize_with = "state")]
    pub job_state: String,
    #[serde(default, deserialize_with = "text")]
    pub state_reason: String,
    #[serde(default, deserialize_with = "ending")]
    pub exit_code: i64,
    #[serde(default, deserialize_with = "number")]
    pub submit_time: i64,
    /// ID of the job's array; 0 if it has none.
    #[serde(default, deserialize_with = "number")]
    pub array_job_id: i64,
    /// The job's index in its array.
    #[serde(default, deserialize_with = "index")]
    pub array_task_id: Option<usize>,
    /// Indexes of the pending elements, which share one record: `2-3,5`.
    #[serde(default, deserialize_with = "text")]
    pub array_task_string: String,
    /// How often Slurm has requeued the job.
    #[serde(default, deserialize_with = "number")]
    pub restart_cnt: i64,
    /// In minutes.
    #[serde(default, deserialize_with = "number")]
    pub time_limit: i64,
    #[serde(default, deserialize_with = "number")]
    pub start_time: i64,
    #[serde(default, deserialize_with = "number")]
    pub end_time: i64,
    /// When Slurm chose the job for preemption; 0 if it has not.
    #[serde(default, deserialize_with = "number")]
    pub preempt_time: i64,
    /// When the job was last suspended or resumed, and the seconds that it had run until then.
    #[serde(default, deserialize_with = "number")]
    pub suspend_time: i64,
    #[serde(default, deserialize_with = "number")]
    pub pre_sus_time: i64,
    /// How long before the time limit the job gets SIGTERM. Slurm does not report it, so a restart loses it.
    #[serde(skip)]
    pub signal_seconds: i64,
    /// Why the run has ended, whatever the job's state is.
    #[serde(skip)]
    pub verdict: Option<Reason>,
}

/// A stable identifier for a job. An array element's job ID is not one: the element gets it only when it starts, and
/// the last element gets the array's ID, which would cancel the whole array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Handle {
    /// ID of the job or of its array.
    pub number: i64,
    pub element: Option<usize>,
}

impl std::fmt::Display for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.number)?;
        self.element.map_or(Ok(()), |element| write!(f, "_{element}"))
    }
}

impl Job {
    pub fn handle(&self) -> Handle {
        let element = self.array_task_id.filter(|_| self.array_job_id > 0);
        Handle { number: if element.is_some() { self.array_job_id } else { self.job_id }, element }
    }
}

/// A native Slurm reservation. Times are seconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Reservation {
    pub name: String,
    #[serde(default, deserialize_with = "text")]
    pub node_list: String,
    #[serde(default, deserialize_with = "number")]
    pub start_time: i64,
    #[serde(default, deserialize_with = "number")]
    pub end_time: i64,
    #[serde(default, deserialize_with = "words")]
    pub flags: Vec<String>,
}

impl Reservation {
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|set| set == flag)
    }
}

/// The node fields that the adapter uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Node {
    pub name: String,
    #[serde(default, deserialize_with = "number")]
    pub cpus: i64,
    #[serde(default, deserialize_with = "number")]
    pub effective_cpus: i64,
    /// Trackable resources, such as `cpu=60,mem=500G`.
    #[serde(default, deserialize_with = "text")]
    pub tres: String,
    #[serde(default, deserialize_with = "number")]
    pub specialized_memory: i64,
    #[serde(default, deserialize_with = "number")]
    pub alloc_cpus: i64,
    #[serde(default, deserialize_with = "number")]
    pub real_memory: i64,
    #[serde(default, deserialize_with = "number")]
    pub alloc_memory: i64,
    #[serde(default, deserialize_with = "number")]
    pub temporary_disk: i64,
    #[serde(default, deserialize_with = "text")]
    pub gres: String,
    #[serde(default, deserialize_with = "text")]
    pub gres_used: String,
    #[serde(default, deserialize_with = "with_commas")]
    pub features: String,
    /// The state. Newer releases append the flags.
    #[serde(default, deserialize_with = "words")]
    pub state: Vec<String>,
    #[serde(default)]
    pub state_flags: Vec<String>,
    #[serde(default, deserialize_with = "text")]
    pub reason: String,
    #[serde(default, deserialize_with = "words")]
    pub partitions: Vec<String>,
}

impl Node {
    /// The CPUs that jobs can get, without those reserved for the system. Old releases report them only as a TRES.
    pub fn usable_cpus(&self) -> i64 {
        let of_tres = || self.tres.split(',').find_map(|item| item.strip_prefix("cpu=")?.parse().ok());
        Some(self.effective_cpus).filter(|cpus| *cpus > 0).or_else(of_tres).unwrap_or(self.cpus)
    }

    /// The memory that jobs can get, in MiB.
    pub fn usable_memory(&self) -> i64 {
        self.real_memory.saturating_sub(self.specialized_memory).max(0)
    }

    pub fn feature_list(&self) -> Vec<&str> {
        self.features.split(',').filter(|feature| !feature.is_empty()).collect()
    }

    /// The node's lower-case state and its flags.
    pub fn state_and_flags(&self) -> (String, Vec<&str>) {
        let mut words = self.state.iter().map(String::as_str);
        let state = words.next().unwrap_or_default().to_lowercase();
        (state, words.chain(self.state_flags.iter().map(String::as_str)).collect())
    }
}

/// The partition fields that the adapter uses.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Partition {
    pub name: String,
    #[serde(default, deserialize_with = "words")]
    state: Vec<String>,
    /// Holds the state in newer releases.
    #[serde(default)]
    partition: PartitionState,
    #[serde(default)]
    max_time_limit: Value,
    #[serde(default)]
    maximum_nodes_per_job: Value,
    /// Holds the limits in newer releases.
    #[serde(default)]
    maximums: Value,
    #[serde(default, alias = "min nodes per job")]
    minimum_nodes_per_job: Value,
    #[serde(default)]
    minimums: Value,
    #[serde(default)]
    qos: Value,
    /// `MaxMemPerCPU`, which only the commands report.
    #[serde(skip)]
    pub core_mib_max: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
struct PartitionState {
    #[serde(default, deserialize_with = "words")]
    state: Vec<String>,
}

impl Partition {
    pub fn new(name: &str, state: &str, minutes_max: Option<i64>, nodes_max: Option<i64>, qos: Option<&str>) -> Self {
        Self {
            name: name.to_owned(),
            state: vec![state.to_owned()],
            partition: PartitionState::default(),
            max_time_limit: minutes_max.into(),
            maximum_nodes_per_job: nodes_max.into(),
            maximums: Value::Null,
            minimum_nodes_per_job: Value::Null,
            minimums: Value::Null,
            qos: qos.into(),
            core_mib_max: None,
        }
    }

    pub fn with_nodes_min(self, nodes: Option<i64>) -> Self {
        Self { minimum_nodes_per_job: nodes.into(), ..self }
    }

    /// `MinNodes`.
    pub fn nodes_min(&self) -> Option<u64> {
        limit(&self.minimum_nodes_per_job).or_else(|| limit(&self.minimums["nodes"]))
    }

    /// `MaxTime`.
    pub fn minutes_max(&self) -> Option<u64> {
        limit(&self.max_time_limit).or_else(|| limit(&self.maximums["time"]))
    }

    /// `MaxNodes`.
    pub fn nodes_max(&self) -> Option<u64> {
        limit(&self.maximum_nodes_per_job).or_else(|| limit(&self.maximums["nodes"]))
    }

    /// The name of the partition's QOS.
    pub fn qos(&self) -> Option<&str> {
        self.qos.as_str().or(self.qos["assigned"].as_str())
    }

    /// Whether the partition accepts jobs.
    pub fn is_up(&self) -> bool {
        let mut states = self.state.iter().chain(&self.partition.state).peekable();
        // A release that reports no state must not close the pool.
        states.peek().is_none() || states.any(|state| state == "UP")
    }
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct ApiMessage {
    #[serde(default)]
    pub error_code: i64,
    #[serde(default)]
    pub error_number: i64,
    #[serde(default, deserialize_with = "text")]
    pub error: String,
    #[serde(default, deserialize_with = "text")]
    pub description: String,
}

impl ApiMessage {
    /// The number from `slurm_errno.h`, or 0.
    pub fn number(&self) -> i64 {
        if self.error_code == 0 { self.error_number } else { self.error_code }
    }
}

/// The errors and metadata included in every response.
#[derive(Deserialize)]
pub(super) struct Errors {
    #[serde(default)]
    pub errors: Vec<ApiMessage>,
    #[serde(default)]
    pub meta: Value,
}

impl Errors {
    /// The Slurm version, such as `24.11.5`. Older releases capitalize the key.
    pub fn release(&self) -> Option<&str> {
        ["slurm", "Slurm"].iter().find_map(|name| self.meta[*name]["release"].as_str())
    }
}

#[derive(Deserialize)]
pub(super) struct Nodes {
    pub nodes: Vec<Node>,
}

#[derive(Deserialize)]
pub(super) struct Partitions {
    pub partitions: Vec<Partition>,
}

#[derive(Deserialize)]
pub(super) struct Reservations {
    #[serde(default)]
    pub reservations: Vec<Reservation>,
}

#[derive(Deserialize)]
pub(super) struct Submitted {
    #[serde(default)]
    pub job_id: Option<i64>,
}

#[derive(Deserialize)]
pub(super) struct Nothing {}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn version_is_parsed_from_old_and_new_releases() {
        let release = |value| serde_json::from_value::<Errors>(value).unwrap().release().map(str::to_owned);
        let old = json!({ "meta": { "plugin": {}, "Slurm": { "release": "22.05.8" } }, "errors": [] });
        let new = json!({ "meta": { "plugin": {}, "slurm": { "release": "24.11.5", "cluster": "c" } }, "errors": [] });
        assert_eq!((release(old).as_deref(), release(new).as_deref()), (Some("22.05.8"), Some("24.11.5")));
        assert_eq!((release(json!({})), release(json!({ "meta": null }))), (None, None));
    }

    /// Compares the same data in the formats of Slurm 22.05 (v0.0.38) and 24.11 (v0.0.42).
    #[test]
    fn old_and_new_releases_are_read_alike() {
        let job = |value| serde_json::from_value::<Job>(value).unwrap();
        let old = json!({ "job_id": 13, "name": "a", "comment": "c", "job_state": "FAILED", "state_reason": "NonZeroExitCode",
            "exit_code": 1792, "submit_time": 5 });
        let new = json!({ "job_id": 13, "name": "a", "comment": "c", "job_state": ["FAILED"], "state_reason": "NonZeroExitCode",
            "exit_code": { "status": ["ERROR"], "return_code": { "set": true, "infinite": false, "number": 7 },
                "signal": { "id": { "set": false, "infinite": false, "number": 0 }, "name": "" } },
            "submit_time": { "set": true, "infinite": false, "number": 5 } });
        assert_eq!(job(old), job(new));
        let ends = json!({ "job_id": 1, "job_state": ["CANCELLED", "COMPLETING"], "exit_code": { "status": ["SIGNALED"],
            "return_code": { "set": false, "infinite": false, "number": 0 },
            "signal": { "id": { "set": true, "infinite": false, "number": 9 }, "name": "KILL" } } });
        let ends = job(ends);
        assert_eq!((ends.job_state.as_str(), ends.exit_code), ("COMPLETING", 9));
        // The job's node has to power up first.
        let boots = job(json!({ "job_id": 1, "job_state": ["RUNNING", "CONFIGURING", "POWER_UP_NODE"] }));
        assert_eq!(boots.job_state, "CONFIGURING");

        let node = |value| serde_json::from_value::<Node>(value).unwrap();
        let old = node(
            json!({ "name": "n", "features": "a,b", "state": "idle", "state_flags": ["DRAIN"], "partitions": ["p"] }),
        );
        let new = node(json!({ "name": "n", "features": ["a", "b"], "state": ["IDLE", "DRAIN"], "partitions": ["p"] }));
        assert_eq!((&old.features, old.state_and_flags()), (&new.features, new.state_and_flags()));
        let up = |value| serde_json::from_value::<Partition>(value).unwrap().is_up();
        assert!(up(json!({ "name": "p" })));
        assert!(
            up(json!({ "name": "p", "state": "UP" })) && up(json!({ "name": "p", "partition": { "state": ["UP"] } }))
        );
        assert!(
            !up(json!({ "name": "p", "state": "DOWN" }))
                && !up(json!({ "name": "p", "partition": { "state": ["DOWN"] } }))
        );
    }
}
