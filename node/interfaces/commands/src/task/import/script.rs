//! Builds the `run` script of an sbatch job: the job's own lines, unchanged, and stand-ins for Slurm's variables and
//! commands. The stand-ins are programs in `PATH`, so the scripts and programs that the job starts find them too.

use super::container::quote;
use super::directives::Parts;
use super::draft::Draft;
use super::review;

const VARIABLES: &str = include_str!("shell/variables.sh");
const SRUN: &str = include_str!("shell/srun.sh");
const SCONTROL: &str = include_str!("shell/scontrol.sh");
const HOSTNAME: &str = include_str!("shell/hostname.sh");
const MODULE: &str = r#"echo "skipped: module $*" >&2"#;

/// Hides the job in which a Slurm backend runs the task.
const RESET: &str = r#"unset -f module ml
[ -z "$SLURM_JOB_ID" ] || unset $(env | sed -n 's/^\(SLURM[A-Z0-9_]*\)=.*/\1/p')"#;

/// What the directives allocate.
#[derive(Default)]
pub(super) struct Allocation {
    pub nodes: u64,
    pub tasks: u64,
    /// Slurm's variables that follow from the directives. The values are shell words.
    pub variables: Vec<(String, String)>,
    pub warning: Option<Warning>,
}

/// The signal that `--signal` requests before the time limit.
pub(super) struct Warning {
    pub signal: &'static str,
    pub after_s: u64,
    /// Whether it goes to the script instead of the tasks of `srun`.
    pub is_for_script: bool,
}

impl Allocation {
    /// Sets `SLURM_{name}`.
    pub fn export(&mut self, name: &str, value: impl ToString) {
        self.variables.push((format!("SLURM_{name}"), quote(&value.to_string())));
    }

    /// Whether the script or the tasks of `srun` get this variable.
    pub fn provides(&self, name: &str) -> bool {
        let assignment = format!("{name}=");
        self.variables.iter().any(|(known, _)| known == name)
            || (!name.contains("ARRAY") || self.variables.iter().any(|(known, _)| known.contains("ARRAY")))
                && !name.ends_with("PER_TASK")
                && [VARIABLES, SRUN].iter().any(|script| script.contains(&assignment))
    }
}

pub(super) fn convert(
    parts: &Parts<'_>,
    allocation: &Allocation,
    arguments: &[String],
    draft: &mut Draft,
) -> Result<String, String> {
    let lines = review::logical_lines(&parts.body);
    if lines.is_empty() {
        return Err("the script has no commands".to_owned());
    }
    let interpreter = parts.interpreter.unwrap_or("/bin/sh");
    let is_shell = interpreter.split(['/', ' ']).any(|word| matches!(word, "sh" | "bash" | "dash"));
    review::review(&lines, allocation, !arguments.is_empty(), draft);
    let mut body: Vec<&str> = parts.body.iter().map(|(_, line)| *line).collect();
    let mut commands = vec![("srun", SRUN), ("scontrol", SCONTROL), ("module", MODULE), ("ml", MODULE)];
    if allocation.nodes > 1 {
        commands.push(("hostname", HOSTNAME));
        if is_shell {
            body.insert(
                0,
                "unset RANDOM; RANDOM=$((SLURM_JOB_ID % 32768)) HOSTNAME=$SLURMD_NODENAME # on every server",
            );
        }
    }
    let mut start = if is_shell {
        shell(interpreter, draft)
    } else {
        draft.note(1, interpreter, "the run needs this interpreter, and the script is checked only as a shell script");
        interpreter.split_whitespace().map(quote).collect()
    };
    start.push(r#""$_slurm/slurm_script""#.to_owned());
    start.extend(arguments.iter().map(|argument| quote(argument)));

    let mut script = vec![
        "_slurm=$(mktemp -d)".to_owned(),
        format!(r#"cat >"$_slurm/slurm_script" {}"#, here_document(body.join("\n").trim_end(), "END_OF_JOB")),
        // The table of runs reads parameters only up to this comment.
        "\n# The rest stands in for Slurm, and starts the script above.".to_owned(),
        RESET.to_owned(),
    ];
    script.extend(allocation.variables.iter().map(|(name, value)| format!("export {name}={value}")));
    script.push(without_comments(VARIABLES));
    script.push(r#"mkdir "$_slurm/bin"; export PATH="$_slurm/bin:$PATH""#.to_owned());
    script.push(
        r##"provide() { { echo "#!${BASH:-/bin/sh}"; cat; } >"$_slurm/bin/$1"; chmod +x "$_slurm/bin/$1"; }"##
            .to_owned(),
    );
    for (name, text) in commands {
        script.push(format!("provide {name} {}", here_document(&without_comments(text), "END")));
    }
    if let Some(Warning { signal, after_s, is_for_script }) = allocation.warning {
        let target = if is_for_script { "$$" } else { r#"$(cat "$_slurm"/step.*/pid.*)"# };
        script.push(format!("(sleep {after_s} && kill -s {signal} {target} &) >/dev/null 2>&1"));
    }
    script.push(format!("exec {}\n", start.join(" ")));
    Ok(script.join("\n"))
}

/// The shell and its options. On most clusters, `/bin/sh` is bash.
fn shell(interpreter: &str, draft: &mut Draft) -> Vec<String> {
    let mut words = vec![r#""${BASH:-/bin/sh}""#.to_owned()];
    for flag in interpreter.split_whitespace().filter(|word| word.starts_with('-')) {
        let kept: String = flag.chars().filter(|c| "euxv".contains(*c) && !flag.starts_with("--")).collect();
        if kept.len() + 1 < flag.len() {
            draft.note(1, flag, "dropped: only the shell's options e, u, x and v are kept");
        }
        words.extend((!kept.is_empty()).then(|| format!("-{kept}")));
    }
    words
}

/// A here-document whose delimiter is longer than any line of the text that begins like it.
pub(super) fn here_document(text: &str, delimiter: &str) -> String {
    let longest = text.lines().filter_map(|line| line.strip_prefix(delimiter)).map(|rest| rest.len() + 1).max();
    let end = format!("{delimiter}{}", "_".repeat(longest.unwrap_or(0)));
    format!("<<'{end}'\n{text}\n{end}")
}

pub(super) fn without_comments(script: &str) -> String {
    script.lines().filter(|line| !line.is_empty() && !line.trim_start().starts_with('#')).collect::<Vec<_>>().join("\n")
}
