//! The second tier: the provider's driver that offers its newest checkpoint whenever the previous one is copied.

use super::local::LocalTier;
use super::protocol::{Reach, Replication, Stage, position};
use super::{OFFER, Offer, OfferReply, TaskCheckpoints};
use crate::copies::wants_second_copy;
use adapter_contract::sync::lock;
use consensus_core::negotiation::CheckpointMark;
use cpi::ids::MemberId;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use node_runs::custodians::Checkpoint;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Pause before another offer to a custodian that did not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which a checkpoint is offered again. This replaces a copy that was lost or damaged.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// How long the end of a run waits for the copy of its last checkpoint, before it leaves that to the custodians.
const HAND_OVER_AFTER: Duration = Duration::from_secs(10);
/// How long the end of a run waits for unreachable custodians, if its last checkpoint is not saved without them.
const END_WAIT_UNREACHABLE: Duration = Duration::from_secs(30 * 60);
/// How long the end of a run waits at most, plus the time to copy its checkpoint at [`SLOW_BYTES_PER_S`].
const END_WAIT_MAX: Duration = Duration::from_secs(3600);
const SLOW_BYTES_PER_S: u64 = 2_000_000;

type Response = (MemberId, Stage, Option<OfferReply>);

struct Copier<'a> {
    local: &'a LocalTier<'a>,
    current: Replication,
    offered_at: Instant,
    /// The checkpoint whose failure is already in the task's history.
    shown_failure: Option<Checkpoint>,
    /// The provider's newest checkpoint according to the last offer to each custodian.
    announced: BTreeMap<MemberId, Checkpoint>,
    in_flight: BTreeSet<MemberId>,
    offers: FuturesUnordered<BoxFuture<'a, Response>>,
}

/// Copies checkpoints until `is_complete` is cancelled, which follows the run's last one, and that one is saved.
pub(super) async fn copy(local: &LocalTier<'_>, is_complete: &CancellationToken) {
    let mut changes = local.subscribe();
    while local.saves().newest.is_none() && !is_complete.is_cancelled() {
        is_complete.run_until_cancelled(changes.changed()).await;
    }
    let Some(first) = local.saves().newest else { return };

    let mut copier = Copier::new(local, first);
    copier.begin().await;
    while !is_complete.is_cancelled() {
        let is_due = copier.current.is_settled() && copier.offered_at.elapsed() >= REPEAT_INTERVAL;
        if is_due || (copier.is_behind() && copier.current.is_replaceable()) {
            copier.begin().await;
        }

        copier.send_offers();
        tokio::select! {
            Some(response) = copier.offers.next() => copier.handle(response).await,
            _ = changes.changed() => {}
            () = tokio::time::sleep(REPEAT_INTERVAL / 4) => {}
            () = is_complete.cancelled() => {}
        }
    }
    copier.finish().await;
}

impl<'a> Copier<'a> {
    fn new(local: &'a LocalTier<'a>, first: Checkpoint) -> Self {
        let mut current = Replication::new(local.service.peers.mesh.me(), first, lock(&local.custodians).clone());
        if !wants_second_copy(&local.lease.document) {
            current.reach = Reach::Provider;
        }

        Self {
            local,
            current,
            offered_at: Instant::now(),
            shown_failure: None,
            announced: BTreeMap::new(),
            in_flight: BTreeSet::new(),
            offers: FuturesUnordered::new(),
        }
    }

    fn is_behind(&self) -> bool {
        position(self.local.saves().newest) > position(self.current.checkpoint)
    }

    fn warn(&self, error: &str) {
        tracing::warn!(task_id = %self.local.lease.key.task, error, "failed to prepare the copy of a checkpoint");
    }

    fn restart(&mut self, checkpoint: Checkpoint) {
        self.current.restart(checkpoint);
        self.offered_at = Instant::now();
        self.offers.clear();
        self.in_flight.clear();
    }

    /// Begins to offer the newest checkpoint.
    async fn begin(&mut self) {
        let is_only_copy = self.current.reach != Reach::OtherRegion;
        let changed = self.local.change(|saves| {
            saves.is_only_copy = is_only_copy;
            if position(saves.offered) != position(saves.newest) {
                saves.offered = saves.newest;
            }
        });

        let offered = match changed.await {
            Ok(saves) => saves.offered,
            Err(error) => {
                self.warn(&error);
                self.local.saves().newest
            }
        };
        self.restart(offered.unwrap_or(self.current.checkpoint));
    }

    fn send_offers(&mut self) {
        let current = &self.current;
        let service = self.local.service;
        let newest = self.local.saves().newest.unwrap_or(current.checkpoint);
        let pending = current.pending();
        let stored_at = current.stored_at();

        for member in current.custodians.members() {
            let is_due = pending.contains(&member) || self.announced.get(&member) != Some(&newest);
            if !is_due || !self.in_flight.insert(member) {
                continue;
            }

            let offer = Offer {
                run: self.local.lease.key,
                checkpoint: current.checkpoint,
                stage: current.stage(),
                reach: if stored_at.is_some() { Reach::OtherRegion } else { current.reach },
                wants_copy: current.wants_copy_at(member),
                stored_at,
                newest,
            };
            let pause = if current.is_unreachable(member) { RETRY_PAUSE } else { Duration::ZERO };
            self.announced.insert(member, newest);
            self.offers.push(Box::pin(async move {
                tokio::time::sleep(pause).await;
                (member, offer.stage, send(service, member, offer).await)
            }));
        }
    }

