//! The working time within which four in five orders are fulfilled, as a Kaplan-Meier quantile of recent orders.

/// Number of recent orders that count.
pub const SAMPLES_MAX: usize = 50;
/// The initial value counts as this many orders. Each real order replaces one.
const INITIAL_SAMPLES: usize = 4;
/// The share of orders that may take longer than the estimate.
const LATE_SHARE: f64 = 0.2;
/// If too many orders are unfinished to tell, the estimate is this multiple of the longest time seen.
const UNKNOWN_FACTOR: u64 = 2;

/// The working time of one order, in ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sample {
    /// It was fulfilled after this time.
    Took(u64),
    /// It was still unfinished after this time: it is open, overdue or was cancelled.
    Exceeded(u64),
}

/// Estimates the lead time in working ms from `samples`, newest first.
pub fn estimate(initial_ms: u64, samples: &[Sample]) -> u64 {
    let mut all: Vec<(u64, bool)> = samples
        .iter()
        .take(SAMPLES_MAX)
        .map(|sample| match *sample {
            Sample::Took(ms) => (ms, false),
            Sample::Exceeded(ms) => (ms, true),
        })
        .collect();
    let fulfilled = all.iter().filter(|(_, is_unfinished)| !is_unfinished).count();
    all.extend(std::iter::repeat_n((initial_ms, false), INITIAL_SAMPLES.saturating_sub(fulfilled)));
    all.sort_unstable();
    let mut remaining = 1.0;
    for (index, (ms, _)) in all.iter().enumerate().filter(|(_, (_, is_unfinished))| !is_unfinished) {
        remaining *= 1.0 - 1.0 / (all.len() - index) as f64;
        if remaining <= LATE_SHARE + 1e-9 {
            return *ms;
        }
    }
    all.last().map_or(initial_ms, |(ms, _)| ms.saturating_mul(UNKNOWN_FACTOR))
}

#[cfg(test)]
mod tests {
    use super::Sample::{Exceeded, Took};
    use super::*;

    #[test]
    fn the_initial_value_holds_until_four_orders_were_faster() {
        assert_eq!(estimate(100, &[]), 100);
        assert_eq!(estimate(100, &[Took(1); 3]), 100);
        assert_eq!(estimate(100, &[Took(1); 4]), 1);
        assert_eq!(estimate(100, &[Took(300)]), 300, "a slower one counts at once");
    }

    #[test]
    fn outliers_and_old_orders_do_not_count() {
        let mut samples: Vec<Sample> = (1..=9).map(Took).chain([Took(1_000_000)]).collect();
        assert_eq!(estimate(100, &samples), 8);
        samples.splice(0..0, [Took(20); SAMPLES_MAX]);
        samples.extend([Took(9_000); 500]);
        assert_eq!(estimate(100, &samples), 20);
    }

    #[test]
    fn unfinished_orders_raise_the_estimate_and_never_lower_it() {
        assert_eq!(estimate(100, &[Exceeded(1); 40]), 100);
        assert_eq!(estimate(100, &[Exceeded(400); 2]), 800);
        assert_eq!(estimate(100, &[vec![Took(10); 6], vec![Exceeded(400); 4]].concat()), 800);
    }
}
