//! Finds what in the body of an sbatch script depends on the cluster. It matches words and does not parse the shell's
//! grammar, so it prefers a needless note to a missing one.

use super::draft::Draft;
use super::script::Allocation;
use std::collections::BTreeSet;

/// Commands that behave differently outside the cluster.
#[rustfmt::skip]
const COMMANDS: &[(&[&str], &str)] = &[
    (&["module", "ml"], "skipped: name an image that has this software, or install it in the script"),
    (&["sbatch", "salloc", "squeue", "sacct", "sstat", "sinfo", "scancel", "sbcast", "sgather", "seff"], "Slurm's commands are not available"),
    (&["mpirun", "mpiexec", "mpiexec.hydra", "horovodrun", "ibrun"], "needs an MPI in the image; on several servers, write causeway-mpirun instead"),
    (&["conda", "mamba", "micromamba", "spack", "singularity", "singularity_wrapper", "apptainer", "enroot", "shifter", "docker", "podman"], "the cluster's environments are not available: name an image"),
    (&["source", "."], "the file must be in workdir or the image; a virtual environment must be created again"),
    (&["ssh", "scp", "pdsh", "clush"], "a run has no SSH keys, and cannot log in to its other servers"),
    (&["pip", "pip3", "wget", "curl"], "needs a pool with network access; the cluster's mirrors are not available"),
    (&["ulimit", "taskset", "numactl"], "the region sets a run's limits and cores, so this may fail"),
];

/// Commands whose result differs between the servers of a job.
const LOCAL_RESULTS: [&str; 14] = [
    "date", "shuf", "mktemp", "uuidgen", "uname", "ip", "ifconfig", "getent", "nslookup", "host", "dig", "ss",
    "python", "python3",
];

/// The options that `shell/srun.sh` honours, with a value and without one.
const SRUN_OPTIONS: &str = "-n --ntasks -N --nodes --ntasks-per-node --tasks-per-node -c --cpus-per-task --gpus-per-task \
    -w --nodelist -r --relative -i --input -o --output -e --error --open-mode -D --chdir --jobid";
const SRUN_FLAGS: &str = "-K --kill-on-bad-exit -l --label -u --unbuffered -v --verbose -Q --quiet --overlap";

/// Variables that the shell or the run sets.
const STANDARD_VARIABLES: &str = "HOME PWD OLDPWD PATH SHELL TMPDIR LANG HOSTNAME RANDOM SECONDS LINENO UID PPID IFS \
    PIPESTATUS OPTARG OPTIND FUNCNAME REPLY CUDA_VISIBLE_DEVICES OMP_NUM_THREADS";
const STANDARD_FOLDERS: [&str; 7] = ["/dev/", "/tmp", "/var/tmp", "/proc/", "/sys/", "/bin/", "/usr/bin/"];

/// A line with its continuations, and the number of the first.
type Line = (u64, String);

/// Joins continued lines, and drops blank lines and comments.
pub(super) fn logical_lines(body: &[(u64, &str)]) -> Vec<Line> {
    let (mut lines, mut is_continued) = (Vec::<Line>::new(), false);
    for (number, line) in body {
        let line = line.trim_matches([' ', '\t']);
        let code = match line.split_once(" #") {
            _ if line.starts_with('#') => "",
            Some((code, _)) if shlex::split(code).is_some() => code,
            _ => line,
        };
        let text = code.trim_end_matches('\\').trim_end();
        match lines.last_mut() {
            Some((_, last)) if is_continued => last.extend([" ", text]),
            _ if code.trim().is_empty() => {}
            _ => lines.push((*number, text.to_owned())),
        }
        is_continued = code.ends_with('\\');
    }
    lines
}

