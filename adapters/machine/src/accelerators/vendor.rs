//! What differs between the vendors: tools, device nodes, driver files and visibility variables.

use super::listing::{self, Listed};
use super::visibility::from_zero;
use super::{AcceleratorOptions, tool};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Where CUDA images expect the machine's driver.
const NVIDIA_LIB: &str = "/usr/local/nvidia/lib64";
const NVIDIA_BIN: &str = "/usr/local/nvidia/bin";
const NVIDIA_LIBRARIES: [&str; 7] = [
    "libcuda.so",
    "libcudadebugger.so",
    "libnvidia-",
    "libnvcuvid.so",
    "libnvoptix.so",
    "libEGL_nvidia",
    "libGLX_nvidia",
];
/// The files by which the loaders of EGL and Vulkan find the driver.
const NVIDIA_GRAPHICS: [&str; 3] = [
    "/usr/share/glvnd/egl_vendor.d/10_nvidia.json",
    "/usr/share/vulkan/icd.d/nvidia_icd.json",
    "/etc/vulkan/icd.d/nvidia_icd.json",
];
const LIBRARY_DIRS: [&str; 4] = ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64", "/usr/lib"];
const ASCEND_FILES: [&str; 6] = [
    "/usr/local/Ascend/driver",
    "/usr/local/dcmi",
    "/etc/ascend_install.info",
    "/etc/hccn.conf",
    "/etc/hccl_rootinfo.json",
    "/etc/hixlep",
];
/// The files in `/usr/lib64` for the interconnect of the Ascend 950, as in `ub_driver.list` of Huawei's runtime.
const ASCEND_UB_LIBRARIES: [&str; 4] = ["libummu", "liburma", "urma", "libnl"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Vendor {
    Nvidia,
    Ascend,
    Amd,
}

/// A vendor's tool that is installed.
pub(super) struct Tool {
    pub path: PathBuf,
    pub arguments: &'static [&'static str],
    pub parse: fn(&str) -> Vec<Listed>,
}

/// The entries of a subfolder of `dev`, relative to `dev` and in order.
pub(super) fn nodes_in(dev: &Path, folder: &str) -> Vec<String> {
    let entries = dev.join(folder).read_dir().into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.filter_map(|it| Some(format!("{folder}/{}", it.file_name().to_str()?))).collect();
    names.sort();
    names
}

impl Vendor {
    pub const ALL: [Self; 3] = [Self::Nvidia, Self::Ascend, Self::Amd];