    async fn handle(&mut self, (from, stage, reply): Response) {
        let charged_bytes = reply.as_ref().filter(|_| from == self.local.lease.origin).map_or(0, |it| it.charged_bytes);
        self.in_flight.remove(&from);
        self.current.handle(from, stage, reply.map(|reply| (reply.status, reply.custodians)));

        if let Err(error) = self.record(charged_bytes).await {
            self.warn(&error);
        }
        self.show_failure().await;
    }

    /// Stores what the responses have changed, and reports it to billing.
    async fn record(&mut self, charged_bytes: u64) -> Result<(), String> {
        let run = self.local.lease.key;
        let observer = self.local.service.records().observer.as_ref();
        let saved = (self.current.stage() == Stage::Saved).then_some(self.current.checkpoint);
        if let Some((observer, saved)) = observer.zip(saved.filter(|saved| saved.fence == run.fence)) {
            observer.saved(run, CheckpointMark::new(saved.sequence, saved.at));
        }

        let has_new_readers = self.local.members() != self.current.custodians.members();
        lock(&self.local.custodians).clone_from(&self.current.custodians);

        let before = self.local.saves();
        let sold_bytes = charged_bytes.saturating_sub(before.charged_bytes);
        if has_new_readers || sold_bytes > 0 || position(saved) > position(before.saved) {
            let changed = self.local.change(|saves| {
                saves.saved = saved.or(saves.saved);
                saves.charged_bytes += sold_bytes;
            });
            changed.await?;
        }

        if let Some(observer) = observer.filter(|_| sold_bytes > 0) {
            observer.sold_copy(run, sold_bytes);
        }
        Ok(())
    }

    /// Adds to the history that custodians refused the checkpoint and no other region has it.
    async fn show_failure(&mut self) {
        let checkpoint = self.current.checkpoint;
        if !self.current.is_settled()
            || self.current.stage() != Stage::Offered
            || self.shown_failure == Some(checkpoint)
        {
            return;
        }

        let members = &self.local.service.peers.members;
        let refusals: Vec<_> =
            self.current.refusals().map(|(member, why)| format!("{}: {why}", members.region(member))).collect();
        if !refusals.is_empty() {
            self.shown_failure = Some(checkpoint);
            self.note_failure(&refusals.join("; ")).await;
        }
    }

    async fn note_failure(&mut self, why: &str) {
        // Requests that are not polled meanwhile would only time out.
        self.offers.clear();
        self.in_flight.clear();

        let checkpoint = self.local.service.describe(&self.current.checkpoint);
        self.local.note(format!("failed to copy {checkpoint}: {why}")).await;
    }

    /// Saves the last checkpoint of an ended run. A slow link must not keep the task from running again.
    async fn finish(&mut self) {
        if self.is_behind() {
            self.begin().await;
        }

        let ended = Instant::now();
        let limit = END_WAIT_MAX + Duration::from_secs(self.current.checkpoint.size_bytes / SLOW_BYTES_PER_S);
        let mut active = ended;
        loop {
            let is_late = ended.elapsed() >= HAND_OVER_AFTER || self.current.pending().is_empty();
            let is_uncopied = self.current.reach == Reach::OtherRegion && self.current.stage() == Stage::Offered;
            if is_late && is_uncopied {
                match self.local.change(|saves| saves.is_only_copy = true).await {
                    Ok(_) => self.current.reach = Reach::HandedOver,
                    Err(error) => self.warn(&error),
                }
            }

            let is_quiet = if is_late { self.current.is_replaceable() } else { self.current.is_settled() };
            if self.current.pending().is_empty() || (self.current.stage() == Stage::Saved && is_quiet) {
                return;
            }
            if !self.current.is_settled() {
                active = Instant::now();
            }
            if active.elapsed() >= END_WAIT_UNREACHABLE || ended.elapsed() >= limit {
                return self.note_failure("the custodians did not take it in time").await;
            }

            self.send_offers();
            if let Ok(Some(response)) = tokio::time::timeout(RETRY_PAUSE, self.offers.next()).await {
                self.handle(response).await;
            }
        }
    }
}

/// `None` if there is no valid response.
async fn send(service: &TaskCheckpoints, to: MemberId, offer: Offer) -> Option<OfferReply> {
    let peers = &service.peers;
    let named = |checkpoint| service.named_for(to, offer.run.task, checkpoint);
    let offer = Offer { checkpoint: named(offer.checkpoint), newest: named(offer.newest), ..offer };

    let reply = peers.mesh.call(OFFER.timeout(peers.timeout_for(to)), to, &offer).await;
    reply.inspect_err(|error| tracing::debug!(member = %to, %error, "failed to offer a checkpoint")).ok()
}
