//! Waiting for members that have yet to be upgraded, and with which this node can exchange no message about a task.
//!
//! Such a member counts as being in a planned stop that is announced again and again:
//!
//! | as | this node |
//! |---|---|
//! | holder | replaces no run that the member provides |
//! | provider | extends each lease that has a late custodian, except those of `must_stop` tasks |
//! | custodian | neither adopts the member's tasks nor replaces it, but takes over leases that it cannot renew |
//!
//! Nothing has to be undone when a member has been upgraded. Its first renewal ends the stop, as after any restart.

use super::message::{Adopt, Attempt};
use super::negotiator::Negotiator;
use crate::custody::CustodyRecord;
use consensus_base::time::Now;
use cpi::ids::{Epoch, MemberId};
use std::collections::{BTreeMap, BTreeSet};

/// Follows a late member's region in the reason of a task that runs there.
pub const NOT_UPGRADED: &str = "has yet to be upgraded";

/// The runs that a late member has to be reminded of.
#[derive(Debug, Default)]
pub struct LateRuns {
    /// Those there whose leases this node takes, to stop them or to extend them.
    pub adoptions: Vec<Adopt>,
    /// Those here whose tasks it holds.
    pub leased: Vec<Attempt>,
}

impl Negotiator {
    /// Waits for the `late` members. Call it once in each period of renewals while there are any, and drain the actions.
    ///
    /// `restarted` are the members that have restarted without an upgrade since this node's own.
    pub fn wait_for_members(
        &mut self,
        now: Now,
        late: &BTreeSet<MemberId>,
        restarted: &BTreeSet<MemberId>,
    ) -> BTreeMap<MemberId, LateRuns> {
        self.provider.extend_for_late(now, late, &mut self.out);

        let mut runs = BTreeMap::new();
        for &member in late {
            self.keeping.custodian.presume_alive(member, now.mono.plus_ms(self.origin.config.lease_ttl_ms));

            let adoptions = self.origin.wait_for_late(now, member, &mut self.out);
            runs.insert(member, LateRuns { adoptions, leased: self.provider.renewable_runs(member) });
        }

        // A holder needs another custodian's promise to resume a task, and gets none from an upgraded one.
        let is_stranded = |record: &&CustodyRecord| {
            let holder = record.written.member;
            restarted.contains(&holder) && record.seats().all(|member| late.contains(&member) == (member == holder))
        };
        for record in self.keeping.custodian.records().filter(is_stranded) {
            if let Some(binding) = &record.binding
                && let Some(at_provider) = runs.get_mut(&binding.provider)
            {
                at_provider.adoptions.push(Adopt {
                    attempt: Attempt { task: record.task, fence: binding.fence },
                    epoch: epoch_after(record.written, self.me()),
                    custodians: record.custodians.clone(),
                    stop: record.cancel.is_some(),
                    cancelled_ms_ago: 0,
                });
            }
        }

        self.settle(now);
        runs
    }
}

/// The lowest epoch of `member` above `held`. It moves a lease away from the holder, but is below the epoch with which
/// the holder resumes the task. So the holder gets the lease back then, and keeps it if it has resumed already.
fn epoch_after(held: Epoch, member: MemberId) -> Epoch {
    Epoch { counter: held.counter.saturating_add(u64::from(member < held.member)), member }
}
