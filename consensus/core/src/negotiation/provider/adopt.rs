//! Handles adoption at the provider: a lease follows its task to the new holder.

use super::{Due, Provider};
use crate::negotiation::message::{Adopt, Message, Progress};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::LeasePhase;
use consensus_base::time::Now;
use cpi::ids::MemberId;

impl Provider {
    /// Transfers a lease to the task's new holder: a custodian with a higher epoch, or the origin after a restart.
    pub fn adopt(&mut self, now: Now, from: MemberId, adopt: Adopt, out: &mut Outbox) {
        let attempt = adopt.attempt;
        if let Some(lease) = self.leases.get_mut(&attempt) {
            let before = lease.record.origin;
            let may = if before == from {
                adopt.epoch >= lease.record.epoch
            } else {
                adopt.epoch > lease.record.epoch && lease.record.custodians.contains(&from)
            };
            if !may || adopt.epoch.member != from {
                return;
            }
            let changes = lease.record.epoch != adopt.epoch || lease.record.custodians != adopt.custodians;
            let record = lease.record_mut();
            (record.origin, record.epoch, record.custodians) = (from, adopt.epoch, adopt.custodians);
            let phase = lease.record.phase;
            if changes && phase != LeasePhase::Accepted {
                lease.write(out);
            }
            if before != from {
                if let Some(account) = self.accounts.get_mut(&before) {
                    account.leases.remove(&attempt);
                }
                self.accounts.entry(from).or_default().leases.insert(attempt);
                self.timers.arm(Due::Renew(from), now.mono);
            }
            if lease.running && phase == LeasePhase::Started {
                let since_ms = lease.began.map_or(0, |began| now.mono.since_ms(began));
                out.send(from, Message::Progress(attempt, Progress::Started { since_ms }));
            }
        }
        if adopt.stop {
            self.cancel(now, from, attempt, out);
        } else {
            self.bound(now, from, attempt, out);
        }
    }
}
