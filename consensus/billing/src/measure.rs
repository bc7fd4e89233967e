//! Measurement by class: expresses a run's usage in the unit of its pool's compute class. See docs/sell/billing.md.
//!
//! A receipt carries its [`Basis`], and the arithmetic is in integers, so every node computes the same figure without a
//! dictionary. Changing a formula or a constant here needs a new [`METHOD`]; the old one must stay for old receipts.

use crate::receipt::Receipt;
use cpi::dictionary::{Dictionary, generic_model};
use cpi::resource::{ChipKind, ComputeClass, Quantity, ServerClass};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// The version of the method that new receipts name.
pub const METHOD: u16 = 1;
/// The FP32 peak of the core that core-hours are normalised to.
pub const REFERENCE_CORE_GFLOPS: u64 = 100;
/// Maximum length of a model's code in a receipt.
const MODEL_BYTES_MAX: usize = 64;

/// The unit of a compute class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unit {
    /// General computing.
    NormalisedCoreHours,
    /// Intelligent computing.
    PflopsHoursFp16,
    /// Supercomputing.
    TflopsHoursFp64,
}

impl Unit {
    /// All units.
    pub const ALL: [Self; 3] = [Self::NormalisedCoreHours, Self::PflopsHoursFp16, Self::TflopsHoursFp64];

    /// The stable name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::NormalisedCoreHours => "normalised_core_hours",
            Self::PflopsHoursFp16 => "pflops_hours_fp16",
            Self::TflopsHoursFp64 => "tflops_hours_fp64",
        }
    }

    /// The name used in tables and exports.
    pub fn label(self) -> &'static str {
        match self {
            Self::NormalisedCoreHours => "Normalised Core-Hours",
            Self::PflopsHoursFp16 => "FP16 PFLOPS-Hours",
            Self::TflopsHoursFp64 => "FP64 TFLOPS-Hours",
        }
    }
}

/// Usage in the unit of a class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Measure {
    /// The unit.
    pub unit: Unit,
    /// Millionths of the unit, rounded down. `None` if the dictionary lacks a figure that is needed.
    pub micro: Option<u64>,
}

/// What a dictionary release states about a CPU or an accelerator.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Figures {
    /// The model, as the server class names it.
    pub model: SmolStr,
    /// The cores of a CPU, which share its peaks and its power.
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

impl Figures {
    /// Looks `model` up. An unknown model has no figures.
    pub fn of(dictionary: &Dictionary, model: &str) -> Self {
        let Some(chip) = dictionary.chips.get(model) else { return Self { model: model.into(), ..Self::default() } };
        // The dictionary has no field for a CPU's cores. Its notes begin with them: "56 cores x 2.0 GHz".
        let cores = chip.notes.as_ref().and_then(|notes| notes.split_once(" cores")?.0.parse().ok());
        Self {
            model: model.into(),
            cores: cores.filter(|_| chip.kind == ChipKind::Cpu),
            fp64_gflops: chip.peaks.fp64,
            fp32_gflops: chip.peaks.fp32,
            fp16_gflops: chip.peaks.fp16,
            tdp_w: chip.tdp_w,
        }
    }
}

/// All that a measure depends on besides the capacity and the time. The provider fixes it when the lease is bound.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    /// The version of the method.
    pub method: u16,
    /// The dictionary release that the figures are from.
    pub release: u32,
    /// The compute class of the pool.
    pub class: ComputeClass,
    /// The servers' CPU.
    pub cpu: Figures,
    /// Their accelerator, if they have one.
    pub chip: Option<Figures>,
}

impl Basis {
    /// The basis for runs on `servers` in a pool of `class`.
    pub fn new(dictionary: &Dictionary, class: ComputeClass, servers: &ServerClass) -> Self {
        let figures = |model: &str, kind| match model.len() {
            1..=MODEL_BYTES_MAX => Figures::of(dictionary, model),
            _ => Figures::of(dictionary, &generic_model(kind)),
        };
        let chip = servers.chip.as_ref().map(|chip| figures(&chip.model, chip.kind));
        let cpu = figures(&servers.cpu_model, ChipKind::Cpu);
        Self { method: METHOD, release: dictionary.release(), class, cpu, chip }
    }

