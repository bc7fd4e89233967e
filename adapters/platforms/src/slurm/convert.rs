//! Converts between Slurm's data model and Causeway's, using the rule file.
//!
//! An operator's file without a `[north.gres]` section maps chips by its own `[tables.chips]` and lacks the newer job
//! fields. The built-in rules fill in what such a file cannot convert.

use super::answers::{Job, Node};
use super::chips::Chips;
use super::gres::{Gres, gres_of, has_whole};
use adapter_contract::chips::devices_per_chip;
use adapter_contract::contract::{AdapterError, RunEnd, RunKey, RunState, Usage, without_program};
use adapter_contract::resources::{Partition, Server};
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use adapter_rules::{ConvertError, Direction, RuleLibrary, RuleProblem, Rules};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{ChipKind, ChipModel, Quantity};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The built-in conversion rules.
const BUILT_IN: &str = include_str!("../../../../configs/rules/slurm.toml");

/// The inputs of `submit` that a file with its own chip table does not know, and the job fields that they become.
const NEWER_INPUTS: [&str; 6] = ["gres", "exclude", "wckey", "licenses", "exclusive", "signal_seconds"];
const NEWER_FIELDS: [&str; 11] = [
    "requeue",
    "no_requeue",
    "exclude_nodes",
    "excluded_nodes",
    "wckey",
    "licenses",
    "exclusive",
    "shared",
    "signal",
    "kill_warning_signal",
    "kill_warning_delay",
];

/// A node as a server.
pub(super) struct ConvertedNode {
    pub server: Server,
    /// Its accelerators, including those that the server does not count.
    pub gres: Vec<Gres>,
    /// What was left out or not recognised.
    pub notes: Vec<String>,
}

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

fn has_chip_table(rules: &Rules) -> bool {
    !rules.has(Direction::North, "gres")
}

