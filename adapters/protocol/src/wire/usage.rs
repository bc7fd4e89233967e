//! Conversions between contract and wire types for the live usage of a run.

use super::proto;
use adapter_contract::usage::{CHIPS_MAX, ChipSample, Sample};

impl From<Sample> for proto::UsageSample {
    fn from(sample: Sample) -> Self {
        let Sample { rank, cpu_milli, memory_bytes, disk_bytes, chips, .. } = sample;
        let chips = chips.into_iter().map(|chip| proto::ChipUsage {
            load_permille: chip.load_permille,
            memory_bytes: chip.memory_bytes,
            memory_total_bytes: chip.memory_total_bytes,
            power_mw: chip.power_mw,
        });
        Self { rank, cpu_milli, memory_bytes, disk_bytes, chips: chips.collect() }
    }
}

impl From<proto::UsageSample> for Sample {
    fn from(wire: proto::UsageSample) -> Self {
        let chips = wire.chips.iter().take(CHIPS_MAX).map(|wire| {
            let mut chip = ChipSample::default();
            (chip.load_permille, chip.power_mw) = (wire.load_permille, wire.power_mw);
            (chip.memory_bytes, chip.memory_total_bytes) = (wire.memory_bytes, wire.memory_total_bytes);
            chip
        });
        let mut sample = Self::default();
        (sample.rank, sample.cpu_milli, sample.chips) = (wire.rank, wire.cpu_milli, chips.collect());
        (sample.memory_bytes, sample.disk_bytes) = (wire.memory_bytes, wire.disk_bytes);
        sample
    }
}