    /// The measure of holding `quantity` for `ms`.
    pub fn measure(&self, quantity: &Quantity, ms: u64) -> Measure {
        let Quantity { cpu_milli, chip_milli, .. } = *quantity;
        let unit = match self.class {
            ComputeClass::Super => Unit::TflopsHoursFp64,
            ComputeClass::Intelligent => Unit::PflopsHoursFp16,
            ComputeClass::Edge | ComputeClass::Hybrid if chip_milli > 0 => Unit::PflopsHoursFp16,
            ComputeClass::General | ComputeClass::Edge | ComputeClass::Hybrid => Unit::NormalisedCoreHours,
        };
        let micro = match unit {
            Unit::NormalisedCoreHours => self.integrate(cpu_milli, 0, ms, |of| of.fp32_gflops, REFERENCE_CORE_GFLOPS),
            Unit::PflopsHoursFp16 => self.integrate(0, chip_milli, ms, |of| of.fp16_gflops, 1_000_000),
            Unit::TflopsHoursFp64 => self.integrate(cpu_milli, chip_milli, ms, |of| of.fp64_gflops, 1_000),
        };
        Measure { unit, micro }
    }

    /// The energy of `quantity` at its design power for `ms`, in microwatt-hours. `None` if a figure is missing.
    pub fn energy_uwh(&self, quantity: &Quantity, ms: u64) -> Option<u64> {
        self.integrate(quantity.cpu_milli, quantity.chip_milli, ms, |of| of.tdp_w.map(u64::from), 1)
    }

    /// Whether `dictionary` states each figure that this basis does, with the same value.
    pub fn agrees_with(&self, dictionary: &Dictionary) -> bool {
        self.processors().all(|stated| {
            let values = |of: &Figures| {
                [of.cores.map(u64::from), of.fp64_gflops, of.fp32_gflops, of.fp16_gflops, of.tdp_w.map(u64::from)]
            };
            let listed = values(&Figures::of(dictionary, &stated.model));
            values(stated).into_iter().zip(listed).all(|(stated, listed)| stated.is_none() || stated == listed)
        })
    }

    pub(crate) fn is_bounded(&self) -> bool {
        self.processors().all(|figures| figures.model.len() <= MODEL_BYTES_MAX)
    }

    fn processors(&self) -> impl Iterator<Item = &Figures> {
        std::iter::once(&self.cpu).chain(&self.chip)
    }

    /// (cores x the CPU's figure / its cores + chips x the chip's figure) x hours / `unit`, in millionths, rounded once.
    /// A figure is needed only for what is held. `None` also for an unknown method, and beyond 64 bits.
    fn integrate(
        &self,
        cpu_milli: u64,
        chip_milli: u64,
        ms: u64,
        figure: impl Fn(&Figures) -> Option<u64>,
        unit: u64,
    ) -> Option<u64> {
        if self.method != METHOD {
            return None;
        }
        let part = |milli: u64, of: Option<&Figures>| match milli {
            0 => Some(0),
            _ => Some(u128::from(milli) * u128::from(figure(of?)?)),
        };
        let cores = if cpu_milli == 0 { 1 } else { u128::from(self.cpu.cores?) };
        let chips = part(chip_milli, self.chip.as_ref())?.checked_mul(cores)?;
        let rate = part(cpu_milli, Some(&self.cpu))?.checked_add(chips)?;
        // Thousandths times milliseconds are 3600 times the millionths of an hour.
        rate.checked_mul(ms.into())?.checked_div(cores * 3_600 * u128::from(unit))?.try_into().ok()
    }
}

impl Receipt {
    /// The time that is charged, in the unit of the pool's class. `None` if the provider did not know its servers.
    pub fn measure(&self) -> Option<Measure> {
        self.measure_of(self.usage.billed_ms())
    }

    /// Like [`Self::measure`], for `ms` of the run.
    pub fn measure_of(&self, ms: u64) -> Option<Measure> {
        Some(self.basis.as_ref()?.measure(&self.quantity, ms))
    }

