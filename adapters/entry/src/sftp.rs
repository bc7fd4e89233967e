//! The SFTP subsystem, version 3, which `scp` uses too. Each session has a thread, on which it may wait for the disk.

use crate::{PIPE_BYTES, files, session};
use adapter_stream::exec::Frame;
use nix::sys::time::TimeVal;
use russh_sftp::extensions::LIMITS;
use russh_sftp::protocol::{
    Attrs, Data, ExtendedReply, File as Named, FileAttributes, Handle, Name, OpenFlags, Packet, Status, StatusCode,
    Version,
};
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, Metadata, OpenOptions, Permissions, ReadDir};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

const HANDLES_MAX: usize = 512;
/// With its header, a response fits OpenSSH's limit of 256 KiB.
const READ_BYTES_MAX: u32 = 255 << 10;
const NAMES_MAX: usize = 100;

/// Serves a session until its input ends. Relative paths begin at `folder`.
pub(crate) async fn run(folder: PathBuf, input: mpsc::Receiver<Frame>, output: mpsc::Sender<Frame>) {
    let (near, far) = tokio::io::duplex(4 * PIPE_BYTES);
    let started = std::thread::Builder::new().name("sftp".to_owned()).spawn(move || {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() else { return };
        let (alive, dropped) = oneshot::channel();
        runtime.block_on(async move {
            russh_sftp::server::run(far, Sftp { folder, handles: BTreeMap::new(), opened: 0, _alive: alive }).await;
            let _ = dropped.await;
        });
    });
    let ((reader, writer), never) = (tokio::io::split(near), CancellationToken::new());
    tokio::select! {
        () = session::feed(input, Box::new(writer), None, None) => {}
        () = session::forward(Box::new(reader), Frame::Stdout, &output, &never) => {}
    }
    let _ = output.send(Frame::Exit(u8::from(started.is_err()))).await;
}

enum Opened {
    File(File),
    Folder(ReadDir),
}

struct Sftp {
    folder: PathBuf,
    handles: BTreeMap<String, Opened>,
    opened: u64,
    /// Keeps the thread running.
    _alive: oneshot::Sender<()>,
}

type Reply<T> = Result<T, StatusCode>;

fn code(error: io::Error) -> StatusCode {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => StatusCode::NoSuchFile,
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => StatusCode::PermissionDenied,
        _ => StatusCode::Failure,
    }
}

fn status(id: u32, done: io::Result<()>) -> Reply<Status> {
    let (status_code, error_message) = match done {
        Ok(()) => (StatusCode::Ok, String::new()),
        Err(error) => {
            let message = error.to_string();
            (code(error), message)
        }
    };
    Ok(Status { id, status_code, error_message, language_tag: "en".to_owned() })
}

fn attributes(metadata: &Metadata) -> FileAttributes {
    FileAttributes {
        size: Some(metadata.len()),
        uid: Some(metadata.uid()),
        gid: Some(metadata.gid()),
        permissions: Some(metadata.mode()),
        atime: Some(u32::try_from(metadata.atime()).unwrap_or(0)),
        mtime: Some(u32::try_from(metadata.mtime()).unwrap_or(0)),
        ..FileAttributes::empty()
    }
}

fn attrs(id: u32, metadata: io::Result<Metadata>) -> Reply<Attrs> {
    Ok(Attrs { id, attrs: attributes(&metadata.map_err(code)?) })
}

fn name(id: u32, path: io::Result<PathBuf>) -> Reply<Name> {
    Ok(Name { id, files: vec![Named::new(path.map_err(code)?.to_string_lossy(), FileAttributes::empty())] })
}

/// The owner is ignored in both functions, because a run has only one user.
fn change_file(file: &File, wanted: &FileAttributes) -> io::Result<()> {
    if let Some(size) = wanted.size {
        file.set_len(size)?;
    }
    if let Some(mode) = wanted.permissions {
        file.set_permissions(Permissions::from_mode(mode & 0o7777))?;
    }
    if let (Some(accessed), Some(modified)) = (wanted.atime, wanted.mtime) {
        let time = |seconds: u32| UNIX_EPOCH + Duration::from_secs(u64::from(seconds));
        file.set_times(fs::FileTimes::new().set_accessed(time(accessed)).set_modified(time(modified)))?;
    }
    Ok(())
}

