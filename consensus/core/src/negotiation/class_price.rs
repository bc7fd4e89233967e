//! The prices of one server class: by the unit or by the whole server, and for storage.

use super::provider::Signal;
use cpi::resource::{GIB, PriceList, Quantity};
use serde::{Deserialize, Serialize};

/// Hourly prices in millionths of the pool's currency. Peers receive them by position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassPrice {
    /// Per core.
    pub cpu_core_hour_micro: u64,
    /// Per GiB of memory.
    pub memory_gib_hour_micro: u64,
    /// Per chip.
    pub chip_hour_micro: u64,
    /// Per whole server. A run pays for the largest share that it takes of the server's chips, cores or memory.
    pub server_hour_micro: u64,
    /// Per TiB of storage.
    pub storage_tib_hour_micro: u64,
}

impl From<&PriceList> for ClassPrice {
    fn from(list: &PriceList) -> Self {
        let PriceList { cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro, .. } = *list;
        Self { cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro, ..Self::default() }
    }
}

/// The price of `amount`, rounded up; 0 if `unit` is.
fn part(amount: u64, unit: u64, price: u64) -> u64 {
    if unit == 0 || price == 0 {
        return 0;
    }
    u64::try_from((u128::from(amount) * u128::from(price)).div_ceil(unit.into())).unwrap_or(u64::MAX)
}

impl ClassPrice {
    /// The hourly price of `need`, which may span several servers of the size `server`.
    pub fn hour_micro(&self, server: &Quantity, need: &Quantity) -> u64 {
        let share = part(need.chip_milli, server.chip_milli, self.server_hour_micro)
            .max(part(need.cpu_milli, server.cpu_milli, self.server_hour_micro))
            .max(part(need.memory_bytes, server.memory_bytes, self.server_hour_micro));
        let storage = part(need.storage_bytes, 1024 * GIB, self.storage_tib_hour_micro);
        self.units().hour_micro(need).saturating_add(share).saturating_add(storage)
    }

    /// Its prices of cores, memory and chips, without a currency.
    pub fn units(&self) -> PriceList {
        let Self { cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro, .. } = *self;
        PriceList { currency: String::new(), cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro }
    }

    /// Divides the server's price between its chips or, if it has none, its cores or else its memory.
    pub(super) fn by_unit(mut self, server: &Quantity) -> Self {
        let whole = std::mem::take(&mut self.server_hour_micro);
        let (price, unit, amount) = match server {
            Quantity { chip_milli: 1.., .. } => (&mut self.chip_hour_micro, 1000, server.chip_milli),
            Quantity { cpu_milli: 1.., .. } => (&mut self.cpu_core_hour_micro, 1000, server.cpu_milli),
            _ => (&mut self.memory_gib_hour_micro, GIB, server.memory_bytes),
        };
        *price = price.saturating_add(part(unit, amount, whole));
        self
    }

    /// Overrides the prices that `signal` names. If it names any, a server is priced by the unit.
    #[must_use]
    pub fn signalled(self, signal: Signal, server: &Quantity) -> Self {
        if signal.cpu_core_hour_micro.or(signal.memory_gib_hour_micro).or(signal.chip_hour_micro).is_none() {
            return self;
        }
        let mut list = self.by_unit(server).units();
        signal.apply_to_price(&mut list);
        Self { storage_tib_hour_micro: self.storage_tib_hour_micro, ..Self::from(&list) }
    }
}

/// Whether a pool's declared price can stand in for a tariff: it charges for chips, or for anything if there are none.
pub fn is_priced(declared: &PriceList, has_chips: bool) -> bool {
    if has_chips {
        declared.chip_hour_micro > 0
    } else {
        declared.chip_hour_micro | declared.cpu_core_hour_micro | declared.memory_gib_hour_micro > 0
    }
}

/// `server` with only the resource of which `need` takes the largest share. Chips win a tie, then cores.
pub(super) fn dominant_part(server: &Quantity, need: &Quantity) -> Quantity {
    let none = Quantity::default();
    let parts = [
        Quantity { memory_bytes: server.memory_bytes, ..none },
        Quantity { cpu_milli: server.cpu_milli, ..none },
        Quantity { chip_milli: server.chip_milli, ..none },
    ];
    let probe = ClassPrice { server_hour_micro: 1 << 32, ..ClassPrice::default() };
    parts.into_iter().max_by_key(|part| probe.hour_micro(part, need)).unwrap_or(none)
}
