//! Carries out the requests of an SFTP session. Blocking.

use super::wire::{Attributes, Fields, put_attributes, put_bytes, put_name};
use crate::{Entry, files};
use bytes::BufMut as _;
use nix::sys::time::TimeVal;
use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, OpenOptions, Permissions, ReadDir};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// OpenSSH's limit.
pub(super) const PACKET_BYTES_MAX: u32 = 256 << 10;
/// Leaves room for a packet's header.
const DATA_BYTES_MAX: u32 = 255 << 10;
const HANDLES_MAX: usize = 512;
const NAMES_MAX: usize = 100;
const EXTENSIONS: [(&str, &str); 5] = [
    ("posix-rename@openssh.com", "1"),
    ("statvfs@openssh.com", "2"),
    ("hardlink@openssh.com", "1"),
    ("fsync@openssh.com", "1"),
    ("limits@openssh.com", "1"),
];

/// The kinds of packets.
mod kind {
    pub const INIT: u8 = 1;
    pub const VERSION: u8 = 2;
    pub const OPEN: u8 = 3;
    pub const CLOSE: u8 = 4;
    pub const READ: u8 = 5;
    pub const WRITE: u8 = 6;
    pub const LSTAT: u8 = 7;
    pub const FSTAT: u8 = 8;
    pub const SETSTAT: u8 = 9;
    pub const FSETSTAT: u8 = 10;
    pub const OPENDIR: u8 = 11;
    pub const READDIR: u8 = 12;
    pub const REMOVE: u8 = 13;
    pub const MKDIR: u8 = 14;
    pub const RMDIR: u8 = 15;
    pub const REALPATH: u8 = 16;
    pub const STAT: u8 = 17;
    pub const RENAME: u8 = 18;
    pub const READLINK: u8 = 19;
    pub const SYMLINK: u8 = 20;
    pub const STATUS: u8 = 101;
    pub const HANDLE: u8 = 102;
    pub const DATA: u8 = 103;
    pub const NAME: u8 = 104;
    pub const ATTRS: u8 = 105;
    pub const EXTENDED: u8 = 200;
    pub const EXTENDED_REPLY: u8 = 201;
}

/// A response without its length and id.
struct Response {
    kind: u8,
    body: Vec<u8>,
}

impl Response {
    fn new(kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut body = Vec::new();
        write(&mut body);
        Self { kind, body }
    }

    fn status(code: u32, message: &str) -> Self {
        Self::new(kind::STATUS, |out| {
            out.put_u32(code);
            put_bytes(out, message.as_bytes());
            put_bytes(out, b"en");
        })
    }

    fn done((): ()) -> Self {
        Self::status(0, "Success")
    }

    fn failed(error: &io::Error) -> Self {
        let code = match error.kind() {
            ErrorKind::UnexpectedEof => 1,
            ErrorKind::NotFound | ErrorKind::NotADirectory => 2,
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => 3,
            ErrorKind::InvalidData => 5,
            ErrorKind::Unsupported => 8,
            _ => 4,
        };
        Self::status(code, &error.to_string())
    }

    fn attributes(metadata: Metadata) -> Self {
        Self::new(kind::ATTRS, |out| put_attributes(out, &metadata))
    }

    fn path(path: PathBuf) -> Self {
        Self::new(kind::NAME, |out| {
            out.put_u32(1);
            put_name(out, path.as_os_str(), None);
        })
    }

    fn numbers(numbers: &[u64]) -> Self {
        Self::new(kind::EXTENDED_REPLY, |out| numbers.iter().for_each(|number| out.put_u64(*number)))
    }
}

enum Opened {
    File(File),
    Folder(ReadDir),
}

/// The open files and folders of a session.
pub(super) struct Sftp {
    entry: Arc<Entry>,
    handles: BTreeMap<Vec<u8>, Opened>,
    opened: u64,
}

fn unknown_handle() -> io::Error {
    io::Error::other("the handle is not open")
}

impl Sftp {
    pub fn new(entry: Arc<Entry>) -> Self {
        Self { entry, handles: BTreeMap::new(), opened: 0 }
    }

    /// Takes a packet without its length, and returns the response with its length. An error ends the session.
    pub fn respond(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        let mut fields = Fields(request);
        let requested = fields.u8()?;
        let id = fields.u32()?;

        // The first exchange has versions in place of an id.
        let (id, response) = if requested == kind::INIT {
            let texts = EXTENSIONS.into_iter().flat_map(|(name, version)| [name, version]);
            (3, Response::new(kind::VERSION, |out| texts.for_each(|text| put_bytes(out, text.as_bytes()))))
        } else {
            (id, self.carry_out(requested, &mut fields).unwrap_or_else(|error| Response::failed(&error)))
        };

        let mut packet = Vec::with_capacity(9 + response.body.len());
        packet.put_u32(5 + response.body.len() as u32);
        packet.put_u8(response.kind);
        packet.put_u32(id);
        packet.put_slice(&response.body);
        Ok(packet)
    }

