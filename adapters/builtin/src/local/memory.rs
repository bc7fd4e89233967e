//! Measures the memory of processes, for limits that are enforced by polling.

use std::fs::File;
use std::io::{BufRead, BufReader};

/// Memory that processes hold, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Resident {
    /// Anonymous memory.
    pub private: u64,
    /// Mapped shared memory.
    pub shared: u64,
}

impl Resident {
    /// A cheap upper bound: a page counts for each process that maps it.
    pub fn at_most(pids: &[i32]) -> Self {
        Self::sum(pids, |pid| {
            let status = std::fs::read(format!("/proc/{pid}/status")).ok()?;
            Some((bytes_of(&status, "RssAnon:")?, bytes_of(&status, "RssShmem:").unwrap_or(0)))
        })
    }

    /// A page that several processes map, as forked workers do, counts once. This walks their page tables.
    pub fn of(pids: &[i32]) -> Self {
        Self::sum(pids, |pid| {
            let proportional = match std::fs::read(format!("/proc/{pid}/smaps_rollup")) {
                Ok(rollup) => bytes_of(&rollup, "Pss_Anon:").zip(bytes_of(&rollup, "Pss_Shmem:")),
                Err(_) => None,
            };
            // Kernels before 5.3, as in RHEL 8, have these sizes only per mapping.
            let proportional =
                proportional.or_else(|| sum_mappings(BufReader::new(File::open(format!("/proc/{pid}/smaps")).ok()?)));
            // If the mappings are unreadable, use the upper bound. It is zero for a process that has exited.
            proportional.or_else(|| Some(Self::at_most(&[pid])).map(|bound| (bound.private, bound.shared)))
        })
    }

    fn sum(pids: &[i32], measure: impl Fn(i32) -> Option<(u64, u64)>) -> Self {
        let add = |sum: Self, (private, shared)| Self { private: sum.private + private, shared: sum.shared + shared };
        pids.iter().copied().filter_map(measure).fold(Self::default(), add)
    }
}

/// Adds up the proportional anonymous and shared bytes in `/proc/PID/smaps`.
fn sum_mappings(smaps: impl BufRead) -> Option<(u64, u64)> {
    let (mut private, mut shared, mut is_shared_memory, mut pss) = (0, 0, false, 0);
    for line in smaps.split(b'\n') {
        let line = line.ok()?;
        if let Some(bytes) = bytes_of(&line, "Pss:") {
            pss = bytes;
        } else if let Some(anonymous) = bytes_of(&line, "Anonymous:") {
            if is_shared_memory { shared += pss } else { private += pss.min(anonymous) }
        } else if let Some(path) = mapped_path(&String::from_utf8_lossy(&line)) {
            is_shared_memory =
                ["/dev/shm/", "/dev/zero", "/memfd:", "/SYSV"].iter().any(|start| path.starts_with(start));
        }
    }
    Some((private, shared))
}

/// The path in the first line of a mapping, which is empty for anonymous memory. `None` for other lines.
fn mapped_path(line: &str) -> Option<&str> {
    let mut fields = line.split_whitespace();
    (!fields.next()?.ends_with(':')).then(|| fields.nth(4).unwrap_or_default())
}

/// Reads a `KEY VALUE kB` line.
fn bytes_of(text: &[u8], key: &str) -> Option<u64> {
    let text = String::from_utf8_lossy(text);
    let value = text.lines().find_map(|line| line.strip_prefix(key))?;
    Some(value.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

/// Resident bytes of the System V segments in this IPC namespace, whether attached or not.
pub(crate) fn system_v_bytes() -> u64 {
    let table = std::fs::read_to_string("/proc/sysvipc/shm").unwrap_or_default();
    let mut rows = table.lines().map(str::split_whitespace);
    let Some(column) = rows.next().and_then(|mut head| head.position(|name| name == "rss")) else { return 0 };
    rows.filter_map(|mut row| row.nth(column)?.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mappings_count_by_their_proportional_size_without_cached_files() {
        let mapping = |path: &str, pss: u32, anonymous: u32| {
            format!("7f00-7f10 rw-p 00000000 00:00 0  {path}\nRss: 900 kB\nPss: {pss} kB\nAnonymous: {anonymous} kB\n")
        };
        let smaps = [mapping("/dev/shm/torch_1 (deleted)", 50, 0), mapping("", 100, 900), mapping("/lib/a.so", 300, 4)];
        assert_eq!(sum_mappings(smaps.concat().as_bytes()), Some((104 << 10, 50 << 10)));
    }
}
