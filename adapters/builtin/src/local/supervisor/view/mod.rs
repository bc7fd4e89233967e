//! A run's file system: a read-only root that contains only the run's folders, the system, and a few devices.
//!
//! [`View`] lists what is mounted. To give runs another device or folder, add a [`Bind`].

mod template;

pub(super) use template::Template;

use super::environment::OWN_FILES;
use super::etc::ETC;
use adapter_contract::job::RunMount;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

/// The run's folder, as the run sees it.
pub(super) const WORK: &str = adapter_files::archive::SANDBOX_FOLDER;
/// Temporary folders on disk, which count towards the run's storage.
pub(super) const TMP: &str = "/tmp";
pub(super) const VAR_TMP: &str = "/var/tmp";
/// A tmpfs, which counts towards the run's memory.
pub(super) const SHM: &str = "/dev/shm";
/// The POSIX message queues of the run's IPC namespace.
pub(super) const MQUEUE: &str = "/dev/mqueue";
/// The run's own files of `/etc`, to which links in the shared copy lead.
pub(super) const OWN_ETC: &str = "/run/causeway/etc";
/// Devices that runs may read and write.
pub(super) const DEVICES: [&str; 6] =
    ["/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"];
/// The run's own pseudo-terminals.
pub(super) const PTS: &str = "/dev/pts";
pub(super) const RESOLV_CONF: &str = "/etc/resolv.conf";
const PROC: &str = "/proc";
/// The machine's root while the view is built.
const HOST: &str = "/.host";
const PROC_SYS: &str = "/proc/sys";
const LINKS: [(&str, &str); 7] = [
    ("/run/lock", "/tmp"),
    ("/var/lock", "/tmp"),
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/stdin", "/proc/self/fd/0"),
    ("/dev/stdout", "/proc/self/fd/1"),
    ("/dev/stderr", "/proc/self/fd/2"),
    ("/dev/ptmx", "pts/ptmx"),
];
const PLAIN: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);
const NONE: Option<&str> = None;

/// A file or folder of the machine, mounted with everything below it.
struct Bind {
    /// A path without symbolic links.
    source: PathBuf,
    target: PathBuf,
    /// A device can be written through a read-only mount, so devices do not need this.
    writable: bool,
}

/// The parts of a view that differ between runs.
#[derive(Default)]
pub(super) struct Own {
    /// Mounted as [`WORK`].
    pub work: Option<PathBuf>,
    pub tmp: PathBuf,
    pub var_tmp: PathBuf,
    pub shm_bytes: u64,
    /// The contents of [`OWN_FILES`].
    pub files: [String; 5],
    /// Folders that are mounted read-only under other names, as source and target.
    pub renamed: Vec<(PathBuf, PathBuf)>,
    /// Folders that are mounted on existing folders in `work`.
    pub mounts: Vec<RunMount>,
    /// Writable folders that keep their names.
    pub writable: Vec<PathBuf>,
    /// Symbolic links, as path and content.
    pub links: Vec<(PathBuf, PathBuf)>,
}

/// What a run's root contains.
pub(super) struct View {
    /// An existing folder on which the new root is mounted first.
    stage: PathBuf,
    binds: Vec<Bind>,
    /// Symbolic links, as path and content.
    links: Vec<(PathBuf, PathBuf)>,
    shm_bytes: u64,
    files: [String; 5],
}