    /// The estimated energy of the running time, charged or not, in microwatt-hours.
    pub fn energy_uwh(&self) -> Option<u64> {
        self.basis.as_ref()?.energy_uwh(&self.quantity, self.usage.running_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::ChipModel;
    use rand::{RngExt as _, SeedableRng as _};

    const HOUR: u64 = 3_600_000;

    fn basis(class: ComputeClass, cpu: &str, chip: &str) -> Basis {
        let chip = Some(ChipModel { model: chip.to_owned(), kind: ChipKind::Gpu });
        let servers =
            ServerClass { name: "a".into(), cpu_model: cpu.into(), chip, per_server: Quantity::default(), servers: 1 };
        Basis::new(&Dictionary::latest(), class, &servers)
    }

    fn held(cores: u64, chips: u64) -> Quantity {
        Quantity { cpu_milli: cores * 1000, chip_milli: chips * 1000, ..Quantity::default() }
    }

    /// The examples of docs/sell/billing.md. They must hold for as long as receipts of method 1 exist.
    #[test]
    fn method_one_gives_the_documented_figures() {
        use {ComputeClass::*, Unit::*};
        for (class, chips, unit, micro) in [
            (General, 2, NormalisedCoreHours, 10_240_000),
            (Intelligent, 2, PflopsHoursFp16, 1_978_000),
            (Intelligent, 0, PflopsHoursFp16, 0),
            (Super, 2, TflopsHoursFp64, 2_512_000),
            (Hybrid, 2, PflopsHoursFp16, 1_978_000),
            (Edge, 0, NormalisedCoreHours, 10_240_000),
        ] {
            let measure = basis(class, "INX8480P", "NVH800S80").measure(&held(8, chips), HOUR);
            assert_eq!(measure, Measure { unit, micro: Some(micro) }, "{class:?}");
        }
        assert_eq!(basis(General, "INX8480P", "NVH800S80").energy_uwh(&held(8, 2), HOUR), Some(1_450_000_000));
    }

    #[test]
    fn a_missing_figure_gives_no_measure() {
        let micro = |basis: &Basis, chips| basis.measure(&held(8, chips), HOUR).micro;
        let no_fp64 = basis(ComputeClass::Super, "INX8480P", "HWA910B3");
        assert_eq!((micro(&no_fp64, 1), micro(&no_fp64, 0)), (None, Some(512_000)));
        assert_eq!(micro(&Basis { method: METHOD + 1, ..no_fp64.clone() }, 0), None);
        let no_cores = Figures { cores: Some(0), ..no_fp64.cpu.clone() };
        assert_eq!(micro(&Basis { cpu: no_cores, ..no_fp64 }, 0), None);
        for cpu in ["INX6148", "GENCPU", "ABACUS", &"X".repeat(500)] {
            let basis = basis(ComputeClass::General, cpu, "GENGPU");
            assert!(micro(&basis, 0).is_none() && basis.energy_uwh(&held(1, 1), HOUR).is_none() && basis.is_bounded());
        }
    }

    #[test]
    fn every_built_in_cpu_states_its_cores() {
        let dictionary = Dictionary::latest();
        let cpus = dictionary.chips.iter().filter(|chip| chip.kind == ChipKind::Cpu).map(|chip| &*chip.code.code);
        let without: Vec<&str> = cpus.filter(|code| Figures::of(&dictionary, code).cores.is_none()).collect();
        assert_eq!(without, ["GENCPU"]);
    }

    #[test]
    fn inflated_figures_disagree_with_the_dictionary() {
        let mut basis = basis(ComputeClass::General, "INX8480P", "UNLISTED");
        assert!(basis.agrees_with(&Dictionary::first()));
        basis.cpu.cores = Some(1);
        assert!(!basis.agrees_with(&Dictionary::first()));
    }

    #[test]
    fn parts_of_a_run_add_up_and_extreme_input_does_not_overflow() {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let basis = basis(ComputeClass::Super, "AMEP7763", "NVH100S80");
        for _ in 0..10_000 {
            let [cpu_milli, chip_milli, a, b] = [(); 4].map(|()| random.random::<u64>() >> random.random_range(1..64));
            let quantity = Quantity { cpu_milli, chip_milli, ..Quantity::default() };
            if let [Some(a), Some(b), Some(both)] = [a, b, a + b].map(|ms| basis.measure(&quantity, ms).micro) {
                assert!(both - a - b <= 1);
            }
        }
    }
}
