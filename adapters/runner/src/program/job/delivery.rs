//! Gets the chunks of the command's checkpoints and outputs into the store, before the connection sends their descriptors.
//! In a gang, a checkpoint's descriptor goes first, and the node requests the chunks.

use super::{Channels, JobControl};
use crate::program::store::GatewayStore;
use crate::program::transfers::Progress;
use crate::program::{REPORT_WITHIN, Setting};
use adapter_contract::job::CheckpointFound;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

pub(super) struct Delivery {
    store: Arc<GatewayStore>,
    folder: PathBuf,
    progress: Progress,
    /// `None` after the last checkpoint.
    saved: Option<watch::Sender<Option<CheckpointFound>>>,
    is_on_request: bool,
    checkpoints: JoinHandle<io::Result<()>>,
}

impl Delivery {
    /// `is_on_request` is for a rank of a gang that saves chunks.
    pub fn start(setting: &Setting, channels: &Channels, is_on_request: bool) -> Self {
        let store = Arc::clone(&setting.store);
        let folder = setting.folder().to_owned();
        let progress = Arc::clone(&setting.progress);
        let (saved, latest) = watch::channel(None);

        let checkpoints = if is_on_request {
            tokio::spawn(Arc::clone(&store).send_requested_checkpoints(folder.clone(), latest))
        } else {
            let checkpoint_tx = channels.checkpoint_tx.clone();
            let changes = Arc::clone(&channels.changes);
            let delivered = move |found: CheckpointFound| {
                checkpoint_tx.send_replace(Some(found));
                changes.send_modify(|count| *count += 1);
            };
            tokio::spawn(Arc::clone(&store).send_checkpoints(folder.clone(), latest, Arc::clone(&progress), delivered))
        };
        Self { store, folder, progress, saved: Some(saved), is_on_request, checkpoints }
    }

    pub fn note_saved(&self, latest: Option<CheckpointFound>, channels: &Channels) {
        let Some(saved) = &self.saved else { return };
        if latest.is_none() || latest == *saved.borrow() {
            return;
        }

        if self.is_on_request {
            channels.checkpoint_tx.send_replace(latest.clone());
            channels.changes.send_modify(|count| *count += 1);
        }
        saved.send_replace(latest);
    }

    /// Marks the latest checkpoint as the last, which is sent without a request.
    pub fn end_checkpoints(&mut self) {
        self.saved = None;
    }

    /// Waits for the last checkpoint, and sends `outputs`. Gives up once the gateway has been silent for `linger`, or
    /// rejects the runner. Returns a line for each failure.
    pub async fn finish(
        self,
        outputs: &[PathBuf],
        linger: Duration,
        controls: &mut mpsc::UnboundedReceiver<JobControl>,
    ) -> Vec<String> {
        let Self { store, folder, progress, saved, checkpoints, .. } = self;
        drop(saved);

        let sending = async {
            let mut failures = Vec::new();
            if let Ok(Err(error)) = checkpoints.await {
                failures.push(format!("failed to save the checkpoint: {error}"));
            }
            for file in outputs {
                let sent = store.send_output(&folder.join("outputs"), file, &progress).await;
                failures.extend(sent.err().map(|error| format!("failed to send an output: {error}")));
            }
            failures
        };
        tokio::select! {
            biased;
            failures = sending => failures,
            _ = tokio::time::timeout(REPORT_WITHIN, until_abandoned(linger, controls)) => {
                vec!["gave up sending files to the region's store".to_owned()]
            }
        }
    }
}

pub(super) async fn until_abandoned(linger: Duration, controls: &mut mpsc::UnboundedReceiver<JobControl>) {
    let mut timeout = linger;
    loop {
        match tokio::time::timeout(timeout, controls.recv()).await {
            Ok(Some(JobControl::Renew(lease))) => timeout = linger.saturating_add(lease),
            Ok(Some(JobControl::Cancel(_))) => {}
            Ok(Some(JobControl::Abandon) | None) | Err(_) => return,
        }
    }
}
