//! The `/etc` of runs: a copy of the machine's world-readable configuration, shared by all runs.
//!
//! Mounting the real folder would show a run whatever the node's user can read, and a mount that covers a private file
//! disappears when that file is replaced. The launcher updates the copy in place, one rename for each file.

use super::environment::OWN_FILES;
use super::view::OWN_ETC;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

pub(super) const ETC: &str = "/etc";
/// The copy is updated at this interval, and before a run if an entry of `/etc` itself was added or replaced.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// A larger file is not configuration.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// Prefixes of paths in `/etc` that configure the machine's services, and often hold credentials whatever their mode.
const PRIVATE: [&str; 16] = [
    "NetworkManager",
    "apt/auth.conf",
    "causeway",
    "cloud",
    "containers",
    "cron",
    "default/causeway",
    "docker",
    "environment",
    "fstab",
    "kubernetes",
    "netplan",
    "rancher",
    "sysconfig/causeway",
    "systemd",
    "wireguard",
];
/// `/etc/profile` resets `PATH`.
const PROFILE: (&str, &str) = ("profile.d/causeway.sh", "PATH=\"$HOME/.local/bin:$PATH\"\n");

/// The copy, and what belongs in it.
pub(super) struct Etc {
    source: PathBuf,
    pub copy: PathBuf,
    hidden: Vec<PathBuf>,
    /// The operator's `readable` paths.
    granted: Vec<PathBuf>,
    /// For a machine without namespaces: the machine's files and folders that contain nothing private.
    pub public: Vec<PathBuf>,
    /// The modification time of `source` at the last complete update.
    copied: Option<SystemTime>,
    pub refresh_at: Instant,
}

impl Etc {
    pub fn new(source: &Path, copy: PathBuf, hidden: &[PathBuf], readable: &[PathBuf]) -> Self {
        Self {
            source: source.to_owned(),
            copy,
            hidden: hidden.to_vec(),
            granted: readable.iter().filter_map(|path| path.canonicalize().ok()).collect(),
            public: Vec::new(),
            copied: None,
            refresh_at: Instant::now(),
        }
    }

    /// Updates the copy if that is due. If it is not, this takes one system call.
    pub fn refresh(&mut self) {
        let modified = self.source.metadata().and_then(|meta| meta.modified()).ok();
        if self.copied == modified && Instant::now() < self.refresh_at {
            return;
        }
        let mut public = Vec::new();
        let copied = self.folder(Path::new(""), &mut public).and_then(|_| self.add_own());
        if let Err(error) = &copied {
            eprintln!("run-supervisor: failed to copy {ETC} for runs: {error}");
        }
        (self.public, self.copied) = (public, copied.ok().and(modified));
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;
    }

    fn is_shown(&self, path: &Path, meta: &Metadata) -> bool {
        let source = self.source.join(path);
        let named = self.granted.iter().any(|granted| granted.starts_with(&source));
        let private = PRIVATE.iter().any(|prefix| path.as_os_str().as_encoded_bytes().starts_with(prefix.as_bytes()));
        if self.hidden.contains(&source) || (private && !named) {
            return false;
        }
        // Without root, a run has the node's user id, and so can read all of a granted path that the node can.
        let granted = || self.granted.iter().any(|path| source.starts_with(path)) && !nix::unistd::geteuid().is_root();
        if meta.is_dir() {
            meta.mode() & 0o005 == 0o005 || named || granted()
        } else {
            meta.is_symlink()
                || (meta.is_file() && meta.len() <= FILE_BYTES_MAX && (meta.mode() & 0o004 != 0 || granted()))
        }
    }

    /// Updates the copy of the folder `path`. Returns whether nothing in it was left out.
    fn folder(&self, path: &Path, public: &mut Vec<PathBuf>) -> io::Result<bool> {
        let copy = self.copy.join(path);
        let mut stale = entries(&copy)?;
        let (mut whole, first) = (true, public.len());
        for entry in self.source.join(path).read_dir().into_iter().flatten().flatten() {
            let path = path.join(entry.file_name());
            let Some(meta) = entry.metadata().ok().filter(|meta| self.is_shown(&path, meta)) else {
                whole = false;
                continue;
            };
            stale.remove(&entry.file_name());
            if meta.is_dir() {
                whole &= self.folder(&path, public)?;
                continue;
            }
            if !is_own(&path) {
                self.file(&path, &meta)?;
            }
            // A Landlock rule for a link would open its target.
            if meta.is_file() || path == Path::new("resolv.conf") {
                public.push(entry.path());
            }
        }
        for name in stale.iter().filter(|name| !is_own(&path.join(name))) {
            remove(&copy.join(name))?;
        }
        if whole {
            public.truncate(first);
            public.push(self.source.join(path));
        }
        Ok(whole)
    }

