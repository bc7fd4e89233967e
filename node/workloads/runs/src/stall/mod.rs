//! Finds runs that have stopped logging and saving, reports them, and stops them at their `stall_timeout`.
//!
//! It reads only what every backend offers. The task's origin decides whether the task runs again.

mod clock;

use crate::executor::RunExecutor;
use crate::job::{Done, Phase};
use crate::logs::ranks::LogSource;
use crate::logs::size;
use adapter_contract::contract::{Adapter, AdapterError, RunKey};
use adapter_files::log::{Part, STREAMS};
use clock::{Finding, SilenceClock};
use consensus_core::admission::RunKind;
use consensus_core::negotiation::HostInput;
use consensus_gang::{EndCause, Verdict};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::TaskDocument;
use cpi::units::DurationText;
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The default grace period of a stalled run, which is unlikely to use it.
pub(super) const GRACE_MS: u64 = 30_000;
/// The provider bears the unsaved time of a stalled run if that is at most this, plus a tenth of the saved time.
const UNCHARGED_MIN: Duration = Duration::from_secs(5 * 60);
/// Most logs grow by less between two polls, and then need no search for their end.
const READ_BYTES: usize = 64 << 10;

/// What a run has written. Any change shows that it is alive.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Written {
    /// Of each stream of each rank.
    log_lengths: Vec<u64>,
    checkpoint: u64,
    /// The backend's report, which changes while it uploads the run's outputs.
    progress: Option<String>,
}

/// The executor's state for one run.
#[derive(Default)]
pub(super) struct StallWatch {
    pub has_timed_out: bool,
    /// `None` until the run is running, and if it is not watched.
    clock: Option<SilenceClock>,
    written: Option<Written>,
    is_polling: bool,
    /// When this process first saw the run running, and when it noticed its latest checkpoint.
    began_at: Option<Instant>,
    saved_at: Option<Instant>,
}

impl StallWatch {
    fn note_running(&mut self, now: Instant, spec: &TaskDocument, is_reattached: bool) {
        self.began_at.get_or_insert(now);
        if spec.job.checkpoint.is_some() && !is_reattached {
            // Nothing is unsaved when a run begins.
            self.saved_at.get_or_insert(now);
        }
    }

    /// The code that a stalled run ends with, which decides its bill. Nobody knows whose fault a hang is, so a short one
    /// counts as an interruption. A longer one is charged, or silence would buy free computing.
    fn code(&self, now: Instant) -> ReasonCode {
        match self.began_at.zip(self.saved_at) {
            Some((began, saved)) if now - saved <= UNCHARGED_MIN + (saved - began) / 10 => ReasonCode::RunLost,
            _ => ReasonCode::KilledBySignal,
        }
    }
}

/// The replicas of a service and runs with a lasting home, such as workspaces, are silent whenever nobody uses them.
fn is_watched(kind: RunKind, spec: &TaskDocument) -> bool {
    let may_idle = matches!(kind, RunKind::Replica { .. }) || spec.job.lasting_volumes.iter().any(|volume| volume.home);
    is_expected_to_write(spec) || !may_idle
}

fn is_expected_to_write(spec: &TaskDocument) -> bool {
    spec.job.stall_timeout.is_some() || spec.job.checkpoint.is_some()
}

/// The length of a log that had at least `known` bytes, and whether its command has ended.
async fn log_length(source: LogSource<'_>, part: Part, mut known: u64) -> Result<(u64, bool), AdapterError> {
    for _ in 0..2 {
        let chunk = source.read(part, known, READ_BYTES).await?;
        if chunk.bytes.is_empty() {
            return Ok((known, chunk.end));
        }
        known = chunk.offset.saturating_add(chunk.bytes.len() as u64);
    }

    let probe = |beyond: u64| async move {
        let chunk = source.read(part, known.saturating_add(beyond), size::PROBE_BYTES).await?;
        let end = chunk.offset.saturating_add(chunk.bytes.len() as u64);
        Ok::<_, AdapterError>((!chunk.bytes.is_empty()).then_some(end.saturating_sub(known)))
    };
    Ok((known.saturating_add(size::measure(probe).await?), false))
}

/// `None` if silence would mean nothing: a rank cannot be reached, or all commands have ended.
async fn read_written(adapter: &dyn Adapter, key: RunKey, ranks: u32, known: &[u64]) -> Option<Written> {
    if adapter.is_silence_expected(key) {
        return None;
    }

    let mut written = Written::default();
    let mut have_all_ended = true;
    let sources = LogSource::of_ranks(adapter, key, ranks).await;
    for source in sources.unwrap_or_else(|| vec![LogSource { adapter, key, rank: None }]) {
        for stream in STREAMS {
            let before = known.get(written.log_lengths.len()).copied().unwrap_or(0);
            let (length, has_ended) = log_length(source, Part::Stream(stream), before).await.ok()?;
            written.log_lengths.push(length);
            have_all_ended &= has_ended;
        }
    }
    written.progress = adapter.progress(key).await.ok().flatten();
    (!have_all_ended).then_some(written)
}

