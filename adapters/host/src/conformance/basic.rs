//! The first part of the suite: the minimum that a backend needs to run tasks.

use super::{Behaviour, Outcome, Suite, ensure, text};
use adapter_contract::contract::{LogStream, RunKey, RunOutput, RunRequest, RunState};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;

impl Suite<'_> {
    pub(super) async fn describes_itself(&self) -> Outcome {
        let description = self.adapter.describe();
        let pools = self.adapter.inventory().await.map_err(text)?;
        ensure(self.adapter.health().await.ready, || "the backend is not ready".to_owned())?;
        ensure(pools.iter().any(|pool| pool.name == self.options.pool), || {
            "the pool is not in the inventory".to_owned()
        })?;
        ensure(pools.iter().all(|pool| pool.backend == description.backend), || {
            "a pool of another backend is in the inventory".to_owned()
        })
    }

    pub(super) async fn a_run_ends_and_says_so(&self) -> Outcome {
        let mut events = self.adapter.watch();
        let key = self.submit(self.request(&Behaviour::Exit(0))).await?;
        let end = self.end(key).await?;
        ensure(end.exit_code == Some(0) && end.reason.is_none(), || format!("{end:?}"))?;
        let end_event = tokio::time::timeout(self.options.patience, async {
            loop {
                match events.recv().await {
                    Ok(event) if event.key == key && event.state == RunState::Ended(end.clone()) => return true,
                    Ok(_) => {}
                    Err(_) => return false,
                }
            }
        });
        ensure(end_event.await == Ok(true), || "no event reported the run's end".to_owned())?;
        self.remove(key).await
    }

    pub(super) async fn the_same_key_is_the_same_run(&self) -> Outcome {
        let request = self.request(&Behaviour::Sleep(300));
        let (one, two) = tokio::join!(self.submit(request.clone()), self.submit(request.clone()));
        one?;
        two?;
        let end = self.end(request.key).await?;
        ensure(end.reason.is_none(), || format!("{end:?}"))?;
        let again = self.adapter.submit(request.clone()).await.map_err(text)?;
        ensure(again.state == RunState::Ended(end), || format!("a repeated submit returned {:?}", again.state))?;
        let count = self.adapter.list().await.map_err(text)?.iter().filter(|run| run.key == request.key).count();
        ensure(count == 1, || format!("{count} runs have the key"))?;
        self.remove(request.key).await
    }

    pub(super) async fn an_exit_code_is_kept(&self) -> Outcome {
        let end = self.run_to_end(self.request(&Behaviour::Exit(7))).await?;
        let code = end.reason.as_ref().map(|reason| reason.code);
        ensure(end.exit_code == Some(7) && code == Some(ReasonCode::ExitNonzero), || format!("{end:?}"))
    }

    pub(super) async fn logs_are_read_in_pieces(&self) -> Outcome {
        let expected = "一二三 four five\n".to_owned();
        let key = self.submit(self.request(&Behaviour::Print(expected.clone()))).await?;
        self.end(key).await?;
        let mut read = Vec::new();
        loop {
            let chunk = self.adapter.logs(key, LogStream::Stdout, read.len() as u64, 5).await.map_err(text)?;
            ensure(chunk.bytes.len() <= 5, || "the log chunk is larger than requested".to_owned())?;
            ensure(!chunk.bytes.is_empty() || chunk.end, || {
                "an empty log chunk of an ended run lacks `end`".to_owned()
            })?;
            read.extend_from_slice(&chunk.bytes);
            if chunk.end {
                break;
            }
        }
        ensure(read == expected.as_bytes(), || format!("read {:?}", String::from_utf8_lossy(&read)))?;
        let other = self.adapter.logs(key, LogStream::Stderr, 0, 100).await.map_err(text)?;
        ensure(other.bytes.is_empty() && other.end, || format!("standard error: {other:?}"))?;
        let beyond = self.adapter.logs(key, LogStream::Stdout, 10_000, 100).await.map_err(text)?;
        ensure(beyond.bytes.is_empty() && beyond.end, || format!("beyond the end: {beyond:?}"))?;
        self.remove(key).await
    }

    pub(super) async fn a_cancel_ends_a_run_and_may_be_repeated(&self) -> Outcome {
        let key = self.submit(self.request(&Behaviour::Sleep(60_000))).await?;
        self.wait_for(key, RunState::Running).await?;
        self.cancel(key, 200).await?;
        self.cancel(key, 200).await?;
        let end = self.end(key).await?;
        let code = end.reason.as_ref().map(|reason| reason.code);
        ensure(code == Some(ReasonCode::Cancelled), || format!("{end:?}"))?;
        self.cancel(key, 200).await?;
        // Cancel a run immediately after submitting it.
        let early = self.submit(self.request(&Behaviour::Sleep(60_000))).await?;
        self.cancel(early, 0).await?;
        let end = self.end(early).await?;
        let code = end.reason.as_ref().map(|reason| reason.code);
        ensure(code == Some(ReasonCode::Cancelled), || format!("cancelled early: {end:?}"))?;
        self.remove(early).await?;
        self.remove(key).await
    }

    pub(super) async fn a_run_over_its_time_is_ended(&self) -> Outcome {
        let mut request = self.request(&Behaviour::Sleep(60_000));
        request.max_runtime_ms = 200;
        let end = self.run_to_end(request).await?;
        let code = end.reason.as_ref().map(|reason| reason.code);
        ensure(code == Some(ReasonCode::TimeLimit), || format!("{end:?}"))
    }

    /// Starts a short run and waits until its lease has expired.
    async fn frozen_run(&self) -> Result<RunKey, String> {
        // On a busy machine, the first run may end before its backend notices the expiry.
        self.frozen_among([(250, 700), (2_000, 7_000)]).await
    }

    /// Tries runs with these leases and lengths, in ms, until one is frozen. A backend may drop a run whose lease
    /// expires before it has started.
    async fn frozen_among(&self, attempts: [(u64, u64); 2]) -> Result<RunKey, String> {
        for (lease_ttl_ms, ms) in attempts {
            let key = self.submit(RunRequest { lease_ttl_ms, ..self.request(&Behaviour::Sleep(ms)) }).await?;
            let is_frozen = |state: &RunState| match state {
                RunState::Frozen => Some(true),
                RunState::Ended(_) => Some(false),
                _ => None,
            };
            if self.until(key, is_frozen).await? {
                return Ok(key);
            }
            self.remove(key).await?;
        }
        Err("the run ended although its lease had expired".to_owned())
    }

    pub(super) async fn a_lapsed_lease_freezes_and_a_renewal_thaws(&self) -> Outcome {
        if !self.adapter.describe().stops_on_lapse {
            return self.not_offered();
        }
        let key = self.frozen_run().await?;
        self.adapter.renew(key, 60_000).await.map_err(text)?;
        self.until(key, |state| (*state != RunState::Frozen).then_some(())).await?;
        let end = self.end(key).await?;
        ensure(end.reason.is_none(), || format!("{end:?}"))?;
        self.adapter.renew(key, 60_000).await.map_err(text)?;
        self.remove(key).await?;
        // A frozen run can be cancelled.
        let key = self.frozen_among([(250, 60_000), (2_000, 60_000)]).await?;
        self.cancel(key, 100).await?;
        let end = self.end(key).await?;
        let code = end.reason.as_ref().map(|reason| reason.code);
        ensure(code == Some(ReasonCode::Cancelled), || format!("cancelled while frozen: {end:?}"))?;
        self.remove(key).await
    }

    pub(super) async fn without_freezing_a_run_outlives_its_lease(&self) -> Outcome {
        let mut request = self.request(&Behaviour::Sleep(300));
        request.lease_ttl_ms = 50;
        request.freeze_on_lapse = false;
        let end = self.run_to_end(request).await?;
        ensure(end.reason.is_none(), || format!("{end:?}"))
    }

    pub(super) async fn outputs_are_found_with_their_digests(&self) -> Outcome {
        let (path, content) = ("结果/out.txt".to_owned(), "forty-two".to_owned());
        let mut request = self.request(&Behaviour::Write { path: path.clone(), content: content.clone() });
        request.outputs = vec![RunOutput { path: path.clone(), optional: false }];
        let key = self.submit(request).await?;
        let end = self.end(key).await?;
        ensure(end.reason.is_none() && end.outputs.len() == 1, || format!("{end:?}"))?;
        let found = &end.outputs[0];
        ensure(
            found.path == path
                && found.digest == ContentDigest::of(content.as_bytes())
                && found.size_bytes == content.len() as u64,
            || format!("{found:?}"),
        )?;
        let stored = std::fs::read(&found.source).map_err(text)?;
        ensure(stored == content.as_bytes(), || "the output file has the wrong content".to_owned())?;
        self.remove(key).await
    }

    pub(super) async fn a_missing_output_is_a_failure(&self) -> Outcome {
        let mut request = self.request(&Behaviour::Exit(0));
        request.outputs = vec![RunOutput { path: "never".to_owned(), optional: false }];
        let end = self.run_to_end(request).await?;
        let code = end.reason.as_ref().map(|reason| reason.code);
        ensure(code == Some(ReasonCode::OutputMissing) && end.exit_code == Some(0), || format!("{end:?}"))
    }

    pub(super) async fn an_optional_output_may_be_missing(&self) -> Outcome {
        let mut request = self.request(&Behaviour::Exit(0));
        request.outputs = vec![RunOutput { path: "never".to_owned(), optional: true }];
        let end = self.run_to_end(request).await?;
        ensure(end.reason.is_none() && end.outputs.is_empty(), || format!("{end:?}"))
    }

    pub(super) async fn an_ended_run_is_listed_until_removed(&self) -> Outcome {
        let key = self.submit(self.request(&Behaviour::Exit(0))).await?;
        let end = self.end(key).await?;
        let listed = self.adapter.list().await.map_err(text)?;
        ensure(listed.iter().any(|run| run.key == key && run.state == RunState::Ended(end.clone())), || {
            "the ended run is not listed".to_owned()
        })?;
        self.remove(key).await?;
        self.remove(key).await?;
        let status = self.adapter.status(key).await.map_err(text)?;
        ensure(status.is_none(), || format!("the removed run has status {status:?}"))
    }

    pub(super) async fn nothing_is_known_of_an_unknown_run(&self) -> Outcome {
        let key = self.request(&Behaviour::Exit(0)).key;
        ensure(self.adapter.status(key).await.map_err(text)?.is_none(), || "an unknown run has a status".to_owned())?;
        ensure(self.adapter.logs(key, LogStream::Stdout, 0, 10).await.is_err(), || {
            "an unknown run has a log".to_owned()
        })?;
        ensure(self.adapter.renew(key, 1000).await.is_err(), || "a renewal was accepted".to_owned())?;
        self.cancel(key, 0).await?;
        self.remove(key).await
    }

    pub(super) async fn a_request_without_a_program_is_refused(&self) -> Outcome {
        let mut request = self.request(&Behaviour::Exit(0));
        request.command.clear();
        let refused = self.adapter.submit(request.clone()).await;
        let code = refused.as_ref().err().map(|error| error.reason.code);
        ensure(code == Some(ReasonCode::InvalidTask), || format!("{refused:?}"))?;
        ensure(self.adapter.status(request.key).await.map_err(text)?.is_none(), || {
            "the rejected run has a status".to_owned()
        })
    }
}
