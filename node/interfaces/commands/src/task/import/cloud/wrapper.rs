//! Writes the `run` script: the job's own commands, unchanged, and what stands in for its tool.
//!
//! The script writes everything into files of the folder `$_job`, and replaces itself with the file `main`. So the job's
//! text is in no process's arguments, and each of its scripts has a shell of its own.

use super::job::{Job, Tool};
use super::needs::Needs;
use crate::task::import::container::quote;
use crate::task::import::draft::Draft;
use crate::task::import::script::{here_document, without_comments};

const PREPARE: &str = include_str!("../shell/prepare.sh");
const SUDO: &str = include_str!("../shell/sudo.sh");
const MOUNT: &str = include_str!("../shell/mount.sh");
const SSH: &str = include_str!("../shell/ssh.sh");
const CONDA: &str = include_str!("../shell/conda.sh");
const UV: &str = include_str!("../shell/uv.sh");
const RAY: &str = include_str!("../shell/ray.sh");

const RANK: &str = "${CAUSEWAY_RANK:-0}";
const RANKS: &str = "${CAUSEWAY_RANKS:-1}";
/// One address on each line.
const ADDRESSES: &str = r#""$(echo "${CAUSEWAY_RANK_ADDRESSES:-127.0.0.1}" | tr , '\n')""#;

/// `$_gpus` counts a share of a chip as one.
const GPUS: &str = "case ${CAUSEWAY_CHIPS:-0} in *.*) _gpus=1 ;; *) _gpus=${CAUSEWAY_CHIPS:-0} ;; esac";

const SKYPILOT_VARIABLES: &[(&str, &str)] = &[
    ("SKYPILOT_NODE_RANK", RANK),
    ("SKYPILOT_SETUP_NODE_RANK", RANK),
    ("SKYPILOT_NUM_NODES", RANKS),
    ("SKYPILOT_NODE_IPS", ADDRESSES),
    ("SKYPILOT_SETUP_NODE_IPS", ADDRESSES),
    ("SKYPILOT_NUM_GPUS_PER_NODE", "$_gpus"),
    ("SKYPILOT_SETUP_NUM_GPUS_PER_NODE", "$_gpus"),
    ("SKYPILOT_TASK_ID", "$CAUSEWAY_TASK"),
    ("SKYPILOT_INTERNAL_JOB_ID", "1"),
];

