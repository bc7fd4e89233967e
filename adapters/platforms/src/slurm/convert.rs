//! Converts between Slurm's data model and Causeway's, using the rule file.

use super::answers::{Job, Node};
use super::gres::{Gres, gres_of, has_whole};
use adapter_contract::contract::{AdapterError, RunEnd, RunKey, RunState, Usage};
use adapter_contract::resources::{Partition, Server};
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use adapter_rules::{ConvertError, Direction, RuleLibrary, RuleProblem, Rules};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{ChipModel, Quantity};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The built-in conversion rules.
const BUILT_IN: &str = include_str!("../../../../configs/rules/slurm.toml");

/// Selects and applies the current rules.
pub(super) struct Converter {
    built_in: Arc<Rules>,
    library: Option<RuleLibrary>,
    /// The Slurm version from the latest response, such as `24.11.5`. Empty before the first response.
    release: Mutex<String>,
}

/// A job's status in Causeway's model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JobStatus {
    pub key: RunKey,
    pub state: RunState,
    /// Why the job is pending, if it is.
    pub pending: Option<Reason>,
    /// The job's own ID, even if it is an array element.
    pub job_id: i64,
}

#[derive(Deserialize)]
struct ConvertedState {
    state: String,
    #[serde(default)]
    reason: Option<ConvertedReason>,
    #[serde(default)]
    pending: Option<ConvertedReason>,
    #[serde(default)]
    exit_code: Option<i32>,
    #[serde(default)]
    signal: Option<i32>,
    #[serde(default)]
    tag: String,
}

#[derive(Deserialize)]
struct ConvertedReason {
    code: ReasonCode,
    #[serde(default)]
    detail: String,
}

#[derive(Deserialize)]
struct ConvertedServer {
    id: String,
    total: ConvertedQuantity,
    free: ConvertedQuantity,
    #[serde(default)]
    chip: Option<ChipModel>,
    #[serde(default)]
    partition: Option<Partition>,
    schedulable: bool,
    #[serde(default)]
    note: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConvertedQuantity {
    cpu_milli: u64,
    memory_bytes: u64,
    storage_bytes: u64,
    chip_milli: u64,
}

impl From<ConvertedQuantity> for Quantity {
    fn from(words: ConvertedQuantity) -> Self {
        let ConvertedQuantity { cpu_milli, memory_bytes, storage_bytes, chip_milli } = words;
        Self { cpu_milli, memory_bytes, storage_bytes, chip_milli }
    }
}

fn rule(error: &ConvertError) -> AdapterError {
    AdapterError::fatal(ReasonCode::BackendUnsupported, error.to_string())
}

fn words<T: serde::de::DeserializeOwned>(section: &str, value: Value) -> Result<T, AdapterError> {
    serde_json::from_value(value).map_err(|error| {
        let why = format!("the Slurm rules produced invalid {section} output: {error}");
        AdapterError::fatal(ReasonCode::BackendUnsupported, why)
    })
}

impl Converter {
    /// Loads the built-in rules and any rule files in `folder`.
    pub fn open(folder: Option<&Path>) -> Result<(Self, Vec<RuleProblem>), AdapterError> {
        let built_in = Rules::parse(BUILT_IN)
            .map_err(|error| AdapterError::fatal(ReasonCode::Internal, format!("the built-in rules: {error}")))?;
        let (library, problems) =
            folder.map(RuleLibrary::open).map_or((None, Vec::new()), |(library, problems)| (Some(library), problems));
        Ok((Self { built_in: Arc::new(built_in), library, release: Mutex::default() }, problems))
    }

    /// Reloads changed rule files and returns all current problems.
    pub fn reload(&self) -> Vec<RuleProblem> {
        let Some(library) = &self.library else { return Vec::new() };
        library.reload();
        library.problems()
    }

    /// Records the Slurm version, since an upgrade may need different rules.
    pub fn answered_by(&self, release: &str) {
        let mut known = lock(&self.release);
        if *known != release {
            *known = release.to_owned();
        }
    }

