//! The active node's side of the mirror: decides which bytes of which files go into a round.

use super::changes::Watcher;
use super::{EDGE_BYTES, Prefix, Request, Response, Stamp};
use crate::layout::{Layout, REGISTRY_POOL, found, is_background, is_rewritten, is_within};
use crate::link::{Link, invalid};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;

/// Files up to this size are always sent whole.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// The most that one file sends at a time. Whatever remains of a change waits in the backlog.
const PIECE_BYTES: u64 = 1 << 20;
/// What the sync of one file counts as in a round's budget.
const FILE_COST: u64 = 128 << 10;
const CACHED_MAX: usize = 4096;

/// How much of a large file the standby has.
#[derive(Clone, Copy)]
struct Sent {
    prefix: Prefix,
    is_incoming: bool,
}

pub(super) struct Mirror {
    layout: Layout,
    watcher: Watcher,
    /// The backlog: files take turns in this order, each with about this many bytes left.
    turns: VecDeque<String>,
    left: BTreeMap<String, u64>,
    /// Files of the backlog that were gone at their turn. They may have been renamed, which the next round reports.
    missing: Vec<String>,
    /// Saves a round trip for each piece of a large file.
    sent: HashMap<String, Sent>,
    /// The stamps of the files outside the watched folders.
    polled: HashMap<&'static str, Option<Stamp>>,
}

impl Mirror {
    /// Starts watching, and queues whatever differs from the standby's list.
    pub fn begin(layout: &Layout, link: &mut Link) -> io::Result<Self> {
        let mut remote: BTreeMap<String, Option<Stamp>> = BTreeMap::new();
        while let Response::Files(files) = receive(link)? {
            remote.extend(files);
        }
        crate::layout::create_folder(&layout.path(REGISTRY_POOL))?;
        let mut mirror = Self {
            layout: layout.clone(),
            watcher: Watcher::new()?,
            turns: VecDeque::new(),
            left: BTreeMap::new(),
            missing: Vec::new(),
            sent: HashMap::new(),
            polled: HashMap::new(),
        };
        mirror.watcher.watch(layout, "")?;
        let mut reported = std::time::Instant::now();
        layout.walk("", &mut |name, metadata| {
            let stamp = metadata.is_file().then(|| Stamp::of(metadata));
            let is_equal = remote.remove(name) == Some(stamp);
            if metadata.is_dir() {
                mirror.watcher.watch(layout, name)?;
                if !is_equal {
                    link.send(&Request::Folder { name: name.to_owned() }, &[])?;
                }
            } else if !is_equal {
                mirror.queue(name.to_owned(), metadata.len());
            }
            // A long scan must not look like a lost connection.
            if reported.elapsed() > super::TIMEOUT / 4 {
                reported = std::time::Instant::now();
                commit(link)?;
            }
            Ok(())
        })?;
        // The standby needs these to respond to its operator.
        mirror.turns.make_contiguous().sort_by_key(|name| name.contains('/'));
        // Removals go first, because they make room.
        for name in remote.into_keys() {
            mirror.left.insert(name.clone(), 0);
            mirror.turns.push_front(name);
        }
        Ok(mirror)
    }

    /// Sends the changes since the last call, and about `budget` bytes of the backlog. Returns whether there were any.
    pub fn send(&mut self, link: &mut Link, budget: u64) -> io::Result<bool> {
        let mut changes = self.watcher.take()?;
        if changes.has_overflowed {
            return Err(io::Error::other("files changed too fast to follow: raise fs.inotify.max_queued_events"));
        }
        for (name, _) in &self.layout.moved {
            let stamp = self.layout.metadata(name)?.as_ref().map(Stamp::of);
            if self.polled.insert(name, stamp) != Some(stamp) {
                changes.names.push((*name).to_owned());
            }
        }
        let has_work = !changes.names.is_empty() || self.has_backlog();
        for (from, to) in changes.renames {
            self.sent.remove(&from);
            self.sent.remove(&to);
            if self.layout.metadata(&to)?.is_some_and(|file| file.is_file() && file.len() > SMALL_BYTES_MAX) {
                link.send(&Request::Renamed { from, to }, &[])?;
            }
        }
        for name in std::mem::take(&mut self.missing) {
            self.left.remove(&name);
            self.send_file(link, name)?;
        }
        let mut names = VecDeque::from(changes.names);
        while let Some(name) = names.pop_front() {
            match self.layout.metadata(&name)? {
                Some(metadata) if metadata.is_dir() => names.extend(self.send_folder(link, &name)?),
                metadata if is_background(&name) => self.queue(name, metadata.map_or(0, |metadata| metadata.len())),
                _ => _ = self.send_file(link, name)?,
            }
        }
        let mut spent = 0;
        while spent < budget
            && let Some(name) = self.turns.pop_front()
        {
            if self.sent.contains_key(&name) && self.layout.metadata(&name)?.is_none() {
                self.missing.push(name);
            } else if self.left.remove(&name).is_some() {
                spent += self.send_file(link, name)?.max(FILE_COST);
            }
        }
        Ok(has_work)
    }

    /// Whether anything in the file or folder `name` is still to be sent.
    pub fn is_pending(&self, name: &str) -> bool {
        let from = self.left.range(name.to_owned()..).map(|(left, _)| left);
        from.take_while(|left| left.starts_with(name)).any(|left| is_within(left, name))
    }

