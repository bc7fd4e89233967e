//! The supervisor of one run: starts it, stores its logs, enforces its limits and lease, and writes the result.
//!
//! A run is a sequence of steps. Each is one child process, for which the event loop in `watch` waits.

mod barrier;
mod checkpoint;
mod command;
mod end;
mod inodes;
mod limits;
mod pull;
mod shared;
mod sockets;
mod transfer;
mod watch;
mod workspace;

use super::child::Child;
use super::entry::EntrySocket;
use super::logs::Logs;
use super::namespaces::Namespaces;
use super::scratch::Scratch;
use super::volumes::RunVolume;
use super::{Launch, block, shared_inputs, sys};
use crate::command::termination::Termination;
use crate::local::container::{Access, Image, Pull};
use crate::local::folder::{Control, Notice, NoticeState, RunFolder, RunRecord, SupervisorId};
use crate::local::group::RunGroup;
use crate::local::{clock, folder, own_network, secrets};
use adapter_contract::contract::{RunEnd, Usage};
use adapter_contract::job::RunSecrets;
use adapter_files::outputs::Layers;
use adapter_files::outputs::report::KilledProcesses;
use adapter_files::remote::UploadEvent;
use adapter_files::space::InodeWatch;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::ARRAY_ID_VARIABLE;
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use nix::sys::timerfd::{ClockId, TimerFd, TimerFlags};
use nix::sys::wait::WaitStatus;
use nix::unistd::Pid;
use std::fs::File;
use std::io::{self, Write as _};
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
        Ok(supervision) => supervision,
        Err(reason) => {
            let (reason, usage) = (Some(reason), Usage::default());
            folder.write_end(&RunEnd { exit_code: None, signal: None, reason, usage, outputs: Vec::new() })?;
            notify_node(name, NoticeState::Ended);
            return Ok(());
        }
    };
    supervision.download()?;
    supervision.join_shared_folder();
    supervision.wait_at_barrier()?;
    supervision.wait_for_shared_folder()?;
    if supervision.cause.is_none() {
        supervision.ending().record_inputs();
    }
    supervision.prepare_checkpoint_paths();
    if supervision.cause.is_none() {
        supervision.rank = supervision.record.rank().map(adapter_files::ranks::Rank::begin);
        supervision.run_command()?;
    }

    supervision.settle_inodes();
    let others_ending = supervision.leave_shared_folder()?;

    // The checkpoint goes first, because a machine that shuts down may not have time for the outputs too.
    supervision.save_final_checkpoint(others_ending);
    let upload_failure = supervision.upload()?;
    supervision.finish(upload_failure)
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Download,
    Command,
    Upload,
}

