//! The lists of devices in variables such as `CUDA_VISIBLE_DEVICES`.

/// The variable by which AMD's lower runtime chooses its devices.
pub const ROCR: &str = "ROCR_VISIBLE_DEVICES";

/// Whether the list `wanted` names only devices of the list `assigned`, so that a task may use it instead.
pub fn is_among(wanted: &[u8], assigned: &[u8]) -> bool {
    entries(wanted).all(|device| entries(assigned).any(|own| own == device))
}

fn entries(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.split(|byte| *byte == b',')
}

/// `0,1,…` for `count` devices.
pub fn from_zero(count: usize) -> String {
    (0..count).map(|index| index.to_string()).collect::<Vec<_>>().join(",")
}
