//! Converts the body of an sbatch script. Its lines stay as they are, after a prologue that stands in for Slurm's
//! variables and commands.

use super::directives::Parts;
use super::draft::Draft;
use std::collections::BTreeSet;

/// What the directives allocate.
pub(super) struct Layout {
    pub nodes: u64,
    pub tasks: u64,
    pub tasks_per_node: u64,
    pub cpus_per_task: Option<u64>,
    /// Cores on each server.
    pub cpus: u64,
    /// Chips on each server.
    pub gpus: u64,
    /// Empty unless the job is an array.
    pub indices: Vec<u32>,
}

/// Skips srun's options, and starts this server's share of the tasks.
const SRUN: &str = r#"srun() (
  n=@TASKS@ each= rank=${CAUSEWAY_RANK:-0} ranks=${CAUSEWAY_RANKS:-1}
  while :; do case $1 in
    -n | --ntasks) n=$2; shift 2 ;;
    --ntasks-per-node) each=$2; shift 2 ;;
    --ntasks=*) n=${1#*=}; shift ;;
    --ntasks-per-node=*) each=${1#*=}; shift ;;
    -n*) n=${1#-n}; shift ;;
    -[ACcDdeGiJmNopqrtwx] | --nodes | --cpus-per-task | --cpu[-_]bind | --mem | --mem-per-[cg]pu | --gres | --gpus | \
      --gpus-per-node | --gpus-per-task | --mpi | --output | --error | --time | --job-name | --jobid | --export | \
      --partition | --account | --nodelist | --distribution | --hint | --wait) shift 2 ;;
    -*) shift ;;
    *) break ;;
  esac; done
  if [ -n "$each" ]; then n=$((each * ranks)); else each=$(((n + ranks - 1) / ranks)); fi
  [ "$each" -gt 1 ] || [ "$rank" -ge "$n" ] || exec env SLURM_LOCALID=0 SLURM_PROCID="$rank" "$@"
  i=0 pids= status=0
  while [ $i -lt "$each" ] && [ $((rank * each + i)) -lt "$n" ]; do
    env SLURM_LOCALID=$i SLURM_PROCID=$((rank * each + i)) "$@" &
    pids="$pids $!" i=$((i + 1))
  done
  for pid in $pids; do wait "$pid" || status=$?; done
  exit $status
)"#;

const MODULE: &str = r#"() { echo "skipped: module $*" >&2; }"#;
const SCONTROL: &str =
    r#"scontrol() { case $2 in hostname*) echo "${CAUSEWAY_RANK0_ADDRESS:-localhost}" ;; *) return 1 ;; esac; }"#;

/// Commands that behave differently outside the cluster.
#[rustfmt::skip]
const COMMANDS: &[(&[&str], &str)] = &[
    (&["module", "ml"], "skipped: name an image that has this software, or install it in the script"),
    (&["scontrol"], "only `show hostnames` works, and lists only the first server"),
    (&["sbatch", "salloc", "squeue", "sacct", "sstat", "sinfo", "scancel", "sbcast", "seff"], "Slurm's commands are not available"),
    (&["mpirun", "mpiexec"], "needs an MPI in the image, and starts processes only on its own server"),
    (&["conda", "mamba", "spack", "singularity", "apptainer"], "the cluster's environments are not available: name an image"),
];

/// Folders that are shared within a cluster.
const SHARED_FOLDERS: [&str; 9] =
    ["/home/", "/scratch", "/project", "/work/", "/lustre", "/gpfs", "~/", "$HOME/", "$SCRATCH"];

