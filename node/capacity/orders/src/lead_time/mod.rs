//! How long a pool's staff take to fulfil an order: their working hours, and an estimate learned from past orders. Pure.

mod estimate;
mod hours;

pub use estimate::{SAMPLES_MAX, Sample, estimate};
pub use hours::{HoursError, WorkingHours};
