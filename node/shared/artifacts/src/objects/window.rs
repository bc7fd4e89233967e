//! Sizes the requests that the node's own transfers have in flight to the storage engine.
//!
//! A transfer always has [`THREADS`]. If the engine takes long to respond, it borrows more from one allowance for the
//! whole node, which bounds the memory that their chunks take. The number follows the bandwidth-delay product. It grows
//! by one with each response, and is halved by a slow one, so that no request times out on a thin link.

use super::THREADS;
use adapter_contract::sync::lock;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Chunks of about 1 MiB at 10 Gbit/s.
const TARGET_CHUNKS_PER_S: f64 = 1000.0;
/// The most requests that one transfer adds, and that all add together.
const EXTRA_MAX: usize = 56;
const ALLOWANCE: usize = 2 * EXTRA_MAX;
/// A longer request has queued behind the others.
const SLOW: Duration = Duration::from_secs(8);
/// How much the latency may rise with each response, so that it follows an engine that has become slower.
const LATENCY_GROWTH: f64 = 1.01;

#[derive(Debug, Default)]
struct State {
    /// The shortest of the recent requests.
    latency: Option<Duration>,
    /// The extra requests that the link is known to carry.
    carried: usize,
    lent: usize,
}

impl State {
    fn record(&mut self, took: Duration) {
        self.latency = Some(self.latency.map_or(took, |latency| took.min(latency.mul_f64(LATENCY_GROWTH))));
        self.carried = if took > SLOW { self.carried / 2 } else { EXTRA_MAX.min(self.carried + 1) };
    }

    fn useful_extra(&self) -> usize {
        let needed = self.latency.unwrap_or_default().as_secs_f64() * TARGET_CHUNKS_PER_S;
        (needed as usize).saturating_sub(THREADS).min(self.carried)
    }
}

/// What the node knows of its engine. Without one, it lends nothing.
#[derive(Debug, Default)]
pub(crate) struct Window(Arc<Mutex<State>>);

impl Window {
    /// Makes a request for one chunk, and records its time. A quick failure says nothing about the link.
    pub fn time<T>(&self, request: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let began = Instant::now();
        let result = request();

        let took = began.elapsed();
        if result.is_ok() || took > SLOW {
            lock(&self.0).record(took);
        }
        result
    }

    /// Borrows the extra requests of a transfer, or an equal share of them for one of its `streams`.
    pub fn borrow(&self, streams: usize) -> Loan {
        let mut state = lock(&self.0);
        let extra = (state.useful_extra() / streams.max(1)).min(ALLOWANCE - state.lent);
        state.lent += extra;
        Loan { state: Arc::clone(&self.0), extra }
    }
}

/// Extra requests, until this is dropped.
#[derive(Debug)]
pub(crate) struct Loan {
    state: Arc<Mutex<State>>,
    pub extra: usize,
}

impl Drop for Loan {
    fn drop(&mut self) {
        lock(&self.state).lent -= self.extra;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(responses: &[(usize, u64)]) -> Window {
        let window = Window::default();
        for (count, took_ms) in responses {
            (0..*count).for_each(|_| lock(&window.0).record(Duration::from_millis(*took_ms)));
        }
        window
    }

    #[test]
    fn only_a_distant_engine_on_a_wide_link_gets_more_requests() {
        let extra = |responses: &[(usize, u64)]| after(responses).borrow(1).extra;

        assert_eq!(extra(&[]), 0);
        assert_eq!(extra(&[(100, 3)]), 0);
        assert_eq!(extra(&[(8, 200)]), 8);
        assert_eq!(extra(&[(100, 200)]), EXTRA_MAX);
        assert_eq!(extra(&[(100, 200), (8, 9000)]), 0);
    }

    #[test]
    fn all_transfers_share_one_allowance() {
        let window = after(&[(100, 200)]);
        let loans = [window.borrow(1), window.borrow(8), window.borrow(1), window.borrow(1)];
        assert_eq!(loans.each_ref().map(|loan| loan.extra), [56, 7, 49, 0]);

        drop(loans);
        assert_eq!(window.borrow(1).extra, EXTRA_MAX);
    }
}
