//! Counts what the files of a lasting volume take on the disk, and decides when a run has overfilled it.

use cpi::units::ByteSize;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The bytes below `folder`, or `None` if `goes_on` returns false first. Follows no link, and counts a file with several
/// names once. Blocking.
pub fn used_bytes(folder: &Path, mut goes_on: impl FnMut() -> bool) -> Option<u64> {
    let (mut folders, mut bytes) = (vec![folder.to_owned()], 0_u64);
    while let Some(folder) = folders.pop() {
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            if !goes_on() {
                return None;
            }
            let Ok(meta) = entry.metadata() else { continue };
            let names = if meta.is_dir() { 1 } else { meta.nlink().max(1) };
            bytes = bytes.saturating_add(meta.blocks().saturating_mul(512) / names);
            if meta.is_dir() {
                folders.push(entry.path());
            }
        }
    }
    Some(bytes)
}

/// No run starts on a volume that exceeds twice its size by this.
const EXCESS_MAX: u64 = 1 << 30;

/// What one run may keep in a volume: its size or, so that a run can clean up, what an overfull one held before.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    least_bytes: u64,
    was_exceeded: bool,
}

impl Allowance {
    /// For a run that finds `used_bytes` in a volume of `size_bytes`. `None` if that is far too much.
    pub fn starting_at(used_bytes: u64, size_bytes: u64) -> Option<Self> {
        let may_start = used_bytes <= size_bytes.saturating_mul(2).saturating_add(EXCESS_MAX);
        may_start.then_some(Self { least_bytes: used_bytes, was_exceeded: false })
    }

    /// Takes a count, and returns whether it is the second in a row above the allowance. One may count a moved file twice.
    pub fn is_exceeded(&mut self, used_bytes: u64, size_bytes: u64) -> bool {
        self.least_bytes = self.least_bytes.min(used_bytes);
        let allowed = size_bytes.max(self.least_bytes);
        // Allow for file system overhead.
        let is_over = used_bytes > allowed.saturating_add(allowed / 16);
        std::mem::replace(&mut self.was_exceeded, is_over) && is_over
    }
}

/// The message for a run whose volume at `path` holds too much.
pub fn too_full(path: &str, size_bytes: u64) -> String {
    let size = ByteSize(size_bytes);
    format!(
        "the volume at {path} holds more than its size of {size}: delete files in it, or run `causeway volume resize`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_may_clean_up_an_overfull_volume_but_not_add_to_it() {
        let verdicts = |start: u64, counts: &[u64]| {
            let mut allowance = Allowance::starting_at(start, 100).unwrap();
            counts.iter().map(|bytes| allowance.is_exceeded(*bytes, 100)).collect::<Vec<_>>()
        };
        assert_eq!(verdicts(0, &[200, 90, 200, 200]), [false, false, false, true]);
        assert_eq!(verdicts(300, &[300, 300, 150, 300, 300]), [false, false, false, false, true]);
        assert!(Allowance::starting_at(2 * EXCESS_MAX, 100).is_none());
    }
}
