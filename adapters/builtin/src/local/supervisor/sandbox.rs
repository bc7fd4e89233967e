//! The run sandbox: a run sees its own folder and the system's libraries and programs, but none of the node's files.
//!
//! There are three layers: namespaces with a root that contains nothing else (see `namespaces` and `view`); a separate
//! user id (needs root); and Landlock. Each keeps a run from reading the node's secrets, and at least one is required.
//! The operator can add a system call filter (see `filter`), which protects the kernel.

use super::child::Child;
use super::etc::{ETC, Etc};
use super::filter::Filter;
use super::namespaces::{Namespaces, enter_user_namespace};
use super::view::{self, Own, Template, View};
use super::{LaunchSettings, environment, idmap, image, layers, sys};
use crate::local::group::RunGroup;
use crate::local::{Network, Warning, folder, shared};
use adapter_machine::{Grant, SandboxOptions};
use landlock::{
    ABI, Access as _, AccessFs, BitFlags, CompatLevel, Compatible as _, PathBeneath, PathFd, Ruleset, RulesetAttr as _,
    RulesetCreatedAttr as _, RulesetStatus, Scope,
};
use nix::unistd::{Gid, Uid};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The newest Landlock rights that are used. Older kernels enforce those that they know.
const RIGHTS: ABI = ABI::V9;

/// Paths that runs may read and execute.
pub(super) const SYSTEM: &[&str] = &[
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib32",
    "/lib64",
    "/libx32",
    "/sys/devices/system/cpu",
    "/sys/devices/system/node",
    "/sys/kernel/mm/transparent_hugepage",
    "/var/lib/ca-certificates",
];

const CGROUPS: &str = "/sys/fs/cgroup";
/// The least size of `/dev/shm`, as in Docker. The memory limit still applies.
pub(super) const SHM_BYTES_MIN: u64 = 64 << 20;

/// Entries that a run may read if it has no private `/proc`.
const PROC: &[&str] = &[
    "/proc/cpuinfo",
    "/proc/filesystems",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/stat",
    "/proc/sys/kernel",
    "/proc/sys/vm",
    "/proc/uptime",
    "/proc/version",
];

const FILE_RIGHTS: BitFlags<AccessFs> = landlock::make_bitflags!(AccessFs::{
    Execute | WriteFile | ReadFile | Truncate | IoctlDev
});

/// What this machine can do to isolate runs. Probed once by the launcher, used by every run.
pub(super) struct Sandbox {
    read_paths: Vec<PathBuf>,
    hidden_paths: Vec<PathBuf>,
    pub etc: Etc,
    /// The node's ids, which a run keeps if the node is not root.
    ids: (Uid, Gid),
    /// Whether Landlock is applied to runs.
    landlock: bool,
    /// Whether runs get their own `/proc`, or why they get no namespaces at all.
    namespaces: Result<bool, String>,
    isolates: bool,
    options: SandboxOptions,
    /// The system call filter if it is turned on, or why this machine cannot apply it.
    filter: Result<Option<Filter>, String>,
    /// Why runs cannot own the files of their image, if they cannot.
    pub shared_images: Option<String>,
    /// Whether a run could enter a clone of the first template.
    clones_views: bool,
    template: Option<Template>,
}

/// A run's folders, as the run sees them.
pub(super) struct Inside {
    pub work: PathBuf,
    pub tmp: PathBuf,
    /// The paths that the operator made readable.
    pub readable: Vec<PathBuf>,
    /// Defaults that programs need in this sandbox.
    pub variables: Vec<(&'static str, &'static str)>,
    own_proc: bool,
    in_image: bool,
}

impl Sandbox {
    pub fn prepare(settings: &LaunchSettings, runs_dir: &Path) -> Self {
        let hidden = settings.options.hidden_paths.iter().filter_map(|path| path.canonicalize().ok());
        let ids = (nix::unistd::geteuid(), nix::unistd::getegid());
        let root = ids.0.is_root();
        let namespaces = probe(runs_dir, ids);
        // ABI 1 (Linux 5.13 to 5.18) refuses every rename and link between folders, so it is only a last resort.
        let is_needed = settings.isolation_required || namespaces != Ok(true);
        let landlock = has_landlock(if is_needed { ABI::V1 } else { ABI::V2 });
        let isolates = if settings.isolation_required {
            landlock && (root || in_child(|| enter_user_namespace(ids.0, ids.1)).is_ok())
        } else {
            root || landlock || namespaces == Ok(true)
        };
        let hidden_paths: Vec<_> = hidden.chain([runs_dir.to_owned()]).collect();
        let granted = [&settings.read_paths[..], &settings.options.fabric_files[..]].concat();
        let etc = Etc::new(Path::new(ETC), runs_dir.join(folder::ETC), &hidden_paths, &granted);
        // Without root, a run has the node's user id, which owns the images.
        let needs_mapping = root && namespaces.is_ok() && settings.options.images.engine != "off";
        let shared_images = needs_mapping.then(|| in_child(|| idmap::probe(runs_dir))).and_then(Result::err);
        let options = settings.options.sandbox.clone();
        let filter = options.filter_syscalls.then(probe_filter).transpose();
        Self {
            read_paths: settings.read_paths.clone(),
            hidden_paths,
            etc,
            ids,
            landlock,
            namespaces,
            isolates: isolates && filter.is_ok(),
            options,
            filter,
            shared_images,
            clones_views: false,
            template: None,
        }
    }

