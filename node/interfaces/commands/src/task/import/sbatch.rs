//! Converts the directives of an sbatch script. Slurm counts tasks (processes); a task document describes one server.

use super::directives::{self, Directive};
use super::draft::Draft;
use super::script::{self, Allocation, Warning};
use adapter_contract::dictionary;
use cpi::resource::ChipKind;
use cpi::task::job::TaskArray;
use cpi::task::{ChipRequest, GRACE_PERIOD_MS_MAX, is_variable_name};
use cpi::units::{ByteSize, CpuAmount, DurationText};

/// Why directives are dropped, and what takes their place.
#[rustfmt::skip]
const DROPPED: &[(&[&str], &str)] = &[
    (&["partition", "constraint", "prefer", "nodelist", "exclude", "clusters", "reservation"], "choose regions and pools under placement"),
    (&["account", "wckey"], "choose the project with `task run --project`"),
    (&["qos", "nice", "priority"], "set priority, from 0 to 100"),
    (&["output", "error", "open-mode"], "`causeway task logs` shows both streams"),
    (&["input"], "redirect standard input in the script"),
    (&["mail-type", "mail-user"], "mail needs --mail-type and a full address in --mail-user; or set notify"),
    (&["dependency"], "Slurm's job ids mean nothing here; name the earlier tasks under after (afterok) or after_any (afterany)"),
    (&["chdir"], "the script starts in a copy of workdir"),
    (&["deadline"], "set deadline, as a duration after submission"),
    (&["begin", "hold"], "a task starts as soon as a region accepts it"),
    (&["exclusive"], "ask for all of a server's cores under resources"),
    (&["container", "container-mounts"], "use image and inputs"),
];

/// Dropped directives whose values the script still gets.
const LABELS: [(&str, &str); 3] = [("partition", "JOB_PARTITION"), ("account", "JOB_ACCOUNT"), ("qos", "JOB_QOS")];

/// The signals that `--signal` can send, with their numbers on Linux.
const SIGNALS: [(&str, &str); 6] =
    [("HUP", "1"), ("USR1", "10"), ("USR2", "12"), ("ALRM", "14"), ("TERM", "15"), ("URG", "23")];

/// The directives that have not been converted yet.
struct Converter {
    rest: Vec<Directive>,
    draft: Draft,
    allocation: Allocation,
}

pub(super) fn convert(text: &str, file_name: &str, arguments: &[String]) -> Result<Draft, String> {
    let mut draft = Draft { workdir: Some(".".to_owned()), ..Draft::default() };
    let mut parts = directives::split(text, &mut draft)?;
    let mut converter =
        Converter { rest: std::mem::take(&mut parts.directives), draft, allocation: Allocation::default() };
    converter.resources()?;
    converter.options()?;
    converter.mail();
    let Converter { rest, mut draft, mut allocation } = converter;
    allocation.export("JOB_NAME", if draft.name.is_empty() { file_name } else { draft.name.as_str() });
    for (name, variable) in LABELS {
        if let Some(directive) = rest.iter().rfind(|directive| directive.name == name) {
            allocation.export(variable, directive.value.split(',').next().unwrap_or_default());
        }
    }
    for Directive { line, name, text, .. } in &rest {
        let advice = DROPPED.iter().find(|(names, _)| names.contains(&name.as_str()));
        draft.note(*line, text, &format!("dropped: {}", advice.map_or("tasks have no such setting", |(_, why)| *why)));
    }
    draft.complete();
    draft.script = Some(script::convert(&parts, &allocation, arguments, &mut draft)?);
    Ok(draft)
}

/// The name of a directive's variable, without `SLURM_`.
fn variable(directive: &str) -> String {
    directive.to_uppercase().replace('-', "_")
}

impl Converter {
    /// Removes the directives of this name. The last one counts, as in Slurm.
    fn take(&mut self, name: &str) -> Option<Directive> {
        self.rest.extract_if(.., |directive| directive.name == name).reduce(|_, last| last)
    }

    fn count(&mut self, name: &str) -> Result<Option<u64>, String> {
        self.take(name).map(|directive| directive.count()).transpose()
    }

    /// Like `count`, and sets the variable that is named after the directive.
    fn exported_count(&mut self, name: &str) -> Result<Option<u64>, String> {
        Ok(self.count(name)?.inspect(|count| self.allocation.export(&variable(name), count)))
    }

