//! Reports changes of the outputs as they happen, with inotify. Polls are too rare to give the length that a file had at
//! a save. They still find what this misses: the changes in further folders, and those of other servers.

use super::places::{Places, path_of};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const FOLDERS_MAX: usize = 256;
/// The most events that one call reads.
const EVENTS_MAX: usize = 4096;
/// A program that writes without a break is followed at one path in this time, once it has used up [`ALLOWANCE`].
const PATH_COST: Duration = Duration::from_millis(2);
const ALLOWANCE: Duration = Duration::from_millis(200);
const REST_MAX: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Watch {
    pub descriptor: Arc<OwnedFd>,
    folders: HashMap<i32, PathBuf>,
    /// When the paths that were read so far are paid for.
    paid_at: Instant,
}

/// What has happened since the last call.
#[derive(Default)]
pub(super) struct Events {
    /// The paths, each with whether it was left open for writing.
    pub paths: BTreeMap<PathBuf, bool>,
    /// The folders that have appeared or disappeared.
    pub folders: Vec<PathBuf>,
}

impl Watch {
    /// `None` if the user has no instance of inotify left.
    pub fn new() -> Option<Self> {
        let descriptor = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?.into();
        Some(Self { descriptor, folders: HashMap::new(), paid_at: Instant::now() })
    }

    pub fn add(&mut self, places: &Places, folders: &[PathBuf]) {
        let flags = WatchFlags::CREATE | WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE | WatchFlags::DELETE;
        for path in folders.iter().take(FOLDERS_MAX) {
            let Ok(folder) = places.open(path) else { continue };
            let added = inotify::add_watch(&*self.descriptor, path_of(&folder), flags | WatchFlags::MOVE);
            let Ok(id) = added else { continue };

            if self.folders.len() < FOLDERS_MAX || self.folders.contains_key(&id) {
                self.folders.insert(id, path.clone());
            } else {
                let _ = inotify::remove_watch(&*self.descriptor, id);
            }
        }
    }

    /// How long to wait before the next [`Self::read`].
    pub fn rest(&self) -> Duration {
        self.paid_at.saturating_duration_since(Instant::now()).saturating_sub(ALLOWANCE)
    }

    pub fn read(&mut self) -> Events {
        let mut events = Events::default();
        let mut buffer = [MaybeUninit::uninit(); 8192];
        let mut reader = inotify::Reader::new(&*self.descriptor, &mut buffer);

        let mut count = 0;
        while count < EVENTS_MAX || !reader.is_buffer_empty() {
            let Ok(event) = reader.next() else { break };
            count += 1;

            let flags = event.events();
            if flags.contains(ReadFlags::IGNORED) {
                self.folders.remove(&event.wd());
            }
            let Some((folder, name)) = self.folders.get(&event.wd()).zip(event.file_name()) else { continue };

            let path = folder.join(Path::new(OsStr::from_bytes(name.to_bytes())));
            if flags.contains(ReadFlags::ISDIR) {
                events.folders.push(path);
            } else {
                events.paths.insert(path, flags.intersects(ReadFlags::CREATE | ReadFlags::MODIFY));
            }
        }

        let now = Instant::now();
        let cost = PATH_COST * (events.paths.len() + events.folders.len()) as u32;
        self.paid_at = (self.paid_at.max(now) + cost).min(now + ALLOWANCE + REST_MAX);
        events
    }
}
