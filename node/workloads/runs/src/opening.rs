//! Replaces the outline in a lease with the task's whole document, which only a bound run gets.

use crate::executor::RunExecutor;
use crate::job::{Done, Phase};
use crate::stage;
use adapter_contract::contract::RunKey;
use bytes::Bytes;
use cpi::reason::{Reason, ReasonCode};
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;

/// What the run does once it has the document.
#[derive(Debug, Clone, Copy)]
pub(super) enum NextStep {
    Stage,
    Reattach,
}

impl RunExecutor {
    pub(super) fn fetch_document(&mut self, key: RunKey, next: NextStep) {
        let Some(job) = self.jobs.get(&key) else { return };
        let Some(source) = self.custodians.as_ref().map(|custodians| Arc::clone(&custodians.documents)) else {
            return self.fail(key, Reason::new(ReasonCode::BackendUnsupported, "this region runs only its own tasks"));
        };

        let lease = job.lease.clone();
        let stop = job.stop.clone();
        let done = self.done.clone();
        spawn_task(async move {
            if let Some(document) = stop.run_until_cancelled(lease.trace.scope(source.fetch(&lease))).await {
                let _ = done.send(Done::Opened(key, document, next));
            }
        });
    }

    pub(super) fn take_document(&mut self, key: RunKey, document: Result<Bytes, Reason>, next: NextStep) {
        let Some(job) = self.jobs.get_mut(&key).filter(|job| job.phase == Phase::Staging) else { return };

        let spec = document.and_then(|document| {
            job.lease.document = document;
            job.lease.is_outline = false;
            stage::read_document(&job.lease)
        });
        let mut spec = match spec {
            Ok(spec) => spec,
            Err(reason) => return self.fail(key, reason),
        };

        job.kind = self.backends.kind_of(key, &spec);
        self.backends.add_defaults(&job.lease.pool, &mut spec);
        job.spec = Arc::new(spec);

        match next {
            NextStep::Stage => self.stage_inputs(key),
            NextStep::Reattach => {
                job.phase = Phase::Starting;
                self.find(key);
                self.resupply_secrets(key);
            }
        }
    }
}