pub(super) fn convert(parts: &Parts<'_>, layout: &Layout, draft: &mut Draft) -> Result<String, String> {
    let code = || parts.body.iter().filter(|(_, line)| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
    if code().next().is_none() {
        return Err("the script has no commands".to_owned());
    }
    let interpreter = parts.interpreter.unwrap_or("/bin/sh");
    let is_shell = interpreter.split(['/', ' ']).any(|word| matches!(word, "sh" | "bash" | "dash"));
    let mut prologue = vec!["# As under sbatch, a failing command does not end the script.".to_owned()];
    prologue.push(r#"set +e; [ -z "$BASH" ] || set +o pipefail"#.to_owned());
    prologue.extend(exports(code(), layout, draft));
    if layout.nodes > 1 {
        draft.remark("the whole script runs on every server, not only on the first; CAUSEWAY_RANK numbers them");
    }
    if let Some((number, _)) = code().find(|(_, line)| SHARED_FOLDERS.iter().any(|folder| line.contains(folder))) {
        draft.note(*number, "paths on the cluster", "a run has only workdir and inputs; also check the later lines");
    }
    if let Some((number, _)) = code().find(|(_, line)| line.contains('\u{a0}')) {
        draft.note(*number, "a non-breaking space", "kept, but it does not separate words; also check the later lines");
    }
    let mut body: Vec<String> = parts.body.iter().map(|(_, line)| (*line).to_owned()).collect();
    if !is_shell {
        let mut end = "END_OF_JOB".to_owned();
        while body.contains(&end) {
            end.push('_');
        }
        let (head, body) = (prologue[2..].iter().map(|line| format!("{line}\n")).collect::<String>(), body.join("\n"));
        let interpreter = interpreter.split_whitespace().map(super::container::quote).collect::<Vec<_>>().join(" ");
        return Ok(format!("{head}cat > .job <<'{end}'\n{body}\n{end}\nexec {interpreter} .job\n"));
    }
    for flag in interpreter.split_whitespace().filter(|word| word.starts_with('-')) {
        let kept: String = flag.chars().filter(|c| "euxv".contains(*c) && !flag.starts_with("--")).collect();
        if kept.len() + 1 < flag.len() {
            draft.note(1, flag, "dropped: only the shell's options e, u, x and v are kept");
        }
        prologue.extend((!kept.is_empty()).then(|| format!("set -{kept}")));
    }
    let mut used = BTreeSet::new();
    for (number, line) in code() {
        for command in commands(line) {
            if let Some((_, why)) = COMMANDS.iter().find(|(names, _)| names.contains(&command)) {
                draft.note(*number, line.trim(), why);
                used.insert(command);
                break;
            }
        }
    }
    let mentions =
        |line: &str| line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| *word == "srun").count();
    let sruns: Vec<_> = code().filter(|(_, line)| mentions(line) > 0).collect();
    if layout.tasks == 1 && sruns.iter().all(|(_, line)| mentions(line) == 1 && without_srun(line).is_some()) {
        body = body.into_iter().map(|line| without_srun(&line).unwrap_or(line)).collect();
    } else if let Some((number, _)) = sruns.first() {
        let why = "starts the tasks as plain processes, without MPI, and ignores options other than their number";
        draft.note(*number, "srun", why);
        prologue.push(SRUN.replace("@TASKS@", &layout.tasks.to_string()));
    }
    prologue.extend(["module", "ml"].iter().filter(|name| used.contains(**name)).map(|name| format!("{name}{MODULE}")));
    prologue.extend(used.contains("scontrol").then(|| SCONTROL.to_owned()));
    Ok(format!("{}\n\n{}\n", prologue.join("\n"), body.join("\n").trim_end()))
}

/// The first word of each command on a line.
fn commands(line: &str) -> impl Iterator<Item = &str> {
    let is_keyword = |word: &&str| matches!(*word, "if" | "then" | "else" | "do" | "time" | "{" | "!");
    line.split([';', '&', '|', '(', '`']).filter_map(move |part| part.split_whitespace().find(|word| !is_keyword(word)))
}

/// The line without its leading `srun`, if a program's name follows.
fn without_srun(line: &str) -> Option<String> {
    let indent = &line[..line.len() - line.trim_start().len()];
    let program = line.trim_start().strip_prefix("srun ")?.trim_start();
    program.starts_with(|c: char| c.is_alphanumeric() || "./".contains(c)).then(|| format!("{indent}{program}"))
}

/// Exports the variables that the script names. The array's index and the cores per task are always exported, because
/// programs read them too. The others are not: they make some frameworks expect to have been started by `srun`.
fn exports<'a, 'b: 'a>(
    code: impl Iterator<Item = &'a (u64, &'b str)>,
    layout: &Layout,
    draft: &mut Draft,
) -> Vec<String> {
    let mut names = BTreeSet::new();
    names.extend((!layout.indices.is_empty()).then_some("SLURM_ARRAY_TASK_ID"));
    names.extend(layout.cpus_per_task.map(|_| "SLURM_CPUS_PER_TASK"));
    for (number, line) in code {
        for name in
            line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| word.starts_with("SLURM"))
        {
            if !names.insert(name) || line.contains(&format!("{name}=")) {
                continue;
            }
            if value(name, layout, draft).is_none() {
                draft.note(*number, name, "this variable is not set");
            } else if name.ends_with("NODELIST") {
                draft.note(*number, name, "names only the first server");
            }
        }
    }
    names.into_iter().filter_map(|name| Some(format!("export {name}={}", value(name, layout, draft)?))).collect()
}

