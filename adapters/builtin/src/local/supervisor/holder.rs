//! The sandbox of a command that the runner starts. The runner has threads and must stay outside, so another process of its
//! program creates the namespaces, and holds them until the runner exits.
//!
//! ```text
//! runner
//!   holder      user namespace as its root; the network namespace; with a view, the IPC namespace
//!     uplink    only for a network of its own: stays in the machine's
//!     init      only with a view: process 1 of the PID namespace
//!     server    mount namespace, then a nested user namespace with the job's ids; the run's entry server
//!   command     joins the server's namespaces
//! ```
//!
//! The command stays the runner's child, so its exit status, its output and its signals need no forwarding. The holder
//! runs outside the sandbox, so it gets the command's variables as a message, and never as its own environment.

use super::guest_view::GuestView;
use super::namespaces::{Namespaces, create, enter_user_namespace};
use super::{entry, sys, uplink, view};
use crate::command::variables::Variables;
use crate::local::Network;
use crate::local::pids::Descent;
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_contract::role::RunRole;
use adapter_entry::{Entry, Listeners, Ranks};
use adapter_stream::Carrier;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Gid, Pid, Uid, getegid, geteuid, gethostname, getpid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::OnceCell;

const HOSTS: &str = "/etc/hosts";
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The runner's message to the holder.
#[derive(Serialize, Deserialize)]
pub struct SandboxPlan {
    pub role: RunRole,
    /// The command's folder. The holder writes a few files into its parent.
    pub work: PathBuf,
    pub variables: Variables,
    /// `Host` or `Outbound`.
    pub network: Network,
    /// Without one, the command sees the machine's files and processes.
    pub view: Option<GuestView>,
}

/// What the server has prepared for the command.
#[derive(Serialize, Deserialize)]
pub struct PreparedCommand {
    /// The plan's, with those that lead to the other ranks.
    pub variables: Variables,
    /// Why it cannot log in to the other ranks, if it cannot.
    pub ranks_error: Option<String>,
}

/// The sandbox's own processes, as the runner sees them.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Processes {
    holder: i32,
    server: i32,
    init: Option<i32>,
    uplink: Option<i32>,
}

/// The holder's response, or why there is no sandbox.
type Response = Result<(Processes, PreparedCommand), String>;

/// The runner's handle to the holder.
pub struct SandboxHolder {
    processes: Processes,
    work: PathBuf,
    /// The holder's standard output. It ends the sandbox when this is closed.
    _control: UnixStream,
    /// The server's standard input.
    streams: UnixStream,
    carrier: OnceCell<Carrier>,
}

impl SandboxHolder {
    /// The first argument with which the runner's program must call [`Self::serve`], before it starts a thread.
    pub const VERB: &str = "hold-sandbox";

    /// Starts the holder, and blocks until the sandbox is ready. A plan with a view needs [`crate::OwnMounts`].
    pub fn start(plan: &SandboxPlan) -> io::Result<(Self, PreparedCommand)> {
        if let Some(missing) = plan.network.missing() {
            return Err(io::Error::other(missing.problem));
        }

        let (streams, input) = UnixStream::pair()?;
        let (control, output) = UnixStream::pair()?;
        control.set_read_timeout(Some(START_TIMEOUT))?;
        let mut child = Command::new("/proc/self/exe")
            .arg0("causeway-runner")
            .arg(Self::VERB)
            .env_clear()
            .current_dir("/")
            .stdin(OwnedFd::from(input))
            .stdout(OwnedFd::from(output))
            .stderr(Stdio::null())
            .spawn()?;

        let response = send(&control, plan).and_then(|()| receive::<Response>(&control)?.map_err(io::Error::other));
        let (processes, prepared) = response.inspect_err(|_| {
            let _ = child.kill();
            let _ = child.wait();
        })?;

        let work = plan.work.clone();
        Ok((Self { processes, work, _control: control, streams, carrier: OnceCell::new() }, prepared))
    }

