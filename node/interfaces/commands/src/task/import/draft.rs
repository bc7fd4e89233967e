//! The task that an import builds, with its notes, and how both are written as YAML.

use crate::terminal;
use cpi::resource::ChipKind;
use cpi::units::{ByteSize, CpuAmount, DurationText};
use serde_json::Value;
use std::fmt::Write as _;

/// The longest `max_runtime`.
pub(super) const RUNTIME_MAX: DurationText = DurationText::from_secs(90 * 86_400);
/// The memory per core of a job without chips that states none. The default of tasks, 256 MiB, would end most such jobs.
const MEMORY_PER_CORE: u64 = 1 << 30;
const OBSTACLES_MAX: usize = 50;

/// Characters that YAML allows only as escapes, besides control characters.
const UNPRINTABLE: [char; 3] = ['\u{feff}', '\u{fffe}', '\u{ffff}'];

/// A file, folder or URL, and its path in the run's folder.
#[derive(Debug)]
pub struct Input {
    pub path: String,
    pub from: String,
}

/// A task in the short forms of the document.
#[derive(Debug, Default)]
pub struct Draft {
    pub name: String,
    pub image: Option<String>,
    pub image_pull_secret: Option<String>,
    pub is_root: bool,
    /// The version of Python in the task's `environment`.
    pub python: Option<String>,
    pub workdir: Option<String>,
    /// Whether local paths are relative to the source file, instead of the current folder.
    pub is_relative_to_source: bool,
    pub script: Option<String>,
    pub command: Vec<String>,
    pub env: Vec<(String, String)>,
    pub secrets: Vec<String>,
    pub cpu: Option<CpuAmount>,
    pub memory: Option<ByteSize>,
    pub storage: Option<ByteSize>,
    /// `gpus` or `chips`, and its value as YAML.
    pub chips: Option<(&'static str, String)>,
    /// Other requests for GPUs, each of which becomes a variant.
    pub other_chips: Vec<String>,
    pub capacity: Option<&'static str>,
    /// The value of `placement.filter`.
    pub filter: Option<String>,
    pub inputs: Vec<Input>,
    /// Each as YAML.
    pub volumes: Vec<String>,
    /// Each as YAML.
    pub outputs: Vec<String>,
    pub checkpoint: Option<String>,
    /// The fields of the `service` block, with their values as YAML. Empty for a task.
    pub service: Vec<(&'static str, String)>,
    pub ranks: u64,
    pub array: Option<String>,
    pub max_failures: Option<u64>,
    pub max_runtime: Option<DurationText>,
    pub grace_period: Option<DurationText>,
    /// The value of `retry`, as YAML.
    pub retry: Option<String>,
    /// The recipients and events of `notify`.
    pub notify: Option<(Vec<String>, Vec<String>)>,
    /// Each with its line in the source, if it has one.
    pub notes: Vec<(Option<u64>, String)>,
    /// Why the document would not do what the source does. They make it invalid until the user removes them.
    pub obstacles: Vec<String>,
}

impl Draft {
    /// Records that the job cannot work without `what`, which is not carried over.
    pub fn block(&mut self, line: Option<u64>, what: &str, why: &str) {
        let what: String = what.chars().take(80).collect();
        let place = line.map(|line| format!("line {line}: ")).unwrap_or_default();
        if self.obstacles.len() < OBSTACLES_MAX {
            self.obstacles.push(format!("{place}{what}: {why}"));
        }
    }

    /// Records that `what` is dropped or behaves differently.
    pub fn note(&mut self, line: u64, what: &str, why: &str) {
        let what: String = what.chars().take(80).collect();
        self.notes.push((Some(line), format!("{what}: {why}")));
    }

    /// Records something about the job as a whole.
    pub fn remark(&mut self, text: &str) {
        self.notes.push((None, text.to_owned()));
    }

    /// The notes in the order of their lines, then the remarks.
    pub fn notes(&self) -> Vec<String> {
        let mut notes: Vec<_> = self.notes.iter().collect();
        notes.sort_by_key(|(line, _)| line.unwrap_or(u64::MAX));
        let text =
            |(line, text): &(Option<u64>, String)| line.map_or(text.clone(), |line| format!("line {line}: {text}"));
        notes.into_iter().map(text).collect()
    }

    pub fn set_env(&mut self, name: &str, value: &str) {
        self.env.retain(|(other, _)| other != name);
        self.env.push((name.to_owned(), value.to_owned()));
    }

    /// Sets `max_runtime`. Zero means no limit.
    pub fn limit_runtime(&mut self, line: u64, what: &str, time: DurationText) {
        let is_too_long = time.ms == 0 || time > RUNTIME_MAX;
        if is_too_long {
            self.note(line, what, "shortened to 90 days, the longest max_runtime");
        }
        self.max_runtime = Some(if is_too_long { RUNTIME_MAX } else { time });
    }

    /// Fills in, and remarks on, what a cluster would have provided by default.
    pub fn complete(&mut self) {
        if self.chips.is_some() {
            let amounts =
                [("cpu", self.cpu.is_none()), ("memory", self.memory.is_none()), ("storage", self.storage.is_none())];
            let missing: Vec<_> =
                amounts.into_iter().filter_map(|(name, is_missing)| is_missing.then_some(name)).collect();
            if !missing.is_empty() {
                self.remark(&format!("not given, so limited in proportion to the chips: {}", missing.join(", ")));
            }
        } else {
            if self.cpu.is_none() {
                self.remark("no cpu is given: the run is limited to one core");
            }
            if self.memory.is_none() {
                let cores = self.cpu.unwrap_or_default().milli.div_ceil(1000).max(1);
                self.memory = Some(ByteSize(cores.saturating_mul(MEMORY_PER_CORE)));
                self.remark("no amount of memory is given: assumed 1 GiB per core");
            }
            if self.storage.is_none() {
                self.remark("the run is stopped if its files exceed 1 GiB, unless you set resources.storage");
            }
        }
        if self.ranks > 1 {
            self.remark("not every pool runs ranks; `task plan` shows which do");
        }
        if self.storage.is_some() {
            self.remark("resources.storage limits all of the run's files, including its inputs and outputs");
        }
        if !self.service.is_empty() {
            return;
        }
        if self.max_runtime.is_none() {
            self.max_runtime = Some(DurationText::from_secs(3600));
            self.remark("no time limit is given: the run is stopped after 1h unless you raise max_runtime");
        }
        self.remark(
            "files that the job writes are deleted with the run: list those to keep under outputs, \
             and the folder that it resumes from under checkpoint",
        );
    }

    pub fn to_yaml(&self) -> String {
        let mut yaml = "# Converted by `causeway task import`. Not carried over, or different here:\n".to_owned();
        for note in self.notes() {
            let _ = writeln!(yaml, "# - {}", terminal::line(&note).replace(UNPRINTABLE, " "));
        }
        if !self.obstacles.is_empty() {
            yaml.push_str("\n# The job cannot run like this. Resolve each point, then delete this field.\n");
            let _ = writeln!(yaml, "unresolved:{}\n", items(self.obstacles.iter().map(|obstacle| scalar(obstacle))));
        }

        let mut field = |name: &str, value: Option<String>| {
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                let _ = writeln!(yaml, "{name}:{}{value}", if value.starts_with('\n') { "" } else { " " });
            }
        };
        let resources = [
            self.cpu.map(|cpu| ("cpu", cpu.to_string())),
            self.memory.map(|size| ("memory", size.to_string())),
            self.storage.map(|size| ("storage", size.to_string())),
            self.chips.as_ref().map(|(name, chips)| (*name, chips.clone())),
        ];
        let variant = |chips: &String| {
            let amounts: Vec<String> =
                resources[..3].iter().flatten().map(|(name, value)| format!("{name}: {value}, ")).collect();
            format!("\n  - {{ name: {0}, resources: {{ {1}gpus: {0} }} }}", scalar(chips), amounts.concat())
        };
        let variants: String = self.other_chips.iter().map(variant).collect();
        field("name", Some(scalar(&self.name)));
        field("image", self.image.as_deref().map(scalar));
        field("image_pull_secret", self.image_pull_secret.as_deref().map(scalar));
        field("user", self.is_root.then(|| "root".to_owned()));
        field("environment", self.python.as_deref().map(|version| entry("python", &scalar(version))));
        field("workdir", self.workdir.as_deref().map(scalar));
        field("resources", Some(resources.into_iter().flatten().map(|(name, value)| entry(name, &value)).collect()));
        field("variants", Some(variants));
        field("capacity", self.capacity.map(str::to_owned));
        field("placement", self.filter.as_deref().map(|filter| entry("filter", &scalar(filter))));
        let input = |input: &Input| format!("{{ path: {}, from: {} }}", scalar(&input.path), scalar(&input.from));
        field("inputs", Some(items(self.inputs.iter().map(input))));
        field("volumes", Some(items(self.volumes.iter().cloned())));
        field("outputs", Some(items(self.outputs.iter().cloned())));
        field("checkpoint", self.checkpoint.as_deref().map(scalar));
        field("service", Some(self.service.iter().map(|(name, value)| entry(name, value)).collect()));
        field("ranks", (self.ranks > 1).then(|| self.ranks.to_string()));
        field("array", self.array.as_deref().map(array));
        field("max_failures", self.max_failures.map(|count| count.to_string()));
        field("max_runtime", self.max_runtime.map(|time| time.to_string()));
        field("grace_period", self.grace_period.map(|time| time.to_string()));
        field("retry", self.retry.clone());
        field("notify", self.notify.as_ref().map(|(to, when)| entry("to", &list(to)) + &entry("when", &list(when))));
        field("env", Some(self.env.iter().map(|(name, value)| entry(&scalar(name), &scalar(value))).collect()));
        field("secrets", Some(list(&self.secrets)));
        field(
            "# outputs",
            (self.service.is_empty() && self.outputs.is_empty()).then(|| "[results/, \"*.csv\"]".to_owned()),
        );
        field("command", Some(list(&self.command)));
        field("run", self.script.as_deref().map(|script| block(script, "  ")));
        yaml
    }
}

fn entry(name: &str, value: &str) -> String {
    format!("\n  {name}: {value}")
}

/// A list of values that are already YAML.
fn items(values: impl Iterator<Item = String>) -> String {
    values.flat_map(|value| ["\n  - ".to_owned(), value]).collect()
}

/// A bare number would be ambiguous.
fn array(indices: &str) -> String {
    if indices.parse::<u32>().is_ok() { format!("[{indices}]") } else { scalar(indices) }
}

/// Quotes text unless every YAML parser reads it as that text.
pub(super) fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c))
        && !["null", "true", "false", "yes", "no", "on", "off", "y", "n"].contains(&text.to_lowercase().as_str());
    if is_word || text == "." {
        return text.to_owned();
    }
    let quoted = terminal::json(&Value::from(text).to_string()).into_owned();
    UNPRINTABLE.into_iter().fold(quoted, |quoted, c| quoted.replace(c, &format!("\\u{:04x}", u32::from(c))))
}

