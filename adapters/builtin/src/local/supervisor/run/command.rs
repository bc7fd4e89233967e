//! The main step of a run: starts its command, waits for it, and ends the processes that it leaves behind.

use super::{Step, Supervision, notify_node};
use crate::command::leftovers;
use crate::command::port::Port;
use crate::local::container::Start;
use crate::local::folder::NoticeState;
use crate::local::supervisor::entry::EntrySocket;
use crate::local::supervisor::{child, environment, loader, sys};
use crate::local::{clock, folder, rank_warning};
use cpi::reason::{Reason, ReasonCode};
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::Instant;

/// After the main process has exited, others that hold its output open may continue until they are silent this long.
const LINGER_QUIET_MS: u64 = 1000;
/// The same for processes that keep writing.
const LINGER_MS_MAX: u64 = 5000;

impl Supervision<'_> {
    /// Runs the command. When this returns, the run has no processes.
    pub(super) fn run_command(&mut self) -> io::Result<()> {
        self.step = Step::Command;

        // Downloads and the wait for the other ranks are neither charged nor taken from `max_runtime`.
        self.started_ms = crate::local::clock::boot_ms();
        let counts_from_ms = if self.lapsed { self.frozen_until_ms } else { self.started_ms };
        self.time_limit_ms = counts_from_ms.saturating_add(self.record.request.max_runtime_ms);

        if let Err(reason) = self.begin_checkpoints() {
            self.cause = Some(reason);
            return Ok(());
        }
        if let Some(member) = &mut self.shared {
            member.set_running();
        }
        let output = self.logs.connect(self.record.uid)?;
        let port = Port::choose(self.name, self.record.is_rank());
        self.entry = EntrySocket::new().ok();
        match self.start_process(output, &port)? {
            Ok(main) => self.child = Some(main),
            Err(reason) => {
                self.cause = Some(reason);
                // The entry server may have started.
                self.kill_all();
                return Ok(());
            }
        }
        self.schedule_sockets();
        if self.record.is_slow_to_start() {
            self.set_progress(None);
            let _ = std::fs::remove_file(self.folder.path(folder::PREPARING));
        }
        notify_node(self.name, NoticeState::Running);
        self.status = Some(self.wait_for_child()?);
        let exited_at = Instant::now();
        self.end_periodic_checkpoints();
        self.linger()?;
        if self.cause.is_none() && !self.killed {
            self.leftovers = leftovers::find(|| self.pids().list_quickly(), exited_at, &self.secrets);
        }
        self.kill_all();
        self.logs.drain();
        self.examine_limits();
        Ok(())
    }

    /// Starts the command in the sandbox, as a child of this process. `output` is its stdout and stderr.
    fn start_process(&self, output: [OwnedFd; 2], port: &Port) -> io::Result<Result<Pid, Reason>> {
        let (failure, failure_end) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
        let sandbox = self.sandbox();
        let warning_file = self.record.rank().and_then(|_| rank_warning::create(&self.folder.0));
        let Some(main) = sys::fork()? else {
            let Err(error) = sandbox.enter(Some(output.each_ref().map(|end| end.as_fd()))).and_then(|inside| {
                let image = self.image.as_ref();
                if let Some(why) = image.and_then(|image| image.unconfirmed.as_ref()) {
                    eprintln!("causeway: using this machine's stored copy of the image; {why}");
                }
                if let Some(Err(error)) = image.map(|_| loader::update_cache(&self.record.grant)) {
                    eprintln!("causeway: the driver is not in the loader's cache, only in LD_LIBRARY_PATH: {error}");
                }
                let start = Start::of(&self.record, image)?;
                start.enter()?;
                let mut variables = environment::variables(&self.record, image, &self.secrets, &inside, port);
                if let Some(folder) = &start.workdir {
                    variables.insert("PWD".to_owned(), folder.as_os_str().as_encoded_bytes().to_vec());
                }
                rank_warning::write(warning_file, &variables);
                if let Some(entry) = &self.entry {
                    entry.start_server(&self.record.request.role, &mut variables, sandbox.network);
                }
                child::exec(&start.command, &variables)
            });
            let _ = File::from(failure_end).write_all(error.to_string().as_bytes());
            sys::exit_now(127)
        };
        drop((output, failure_end));
        // A successful exec closes the pipe.
        let mut why = Vec::new();
        let _ = File::from(failure).take(4096).read_to_end(&mut why);
        if why.is_empty() {
            return Ok(Ok(main));
        }
        let _ = waitpid(main, None);
        Ok(Err(Reason::new(ReasonCode::StartFailed, String::from_utf8_lossy(&why))))
    }

    /// Lets other processes finish after the main one has exited. Takes no time if there are none.
    fn linger(&mut self) -> io::Result<()> {
        // A shell dies of SIGTERM at once, while the program that it started still needs the grace period.
        while !self.killed && !self.termination.is_over() {
            self.turn(None)?;
        }
        let exited_ms = clock::boot_ms();
        self.logs.pump();
        // The command has ended in time, and the wait below is bounded.
        self.time_limit_ms = self.time_limit_ms.max(exited_ms + 2 * LINGER_MS_MAX);
        while !self.killed && self.logs.sources().next().is_some() {
            let until_ms = (self.output_ms.max(exited_ms) + LINGER_QUIET_MS).min(exited_ms + LINGER_MS_MAX);
            if clock::boot_ms() >= until_ms {
                break;
            }
            self.turn(Some(until_ms))?;
        }
        Ok(())
    }
}