/// The kind of accelerator that a GRES name means.
fn kind_of(rules: &Rules, name: &str) -> Option<ChipKind> {
    let converted = rules.convert(Direction::North, "gres", &json!({ "name": name })).ok()?;
    ChipKind::deserialize(&converted["kind"]).ok()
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
        let mut source = source.clone();
        let inputs = ["timing", "memory"].map(|section| Some((section, source.as_object_mut()?.remove(section)?)));
        let mut document = self.submit_section(pool, &source)?;

        for (section, input) in inputs.into_iter().flatten() {
            // An operator's file may be older than this section.
            let rules = self.rules(pool);
            let rules = if rules.has(Direction::South, section) { &rules } else { &self.built_in };
            let fields = rules.convert(Direction::South, section, &input).map_err(|error| rule(&error))?;
            if let (Some(job), Value::Object(fields)) = (document.get_mut("job").and_then(Value::as_object_mut), fields)
            {
                job.extend(fields);
            }
        }
        Ok(document)
    }

    fn submit_section(&self, pool: &str, source: &Value) -> Result<Value, AdapterError> {
        let convert = |rules: &Rules, source| rules.convert(Direction::South, "submit", source).map_err(|e| rule(&e));
        let (rules, in_devices) = (self.rules(pool), with_devices(source));
        if !has_chip_table(&rules) {
            return convert(&rules, &in_devices);
        }
        let (mut older, mut fields) = (source.clone(), NEWER_FIELDS.to_vec());
        for input in NEWER_INPUTS {
            older[input] = Value::Null;
        }
        if let (Some(name), Some(kind)) = (source["gres"]["name"].as_str(), source["gres"]["type"].as_str()) {
            let gres = Gres { name: name.to_owned(), kind: kind.to_owned(), count: 1, used: 0 };
            let node = Node { name: "any".to_owned(), ..Node::default() };
            if convert_server(&rules, pool, &node, Some((&gres, None))).is_err() {
                (older["chip"], older["parts"], older["need"]["chip_milli"]) = (Value::Null, Value::Null, json!(0));
                fields.extend(["gres", "tres_per_node"]);
            }
        }
        let (mut document, built_in) = (convert(&rules, &older)?, convert(&self.built_in, &in_devices)?);
        if let Some(job) = document.get_mut("job").and_then(Value::as_object_mut) {
            for (field, value) in fields.into_iter().filter_map(|field| Some((field, built_in["job"].get(field)?))) {
                job.entry(field).or_insert_with(|| value.clone());
            }
        }
        Ok(document)
    }

    /// Converts a job's status. Returns `None` if its name is not a run tag.
    pub fn job(&self, job: &Job) -> Result<Option<JobStatus>, AdapterError> {
        let source = json!({ "job_id": job.job_id, "name": job.name, "job_state": job.job_state,
            "state_reason": job.state_reason, "exit_code": job.exit_code, "submitted": job.submit_time });
        let value = self.rules("").convert(Direction::North, "state", &source).map_err(|error| rule(&error))?;
        let converted: ConvertedState = words("state", value)?;
        let Some(key) = key_of(&converted.tag) else { return Ok(None) };
        if let Some(verdict) = &job.verdict {
            let state = RunState::Ended(without_program(verdict.clone()));
            return Ok(Some(JobStatus { key, state, pending: None, job_id: job.job_id }));
        }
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

    /// Converts a node. The server has its first accelerator model, whole or partitioned.
    pub fn server(&self, pool: &str, node: &Node, chips: &Chips) -> Result<ConvertedNode, AdapterError> {
        let rules = self.rules(pool);
        let general = if has_chip_table(&rules) { &self.built_in } else { &rules };
        let from_table = |gres: &Gres| {
            has_chip_table(&rules).then(|| convert_server(&rules, pool, node, Some((gres, None))).ok()).flatten()
        };
        let mut found = gres_of(&node.gres, &node.gres_used);
        found.retain(|gres| {
            gres.count > 0
                && (kind_of(general, &gres.name).is_some() || chips.is_accelerator(gres) || from_table(gres).is_some())
        });
        // With several models, a feature does not say which one it describes.
        let is_uniform = found.windows(2).all(|pair| {
            pair[0].name == pair[1].name
                && (pair[0].chip_and_profile().1.is_some() || pair[1].chip_and_profile().1.is_some())
        });
        let features = if is_uniform { node.feature_list() } else { Vec::new() };
        let mut notes = Vec::new();
        let mut first: Option<Server> = None;
        for gres in &found {
            let value = from_table(gres).map(Ok).unwrap_or_else(|| {
                let kind = kind_of(general, &gres.name).unwrap_or(ChipKind::Gpu);
                let recognised = chips.recognise(pool, gres, kind, &features);
                notes.extend(recognised.note);
                convert_server(general, pool, node, Some((gres, Some(&recognised.chip))))
            });
            match (value?, &mut first) {
                (server, None) => first = Some(server),
                // A job requests whole chips by a single GRES type, so whole chips of a second type do not count.
                (more, Some(server))
                    if more.chip == server.chip && !(has_whole(&more, 1000) && has_whole(server, 1000)) =>
                {
                    server.total.chip_milli = server.total.chip_milli.saturating_add(more.total.chip_milli);
                    server.free.chip_milli = server.free.chip_milli.saturating_add(more.free.chip_milli);
                    server.partitions.extend(more.partitions);
                }
                _ => notes.push(format!(
                    "{}: {}:{} is left out: a class has only one accelerator type",
                    node.name, gres.name, gres.kind
                )),
            }
        }
        let server = match first {
            None => convert_server(&rules, pool, node, None)?,
            Some(server) if !has_chip_table(&rules) => server,
            // The operator's rules still decide everything except the chips.
            Some(Server { total, free, chip, partitions, .. }) => {
                let mut server = convert_server(&rules, pool, node, None)?;
                (server.total.chip_milli, server.free.chip_milli) = (total.chip_milli, free.chip_milli);
                Server { chip, partitions, ..server }
            }
        };
        Ok(ConvertedNode { server, gres: found, notes })
    }
}