    /// The rules for `pool` and the current Slurm version. Jobs are read with the rules for the pool `""`.
    pub fn rules(&self, pool: &str) -> Arc<Rules> {
        let release = lock(&self.release).clone();
        let chosen = self.library.as_ref().and_then(|library| library.choose("slurm", &release, pool));
        chosen.unwrap_or_else(|| Arc::clone(&self.built_in))
    }

    /// Maps a Slurm error to an adapter error.
    pub fn refusal(&self, number: i64, text: &str) -> AdapterError {
        #[derive(Deserialize)]
        struct Words {
            code: ReasonCode,
        }
        let source = json!({ "number": number, "text": text });
        let converted = self.rules("").convert(Direction::North, "refusal", &source).map_err(|error| rule(&error));
        let code = converted
            .and_then(|value| words::<Words>("refusal", value))
            .map_or(ReasonCode::Internal, |words| words.code);
        let detail = if number == 0 { format!("Slurm: {text}") } else { format!("Slurm {number}: {text}") };
        AdapterError { retryable: code.is_retryable(), reason: Reason::new(code, detail) }
    }

    /// Builds the body of a job submission.
    pub fn submission(&self, pool: &str, source: &Value) -> Result<Value, AdapterError> {
        self.rules(pool).convert(Direction::South, "submit", source).map_err(|error| rule(&error))
    }

    /// Converts a job's status. Returns `None` if its name is not a run tag.
    pub fn job(&self, job: &Job) -> Result<Option<JobStatus>, AdapterError> {
        let source = json!({ "job_id": job.job_id, "name": job.name, "job_state": job.job_state,
            "state_reason": job.state_reason, "exit_code": job.exit_code, "submitted": job.submit_time });
        let value = self.rules("").convert(Direction::North, "state", &source).map_err(|error| rule(&error))?;
        let converted: ConvertedState = words("state", value)?;
        let Some(key) = key_of(&converted.tag) else { return Ok(None) };
        let reason = |words: ConvertedReason| Reason::new(words.code, words.detail);
        let state = match converted.state.as_str() {
            "starting" => RunState::Starting,
            "running" => RunState::Running,
            "frozen" => RunState::Frozen,
            _ => {
                let mut end = RunEnd {
                    exit_code: converted.exit_code,
                    signal: converted.signal,
                    reason: converted.reason.map(reason),
                    usage: Usage::default(),
                    outputs: Vec::new(),
                };
                if end.exit_code.is_none() && end.signal.is_none() && end.reason.is_none() {
                    let why = format!("Slurm: {}", job.job_state);
                    end.reason = Some(Reason::new(ReasonCode::RunLost, why));
                }
                RunState::Ended(end)
            }
        };
        Ok(Some(JobStatus { key, state, pending: converted.pending.map(reason), job_id: job.job_id }))
    }

    /// Converts a node, keeping the first accelerator model that the rules recognize, whole or partitioned. Also
    /// returns notes on what was left out.
    pub fn server(&self, pool: &str, node: &Node) -> Result<(Server, Vec<String>), AdapterError> {
        let mut notes = Vec::new();
        let mut first: Option<Server> = None;
        for gres in gres_of(&node.gres, &node.gres_used) {
            if gres.count == 0 {
                continue;
            }
            let value = self.convert_server(pool, node, Some(&gres));
            match (value, &mut first) {
                (Ok(server), None) => first = Some(server),
                // A job requests whole chips by a single GRES type, so whole chips of a second type do not count.
                (Ok(more), Some(server))
                    if more.chip == server.chip && !(has_whole(&more, 1000) && has_whole(server, 1000)) =>
                {
                    server.total.chip_milli = server.total.chip_milli.saturating_add(more.total.chip_milli);
                    server.free.chip_milli = server.free.chip_milli.saturating_add(more.free.chip_milli);
                    server.partitions.extend(more.partitions);
                }
                (Ok(_), _) => notes.push(format!(
                    "{}: {}:{} is left out: a class has only one accelerator type",
                    node.name, gres.name, gres.kind
                )),
                (Err(error), _) => notes.push(format!("{}: {error}", node.name)),
            }
        }
        match first {
            Some(server) => Ok((server, notes)),
            None => Ok((self.convert_server(pool, node, None)?, notes)),
        }
    }