pub(super) fn review(lines: &[Line], allocation: &Allocation, has_arguments: bool, draft: &mut Draft) {
    let mut note_first = |what: &str, why: &str, test: &dyn Fn(&str) -> bool| {
        let mut numbers = lines.iter().filter(|(_, line)| test(line)).map(|(number, _)| *number);
        if let Some(first) = numbers.next() {
            let more = if numbers.next().is_some() { "; also check the later lines" } else { "" };
            draft.note(first, what, &format!("{why}{more}"));
        }
    };
    note_first("paths on the cluster", "a run has only workdir and inputs", &|line| words(line).any(is_cluster_path));
    note_first("a non-breaking space", "kept, but it does not separate words", &|line| line.contains('\u{a0}'));
    note_first("the script's arguments", "none are given; import it with `task import FILE -- ARGUMENTS`", &|line| {
        !has_arguments && reads_arguments(line)
    });
    note_first("the cluster's network", "addresses, interfaces and proxies differ in each region", &|line| {
        words(line).any(is_network_setting)
    });
    note_first("device numbers", "choose only among those that the run's own variable lists", &|line| {
        line.contains("_VISIBLE_DEVICES=")
    });
    note_first(
        "PATH",
        "srun, scontrol and module are found only through the PATH that the script starts with",
        &|line| {
            let replaces = line.split_whitespace().any(|word| word.starts_with("PATH="));
            replaces && !references(line).any(|name| name == "PATH")
                || line.contains("/srun")
                || line.contains("/scontrol")
        },
    );
    note_first(
        "srun",
        "provides no MPI, so an MPI program fails or runs as separate copies; start one with mpirun",
        &|line| {
            allocation.tasks > 1 && has_word(line, "srun") && !has_word(line, "hostname") && !has_word(line, "torchrun")
        },
    );
    let has_steps = lines.iter().any(|(_, line)| has_word(line, "srun"));
    let why = "they do not wait for free cores or GPUs; all start at once, on the first servers and the same GPUs";
    note_first("concurrent steps of srun", why, &|line| {
        has_steps
            && (line.ends_with(" &")
                || line.contains(" & ")
                || line.ends_with('&') && !line.ends_with("&&")
                || has_word(line, "parallel")
                || has_word(line, "xargs"))
    });
    if allocation.nodes > 1 {
        note_first("$RANDOM", "is one fixed number, so that all servers agree on it", &|line| has_word(line, "RANDOM"));
        draft.remark(
            "the whole script runs on every server, not only on the first. They share no files, do not wait for each \
             other between steps, and only the first returns outputs; CAUSEWAY_RANK numbers them",
        );
        draft.remark(
            "`hostname` and the first entry of the node list are an IP address, CAUSEWAY_RANK0_ADDRESS; the other \
             entries cannot be used to connect",
        );
    }
    for (number, line) in lines {
        if let Some(why) = command_difference(line, allocation) {
            draft.note(*number, line, why);
        }
        srun_options(*number, line, allocation, draft);
    }
    variables(lines, allocation, draft);
    if draft.chips.is_none() {
        draft.remark("no directive asks for chips: set resources.gpus if the partition or sbatch's options gave some");
    }
    if draft.image.is_none() {
        draft.remark("the cluster's software and your shell's variables are not sent: name an image, and set env");
    }
}

fn command_difference(line: &str, allocation: &Allocation) -> Option<&'static str> {
    let is_prefix = |word: &&str| {
        matches!(*word, "if" | "then" | "else" | "do" | "time" | "exec" | "{" | "!") || word.contains('=')
    };
    let first_words: BTreeSet<&str> = line
        .split([';', '&', '|', '(', '`'])
        .filter_map(|part| part.split_whitespace().find(|word| !is_prefix(word)))
        .collect();
    // Names that are also ordinary words count only as the first word of a command.
    let runs = |name: &&str| {
        first_words.contains(name)
            || !["module", "ml", "source", "."].contains(name) && !line.starts_with("echo ") && has_word(line, name)
    };
    let is_captured = (line.contains("$(") || line.contains('`')) && !line.starts_with("echo ");
    let captures_step = ["$(srun", "$( srun", "`srun", "<(srun"].iter().any(|start| line.contains(start));
    if has_word(line, "scontrol") && has_word(line, "requeue") {
        Some("fails: to continue in a new run, set checkpoint, and exit with a code that retry.on_exit lists")
    } else if has_word(line, "scontrol") && !line.contains(" hostname") {
        Some("fails: only `scontrol show hostnames` works")
    } else if let Some((_, why)) = COMMANDS.iter().find(|(names, _)| names.iter().any(runs)) {
        Some(*why)
    } else if allocation.nodes == 1 {
        None
    } else if captures_step && (!has_word(line, "hostname") || line.contains("sh -")) {
        Some("each server gets only its own tasks' output; the first server's address is in CAUSEWAY_RANK0_ADDRESS")
    } else if line.contains("$$")
        || is_captured && words(line).any(|word| LOCAL_RESULTS.contains(&word)) && !line.starts_with("srun ")
    {
        Some("each server computes its own value; derive shared ones from SLURM_JOB_ID or CAUSEWAY_RANK0_ADDRESS")
    } else if first_words.contains("deepspeed") {
        Some("its launcher cannot reach the other servers; start the program with `srun torchrun`")
    } else {
        None
    }
}

