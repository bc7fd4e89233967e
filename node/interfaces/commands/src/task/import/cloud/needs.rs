//! Infers what a job's commands expect of their machine. It matches words, and does not parse the shell's grammar.

use super::is_name_character;
use crate::task::import::draft::Draft;
use crate::task::import::review::{is_network_setting, logical_lines, words};
use std::collections::BTreeSet;

const PACKAGE_MANAGERS: [&str; 7] = ["apt-get", "apt", "dpkg", "yum", "dnf", "apk", "zypper"];
/// Programs that fill a disk with software or data.
const INSTALLERS: [&str; 12] =
    ["pip", "pip3", "uv", "conda", "mamba", "micromamba", "git", "wget", "curl", "hf", "huggingface-cli", "npm"];
const LAUNCHERS: [&str; 8] = ["mpirun", "mpiexec", "horovodrun", "deepspeed", "pdsh", "ssh", "scp", "rsync"];
/// Words that may precede a command's program.
const PREFIXES: [&str; 15] =
    ["if", "elif", "then", "else", "do", "while", "until", "time", "exec", "nohup", "setsid", "env", "{", "!", "sudo"];
/// Folders that a job has to itself on a machine of its own. `/usr/local/cuda` is not among them.
const OWN_FOLDERS: [&str; 14] = [
    "/root",
    "/opt",
    "/mnt",
    "/data",
    "/workspace",
    "/workflow",
    "/dstack",
    "/home",
    "/srv",
    "/scratch",
    "/checkpoints",
    "/outputs",
    "/models",
    "/app",
];
/// Folders in which the tools' providers put drivers and settings.
const PROVIDER_FOLDERS: [&str; 3] = ["/var/lib/tcpx", "/usr/local/tcpx", "/usr/local/gib"];
/// Every run can write here.
const TEMPORARY_FOLDERS: [&str; 3] = ["/tmp", "/var/tmp", "/dev"];

/// Programs that cannot work in a run, with the first arguments that show it. None means any argument.
#[rustfmt::skip]
const IMPOSSIBLE: &[(&[&str], &[&str], &str)] = &[
    (&["docker", "podman"], &["run", "build", "buildx", "compose", "pull", "exec", "start"], "a run cannot start containers: name the container under image"),
    (&["docker-compose", "start-dockerd"], &[], "a run cannot start containers: name the container under image"),
    (&["systemctl"], &["start", "restart"], "a run has no systemd: start the program in the script"),
    (&["snap"], &["install"], "a run has no snapd: install it with apt-get, or in the image"),
    (&["modprobe", "insmod", "mkfs", "mkfs.ext4", "mkfs.xfs", "mdadm"], &[], "a run cannot change its machine's kernel or disks"),
    (&["gcsfuse", "goofys", "s3fs", "mount-s3", "blobfuse2", "sshfs"], &[], "a run cannot mount: use inputs and outputs"),
    (&["sky"], &["launch", "exec", "jobs", "serve"], "SkyPilot's server is not available here"),
];

pub(super) struct Needs {
    /// The commands without comments, and the values of the variables.
    text: String,
    /// The simple commands, each from its program on.
    commands: Vec<Vec<String>>,
    uses_sudo: bool,
    /// Absolute paths that only an image can provide.
    pub own_folders: Vec<String>,
    /// Whether it installs or downloads something.
    pub installs: bool,
    pub has_background: bool,
    /// Whether it leaves a Ray cluster for jobs that are submitted later.
    pub only_starts_ray: bool,
}

pub(super) fn is_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn is_temporary(path: &str) -> bool {
    TEMPORARY_FOLDERS.iter().any(|folder| is_below(path, folder))
}

