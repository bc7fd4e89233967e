//! Measures the memory of processes, for limits that are enforced by polling.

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
            // The process cannot be examined, or the kernel is older than 5.3. One that has exited has no size here.
            proportional.or_else(|| Some(Self::at_most(&[pid])).map(|bound| (bound.private, bound.shared)))
        })
    }

    fn sum(pids: &[i32], measure: impl Fn(i32) -> Option<(u64, u64)>) -> Self {
        let add = |sum: Self, (private, shared)| Self { private: sum.private + private, shared: sum.shared + shared };
        pids.iter().copied().filter_map(measure).fold(Self::default(), add)
    }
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
