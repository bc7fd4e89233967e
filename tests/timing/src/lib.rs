//! Time in tests.
//!
//! A test must pass on a busy machine, so it neither sleeps until something has probably happened nor asserts that
//! something was fast. It waits for a condition with [`until!`]. It reports a speed with [`record`], and
//! `make bench-timings` compares the figures with their targets on an idle machine.

mod wait;

pub use wait::{DEADLINE, Outcome, Wait};

use std::fs::OpenOptions;
use std::io::Write as _;
use std::panic::Location;
use std::time::Duration;

/// Reports that `what` took `took`, where an idle machine should need less than `target`. Never fails a test.
///
/// Prints the figure. If `CAUSEWAY_TIMINGS` names a file, also appends a line to it with these fields, separated by
/// tabs: the caller's `FILE:LINE`, both durations in seconds, and `what`.
///
/// Write the call as `timing::record(..)`: `scripts/bench-timings.py` searches the sources for that text.
#[track_caller]
pub fn record(what: &str, took: Duration, target: Duration) {
    let _ = writeln!(std::io::stderr(), "{what}: {took:.1?} (target: {target:.1?})");

    let Some(path) = std::env::var_os("CAUSEWAY_TIMINGS") else { return };
    let caller = Location::caller();
    let line =
        format!("{}:{}\t{}\t{}\t{what}\n", caller.file(), caller.line(), took.as_secs_f64(), target.as_secs_f64());

    // One write, so that the lines of concurrent tests do not mix.
    let file = OpenOptions::new().create(true).append(true).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
        let _ = writeln!(std::io::stderr(), "cannot append to {}: {error}", path.display());
    }
}
