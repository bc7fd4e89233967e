//! The standby's side of one stream. A crash at any point leaves its records and each of its files whole.

use super::{Begin, Prefix, Request, Response, Stamp, TIMEOUT};
use crate::layout::{Layout, create_folder, found, is_mirrored, remove, sync};
use crate::link::{Link, invalid};
use adapter_contract::vault::replace_file;
use adapter_files::space::Ledger;
use consensus_store::{Format, RecordBatch, Records};
use node_api::time::system_time;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Names in one frame of the list of files.
const LISTED_MAX: usize = 200;
const FREED_AT_ONCE_BYTES_MAX: u64 = 1 << 30;
/// An incomplete copy that has not grown for this long is deleted.
const INCOMING_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Large files leave this much for the records. It is less than the active node keeps, so an equal disk is enough.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// Applies the stream until it breaks or `is_current` no longer holds. The records are closed on return.
pub(crate) fn run(link: &mut Link, begin: &Begin, layout: &Layout, is_current: impl Fn() -> bool) -> io::Result<()> {
    link.set_timeout(TIMEOUT)?;
    let mut copy = Replica::begin(layout, begin)?;
    if begin.format.is_some() {
        link.reply(&Response::FormatAccepted)?;
    }

    let mut files = Vec::new();
    layout.walk("", &mut |name, metadata| {
        files.push((name.to_owned(), metadata.is_file().then(|| Stamp::of(metadata))));
        if files.len() < LISTED_MAX { Ok(()) } else { link.reply(&Response::Files(std::mem::take(&mut files))) }
    })?;
    link.send(&Response::Files(files), &[])?;
    link.reply(&Response::Done)?;
    loop {
        let (request, bytes) = link.receive()?;
        if !is_current() {
            return Ok(());
        }
        let response = copy.apply(request, &bytes)?;
        if let Some(response) = response.filter(|_| is_current()) {
            link.reply(&response)?;
        }
    }
}

/// The format of the active node's records, if this release could take over with them.
fn format_of(begin: &Begin) -> io::Result<Format> {
    let Some(name) = &begin.format else { return Ok(Format::UNMARKED) };
    let format = Format::parse(name).ok_or_else(|| invalid(&format!("{name:?} names no format")))?;

    if format.is_later() {
        let Format { number, release } = format;
        let cause = format!("the records have format {number}; upgrade the standby to Causeway {release} or later");
        return Err(io::Error::other(cause));
    }
    Ok(format)
}

struct Replica<'a> {
    layout: &'a Layout,
    format: Format,
    /// The new copy while it is seeded, then the node's records.
    records: Option<Records>,
    has_batches: bool,
    /// Files and folders to sync at the end of the round.
    unsynced: BTreeSet<PathBuf>,
}

impl<'a> Replica<'a> {
    fn begin(layout: &'a Layout, begin: &Begin) -> io::Result<Self> {
        let format = format_of(begin)?;

        let is_full = |folder: &PathBuf| Ledger::of(folder).keeping(2 * FREE_BYTES_MIN).check(0).is_err();
        if layout.incoming().iter().any(is_full) {
            discard_incomplete(layout)?;
        }

        for folder in layout.incoming() {
            create_folder(&folder)?;
            for entry in std::fs::read_dir(folder)? {
                let entry = entry?;
                if system_time().duration_since(entry.metadata()?.modified()?).is_ok_and(|age| age > INCOMING_AGE_MAX) {
                    remove(&entry.path())?;
                }
            }
        }
        replace_file(&layout.source_marker(), begin.data_dir.as_os_str().as_encoded_bytes())?;
        let next = layout.own("records.next");
        remove(&next)?;
        let records = Some(Records::open_in(&next, &format)?);
        Ok(Self { layout, format, records, has_batches: false, unsynced: BTreeSet::new() })
    }

    fn apply(&mut self, request: Request, bytes: &[u8]) -> io::Result<Option<Response>> {
        match request {
            Request::Batch => {
                self.has_batches = true;
                self.records()?.write_unsynced(RecordBatch::from_bytes(bytes))?;
            }
            Request::Seeded => self.install_records()?,
            Request::Commit => return self.commit().map(|()| Some(Response::Done)),
            Request::Folder { name } => self.ensure_folder(&self.path(&name, false)?)?,
            Request::Remove { name } => {
                let path = self.path(&name, false)?;
                let is_large = path.metadata().is_ok_and(|file| file.len() > FREED_AT_ONCE_BYTES_MAX);
                let large = is_large.then(|| File::open(&path));
                remove(&self.path(&name, true)?)?;
                remove(&path)?;
                if let Some(file) = large {
                    // Closing it frees its blocks, which takes seconds for a terabyte.
                    let _ = std::thread::Builder::new().spawn(move || drop(file));
                }
                self.unsynced.extend(path.parent().map(Path::to_owned));
            }
            Request::Replace { name, stamp } => {
                let draft = self.path(&name, true)?;
                remove(&draft)?;
                open(&draft)?.write_all(bytes)?;
                self.finish(&name, true, stamp)?;
            }
            Request::Renamed { from, to } => {
                let (partial, whole, to) = (self.path(&from, true)?, self.path(&from, false)?, self.path(&to, true)?);
                remove(&to)?;
                // A link keeps the old name valid until the new one is. Without it, the file is sent again.
                let _ = std::fs::rename(partial, &to).or_else(|_| std::fs::hard_link(whole, &to));
            }
            Request::Probe { name } => {
                let (current, incoming) = (prefix(&self.path(&name, false)?)?, prefix(&self.path(&name, true)?)?);
                return Ok(Some(Response::Probed { current, incoming }));
            }
            Request::Write { name, is_incoming, offset } => {
                let path = self.path(&name, is_incoming)?;
                // An earlier copy may be a link to another file.
                if offset == 0 {
                    remove(&path)?;
                }
                let _claim = Ledger::of(&path).keeping(FREE_BYTES_MIN).reserve(bytes.len() as u64)?;
                open(&path)?.write_all_at(bytes, offset)?;
                self.unsynced.insert(path);
            }
            Request::Finish { name, is_incoming, stamp } => {
                if is_incoming {
                    open(&self.path(&name, true)?)?.write_all_at(bytes, 0)?;
                }
                self.finish(&name, is_incoming, stamp)?;
            }
        }
        Ok(None)
    }

