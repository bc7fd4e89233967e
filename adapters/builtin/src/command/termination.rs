//! Decides when each process of a run gets SIGTERM, so that a program which handles the signal can finish its work.
//!
//! Signalling only the first process would not reach a program behind a shell. Signalling all at once would take away
//! its data loaders and the `tee` that it prints to. So a *handler*, a program that catches SIGTERM, is signalled first,
//! and what it may depend on is spared until it has exited. The scripts that started it are not spared: they would go
//! on to their next command.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::process::{FDTarget, Stat};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How often to call [`Termination::advance`], in ms.
pub const POLL_MS: u64 = 20;
/// How long a process that is no longer needed may take to exit by itself, as `tee` does at the end of its input.
const SETTLE: Duration = Duration::from_secs(1);
/// A shell runs its trap only after its foreground command has ended, so it is never a handler.
const SHELLS: [&str; 9] = ["sh", "bash", "dash", "ash", "zsh", "ksh", "csh", "tcsh", "fish"];
/// Programs that catch SIGTERM only to pass it on, often to a whole process group.
const LAUNCHERS: [&str; 9] = ["timeout", "mpirun", "mpiexec", "orterun", "prterun", "uv", "pixi", "tini", "dumb-init"];
/// Bounds the walk to a process's ancestors.
const DEPTH_MAX: usize = 64;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Role {
    Shell,
    /// Starts workers, and would end them abruptly if it got the signal.
    Launcher,
    Handler,
    #[default]
    Plain,
}

#[derive(Debug, Default)]
struct Process {
    parent: i32,
    /// Distinguishes it from a later process with the same id.
    start_ticks: u64,
    role: Role,
    /// The inodes of its standard input, output and error, where these are pipes.
    pipes: [Option<u64>; 3],
    /// It descends from torchrun's agent, which `accelerate launch` uses too.
    is_elastic: bool,
    /// It was started by Python's `multiprocessing`, as by `torch.multiprocessing.spawn`.
    is_spawned: bool,
    last_spared: Option<Instant>,
    is_signalled: bool,
}

impl Process {
    fn read(pid: i32) -> Option<Self> {
        let process = procfs::process::Process::new(pid).ok()?;
        let (stat, arguments) =
            (process.stat().ok()?, std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default());
        let arguments = String::from_utf8_lossy(&arguments);
        let has_argument = |wanted: &str| arguments.split('\0').any(|argument| argument == wanted);
        let program = arguments.split('\0').next().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
        let role = if SHELLS.contains(&program.trim_start_matches('-')) {
            Role::Shell
        } else if LAUNCHERS.contains(&program) || has_argument("deepspeed.launcher.launch") {
            Role::Launcher
        } else if stat.sigcatch & (1 << (Signal::SIGTERM as u32 - 1)) != 0 {
            Role::Handler
        } else {
            Role::Plain
        };
        let pipes = [0, 1, 2].map(|fd| match process.fd_from_fd(fd).ok()?.target {
            FDTarget::Pipe(inode) => Some(inode),
            _ => None,
        });
        Some(Self {
            parent: stat.ppid,
            start_ticks: stat.starttime,
            role,
            pipes,
            is_elastic: process.environ().is_ok_and(|all| all.keys().any(|name| name == "TORCHELASTIC_RUN_ID")),
            is_spawned: has_argument("--multiprocessing-fork"),
            ..Self::default()
        })
    }

    fn is_alive(&self, pid: i32) -> bool {
        // A process shows as a zombie as soon as its first thread has exited.
        let runs = |stat: Stat| stat.starttime == self.start_ticks && (stat.state != 'Z' || stat.num_threads > 1);
        procfs::process::Process::new(pid).and_then(|process| process.stat()).is_ok_and(runs)
    }
}

/// The termination of the processes that a run had when it was asked to stop. Later ones, such as the commands of a
/// shell's trap, get no SIGTERM. The default has no processes.
#[derive(Debug, Default)]
pub struct Termination {
    processes: BTreeMap<i32, Process>,
    advanced: Option<Instant>,
}

impl Termination {
    /// Sends SIGTERM to the first of `pids`. Call [`Self::advance`] until [`Self::is_over`].
    pub fn begin(pids: &[i32]) -> Self {
        let mut termination = Self::of(pids.iter().filter_map(|pid| Some((*pid, Process::read(*pid)?))).collect());
        termination.advance(|| {});
        termination
    }

    fn of(mut processes: BTreeMap<i32, Process>) -> Self {
        let is_worker = |child: &&Process| {
            processes.get(&child.parent).is_some_and(|parent| match parent.role {
                Role::Handler => child.is_elastic && !parent.is_elastic,
                // The workers get SIGINT if this parent dies.
                Role::Plain => child.is_spawned && child.role == Role::Handler,
                Role::Shell | Role::Launcher => false,
            })
        };
        let launchers: Vec<i32> = processes.values().filter(is_worker).map(|worker| worker.parent).collect();
        for pid in launchers {
            processes.entry(pid).and_modify(|launcher| launcher.role = Role::Launcher);
        }
        Self { processes, advanced: None }
    }