    /// Tries the overlay of shared inputs on the file system of `runs_dir`.
    pub fn can_share_inputs(&self, runs_dir: &Path) -> bool {
        if !self.ids.0.is_root() || !self.has_namespaces() {
            return false;
        }

        let trial = runs_dir.join(format!(".overlay-{}", std::process::id()));
        let works = in_child(|| super::shared_inputs::probe(&trial)).is_ok();
        let _ = std::fs::remove_dir_all(trial);
        works
    }

    /// Builds the first template, and tries it. `group` is any cgroup beside those of runs.
    pub fn probe_template(&mut self, runs_dir: &Path, group: Option<&RunGroup>) {
        // Without root, all supervisors would have to share the template's user namespace.
        if !self.ids.0.is_root() || self.namespaces != Ok(true) {
            return;
        }

        let works = |template: &Template| in_child(|| template.enter(&self.plain_view(runs_dir, group))) == Ok(true);
        self.template = self.build_template(runs_dir, group).filter(works);
        self.clones_views = self.template.is_some();
    }

    /// Updates the copy of `/etc` if that is due. The template expires with it, because it may no longer fit any run.
    pub fn refresh(&mut self) {
        let is_due = Instant::now() >= self.etc.refresh_at;
        self.template.take_if(|template| is_due || template.poll_outdated());
        self.etc.refresh();
    }

    /// Replaces a template that [`Self::refresh`] has dropped.
    pub fn renew_template(&mut self, runs_dir: &Path, group: Option<&RunGroup>) {
        if self.clones_views && self.template.is_none() {
            self.template = self.build_template(runs_dir, group);
        }
    }

    fn build_template(&self, runs_dir: &Path, group: Option<&RunGroup>) -> Option<Template> {
        // The operator's folders are left out, so that only runs keep their file systems in use.
        let shared = [SYSTEM, &view::DEVICES[..], &[ETC][..]].concat();
        Template::build(self.plain_view(runs_dir, group), &shared).ok()
    }

    /// The view of a run without an image, devices or mounts, with `folder` in place of its own folders.
    fn plain_view(&self, folder: &Path, group: Option<&RunGroup>) -> View {
        let renamed = vec![(self.etc.copy.clone(), ETC.into())];
        let mut own =
            Own { work: Some(folder.into()), tmp: folder.into(), var_tmp: folder.into(), renamed, ..Own::default() };
        if let Some(group) = group {
            show_cgroup(&mut own, group.folders());
        }
        View::plan(own, self.readable(), &self.hidden_paths)
    }

    /// Whether the node's secrets are safe from runs.
    pub fn isolates(&self) -> bool {
        self.isolates
    }

    pub fn has_namespaces(&self) -> bool {
        self.namespaces.is_ok()
    }

