//! The provider's driver before a run starts: finds and fetches the task's latest checkpoint.

use super::fallback;
use super::protocol::{self, CheckpointRecord, CustodianSet, Restore, position};
use super::{Request, ResumeSource, TaskCheckpoints, blocking};
use consensus_core::negotiation::{Attempt, HostInput, RunNote, read_document};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::{FetchError, PinOwner, Wanted, reads};
use node_runs::channel::RunLease;
use node_runs::custodians::Checkpoint;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long an attempt waits for the latest checkpoint, before it takes an earlier one or fails. Time spent in
/// transfers does not count.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// A fetch that takes longer than this has made progress.
const STALLED_FETCH_MAX: Duration = Duration::from_secs(180);
/// A longer wait is shown as the task's reason.
const WAIT_SHOWN_AFTER: Duration = Duration::from_secs(2);
/// How long the last provider may take to learn from a custodian that this one may read its checkpoint.
const SHARED_WITHIN: Duration = Duration::from_secs(10);
/// First and longest pause between requests.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));

/// Returns the checkpoint to start from, stored and pinned for the run. If a later one is lost, that is recorded in the
/// task's history. A task that has saved a checkpoint never starts without one.
pub(super) async fn restore(service: &TaskCheckpoints, lease: &RunLease) -> Result<Option<Checkpoint>, Reason> {
    let (run, me) = (lease.key, service.peers.mesh.me());
    let mut custodians = CustodianSet::assumed(lease.readers());
    let (mut begun, mut pause, mut is_shown) = (Instant::now(), PAUSE.0, false);
    // Copies that turned out to be missing or damaged.
    let mut unusable = BTreeSet::new();
    let source = read_document(&lease.document).ok().and_then(|spec| ResumeSource::of(&spec));
    let source = source.filter(|source| source.digest.is_some());
    let mut waits_for_all = false;
    let mut may_fall_back = true;
    let mut is_outage_shown = false;
    let mut denied_at: Option<Instant> = None;
    let progress = service.fetcher.progress(run.task);
    progress.show_to(lease.readers());
    loop {
        let has_waited = begun.elapsed() >= WAIT_MAX;
        let mut records = service.read_records(run.task, Some(run.fence), &mut custodians, waits_for_all).await;
        // A custodian that was replaced while it was away may have the only copy.
        for member in
            lease.readers().into_iter().filter(|member| waits_for_all && !custodians.members().contains(member))
        {
            let request = Request::Latest { task: run.task, fence: Some(run.fence) };
            let response = service.call::<(CheckpointRecord, CustodianSet)>(member, request).await;
            records.extend(response.map(|(record, _)| (member, record)));
        }
        waits_for_all = true;
        service.resolve_names(run.task, &mut records);
        for (member, record) in &mut records {
            record.stored = record.stored.filter(|stored| !unusable.contains(&(*member, *stored)));
        }
        let responders: Vec<_> = records.keys().copied().collect();
        let last_provider = add_last_provider(service, lease, &custodians, &mut records, &unusable);
        let decision = protocol::restore(&custodians, &records, has_waited);

        if let Restore::Start { found: Some(found), .. } = decision
            && may_fall_back
            && let Some(detour) = fallback::announce(service, run, &responders, Some(found)).await
        {
            match fallback::follow(service, lease, &responders, found, detour).await {
                Ok(restored) => return Ok(Some(restored)),
                Err(text) => service.note(run, responders.clone(), RunNote::Checkpoint(text)).await,
            }
            may_fall_back = false;
        }

        let awaited = match decision {
            Restore::NoQuorum if has_waited => {
                let detail = "too few of the task's custodians responded to find its latest checkpoint";
                return Err(Reason::new(ReasonCode::PeerUnreachable, detail));
            }
            Restore::NoQuorum => "the task's custodians, which know its latest checkpoint".to_owned(),
            Restore::Wait(latest) => format!("the custodian that stores {}", service.describe(&latest)),
            Restore::Start { found: None, lost, .. } => {
                let resumed = source.map(|source| format!("the checkpoint of task {}", source.task));
                let Some(lost) = lost.map(|lost| service.describe(&lost)).or(resumed) else { return Ok(None) };
                if has_waited {
                    fallback::announce(service, run, &responders, None).await;
                    let detail =
                        format!("no reachable custodian stores {lost}; `causeway task retry --fresh` starts over");
                    return Err(Reason::new(ReasonCode::PeerUnreachable, detail));
                }
                format!("the custodian that stores {lost}")
            }
            Restore::Start { found: Some(found), mut sources, lost } => {
                sources.sort_by_key(|member| *member != me);
                let wanted = Wanted::new(run.task, found.digest, found.size_bytes).also_from(sources.iter().copied());
                let mut outage = None;
                for source in sources {
                    let fetch = service.fetcher.fetch_plain(lease.origin, source, &wanted);
                    let (asked, fetched) = (Instant::now(), fetch.await);
                    begun += asked.elapsed().saturating_sub(STALLED_FETCH_MAX);
                    match fetched {
                        Ok((_, digest)) => {
                            let found = Checkpoint { digest, ..found };
                            let store = service.fetcher.store().clone();
                            blocking(move || store.pin(PinOwner::Run(run), [found.digest], []))
                                .await
                                .map_err(no_space)?;
                            record_base(service, run, found.sequence.max(lost.map_or(0, |lost| lost.sequence))).await;
                            let lost = lost.map(|lost| format!(", because {} is lost", service.describe(&lost)));
                            let text = format!("restored {}{}", service.describe(&found), lost.unwrap_or_default());
                            service.note(run, responders, RunNote::Checkpoint(text)).await;
                            return Ok(Some(found));
                        }
                        // The copy exists, so it is waited for without limit, and no earlier one takes its place.
                        Err(error) if reads::outage(&error).is_some() => outage = reads::outage(&error),
                        Err(FetchError::Store(error)) => return Err(no_space(error.to_string())),
                        Err(FetchError::Unreachable { .. }) if !has_waited => {}
                        Err(FetchError::Denied { .. })
                            if last_provider == Some(source)
                                && denied_at.get_or_insert_with(Instant::now).elapsed() < SHARED_WITHIN => {}
                        Err(error) => {
                            tracing::warn!(task_id = %run.task, %error, "failed to fetch a copy of a checkpoint");
                            unusable.insert((source, found));
                        }
                    }
                }
                if let Some(outage) = outage {
                    begun = Instant::now();
                    if !std::mem::replace(&mut is_outage_shown, true) {
                        let detail = format!("failed to read {}: {}", service.describe(&found), outage.detail);
                        service.note(run, responders.clone(), RunNote::Waiting(Reason::new(outage.code, detail))).await;
                    }
                }
                format!("a copy of {}", service.describe(&found))
            }
        };
        if begun.elapsed() >= WAIT_SHOWN_AFTER && !std::mem::replace(&mut is_shown, true) {
            let detail = format!("this attempt waits up to {} minutes for {awaited}", WAIT_MAX.as_secs() / 60);
            service.note(run, responders, RunNote::Waiting(Reason::new(ReasonCode::PeerUnreachable, detail))).await;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE.1);
    }
}

