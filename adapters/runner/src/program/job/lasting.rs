//! A run's mounts: counts the files of lasting volumes where no file system limits them, and explains refused writes.

use crate::program::processes::pids;
use crate::proto;
use adapter_builtin::command::fullness::{Change, Fullness};
use adapter_contract::job::RunMount;
use adapter_contract::volume::WORKSPACE_VARIABLE;
use adapter_entry::Entry;
use adapter_files::volume::{Allowance, too_full, used_bytes};
use adapter_protocol::wire::{MOUNTS_VARIABLE, read_mounts};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The least pause between counts. A shared file system gets a rest of 20 times the count's duration.
const PAUSE: (Duration, u32) = (Duration::from_secs(10), 20);

/// Watches the volumes until the receiver is dropped, and sends a message for one that the run has overfilled.
pub(super) fn watch(order: &proto::Order, entry: Option<Arc<Entry>>) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    if let Some(entry) = entry.filter(|_| order.env.contains_key(WORKSPACE_VARIABLE)) {
        let mounts = read_mounts(order.env.get(MOUNTS_VARIABLE).cloned()).unwrap_or_default();
        std::thread::spawn(move || watch_workspace(mounts, &entry, &sender));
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

/// Refuses a workspace's writes while one of its volumes is full. Blocking.
fn watch_workspace(mounts: Vec<RunMount>, entry: &Entry, overrun: &mpsc::Sender<String>) {
    let mut volumes = Vec::new();
    for mount in mounts {
        if let Some(size) = mount.size_bytes.filter(|size| !has_own_limit(&mount, *size)) {
            volumes.push((mount, size, Fullness::default()));
        }
    }

    let mut was_full = false;
    while !volumes.is_empty() && !overrun.is_closed() {
        let began = Instant::now();
        for (mount, size, fullness) in &mut volumes {
            let Some(bytes) = used_bytes(&mount.source, || !overrun.is_closed()) else { return };
            let Some(change) = fullness.count(bytes, *size) else { continue };

            let text = change.describe(Some(&mount.path), *size);
            entry.notify(&text);
            if change == Change::Overrun {
                let _ = overrun.try_send(text);
                return;
            }
        }

        let is_full = volumes.iter().any(|(_, _, fullness)| fullness.is_full());
        if is_full || was_full {
            entry.set_full(is_full);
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
