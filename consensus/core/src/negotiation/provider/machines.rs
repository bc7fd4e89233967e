//! The provider's part in rented machines: their admission, size and price.
//!
//! A machine has no slot in the capacity table. Its platform places it, and its inventory then shows it as used capacity.

use super::Provider;
use crate::negotiation::amount::{in_words, total_of};
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::origin::sizing::amounts::default_size;
use crate::negotiation::target::Target;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{ChipKind, GIB, PoolSpec, Quantity, ServerClass};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A machine has no known end, so it gets the highest price of this many ms.
const PRICED_MS: u64 = 31 * 86_400_000;
/// A prepaid buyer must be able to pay for this many hours.
const COVERED_HOURS: u64 = 24;
/// The size of a machine without chips, unless the server is smaller.
const PLAIN_SIZE: Quantity = Quantity { cpu_milli: 2_000, memory_bytes: 4 * GIB, storage_bytes: 0, chip_milli: 0 };

/// What a machine must have. The server class decides the amounts that are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineNeed {
    /// The acceptable models; empty for any.
    pub chip_models: Vec<String>,
    /// The acceptable kind.
    pub chip_kind: Option<ChipKind>,
    /// Thousandths of chips.
    pub chip_milli: u64,
    /// Thousandths of cores.
    pub cpu_milli: Option<u64>,
    /// Its memory.
    pub memory_bytes: Option<u64>,
    /// The least size of its disk.
    pub storage_bytes: u64,
}

/// A machine that exists or is ordered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineUse {
    /// The region that pays.
    pub buyer: MemberId,
    /// Its pool.
    pub pool: String,
    /// Its server class.
    pub class: String,
    /// Its size.
    pub size: Quantity,
}

fn refuse<T>(code: ReasonCode, detail: String) -> Result<T, Reason> {
    Err(Reason::new(code, detail))
}

impl Negotiator {
    /// Replaces the machines that this region provides. Those of partners count against their quotas.
    pub fn set_hosted_machines(&mut self, machines: Vec<MachineUse>) {
        self.provider.set_machines(machines);
    }
}

impl Provider {
    fn set_machines(&mut self, machines: Vec<MachineUse>) {
        let mut by_buyer = BTreeMap::<MemberId, Quantity>::new();
        for machine in machines.iter().filter(|machine| machine.buyer != self.me) {
            let sum = by_buyer.entry(machine.buyer).or_default();
            *sum = sum.saturating_add(&machine.size);
        }

        self.partners.count_machines(by_buyer);
        self.machines = machines;
    }

    /// Checks that `buyer` may create, start or grow a machine in a server class. `added` counts against its quota.
    ///
    /// A pool whose servers are not known yet passes, because an operation on it waits for its plugin.
    pub fn check_machine(
        &self,
        buyer: MemberId,
        (pool, class): (&str, &str),
        added: &Quantity,
        at: Timestamp,
    ) -> Result<(), Reason> {
        self.check_origin(buyer).map_err(|refusal| refusal.reason)?;
        if self.draining {
            return refuse(ReasonCode::RegionDraining, "the region is cordoned".to_owned());
        }

        let spec = self.capacity.specs().find(|spec| spec.name == pool);
        if spec.is_some_and(|spec| spec.cordoned) {
            return refuse(ReasonCode::PoolCordoned, format!("pool {pool} is cordoned"));
        }
        if self.restrictions.closed_pools.contains(pool) || self.restrictions.closes_class(pool, class) {
            let detail = format!("pool {pool} is closed: it is deactivated, or its partner is not approved");
            return refuse(ReasonCode::PoolCordoned, detail);
        }
        if let Some(why) = self.excluded_pools.get(pool) {
            return refuse(ReasonCode::PoolCordoned, why.clone());
        }
        if buyer == self.me {
            return Ok(());
        }

        if let Some(why) = self.config.provider.own_only_pools.get(pool).or(self.restrictions.own_only_pools.get(pool))
        {
            return refuse(ReasonCode::PolicyRefused, format!("pool {pool} serves only its own region: {why}"));
        }
        if let Some(spec) = spec {
            self.check_priced(buyer, spec, None, at).map_err(|refusal| refusal.reason)?;
        }
        self.check_machine_quota(buyer, added)
    }

