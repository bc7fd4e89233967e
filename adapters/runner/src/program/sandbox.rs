//! Decides how the command is isolated. A guest on Slurm, whose jobs share one Unix user, gets its own view of files and
//! processes. It also gets a network of its own on a machine that it shares, and so does a service's replica anywhere.

use super::Setting;
use super::platform::{has_pod_network, is_slurm};
use super::site_software::named_by;
use crate::proto;
use adapter_builtin::command::variables::Variables;
use adapter_builtin::local::Network;
use adapter_builtin::{GuestView, PreparedCommand, SandboxHolder, SandboxPlan};
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_contract::isolation::not_isolated;
use adapter_contract::job::RunOptions;
use adapter_contract::role::variables::mark_shared_network;
use adapter_contract::role::{ReplicaNetwork, RunRole};
use adapter_protocol::wire::{MOUNTS_VARIABLE, read_mounts};
use adapter_stream::RANKS_SHARE_NETWORK;
use cpi::reason::Reason;
use std::io;
use std::path::Path;
use std::sync::OnceLock;

/// In the runner's folder: what a command with a view gets as `/tmp` and `/var/tmp`.
pub(super) const TMP: &str = "system-tmp";
pub(super) const VAR_TMP: &str = "system-var-tmp";
const NO_NAMESPACES: &str = "its jobs get no user namespace";
const SHARED_NODES: &str = "its ranks need their nodes' network, and other jobs there could reach their ports. Ask for \
                            all the cores or all the chips of each node";

static HOLDER: OnceLock<SandboxHolder> = OnceLock::new();

/// The holder of the command's sandbox, if it has one.
pub(super) fn holder() -> Option<&'static SandboxHolder> {
    HOLDER.get()
}

/// What a run is to get.
#[derive(Clone, Copy)]
struct Isolation {
    has_view: bool,
    has_own_network: bool,
}

/// What a run should get, and what it must.
struct Requirements {
    wanted: Isolation,
    required: Isolation,
}

impl Requirements {
    fn of(setting: &Setting, order: &proto::Order, options: &RunOptions) -> Self {
        let guest = options.guest.filter(|_| is_slurm());
        let can_leave_network = !is_gang(order) && !has_pod_network();
        let guest_wants_network =
            guest.is_some_and(|guest| guest.wants_own_network) && !setting.site.keeps_host_network && can_leave_network;
        let role = order.role.clone().map(RunRole::from).unwrap_or_default();

        let is_required = guest.is_some_and(|guest| guest.is_required) && !setting.site.has_own_user;
        Self {
            wanted: Isolation {
                has_view: guest.is_some(),
                has_own_network: guest_wants_network || (role.wants_own_network() && can_leave_network),
            },
            required: Isolation { has_view: is_required, has_own_network: is_required && guest_wants_network },
        }
    }
}

pub(super) fn is_gang(order: &proto::Order) -> bool {
    order.env.get(RANKS_VARIABLE).is_some_and(|ranks| !matches!(ranks.as_str(), "" | "1"))
}

/// Whether a guest's ranks, which need the machine's network, would have it beside other jobs without consent.
fn exposes_ranks(setting: &Setting, order: &proto::Order, options: &RunOptions) -> bool {
    let needs_closed_ports = options.guest.is_some_and(|guest| guest.is_required && guest.wants_own_network);
    let site = &setting.site;

    needs_closed_ports && is_slurm() && is_gang(order) && !site.keeps_host_network && !site.has_own_user
}

/// Refuses a run that this machine is known to be unable to isolate. Call this before its inputs arrive.
pub(super) fn check(setting: &Setting, order: &proto::Order, options: &RunOptions) -> Result<(), Reason> {
    let required = Requirements::of(setting, order, options).required;
    if required.has_view && setting.mounts.is_none() {
        return Err(not_isolated(NO_NAMESPACES));
    }
    if exposes_ranks(setting, order, options) {
        return Err(not_isolated(SHARED_NODES));
    }
    match Network::Outbound.missing().filter(|_| required.has_own_network) {
        Some(missing) => Err(not_isolated(&format!("its ports would be open to other jobs ({})", missing.problem))),
        None => Ok(()),
    }
}

