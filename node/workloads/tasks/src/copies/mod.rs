//! Verifies and repairs the copies of all stored files.
//!
//! `repair` is the one loop. Each kind of owner implements [`Repairer`]: `tasks` for inputs, results and checkpoints, and
//! `node-datasets` for datasets and snapshots. `inputs` makes a custodian's copy of large inputs, and
//! `sealed` an encrypted copy of those that no custodian has.
//! `scrub` reads the store, so that the loop sees damage as a missing file.
//! `losses` starts it for a file that is no longer whole, and decides what has no copy left.
//! `alerts` tells owners what could not be repaired. `expiry` shows and extends how long results stay, and
//! `warning` announces an expiry that no download has begun.

mod alerts;
mod expiry;
mod inputs;
mod losses;
mod repair;
mod scrub;
mod sealed;
mod tasks;
mod view;
mod warning;

pub use alerts::{DATASET_LOST, ONE_COPY, watch};
pub use repair::{Outcome, RepairError, Repairer, Repairs, Subject};
pub use sealed::CopySettings;
pub(crate) use sealed::pause_tasks;

use crate::checkpoints::TaskCheckpoints;
use crate::service::TaskService;
use consensus_core::negotiation::read_document;
use node_telemetry::background;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Starts the loop for the files of tasks and of `datasets`.
pub fn start(
    service: &Arc<TaskService>,
    checkpoints: TaskCheckpoints,
    datasets: Arc<dyn Repairer>,
    settings: CopySettings,
    stop: &CancellationToken,
) {
    let sealed = sealed::SealedInputs::serve(service, checkpoints.fetcher().clone(), settings);
    let tasks = tasks::TaskFiles::serve(service, checkpoints);
    let repairs = service.read_model().repairs().clone();
    background::spawn(
        "copy_repair",
        stop.clone().run_until_cancelled_owned(repairs.run(vec![tasks, sealed, datasets])),
    );
    background::spawn("loss_scan", stop.clone().run_until_cancelled_owned(losses::run(Arc::clone(service))));
    background::spawn(
        "store_scrub",
        stop.clone().run_until_cancelled_owned(scrub::run(Arc::clone(service), stop.clone())),
    );
}

/// Whether the owner of the task with this document has left automatic copies on.
pub(crate) fn wants_second_copy(document: &[u8]) -> bool {
    !read_document(document).is_ok_and(|spec| spec.job.copies == Some(1))
}
