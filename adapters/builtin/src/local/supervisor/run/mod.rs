//! The supervisor of one run: starts it, stores its logs, enforces its limits and lease, and writes the result.

mod end;
mod watch;

use super::child::Child;
use super::logs::LogPump;
use super::namespaces::Namespaces;
use super::scratch::{SCAN_INTERVAL_MS, Scratch};
use super::{Launch, block, child, sys};
use crate::local::folder::{Control, Notice, NoticeState, RunFolder, RunRecord, SupervisorId};
use crate::local::group::RunGroup;
use crate::local::{clock, folder};
use adapter_contract::contract::{RunEnd, Usage};
use cpi::reason::{Reason, ReasonCode};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use nix::sys::timerfd::{ClockId, TimerFd, TimerFlags};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// Attempts, 1 ms apart, to take a lock that another process may be probing briefly.
const LOCK_TRIES: u32 = 100;
/// Timeout for sending a notice. The node also polls the folder.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(500);

/// Supervises the run in the folder `name`, from the forked launcher. Does not return.
pub(super) fn main(launch: &mut Launch, name: &str) -> ! {
    let code = match supervise(launch, name) {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("run-supervisor {name}: {error}");
            1
        }
    };
    sys::exit_now(code)
}

fn supervise(launch: &Launch, name: &str) -> io::Result<()> {
    // Close the inherited copy of the launcher's socket.
    let null = File::open("/dev/null")?;
    nix::unistd::dup2_stdin(&null)?;
    nix::unistd::setsid()?;
    prctl::set_child_subreaper(true)?;
    let folder = RunFolder(launch.runs_dir.join(name));
    let Some(_lock) = take_lock(&folder)? else { return Ok(()) };
    let record = folder.read_record()?;
    let mut supervision = match Supervision::begin(launch, name, folder.clone(), record)? {
        Begun::Running(supervision) => supervision,
        Begun::Over => return Ok(()),
    };
    supervision.watch()?;
    supervision.finish()
}

/// Takes the run's lock. Returns `None` if the run has or had a supervisor: a run is never started twice.
fn take_lock(folder: &RunFolder) -> io::Result<Option<File>> {
    let mut lock = File::options().create(true).read(true).append(true).open(folder.path(folder::LOCK))?;
    for _ in 0..LOCK_TRIES {
        match lock.try_lock() {
            Ok(()) => {
                // An exit record means that the run was abandoned before it started, and the task may be running
                // elsewhere.
                if lock.metadata()?.len() > 0 || folder.read_end()?.is_some() {
                    return Ok(None);
                }
                lock.write_all(&serde_json::to_vec(&SupervisorId::own()).map_err(io::Error::other)?)?;
                return Ok(Some(lock));
            }
            Err(std::fs::TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(1)),
            Err(std::fs::TryLockError::Error(error)) => return Err(error),
        }
    }
    Ok(None)
}

enum Begun<'a> {
    Running(Box<Supervision<'a>>),
    Over,
}

struct Supervision<'a> {
    launch: &'a Launch,
    name: &'a str,
    folder: RunFolder,
    record: RunRecord,
    group: Option<RunGroup>,
    namespaces: Namespaces,
    control: UnixDatagram,
    signals: SignalFd,
    timer: TimerFd,
    logs: [LogPump; 2],
    main: Pid,
    status: Option<WaitStatus>,
    /// Why the supervisor itself ended the run.
    cause: Option<Reason>,
    started_ms: u64,
    time_limit_ms: u64,
    lease_until_ms: u64,
    /// When to send SIGKILL, once termination has begun.
    kill_at_ms: Option<u64>,
    /// Disk usage accounting; `scratch_look_ms` is the time of the next step.
    scratch: Scratch,
    scratch_check_ms: u64,
    frozen: bool,
    /// Frozen with SIGSTOP, because no cgroup freezer was available.
    stopped: bool,
}

