//! What each origin uses at this provider, and its quota. A run counts for the member that placed it, even after a
//! custodian adopts its task.
//!
//! A hold or lease counts with its capacity and its inputs. An ended run counts with its results until they are fetched.

use super::{Provider, Refusal};
use crate::negotiation::cause::Cause;
use crate::negotiation::document::{input_bytes, read_document};
use crate::negotiation::message::Attempt;
use crate::negotiation::quota::{IMMINENT_MS, Limit, Quota, Usage};
use crate::negotiation::record::{LeasePhase, LeaseRecord};
use crate::negotiation::share::{Account, sample_due};
use consensus_base::table::Table;
use consensus_base::time::Monotonic;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use std::collections::BTreeMap;

/// Suggested retry delay for an origin that has reached a limit, in ms.
const RETRY_MS: u64 = 1_000;

/// The accounts of all origins that have had a run or a quota here since the start.
#[derive(Debug, Default)]
pub struct Partners {
    accounts: BTreeMap<MemberId, Account>,
    /// The capacity and bytes of each hold and lease.
    charges: Table<Attempt, (Option<Quantity>, u64)>,
    /// The total size of each origin's machines, which is part of its use.
    machines: BTreeMap<MemberId, Quantity>,
    sampled: Monotonic,
}

impl Partners {
    /// Replaces what an attempt counts with.
    pub fn charge(&mut self, attempt: Attempt, size: Option<Quantity>, bytes: u64) {
        let before = match (size, bytes) {
            (None, 0) => self.charges.swap_remove(&attempt),
            charge => self.charges.insert(attempt, charge),
        };
        let (size_before, bytes_before) = before.unwrap_or_default();
        let account = self.accounts.entry(attempt.fence.epoch.member).or_default();
        account.exchange(size_before, size);
        account.usage.stored_bytes = account.usage.stored_bytes.saturating_sub(bytes_before).saturating_add(bytes);
    }

    /// Charges a lease that has ended or was read from disk.
    pub fn charge_record(&mut self, lease: &LeaseRecord) {
        if lease.phase == LeasePhase::Ended {
            let files = lease.outcome.iter().flat_map(|outcome| outcome.outputs.iter().chain(&outcome.logs));
            self.charge(lease.attempt, None, files.map(|file| file.size_bytes).fold(0, u64::saturating_add));
        } else {
            let bytes = read_document(&lease.document).map_or(0, |task| input_bytes(&task));
            self.charge(lease.attempt, Some(lease.quantity), bytes);
        }
    }

    /// Replaces the total size of each origin's machines.
    pub fn count_machines(&mut self, sizes: BTreeMap<MemberId, Quantity>) {
        for (origin, size) in &self.machines {
            let account = self.accounts.entry(*origin).or_default();
            account.usage = account.usage.without(size);
        }
        for (origin, size) in &sizes {
            let account = self.accounts.entry(*origin).or_default();
            account.usage = account.usage.with(size);
        }
        self.machines = sizes;
    }

    /// An origin's recent use per weight.
    pub fn load(&self, origin: MemberId) -> u128 {
        self.accounts.get(&origin).map_or(0, Account::load)
    }
}

impl Provider {
    /// Replaces an origin's quota. Runs are never stopped.
    pub fn set_quota(&mut self, origin: MemberId, quota: Quota) {
        self.partners.accounts.entry(origin).or_default().quota = quota;
    }

    /// An origin's current use of this region.
    pub fn usage_of(&self, origin: MemberId) -> Usage {
        self.partners.accounts.get(&origin).map(|account| account.usage).unwrap_or_default()
    }

    pub(in crate::negotiation) fn past_use(&self) -> Vec<(MemberId, u128)> {
        self.partners.accounts.iter().filter_map(|(origin, account)| Some((*origin, account.past_use()?))).collect()
    }

    pub(in crate::negotiation) fn restore_use(&mut self, origins: Vec<(MemberId, u128)>, age_ms: u64) {
        for (origin, used) in origins {
            self.partners.accounts.entry(origin).or_default().restore_use(used, age_ms);
        }
    }

    /// At most once a second, updates the origins' averages. Call it before each input.
    pub(in crate::negotiation) fn sample(&mut self, now: Monotonic) {
        if let Some(elapsed_ms) = sample_due(&mut self.partners.sampled, now) {
            self.partners.accounts.values_mut().for_each(|account| account.sample(elapsed_ms));
        }
    }

