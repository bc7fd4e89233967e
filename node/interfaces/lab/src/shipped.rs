//! The ring files built into the binary, for use without a clone of the repository.

use anyhow::Context as _;
use std::path::{Path, PathBuf};

/// Path of the ring file in a clone.
pub const RING: &str = "configs/lab/ring.toml";

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("../../../../configs/lab/", $name)))),*] };
}

const FILES: &[(&str, &str)] = files!(
    "ring.toml" "beijing.toml" "dalian.toml" "jinhua.toml" "guangzhou.toml" "frankfurt.toml"
    "tasks/lu.yaml" "tasks/train.yaml" "tasks/infer.yaml"
    "partner.toml" "partner-pools.csv" "tasks/order.yaml"
);

/// Writes the built-in files under `data` and returns the path of the ring file. Existing files are kept, because the
/// user may have edited them.
pub fn lay_out(data: &Path) -> anyhow::Result<PathBuf> {
    let folder = data.join("lab");
    for (name, text) in FILES {
        let file = folder.join(name);
        if !file.is_file() {
            std::fs::create_dir_all(file.parent().unwrap_or(&folder))?;
            std::fs::write(&file, text).with_context(|| format!("writing {}", file.display()))?;
        }
    }
    Ok(folder.join("ring.toml"))
}
