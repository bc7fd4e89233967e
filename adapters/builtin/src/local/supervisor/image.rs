//! Makes an image the root of a run, with an overlay for the run's changes.
//!
//! An image is untrusted, and its symbolic links may lead anywhere. So the run first enters its ordinary view, with the
//! overlay mounted in it. Mount points are then created while the overlay holds nothing else, with links resolved
//! inside it. Only after that are the view's folders mounted, and the overlay becomes the root.

use super::child::Child;
use super::environment::{OWN_FILES, passwd_home, with_entry};
use super::view::{self, Own};
use super::{idmap, loader, sys};
use crate::local::container::{Access, IMAGES, Image, OVERLAY};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Gid, Uid, chdir, pivot_root};
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// In the run's [`OVERLAY`] folder: the files that it changed.
pub(super) const UPPER: &str = "upper";
/// Where the overlay and the accelerators' driver files are in the ordinary view.
const ROOT: &str = "/.image";
const DRIVER: &str = "/.driver";
/// The folders of the ordinary view that the run keeps.
const KEPT: [&str; 6] = ["/dev", "/proc", "/sys", view::TMP, view::VAR_TMP, "/run/causeway"];
const LINKS_MAX: u32 = 40;
const TABLE_BYTES_MAX: u64 = 1 << 20;
const PLAIN: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);
const NONE: Option<&str> = None;

/// Mounts the overlay in a new mount namespace, and adds it to the view that is being planned.
pub(super) fn mount_overlay(child: &Child<'_>, image: &Image, own: &mut Own) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
    let folder = child.folder.path(OVERLAY);
    fs::create_dir(&folder)?;
    let is_root = child.record.uid.is_some();
    let stored = format!("../../{IMAGES}/{}", image.folder());
    let owner = child.record.uid.filter(|_| image.access == Access::Owner);
    chdir(&folder)?;
    if let Some(id) = owner {
        // This covers the stored image, in this mount namespace only.
        idmap::owned_by(Path::new(&stored), id)
            .and_then(|mapped| sys::attach_mount(&mapped, Path::new(&stored)))
            .map_err(|error| io::Error::other(format!("cannot give the image's files to the run: {error}")))?;
    }
    let attempt = |more: &str| -> io::Result<()> {
        // The paths are relative because the options have no quoting.
        chdir(&folder)?;
        [UPPER, "work", "root"].into_iter().try_for_each(fs::create_dir_all)?;
        std::os::unix::fs::chown(UPPER, owner, owner.or(image.group()))?;
        fs::set_permissions(UPPER, Permissions::from_mode(if image.group().is_some() { 0o775 } else { 0o755 }))?;
        let xattr = if is_root { "" } else { ",userxattr" };
        let options = format!("lowerdir={stored},upperdir={UPPER},workdir=work{xattr}{more}");
        Ok(mount(Some("overlay"), "root", Some("overlay"), PLAIN, Some(&*options))?)
    };
    // `volatile` (Linux 5.10) spares a sync of the whole disk at the end.
    let mounted = attempt(",volatile").or_else(|_| attempt("")).or_else(|_| {
        // NFS and overlayfs cannot hold the changes. They then count towards the run's memory.
        mount(Some("tmpfs"), &folder, Some("tmpfs"), PLAIN, NONE)?;
        attempt("")
    });
    mounted.map_err(|error| io::Error::other(format!("cannot mount the image with overlayfs: {error}")))?;
    own.renamed.push((folder.join("root"), ROOT.into()));
    loader::add_program(&child.record.grant, own);
    let driver = child.record.grant.driver_files.iter();
    own.renamed.extend(driver.map(|(target, source)| (source.clone(), view::below(Path::new(DRIVER), target))));
    Ok(())
}

/// Replaces the ordinary view, which this process is in, by the image. `readable` paths are kept unless the image has
/// files there.
pub(super) fn enter(child: &Child<'_>, (uid, gid): (Uid, Gid), readable: &[PathBuf]) -> io::Result<()> {
    let root = Path::new(ROOT);
    mount(NONE, root, NONE, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | PLAIN, NONE)?;
    let image_group = child.image.and_then(Image::group).map(|id| format!("image:x:{id}:\n")).unwrap_or_default();
    let home = passwd_home(child.record);
    for name in OWN_FILES {
        let path = resolve(root, &Path::new("/etc").join(name))?;
        let shell = if resolve(root, Path::new("/bin/bash"))?.exists() { "/bin/bash" } else { "/bin/sh" };
        let text = match name {
            "passwd" => with_entry(&read_table(&path), uid.as_raw(), &format!("{gid}::{home}:{shell}")),
            "group" => with_entry(&read_table(&path), gid.as_raw(), "") + &image_group,
            _ => fs::read_to_string(Path::new(view::OWN_ETC).join(name))?,
        };
        path.parent().map(fs::create_dir_all).transpose()?;
        fs::write(&path, text).map_err(at(&path))?;
    }
    let mut binds = Vec::new();
    for path in readable.iter().filter(|path| path.is_absolute()) {
        let target = resolve(root, path)?;
        if !target.exists() || target.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
            binds.push((path.clone(), target));
        }
    }
    for target in child.record.grant.driver_files.keys() {
        binds.push((view::below(Path::new(DRIVER), target), resolve(root, target)?));
    }
    for path in KEPT {
        binds.push((path.into(), resolve(root, Path::new(path))?));
    }
    binds.retain(|(source, _)| source.exists());
    for (source, target) in &binds {
        let folder = if source.is_dir() { target } else { target.parent().unwrap_or(root) };
        fs::create_dir_all(folder).map_err(at(target))?;
        if !target.exists() {
            File::create_new(target).map_err(at(target))?;
        }
    }
    // A folder is mounted before those in it.
    binds.sort_by(|(_, one), (_, other)| one.cmp(other));
    for (source, target) in &binds {
        let mounted = mount(Some(source), target, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE);
        mounted.map_err(io::Error::from).map_err(at(target))?;
    }
    // This stacks the old root on the new one, from where it is detached.
    chdir(root)?;
    pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    Ok(chdir("/")?)
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        let path = path.strip_prefix(ROOT).unwrap_or(path).display();
        io::Error::other(format!("cannot replace /{path} in the image: {error}"))
    }
}

fn read_table(path: &Path) -> String {
    let mut bytes = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(TABLE_BYTES_MAX).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Follows the symbolic links in `path` as if `root` were the root. The result is below `root` and need not exist.
fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let parts = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let (mut pending, mut resolved, mut links) = (parts(path), PathBuf::new(), 0);
    while let Some(part) = pending.pop() {
        match part.as_encoded_bytes() {
            b"/" => resolved.clear(),
            b"." => {}
            b".." => drop(resolved.pop()),
            _ => match root.join(&resolved).join(&part).read_link() {
                Ok(_) if links == LINKS_MAX => return Err(at(path)(nix::errno::Errno::ELOOP.into())),
                Ok(content) => {
                    links += 1;
                    pending.extend(parts(&content));
                }
                Err(_) => resolved.push(part),
            },
        }
    }
    Ok(root.join(resolved))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_followed_inside_the_image() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        for (link, content) in [("etc", "../../up"), ("up", "/proc/sys"), ("loop", "loop")] {
            std::os::unix::fs::symlink(content, root.join(link)).unwrap();
        }
        assert_eq!(resolve(root, Path::new("/etc/hosts")).unwrap(), root.join("proc/sys/hosts"));
        assert!(resolve(root, Path::new("/loop/a")).is_err());
    }
}