    fn file(&self, path: &Path, meta: &Metadata) -> io::Result<()> {
        let (source, copy) = (self.source.join(path), self.copy.join(path));
        if meta.is_symlink() {
            return source.read_link().map_or(Ok(()), |target| link(&target, &copy));
        }
        let mode = (meta.mode() & 0o111) | 0o644;
        let stamp = |meta: &Metadata| (meta.is_file(), meta.len(), meta.modified().ok(), meta.mode() & 0o111);
        if copy.symlink_metadata().is_ok_and(|old| stamp(&old) == stamp(meta)) {
            return Ok(());
        }
        let Ok(source) = File::open(source) else { return remove(&copy) };
        replace(&copy, |draft| {
            let mut file = File::create_new(draft)?;
            io::copy(&mut source.take(FILE_BYTES_MAX), &mut file)?;
            file.set_permissions(Permissions::from_mode(mode))?;
            file.set_modified(meta.modified()?)
        })
    }

    fn add_own(&self) -> io::Result<()> {
        OWN_FILES.iter().try_for_each(|name| link(&Path::new(OWN_ETC).join(name), &self.copy.join(name)))?;
        let profile = self.copy.join(PROFILE.0);
        if profile.exists() || !self.copy.join("profile.d").symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
            return Ok(());
        }
        replace(&profile, |draft| {
            fs::write(draft, PROFILE.1)?;
            fs::set_permissions(draft, Permissions::from_mode(0o644))
        })
    }
}

fn is_own(path: &Path) -> bool {
    OWN_FILES.iter().chain([&PROFILE.0]).any(|own| path == Path::new(own))
}

/// Lists a folder of the copy, which is created if necessary.
fn entries(folder: &Path) -> io::Result<BTreeSet<OsString>> {
    // Without its final slash, so that a link is not followed.
    let folder = folder.components().as_path();
    if folder.symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
        return folder.read_dir()?.map(|entry| Ok(entry?.file_name())).collect();
    }
    remove(folder)?;
    fs::create_dir(folder)?;
    fs::set_permissions(folder, Permissions::from_mode(0o755))?;
    Ok(BTreeSet::new())
}

fn link(target: &Path, path: &Path) -> io::Result<()> {
    if path.read_link().is_ok_and(|old| old == target) {
        return Ok(());
    }
    replace(path, |draft| symlink(target, draft))
}

fn replace(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let draft = path.with_file_name(format!(".draft-{}", std::process::id()));
    create(&draft)?;
    // The rename fails if a folder has become a file.
    fs::rename(&draft, path).or_else(|_| remove(path).and_then(|()| fs::rename(&draft, path)))
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_has_only_public_files_and_follows_changes() {
        let dir = tempfile::tempdir().unwrap();
        let (source, copy) = (dir.path().join("source"), dir.path().join("copy"));
        let write = |path: &str, mode: u32| {
            let file = source.join(path);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::set_permissions(file.parent().unwrap(), Permissions::from_mode(0o755)).unwrap();
            fs::write(&file, path).unwrap();
            fs::set_permissions(file, Permissions::from_mode(mode)).unwrap();
        };
        let files = ["pip.conf", "ssl/openssl.cnf", "fonts/a", "ssl/key", "causeway/node.toml", "own.toml", "shut/a"];
        files.iter().for_each(|path| write(path, if *path == "ssl/key" { 0o640 } else { 0o644 }));
        fs::set_permissions(source.join("shut"), Permissions::from_mode(0o750)).unwrap();
        let mut etc = Etc::new(&source, copy.clone(), &[source.join("own.toml")], &[]);
        etc.refresh();
        assert_eq!(files.map(|path| copy.join(path).exists()), [true, true, true, false, false, false, false]);
        etc.public.sort();
        assert_eq!(etc.public, ["fonts", "pip.conf", "ssl/openssl.cnf"].map(|path| source.join(path)));

        write("pip.conf", 0o600);
        fs::write(source.join("ssl/openssl.cnf"), "new").unwrap();
        fs::remove_dir_all(source.join("fonts")).unwrap();
        symlink("ssl", source.join("fonts")).unwrap();
        etc.refresh_at = Instant::now();
        etc.refresh();
        assert_eq!(fs::read_to_string(copy.join("fonts/openssl.cnf")).unwrap(), "new");
        assert!(!copy.join("pip.conf").exists() && copy.join("passwd").is_symlink());
    }
}
