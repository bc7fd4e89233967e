//! Validates what the schema cannot express: rules across fields, sizes, names, filters and chips.

mod checkpoint;
mod environment;
mod files;
mod options;
mod pipelines;
mod shared_folder;
mod variables;

pub use options::GRACE_PERIOD_MS_MAX;
pub use pipelines::obstacle_to_reuse;
pub use variables::path_warnings;

use super::job::JobOptions;
use super::{ChipRequest, Placement, Resources, TaskDocument, TaskSpec};
use crate::dictionary::Dictionary;
use crate::filter::Filter;
use crate::residency::{CLASSIFICATION_SHAPE, is_area, is_classification};
use crate::units::ByteSize;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Maximum number of inputs, and of outputs, per task.
pub const FILES_MAX: usize = 1000;
/// Maximum number of variants per task.
pub const VARIANTS_MAX: usize = 8;
/// Maximum size in bytes of a command with its arguments, and of the environment.
pub const ARGUMENT_BYTES_MAX: usize = 64 << 10;
/// Maximum length in bytes of a path in the run's directory.
pub const PATH_BYTES_MAX: usize = 255;
/// Maximum `max_runtime` and `deadline`: 90 days.
const DURATION_MS_MAX: u64 = 90 * 86_400_000;
/// Minimum memory request of a run.
pub const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// Maximum number of scratch volumes per task. Each may need a device on the server.
pub const VOLUMES_MAX: usize = 8;
/// Maximum number of servers on which one task runs at once.
pub const RANKS_MAX: u32 = 256;

const VARIABLE_NAME: &str = "a name of letters, digits and _, not beginning with a digit";

/// A validation error in one field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FieldError {
    /// The field's path in the document, for example `resources.chips.model` or `inputs[2].path`.
    pub field: String,
    /// What is wrong and what would have been accepted.
    pub message: String,
    /// The most similar valid value, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nearest: Option<String>,
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)?;
        match &self.nearest {
            Some(nearest) => write!(f, "; did you mean {nearest}?"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for FieldError {}

/// Whether `path` is a valid path in a run's directory: relative, without `..`, `.`, empty components or control
/// characters.
pub fn is_run_path(path: &str) -> bool {
    !path.is_empty()
        && path.len() <= PATH_BYTES_MAX
        && !path.contains('\\')
        && !path.chars().any(char::is_control)
        && path.split('/').all(|part| !part.is_empty() && part != "." && part != "..")
}

/// Whether `name` is a valid scratch volume name. Platforms use it in labels and directory names.
pub fn is_volume_name(name: &str) -> bool {
    (1..=32).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.bytes().all(|octet| octet.is_ascii_lowercase() || octet.is_ascii_digit() || octet == b'-')
}

/// Whether `name` is a valid name of an environment variable.
pub fn is_variable_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.bytes().all(|octet| octet.is_ascii_alphanumeric() || octet == b'_')
}

/// The known code most similar to `code`, if it is close enough to be a typo.
fn nearest<'a>(code: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    known
        .into_iter()
        .map(|known| (strsim::damerau_levenshtein(code, known), known))
        .min()
        .filter(|(distance, known)| *distance <= 3 && *distance < known.len())
        .map(|(_, known)| known.to_owned())
}

/// Checks a task against the rules between its fields and against the dictionary.
///
/// # Errors
/// Returns an error for every invalid field, in document order.
pub fn validate_task(task: &TaskDocument, dictionary: &Dictionary) -> Result<(), Vec<FieldError>> {
    let sample = variables::sample(task);
    let mut errors = check_all(&sample.spec, &sample.job, dictionary).err().unwrap_or_default();
    errors.extend(variables::overwrites(task));
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

/// Like [`validate_task`], for a task without job options.
///
/// # Errors
/// Returns an error for every invalid field, in document order.
pub fn validate(task: &TaskSpec, dictionary: &Dictionary) -> Result<(), Vec<FieldError>> {
    check_all(task, &JobOptions::default(), dictionary)
}

fn check_all(task: &TaskSpec, job: &JobOptions, dictionary: &Dictionary) -> Result<(), Vec<FieldError>> {
    let mut check = Check { errors: Vec::new(), dictionary };
    check.program(task);
    check.resources("resources", &task.resources);
    check.variants(task);
    check.placement(&task.placement);
    check.inputs(task, job);
    check.outputs(task, job);
    check.datasets(task, job);
    check.models(task, job);
    check.volumes(task, job);
    check.shared_folder(task, job);
    check.limits(task);
    check.options(task, job);
    if let Some(environment) = &job.environment {
        check.environment(task, environment);
    }
    if check.errors.is_empty() { Ok(()) } else { Err(check.errors) }
}

struct Check<'a> {
    errors: Vec<FieldError>,
    dictionary: &'a Dictionary,
}

