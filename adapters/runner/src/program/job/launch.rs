//! Starts the command in its environment.

use crate::program::platform::describes_wrapper;
use crate::program::spool::Spool;
use crate::program::transfers::Progress;
use crate::program::{Setting, passwd, sandbox};
use crate::proto;
use adapter_builtin::command::devices::{drop_redundant, is_among, selects_devices};
use adapter_builtin::command::fabric;
use adapter_builtin::command::port::Port;
use adapter_builtin::command::variables::{Variables, add_defaults, add_task};
use adapter_contract::job::RunOptions;
use adapter_contract::role::RunRole;
use adapter_contract::ticket::{
    CA_VARIABLE, DIR_VARIABLE, OTHER_URLS_VARIABLE, PROXY_VARIABLE, RANK_VARIABLE, RELAY_VARIABLE, RUN_VARIABLE,
    TOKEN_VARIABLE, URL_VARIABLE, VOLUMES_VARIABLE,
};
use adapter_contract::vault::Secret;
use adapter_contract::volume::HOME_VARIABLE;
use adapter_entry::{Entry, Listeners, Ranks};
use adapter_files::log::{LogLimit, LogWriter};
use cpi::reason::Reason;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Instant;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The runner's own variables, which the command does not inherit.
const PRIVATE: [&str; 12] = [
    adapter_contract::isolation::SANDBOX_VARIABLE,
    adapter_contract::SHARED_DIR_VARIABLE,
    URL_VARIABLE,
    OTHER_URLS_VARIABLE,
    TOKEN_VARIABLE,
    CA_VARIABLE,
    PROXY_VARIABLE,
    RELAY_VARIABLE,
    RUN_VARIABLE,
    DIR_VARIABLE,
    VOLUMES_VARIABLE,
    RANK_VARIABLE,
];

/// Values for variables that neither the platform nor the task sets.
const DEFAULTS: [(&str, &str); 2] = [("PATH", "/usr/local/bin:/usr/bin:/bin"), ("LANG", "C.UTF-8")];

/// The running command.
pub(super) struct Launched {
    pub child: Child,
    pub logs: Spool,
    /// Copies the command's output to `logs`.
    pub pump: JoinHandle<()>,
    pub started: Instant,
    pub port: Port,
}

/// Why the command has not started.
pub(super) enum LaunchError {
    Start(io::Error),
    NotIsolated(Reason),
}

impl From<io::Error> for LaunchError {
    fn from(error: io::Error) -> Self {
        Self::Start(error)
    }
}