impl View {
    /// Plans the view of a run. `readable` paths keep their names; those that do not exist are left out. `hidden`
    /// folders are left out of any readable folder that contains them.
    pub fn plan<'a>(own: Own, readable: impl Iterator<Item = &'a Path>, hidden: &[PathBuf]) -> Self {
        let bind =
            |source: &Path, target: &str, writable| Bind { source: source.into(), target: target.into(), writable };
        let mut binds = Vec::from_iter(own.work.as_ref().map(|work| bind(work, WORK, true)));
        binds.extend([bind(&own.tmp, TMP, true), bind(&own.var_tmp, VAR_TMP, true)]);
        let devices = DEVICES.into_iter().filter(|device| Path::new(device).exists());
        binds.extend(devices.map(|device| bind(Path::new(device), device, false)));
        binds.extend(own.renamed.into_iter().map(|(source, target)| Bind { source, target, writable: false }));
        let target = |mount: &RunMount| Path::new(WORK).join(&mount.path);
        binds.extend(own.mounts.iter().map(|it| Bind {
            source: it.source.clone(),
            target: target(it),
            writable: it.writable,
        }));
        let links = LINKS.map(|(path, content)| (path.into(), content.into())).into_iter().chain(own.links);
        let mut view =
            Self { stage: own.tmp, binds, links: links.collect(), shm_bytes: own.shm_bytes, files: own.files };

        let writable: BTreeSet<PathBuf> = own.writable.iter().filter_map(|path| view.resolve(path)).collect();
        view.binds.extend(writable.into_iter().map(|path| Bind { source: path.clone(), target: path, writable: true }));

        let mut reserved = hidden.to_vec();
        reserved.extend(view.binds.iter().map(|bind| bind.target.clone()));
        reserved.extend(view.links.iter().map(|(path, _)| path.clone()));
        reserved.extend([PROC, PTS, SHM, MQUEUE, OWN_ETC].map(PathBuf::from));
        let mut sources = BTreeSet::new();
        for path in readable.filter(|path| !reserved.iter().any(|other| other == path)) {
            let Some(source) = view.resolve(path) else { continue };
            view.select(source, &reserved, &mut sources);
        }
        for source in sources.iter().filter(|source| !source.ancestors().skip(1).any(|above| sources.contains(above))) {
            view.binds.push(Bind { source: source.clone(), target: source.clone(), writable: false });
        }
        view
    }

    /// Returns the real path of `path` if it exists, and links the two.
    fn resolve(&mut self, path: &Path) -> Option<PathBuf> {
        let source = path.canonicalize().ok()?;
        if source != path && path.is_absolute() {
            self.links.push((path.to_owned(), source.clone()));
        }
        Some(source)
    }

    /// Adds `path` to `sources`. If it contains a reserved path, adds its other entries one by one instead.
    fn select(&mut self, path: PathBuf, reserved: &[PathBuf], sources: &mut BTreeSet<PathBuf>) {
        // Skip /etc: the run's copy of it already contains the readable files.
        if reserved.contains(&path) || path.starts_with(PROC) || path.starts_with(ETC) {
            return;
        }
        if let Ok(content) = path.read_link() {
            self.links.push((path, content));
        } else if reserved.iter().any(|other| other.starts_with(&path)) {
            for entry in path.read_dir().into_iter().flatten().flatten() {
                self.select(entry.path(), reserved, sources);
            }
        } else {
            sources.insert(path);
        }
    }

    /// Enters a new mount namespace and makes the view its root. Needs `CAP_SYS_ADMIN`. Returns whether `/proc` is the
    /// run's own; a container that masks parts of its `/proc` does not allow that.
    pub fn enter(&self) -> io::Result<bool> {
        self.enter_empty_root()?;
        for bind in &self.binds {
            attach(&bind.source, &bind.target).map_err(at("mount", &bind.target))?;
        }

        create_own_folders()?;
        let own_proc = self.mount_kernel_folders()?;
        if !own_proc {
            attach(Path::new(PROC), Path::new(PROC)).map_err(at("mount", PROC))?;
        }

        detach_host()?;
        self.protect()?;
        self.write_own_files()?;
        self.finish_root()?;
        Ok(own_proc)
    }

    /// Enters a new mount namespace, whose root contains only [`HOST`].
    fn enter_empty_root(&self) -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWNS).map_err(at("create a mount namespace", "/"))?;
        mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE).map_err(at("unshare", "/"))?;
        umask(Mode::from_bits_truncate(0o022));
        mount(Some("tmpfs"), &self.stage, Some("tmpfs"), PLAIN, Some("mode=755")).map_err(at("mount", "/"))?;

        // Pivot first, so that no symbolic link in a target can lead to the machine's files.
        let host = below(&self.stage, Path::new(HOST));
        std::fs::create_dir(&host)?;
        nix::unistd::pivot_root(&self.stage, &host).map_err(at("pivot_root to", &self.stage))?;
        Ok(nix::unistd::chdir("/")?)
    }

    /// Mounts the run's own instances of the kernel's file systems. Returns whether `/proc` is among them.
    fn mount_kernel_folders(&self) -> io::Result<bool> {
        let options = Some("newinstance,ptmxmode=0666,mode=0620,max=128");
        mount(Some("devpts"), PTS, Some("devpts"), MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC, options)
            .map_err(at("mount", PTS))?;
        let options = format!("mode=1777,size={}", self.shm_bytes);
        mount(Some("tmpfs"), SHM, Some("tmpfs"), PLAIN, Some(&*options)).map_err(at("mount", SHM))?;
        // The kernel may be built without it.
        let _ = mount(Some("mqueue"), MQUEUE, Some("mqueue"), PLAIN | MsFlags::MS_NOEXEC, NONE);

        let own_proc = mount(Some("proc"), PROC, Some("proc"), PLAIN | MsFlags::MS_NOEXEC, Some("hidepid=2")).is_ok();
        if own_proc {
            // Without root, the run's user owns the settings of its namespaces.
            mount(Some(PROC_SYS), PROC_SYS, NONE, MsFlags::MS_BIND, NONE)
                .and_then(|()| remount_read_only(Path::new(PROC_SYS), PLAIN | MsFlags::MS_NOEXEC))
                .map_err(at("protect", PROC_SYS))?;
        }
        Ok(own_proc)
    }

    fn write_own_files(&self) -> io::Result<()> {
        OWN_FILES
            .iter()
            .zip(&self.files)
            .try_for_each(|(name, text)| std::fs::write(Path::new(OWN_ETC).join(name), text))
    }

    /// Adds the links, and makes the root read-only.
    fn finish_root(&self) -> io::Result<()> {
        for (path, content) in &self.links {
            // This fails if the link is in a mounted folder, which then has it already.
            let _ = path.parent().map(std::fs::create_dir_all);
            let _ = std::os::unix::fs::symlink(content, path);
        }
        remount_read_only(Path::new("/"), PLAIN).map_err(at("protect", "/"))
    }

    /// Makes the machine's files read-only. That takes one call for each mount, including those below a bind.
    fn protect(&self) -> io::Result<()> {
        for (point, flags) in mounts(&std::fs::read("/proc/self/mountinfo")?) {
            let own = self.binds.iter().any(|bind| bind.writable && bind.target == point);
            if own || ["/", PTS, SHM, MQUEUE].map(Path::new).contains(&point.as_path()) || point.starts_with(PROC) {
                continue;
            }
            match remount_read_only(&point, flags) {
                // The mount is covered by another or lies in a closed folder, so the run cannot reach it either.
                Ok(()) | Err(Errno::ENOENT | Errno::EINVAL | Errno::EACCES) => {}
                Err(error) => return Err(at("protect", &point)(error)),
            }
        }
        Ok(())
    }
}

