//! The `/etc` of runs: a copy of the machine's files that `list` or the operator names, shared by all runs.
//!
//! Mounting the real folder would show a run whatever the node's user can read, and a mount that covers a private file
//! disappears when that file is replaced. The launcher updates the copy in place, one rename for each file.

mod list;

use super::environment::OWN_FILES;
use super::view::OWN_ETC;
use list::{Listing, is_private_key, listing};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

pub(super) const ETC: &str = "/etc";
/// The copy is updated at this interval, and before a run if an entry of `/etc` itself was added or replaced.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// A larger file is not configuration.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The path and content of the profile that runs get in place of the machine's.
const PROFILE: (&str, &str) = ("profile", include_str!("profile.sh"));
/// Added instead if the operator has granted the machine's profile, which resets `PATH`.
const PATH_SCRIPT: (&str, &str) = ("profile.d/causeway.sh", "PATH=\"$HOME/.local/bin:$PATH\"\n");
/// Files that these programs refuse to start with if they exist but cannot be read, each with a variable that skips it.
const SKIPPED: [(&str, (&str, &str)); 2] =
    [("gitconfig", ("GIT_CONFIG_NOSYSTEM", "1")), ("wgetrc", ("SYSTEM_WGETRC", "/dev/null"))];

/// The copy, and what belongs in it.
pub(super) struct Etc {
    source: PathBuf,
    pub copy: PathBuf,
    hidden: Vec<PathBuf>,
    /// The paths below `source` that the operator has named.
    granted: Vec<PathBuf>,
    /// The paths that NCCL's settings name, such as a topology.
    of_nccl: Vec<PathBuf>,
    /// For a machine without namespaces: the machine's files and folders that contain nothing private.
    pub public: Vec<PathBuf>,
    /// The modification time of `source` at the last complete update.
    copied: Option<SystemTime>,
    pub refresh_at: Instant,
}