fn list(items: &[String]) -> String {
    if items.is_empty() || items.iter().any(|item| item.contains('\n')) {
        items.iter().map(|item| format!("\n  - {}", block(item, "    "))).collect()
    } else {
        format!("[{}]", items.iter().map(|item| scalar(item)).collect::<Vec<_>>().join(", "))
    }
}

/// A literal block, if one can hold the text exactly.
fn block(text: &str, indent: &str) -> String {
    let body = text.strip_suffix('\n').unwrap_or(text);
    let shown = text.replace('\t', " ");
    let is_literal = text.contains('\n')
        && body.starts_with(|c: char| !c.is_whitespace())
        && !body.ends_with('\n')
        && !text.contains('\r')
        && !text.contains(UNPRINTABLE)
        && terminal::lines(&shown) == shown.as_str();
    if !is_literal {
        return scalar(text);
    }
    let lines = body.split('\n').map(|line| format!("\n{}{line}", if line.is_empty() { "" } else { indent }));
    format!("|{}{}", if body == text { "-" } else { "" }, lines.collect::<String>())
}

/// The field and value that request `count` chips.
pub(super) fn chips(kind: ChipKind, model: Option<&str>, count: u64) -> (&'static str, String) {
    match (kind, model) {
        (ChipKind::Gpu, None) => ("gpus", count.to_string()),
        (ChipKind::Gpu, Some(model)) => ("gpus", scalar(&format!("{model}:{count}"))),
        _ => ("chips", scalar(&format!("{}:{count}", model.unwrap_or(kind.code())))),
    }
}