impl Needs {
    pub fn of<'a>(scripts: impl Iterator<Item = &'a str>, env: &[(String, String)]) -> Self {
        let numbered: Vec<(u64, &str)> = scripts.flat_map(str::lines).map(|line| (0, line)).collect();
        let lines: Vec<String> = logical_lines(&numbered).into_iter().map(|(_, line)| line).collect();

        let parts = || lines.iter().flat_map(|line| simple_commands(line));
        let commands: Vec<Vec<String>> = parts().map(from_program).filter(|words| !words.is_empty()).collect();
        let uses_sudo = parts().any(needs_sudo);

        let settings = env.iter().map(|(name, value)| format!("{name}={value}"));
        let text = lines.iter().cloned().chain(settings).collect::<Vec<_>>().join("\n");

        let starts_daemon = |line: &String| {
            line.trim_end_matches([' ', '}']).ends_with(" &")
                || line.contains(" & ")
                || ["nohup ", "setsid ", "ray start", "start_cluster"].iter().any(|start| line.contains(start))
        };
        let mut needs = Self {
            own_folders: own_folders(&text, &commands),
            has_background: lines.iter().any(starts_daemon),
            only_starts_ray: only_starts_ray(&commands),
            installs: false,
            text,
            commands,
            uses_sudo,
        };
        needs.installs = INSTALLERS.iter().chain(&PACKAGE_MANAGERS).any(|program| needs.runs(program))
            || needs.mentions("-m pip ")
            || needs.mentions("sky_templates");
        needs
    }

    pub fn runs(&self, program: &str) -> bool {
        self.commands.iter().any(|words| words[0] == program)
    }

    pub fn mentions(&self, text: &str) -> bool {
        self.text.contains(text)
    }

    /// Whether `word` occurs anywhere, also as an argument or in a variable.
    pub fn has_word(&self, word: &str) -> bool {
        words(&self.text).any(|other| other == word)
    }

    pub fn uses_python(&self) -> bool {
        ["python", "pip", "pip3", "uv", "uvx"].iter().any(|program| self.has_word(program))
            || self.mentions("sky_templates")
    }

    pub fn runs_launcher(&self) -> bool {
        LAUNCHERS.iter().any(|program| self.has_word(program) || self.runs(program))
    }

    /// The first program that needs root.
    pub fn root_program(&self) -> Option<&'static str> {
        PACKAGE_MANAGERS.into_iter().find(|program| self.runs(program)).or(self.uses_sudo.then_some("sudo"))
    }

    /// The value of an option such as `--api-key`, without quotes.
    pub fn option(&self, name: &str) -> Option<&str> {
        let (_, rest) = self.text.split_once(name)?;
        let value = rest.strip_prefix([' ', '='])?.split_whitespace().next()?;
        Some(value.trim_matches(['"', '\'']))
    }

    /// The names that begin with `prefix`, and that the job does not set itself.
    pub fn variables(&self, prefix: &str) -> Vec<&str> {
        let names: BTreeSet<&str> =
            self.text.split(|c| !is_name_character(c)).filter(|word| word.starts_with(prefix)).collect();
        names.into_iter().take(50).filter(|name| !self.mentions(&format!("{name}="))).collect()
    }

    /// The folders that the job turns into RAM disks.
    pub fn ram_disks(&self) -> impl Iterator<Item = &String> {
        self.mounts().filter(|words| words.iter().any(|word| word == "tmpfs")).filter_map(|words| words.last())
    }

    fn mounts(&self) -> impl Iterator<Item = &Vec<String>> {
        self.commands.iter().filter(|words| words[0] == "mount" && words.len() > 2)
    }

    /// Names what cannot work here, and what depends on the original's provider.
    pub fn report(&self, draft: &mut Draft) {
        for (programs, arguments, why) in IMPOSSIBLE {
            let found = self.commands.iter().find(|words| {
                let argument = words.get(1).map_or("", String::as_str);
                programs.contains(&words[0].as_str()) && (arguments.is_empty() || arguments.contains(&argument))
            });
            if let Some(words) = found {
                draft.block(None, &words[0], why);
            }
        }

        if self.mounts().count() > self.ram_disks().count() {
            draft.block(None, "mount", "a run cannot mount file systems: use inputs, outputs or a lasting volume");
        } else if self.runs("mount") {
            draft.remark("mount: a RAM disk becomes an ordinary folder, which counts towards resources.storage");
        }

        if let Some(folder) = PROVIDER_FOLDERS.iter().find(|folder| self.mentions(folder)) {
            draft.block(None, folder, "only one cloud's machines have these files: remove what depends on them");
        }
        if words(&self.text).any(|word| is_network_setting(word) || word.ends_with("_if_include")) {
            draft.remark("it names addresses or network devices, which differ in each region: the pool sets its own");
        }
        if self.mentions("_VISIBLE_DEVICES=") {
            draft.remark("it names device numbers: choose only among those that the run's own variable lists");
        }
        if draft.chips.is_none()
            && ["DSTACK_GPUS_", "NUM_GPUS_PER_NODE", "nvidia-smi"].iter().any(|it| self.mentions(it))
        {
            draft.remark(
                "it counts GPUs but asks for none, so it gets none, whatever the machine has: set resources.gpus",
            );
        }
        if self.mentions("/proc/cpuinfo") {
            draft.remark("/proc/cpuinfo lists the whole machine's cores; the run has $CAUSEWAY_CPUS of them");
        }
    }
}