/// The value of one of Slurm's variables, as a shell word.
fn value(name: &str, layout: &Layout, draft: &Draft) -> Option<String> {
    let indices = &layout.indices;
    Some(match name.strip_prefix("SLURM_")? {
        "ARRAY_TASK_ID" => indices.first().map(|_| r#""$CAUSEWAY_ARRAY_INDEX""#)?.to_owned(),
        "ARRAY_JOB_ID" => indices.first().map(|_| r#""$CAUSEWAY_ARRAY_ID""#)?.to_owned(),
        "ARRAY_TASK_COUNT" => indices.first().map(|_| indices.len())?.to_string(),
        "ARRAY_TASK_MIN" => indices.first()?.to_string(),
        "ARRAY_TASK_MAX" => indices.last()?.to_string(),
        "ARRAY_TASK_STEP" => indices.first().map(|first| indices.get(1).map_or(1, |next| next - first))?.to_string(),
        "JOB_ID" | "JOBID" => r#""$CAUSEWAY_TASK""#.to_owned(),
        "JOB_NAME" => super::container::quote(if draft.name.is_empty() { "sbatch" } else { &draft.name }),
        "SUBMIT_DIR" => r#""$PWD""#.to_owned(),
        "TMPDIR" => r#""${TMPDIR:-/tmp}""#.to_owned(),
        "JOB_NUM_NODES" | "NNODES" => layout.nodes.to_string(),
        "NTASKS" | "NPROCS" => layout.tasks.to_string(),
        "NTASKS_PER_NODE" => layout.tasks_per_node.to_string(),
        "CPUS_PER_TASK" => layout.cpus_per_task.unwrap_or(1).to_string(),
        "CPUS_ON_NODE" | "JOB_CPUS_PER_NODE" => layout.cpus.to_string(),
        "GPUS_ON_NODE" | "GPUS_PER_NODE" => layout.gpus.to_string(),
        "GPUS" => layout.gpus.saturating_mul(layout.nodes).to_string(),
        "MEM_PER_NODE" => (draft.memory?.0 >> 20).to_string(),
        "MEM_PER_CPU" => ((draft.memory?.0 >> 20) / layout.cpus).to_string(),
        "NODEID" | "PROCID" => r#""${CAUSEWAY_RANK:-0}""#.to_owned(),
        "LOCALID" => "0".to_owned(),
        "JOB_NODELIST" | "NODELIST" | "LAUNCH_NODE_IPADDR" => r#""${CAUSEWAY_RANK0_ADDRESS:-localhost}""#.to_owned(),
        _ => return None,
    })
}
