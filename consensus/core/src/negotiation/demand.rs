//! Recent demand in the federation by task shape, from local submissions and other regions' capacity digests.
//!
//! Fragmentation is measured against this demand. Sharing it gives all regions nearly the same measure, including those
//! that receive few asks.

use super::need::Need;
use super::shape::{SHAPES_MAX, Shape, ShapeDigest};
use consensus_base::time::Monotonic;
use std::collections::BTreeMap;

/// When the local counts reach this total they are halved, so old demand decays.
const OWN_MAX: u32 = 1_024;
/// Maximum number of shapes tracked for other regions; further shapes are ignored.
const OTHERS_MAX: usize = 4_096;
/// Minimum and maximum interval between results of `Demand::fresh`, in ms.
const FRESH_MS_MIN: u64 = 1_000;
const FRESH_MS_MAX: u64 = 60_000;

/// Request counts per task shape.
#[derive(Debug, Clone, Default)]
pub struct Demand {
    own: BTreeMap<Shape, u16>,
    own_sum: u32,
    others: BTreeMap<Shape, u64>,
    sum: u64,
    read_sum: u64,
    read_at: Option<Monotonic>,
    changed: bool,
}

impl Demand {
    /// Counts the shapes of every variant of a local task.
    pub fn count(&mut self, need: &Need) {
        for shape in need.variants.iter().flat_map(Shape::of_way) {
            if !self.own.contains_key(&shape) && self.own.len() >= SHAPES_MAX {
                let rarest = self.own.iter().min_by_key(|(_, count)| **count).map(|(shape, _)| shape.clone());
                if let Some(count) = rarest.and_then(|rarest| self.own.remove(&rarest)) {
                    self.own_sum -= u32::from(count);
                    self.sum = self.sum.saturating_sub(u64::from(count));
                }
            }
            *self.own.entry(shape).or_default() += 1;
            self.own_sum += 1;
            self.sum += 1;
            self.changed = true;
        }
        if self.own_sum >= OWN_MAX {
            self.sum = self.sum.saturating_sub(u64::from(self.own_sum));
            self.own.retain(|_, count| {
                *count /= 2;
                *count > 0
            });
            self.own_sum = self.own.values().map(|count| u32::from(*count)).sum();
            self.sum += u64::from(self.own_sum);
        }
    }

    /// The recent count of local requests for a shape.
    pub fn own(&self, shape: &Shape) -> u16 {
        self.own.get(shape).copied().unwrap_or(0)
    }

    /// Replaces a region's previously reported counts, `before`, with `after`.
    pub fn replace(&mut self, before: &[ShapeDigest], after: &[ShapeDigest]) {
        for entry in before.iter().filter(|entry| entry.asked > 0) {
            if let Some(count) = self.others.get_mut(&entry.shape) {
                let less = u64::from(entry.asked).min(*count);
                *count -= less;
                self.sum -= less;
                if *count == 0 {
                    self.others.remove(&entry.shape);
                }
                self.changed = true;
            }
        }
        for entry in after.iter().filter(|entry| entry.asked > 0) {
            if self.others.len() < OTHERS_MAX || self.others.contains_key(&entry.shape) {
                *self.others.entry(entry.shape.clone()).or_default() += u64::from(entry.asked);
                self.sum += u64::from(entry.asked);
                self.changed = true;
            }
        }
    }

    /// Returns the most requested shapes and their counts if a refresh is due: the total moved by more than an eighth,
    /// or anything changed and a minute has passed. Returns them at most once a second.
    pub fn fresh(&mut self, now: Monotonic) -> Option<Vec<(Shape, u64)>> {
        if !self.changed {
            return None;
        }
        let age_ms = self.read_at.map_or(u64::MAX, |at| now.since_ms(at));
        let moved = self.sum.abs_diff(self.read_sum) * 8 > self.read_sum;
        if age_ms < FRESH_MS_MIN || (!moved && age_ms < FRESH_MS_MAX) {
            return None;
        }
        (self.read_at, self.read_sum, self.changed) = (Some(now), self.sum, false);
        Some(self.most_asked())
    }

    fn most_asked(&self) -> Vec<(Shape, u64)> {
        let mut all = self.others.clone();
        for (shape, count) in &self.own {
            *all.entry(shape.clone()).or_default() += u64::from(*count);
        }
        let mut all: Vec<(Shape, u64)> = all.into_iter().collect();
        all.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        all.truncate(SHAPES_MAX);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::Quantity;

    fn shape(chip_milli: u64) -> Shape {
        Shape::of(&Quantity { cpu_milli: 1_000, memory_bytes: 1 << 30, storage_bytes: 0, chip_milli })
    }

    fn shape_digest(chip_milli: u64, asked: u16) -> ShapeDigest {
        ShapeDigest { shape: shape(chip_milli), asked, best: None }
    }

    #[test]
    fn new_counts_replace_a_regions_previous_counts() {
        let mut demand = Demand::default();
        let first = vec![shape_digest(500, 3), shape_digest(1_000, 5)];
        demand.replace(&[], &first);
        assert_eq!(demand.fresh(Monotonic(0)), Some(vec![(shape(1_000), 5), (shape(500), 3)]));
        let second = vec![shape_digest(500, 12)];
        demand.replace(&first, &second);
        assert_eq!(demand.fresh(Monotonic(500)), None);
        assert_eq!(demand.fresh(Monotonic(1_000)), Some(vec![(shape(500), 12)]));
        demand.replace(&second, &[]);
        assert_eq!(demand.fresh(Monotonic(2_000)), Some(Vec::new()));
        assert_eq!(demand.fresh(Monotonic(500_000)), None);
    }

    #[test]
    fn shapes_are_bounded_and_the_most_asked_stay() {
        let mut demand = Demand::default();
        for region in 0..100u64 {
            let many: Vec<ShapeDigest> = (0..64).map(|n| shape_digest(10_000 + region * 64 + n, 1)).collect();
            demand.replace(&[], &many);
            demand.replace(&[], &[shape_digest(1_000, 10)]);
        }
        assert!(demand.others.len() <= OTHERS_MAX + 1);
        let most = demand.fresh(Monotonic(0)).unwrap();
        assert_eq!((most.len(), most[0].clone()), (SHAPES_MAX, (shape(1_000), 1_000)));
    }
}
