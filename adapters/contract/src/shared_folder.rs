//! How a backend learns that a run has a shared folder. `adapter_files::shared` describes the whole.

use crate::contract::{AdapterError, RunKey, RunRequest};
use crate::job::RunOptions;
use cpi::task::job::JobFeatures;
use std::path::Path;

/// The variable of a run's `env` that holds the task's `shared_folder`. Only a backend with that job feature gets it.
pub const SHARED_FOLDER_VARIABLE: &str = "CAUSEWAY_SHARED_FOLDER";
/// The variable of a platform's job that gives the runner the run's own folder on the shared file system.
pub const SHARED_DIR_VARIABLE: &str = "CAUSEWAY_SHARED_DIR";
/// Begins the name of each run's folder on the shared file system.
pub const SHARED_PREFIX: &str = "shared-";
/// A run's folder in which no rank has reported for this many days is deleted. A suspended job may be silent for long.
pub const SHARED_ABANDONED_DAYS: u64 = 7;

/// The name of a run's folder on the shared file system.
pub fn shared_name(key: &RunKey) -> String {
    format!("{SHARED_PREFIX}{}", crate::run_key::name_of(key))
}

/// Whether the run has a shared folder.
pub fn has_shared_folder(request: &RunRequest) -> bool {
    request.env.contains_key(SHARED_FOLDER_VARIABLE)
}

/// Refuses a run with a shared folder on a backend that would give each rank a folder of its own.
pub fn check_shared_folder(request: &RunRequest, supported: JobFeatures) -> Result<(), AdapterError> {
    if has_shared_folder(request) && !supported.contains(JobFeatures::SHARED_FOLDER) {
        return Err(AdapterError::unsupported("provide a shared_folder"));
    }
    Ok(())
}

/// Whether the run's checkpoint is in `shared_folder`, so that only rank 0 restores and saves it.
pub fn shares_checkpoint(shared_folder: Option<&String>, options: &RunOptions) -> bool {
    let paths = shared_folder.zip(options.checkpoint.as_ref());
    paths.is_some_and(|(shared, checkpoint)| Path::new(&checkpoint.path).starts_with(shared))
}
