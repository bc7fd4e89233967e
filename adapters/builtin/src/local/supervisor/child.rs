//! A child between fork and exec: applies limits and isolation, and drops privileges step by step.

use super::sandbox::{Inside, Sandbox};
use super::scratch::file_bytes_max;
use super::{root, sys};
use crate::local::Network;
use crate::local::container::Image;
use crate::local::folder::{RunFolder, RunRecord};
use crate::local::group::RunGroup;
use adapter_contract::job::USER_VARIABLE;
use nix::fcntl::{OFlag, open};
use nix::sys::prctl;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, rlim_t, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{self, Gid, Pid, Uid};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::CString;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;

/// A run's limit of open files, unless the node's hard limit is lower.
const OPEN_FILES_MAX: rlim_t = 1 << 20;

/// The sandbox of one run.
pub(super) struct Child<'a> {
    pub record: &'a RunRecord,
    pub folder: &'a RunFolder,
    pub group: Option<&'a RunGroup>,
    pub sandbox: &'a Sandbox,
    /// The value of `RLIMIT_NPROC`.
    pub processes_max: u32,
    pub network: Network,
    /// Whether it is the task's command, and not a transfer.
    pub is_command: bool,
    /// The root of the process, in place of the machine's system folders.
    pub image: Option<&'a Image>,
    /// The supervisor's process id as the child sees it.
    pub supervisor: Pid,
}

trait Step<T> {
    /// Adds the name of the step to an error.
    fn step(self, what: &str) -> io::Result<T>;
}

impl<T, E: Into<io::Error>> Step<T> for Result<T, E> {
    fn step(self, what: &str) -> io::Result<T> {
        self.map_err(|error| io::Error::other(format!("{what}: {}", error.into())))
    }
}

impl Child<'_> {
    /// Irreversibly moves this process into the sandbox. `output` is its stdout and stderr; `None` discards both.
    pub fn enter(&self, output: Option<[BorrowedFd<'_>; 2]>) -> io::Result<Inside> {
        unistd::setsid().step("own session")?;
        let null = open("/dev/null", OFlag::O_RDWR | OFlag::O_CLOEXEC, Mode::empty()).step("/dev/null")?;
        let [stdout, stderr] = output.unwrap_or([std::os::fd::AsFd::as_fd(&null); 2]);
        unistd::dup2_stdin(&null).step("standard input")?;
        unistd::dup2_stdout(stdout).step("standard output")?;
        unistd::dup2_stderr(stderr).step("standard error")?;
        if let Some(group) = self.group {
            group.enter().step("control group")?;
            group.restrict_devices(&self.record.grant).step("control group of devices")?;
        }
        // Make the OOM killer prefer runs over the node.
        let _ = std::fs::write("/proc/self/oom_score_adj", "500");
        umask(Mode::from_bits_truncate(0o022));
        set_limit(Resource::RLIMIT_CORE, 0, "limit of core files")?;
        set_limit(Resource::RLIMIT_NOFILE, OPEN_FILES_MAX, "limit of open files")?;
        // A volume may grow while the run lasts, so only the count of its files limits them.
        let has_volumes = self.record.options.mounts.iter().any(|mount| mount.size_bytes.is_some());
        let file_bytes = if has_volumes { RLIM_INFINITY } else { file_bytes_max(&self.record.request) };
        set_limit(Resource::RLIMIT_FSIZE, file_bytes, "limit of file sizes")?;
        // RDMA and pinned buffers lock memory, which the memory limit bounds. Raising the hard limit needs privileges.
        let locked = if self.group.is_some() { RLIM_INFINITY } else { self.record.request.need.memory_bytes };
        if setrlimit(Resource::RLIMIT_MEMLOCK, locked, locked).is_err() {
            set_limit(Resource::RLIMIT_MEMLOCK, locked, "limit of locked memory")?;
        }
        let inside = self.sandbox.enter_view(self).step("own view of the file system")?;
        // The limit counts per user id and user namespace, so it works only if the run has one of them to itself.
        if self.record.uid.is_some() || self.sandbox.enter_user().step("own user namespace")? {
            set_limit(Resource::RLIMIT_NPROC, u64::from(self.processes_max), "limit of processes")?;
        }
        unistd::chdir(&inside.work).step("the run's folder")?;
        sys::withhold_privileged_ports();
        prctl::set_no_new_privs().step("no new privileges")?;
        self.sandbox.close(&inside, &self.record.grant).step("Landlock")?;
        if let Some(uid) = self.record.uid {
            let (user, group) = (Uid::from_raw(uid), Gid::from_raw(uid));
            let groups = self.record.grant.groups().chain(self.image.and_then(Image::group));
            unistd::setgroups(&groups.map(Gid::from_raw).collect::<Vec<_>>()).step("groups")?;
            unistd::setresgid(group, group, group).step("group id")?;
            unistd::setresuid(user, user, user).step("user id")?;
        }
        if self.image.is_some() && self.record.request.env.contains_key(USER_VARIABLE) {
            root::enter().step("user: root")?;
        }
        self.sandbox.filter_syscalls().step("system call filter")?;
        // Changing the user id clears this setting, so set it afterwards.
        prctl::set_pdeathsig(Signal::SIGKILL).step("death signal")?;
        if unistd::getppid() != self.supervisor {
            return Err(io::Error::other("the supervisor died before the run began"));
        }
        Ok(inside)
    }
}