    /// Checks that `pool` has a price for a machine of this whole `size`, if `buyer` is another region.
    pub fn check_machine_priced(
        &self,
        buyer: MemberId,
        pool: &str,
        size: &Quantity,
        at: Timestamp,
    ) -> Result<(), Reason> {
        let Some(spec) = self.capacity.specs().find(|spec| spec.name == pool) else { return Ok(()) };
        self.check_priced(buyer, spec, Some(size), at).map_err(|refusal| refusal.reason)
    }

    /// Checks that the prepaid balance of `buyer`, if it has one, covers a day at this price.
    pub fn check_machine_funds(&self, buyer: MemberId, currency: &str, price_hour_micro: u64) -> Result<(), Reason> {
        let needed_micro = price_hour_micro.saturating_mul(COVERED_HOURS);
        self.check_funds(buyer, currency, needed_micro).map_err(|refusal| refusal.reason)
    }

    /// The size that a new machine gets in a server class.
    pub fn machine_size(&self, pool: &str, class: &ServerClass, need: &MachineNeed) -> Result<Quantity, Reason> {
        let server = &class.per_server;
        let chip = class.chip.as_ref().filter(|_| server.chip_milli > 0);
        let is_suitable = chip.is_some_and(|chip| {
            let has_model = need.chip_models.is_empty() || need.chip_models.contains(&chip.model);
            has_model && need.chip_kind.is_none_or(|kind| kind == chip.kind)
        });

        if need.chip_milli > 0 && !is_suitable {
            let has = chip.map_or("no chips", |chip| chip.model.as_str());
            return refuse(ReasonCode::ChipUnavailable, format!("pool {pool} has {has}"));
        }
        if need.chip_milli == 0 && chip.is_some() && self.requires_chips(pool) {
            return refuse(ReasonCode::PolicyRefused, format!("pool {pool} is kept for work with chips"));
        }

        let usual = match need.chip_milli {
            0 => PLAIN_SIZE,
            chip_milli => default_size(std::iter::once(*server), chip_milli),
        };
        Ok(Quantity {
            cpu_milli: need.cpu_milli.unwrap_or(usual.cpu_milli.min(server.cpu_milli)),
            memory_bytes: need.memory_bytes.unwrap_or(usual.memory_bytes.min(server.memory_bytes)),
            storage_bytes: need.storage_bytes,
            chip_milli: need.chip_milli,
        })
    }

    /// Checks that a server class has room for a machine of `size`, of which `added` is not allocated yet.
    pub fn check_machine_room(
        &self,
        (pool, class): (&str, &str),
        size: &Quantity,
        added: &Quantity,
    ) -> Result<(), Reason> {
        if let Some(why) = self.down_reason(pool) {
            return refuse(ReasonCode::AdapterDown, format!("pool {pool} is down: {why}"));
        }
        let target = Target { variant: 0, pool: pool.into(), class: class.into() };
        let Some((pool_index, class_index)) = self.capacity.find(&target) else {
            return refuse(ReasonCode::ChipUnavailable, format!("pool {pool} has no server class {class}"));
        };

        let servers = &self.capacity.pool(pool_index).classes[usize::from(class_index)];
        if !servers.per_server.fits(size) {
            let cores_and_more = in_words(&servers.per_server);
            let disk_gib = servers.per_server.storage_bytes / GIB;
            let detail = format!("the servers of pool {pool} have {cores_and_more}, and {disk_gib} GiB storage");
            return refuse(ReasonCode::ShapeTooLarge, detail);
        }
        if *added == Quantity::default() {
            return Ok(());
        }

        // The inventory shows a machine only after a while, and some platforms have none.
        let neighbours = self.machines.iter().filter(|machine| machine.pool == pool && machine.class == class);
        let rented = neighbours.fold(*added, |sum, machine| sum.saturating_add(&machine.size));
        let is_unsold = total_of(&servers.per_server, servers.servers).fits(&rented);
        if !is_unsold || self.capacity.would_take(pool_index, class_index, added).is_none() {
            return refuse(ReasonCode::NoCapacityNow, format!("no server of pool {pool} has {} free", in_words(added)));
        }
        Ok(())
    }

    /// The hourly price for `buyer` of `quantity` in a server class, in the pool's currency.
    pub fn machine_price(
        &self,
        buyer: MemberId,
        (pool, class): (&PoolSpec, &ServerClass),
        quantity: &Quantity,
        at: Timestamp,
    ) -> u64 {
        let scheduled = self.scheduled_price(pool, class, buyer, quantity, (at, PRICED_MS));
        scheduled.unwrap_or_else(|| pool.price.hour_micro(quantity))
    }
}
