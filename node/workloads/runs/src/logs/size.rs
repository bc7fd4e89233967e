//! Finds the size of a backend's log. Adapters and peers can only read a log at an offset, so this is a search for
//! its end, with several reads in each round trip.

use futures::future::try_join_all;

/// Bytes that one read asks for.
pub const PROBE_BYTES: usize = 512;
/// Concurrent reads in one round.
const PROBES: u64 = 8;
/// Enough for a log of 1 TiB. A log that grows during the search could otherwise prolong it.
const ROUNDS_MAX: usize = 24;

/// Returns a size that the log had during the call. `read` returns the offset after the bytes that it found at an
/// offset, or `None` if there were none.
pub async fn measure<E, F>(read: impl Fn(u64) -> F) -> Result<u64, E>
where
    F: Future<Output = Result<Option<u64>, E>>,
{
    let (mut at_least, mut at_most) = (0_u64, None::<u64>);
    for _ in 0..ROUNDS_MAX {
        let distance = |probe: u64| match at_most {
            None if probe == 0 => 0,
            None => (PROBE_BYTES as u64) << (4 * probe),
            Some(at_most) => ((at_most - at_least) / PROBES).max(PROBE_BYTES as u64) * probe,
        };
        let offsets = (0..PROBES).map(|probe| at_least.saturating_add(distance(probe)));
        let offsets: Vec<u64> = offsets.filter(|offset| at_most.is_none_or(|at_most| *offset < at_most)).collect();
        let ends = try_join_all(offsets.iter().copied().map(&read)).await?;
        for (offset, end) in offsets.into_iter().zip(ends) {
            match end {
                Some(end) => at_least = at_least.max(end),
                None => at_most = Some(at_most.map_or(offset, |at_most| at_most.min(offset))),
            }
        }
        if at_most.is_some_and(|at_most| at_most <= at_least) {
            break;
        }
    }
    Ok(at_least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_size_is_exact() {
        let near_powers =
            (0..40).flat_map(|power| [(1_u64 << power) - 1, 1 << power, (1 << power) + 1, 3 << power >> 1]);
        for size in near_powers {
            let read =
                |offset| async move { Ok::<_, ()>((offset < size).then(|| size.min(offset + PROBE_BYTES as u64))) };
            assert_eq!(measure(read).await, Ok(size));
        }
    }
}