    /// Describes the isolation, for health notes.
    pub fn describe(&self) -> Vec<String> {
        let root = self.ids.0.is_root();
        let is_abi_1 = has_landlock(ABI::V1) && !has_landlock(ABI::V2);
        let no_renames = Warning::new(
            "runs cannot rename or link a file into another folder: this kernel has only Landlock ABI 1",
            "use Linux 5.19 or later; or give runs a mount namespace and /proc, and leave `isolation` at its default",
        )
        .to_string();
        let notes = [
            (root, "each run has a user id of its own"),
            (!root, "not root: runs share the node's user id"),
            (self.has_namespaces(), "runs see only their folder and the system (mount namespace)"),
            (self.landlock, "runs read only their folder and the system's libraries and programs (Landlock)"),
            (!self.landlock && !is_abi_1, "no Landlock in this kernel"),
            (!self.landlock && is_abi_1, "no Landlock: this kernel's ABI 1 would refuse renames between folders"),
            (self.landlock && is_abi_1, no_renames.as_str()),
            (matches!(self.filter, Ok(Some(_))), "system calls are filtered (seccomp)"),
            (!self.isolates, "runs are refused: this machine cannot provide the required isolation"),
        ];
        let shared = self.shared_images.iter().map(|why| {
            format!("runs can write their image's files but do not own them: no id-mapped overlays (Linux 5.19): {why}")
        });
        let of_filter = self.filter_gap().or_else(|| self.options.filter_advice()).map(|warning| warning.to_string());

        let notes = notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned());
        notes.chain(shared).chain(of_filter).collect()
    }

    /// Set if runs are refused because their system calls cannot be filtered.
    fn filter_gap(&self) -> Option<Warning> {
        let why = self.filter.as_ref().err()?;
        Some(Warning::new(
            format!("filter_syscalls is set, but this machine cannot filter system calls ({why})"),
            "use a kernel with CONFIG_SECCOMP_FILTER, or set filter_syscalls = false",
        ))
    }

    /// Irreversibly filters this process's system calls, if that is turned on. Create all namespaces first.
    pub fn filter_syscalls(&self) -> io::Result<()> {
        match &self.filter {
            Ok(filter) => filter.iter().try_for_each(Filter::apply),
            Err(why) => Err(io::Error::other(why.clone())),
        }
    }

    /// Why runs get no namespaces, if they get none.
    pub fn namespaces_gap(&self) -> Option<Warning> {
        let why = self.namespaces.as_ref().err()?;
        Some(if self.ids.0.is_root() {
            Warning::new(
                format!(
                    "runs have no mount namespace ({why}): they can reach the machine's Unix sockets, and may be able \
                    to exceed their storage limit"
                ),
                "give the node CAP_SYS_ADMIN and CAP_SYS_PTRACE, and do not set RestrictNamespaces= in its systemd unit",
            )
        } else {
            let signals = if has_scopes() { "" } else { ", kill the node" };
            Warning::new(
                format!(
                    "runs have no mount namespace ({why}): they can change the modes of the node's files, reach its \
                    user's Unix sockets{signals} and exceed their storage limit"
                ),
                "run the node as root, or allow user namespaces (sysctl user.max_user_namespaces above 0; on Ubuntu, the \
                AppArmor profile of docs/operate/install.md)",
            )
        })
    }

    /// Set if runs can see other processes.
    pub fn proc_gap(&self) -> Option<Warning> {
        (self.namespaces == Ok(false) && !self.landlock).then(|| {
            Warning::new(
                "runs can read the command lines of other processes: /proc cannot be mounted, and there is no Landlock",
                "do not mask parts of /proc in the node's container or systemd unit, or enable Landlock",
            )
        })
    }

    /// Set if runs in the machine's network can connect to abstract Unix sockets as the node's user.
    pub fn abstract_sockets_gap(&self) -> Option<Warning> {
        (!self.ids.0.is_root() && !has_scopes()).then(|| {
            Warning::new(
                "runs with network = \"host\" can connect to abstract Unix sockets as the node's user",
                "set the pool's network to \"outbound\" or \"none\", run the node as root, or use Linux 6.12 or later \
                with Landlock",
            )
        })
    }

    /// Moves the supervisor into its run's namespaces. Fails rather than give a run more than `network`.
    pub fn enter_namespaces(&self, network: Network) -> io::Result<Namespaces> {
        if let Some(Warning { problem, .. }) = self.filter_gap() {
            return Err(io::Error::other(problem));
        }

        let gap = self.namespaces_gap();
        if network == Network::Host && gap.is_some() {
            return Ok(Namespaces::default());
        }
        match gap.or_else(|| network.missing()) {
            None => Namespaces::enter(network, &self.options),
            Some(Warning { problem, .. }) => {
                Err(io::Error::other(format!("the pool has network = \"{}\", but: {problem}", network.as_str())))
            }
        }
    }

    fn readable(&self) -> impl Iterator<Item = &Path> {
        SYSTEM.iter().map(Path::new).chain(self.read_paths.iter().map(PathBuf::as_path))
    }

    /// Replaces the root of this process. Call this before dropping privileges.
    pub fn enter_view(&self, child: &Child<'_>) -> io::Result<Inside> {
        let work = shared::work_of(child.folder);
        let [tmp, var_tmp] = [folder::TMP, folder::VAR_TMP].map(|name| child.folder.path(name));
        if !self.has_namespaces() {
            let readable = self.read_paths.clone();
            let variables = if self.landlock { self.etc.variables() } else { Vec::new() };
            return Ok(Inside { work, tmp, readable, variables, own_proc: false, in_image: false });
        }
        let ids = child.record.uid.map_or(self.ids, |id| (Uid::from_raw(id), Gid::from_raw(id)));
        let mut own = Own {
            work: Some(work),
            // Release 0.1.0 made no such folder.
            var_tmp: if var_tmp.exists() { var_tmp } else { tmp.clone() },
            tmp,
            shm_bytes: child.record.request.need.memory_bytes.max(SHM_BYTES_MIN),
            files: environment::own_files(child.record, ids, child.network),
            renamed: vec![(self.etc.copy.clone(), ETC.into())],
            mounts: child.record.options.mounts.clone(),
            ..Own::default()
        };
        if let Some(group) = child.group {
            show_cgroup(&mut own, group.folders());
            // Without this namespace, /proc/self/cgroup still names the right folders by their longer paths.
            let _ = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWCGROUP);
        }
        let grant = &child.record.grant;
        own.renamed.extend(grant.nodes.iter().map(|node| (node.source.clone(), node.target.clone())));
        if let Some(id) = child.record.uid {
            own.mounts.iter().filter(|mount| mount.writable).try_for_each(|mount| idmap::lend(&mount.source, id))?;
        }
        if child.is_command {
            layers::add(child.folder, child.record.uid, &mut own.mounts)?;
            own.mounts.splice(..0, shared::mounts(child.folder, child.record)?);
        }
        if let Some(image) = child.image {
            image::mount_overlay(child, image, &mut own)?;
        }
        let readable = self.readable().chain(grant.readable.iter().map(PathBuf::as_path));
        let view = View::plan(own, readable, &self.hidden_paths);
        let own_proc = match &self.template {
            // A transfer has closed the descriptors that it inherited, including the template's.
            Some(template) if child.is_command && template.enter(&view)? => true,
            _ => view.enter()?,
        };
        let in_image = child.image.is_some();
        if in_image {
            if !own_proc {
                return Err(io::Error::other("an image needs a /proc of its own, which this machine does not allow"));
            }
            image::enter(child, ids, &self.read_paths)?;
        }
        Ok(Inside {
            work: view::WORK.into(),
            tmp: view::TMP.into(),
            readable: self.read_paths.clone(),
            variables: Vec::new(),
            own_proc,
            in_image,
        })
    }

    /// For a node that is not root: enters a user namespace that has no rights over the run's other namespaces or the
    /// node's processes. Returns whether it did; that is optional only on a machine without namespaces.
    pub fn enter_user(&self) -> io::Result<bool> {
        match enter_user_namespace(self.ids.0, self.ids.1) {
            Err(error) if self.has_namespaces() => Err(error),
            entered => Ok(entered.is_ok()),
        }
    }

    /// Irreversibly restricts this process to its folders and the system paths, using Landlock.
    pub fn close(&self, inside: &Inside, grant: &Grant) -> io::Result<()> {
        if !self.landlock {
            return Ok(());
        }
        let (all, read) = (AccessFs::from_all(RIGHTS), AccessFs::from_read(RIGHTS));
        let device = AccessFs::ReadFile | AccessFs::WriteFile | AccessFs::IoctlDev;
        let mut paths: Vec<_> = self.readable().map(|path| (path, read)).collect();
        paths.extend(view::DEVICES.map(|path| (Path::new(path), device)));
        paths.extend(grant.readable.iter().map(|path| (path.as_path(), read)));
        let nodes = grant.nodes.iter().map(|node| if self.has_namespaces() { &node.target } else { &node.source });
        paths.extend(nodes.map(|path| (path.as_path(), device)));
        // The image is the run's own copy. What it shares with the machine is mounted read-only.
        paths.extend(inside.in_image.then_some((Path::new("/"), all)));
        paths.extend([(inside.work.as_path(), all), (inside.tmp.as_path(), all)]);
        if self.has_namespaces() {
            paths.push((Path::new(view::PTS), device | AccessFs::ReadDir));
            paths.extend([view::VAR_TMP, view::SHM, view::MQUEUE].map(|path| (Path::new(path), all)));
            paths.extend([ETC, view::OWN_ETC, CGROUPS].map(|path| (Path::new(path), read)));
        } else {
            paths.extend(self.etc.public.iter().map(|path| (path.as_path(), read)));
        }
        if inside.own_proc {
            paths.push((Path::new("/"), AccessFs::ReadDir.into()));
            // Programs write there to name their threads, for example.
            paths.push((Path::new("/proc"), read | AccessFs::WriteFile | AccessFs::Truncate));
        } else {
            // This covers only the main process's entry; its children cannot read their own.
            paths.extend(PROC.iter().chain(&["/proc/self"]).map(|path| (Path::new(path), read)));
        }
        let mut set = Ruleset::default()
            .handle_access(all)
            .and_then(|set| set.scope(Scope::from_all(ABI::V6)))
            .and_then(|set| set.create())
            .map_err(io::Error::other)?
            .no_new_privs(true);
        for (fd, rights) in paths.into_iter().filter_map(|(path, rights)| rule(path, rights)) {
            set = set.add_rule(PathBeneath::new(fd, rights)).map_err(io::Error::other)?;
        }
        let status = set.restrict_self().map_err(io::Error::other)?;
        if status.ruleset == RulesetStatus::NotEnforced {
            return Err(io::Error::other("Landlock was detected but is not enforced"));
        }
        Ok(())
    }
}

