//! What this machine offers to builds of environments.

use cpi::task::job::JobFeatures;
use std::path::{Path, PathBuf};

/// A build needs one of these to begin with.
const INSTALLERS: [&str; 5] = ["python3", "uv", "micromamba", "mamba", "conda"];
const SYSTEM_FOLDERS: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/bin"];

/// The features of a driver for this major version of CUDA.
pub(super) fn cuda_features(major: Option<u8>) -> JobFeatures {
    major.map_or(JobFeatures::NONE, |major| JobFeatures::CUDA.with(JobFeatures::up_to_cuda(major)))
}

/// `is_offline` if no pool has a network. `readable` are the folders that the operator shows to runs.
pub(super) fn features(is_offline: bool, readable: &[PathBuf]) -> JobFeatures {
    let mut features = if cfg!(target_arch = "aarch64") { JobFeatures::AARCH64 } else { JobFeatures::X86_64 };

    if !is_offline {
        features = features.with(JobFeatures::BUILDS);
    }

    let own_folders = readable.iter().map(PathBuf::as_path).filter(|path| path.ends_with("bin"));
    let mut folders = own_folders.chain(SYSTEM_FOLDERS.into_iter().map(Path::new));
    if folders.any(|folder| INSTALLERS.iter().any(|program| folder.join(program).is_file())) {
        features = features.with(JobFeatures::PYTHON);
    }
    features
}
