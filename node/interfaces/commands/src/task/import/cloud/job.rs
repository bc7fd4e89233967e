//! What a job expects beyond the fields of a task, and the decisions that follow from it: its image, user and limits.

use super::files::{Files, Folder};
use super::needs::Needs;
use super::{service, wrapper};
use crate::task::import::draft::{Draft, RUNTIME_MAX};
use cpi::units::{ByteSize, CpuAmount, DurationText};

/// Of a machine to work on that states no limit. Nothing else stops a forgotten one.
const WORKING_DAY: DurationText = DurationText::from_secs(8 * 3600);
/// The least that dstack gives a job. SkyPilot's machines are usually larger.
const LEAST_CORES: CpuAmount = CpuAmount { milli: 2000 };
const LEAST_MEMORY: ByteSize = ByteSize(8 << 30);
const LEAST_STORAGE: ByteSize = ByteSize(100 << 30);

/// The images in which dstack runs a job that names none.
const DSTACK_IMAGE: &str = "dstackai/base:0.15-base-ubuntu24.04";
const DSTACK_NVCC_IMAGE: &str = "dstackai/base:0.15-devel-ubuntu24.04";
/// These stand in for SkyPilot's virtual machines.
const PYTHON_IMAGE: &str = "python:3.10-bookworm";
const CONDA_IMAGE: &str = "condaforge/miniforge3";
/// Common images that have neither Python nor Git.
const BARE_IMAGES: [&str; 3] = ["ubuntu", "debian", "nvidia/cuda"];

/// The ends of the names of variables that hold credentials.
const CREDENTIALS: [&str; 7] =
    ["_TOKEN", "_API_KEY", "_ACCESS_KEY", "_SECRET_KEY", "_STORAGE_KEY", "_SECRET", "PASSWORD"];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Tool {
    #[default]
    SkyPilot,
    Dstack,
}

/// The commands of consecutive ranks.
pub(super) struct Script {
    pub text: String,
    pub ranks: u64,
}

#[derive(Default)]
pub(super) struct Job {
    pub tool: Tool,
    /// Runs on all servers before any of them starts its script.
    pub setup: Option<String>,
    /// Empty if the image's own command runs.
    pub scripts: Vec<Script>,
    /// The program that interprets the scripts, if it is not bash.
    pub shell: Option<String>,
    /// A program and its arguments that do what the only script does.
    pub command: Vec<String>,
    pub files: Files,
    /// Variables whose values are known only in the run, as shell words.
    pub exports: Vec<(String, String)>,
    pub python: Option<String>,
    pub needs_nvcc: bool,
    /// In bytes.
    pub shared_memory: u64,
    /// Whether the task ends when rank 0's script does.
    pub ends_with_first: bool,
    /// Whether it is a machine to work on, which stays after its script.
    pub is_interactive: bool,
    pub probe: Option<service::Probe>,
}

/// A variable without a value comes from the user's shell, and is usually a credential. Other regions store `env`.
pub(super) fn variable(draft: &mut Draft, line: u64, name: &str, value: Option<&str>) {
    let is_credential = CREDENTIALS.iter().any(|end| name.ends_with(end));

    match value.filter(|value| !is_credential || value.is_empty()) {
        Some(value) => draft.set_env(name, value),
        None if draft.secrets.iter().any(|secret| secret == name) => {}
        None => {
            draft.env.retain(|(other, _)| other != name);
            draft.secrets.push(name.to_owned());
            draft.note(line, name, "now a secret: store it with `causeway secret set`, or move it to env");
        }
    }
}

pub(super) fn registry_login(draft: &mut Draft, line: u64, what: &str) {
    if draft.image.is_some() && draft.image_pull_secret.is_none() {
        draft.image_pull_secret = Some("REGISTRY_LOGIN".to_owned());
        draft.note(line, what, "store USER:PASSWORD with `causeway secret set REGISTRY_LOGIN`");
    }
}

impl Job {
    /// Completes the draft with what the job's commands need.
    pub fn finish(mut self, draft: &mut Draft) {
        let texts = self.setup.iter().chain(self.scripts.iter().map(|script| &script.text));
        let needs = Needs::of(texts.map(String::as_str), &draft.env);
        needs.report(draft);

        if let Some(probe) = self.probe.take() {
            service::finish(probe, &needs, &mut self.exports, draft);
        }
        self.files.add_shared_folders(&needs, draft);

        let has_own_image = draft.image.is_some();
        self.choose_image(&needs, draft);
        let steps = self.files.lay_out(draft);

        let has_exports = self.exports.iter().any(|(name, _)| !name.starts_with("DSTACK_"));
        let is_plain = !has_exports && !steps.are_required && !self.is_interactive;
        if self.scripts.is_empty() && !is_plain {
            let why = "its files, volumes and computed variables need a script: write that command in the source";
            draft.block(None, "the image's own command", why);
        } else if !self.command.is_empty() && is_plain && draft.ranks == 1 && !needs.mentions("DSTACK_") {
            draft.command = std::mem::take(&mut self.command);
        } else if !self.scripts.is_empty() {
            draft.script = Some(wrapper::write(&self, &needs, steps.commands, has_own_image, draft));
            self.remark_on_script(&needs, has_own_image, draft);
        }

        self.set_limits(&needs, draft);
        draft.complete();
    }