    fn carry_out(&mut self, requested: u8, fields: &mut Fields<'_>) -> io::Result<Response> {
        match requested {
            kind::OPEN => self.open(fields),
            kind::OPENDIR => self.keep(Opened::Folder(fs::read_dir(self.path(fields)?)?)),
            kind::CLOSE => self.handles.remove(fields.bytes()?).map(|_| Response::done(())).ok_or_else(unknown_handle),
            kind::READ => self.read(fields),
            kind::WRITE => self.write(fields).map(Response::done),
            kind::READDIR => self.list(fields),
            kind::STAT => fs::metadata(self.path(fields)?).map(Response::attributes),
            kind::LSTAT => fs::symlink_metadata(self.path(fields)?).map(Response::attributes),
            kind::FSTAT => self.file(fields)?.metadata().map(Response::attributes),
            kind::SETSTAT => change_path(&self.path(fields)?, &fields.attributes()?).map(Response::done),
            kind::FSETSTAT => change_file(self.file(fields)?, &fields.attributes()?).map(Response::done),
            kind::REMOVE => fs::remove_file(self.path(fields)?).map(Response::done),
            kind::RMDIR => fs::remove_dir(self.path(fields)?).map(Response::done),
            kind::RENAME => fs::rename(self.path(fields)?, self.path(fields)?).map(Response::done),
            kind::REALPATH => resolve(&self.path(fields)?).map(Response::path),
            kind::READLINK => fs::read_link(self.path(fields)?).map(Response::path),
            // OpenSSH sends the content before the path, unlike the draft standard, and other clients follow it.
            kind::SYMLINK => std::os::unix::fs::symlink(fields.name()?, self.path(fields)?).map(Response::done),
            kind::MKDIR => {
                let path = self.path(fields)?;
                let mode = fields.attributes()?.mode.map_or(0o777, |mode| mode & 0o777);
                fs::DirBuilder::new().mode(mode).create(path).map(Response::done)
            }
            kind::EXTENDED => self.extended(fields),
            _ => Err(ErrorKind::Unsupported.into()),
        }
    }

    fn extended(&self, fields: &mut Fields<'_>) -> io::Result<Response> {
        match fields.bytes()? {
            b"posix-rename@openssh.com" => fs::rename(self.path(fields)?, self.path(fields)?).map(Response::done),
            b"hardlink@openssh.com" => fs::hard_link(self.path(fields)?, self.path(fields)?).map(Response::done),
            b"fsync@openssh.com" => self.file(fields)?.sync_all().map(Response::done),
            b"statvfs@openssh.com" => {
                let disk = rustix::fs::statvfs(self.path(fields)?)?;
                let blocks = [disk.f_bsize, disk.f_frsize, disk.f_blocks, disk.f_bfree, disk.f_bavail];
                // The protocol knows only the flags for read-only and nosuid.
                let flags = disk.f_flag.bits() & 3;
                let files = [disk.f_files, disk.f_ffree, disk.f_favail, disk.f_fsid, flags, disk.f_namemax];
                Ok(Response::numbers(&[&blocks[..], &files[..]].concat()))
            }
            // A client that does not know the limits sends requests of 32 KiB, and keeps only 2 MiB in flight.
            b"limits@openssh.com" => {
                let limits = [PACKET_BYTES_MAX, DATA_BYTES_MAX, DATA_BYTES_MAX, HANDLES_MAX as u32];
                Ok(Response::numbers(&limits.map(u64::from)))
            }
            _ => Err(ErrorKind::Unsupported.into()),
        }
    }

    /// Reads a path. A relative one begins in the folder of the run's sessions.
    fn path(&self, fields: &mut Fields<'_>) -> io::Result<PathBuf> {
        Ok(self.entry.folder.join(fields.name()?))
    }

    /// Reads the handle of a file.
    fn file(&self, fields: &mut Fields<'_>) -> io::Result<&File> {
        match self.handles.get(fields.bytes()?) {
            Some(Opened::File(file)) => Ok(file),
            _ => Err(unknown_handle()),
        }
    }

    fn keep(&mut self, opened: Opened) -> io::Result<Response> {
        if self.handles.len() >= HANDLES_MAX {
            return Err(io::Error::other("too many files are open"));
        }

        self.opened += 1;
        let handle = self.opened.to_be_bytes();
        self.handles.insert(handle.to_vec(), opened);
        Ok(Response::new(kind::HANDLE, |out| put_bytes(out, &handle)))
    }

    fn open(&mut self, fields: &mut Fields<'_>) -> io::Result<Response> {
        let path = self.path(fields)?;
        let flags = fields.u32()?;
        let [read, write, append, create, truncate, exclusive] = [1, 2, 4, 8, 16, 32].map(|flag| flags & flag != 0);

        // Otherwise an upload would empty the file that it fails to replace.
        if truncate {
            self.entry.check_writable()?;
        }

        let mut options = OpenOptions::new();
        options.read(read).write(write).append(append).truncate(truncate && !append);
        options.create(create).create_new(create && exclusive);
        options.mode(fields.attributes()?.mode.map_or(0o666, |mode| mode & 0o777));
        self.keep(Opened::File(files::open(&path, &mut options)?))
    }

