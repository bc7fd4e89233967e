//! Runs the programs under test, and keeps the journal of what users and operators did.

use super::MixOptions;
use anyhow::{Context as _, ensure};
use std::cell::Cell;
use std::fs::{File, OpenOptions, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const MOVABLE_CLOCK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/compatibility/movable_clock.c");
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(4);

/// A shell in which `causeway` is the installed program.
pub struct Shell {
    /// The working folder, with all machines' disks.
    pub folder: PathBuf,
    pub logs: PathBuf,
    pub journal: PathBuf,
    /// The folder of the programs under test.
    pub programs: PathBuf,
    /// The limit for a command, and for whatever must happen eventually.
    pub timeout: Duration,
    /// The library that the nodes preload, if the run steps their clocks.
    pub movable_clock: Option<PathBuf>,
    begin: Instant,
    last_number: Cell<usize>,
}

fn open_to_append(path: &Path) -> std::io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

pub fn append(path: &Path, text: &str) -> anyhow::Result<()> {
    Ok(open_to_append(path)?.write_all(text.as_bytes())?)
}

/// Creates or replaces a script that runs `line` with the script's arguments.
pub fn write_launcher(path: &Path, line: &str) -> anyhow::Result<()> {
    let draft = path.with_extension("new");
    std::fs::write(&draft, format!("#!/bin/sh\nexec {line} \"$@\"\n"))?;
    std::fs::set_permissions(&draft, Permissions::from_mode(0o755))?;
    Ok(std::fs::rename(draft, path)?)
}

impl Shell {
    pub fn new(options: &MixOptions, output: &Path) -> anyhow::Result<Self> {
        let programs = match &options.programs {
            Some(folder) => std::path::absolute(folder)?,
            None => e2e::ring::binary("causeway")?.with_file_name(""),
        };
        let shell = Self {
            folder: std::env::temp_dir(),
            logs: output.join("logs"),
            journal: output.join("commands.txt"),
            programs,
            timeout: Duration::from_secs(options.settle),
            movable_clock: None,
            begin: Instant::now(),
            last_number: Cell::new(0),
        };
        std::fs::create_dir_all(&shell.logs)?;
        std::fs::create_dir_all(shell.folder.join("bin"))?;

        shell.install(&shell.programs.join("causeway"), "")?;
        if let Some(old) = &options.old {
            shell.install(old, "")?;
        }
        shell.query("ip link set lo up")?;
        Ok(shell)
    }

    /// The script that starts the installed program.
    pub fn launcher(&self) -> PathBuf {
        self.folder.join("bin/causeway")
    }

    /// Processes that start from now on are `program`, with these assignments of variables.
    pub fn install(&self, program: &Path, variables: &str) -> anyhow::Result<()> {
        let program = program.canonicalize().with_context(|| format!("finding {}", program.display()))?;
        self.note(&format!("causeway is {} {variables}", program.display()));

        write_launcher(&self.launcher(), &format!("env {variables} '{}'", program.display()))
    }

    /// Lets the clocks of new nodes be stepped. It is optional because it makes each reading of a clock a system call.
    pub fn make_clocks_movable(&mut self) -> anyhow::Result<()> {
        self.run(&format!("cc -shared -fPIC -o movable_clock.so '{MOVABLE_CLOCK}'"))?;
        self.movable_clock = Some(self.folder.join("movable_clock.so"));
        Ok(())
    }

    /// A number that this run has not used yet.
    pub fn number(&self) -> usize {
        self.last_number.set(self.last_number.get() + 1);
        self.last_number.get()
    }

    /// A new name. None is the beginning of another.
    pub fn name(&self, prefix: &str) -> String {
        format!("{prefix}{:05}", self.number())
    }

    pub fn elapsed(&self) -> Duration {
        self.begin.elapsed()
    }

    /// Adds a comment to the journal.
    pub fn note(&self, comment: &str) {
        self.record(&format!("# {}", comment.replace('\n', " ")));
    }

    fn record(&self, line: &str) {
        let line = format!("{}  {line}\n", jiff::Timestamp::now().strftime("%T"));
        if let Err(error) = append(&self.journal, &line) {
            eprintln!("soak: cannot write the journal: {error}");
        }
    }

    fn command(&self, program: &str) -> Command {
        let path = format!("{}/bin:{}", self.folder.display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new(program);
        command.current_dir(&self.folder).stdin(Stdio::null());

        // Nothing of the developer's contexts and settings applies.
        command.env_clear().env("PATH", path).env("HOME", &self.folder);
        command.env("CAUSEWAY_NODES_DIR", self.folder.join("nodes"));
        command
    }

    /// A command that becomes the program of `line`, so that killing it kills that program.
    pub fn line(&self, line: &str) -> Command {
        let mut command = self.command("sh");
        command.arg("-c").arg(format!("exec {line}"));
        command
    }

    /// Runs a line that changes nothing, and returns its output.
    pub fn query(&self, line: &str) -> anyhow::Result<String> {
        let limit = self.timeout.as_secs().to_string();
        let output = self.command("timeout").args(["--kill-after=5", &limit, "sh", "-ec", line]).output()?;

        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {}", output.status, message.trim());
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Runs a line, and adds it to the journal.
    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        self.record(line);
        self.query(line).inspect_err(|error| self.note(&error.to_string())).with_context(|| format!("`{line}`"))
    }

    /// Starts a command in the background, with its output in the log `name`.
    pub fn spawn(&self, name: &str, line: &str) -> anyhow::Result<Child> {
        self.record(&format!("{line} &"));

        let log = open_to_append(&self.logs.join(name).with_extension("log"))?;
        Ok(self.line(line).stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    /// Whether this verb has `--cascade`.
    pub fn can_cascade(&self, verb: &str) -> bool {
        self.query(&format!("causeway {verb} --help")).is_ok_and(|help| help.contains("--cascade"))
    }

    /// Repeats `attempt` until it succeeds. Returns the error of the first attempt that begins after the timeout, because
    /// a slow one may report what it saw long before.
    pub fn eventually<T>(&self, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let begin = Instant::now();
        loop {
            let is_last = begin.elapsed() >= self.timeout;
            match attempt() {
                Err(_) if !is_last => {}
                result => return result,
            }
            std::thread::sleep((begin.elapsed() / 4).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX));
        }
    }
}
