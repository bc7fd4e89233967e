//! The `outbound` network for a command that the runner starts. The runner has threads and must stay in the machine's
//! network, so another process of its program creates the namespaces, and holds them until the runner exits.
//!
//! ```text
//! runner
//!   holder      network and mount namespace; without root, two nested user namespaces; the run's entry server
//!     uplink    the outer user namespace, and the machine's network
//!   command     joins the holder's namespaces
//! ```

use super::namespaces::{create, enter_user_namespace};
use super::uplink::{self, Uplink};
use super::{sys, view};
use crate::command::variables::Variables;
use crate::local::Network;
use crate::local::pids::Descent;
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_contract::role::{ReplicaNetwork, RunRole};
use adapter_entry::{Entry, Listeners};
use adapter_machine::SandboxOptions;
use adapter_stream::Carrier;
use nix::mount::{MsFlags, mount};
use nix::sched::CloneFlags;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Gid, Uid, getegid, geteuid, gethostname, getpid};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

const HOSTS: &str = "/etc/hosts";
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The holder's only line of output: the uplink's process id, or why there is no network.
type Reply = Result<i32, String>;

/// The runner's handle to the holder.
pub struct NetworkHolder {
    pid: i32,
    uplink: i32,
    /// The holder's standard input. It exits when this is closed.
    socket: UnixStream,
    carrier: OnceCell<Carrier>,
}

impl NetworkHolder {
    /// The first argument with which the runner's program must call [`Self::serve`], before it starts a thread.
    pub const VERB: &str = "hold-network";

    /// Starts the holder, and blocks until its network works. It writes two files into the parent of `work`.
    pub fn start(work: &Path, variables: &Variables) -> io::Result<Self> {
        if let Some(missing) = Network::Outbound.missing() {
            return Err(io::Error::other(missing.problem));
        }

        let (socket, input) = UnixStream::pair()?;
        let (replies, output) = UnixStream::pair()?;
        let mut child = Command::new("/proc/self/exe")
            .arg0("causeway-runner")
            .arg(Self::VERB)
            .env_clear()
            .envs(variables.iter().map(|(name, value)| (name, OsStr::from_bytes(value))))
            .current_dir(work)
            .stdin(OwnedFd::from(input))
            .stdout(OwnedFd::from(output))
            .stderr(Stdio::null())
            .spawn()?;

        match read_reply(&replies) {
            Ok(uplink) => Ok(Self { pid: child.id().cast_signed(), uplink, socket, carrier: OnceCell::new() }),
            Err(error) => {
                let _ = child.kill();
                let _ = child.wait();
                Err(error)
            }
        }
    }

    /// Makes `command` start in the network, in the folder `work`.
    pub fn admit(&self, command: &mut Command, work: &Path) -> io::Result<()> {
        let mut order = vec![(self.pid, "net"), (self.pid, "mnt")];
        if !geteuid().is_root() {
            // Joining those takes the capabilities of the outer user namespace. The inner one restores the user's id.
            order.insert(0, (self.uplink, "user"));
            order.push((self.pid, "user"));
        }

        let namespaces = order.iter().map(|(pid, kind)| File::open(format!("/proc/{pid}/ns/{kind}")));
        sys::in_namespaces(command, namespaces.collect::<io::Result<_>>()?, work)
    }

    /// Which descendants of the runner belong to the run. Those that the entry server starts do.
    pub fn descent(&self) -> Descent<'static> {
        Descent::Except { supervisor: getpid().as_raw(), init: Some(self.pid), helpers: [Some(self.uplink), None] }
    }

    /// Opens a stream at the entry server inside the network.
    pub async fn open(&self, target: &Target) -> Result<RunStream, AttachError> {
        let connect = || async { Carrier::start(into_stream(self.socket.try_clone()?)?).await };
        self.carrier.get_or_try_init(connect).await?.open(target).await
    }

    /// The holder process.
    pub fn serve() -> io::Result<()> {
        // A platform may signal every process of a job, and the command still has requests to finish then.
        SigSet::from(Signal::SIGTERM).thread_block()?;

        let entered = enter();
        let reply: Reply = entered.as_ref().map(|uplink| uplink.pid().as_raw()).map_err(ToString::to_string);
        writeln!(io::stdout(), "{}", serde_json::to_string(&reply)?)?;
        let _uplink = entered?;

        let variables = std::env::vars_os();
        let variables = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_vec())));
        let role = RunRole::Replica(ReplicaNetwork::Own);
        let entry = Entry::new(role, variables.collect(), std::env::current_dir()?, Listeners::Loopback);
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            adapter_stream::serve(into_stream(socket)?, move |target: Target| Arc::clone(&entry).open(target)).await;
            Ok(())
        })
    }
}

fn read_reply(replies: &UnixStream) -> io::Result<i32> {
    replies.set_read_timeout(Some(START_TIMEOUT))?;
    let line = BufReader::new(replies).lines().next().and_then(Result::ok);
    let line = line.ok_or_else(|| io::Error::other("the process that creates the network did not respond"))?;

    serde_json::from_str::<Reply>(&line)?.map_err(io::Error::other)
}

fn into_stream(socket: UnixStream) -> io::Result<RunStream> {
    socket.set_nonblocking(true)?;
    Ok(Box::new(tokio::net::UnixStream::from_std(socket)?))
}

/// Moves this process into the new namespaces.
fn enter() -> io::Result<Uplink> {
    let uid = geteuid();
    let gid = getegid();
    if !uid.is_root() {
        enter_user_namespace(Uid::from_raw(0), Gid::from_raw(0))?;
    }

    let mut uplink = Uplink::fork(&SandboxOptions::default())?;
    create(CloneFlags::CLONE_NEWNET, "a network")?;
    sys::raise_loopback()?;
    uplink.connect()?;

    create(CloneFlags::CLONE_NEWNS, "a mount")?;
    adapt_resolver().map_err(|error| io::Error::other(format!("cannot mount the resolver's files: {error}")))?;

    if !uid.is_root() {
        enter_user_namespace(uid, gid)?;
        sys::drop_capabilities()?;
    }
    Ok(uplink)
}

/// The machine's addresses are out of reach, but its resolver may be there, and engines connect to their own host name.
fn adapt_resolver() -> io::Result<()> {
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)?;

    let others = std::fs::read_to_string(HOSTS).unwrap_or_default();
    let hosts = format!("127.0.1.1 {}\n{others}", gethostname()?.to_string_lossy());

    let files = [("../hosts", HOSTS, hosts), ("../resolv.conf", view::RESOLV_CONF, uplink::resolv_conf())];
    for (source, target, content) in files {
        if Path::new(target).exists() {
            std::fs::write(source, content)?;
            mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        }
    }
    Ok(())
}
