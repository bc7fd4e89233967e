//! The child between fork and exec: applies limits and isolation, and drops privileges step by step.

use super::sandbox::Sandbox;
use super::scratch::allowance;
use super::sys;
use crate::local::Network;
use crate::local::group::RunGroup;
use adapter_contract::contract::{RunRequest, chips};
use nix::fcntl::{OFlag, open};
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::stat::Mode;
use nix::unistd::{self, Gid, Pid, Uid};
use std::collections::BTreeMap;
use std::ffi::CString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

/// `PATH` unless the task sets one.
const PATH_DEFAULT: &str = "/usr/local/bin:/usr/bin:/bin";

/// What the child needs; the pipe ends are moved in.
pub(super) struct Child<'a> {
    pub request: &'a RunRequest,
    pub uid: Option<u32>,
    pub work: &'a Path,
    pub tmp: &'a Path,
    pub group: Option<&'a RunGroup>,
    pub sandbox: &'a Sandbox,
    pub processes_max: u32,
    pub network: Network,
    /// The supervisor's process id as the child sees it.
    pub supervisor: Pid,
    pub stdout: OwnedFd,
    pub stderr: OwnedFd,
}

/// A step that failed and why.
pub(super) struct ChildError {
    step: String,
    error: io::Error,
}

impl std::fmt::Display for ChildError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.step, self.error)
    }
}

trait Step<T> {
    fn step(self, what: &str) -> Result<T, ChildError>;
}

impl<T, E: Into<io::Error>> Step<T> for Result<T, E> {
    fn step(self, what: &str) -> Result<T, ChildError> {
        self.map_err(|error| ChildError { step: what.to_owned(), error: error.into() })
    }
}

/// Executes the program. Returns only on failure.
pub(super) fn exec(child: Child<'_>) -> ChildError {
    match prepare_and_exec(child) {
        Ok(never) => match never {},
        Err(error) => error,
    }
}

fn prepare_and_exec(child: Child<'_>) -> Result<std::convert::Infallible, ChildError> {
    unistd::setsid().step("own session")?;
    let null = open("/dev/null", OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty()).step("/dev/null")?;
    unistd::dup2_stdin(&null).step("standard input")?;
    unistd::dup2_stdout(&child.stdout).step("standard output")?;
    unistd::dup2_stderr(&child.stderr).step("standard error")?;
    if let Some(group) = child.group {
        group.add(unistd::getpid().as_raw()).step("control group")?;
    }
    // Make the OOM killer prefer runs over the node.
    let _ = std::fs::write("/proc/self/oom_score_adj", "500");
    limit_resources(&child)?;
    let inside = child.sandbox.enter_view(child.work, child.tmp, child.network).step("own view of the file system")?;
    // The limit counts per user id and user namespace, so it works only if the run has one of them to itself.
    if child.uid.is_some() || child.sandbox.enter_user().step("own user namespace")? {
        set_limit(Resource::RLIMIT_NPROC, u64::from(child.processes_max), "limit of processes")?;
    }
    unistd::chdir(&inside.work).step("the run's folder")?;
    prctl::set_no_new_privs().step("no new privileges")?;
    child.sandbox.close(&inside).step("Landlock")?;
    if let Some(uid) = child.uid {
        let (user, group) = (Uid::from_raw(uid), Gid::from_raw(uid));
        unistd::setgroups(&[]).step("groups")?;
        unistd::setresgid(group, group, group).step("group id")?;
        unistd::setresuid(user, user, user).step("user id")?;
    }
    // Changing the user id clears this setting, so set it afterwards.
    prctl::set_pdeathsig(Signal::SIGKILL).step("death signal")?;
    if unistd::getppid() != child.supervisor {
        return Err(io::Error::other("it died before the run began")).step("supervisor");
    }
    sys::default_signal(Signal::SIGPIPE);
    SigSet::empty().thread_set_mask().step("signal mask")?;
    let environment = environment(child.request, &inside.work, &inside.tmp);
    exec_program(&child.request.command, &environment)
}

fn limit_resources(child: &Child<'_>) -> Result<(), ChildError> {
    set_limit(Resource::RLIMIT_CORE, 0, "limit of core files")?;
    // No file may be larger than the run's whole scratch storage.
    set_limit(Resource::RLIMIT_FSIZE, allowance(child.request), "limit of file sizes")
}

fn set_limit(resource: Resource, value: u64, what: &str) -> Result<(), ChildError> {
    let (_, hard) = getrlimit(resource).step(what)?;
    let value = rlim_t::min(value, hard);
    setrlimit(resource, value, value).step(what)
}

fn environment(request: &RunRequest, work: &Path, tmp: &Path) -> BTreeMap<String, String> {
    let mut environment = BTreeMap::from([
        ("PATH".to_owned(), PATH_DEFAULT.to_owned()),
        ("HOME".to_owned(), work.display().to_string()),
        ("PWD".to_owned(), work.display().to_string()),
        ("TMPDIR".to_owned(), tmp.display().to_string()),
        ("LANG".to_owned(), "C.UTF-8".to_owned()),
    ]);
    environment.extend(request.env.clone());
    environment.insert("CAUSEWAY_TASK".to_owned(), request.key.task.to_string());
    environment.insert("CAUSEWAY_FENCE".to_owned(), request.key.fence.to_string());
    environment.insert("CAUSEWAY_CHIPS".to_owned(), chips(request.need.chip_milli));
    environment
}

fn exec_program(
    command: &[String],
    environment: &BTreeMap<String, String>,
) -> Result<std::convert::Infallible, ChildError> {
    let text = |text: &str| CString::new(text).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput));
    let program = command.first().map(String::as_str).unwrap_or_default();
    let arguments: Vec<CString> = command.iter().map(|part| text(part)).collect::<Result<_, _>>().step(program)?;
    let environment_texts: Vec<CString> = environment
        .iter()
        .map(|(name, value)| text(&format!("{name}={value}")))
        .collect::<Result<_, _>>()
        .step(program)?;
    let try_exec = |path: &str| -> Result<std::convert::Infallible, io::Error> {
        unistd::execve(&text(path)?, &arguments, &environment_texts).map_err(io::Error::from)
    };
    if program.contains('/') {
        return try_exec(program).step(program);
    }
    let mut error = io::Error::new(io::ErrorKind::NotFound, "there is no such program in PATH");
    for folder in environment.get("PATH").map_or(PATH_DEFAULT, String::as_str).split(':') {
        let Err(this) = try_exec(&format!("{}/{program}", if folder.is_empty() { "." } else { folder }));
        // A permission error is more informative than "not found".
        if this.kind() != io::ErrorKind::NotFound && this.kind() != io::ErrorKind::NotADirectory {
            error = this;
        }
    }
    Err(error).step(program)
}

#[cfg(test)]
mod tests {
    #[test]
    fn chips_read_as_decimals() {
        assert_eq!([8000, 250, 0, 1500, 1].map(super::chips), ["8", "0.25", "0", "1.5", "0.001"]);
    }
}
