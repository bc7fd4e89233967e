//! A run's mounts: counts the files of lasting volumes where no file system limits them, and explains refused writes.

use crate::program::platform::is_pod;
use crate::program::processes::pids;
use crate::program::sandbox;
use crate::proto;
use adapter_builtin::SandboxHolder;
use adapter_builtin::command::fullness::{Change, Fullness};
use adapter_contract::attach::Target;
use adapter_contract::job::RunMount;
use adapter_contract::volume::{WORKSPACE_STORAGE_VARIABLE, WORKSPACE_VARIABLE};
use adapter_entry::Entry;
use adapter_files::log;
use adapter_files::volume::{Allowance, too_full, used_bytes};
use adapter_protocol::wire::{MOUNTS_VARIABLE, read_mounts};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// The least pause between counts. A shared file system gets a rest of 20 times the count's duration.
const PAUSE: (Duration, u32) = (Duration::from_secs(10), 20);

/// Watches the volumes until the receiver is dropped, and sends a message for one that the run has overfilled.
pub(super) fn watch(order: &proto::Order, folder: &Path, entry: Option<Arc<Entry>>) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    if let Some(entry) = entry.filter(|_| order.env.contains_key(WORKSPACE_VARIABLE)) {
        let mounts = read_mounts(order.env.get(MOUNTS_VARIABLE).cloned()).unwrap_or_default();
        let storage_bytes = order.env.get(WORKSPACE_STORAGE_VARIABLE).and_then(|bytes| bytes.parse().ok());
        let folder = folder.to_owned();
        let runtime = Handle::current();
        std::thread::spawn(move || {
            let scratch = storage_bytes.and_then(|bytes| Counted::scratch(folder, bytes));
            let volumes = mounts.into_iter().filter_map(Counted::volume);
            watch_workspace(volumes.chain(scratch).collect(), &entry, &runtime, &sender);
        });
        return receiver;
    }

    let is_first_rank = order.env.get("CAUSEWAY_RANK").is_none_or(|rank| rank == "0");
    for mount in read_mounts(order.env.get(MOUNTS_VARIABLE).cloned()).unwrap_or_default() {
        let Some(size) = mount.size_bytes.filter(|_| is_first_rank) else { continue };
        let sender = sender.clone();
        std::thread::spawn(move || {
            if has_own_limit(&mount, size) {
                return;
            }
            let mut allowance: Option<Allowance> = None;
            loop {
                let began = Instant::now();
                let Some(bytes) = used_bytes(&mount.source, || !sender.is_closed()) else { return };
                allowance = allowance.or_else(|| Allowance::starting_at(bytes, size));
                if allowance.as_mut().is_none_or(|allowance| allowance.is_exceeded(bytes, size)) {
                    let _ = sender.try_send(too_full(&mount.path, size));
                    return;
                }
                std::thread::sleep(PAUSE.0.max(began.elapsed() * PAUSE.1));
            }
        });
    }
    receiver
}

/// A volume with a file system of its own is limited by that, and may grow.
fn has_own_limit(mount: &RunMount, size_bytes: u64) -> bool {
    let disk = nix::sys::statvfs::statvfs(&mount.source);
    disk.is_ok_and(|disk| disk.blocks() * disk.fragment_size() <= size_bytes.saturating_mul(2))
}

/// Folders of a workspace that share a size.
struct Counted {
    /// The path of a volume, or `None` for the scratch storage.
    volume: Option<String>,
    folders: Vec<PathBuf>,
    /// The folder of logs that lie within `folders`. They are not counted, because they give way to the files.
    logs: Option<PathBuf>,
    size_bytes: u64,
    fullness: Fullness,
}

impl Counted {
    fn volume(mount: RunMount) -> Option<Self> {
        let size_bytes = mount.size_bytes.filter(|size| !has_own_limit(&mount, *size))?;
        Some(Self {
            volume: Some(mount.path),
            folders: vec![mount.source],
            logs: None,
            size_bytes,
            fullness: Fullness::default(),
        })
    }

    /// Only Kubernetes ends a job for its scratch files, and only there is `/tmp` the run's own. Inputs do not count.
    fn scratch(folder: PathBuf, storage_bytes: u64) -> Option<Self> {
        is_pod().then_some(())?;
        let mut folders = vec![PathBuf::from("/tmp")];
        let logs = Some(folder.clone());
        folders.extend(Some(folder).filter(|folder| !folder.starts_with("/tmp")));

        let mut scratch =
            Self { volume: None, folders, logs, size_bytes: storage_bytes, fullness: Fullness::default() };
        scratch.size_bytes = storage_bytes.saturating_add(scratch.used_bytes(|| true)?);
        Some(scratch)
    }

    fn used_bytes(&self, goes_on: impl Fn() -> bool) -> Option<u64> {
        let log_bytes = || self.logs.as_ref().and_then(|folder| log::stored_bytes(folder).ok()).unwrap_or(0);
        let before = log_bytes();
        let bytes = self.folders.iter().map(|folder| used_bytes(folder, &goes_on)).sum::<Option<u64>>()?;
        Some(bytes.saturating_sub(before.max(log_bytes())))
    }
}

/// Refuses a workspace's writes while one of its folders is full. Blocking.
fn watch_workspace(mut all: Vec<Counted>, entry: &Entry, runtime: &Handle, overrun: &mpsc::Sender<String>) {
    let mut was_full = false;
    while !all.is_empty() && !overrun.is_closed() {
        let began = Instant::now();
        for counted in &mut all {
            let Some(bytes) = counted.used_bytes(|| !overrun.is_closed()) else { return };
            let Some(change) = counted.fullness.count(bytes, counted.size_bytes) else { continue };

            let text = change.describe(counted.volume.as_deref(), counted.size_bytes);
            entry.notify(&text);
            if let Some(holder) = sandbox::holder() {
                let notice = Target::Notice { text: text.clone() };
                runtime.spawn(async move { drop(holder.open(&notice).await) });
            }
            if change == Change::Overrun {
                let _ = overrun.try_send(text);
                return;
            }
        }

        let is_full = all.iter().any(|counted| counted.fullness.is_full());
        if is_full || was_full {
            entry.set_full(is_full);
            adapter_entry::refuse_writes(sandbox::holder().map(SandboxHolder::server).as_slice(), is_full);
            // Twice, in case a fork was in progress.
            adapter_entry::refuse_writes(&pids().list(), is_full);
            adapter_entry::refuse_writes(&pids().list(), is_full);
        }
        was_full = is_full;
        std::thread::sleep(PAUSE.0.max(began.elapsed() * PAUSE.1));
    }
}

/// Advice for a failed run whose `output` shows a write to one of its read-only `mounts`.
pub(super) fn refused_write(mounts: Option<&String>, output: &str) -> Option<String> {
    let mounts = read_mounts(mounts.cloned()).ok()?;
    let paths: Vec<&str> = mounts.iter().filter(|mount| !mount.writable).map(|mount| mount.path.as_str()).collect();
    adapter_files::limits::refused_write_advice(output, &paths)
}