    /// The vendor's name in the dictionary.
    pub fn name(self) -> &'static str {
        match self {
            Self::Nvidia => "NVIDIA",
            Self::Ascend => "Huawei",
            Self::Amd => "AMD",
        }
    }

    /// The installed tools, the preferred one first.
    pub fn tools(self, options: &AcceleratorOptions) -> Vec<Tool> {
        let tool = |name, arguments: &'static [&'static str], parse: fn(&str) -> Vec<Listed>| {
            Some(Tool { path: tool::find(name, &options.tools_dir)?, arguments, parse })
        };
        let tools = match self {
            Self::Nvidia => [tool("nvidia-smi", &["-q"], listing::nvidia), None],
            Self::Ascend => [tool("npu-smi", &["info", "-m"], listing::ascend), None],
            Self::Amd => [
                tool("amd-smi", &["static", "--asic", "--bus", "--vram", "--json"], listing::amd),
                tool("rocm-smi", &["--showproductname", "--showbus", "--showmeminfo", "vram", "--json"], listing::rocm),
            ],
        };
        tools.into_iter().flatten().collect()
    }

    /// The device's node, relative to the folder `dev`.
    pub fn node(self, device: &Listed, dev: &Path) -> Option<String> {
        match self {
            Self::Nvidia => device.number.map(|minor| format!("nvidia{minor}")),
            Self::Ascend => device.number.map(|number| format!("davinci{number}")),
            Self::Amd => {
                let by_path = dev.join(format!("dri/by-path/pci-{}-render", device.id)).read_link();
                // The link needs udev.
                let in_sysfs = Path::new("/sys/bus/pci/devices").join(&device.id).join("drm").read_dir();
                let paths = by_path.into_iter().chain(in_sysfs.into_iter().flatten().flatten().map(|one| one.path()));
                let mut names = paths.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
                names.find(|name| name.starts_with("renderD")).map(|name| format!("dri/{name}"))
            }
        }
    }

    /// The nodes that every user of a device needs. The first is required; the others depend on the product.
    pub fn control_nodes(self) -> &'static [&'static str] {
        match self {
            Self::Nvidia => &["nvidiactl", "nvidia-uvm", "nvidia-uvm-tools"],
            Self::Ascend => &["davinci_manager", "devmm_svm", "hisi_hdc"],
            Self::Amd => &["kfd"],
        }
    }

    /// Further nodes, relative to `dev`, that runs get if they can open them.
    pub fn optional_nodes(self, dev: &Path) -> Vec<String> {
        match self {
            Self::Ascend => [vec!["dvpp_cmdlist".to_owned()], nodes_in(dev, "ummu")].concat(),
            Self::Nvidia | Self::Amd => Vec::new(),
        }
    }

    /// What the driver's libraries read, beyond the system's folders and `/sys`.
    pub fn readable(self) -> Vec<PathBuf> {
        let own: &[&str] = match self {
            Self::Nvidia => &["/proc/driver/nvidia", "/proc/devices", "/proc/modules"],
            Self::Ascend => &ASCEND_FILES,
            Self::Amd => &["/opt/rocm", "/opt/amdgpu"],
        };
        own.iter().map(PathBuf::from).collect()
    }

    /// The driver's files that an image cannot contain because they must match the kernel module: the machine's path
    /// by the path in the image. ROCm images are complete.
    pub fn driver_files(self, tool: &Path, options: &AcceleratorOptions) -> BTreeMap<PathBuf, PathBuf> {
        let mut files = Vec::new();
        match self {
            Self::Nvidia => {
                files.push((Path::new(NVIDIA_BIN).join("nvidia-smi"), tool.to_owned()));
                files.extend(NVIDIA_GRAPHICS.map(|path| (path.into(), path.into())));
                let dirs = [options.tools_dir.as_path()].into_iter().chain(LIBRARY_DIRS.map(Path::new));
                for entry in dirs.flat_map(Path::read_dir).flatten().flatten() {
                    let name = entry.file_name().to_string_lossy().into_owned();
                    if NVIDIA_LIBRARIES.iter().any(|prefix| name.starts_with(prefix)) {
                        files.push((Path::new(NVIDIA_LIB).join(name), entry.path()));
                    }
                }
            }
            Self::Ascend => {
                files.push(("/usr/local/bin/npu-smi".into(), tool.to_owned()));
                files.extend(ASCEND_FILES.map(|path| (path.into(), path.into())));
                let has_interconnect = options.dev().join("ummu").exists();
                for entry in Path::new("/usr/lib64").read_dir().into_iter().flatten().flatten() {
                    let name = entry.file_name().to_string_lossy().into_owned();
                    if has_interconnect && ASCEND_UB_LIBRARIES.iter().any(|prefix| name.starts_with(prefix)) {
                        files.push((entry.path(), entry.path()));
                    }
                }
            }
            Self::Amd => {}
        }
        // The first of several files with one name wins.
        files.into_iter().rev().filter_map(|(target, source)| Some((target, source.canonicalize().ok()?))).collect()
    }

    /// The folders that hold [`Self::driver_files`] in an image, by search path variable.
    pub fn search_paths(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Nvidia => &[("LD_LIBRARY_PATH", NVIDIA_LIB), ("PATH", NVIDIA_BIN)],
            Self::Ascend => &[
                ("LD_LIBRARY_PATH", "/usr/local/Ascend/driver/lib64/common"),
                ("LD_LIBRARY_PATH", "/usr/local/Ascend/driver/lib64/driver"),
            ],
            Self::Amd => &[],
        }
    }

    /// The visibility variables for a run with the devices `ids`.
    ///
    /// The runtimes number the devices that a process can reach from 0, so the machine's indices would select wrong
    /// devices. Without a `/dev` of its own, a run gets ids where the runtime takes them; vLLM accepts only indices.
    /// AMD gets one variable, because verl and Ray refuse `ROCR_VISIBLE_DEVICES`.
    pub fn variables(self, ids: &[&str], has_own_dev: bool) -> Vec<(&'static str, String)> {
        let (indices, ids) = (from_zero(ids.len()), ids.join(","));
        let visible = if has_own_dev { indices.clone() } else { ids.clone() };
        match self {
            Self::Nvidia => vec![("CUDA_VISIBLE_DEVICES", visible), ("NVIDIA_VISIBLE_DEVICES", ids)],
            Self::Ascend => vec![("ASCEND_RT_VISIBLE_DEVICES", visible), ("ASCEND_VISIBLE_DEVICES", ids)],
            Self::Amd => vec![("HIP_VISIBLE_DEVICES", indices)],
        }
    }
}