pub(super) fn launch(
    setting: &Setting,
    order: &proto::Order,
    options: &RunOptions,
    changes: &Arc<watch::Sender<u64>>,
) -> Result<Launched, LaunchError> {
    let program = order.command.first().filter(|program| !program.is_empty());
    let program = program.ok_or_else(|| io::Error::other("the command is empty"))?;
    let limit = LogLimit { kept_bytes: order.log_bytes_max, storage_bytes: order.log_storage_bytes, free_bytes_min: 0 };
    let writer = LogWriter::open(setting.folder(), limit, options.secrets.values().map(Secret::expose))?;
    let mut command = Command::new(program);
    let port = Port::choose(&setting.run, sandbox::is_gang(order));
    let (mut variables, ignored) = environment(setting, order, options, &port)?;
    raise_soft_limits();

    // A sandbox copies the runner's mounts, so this comes first.
    let passwd_outcome = setting.mounts.as_ref().map(|mounts| passwd::set_home(mounts, &variables, setting.folder()));
    let mut role = order.role.clone().map(RunRole::from).unwrap_or_default();
    let sandboxed =
        sandbox::create(setting, order, options, &mut role, &mut variables).map_err(LaunchError::NotIsolated)?;
    let ranks = match sandboxed.prepared {
        // The sandbox's own entry server serves the other ranks.
        Some(prepared) => {
            variables = prepared.variables;
            prepared.ranks_error.map_or(Ok(None), |error| Err(io::Error::other(error)))
        }
        None => Ranks::prepare(&mut variables),
    };

    command.env_clear().envs(variables.iter().map(|(name, value)| (name, OsStr::from_bytes(value))));
    let warnings = fabric::warnings(&variables);
    let started = Instant::now();
    command
        .args(&order.command[1..])
        .current_dir(setting.folder().join("work"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0);
    let mut child = match sandbox::holder() {
        Some(holder) => holder.spawn(&mut command)?,
        None => command.spawn()?,
    };

    let pipes = child.stdout.take().zip(child.stderr.take()).ok_or_else(|| io::Error::other("no pipe"))?;
    let (logs, pump) = Spool::start(setting.folder(), writer, pipes, Arc::clone(changes));
    let listeners = Listeners::OwnedBy(|| crate::program::processes::pids().list());
    let entry = setting.entry.get_or_init(|| Entry::new(role, variables, setting.folder().join("work"), listeners));
    match ranks {
        Ok(Some(ranks)) => drop(tokio::spawn(ranks.serve(Arc::clone(entry)))),
        Ok(None) => {}
        Err(error) => logs.note(&format!("causeway-ssh and causeway-mpirun are not available: {error}")),
    }
    if let Some(Err(error)) = passwd_outcome {
        logs.note(&format!("the passwd entry may not name HOME, so ssh may need -i and -F: {error}"));
    }
    if let Some(first) = warnings.first() {
        tokio::spawn(show_warning(Arc::clone(&setting.progress), first.clone()));
    }
    for warning in warnings.into_iter().chain(sandboxed.warnings) {
        logs.note(&format!("warning: {warning}"));
    }
    for name in ignored {
        logs.note(&format!("the task's {name} is ignored, because the platform assigns the devices"));
    }
    Ok(Launched { child, logs, pump, started, port })
}

/// Makes a warning the rank's progress for a while, unless something replaces it.
async fn show_warning(progress: Progress, warning: String) {
    progress.send_replace(warning.clone());
    tokio::time::sleep(fabric::WARNING_SHOWN_FOR).await;

    let is_shown = *progress.borrow() == warning;
    if is_shown {
        progress.send_replace(String::new());
    }
}

/// Later variables replace earlier ones: defaults, the platform's, the run's folders, the pool's, the task's, and its
/// secrets. Also returns the names of those that the task may not set.
fn environment<'a>(
    setting: &Setting,
    order: &'a proto::Order,
    options: &'a RunOptions,
    port: &Port,
) -> io::Result<(Variables, Vec<&'a String>)> {
    let user = fallback_user();
    let user = user.iter().flat_map(|user| [("USER", user.as_str()), ("LOGNAME", user.as_str())]);
    let mut variables: Variables =
        DEFAULTS.into_iter().chain(user).map(|(name, value)| (name.to_owned(), value.into())).collect();
    variables
        .extend(std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_vec()))));
    variables.retain(|name, _| !PRIVATE.contains(&name.as_str()) && !describes_wrapper(name));
    let unset_lists = drop_redundant(&mut variables, Path::new("/dev"));
    super::npus::select(&mut variables, Path::new("/dev"));
    let (work, tmp) = (setting.folder().join("work"), crate::program::folder::create_tmp(setting)?);
    let home = order.env.get(HOME_VARIABLE).map_or_else(|| work.clone(), |path| work.join(path));
    // A volume is a link in the run's folder. Its own path is the same on every machine, and for every task.
    let home = home.read_link().unwrap_or(home);
    let folders = [("HOME", &home), ("PWD", &work), ("TMPDIR", &tmp)];
    variables.extend(folders.map(|(name, path)| (name.to_owned(), path.as_os_str().as_bytes().to_vec())));
    let (plain, refused): (Vec<_>, Vec<_>) = order.env.iter().partition(|(name, wanted)| {
        let assigned = variables.get(*name).or_else(|| unset_lists.get(*name));
        !selects_devices(name) || assigned.is_some_and(|assigned| is_among(wanted.as_bytes(), assigned))
    });
    fabric::add_pool(&mut variables);
    add_task(&mut variables, plain);
    let secrets = options.secrets.env.iter().filter(|(name, _)| !selects_devices(name));
    variables.extend(secrets.map(|(name, value)| (name.clone(), value.expose().to_vec())));
    add_defaults(&mut variables, &order.command, port);
    let refused_secrets = options.secrets.env.keys().filter(|name| selects_devices(name));
    Ok((variables, refused.into_iter().map(|(name, _)| name).chain(refused_secrets).collect()))
}

/// A job may inherit the soft limits of a login shell, which are too low for data loaders and RDMA.
fn raise_soft_limits() {
    // Some programs close every possible descriptor, so that limit stays moderate.
    let wanted =
        [(Resource::RLIMIT_MEMLOCK, u64::MAX), (Resource::RLIMIT_NPROC, u64::MAX), (Resource::RLIMIT_NOFILE, 1 << 16)];
    for (resource, value) in wanted {
        let _ = getrlimit(resource).and_then(|(soft, hard)| setrlimit(resource, value.max(soft).min(hard), hard));
    }
}

/// A name for a user who is not in `/etc/passwd`. Python's `getpass.getuser`, which PyTorch calls, fails without one.
fn fallback_user() -> Option<String> {
    // A static program cannot use the name service switch.
    let (users, uid) = (std::fs::read("/etc/passwd").unwrap_or_default(), nix::unistd::getuid().to_string());
    if String::from_utf8_lossy(&users).lines().any(|line| line.split(':').nth(2) == Some(uid.as_str())) {
        return None;
    }
    let known = ["USER", "LOGNAME", "SLURM_JOB_USER"].into_iter().find_map(|name| std::env::var(name).ok());
    Some(known.unwrap_or_else(|| "causeway".to_owned()))
}