    /// The number of GPUs in a directive that `chips` converts later.
    fn gpus_in(&self, name: &str) -> Option<u64> {
        let directive = self.rest.iter().rfind(|directive| directive.name == name)?;
        directive.count_in(directive.value.rsplit(':').next()?).ok()
    }

    fn note(&mut self, directive: &Directive, why: &str) {
        self.draft.note(directive.line, &directive.text, why);
    }

    /// Sets the numbers of servers and tasks.
    fn layout(&mut self) -> Result<(), String> {
        let (tasks, tasks_max) = (self.count("ntasks")?, self.exported_count("ntasks-per-node")?);
        let (gpus, gpus_per_node) = (self.gpus_in("gpus"), self.gpus_in("gpus-per-node").or(self.gpus_in("gres")));
        let nodes = match self.take("nodes") {
            Some(nodes) => {
                let least = nodes.value.split(['-', ',']).next().unwrap_or_default();
                if !nodes.value.split('-').all(|bound| bound == least) {
                    self.note(&nodes, "the number of servers is fixed, so the smallest is used");
                }
                nodes.count_in(least)?
            }
            None => match tasks.zip(tasks_max).or(gpus.zip(gpus_per_node)) {
                Some((total, each)) => total.div_ceil(each),
                None => {
                    if tasks.max(gpus) > Some(1) {
                        self.draft.remark("--nodes is not given, so all tasks and GPUs must fit on one server");
                    }
                    1
                }
            },
        };
        let gpus = gpus.or(gpus_per_node.map(|each| each * nodes));
        let tasks = tasks
            .or(tasks_max.map(|each| each * nodes))
            .or(gpus.zip(self.exported_count("ntasks-per-gpu")?).map(|(gpus, each)| gpus * each))
            .or(self.gpus_in("gpus").zip(self.gpus_in("gpus-per-task")).map(|(gpus, each)| gpus.div_ceil(each)));
        // Lightning starts its own processes unless SLURM_NTASKS is set, so it is set only where Slurm sets it.
        if let Some(tasks) = tasks {
            self.allocation.export("NTASKS", tasks);
            self.allocation.export("NPROCS", tasks);
        }
        let tasks = tasks.unwrap_or(nodes);
        if tasks < nodes {
            self.draft.remark("there are fewer tasks than nodes, so as in Slurm each task gets one server");
        }
        let nodes = nodes.min(tasks);
        let shares = [(tasks / nodes + 1, tasks % nodes), (tasks / nodes, nodes - tasks % nodes)];
        let shares = shares.into_iter().filter(|(_, times)| *times > 0);
        let shares =
            shares.map(|(each, times)| if times == 1 { each.to_string() } else { format!("{each}(x{times})") });
        self.allocation.export("TASKS_PER_NODE", shares.collect::<Vec<_>>().join(","));
        self.allocation.export("NNODES", nodes);
        (self.allocation.nodes, self.allocation.tasks, self.draft.ranks) = (nodes, tasks, nodes);
        Ok(())
    }

    fn resources(&mut self) -> Result<(), String> {
        self.layout()?;
        let tasks_per_node = self.allocation.tasks.div_ceil(self.allocation.nodes);
        let gpus = self.chips(self.allocation.nodes, tasks_per_node)?;
        let names_cores = self.rest.iter().any(|directive| {
            matches!(directive.name.as_str(), "cpus-per-task" | "cpus-per-gpu" | "mincpus" | "mem-per-cpu")
        });
        let for_tasks = self.exported_count("cpus-per-task")?.unwrap_or(1).saturating_mul(tasks_per_node);
        let for_gpus = self.exported_count("cpus-per-gpu")?.unwrap_or(0).saturating_mul(gpus);
        let cpus = for_tasks.max(for_gpus).max(self.count("mincpus")?.unwrap_or(0));
        if names_cores || tasks_per_node > gpus {
            self.draft.cpu = Some(CpuAmount { milli: cpus.saturating_mul(1000) });
            self.allocation.export("CPUS_ON_NODE", cpus);
        } else {
            self.allocation.variables.push(("SLURM_CPUS_ON_NODE".to_owned(), format!("${{CAUSEWAY_CPUS:-{cpus}}}")));
        }
        for (name, times) in [("mem", 1), ("mem-per-cpu", cpus), ("mem-per-gpu", gpus.max(1))] {
            let Some(memory) = self.take(name) else { continue };
            match memory.size()?.0 {
                _ if self.draft.memory.is_some() => self.note(&memory, "dropped: another directive sets the memory"),
                0 => self.note(&memory, "dropped: a task cannot ask for all of a server's memory"),
                bytes => {
                    self.draft.memory = Some(ByteSize(bytes.saturating_mul(times)));
                    self.allocation.export(&variable(if name == "mem" { "mem-per-node" } else { name }), bytes >> 20);
                }
            }
        }
        self.draft.storage = self.take("tmp").map(|storage| storage.size()).transpose()?;
        if gpus > 0 {
            self.allocation.export("GPUS_ON_NODE", gpus);
            self.allocation.variables.push(("SLURM_JOB_GPUS".to_owned(), format!("$(seq -s, 0 {})", gpus - 1)));
        }
        if let Some(binding) = self.take("gpu-bind") {
            self.allocation.export("GPU_BIND", &binding.value);
            if binding.value != "none" {
                self.note(&binding, "dropped: a task sees all GPUs of its server, unless --gpus-per-task is given");
            }
        }
        Ok(())
    }