/// Adds the action and its path to an error.
fn at<E: Into<io::Error>>(action: &'static str, path: impl AsRef<Path>) -> impl FnOnce(E) -> io::Error {
    move |error| io::Error::other(format!("cannot {action} {}: {}", path.as_ref().display(), error.into()))
}

pub(super) fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

fn attach(source: &Path, target: &Path) -> io::Result<()> {
    let source = below(Path::new(HOST), source);
    if target.parent().is_some_and(|parent| parent.starts_with(WORK)) {
        // An earlier step of the run may have put a link on the way, which could lead to the machine's files.
        if target.canonicalize()? != target {
            return Err(io::Error::other("the path has become a link"));
        }
    } else {
        create_mount_point(target, source.is_dir())?;
    }
    Ok(mount(Some(&source), target, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?)
}

fn create_mount_point(target: &Path, is_folder: bool) -> io::Result<()> {
    if is_folder {
        return std::fs::create_dir_all(target);
    }
    target.parent().map(std::fs::create_dir_all).transpose()?;
    std::fs::File::create_new(target).map(drop)
}

fn create_own_folders() -> io::Result<()> {
    [PTS, SHM, MQUEUE, PROC, OWN_ETC].into_iter().try_for_each(std::fs::create_dir_all)
}

fn detach_host() -> io::Result<()> {
    umount2(HOST, MntFlags::MNT_DETACH).map_err(at("unmount", HOST))?;
    std::fs::remove_dir(HOST)
}

fn remount_read_only(point: &Path, kept: MsFlags) -> nix::Result<()> {
    mount(
        NONE,
        point,
        NONE,
        MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | kept,
        NONE,
    )
}

/// Parses `mountinfo` into mount points, each with the flags that a remount must repeat.
pub(super) fn mounts(mountinfo: &[u8]) -> impl Iterator<Item = (PathBuf, MsFlags)> {
    mountinfo.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(|byte| *byte == b' ').skip(4);
        let (point, options) = (fields.next()?, fields.next()?);
        let flags = options.split(|byte| *byte == b',').map(|option| match option {
            b"nodev" => MsFlags::MS_NODEV,
            b"noexec" => MsFlags::MS_NOEXEC,
            _ => MsFlags::empty(),
        });
        Some((unescape(point), flags.collect()))
    })
}

/// Decodes the three-digit octal escapes of `mountinfo`.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.push(digits.iter().fold(0, |byte, digit| (byte << 3) | (digit & 7)));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_unescaped_and_keep_their_restrictions() {
        let text = b"31 28 0:28 / /my\\040models\\134x rw,nodev,noexec,relatime - tmpfs tmpfs rw\n";
        let found: Vec<_> = mounts(text).collect();
        assert_eq!(found, [(PathBuf::from("/my models\\x"), MsFlags::MS_NODEV | MsFlags::MS_NOEXEC)]);
    }
}