fn change_path(path: &Path, wanted: &FileAttributes) -> io::Result<()> {
    if let Some(size) = wanted.size {
        files::open(path, OpenOptions::new().write(true))?.set_len(size)?;
    }
    if let Some(mode) = wanted.permissions {
        fs::set_permissions(path, Permissions::from_mode(mode & 0o7777))?;
    }
    if let (Some(accessed), Some(modified)) = (wanted.atime, wanted.mtime) {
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

impl Sftp {
    fn keep(&mut self, id: u32, opened: Opened) -> Reply<Handle> {
        if self.handles.len() >= HANDLES_MAX {
            return Err(StatusCode::Failure);
        }
        self.opened += 1;
        self.handles.insert(self.opened.to_string(), opened);
        Ok(Handle { id, handle: self.opened.to_string() })
    }

    fn file(&self, handle: &str) -> Reply<&File> {
        match self.handles.get(handle) {
            Some(Opened::File(file)) => Ok(file),
            _ => Err(StatusCode::Failure),
        }
    }
}

impl russh_sftp::server::Handler for Sftp {
    type Error = StatusCode;

    fn unimplemented(&self) -> StatusCode {
        StatusCode::OpUnsupported
    }

    async fn init(&mut self, _: u32, _: HashMap<String, String>) -> Reply<Version> {
        Ok(Version { extensions: HashMap::from([(LIMITS.to_owned(), "1".to_owned())]), ..Version::new() })
    }

    /// A client that does not know the limits sends requests of 32 KiB, and keeps only 2 MiB in flight.
    async fn extended(&mut self, id: u32, request: String, _: Vec<u8>) -> Reply<Packet> {
        if request != LIMITS {
            return Err(StatusCode::OpUnsupported);
        }
        // A packet, a read, a write, and the open handles.
        let limits = [256 << 10, u64::from(READ_BYTES_MAX), u64::from(READ_BYTES_MAX), HANDLES_MAX as u64];
        Ok(Packet::ExtendedReply(ExtendedReply { id, data: limits.map(u64::to_be_bytes).concat() }))
    }

    async fn open(&mut self, id: u32, path: String, flags: OpenFlags, wanted: FileAttributes) -> Reply<Handle> {
        let mut options = OpenOptions::from(flags);
        options.mode(wanted.permissions.map_or(0o666, |mode| mode & 0o777));
        let file = files::open(&self.folder.join(path), &mut options).map_err(code)?;
        self.keep(id, Opened::File(file))
    }

    async fn close(&mut self, id: u32, handle: String) -> Reply<Status> {
        self.handles.remove(&handle).ok_or(StatusCode::Failure)?;
        status(id, Ok(()))
    }

    async fn read(&mut self, id: u32, handle: String, offset: u64, length: u32) -> Reply<Data> {
        let mut data = vec![0; length.min(READ_BYTES_MAX) as usize];
        let count = self.file(&handle)?.read_at(&mut data, offset).map_err(code)?;
        data.truncate(count);
        if count == 0 { Err(StatusCode::Eof) } else { Ok(Data { id, data }) }
    }

    async fn write(&mut self, id: u32, handle: String, offset: u64, data: Vec<u8>) -> Reply<Status> {
        status(id, self.file(&handle)?.write_all_at(&data, offset))
    }

    async fn stat(&mut self, id: u32, path: String) -> Reply<Attrs> {
        attrs(id, fs::metadata(self.folder.join(path)))
    }

    async fn lstat(&mut self, id: u32, path: String) -> Reply<Attrs> {
        attrs(id, fs::symlink_metadata(self.folder.join(path)))
    }

    async fn fstat(&mut self, id: u32, handle: String) -> Reply<Attrs> {
        attrs(id, self.file(&handle)?.metadata())
    }

    async fn setstat(&mut self, id: u32, path: String, wanted: FileAttributes) -> Reply<Status> {
        status(id, change_path(&self.folder.join(path), &wanted))
    }

    async fn fsetstat(&mut self, id: u32, handle: String, wanted: FileAttributes) -> Reply<Status> {
        status(id, change_file(self.file(&handle)?, &wanted))
    }

    async fn opendir(&mut self, id: u32, path: String) -> Reply<Handle> {
        let entries = fs::read_dir(self.folder.join(path)).map_err(code)?;
        self.keep(id, Opened::Folder(entries))
    }

    async fn readdir(&mut self, id: u32, handle: String) -> Reply<Name> {
        let Some(Opened::Folder(entries)) = self.handles.get_mut(&handle) else { return Err(StatusCode::Failure) };
        let named = |entry: fs::DirEntry| {
            let metadata = entry.metadata().ok()?;
            let mut named = Named::new(entry.file_name().to_string_lossy().into_owned(), attributes(&metadata));
            // The library's line for `ls -l` knows neither kind of link.
            named.longname = named.longname.replacen(" 0 ", &format!(" {} ", metadata.nlink()), 1);
            if metadata.is_symlink() {
                named.longname.replace_range(..1, "l");
            }
            Some(named)
        };
        let files: Vec<Named> = entries.filter_map(Result::ok).filter_map(named).take(NAMES_MAX).collect();
        if files.is_empty() { Err(StatusCode::Eof) } else { Ok(Name { id, files }) }
    }

    async fn remove(&mut self, id: u32, path: String) -> Reply<Status> {
        status(id, fs::remove_file(self.folder.join(path)))
    }

    async fn mkdir(&mut self, id: u32, path: String, wanted: FileAttributes) -> Reply<Status> {
        use std::os::unix::fs::DirBuilderExt as _;
        let mode = wanted.permissions.map_or(0o777, |mode| mode & 0o777);
        status(id, fs::DirBuilder::new().mode(mode).create(self.folder.join(path)))
    }

    async fn rmdir(&mut self, id: u32, path: String) -> Reply<Status> {
        status(id, fs::remove_dir(self.folder.join(path)))
    }

    async fn realpath(&mut self, id: u32, path: String) -> Reply<Name> {
        name(id, resolve(&self.folder.join(path)))
    }

    async fn rename(&mut self, id: u32, from: String, to: String) -> Reply<Status> {
        status(id, fs::rename(self.folder.join(from), self.folder.join(to)))
    }

    async fn readlink(&mut self, id: u32, path: String) -> Reply<Name> {
        name(id, fs::read_link(self.folder.join(path)))
    }

    /// OpenSSH sends the content before the path, unlike the draft standard, and other clients follow it.
    async fn symlink(&mut self, id: u32, content: String, path: String) -> Reply<Status> {
        status(id, std::os::unix::fs::symlink(content, self.folder.join(path)))
    }
}