    fn records(&self) -> io::Result<&Records> {
        self.records.as_ref().ok_or_else(|| io::Error::other("the records are closed"))
    }

    fn path(&self, name: &str, is_incoming: bool) -> io::Result<PathBuf> {
        path_of(self.layout, name, is_incoming)
    }

    fn ensure_folder(&mut self, folder: &Path) -> io::Result<()> {
        if !folder.is_dir() {
            remove(folder)?;
            let missing = folder.ancestors().take_while(|ancestor| !ancestor.exists());
            self.unsynced.extend(missing.filter_map(Path::parent).map(Path::to_owned));
            create_folder(folder)?;
        }
        Ok(())
    }

    fn finish(&mut self, name: &str, is_incoming: bool, stamp: Stamp) -> io::Result<()> {
        let (from, to) = (self.path(name, is_incoming)?, self.path(name, false)?);
        let file = File::open(&from)?;
        file.set_modified(UNIX_EPOCH + Duration::from_nanos(stamp.modified_ns))?;
        file.set_permissions(Permissions::from_mode(stamp.mode & 0o777))?;
        if is_incoming {
            file.sync_all()?;
            self.unsynced.remove(&from);
            let folder = to.parent().unwrap_or(&self.layout.root).to_owned();
            self.ensure_folder(&folder)?;
            if to.is_dir() {
                remove(&to)?;
            }
            std::fs::rename(&from, &to)?;
            self.unsynced.insert(folder);
        }
        Ok(())
    }

    fn commit(&mut self) -> io::Result<()> {
        let has_batches = std::mem::take(&mut self.has_batches);
        let records = if has_batches { Some(self.records()?.write(RecordBatch::default())) } else { None };
        std::mem::take(&mut self.unsynced).iter().try_for_each(|path| sync(path))?;
        if let Some(synced) = records {
            synced.blocking_recv().map_err(io::Error::other)??;
        }
        Ok(())
    }

    /// Replaces the records with the new copy. Those of a node that was active are kept.
    fn install_records(&mut self) -> io::Result<()> {
        self.commit()?;
        self.records = None;
        let (layout, next) = (self.layout, self.layout.own("records.next"));
        let current = layout.root.join("records");
        if current.exists() {
            renameat_with(CWD, &next, CWD, &current, RenameFlags::EXCHANGE)?;
        } else {
            std::fs::rename(&next, &current)?;
        }
        sync(&layout.root)?;
        if layout.demoted_marker().exists() {
            remove(&layout.own("records.before"))?;
            found(std::fs::rename(&next, layout.own("records.before")))?;
            remove(&layout.demoted_marker())?;
        }
        remove(&next)?;
        self.records = Some(Records::open_in(&current, &self.format)?);
        Ok(())
    }
}

/// Deletes what no acknowledged write depends on. The active node sends again whatever it still has.
pub(super) fn discard_incomplete(layout: &Layout) -> io::Result<()> {
    remove(&layout.own("records.next"))?;
    layout.incoming().iter().try_for_each(|folder| remove(folder))?;
    remove(&layout.path("artifacts/partial"))
}

/// Where the standby keeps the file `name`, or its incomplete copy.
pub(super) fn path_of(layout: &Layout, name: &str, is_incoming: bool) -> io::Result<PathBuf> {
    if !is_mirrored(name) {
        return Err(invalid(&format!("this release does not mirror {name:?}; upgrade the standby")));
    }
    if !is_incoming {
        return Ok(layout.path(name));
    }
    // A rename must stay within one file system.
    if let Some((_, path)) = layout.moved.iter().find(|(moved, _)| *moved == name) {
        return Ok(path.with_added_extension("incoming"));
    }
    let id = data_encoding::HEXLOWER.encode(&Sha256::digest(name.as_bytes())[..16]);
    Ok(layout.incoming_for(name).join(id))
}

/// Opens a file for writing, even if it is read-only.
fn open(path: &Path) -> io::Result<File> {
    let open = || File::options().write(true).create(true).truncate(false).mode(0o600).open(path);
    open().or_else(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            std::fs::set_permissions(path, Permissions::from_mode(0o600)).and_then(|()| open())
        }
        io::ErrorKind::NotFound => path.parent().map_or(Ok(()), create_folder).and_then(|()| open()),
        _ => Err(error),
    })
}

fn prefix(path: &Path) -> io::Result<Option<Prefix>> {
    let Some(file) = found(File::open(path))? else { return Ok(None) };
    let metadata = file.metadata()?;
    metadata.is_file().then(|| Prefix::of(&file, metadata.len())).transpose()
}
