//! Turns the document for slurmrestd v0.0.38 into a script that calls `sbatch`, so that one rule file serves both transports.

use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use cpi::text::shell_quote;
use serde_json::Value;

/// The version of the document.
pub(super) const API: u32 = 38;
/// The script's exit code if it did not call `sbatch`, because the job may exist.
pub(super) const EXIT_IN_DOUBT: i32 = 75;

/// Fields whose options have other names. Any other field is the option of its own name.
const OPTIONS: [(&str, &str); 11] = [
    ("name", "job-name"),
    ("constraints", "constraint"),
    ("exclude_nodes", "exclude"),
    ("tasks", "ntasks"),
    ("memory_per_node", "mem"),
    ("memory_per_cpu", "mem-per-cpu"),
    ("time_limit", "time"),
    ("time_minimum", "time-min"),
    ("current_working_directory", "chdir"),
    ("standard_output", "output"),
    ("standard_error", "error"),
];

/// Exits unless the runs in `"$@"` have neither a live job nor a submission in flight. A script outlives a lost
/// connection, so a retry can overtake it. Each run's lock is a folder, which is atomic on NFS too. A lock that its shell
/// could not remove expires, and a user without a writable home goes without.
const GUARD: &str = r#"cd 2>/dev/null && (umask 077; mkdir -p .cache/causeway/submitting 2>/dev/null) &&
  cd .cache/causeway/submitting || cd /
locks=
trap '[ -z "$locks" ] || rmdir $locks' EXIT
trap 'exit 75' HUP INT PIPE TERM
[ "$PWD" = / ] || for run; do
  [ ! -d "./$run" ] || find "./$run" -maxdepth 0 -mmin +15 -exec rmdir {} \;
  if mkdir "./$run" 2>/dev/null; then
    locks="$locks ./$run"
  elif [ -d "./$run" ]; then
    echo "an earlier submission of $run is in flight" >&2; exit 75
  fi
done
live=$(squeue --all --noheader --user="$(id -u)" --name="$names" --format=' %j %k ') || exit 75
for run; do
  case $live in *" $run "*) echo "$run has a job already" >&2; exit 75 ;; esac
done"#;

fn unsupported(why: impl std::fmt::Display) -> AdapterError {
    AdapterError::fatal(ReasonCode::BackendUnsupported, format!("cannot pass the job to sbatch: {why}"))
}

fn option(field: &str, value: &Value) -> Result<Option<String>, AdapterError> {
    let renamed = OPTIONS.iter().find(|(known, _)| *known == field);
    let name = renamed.map_or_else(|| field.replace('_', "-"), |(_, name)| (*name).to_owned());
    Ok(match value {
        Value::Null | Value::Bool(false) => None,
        Value::Bool(true) => Some(format!("--{name}")),
        Value::String(text) if field == "exclusive" && text == "exclusive" => Some(format!("--{name}")),
        Value::String(text) => Some(format!("--{name}={text}")),
        // A site may change the default unit.
        Value::Number(number) if name == "mem" || name == "mem-per-cpu" => Some(format!("--{name}={number}M")),
        Value::Number(number) => Some(format!("--{name}={number}")),
        Value::Array(_) | Value::Object(_) => return Err(unsupported(format!("the rules' job.{field} is no option"))),
    })
}

/// The names of the runs that a job stands for. Those of an array follow the owner in its comment.
fn runs_of<'a>(name: &'a str, job: &'a Value) -> Vec<&'a str> {
    match job["comment"].as_str().filter(|_| !job["array"].is_null()) {
        Some(comment) => comment.split(' ').skip(1).collect(),
        None => vec![name],
    }
}

/// The job's options, as shell words.
fn options(job: &Value) -> Result<String, AdapterError> {
    let mut options = Vec::new();
    for (field, value) in job.as_object().into_iter().flatten().filter(|(field, _)| *field != "environment") {
        options.extend(option(field, value)?.as_deref().map(shell_quote));
    }
    Ok(options.join(" "))
}

/// A script that succeeds if Slurm would accept the job.
pub(super) fn trial_script(document: &Value) -> Result<String, AdapterError> {
    let batch = shell_quote(document["script"].as_str().unwrap_or_default());
    Ok(format!("printf %s {batch} | sbatch --test-only {}", options(&document["job"])?))
}

/// A script that submits the job at most once, and prints its ID.
pub(super) fn script(document: &Value) -> Result<String, AdapterError> {
    let job = &document["job"];
    let (Some(name), Some(batch)) = (job["name"].as_str(), document["script"].as_str()) else {
        return Err(unsupported("the rules gave it no name or no script"));
    };

    let variables = job["environment"].as_object().into_iter().flatten();
    let variables =
        variables.map(|(name, value)| shell_quote(&format!("{name}={}", value.as_str().unwrap_or_default())));

    let runs = runs_of(name, job);
    let names = shell_quote(&format!("{name},{},{}", crate::slurm::array::NAME, runs.join(",")));
    let runs = runs.into_iter().map(shell_quote).collect::<Vec<_>>().join(" ");

    // `printf` is built in, so the ticket is on no command line and in no file. The login node's limits are not the job's.
    let script = format!(
        r"names={names}
set -- {runs}
{GUARD}
printf '%s\0' {} | {{
  printf %s {} | sbatch --parsable --export=ALL --export-file=3 --propagate=NONE {}
}} 3<&0",
        variables.collect::<Vec<_>>().join(" "),
        shell_quote(batch),
        options(job)?,
    );
    if script.contains('\0') { Err(unsupported("it contains a null character")) } else { Ok(script) }
}