/// The source of a submission with its chips counted as a GRES counts them: each die is a device.
fn with_devices(source: &Value) -> Value {
    let mut source = source.clone();
    let dies = source["chip"]["model"].as_str().map_or(1, devices_per_chip);
    if let Some(milli) = source["need"]["chip_milli"].as_u64() {
        source["need"]["chip_milli"] = json!(milli.saturating_mul(dies.into()));
    }
    source
}

/// Converts a node with one of its accelerators. Rules with their own chip table are not given the model.
fn convert_server(
    rules: &Rules,
    pool: &str,
    node: &Node,
    gres: Option<(&Gres, Option<&ChipModel>)>,
) -> Result<Server, AdapterError> {
    let (state, flags) = node.state_and_flags();
    let mut source = json!({
        "name": node.name, "cpus": node.usable_cpus(), "alloc_cpus": node.alloc_cpus.min(node.usable_cpus()),
        "real_memory": node.usable_memory(),
        "alloc_memory": node.alloc_memory, "temporary_disk": node.temporary_disk, "state": state, "state_flags": flags,
        "reason": node.reason,
    });
    if let Some((gres, model)) = gres {
        let (chip, profile) = gres.chip_and_profile();
        let dies = u64::from(model.map_or(1, |chip| devices_per_chip(&chip.model)));
        let count = gres.count / dies;
        let used = gres.used.div_ceil(dies).min(count);
        source["gres"] = json!({ "name": gres.name, "type": chip, "count": count, "used": used, "chip": model });
        if let Some(profile) = profile {
            source["gres"]["profile"] = json!(profile);
        }
    }
    let value = rules.convert(Direction::North, "server", &source).map_err(|error| rule(&error))?;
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
            ("AssocGrpGRES", ReasonCode::QuotaExceeded),
            ("QOSMaxGRESPerUser", ReasonCode::QuotaExceeded),
            ("AssocGrpBillingMinutes", ReasonCode::QuotaExceeded),
            ("MaxGRESPerAccount", ReasonCode::QuotaExceeded),
            ("QOSNotAllowed", ReasonCode::NotPermitted),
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
        let node = Node { features: "nva100s80".to_owned(), ..serde_json::from_value(node).unwrap() };
        let ConvertedNode { server, notes, .. } = converter.server("p", &node, &Chips::default()).unwrap();
        assert!(notes.is_empty(), "{notes:?}");
        assert_eq!((server.total.chip_milli, server.free.chip_milli), (2001, 1858));
        let part =
            |profile: &str, chip_milli, total, free| Partition { profile: profile.into(), chip_milli, total, free };
        assert_eq!(server.partitions, [part("1g.10gb", 143, 4, 3), part("3g.40gb", 429, 1, 1)]);
        assert_eq!([1000, 2000, 143].map(|need| has_whole(&server, need)), [true, false, false]);
        let chosen = [286, 429, 500, 715].map(|need| crate::slurm::gres::fewest(server.partitions.iter(), need));
        assert_eq!(chosen, [Some((2, "1g.10gb")), Some((1, "3g.40gb")), None, None]);
    }

    fn node(gres: &str, features: &str) -> Node {
        let node =
            json!({ "name": "n", "cpus": 4, "real_memory": 1000, "gres": gres, "features": features, "state": "idle" });
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn accelerators_are_recognised_by_type_feature_or_override() {
        let (converter, _) = Converter::open(None).unwrap();
        let names = json!({ "named": { "gpu": "H100 SXM", "big": "NVH200S141", "biren": "BR100" } });
        let chips = Chips::new(&serde_json::from_value(names).unwrap(), &[]).unwrap();
        for (pool, gres, features, model) in [
            ("p", "gpu:nvidia_h100_80gb_hbm3:8(S:0-1),shard:64", "", "NVH100S80"),
            ("p", "gpu:L40S:8", "ib", "NVL40S"),
            ("p", "gpu:8", "ib,gpu,l40s", "NVL40S"),
            ("p", "gpu:a100:8", "ib,sxm4,80gb", "NVA100S80"),
            ("p", "gpu:a100:8", "nva100s80-8", "NVA100S80"),
            ("p", "mlu:mlu590:8", "", "CNMLU590"),
            ("p", "gpu:mi250x:16", "", "AMMI250X"),
            ("p", "gpu:a100:8", "", "GENGPU"),
            ("p", "gpu:8", "ib", "GENGPU"),
            ("p", "npu:z9:8", "", "GENNPU"),
            ("named", "gpu:8", "gpu", "NVH100S80"),
            ("named", "gpu:8", "big", "NVH200S141"),
            ("named", "gpu:t4:8", "gpu", "NVT4"),
            ("named", "biren:8", "", "BRBR100"),
        ] {
            let ConvertedNode { server, notes, .. } = converter.server(pool, &node(gres, features), &chips).unwrap();
            assert_eq!(
                (server.chip.unwrap().model.as_str(), server.total.chip_milli),
                (model, 8000),
                "{gres} {features}"
            );
            assert_eq!(notes.concat().contains("chip_names = {"), model.starts_with("GEN"), "{notes:?}");
        }
        let server = |gres| converter.server("p", &node(gres, ""), &chips).unwrap().server;
        assert_eq!((server("lscratch:500").chip, server("gpu:1g.10gb:7").total.chip_milli), (None, 1001));
        let two = json!({ "chip": { "model": "HWA910C" }, "need": { "chip_milli": 2000 } });
        assert_eq!(with_devices(&two)["need"]["chip_milli"], 4000);
    }

    #[test]
    fn reserved_cores_and_memory_are_not_offered() {
        let (converter, _) = Converter::open(None).unwrap();
        let new = Node { effective_cpus: 3, specialized_memory: 100, ..node("", "") };
        let old = Node { tres: "cpu=3,mem=1000M".to_owned(), ..node("", "") };
        let total = |node| converter.server("p", &node, &Chips::default()).unwrap().server.total;
        assert_eq!(
            [new, old].map(total).map(|total| (total.cpu_milli, total.memory_bytes >> 20)),
            [(3000, 900), (3000, 1000)]
        );
    }

    #[test]
    fn released_rule_file_keeps_its_chip_table_and_gains_the_newer_fields() {
        let dir = tempfile::tempdir().unwrap();
        let released = include_str!("../../../../tests/released/0.1.0/rules/slurm.toml");
        std::fs::write(dir.path().join("slurm.toml"), released).unwrap();
        let (converter, problems) = Converter::open(Some(dir.path())).unwrap();
        assert_eq!(problems, []);
        for (kind, model) in [("a100", "NVA100S80"), ("nvidia_h100_80gb_hbm3", "NVH100S80")] {
            let server = converter.server("p", &node(&format!("gpu:{kind}:8"), ""), &Chips::default()).unwrap().server;
            assert_eq!((server.chip.as_ref().unwrap().model.as_str(), server.total.chip_milli), (model, 8000));
            let source = json!({ "api": 38, "tag": "t", "owner": "o", "partition": "p", "need": { "chip_milli": 2000 },
                "chip": server.chip, "gres": { "name": "gpu", "type": kind }, "wckey": "w", "program": ["/r"],
                "env": { "A": "b" }, "folder": "/tmp", "output": "/dev/null",
                "timing": { "api": 38, "warning_seconds": 90, "minimum_minutes": null } });
            let job = converter.submission("p", &source).unwrap()["job"].take();
            assert_eq!(job["signal"], "URG@90");
            assert_eq!(
                [&job["gres"], &job["wckey"], &job["no_requeue"]],
                [&json!(format!("gpu:{kind}:2")), &json!("w"), &json!(true)]
            );
        }
    }
}