    /// Sets the chips, and returns their number on each server.
    fn chips(&mut self, nodes: u64, tasks_per_node: u64) -> Result<u64, String> {
        let dictionary = dictionary::active();
        let mut total = 0;
        for name in ["gres", "gpus-per-node", "gpus", "gpus-per-task"] {
            let Some(directive) = self.take(name) else { continue };
            if name != "gres" {
                self.allocation.export(&variable(name), &directive.value);
                if total > 0 {
                    self.note(&directive, &format!("another directive sets the chips: {total} on each server"));
                    continue;
                }
            }
            for item in directive.value.split(',').filter(|item| !item.eq_ignore_ascii_case("none")) {
                let item = item.trim_start_matches("gres/").trim_start_matches("gres:");
                let resource = if name == "gres" { item.split(':').next().unwrap_or_default() } else { "gpu" };
                let Some(kind) = ChipKind::from_code(&resource.to_uppercase()).filter(|_| total == 0) else {
                    self.note(
                        &directive,
                        &format!("{item} is dropped: a task asks for one kind of chip and no other GRES"),
                    );
                    continue;
                };
                let request = ChipRequest::parse(item).map_err(|_| directive.invalid("expected [TYPE:]COUNT"))?;
                let count = request.chip_milli().div_ceil(1000);
                total = match name {
                    "gpus" => count.div_ceil(nodes),
                    "gpus-per-task" => count.saturating_mul(tasks_per_node),
                    _ => count,
                };
                if name == "gpus" && !count.is_multiple_of(nodes) {
                    self.note(&directive, &format!("rounded up to {total} on each server"));
                }
                let is_known = |model: &str| !dictionary.recognise_chip(model).is_empty();
                let model = match request.model {
                    Some(model) if is_known(&model) => Some(model),
                    Some(model) => {
                        let why =
                            format!("the dictionary has no chip {model}, so the task accepts any {}", kind.code());
                        self.note(&directive, &why);
                        None
                    }
                    // Many clusters name the model in a feature.
                    None => {
                        let at = self.rest.iter().rposition(|one| one.name == "constraint" && is_known(&one.value));
                        at.filter(|_| total > 0).map(|at| self.rest.remove(at).value)
                    }
                };
                if model.is_none() && total > 0 {
                    self.draft
                        .remark(&format!("any maker's {} matches; name a model, as in MODEL:{total}", kind.code()));
                }
                self.draft.chips = (total > 0).then(|| super::draft::chips(kind, model.as_deref(), total));
            }
        }
        Ok(total)
    }

    /// Converts `--signal=[R][B]:SIGNAL[@SECONDS]`.
    fn signal(&mut self, directive: &Directive) -> Result<(), String> {
        let value = directive.value.to_uppercase();
        let (name, seconds) = value.split_once('@').unwrap_or((&value, "60"));
        let (flags, name) = name.split_once(':').unwrap_or(("", name));
        let seconds = directive.count_in(seconds)?;
        self.draft.grace_period = Some(DurationText { ms: (seconds * 1000).min(GRACE_PERIOD_MS_MAX) });
        let signal = SIGNALS.iter().find(|(known, number)| [*known, *number].contains(&name.trim_start_matches("SIG")));
        let after_s = self.draft.max_runtime.map(|time| (time.ms / 1000).saturating_sub(seconds)).filter(|s| *s > 0);
        let why = match signal.zip(after_s) {
            Some((&(signal, _), after_s)) => {
                self.allocation.warning = Some(Warning { signal, after_s, is_for_script: flags.contains('B') });
                format!(
                    "sent {after_s} s after the script starts, whatever max_runtime is; add the time of downloads to \
                     that limit. A cancellation or eviction sends SIGTERM instead, and `scontrol requeue` fails"
                )
            }
            None => "the signal is SIGTERM; it comes at max_runtime, and SIGKILL follows after grace_period".to_owned(),
        };
        self.note(directive, &why);
        Ok(())
    }

