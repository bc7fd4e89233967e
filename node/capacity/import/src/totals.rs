//! What the pools of a file add up to, so that a person can compare it with what they own.

use crate::prices::decimal;
use cpi::resource::{PriceList, ServerClass};
use cpi::units::ByteSize;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The sums of the imported pools.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportTotals {
    /// The number of servers.
    pub servers: u64,
    /// Their cores, in thousandths.
    pub cpu_milli: u64,
    /// Their memory.
    pub memory_bytes: u64,
    /// Their storage.
    pub storage_bytes: u64,
    /// Their chips, by model and price.
    pub chips: Vec<ImportedChips>,
    /// What an hour of all servers costs without tariffs, in millionths, by currency.
    pub hour_micro: BTreeMap<String, u64>,
}

/// The imported chips of one model and price.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportedChips {
    /// The model's code.
    pub model: String,
    /// Their number, in thousandths.
    pub chip_milli: u64,
    /// The price of an hour of one, in millionths.
    pub chip_hour_micro: u64,
    /// The price's currency; empty if they are free.
    pub currency: String,
}

fn units(milli: u64) -> String {
    decimal(u128::from(milli) * 1000)
}

impl ImportTotals {
    /// Adds up pools, each given by its server classes and prices.
    pub fn of<'a>(pools: impl Iterator<Item = (&'a [ServerClass], &'a PriceList)>) -> Self {
        let (mut totals, mut chips) = (Self::default(), BTreeMap::<_, u64>::new());
        for (class, price) in pools.flat_map(|(classes, price)| classes.iter().map(move |class| (class, price))) {
            let each = &class.per_server;
            let add = |sum: &mut u64, one: u64| *sum = sum.saturating_add(one.saturating_mul(class.servers.into()));
            add(&mut totals.servers, 1);
            add(&mut totals.cpu_milli, each.cpu_milli);
            add(&mut totals.memory_bytes, each.memory_bytes);
            add(&mut totals.storage_bytes, each.storage_bytes);
            if let Some(chip) = &class.chip {
                let currency = if price.chip_hour_micro > 0 { price.currency.as_str() } else { "" };
                add(chips.entry((&chip.model, currency, price.chip_hour_micro)).or_default(), each.chip_milli);
            }
            if let hour @ 1.. = price.hour_micro(each) {
                add(totals.hour_micro.entry(price.currency.clone()).or_default(), hour);
            }
        }
        let chips = chips.into_iter().map(|((model, currency, chip_hour_micro), chip_milli)| ImportedChips {
            model: model.clone(),
            chip_milli,
            chip_hour_micro,
            currency: currency.to_owned(),
        });
        Self { chips: chips.collect(), ..totals }
    }
}

impl std::fmt::Display for ImportTotals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "totals\n  servers: {}\n  cores: {}", self.servers, units(self.cpu_milli))?;
        writeln!(f, "  memory: {}\n  storage: {}", ByteSize(self.memory_bytes), ByteSize(self.storage_bytes))?;
        for ImportedChips { model, chip_milli, chip_hour_micro, currency } in &self.chips {
            match u128::from(*chip_hour_micro) {
                0 => writeln!(f, "  chips {model}: {}, free", units(*chip_milli))?,
                micro => {
                    writeln!(f, "  chips {model}: {} at {} {currency} an hour", units(*chip_milli), decimal(micro))?
                }
            }
        }
        self.hour_micro.iter().try_for_each(|(currency, micro)| {
            writeln!(f, "  all servers: {} {currency} an hour", decimal((*micro).into()))
        })
    }
}