fn describe(silent_for: Duration) -> String {
    let time = DurationText::from_secs(silent_for.as_secs());
    format!("the run has stalled: it has written no log and saved no checkpoint for {time}")
}

impl RunExecutor {
    /// Asks the backends about the runs that are due.
    pub(super) fn poll_stalls(&mut self) {
        let now = Instant::now();
        for (key, job) in &mut self.jobs {
            let watch = &mut job.stall;
            if job.phase != Phase::Running || job.cancel || !is_watched(job.kind, &job.spec) {
                if let Some(clock) = &mut watch.clock {
                    clock.pause();
                }
                continue;
            }

            let timeout = job.spec.job.stall_timeout.map(|timeout| Duration::from_millis(timeout.ms));
            let is_reattached = !job.start;
            watch.note_running(now, &job.spec, is_reattached);
            let clock = watch.clock.get_or_insert_with(|| SilenceClock::new(now, timeout, is_reattached));
            if watch.is_polling || !clock.take_turn(now) {
                continue;
            }

            watch.is_polling = true;
            let known = watch.written.as_ref().map(|written| written.log_lengths.clone()).unwrap_or_default();
            let key = *key;
            let ranks = job.spec.ranks;
            let adapter = Arc::clone(&job.adapter);
            let done = self.done.clone();
            spawn_task(async move {
                let written = read_written(adapter.as_ref(), key, ranks, &known).await;
                let _ = done.send(Done::Written(key, written));
            });
        }
    }

    /// Compares what a run has written with the last poll, and acts on its silence.
    pub(super) fn note_written(&mut self, key: RunKey, written: Option<Written>) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        let watch = &mut job.stall;
        watch.is_polling = false;
        let Some(clock) = &mut watch.clock else { return };

        // A run that has never logged may write to files, or be on a backend without live logs.
        let has_logged = written.iter().flat_map(|written| &written.log_lengths).any(|length| *length > 0);
        let counts = job.phase == Phase::Running && !job.cancel && (has_logged || is_expected_to_write(&job.spec));
        let Some(mut written) = written.filter(|_| counts) else { return clock.pause() };
        written.checkpoint = job.saver.as_ref().map_or(0, |saver| saver.latest.load(Ordering::Relaxed));
        let has_changed = watch.written.as_ref().is_some_and(|before| *before != written);
        let now = Instant::now();
        if written.checkpoint > watch.written.as_ref().map_or(0, |before| before.checkpoint) {
            watch.saved_at = Some(now);
        }
        watch.written = Some(written);

        let inputs = match clock.observe(now, has_changed) {
            None => return,
            Some(Finding::Continued) => vec![HostInput::Silent(key, None)],
            Some(Finding::Silent(time)) => vec![HostInput::Silent(key, Some(describe(time)))],
            Some(Finding::TimedOut(time)) => {
                tracing::info!(task_id = %key.task, fence = %key.fence, "stopping a stalled run");
                watch.has_timed_out = true;
                let reason = Reason::new(watch.code(now), format!("{} (`stall_timeout`)", describe(time)));
                let verdict = Verdict::new(EndCause::Stall, reason.clone());
                let warning = HostInput::Silent(key, Some(describe(time)));
                vec![warning, HostInput::Judged(key, verdict), HostInput::Displace(key, reason)]
            }
        };
        let Some(negotiator) = self.backends.fetch_reports() else { return };
        for input in inputs {
            let _ = negotiator.send(input);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_stall_before_the_first_save_is_not_charged() {
        let saving = r#"{"name":"t","checkpoint":{"path":"c"}}"#;
        for (document, is_reattached, minutes, expected) in [
            (saving, false, 2, ReasonCode::RunLost),
            (saving, false, 10, ReasonCode::KilledBySignal),
            (saving, true, 2, ReasonCode::KilledBySignal),
            (r#"{"name":"t"}"#, false, 2, ReasonCode::KilledBySignal),
        ] {
            let spec: TaskDocument = serde_json::from_str(document).unwrap();
            let began = Instant::now();
            let stopped = began + Duration::from_secs(minutes * 60);

            let mut watch = StallWatch::default();
            watch.note_running(began, &spec, is_reattached);
            watch.note_running(stopped, &spec, is_reattached);
            assert_eq!(watch.code(stopped), expected, "{document} {is_reattached} {minutes}");
        }
    }
}
