//! Measures the cores and the memory that a command's processes use.

use crate::local::memory::Resident;
use adapter_contract::usage::Sample;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use std::time::Instant;

/// The unit of times in `/proc`, which Linux fixes at 100 a second.
const TICK_MS: u64 = 10;

/// Samples the descendants of this process.
#[derive(Debug)]
pub struct ProcessLoad {
    at: Instant,
    cpu_ms: u64,
}

impl Default for ProcessLoad {
    /// Call this before the command starts.
    fn default() -> Self {
        Self { at: Instant::now(), cpu_ms: cpu_ms(&[]) }
    }
}

impl ProcessLoad {
    /// The cores that `pids` have used since the last call, and their memory. A page counts for each process that maps
    /// it, because the exact figure takes seconds for a large program.
    pub fn sample(&mut self, pids: &[i32]) -> Sample {
        let before = std::mem::replace(self, Self { at: Instant::now(), cpu_ms: cpu_ms(pids) });
        let elapsed_ms = self.at.duration_since(before.at).as_millis() as u64;
        let Resident { private, shared } = Resident::at_most(pids);
        // The sum falls if a process is reaped by one outside the run. That sample is unknown.
        let cpu_milli = self.cpu_ms.checked_sub(before.cpu_ms).and_then(|ms| (ms * 1000).checked_div(elapsed_ms));
        Sample { cpu_milli, memory_bytes: Some(private + shared), ..Default::default() }
    }
}

/// The processor time of `pids`, and of the children that they or this process have reaped.
fn cpu_ms(pids: &[i32]) -> u64 {
    let reaped = getrusage(UsageWho::RUSAGE_CHILDREN).map(|it| (it.user_time() + it.system_time()).num_milliseconds());
    let ticks = pids.iter().filter_map(|pid| ticks(&std::fs::read(format!("/proc/{pid}/stat")).ok()?));
    ticks.sum::<u64>() * TICK_MS + reaped.unwrap_or(0).unsigned_abs()
}

/// Adds up `utime`, `stime`, `cutime` and `cstime`. The name before them may have any bytes.
fn ticks(stat: &[u8]) -> Option<u64> {
    let stat = String::from_utf8_lossy(stat);
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().skip(11).take(4).map(|field| field.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_times_of_a_process_and_its_reaped_children_are_added() {
        assert_eq!(super::ticks(b"7 (a) b) R 1 7 7 0 -1 4194304 9 9 9 9 100 20 3 4 20 0 1"), Some(127));
    }
}