const DSTACK_VARIABLES: &[(&str, &str)] = &[
    ("DSTACK_NODE_RANK", RANK),
    ("DSTACK_NODES_NUM", RANKS),
    ("DSTACK_NODES_IPS", ADDRESSES),
    ("DSTACK_MASTER_NODE_IP", "${CAUSEWAY_RANK0_ADDRESS:-127.0.0.1}"),
    ("DSTACK_GPUS_PER_NODE", "$_gpus"),
    ("DSTACK_GPUS_NUM", "$((_gpus * ${CAUSEWAY_RANKS:-1}))"),
    ("DSTACK_RUN_ID", "$CAUSEWAY_TASK"),
    ("DSTACK_JOB_ID", "$CAUSEWAY_TASK-${CAUSEWAY_RANK:-0}"),
    ("DSTACK_WORKING_DIR", r#""$_folder""#),
    ("DSTACK_MPI_HOSTFILE", r#""${CAUSEWAY_HOSTFILE:-$_job/hostfile}""#),
];

/// For dstack's `mpirun --hostfile` on one server.
const HOSTFILE: &str = r#"echo "localhost slots=$((_gpus > 0 ? _gpus : ${CAUSEWAY_CPUS:-1}))" >"$_job/hostfile""#;

/// Open MPI must not take the job in which a Slurm backend runs the task for its own, nor bind to other runs' cores.
const MPI: &str = "unset SLURM_JOBID SLURM_JOB_ID SLURM_NODELIST
export OMPI_MCA_hwloc_base_binding_policy=none PRTE_MCA_hwloc_default_binding_policy=none";

/// Both tools start an interactive shell. The images' files test `PS1` for that.
const IMAGE_BASHRC: &str = "[ ! -r /root/.bashrc ] || { PS1='$ '; . /root/.bashrc; unset PS1; }";
const OWN_BASHRC: &str = "[ ! -f ~/.bashrc ] || { PS1='$ '; . ~/.bashrc; unset PS1; }";

/// Gives the sessions of `ssh` and `mpirun` the job's variables and working directory.
const SESSIONS: &str = r#"printf '[ -n "${_job:-}" ] || { export _job="%s" _folder="%s"; . "$_job/profile"; cd "$_folder"; }\n' \
  "$_job" "$_folder" >>~/.bashrc"#;

/// The programs that the tools add to an image, and their Debian packages.
const ADDED_PROGRAMS: [&str; 5] = ["git:git", "curl:curl", "wget:wget", "rsync:rsync", "ssh:openssh-client"];
/// SkyPilot also adds Python.
const ADDED_PYTHON: [&str; 2] = ["pip3:python3-pip", "python:python-is-python3"];

/// The files that stand in for the tool.
#[derive(Default)]
struct Wrapper {
    /// The commands of `main` that precede the job's scripts.
    steps: Vec<String>,
    /// The job's variables.
    profile: Vec<String>,
    /// What bash reads before each of the job's scripts.
    startup: Vec<String>,
    /// Programs in `$_job/bin`.
    programs: Vec<(&'static str, String)>,
}

/// `steps` put the job's files into their places. `has_own_image` is set if the source names the draft's image.
pub(super) fn write(job: &Job, needs: &Needs, steps: Vec<String>, has_own_image: bool, draft: &mut Draft) -> String {
    let mut wrapper = Wrapper::default();
    wrapper.add_root(job, needs, draft);
    wrapper.steps.extend(steps);
    wrapper.add_variables(job, needs, draft);
    wrapper.add_shell(job, needs, has_own_image);
    wrapper.add_python(job, needs, has_own_image);
    wrapper.add_ranks(needs, draft);

    let mut script = vec![r#"export _job="${TMPDIR:-$(mktemp -d)}/causeway-job"; mkdir -p "$_job/bin""#.to_owned()];
    script.extend(job.setup.iter().map(|setup| file("setup", setup, "END_OF_SETUP")));
    script.extend(job.scripts.iter().enumerate().map(|(at, run)| file(&format!("run{at}"), &run.text, "END_OF_RUN")));

    let tool = if job.tool == Tool::Dstack { "dstack" } else { "SkyPilot" };
    // The table of runs reads parameters only up to this comment.
    script.push(format!("\n# The rest stands in for {tool}, and starts the commands above."));
    script.push(file("profile", &wrapper.profile.join("\n"), "END"));
    script.push(file("startup", &wrapper.startup.join("\n"), "END"));
    for (name, text) in &wrapper.programs {
        script.push(file(&format!("bin/{name}"), text, "END"));
        script.push(format!(r#"chmod +x "$_job/bin/{name}""#));
    }

    let main = wrapper.main(job, needs, draft);
    script.push(file("main", &format!("{}{main}", functions_of(&main)), "END"));
    script.push("exec /bin/sh -e \"$_job/main\"\n".to_owned());
    script.join("\n")
}

fn file(name: &str, text: &str, delimiter: &str) -> String {
    format!(r#"cat >"$_job/{name}" {}"#, here_document(text.trim_end(), delimiter))
}

/// The functions of [`PREPARE`] that `main` calls, also through each other. Each calls only earlier ones.
fn functions_of(main: &str) -> String {
    let mut text = String::new();
    for function in PREPARE.rsplit("\n\n").map(without_comments) {
        let Some((name, _)) = function.split_once("() {") else { continue };

        let calls_it = |code: &str| code.split([' ', '\n', ';', '(', ')']).any(|word| word == name);
        if calls_it(main) || calls_it(&text) {
            text = format!("{function}\n{text}");
        }
    }
    text
}

impl Wrapper {
    fn provide(&mut self, name: &'static str, shell: &str, text: &str) {
        self.programs.push((name, format!("#!{shell}\n{}", without_comments(text))));
    }

    fn add_root(&mut self, job: &Job, needs: &Needs, draft: &Draft) {
        if draft.is_root || needs.has_word("sudo") {
            self.provide("sudo", "/bin/sh", SUDO);
        }
        if needs.runs("mount") {
            self.provide("mount", "/bin/sh", MOUNT);
        }

        if !draft.is_root {
            return;
        }

        let is_needed = |pair: &&str| match pair.split(':').next().unwrap_or_default() {
            "ssh" => needs.runs_launcher(),
            program => needs.runs(program),
        };
        let mut programs: Vec<&str> = ADDED_PROGRAMS.into_iter().filter(is_needed).collect();
        if job.tool == Tool::SkyPilot && (needs.uses_python() || needs.has_word("python3")) {
            programs.extend(ADDED_PYTHON);
        }
        self.steps.push(format!("export DEBIAN_FRONTEND=noninteractive; prepare_apt {}", programs.join(" ")));
        self.profile.push("export OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1".to_owned());
    }

    fn add_variables(&mut self, job: &Job, needs: &Needs, draft: &mut Draft) {
        let (prefix, variables) = match job.tool {
            Tool::SkyPilot => ("SKYPILOT_", SKYPILOT_VARIABLES),
            Tool::Dstack => ("DSTACK_", DSTACK_VARIABLES),
        };
        let exports = job.exports.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let all: Vec<(&str, &str)> = variables.iter().copied().chain(exports).collect();

        self.profile.push(GPUS.to_owned());
        self.profile.push(r#"export PATH="$_job/bin:$PATH""#.to_owned());
        self.profile.extend(all.iter().map(|(name, value)| format!("export {name}={value}")));
        if needs.mentions("DSTACK_MPI_HOSTFILE") && draft.ranks == 1 {
            self.profile.push(HOSTFILE.to_owned());
        }

        for name in needs.variables(prefix) {
            let is_set = all.iter().any(|(known, _)| *known == name) || draft.secrets.iter().any(|known| known == name);
            let is_read = needs.mentions(&format!("${name}")) || needs.mentions(&format!("${{{name}}}"));
            match (is_set, is_read) {
                (true, _) => {}
                (false, true) => draft.block(None, name, "is not set here: give it a value under env"),
                (false, false) => draft.remark(&format!("{name} is not set here")),
            }
        }
    }

    fn add_shell(&mut self, job: &Job, needs: &Needs, has_own_image: bool) {
        self.startup.push("unset BASH_ENV; shopt -s expand_aliases".to_owned());
        if has_own_image {
            self.startup.push(IMAGE_BASHRC.to_owned());
        }
        if has_own_image && ["~/", "$HOME", "${HOME}"].iter().any(|home| needs.mentions(home)) {
            self.steps.push("link_home".to_owned());
        }

        if job.tool == Tool::SkyPilot {
            if needs.has_word("conda") {
                self.startup.push(without_comments(CONDA));
            }
            self.startup.push(OWN_BASHRC.to_owned());
        }
        self.startup.push(r#"cd "$_folder""#.to_owned());
    }

    /// Without an image, both tools activate an environment that has `python`, `pip` and `uv`.
    fn add_python(&mut self, job: &Job, needs: &Needs, has_own_image: bool) {
        let is_skypilot = job.tool == Tool::SkyPilot;
        let has_venv = !has_own_image && (needs.uses_python() || job.python.is_some());
        // uv would install into an active environment, instead of the one that the job creates.
        let has_own_venv = needs.mentions("uv venv") || needs.has_word("conda");

        if has_venv {
            let version = quote(job.python.as_deref().unwrap_or_default());
            let options = if is_skypilot { " --system-site-packages" } else { "" };
            self.steps.push(format!("make_venv {version}{options}"));
            self.profile.push(r#"export PATH="$_job/venv/bin:$PATH""#.to_owned());
        }
        if has_venv && !(is_skypilot && has_own_venv) {
            self.profile.push(r#"export VIRTUAL_ENV="$_job/venv""#.to_owned());
        }

        if !needs.has_word("uv") || has_own_image && !is_skypilot {
            return;
        }
        if !needs.mentions("install uv") && !needs.mentions("astral.sh") {
            let path = if has_venv { r#"PATH="$_job/venv/bin:$PATH"; "# } else { "" };
            self.steps.push(format!("({path}install_uv)"));
        }
        if has_venv && needs.has_word("--system") {
            self.startup.push(without_comments(UV));
        } else if has_own_image && !has_own_venv {
            let setting = r#"[ -n "${VIRTUAL_ENV:-}" ] || export UV_SYSTEM_PYTHON=1 UV_BREAK_SYSTEM_PACKAGES=1"#;
            self.profile.push(setting.to_owned());
        }
    }

    fn add_ranks(&mut self, needs: &Needs, draft: &Draft) {
        if needs.runs_launcher() {
            self.profile.push(MPI.to_owned());
        }
        if draft.ranks > 1 {
            self.provide("ssh", "/bin/sh", SSH);
        }
        if draft.ranks > 1 && needs.has_word("scp") {
            self.provide("scp", "/bin/sh", r#"command -p scp -S "$_job/bin/ssh" "$@""#);
        }

        if needs.mentions("sky_templates/ray") {
            self.provide("start_cluster", "/usr/bin/env bash", RAY);
            self.provide("stop_cluster", "/bin/sh", "exec ${RAY_CMD:-ray} stop");
            self.steps.push(r#"mkdir -p ~/sky_templates; ln -s "$_job/bin" ~/sky_templates/ray"#.to_owned());
        }
        for name in needs.variables("ADDRESS_OF_RANK_") {
            let rank = name.rsplit('_').next().and_then(|rank| rank.parse::<u32>().ok());
            self.steps.extend(rank.map(|rank| format!("fill_address {rank}")));
        }
    }

    fn main(&self, job: &Job, needs: &Needs, draft: &Draft) -> String {
        let mut main = vec![r#"export _run="$PWD" _folder="$PWD""#.to_owned()];
        main.extend(self.steps.iter().cloned());
        main.push(r#". "$_job/profile"; cd "$_folder""#.to_owned());
        if draft.ranks > 1 || job.is_interactive {
            main.push(SESSIONS.to_owned());
        }

        let start = match &job.shell {
            Some(shell) => quote(shell),
            None => r#"env BASH_ENV="$_job/startup" "$(command -v bash || echo /bin/sh)""#.to_owned(),
        };
        if job.setup.is_some() {
            main.push(format!(r#"{start} "$_job/setup""#));
        }

        main.push("_script=$_job/run0".to_owned());
        let mut first_rank = 0;
        for (index, pair) in job.scripts.windows(2).enumerate() {
            first_rank += pair[0].ranks;
            main.push(format!(r#"[ "{RANK}" -lt {first_rank} ] || _script=$_job/run{}"#, index + 1));
        }

        let run = format!(r#"{start} "$_script""#);
        let stays = job.is_interactive || needs.only_starts_ray;
        if draft.ranks > 1 {
            main.push("meet".to_owned());
        }
        if stays {
            main.extend([run, "stay".to_owned()]);
        } else if draft.ranks == 1 {
            main.push(format!("exec {run}"));
        } else if job.ends_with_first {
            main.push(format!(r#"if [ "{RANK}" = 0 ]; then {run}; meet; else until_first_ends {run}; fi"#));
        } else {
            main.extend([run, "meet".to_owned()]);
        }
        main.join("\n")
    }
}