/// Whether a command has a `sudo` that does more than prepare a temporary folder.
fn needs_sudo(command: &str) -> bool {
    let words = from_program(command);
    let program = words.first().map_or("", String::as_str);

    let is_harmless = match program {
        "echo" | "printf" => true,
        "chmod" | "mkdir" => words.last().is_some_and(|path| is_temporary(path)),
        _ => false,
    };
    !is_harmless && command.split_whitespace().any(|word| word == "sudo")
}

/// Splits a line at the operators that are not in quotes. A command substitution counts wherever it is.
fn simple_commands(line: &str) -> Vec<&str> {
    let (mut commands, mut start, mut quote) = (Vec::new(), 0, None);

    for (at, c) in line.char_indices() {
        let is_substitution = c == '(' && line[..at].ends_with('$') && quote != Some('\'');
        if is_substitution || quote.is_none() && ";&|()`".contains(c) {
            commands.push(&line[start..at]);
            start = at + 1;
        } else if quote == Some(c) {
            quote = None;
        } else if quote.is_none() && matches!(c, '"' | '\'') {
            quote = Some(c);
        }
    }

    commands.push(&line[start..]);
    commands
}

/// The words of a command from its program on, which loses its folder. For `bash -c`, they are those of the inner command.
fn from_program(command: &str) -> Vec<String> {
    let is_prefix = |word: &&str| {
        PREFIXES.contains(word) || matches!(*word, "sh" | "bash") || word.contains('=') || word.starts_with('-')
    };
    let words = command.split_whitespace().map(|word| word.trim_matches(['"', '\''])).skip_while(is_prefix);
    let mut words: Vec<String> = words.map(str::to_owned).collect();

    if let Some(program) = words.first_mut() {
        *program = program.rsplit('/').next().unwrap_or_default().to_owned();
    }
    words
}

fn own_folders(text: &str, commands: &[Vec<String>]) -> Vec<String> {
    // A word that follows a variable or a port, as in `$HOST:80/data`, does not begin with its slash.
    let paths = text.split(|c: char| c.is_whitespace() || ";&|(<>`'\"=,:".contains(c));
    let named = paths.filter(|word| OWN_FOLDERS.iter().any(|folder| is_below(word.trim_end_matches(')'), folder)));

    let arguments = commands.iter().filter(|words| words[0] == "mkdir").flatten().map(String::as_str);
    let created = arguments.filter(|word| word.starts_with('/') && !is_temporary(word));

    let folders: BTreeSet<&str> = named.chain(created).map(|path| path.trim_end_matches(')')).collect();
    folders.into_iter().map(|path| path.chars().take(200).collect()).collect()
}

fn only_starts_ray(commands: &[Vec<String>]) -> bool {
    let starts_ray =
        |words: &[String]| words[0] == "start_cluster" || words[0] == "ray" && words.len() > 1 && words[1] == "start";
    let Some(first) = commands.iter().position(|words| starts_ray(words)) else { return false };

    commands[first..].iter().all(|words| {
        let is_idle = ["fi", "}", "[", "[[", "echo", "sleep", "head", "ray"].contains(&words[0].as_str());
        let is_work = words[0] == "ray" && words.iter().any(|word| ["--block", "job", "stop"].contains(&word.as_str()));
        (starts_ray(words) || is_idle) && !is_work
    })
}
