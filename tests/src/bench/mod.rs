//! End-to-end benchmarks: real node processes and a load generator, with results as JSON.
//!
//! These produce the figures in `BENCHMARKS.md`.

pub mod access;
pub mod array;
pub mod available;
pub mod billing;
pub mod checkpoint;
pub mod checkpoint_copy;
pub mod cities;
pub mod etcd;
pub mod everyday;
pub mod fifty;
pub mod files;
pub mod flood;
pub mod gossip;
pub mod h2;
pub mod http;
pub mod idle;
pub mod inventory;
pub mod lists;
pub mod memory;
pub mod million;
pub mod network;
pub mod open_loop;
pub mod overload;
pub mod place;
pub mod plugins;
pub mod predict;
pub mod reads;
pub mod receipts;
pub mod resolve;
pub mod standby;
pub mod thirty;
pub mod transfers;
pub mod workers;
pub mod writes;

use serde_json::{Value, json};
use std::net::SocketAddr;

/// The node's metrics as text.
pub(super) async fn scrape(address: SocketAddr, key: &str) -> anyhow::Result<String> {
    let response = reqwest::Client::new().get(format!("http://{address}/metrics")).bearer_auth(key).send().await?;
    Ok(response.error_for_status()?.text().await?)
}

/// Counts the tasks that were actually replicated to other custodians, whatever durability they requested.
fn in_three_places(tasks: &[Value]) -> usize {
    tasks.iter().filter(|task| task["durability"] == "quorum").count()
}

/// The quantile `share` (0 to 1) of sorted microseconds, in milliseconds; 0 if the list is empty.
pub fn at_share(sorted_us: &[u32], share: f64) -> f64 {
    let last = sorted_us.len().saturating_sub(1);
    let index = (share * last as f64).round() as usize;
    sorted_us.get(index).map_or(0.0, |us| f64::from(*us) / 1000.0)
}

/// Median and tail of a list of microseconds.
pub fn tails(mut us: Vec<u32>) -> Value {
    us.sort_unstable();
    json!({
        "count": us.len(),
        "p50_ms": at_share(&us, 0.5),
        "p90_ms": at_share(&us, 0.9),
        "p99_ms": at_share(&us, 0.99),
        "max_ms": at_share(&us, 1.0),
    })
}

/// The median rates of two sides under the given names, and the median and range of the rounds' ratios.
fn compare(rounds: &[[f64; 2]], [first, second]: [&str; 2]) -> Value {
    let sorted = |of: fn(&[f64; 2]) -> f64| {
        let mut values: Vec<f64> = rounds.iter().map(of).collect();
        values.sort_by(f64::total_cmp);
        values
    };
    let (ratios, middle) = (sorted(|round| round[1] / round[0]), rounds.len() / 2);
    json!({
        first: sorted(|round| round[0])[middle],
        second: sorted(|round| round[1])[middle],
        "ratio": ratios[middle],
        "ratio_min": ratios.first(),
        "ratio_max": ratios.last(),
    })
}

/// An upper bound, in seconds, on the quantile `share` of a histogram's samples between two scrapes of `/metrics`.
pub fn histogram_bound(before: &str, after: &str, name: &str, share: f64) -> Option<f64> {
    let buckets = |text: &str| -> Vec<(f64, f64)> {
        let mut out: Vec<(f64, f64)> = Vec::new();
        for line in text.lines().filter(|line| line.starts_with(&format!("{name}_bucket"))) {
            let Some((labels, value)) = line.rsplit_once(' ') else { continue };
            let Some(bound) = labels.split("le=\"").nth(1).and_then(|rest| rest.split('"').next()) else { continue };
            let bound = if bound == "+Inf" { f64::INFINITY } else { bound.parse().unwrap_or(f64::INFINITY) };
            let count: f64 = value.parse().unwrap_or(0.0);
            match out.iter_mut().find(|(known, _)| *known == bound) {
                Some((_, sum)) => *sum += count,
                None => out.push((bound, count)),
            }
        }
        out.sort_by(|a, b| a.0.total_cmp(&b.0));
        out
    };
    let before = buckets(before);
    let counted: Vec<(f64, f64)> = buckets(after)
        .into_iter()
        .map(|(bound, count)| {
            let earlier = before.iter().find(|(known, _)| *known == bound).map_or(0.0, |(_, count)| *count);
            (bound, count - earlier)
        })
        .collect();
    let total = counted.last()?.1;
    if total <= 0.0 {
        return None;
    }
    counted.iter().find(|(_, count)| *count >= share * total).map(|(bound, _)| *bound)
}

/// The sum of all series of a counter or gauge in a scrape.
pub fn series_sum(text: &str, name: &str) -> f64 {
    text.lines()
        .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])))
        .filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_actual_samples() {
        assert_eq!(at_share(&[], 0.5), 0.0);
        assert_eq!(at_share(&[1000, 2000, 3000], 0.5), 2.0);
        assert_eq!(at_share(&[1000, 2000, 3000], 1.0), 3.0);
    }

    #[test]
    fn a_histogram_is_read_between_two_scrapes() {
        let before = "x_bucket{le=\"0.001\"} 10\nx_bucket{le=\"0.01\"} 10\nx_bucket{le=\"+Inf\"} 10\n";
        let after = "x_bucket{le=\"0.001\"} 108\nx_bucket{le=\"0.01\"} 110\nx_bucket{le=\"+Inf\"} 110\n";
        assert_eq!(histogram_bound(before, after, "x", 0.98), Some(0.001));
        assert_eq!(histogram_bound(before, after, "x", 0.99), Some(0.01));
        assert_eq!(histogram_bound(after, after, "x", 0.99), None);
    }

    #[test]
    fn series_of_one_name_are_summed() {
        assert_eq!(series_sum("a_total{b=\"1\"} 2\na_total{b=\"2\"} 3\na_totals 7\n", "a_total"), 5.0);
    }
}
