//! Sizes the direct requests that one transfer has in flight to a storage engine.
//!
//! A transfer begins with a few requests at once, and times them. From then on it keeps as many bytes in flight as the
//! shortest of these times takes at the target rate, which is the bandwidth-delay product. Two bounds apply: what the
//! engine has moved in a few seconds, so that no request times out on a slow link, and the process's memory.

use super::TRANSFER_THREADS;
use crate::store::for_each;
use adapter_contract::sync::lock;
use std::io;
use std::path::Path;
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

/// 10 Gbit/s.
const TARGET_BYTES_PER_S: f64 = 1.25e9;
/// How long a request may take because it shares the link with the others.
const QUEUEING_MAX: Duration = Duration::from_secs(8);
/// Each chunk in flight is in memory twice: plain and encrypted.
const BYTES_MAX: u64 = 128 << 20;
/// A runner shares its job's memory limit, so its window is at most this fraction of that limit.
const MEMORY_DIVISOR: u64 = 64;
const THREADS_MAX: usize = 128;

static ALLOWED_BYTES: LazyLock<u64> =
    LazyLock::new(|| memory_limit().map_or(BYTES_MAX, |limit| BYTES_MAX.min(limit / MEMORY_DIVISOR)));

/// Moves the chunk with an index. Returns false if the engine did not do it.
pub(super) type DirectRequest<'a> = &'a (dyn Fn(usize) -> io::Result<bool> + Sync);

#[derive(Clone, Copy)]
struct Measurement {
    /// The shortest request of the whole transfer.
    latency: Duration,
    /// The rate of the latest requests.
    bytes_per_s: f64,
}

impl Measurement {
    /// How many of the chunks with these sizes to request at once.
    fn threads(self, sizes: &[u64], allowed_bytes: u64) -> usize {
        let needed_bytes = TARGET_BYTES_PER_S * self.latency.as_secs_f64();
        let carried_bytes = self.bytes_per_s * QUEUEING_MAX.as_secs_f64();
        let mean_bytes = sizes.iter().sum::<u64>() as f64 / sizes.len().max(1) as f64;
        let useful = (needed_bytes.min(carried_bytes) / mean_bytes) as usize;

        // The largest chunks may be in flight together.
        let mut descending = sizes.to_vec();
        descending.sort_unstable_by(|a, b| b.cmp(a));
        let mut total_bytes = 0;
        let fitting = descending.iter().take_while(|bytes| {
            total_bytes += **bytes;
            total_bytes <= allowed_bytes
        });

        useful.min(fitting.count()).clamp(TRANSFER_THREADS, THREADS_MAX)
    }
}

/// What one transfer knows of its engine.
#[derive(Default)]
pub(super) struct Window(Mutex<Option<Measurement>>);

impl Window {
    /// Calls `request` for each index of `sizes`, in parallel. Stops at the first error.
    pub fn run(&self, sizes: &[u64], request: DirectRequest<'_>) -> io::Result<()> {
        let indexes: Vec<usize> = (0..sizes.len()).collect();
        let is_measured = lock(&self.0).is_some();
        let probes = if is_measured { 0 } else { TRANSFER_THREADS.min(sizes.len()) };
        self.measure(&indexes[..probes], sizes, TRANSFER_THREADS, request)?;

        let measurement = *lock(&self.0);
        let threads = measurement.map_or(TRANSFER_THREADS, |it| it.threads(&sizes[probes..], *ALLOWED_BYTES));
        self.measure(&indexes[probes..], sizes, threads, request)
    }

    fn measure(&self, indexes: &[usize], sizes: &[u64], threads: usize, request: DirectRequest<'_>) -> io::Result<()> {
        let began = Instant::now();
        let successes = Mutex::new(Vec::new());
        for_each(indexes, threads, &|index| {
            let sent = Instant::now();
            if request(*index)? {
                lock(&successes).push((sent.elapsed(), sizes[*index]));
            }
            Ok(())
        })?;

        let successes = lock(&successes);
        let Some(shortest) = successes.iter().map(|(time, _)| *time).min() else { return Ok(()) };
        let moved_bytes: u64 = successes.iter().map(|(_, bytes)| bytes).sum();

        let mut measurement = lock(&self.0);
        let latency = measurement.map_or(shortest, |earlier| earlier.latency.min(shortest));
        *measurement = Some(Measurement { latency, bytes_per_s: moved_bytes as f64 / began.elapsed().as_secs_f64() });
        Ok(())
    }
}

/// The lowest memory limit of this process's control group and those above it.
fn memory_limit() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let mut limits = Vec::new();
    for line in groups.lines() {
        let (mount, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };

        for folder in Path::new(group.trim_start_matches('/')).ancestors() {
            let text = std::fs::read_to_string(Path::new(mount).join(folder).join(file)).unwrap_or_default();
            limits.extend(text.trim().parse::<u64>().ok());
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn measured(latency_ms: u64, mib_per_s: u64) -> Measurement {
        Measurement { latency: Duration::from_millis(latency_ms), bytes_per_s: (mib_per_s * MIB) as f64 }
    }

    #[test]
    fn the_window_grows_with_the_latency_but_not_on_a_slow_link() {
        let threads = |measurement: Measurement| measurement.threads(&[MIB; 256], BYTES_MAX);

        assert_eq!(threads(measured(2, 1000)), TRANSFER_THREADS);
        assert_eq!(threads(measured(50, 160)), 59);
        assert_eq!(threads(measured(500, 16)), 128);
        assert_eq!(threads(measured(4000, 1)), TRANSFER_THREADS);
    }

    #[test]
    fn the_largest_chunks_fit_the_allowed_memory() {
        let sizes = [[MIB / 4; 200].as_slice(), &[4 * MIB; 56]].concat();

        assert_eq!(measured(500, 100).threads(&sizes, BYTES_MAX), 32);
        assert_eq!(measured(500, 100).threads(&sizes, 4 * MIB), TRANSFER_THREADS);
    }

    #[test]
    fn each_chunk_is_requested_once_and_failures_are_not_measured() {
        let window = Window::default();
        for succeeds in [false, true] {
            let requested = Mutex::new(Vec::new());
            let request = |index: usize| {
                lock(&requested).push(index);
                Ok(succeeds)
            };
            window.run(&[MIB; 20], &request).unwrap();

            let mut requested = requested.into_inner().unwrap();
            requested.sort_unstable();
            assert_eq!(requested, Vec::from_iter(0..20));
            assert_eq!(lock(&window.0).is_some(), succeeds);
        }
    }
}
