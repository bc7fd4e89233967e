//! The flags that tasks, workspaces and services share. Each stands for a field of the task document.
//!
//! To add one, add it to [`WorkArgs`] and to [`WorkArgs::fields`]. If its value is a local path, list its field in
//! [`LOCAL_PATHS`].

use super::env::EnvArgs;
use super::files::LinkArgs;
use crate::exit::CliError;
use clap::Args;
use consensus_billing::money::{Currency, parse_micro};
use cpi::task::{Budget, Format, ParsedTask, Places};
use serde_json::{Value, json};
use std::path::Path;

/// Millionths in a cent or fen.
const MINOR_MICRO: u64 = 10_000;
/// The fields of [`WorkArgs::fields`], other than `inputs`, that name something on this machine.
const LOCAL_PATHS: [&str; 2] = ["/workdir", "/environment/file"];
/// The other ways to ask for accelerators, which `--gpus` replaces.
const CHIP_FIELDS: [&str; 3] = ["chips", "accelerators", "compute"];

/// What a task, a workspace or a service runs on and with. Values are written as in a task document.
#[derive(Debug, Default, Args)]
pub(crate) struct WorkArgs {
    /// Container image.
    #[arg(long)]
    pub image: Option<String>,
    /// Install the packages of this requirements.txt, pyproject.toml, lock, setup.py or environment.yml, once for all runs.
    #[arg(long, value_name = "FILE")]
    environment: Option<String>,
    /// Also install this extra of that project. Repeatable.
    #[arg(long, value_name = "NAME")]
    extra: Vec<String>,
    /// Also install this dependency group of that project. Repeatable.
    #[arg(long, value_name = "NAME")]
    dependency_group: Vec<String>,
    /// Also install this package in that environment, as in jupyterlab. Repeatable.
    #[arg(long, value_name = "REQUIREMENT")]
    package: Vec<String>,
    /// The version of Python in that environment, as in 3.12.
    #[arg(long, value_name = "VERSION")]
    python: Option<String>,
    /// Accelerators: a number, a model, or both as in A100:8. For `run`, more than a server has means several servers.
    #[arg(long, visible_alias = "chips", alias = "gpu", value_name = "MODEL:N")]
    pub gpus: Option<String>,
    /// Cores. Default: the accelerators' share of the server, or 1.
    #[arg(long, alias = "cpus", value_name = "N")]
    cpu: Option<String>,
    /// Memory, as in 16G. Default: the accelerators' share of the server, or 256 MiB (2 GiB for a workspace).
    #[arg(long, alias = "mem", value_name = "SIZE")]
    memory: Option<String>,
    /// Scratch storage. Default: the accelerators' share of the server, or 1 GiB.
    #[arg(long, value_name = "SIZE")]
    storage: Option<String>,
    /// Time limit, as in 30m or 1-00:00:00. Default 1h for a task, 7d for a workspace.
    #[arg(long, visible_alias = "time", value_name = "TIME")]
    pub max_runtime: Option<String>,
    /// Time between SIGTERM and SIGKILL.
    #[arg(long, value_name = "TIME")]
    grace_period: Option<String>,
    /// The most that all runs may cost together, with its currency, as in 500000CNY.
    #[arg(long, value_name = "AMOUNT", value_parser = parse_budget)]
    budget: Option<Budget>,
    #[command(flatten)]
    env: EnvArgs,
    /// Pass this secret of the project as a variable.
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,
    /// Send this folder as the run's directory. Default for `run`: the current one.
    #[arg(long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Start in an empty directory.
    #[arg(long, conflicts_with = "workdir")]
    pub no_workdir: bool,
    /// An input: a file, folder, pattern, URL, `data:NAME`, `hf://OWNER/NAME` or `task:TASK/OUTPUT`.
    #[arg(long, value_name = "SOURCE")]
    input: Vec<String>,
    /// Mount this lasting volume of the project at a path in the run's directory.
    #[arg(long, value_name = "NAME:PATH")]
    volume: Vec<String>,
    #[command(flatten)]
    pub links: LinkArgs,
    /// guaranteed, spot (cheaper, but may be preempted), or auto (spot where that is safe). Default: guaranteed.
    #[arg(long, value_name = "KIND")]
    capacity: Option<String>,
    /// Run on the servers of this booking of the project.
    #[arg(long, value_name = "NAME")]
    booking: Option<String>,
    /// Run only in one of these comma-separated regions.
    #[arg(long = "in", value_name = "REGIONS", value_delimiter = ',')]
    pub regions: Vec<String>,
    /// Run only where this filter matches. `address = WORKER` or `chip_uid = ID` confines it to a worker's chips or to one chip.
    #[arg(long, value_name = "EXPR")]
    filter: Option<String>,
}