    fn read(&self, fields: &mut Fields<'_>) -> io::Result<Response> {
        let file = self.file(fields)?;
        let offset = fields.u64()?;
        let mut data = vec![0; fields.u32()?.min(DATA_BYTES_MAX) as usize];

        match file.read_at(&mut data, offset)? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            count => Ok(Response::new(kind::DATA, |out| put_bytes(out, &data[..count]))),
        }
    }

    fn write(&self, fields: &mut Fields<'_>) -> io::Result<()> {
        self.entry.check_writable()?;
        let file = self.file(fields)?;
        let offset = fields.u64()?;
        file.write_all_at(fields.bytes()?, offset)
    }

    fn list(&mut self, fields: &mut Fields<'_>) -> io::Result<Response> {
        let Some(Opened::Folder(entries)) = self.handles.get_mut(fields.bytes()?) else { return Err(unknown_handle()) };
        let described = entries.flatten().filter_map(|entry| Some((entry.file_name(), entry.metadata().ok()?)));
        let found: Vec<_> = described.take(NAMES_MAX).collect();
        if found.is_empty() {
            return Err(ErrorKind::UnexpectedEof.into());
        }

        Ok(Response::new(kind::NAME, |out| {
            out.put_u32(found.len() as u32);
            found.iter().for_each(|(name, metadata)| put_name(out, name, Some(metadata)));
        }))
    }
}

fn change_file(file: &File, wanted: &Attributes) -> io::Result<()> {
    if let Some(size) = wanted.size {
        file.set_len(size)?;
    }
    if let Some(mode) = wanted.mode {
        file.set_permissions(Permissions::from_mode(mode & 0o7777))?;
    }
    if let Some((accessed, modified)) = wanted.times {
        let time = |seconds: u32| UNIX_EPOCH + Duration::from_secs(u64::from(seconds));
        file.set_times(fs::FileTimes::new().set_accessed(time(accessed)).set_modified(time(modified)))?;
    }
    Ok(())
}

fn change_path(path: &Path, wanted: &Attributes) -> io::Result<()> {
    if let Some(size) = wanted.size {
        files::open(path, OpenOptions::new().write(true))?.set_len(size)?;
    }
    if let Some(mode) = wanted.mode {
        fs::set_permissions(path, Permissions::from_mode(mode & 0o7777))?;
    }
    if let Some((accessed, modified)) = wanted.times {
        nix::sys::stat::utimes(path, &TimeVal::new(accessed.into(), 0), &TimeVal::new(modified.into(), 0))?;
    }
    Ok(())
}

/// Resolves a path whose last part need not exist, as OpenSSH's server does. `scp -r` depends on that.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    path.canonicalize().or_else(|error| match (path.parent(), path.file_name()) {
        (Some(parent), Some(last)) => Ok(parent.canonicalize()?.join(last)),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Listeners;
    use adapter_contract::role::RunRole;
    use std::os::unix::ffi::OsStrExt as _;

    fn request(kind: u8, text: &[u8], numbers: &[u32]) -> Vec<u8> {
        let mut packet = vec![kind, 0, 0, 0, 7];
        put_bytes(&mut packet, text);
        numbers.iter().for_each(|number| packet.put_u32(*number));
        packet
    }

    fn session(folder: &Path) -> Sftp {
        Sftp::new(Entry::new(RunRole::Batch, BTreeMap::new(), folder.to_owned(), Listeners::Loopback))
    }

    #[test]
    fn a_name_that_is_not_utf8_keeps_its_bytes_in_both_directions() {
        let folder = tempfile::tempdir().unwrap();
        let mut sftp = session(folder.path());
        let name = b"\xca\xfd\xbe\xdd.txt";

        assert_eq!(sftp.respond(&request(kind::OPEN, name, &[2 | 8, 0])).unwrap()[4], kind::HANDLE);
        assert!(folder.path().join(std::ffi::OsStr::from_bytes(name)).exists());

        let opened = sftp.respond(&request(kind::OPENDIR, b".", &[])).unwrap();
        let listed = sftp.respond(&request(kind::READDIR, Fields(&opened[9..]).bytes().unwrap(), &[])).unwrap();
        assert_eq!(Fields(&listed[13..]).bytes().unwrap(), name);
    }

    #[test]
    fn a_truncated_request_of_any_kind_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let mut sftp = session(folder.path());
        for kind in 2..=u8::MAX {
            let response = sftp.respond(&[kind, 0, 0, 0, 7, 0, 0, 0, 9, b'a']).unwrap();
            assert_eq!(response[4..9], [kind::STATUS, 0, 0, 0, 7]);
            assert!(matches!(Fields(&response[9..]).u32().unwrap(), 5 | 8), "{kind}");
        }
    }
}
