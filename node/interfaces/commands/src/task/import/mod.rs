//! `task import`: converts a job of Slurm, Kubernetes, SkyPilot or dstack to a task document, and names what it cannot carry over.

mod cloud;
mod container;
mod directives;
mod draft;
mod kubernetes;
mod operators;
mod review;
mod sbatch;
mod script;
#[cfg(test)]
mod tests;

use crate::exit::{CliError, Exit};
use crate::output::{Output, print};
use crate::{confirm_overwrite, file_name, read_text};
use adapter_contract::dictionary;
use clap::Args;
use cpi::task::{Format, TaskDocument, parse_task, validate_task};
use draft::Draft;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 1 << 20;
const NO_ARGUMENTS: &str = "only an sbatch script or a file of dstack takes arguments";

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
    /// The arguments of an sbatch script, or dstack's `run.args`.
    #[arg(last = true, value_name = "ARGUMENTS")]
    arguments: Vec<String>,
}

pub(super) fn import(output: &Output, options: ImportArgs) -> Result<Exit, CliError> {
    let ImportArgs { file, output: target, yes, arguments } = options;
    let target = target.filter(|target| target != Path::new("-"));
    let text = read_text(&file, FILE_BYTES_MAX)?;
    let mut draft = convert_with(&text, &default_name(&file), file_name(&file).as_deref(), &arguments)
        .map_err(|message| CliError::usage(format!("{file}: {message}")))?;
    move_local_paths(&mut draft, Path::new(&file), target.as_deref())?;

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
    if !draft.obstacles.is_empty() {
        let obstacles: String = draft.obstacles.iter().flat_map(|obstacle| ["\n  ", obstacle.as_str()]).collect();
        return Err(anyhow::anyhow!("{file} cannot run here until these are resolved:{obstacles}").into());
    }
    check(&yaml).map_err(|errors| anyhow::anyhow!("the task document needs editing before it can run: {errors}"))?;
    if let Some(target) = target {
        let verb = if draft.service.is_empty() { "task run" } else { "service up" };
        output.next(format!("causeway {verb} {}", target.display()));
    }
    Ok(Exit::Ok)
}

/// The name of a task whose file gives none. dstack's files are often named only `.dstack.yml` or `task.dstack.yml`, so
/// their folder's name comes first.
fn default_name(file: &str) -> String {
    let path = Path::new(file);
    let stem = path.file_stem().filter(|_| file != "-").map_or("task".into(), |stem| stem.to_string_lossy());
    let Some(own) = stem.strip_suffix(".dstack") else { return stem.into_owned() };

    let absolute = path.canonicalize().unwrap_or_default();
    let folder = absolute.parent().and_then(Path::file_name).map_or("dstack".into(), |name| name.to_string_lossy());
    if own.is_empty() { folder.into_owned() } else { format!("{folder}-{own}") }
}

/// Makes local paths relative to the document at `target`. Slurm and SkyPilot read them from the current folder, and
/// dstack from its file's.
fn move_local_paths(draft: &mut Draft, source: &Path, target: Option<&Path>) -> std::io::Result<()> {
    let folder_of = |file: &Path| file.parent().filter(|folder| *folder != Path::new(".")).map(Path::to_owned);
    let old = folder_of(source).filter(|_| draft.is_relative_to_source).unwrap_or_default();
    let new = target.and_then(folder_of).unwrap_or_default();
    if old == new {
        return Ok(());
    }

    let base = if new.as_os_str().is_empty() { old } else { std::env::current_dir()?.join(old) };
    let paths = draft.workdir.iter_mut().chain(draft.inputs.iter_mut().map(|input| &mut input.from));
    for path in paths.filter(|path| !path.starts_with('~') && !path.contains("://")) {
        *path = base.join(&*path).components().collect::<PathBuf>().to_string_lossy().into_owned();
    }
    Ok(())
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
    } else if let Some(converted) = cloud::convert(&text, arguments) {
        converted?
    } else if !arguments.is_empty() {
        return Err(NO_ARGUMENTS.to_owned());
    } else if text.trim_start().starts_with('{') || text.lines().map(str::trim_start).any(is_field) {
        kubernetes::convert(&text)?
    } else {
        return Err("neither an sbatch script (no #! or #SBATCH line), a Kubernetes Job (no apiVersion), \
            nor a file of SkyPilot (no run) or dstack (no type)"
            .to_owned());
    };

    let given = draft.name.clone();
    let name = if draft.name.is_empty() { name } else { &draft.name };
    draft.name = name.chars().filter(|c| !c.is_control()).take(64).collect();
    if !draft.service.is_empty() {
        let plain = draft.name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let plain = plain.trim_start_matches(|c: char| !c.is_ascii_lowercase());
        draft.name = (if plain.is_empty() { "service" } else { plain }).chars().take(40).collect();

        if draft.name != given {
            let remark = format!("the service is named {}, and replaces any other of that name", draft.name);
            draft.remark(&remark);
        }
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
    validate_task(&task, &dictionary::active())
        .map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?;
    Ok(task)
}
