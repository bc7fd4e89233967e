//! Decides whether a run's own files keep its node's disk below the floor, which closes the whole region.

/// For this many polls in a row, caches may give way, and the run may delete its previous checkpoint.
const POLLS_TOLERATED: u32 = 20;
/// A run that has grown by less is never the cause.
const GROWTH_BYTES_MIN: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct DiskPressure {
    /// What the run's files took when the disk was last above its floor.
    baseline_bytes: u64,
    polls: u32,
}

impl DiskPressure {
    /// Takes the size of the run's files and the disk's distance below its floor. Returns whether the run must stop.
    pub fn poll(&mut self, used_bytes: u64, lacking_bytes: u64) -> bool {
        if lacking_bytes == 0 {
            *self = Self { baseline_bytes: used_bytes, polls: 0 };
            return false;
        }

        // Several runs may have filled the disk together.
        let is_cause = used_bytes.saturating_sub(self.baseline_bytes) >= GROWTH_BYTES_MIN.max(lacking_bytes / 8);
        self.polls = if is_cause { self.polls.saturating_add(1) } else { 0 };
        self.polls > POLLS_TOLERATED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_that_has_filled_the_disk_and_keeps_it_full_is_stopped() {
        let mut pressure = DiskPressure::default();
        let mut stops = |used_mib: u64, lacking_mib: u64, polls: u32| {
            (0..polls).any(|_| pressure.poll(used_mib << 20, lacking_mib << 20))
        };

        assert!(!stops(9000, 0, 1));
        assert!(!stops(9001, 200, 100), "something else has filled it");
        assert!(!stops(9200, 200, POLLS_TOLERATED));
        assert!(!stops(9000, 0, 1), "it has cleaned up in time");
        assert!(!stops(9200, 200, POLLS_TOLERATED));
        assert!(stops(9200, 200, 1));
    }
}