impl WorkArgs {
    /// The fields of a task document that the flags stand for.
    pub(crate) fn fields(&self) -> Result<Value, CliError> {
        let mut fields = json!({
            "image": self.image,
            "environment": {
                "file": self.environment,
                "extras": self.extra,
                "groups": self.dependency_group,
                "packages": self.package,
                "python": self.python,
            },
            "workdir": self.workdir,
            "resources": { "gpus": self.gpus, "cpu": self.cpu, "memory": self.memory, "storage": self.storage },
            "budget": self.budget,
            "max_runtime": self.max_runtime,
            "grace_period": self.grace_period,
            "secrets": self.secret,
            "inputs": self.input,
            "volumes": self.volume,
            "capacity": self.capacity,
            "booking": self.booking,
            "placement": { "regions": self.regions, "filter": self.filter },
            "env": self.env.variables()?,
        });
        remove_empty_fields(&mut fields);
        if cfg!(windows) {
            super::slashes::convert(&mut fields, &|_| false);
        }
        Ok(fields)
    }

    /// Applies the flags to the document that was read from `file`. Its fields keep their lines.
    pub(crate) fn amend(&self, parsed: &mut ParsedTask, file: &str) -> Result<(), CliError> {
        if self.fields()? == json!({}) && !self.no_workdir {
            return Ok(());
        }

        let mut document = canonical_fields(parsed);
        self.apply_fields(&mut document, self.fields()?, file)?;
        parsed.document = parse_fields(&document)?.document;
        Ok(())
    }

    /// Applies the flags' `fields` to a document's. Variables, secrets, inputs, volumes and an environment's lists are
    /// added, and replace those of the same name or path. The document's local paths are relative to `file`, which may
    /// be empty.
    pub(crate) fn apply_fields(&self, document: &mut Value, mut fields: Value, file: &str) -> Result<(), CliError> {
        let is_elsewhere = Path::new(file).parent().is_some_and(|folder| !folder.as_os_str().is_empty());
        expand_lists(&mut fields, is_elsewhere)?;

        for pointer in LOCAL_PATHS.into_iter().filter(|_| is_elsewhere) {
            if let Some(Value::String(path)) = fields.pointer_mut(pointer) {
                *path = absolute(path)?;
            }
        }

        if let Some(Value::Object(resources)) = document.get_mut("resources").filter(|_| self.gpus.is_some()) {
            resources.retain(|name, _| !CHIP_FIELDS.contains(&name.as_str()));
        }
        if self.no_workdir || self.workdir.is_some() {
            remove_workdir(document);
        }

        merge(document, fields);
        Ok(())
    }
}

/// Parses a document that the user never saw as text, so its messages have no line numbers.
pub(crate) fn parse_fields(document: &Value) -> Result<ParsedTask, CliError> {
    let without_line = |message: &str| message.strip_prefix("line 1: ").unwrap_or(message).to_owned();

    let parsed = ParsedTask::parse(document.to_string().as_bytes(), Format::Json);
    let mut parsed = parsed.map_err(|error| CliError::usage(without_line(&error.to_string())))?;
    parsed.places = Places::default();
    parsed.warnings = parsed.warnings.iter().map(|warning| without_line(warning)).collect();
    Ok(parsed)
}

/// The canonical form of a document. The amounts that it leaves out stay open, because they depend on its chips.
pub(crate) fn canonical_fields(parsed: &ParsedTask) -> Value {
    let position = |field: &str| parsed.places.locate(field).1;
    let mut task = parsed.document.clone();
    task.omit_defaults();

    let mut document = json!(task);
    if let Some(Value::Object(resources)) = document.get_mut("resources") {
        // A field that was not written is located at the enclosing one.
        resources.retain(|name, _| position(&format!("resources.{name}")) != position("resources"));
    }
    document
}

/// Removes the fields that are null, an empty list or an empty map. Empty text stays.
pub(crate) fn remove_empty_fields(value: &mut Value) {
    let Value::Object(fields) = value else { return };
    fields.values_mut().for_each(remove_empty_fields);
    fields.retain(|_, value| !value.is_null() && *value != json!([]) && *value != json!({}));
}

/// Removes `workdir`, and the input that it became if it was uploaded.
fn remove_workdir(document: &mut Value) {
    let Value::Object(fields) = document else { return };
    fields.retain(|name, _| name != "workdir");
    if let Some(Value::Array(inputs)) = fields.get_mut("inputs") {
        inputs.retain(|input| input["path"] != "." || input["folder"] != true);
    }
}

/// Gives the inputs and volumes their long form, which has their paths in the run's directory.
fn expand_lists(fields: &mut Value, makes_absolute: bool) -> Result<(), CliError> {
    let lists = json!({ "name": "flags", "inputs": fields["inputs"], "volumes": fields["volumes"] });
    let mut task = parse_fields(&lists)?.document;

    for from in task.inputs.iter_mut().filter_map(|input| input.from.as_mut()).filter(|_| makes_absolute) {
        *from = absolute(from)?;
    }

    let expanded = json!(task);
    for list in ["inputs", "volumes"] {
        if let Some(entries) = fields.get_mut(list) {
            *entries = expanded[list].clone();
        }
    }
    Ok(())
}

