//! Scaling and formatting of capacity quantities, prices and durations.

use cpi::resource::Quantity;
use cpi::units::DurationText;

/// The total capacity of `servers` identical servers.
pub fn total_of(per_server: &Quantity, servers: u32) -> Quantity {
    let times = |each: u64| each.saturating_mul(u64::from(servers));
    Quantity {
        cpu_milli: times(per_server.cpu_milli),
        memory_bytes: times(per_server.memory_bytes),
        storage_bytes: times(per_server.storage_bytes),
        chip_milli: times(per_server.chip_milli),
    }
}

/// The per-server share of `quantity`, which must be a multiple of `ranks`.
pub fn share_of(quantity: &Quantity, ranks: u32) -> Quantity {
    let part = |whole: u64| whole / u64::from(ranks.max(1));
    Quantity {
        cpu_milli: part(quantity.cpu_milli),
        memory_bytes: part(quantity.memory_bytes),
        storage_bytes: part(quantity.storage_bytes),
        chip_milli: part(quantity.chip_milli),
    }
}

/// The component-wise maximum.
pub(super) fn most(a: &Quantity, b: &Quantity) -> Quantity {
    Quantity {
        cpu_milli: a.cpu_milli.max(b.cpu_milli),
        memory_bytes: a.memory_bytes.max(b.memory_bytes),
        storage_bytes: a.storage_bytes.max(b.storage_bytes),
        chip_milli: a.chip_milli.max(b.chip_milli),
    }
}

/// Formats cores, memory and chips for display.
pub fn in_words(quantity: &Quantity) -> String {
    let counted = |milli: u64, noun: &str| {
        let number = format!("{}.{:03}", milli / 1000, milli % 1000);
        let plural = if milli == 1000 { "" } else { "s" };
        format!("{} {noun}{plural}", number.trim_end_matches('0').trim_end_matches('.'))
    };

    let mut words = format!("{}, {} MiB memory", counted(quantity.cpu_milli, "core"), quantity.memory_bytes >> 20);
    if quantity.chip_milli > 0 {
        words.push_str(&format!(", {}", counted(quantity.chip_milli, "chip")));
    }
    words
}

/// Like `in_words`, but also mentions storage if it is below `need`, and "no chips" if chips are needed and none is
/// free.
pub(super) fn in_words_for(has: &Quantity, need: &Quantity) -> String {
    let storage =
        (has.storage_bytes < need.storage_bytes).then(|| format!(", {} MiB storage", has.storage_bytes >> 20));
    let chips = if has.chip_milli == 0 && need.chip_milli > 0 { ", no chips" } else { "" };
    in_words(has) + chips + &storage.unwrap_or_default()
}

/// Formats an hourly price, given in millionths of `currency`, which is empty for an unpriced pool.
pub fn price_in_words(hour_micro: u64, currency: &str) -> String {
    if hour_micro == 0 {
        return "no charge".to_owned();
    }
    let decimals = format!("{:06}", hour_micro % 1_000_000);
    let amount = format!("{}.{:0<2} {currency}", hour_micro / 1_000_000, decimals.trim_end_matches('0'));
    format!("{} per hour", amount.trim_end())
}

/// Formats a measured duration, with less precision the longer it is.
pub(super) fn elapsed_in_words(ms: u64) -> String {
    match ms {
        ..1_000 => format!("{ms}ms"),
        1_000..60_000 => format!("{}.{}s", ms / 1000, ms / 100 % 10),
        _ => DurationText::from_secs(ms / 1000).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prices_and_durations_are_in_ordinary_units() {
        let prices = [(0, ""), (200_000, "CNY"), (12_000_125, "EUR"), (1_000_000, "")];
        let expected = ["no charge", "0.20 CNY per hour", "12.000125 EUR per hour", "1.00 per hour"];
        assert_eq!(prices.map(|(micro, currency)| price_in_words(micro, currency)), expected);
        assert_eq!([7, 1_250, 3_723_999].map(elapsed_in_words), ["7ms", "1.2s", "1h2m3s"]);
    }

    #[test]
    fn missing_chips_are_mentioned_only_if_needed() {
        let has = Quantity { cpu_milli: 1_000, memory_bytes: 1 << 20, ..Quantity::default() };
        assert_eq!(in_words_for(&has, &has), "1 core, 1 MiB memory");
        assert_eq!(in_words_for(&has, &Quantity { chip_milli: 1, ..has }), "1 core, 1 MiB memory, no chips");
    }
}