/// The limit of open files that runs get.
pub(super) fn open_files_max() -> rlim_t {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(OPEN_FILES_MAX, |(_, hard)| hard.min(OPEN_FILES_MAX))
}

fn set_limit(resource: Resource, value: u64, what: &str) -> io::Result<()> {
    let (_, hard) = getrlimit(resource).step(what)?;
    let value = rlim_t::min(value, hard);
    setrlimit(resource, value, value).step(what)
}

/// Executes `command`. Returns only on failure, with an error that says what to change.
pub(super) fn exec(command: &[String], variables: &BTreeMap<String, Vec<u8>>) -> io::Result<Infallible> {
    // Rust ignores the first, and `nohup` or a shell's `&` may have made the node ignore the others.
    [Signal::SIGPIPE, Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT].into_iter().for_each(sys::default_signal);
    SigSet::empty().thread_set_mask().step("signal mask")?;
    let program = command.first().map(String::as_str).unwrap_or_default();
    let arguments: Vec<_> = command.iter().map(|part| CString::new(&**part)).collect::<Result<_, _>>()?;
    let pairs = variables.iter().map(|(name, value)| CString::new([name.as_bytes(), b"=", value].concat()));
    let pairs: Vec<_> = pairs.collect::<Result<_, _>>()?;
    let try_exec = |path: &str| -> io::Result<Infallible> {
        unistd::execve(&CString::new(path)?, &arguments, &pairs).map_err(io::Error::from)
    };
    let explain = |path: &str, error| io::Error::other(adapter_files::start::explain(path, Path::new("."), &error));
    if program.contains('/') {
        return try_exec(program).map_err(|error| explain(program, error));
    }
    let mut found = None;
    for folder in String::from_utf8_lossy(variables.get("PATH").map_or(&[], Vec::as_slice)).split(':') {
        let path = format!("{}/{program}", if folder.is_empty() { "." } else { folder });
        let Err(error) = try_exec(&path);
        // A missing interpreter gives the same error as a missing program.
        if found.is_none() && Path::new(&path).exists() {
            found = Some(explain(&path, error));
        }
    }
    Err(found.unwrap_or_else(|| explain(program, io::Error::other("there is no such program in PATH"))))
}

#[cfg(test)]
mod tests {
    #[test]
    fn chips_read_as_decimals() {
        let chips = [8000, 250, 0, 1500, 1].map(adapter_contract::contract::chips);
        assert_eq!(chips, ["8", "0.25", "0", "1.5", "0.001"]);
    }
}