impl Check<'_> {
    fn wrong(&mut self, field: impl Into<String>, message: impl Into<String>) {
        self.errors.push(FieldError { field: field.into(), message: message.into(), nearest: None });
    }

    fn unless(&mut self, holds: bool, field: &str, message: &str) {
        if !holds {
            self.wrong(field, message);
        }
    }

    fn command(&mut self, field: &str, command: &[String]) {
        let bytes: usize = command.iter().map(|part| part.len() + 1).sum();
        self.unless(bytes <= ARGUMENT_BYTES_MAX, field, "at most 64 KiB of program and arguments");
        self.unless(command.iter().all(|part| !part.contains('\0')), field, "no NUL characters");
        self.unless(command.first().is_none_or(|program| !program.is_empty()), field, "the program must not be empty");
    }

    fn program(&mut self, task: &TaskSpec) {
        let name_ok = (1..=64).contains(&task.name.chars().count()) && !task.name.chars().any(char::is_control);
        self.unless(name_ok, "name", "1 to 64 characters without control characters");
        self.unless(
            !task.command.is_empty() || task.image.is_some(),
            "command",
            "a `run` script, a `command` or an `image` is required",
        );
        self.command("command", &task.command);
        if let Some(image) = &task.image {
            self.image("image", image);
        }
        let bytes: usize = task.env.iter().map(|(key, value)| key.len() + value.len() + 2).sum();
        self.unless(bytes <= ARGUMENT_BYTES_MAX, "env", "at most 64 KiB of environment");
        for (key, value) in &task.env {
            let field = format!("env.{key}");
            self.unless(is_variable_name(key), &field, VARIABLE_NAME);
            self.unless(!key.starts_with("CAUSEWAY_"), &field, "names beginning with CAUSEWAY_ are set by the region");
            self.unless(!value.contains('\0'), &field, "no NUL characters");
        }
    }

    fn image(&mut self, field: &str, image: &str) {
        let ok = (1..=512).contains(&image.len()) && image.bytes().all(|octet| octet.is_ascii_graphic());
        self.unless(ok, field, "an image reference of 1 to 512 printable characters without spaces");
    }

    fn at_least(&mut self, field: &str, size: ByteSize, bytes_min: u64) {
        if size.0 < bytes_min {
            let (min, n) = (ByteSize(bytes_min), size.0);
            let hint =
                if n > 0 { format!("; this is {n} bytes, so add a unit, as in {n}M or {n}G") } else { String::new() };
            self.wrong(field, format!("at least {min}{hint}"));
        }
    }

    fn resources(&mut self, at: &str, resources: &Resources) {
        let cpu = resources.cpu.milli;
        self.unless((1..=100_000_000).contains(&cpu), &format!("{at}.cpu"), "1m to 100000 cores");
        self.at_least(&format!("{at}.memory"), resources.memory, MEMORY_BYTES_MIN);
        if resources.chips.is_some() && resources.compute.is_some() {
            self.wrong(format!("{at}.compute"), "either `chips` or `compute`, not both");
        }
        if let Some(chips) = &resources.chips {
            self.chips(&format!("{at}.chips"), chips);
        }
        if let Some(compute) = &resources.compute {
            let some_chip = self.dictionary.chips.iter().any(|chip| compute.chips(&chip.peaks).is_some());
            self.unless(some_chip, &format!("{at}.compute"), "no chip in the dictionary has a peak at this precision");
        }
    }

    fn chips(&mut self, at: &str, chips: &ChipRequest) {
        self.unless(chips.model.is_some() || chips.kind.is_some(), at, "a `model` or a `kind` is required");
        match (chips.count, chips.milli) {
            (Some(_), Some(_)) => self.wrong(at, "either `count` or `milli`, not both"),
            (None, None) => self.wrong(at, "a `count` of whole chips, or `milli`, is required"),
            (Some(count), None) => {
                self.unless((1..=100_000).contains(&count), &format!("{at}.count"), "1 to 100000 chips");
            }
            (None, Some(milli)) => {
                self.unless((1..=100_000_000).contains(&milli), &format!("{at}.milli"), "1 to 100000000");
            }
        }
        let Some(model) = &chips.model else { return };
        if let Some(least) = chips.memory_gigabytes() {
            if chips.models(self.dictionary).is_empty() {
                let kind = chips.kind.map_or("GPU", |kind| kind.code());
                self.wrong(format!("{at}.model"), format!("no {kind} in the dictionary has {least} GB of memory"));
            }
            return;
        }
        match (self.dictionary.recognise_chip(model).first(), chips.kind) {
            (None, _) => self.unknown_chip(format!("{at}.model"), model),
            (Some(chip), Some(kind)) if chips.models(self.dictionary).is_empty() => {
                self.wrong(format!("{at}.kind"), format!("{model} is a {}, not a {}", chip.kind.code(), kind.code()));
            }
            _ => {}
        }
    }

    fn unknown_chip(&mut self, field: String, model: &str) {
        let shown: String = model.chars().take(64).collect();
        let mut message = format!("the dictionary (release {}) has no chip {shown:?}", self.dictionary.release());
        let mut nearest = None;
        if Dictionary::latest().recognise_chip(model).is_empty() {
            match self.dictionary.similar_chips(model)[..] {
                [] => {}
                [chip] => nearest = Some(chip.code.code.clone()),
                ref chips => {
                    let names: Vec<String> =
                        chips.iter().map(|chip| format!("{} ({})", chip.code.code, chip.code.name)).collect();
                    message = format!("{message}; it has {}", names.join(", "));
                }
            }
        } else {
            message.push_str("; a newer release has it, which an operator publishes with `causeway dict upgrade`");
        }
        self.errors.push(FieldError { field, message, nearest });
    }

    fn variants(&mut self, task: &TaskSpec) {
        self.unless(task.variants.len() <= VARIANTS_MAX, "variants", "at most 8 variants");
        let mut names = BTreeSet::new();
        for (index, variant) in task.variants.iter().enumerate() {
            let at = format!("variants[{index}]");
            let named = (1..=64).contains(&variant.name.chars().count());
            self.unless(named, &format!("{at}.name"), "1 to 64 characters");
            self.unless(names.insert(&variant.name), &format!("{at}.name"), "variant names must be unique");
            self.command(&format!("{at}.command"), &variant.command);
            if let Some(image) = &variant.image {
                self.image(&format!("{at}.image"), image);
            }
            self.resources(&format!("{at}.resources"), &variant.resources);
        }
    }

    fn filter(&mut self, field: &str, filter: &str) {
        if let Err(error) = Filter::parse(filter) {
            let nearest = error.nearest.clone();
            let message = crate::filter::FilterError { nearest: None, ..error }.to_string();
            self.errors.push(FieldError { field: field.to_owned(), message, nearest });
        }
    }

    fn placement(&mut self, placement: &Placement) {
        if let Some(filter) = &placement.filter {
            self.filter("placement.filter", filter);
        }
        if let Some(prefix) = &placement.prefix {
            let shaped = prefix.starts_with("cpi:1:")
                && prefix.len() <= crate::identifier::TEXT_BYTES_MAX
                && prefix[4..]
                    .bytes()
                    .all(|octet| octet.is_ascii_uppercase() || octet.is_ascii_digit() || b"-._:/~".contains(&octet));
            self.unless(
                shaped,
                "placement.prefix",
                "expected an identifier prefix: cpi:1: followed by upper-case fields",
            );
        }
        for (index, region) in placement.regions.iter().enumerate() {
            let excluded = placement.exclude_regions.contains(region);
            self.unless(!excluded, &format!("placement.regions[{index}]"), "the region is also in `exclude_regions`");
        }
        for (index, city) in placement.cities.iter().enumerate() {
            if self.dictionary.cities.get(city).is_none() {
                let nearest = nearest(city, self.dictionary.cities.iter().map(|city| city.code.code.as_str()));
                let message = format!("the dictionary (release {}) has no city {city:?}", self.dictionary.release());
                self.errors.push(FieldError { field: format!("placement.cities[{index}]"), message, nearest });
            }
        }
        for (index, area) in placement.residency.iter().enumerate() {
            let expected = "two capital letters of a country, or a province of ISO 3166-2:CN such as CN-LN";
            self.unless(is_area(area), &format!("placement.residency[{index}]"), expected);
        }
        let shaped = placement.classification.as_deref().is_none_or(is_classification);
        self.unless(shaped, "placement.classification", CLASSIFICATION_SHAPE);
        self.unless(placement.affinity.len() <= 16, "placement.affinity", "at most 16 affinities");
        for (index, affinity) in placement.affinity.iter().enumerate() {
            self.filter(&format!("placement.affinity[{index}].filter"), &affinity.filter);
            let ok = (-100..=100).contains(&affinity.weight);
            self.unless(ok, &format!("placement.affinity[{index}].weight"), "-100 to 100");
        }
        let lists = placement.regions.len() + placement.exclude_regions.len() + placement.cities.len();
        self.unless(
            lists + placement.accept_unisolated.len() + placement.residency.len() <= 4096,
            "placement",
            "at most 4096 regions, cities and areas in total",
        );
    }

    fn limits(&mut self, task: &TaskSpec) {
        self.unless((1..=RANKS_MAX).contains(&task.ranks), "ranks", "1 to 256");
        self.unless(task.priority <= 100, "priority", "0 to 100");
        if let Some(deadline) = task.deadline {
            self.unless((1..=DURATION_MS_MAX).contains(&deadline.ms), "deadline", "more than 0, at most 90d");
        }
        self.unless((1..=DURATION_MS_MAX).contains(&task.max_runtime.ms), "max_runtime", "more than 0, at most 90d");
        if let Some(budget) = &task.budget {
            let shaped = budget.currency.len() == 3 && budget.currency.bytes().all(|o| o.is_ascii_uppercase());
            self.unless(shaped, "budget.currency", "three capital letters of ISO 4217");
        }
        self.unless((1..=20).contains(&task.retry.max_attempts), "retry.max_attempts", "1 to 20");
        let codes_ok = task.retry.on_exit.len() <= 256 && task.retry.on_exit.iter().all(|c| (1..=255).contains(c));
        self.unless(codes_ok, "retry.on_exit", "exit codes from 1 to 255");
    }
}