/// The state of a run. All times are on the boot clock.
struct Supervision<'a> {
    launch: &'a Launch,
    name: &'a str,
    folder: RunFolder,
    record: RunRecord,
    secrets: RunSecrets,
    image: Option<Image>,
    /// Set if the run's folder is an overlay of its array's inputs.
    layers: Option<Layers>,
    group: Option<RunGroup>,
    namespaces: Namespaces,
    control: UnixDatagram,
    /// Kept from the start of the command until it is bound.
    entry: Option<EntrySocket>,
    /// When to bind both sockets, if that is still to come.
    bind_at_ms: Option<u64>,
    signals: SignalFd,
    timer: TimerFd,
    logs: Logs,
    /// When the command last wrote to a log.
    output_ms: u64,
    scratch: Scratch,
    inodes: InodeWatch,
    volumes: Vec<RunVolume>,
    limits: limits::Limits,
    folders: workspace::Folders,
    saver: Option<checkpoint::Saver>,
    /// Set in a gang, just before the command starts.
    rank: Option<adapter_files::ranks::Rank>,
    /// Set if the run has a shared folder.
    shared: Option<adapter_files::shared::Member>,
    step: Step,
    /// The process of the current step until it is reaped, and then its status until the step takes it.
    child: Option<Pid>,
    exited: Option<WaitStatus>,
    /// Messages from a transfer process.
    reports: Option<UnixDatagram>,
    upload_events: Vec<UploadEvent>,
    /// The processes that outlived the command.
    leftovers: Option<KilledProcesses>,
    /// How the command ended, if it ran.
    status: Option<WaitStatus>,
    /// Why the supervisor itself ended the run, or why a step before the command failed.
    cause: Option<Reason>,
    /// A cancellation has arrived, perhaps after another cause.
    cancelled: bool,
    started_ms: u64,
    /// How long the last checkpoint took to save.
    final_save_ms: u64,
    time_limit_ms: u64,
    lease_until_ms: u64,
    /// While the lease has lapsed: until when the time limit is suspended.
    frozen_until_ms: u64,
    /// When to send SIGKILL, once termination has begun.
    kill_at_ms: Option<u64>,
    /// The grace period that ends then.
    grace_ms: u64,
    termination: Termination,
    /// The step's processes were sent SIGKILL; `stuck` if some survived it.
    killed: bool,
    stuck: bool,
    /// The processes are frozen because the lease has lapsed, or for a checkpoint.
    lapsed: bool,
    paused: bool,
    /// Frozen with SIGSTOP, because no cgroup freezer was available.
    stopped: bool,
}

