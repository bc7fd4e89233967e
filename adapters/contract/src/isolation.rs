//! How a guest, the task of another region, is kept apart from other runs and from the site.
//!
//! The provider's node puts a [`GuestIsolation`] into the options of each guest's run. The `local` backend sandboxes every
//! run anyway, and only chooses the network by it. On Slurm the runner creates the sandbox, and the plugin describes the
//! site to it with a [`SiteSandbox`].

use cpi::reason::{Reason, ReasonCode};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The variable of a platform's job that holds its [`SiteSandbox`], as JSON.
pub const SANDBOX_VARIABLE: &str = "CAUSEWAY_SANDBOX";

/// What a guest's run needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestIsolation {
    /// Whether the command must not start on a machine that cannot isolate it.
    pub is_required: bool,
    /// Whether it gets a network of its own on a machine that it shares, unless the operator has chosen the machine's.
    pub wants_own_network: bool,
}

/// What only a plugin knows of a job's surroundings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteSandbox {
    /// The site's folders that guests may read.
    pub readable: Vec<PathBuf>,
    /// Folders with other runs' files, which stay hidden inside a readable one.
    pub hidden: Vec<PathBuf>,
    /// Whether the job runs in the task's image, all of which is readable.
    pub is_in_image: bool,
    /// Whether the job's Unix user belongs to the task's origin alone.
    pub has_own_user: bool,
    /// Whether the job has its machine to itself, or the operator has chosen the machine's network.
    pub keeps_host_network: bool,
}

/// The health note of a backend that declares its pools [unisolated](crate::limits::PoolLimits::unisolated).
pub fn unisolated_note(cause: &str) -> String {
    format!("other regions get no machines here, and their tasks need `placement.accept_unisolated`: {cause}")
}

/// Why a guest's command was not started. The task is then placed again.
pub fn not_isolated(cause: &str) -> Reason {
    let detail = format!(
        "this machine cannot isolate another region's task: {cause}. To run there anyway, name its region in \
         `placement.accept_unisolated`"
    );
    Reason::new(ReasonCode::BackendUnsupported, detail)
}