impl<'a> Supervision<'a> {
    fn begin(launch: &'a Launch, name: &'a str, folder: RunFolder, record: RunRecord) -> io::Result<Begun<'a>> {
        let started_ms = clock::boot_ms();
        let request = &record.request;
        // Use a path relative to the working directory (the runs folder), because socket paths are limited to 107
        // bytes.
        let control = UnixDatagram::bind(std::path::Path::new(name).join(folder::CONTROL))?;
        control.set_nonblocking(true)?;
        let signals = block(Signal::SIGCHLD)?;
        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC)?;
        let failed = |code: ReasonCode, detail: String| -> io::Result<Begun<'a>> {
            let end = RunEnd {
                exit_code: None,
                signal: None,
                reason: Some(Reason::new(code, detail)),
                usage: Usage::default(),
                outputs: Vec::new(),
            };
            folder.write_end(&end)?;
            notify_node(name, NoticeState::Ended);
            Ok(Begun::Over)
        };
        if !launch.sandbox.isolates() {
            return failed(
                ReasonCode::StartFailed,
                "this machine cannot provide the required isolation; see the adapter's notes".to_owned(),
            );
        }
        if let Ok(Control::Cancel { .. }) = folder::read_json(&folder.path(folder::CANCEL)) {
            return failed(ReasonCode::Cancelled, "before it began".to_owned());
        }
        let network = launch.settings.options.network_of(&request.pool);
        let mut namespaces = match launch.sandbox.enter_namespaces(network) {
            Ok(namespaces) => namespaces,
            Err(error) => return failed(ReasonCode::StartFailed, error.to_string()),
        };
        let group = launch.controllers.group_of(name);
        if let Some(group) = &group
            && let Err(error) = group.create(&launch.controllers, &request.need, launch.settings.processes_max)
        {
            group.delete();
            return failed(ReasonCode::StartFailed, format!("failed to create a cgroup: {error}"));
        }
        let (out, out_end) = LogPump::open(&folder.path(folder::STDOUT), launch.settings.log_bytes_max)?;
        let (err, err_end) = LogPump::open(&folder.path(folder::STDERR), launch.settings.log_bytes_max)?;
        if let Some(uid) = record.uid {
            // so that the run may open /dev/stdout
            for end in [&out_end, &err_end] {
                nix::unistd::fchown(end, Some(uid.into()), Some(uid.into()))?;
            }
        }
        let scratch = Scratch::of(&folder, request);
        let (work, tmp) = (folder.path(folder::WORK), folder.path(folder::TMP));
        let (failure, failure_end) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
        let supervisor = namespaces.parent_of_run();
        let main = match sys::fork()? {
            Some(pid) => pid,
            None => {
                drop((failure, control, timer, out, err));
                let error = child::exec(Child {
                    request,
                    uid: record.uid,
                    work: &work,
                    tmp: &tmp,
                    group: group.as_ref(),
                    sandbox: &launch.sandbox,
                    processes_max: launch.settings.processes_max,
                    network,
                    supervisor,
                    stdout: out_end,
                    stderr: err_end,
                });
                let _ = File::from(failure_end).write_all(error.to_string().as_bytes());
                sys::exit_now(127)
            }
        };
        drop((out_end, err_end));
        if let Some(why) = failure_of(failure, failure_end) {
            for pid in [main].into_iter().chain(namespaces.close()) {
                let _ = waitpid(pid, None);
            }
            if let Some(group) = &group {
                group.delete();
            }
            return failed(ReasonCode::StartFailed, why);
        }
        let time_limit_ms = started_ms.saturating_add(request.max_runtime_ms);
        let lease_until_ms = started_ms.saturating_add(request.lease_ttl_ms);
        notify_node(name, NoticeState::Running);
        Ok(Begun::Running(Box::new(Self {
            launch,
            name,
            folder,
            record,
            group,
            namespaces,
            control,
            signals,
            timer,
            logs: [out, err],
            main,
            status: None,
            cause: None,
            started_ms,
            time_limit_ms,
            lease_until_ms,
            kill_at_ms: None,
            scratch,
            scratch_check_ms: started_ms + SCAN_INTERVAL_MS,
            frozen: false,
            stopped: false,
        })))
    }
}

/// Reads the child's error from the close-on-exec pipe; `None` if the exec succeeded.
fn failure_of(failure: OwnedFd, theirs: OwnedFd) -> Option<String> {
    drop(theirs);
    let mut text = String::new();
    let _ = File::from(failure).take(4096).read_to_string(&mut text);
    (!text.is_empty()).then_some(text)
}

/// Sends a best-effort notice to the node. The folder is authoritative.
fn notify_node(name: &str, state: NoticeState) {
    let notice = Notice { run: name.to_owned(), state };
    let Ok(bytes) = serde_json::to_vec(&notice) else { return };
    let Ok(socket) = UnixDatagram::unbound() else { return };
    let _ = socket.set_write_timeout(Some(NOTICE_TIMEOUT));
    // The runs folder is the working directory, inherited from the launcher.
    let _ = socket.send_to(&bytes, folder::EVENTS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abandoned_run_is_not_started() {
        let dir = tempfile::tempdir().unwrap();
        let folder = RunFolder(dir.path().to_owned());
        let reason = Some(Reason::new(ReasonCode::RunLost, "the run could not be started within its lease"));
        let end = RunEnd { exit_code: None, signal: None, reason, usage: Usage::default(), outputs: Vec::new() };
        folder.write_end(&end).unwrap();
        assert!(take_lock(&folder).unwrap().is_none());
        std::fs::remove_file(folder.path(folder::EXIT)).unwrap();
        assert!(take_lock(&folder).unwrap().is_some());
    }

    #[test]
    fn a_run_is_started_or_abandoned_but_never_both() {
        let dir = tempfile::tempdir().unwrap();
        let folder = RunFolder(dir.path().to_owned());
        let given_up = folder.claim().unwrap();
        assert!(given_up.is_some() && take_lock(&folder).unwrap().is_none());
        drop(given_up);
        let begun = take_lock(&folder).unwrap();
        assert!(begun.is_some() && folder.claim().is_err());
        drop(begun);
        assert!(folder.claim().unwrap().is_some());
    }
}