impl<'a> Supervision<'a> {
    /// Sets up what all steps share. The inner error is why the run cannot start.
    fn begin(
        launch: &'a Launch,
        name: &'a str,
        folder: RunFolder,
        record: RunRecord,
    ) -> io::Result<Result<Self, Reason>> {
        let request = &record.request;
        let mut lease_until_ms = clock::boot_ms().saturating_add(request.lease_ttl_ms);
        let control = sockets::open_control(name, &record)?;
        let signals = block(Signal::SIGCHLD)?;
        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC)?;
        let failed = |code: ReasonCode, detail: String| Ok(Err(Reason::new(code, detail)));
        if !launch.sandbox.isolates() {
            return failed(
                ReasonCode::AdapterDown,
                "this machine cannot provide the required isolation; see the adapter's notes".to_owned(),
            );
        }
        // The node writes this file before it sends to the socket, so no cancellation is missed.
        if let Ok(Control::Cancel { .. }) = folder::read_json(&folder.path(folder::CANCEL)) {
            return failed(ReasonCode::Cancelled, "before it began".to_owned());
        }
        let network = record.pool_network(&launch.settings.options);
        let fetch_secrets = || {
            let fetched = record.has_secrets.then(|| secrets::fetch(name)).transpose().map(Option::unwrap_or_default);
            fetched.map_err(|error| {
                Reason::new(ReasonCode::RunLost, format!("the run did not receive its secrets: {error}"))
            })
        };
        let (mut image, mut fetched) = (None, None);
        if let Some(reference) = &request.image {
            let login = match fetched.insert(fetch_secrets()) {
                Ok(secrets) => secrets.registry.as_ref(),
                Err(reason) => return Ok(Err(reason.clone())),
            };
            let (options, runs_dir) = (&launch.settings.options.images, &launch.runs_dir);
            let access = if launch.sandbox.shared_images.is_some() { Access::Group } else { Access::Owner };
            let max_runtime = std::time::Duration::from_millis(request.max_runtime_ms);
            let array = request.env.get(ARRAY_ID_VARIABLE).map(String::as_str);
            let job = Pull {
                image: reference,
                login,
                network,
                access,
                options,
                runs_dir,
                folder: &folder,
                max_runtime,
                array,
            };
            match pull::pull(&job, request, &control, &mut lease_until_ms)? {
                Ok(pulled) => image = Some(pulled),
                Err(reason) => return Ok(Err(reason)),
            }
        }
        if let Some((image, driver)) = image.as_ref().zip(record.grant.cuda.as_ref())
            && let Err(why) = driver.admit(&image.env, &request.env)
        {
            return failed(ReasonCode::ChipUnavailable, why);
        }
        let layers = match shared_inputs::mount_if_shared(&folder, record.uid) {
            Ok(layers) => layers,
            Err(error) => {
                return failed(ReasonCode::AdapterDown, format!("failed to mount the array's inputs: {error}"));
            }
        };
        let volumes = match RunVolume::all(&record) {
            Ok(volumes) => volumes,
            Err(reason) => return Ok(Err(reason)),
        };
        let started_ms = clock::boot_ms();
        let network = own_network::network_of(record.pool_network(&launch.settings.options), request);
        let namespaces = match launch.sandbox.enter_namespaces(network) {
            Ok(namespaces) => namespaces,
            Err(error) => return failed(ReasonCode::AdapterDown, error.to_string()),
        };
        // Fetch secrets as late as possible, so that the namespaces' helper processes have no copy.
        let secrets = match fetched.unwrap_or_else(fetch_secrets) {
            Ok(secrets) => secrets,
            Err(reason) => return Ok(Err(reason)),
        };
        let logs = Logs::open(&folder.0, limits::log_limit(&launch.settings, request), &secrets)?;
        let processes_max = limits::processes_max(launch.settings.processes_max, request.need.cpu_milli);
        let group = launch.controllers.group_of(&record.group_name());
        if let Some(group) = &group
            && let Err(error) = group.create(&launch.controllers, &request.need, processes_max)
        {
            group.delete();
            eprintln!("run-supervisor {name}: failed to create a cgroup: {error}");
            return failed(ReasonCode::AdapterDown, format!("failed to create a cgroup: {error}"));
        }
        let scratch = Scratch::of(&folder, &record);
        Ok(Ok(Self {
            launch,
            name,
            secrets,
            image,
            layers,
            group,
            namespaces,
            control,
            entry: None,
            bind_at_ms: None,
            signals,
            timer,
            logs,
            output_ms: started_ms,
            inodes: InodeWatch::new(&folder.0, scratch.folders().to_vec()),
            scratch,
            volumes,
            limits: limits::Limits::new(started_ms),
            folders: workspace::Folders::default(),
            saver: None,
            rank: None,
            shared: None,
            step: Step::Download,
            child: None,
            exited: None,
            reports: None,
            upload_events: Vec::new(),
            leftovers: None,
            status: None,
            cause: None,
            cancelled: false,
            started_ms,
            final_save_ms: 0,
            time_limit_ms: started_ms.saturating_add(request.max_runtime_ms),
            lease_until_ms,
            kill_at_ms: None,
            grace_ms: 0,
            termination: Termination::default(),
            killed: false,
            stuck: false,
            frozen_until_ms: 0,
            lapsed: false,
            paused: false,
            stopped: false,
            folder,
            record,
        }))
    }

    /// The sandbox for the process of a step. Call this before the fork.
    fn sandbox(&self) -> Child<'_> {
        let settings = &self.launch.settings;
        // The cgroup counts the forks that it refuses and the rlimit does not, so the cgroup must be reached first.
        let counted = self.group.is_some() && self.launch.controllers.limits_processes();
        Child {
            record: &self.record,
            folder: &self.folder,
            group: self.group.as_ref(),
            sandbox: &self.launch.sandbox,
            processes_max: self.processes_max().saturating_mul(if counted { 2 } else { 1 }),
            network: own_network::network_of(self.record.pool_network(&settings.options), &self.record.request),
            is_command: self.step == Step::Command,
            image: self.image.as_ref().filter(|_| self.step == Step::Command),
            supervisor: self.namespaces.parent_of_run(),
        }
    }

    /// Sets the text that `Adapter::progress` returns.
    fn set_progress(&self, text: Option<&str>) {
        let _ = match text {
            Some(text) => folder::write_json(&self.folder.0, folder::PROGRESS, &text),
            None => std::fs::remove_file(self.folder.path(folder::PROGRESS)),
        };
    }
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
