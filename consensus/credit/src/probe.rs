//! Verification probes: when to probe a server class, and whether a measurement supports its claim.

use crate::evidence::{Citation, Evidence, Kind, Subject};
use consensus_base::time::Timestamp;
use cpi::ids::ContentDigest;
use std::fmt;

/// The share of a class's server time that the probes of all members together may use, in parts per million.
pub const OVERHEAD_PPM_MAX: u64 = 5_000;
/// Usable cores may be this far below the claim, in permille.
pub const CPU_TOLERANCE_PERMILLE: u64 = 100;
/// Memory may be this far below the claim, in permille, because firmware and the kernel reserve some.
pub const MEMORY_TOLERANCE_PERMILLE: u64 = 100;

/// When one node probes. Time is divided into windows, and each class is probed once in each, at a moment that only
/// the holder of the seed can predict. The schedule has no state, so a restart neither repeats nor shifts a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// A secret of this node.
    pub seed: [u8; 32],
    /// The longest that a probe occupies one server, in ms.
    pub probe_ms: u64,
    /// The shortest window, in ms.
    pub window_ms_min: u64,
    /// The number of nodes that probe the same classes, and so share the overhead limit.
    pub probers: u32,
}

impl Schedule {
    /// The window for a class of `servers`, in ms: the shortest that keeps within [`OVERHEAD_PPM_MAX`].
    pub fn window_ms(&self, servers: u32) -> u64 {
        let used_ms = self.probe_ms.saturating_mul(self.probers.max(1).into());
        let needed_ms = used_ms.saturating_mul(1_000_000).div_ceil(OVERHEAD_PPM_MAX * u64::from(servers.max(1)));
        needed_ms.max(self.window_ms_min).max(1)
    }

    /// The time of the first probe later than `after`. `class` is any stable name, such as `m3/general/cpu`.
    pub fn next(&self, class: &str, servers: u32, after: Timestamp) -> Timestamp {
        let window_ms = self.window_ms(servers);
        let moment = |window: u64| {
            let input = [self.seed.as_slice(), window.to_be_bytes().as_slice(), class.as_bytes()].concat();
            let digest = ContentDigest::of(&input);
            let offset_ms = u64::from_be_bytes(std::array::from_fn(|at| digest.0[at])) % window_ms;
            Timestamp(window.saturating_mul(window_ms).saturating_add(offset_ms))
        };
        let window = after.0 / window_ms;
        Some(moment(window)).filter(|at| *at > after).unwrap_or_else(|| moment(window.saturating_add(1)))
    }
}

/// The resources that a probe was granted, or those that it found. `None` is not claimed or could not be measured,
/// and is not compared.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resources {
    /// Thousandths of a core.
    pub cpu_milli: Option<u64>,
    /// Bytes of memory.
    pub memory_bytes: Option<u64>,
    /// Whole chips.
    pub chips: Option<u64>,
    /// The chips' model, by its name in the dictionary.
    pub chip_model: Option<String>,
}

/// A difference between a claim and a measurement that exceeds the tolerance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    /// `cpu_milli`, `memory_bytes`, `chips` or `chip_model`.
    pub resource: &'static str,
    /// The claim.
    pub claimed: String,
    /// The measurement.
    pub measured: String,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: claimed {}, measured {}", self.resource, self.claimed, self.measured)
    }
}

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Everything that could be compared supports the claim.
    Passed,
    /// The claim is overstated.
    Short(Vec<Shortfall>),
    /// Nothing could be compared.
    Inconclusive,
}

/// Compares a measurement with the claim. Finding more than was claimed is not a fault.
pub fn judge(claimed: &Resources, measured: &Resources) -> Verdict {
    let amounts = [
        ("cpu_milli", claimed.cpu_milli.zip(measured.cpu_milli), CPU_TOLERANCE_PERMILLE),
        ("memory_bytes", claimed.memory_bytes.zip(measured.memory_bytes), MEMORY_TOLERANCE_PERMILLE),
        ("chips", claimed.chips.zip(measured.chips), 0),
    ];
    let (mut shortfalls, mut is_compared) = (Vec::new(), false);
    for (resource, pair, tolerance) in amounts {
        let Some((claimed, measured)) = pair else { continue };
        is_compared = true;
        if u128::from(measured) * 1000 < u128::from(claimed) * u128::from(1000 - tolerance) {
            shortfalls.push(Shortfall { resource, claimed: claimed.to_string(), measured: measured.to_string() });
        }
    }
    if let (Some(claimed), Some(measured)) = (&claimed.chip_model, &measured.chip_model) {
        is_compared = true;
        if !claimed.eq_ignore_ascii_case(measured) {
            shortfalls.push(Shortfall { resource: "chip_model", claimed: claimed.clone(), measured: measured.clone() });
        }
    }
    match (is_compared, shortfalls.is_empty()) {
        (false, _) => Verdict::Inconclusive,
        (true, true) => Verdict::Passed,
        (true, false) => Verdict::Short(shortfalls),
    }
}

impl Verdict {
    /// The evidence of a conclusive probe.
    pub fn evidence(&self, subject: Subject, at: Timestamp, probe: Citation) -> Option<Evidence> {
        let (kind, detail) = match self {
            Self::Passed => (Kind::ProbePassed, String::new()),
            Self::Short(shortfalls) => {
                (Kind::ProbeShortfall, shortfalls.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
            }
            Self::Inconclusive => return None,
        };
        Some(Evidence::new(subject, kind, at, probe, detail))
    }
}
