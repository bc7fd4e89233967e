//! How the vendors' drivers present chips, where that differs from the dictionary, and a check that a run can open them.

use crate::dictionary;

/// A shell script that opens the chips of the run that executes it. Each line of its output is a key, a space and a
/// value. It then sleeps for as many seconds as its argument says.
pub const OPEN_SCRIPT: &str = include_str!("open.sh");

/// The number of devices as which the driver shows one chip of this model: one for each die.
pub fn devices_per_chip(model: &str) -> u32 {
    if matches!(model, "HWA910C" | "AMMI250X" | "AMMI250") { 2 } else { 1 }
}

/// Whether runs can share a chip of this model. By default, Ascend's driver refuses a second mount namespace.
pub fn is_shareable(model: &str) -> bool {
    dictionary::active().chips.get(model).is_none_or(|chip| chip.vendor != "Huawei")
}

/// The usual name of the chip that Ascend's driver calls `name`. Other names are returned unchanged.
pub fn name_from_driver(name: &str) -> &str {
    match name {
        // Only the A3 generation has no suffix.
        "Ascend910" => "Ascend910C",
        // The second generation is `910B1` to `910B4`.
        "910B" | "Ascend 910B" => "Ascend910A",
        name => name,
    }
}

/// What [`OPEN_SCRIPT`] printed.
#[derive(Debug, Clone, Copy)]
pub struct OpenReport<'a>(pub &'a str);

impl OpenReport<'_> {
    /// The values of the lines with this key, without control characters.
    pub fn values(self, key: &str) -> Vec<String> {
        let lines = self.0.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        lines.map(|line| line.replace(char::is_control, " ")).collect()
    }

    /// The nodes that the run needs and cannot open, each with the cause, its mode, owner and group. A platform may
    /// deny the chips of other jobs, but not all.
    pub fn denied(self) -> Vec<String> {
        let closed = if self.values("opened").is_empty() { self.values("closed") } else { Vec::new() };
        [self.values("denied"), closed].concat()
    }
}