    fn convert_server(&self, pool: &str, node: &Node, gres: Option<&Gres>) -> Result<Server, AdapterError> {
        let (state, flags) = node.state_and_flags();
        let mut source = json!({
            "name": node.name, "cpus": node.cpus, "alloc_cpus": node.alloc_cpus, "real_memory": node.real_memory,
            "alloc_memory": node.alloc_memory, "temporary_disk": node.temporary_disk, "state": state, "state_flags": flags,
            "reason": node.reason,
        });
        if let Some(gres) = gres {
            let (chip, profile) = gres.chip_and_profile();
            source["gres"] = json!({ "name": gres.name, "type": chip, "count": gres.count, "used": gres.used });
            if let Some(profile) = profile {
                source["gres"]["profile"] = json!(profile);
            }
        }
        let value = self.rules(pool).convert(Direction::North, "server", &source).map_err(|error| rule(&error))?;
        let converted: ConvertedServer = words("server", value)?;
        let (total, mut free) = (Quantity::from(converted.total), Quantity::from(converted.free));
        free.storage_bytes = total.storage_bytes;
        Ok(Server {
            id: converted.id,
            pool: pool.to_owned(),
            class: String::new(),
            total,
            free,
            chip: converted.chip,
            partitions: converted.partition.into_iter().collect(),
            // No tested API version reports switches. The name identifies a node that is listed once per pool.
            topology: vec![node.name.clone()],
            schedulable: converted.schedulable,
            note: converted.note,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_job_states_and_errors() {
        let (converter, _) = Converter::open(None).unwrap();
        let name = "00000000000000000000000001-1.m1.1";
        let job = |state: &str, why: &str, exit_code| Job {
            job_id: 7,
            name: name.to_owned(),
            comment: String::new(),
            job_state: state.to_owned(),
            state_reason: why.to_owned(),
            exit_code,
            submit_time: 1,
            ..Job::default()
        };
        let status_of = |state: &str, why: &str, code| converter.job(&job(state, why, code)).unwrap().unwrap();
        let code = |status: JobStatus| match status.state {
            RunState::Ended(end) => (end.exit_code, end.reason.map(|reason| reason.code)),
            state => panic!("{state:?}"),
        };
        let waits = status_of("PENDING", "Resources", 0);
        assert_eq!(
            (waits.state, waits.pending.map(|why| why.code)),
            (RunState::Starting, Some(ReasonCode::NoCapacityNow))
        );
        for (why, wanted) in [
            ("AssocGrpCpuLimit", ReasonCode::QuotaExceeded),
            ("ReqNodeNotAvail", ReasonCode::PoolCordoned),
            ("PartitionConfig", ReasonCode::ShapeTooLarge),
            ("JobHeldAdmin", ReasonCode::NotPermitted),
        ] {
            assert_eq!(status_of("PENDING", why, 0).pending.map(|why| why.code), Some(wanted), "{why}");
        }
        assert_eq!(status_of("RUNNING", "None", 0).state, RunState::Running);
        assert_eq!(status_of("SUSPENDED", "None", 0).state, RunState::Frozen);
        assert_eq!(code(status_of("COMPLETED", "None", 0)), (Some(0), None));
        assert_eq!(code(status_of("FAILED", "NonZeroExitCode", 7 << 8)), (Some(7), Some(ReasonCode::ExitNonzero)));
        for (state, wanted) in [
            ("TIMEOUT", ReasonCode::TimeLimit),
            ("OUT_OF_MEMORY", ReasonCode::Oom),
            ("CANCELLED", ReasonCode::Cancelled),
            ("NODE_FAIL", ReasonCode::RunLost),
            ("PREEMPTED", ReasonCode::RunLost),
        ] {
            assert_eq!(code(status_of(state, "None", 0)).1, Some(wanted), "{state}");
        }
        let mut other = job("RUNNING", "None", 0);
        other.name = "wrap".to_owned();
        assert_eq!(converter.job(&other).unwrap(), None);
        let refused = converter.refusal(2014, "Requested node configuration is not available");
        assert_eq!((refused.reason.code, refused.retryable), (ReasonCode::ShapeTooLarge, false));
        assert_eq!(converter.refusal(4, "Unable to contact slurm controller").reason.code, ReasonCode::AdapterDown);
    }

    #[test]
    fn rules_are_chosen_by_slurm_version_and_pool() {
        let dir = tempfile::tempdir().unwrap();
        let write = |file: &str, name: &str, more: &str| {
            let backend = "backend = \"slurm\"\n";
            let text = BUILT_IN.replacen("name = \"slurm\"", &format!("name = \"{name}\""), 1);
            std::fs::write(dir.path().join(file), text.replacen(backend, &format!("{backend}{more}\n"), 1)).unwrap();
        };
        write("newer.toml", "newer", "platform = \"24.11\"");
        write("gold.toml", "gold", "platform = \"24.\"\npools = [\"gold\"]");
        let (converter, problems) = Converter::open(Some(dir.path())).unwrap();
        assert_eq!(problems, []);
        let name = |pool: &str| converter.rules(pool).name().split(' ').next().map(str::to_owned).unwrap();
        assert_eq!((name(""), name("gold")), ("slurm".to_owned(), "slurm".to_owned()), "no version is known yet");
        converter.answered_by("24.11.5");
        assert_eq!((name(""), name("gold")), ("newer".to_owned(), "gold".to_owned()));
        converter.answered_by("24.05.1");
        assert_eq!((name(""), name("gold")), ("slurm".to_owned(), "gold".to_owned()));
    }

    #[test]
    fn partitioned_chips_are_reported_alongside_whole_ones() {
        let (converter, _) = Converter::open(None).unwrap();
        let gres = "gpu:a100_1g.10gb:4,gpu:a100:1,gpu:a100_3g.40gb:1";
        let node = json!({ "name": "n", "gres": gres, "gres_used": "gpu:a100_1g.10gb:1(IDX:0)", "state": "mixed" });
        let (server, notes) = converter.server("p", &serde_json::from_value(node).unwrap()).unwrap();
        assert!(notes.is_empty(), "{notes:?}");
        assert_eq!((server.total.chip_milli, server.free.chip_milli), (2001, 1858));
        let part =
            |profile: &str, chip_milli, total, free| Partition { profile: profile.into(), chip_milli, total, free };
        assert_eq!(server.partitions, [part("1g.10gb", 143, 4, 3), part("3g.40gb", 429, 1, 1)]);
        assert_eq!([1000, 2000, 143].map(|need| has_whole(&server, need)), [true, false, false]);
        let chosen = [286, 429, 500, 715].map(|need| crate::slurm::gres::fewest(server.partitions.iter(), need));
        assert_eq!(chosen, [Some((2, "1g.10gb")), Some((1, "3g.40gb")), None, None]);
    }

    #[test]
    fn unknown_accelerators_are_skipped_with_a_note() {
        let (converter, _) = Converter::open(None).unwrap();
        let mut node: Node =
            serde_json::from_value(json!({ "name": "n1", "cpus": 4, "real_memory": 1000, "alloc_cpus": 1,
            "gres": "gpu:a100:8", "gres_used": "gpu:a100:2(IDX:0-1)", "state": "mixed", "partitions": ["p"] }))
            .unwrap();
        let (server, notes) = converter.server("p", &node).unwrap();
        assert_eq!((server.free.cpu_milli, server.free.chip_milli, server.schedulable), (3000, 6000, true));
        assert_eq!(server.chip.unwrap().model, "NVA100S80");
        assert_eq!(server.topology, ["n1"]);
        assert!(notes.is_empty(), "{notes:?}");
        node.gres = "gpu:z9:8".to_owned();
        let (server, notes) = converter.server("p", &node).unwrap();
        assert_eq!(server.chip, None);
        assert!(notes[0].contains("add it to [tables.chips]"), "{notes:?}");
    }
}