/// Shows a run its own cgroup as the root of each hierarchy, as in a container, so that runtimes find its limits.
fn show_cgroup(own: &mut Own, folders: Vec<(PathBuf, PathBuf)>) {
    let v1 = folders.iter().all(|(_, mount)| mount != Path::new(CGROUPS));
    own.renamed.extend(folders);
    let groups = if v1 { std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default() } else { String::new() };
    // Java ignores all limits unless these hierarchies are mounted as well.
    for name in ["cpu", "cpuacct", "cpuset"].into_iter().filter(|_| v1) {
        let mount = Path::new(CGROUPS).join(name);
        if let Ok(content) = mount.read_link() {
            own.links.push((mount, content));
        } else if name != "cpu" {
            let group = groups.lines().find_map(|line| line.split_once(&format!(":{name}:/")));
            let folder = group.map(|(_, path)| mount.join(path)).filter(|folder| folder.is_dir());
            own.renamed.extend(folder.map(|folder| (folder, mount)));
        }
    }
}

fn rule(path: &Path, rights: BitFlags<AccessFs>) -> Option<(PathFd, BitFlags<AccessFs>)> {
    let is_dir = std::fs::metadata(path).ok()?.is_dir();
    let fd = PathFd::new(path).ok()?;
    Some((fd, if is_dir { rights } else { rights & FILE_RIGHTS }))
}