/// The result of [`create`].
pub(super) struct Sandboxed {
    /// `None` if the command runs as the job does.
    pub prepared: Option<PreparedCommand>,
    /// What a guest has not got, for its log.
    pub warnings: Vec<String>,
}

/// Creates as much of the sandbox as the machine allows. A replica without a network of its own gets the cause in `role`
/// and `variables`.
pub(super) fn create(
    setting: &Setting,
    order: &proto::Order,
    options: &RunOptions,
    role: &mut RunRole,
    variables: &mut Variables,
) -> Result<Sandboxed, Reason> {
    let Requirements { mut wanted, required } = Requirements::of(setting, order, options);
    if role.wants_own_network() && is_gang(order) && !has_pod_network() {
        share_network(role, variables, RANKS_SHARE_NETWORK);
    }

    // Each failure gives up one part: first the network, which depends on more of the machine.
    let mut warnings = Vec::new();
    while wanted.has_view || wanted.has_own_network {
        let cause = match start(setting, order, wanted, role, variables) {
            Ok(prepared) => return Ok(Sandboxed { prepared: Some(prepared), warnings }),
            Err(error) => error.to_string(),
        };

        if wanted.has_own_network && !required.has_own_network {
            wanted.has_own_network = false;
            share_network(role, variables, &cause);
            warnings.extend(wanted.has_view.then(|| format!("other jobs can reach this run's ports: {cause}")));
        } else if required.has_view {
            return Err(not_isolated(&cause));
        } else {
            wanted.has_view = false;
            warnings.push(format!("other jobs of its Unix user can read this run's files: {cause}"));
        }
    }
    Ok(Sandboxed { prepared: None, warnings })
}

fn share_network(role: &mut RunRole, variables: &mut Variables, cause: &str) {
    if role.wants_own_network() {
        mark_shared_network(variables, cause);
        *role = RunRole::Replica(ReplicaNetwork::Shared(cause.to_owned()));
    }
}

fn start(
    setting: &Setting,
    order: &proto::Order,
    isolation: Isolation,
    role: &RunRole,
    variables: &Variables,
) -> io::Result<PreparedCommand> {
    let plan = SandboxPlan {
        role: role.clone(),
        work: setting.folder().join("work"),
        variables: variables.clone(),
        network: if isolation.has_own_network { Network::Outbound } else { Network::Host },
        view: isolation.has_view.then(|| view(setting, order)).transpose()?,
    };
    let (holder, prepared) = SandboxHolder::start(&plan)?;

    // A runner starts only one command.
    let _ = HOLDER.set(holder);
    Ok(prepared)
}

/// Nothing in the view comes from the task's variables, which could name any folder.
fn view(setting: &Setting, order: &proto::Order) -> io::Result<GuestView> {
    if setting.mounts.is_none() {
        return Err(io::Error::other(NO_NAMESPACES));
    }

    let folder = setting.folder();
    let mut view = GuestView {
        tmp: folder.join(TMP),
        var_tmp: folder.join(VAR_TMP),
        shm_bytes: order.memory_bytes,
        writable: vec![folder.join("work"), super::folder::tmp_path(setting)],
        readable: setting.site.readable.clone(),
        hidden: setting.site.hidden.clone(),
        is_in_image: setting.site.is_in_image,
    };
    std::fs::create_dir_all(&view.tmp)?;
    std::fs::create_dir_all(&view.var_tmp)?;

    view.hidden.extend(folder.parent().map(Path::to_owned));
    view.readable.extend(named_by(std::env::vars_os()));
    view.writable.extend(setting.shared.get().map(|shared| shared.run.work()));
    view.writable.extend(setting.volumes.clone());

    for mount in read_mounts(order.env.get(MOUNTS_VARIABLE).cloned()).map_err(io::Error::other)? {
        let is_writable = mount.writable || super::mounts::has_layer(&mount);
        if is_writable { view.writable.push(mount.source) } else { view.readable.push(mount.source) }
    }
    Ok(view)
}
