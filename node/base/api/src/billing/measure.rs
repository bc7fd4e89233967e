//! A receipt's usage in the unit of its compute class, with the figures that it follows from.

use consensus_billing::measure::Figures;
use consensus_billing::receipt::Receipt;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The time that is charged, in the unit of the pool's compute class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeasureView {
    /// `normalised_core_hours`, `pflops_hours_fp16` or `tflops_hours_fp64`.
    pub unit: String,
    /// Millionths of the unit; null if the dictionary lacks a figure that is needed.
    pub quantity_micro: Option<u64>,
    /// The version of the method.
    pub method: u16,
    /// The dictionary release that the figures are from.
    pub dictionary_release: u32,
    /// `GC`, `IC`, `SC`, `EC` or `HC`.
    pub compute_class: String,
    /// The servers' CPU.
    pub cpu: FiguresView,
    /// Their accelerator, if they have one.
    pub chip: Option<FiguresView>,
}

/// What the dictionary states about a CPU or an accelerator. A figure that it lacks is null.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FiguresView {
    /// The model's code.
    pub model: String,
    /// The cores of a CPU.
    pub cores: Option<u32>,
    /// Dense FP64 peak.
    pub fp64_gflops: Option<u64>,
    /// Dense FP32 peak.
    pub fp32_gflops: Option<u64>,
    /// Dense FP16 peak.
    pub fp16_gflops: Option<u64>,
    /// Thermal design power.
    pub tdp_w: Option<u32>,
}

impl MeasureView {
    pub(super) fn of(receipt: &Receipt) -> Option<Self> {
        let (basis, measure) = (receipt.basis.as_ref()?, receipt.measure()?);
        let view = |figures: &Figures| {
            let Figures { ref model, cores, fp64_gflops, fp32_gflops, fp16_gflops, tdp_w } = *figures;
            FiguresView { model: model.to_string(), cores, fp64_gflops, fp32_gflops, fp16_gflops, tdp_w }
        };
        Some(Self {
            unit: measure.unit.name().to_owned(),
            quantity_micro: measure.micro,
            method: basis.method,
            dictionary_release: basis.release,
            compute_class: basis.class.code().to_owned(),
            cpu: view(&basis.cpu),
            chip: basis.chip.as_ref().map(view),
        })
    }
}
