//! Confines the effects of a hostile input to a temporary folder, even if the product's guards fail.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The empty folder into which an archive is unpacked.
pub const ROOT: &str = "/runs/root";

/// A file, folder or link.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The type and the permissions.
    pub mode: u32,
    /// A file's content or a link's target.
    pub content: Vec<u8>,
    pub owner: (u32, u32),
    /// The number of a file's names.
    pub names: u64,
}

/// Everything below `folder` apart from `except`, by relative path. Follows no link.
pub fn tree(folder: &str, except: &str) -> BTreeMap<PathBuf, Entry> {
    let (mut found, mut folders) = (BTreeMap::new(), vec![PathBuf::from(folder)]);
    while let Some(next) = folders.pop() {
        for path in next.read_dir().expect("a folder").flatten().map(|entry| entry.path()) {
            // An archive can nest folders beyond the longest path that a system call takes.
            if path == Path::new(except) || path.as_os_str().len() >= nix::libc::PATH_MAX as usize {
                continue;
            }
            let meta = path.symlink_metadata().expect("it was listed");
            let (content, names) = if meta.is_file() {
                (fs::read(&path).expect("a file"), meta.nlink())
            } else {
                (path.read_link().unwrap_or_default().into_os_string().into_vec(), 1)
            };
            let entry = Entry { mode: meta.mode(), content, owner: (meta.uid(), meta.gid()), names };
            found.insert(path.strip_prefix(folder).expect("below it").to_owned(), entry);
            folders.extend(meta.is_dir().then_some(path));
        }
    }
    found
}

/// Runs `work` on a thread whose root directory is a new temporary folder, which contains only [`ROOT`].
pub fn jailed<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let work = || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_FS)
            .and_then(|()| nix::unistd::chroot(folder.path()))
            .and_then(|()| nix::unistd::chdir("/"))
            .expect("this target needs root, or `unshare --map-current-user --keep-caps`");
        fs::create_dir_all(ROOT).expect("an empty folder");
        work()
    };
    std::thread::scope(|scope| scope.spawn(work).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs `unpack` in a jail, and asserts that nothing outside [`ROOT`] has changed. Then runs `inspect` there.
pub fn confined<T>(unpack: impl FnOnce() -> T + Send, inspect: impl FnOnce(T) -> bool + Send) -> bool {
    jailed(|| {
        fs::write("/runs/secret", "secret").expect("an empty folder");
        fs::set_permissions("/runs/secret", fs::Permissions::from_mode(0o600)).expect("its own file");
        let before = tree("/", ROOT);
        let result = unpack();
        assert_eq!(tree("/", ROOT), before, "the archive reached outside its folder");
        inspect(result)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "reached outside")]
    fn an_escape_is_detected() {
        confined(|| fs::hard_link("/runs/secret", format!("{ROOT}/copy")).unwrap(), |()| true);
    }
}
