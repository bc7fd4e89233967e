//! Builds the order that a runner executes.

use crate::config::GatewayConfig;
use crate::proto;
use crate::record::GatewayRecord;
use adapter_contract::job::runner_input_bytes;
use adapter_files::log::LogLimit;
use adapter_protocol::wire::write_role;
use std::collections::HashMap;

pub(super) fn build(record: &GatewayRecord, config: &GatewayConfig) -> proto::Order {
    let request = &record.request;
    let mut env: HashMap<String, String> = request.env.clone().into_iter().collect();
    env.extend(adapter_builtin::command::variables::reserved(request));
    let role = write_role(request.role.clone(), &mut env);

    // A runner counts the inputs among the command's files, but they take none of the task's storage.
    let logs = LogLimit::new(config.log_bytes_max, request.need.storage_bytes);
    let input_bytes = if logs.is_cap() { 0 } else { runner_input_bytes(request) };

    proto::Order {
        command: request.command.clone(),
        env,
        role: Some(role),
        inputs: request
            .inputs
            .iter()
            .map(|input| proto::Input {
                path: input.path.clone(),
                digest: input.digest.0.to_vec(),
                executable: input.executable,
            })
            .collect(),
        outputs: request
            .outputs
            .iter()
            .map(|output| proto::Output { path: output.path.clone(), optional: output.optional })
            .collect(),
        max_runtime_ms: request.max_runtime_ms,
        lease_ttl_ms: request.lease_ttl_ms,
        freeze_on_lapse: request.freeze_on_lapse,
        memory_bytes: request.need.memory_bytes,
        log_bytes_max: logs.kept_bytes,
        log_storage_bytes: logs.storage_bytes.saturating_add(input_bytes),
        linger_ms: config.linger_ms,
        options: Some(record.options.clone().into()),
        output_bytes_max: config.output_bytes_max,
        volumes: request
            .volumes
            .iter()
            .map(|volume| proto::Volume { name: volume.name.clone(), path: volume.path.clone() })
            .collect(),
    }
}
