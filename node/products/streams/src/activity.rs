//! Tells a person's input into a run from the keep-alives and polls of a forgotten program.

use adapter_contract::attach::Target;
use adapter_contract::sync::lock;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The points within a minute that count as activity.
const POINTS: u64 = 64 << 10;
const MINUTE: Duration = Duration::from_secs(60);

/// The input that clients have sent into one task's runs. Clones share it.
#[derive(Clone, Default)]
pub struct Activity(pub(crate) Arc<Mutex<Counts>>);

#[derive(Default)]
pub(crate) struct Counts {
    minute: Option<Instant>,
    points: u64,
    is_active: bool,
}

/// The points of one byte. Only people send bytes to `exec`. An idle editor sends up to 2 KiB a minute over SSH, where a
/// keystroke takes 36 bytes, and an open browser tab polls a port.
pub(crate) fn weight(target: &Target) -> u64 {
    match target {
        Target::Exec => POINTS,
        Target::Ssh => 16,
        Target::Port { .. } => 1,
        _ => 0,
    }
}

impl Activity {
    /// Whether there was activity since the last call.
    pub fn take(&self) -> bool {
        std::mem::take(&mut lock(&self.0).is_active)
    }

    pub(crate) fn add(&self, points: u64, now: Instant) {
        let mut counts = lock(&self.0);
        if counts.minute.is_none_or(|began| now - began >= MINUTE) {
            (counts.minute, counts.points) = (Some(now), 0);
        }
        counts.points = counts.points.saturating_add(points);
        if counts.points >= POINTS {
            (counts.points, counts.is_active) = (0, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_editor_is_idle_but_typing_is_not() {
        let (activity, began) = (Activity::default(), Instant::now());
        for second in (0..7200).step_by(5) {
            activity.add(150 * weight(&Target::Ssh), began + Duration::from_secs(second));
        }
        assert!(!activity.take());
        (0..120).for_each(|_| activity.add(36 * weight(&Target::Ssh), began + Duration::from_secs(7200)));
        assert!(activity.take() && !activity.take());
        activity.add(weight(&Target::Exec), began + Duration::from_secs(7300));
        assert!(activity.take());
    }
}
