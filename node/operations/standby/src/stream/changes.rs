//! Reports changes of mirrored files, with inotify. The kernel queues an event during the call that makes the change, so
//! [`Watcher::take`] returns every change that was complete before it.

use crate::layout::{Layout, child, found, is_mirrored};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use std::collections::{HashMap, HashSet};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

pub(super) struct Watcher {
    fd: OwnedFd,
    folders: HashMap<i32, String>,
    buffer: Vec<MaybeUninit<u8>>,
}

#[derive(Default)]
pub(super) struct Changes {
    /// Each file or folder once, in the order of its first change. A rename's new name precedes the old one.
    pub names: Vec<String>,
    pub renames: Vec<(String, String)>,
    /// Whether events were lost.
    pub has_overflowed: bool,
}

impl Watcher {
    pub fn new() -> io::Result<Self> {
        let fd = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).map_err(explain)?;
        Ok(Self { fd, folders: HashMap::new(), buffer: vec![MaybeUninit::uninit(); 64 << 10] })
    }

    /// Watches the entries of one folder, if it still exists.
    pub fn watch(&mut self, layout: &Layout, folder: &str) -> io::Result<()> {
        let content = WatchFlags::MODIFY | WatchFlags::ATTRIB;
        let names = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVED_FROM | WatchFlags::MOVED_TO;
        if let Some(id) = found(inotify::add_watch(&self.fd, layout.path(folder), content | names).map_err(explain))? {
            self.folders.insert(id, folder.to_owned());
        }
        Ok(())
    }

    pub fn take(&mut self) -> io::Result<Changes> {
        let (mut changes, mut sources) = (Changes::default(), HashMap::new());
        let mut reader = inotify::Reader::new(&self.fd, &mut self.buffer);
        loop {
            let event = match reader.next() {
                Ok(event) => event,
                Err(Errno::AGAIN) => break,
                Err(error) => return Err(error.into()),
            };
            let flags = event.events();
            changes.has_overflowed |= flags.contains(ReadFlags::QUEUE_OVERFLOW);
            if flags.contains(ReadFlags::IGNORED) {
                self.folders.remove(&event.wd());
            }
            let place = self.folders.get(&event.wd()).zip(event.file_name().and_then(|name| name.to_str().ok()));
            let Some(name) = place.map(|(folder, name)| child(folder, name)).filter(|name| is_mirrored(name)) else {
                continue;
            };
            if flags.contains(ReadFlags::MOVED_FROM) {
                sources.insert(event.cookie(), name);
            } else if let Some(from) = sources.remove(&event.cookie()) {
                changes.names.extend([name.clone(), from.clone()]);
                changes.renames.push((from, name));
            } else if !flags.contains(ReadFlags::ISDIR | ReadFlags::ATTRIB) {
                changes.names.push(name);
            }
        }
        changes.names.extend(sources.into_values());
        let mut listed = HashSet::new();
        changes.names.retain(|name| listed.insert(name.clone()));
        Ok(changes)
    }
}

fn explain(error: Errno) -> io::Error {
    match error {
        Errno::NOSPC => io::Error::other("too many watched folders: raise fs.inotify.max_user_watches"),
        Errno::MFILE => io::Error::other("too many open files, or fs.inotify.max_user_instances is too low"),
        other => other.into(),
    }
}