    /// Signals the processes whose turn has come. If there are any, calls `before_signal` first.
    pub fn advance(&mut self, before_signal: impl FnOnce()) {
        // The caller may wake for every line of output.
        if self.advanced.is_some_and(|at| at.elapsed() < Duration::from_millis(POLL_MS / 2)) {
            return;
        }
        self.processes.retain(|pid, process| process.is_alive(*pid));
        let due = self.take_due(Instant::now());
        if !due.is_empty() {
            before_signal();
        }
        for pid in due {
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        self.advanced = Some(Instant::now());
    }

    /// Whether all the processes had exited at the last [`Self::advance`].
    pub fn is_over(&self) -> bool {
        self.processes.is_empty()
    }

    /// Whether a process that got SIGTERM is still running.
    pub fn is_waiting(&self) -> bool {
        self.processes.iter().any(|(pid, process)| process.is_signalled && process.is_alive(*pid))
    }

    /// The processes to signal now, parents first.
    fn take_due(&mut self, now: Instant) -> Vec<i32> {
        let (spared, mut due) = (self.spared(), Vec::new());
        for (pid, process) in self.processes.iter_mut().filter(|(_, process)| !process.is_signalled) {
            if spared.contains(pid) {
                process.last_spared = Some(now);
            } else if process.last_spared.is_none_or(|at| now >= at + SETTLE) {
                process.is_signalled = true;
                due.push(*pid);
            }
        }
        due.sort_by_cached_key(|pid| self.ancestors(*pid).count());
        due
    }

    fn spared(&self) -> BTreeSet<i32> {
        let all = || self.processes.iter().map(|(pid, process)| (*pid, process));
        let handlers: BTreeSet<i32> = all().filter(|(_, one)| one.role == Role::Handler).map(|(pid, _)| pid).collect();
        let callers: BTreeSet<i32> = handlers.iter().flat_map(|pid| self.ancestors(*pid)).collect();
        let written: BTreeSet<u64> = all().flat_map(|(_, one)| one.pipes.into_iter().skip(1).flatten()).collect();
        let is_spared = |(pid, process): &(i32, &Process)| {
            let reads_output = process.pipes[0].is_some_and(|pipe| written.contains(&pipe));
            self.ancestors(*pid).any(|above| handlers.contains(&above))
                || match process.role {
                    Role::Handler => false,
                    Role::Launcher => callers.contains(pid),
                    Role::Shell => !callers.contains(pid) && reads_output,
                    Role::Plain => !callers.contains(pid) && (reads_output || !handlers.is_empty()),
                }
        };
        all().filter(is_spared).map(|(pid, _)| pid).collect()
    }

    fn ancestors(&self, pid: i32) -> impl Iterator<Item = i32> {
        std::iter::successors(Some(pid), |pid| self.processes.get(pid).map(|process| process.parent))
            .skip(1)
            .take(DEPTH_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::Role::{Handler, Launcher, Plain, Shell};
    use super::*;

    fn child(parent: i32, role: Role) -> Process {
        Process { parent, role, ..Process::default() }
    }

    /// The order of signals if every process exits at its own. Process ids count from 1.
    fn waves<const N: usize>(processes: [Process; N]) -> Vec<Vec<i32>> {
        let (mut termination, mut now, mut waves) =
            (Termination::of((1..).zip(processes).collect()), Instant::now(), Vec::new());
        while !termination.is_over() {
            let due = termination.take_due(now);
            assert!(!due.is_empty() && termination.take_due(now).is_empty(), "{termination:?}");
            termination.processes.retain(|pid, _| !due.contains(pid));
            waves.push(due);
            now += SETTLE;
        }
        waves
    }

    #[test]
    fn without_a_handler_all_are_signalled_at_once_and_parents_first() {
        assert_eq!(waves([child(3, Plain), child(0, Shell), child(2, Launcher)]), [[2, 3, 1]]);
    }

    #[test]
    fn a_handler_keeps_its_workers_and_servers_but_not_its_callers() {
        let (shell, sweep, server) = (child(0, Shell), child(1, Plain), child(1, Plain));
        let order = waves([shell, sweep, child(2, Handler), child(3, Plain), child(3, Shell), server]);
        assert_eq!(order, [[1, 2, 3], [4, 5, 6]]);
    }

    #[test]
    fn a_reader_outlives_the_writers_of_its_pipe() {
        let shell = Process { pipes: [None, Some(7), None], ..child(0, Shell) };
        assert_eq!(waves([shell, Process { pipes: [Some(7), None, None], ..child(1, Plain) }]), [[1], [2]]);
    }

    #[test]
    fn workers_are_signalled_instead_of_their_launcher() {
        let elastic = |parent| Process { is_elastic: true, ..child(parent, Handler) };
        let order = waves([child(0, Launcher), child(1, Handler), elastic(2), elastic(2), elastic(3)]);
        assert_eq!(order, [vec![3, 4], vec![1, 5, 2]]);
        assert_eq!(waves([child(0, Plain), Process { is_spawned: true, ..child(1, Handler) }]), [[2], [1]]);
    }
}