/// A path of the command line is relative to the current folder, not to the document's.
fn absolute(path: &str) -> Result<String, CliError> {
    if path == "-" || path.starts_with('~') {
        return Ok(path.to_owned());
    }
    Ok(std::path::absolute(path)?.to_string_lossy().into_owned())
}

fn merge(document: &mut Value, fields: Value) {
    let (Value::Object(document), Value::Object(fields)) = (document, fields) else { return };
    for (name, value) in fields {
        match (name.as_str(), document.get_mut(&name), value) {
            ("resources" | "placement" | "env", Some(Value::Object(old)), Value::Object(new)) => old.extend(new),
            ("environment", Some(old), new) if old.is_object() && new.is_object() => merge(old, new),
            (
                "secrets" | "inputs" | "volumes" | "extras" | "groups" | "packages",
                Some(Value::Array(old)),
                Value::Array(new),
            ) => {
                old.retain(|entry| !new.iter().any(|other| replaces(other, entry)));
                old.extend(new);
            }
            (_, _, value) => drop(document.insert(name, value)),
        }
    }
}

/// Several inputs may share the run's directory itself, but no other path.
fn replaces(new: &Value, old: &Value) -> bool {
    new == old || (new["path"].is_string() && new["path"] != "." && new["path"] == old["path"])
}

/// Reads `200CNY`, `199.50 CNY` or `CNY 200`.
pub(super) fn parse_budget(text: &str) -> Result<Budget, &'static str> {
    const EXPECTED: &str = "write an amount with at most two decimals and its currency, as in 200CNY";

    let amount = text.trim_matches(|c: char| c.is_ascii_alphabetic() || c == ' ');
    let micro = parse_micro(amount).ok().filter(|micro| micro.is_multiple_of(MINOR_MICRO)).ok_or(EXPECTED)?;

    let code = text.strip_prefix(amount).or_else(|| text.strip_suffix(amount));
    let currency = Currency::parse(code.map(str::trim).filter(|code| !code.is_empty()).ok_or(EXPECTED)?)?;
    Ok(Budget { amount_minor: micro / MINOR_MICRO, currency: currency.as_str().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;
    use cpi::task::TaskDocument;

    fn amended(text: &str, file: &str, flags: &str) -> TaskDocument {
        let words = std::iter::once("up").chain(flags.split(' '));
        let matches = WorkArgs::augment_args(clap::Command::new("up")).get_matches_from(words);
        let mut parsed = ParsedTask::parse(text.as_bytes(), Format::Yaml).unwrap();
        WorkArgs::from_arg_matches(&matches).unwrap().amend(&mut parsed, file).unwrap();
        parsed.document
    }

    fn parsed(text: &str) -> TaskDocument {
        ParsedTask::parse(text.as_bytes(), Format::Yaml).unwrap().document
    }

    #[test]
    fn flags_replace_single_values_and_add_to_lists() {
        let text = "name: a\nrun: ls\nenv: [A=1, B=2]\nsecrets: [S]\ninputs: [data:rows@1, data:other]\nworkdir: .\n\
                    resources: { chips: A100, cpu: 4 }\ncheckpoint: { path: c, own_shards: true }\noutputs: [out/]";
        let flags =
            "--gpus H800:2 -e B=3 --secret S --secret T --input data:rows@2 --volume v:p --no-workdir --in dalian";
        let expected = "name: a\nrun: ls\nenv: [A=1, B=3]\nsecrets: [S, T]\ninputs: [data:other, data:rows@2]\n\
                        resources: { gpus: 'H800:2', cpu: 4 }\ncheckpoint: { path: c, own_shards: true }\n\
                        outputs: [out/]\nvolumes: ['v:p']\nplacement: { regions: [dalian] }";
        assert_eq!(amended(text, "a.yaml", flags), parsed(expected));
    }

    #[test]
    fn chips_from_a_flag_get_their_share_of_what_the_document_leaves_out() {
        let mut task = amended("name: a\nrun: ls\nresources: { cpu: 1 }", "a.yaml", "--gpus H800:2");
        task.omit_defaults();
        let omitted: Vec<&str> = task.omitted_amounts().map(|(_, amount)| amount.name()).collect();
        assert_eq!(omitted, ["memory", "storage"]);
    }

    #[test]
    fn the_paths_of_flags_are_relative_to_the_current_folder() {
        let task = amended("name: a\nrun: ls\ninputs: [own.txt]", "jobs/a.yaml", "--input src/a.py --workdir code");
        let current = std::env::current_dir().unwrap();
        assert_eq!(task.job.workdir.as_deref(), current.join("code").to_str());
        assert_eq!(task.inputs[0].from.as_deref(), Some("own.txt"));
        assert_eq!(task.inputs[1].from.as_deref(), current.join("src/a.py").to_str());
        assert_eq!(task.inputs[1].path, "src/a.py");
    }
}
