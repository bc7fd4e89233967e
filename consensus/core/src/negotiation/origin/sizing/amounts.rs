//! Arithmetic on default amounts. Results are rounded down, so that all shares of a server fit it together.

use crate::negotiation::amount::most;
use crate::negotiation::capacity::least;
use crate::negotiation::region::Wanted;
use cpi::resource::{GIB, Quantity};
use cpi::task::Resources;

/// To fit a budget, cores and memory are cut to no less than this part of the chips' share. With less, the chips would idle.
const USEFUL_DIVISOR: u64 = 4;

/// Rounds to whole cores, 256 MiB of memory and whole GiB of storage.
fn rounded(cpu_milli: u64, memory_bytes: u64, storage_bytes: u64) -> Quantity {
    Quantity {
        cpu_milli: cpu_milli - cpu_milli % 1000,
        memory_bytes: memory_bytes - memory_bytes % (GIB / 4),
        storage_bytes: storage_bytes - storage_bytes % GIB,
        chip_milli: 0,
    }
}

fn scaled(amount: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(amount) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

/// The part of `capacity` that goes with `chip_milli` of its chips.
pub(super) fn share(capacity: &Quantity, chip_milli: u64) -> Quantity {
    let part = |amount| scaled(amount, chip_milli, capacity.chip_milli.max(chip_milli));
    rounded(part(capacity.cpu_milli), part(capacity.memory_bytes), part(capacity.storage_bytes))
}

/// What a task that names only its chips gets while the `servers` that suit it are idle: its smallest share of one.
pub fn default_size(servers: impl Iterator<Item = Quantity>, chip_milli: u64) -> Quantity {
    let smallest = servers.map(|server| share(&server, chip_milli)).reduce(|a, b| least(&a, &b));
    let floor = Resources::default().need(None).unwrap_or_default();
    Quantity { chip_milli, ..most(&smallest.unwrap_or(floor), &floor) }
}

/// Divides cores, memory and storage.
pub(super) fn divided(size: &Quantity, [cpu, memory, storage]: [u64; 3]) -> Quantity {
    rounded(size.cpu_milli / cpu, size.memory_bytes / memory, size.storage_bytes / storage)
}

/// The least of a share of `whole` to which a budget may shrink it.
pub(super) fn least_useful(whole: &Quantity) -> Quantity {
    Quantity { storage_bytes: 0, ..divided(whole, [USEFUL_DIVISOR; 3]) }
}

/// Shrinks the priced amounts of `size` until all ranks, each with the chips of `floor`, cost at most `hour_micro_max`.
/// If no useful size is that cheap, nothing shrinks.
pub(super) fn within_price(size: &Quantity, floor: &Quantity, wanted: &Wanted<'_>, hour_micro_max: u64) -> Quantity {
    let (size, prices) = (most(size, floor), &wanted.price);
    let useful = least_useful(&share(&wanted.class.per_server, floor.chip_milli));
    let floor = &most(floor, &least(&size, &useful));

    let [low, high] = [floor, &size].map(|each| wanted.hour_micro(&wanted.way.in_all(each)));
    let hour_micro_max = if low <= hour_micro_max { hour_micro_max } else { u64::MAX };

    // The prices of cores, memory and storage are each rounded up.
    let spare = hour_micro_max.saturating_sub(low).saturating_sub(4);
    let shrunk = |from: u64, to: u64, price: u64| match price == 0 || high <= hour_micro_max {
        true => to,
        false => from + scaled(to - from, spare, high - low),
    };
    rounded(
        shrunk(floor.cpu_milli, size.cpu_milli, prices.cpu_core_hour_micro | prices.server_hour_micro),
        shrunk(floor.memory_bytes, size.memory_bytes, prices.memory_gib_hour_micro | prices.server_hour_micro),
        shrunk(floor.storage_bytes, size.storage_bytes, prices.storage_tib_hour_micro),
    )
}