    /// Starts `command` in the sandbox.
    pub fn spawn(&self, command: &mut tokio::process::Command) -> io::Result<tokio::process::Child> {
        let Processes { holder, server, init, uplink } = self.processes;
        let open = |(pid, kind): (i32, &str)| File::open(format!("/proc/{pid}/ns/{kind}"));

        // Joining the others takes the capabilities of the outer user namespace. The inner one restores the user's id.
        let mut order = vec![(holder, "user")];
        order.extend(uplink.map(|_| (holder, "net")));
        order.extend(init.map(|_| (holder, "ipc")));
        order.extend([(server, "mnt"), (server, "user")]);
        order.retain(|(_, kind)| *kind != "user" || has_user_namespace(init.is_some()));
        let namespaces = order.into_iter().map(open).collect::<io::Result<_>>()?;
        sys::in_namespaces(command.as_std_mut(), namespaces, &self.work)?;

        if init.is_none() {
            return command.spawn();
        }

        // Only a thread's later children join a PID namespace, and there is no way back.
        let namespace = open((server, "pid"))?;
        let runtime = tokio::runtime::Handle::current();
        let spawn = move || {
            let _context = runtime.enter();
            setns(&namespace, CloneFlags::CLONE_NEWPID)?;
            command.spawn()
        };
        let spawned = std::thread::scope(|scope| scope.spawn(spawn).join());
        spawned.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Whether the command has a view of its own.
    pub fn has_view(&self) -> bool {
        self.processes.init.is_some()
    }

    /// The process id of the entry server.
    pub fn server(&self) -> i32 {
        self.processes.server
    }

    /// Which descendants of the runner belong to the run. Those that the entry server starts do.
    pub fn descent(&self) -> Descent<'static> {
        let Processes { holder, server, init, uplink } = self.processes;
        Descent::Sandboxed { runner: getpid().as_raw(), parents: [Some(holder), Some(server), init], uplink }
    }

    /// Opens a stream at the entry server inside the sandbox.
    pub async fn open(&self, target: &Target) -> Result<RunStream, AttachError> {
        let connect = || async { Carrier::start(into_stream(self.streams.try_clone()?)?).await };
        self.carrier.get_or_try_init(connect).await?.open(target).await
    }

    /// The holder process.
    pub fn serve() -> io::Result<()> {
        // A platform may signal every process of a job, and the command still has work to save then.
        SigSet::from(Signal::SIGTERM).thread_block()?;

        let mut control = UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?);
        let (_namespaces, response): (_, Response) = match hold(receive(&control)?) {
            Ok((namespaces, processes, prepared)) => (Some(namespaces), Ok((processes, prepared))),
            Err(error) => (None, Err(error.to_string())),
        };
        send(&control, &response)?;

        control.read_to_end(&mut Vec::new()).map(drop)
    }
}

/// Root needs a user namespace only to lose its rights over a view.
fn has_user_namespace(has_view: bool) -> bool {
    has_view || !geteuid().is_root()
}

fn send(mut to: impl Write, message: &impl Serialize) -> io::Result<()> {
    writeln!(to, "{}", serde_json::to_string(message)?)
}

fn receive<T: DeserializeOwned>(from: impl Read) -> io::Result<T> {
    let line = BufReader::new(from).lines().next().and_then(Result::ok);
    let line = line.ok_or_else(|| io::Error::other("the process that creates the sandbox did not respond"))?;
    Ok(serde_json::from_str(&line)?)
}

fn into_stream(socket: UnixStream) -> io::Result<RunStream> {
    socket.set_nonblocking(true)?;
    Ok(Box::new(tokio::net::UnixStream::from_std(socket)?))
}

