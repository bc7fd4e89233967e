//! Settings of accelerator detection.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// How the `local` backend finds accelerators. Start from `default()`, which detects none.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct AcceleratorOptions {
    /// Whether to detect accelerators and assign them to runs.
    pub detect: bool,
    /// The folder of the vendors' tools. Empty: `PATH` and the vendors' usual folders.
    pub tools_dir: PathBuf,
    /// The folder of the device nodes. Empty: `/dev`.
    pub devices_dir: PathBuf,
    /// Dictionary codes for the names that the tools report, each as `NAME=CODE`.
    pub models: Vec<String>,
}
