//! Measures this machine. Sizes are rounded down coarsely, so that like machines report equal sizes and form one class.

use cpi::resource::Quantity;
use std::io;
use std::path::Path;

/// Bounds of the memory that is left to the system, which is a sixteenth of the total.
const RESERVE_BYTES: (u64, u64) = (256 << 20, 16 << 30);

/// Returns the cores, the memory and the scratch space in `folder` that runs may use.
pub fn detect(folder: &Path) -> io::Result<Quantity> {
    let meminfo = std::fs::read_to_string("/proc/meminfo")?;
    let total =
        meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse().ok());
    let total_kib: u64 = total.ok_or_else(|| io::Error::other("/proc/meminfo has no MemTotal"))?;
    let disk = nix::sys::statvfs::statvfs(folder)?;
    Ok(Quantity {
        cpu_milli: std::thread::available_parallelism()?.get() as u64 * 1000,
        memory_bytes: usable_memory(total_kib << 10),
        storage_bytes: usable_storage(disk.blocks_available().saturating_mul(disk.fragment_size())),
        chip_milli: 0,
    })
}

fn usable_memory(total: u64) -> u64 {
    leading_bits(total.saturating_sub((total / 16).clamp(RESERVE_BYTES.0, RESERVE_BYTES.1)), 5)
}

/// Leaves a tenth free for logs and transfers.
fn usable_storage(free: u64) -> u64 {
    leading_bits(free / 10 * 9, 2)
}

/// Clears all but the `count` most significant bits.
fn leading_bits(value: u64, count: u32) -> u64 {
    let dropped = (u64::BITS - value.leading_zeros()).saturating_sub(count);
    (value >> dropped) << dropped
}

/// The first label of the host name, as a worker's name.
pub fn host_name() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let label = host.trim().split('.').next().unwrap_or_default().chars().take(32);
    label.map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn like_machines_report_equal_sizes() {
        const GIB: u64 = 1 << 30;
        assert_eq!([527_988_292 << 10, 528_211_004 << 10].map(usable_memory), [480 * GIB; 2]);
        assert_eq!([870 * GIB, 931 * GIB].map(usable_storage), [768 * GIB; 2]);
        assert_eq!((usable_memory(0), usable_storage(0)), (0, 0));
    }
}