/// Whether Landlock is enabled with at least `abi`, tested by creating a ruleset.
fn has_landlock(abi: ABI) -> bool {
    Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(AccessFs::from_all(abi))
        .and_then(Ruleset::create)
        .is_ok()
}

/// Whether Landlock can confine a run's signals and abstract Unix sockets to its own processes.
fn has_scopes() -> bool {
    Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .scope(Scope::from_all(ABI::V6))
        .and_then(Ruleset::create)
        .is_ok()
}

/// Takes the steps of a real run, with `folder` as the run's. Returns whether the run would get its own `/proc`.
fn probe(folder: &Path, (uid, gid): (Uid, Gid)) -> Result<bool, String> {
    in_child(|| {
        let mut namespaces = Namespaces::enter(Network::Host, &SandboxOptions::default())?;
        let entered = in_child(|| {
            let own = Own { work: Some(folder.into()), tmp: folder.into(), var_tmp: folder.into(), ..Own::default() };
            let own_proc = View::plan(own, SYSTEM.iter().map(Path::new), &[]).enter()?;
            if !uid.is_root() {
                enter_user_namespace(uid, gid)?;
            }
            Ok(own_proc)
        });
        if let Some(init) = namespaces.close() {
            let _ = nix::sys::wait::waitpid(init, None);
        }
        entered.map_err(io::Error::other)
    })
}

/// Compiles the system call filter, and tries it.
fn probe_filter() -> Result<Filter, String> {
    let filter = Filter::native().map_err(|error| error.to_string())?;
    in_child(|| {
        nix::sys::prctl::set_no_new_privs()?;
        filter.apply()
    })?;
    Ok(filter)
}

/// Calls `step` in a child process, because entering a namespace cannot be undone.
fn in_child<T: Serialize + DeserializeOwned>(step: impl FnOnce() -> io::Result<T>) -> Result<T, String> {
    let (reader, writer) = io::pipe().map_err(|error| error.to_string())?;
    let Some(pid) = sys::fork().map_err(|error| error.to_string())? else {
        let _ = serde_json::to_writer(writer, &step().map_err(|error| error.to_string()));
        sys::exit_now(0)
    };
    drop(writer);
    let result = serde_json::from_reader(reader);
    let status = nix::sys::wait::waitpid(pid, None);
    result.unwrap_or_else(|_| Err(format!("the probe ended without a result: {status:?}")))
}
