//! State that the driver publishes: this region's capacity digest, pools and runs for the API, and gauges for metrics.

use super::driver::Driver;
use super::views::{ExpectedStart, NegotiationGauges, PoolSnapshot, PoolState, ProviderRun, QueueState};
use consensus_core::catalogue::Update;
use consensus_core::negotiation::{Digest, Experience};
use cpi::ids::{MemberId, TaskId};
use std::sync::Arc;

impl Driver {
    /// Whether local capacity has changed since the last capacity digest.
    pub(super) fn has_new_digest(&self) -> bool {
        // The directory ignores digests of unknown members, which on a first start includes this one.
        let untold = self.machine.directory().get(self.me).is_some_and(|own| own.digest.is_none());
        untold || self.machine.provider().changes() != self.digest_of
    }

    /// If local capacity changed, publishes a capacity digest to the local directory and the digest driver.
    pub(super) fn publish_digest(&mut self) {
        if !self.has_new_digest() {
            return;
        }
        self.digest_of = self.machine.provider().changes();
        self.digests += 1;
        let listing = self.machine.listing(self.digests, u64::MAX);
        let digest = Digest { ttl_ms: self.digest_ttl_ms, ..Digest::clone(&listing.digest) };
        let classes = digest.pools.iter().flat_map(|pool| pool.classes.iter().map(move |class| (pool, class)));
        let stats = self.machine.provider().stats();
        self.gauges.store(Arc::new(NegotiationGauges {
            holds: self.machine.provider().holds(),
            leases: self.machine.provider().leases().count(),
            runs_ended: (stats.ended - stats.ended_for_others, stats.ended_for_others),
            capacity: classes
                .map(|(pool, class)| {
                    (format!("{}/{}", pool.name, class.name), class.total(), class.free, class.largest_fit)
                })
                .collect(),
        }));
        let _ = self.digest.send(Some(digest));
        self.machine.handle_catalogue(self.now(), Update::Listed(listing));
        self.perform();
    }

    pub(super) fn pools(&self) -> PoolSnapshot {
        let (digest, provider) = (self.machine.own_digest(), self.machine.provider());
        let own = digest.pools.into_iter().zip(provider.capacity().specs()).enumerate();
        let own = own.map(|(index, (pool, spec))| PoolState {
            member: self.me,
            digest: pool,
            draining: digest.draining,
            age_ms: 0,
            stale: false,
            backend: Some(spec.backend.clone()),
            down_reason: provider.down_reason(&spec.name).map(str::to_owned),
            runs: Some(provider.runs_in(index as u16)),
        });
        let (now, members) = (self.now().mono, self.members.load());
        let others =
            self.machine.directory().iter().filter(|(member, _)| **member != self.me && members.contains_key(*member));
        let others = others.filter_map(|(_, region)| Some((region.digest.clone()?, now.since_ms(region.digest_at))));
        PoolSnapshot { own: own.collect(), others: others.collect() }
    }

    pub(super) fn queue_state(&self, task: TaskId) -> Option<QueueState> {
        let now = self.now().mono;
        let place = self.machine.queue_place(task)?;
        // Discard an estimate whose latest start time has passed.
        let expected = place.expected.filter(|expected| expected.high > now);
        let first = expected.map(|expected| ExpectedStart {
            member: expected.member,
            position: expected.position,
            low_ms: expected.low.since_ms(now),
            high_ms: expected.high.since_ms(now),
        });
        Some(QueueState { before: place.before, first })
    }

    /// Returns the statistics observed for `members`, omitting members without any.
    pub(super) fn learned(&self, members: &[MemberId]) -> Vec<(MemberId, Experience)> {
        let directory = self.machine.directory();
        let known = |member: &MemberId| Some((*member, directory.get(*member)?.learned.experience()?));
        members.iter().filter_map(known).collect()
    }

    pub(super) fn provider_runs(&self) -> Vec<ProviderRun> {
        let leases = self.machine.provider().leases();
        leases
            .map(|lease| ProviderRun {
                attempt: lease.record.attempt,
                origin: lease.record.origin,
                pool: lease.record.target.pool.to_string(),
                class: lease.record.target.class.to_string(),
                server: lease.record.server,
                quantity: lease.record.quantity,
                phase: lease.record.phase,
            })
            .collect()
    }
}