    /// Whether the standby has every file that may have been acknowledged.
    pub fn is_settled(&self) -> bool {
        self.left.keys().all(|name| is_background(name))
    }

    pub fn has_backlog(&self) -> bool {
        !self.turns.is_empty() || !self.missing.is_empty()
    }

    pub fn backlog_bytes(&self) -> u64 {
        self.left.values().sum()
    }

    fn queue(&mut self, name: String, bytes: u64) {
        let sent = self.sent.get(&name).map_or(0, |sent| sent.prefix.bytes);
        if self.left.insert(name.clone(), bytes.saturating_sub(sent)).is_none() {
            self.turns.push_back(name);
        }
    }

    /// Creates and watches a new folder, and returns the files that are in it already.
    fn send_folder(&mut self, link: &mut Link, folder: &str) -> io::Result<Vec<String>> {
        let (layout, watcher, mut files) = (&self.layout, &mut self.watcher, Vec::new());
        let mut add = |name: &str| {
            watcher.watch(layout, name)?;
            link.send(&Request::Folder { name: name.to_owned() }, &[])
        };
        add(folder)?;
        layout.walk(folder, &mut |name, metadata| {
            if metadata.is_dir() {
                return add(name);
            }
            files.push(name.to_owned());
            Ok(())
        })?;
        Ok(files)
    }

    /// Sends a file's removal, its content or its next piece. Returns the number of bytes.
    fn send_file(&mut self, link: &mut Link, name: String) -> io::Result<u64> {
        let file = match self.layout.metadata(&name)? {
            Some(metadata) if metadata.is_dir() => return Ok(0),
            Some(_) => found(File::open(self.layout.path(&name)))?,
            None => None,
        };
        let cached = self.sent.remove(&name);
        let Some(file) = file else {
            self.left.remove(&name);
            return link.send(&Request::Remove { name }, &[]).map(|()| 0);
        };
        let stamp = Stamp::of(&file.metadata()?);
        if stamp.bytes > SMALL_BYTES_MAX && !is_rewritten(&name) {
            return self.send_piece(link, name, &file, stamp, cached);
        }
        let mut bytes = Vec::new();
        file.take(stamp.bytes).read_to_end(&mut bytes)?;
        self.left.remove(&name);
        link.send(&Request::Replace { name, stamp }, &bytes).map(|()| stamp.bytes)
    }

    fn send_piece(
        &mut self,
        link: &mut Link,
        name: String,
        file: &File,
        stamp: Stamp,
        cached: Option<Sent>,
    ) -> io::Result<u64> {
        let Sent { prefix: base, is_incoming } = match cached.filter(|sent| sent.prefix.begins(file)) {
            Some(sent) => sent,
            None => probe(link, &name, file)?,
        };
        // One read covers the end of what the standby has and the new piece, in case the file is being rewritten.
        let (offset, start) = (base.bytes, base.bytes.saturating_sub(EDGE_BYTES));
        let end = stamp.bytes.clamp(offset, offset + PIECE_BYTES);
        let (mut bytes, mut head) = (vec![0; (end - start) as usize], [0; EDGE_BYTES as usize]);
        let read = file.read_exact_at(&mut bytes, start).and_then(|()| file.read_exact_at(&mut head, 0));
        let (known, piece) = bytes.split_at((offset - start) as usize);
        match read {
            Ok(()) if Prefix::ending_in(known, offset) == base => {}
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
            _ => {
                self.queue(name, stamp.bytes);
                return Ok(0);
            }
        }
        let prefix = Prefix::ending_in(&bytes, end);
        link.send(&Request::Write { name: name.clone(), is_incoming, offset }, piece)?;
        let is_complete = end >= stamp.bytes;
        if self.sent.len() >= CACHED_MAX {
            self.sent.clear();
        }
        self.sent.insert(name.clone(), Sent { prefix, is_incoming: is_incoming && !is_complete });
        if is_complete {
            let head = if is_incoming { head.as_slice() } else { &[] };
            self.left.remove(&name);
            link.send(&Request::Finish { name, is_incoming, stamp: Stamp { bytes: end, ..stamp } }, head)?;
        } else {
            self.queue(name, stamp.bytes);
        }
        Ok(end - offset)
    }
}

/// Asks how much of `file` the standby has.
fn probe(link: &mut Link, name: &str, file: &File) -> io::Result<Sent> {
    link.reply(&Request::Probe { name: name.to_owned() })?;
    let Response::Probed { current, incoming } = receive(link)? else { return Err(invalid("unexpected response")) };
    let usable = |prefix: Option<Prefix>| prefix.filter(|it| it.begins(file)).unwrap_or(Prefix::ending_in(&[], 0));
    let (current, incoming) = (usable(current), usable(incoming));
    let is_incoming = current.bytes <= incoming.bytes.max(SMALL_BYTES_MAX);
    Ok(Sent { prefix: if is_incoming { incoming } else { current }, is_incoming })
}

/// Ends a round, and waits until the standby has synced it.
pub(super) fn commit(link: &mut Link) -> io::Result<()> {
    link.reply(&Request::Commit)?;
    match receive(link)? {
        Response::Done => Ok(()),
        _ => Err(invalid("unexpected response")),
    }
}

pub(super) fn receive(link: &mut Link) -> io::Result<Response> {
    match link.receive()?.0 {
        Response::Failed(cause) => Err(io::Error::other(format!("the standby reports: {cause}"))),
        response => Ok(response),
    }
}
