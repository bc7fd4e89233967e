//! What a pod gets beyond its task's memory, storage and grace period, so that the runner can save and deliver.

use crate::job::{JobContext, SECONDS_MAX};
use crate::overlay::fill;
use adapter_contract::contract::RunRequest;
use adapter_contract::job::{GRACE_VARIABLE, SAVES_CHECKPOINTS_VARIABLE, runner_input_bytes};
use adapter_protocol::wire::sending_ms;
use serde_json::{Value, json};

/// The default grace periods, as on workers: of a task with chips or a checkpoint, and of any other.
const SAVING_GRACE_MS: u64 = 300_000;
const PLAIN_GRACE_MS: u64 = 5_000;
/// The least time that the runner gets after the grace period, to send the last checkpoint and the outputs.
const REPORT_MS_MIN: u64 = 30_000;
/// A task with this much memory gets no allowance, so that its pod keeps the QoS class `Guaranteed`, which the
/// kubelet's CPU and memory managers require. The runner takes its margin out of the task's memory instead.
const LARGE_MEMORY_BYTES: u64 = 64 << 30;
/// The runner keeps two archives of the checkpoint while it writes a third.
const CHECKPOINT_ARCHIVES: u64 = 3;

/// Sets the limits of the run's container.
pub(super) fn set_limits(limits: &mut Value, request: &RunRequest, context: &JobContext<'_>) {
    let config = context.config;
    let has_runner = context.runner.is_some();

    if config.storage_allowance_bytes > 0 {
        let output_archives = u64::from(has_runner);
        let checkpoint_archives = if saves_checkpoints(request) { CHECKPOINT_ARCHIVES } else { 0 };
        let files = request.need.storage_bytes.saturating_mul(1 + output_archives + checkpoint_archives);
        let bytes = files.saturating_add(runner_input_bytes(request)).saturating_add(config.storage_allowance_bytes);
        fill(limits, json!({ "ephemeral-storage": bytes.to_string() }));
    }

    // A rule file may have chosen another limit.
    let memory_bytes = request.need.memory_bytes;
    let is_tasks_limit = limits["memory"].as_str().and_then(crate::quantity::units) == Some(memory_bytes);
    if has_runner && is_tasks_limit && memory_bytes < LARGE_MEMORY_BYTES {
        limits["memory"] = json!(memory_bytes.saturating_add(config.memory_allowance_bytes).to_string());
    }
}

/// Sets the longest time from an eviction to SIGKILL. A runner ends the command sooner, and exits once it has delivered.
pub(super) fn set_grace_period(spec: &mut Value, request: &RunRequest, context: &JobContext<'_>) {
    const FIELD: &str = "terminationGracePeriodSeconds";
    let grace_ms = match request.env.get(GRACE_VARIABLE).and_then(|text| text.parse::<u64>().ok()) {
        Some(own) => own,
        None if !context.pool.template["spec"][FIELD].is_null() => return,
        None if request.need.chip_milli > 0 || saves_checkpoints(request) => SAVING_GRACE_MS,
        None if context.runner.is_some() => PLAIN_GRACE_MS,
        None => return,
    };

    let report_ms = context.runner.map_or(0, |(ticket, _)| {
        ticket.linger_ms.max(REPORT_MS_MIN).saturating_add(sending_ms(request.need.storage_bytes))
    });
    spec[FIELD] = json!(grace_ms.saturating_add(report_ms).div_ceil(1000).clamp(1, SECONDS_MAX));
}

fn saves_checkpoints(request: &RunRequest) -> bool {
    request.env.contains_key(SAVES_CHECKPOINTS_VARIABLE)
}