    /// Converts `--mail-type` and `--mail-user`, if both are usable.
    fn mail(&mut self) {
        let users = self.rest.iter().rfind(|one| one.name == "mail-user").map_or("", |one| one.value.as_str());
        let to: Vec<String> = users.split(',').map(|to| to.trim().to_owned()).collect();
        let is_part = |part: &str| {
            let is_word =
                |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "_-+".contains(c));
            part.len() <= 64 && part.split('.').all(is_word)
        };
        if to.len() > 8
            || !to.iter().all(|to| to.split_once('@').is_some_and(|(user, host)| is_part(user) && is_part(host)))
        {
            return;
        }
        let mut when = std::collections::BTreeSet::new();
        // Unlike other directives, these add up.
        for directive in self.rest.extract_if(.., |one| one.name == "mail-type").collect::<Vec<_>>() {
            for kind in directive.value.to_uppercase().split(',') {
                match kind {
                    "BEGIN" => when.extend(["start"]),
                    "END" => when.extend(["end"]),
                    "FAIL" | "TIME_LIMIT" | "INVALID_DEPEND" => when.extend(["fail"]),
                    "REQUEUE" => when.extend(["interrupt"]),
                    "ALL" => when.extend(["start", "interrupt", "end"]),
                    "NONE" => when.clear(),
                    _ => self.note(&directive, &format!("{kind:.20} is dropped: notify has no such event")),
                }
            }
        }
        if !when.is_empty() {
            self.take("mail-user");
            self.draft.notify = Some((to, when.into_iter().map(str::to_owned).collect()));
        }
    }

    fn options(&mut self) -> Result<(), String> {
        self.draft.name = self.take("job-name").map(|name| name.value).unwrap_or_default();
        if let Some(time) = self.take("time") {
            self.draft.limit_runtime(time.line, &time.text, time.time()?);
        }
        if let Some(array) = self.take("array") {
            let parsed = TaskArray::parse(&array.value).map_err(|why| array.invalid(&why))?;
            let indices = parsed.indices()?;
            let step = parsed.indices.split_once(':').and_then(|(_, step)| step.parse::<u32>().ok());
            self.allocation.export("ARRAY_TASK_COUNT", indices.len());
            self.allocation.export("ARRAY_TASK_MIN", indices.first().unwrap_or(&0));
            self.allocation.export("ARRAY_TASK_MAX", indices.last().unwrap_or(&0));
            self.allocation.export("ARRAY_TASK_STEP", step.unwrap_or(1));
            self.draft.remark("the array's elements share no files, and without a limit (%) at most 100 run at once");
            // A limit of zero means none.
            self.draft.array = Some(if parsed.concurrency == Some(0) { parsed.indices } else { array.value });
        }
        if let Some(signal) = self.take("signal") {
            self.signal(&signal)?;
        }
        // A task whose region is lost runs again by default.
        self.take("requeue");
        self.draft.retry = self.take("no-requeue").map(|_| "{ max_attempts: 1 }".to_owned());
        if self.draft.retry.is_some() {
            self.draft.remark("despite --no-requeue, a run whose machine is lost or drained starts again");
        }
        if let Some(image) = self.take("container-image") {
            if image.value.starts_with(['/', '.']) || image.value.ends_with(".sqsh") {
                self.note(&image, "dropped: push the image to a registry, and name it under image");
            } else {
                self.draft.image = Some(image.value.trim_start_matches("docker://").replace('#', "/"));
                self.note(&image, "the script starts in workdir, not in the image's WORKDIR, and not as root");
            }
        }
        if let Some(export) = self.take("export") {
            for item in export.value.split(',').filter(|item| !item.eq_ignore_ascii_case("none")) {
                match item.split_once('=') {
                    Some((name, value)) if is_variable_name(name) => self.draft.set_env(name, value),
                    _ => {
                        let why = "dropped: your shell's variables are not sent; pass each with `task run --env`";
                        self.draft.note(export.line, &format!("--export={item}"), why);
                    }
                }
            }
        }
        Ok(())
    }
}
