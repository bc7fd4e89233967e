//! Fault cases: the backend's process dies or stalls, its platform loses a run, events are duplicated, or a request
//! exceeds the capacity or quota.

use super::polling::FIRST_PAUSE;
use super::{Behaviour, Outcome, Suite, ensure, text};
use adapter_contract::contract::{AdapterError, RunEvent, RunKey, RunRequest, RunState, RunStatus};
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Duration of a stall: it may cause a missed heartbeat, but not enough for the process to be replaced.
const STALL: Duration = Duration::from_millis(800);

/// Describes a wrong response to a request for `size`, which no server has.
fn not_refused<T>(size: &str, response: &Result<T, AdapterError>) -> String {
    let happened = match response {
        Ok(_) => "it was accepted".to_owned(),
        Err(error) => {
            let kind = if error.retryable { "retryable" } else { "permanent" };
            format!("the error was a {kind} `{}`: {}", error.reason.code, error.reason.detail)
        }
    };
    format!(
        "expected a run with {size} to be refused permanently with `shape_too_large` or `quota_exceeded`, but {happened}"
    )
}

impl Suite<'_> {
    /// A run survives the kill, is found by its tag, and is not started twice.
    pub(super) async fn work_is_found_again_after_a_kill(&self) -> Outcome {
        let Some(kill) = &self.disturbances.kill else { return self.not_offered() };
        let request = self.request(&Behaviour::Sleep(1500));
        let key = self.submit(request.clone()).await?;
        self.wait_for(key, RunState::Running).await?;
        kill();
        let again = self.with_retries(|| self.adapter.submit(request.clone())).await?;
        ensure(again.key == key, || format!("{again:?}"))?;
        let listed: Vec<RunStatus> = self.with_retries(|| self.adapter.list()).await?;
        let count = listed.iter().filter(|run| run.key == key).count();
        ensure(count == 1, || format!("{count} runs have the key"))?;
        let end = self.end(key).await?;
        ensure(end.exit_code == Some(0) && end.reason.is_none(), || format!("{end:?}"))?;
        self.remove(key).await
    }

    /// Calls to a stalled backend wait for it, and runs that ended meanwhile are reported afterwards.
    pub(super) async fn a_backend_that_stalls_loses_and_doubles_nothing(&self) -> Outcome {
        let Some(stall) = &self.disturbances.stall else { return self.not_offered() };
        let before = self.submit(self.request(&Behaviour::Sleep(300))).await?;
        let request = self.request(&Behaviour::Exit(4));
        let started = Instant::now();
        stall(true);
        let first = async { self.submit(request.clone()).await.map(|_| started.elapsed()) };
        let resume = async {
            tokio::time::sleep(STALL).await;
            stall(false);
        };
        let (first, again, ()) = tokio::join!(first, self.submit(request.clone()), resume);
        let (waited, _) = (first?, again?);
        ensure(waited >= STALL, || format!("the backend was stalled, but responded after {waited:?}"))?;
        for (key, code) in [(before, 0), (request.key, 4)] {
            let end = self.end(key).await?;
            ensure(end.exit_code == Some(code), || format!("{end:?}"))?;
            let listed = self.retry_if_busy(|| self.adapter.list()).await?;
            let count = listed.iter().filter(|run| run.key == key).count();
            ensure(count == 1, || format!("{count} runs have the key"))?;
            self.remove(key).await?;
        }
        Ok(())
    }

    /// If a job disappears from the platform, its run must either end with a reason or become unknown, depending on
    /// which component is left to report it.
    pub(super) async fn a_run_that_its_platform_lost_does_not_run_for_ever(&self) -> Outcome {
        let Some(lose) = &self.disturbances.lose else { return self.not_offered() };
        let mut request = self.request(&Behaviour::Sleep(600_000));
        // Make sure that the time limit cannot be mistaken for detection of the loss.
        request.max_runtime_ms = 600_000;
        let key = self.submit(request).await?;
        self.wait_for(key, RunState::Running).await?;
        lose(key).await;
        let deadline = Instant::now() + self.options.patience;
        let mut pause = FIRST_PAUSE;
        let end = loop {
            match self.retry_if_busy(|| self.adapter.status(key)).await?.map(|status| status.state) {
                None => break None,
                Some(RunState::Ended(end)) => break Some(end),
                Some(state) if Instant::now() >= deadline => {
                    return Err(format!("the run was lost, but its state is {state:?}"));
                }
                Some(_) => tokio::time::sleep(pause).await,
            }
            pause = self.next_pause(pause);
        };
        let has_failure = end.as_ref().is_none_or(|end| end.reason.is_some() && end.exit_code != Some(0));
        ensure(has_failure, || format!("the run was lost, but its result is {end:?}"))?;
        self.remove(key).await
    }

    /// The same request succeeds once quota is available. If the test cannot exhaust a quota, it makes an impossibly
    /// large request instead.
    pub(super) async fn a_refusal_by_quota_leaves_nothing_behind(&self) -> Outcome {
        let Some(quota) = &self.disturbances.quota else {
            self.note_substitute("no quota was used up; a request for 1 EiB of memory is refused");
            let mut request = self.request(&Behaviour::Exit(0));
            request.need.memory_bytes = 1 << 60;
            let refused = self.adapter.submit(request.clone()).await;
            let good = refused.as_ref().is_err_and(|error| {
                let typed = matches!(error.reason.code, ReasonCode::ShapeTooLarge | ReasonCode::QuotaExceeded);
                typed && !error.retryable
            });
            ensure(good, || not_refused("1 EiB of memory", &refused))?;
            return self.ensure_absent(request.key).await;
        };
        quota(true).await;
        let refused = self.refused_by_quota().await;
        quota(false).await;
        let request = refused?;
        // A quota change may take a moment to apply.
        let full: fn(&AdapterError) -> bool = |error| error.retryable || error.reason.code == ReasonCode::QuotaExceeded;
        self.retry_while(full, || self.adapter.submit(request.clone())).await?;
        let end = self.end(request.key).await?;
        ensure(end.exit_code == Some(0), || format!("{end:?}"))?;
        self.remove(request.key).await
    }

    /// Submits requests until the quota rejects one, and returns that request.
    async fn refused_by_quota(&self) -> Result<RunRequest, String> {
        let deadline = Instant::now() + self.options.patience;
        let mut pause = FIRST_PAUSE;
        loop {
            let request = self.request(&Behaviour::Exit(0));
            match self.adapter.submit(request.clone()).await {
                Err(error) if error.reason.code == ReasonCode::QuotaExceeded => {
                    self.ensure_absent(request.key).await?;
                    return Ok(request);
                }
                // The platform does not enforce the quota yet.
                Ok(_) if Instant::now() < deadline => {
                    self.end(request.key).await?;
                    self.remove(request.key).await?;
                }
                Err(error) if error.retryable && Instant::now() < deadline => {}
                other => return Err(format!("the quota is exhausted, but submit returned {other:?}")),
            }
            tokio::time::sleep(pause).await;
            pause = self.next_pause(pause);
        }
    }

    async fn ensure_absent(&self, key: RunKey) -> Outcome {
        let status = self.retry_if_busy(|| self.adapter.status(key)).await?;
        ensure(status.is_none(), || format!("the rejected run has status {status:?}"))?;
        let listed = self.retry_if_busy(|| self.adapter.list()).await?;
        ensure(listed.iter().all(|run| run.key != key), || "the rejected run is listed".to_owned())
    }

    /// The first end event of each run must match `status`. Events are processed in arrival order.
    pub(super) async fn events_and_status_tell_the_same_end(&self) -> Outcome {
        let mut events = self.adapter.watch();
        let mut keys = Vec::new();
        for code in 0..6 {
            keys.push(self.submit(self.request(&Behaviour::Exit(code))).await?);
        }
        let mut first_ends: BTreeMap<RunKey, RunState> = BTreeMap::new();
        let deadline = Instant::now() + self.options.patience;
        while keys.iter().any(|key| !matches!(first_ends.get(key), Some(RunState::Ended(_)))) {
            match tokio::time::timeout_at(deadline, events.recv()).await {
                // The event belongs to another case, which may reuse its keys.
                Ok(Ok(event)) if !keys.contains(&event.key) => {}
                Ok(Ok(RunEvent { key, state })) => match first_ends.get(&key) {
                    Some(RunState::Ended(end)) => {
                        let same = !matches!(&state, RunState::Ended(other) if other != end);
                        ensure(same, || format!("events reported two results: {end:?} and {state:?}"))?;
                    }
                    _ => drop(first_ends.insert(key, state)),
                },
                other => return Err(format!("not every run had an end event: {other:?}")),
            }
        }
        for key in keys {
            let status = self.adapter.status(key).await.map_err(text)?;
            let state = status.map(|status| status.state);
            ensure(state.as_ref() == first_ends.get(&key), || {
                format!("events reported {:?}, but status is {state:?}", first_ends.get(&key))
            })?;
            self.remove(key).await?;
        }
        Ok(())
    }

    /// An oversized request is rejected at once, with a reason, and leaves no run behind.
    pub(super) async fn more_than_any_server_has_is_refused(&self) -> Outcome {
        let mut request = self.request(&Behaviour::Exit(0));
        request.need.cpu_milli = 1_000_000_000_000;
        let refused = self.adapter.submit(request.clone()).await;
        let code = refused.as_ref().err().map(|error| error.reason.code);
        let good = matches!(code, Some(ReasonCode::ShapeTooLarge | ReasonCode::QuotaExceeded));
        ensure(good, || not_refused("a billion cores", &refused))?;
        ensure(self.adapter.status(request.key).await.map_err(text)?.is_none(), || {
            "the rejected run has a status".to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_refusal_is_described_in_words() {
        assert!(not_refused("a billion cores", &Ok(())).ends_with("`quota_exceeded`, but it was accepted"));
        let other = AdapterError::passing(ReasonCode::NoCapacityNow, "full");
        let text = not_refused::<()>("a billion cores", &Err(other));
        assert!(text.ends_with("but the error was a retryable `no_capacity_now`: full"), "{text}");
    }
}
