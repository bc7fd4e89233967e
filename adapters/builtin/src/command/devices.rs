//! The variables by which accelerator runtimes choose their devices.

pub use adapter_machine::internal::visibility::is_among;

use super::variables::Variables;
use adapter_machine::internal::visibility::{ROCR, from_zero};
use std::fs::File;
use std::path::Path;

const CUDA: &str = "CUDA_VISIBLE_DEVICES";
const HIP: &str = "HIP_VISIBLE_DEVICES";

/// Whether a vendor's runtime chooses its devices by this variable.
pub fn selects_devices(name: &str) -> bool {
    const SUFFIXES: [&str; 4] = ["_VISIBLE_DEVICES", "_VISIBLE_CHIPS", "_VISIBLE_CORES", "_VISIBLE_MODULES"];
    SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) || matches!(name, "GPU_DEVICE_ORDINAL" | "ZE_AFFINITY_MASK")
}

/// Removes a platform's `ROCR_VISIBLE_DEVICES` if that exposes no further device in the folder `dev`. Slurm sets it for
/// GPUs of any vendor, and verl and some releases of Ray refuse to start with it.
pub fn drop_redundant(variables: &mut Variables, dev: &Path) {
    let Some(assigned) = variables.get(ROCR).cloned() else { return };
    if dev.join("kfd").exists() {
        let nodes = dev.join("dri").read_dir().into_iter().flatten().flatten();
        let nodes = nodes.filter(|node| node.file_name().to_string_lossy().starts_with("renderD"));
        if assigned == from_zero(nodes.filter(|node| File::open(node.path()).is_ok()).count()).as_bytes() {
            variables.remove(ROCR);
            variables.entry(HIP.to_owned()).or_insert(assigned);
        }
    } else if variables.contains_key(CUDA) {
        variables.remove(ROCR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rocr_stays_only_if_it_hides_an_amd_device() {
        let dev = tempfile::tempdir().unwrap();
        let kept = |list: &str| {
            let mut variables: Variables = [CUDA, ROCR].map(|name| (name.to_owned(), list.into())).into();
            drop_redundant(&mut variables, dev.path());
            variables.into_keys().collect::<Vec<_>>()
        };
        assert_eq!(kept("2"), [CUDA]);
        std::fs::create_dir(dev.path().join("dri")).unwrap();
        for node in ["kfd", "dri/card0", "dri/renderD128", "dri/renderD129"] {
            File::create(dev.path().join(node)).unwrap();
        }
        assert_eq!(kept("0,1"), [CUDA, HIP]);
        assert_eq!(kept("0"), [CUDA, ROCR]);
    }

    #[test]
    fn a_task_may_narrow_or_reorder_its_devices() {
        assert!(is_among(b"1", b"0,1") && is_among(b"1,0", b"0,1"));
        assert!(!is_among(b"0,1,2", b"0,1") && !is_among(b"all", b"0") && !is_among(b"0", b"") && !is_among(b"", b"0"));
    }
}
