//! A run's mounts: counts the files of lasting volumes where no file system limits them, and explains refused writes.

use crate::proto;
use adapter_files::volume::{Allowance, too_full, used_bytes};
use adapter_protocol::wire::{MOUNTS_VARIABLE, read_mounts};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The least pause between counts. A shared file system gets a rest of 20 times the count's duration.
const PAUSE: (Duration, u32) = (Duration::from_secs(10), 20);

/// Watches the volumes until the receiver is dropped, and sends a message for one that the run has overfilled.
pub(super) fn watch(order: &proto::Order) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    let is_first_rank = order.env.get("CAUSEWAY_RANK").is_none_or(|rank| rank == "0");
    for mount in read_mounts(order.env.get(MOUNTS_VARIABLE).cloned()).unwrap_or_default() {
        let Some(size) = mount.size_bytes.filter(|_| is_first_rank) else { continue };
        let sender = sender.clone();
        std::thread::spawn(move || {
            // A volume with a file system of its own is limited by that, and may grow.
            let disk = nix::sys::statvfs::statvfs(&mount.source);
            if disk.is_ok_and(|disk| disk.blocks() * disk.fragment_size() <= size.saturating_mul(2)) {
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

/// Advice for a failed run whose `output` shows a write to one of its read-only `mounts`.
pub(super) fn refused_write(mounts: Option<&String>, output: &str) -> Option<String> {
    let mounts = read_mounts(mounts.cloned()).ok()?;
    let paths: Vec<&str> = mounts.iter().filter(|mount| !mount.writable).map(|mount| mount.path.as_str()).collect();
    adapter_files::limits::refused_write_advice(output, &paths)
}