impl Etc {
    pub fn new(source: &Path, copy: PathBuf, hidden: &[PathBuf], readable: &[PathBuf]) -> Self {
        // A link is granted together with its target. `/` and `/etc` grant nothing, since they would expose every service.
        let targets = readable.iter().filter_map(|path| path.canonicalize().ok());
        let mut granted: Vec<_> =
            readable.iter().cloned().chain(targets).filter(|path| is_below(path, source)).collect();
        if granted.contains(&source.join(PROFILE.0)) {
            granted.push(source.join(PATH_SCRIPT.0));
        }

        Self {
            source: source.to_owned(),
            copy,
            hidden: hidden.to_vec(),
            granted,
            of_nccl: Vec::new(),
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

        let settings = fs::read_to_string(self.source.join("nccl.conf")).unwrap_or_default();
        let values = settings.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
        self.of_nccl =
            values.map(|(_, value)| value.into()).filter(|path: &PathBuf| is_below(path, &self.source)).collect();

        let mut public = Vec::new();
        let copied = self.folder(Path::new(""), &mut public).and_then(|_| self.add_own());
        if let Err(error) = &copied {
            eprintln!("run-supervisor: failed to copy {ETC} for runs: {error}");
        }
        (self.public, self.copied) = (public, copied.ok().and(modified));
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;
    }

    /// For a machine without namespaces, whose runs see the files that they cannot read: the variables that skip those.
    pub fn variables(&self) -> Vec<(&'static str, &'static str)> {
        let closed = SKIPPED.into_iter().filter(|(name, _)| !self.is_granted(&self.source.join(name)));
        closed.map(|(_, variable)| variable).collect()
    }

    fn is_granted(&self, source: &Path) -> bool {
        // A granted folder, such as `/etc/default`, does not include the node's own settings.
        let is_nodes = |rest: &Path| rest.iter().any(|name| name.as_encoded_bytes().starts_with(b"causeway"));
        self.granted.iter().any(|granted| source.strip_prefix(granted).is_ok_and(|rest| !is_nodes(rest)))
    }

    fn is_shown(&self, path: &Path, meta: &Metadata) -> bool {
        let source = self.source.join(path);
        if self.hidden.contains(&source) {
            return false;
        }

        let is_granted = self.is_granted(&source);
        let leads_to_granted = self.granted.iter().any(|granted| granted.starts_with(&source));
        let is_named = is_granted || leads_to_granted || self.of_nccl.iter().any(|named| named.starts_with(&source));
        let needed = if meta.is_file() { Listing::Listed } else { Listing::Above };
        if !is_named && listing(path) < needed {
            return false;
        }

        // Without root, a run has the node's user id, and so can read all of a granted path that the node can.
        let ignores_mode = is_granted && !nix::unistd::geteuid().is_root();
        if meta.is_dir() {
            meta.mode() & 0o005 == 0o005 || leads_to_granted || ignores_mode
        } else {
            meta.is_symlink()
                || (meta.is_file() && meta.len() <= FILE_BYTES_MAX && (meta.mode() & 0o004 != 0 || ignores_mode))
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
            if !self.is_own(&path) && !self.file(&path, &meta)? {
                whole = false;
                continue;
            }
            // A Landlock rule for a link would open its target.
            if meta.is_file() || path == Path::new("resolv.conf") {
                public.push(entry.path());
            }
        }
        for name in stale.iter().filter(|name| !self.is_own(&path.join(name))) {
            remove(&copy.join(name))?;
        }
        if whole {
            public.truncate(first);
            public.push(self.source.join(path));
        }
        Ok(whole)
    }

    /// Updates the copy of a file or link. Returns whether runs get it.
    fn file(&self, path: &Path, meta: &Metadata) -> io::Result<bool> {
        let (source, copy) = (self.source.join(path), self.copy.join(path));
        if meta.is_symlink() {
            return source.read_link().map_or(Ok(()), |target| link(&target, &copy)).map(|()| true);
        }

        // A copy that an earlier launcher made may have been granted then, so its content is checked again.
        let stamp = |meta: &Metadata| (meta.is_file(), meta.len(), meta.modified().ok(), meta.mode() & 0o111);
        if self.copied.is_some() && copy.symlink_metadata().is_ok_and(|old| stamp(&old) == stamp(meta)) {
            return Ok(true);
        }

        let mut content = Vec::new();
        let read = File::open(&source).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut content));
        if read.is_err() || (is_private_key(path, &content) && !self.granted.contains(&source)) {
            return remove(&copy).map(|()| false);
        }

        replace(&copy, |draft| {
            let mut file = File::create_new(draft)?;
            file.write_all(&content)?;
            file.set_permissions(Permissions::from_mode((meta.mode() & 0o111) | 0o644))?;
            file.set_modified(meta.modified()?)
        })?;
        Ok(true)
    }

    fn own_script(&self) -> (&'static str, &'static str) {
        if self.is_granted(&self.source.join(PROFILE.0)) { PATH_SCRIPT } else { PROFILE }
    }

    fn is_own(&self, path: &Path) -> bool {
        OWN_FILES.iter().chain([&self.own_script().0]).any(|own| path == Path::new(own))
    }

    fn add_own(&self) -> io::Result<()> {
        OWN_FILES.iter().try_for_each(|name| link(&Path::new(OWN_ETC).join(name), &self.copy.join(name)))?;

        let (name, content) = self.own_script();
        let script = self.copy.join(name);
        let has_folder = script.parent().is_some_and(|folder| folder.symlink_metadata().is_ok_and(|it| it.is_dir()));
        if !has_folder || fs::read(&script).is_ok_and(|old| old == content.as_bytes()) {
            return Ok(());
        }
        replace(&script, |draft| {
            fs::write(draft, content)?;
            fs::set_permissions(draft, Permissions::from_mode(0o644))
        })
    }
}

