//! `task import`: converts a job of Slurm, Kubernetes, SkyPilot or dstack to a task document, and names what it cannot carry over.

mod cloud;
mod container;
mod directives;
mod draft;
mod dstack;
mod kubernetes;
mod operators;
mod review;
mod sbatch;
mod script;
mod skypilot;
#[cfg(test)]
mod tests;

use crate::exit::{CliError, Exit};
use crate::output::{Output, print};
use crate::{confirm_overwrite, file_name, read_text};
use clap::Args;
use cpi::dictionary::Dictionary;
use cpi::task::{Format, TaskDocument, parse_task, validate_task};
use draft::Draft;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Arguments of `task import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// An sbatch script, a Kubernetes Job in YAML or JSON, a file of SkyPilot or dstack, or `-`.
    file: String,
    /// Write the task document to this file instead of standard output.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Overwrite that file without asking.
    #[arg(short, long)]
    yes: bool,
    /// The arguments of an sbatch script.
    #[arg(last = true, value_name = "ARGUMENTS")]
    arguments: Vec<String>,
}

pub(super) fn import(output: &Output, options: ImportArgs) -> Result<Exit, CliError> {
    let ImportArgs { file, output: target, yes, arguments } = options;
    let target = target.filter(|target| target != Path::new("-"));
    let stem =
        Path::new(&file).file_stem().filter(|_| file != "-").map_or("task".into(), |stem| stem.to_string_lossy());
    let mut draft = convert_with(&read_text(&file, FILE_BYTES_MAX)?, &stem, file_name(&file).as_deref(), &arguments)
        .map_err(|message| CliError::usage(format!("{file}: {message}")))?;
    // Slurm runs a script in the folder from which it was submitted, but `workdir` is relative to the document.
    if let (Some(workdir), Some(folder)) = (&mut draft.workdir, target.as_deref().and_then(Path::parent))
        && !workdir.starts_with('~')
        && !matches!(folder.to_str(), Some("" | "."))
    {
        let folder = std::env::current_dir()?.join(&*workdir).components().collect::<PathBuf>();
        *workdir = folder.to_string_lossy().into_owned();
    }
    let yaml = draft.to_yaml();
    match &target {
        Some(target) => {
            confirm_overwrite(target, yes)?;
            std::fs::write(target, &yaml).map_err(|error| CliError::usage(format!("{}: {error}", target.display())))?;
        }
        None => print(&yaml)?,
    }
    for note in draft.notes() {
        output.say(format!("{file}: {note}"));
    }
    check(&yaml).map_err(|errors| anyhow::anyhow!("the task document needs editing before it can run: {errors}"))?;
    if let Some(target) = target {
        let verb = if draft.service.is_empty() { "task run" } else { "service up" };
        output.next(format!("causeway {verb} {}", target.display()));
    }
    Ok(Exit::Ok)
}

/// Chooses the converter by the content. `name` is the task's name if the file gives none.
pub fn convert(text: &str, name: &str) -> Result<Draft, String> {
    convert_with(text, name, None, &[])
}

fn convert_with(text: &str, name: &str, file_name: Option<&str>, arguments: &[String]) -> Result<Draft, String> {
    let text = text.replace("\r\n", "\n");
    let is_field = |line: &str| line.starts_with("apiVersion") || line.starts_with("kind:");
    let is_script = text.trim_start().starts_with("#!") || text.lines().any(|line| line.starts_with("#SBATCH"));
    let mut draft = if is_script {
        sbatch::convert(&text, file_name.unwrap_or("sbatch"), arguments)?
    } else if !arguments.is_empty() {
        return Err("only an sbatch script takes arguments".to_owned());
    } else if let Some(converted) = cloud::convert(&text) {
        converted?
    } else if text.trim_start().starts_with('{') || text.lines().map(str::trim_start).any(is_field) {
        kubernetes::convert(&text)?
    } else {
        return Err("neither an sbatch script (no #! or #SBATCH line), a Kubernetes Job (no apiVersion), \
            nor a file of SkyPilot (no run) or dstack (no type)"
            .to_owned());
    };
    let name = if draft.name.is_empty() { name } else { &draft.name };
    draft.name = name.chars().filter(|c| !c.is_control()).take(64).collect();
    if !draft.service.is_empty() {
        let plain = draft.name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let plain = plain.trim_start_matches(|c: char| !c.is_ascii_lowercase());
        draft.name = (if plain.is_empty() { "service" } else { plain }).chars().take(40).collect();
    }
    Ok(draft)
}

/// Reads the document back as `task run` or `service up` would.
pub fn check(yaml: &str) -> Result<TaskDocument, String> {
    let task = match yaml.lines().any(|line| line == "service:") {
        true => node_api::services::parse_service(yaml.as_bytes(), Format::Yaml).map(|(task, _)| task.document),
        false => parse_task(yaml.as_bytes(), Format::Yaml),
    };
    let task = task.map_err(|error| error.to_string())?;
    validate_task(&task, &Dictionary::latest())
        .map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?;
    Ok(task)
}