/// Moves this process into the new namespaces, and forks the server.
fn hold(plan: SandboxPlan) -> io::Result<(Namespaces, Processes, PreparedCommand)> {
    let has_view = plan.view.is_some();
    let ids = has_user_namespace(has_view).then(|| (geteuid(), getegid()));
    if ids.is_some() {
        enter_user_namespace(Uid::from_raw(0), Gid::from_raw(0))?;
    }

    let mut namespaces = Namespaces::with_network(plan.network, &Default::default(), None)?;
    if has_view {
        create(CloneFlags::CLONE_NEWIPC, "an IPC")?;
        namespaces.add_pid_namespace()?;
    }

    let (reader, writer) = io::pipe()?;
    let Some(server) = sys::fork()? else { sys::exit_after(|| i32::from(serve_entry(plan, ids, writer).is_err())) };
    drop(writer);

    let prepared = receive::<Result<PreparedCommand, String>>(reader)?.map_err(io::Error::other)?;
    let processes = Processes {
        holder: getpid().as_raw(),
        server: server.as_raw(),
        init: namespaces.init().map(Pid::as_raw),
        uplink: namespaces.uplink().map(Pid::as_raw),
    };
    Ok((namespaces, processes, prepared))
}

/// The server process. It reports to `holder` once the command can join it.
fn serve_entry(mut plan: SandboxPlan, ids: Option<(Uid, Gid)>, holder: io::PipeWriter) -> io::Result<()> {
    // The command can reach this process's descriptors, so it keeps none that controls the sandbox.
    nix::unistd::dup2_stdout(io::stderr())?;
    sys::close_others(holder.as_raw_fd())?;

    if let Err(error) = enter(&mut plan, ids) {
        return send(holder, &Err::<PreparedCommand, _>(error.to_string()));
    }

    let SandboxPlan { role, work, mut variables, network, .. } = plan;
    let ranks = Ranks::prepare(&mut variables);
    let ranks_error = ranks.as_ref().err().map(ToString::to_string);
    send(holder, &Ok::<_, String>(PreparedCommand { variables: variables.clone(), ranks_error }))?;

    let listeners =
        if network == Network::Host { Listeners::OwnedBy(entry::visible_processes) } else { Listeners::Loopback };
    let entry = Entry::new(role, variables, work, listeners);
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        // Unlike a blocked signal, a handled one has its usual effect on the commands that this process starts.
        let _terminations = signal(SignalKind::terminate())?;
        SigSet::from(Signal::SIGTERM).thread_unblock()?;

        if let Ok(Some(ranks)) = ranks {
            tokio::spawn(ranks.serve(Arc::clone(&entry)));
        }
        adapter_stream::serve(into_stream(socket)?, move |target: Target| Arc::clone(&entry).open(target)).await;
        Ok(())
    })
}

/// Moves the server into the plan's file system, and gives it `ids` again.
fn enter(plan: &mut SandboxPlan, ids: Option<(Uid, Gid)>) -> io::Result<()> {
    create(CloneFlags::CLONE_NEWNS, "a mount")?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)?;

    if plan.network == Network::Outbound {
        let adapted = adapt_resolver(&plan.work);
        adapted.map_err(|error| io::Error::other(format!("cannot mount the resolver's files: {error}")))?;
    }
    if let Some(view) = plan.view.take() {
        view.enter()?;
    }
    std::env::set_current_dir(&plan.work)?;

    if let Some((uid, gid)) = ids {
        enter_user_namespace(uid, gid)?;
        sys::drop_capabilities()?;
    }
    Ok(())
}

/// The machine's addresses are out of reach, but its resolver may be there, and engines connect to their own host name.
fn adapt_resolver(work: &Path) -> io::Result<()> {
    let others = std::fs::read_to_string(HOSTS).unwrap_or_default();
    let hosts = format!("127.0.1.1 {}\n{others}", gethostname()?.to_string_lossy());

    for (name, target, content) in [("hosts", HOSTS, hosts), ("resolv.conf", view::RESOLV_CONF, uplink::resolv_conf())]
    {
        if Path::new(target).exists() {
            let source = work.with_file_name(name);
            std::fs::write(&source, content)?;
            mount(Some(&source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        }
    }
    Ok(())
}
