//! Waiting for members that have yet to be upgraded, and with which this node can exchange no message about a task.
//!
//! Such a member counts as being in a planned stop that is announced again and again:
//!
//! | as | this node |
//! |---|---|
//! | holder | replaces no run that the member provides |
//! | provider | extends each lease that has a late custodian, except those of `must_stop` tasks |
//! | custodian | neither adopts the member's tasks nor replaces it |
//!
//! Nothing has to be undone when a member has been upgraded. Its first renewal ends the stop, as after any restart.

use super::message::Attempt;
use super::negotiator::Negotiator;
use consensus_base::time::Now;
use cpi::ids::MemberId;
use std::collections::{BTreeMap, BTreeSet};

impl Negotiator {
    /// Waits for the `late` members. Call it once in each period of renewals while there are any, and drain the actions.
    ///
    /// Returns, for each of them, the runs there that are to be stopped.
    pub fn wait_for_members(&mut self, now: Now, late: &BTreeSet<MemberId>) -> BTreeMap<MemberId, Vec<Attempt>> {
        self.provider.extend_for_late(now, late, &mut self.out);

        let mut cancelled = BTreeMap::new();
        for &member in late {
            self.keeping.custodian.presume_alive(member, now.mono.plus_ms(self.origin.config.lease_ttl_ms));
            cancelled.insert(member, self.origin.wait_for_late(now, member, &mut self.out));
        }

        self.settle(now);
        cancelled
    }
}
