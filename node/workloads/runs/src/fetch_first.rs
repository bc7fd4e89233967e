//! Tells the negotiator how long the files of a run with chips will take, so that it can lend the chips meanwhile.

use crate::executor::RunExecutor;
use crate::job::Phase;
use adapter_contract::contract::RunKey;
use consensus_core::negotiation::HostInput;

/// A transfer with less time left keeps its chips, in seconds.
const LEFT_S_MIN: u64 = 20;

impl RunExecutor {
    /// A run whose transfer is long gives up its order to start. The negotiator sends another once it has the chips.
    pub(super) fn report_fetches(&mut self) {
        let Some(negotiator) = self.backends.fetch_reports() else { return };
        for (key, job) in &mut self.jobs {
            if job.phase != Phase::Staging || job.lease.need.chip_milli == 0 {
                continue;
            }
            let view = self.fetcher.store().current_progress(key.task).map(|progress| progress.view());
            let left_s = match view.filter(|view| view.total_bytes > 0) {
                Some(view) if view.done_bytes >= view.total_bytes => Some(0),
                view => view.and_then(|view| view.seconds_left),
            };
            // Without a rate, it is assumed to take as long again.
            let left_s = left_s.unwrap_or_else(|| job.admitted.elapsed().as_secs());
            let left_s = match job.store_wait.as_ref().and_then(|wait| wait.duration()) {
                Some(waited) => left_s.max(waited.as_secs()).max(LEFT_S_MIN),
                None => left_s,
            };
            job.is_waiting |= left_s >= LEFT_S_MIN && std::mem::take(&mut job.start);
            let (left_ms, is_waiting) = (left_s.saturating_mul(1000), job.is_waiting);
            let _ = negotiator.send(HostInput::Fetching { attempt: *key, left_ms, is_waiting });
        }
    }

    /// Starts a run whose files have arrived, unless it needs an order for that.
    pub(super) fn start_fetched(&mut self, key: RunKey) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        job.phase = Phase::Staged;
        job.store_wait = None;
        self.fetcher.store().end_outage(key.task);
        if std::mem::take(&mut job.is_waiting) {
            let _ = self.backends.fetch_reports().map(|negotiator| negotiator.send(HostInput::Fetched(key)));
        } else if job.start {
            self.submit(key);
        }
    }
}