/// Notes the options of `srun` that have no effect, or that count on being given whole servers.
fn srun_options(number: u64, line: &str, allocation: &Allocation, draft: &mut Draft) {
    let Some((_, rest)) = line.split_once("srun ").filter(|_| has_word(line, "srun")) else { return };
    let words = shlex::split(rest).unwrap_or_else(|| rest.split_whitespace().map(str::to_owned).collect());
    let (mut words, mut ignored, mut exceeds_job) = (words.iter().peekable(), Vec::new(), false);
    while let Some(word) = words.next_if(|word| word.starts_with(['-', '$'])) {
        if word.starts_with('$') {
            draft.note(number, &format!("srun {word}"), "if this holds options, the log names those that are ignored");
            break;
        }
        let name = if word.starts_with("--") { word.split('=').next() } else { word.get(..2) }.unwrap_or(word);
        let is_in = |names: &str| names.split(' ').any(|known| known == name);
        let value = if name == word && !is_in(SRUN_FLAGS) && !matches!(name, "--exclusive" | "--exact" | "--pty") {
            words.next_if(|value| !value.starts_with('-')).map_or("", String::as_str)
        } else {
            word[name.len()..].trim_start_matches('=')
        };
        exceeds_job |= match (name, value.parse::<u64>()) {
            ("-G" | "--gres" | "--gpus" | "--gpus-per-node" | "--gpus-per-task", _) => draft.chips.is_none(),
            ("-N" | "--nodes", Ok(nodes)) => nodes > allocation.nodes,
            ("-n" | "--ntasks" | "--ntasks-per-node" | "-c" | "--cpus-per-task", Ok(count)) => {
                let each = if is_in("-n --ntasks") { count.div_ceil(allocation.nodes) } else { count };
                draft.cpu.is_some_and(|cpu| each > cpu.milli / 1000)
            }
            _ => false,
        };
        let is_honoured = is_in(SRUN_OPTIONS) || is_in(SRUN_FLAGS) || word.starts_with("--export=ALL");
        if name == "--container-image" {
            draft.note(
                number,
                "srun --container-image",
                "ignored: name it under image, which the whole script runs in",
            );
        } else if !is_honoured && word != "--gpu-bind=none" {
            ignored.push(name);
        }
    }
    if exceeds_job {
        draft.note(
            number,
            "srun",
            "asks for more than the directives do; a task gets only its resources, not whole servers",
        );
    }
    if !ignored.is_empty() {
        draft.note(number, "srun", &format!("ignores {}", ignored.join(", ")));
    }
}

/// Notes each variable that the script reads, but that neither it nor the run sets.
fn variables(lines: &[Line], allocation: &Allocation, draft: &mut Draft) {
    let mut known: BTreeSet<String> = STANDARD_VARIABLES.split(' ').map(str::to_owned).collect();
    known.extend(draft.env.iter().map(|(name, _)| name.clone()));
    // `A=${A:-1}` reads the submitter's value before it sets its own.
    for (_, line) in lines {
        let read: BTreeSet<&str> = references(line).collect();
        let binds = ["for", "read", "mapfile", "readarray", "getopts"].iter().any(|word| has_word(line, word));
        let pieces = line.split_inclusive(|c| !is_name_character(c)).filter(|piece| binds || piece.ends_with('='));
        let names = pieces.map(|piece| piece.trim_end_matches(|c| !is_name_character(c)));
        known.extend(
            names
                .filter(|name| !read.contains(name) || name.ends_with("PATH") || line.contains(';'))
                .map(str::to_owned),
        );
    }
    let (mut first, mut unset) = (None, Vec::new());
    for (number, line) in lines {
        for name in line
            .split(|c| !is_name_character(c))
            .filter(|word| word.starts_with("SLURM_") || word.starts_with("SLURMD_"))
        {
            if known.insert(name.to_owned()) && !allocation.provides(name) {
                draft.note(*number, name, "this variable is not set");
            }
        }
        for name in references(line).filter(|name| name.starts_with(|c: char| c.is_ascii_alphabetic())) {
            if !name.starts_with("BASH") && !name.starts_with("CAUSEWAY_") && known.insert(name.to_owned()) {
                first.get_or_insert(*number);
                unset.push(name);
            }
        }
    }
    if let Some(number) = first {
        draft.note(
            number,
            "variables of your shell",
            &format!("not sent; set those that matter under env: {}", unset.join(", ")),
        );
    }
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The names in `$NAME` and `${NAME...}`.
fn references(line: &str) -> impl Iterator<Item = &str> {
    line.split('$').skip(1).filter_map(|rest| rest.trim_start_matches('{').split(|c| !is_name_character(c)).next())
}

pub(super) fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| c.is_whitespace() || ";&|()<>`'\"=,:$".contains(c))
}

fn has_word(line: &str, word: &str) -> bool {
    line.contains(word) && words(line).any(|other| other.trim_matches(['{', '}']).rsplit('/').next() == Some(word))
}

fn reads_arguments(line: &str) -> bool {
    let is_argument = |rest: &str| {
        rest.starts_with('#') || rest.trim_start_matches('{').starts_with(|c| matches!(c, '1'..='9' | '@' | '*'))
    };
    // In awk's quoted program, `$1` is a field.
    let mut parts = line.split('\'').step_by(if line.contains("awk") { 2 } else { 1 });
    parts.any(|part| part.split('$').skip(1).any(is_argument)) || has_word(line, "getopts") || line.contains("sys.argv")
}

fn is_cluster_path(word: &str) -> bool {
    let word = word.trim_start_matches('-');
    let is_absolute = word.strip_prefix('/').is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    is_absolute && !STANDARD_FOLDERS.iter().any(|folder| word.starts_with(folder))
        || matches!(word.split('/').next(), Some(".." | "~" | "HOME" | "{HOME}"))
        || word.contains("/..")
}

pub(super) fn is_network_setting(word: &str) -> bool {
    word.parse::<std::net::Ipv4Addr>().is_ok_and(|address| address.is_private())
        || ["_IFNAME", "_IB_HCA", "_NET_DEVICES", "FI_PROVIDER", "_proxy", "_PROXY"]
            .iter()
            .any(|end| word.ends_with(end))
}
