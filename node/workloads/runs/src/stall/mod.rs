//! Finds runs that have stopped logging and saving, reports them, and stops them at their `stall_timeout`. A task that
//! has a checkpoint and sets no timeout gets one that is learned from its runs.
//!
//! It reads only what every backend offers. The lease stores the learned timeout and a long silence, so both outlast a
//! restart of the node. The negotiator decides who pays for a stall, and whether the task runs again.

mod clock;

use crate::executor::RunExecutor;
use crate::job::{Done, Phase};
use crate::logs::ranks::LogSource;
use crate::logs::size;
use adapter_contract::contract::{Adapter, AdapterError, RunKey};
use adapter_files::log::{Part, STREAMS};
use clock::{Finding, SilenceClock, Timeout};
use consensus_core::admission::RunKind;
use consensus_core::negotiation::{HostInput, LEARNED_TIMEOUT_MS_MIN, Silence};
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
/// A shorter silence is forgotten at a restart of the node.
const STORED_SILENCE_MIN: Duration = Duration::from_secs(10 * 60);
/// Most logs grow by less between two polls, and then need no search for their end.
const READ_BYTES: usize = 64 << 10;

/// What a run has written. Any change shows that it is alive.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Written {
    /// Of each stream of each rank.
    log_lengths: Vec<u64>,
    checkpoint: u64,
    /// Whether it has saved its work or restored a checkpoint. Only a run with a learned timeout needs that.
    has_checkpoint: bool,
    /// The backend's report, which changes while it uploads the run's outputs.
    progress: Option<String>,
}

impl Written {
    /// A number that grows with the logs and the checkpoints. It shows after a restart whether a silence has lasted.
    fn total(&self) -> u64 {
        let checkpoints = self.checkpoint.saturating_add(self.has_checkpoint.into());
        self.log_lengths.iter().copied().fold(checkpoints, u64::saturating_add)
    }
}

/// The executor's state for one run.
#[derive(Default)]
pub(super) struct StallWatch {
    pub has_timed_out: bool,
    /// `None` until the run is running, and if it is not watched.
    clock: Option<SilenceClock>,
    written: Option<Written>,
    is_polling: bool,
    /// What the run's lease stores.
    stored: Silence,
}

/// `learned_ms` is the timeout that the run's lease stores.
fn timeout_of(kind: RunKind, spec: &TaskDocument, learned_ms: u64) -> Timeout {
    match (spec.job.stall_timeout, &spec.job.checkpoint) {
        (Some(timeout), _) => Timeout::Written(Duration::from_millis(timeout.ms)),
        (None, Some(checkpoint)) if !may_idle(kind, spec) => {
            // A save shows that the run is alive only once it is packed.
            let least_ms = LEARNED_TIMEOUT_MS_MIN.max(checkpoint.every.ms.saturating_mul(2));
            Timeout::Learned(Duration::from_millis(learned_ms.max(least_ms)))
        }
        _ => Timeout::Never,
    }
}

/// What the lease should store. A run that writes steadily thus causes no writes.
fn silence_to_store(clock: &SilenceClock, written: u64) -> Silence {
    let timeout_ms = match clock.timeout() {
        Timeout::Never => return Silence::default(),
        Timeout::Written(_) => 0,
        Timeout::Learned(timeout) => u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
    };

    if clock.silent_for() < STORED_SILENCE_MIN {
        return Silence { timeout_ms, ..Silence::default() };
    }
    Silence { timeout_ms, silent_ms: clock.silent_for().as_millis() as u64, written }
}

/// The replicas of a service and runs with a lasting home, such as workspaces, are silent whenever nobody uses them.
fn may_idle(kind: RunKind, spec: &TaskDocument) -> bool {
    matches!(kind, RunKind::Replica { .. } | RunKind::Workspace)
        || spec.job.lasting_volumes.iter().any(|volume| volume.home)
}

fn is_watched(kind: RunKind, spec: &TaskDocument) -> bool {
    is_expected_to_write(spec) || !may_idle(kind, spec)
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

            let clock = watch.clock.get_or_insert_with(|| {
                if is_expected_to_write(&job.spec) {
                    watch.stored = self.backends.progress_of(*key).silence;
                }

                let timeout = timeout_of(job.kind, &job.spec, watch.stored.timeout_ms);
                let is_reattached = !job.start;
                SilenceClock::new(now, timeout, Duration::from_millis(watch.stored.silent_ms), is_reattached)
            });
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

        // The first checkpoint also ends the silence before it, even if its number has yet to arrive.
        let is_learned = matches!(clock.timeout(), Timeout::Learned(_));
        let had_checkpoint = watch.written.as_ref().is_some_and(|before| before.has_checkpoint);
        written.has_checkpoint = had_checkpoint || (is_learned && self.backends.progress_of(key).saved_at.is_some());

        let has_changed = match &watch.written {
            Some(before) => *before != written,
            None => watch.stored.silent_ms > 0 && watch.stored.written != written.total(),
        };
        let finding = clock.observe(Instant::now(), has_changed, written.has_checkpoint);

        let silence = silence_to_store(clock, written.total());
        let update = (silence != watch.stored).then_some(HostInput::Observed(key, silence));
        watch.stored = silence;
        watch.written = Some(written);

        let inputs = match finding {
            None => Vec::new(),
            Some(Finding::Continued) => vec![HostInput::Silent(key, None)],
            Some(Finding::Silent(time)) => vec![HostInput::Silent(key, Some(describe(time)))],
            Some(Finding::TimedOut(time)) => {
                tracing::info!(task_id = %key.task, fence = %key.fence, "stopping a stalled run");
                watch.has_timed_out = true;
                let remark = if is_learned { "the next run may be silent twice as long" } else { "`stall_timeout`" };
                let reason = Reason::new(ReasonCode::KilledBySignal, format!("{} ({remark})", describe(time)));
                let verdict = Verdict::new(EndCause::Stall, reason.clone());
                let warning = HostInput::Silent(key, Some(describe(time)));
                vec![warning, HostInput::Judged(key, verdict), HostInput::Displace(key, reason)]
            }
        };
        let Some(negotiator) = self.backends.fetch_reports() else { return };
        for input in update.into_iter().chain(inputs) {
            let _ = negotiator.send(input);
        }
    }
}