fn is_below(path: &Path, folder: &Path) -> bool {
    path != folder && path.starts_with(folder)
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

    const KEY: &str = "-----BEGIN CERTIFICATE-----\r\n-----BEGIN RSA PRIVATE KEY-----\r\n";

    fn write(source: &Path, path: &str, content: &str, mode: u32) {
        let file = source.join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        for folder in file.ancestors().skip(1).take_while(|folder| *folder != source) {
            fs::set_permissions(folder, Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(&file, content).unwrap();
        fs::set_permissions(file, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn the_copy_has_only_listed_public_files_and_follows_changes() {
        let dir = tempfile::tempdir().unwrap();
        let (source, copy) = (dir.path().join("source"), dir.path().join("copy"));
        let shown = ["fonts/a", "mime.types", "ssl/certs/ca.pem", "ssl/openssl.cnf", "topology.xml"];
        let left_out = ["pip.conf", "profile.d/proxy.sh", "ssl/certs/own.pem", "ssl/certs/a.p12", "rdma/a"];
        shown.iter().chain(&left_out).for_each(|path| write(&source, path, "text", 0o644));
        write(&source, "ssl/certs/closed.pem", "text", 0o640);
        write(&source, "ssl/certs/server.pem", KEY, 0o644);
        write(&source, "profile", "export https_proxy=secret", 0o644);
        write(&source, "nccl.conf", &format!("NCCL_TOPO_FILE={}/topology.xml\n", source.display()), 0o644);
        fs::set_permissions(source.join("rdma"), Permissions::from_mode(0o750)).unwrap();

        let mut etc =
            Etc::new(&source, copy.clone(), &[source.join("ssl/certs/own.pem")], std::slice::from_ref(&source));
        etc.refresh();
        assert_eq!(shown.map(|path| copy.join(path).exists()), [true; 5]);
        assert_eq!(left_out.map(|path| copy.join(path).exists()), [false; 5]);
        assert_eq!(copy.join("ssl/certs").read_dir().unwrap().count(), 1);
        assert_eq!(fs::read_to_string(copy.join("profile")).unwrap(), PROFILE.1);

        etc.public.sort();
        let public = ["fonts", "mime.types", "nccl.conf", "ssl/certs/ca.pem", "ssl/openssl.cnf", "topology.xml"];
        assert_eq!(etc.public, public.map(|path| source.join(path)));

        write(&source, "mime.types", "text", 0o600);
        write(&source, "ssl/openssl.cnf", "new", 0o644);
        fs::remove_dir_all(source.join("fonts")).unwrap();
        symlink("ssl", source.join("fonts")).unwrap();
        etc.refresh_at = Instant::now();
        etc.refresh();
        assert_eq!(fs::read_to_string(copy.join("fonts/openssl.cnf")).unwrap(), "new");
        assert!(!copy.join("mime.types").exists() && copy.join("passwd").is_symlink());
    }

    #[test]
    fn granted_paths_are_added_until_the_grant_ends() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().canonicalize().unwrap().join("source");
        let copy = dir.path().join("copy");
        for path in ["site/pip.conf", "site/other", "default/tool", "default/causeway", "profile", "profile.d/proxy.sh"]
        {
            write(&source, path, "text", 0o644);
        }
        write(&source, "ssl/client.pem", KEY, 0o644);
        symlink("site/pip.conf", source.join("pip.conf")).unwrap();

        let granted = ["pip.conf", "default/tool", "ssl/client.pem", PATH_SCRIPT.0];
        let readable = ["pip.conf", "default", "ssl/client.pem", "profile"].map(|path| source.join(path));
        Etc::new(&source, copy.clone(), &[], &readable).refresh();
        assert_eq!(granted.map(|path| copy.join(path).exists()), [true; 4]);
        assert_eq!(
            ["site/other", "default/causeway", "profile.d/proxy.sh"].map(|path| copy.join(path).exists()),
            [false; 3]
        );
        assert_eq!(fs::read_to_string(copy.join("profile")).unwrap(), "text");

        Etc::new(&source, copy.clone(), &[], &[]).refresh();
        assert_eq!(granted.map(|path| copy.join(path).exists()), [false; 4]);
        assert_eq!(fs::read_to_string(copy.join("profile")).unwrap(), PROFILE.1);
    }
}
