//! Prices as sellers state them: the keys of a table of prices, their conversion to hours, and how tables combine.

use consensus_core::negotiation::ClassPrice;
use std::collections::BTreeMap;

/// A month is a twelfth of 365 days.
const PERIODS: [(&str, u128); 3] = [("hour", 1), ("day", 24), ("month", 730)];
const SIZES: [(&str, u128); 4] = [("gb", 1_000_000_000), ("gib", 1 << 30), ("tb", 1_000_000_000_000), ("tib", 1 << 40)];

/// What a key prices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Core,
    Memory,
    Chip,
    Server,
    Storage,
    Egress,
}

/// The items that a server's price replaces.
const UNITS: [(Item, &str); 3] = [(Item::Core, "cpu_core"), (Item::Memory, "memory_gib"), (Item::Chip, "chip")];

/// A key such as `chip_hour` or `storage_tb_month`.
#[derive(Debug, Clone, Copy)]
pub(super) struct PriceKey {
    pub item: Item,
    /// The fraction that converts its amount to the item's unit in [`ClassPrice`], or to a GiB of egress.
    factor: (u128, u128),
}

impl PriceKey {
    pub fn parse(key: &str) -> Option<Self> {
        let find = |table: &[(&str, u128)], name: &str| table.iter().find(|(known, _)| *known == name).map(|it| it.1);
        if let Some(size) = key.strip_prefix("egress_") {
            return Some(Self { item: Item::Egress, factor: (1 << 30, find(&SIZES, size)?) });
        }
        let (what, period) = key.rsplit_once('_')?;
        let hours = find(&PERIODS, period)?;
        if let Some(size) = what.strip_prefix("storage_") {
            return Some(Self { item: Item::Storage, factor: (1 << 40, find(&SIZES, size)? * hours) });
        }
        let (item, _) = UNITS.into_iter().chain([(Item::Server, "server")]).find(|(_, name)| *name == what)?;
        Some(Self { item, factor: (1, hours) })
    }

    /// Rounds up, so that a whole day or month never earns less than its stated price. `micro` is at most
    /// [`super::PRICE_MICRO_MAX`], and a factor at most 1,100.
    pub fn convert(self, micro: u64) -> u64 {
        (u128::from(micro) * self.factor.0).div_ceil(self.factor.1) as u64
    }
}

/// The converted prices that one table states.
#[derive(Debug, Clone, Default)]
pub(super) struct Stated(pub BTreeMap<Item, u64>);

impl Stated {
    /// Applies them to the prices `below`. The result has either a server's price or all three unit prices, so that
    /// nothing is free by omission.
    pub fn over(&self, below: &Self) -> Result<Self, String> {
        let (has, mut all) = (|item| self.0.contains_key(&item), below.0.clone());
        match (has(Item::Server), UNITS.iter().any(|(item, _)| has(*item))) {
            (true, true) => {
                return Err("a server's price includes its chips, cores and memory; give one or the other".to_owned());
            }
            (true, false) => all.retain(|item, _| UNITS.iter().all(|(unit, _)| unit != item)),
            (false, true) => drop(all.remove(&Item::Server)),
            (false, false) => {}
        }
        all.extend(&self.0);
        match UNITS.iter().find(|(item, _)| !all.contains_key(item) && !all.contains_key(&Item::Server)) {
            Some((_, name)) => Err(format!(
                "missing field `{name}_hour`; give the prices of cores, memory and chips, even if 0, or only that of a server"
            )),
            None => Ok(Self(all)),
        }
    }

    pub fn get(&self, item: Item) -> u64 {
        self.0.get(&item).copied().unwrap_or(0)
    }

    pub fn class_price(&self) -> ClassPrice {
        ClassPrice {
            cpu_core_hour_micro: self.get(Item::Core),
            memory_gib_hour_micro: self.get(Item::Memory),
            chip_hour_micro: self.get(Item::Chip),
            server_hour_micro: self.get(Item::Server),
            storage_tib_hour_micro: self.get(Item::Storage),
        }
    }
}

/// The prices of one rate.
#[derive(Debug, Clone)]
pub(super) struct RatePrices {
    /// For the classes that the tariff does not name.
    pub others: ClassPrice,
    pub classes: BTreeMap<String, ClassPrice>,
}

impl RatePrices {
    pub fn of(&self, class: &str) -> ClassPrice {
        self.classes.get(class).copied().unwrap_or(self.others)
    }
}
