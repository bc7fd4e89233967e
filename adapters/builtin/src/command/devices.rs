//! The variables by which accelerator runtimes choose their devices.

pub use adapter_machine::visibility::is_among;

use super::variables::{CHIPS, Variables, number, text};
use adapter_machine::visibility::{ROCR, from_zero};
use nix::unistd::{AccessFlags, access};
use std::fs::File;
use std::path::Path;

const CUDA: &str = "CUDA_VISIBLE_DEVICES";
const HIP: &str = "HIP_VISIBLE_DEVICES";

/// Whether a vendor's runtime chooses its devices by this variable.
pub fn selects_devices(name: &str) -> bool {
    const SUFFIXES: [&str; 4] = ["_VISIBLE_DEVICES", "_VISIBLE_CHIPS", "_VISIBLE_CORES", "_VISIBLE_MODULES"];
    SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) || matches!(name, "GPU_DEVICE_ORDINAL" | "ZE_AFFINITY_MASK")
}

/// The number of devices that the runtime shows a run with whole chips. A 910C or an MI250 is two.
pub(super) fn count(variables: &Variables, dev: &Path) -> Option<usize> {
    let chips = number::<f64>(variables, CHIPS).map(|chips| chips as usize).filter(|chips| *chips > 0)?;

    // An image may list more devices than the run has.
    let lists = [("ASCEND_RT_VISIBLE_DEVICES", 2), (HIP, 2), (ROCR, 2), (CUDA, 1)];
    let listed = lists.into_iter().find_map(|(name, dies_max)| {
        let count = text(variables, name).filter(|list| !list.is_empty())?.split(',').count();
        (count <= chips.saturating_mul(dies_max)).then_some(count)
    });
    if listed.is_some() {
        return listed;
    }

    // In a pod there is no such list, but only its own device nodes.
    let (folder, prefix) =
        if dev.join("kfd").exists() { (dev.join("dri"), "renderD") } else { (dev.into(), "davinci") };
    let nodes = folder.read_dir().into_iter().flatten().flatten().filter(|node| {
        node.file_name().to_string_lossy().strip_prefix(prefix).is_some_and(|id| id.parse::<u32>().is_ok())
            && access(node.path().as_path(), AccessFlags::R_OK).is_ok()
    });
    let dies = nodes.count();
    Some(if dies == chips.saturating_mul(2) { dies } else { chips })
}

/// Removes a platform's `ROCR_VISIBLE_DEVICES` if that exposes no further device in the folder `dev`. Slurm sets it for
/// GPUs of any vendor, and verl and some releases of Ray refuse to start with it.
///
/// Returns the lists that the task may narrow in its place. They stay unset, because HIP ignores `CUDA_VISIBLE_DEVICES` in
/// a script while its own variable is set.
pub fn drop_redundant(variables: &mut Variables, dev: &Path) -> Variables {
    let Some(assigned) = variables.get(ROCR).cloned() else { return Variables::new() };
    if dev.join("kfd").exists() {
        let nodes = dev.join("dri").read_dir().into_iter().flatten().flatten();
        let nodes = nodes.filter(|node| node.file_name().to_string_lossy().starts_with("renderD"));
        if assigned == from_zero(nodes.filter(|node| File::open(node.path()).is_ok()).count()).as_bytes() {
            variables.remove(ROCR);
            return [HIP, CUDA].map(|name| (name.to_owned(), assigned.clone())).into();
        }
    } else if variables.contains_key(CUDA) {
        variables.remove(ROCR);
    }
    Variables::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_die_counts_as_a_device() {
        let dev = tempfile::tempdir().unwrap();
        let counted = |name: &str, list: &str| {
            count(&[(CHIPS, "2"), (name, list)].map(|(name, value)| (name.to_owned(), value.into())).into(), dev.path())
        };
        assert_eq!(counted("ASCEND_RT_VISIBLE_DEVICES", "0,1,2,3"), Some(4));
        assert_eq!([counted(CUDA, "1"), counted(CUDA, "0,1,2,3"), counted(CHIPS, "0.5")], [Some(1), Some(2), None]);

        for node in ["davinci_manager", "davinci4", "davinci5", "davinci6", "davinci7"] {
            File::create(dev.path().join(node)).unwrap();
        }
        assert_eq!(counted(CUDA, ""), Some(4));
    }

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
        assert_eq!(kept("0,1"), [CUDA]);
        assert_eq!(kept("0"), [CUDA, ROCR]);
    }

    #[test]
    fn a_task_may_narrow_or_reorder_its_devices() {
        assert!(is_among(b"1", b"0,1") && is_among(b"1,0", b"0,1"));
        assert!(!is_among(b"0,1,2", b"0,1") && !is_among(b"all", b"0") && !is_among(b"0", b"") && !is_among(b"", b"0"));
    }
}
