//! Converts the directives of an sbatch script. Slurm counts tasks (processes); a task document describes one server.

use super::directives::{self, Directive};
use super::draft::Draft;
use super::script::{self, Layout};
use cpi::dictionary::Dictionary;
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
    (&["mail-type", "mail-user"], "`causeway task status ID --wait` returns when the task ends"),
    (&["dependency"], "Slurm's job ids mean nothing here; name the earlier tasks under after"),
    (&["chdir"], "the script starts in a copy of workdir"),
    (&["deadline"], "set deadline, as a duration after submission"),
    (&["begin", "hold"], "a task starts as soon as a region accepts it"),
    (&["exclusive"], "ask for all of a server's cores under resources"),
    (&["container", "container-mounts"], "use image and inputs"),
];

/// The directives that have not been converted yet.
struct Converter {
    rest: Vec<Directive>,
    draft: Draft,
}

pub(super) fn convert(text: &str) -> Result<Draft, String> {
    let mut draft = Draft { workdir: Some(".".to_owned()), ..Draft::default() };
    let mut parts = directives::split(text, &mut draft)?;
    let mut converter = Converter { rest: std::mem::take(&mut parts.directives), draft };
    let mut layout = converter.resources()?;
    converter.options(&mut layout)?;
    let Converter { rest, mut draft } = converter;
    for Directive { line, name, text, .. } in &rest {
        let advice = DROPPED.iter().find(|(names, _)| names.contains(&name.as_str()));
        draft.note(*line, text, &format!("dropped: {}", advice.map_or("tasks have no such setting", |(_, why)| *why)));
    }
    draft.complete();
    draft.script = Some(script::convert(&parts, &layout, &mut draft)?);
    Ok(draft)
}

impl Converter {
    /// Removes the directives of this name. The last one counts, as in Slurm.
    fn take(&mut self, name: &str) -> Option<Directive> {
        self.rest.extract_if(.., |directive| directive.name == name).reduce(|_, last| last)
    }

    fn count(&mut self, name: &str) -> Result<Option<u64>, String> {
        self.take(name).map(|directive| directive.count()).transpose()
    }

    fn note(&mut self, directive: &Directive, why: &str) {
        self.draft.note(directive.line, &directive.text, why);
    }

    fn resources(&mut self) -> Result<Layout, String> {
        let (tasks, tasks_max) = (self.count("ntasks")?, self.count("ntasks-per-node")?);
        let nodes = match self.take("nodes") {
            Some(nodes) => {
                let least = nodes.value.split(['-', ',']).next().unwrap_or_default();
                if !nodes.value.split('-').all(|bound| bound == least) {
                    self.note(&nodes, "the number of servers is fixed, so the smallest is used");
                }
                nodes.count_in(least)?
            }
            None => tasks.zip(tasks_max).map_or(1, |(tasks, each)| tasks.div_ceil(each)),
        };
        let tasks_per_node = tasks.map(|tasks| tasks.div_ceil(nodes)).or(tasks_max).unwrap_or(1);
        let gpus = self.chips(nodes, tasks_per_node)?;
        let cpus_per_task = self.count("cpus-per-task")?;
        let for_gpus = self.count("cpus-per-gpu")?.unwrap_or(0).saturating_mul(gpus);
        let cpus = (tasks_per_node * cpus_per_task.unwrap_or(1)).max(for_gpus).max(self.count("mincpus")?.unwrap_or(0));
        for (name, times) in [("mem", 1), ("mem-per-cpu", cpus), ("mem-per-gpu", gpus.max(1))] {
            let Some(memory) = self.take(name) else { continue };
            match memory.size()?.0 {
                _ if self.draft.memory.is_some() => self.note(&memory, "dropped: another directive sets the memory"),
                0 => self.note(&memory, "dropped: a task cannot ask for all of a server's memory"),
                bytes => self.draft.memory = Some(ByteSize(bytes.saturating_mul(times))),
            }
        }
        self.draft.storage = self.take("tmp").map(|storage| storage.size()).transpose()?;
        self.draft.cpu = Some(CpuAmount { milli: cpus.saturating_mul(1000) });
        self.draft.ranks = nodes;
        let tasks = tasks.unwrap_or(nodes * tasks_per_node);
        Ok(Layout { nodes, tasks, tasks_per_node, cpus_per_task, cpus, gpus, indices: Vec::new() })
    }

    /// Sets the chips, and returns their number on each server.
    fn chips(&mut self, nodes: u64, tasks_per_node: u64) -> Result<u64, String> {
        let dictionary = Dictionary::latest();
        let mut total = 0;
        for name in ["gres", "gpus-per-node", "gpus", "gpus-per-task"] {
            let Some(directive) = self.take(name) else { continue };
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
                self.draft.chips = (total > 0).then(|| super::draft::chips(kind, model.as_deref(), total));
            }
        }
        Ok(total)
    }

    fn options(&mut self, layout: &mut Layout) -> Result<(), String> {
        self.draft.name = self.take("job-name").map(|name| name.value).unwrap_or_default();
        if let Some(time) = self.take("time") {
            self.draft.limit_runtime(time.line, &time.text, time.time()?);
        }
        if let Some(array) = self.take("array") {
            let parsed = TaskArray::parse(&array.value).map_err(|why| array.invalid(&why))?;
            layout.indices = parsed.indices()?;
            // A limit of zero means none.
            self.draft.array = Some(if parsed.concurrency == Some(0) { parsed.indices } else { array.value });
        }
        if let Some(signal) = self.take("signal") {
            let seconds = signal.value.split_once('@').map_or(Ok(60), |(_, seconds)| signal.count_in(seconds))?;
            self.draft.grace_period = Some(DurationText { ms: (seconds * 1000).min(GRACE_PERIOD_MS_MAX) });
            self.note(
                &signal,
                "the signal is always SIGTERM; it comes at max_runtime, and SIGKILL follows after grace_period",
            );
        }
        // A task whose region is lost runs again by default.
        self.take("requeue");
        self.draft.retry = self.take("no-requeue").map(|_| "{ max_attempts: 1 }".to_owned());
        if let Some(image) = self.take("container-image") {
            if image.value.starts_with(['/', '.']) || image.value.ends_with(".sqsh") {
                self.note(&image, "dropped: push the image to a registry, and name it under image");
            } else {
                self.draft.image = Some(image.value.trim_start_matches("docker://").replace('#', "/"));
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