    /// The cores and chips of an origin's holds and leases on bookings, taken out of `usage`.
    fn without_booked_runs(&self, origin: MemberId, usage: Usage) -> Usage {
        let leases = self.leases.iter().filter(|(_, lease)| lease.span.booking.is_some()).map(|(run, _)| run);
        let holds = self.holds.iter().filter(|(_, hold)| hold.span.booking.is_some()).map(|(run, _)| run);
        let own = leases.chain(holds).filter(|run| run.fence.epoch.member == origin);
        own.filter_map(|run| self.partners.charges.get(run)?.0).fold(usage, |usage, size| usage.without(&size))
    }

    /// What counts against an origin's quota: its active bookings whole, and its other runs.
    fn counted_usage(&self, origin: MemberId, account: &Account) -> Usage {
        if !account.quota.limits_runs() {
            return account.usage;
        }

        let booked = self.booked_by(origin);
        if booked == Quantity::default() {
            return account.usage;
        }
        self.without_booked_runs(origin, account.usage).with(&booked)
    }

    /// Checks that an origin's quota allows it to have booked `size` at one time, which is `in_ms` from now.
    pub(super) fn check_booked_quota(&self, origin: MemberId, size: &Quantity, in_ms: u64) -> Result<(), Reason> {
        let Some(Account { quota, usage, .. }) = self.partners.accounts.get(&origin) else { return Ok(()) };
        let present = if in_ms <= IMMINENT_MS { *usage } else { Usage::default() };
        let runs = Usage { stored_bytes: 0, ..self.without_booked_runs(origin, present) };

        match quota.exceeded(&runs, &Usage::default().with(size)) {
            Some(_) => Err(Reason::new(ReasonCode::QuotaExceeded, "its bookings would exceed the buyer's quota")),
            None => Ok(()),
        }
    }

    /// Checks that an origin's quota has room for a machine, or for its growth, of `added`.
    pub(super) fn check_machine_quota(&self, origin: MemberId, added: &Quantity) -> Result<(), Reason> {
        let Some(account) = self.partners.accounts.get(&origin) else { return Ok(()) };
        let used = Usage { stored_bytes: 0, ..self.counted_usage(origin, account) };
        let needed = Usage::default().with(added);
        let Some(limit) = account.quota.exceeded(&used, &needed) else { return Ok(()) };

        let detail = account.quota.describe_for("the renting region", limit, &used, &needed, "machine");
        Err(Reason::new(ReasonCode::QuotaExceeded, detail))
    }

    /// Whether an origin's quota would have room for a run after the end of `runs`.
    pub(super) fn has_quota_without(
        &self,
        origin: MemberId,
        runs: &[Attempt],
        (size, bytes): (&Quantity, u64),
    ) -> bool {
        let Some(account) = self.partners.accounts.get(&origin) else { return true };
        let mut usage = self.counted_usage(origin, account);
        for size in runs.iter().filter_map(|run| self.partners.charges.get(run)?.0) {
            usage.running_tasks = usage.running_tasks.saturating_sub(1);
            usage.cpu_milli = usage.cpu_milli.saturating_sub(size.cpu_milli);
            usage.chip_milli = usage.chip_milli.saturating_sub(size.chip_milli);
        }
        account.quota.exceeded(&usage, &Usage { stored_bytes: bytes, ..Usage::of_run(size) }).is_none()
    }

    /// Checks that an origin's quota has room for a run.
    pub(super) fn check_quota(&self, origin: MemberId, size: &Quantity, input_bytes: u64) -> Result<(), Refusal> {
        let Some(account) = self.partners.accounts.get(&origin) else { return Ok(()) };
        let quota = &account.quota;
        let usage = &self.counted_usage(origin, account);
        let needed = Usage { stored_bytes: input_bytes, ..Usage::of_run(size) };
        let Some(limit) = quota.exceeded(usage, &needed) else { return Ok(()) };
        let name = |member: MemberId| {
            let place = self.accounts.get(&member).and_then(|account| account.place.as_ref());
            place.map_or_else(|| member.to_string(), |place| place.region.to_string())
        };
        let detail =
            quota.describe(format_args!("partner {} at {}", name(origin), name(self.me)), limit, usage, &needed);
        let cause = if limit == Limit::Cores { Cause::CoreQuota } else { Cause::Other };
        Err(Refusal::new(Reason::new(ReasonCode::QuotaExceeded, detail), RETRY_MS).because(cause))
    }
}