/// Adds the region that saved the latest checkpoint as a source and returns it, if that is this one or no custodian has a copy.
fn add_last_provider(
    service: &TaskCheckpoints,
    lease: &RunLease,
    custodians: &CustodianSet,
    records: &mut BTreeMap<MemberId, CheckpointRecord>,
    unusable: &BTreeSet<(MemberId, Checkpoint)>,
) -> Option<MemberId> {
    let latest = records.values().filter_map(|record| record.latest).max()?;
    let provider = latest.provider;
    let is_useful = if provider == service.peers.mesh.me() {
        service.fetcher.store().is_kept_for(lease.origin, lease.key.task, &latest.digest)
    } else {
        service.peers.members.load().contains_key(&provider)
            && records.values().all(|record| position(record.stored) < position(latest))
    };
    if !is_useful || custodians.members().contains(&provider) || unusable.contains(&(provider, latest)) {
        return None;
    }

    records.entry(provider).or_default().store(latest);
    Some(provider)
}

/// Records on the lease that the run's checkpoints follow number `base`, and waits until that is written.
pub(super) async fn record_base(service: &TaskCheckpoints, run: Attempt, base: u64) {
    let mut pause = PAUSE.0;
    while pause <= PAUSE.1 && service.records().checkpoint_base(run).ok() != Some(base) {
        let input = HostInput::CheckpointBase(run, base);
        let _ = service.peers.negotiation.update(move |machine, now| machine.handle_host(now, input)).await;
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}

fn no_space(error: String) -> Reason {
    Reason::new(ReasonCode::StagingFull, format!("failed to store the task's checkpoint: {error}"))
}
