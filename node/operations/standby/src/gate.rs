//! Holds back the completion of writes until the pair's mode permits it, and queues their batches for the stream.

use crate::layout::Layout;
use adapter_contract::sync::lock;
use consensus_registry::pair::Mode;
use consensus_store::{Replica, StoreError};
use std::io;
use std::path::Path;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A stream that falls this far behind is given up.
const QUEUED_BYTES_MAX: usize = 256 << 20;

pub(crate) struct Gate {
    state: Mutex<State>,
    /// Wakes the stream.
    requested: Condvar,
    /// Wakes the writers.
    confirmed: Condvar,
}

struct State {
    mode: Mode,
    /// Whether batches are queued. Cleared to end the stream.
    is_streaming: bool,
    batches: Vec<Vec<u8>>,
    queued_bytes: usize,
    /// The latest ticket that was issued, taken by the stream, and confirmed by the standby.
    issued: u64,
    taken: u64,
    confirmed: u64,
    /// The files and folders that writers wait for, by ticket.
    flushes: Vec<(u64, String)>,
    /// When the local sync that is in flight began.
    syncing_since: Option<Instant>,
}

/// The work of one round of the stream.
pub(crate) struct Round {
    pub batches: Vec<Vec<u8>>,
    pub ticket: u64,
    /// Whether a writer has begun to wait since the last round.
    pub is_awaited: bool,
    pub mode: Mode,
}

impl Gate {
    pub fn new() -> Self {
        let state = State {
            mode: Mode::Blocked,
            is_streaming: false,
            batches: Vec::new(),
            queued_bytes: 0,
            issued: 0,
            taken: 0,
            confirmed: 0,
            flushes: Vec::new(),
            syncing_since: None,
        };
        Self { state: Mutex::new(state), requested: Condvar::new(), confirmed: Condvar::new() }
    }

    /// Every mode but [`Mode::Both`] ends the stream, which must then catch up again.
    pub fn set_mode(&self, mode: Mode) {
        let mut state = lock(&self.state);
        state.mode = mode;
        if mode != Mode::Both {
            state.end_stream();
        }
        self.requested.notify_all();
        self.confirmed.notify_all();
    }

    /// How long the records have been syncing their own disk.
    pub fn local_sync_time(&self) -> Duration {
        lock(&self.state).syncing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Starts queueing batches. Returns false unless the node is alone.
    pub fn begin_stream(&self) -> bool {
        let mut state = lock(&self.state);
        state.end_stream();
        state.is_streaming = state.mode == Mode::Alone;
        state.is_streaming
    }

    pub fn end_stream(&self) {
        lock(&self.state).end_stream();
    }

    /// Waits up to `timeout` for a writer, then takes the queued batches. `None` if the stream must end.
    pub fn next_round(&self, timeout: Duration) -> Option<Round> {
        let is_idle = |state: &mut State| state.is_streaming && state.issued == state.taken;
        let waited = self.requested.wait_timeout_while(lock(&self.state), timeout, is_idle);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner).0;
        let (ticket, mode) = (state.issued, state.mode);
        let is_awaited = std::mem::replace(&mut state.taken, ticket) != ticket && mode == Mode::Both;
        state.queued_bytes = 0;
        let batches = std::mem::take(&mut state.batches);
        state.is_streaming.then_some(Round { batches, ticket, is_awaited, mode })
    }

    /// Completes the writes up to `ticket`, except flushes of files for which `is_pending` holds.
    pub fn confirm(&self, ticket: u64, is_pending: impl Fn(&str) -> bool) {
        let mut state = lock(&self.state);
        if state.is_streaming {
            state.confirmed = ticket;
            state.flushes.retain(|(own, name)| *own > ticket || is_pending(name));
            self.confirmed.notify_all();
        }
    }

    /// Blocks until the file or folder `name` may be acknowledged.
    pub fn flush(&self, name: &str) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.issued += 1;
        let ticket = state.issued;
        state.flushes.push((ticket, name.to_owned()));
        self.requested.notify_one();
        let mut state = self.wait_until(state, |state| state.flushes.iter().all(|(own, _)| *own != ticket));
        state.flushes.retain(|(own, _)| *own != ticket);
        if state.mode == Mode::Standby { Err(io::Error::other("this node is no longer active")) } else { Ok(()) }
    }

    /// Like [`Gate::flush`], for any path and any thread. The runtime's other tasks continue meanwhile.
    pub fn flush_path(&self, layout: &Layout, path: &Path) -> io::Result<()> {
        let Some(name) = layout.name(path) else { return Ok(()) };
        match tokio::runtime::Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
            Ok(tokio::runtime::RuntimeFlavor::MultiThread) => tokio::task::block_in_place(|| self.flush(&name)),
            _ => self.flush(&name),
        }
    }

    fn wait_until<'a>(&self, state: MutexGuard<'a, State>, is_done: impl Fn(&State) -> bool) -> MutexGuard<'a, State> {
        let must_wait = |state: &mut State| match state.mode {
            Mode::Alone | Mode::Standby => false,
            Mode::Blocked => true,
            Mode::Both => !is_done(state),
        };
        self.confirmed.wait_while(state, must_wait).unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn end_stream(&mut self) {
        (self.is_streaming, self.batches, self.queued_bytes) = (false, Vec::new(), 0);
    }
}

impl Replica for Gate {
    fn written(&self, batch: Vec<u8>) {
        let mut state = lock(&self.state);
        if state.queued_bytes > QUEUED_BYTES_MAX {
            state.end_stream();
        }
        if state.is_streaming {
            state.queued_bytes += batch.len();
            state.batches.push(batch);
        }
    }

    fn request(&self) -> u64 {
        let mut state = lock(&self.state);
        state.issued += 1;
        state.syncing_since = Some(Instant::now());
        self.requested.notify_one();
        state.issued
    }

    fn wait(&self, ticket: u64) -> Result<(), StoreError> {
        let mut state = lock(&self.state);
        state.syncing_since = None;
        let state = self.wait_until(state, |state| state.confirmed >= ticket);
        if state.mode == Mode::Standby { Err(StoreError::Stopped) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a write completes after `then`. It must wait before.
    fn outcome(then: impl FnOnce(&Gate, u64)) -> bool {
        let gate = Gate::new();
        gate.set_mode(Mode::Alone);
        assert!(gate.wait(gate.request()).is_ok() && gate.begin_stream());
        gate.set_mode(Mode::Both);
        let ticket = gate.request();
        std::thread::scope(|scope| {
            let write = scope.spawn(|| gate.wait(ticket));
            gate.confirm(ticket - 1, |_| false);
            std::thread::sleep(Duration::from_millis(30));
            assert!(!write.is_finished());
            then(&gate, ticket);
            write.join().unwrap().is_ok()
        })
    }

    #[test]
    fn a_write_waits_for_the_standby_or_for_a_decision() {
        assert!(outcome(|gate, ticket| gate.confirm(ticket, |_| false)));
        assert!(outcome(|gate, _| gate.set_mode(Mode::Alone)));
        assert!(!outcome(|gate, ticket| {
            gate.set_mode(Mode::Blocked);
            gate.confirm(ticket, |_| false);
            std::thread::sleep(Duration::from_millis(30));
            gate.set_mode(Mode::Standby);
        }));
    }
}
