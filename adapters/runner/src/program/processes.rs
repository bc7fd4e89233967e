//! The processes of the command, which are all descendants of the runner.

use adapter_builtin::SandboxHolder;
use adapter_builtin::local::pids::{Descent, RunPids};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::time::ClockId;
use nix::unistd::Pid;
use procfs::process::Process;
use std::collections::BTreeSet;
use std::time::Duration;

const REAP_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn pids() -> RunPids<'static> {
    let all = Descent::Of(nix::unistd::getpid().as_raw());
    let descent = super::sandbox::holder().map_or(all, SandboxHolder::descent);
    RunPids { group: None, uid: None, descent }
}

/// Reaps exited children and returns whether any of the command's processes remain. This process is a subreaper, so having
/// no child means having no descendant. Without a sandbox that is the usual case, and avoids a scan of all processes.
pub(super) fn has_children() -> bool {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => return super::sandbox::holder().is_none() || !pids().list().is_empty(),
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(_) => return false,
        }
    }
}

/// How long ago a process started.
pub(super) fn age(pid: i32) -> Option<Duration> {
    let ticks = Process::new(pid).ok()?.stat().ok()?.starttime;
    let uptime = Duration::from(ClockId::CLOCK_BOOTTIME.now().ok()?);
    Some(uptime.saturating_sub(Duration::from_millis(ticks * 1000 / procfs::ticks_per_second())))
}

/// Keeps reaping the orphans that this process adopts. The command and those of `exec` are children too, but their owners
/// collect them at once, so only a zombie that stays for a whole interval is taken.
pub(super) async fn reap_orphans() {
    let mut earlier = BTreeSet::new();
    loop {
        tokio::time::sleep(REAP_INTERVAL).await;
        let current = zombies();
        for pid in current.intersection(&earlier) {
            let _ = waitpid(Pid::from_raw(*pid), Some(WaitPidFlag::WNOHANG));
        }
        earlier = current;
    }
}

fn zombies() -> BTreeSet<i32> {
    let peek = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    if waitid(Id::All, peek) == Ok(WaitStatus::StillAlive) {
        return BTreeSet::new();
    }

    let own = nix::unistd::getpid().as_raw();
    let all = procfs::process::all_processes().into_iter().flatten().filter_map(|process| process.ok()?.stat().ok());
    // A process shows as a zombie as soon as its first thread has exited.
    all.filter(|stat| stat.ppid == own && stat.state == 'Z' && stat.num_threads <= 1).map(|stat| stat.pid).collect()
}