    /// Names an image if the job changes its machine, which a run without one cannot do.
    fn choose_image(&mut self, needs: &Needs, draft: &mut Draft) {
        if let Some(program) = needs.root_program() {
            draft.is_root = true;
            draft.remark(&format!("{program} needs `user: root`, which only pools with allow_root offer"));
        }
        if let Some(image) = &draft.image {
            let name = image.trim_start_matches("docker.io/").trim_start_matches("nvcr.io/");
            let is_bare = BARE_IMAGES.contains(&name.split([':', '@']).next().unwrap_or_default());
            let lacks_programs = is_bare && (needs.installs || needs.uses_python() || needs.has_word("python3"));

            if self.tool == Tool::SkyPilot && lacks_programs && !draft.is_root {
                draft.is_root = true;
                draft.remark("adding Python and Git to the image, as SkyPilot does, needs a pool with allow_root");
            } else if self.tool == Tool::SkyPilot && !is_bare {
                draft.remark(
                    "SkyPilot adds Python, conda, Git and curl to an image; here it must have those that it uses",
                );
            }
            return;
        }

        self.needs_nvcc |= needs.runs("nvcc");
        let reason = if draft.is_root {
            Some("root")
        } else if self.needs_nvcc {
            Some("nvcc")
        } else {
            self.files.absolute_target().or(needs.own_folders.first().map(String::as_str))
        };

        let Some(reason) = reason else {
            draft.python = self.python.clone();
            draft.remark("no image is named: the run gets its pool's default image, or else the provider's programs");
            return;
        };
        let image = match self.tool {
            _ if self.needs_nvcc => DSTACK_NVCC_IMAGE,
            Tool::Dstack => DSTACK_IMAGE,
            Tool::SkyPilot if needs.runs("conda") => CONDA_IMAGE,
            Tool::SkyPilot => PYTHON_IMAGE,
        };
        draft.remark(&format!("for {reason}, the run needs an image: it gets {image}"));
        draft.image = Some(image.to_owned());
    }

    fn remark_on_script(&self, needs: &Needs, has_own_image: bool, draft: &mut Draft) {
        if needs.installs {
            draft.remark("what the script installs is charged in every run; `environment` builds Python packages once");
        }
        if needs.uses_python() && !has_own_image && self.python.is_none() {
            draft
                .remark("no version of Python is given: the run gets its image's or machine's, not the tool's default");
        }
        if needs.runs_launcher() && draft.ranks > 1 {
            draft.remark("mpirun and ssh reach the other servers through causeway-ssh, which needs OpenSSH's client");
        }
        for program in ["mpirun", "conda"] {
            if needs.runs(program) && (draft.image.is_none() || has_own_image) {
                draft.remark(&format!("{program}: unless the script installs it, the run's image must have it"));
            }
        }

        if needs.only_starts_ray {
            draft.remark("it only starts Ray, so it stays, and is charged, until max_runtime or `causeway cancel`");
        } else if needs.has_background && !self.is_interactive {
            draft.remark("daemons and background programs end when the scripts of all servers have ended");
        }

        if has_own_image {
            draft.remark("$HOME is the run's folder, not /root, and the user is root only with `user: root`");
        }
        match &self.files.folder {
            Folder::Image => draft.remark(
                "the commands start in the image's WORKDIR only on workers and local pools, and otherwise in $HOME; \
                 outputs must be below $HOME",
            ),
            Folder::Absolute(_) if draft.image.is_some() => {
                draft.remark("outputs must be below $HOME, which is working_dir unless the image has files there");
            }
            Folder::Absolute(_) => draft.remark("working_dir: the commands do not name it, so they start in $HOME"),
            Folder::Home(path) if path.is_empty() && self.tool == Tool::SkyPilot => {
                draft.remark("the commands start in $HOME; there is no ~/sky_workdir unless they name it");
            }
            Folder::Home(_) => {}
        }
    }

    fn set_limits(&self, needs: &Needs, draft: &mut Draft) {
        let needs_room = needs.installs || draft.image.is_some() || self.is_interactive;
        let is_unstated = draft.cpu.is_none() || draft.memory.is_none() || draft.storage.is_none();
        if draft.chips.is_none() && needs_room && is_unstated {
            let cores = draft.cpu.get_or_insert(LEAST_CORES).milli.div_ceil(1000);
            let memory = cores.saturating_mul(4 << 30).max(LEAST_MEMORY.0).saturating_add(self.shared_memory);
            draft.memory.get_or_insert(ByteSize(memory));
            draft.storage.get_or_insert(LEAST_STORAGE);
            draft.remark("where resources are not given: assumed 2 cores, 4 GiB for each, and 100 GiB of storage");
        }

        // /dev/shm is as large as the run's memory.
        if self.shared_memory > 0 && (draft.memory.is_some() || draft.chips.is_none()) {
            draft.memory = Some(ByteSize(draft.memory.map_or(0, |size| size.0).max(self.shared_memory)));
        }

        if self.is_interactive {
            draft.max_runtime.get_or_insert(WORKING_DAY);
            draft.remark(
                "enter it with `causeway ssh NAME`; it is charged until max_runtime or `causeway cancel`. \
                 `causeway workspace create` gives one that keeps its files and stops when idle",
            );
        } else if draft.max_runtime.is_none() && draft.service.is_empty() {
            draft.max_runtime = Some(RUNTIME_MAX);
            draft.remark(
                "no time limit is given, so max_runtime is the longest; shorten it, because budgets and pools' own \
                 limits must allow all of it",
            );
        }
    }
}
